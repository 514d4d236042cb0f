//! A cluster of three nodes made of a map: answers at once, writes down every request, and fails as scripted.
//!
//! Group 1 holds the system keyspace, groups 2, 3 and 4 hold `[a, h)`, `[h, p)` and `[p, inf)`; node 1 is the gateway's.
//! Everybody may read everything; locks are granted to all, since conflicts are the shards' business.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use bytes::Bytes;
use meridian_keys::SystemKey;
use meridian_kv_api::{Kv, KvTxn, KvWrite, ReadWriteOptions};
use meridian_paxos::MemberKind;
use meridian_rpc::{Call, CallError, ShardClient, SortedFile};
use meridian_shard::{
    AbortReason, LockMode, Outcome, ReadMode, ReadOp, ReadResult, Registration, Request, Response,
    ShardDescriptor, ShardError, Vote, WaitPolicy, Write,
};
use meridian_types::{
    Ballot, Change, Duration, FirstChanges, GroupId, Key, NodeId, SortedKeyValues, Span, Timestamp,
    TtInterval, TxnId,
};
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};

use crate::{Clock, Gateway, GatewayConfig, encode_descriptor};

pub(super) type Answer = Result<Response, CallError>;

pub(super) fn k(s: &str) -> Key {
    Key::copy_from(s.as_bytes())
}

pub(super) fn v(s: &str) -> Bytes {
    Bytes::copy_from_slice(s.as_bytes())
}

pub(super) fn put(key: &str, value: &str) -> Vec<KvWrite> {
    vec![KvWrite { key: k(key), value: Some(v(value)) }]
}

pub(super) fn span(a: &str, b: &str) -> Span {
    Span::new(k(a), Some(k(b)))
}

pub(super) fn node(n: u32) -> NodeId {
    NodeId::new(n)
}

pub(super) fn group(g: u64) -> GroupId {
    GroupId::new(g)
}

pub(super) fn descriptor(g: u64, generation: u64, start: &str, end: Option<&str>) -> ShardDescriptor {
    let replicas = [1, 2, 3].map(|n| (node(n), MemberKind::Voter)).to_vec();
    ShardDescriptor { group: group(g), span: Span::new(k(start), end.map(k)), generation, replicas }
}

/// Time that moves with each commit, and when a test says so.
#[derive(Default)]
pub(super) struct TestClock {
    ns: AtomicU64,
    pub(super) epsilon: AtomicU64,
    pub(super) is_unsure: AtomicBool,
}

impl TestClock {
    pub(super) fn tick(&self) -> Timestamp {
        Timestamp::from_nanos(self.ns.fetch_add(10, Ordering::SeqCst))
    }

    pub(super) fn advance(&self, by: std::time::Duration) {
        self.ns.fetch_add(u64::try_from(by.as_nanos()).unwrap(), Ordering::SeqCst);
    }
}

impl Clock for TestClock {
    fn now(&self) -> Option<TtInterval> {
        let (now, epsilon) = (self.ns.load(Ordering::SeqCst), self.epsilon.load(Ordering::SeqCst));
        let now = TtInterval::new(Timestamp::from_nanos(now - epsilon), Timestamp::from_nanos(now + epsilon));
        (!self.is_unsure.load(Ordering::SeqCst)).then_some(now)
    }
}

