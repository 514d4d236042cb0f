//! What gateways ask single nodes, over the simulated network.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures::future::{BoxFuture, join_all};
use meridian_kv::{NodeAdmin, NodeLoad, NodeReport};
use meridian_kv_api::trips::{Cause, Hop, Trip, Wait};
use meridian_kv_api::{ClockInfo, FragmentPage, FragmentRequest, KvError, NodeInfo, SessionStatus, Signal};
use meridian_member::{Member, health};
use meridian_rpc::Addressee;
use meridian_rpc::admin::{CatalogNews, NodeAddress};
use meridian_session::StatementStore;
use meridian_shard::{LockStatus, ReplicaStatus};
use meridian_types::{ClusterId, NodeId, TxnId};

use crate::globe::{Globe, one_way};
use crate::host::{Face, Surroundings};

/// Half of a question's way.
const WAY: Duration = Duration::from_millis(1);

/// A question that is not answered is given up.
const PATIENCE: Duration = Duration::from_secs(2);

/// [`NodeAdmin`] of one node.
pub(crate) struct WorldAdmin {
    me: NodeId,
    surroundings: Surroundings,
}

impl WorldAdmin {
    pub(crate) fn new(me: NodeId, surroundings: &Surroundings) -> Self {
        WorldAdmin { me, surroundings: surroundings.clone() }
    }

    /// Has `node` answer, in its own time.
    async fn ask<T: Send + 'static>(
        &self,
        node: NodeId,
        question: impl FnOnce(Arc<Member>) -> BoxFuture<'static, T> + Send,
    ) -> Result<T, KvError> {
        self.ask_face(node, Cause::Call, |face| question(face.member)).await
    }

    /// Like [`WorldAdmin::ask`], with the node's sessions, and the cause under which a trip abroad is counted.
    async fn ask_face<T: Send + 'static>(
        &self,
        node: NodeId,
        cause: Cause,
        question: impl FnOnce(Face) -> BoxFuture<'static, T> + Send,
    ) -> Result<T, KvError> {
        let regions =
            self.surroundings.has_regions().then(|| (Globe::region_of(self.me), Globe::region_of(node)));
        let way = WAY + Duration::from_millis(regions.map_or(0, |(from, to)| one_way(from, to)));
        let abroad = regions.filter(|(from, to)| from != to).zip(Wait::begin());
        let hop = Hop::begin_if(node != self.me);
        let unavailable = |detail: &str| KvError::Unavailable { detail: format!("node {node}: {detail}") };
        tokio::time::sleep(way).await;
        let reached = if node == self.me { node } else { self.surroundings.network.resolve(node) };
        let face = self.surroundings.faces.lock().get(&reached).cloned();
        let face = face.ok_or_else(|| unavailable("connection refused"))?;
        let member = |node| Addressee { cluster: ClusterId::default(), node };
        member(node).admit(Some(member(reached))).map_err(unavailable)?;
        assert_eq!(reached, node, "a node has taken a call for another");
        if !self.surroundings.network.is_reachable(self.me, node) {
            tokio::time::sleep(PATIENCE).await;
            return Err(unavailable("no answer"));
        }
        let answer = face.handle.spawn(question(face.clone()));
        let answer = tokio::time::timeout(PATIENCE, answer).await;
        tokio::time::sleep(way).await;
        hop.end();
        if let Some(((_, region), wait)) = abroad {
            wait.end(&[Trip::new(cause, Some(region.into()))]);
        }
        if !self.surroundings.network.is_reachable(self.me, node) {
            return Err(unavailable("the answer is lost"));
        }
        match answer {
            Ok(Ok(answer)) => Ok(answer),
            Ok(Err(_)) => Err(unavailable("connection reset")),
            Err(_) => Err(unavailable("no answer")),
        }
    }

    async fn report(&self, address: &NodeAddress) -> NodeReport {
        let face = self.surroundings.faces.lock().get(&address.node).cloned();
        let share = face.as_ref().map(|face| face.member.node.load_share());
        let takes = face.is_some_and(|face| !face.member.node.links_status().is_unfit);
        let load = |replicas| NodeLoad { takes, free: 0, total: 0, share, replicas };
        NodeReport {
            node: address.node,
            region: address.region.clone(),
            zone: address.zone.clone(),
            machine: address.address.clone(),
            load: self.replicas(address.node).await.ok().map(load),
        }
    }
}

#[async_trait]
impl NodeAdmin for WorldAdmin {
    async fn nodes(&self) -> Result<Vec<NodeInfo>, KvError> {
        let up = self.surroundings.faces.lock();
        let info = |a: &NodeAddress| NodeInfo {
            node: a.node,
            address: a.address.clone(),
            sql_address: a.sql_address.clone(),
            http_address: a.http_address.clone(),
            region: a.region.clone(),
            zone: a.zone.clone(),
            is_live: up.contains_key(&a.node) && self.surroundings.network.is_reachable(self.me, a.node),
            version: a.version.clone(),
        };
        Ok(self.surroundings.book.iter().map(info).collect())
    }

