//! What nodes ask each other: recovery across shards, closed timestamps, what an operator wants.

use std::collections::BTreeSet;

use meridian_shard::{ClosedTimestamp, Input, Outcome, Recovery, Request, Response, ShardError, Vote};
use meridian_types::{Ballot, GroupId, Key, NodeId, TxnId};

use super::client::Route;
use super::delivery::Address;
use super::planted::DriverBug;
use super::world::Cluster;

/// What a node itself waits for.
#[derive(Clone, Debug)]
pub(super) enum NodeCall {
    Ask { txn: TxnId, here: Key },
    Vote { txn: TxnId },
    Tell { txn: TxnId, here: Key },
    TellFirst { txn: TxnId, outcome: Outcome, participants: Vec<Key>, here: Key },
    Close { group: GroupId },
    Absorb { right: GroupId, left_generation: u64 },
    Ignore,
}

/// The votes for a staged decision that a node collects.
#[derive(Clone, Debug)]
pub(super) struct Votes {
    common: Vote,
    open: BTreeSet<u64>,
    /// A key of the coordinator's shard.
    here: Key,
}

impl Cluster {
    pub(super) fn recover(&mut self, id: NodeId, recovery: Recovery) {
        match recovery {
            Recovery::AskOutcome { id: txn, coordinator, here } => {
                let group = self.group_of(&coordinator);
                let request =
                    Request::QueryOutcome { id: txn, key: coordinator, abort_unknown: true, sent: None };
                self.node_call(id, group, request, NodeCall::Ask { txn, here });
            }
            Recovery::CollectVotes { id: txn, own, participants, here } => {
                let mut open = BTreeSet::new();
                for key in participants {
                    let group = self.group_of(&key);
                    let request = Request::QueryOutcome { id: txn, key, abort_unknown: true, sent: None };
                    open.insert(self.node_call(id, group, request, NodeCall::Vote { txn }));
                }
                self.votes.insert((id, txn), Votes { common: own, open, here });
            }
            Recovery::Merge { right, left_generation, gives_up } => {
                self.ask_to_absorb(id, right, left_generation, gives_up);
            }
            Recovery::TellParticipants { id: txn, outcome, participants, here } => {
                if !self.has(super::Fault::Thrift) {
                    return self.tell(id, txn, outcome, participants, &here);
                }
                let group = self.group_of(&participants[0]);
                let request = Request::Resolve { id: txn, outcome, key: Some(participants[0].clone()) };
                self.node_call(id, group, request, NodeCall::TellFirst { txn, outcome, participants, here });
            }
        }
    }

    fn tell(&mut self, id: NodeId, txn: TxnId, outcome: Outcome, participants: Vec<Key>, here: &Key) {
        self.tells.remove(&(id, txn));
        for key in participants {
            let group = self.group_of(&key);
            let what = NodeCall::Tell { txn, here: here.clone() };
            let request = Request::Resolve { id: txn, outcome, key: Some(key) };
            let call = self.node_call(id, group, request, what);
            self.tells.entry((id, txn)).or_default().insert(call);
        }
    }

    pub(super) fn node_call(
        &mut self,
        from: NodeId,
        group: GroupId,
        request: Request,
        what: NodeCall,
    ) -> u64 {
        let call = self.new_call();
        self.node_calls.insert(call, (from, what));
        self.send_request(Address::Node(from), call, group, Route::Leader, request);
        call
    }

    pub(super) fn node_answer(&mut self, call: u64, answer: Result<Response, ShardError>) {
        let Some((node, what)) = self.node_calls.remove(&call) else { return };
        match (what, answer) {
            (NodeCall::Ask { txn, here }, Ok(Response::Outcome(Some(outcome)))) => {
                self.stats.recoveries += 1;
                let group = self.group_of(&here);
                let request = Request::Resolve { id: txn, outcome, key: Some(here) };
                self.node_call(node, group, request, NodeCall::Ignore);
            }
            (NodeCall::Vote { txn }, Ok(answer)) => self.on_vote(node, txn, call, answer),
            (NodeCall::TellFirst { txn, outcome, participants, here }, Ok(Response::Done)) => {
                self.tell(node, txn, outcome, participants, &here);
            }
            (NodeCall::Tell { txn, here }, Ok(Response::Done)) => {
                let Some(open) = self.tells.get_mut(&(node, txn)) else { return };
                open.remove(&call);
                if open.is_empty() {
                    self.tells.remove(&(node, txn));
                    let group = self.group_of(&here);
                    self.node_call(node, group, Request::Forget { id: txn, key: here }, NodeCall::Ignore);
                }
            }
            (NodeCall::Close { group }, Ok(Response::Closed { closed, through })) => {
                let closed = ClosedTimestamp { ballot: Ballot::ZERO, closed, through };
                self.step(node, group, Input::Closed(closed));
            }
            (NodeCall::Absorb { right, left_generation }, Ok(Response::Merge { is_absorbed: false, .. })) => {
                self.stats.merges_refused += 1;
                self.node_call(node, right, Request::Unseal { left_generation }, NodeCall::Ignore);
            }
            // Recovery tries again by its own timers.
            _ => {}
        }
    }

    /// A participant of a staged decision has answered.
    fn on_vote(&mut self, node: NodeId, txn: TxnId, call: u64, answer: Response) {
        let counts_anybody = self.has_bug(DriverBug::CountUnprepared);
        let first_only = self.has_bug(DriverBug::CommitAtOwnTimestamp);
        let Some(votes) = self.votes.get_mut(&(node, txn)) else { return };
        if !votes.open.remove(&call) {
            return;
        }
        let outcome = match answer {
            Response::Voted(vote) if !first_only => {
                votes.common = votes.common.and(vote);
                votes.common.outcome()
            }
            Response::Voted(_) => votes.common.outcome(),
            Response::Outcome(Some(Outcome::Aborted)) if counts_anybody => votes.common.outcome(),
            Response::Outcome(Some(outcome)) => {
                votes.open.clear();
                outcome
            }
            other => panic!("a participant was asked for its vote and answered {other:?}"),
        };
        if votes.open.is_empty() {
            let here = votes.here.clone();
            self.votes.remove(&(node, txn));
            self.stats.votes_collected += 1;
            let group = self.group_of(&here);
            let request = Request::Resolve { id: txn, outcome, key: Some(here) };
            self.node_call(node, group, request, NodeCall::Ignore);
        }
    }
}
