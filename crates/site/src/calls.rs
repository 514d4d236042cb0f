//! Calls to other nodes and sites, with deadlines and a comparison of clocks.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use meridian_kv_api::Kv;
use meridian_rpc::site::SiteRequest;
use meridian_rpc::site::proto::{
    FollowReply, FollowRequest, RoleReply, RoleRequest, SiteClock, ViewReply, ViewRequest, site_reply,
    site_request,
};
use meridian_types::NodeId;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::metrics::count;
use crate::{Site, SiteError};

/// A request with its type of reply.
pub(crate) trait Ask: Clone + Send + Sync {
    type Reply: Send;

    fn wrap(self) -> site_request::Kind;

    fn reply(kind: site_reply::Kind) -> Option<Self::Reply>;
}

macro_rules! ask {
    ($variant:ident, $request:ty, $reply:ty) => {
        impl Ask for $request {
            type Reply = $reply;

            fn wrap(self) -> site_request::Kind {
                site_request::Kind::$variant(self)
            }

            fn reply(kind: site_reply::Kind) -> Option<$reply> {
                match kind {
                    site_reply::Kind::$variant(reply) => Some(reply),
                    _ => None,
                }
            }
        }
    };
}

ask!(Follow, FollowRequest, FollowReply);
ask!(Role, RoleRequest, RoleReply);
ask!(View, ViewRequest, ViewReply);

/// When each address last failed. Calls begin with the oldest failure, so they stay with a node while it answers.
#[derive(Default)]
pub(crate) struct Preferences(Mutex<BTreeMap<String, Instant>>);

impl Site {
    pub(crate) fn clock(&self) -> Option<SiteClock> {
        let now = self.gateway.now().ok()?;
        Some(SiteClock { earliest: now.earliest().as_nanos(), latest: now.latest().as_nanos() })
    }

    /// Fails if `theirs` cannot have been read between `sent` and now: one of the clocks then breaks I-1. Messages about
    /// roles pass, so that an operator can still end the pair.
    pub(crate) fn compare_clocks(
        &self,
        kind: &site_request::Kind,
        sent: Option<SiteClock>,
        theirs: Option<SiteClock>,
    ) -> Result<(), SiteError> {
        let (Some(theirs), Some(now)) = (theirs, self.clock()) else { return Ok(()) };
        let gap = gap(sent, theirs, now);
        if gap.is_zero() {
            return Ok(());
        }
        count(&self.metrics.clock_contradictions, 1);
        match kind {
            site_request::Kind::Role(_) => Ok(()),
            _ => Err(SiteError::Refused(format!("the sites' clocks contradict each other by {gap:.1?}"))),
        }
    }

    /// Asks the node at an address, once.
    pub(crate) async fn call<A: Ask>(
        &self,
        address: &str,
        request: A,
        within: Duration,
    ) -> Result<A::Reply, SiteError> {
        let (clock, kind) = (self.clock(), request.wrap());
        let call = self.config.network.call(address, SiteRequest { clock, kind: Some(kind.clone()) });
        let reply = match tokio::time::timeout(within, call).await {
            Ok(Ok(reply)) => {
                self.compare_clocks(&kind, clock, reply.clock).and_then(|()| opened::<A>(reply.kind))
            }
            Ok(Err(reason)) => Err(SiteError::Unreachable(format!("cannot reach {address}: {reason}"))),
            Err(_) => Err(SiteError::Unreachable(format!("{address} did not answer within {within:?}"))),
        };
        if reply.is_err() {
            self.preferences.0.lock().insert(address.to_owned(), Instant::now());
        }
        reply
    }

    /// The addresses in the order in which this node tries them. Nodes begin at different ones, to spread the load.
    pub(crate) fn by_preference(&self, addresses: &[String]) -> Vec<String> {
        let mut order = addresses.to_vec();
        order.rotate_left((self.me.get() as usize).saturating_sub(1) % addresses.len().max(1));
        let failed = self.preferences.0.lock();
        order.sort_by_key(|address| failed.get(address).copied());
        order
    }

    /// This node, followed by the others of its site that have failed no call within `lately`.
    pub(crate) fn sound_nodes(&self, lately: Duration) -> Vec<NodeId> {
        let (mut others, failed) = (self.nodes(), self.preferences.0.lock());
        others.retain(|node, address| {
            *node != self.me && failed.get(address.as_str()).is_none_or(|at| at.elapsed() > lately)
        });
        std::iter::once(self.me).chain(others.into_keys()).collect()
    }

    /// Asks the nodes of another site in turn, until one answers. Each has the time `within`. A refusal is reported
    /// rather than silence.
    pub(crate) async fn call_any<A: Ask>(
        &self,
        addresses: &[String],
        request: A,
        within: Duration,
    ) -> Result<A::Reply, SiteError> {
        let mut failure = SiteError::Unreachable("no address is known".into());
        for address in self.by_preference(addresses) {
            match self.call(&address, request.clone(), within).await {
                Ok(reply) => return Ok(reply),
                Err(error) if matches!(failure, SiteError::Unreachable(_)) => failure = error,
                Err(_) => {}
            }
        }
        Err(failure)
    }

    /// Asks a node of this site, which may be this one.
    pub(crate) async fn call_node<A: Ask>(
        self: &Arc<Self>,
        node: NodeId,
        request: A,
        within: Duration,
    ) -> Result<A::Reply, SiteError> {
        let silent = || SiteError::Unreachable(format!("node {node} does not answer"));
        if node == self.me {
            let reply = self.handle(SiteRequest { clock: None, kind: Some(request.wrap()) });
            return opened::<A>(tokio::time::timeout(within, reply).await.map_err(|_| silent())?.kind);
        }
        let address = self.nodes().remove(&node).ok_or_else(silent)?;
        self.call(&address, request, within).await
    }

    /// Asks several nodes of this site at once. The results have their order.
    pub(crate) async fn call_nodes<A: Ask>(
        self: &Arc<Self>,
        nodes: Vec<NodeId>,
        request: A,
        within: Duration,
    ) -> Vec<Result<A::Reply, SiteError>> {
        join_all(nodes.into_iter().map(|node| self.call_node(node, request.clone(), within))).await
    }
}

fn opened<A: Ask>(kind: Option<site_reply::Kind>) -> Result<A::Reply, SiteError> {
    match kind {
        Some(site_reply::Kind::Failure(reason)) => Err(SiteError::Refused(reason)),
        kind => kind.and_then(A::reply).ok_or_else(|| SiteError::Refused("the reply is malformed".into())),
    }
}

/// How far `theirs` lies outside the time from `sent` to `now`.
fn gap(sent: Option<SiteClock>, theirs: SiteClock, now: SiteClock) -> Duration {
    let behind = sent.map_or(0, |sent| sent.earliest.saturating_sub(theirs.latest));
    Duration::from_nanos(behind.max(theirs.earliest.saturating_sub(now.latest)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_intervals_outside_of_the_exchange_contradict() {
        let clock = |earliest, latest| SiteClock { earliest, latest };
        let (sent, now) = (Some(clock(10, 20)), clock(30, 40));
        assert!(gap(sent, clock(0, 10), now).is_zero());
        assert!(gap(sent, clock(40, 50), now).is_zero());
        assert!(gap(None, clock(0, 1), now).is_zero(), "a request may be arbitrarily late");
        assert_eq!(gap(sent, clock(0, 7), now).as_nanos(), 3);
        assert_eq!(gap(None, clock(45, 50), now).as_nanos(), 5);
    }
}
