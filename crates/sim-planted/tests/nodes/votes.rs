//! The bugs of votes by closed timestamps: those of a replica on a group of one, and those of a gateway on whole nodes.

use std::collections::BTreeMap;

use meridian_kv::Planted as Gateway;
use meridian_paxos::MemberKind;
use meridian_shard::{
    Config, Input, Now, Outputs, Planted as Bug, ReadSet, Replica, Request, RequestId, Response,
    ShardDescriptor, ShardError, TxnRef, Vote, Write, initial_state, recover,
};
use meridian_sim_nodes::{Planted, global_parents};
use meridian_storage::{Durability, Engine, MemoryEngine};
use meridian_types::{Duration, GroupId, Key, NodeId, Span, Timestamp, TtInterval, TxnId};

const NODE: NodeId = NodeId::new(1);
const GROUP: GroupId = GroupId::new(7);
const LEAD: Duration = Duration::from_millis(200);
const TXN: TxnRef =
    TxnRef { id: TxnId { first_start: Timestamp::from_nanos(1), node: NODE, seq: 1 }, registration: None };

/// A shard that closes timestamps ahead, with a driver that does each output at once.
struct Shard {
    replica: Replica,
    engine: MemoryEngine,
    time: Timestamp,
    requests: u64,
    answers: BTreeMap<RequestId, Result<Response, ShardError>>,
}

fn at(time: Timestamp) -> Now {
    Now { mono: time, tt: Some(TtInterval::exact(time)) }
}

fn key(text: &str) -> Key {
    Key::copy_from(text.as_bytes())
}

fn delete(text: &str) -> Vec<Write> {
    vec![Write { key: key(text), value: None }]
}

impl Shard {
    fn new(bug: Option<Bug>) -> Shard {
        let replicas = vec![(NODE, MemberKind::Voter)];
        let descriptor = ShardDescriptor { group: GROUP, span: Span::ALL, generation: 1, replicas };
        let (engine, time) = (MemoryEngine::new(), Timestamp::from_nanos(1_000_000_000_000));
        engine.write(initial_state(&descriptor, Timestamp::ZERO, true), Durability::Synced).expect("memory");
        let recovered = recover(&engine, GROUP).expect("memory").expect("the group was just made");
        let replica =
            Replica::new(Config { planted: bug, ..Config::new(GROUP, NODE, 1) }, recovered, at(time));
        let mut shard = Shard { replica, engine, time, requests: 0, answers: BTreeMap::new() };
        shard.step(Input::Campaign);
        shard.pass(10);
        shard.replica.close_ahead(LEAD);
        shard.pass(25);
        shard
    }

    fn step(&mut self, input: Input) {
        let mut inputs = vec![input];
        while let Some(input) = inputs.pop() {
            let mut out = Outputs::default();
            self.replica.step(input, at(self.time), &self.engine, &mut out);
            if !out.persist.is_empty() {
                inputs.push(Input::Persisted(out.token));
            }
            inputs.extend(out.apply.last().map(|apply| Input::Applied(apply.slot)));
            for apply in out.apply {
                self.engine.write(apply.batch, Durability::Buffered).expect("memory");
            }
            self.answers.extend(out.replies);
        }
    }

    /// Lets time pass, with a closing in each millisecond.
    fn pass(&mut self, millis: u64) {
        for _ in 0..millis {
            self.time += Duration::from_millis(1);
            self.step(Input::Tick);
            self.replica.closed_for_broadcast(at(self.time));
        }
    }

    fn send(&mut self, request: Request) -> RequestId {
        self.requests += 1;
        let id = RequestId(self.requests);
        self.step(Input::Request { id, request });
        id
    }

    fn commit(&mut self, txn: TxnRef, writes: Vec<Write>, staged_chunks: u32) -> RequestId {
        let (max_ts, since, reads) = (Timestamp::MAX, Timestamp::MAX, ReadSet::default());
        self.send(Request::Commit { txn, writes, staged_chunks, max_ts, since, reads })
    }

    fn vote(&mut self, text: &str) -> Option<Vote> {
        let id = self.send(Request::VoteClosed { spans: vec![Span::point(&key(text))] });
        match self.answers.remove(&id) {
            Some(Ok(Response::Voted(vote))) => Some(vote),
            Some(Err(ShardError::Unproven)) => None,
            other => panic!("a vote was answered with {other:?}"),
        }
    }
}

/// `removal` begins to delete the key `p`, at a timestamp that the next windows cover. Only the bug may vote on `p`.
fn is_found(bug: Bug, removal: fn(&mut Shard)) {
    for planted in [None, Some(bug)] {
        let mut shard = Shard::new(planted);
        removal(&mut shard);
        shard.pass(50);
        assert!(shard.vote("q").is_some(), "other keys get their votes");
        assert_eq!(shard.vote("p").is_some(), planted.is_some(), "{planted:?}");
    }
}

#[test]
fn a_window_reaches_from_the_newest_commit_to_the_closed_timestamp() {
    let mut shard = Shard::new(None);
    let id = shard.commit(TXN, delete("p"), 0);
    shard.pass(250);
    let Some(Ok(Response::Committed { commit_ts, .. })) = shard.answers.remove(&id) else {
        panic!("the commit wait is over")
    };
    let window = Vote { prepare_ts: commit_ts.next(), max_ts: shard.time + LEAD };
    assert_eq!(shard.vote("p"), Some(window));
}

#[test]
fn a_vote_that_overlooks_an_entry_behind_the_gate_is_found() {
    is_found(Bug::VoteOverlooksGated, |shard| {
        shard.commit(TXN, delete("p"), 0);
    });
}

#[test]
fn a_vote_that_overlooks_a_staged_delete_is_found() {
    is_found(Bug::VoteOverlooksStaged, |shard| {
        let id = shard.send(Request::Stage {
            txn: TXN,
            chunk: 0,
            lock: Span::point(&key("p")),
            by_keys: false,
            writes: delete("p"),
        });
        shard.pass(5);
        let Some(Ok(Response::Staged { registration })) = shard.answers.remove(&id) else {
            panic!("nothing keeps the chunk waiting")
        };
        shard.commit(TxnRef { registration: Some(registration), ..TXN }, delete("z"), 1);
    });
}

#[test]
fn a_vote_that_overlooks_an_old_prepare_record_is_found() {
    is_found(Bug::VoteOverlooksOldPrepare, |shard| {
        shard.send(Request::Prepare {
            txn: TXN,
            writes: delete("p"),
            staged_chunks: 0,
            coordinator: key("z"),
            max_ts: Timestamp::MAX,
            since: Timestamp::MAX,
            participants: Vec::new(),
            reads: ReadSet::default(),
            is_prompt: true,
            is_exact: false,
        });
        shard.pass(500);
    });
}

#[test]
fn gateways_that_trust_a_replica_for_too_long_are_found() {
    for (bug, says) in [
        (Gateway::CommitBeyondVote, "a child that has waited"),
        (Gateway::CommitBelowVote, "before a row that it has read"),
        (Gateway::PrepareTrustsReplica, "the preparation of an orphan"),
        (Gateway::ChildrenAreNotLocked, "a child has passed `SELECT"),
    ] {
        let planted = Planted { gateway: Some(bug), ..Planted::default() };
        let found = global_parents(1, planted).expect_err("the bug was not found");
        assert!(found.what.contains(says), "{bug:?}: {found}");
    }
}
