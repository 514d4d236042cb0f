//! Learns that a commit at a distant leader is chosen from the voters of this region (docs/decisions/0140).
//!
//! The leader's answer would cross the ocean four times: request, accept, acknowledgement, answer. The accepts of the
//! leader's region and those of this one are both known here after two.

use futures::future::join_all;
use meridian_kv_api::Geography;
use meridian_kv_api::trips::{Wait, unmetered};
use meridian_shard::{Request, Response, Vote};
use meridian_tuning::shortcut;
use meridian_types::{Duration, Gate, NodeId, TxnId};

use crate::call::{Failure, Resend, Tries};
use crate::gateway::Core;
use crate::metered::trip_to;
use crate::planted::Planted;
use crate::router::Shard;

shortcut! {
    /// This region's voters tell of a commit before its leader can.
    const NEAR_QUORUM;
}

/// What a request that logs an entry is answered with.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Logged {
    Commit,
    Vote,
}

impl Logged {
    /// `None` for a request that this module cannot answer.
    fn by(request: &Request) -> Option<(TxnId, Logged)> {
        match request {
            Request::Commit { txn, .. } | Request::Decide { txn, .. } => Some((txn.id, Logged::Commit)),
            Request::Prepare { txn, writes, .. } if !writes.is_empty() => Some((txn.id, Logged::Vote)),
            _ => None,
        }
    }
}

impl Core {
    /// The live voters of this region, if the leader lies in another one. This node comes first.
    fn voters_beside(&self, shard: &Shard) -> Option<(NodeId, Vec<NodeId>)> {
        let leader = shard.leader().filter(|leader| self.is_abroad(*leader))?;
        let voting = shard.descriptor.replicas.iter().filter(|(_, kind)| kind.votes()).map(|(node, _)| *node);
        let is_near =
            |node: &NodeId| *node == self.node || !self.is_abroad(*node) && self.client.is_live(*node);
        let mut beside: Vec<NodeId> = voting.filter(is_near).collect();
        beside.sort_by_key(|node| *node != self.node);
        (!beside.is_empty() && self.is_open(Gate::Regions4) && NEAR_QUORUM.is_allowed())
            .then_some((leader, beside))
    }

    /// [`Core::ask`] for `Commit`, `Prepare` and `Decide`. Gives the leader's answer sooner than the leader can.
    pub(crate) async fn ask_to_log(
        &self,
        shard: &Shard,
        tries: &mut Tries,
        resend: Resend,
        make: &(dyn Fn() -> Request + Sync),
    ) -> Result<Response, Failure> {
        let mut answer = std::pin::pin!(self.ask(shard, tries, resend, make));
        let near = self.voters_beside(shard).and_then(|near| Some((near, Logged::by(&make())?)));
        let Some(((leader, beside), (id, logged))) = near else { return answer.await };
        let sooner = Box::pin(async move {
            // These calls have no keys, so their trip is counted under the name of the request.
            let wait = Wait::begin().map(|wait| (wait, trip_to(self, leader, &make())));
            let window = unmetered(self.count_accepts(shard, (leader, beside), id)).await?;
            wait.into_iter().for_each(|(wait, trip)| wait.end(&[trip]));
            if logged == Logged::Vote {
                return Some(Response::Voted(window));
            }
            // Commit wait. The leader has not applied the entry yet, but its reads wait for it.
            let waited = self.now().map_or(Duration::ZERO, |now| window.prepare_ts.since(now.earliest()));
            self.wait_past(window.prepare_ts).await;
            Some(Response::Committed { commit_ts: window.prepare_ts, waited, blocked: Duration::ZERO })
        });
        tokio::select! {
            biased;
            answer = &mut answer => answer,
            Some(response) = sooner => Ok(response),
        }
    }

    /// The window of the transaction's entry, once a quorum has it durably.
    async fn count_accepts(
        &self,
        shard: &Shard,
        (leader, beside): (NodeId, Vec<NodeId>),
        id: TxnId,
    ) -> Option<Vote> {
        let own_choice = self.has(Planted::CountOwnVoters).then(|| beside[..1].to_vec());
        let proposal = self.call_patiently(leader, shard.group(), Request::Proposal { id, beside }).await;
        let Ok(Response::Proposed { accepts, window, voters }) = proposal else { return None };
        // Only the leader knows the members: the cached descriptor may be old.
        let voters = own_choice.unwrap_or(voters);
        let asks = voters
            .into_iter()
            .map(|node| self.call_patiently(node, shard.group(), Request::Accepted(accepts)));
        join_all(asks).await.iter().all(|answer| *answer == Ok(Response::Done)).then_some(window)
    }
}
