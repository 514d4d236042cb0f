//! The messages between the sessions of two nodes. They need version 4 of the cluster.

use bytes::Bytes;
use futures::future::BoxFuture;
use meridian_datum::SqlError;
use prost::Message;

use crate::carry::{self, ClosureRequest};
use crate::factory::SessionFactory;
use crate::sent::{self, Call, VisitHost};

#[derive(Clone, PartialEq, prost::Oneof)]
pub(crate) enum Request {
    /// A step of a statement that runs in the region of its rows.
    #[prost(message, boxed, tag = "1")]
    Call(Box<Call>),
    /// A schema change closes or opens its tables.
    #[prost(message, tag = "2")]
    Closure(ClosureRequest),
}

#[derive(Clone, PartialEq, Message)]
struct Envelope {
    #[prost(oneof = "Request", tags = "1, 2")]
    request: Option<Request>,
}

impl Request {
    /// The message for [`Cluster::call_session`](meridian_kv_api::Cluster::call_session).
    pub(crate) fn into_bytes(self) -> Bytes {
        Envelope { request: Some(self) }.encode_to_vec().into()
    }
}

/// Answers a message of [`Cluster::call_session`](meridian_kv_api::Cluster::call_session), within a second.
///
/// # Errors
/// The message is malformed.
pub fn serve_peer(
    sessions: &SessionFactory,
    host: VisitHost,
    message: Bytes,
) -> BoxFuture<'_, Result<Bytes, SqlError>> {
    Box::pin(async move {
        let answer = match Envelope::decode(message).ok().and_then(|envelope| envelope.request) {
            Some(Request::Call(call)) => sent::serve(&sessions.shared, host, *call).await.encode_to_vec(),
            Some(Request::Closure(request)) => carry::serve_closure(&sessions.shared, &request).await,
            None => return Err(SqlError::internal("another node's session has sent a malformed request")),
        };
        Ok(answer.into())
    })
}