#[derive(Default)]
pub(super) struct State {
    log: Vec<String>,
    pub(super) shards: Vec<ShardDescriptor>,
    pub(super) leaders: BTreeMap<GroupId, NodeId>,
    pub(super) dead: BTreeSet<NodeId>,
    /// Empty in a cluster of one region.
    pub(super) regions: BTreeMap<NodeId, &'static str>,
    /// Nodes that do not catch up, and so get no vote.
    pub(super) lagging: Vec<NodeId>,
    /// An answer has only so many results, as if the rows were large.
    pub(super) results_max: Option<usize>,
    /// Answers to the next requests whose text contains the word, in order.
    script: Vec<(&'static str, Answer)>,
    /// Requests whose text contains the word are carried out, and then the connection breaks.
    lost_answers: Vec<&'static str>,
    /// The next request whose text contains the word waits for a lock until `CancelWaits`, or for ever.
    pub(super) waits: Vec<&'static str>,
    /// The next request whose text contains the word is carried out, and its answer does not come.
    pub(super) slow_answers: Vec<&'static str>,
    waiting: Vec<oneshot::Sender<Answer>>,
    unanswered: Vec<oneshot::Sender<Answer>>,
    /// The first request whose text contains the word is carried out, and then all nodes die.
    pub(super) last_word: Option<&'static str>,
    data: BTreeMap<Key, BTreeMap<Timestamp, Option<Bytes>>>,
    staged: BTreeMap<(GroupId, TxnId), Vec<Write>>,
    /// By layer.
    hidden: BTreeMap<(GroupId, TxnId), BTreeMap<u32, Vec<Write>>>,
    prepared: BTreeMap<(GroupId, TxnId), Vec<Write>>,
    /// Those of the prepared ones that are staged decisions.
    decisions: BTreeSet<(GroupId, TxnId)>,
    outcomes: BTreeMap<TxnId, Outcome>,
    names: BTreeMap<TxnId, usize>,
    /// The latest snapshot that was read.
    floor: Timestamp,
    /// What commits and prepares have named as the end of the last statement.
    pub(super) since: Vec<Timestamp>,
    /// The time that passes with each file of a fill.
    pub(super) file_time: std::time::Duration,
    /// Sorted files that were made; their bytes are their place here.
    files: Vec<Vec<Write>>,
    /// Files that wait to be settled.
    kept: BTreeMap<GroupId, Vec<(Timestamp, u8)>>,
}

pub(super) struct Fake {
    pub(super) clock: Arc<TestClock>,
    pub(super) state: Mutex<State>,
}

/// The gateway on node 1 and the cluster behind it. Leaders of groups 1 to 4 are nodes 1, 1, 2 and 3.
pub(super) fn cluster() -> (Arc<Fake>, Gateway) {
    let clock = Arc::new(TestClock::default());
    clock.ns.store(1_000_000_000, Ordering::SeqCst);
    let mut state = State {
        shards: vec![
            descriptor(1, 1, "", Some("a")),
            descriptor(2, 1, "a", Some("h")),
            descriptor(3, 1, "h", Some("p")),
            descriptor(4, 1, "p", None),
        ],
        leaders: [(1, 1), (2, 1), (3, 2), (4, 3)].map(|(g, n)| (group(g), node(n))).into(),
        ..State::default()
    };
    for shard in state.shards.clone() {
        let key = SystemKey::Meta { end: shard.span.end.clone() }.encode();
        state.data.entry(key).or_default().insert(Timestamp::from_nanos(1), Some(encode_descriptor(&shard)));
    }
    let fake = Arc::new(Fake { clock: Arc::clone(&clock), state: Mutex::new(state) });
    let config = GatewayConfig { bootstrap: [1, 2, 3].map(node).to_vec(), seed: 1 };
    let client: Arc<dyn ShardClient> = Arc::clone(&fake) as _;
    (fake, Gateway::new(client, clock, &config))
}

/// A cluster whose map and leaders the gateway knows already, with an empty trace.
pub(super) async fn warm_cluster() -> (Arc<Fake>, Gateway) {
    let (fake, gateway) = cluster();
    for key in ["a", "h", "p"] {
        let txn = gateway.begin(ReadWriteOptions::default());
        txn.get(k(key), meridian_kv_api::Locking::SHARED).await.unwrap();
        txn.rollback().await;
    }
    fake.trace();
    (fake, gateway)
}

pub(super) fn begin(gateway: &Gateway) -> Box<dyn KvTxn> {
    gateway.begin(ReadWriteOptions::default())
}

/// Lets background tasks run until they are done or wait for time to pass.
pub(super) async fn settle() {
    for _ in 0..64 {
        tokio::task::yield_now().await;
    }
}

impl Fake {
    /// The requests since the last call, one per line.
    pub(super) fn trace(&self) -> String {
        std::mem::take(&mut self.state.lock().log).join("\n")
    }

    /// The next request whose text contains `word` is answered so, and not carried out.
    pub(super) fn answer(&self, word: &'static str, answer: Result<Response, ShardError>) {
        self.state.lock().script.push((word, answer.map_err(CallError::Shard)));
    }

    /// The next request whose text contains `word` never arrives, and the connection breaks.
    pub(super) fn lose_request(&self, word: &'static str) {
        self.state.lock().script.push((word, Err(CallError::Unreachable { node: node(9) })));
    }

    /// The next request whose text contains `word` is carried out, and its answer is lost.
    pub(super) fn lose_answer(&self, word: &'static str) {
        self.state.lock().lost_answers.push(word);
    }

    pub(super) fn value(&self, key: &str) -> Option<Bytes> {
        self.state.lock().read(&k(key), Timestamp::MAX)
    }

    /// Writes a shard into the map behind the gateway's back.
    pub(super) fn map(&self, shard: &ShardDescriptor) {
        let key = SystemKey::Meta { end: shard.span.end.clone() }.encode();
        let at = self.clock.tick();
        self.state.lock().data.entry(key).or_default().insert(at, Some(encode_descriptor(shard)));
    }

    /// Splits a shard behind the gateway's back, without telling the map.
    pub(super) fn split(&self, g: u64, at: &str, new: u64) {
        self.state.lock().split(group(g), k(at), group(new));
    }
}

impl ShardClient for Fake {
    fn local_node(&self) -> NodeId {
        node(1)
    }

