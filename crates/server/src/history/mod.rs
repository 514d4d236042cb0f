//! The past that the console's charts show (docs/decisions/0155).
//!
//! ```text
//!   status --every 10 s--> archive --> log engine          a browser's node asks every node for its points,
//!                             |                            and a keeper for those of a node that is down
//!                             +--> two keepers in the same region
//! ```
//! The history holds only numbers, and stays outside the shards. It needs no quorum, and no backup, stream or standby
//! sees it.

mod archive;
mod chart;
mod recorder;
mod sample;
mod window;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use meridian_node::Node;
use meridian_rpc::admin::AdminError;
use meridian_tuning::tunable;
use meridian_types::NodeId;
use parking_lot::Mutex;
use prost::Message;

use crate::peers::Peers;
use archive::Archive;
pub(crate) use chart::chart;
pub(crate) use recorder::Recorder;
use window::Point;
pub(crate) use window::Window;

/// Milliseconds between two samples.
const PERIOD_MS: u64 = 10_000;
tunable! {
    /// Samples in one answer to a keeper. A new keeper has a day after two minutes.
    const COPIED_AT_ONCE: usize = 1_000, small = 2;
}
const ANSWER_WITHIN: Duration = Duration::from_secs(3);

/// The tags are frozen.
#[derive(Clone, PartialEq, Message)]
struct Question {
    /// The node whose past is wanted.
    #[prost(uint32, tag = "1")]
    of: u32,
    /// Only samples with greater numbers are wanted.
    #[prost(uint64, tag = "2")]
    after: u64,
    /// With a window the answer has points, and without one the samples.
    #[prost(message, optional, tag = "3")]
    window: Option<Window>,
}

/// The tags are frozen.
#[derive(Clone, PartialEq, Message)]
struct Answer {
    /// The node that answers. It may have taken the address of the one that was asked.
    #[prost(uint32, tag = "1")]
    node: u32,
    /// By their numbers. A keeper does not decode them, so it keeps the fields of later releases.
    #[prost(btree_map = "uint64, bytes", tag = "2")]
    samples: BTreeMap<u64, Vec<u8>>,
    #[prost(message, repeated, tag = "3")]
    points: Vec<Point>,
    /// The nodes that it has copies of, each with the number of the newest sample.
    #[prost(btree_map = "uint32, uint64", tag = "4")]
    copies: BTreeMap<u32, u64>,
}

enum Heard {
    Answer(Answer),
    Silence,
    /// The node's release keeps no history.
    EarlierRelease,
}

/// The samples that a node has: its own, and its copies of other nodes'.
pub(crate) struct History {
    me: NodeId,
    archive: Mutex<Archive>,
}

impl History {
    /// An empty history, which a [`Recorder`] fills.
    pub(crate) fn new(me: NodeId) -> Arc<History> {
        Arc::new(History { me, archive: Mutex::new(Archive::new(me)) })
    }

    /// Answers another node, or this one.
    ///
    /// # Errors
    /// The bytes are no question.
    pub(crate) async fn answer(self: Arc<Self>, question: Bytes) -> Result<Bytes, AdminError> {
        let question =
            Question::decode(question).map_err(|e| AdminError::Failed { detail: e.to_string() })?;
        // Merging a day takes milliseconds, and the caller's thread also serves leases.
        let answer = tokio::task::spawn_blocking(move || self.look_up(&question).encode_to_vec()).await;
        answer.map(Bytes::from).map_err(|e| AdminError::Failed { detail: e.to_string() })
    }

    fn look_up(&self, question: &Question) -> Answer {
        let (samples, copies) = {
            let archive = self.archive.lock();
            (archive.after(NodeId::new(question.of), question.after), archive.copies())
        };
        let copies = copies.into_iter().map(|(node, newest)| (node.get(), newest)).collect();
        let mut answer = Answer { node: self.me.get(), copies, ..Answer::default() };
        match question.window {
            Some(window) => answer.points = window.points(&samples),
            None => {
                let count = COPIED_AT_ONCE.cap(samples.len());
                let oldest = samples.into_iter().take(count);
                answer.samples = oldest.map(|(number, sample)| (number, sample.to_vec())).collect();
            }
        }
        answer
    }
}

async fn ask(peers: &Peers, node: NodeId, question: Question) -> Heard {
    let Some(peer) = peers.peer(node) else { return Heard::Silence };
    match tokio::time::timeout(ANSWER_WITHIN, peer.history(question.encode_to_vec().into())).await {
        Ok(Ok(Some(bytes))) => match Answer::decode(bytes) {
            Ok(answer) if answer.node == node.get() => Heard::Answer(answer),
            _ => Heard::Silence,
        },
        Ok(Ok(None)) => Heard::EarlierRelease,
        _ => Heard::Silence,
    }
}

/// Milliseconds since 1970 by TrueTime; `None` while the node is unsure.
fn sure_ms(node: &Node) -> Option<u64> {
    node.clock().now().tt.map(|interval| interval.midpoint().as_nanos() / 1_000_000)
}

/// Milliseconds since 1970, by the machine's clock unless the node knows better.
pub(crate) fn now_ms(node: Option<&Node>) -> u64 {
    node.and_then(sure_ms).unwrap_or_else(|| meridian_node::machine_time().as_nanos() / 1_000_000)
}
