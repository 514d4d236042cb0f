//! A gateway: runs one transaction after the other, keeps what it was told, and vanishes now and then.
//!
//! It talks to shards by calls that may be lost, late or refused. Requests are never duplicated by the network (they
//! travel over connections), but a gateway that hears nothing sends them again under the same transaction id; from then
//! on a refusal proves nothing, and it asks for the outcome instead.
//!
//! Transactions that wrote in several shards commit in one round or in two (docs/decisions/0029), by lot, so that both ways meet
//! each other. Before every step of either a gateway may dawdle until recovery overtakes it, or vanish.
//!
//! Now and then it gives up a locking read and goes on without the statement, as a session does after `statement_timeout` and a
//! savepoint: the shard may have locked the key all the same.
//!
//! It goes by what shards tell it, as the gateway of the product does: where a transaction has read is asked at its end
//! whether its locks stand, whoever has the keys by then. The map of the shards only says whom to ask first.

mod calls;
mod ending;
mod levels;
mod load;
mod own_reads;
mod plain;
mod reads;
mod thrift;
mod workload;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use meridian_catalog::{CatalogGuard, CommitPermit, IndexState};
use meridian_kv_api::ReadCheck;
use meridian_shard::{
    LockMode, Outcome, ReadMode, ReadOp, ReadResult, ReadSet, Registration, Request, Response, ShardError,
    TxnRef, Vote, WaitPolicy, Write,
};
use meridian_types::{Duration, GroupId, Key, NodeId, SeededRng, Span, Timestamp, TtInterval, TxnId};

use super::Stats;
use super::checker::{Known, Observed, Op};
use super::planted::SchemaBug;
use super::schema::{Change, Gateway, Mail, Maintenance};

/// Where a call goes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Route {
    Leader,
    Any,
    Node(NodeId),
}

/// What a gateway sees of the world.
pub(super) struct World<'a> {
    pub(super) now: Timestamp,
    pub(super) tt: Option<TtInterval>,
    pub(super) rng: &'a mut SeededRng,
    pub(super) shards: &'a BTreeMap<Key, GroupId>,
    /// Some shard has absorbed another.
    pub(super) has_merged: bool,
    pub(super) history: &'a mut Vec<Op>,
    pub(super) stats: &'a mut Stats,
    pub(super) next_call: &'a mut u64,
    pub(super) outbox: &'a mut Vec<(u64, GroupId, Route, Request)>,
    /// To other gateways.
    pub(super) mail: &'a mut Vec<(usize, Mail)>,
    /// The gateway that changes the schema, and how many changes there were.
    pub(super) changing: &'a mut (Option<usize>, u64),
    /// Indexes whose entries nobody reaches any more.
    pub(super) abandoned: &'a mut BTreeSet<u64>,
    pub(super) clients: usize,
    pub(super) has_schema: bool,
    pub(super) schema_bug: Option<SchemaBug>,
    /// For bugs that must be found.
    pub(super) tells_early: bool,
    pub(super) concludes_early: bool,
    pub(super) trusts_right_half: bool,
    /// See [`Fault::Thrift`](super::Fault::Thrift).
    pub(super) is_thrifty: bool,
    pub(super) has_splits: bool,
    /// When the gateway wants to be woken, at the latest.
    pub(super) timer: &'a mut Option<Timestamp>,
    pub(super) keys: u64,
    /// Rests for up to this long between two transactions.
    pub(super) pause: Duration,
    /// See [`Options::hesitation`](super::Options::hesitation).
    pub(super) hesitation: Duration,
    pub(super) vanishes: bool,
    /// Some writes go to the shards ahead of their commits.
    pub(super) loads: bool,
    /// See [`Fault::OwnReads`](super::Fault::OwnReads).
    pub(super) has_own_reads: bool,
    /// Some transactions ask for a weaker isolation level.
    pub(super) has_levels: bool,
    /// For bugs that must be found.
    pub(super) keeps_snapshots: bool,
    pub(super) overwrites: bool,
    /// No new transactions.
    pub(super) is_over: bool,
}