    fn call(&self, to: NodeId, g: GroupId, request: Request) -> Call {
        // The fake keeps no locks, so it is always quiet.
        if let Request::WhenQuiet(request) = request {
            return self.call(to, g, *request);
        }
        let mut state = self.state.lock();
        let text = format!("{to:?} {g:?} {}", state.render(&request));
        state.log.push(text.clone());
        if state.dead.contains(&to) {
            return Call::Ready(Some(Err(CallError::Unreachable { node: to })));
        }
        if let Some(i) = state.script.iter().position(|(word, _)| text.contains(word)) {
            return Call::Ready(Some(state.script.remove(i).1));
        }
        let (sender, answer) = oneshot::channel();
        let pending = Call::Pending { node: to, answer };
        if let Some(i) = state.waits.iter().position(|word| text.contains(word)) {
            state.waits.remove(i);
            state.waiting.push(sender);
            return pending;
        }
        let answer = state.serve(&self.clock, to, g, request).map_err(CallError::Shard);
        if let Some(i) = state.slow_answers.iter().position(|word| text.contains(word)) {
            state.slow_answers.remove(i);
            state.unanswered.push(sender);
            return pending;
        }
        if state.last_word.is_some_and(|word| text.contains(word)) {
            state.dead.extend([1, 2, 3].map(node));
            return Call::Ready(Some(Err(CallError::Unreachable { node: to })));
        }
        if let Some(i) = state.lost_answers.iter().position(|word| text.contains(word)) {
            state.lost_answers.remove(i);
            return Call::Ready(Some(Err(CallError::Unreachable { node: to })));
        }
        Call::Ready(Some(answer))
    }

    fn is_live(&self, node: NodeId) -> bool {
        !self.state.lock().dead.contains(&node)
    }

    fn spans_regions(&self) -> bool {
        !self.state.lock().regions.is_empty()
    }

    fn region_of(&self, node: NodeId) -> Option<Arc<str>> {
        self.state.lock().regions.get(&node).map(|region| Arc::from(*region))
    }

    fn sorted_files(
        &self,
        _: Timestamp,
        pairs: &Arc<SortedKeyValues>,
        some: Range<usize>,
    ) -> Option<mpsc::Receiver<SortedFile>> {
        let write =
            |(key, value)| Write { key: Key::copy_from(key), value: Some(Bytes::copy_from_slice(value)) };
        Some(self.state.lock().make_files(some, |at| write(pairs.get(at))))
    }

    fn hidden_files(&self, _: Timestamp, writes: &Arc<Vec<Write>>) -> Option<mpsc::Receiver<SortedFile>> {
        Some(self.state.lock().make_files(0..writes.len(), |at| writes[at].clone()))
    }
}

impl State {
    /// Files of two writes each.
    fn make_files(
        &mut self,
        some: Range<usize>,
        write: impl Fn(usize) -> Write,
    ) -> mpsc::Receiver<SortedFile> {
        let (sender, files) = mpsc::channel(some.len());
        for from in some.clone().step_by(2) {
            let range = from..some.end.min(from + 2);
            self.files.push(range.clone().map(&write).collect());
            let bytes = Bytes::from(vec![self.files.len() as u8 - 1]);
            sender.try_send(SortedFile { pairs: range, bytes }).unwrap();
        }
        files
    }

    fn has_changed(&self, reads: &meridian_shard::ReadSet) -> bool {
        let mut ops =
            reads.spans.iter().map(|span| ReadOp::Changed { span: span.clone(), since: reads.since });
        ops.any(|op| self.read_op(op, Timestamp::MAX) == ReadResult::Changed(true))
    }

    fn has_rows(&self, span: Span) -> bool {
        let scan = ReadOp::Scan { span, reverse: false, limit_rows: 1, limit_bytes: 1 };
        matches!(self.read_op(scan, Timestamp::MAX), ReadResult::Rows { rows, .. } if !rows.is_empty())
    }

    fn read(&self, key: &Key, at: Timestamp) -> Option<Bytes> {
        self.data.get(key)?.range(..=at).next_back()?.1.clone()
    }

    fn split(&mut self, g: GroupId, at: Key, new: GroupId) -> (ShardDescriptor, ShardDescriptor) {
        let left = self.shards.iter_mut().find(|d| d.group == g).unwrap();
        left.generation += 1;
        let right =
            ShardDescriptor { group: new, span: Span::new(at.clone(), left.span.end.take()), ..left.clone() };
        left.span.end = Some(at);
        let left = left.clone();
        self.shards.push(right.clone());
        let leader = self.leaders[&g];
        self.leaders.insert(new, leader);
        (left, right)
    }

