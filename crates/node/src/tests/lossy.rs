//! A transport that loses chosen messages, while its connections stand.

use std::sync::{Arc, Weak};

use meridian_rpc::admin::NodeAddress;
use meridian_rpc::peer::{PeerHandler, PeerMessage, SendError, Transport};
use meridian_types::NodeId;
use parking_lot::Mutex;

use crate::LocalTransport;

/// Each of them takes the next message for which it holds.
pub(super) type Losses = Arc<Mutex<Vec<fn(&PeerMessage) -> bool>>>;

pub(super) struct Lossy {
    pub(super) transport: Arc<LocalTransport>,
    pub(super) losses: Losses,
}

impl Transport for Lossy {
    fn send(&self, to: NodeId, message: PeerMessage) -> Result<(), SendError> {
        let is_lost = self.losses.lock().extract_if(.., |takes| takes(&message)).next().is_some();
        if is_lost { Ok(()) } else { self.transport.send(to, message) }
    }

    fn set_peers(&self, peers: &[NodeAddress]) {
        self.transport.set_peers(peers);
    }

    fn is_live(&self, node: NodeId) -> bool {
        self.transport.is_live(node)
    }

    fn attach(&self, handler: Weak<dyn PeerHandler>) {
        self.transport.attach(handler);
    }

    fn shutdown(&self) {
        self.transport.shutdown();
    }
}