impl World<'_> {
    fn group_of(&self, key: &Key) -> GroupId {
        *self.shards.range::<Key, _>(..=key).next_back().expect("some shard holds every key").1
    }

    /// What the gateway's clock says at most.
    fn latest(&self) -> Timestamp {
        self.tt.map_or(Timestamp::MAX, |tt| tt.latest())
    }

    /// Sends a request that whoever keeps its number answers for.
    pub(super) fn send(&mut self, key: &Key, route: Route, request: Request) -> u64 {
        *self.next_call += 1;
        let call = *self.next_call;
        self.send_again(call, key, route, request);
        call
    }

    pub(super) fn send_again(&mut self, call: u64, key: &Key, route: Route, request: Request) {
        let group = self.group_of(key);
        self.outbox.push((call, group, route, request));
    }

    pub(super) fn post(&mut self, to: usize, mail: Mail) {
        self.mail.push((to, mail));
    }

    pub(super) fn has_bug(&self, bug: SchemaBug) -> bool {
        self.schema_bug == Some(bug)
    }

    /// Sleeps for up to the run's hesitation, divided by `divisor`. Returns the end, or `None` in a run without one.
    fn hesitate(&mut self, divisor: u64) -> Option<Timestamp> {
        let most = Some(self.hesitation.as_micros() / divisor).filter(|most| *most > 0)?;
        let pause = Duration::from_micros(self.rng.below(most));
        self.sleep(pause);
        Some(self.now + pause)
    }

    pub(super) fn sleep(&mut self, time: Duration) {
        let at = self.now + time;
        *self.timer = Some(self.timer.map_or(at, |t| t.min(at)));
    }
}

#[derive(Clone, Debug)]
struct Call {
    key: Key,
    group: GroupId,
    request: Request,
    attempts: u32,
    route: Route,
    /// Sent again (or given up) at this time.
    due: Timestamp,
    /// The last copy was certainly not carried out.
    is_refused: bool,
    /// An earlier copy may have been.
    is_doubtful: bool,
}

#[derive(Clone, Debug)]
struct Access {
    key: Key,
    read: Option<LockMode>,
    /// Read without a lock, of the transaction's snapshot.
    plain: Option<Span>,
    write: Option<Bytes>,
}

#[derive(Debug)]
enum Stage {
    Reading,
    /// Waits before its next read.
    Hesitating(Timestamp),
    /// Thinks before it goes on.
    Thinking(Timestamp),
    /// Has what was read without locks compared.
    Comparing,
    /// Sends writes ahead.
    Hiding,
    /// Has opened a mark, and makes the file for it.
    Sorting(Timestamp),
    Committing,
    /// Asks for votes: of all shards but the coordinator's, or, before one round, of those that were only read.
    Preparing,
    /// Has all votes and dawdles.
    Dawdling(Timestamp),
    Deciding,
    /// One round: every written shard prepares, the coordinator's, too.
    Staging,
    /// One round: committed at a timestamp, which has to pass before that is said. Nothing is said before `until`, either.
    Passing {
        s: Timestamp,
        until: Timestamp,
    },
    /// One round: has the decision made explicit.
    Settling,
    /// One round: not all votes are known, and an abort is to be written unless the decision is explicit.
    Withdrawing,
    Asking,
    Resolving,
}

#[derive(Debug)]
struct Txn {
    id: TxnId,
    begin: Timestamp,
    steps: Vec<Access>,
    at: usize,
    /// Of every shard that was read from, with a key that was read there.
    registrations: BTreeMap<GroupId, (Registration, Key)>,
    reads: Observed,
    /// What plain reads see, once there was one.
    snapshot: Option<Timestamp>,
    /// What they have read, as long as it is to be proved.
    noted: Vec<Span>,
    /// The commit proves it, if that is in one shard.
    proves: Option<bool>,
    /// The checks that go with each part of the commit.
    checks: BTreeMap<GroupId, ReadSet>,
    /// Of a weaker isolation level.
    weak: Option<levels::Weak>,
    /// When the present read is given up.
    patience: Option<Timestamp>,
    /// Where reads were given up.
    unanswered: BTreeSet<GroupId>,
    stage: Stage,
    participants: BTreeMap<GroupId, (Key, Vec<Write>)>,
    logged: Vec<Key>,
    coordinator: Option<(GroupId, Key, Vec<Write>)>,
    window: Vote,
    /// The latest time at which it last did anything but end.
    since: Timestamp,
    is_one_round: bool,
    /// A commit or decision was sent more than once.
    is_doubtful: bool,
    is_recorded: bool,
    outcome: Option<Outcome>,
    load: load::Load,
    /// What it was planned on, and how that bounds its commit.
    guard: Option<CatalogGuard>,
    permit: Option<CommitPermit>,
}