    fn change_replica(
        &mut self,
        g: GroupId,
        node: NodeId,
        kind: Option<MemberKind>,
        generation: Option<u64>,
    ) -> Result<Response, ShardError> {
        if kind.is_some_and(MemberKind::votes) && self.lagging.contains(&node) {
            return Err(ShardError::Overloaded);
        }
        let is_leader = self.leaders[&g] == node;
        let shard = self.shards.iter_mut().find(|d| d.group == g).unwrap();
        let before = shard.replicas.iter().find(|(n, _)| *n == node).map(|(_, k)| *k);
        if before != kind && generation != Some(shard.generation) {
            return Err(ShardError::Outdated { descriptor: shard.clone() });
        }
        let is_stranger = before.is_none() && kind == Some(MemberKind::Voter);
        let others = |of| shard.replicas.iter().filter(|(n, k)| *n != node && *k == of).count();
        let lacks_rows = before == Some(MemberKind::Voter)
            && kind != before
            && others(MemberKind::Witness) > others(MemberKind::Voter);
        if is_stranger || lacks_rows || is_leader && kind != Some(MemberKind::Voter) {
            return Err(ShardError::UnsoundChange);
        }
        if before != kind {
            shard.replicas.retain(|(n, _)| *n != node);
            shard.replicas.extend(kind.map(|kind| (node, kind)));
            shard.replicas.sort_unstable();
            shard.generation += 1;
        }
        Ok(Response::Changed { descriptor: shard.clone() })
    }

    fn apply(&mut self, writes: Vec<Write>, at: Timestamp) {
        for Write { key, value } in writes {
            self.data.entry(key).or_default().insert(at, value);
        }
    }

    /// What came before the end of a transaction.
    fn take_ahead(&mut self, g: GroupId, id: TxnId) -> Vec<Write> {
        let staged = self.staged.remove(&(g, id)).unwrap_or_default();
        let hidden = self.hidden.remove(&(g, id)).unwrap_or_default();
        staged.into_iter().chain(hidden.into_values().flatten()).collect()
    }

