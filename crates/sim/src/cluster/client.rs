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

mod ending;
mod levels;
mod load;
mod plain;
mod reads;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use meridian_catalog::{CatalogGuard, CommitPermit, IndexState};
use meridian_kv_api::Met;
use meridian_shard::{
    LockMode, Outcome, ReadMode, ReadOp, ReadResult, ReadSet, Registration, Request, Response, ShardError,
    TxnRef, Vote, WaitPolicy, Write,
};
use meridian_types::{Duration, GroupId, Key, NodeId, SeededRng, Span, Timestamp, TtInterval, TxnId};

use super::Stats;
use super::checker::{Known, Observed, Op};
use super::planted::SchemaBug;
use super::schema::{Change, Gateway, Mail, Maintenance};

const CALL_TIMEOUT: Duration = Duration::from_millis(250);
const ATTEMPTS_MAX: u32 = 5;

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
    /// For a bug that must be found.
    pub(super) tells_early: bool,
    /// When the gateway wants to be woken, at the latest.
    pub(super) timer: &'a mut Option<Timestamp>,
    pub(super) keys: u64,
    /// Rests for up to this long between two transactions.
    pub(super) pause: Duration,
    pub(super) vanishes: bool,
    /// Some writes go to the shards ahead of their commits.
    pub(super) loads: bool,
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

impl Call {
    /// What is asked of locks that are held concerns the shard that has granted them, whoever has the key by now.
    fn is_bound(&self) -> bool {
        match &self.request {
            Request::Read { mode: ReadMode::Locking { txn, .. }, .. }
            | Request::Hide { txn, .. }
            | Request::OpenMark { txn, .. }
            | Request::HideFile { txn, .. }
            | Request::Withdraw { txn, .. }
            | Request::Commit { txn, .. }
            | Request::Prepare { txn, .. }
            | Request::Decide { txn, .. } => txn.registration.is_some(),
            Request::Resolve { key, .. } => key.is_none(),
            _ => false,
        }
    }

    /// The shard to send it to again.
    fn group_now(&self, w: &World<'_>) -> GroupId {
        // A merged shard must not get two parts of one transaction. The gateway of the product never sends a part elsewhere.
        let is_part =
            w.has_merged && matches!(self.request, Request::Prepare { .. } | Request::Decide { .. });
        if self.is_bound() || is_part { self.group } else { w.group_of(&self.key) }
    }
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
    /// Thinks before it goes on.
    Thinking(Timestamp),
    /// Has what was read without locks compared.
    Comparing,
    /// Sends writes ahead.
    Hiding,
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

    fn call(&mut self, key: &Key, request: Request, route: Route, w: &mut World<'_>) -> u64 {
        self.call_group(w.group_of(key), key, request, route, w)
    }

    fn call_group(
        &mut self,
        group: GroupId,
        key: &Key,
        request: Request,
        route: Route,
        w: &mut World<'_>,
    ) -> u64 {
        *w.next_call += 1;
        let call = *w.next_call;
        w.outbox.push((call, group, route, request.clone()));
        let due = w.now + CALL_TIMEOUT;
        self.calls.insert(
            call,
            Call {
                key: key.clone(),
                group,
                request,
                attempts: 1,
                route,
                due,
                is_refused: false,
                is_doubtful: false,
            },
        );
        w.sleep(CALL_TIMEOUT);
        call
    }

