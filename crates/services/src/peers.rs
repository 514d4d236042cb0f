//! The messages between the sessions of two nodes. They need version 4 of the cluster.

pub mod message;

use bytes::Bytes;
use prost::Message;

use crate::peers::message::Call;
use crate::reliances::closure::Request as ClosureRequest;

#[derive(Clone, PartialEq, prost::Oneof)]
pub enum Request {
    /// A step of a statement that runs in the region of its rows.
    #[prost(message, boxed, tag = "1")]
    Call(Box<Call>),
    /// A schema change closes or opens its tables.
    #[prost(message, tag = "2")]
    Closure(ClosureRequest),
    /// A node asks the holder of a sequence. It needs version 5.
    #[prost(message, tag = "100")]
    Sequence(crate::sequences::SequenceRequest),
    /// The runner of a job starts or follows a task. It needs version 5.
    #[prost(message, tag = "80")]
    Task(meridian_schema::TaskRequest),
    /// A snapshot asks for the ids of open transactions. It needs version 5.
    #[prost(message, tag = "110")]
    OpenIds(crate::transaction_ids::snapshot::Request),
}

#[derive(Clone, PartialEq, Message)]
pub struct Envelope {
    #[prost(oneof = "Request", tags = "1, 2, 80, 100, 110")]
    pub request: Option<Request>,
}

impl Request {
    /// The message for [`Cluster::call_session`](meridian_kv_api::Cluster::call_session).
    pub fn into_bytes(self) -> Bytes {
        Envelope { request: Some(self) }.encode_to_vec().into()
    }
}

impl crate::Services {
    /// Answers a message of [`Cluster::draw`](meridian_kv_api::Cluster::draw) that came on a link. A malformed one gets
    /// no values.
    pub async fn serve_draw(&self, message: Bytes) -> Bytes {
        match Envelope::decode(message).ok().and_then(|envelope| envelope.request) {
            Some(Request::Sequence(request)) => self.sequences.serve(request).await.into(),
            _ => Bytes::new(),
        }
    }
}

/// `true` for a message to the holder of a sequence. The simulation carries these in all its worlds.
pub fn is_about_sequence(message: &[u8]) -> bool {
    matches!(Envelope::decode(message), Ok(Envelope { request: Some(Request::Sequence(_)) }))
}
