//! The messages by which a schema change closes its tables on all nodes (docs/decisions/0165).
//!
//! A node that does not answer counts as one without reliances. That risks a retry of its transactions, and no wrong
//! answer: the fence and the carry do not depend on these messages.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use async_trait::async_trait;
use futures::future::{join, join_all};
use meridian_catalog::{Impact, ObjectId};
use meridian_exec::{Closure, Heeded};
use prost::Message;

use super::registry::DRAIN_MAX;
use crate::node::Services;

/// A node that takes so much longer than its distance and its wait for reliances counts as silent.
const ANSWER_WITHIN: Duration = Duration::from_millis(400);

#[derive(Clone, Copy, PartialEq, Eq, Debug, prost::Enumeration)]
#[repr(i32)]
pub(crate) enum Step {
    End = 0,
    Close = 1,
    Reopen = 2,
}

#[derive(Clone, PartialEq, Message)]
pub struct Request {
    /// The change's node, the start of that node, and a count.
    #[prost(uint64, repeated, tag = "1")]
    pub(super) attempt: Vec<u64>,
    #[prost(enumeration = "Step", tag = "2")]
    pub(super) step: i32,
    /// The change's session.
    #[prost(int32, tag = "3")]
    pub(super) pid: i32,
    /// The bits of an [`Impact`], by object.
    #[prost(btree_map = "uint32, uint32", tag = "4")]
    pub(super) impacts: BTreeMap<u32, u32>,
    #[prost(int32, repeated, tag = "5")]
    pub(super) ignored: Vec<i32>,
    #[prost(bool, tag = "6")]
    pub(super) fears_dynamic_sql: bool,
}

#[derive(Clone, PartialEq, Message)]
struct Answer {
    #[prost(int32, repeated, tag = "1")]
    pids: Vec<i32>,
}

/// Answers the request of another node.
pub async fn serve(shared: &Services, request: &Request) -> Vec<u8> {
    Answer { pids: shared.reliances.answer(request, &shared.catalog.latest()).await }.encode_to_vec()
}

/// Sends a request to the other nodes, and returns the pids in their answers.
async fn ask_others(shared: &Services, request: &Request) -> Vec<i32> {
    let message = crate::peers::Request::Closure(request.clone()).into_bytes();
    let within = shared.kv.geography().farthest_round_trip() + DRAIN_MAX + ANSWER_WITHIN;
    let ask = async |node| {
        let answer = tokio::time::timeout(within, shared.cluster.call_session(node, message.clone())).await;
        let answer = answer.ok().and_then(Result::ok).and_then(|bytes| Answer::decode(bytes).ok());
        if answer.is_none() {
            tracing::debug!(%node, "a node has not told which of its transactions rely on a changing table");
        }
        answer.unwrap_or_default().pids
    };
    let mut asked = Vec::new();
    for node in shared.cluster.live_peers().await {
        asked.push(ask(node));
    }
    join_all(asked).await.concat()
}

/// The [`Closure`] of a change that runs on this node.
pub(crate) struct ClusterClosure {
    shared: Arc<Services>,
    /// The request that ends the attempt.
    ending: Request,
}

impl ClusterClosure {
    pub(crate) fn new(shared: Arc<Services>, pid: i32, impacts: &BTreeMap<ObjectId, Impact>) -> Self {
        let count = shared.reliances.attempts.fetch_add(1, Ordering::Relaxed);
        let attempt = vec![shared.cluster.local_node().get().into(), shared.started as u64, count];
        let impacts = impacts.iter().map(|(id, impact)| (id.0, impact.0)).collect();
        ClusterClosure { shared, ending: Request { attempt, pid, impacts, ..Request::default() } }
    }

    async fn ask(&self, step: Step, heeded: &Heeded) -> Vec<i32> {
        let Heeded { ignored, fears_dynamic_sql, passes_over_writers } = heeded.clone();
        let mut request = Request { step: step.into(), ignored, fears_dynamic_sql, ..self.ending.clone() };
        if passes_over_writers {
            request.impacts.values_mut().for_each(|bits| *bits = Impact(*bits).without(Impact::WRITES).0);
        }
        let (shared, catalog) = (&self.shared, self.shared.catalog.latest());
        let (own, others) =
            join(shared.reliances.answer(&request, &catalog), ask_others(shared, &request)).await;
        [own, others].concat()
    }
}

#[async_trait]
impl Closure for ClusterClosure {
    async fn close(&self, heeded: &Heeded) -> Vec<i32> {
        self.ask(Step::Close, heeded).await
    }

    async fn reopen(&self, heeded: &Heeded) -> Vec<i32> {
        self.ask(Step::Reopen, heeded).await
    }
}

impl Drop for ClusterClosure {
    fn drop(&mut self) {
        let (shared, ending) = (self.shared.clone(), std::mem::take(&mut self.ending));
        shared.reliances.note(&ending);
        // Without a runtime the node is stopping, and the closure expires at the others.
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            runtime.spawn(async move { ask_others(&shared, &ending).await });
        }
    }
}