impl Txn {
    /// Whether a shard has something of the transaction that must be logged.
    fn has_written(&self, group: GroupId, writes: &[Write]) -> bool {
        !writes.is_empty() || self.load.is_in(group)
    }

    fn reference(&self, group: GroupId) -> TxnRef {
        TxnRef { id: self.id, registration: self.registrations.get(&group).map(|(r, _)| *r) }
    }
}

#[derive(Debug)]
struct Snapshot {
    begin: Timestamp,
    /// `None` for a strong read.
    at: Option<Timestamp>,
    is_present: bool,
    reads: Observed,
    leader_served: bool,
}

#[derive(Debug)]
enum State {
    Idle(Timestamp),
    Reads(Snapshot),
    Txn(Box<Txn>),
}

pub(super) struct Client {
    index: u32,
    seq: u64,
    state: State,
    calls: BTreeMap<u64, Call>,
    schema: Gateway,
    change: Option<Change>,
    /// An entry of the index that this gateway has written while that was public, and when.
    entry: Option<(Key, Timestamp)>,
}

pub(super) fn key(n: u64) -> Key {
    Key::new(format!("k{n:02}").into_bytes())
}

impl Client {
    pub(super) fn new(index: u32) -> Self {
        Client {
            index,
            seq: 0,
            state: State::Idle(Timestamp::ZERO),
            calls: BTreeMap::new(),
            schema: Gateway::default(),
            change: None,
            entry: None,
        }
    }

    /// True when nothing is under way.
    pub(super) fn is_idle(&self) -> bool {
        matches!(self.state, State::Idle(_)) && self.change.is_none()
    }

    /// Keeps the schema lease, and goes on with a change that this gateway coordinates.
    fn wake_schema(&mut self, w: &mut World<'_>) {
        if !w.has_schema {
            return;
        }
        self.schema.wake(w);
        if let Some(change) = &mut self.change {
            change.wake(w);
        } else if w.changing.0.is_none() && !w.is_over && w.rng.chance(1, 20) {
            w.changing.1 += 1;
            w.changing.0 = Some(self.index as usize);
            self.change = Some(Change::begin(self.index as usize, w.changing.1, w));
        }
        self.end_change(w);
    }

    fn end_change(&mut self, w: &mut World<'_>) {
        if self.change.take_if(|change| change.is_done).is_some() {
            w.changing.0 = None;
        }
    }

    /// Another gateway has written.
    pub(super) fn mail(&mut self, from: usize, mail: Mail, w: &mut World<'_>) {
        match mail {
            Mail::Publish { change } => self.schema.publish(from, change, w),
            Mail::Published { change } => {
                if let Some(open) = &mut self.change {
                    open.published(from, change, w);
                }
                self.end_change(w);
            }
        }
    }

    fn idle(&mut self, w: &mut World<'_>) {
        self.calls.clear();
        let pause = Duration::from_micros(w.rng.below(w.pause.as_micros().max(1)));
        self.state = State::Idle(w.now + pause);
        w.sleep(pause);
    }