    fn serve(
        &mut self,
        clock: &TestClock,
        to: NodeId,
        g: GroupId,
        request: Request,
    ) -> Result<Response, ShardError> {
        let Some(shard) = self.shards.iter().find(|d| d.group == g).cloned() else {
            return Err(ShardError::UnknownGroup { group: g });
        };
        let is_follower_read =
            matches!(request, Request::Read { mode: ReadMode::At(_) | ReadMode::Past { .. }, .. });
        if self.leaders.get(&g) != Some(&to) && !is_follower_read {
            return Err(ShardError::NotLeader { group: g, leader: self.leaders.get(&g).copied() });
        }
        if keys_of(&request).iter().any(|keys| !shard.span.contains_span(keys)) {
            return Err(ShardError::WrongShard { descriptor: shard });
        }
        let ballot = Ballot::new(1, to);
        let registration = Registration { ballot, number: g.get() };
        match request {
            Request::Read { mode, ops } => {
                let (at, read_ts, registration) = match mode {
                    ReadMode::Locking { .. } => (Timestamp::MAX, self.newest(&ops), Some(registration)),
                    ReadMode::Strong => {
                        let now = clock.now().unwrap().latest();
                        (now, now, None)
                    }
                    ReadMode::Past { at, .. } | ReadMode::At(at) | ReadMode::Own { at, .. } => {
                        // Later commits come above it.
                        self.floor = self.floor.max(at);
                        (at, at, None)
                    }
                };
                let answered = ops.into_iter().take(self.results_max.unwrap_or(usize::MAX));
                let own = self.shown_hidden(g, mode);
                let results = answered.map(|op| under(&own, &op, self.read_op(op.clone(), at))).collect();
                Ok(Response::Read { results, read_ts, registration, was_queued: false })
            }
            Request::Stage { txn, writes, .. } => {
                self.staged.entry((g, txn.id)).or_default().extend(writes);
                Ok(Response::Staged { registration })
            }
            Request::Hide { txn, layer, writes, into_void, .. } => {
                let span = Span::new(writes[0].key.clone(), Some(writes[writes.len() - 1].key.next()));
                if into_void && self.has_rows(span) {
                    return Err(ShardError::WouldBlock);
                }
                self.hidden.entry((g, txn.id)).or_default().entry(layer).or_default().extend(writes);
                Ok(Response::Staged { registration })
            }
            Request::OpenMark { keys, .. } if self.has_rows(keys.clone()) => Err(ShardError::WouldBlock),
            // A mark is named by its layer.
            Request::OpenMark { layer, .. } => {
                Ok(Response::MarkOpened { registration, mark: Timestamp::from_nanos(layer.into()) })
            }
            Request::HideFile { txn, mark, file, .. } => {
                let layer = self.hidden.entry((g, txn.id)).or_default().entry(mark.as_nanos() as u32);
                layer.or_default().extend(self.files[usize::from(file[0])].clone());
                Ok(Response::Staged { registration })
            }
            Request::Withdraw { txn, layers } => {
                let hidden = self.hidden.entry((g, txn.id)).or_default();
                hidden.retain(|layer, _| !layers.contains(layer));
                Ok(Response::Closed { closed: Timestamp::ZERO, through: meridian_types::Slot::ZERO })
            }
            Request::Commit { reads, .. }
            | Request::Prepare { reads, .. }
            | Request::Decide { reads, .. }
                if self.has_changed(&reads) =>
            {
                Err(ShardError::Aborted { reason: AbortReason::Changed })
            }
            Request::Commit { txn, mut writes, .. } => {
                writes.extend(self.take_ahead(g, txn.id));
                self.decide(clock, txn.id, writes, Timestamp::ZERO)
            }
            Request::Prepare { txn, mut writes, max_ts, participants, is_exact, .. } => {
                if let Some(outcome) = self.outcomes.get(&txn.id) {
                    return Err(ShardError::AlreadyDecided { outcome: *outcome });
                }
                writes.extend(self.take_ahead(g, txn.id));
                self.prepared.insert((g, txn.id), writes);
                let mut prepare_ts = Timestamp::from_nanos(5);
                if !participants.is_empty() {
                    self.decisions.insert((g, txn.id));
                    prepare_ts = clock.tick();
                }
                Ok(Response::Voted(Vote { prepare_ts: if is_exact { max_ts } else { prepare_ts }, max_ts }))
            }
            Request::Decide { txn, mut writes, window, .. } => {
                writes.extend(self.take_ahead(g, txn.id));
                self.decide(clock, txn.id, writes, window.prepare_ts)
            }
            Request::Resolve { id, outcome, .. } => {
                let writes = self.prepared.remove(&(g, id)).unwrap_or_default();
                if self.decisions.remove(&(g, id)) {
                    self.outcomes.insert(id, outcome);
                }
                if let Outcome::Committed(at) = outcome {
                    self.apply(writes, at);
                }
                Ok(Response::Done)
            }
            Request::QueryOutcome { id, .. } if self.prepared.contains_key(&(g, id)) => {
                assert!(!self.decisions.contains(&(g, id)), "an answer would have to wait for recovery");
                Ok(Response::Voted(Vote { prepare_ts: Timestamp::from_nanos(5), max_ts: Timestamp::MAX }))
            }
            Request::QueryOutcome { id, abort_unknown, .. } => {
                if abort_unknown {
                    self.outcomes.entry(id).or_insert(Outcome::Aborted);
                }
                Ok(Response::Outcome(self.outcomes.get(&id).copied()))
            }
            Request::Split { at, new_group, .. } => {
                let (left, right) = self.split(g, at, new_group);
                Ok(Response::Split { left, right })
            }
            Request::Fill { at, writes, .. } => {
                self.apply(writes, at);
                Ok(Response::Closed { closed: Timestamp::ZERO, through: meridian_types::Slot::ZERO })
            }
            Request::FillFile { at, until, file, .. } => {
                clock.advance(self.file_time);
                if clock.tick() > until {
                    return Err(ShardError::Aborted { reason: AbortReason::NoTimestamp });
                }
                self.kept.entry(g).or_default().push((at, file[0]));
                Ok(Response::Closed { closed: Timestamp::ZERO, through: meridian_types::Slot::ZERO })
            }
            Request::Settle { .. } => {
                for (at, file) in self.kept.remove(&g).unwrap_or_default() {
                    self.apply(self.files[file as usize].clone(), at);
                }
                Ok(Response::Closed { closed: Timestamp::ZERO, through: meridian_types::Slot::ZERO })
            }
            Request::Rewrite { keys: span, how: meridian_shard::Rewrite::Abandon { .. }, .. }
            | Request::Abandon { span, .. } => {
                self.data.retain(|key, _| !span.contains(key.as_bytes()));
                Ok(Response::Closed { closed: Timestamp::ZERO, through: meridian_types::Slot::ZERO })
            }
            Request::ChangeReplica { node, kind, generation } => {
                self.change_replica(g, node, kind, generation)
            }
            Request::Seal { .. }
            | Request::Absorb { .. }
            | Request::Unseal { .. }
            | Request::Hold { .. }
            | Request::VoteClosed { .. }
            | Request::Release { .. }
            | Request::Rebuild
            | Request::Rewrite { .. }
            | Request::Census { .. }
            | Request::Conclude { .. }
            | Request::Proposal { .. }
            | Request::Accepted(_)
            | Request::ForgetAll { .. }
            | Request::WhenQuiet(_)
            | Request::WithLocks(_)
            | Request::FollowLocks { .. }
            | Request::Survive { .. } => panic!("whole nodes are tested with these, not the fake"),
            // A gateway asks this to measure its distance from a replica.
            Request::Describe => Err(ShardError::Overloaded),
            Request::TransferLeader { to } => {
                self.leaders.insert(g, to);
                Ok(Response::Done)
            }
            Request::CancelWaits { .. } => {
                for waiting in self.waiting.drain(..) {
                    waiting.send(Err(CallError::Shard(ShardError::LockTimeout))).ok();
                }
                Ok(Response::Done)
            }
            Request::Forget { .. }
            | Request::Rollback { .. }
            | Request::EndReads { .. }
            | Request::Heartbeat { .. } => Ok(Response::Done),
            Request::CloseTimestamp { .. } => panic!("gateways close no timestamps"),
        }
    }