    fn fire_and_forget(group: GroupId, request: Request, w: &mut World<'_>) {
        *w.next_call += 1;
        w.outbox.push((*w.next_call, group, Route::Leader, request));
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
                Stage::Thinking(until) if until <= w.now => self.finish_txn(w),
                Stage::Dawdling(until) if until <= w.now => self.send_decide(w),
                Stage::Passing { s, until } if until <= w.now => self.wait_past(s, w),
                Stage::Passing { until, .. } => w.sleep(until.since(w.now)),
                Stage::Thinking(until) | Stage::Dawdling(until) => w.sleep(until.since(w.now)),
                _ => {}
            },
            State::Reads(_) => {}
        }
        let due = self.calls.values().map(|c| c.due).min();
        if let Some(due) = due {
            w.sleep(due.since(w.now));
        }
    }

    fn begin(&mut self, w: &mut World<'_>) {
        let Some(tt) = w.tt.filter(|_| !w.is_over) else {
            if !w.is_over {
                self.idle(w);
            }
            return;
        };
        if self.read_past_entry(w) {
            return;
        }
        match w.rng.below(10) {
            0..=5 => self.begin_txn(w),
            6 | 7 => {
                self.begin_reads(None, true, 1, Route::Leader, w);
            }
            8 => {
                let count = 1 + w.rng.below(3);
                self.begin_reads(Some(tt.latest()), true, count, Route::Leader, w);
            }
            _ => {
                let is_present = w.rng.chance(1, 3);
                let staleness = Duration::from_micros(w.rng.below(150_000));
                let at = if is_present { tt.latest() } else { tt.earliest().saturating_sub(staleness) };
                let count = 1 + w.rng.below(3);
                self.begin_reads(Some(at), is_present, count, Route::Any, w);
            }
        }
    }

    fn random_keys(count: u64, w: &mut World<'_>) -> Vec<Key> {
        let mut keys = BTreeSet::new();
        for _ in 0..count {
            // Half of the accesses meet on four keys.
            let n = if w.rng.chance(1, 2) { w.rng.below(4) * w.keys / 4 } else { w.rng.below(w.keys) };
            keys.insert(key(n));
        }
        keys.into_iter().collect()
    }

    fn begin_txn(&mut self, w: &mut World<'_>) {
        let guard = if w.has_schema { self.schema.guard(w) } else { None };
        if w.has_schema && guard.is_none() {
            return self.idle(w);
        }
        let has_index = guard.as_ref().is_some_and(|g| Maintenance::of(g.snapshot()).is_some());
        self.seq += 1;
        let count = 1 + w.rng.below(3);
        let mut steps: Vec<Access> = Vec::new();
        for (i, key) in Self::random_keys(count, w).into_iter().enumerate() {
            let value = format!("{}.{}.{i}", self.index, self.seq);
            let write = w.rng.chance(3, 4).then(|| Bytes::from(value.into_bytes()));
            let read = match w.rng.below(4) {
                // The entry of what it replaces has to go.
                _ if write.is_some() && has_index => Some(LockMode::Exclusive),
                0 if write.is_some() => None,
                0 | 1 => Some(LockMode::Shared),
                _ => Some(LockMode::Exclusive),
            };
            let is_plain = read.is_none_or(|mode| mode == LockMode::Shared) && w.rng.chance(1, 2);
            let plain = is_plain.then(|| Self::plain_span(&key, w));
            steps.push(Access { key, read, plain, write });
        }
        if steps.iter().all(|s| s.write.is_none()) {
            let value = format!("{}.{}.w", self.index, self.seq);
            steps[0].write = Some(Bytes::from(value.into_bytes()));
            if has_index {
                steps[0].read = Some(LockMode::Exclusive);
                steps[0].plain = None;
            }
        }
        let weak = levels::Weak::of(u64::from(self.index) + self.seq).filter(|_| w.has_levels);
        if weak.is_some() {
            // Nobody overwrites at these levels what is not locked.
            steps.iter_mut().filter(|s| s.write.is_some()).for_each(|s| s.read = Some(LockMode::Exclusive));
        }
        let id = TxnId { first_start: w.now, node: NodeId::new(100 + self.index), seq: self.seq };
        self.state = State::Txn(Box::new(Txn {
            id,
            begin: w.now,
            steps,
            at: 0,
            registrations: BTreeMap::new(),
            reads: Vec::new(),
            snapshot: None,
            noted: Vec::new(),
            proves: None,
            weak,
            patience: None,
            unanswered: BTreeSet::new(),
            stage: Stage::Reading,
            participants: BTreeMap::new(),
            logged: Vec::new(),
            coordinator: None,
            window: Vote::ANY,
            since: w.latest(),
            is_one_round: false,
            is_doubtful: false,
            is_recorded: false,
            outcome: None,
            load: load::Load::default(),
            guard,
            permit: None,
        }));
        self.next_read(w);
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
            let mode = ReadMode::Locking { txn, mode, wait: WaitPolicy::Wait };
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
            self.note_entry(s);
        }
    }

    fn timed_out(&mut self, id: u64, w: &mut World<'_>) {
        let Some(call) = self.calls.get_mut(&id) else { return };
        call.attempts += 1;
        call.due = w.now + CALL_TIMEOUT;
        call.is_doubtful |= !std::mem::take(&mut call.is_refused);
        if call.attempts <= ATTEMPTS_MAX {
            let group = call.group_now(w);
            call.group = group;
            if call.route != Route::Any {
                call.route = Route::Leader;
            }
            w.outbox.push((id, group, call.route, call.request.clone()));
            if let State::Txn(txn) = &mut self.state {
                txn.is_doubtful |= matches!(txn.stage, Stage::Committing | Stage::Deciding);
            }
            return;
        }
        self.calls.remove(&id);
        match &mut self.state {
            State::Idle(_) => {}
            State::Reads(_) => self.idle(w),
            State::Txn(txn) => match txn.stage {
                Stage::Committing | Stage::Deciding => self.ask_outcome(w),
                Stage::Staging => self.settle(Stage::Withdrawing, Outcome::Aborted, w),
                Stage::Asking | Stage::Withdrawing => {
                    self.record(Known::Unknown, w);
                    self.idle(w);
                }
                Stage::Settling | Stage::Resolving => self.idle(w),
                Stage::Reading
                | Stage::Thinking(_)
                | Stage::Comparing
                | Stage::Hiding
                | Stage::Preparing
                | Stage::Dawdling(_) => self.abort(w),
                Stage::Passing { .. } => panic!("all have voted, so that no call is open"),
            },
        }
    }

    /// An answer arrived.
    pub(super) fn answer(&mut self, id: u64, answer: Result<Response, ShardError>, w: &mut World<'_>) {
        if w.has_schema {
            if self.schema.answer(id, &answer, w) {
                return;
            }
            if self.change.as_mut().is_some_and(|change| change.answer(id, &answer, w)) {
                return self.end_change(w);
            }
        }
        let Some(call) = self.calls.get(&id).cloned() else { return };
        if let Err(error) = &answer
            && self.tries_again(id, &call, error, w)
        {
            return;
        }
        self.calls.remove(&id);
        match &self.state {
            State::Idle(_) => {}
            State::Reads(_) => self.on_read(&call, answer, w),
            State::Txn(txn) => match txn.stage {
                Stage::Reading if matches!(call.request, Request::Read { mode: ReadMode::At(_), .. }) => {
                    self.on_plain(&call, answer, w);
                }
                Stage::Reading => self.on_locked(&call, answer, w),
                Stage::Comparing => self.on_compared(&call, answer, w),
                Stage::Hiding => self.on_hidden(&call, answer, w),
                Stage::Committing | Stage::Deciding => self.on_decided(answer, w),
                Stage::Preparing | Stage::Staging => self.on_vote(&call, answer, w),
                Stage::Settling | Stage::Withdrawing => self.on_settled(answer, w),
                Stage::Asking => self.on_outcome(answer, w),
                Stage::Resolving => self.on_resolved(w),
                Stage::Thinking(_) | Stage::Dawdling(_) | Stage::Passing { .. } => {}
            },
        }
    }

    /// Redirects and refusals that are worth another attempt.
    fn tries_again(&mut self, id: u64, call: &Call, error: &ShardError, w: &mut World<'_>) -> bool {
        let route = match error {
            ShardError::NotLeader { leader: Some(node), .. } => Route::Node(*node),
            ShardError::NotLeader { leader: None, .. } => Route::Any,
            ShardError::Overloaded | ShardError::Unfit { .. } | ShardError::UnknownGroup { .. } => Route::Any,
            // A locking read is made anew, for the shard that has the key now.
            ShardError::WrongShard { .. }
                if matches!(call.request, Request::Read { mode: ReadMode::Locking { .. }, .. }) =>
            {
                return false;
            }
            ShardError::WrongShard { .. } if call.is_bound() => return false,
            ShardError::WrongShard { .. } => Route::Leader,
            // Its record may be in the log, and then the next leader votes.
            ShardError::OutcomeUnknown if matches!(call.request, Request::Prepare { .. }) => Route::Any,
            _ => return false,
        };
        if call.attempts >= ATTEMPTS_MAX {
            return false;
        }
        let call = self.calls.get_mut(&id).expect("the caller looked it up");
        call.is_refused = !matches!(error, ShardError::OutcomeUnknown);
        // The next timeout sends it, to whom this error points.
        call.route = route;
        call.due = w.now + Duration::from_micros(2_000 + w.rng.below(20_000));
        let pause = call.due.since(w.now);
        w.sleep(pause);
        true
    }

    fn on_locked(&mut self, call: &Call, answer: Result<Response, ShardError>, w: &mut World<'_>) {
        let (mut results, registration, newest) = match answer {
            Ok(Response::Read { results, registration: Some(registration), read_ts }) => {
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
        let met = txn.weak.as_mut().map(|weak| weak.lock(&call.key, newest, writes, w.overwrites));
        match met {
            None | Some(Met::Fits) => {}
            Some(Met::Statement) => {
                w.stats.statements_again += 1;
                return self.next_read(w);
            }
            Some(Met::Transaction | Met::Compare) => return self.abort(w),
        }
        let ReadResult::Value(value) = results.remove(0) else { panic!("a get found rows") };
        txn.reads.push((call.key.clone(), value));
        txn.at += 1;
        self.next_read(w);
    }
}
