//! Administrative calls to one node.
//!
//! Every call passes [`Peer::ask`], which counts its trip. Only that function can reach the handler of a node in this
//! process, so no kind of call escapes the demo's latency.

use std::sync::{Arc, Weak};
use std::time::Duration;

use meridian_kv_api::trips::{Cause, Trip, Wait};
use meridian_kv_api::{Cuts, FragmentPage, FragmentRequest, trips};
use meridian_rpc::AdminClient;
use meridian_rpc::admin::{
    AdminError, AdminHandler, CatalogNews, NodeStatus, SessionStatus, Signal, TransactionStatus, Usage,
};
use meridian_shard::LockStatus;
use meridian_types::{Span, TxnId};

/// How a node is asked.
#[derive(Clone)]
pub(crate) struct Peer {
    way: Way,
    distance: Distance,
}

#[derive(Clone)]
enum Way {
    /// The node lives in this process: it is this one, or part of the demo.
    Local(Weak<dyn AdminHandler>),
    /// Over gRPC.
    Remote(AdminClient),
}

/// How far a node is from this one.
#[derive(Clone, Default)]
pub(crate) struct Distance {
    /// Its region, if that is another.
    pub(crate) abroad: Option<Arc<str>>,
    /// The demo's delay in each direction.
    pub(crate) delay: Duration,
}

impl Distance {
    /// Runs a call between the delays of its two ways, and counts its trip.
    pub(crate) async fn travel<T>(&self, cause: Cause, call: impl Future<Output = T>) -> T {
        let wait = self.abroad.as_ref().and_then(|_| Wait::begin());
        let hop = trips::Hop::begin_if(true);
        self.one_way().await;
        let answer = call.await;
        self.one_way().await;
        hop.end();
        if let Some(wait) = wait {
            wait.end(&[Trip::new(cause, self.abroad.clone())]);
        }
        answer
    }

    async fn one_way(&self) {
        if !self.delay.is_zero() {
            meridian_loops::sleep(self.delay).await;
        }
    }
}

/// Makes a call that reads the same for a handler and for a client. A second form is for the client.
macro_rules! ask {
    ($peer:expr, $cause:expr, |$node:ident| $call:expr) => {
        match &$peer.way {
            Way::Local(handler) => $peer.ask($cause, handler, |$node| async move { $call }).await,
            Way::Remote($node) => $peer.distance.travel($cause, async move { $call }).await,
        }
    };
    ($peer:expr, $cause:expr, |$node:ident| $local:expr, $remote:expr) => {
        match &$peer.way {
            Way::Local(handler) => $peer.ask($cause, handler, |$node| async move { $local }).await,
            Way::Remote($node) => $peer.distance.travel($cause, async move { $remote }).await,
        }
    };
}

impl Peer {
    pub(crate) fn local(handler: Weak<dyn AdminHandler>) -> Peer {
        Peer { way: Way::Local(handler), distance: Distance::default() }
    }

    pub(crate) fn remote(client: AdminClient) -> Peer {
        Peer { way: Way::Remote(client), distance: Distance::default() }
    }

    pub(crate) fn at(self, distance: Distance) -> Peer {
        Peer { distance, ..self }
    }

    /// Returns `None` for a node of this process.
    pub(crate) fn client(&self) -> Option<&AdminClient> {
        match &self.way {
            Way::Local(_) => None,
            Way::Remote(client) => Some(client),
        }
    }

    async fn ask<T, F: Future<Output = Result<T, AdminError>>>(
        &self,
        cause: Cause,
        handler: &Weak<dyn AdminHandler>,
        call: impl FnOnce(Arc<dyn AdminHandler>) -> F,
    ) -> Result<T, AdminError> {
        let gone = || AdminError::Failed { detail: "node does not answer".into() };
        let handler = handler.upgrade().ok_or_else(gone)?;
        self.distance.travel(cause, trips::unmetered(call(handler))).await
    }

    pub(crate) async fn node_status(&self, within: Span) -> Result<NodeStatus, AdminError> {
        ask!(self, Cause::Call, |node| node.node_status(within).await)
    }

    pub(crate) async fn node_report(&self, known: u64) -> Result<NodeStatus, AdminError> {
        // Within a process nothing is sent, so nothing is saved by leaving replicas out.
        ask!(self, Cause::Call, |node| node.node_status(Span::ALL).await, node.node_report(known).await)
    }

    pub(crate) async fn locks(&self, limit: usize) -> Result<Vec<LockStatus>, AdminError> {
        ask!(self, Cause::Call, |node| node.locks(limit).await)
    }

    pub(crate) async fn transactions(&self, limit: usize) -> Result<Vec<TransactionStatus>, AdminError> {
        ask!(self, Cause::Call, |node| node.transactions(limit).await)
    }

    pub(crate) async fn cancel(&self, pid: i32, secret: &[u8]) -> Result<(), AdminError> {
        ask!(self, Cause::Call, |node| node.cancel(pid, secret).await)
    }

    pub(crate) async fn sessions(&self) -> Result<Vec<SessionStatus>, AdminError> {
        ask!(self, Cause::Call, |node| node.sessions().await)
    }

    pub(crate) async fn waits_for(&self) -> Result<Vec<(TxnId, TxnId)>, AdminError> {
        ask!(self, Cause::Call, |node| Ok(node.waits_for()), node.waits_for().await)
    }

    pub(crate) async fn statements(&self) -> Result<bytes::Bytes, AdminError> {
        ask!(self, Cause::Call, |node| Ok(node.statements()), node.statements().await)
    }

    pub(crate) async fn cut(&self, span: Span, offsets: Vec<u64>) -> Result<Cuts, AdminError> {
        ask!(self, Cause::Call, |node| Ok(node.cut(span, offsets).await), node.cut(span, offsets).await)
    }

    /// Returns `None` if the node's release keeps no history.
    pub(crate) async fn history(&self, question: bytes::Bytes) -> Result<Option<bytes::Bytes>, AdminError> {
        ask!(self, Cause::Call, |node| node.history(question).await.map(Some), node.history(question).await)
    }

    pub(crate) async fn data_keys(&self) -> Result<Vec<meridian_kv_api::DataKeyInfo>, AdminError> {
        ask!(self, Cause::Call, |node| node.data_keys().await)
    }

    pub(crate) async fn usage(&self) -> Result<Vec<Usage>, AdminError> {
        ask!(self, Cause::Call, |node| Ok(node.usage()), node.usage().await)
    }

    pub(crate) async fn run_fragment(&self, request: FragmentRequest) -> Result<FragmentPage, AdminError> {
        let cause = request.cause();
        ask!(self, cause, |node| node.run_fragment(request).await)
    }

    pub(crate) async fn signal_session(&self, session: u64, signal: Signal) -> Result<bool, AdminError> {
        ask!(self, Cause::Call, |node| node.signal_session(session, signal).await)
    }

    pub(crate) async fn publish_catalog(&self, news: CatalogNews) -> Result<(), AdminError> {
        ask!(self, Cause::Announcement, |node| node.publish_catalog(news).await)
    }
}