    fn decide(
        &mut self,
        clock: &TestClock,
        id: TxnId,
        writes: Vec<Write>,
        low: Timestamp,
    ) -> Result<Response, ShardError> {
        if let Some(outcome) = self.outcomes.get(&id) {
            return Err(ShardError::AlreadyDecided { outcome: *outcome });
        }
        let commit_ts = clock.tick().max(low).max(self.floor.next());
        self.outcomes.insert(id, Outcome::Committed(commit_ts));
        self.apply(writes, commit_ts);
        Ok(Response::Committed { commit_ts, waited: Duration::ZERO, blocked: Duration::ZERO })
    }

    /// When the newest version came of what is read.
    fn newest(&self, ops: &[ReadOp]) -> Timestamp {
        let has = |op: &ReadOp, key: &Key| span_of(op).contains(key.as_bytes());
        let inside = self.data.iter().filter(|(key, _)| ops.iter().any(|op| has(op, key)));
        inside.filter_map(|(_, versions)| versions.keys().next_back()).max().copied().unwrap_or_default()
    }

    fn read_op(&self, op: ReadOp, at: Timestamp) -> ReadResult {
        let (span, reverse, limit) = match op {
            ReadOp::Get(key) => return ReadResult::Value(self.read(&key, at)),
            ReadOp::Scan { span, reverse, limit_rows, .. } => (span, reverse, limit_rows),
            ReadOp::Changed { span, since } | ReadOp::Unchanged { span, since } => {
                let inside = self.data.iter().filter(|(key, _)| span.contains(key.as_bytes()));
                let changed = inside.into_iter().any(|(_, versions)| versions.keys().any(|t| *t > since));
                return ReadResult::Changed(changed);
            }
            ReadOp::Versions { .. } => panic!("whole nodes are tested with versions, not the fake"),
            ReadOp::Digest { .. } => panic!("the fake has one copy of each row"),
            ReadOp::Changes { span, after, end, max_bytes, .. } => {
                // One key at a time, so that somebody has to ask on.
                let mut inside = self.data.iter().filter(|(key, _)| span.contains(key.as_bytes()));
                let mut page = FirstChanges::new(after, end, max_bytes);
                if let Some((key, versions)) = inside.next() {
                    let mut before = None;
                    for (at, value) in versions {
                        page.push(Change { at: *at, key: key.clone(), value: value.clone(), before });
                        before = value.clone();
                    }
                }
                let rest = inside.next().map(|(next, _)| span.starting_at(next.clone()));
                return ReadResult::Changes { page: page.finish(), rest };
            }
        };
        let inside = self.data.keys().filter(|key| span.contains(key.as_bytes()));
        let mut rows: Vec<_> =
            inside.filter_map(|key| self.read(key, at).map(|v| (key.clone(), v))).collect();
        if reverse {
            rows.reverse();
        }
        let is_more = rows.len() > limit;
        rows.truncate(limit);
        let resume = rows.last().filter(|_| is_more).map(|(last, _)| match reverse {
            true => Span::new(span.start.clone(), Some(last.clone())),
            false => Span::new(last.next(), span.end.clone()),
        });
        ReadResult::Rows { rows: rows.into_iter().collect(), resume }
    }

    fn name(&mut self, id: TxnId) -> String {
        let next = self.names.len() + 1;
        format!("t{}", self.names.entry(id).or_insert(next))
    }

    /// The hidden writes that a read shows.
    fn shown_hidden(&self, g: GroupId, mode: ReadMode) -> BTreeMap<Key, Option<Bytes>> {
        let (txn, below_layer) = match mode {
            ReadMode::Locking { txn, below_layer, .. } => (txn, below_layer),
            ReadMode::Own { txn, below_layer, .. } => (txn, Some(below_layer)),
            _ => return BTreeMap::new(),
        };
        let layers = self.hidden.get(&(g, txn.id)).into_iter().flatten();
        let shown = layers.filter(|(layer, _)| below_layer.is_none_or(|end| **layer < end));
        shown.flat_map(|(_, writes)| writes).map(|write| (write.key.clone(), write.value.clone())).collect()
    }