    /// Time passed.
    pub(super) fn wake(&mut self, w: &mut World<'_>) {
        let late: Vec<u64> = self.calls.iter().filter(|(_, c)| c.due <= w.now).map(|(id, _)| *id).collect();
        for call in late {
            self.timed_out(call, w);
        }
        self.wake_schema(w);
        match &self.state {
            State::Idle(until) if *until <= w.now => self.begin(w),
            State::Idle(until) => {
                let rest = until.since(w.now);
                w.sleep(rest);
            }
            State::Txn(txn) => match txn.stage {
                Stage::Reading => match txn.patience {
                    Some(until) if until <= w.now => self.give_up_read(w),
                    Some(until) => w.sleep(until.since(w.now)),
                    None => {}
                },
                Stage::Hesitating(until) if until <= w.now => {
                    self.txn().stage = Stage::Reading;
                    self.next_read(w);
                }
                Stage::Thinking(until) if until <= w.now => self.finish_txn(w),
                Stage::Sorting(until) if until <= w.now => self.send_file(w),
                Stage::Dawdling(until) if until <= w.now => self.send_decide(w),
                Stage::Passing { s, until } if until <= w.now => self.wait_past(s, w),
                Stage::Passing { until, .. } => w.sleep(until.since(w.now)),
                Stage::Hesitating(until)
                | Stage::Thinking(until)
                | Stage::Sorting(until)
                | Stage::Dawdling(until) => {
                    w.sleep(until.since(w.now));
                }
                _ => {}
            },
            State::Reads(_) => {}
        }
        let due = self.calls.values().map(|c| c.due).min();
        if let Some(due) = due {
            w.sleep(due.since(w.now));
        }
    }

    fn txn(&mut self) -> &mut Txn {
        match &mut self.state {
            State::Txn(txn) => txn,
            other => panic!("no transaction is under way: {other:?}"),
        }
    }

    fn next_read(&mut self, w: &mut World<'_>) {
        let txn = self.txn();
        while txn.steps.get(txn.at).is_some_and(|step| step.read.is_none() && step.plain.is_none()) {
            txn.at += 1;
        }
        if let Some(weak) = txn.weak.as_mut().filter(|_| txn.at < txn.steps.len()) {
            weak.begin(txn.at, w.now, w.keeps_snapshots);
        }
        let has_found = txn.weak.as_ref().is_some_and(levels::Weak::has_found);
        let plain = txn.steps.get(txn.at).and_then(|step| step.plain.clone());
        if let Some(span) = plain.filter(|_| !has_found) {
            txn.patience = None;
            return self.read_plainly(span, w);
        }
        if let Some(access) = txn.steps.get(txn.at) {
            let key = access.key.clone();
            let mode = access.read.expect("steps without a read were skipped");
            let txn = txn.reference(w.group_of(&key));
            let mode = ReadMode::Locking { txn, mode, wait: WaitPolicy::Wait, below_layer: None };
            let ops = vec![ReadOp::Get(key.clone())];
            self.call(&key, Request::Read { mode, ops }, Route::Leader, w);
            let patience = w.rng.chance(1, 40).then(|| Duration::from_micros(w.rng.below(150_000)));
            self.txn().patience = patience.map(|patience| w.now + patience);
            if let Some(patience) = patience {
                w.sleep(patience);
            }
            return;
        }
        let think = if w.rng.chance(1, 50) { w.rng.below(1_500_000) } else { w.rng.below(3_000) };
        let think = Duration::from_micros(think);
        self.txn().stage = Stage::Thinking(w.now + think);
        w.sleep(think);
    }

    /// The statement that reads now is rolled back. Its transaction goes on, if there is anything left to do.
    fn give_up_read(&mut self, w: &mut World<'_>) {
        w.stats.given_up += 1;
        let groups: Vec<GroupId> = self.calls.values().map(|call| call.group).collect();
        self.calls.clear();
        let txn = self.txn();
        txn.patience = None;
        txn.unanswered.extend(groups);
        txn.steps.remove(txn.at);
        if let Some(weak) = &mut txn.weak {
            weak.give_up();
        }
        if txn.steps.iter().any(|step| step.write.is_some()) { self.next_read(w) } else { self.abort(w) }
    }

    fn may_vanish(&mut self, w: &mut World<'_>) -> bool {
        if w.vanishes && w.rng.chance(1, 60) {
            self.record(Known::Unknown, w);
            self.idle(w);
            return true;
        }
        false
    }