    async fn replicas(&self, node: NodeId) -> Result<Vec<ReplicaStatus>, KvError> {
        self.ask(node, |member| Box::pin(async move { member.node.status() })).await
    }

    async fn reports(&self) -> Result<Vec<NodeReport>, KvError> {
        if !self.surroundings.has_placer {
            return Err(KvError::Unavailable { detail: "this run has no placer".into() });
        }
        let book = &self.surroundings.book;
        if self.surroundings.globe.is_some() {
            // One after another, the questions would take seconds.
            let asked: Vec<_> = book.iter().map(|address| self.report(address)).collect();
            return Ok(join_all(asked).await);
        }
        let mut reports = Vec::new();
        for address in book {
            reports.push(self.report(address).await);
        }
        Ok(reports)
    }

    async fn waits_for(&self, node: NodeId) -> Result<Vec<(TxnId, TxnId)>, KvError> {
        self.ask(node, move |member| Box::pin(async move { member.node.waits_for() })).await
    }

    async fn locks(&self, node: NodeId, limit: usize) -> Result<Vec<LockStatus>, KvError> {
        self.ask(node, move |member| Box::pin(async move { member.node.locks(limit) })).await
    }

    async fn transactions(&self, node: NodeId, limit: usize) -> Result<Vec<(TxnId, u64)>, KvError> {
        self.ask(node, move |member| Box::pin(async move { member.gateway.local_transactions(limit) })).await
    }

    async fn clock(&self, node: NodeId) -> Result<ClockInfo, KvError> {
        self.ask(node, move |member| {
            Box::pin(async move {
                let status = member.node.clock().status();
                ClockInfo {
                    node,
                    interval: status.interval.map(|(e, l)| (e, l, (l - e).half_up().as_nanos())),
                    unsure: status.unsure,
                    parts: None,
                    drift_faults: status.drift_faults,
                    detects_migrations: None,
                    sources: Vec::new(),
                }
            })
        })
        .await
    }

    /// The simulation has transactions, but no sessions.
    async fn sessions(&self, _node: NodeId) -> Result<Vec<SessionStatus>, KvError> {
        Ok(Vec::new())
    }

    async fn statements(&self, node: NodeId) -> Result<Bytes, KvError> {
        if self.surroundings.globe.is_none() {
            return Ok(Bytes::new());
        }
        self.ask_face(node, Cause::Call, |face| {
            Box::pin(async move {
                face.sessions
                    .get()
                    .map(|sessions| StatementStore::report(sessions.services()))
                    .unwrap_or_default()
            })
        })
        .await
    }

    async fn run_fragment(&self, node: NodeId, request: FragmentRequest) -> Result<FragmentPage, KvError> {
        let not_run = || KvError::Unavailable { detail: format!("node {node} has not run a fragment") };
        let is_about_sequence =
            request.is_statement() && meridian_services::peers::is_about_sequence(&request.fragment);
        if self.surroundings.globe.is_none() && !is_about_sequence {
            return Err(not_run());
        }
        let asked = self.ask_face(node, request.cause(), |face| {
            Box::pin(async move {
                let sessions = face.sessions.get()?;
                if !request.is_statement() {
                    return sessions.services().run_fragment(request).await.ok();
                }
                let output = meridian_pgwire_server::serve_peer(sessions, request.fragment).await.ok()?;
                Some(FragmentPage { output, rows_read: 0, resume: None })
            })
        });
        asked.await?.ok_or_else(not_run)
    }

    async fn signal_session(&self, node: NodeId, session: u64, signal: Signal) -> Result<bool, KvError> {
        let signalled = self.ask_face(node, Cause::Call, move |face| {
            let found =
                face.sessions.get().is_some_and(|sessions| sessions.services().signal(session, signal));
            Box::pin(std::future::ready(found))
        });
        signalled.await
    }

    async fn may_lead(&self, node: NodeId) -> Result<bool, KvError> {
        self.ask(node, |member| Box::pin(async move { health::is_fit_to_lead(&member.brief_status()) })).await
    }

    async fn load_share(&self, node: NodeId) -> Option<u64> {
        self.ask(node, |member| Box::pin(async move { member.node.load_share() })).await.ok()
    }

    async fn is_settling(&self, node: NodeId) -> bool {
        let Some(face) = self.surroundings.faces.lock().get(&node).cloned() else { return false };
        let _entered = face.handle.enter();
        health::is_settling(&face.member.brief_status())
    }

    async fn publish_catalog(&self, node: NodeId, news: CatalogNews) -> Result<(), KvError> {
        let published = self.ask_face(node, Cause::Announcement, move |face| {
            Box::pin(async move { face.member.hear(news).await })
        });
        published.await?.map_err(|error| KvError::Unavailable { detail: error.to_string() })
    }
}