    fn render(&mut self, request: &Request) -> String {
        let registered = |r: Option<Registration>| r.map_or(String::new(), |r| format!(" r{}", r.number));
        match request {
            Request::Read { mode, ops } => {
                let mode = match mode {
                    ReadMode::Locking { txn, mode, wait, .. } => {
                        let mode = if *mode == LockMode::Shared { "S" } else { "X" };
                        if *wait == WaitPolicy::SKIP_LOCKED {
                            let txn = format!("{}{}", self.name(txn.id), registered(txn.registration));
                            let ops: Vec<String> = ops.iter().map(render_op).collect();
                            return format!("Read {txn} {mode} SkipLocked: {}", ops.join(" "));
                        }
                        format!("{}{} {mode} {wait:?}", self.name(txn.id), registered(txn.registration))
                    }
                    ReadMode::Strong => "strong".into(),
                    ReadMode::Own { below_layer, .. } => format!("own below {below_layer}"),
                    ReadMode::At(at) => format!("at {}", at.as_nanos()),
                    ReadMode::Past { at, safe } => format!("at {} safe {}", at.as_nanos(), safe.as_nanos()),
                };
                let ops: Vec<String> = ops.iter().map(render_op).collect();
                format!("Read {mode}: {}", ops.join(" "))
            }
            Request::Stage { txn, chunk, lock, writes, .. } => {
                let (name, lock) = (self.name(txn.id), render_span(lock));
                format!(
                    "Stage {name}{} #{chunk} {lock} {} writes",
                    registered(txn.registration),
                    writes.len()
                )
            }
            Request::Hide { txn, chunk, layer, writes, .. } => {
                let name = self.name(txn.id);
                format!(
                    "Hide {name}{} #{chunk} in {layer} {} writes",
                    registered(txn.registration),
                    writes.len()
                )
            }
            Request::Withdraw { txn, layers } => {
                format!("Withdraw {}{} {layers:?}", self.name(txn.id), registered(txn.registration))
            }
            Request::Commit { txn, writes, staged_chunks, max_ts, since, .. } => {
                self.since.push(*since);
                let (name, writes) = (self.name(txn.id), render_writes(writes, *staged_chunks));
                format!("Commit {name}{} {writes}{}", registered(txn.registration), render_bound(*max_ts))
            }
            Request::Prepare {
                txn, writes, staged_chunks, coordinator, max_ts, since, participants, ..
            } => {
                self.since.push(*since);
                let (name, writes) = (self.name(txn.id), render_writes(writes, *staged_chunks));
                let (registration, bound) = (registered(txn.registration), render_bound(*max_ts));
                let with: Vec<String> = participants.iter().map(text).collect();
                let with =
                    if with.is_empty() { String::new() } else { format!(" with [{}]", with.join(" ")) };
                format!("Prepare {name}{registration} {writes} -> {}{bound}{with}", text(coordinator))
            }
            Request::Decide { txn, writes, staged_chunks, window, participants, .. } => {
                let (name, writes) = (self.name(txn.id), render_writes(writes, *staged_chunks));
                let participants: Vec<String> = participants.iter().map(text).collect();
                let (from, bound) = (window.prepare_ts.as_nanos(), render_bound(window.max_ts));
                let registration = registered(txn.registration);
                format!(
                    "Decide {name}{registration} {writes} from {from}{bound} tell [{}]",
                    participants.join(" ")
                )
            }
            Request::Resolve { id, outcome, .. } => match outcome {
                Outcome::Committed(_) => format!("Resolve {} committed", self.name(*id)),
                Outcome::Aborted => format!("Resolve {} aborted", self.name(*id)),
            },
            Request::Forget { id, .. } => format!("Forget {}", self.name(*id)),
            Request::Rollback { id } => format!("Rollback {}", self.name(*id)),
            Request::CancelWaits { id } => format!("CancelWaits {}", self.name(*id)),
            Request::EndReads { txn } => {
                format!("EndReads {}{}", self.name(txn.id), registered(txn.registration))
            }
            Request::Heartbeat { ids } => {
                let names: Vec<String> = ids.iter().map(|id| self.name(*id)).collect();
                format!("Heartbeat [{}]", names.join(" "))
            }
            Request::QueryOutcome { id, key, abort_unknown, .. } => {
                format!("QueryOutcome {} at {} abort={abort_unknown}", self.name(*id), text(key))
            }
            Request::CloseTimestamp { at } => format!("CloseTimestamp {at}"),
            Request::Split { at, new_group, .. } => format!("Split at {} into {new_group:?}", text(at)),
            Request::Fill { at, writes, .. } => {
                format!("Fill {} at {}", render_writes(writes, 0), at.as_nanos())
            }
            Request::OpenMark { keys, .. } => format!("OpenMark {}", render_span(keys)),
            Request::HideFile { keys, .. } => format!("HideFile {}", render_span(keys)),
            Request::FillFile { at, keys, .. } => {
                format!("FillFile {} at {}", render_span(keys), at.as_nanos())
            }
            Request::Settle { keys } => format!("Settle {}", render_span(keys)),
            Request::Abandon { span, unread, .. } => {
                format!("Abandon {} unread={unread}", render_span(span))
            }
            Request::ChangeReplica { node, kind, .. } => format!("ChangeReplica {node:?} to {kind:?}"),
            Request::Seal { .. }
            | Request::Absorb { .. }
            | Request::Unseal { .. }
            | Request::Hold { .. }
            | Request::VoteClosed { .. }
            | Request::Describe
            | Request::Release { .. }
            | Request::Rebuild
            | Request::Rewrite { .. }
            | Request::Census { .. }
            | Request::Conclude { .. }
            | Request::Proposal { .. }
            | Request::Accepted(_)
            | Request::ForgetAll { .. }
            | Request::WhenQuiet(_)
            | Request::WithLocks(_)
            | Request::FollowLocks { .. }
            | Request::Survive { .. } => format!("{request:?}"),
            Request::TransferLeader { to } => format!("TransferLeader to {to:?}"),
        }
    }
}

fn span_of(op: &ReadOp) -> Span {
    match op {
        ReadOp::Get(key) => Span::point(key),
        ReadOp::Scan { span, .. }
        | ReadOp::Changed { span, .. }
        | ReadOp::Changes { span, .. }
        | ReadOp::Versions { span, .. }
        | ReadOp::Unchanged { span, .. }
        | ReadOp::Digest { span, .. } => span.clone(),
    }
}

fn keys_of(request: &Request) -> Vec<Span> {
    let of_writes = |writes: &[Write]| writes.iter().map(|w| Span::point(&w.key)).collect();
    match request {
        Request::Read { ops, .. } => ops.iter().map(span_of).collect(),
        Request::Stage { lock, .. } => vec![lock.clone()],
        Request::Hide { writes, .. }
        | Request::Commit { writes, .. }
        | Request::Prepare { writes, .. }
        | Request::Decide { writes, .. }
        | Request::Fill { writes, .. } => of_writes(writes),
        Request::OpenMark { keys, .. }
        | Request::HideFile { keys, .. }
        | Request::FillFile { keys, .. }
        | Request::Settle { keys }
        | Request::Abandon { span: keys, .. } => {
            vec![keys.clone()]
        }
        Request::QueryOutcome { key, .. }
        | Request::Split { at: key, .. }
        | Request::Forget { key, .. }
        | Request::Resolve { key: Some(key), .. } => vec![Span::point(key)],
        Request::Resolve { key: None, .. }
        | Request::Rollback { .. }
        | Request::CancelWaits { .. }
        | Request::EndReads { .. }
        | Request::Withdraw { .. }
        | Request::Heartbeat { .. }
        | Request::CloseTimestamp { .. }
        | Request::ChangeReplica { .. }
        | Request::Seal { .. }
        | Request::Absorb { .. }
        | Request::Unseal { .. }
        | Request::Hold { .. }
        | Request::VoteClosed { .. }
        | Request::Describe
        | Request::Release { .. }
        | Request::Rebuild
        | Request::Rewrite { .. }
        | Request::Census { .. }
        | Request::Conclude { .. }
        | Request::Proposal { .. }
        | Request::Accepted(_)
        | Request::ForgetAll { .. }
        | Request::WhenQuiet(_)
        | Request::WithLocks(_)
        | Request::FollowLocks { .. }
        | Request::Survive { .. }
        | Request::TransferLeader { .. } => Vec::new(),
    }
}

fn text(key: &Key) -> String {
    key.as_bytes().escape_ascii().to_string()
}

fn render_span(span: &Span) -> String {
    format!("[{},{})", text(&span.start), span.end.as_ref().map_or("~".into(), text))
}

fn render_op(op: &ReadOp) -> String {
    match op {
        ReadOp::Get(key) => text(key),
        ReadOp::Changed { span, .. } => format!("changed {}", render_span(span)),
        ReadOp::Versions { span, .. } => format!("versions {}", render_span(span)),
        ReadOp::Unchanged { span, .. } => format!("unchanged {}", render_span(span)),
        ReadOp::Digest { span, .. } => format!("digest {}", render_span(span)),
        ReadOp::Changes { span, .. } => format!("changes {}", render_span(span)),
        ReadOp::Scan { span, reverse, limit_rows, .. } => {
            format!("{}{}x{limit_rows}", if *reverse { "reverse " } else { "" }, render_span(span))
        }
    }
}

fn render_writes(writes: &[Write], staged: u32) -> String {
    let write = |w: &Write| match &w.value {
        Some(value) if value.len() < 16 => format!("{}={}", text(&w.key), value.escape_ascii()),
        Some(value) => format!("{}={}B", text(&w.key), value.len()),
        None => format!("{}=x", text(&w.key)),
    };
    let writes: Vec<String> = writes.iter().map(write).collect();
    let staged = if staged == 0 { String::new() } else { format!("{staged} staged ") };
    format!("{staged}{{{}}}", writes.join(" "))
}

fn render_bound(max_ts: Timestamp) -> String {
    if max_ts == Timestamp::MAX { String::new() } else { format!(" max {}", max_ts.as_nanos()) }
}

/// The result of a read under some writes.
fn under(writes: &BTreeMap<Key, Option<Bytes>>, op: &ReadOp, stored: ReadResult) -> ReadResult {
    match (op, stored) {
        (ReadOp::Get(key), ReadResult::Value(value)) => {
            ReadResult::Value(writes.get(key).cloned().unwrap_or(value))
        }
        (ReadOp::Scan { span, reverse, limit_rows, .. }, ReadResult::Rows { rows, resume }) => {
            let changes = |covered: &Span| covered.entries(writes).map(|(key, value)| (key, value.as_ref()));
            let page =
                meridian_kv_api::ScanPage { rows, resume }.overlaid(span, *reverse, *limit_rows, changes);
            ReadResult::Rows { rows: page.rows, resume: page.resume }
        }
        (_, stored) => stored,
    }
}