    /// Gives up a transaction whose decision was never asked for.
    fn abort(&mut self, w: &mut World<'_>) {
        self.record(Known::Aborted, w);
        let txn = self.txn();
        let id = txn.id;
        let prepared =
            txn.participants.iter().filter(|(group, (_, writes))| txn.has_written(**group, writes));
        let mut prepared: Vec<Key> = prepared.map(|(_, (key, _))| key.clone()).collect();
        prepared.extend(txn.coordinator.iter().filter(|_| txn.is_one_round).map(|(_, key, _)| key.clone()));
        let mut groups: BTreeSet<GroupId> = txn.registrations.keys().copied().collect();
        groups.extend(txn.steps.iter().map(|step| w.group_of(&step.key)));
        groups.append(&mut txn.unanswered);
        for key in prepared {
            let resolve = Request::Resolve { id, outcome: Outcome::Aborted, key: Some(key.clone()) };
            Self::fire_and_forget(w.group_of(&key), resolve, w);
        }
        for group in groups {
            Self::fire_and_forget(group, Request::Rollback { id }, w);
        }
        self.idle(w);
    }

    fn record(&mut self, known: Known, w: &mut World<'_>) {
        let State::Txn(txn) = &mut self.state else { return };
        if txn.is_recorded {
            return;
        }
        txn.is_recorded = true;
        if let Some(permit) = txn.permit.take() {
            match known {
                Known::Committed(_) | Known::Aborted => permit.end(),
                // It may happen yet: dropped, it is waited out.
                Known::Unknown => drop(permit),
            }
        }
        if known != Known::Unknown {
            for group in std::mem::take(&mut txn.unanswered) {
                Self::fire_and_forget(group, Request::Rollback { id: txn.id }, w);
            }
        }
        let planned = txn.guard.as_ref().map(|guard| guard.snapshot().version());
        let writes = txn.steps.iter().filter_map(|s| Some((s.key.clone(), s.write.clone()?))).collect();
        let distributed = !txn.participants.is_empty();
        match known {
            Known::Committed(_) => {
                w.stats.commits += 1;
                w.stats.distributed += u64::from(distributed);
            }
            Known::Aborted => w.stats.aborts += 1,
            Known::Unknown => w.stats.unknown += 1,
        }
        let (begin, end, reads) = (txn.begin, w.now, std::mem::take(&mut txn.reads));
        let found = txn.weak.as_mut().map(levels::Weak::found).unwrap_or_default();
        w.history.push(Op::Write { txn: txn.id, begin, end, known, reads, found, writes, planned });
        if let Known::Committed(s) = known {
            self.record_own_writes(s, w);
            self.note_entry(s);
        }
    }

    fn on_locked(&mut self, call: &Call, answer: Result<Response, ShardError>, w: &mut World<'_>) {
        let (mut results, registration, newest) = match answer {
            Ok(Response::Read { results, registration: Some(registration), read_ts, .. }) => {
                (results, registration, read_ts)
            }
            Err(ShardError::WrongShard { .. }) if w.group_of(&call.key) != call.group => {
                return self.next_read(w);
            }
            _ => return self.abort(w),
        };
        let txn = self.txn();
        let (known, _) = txn.registrations.entry(call.group).or_insert((registration, call.key.clone()));
        if *known != registration {
            return self.abort(w);
        }
        txn.since = w.latest();
        let writes = txn.steps[txn.at].write.is_some();
        let check = txn.weak.as_mut().map(|weak| weak.lock(&call.key, newest, writes, w.overwrites));
        match check {
            None | Some(ReadCheck::Valid) => {}
            Some(ReadCheck::RestartStatement) => {
                w.stats.statements_again += 1;
                return self.next_read(w);
            }
            Some(ReadCheck::RestartTransaction | ReadCheck::Revalidate) => return self.abort(w),
        }
        let ReadResult::Value(value) = results.remove(0) else { panic!("a get found rows") };
        txn.reads.push((call.key.clone(), value));
        txn.at += 1;
        self.next_read(w);
    }
}
