//! The store under available tables: bases, logs of tentative writes, and the messages between copies.

mod base;
mod log;

use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Weak};

use meridian_rpc::CopyMessage;
use meridian_rpc::peer::PeerMessage;
use meridian_types::{NodeId, Span};
use parking_lot::RwLock;
use tokio::sync::{Mutex, OwnedSemaphorePermit, Semaphore, mpsc};

use crate::disk::Disk;
use crate::host::Host;
use crate::replicas::cell::Cell;

pub(crate) use log::Records;

/// Bytes that may wait in an inbox. Further messages are dropped, and their senders repeat them.
const INBOX_BYTES: usize = 64 << 20;
const MESSAGE_OVERHEAD: usize = 128;

type Waiting = (NodeId, CopyMessage, OwnedSemaphorePermit);

struct Inbox {
    room: Arc<Semaphore>,
    sender: mpsc::UnboundedSender<Waiting>,
    receiver: Mutex<mpsc::UnboundedReceiver<Waiting>>,
}

impl Default for Inbox {
    fn default() -> Self {
        let (sender, receiver) = mpsc::unbounded_channel();
        Inbox { room: Arc::new(Semaphore::new(INBOX_BYTES)), sender, receiver: Mutex::new(receiver) }
    }
}

impl Inbox {
    async fn next(&self) -> (NodeId, CopyMessage) {
        let (from, message, _) = self.receiver.lock().await.recv().await.expect("the inbox holds a sender");
        (from, message)
    }
}

/// The state that the node keeps for [`CopyStore`].
pub(crate) struct Copies {
    disk: Arc<Disk>,
    gossip: Inbox,
    others: Inbox,
    /// The replicas here in the order of their keys, as of the last lookup that failed.
    index: RwLock<Vec<(Span, Weak<Cell>)>>,
    /// The numbers of the last record of bases that was given, and of the last one that the engine has.
    bases_asked: AtomicU64,
    bases_written: parking_lot::Mutex<u64>,
}

impl Copies {
    pub(crate) fn new(disk: Arc<Disk>) -> Copies {
        Copies {
            disk,
            gossip: Inbox::default(),
            others: Inbox::default(),
            index: RwLock::default(),
            bases_asked: AtomicU64::new(0),
            bases_written: Default::default(),
        }
    }

    /// Queues a message from another node.
    pub(crate) fn receive(&self, from: NodeId, message: CopyMessage) {
        let inbox = if matches!(message, CopyMessage::Gossip(_)) { &self.gossip } else { &self.others };
        let bytes = u32::try_from(MESSAGE_OVERHEAD + message.weight()).unwrap_or(u32::MAX);
        if let Ok(room) = inbox.room.clone().try_acquire_many_owned(bytes) {
            drop(inbox.sender.send((from, message, room)));
        }
    }
}

/// A node's store as a copy uses it. Nothing here needs a leader, a lease or a clock.
#[derive(Clone)]
pub struct CopyStore {
    copies: Arc<Copies>,
    host: Arc<dyn Host>,
}

impl CopyStore {
    pub(crate) fn new(copies: Arc<Copies>, host: Arc<dyn Host>) -> CopyStore {
        CopyStore { copies, host }
    }

    /// Sends a message, or drops it if there is no connection.
    pub fn send(&self, to: NodeId, message: CopyMessage) {
        self.host.send(to, PeerMessage::Copy(message));
    }

    /// The next [`CopyMessage::Gossip`].
    pub async fn next_gossip(&self) -> (NodeId, CopyMessage) {
        self.copies.gossip.next().await
    }

    /// The next message of any other kind.
    pub async fn next_message(&self) -> (NodeId, CopyMessage) {
        self.copies.others.next().await
    }
}
