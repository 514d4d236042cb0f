//! Read-only transactions: one timestamp, no locks, any replica that can serve it.
//!
//! ```text
//!   bound               one operation in one shard     otherwise
//!   Strong              ReadMode::Strong, the shard's   now().latest, chosen once
//!                       leader picks; kept for more pages
//!   At(t)               t                               t
//!   AtLeast(t)          max(t, now - closed lag), or what the near replicas can serve (see `stale`)
//! ```
//! A point read at a fresh timestamp goes to the leader, which answers without waiting. If the leader is far away, or
//! the table is GLOBAL, the region's replica has the timestamp closed and then serves all reads at it.
//!
//! Scans prefer the local replica, and reads at a closed timestamp the quickest one. The leader is the fallback for
//! both. A slow read is also sent to a second replica ([`crate::hedge`]). Many reads in a row are a
//! [series](crate::series).

mod gated;
mod stale;
pub(crate) mod tied;
mod unchanged;

use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::Poll;

use async_trait::async_trait;
use bytes::Bytes;
use meridian_kv_api::trips::Hop;
use meridian_kv_api::{
    Batching, EarlierRead, FragmentPage, FragmentRequest, Geography, KvError, KvTxn, KvWrite, Locking,
    ReadBound, ReadOnlyOptions, Savepoint, ScanPage, ScanRequest, SpansRequest, Stretch, Traffic,
    check_member,
};
use meridian_rpc::CallError;
use meridian_shard::{ReadMode, ReadOp, ReadResult, Request, Response, ShardError};
use meridian_tuning::shortcut;
use meridian_types::{Key, NodeId, Span, Timestamp, TxnId};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::call::{Failure, Resend, Tries, error_of, is_final, unexpected};
use crate::gateway::Core;
use crate::hedge::Kind;
use crate::limits::{CLOSED_LAG, FOLLOWER_TIMEOUT};
use crate::read;
use crate::read::{Reader, value_of};
use crate::router::Shard;
use crate::series::Series;
use crate::site::Keys;
use crate::traffic::Counter;
use crate::txn::Txn;

shortcut! {
    /// A read of one key goes straight to the cached leader.
    const QUICK_GET;
    /// The leader chooses the timestamp of a lone read in its shard.
    const LEADERS_TIMESTAMP;
    /// A follower is asked before the leader.
    const FOLLOWER_READS;
    /// This node's replica answers the reads by key of a series.
    const LOCAL_SERIES;
}

/// How long a read by key waits for the local replica, when the leader would answer in one short round trip.
const LOCAL_PATIENCE: std::time::Duration = std::time::Duration::from_millis(5);

/// A read-only transaction.
///
/// Invariants: a timestamp that the gateway chose never changes. One that a leader chose serves only the keys of the
/// first read, and [rises](Snapshot::follow_horizon) only over times at which those keys did not change. It is that
/// shard's newest commit, so for other keys it may be arbitrarily stale (I-7).
pub(crate) struct Snapshot {
    core: Arc<Core>,
    options: ReadOnlyOptions,
    chosen: Mutex<Option<Chosen>>,
    /// The span of the scan for which a leader chose the timestamp, and a time before the leader was asked.
    first_scan: OnceLock<(Span, Timestamp)>,
    hedges: AtomicBool,
    ties: AtomicBool,
    /// Any replica is likely to have closed the present, as those of GLOBAL tables have.
    nearby: AtomicBool,
    traffic: Counter,
    /// Reads by key try the local replica before a leader elsewhere.
    prefers_local: AtomicBool,
    /// The local replica has failed such a read.
    has_lagged: AtomicBool,
    /// Unused under a read-write transaction, whose series outlasts its snapshots.
    series: Series,
    /// The site's tenure at the start; `None` if the gate does not apply.
    tenure: Option<u64>,
    /// The safe time from which a replica has the copied versions that this snapshot reads.
    safe: OnceLock<Timestamp>,
    /// For bounded staleness: the keys that are expected to be read, and the timestamp that their replicas serve.
    expected: Vec<Span>,
    negotiated: OnceLock<Timestamp>,
}

#[derive(Clone, Copy, Debug)]
struct Chosen {
    at: Timestamp,
    /// Every replica has closed it, or is about to: no need to bother a leader.
    is_closed: bool,
    /// A shard's leader chose it, and not the gateway.
    by_leader: bool,
}

impl Snapshot {
    pub(crate) fn new(core: Arc<Core>, options: ReadOnlyOptions) -> Self {
        let (hedges, nearby) = (AtomicBool::new(true), AtomicBool::new(false));
        Snapshot {
            core,
            options,
            chosen: Mutex::new(None),
            first_scan: OnceLock::new(),
            hedges,
            ties: AtomicBool::new(false),
            nearby,
            traffic: Counter::default(),
            prefers_local: AtomicBool::new(false),
            has_lagged: AtomicBool::new(false),
            series: Series::default(),
            tenure: None,
            safe: OnceLock::new(),
            expected: Vec::new(),
            negotiated: OnceLock::new(),
        }
    }

    /// The snapshot through which a read-write transaction reads without locks.
    pub(crate) fn new_at(txn: &Txn, at: Timestamp) -> Self {
        let (core, traffic) = (Arc::clone(txn.core()), txn.live().traffic.clone());
        let options = ReadOnlyOptions { bound: ReadBound::At(at), single_operation: false };
        // Without a bound on the clock, no timestamp is known to be closed.
        let closed = core.now().map_or(Timestamp::ZERO, |now| now.earliest().saturating_sub(CLOSED_LAG));
        let chosen = Mutex::new(Some(Chosen { at, is_closed: at <= closed, by_leader: false }));
        Snapshot { chosen, traffic, ..Snapshot::new(core, options) }
    }

    /// The timestamp, once it is chosen and serves all keys.
    pub(crate) fn common_timestamp(&self) -> Option<Timestamp> {
        self.chosen().filter(|chosen| !chosen.by_leader).map(|chosen| chosen.at)
    }

    pub(crate) fn prefer_local(&self, on: bool) {
        self.prefers_local.store(on, Ordering::Relaxed);
    }

    /// True if the local replica was preferred in vain since the last call.
    pub(crate) fn take_lag(&self) -> bool {
        self.has_lagged.swap(false, Ordering::Relaxed)
    }

    pub(crate) fn has_local_replica(&self, key: &Key) -> bool {
        self.core.router.shard(key).is_some_and(|shard| shard.has_data_on(self.core.node))
    }

    fn tries_local(&self, shard: &Shard) -> bool {
        let local = self.core.node;
        self.prefers_local.load(Ordering::Relaxed)
            && shard.leader() != Some(local)
            && shard.has_data_on(local)
            && LOCAL_SERIES.is_allowed()
    }

    /// Calls a follower. The local one has asked its leader if it does not serve a fresh timestamp at once.
    async fn call_follower(
        &self,
        node: NodeId,
        shard: &Shard,
        request: Request,
    ) -> Result<Response, CallError> {
        let hop =
            Hop::begin_if(node == self.core.node && self.chosen().is_some_and(|chosen| !chosen.is_closed));
        let answer = self.core.call_patiently(node, shard.group(), request).await;
        if matches!(answer, Ok(Response::Read { was_queued: true, .. })) {
            hop.end();
        }
        answer
    }

    /// Reads at this node's follower. `None` if it is late or refuses; the leader then reports any real error.
    async fn read_locally(&self, shard: &Shard, ops: Vec<ReadOp>) -> Option<Vec<ReadResult>> {
        let mode = self.mode_at(self.common_timestamp()?);
        let call = self.call_follower(self.core.node, shard, Request::Read { mode, ops });
        let Ok(Ok(response)) = tokio::time::timeout(LOCAL_PATIENCE, call).await else {
            self.has_lagged.store(true, Ordering::Relaxed);
            return None;
        };
        self.count(shard, self.core.node, &response);
        self.accept(mode, response).ok()
    }

    /// Reads one key.
    pub(crate) async fn read_key(&self, key: &Key) -> Result<Option<Bytes>, KvError> {
        if let Some(result) = self.get_quickly(key).await {
            return result;
        }
        let values = Box::pin(read::points(self, std::slice::from_ref(key))).await?;
        Ok(values.into_iter().next().expect("one key has one value"))
    }

    /// The timestamp; `None` where the shard's leader is to choose it.
    fn chosen(&self) -> Option<Chosen> {
        *self.chosen.lock()
    }

    fn choose(&self) -> Result<(), KvError> {
        self.choose_at(None)
    }

    /// Chooses the timestamp. A standby's `frontier` takes the place of the present.
    fn choose_at(&self, frontier: Option<Timestamp>) -> Result<(), KvError> {
        let mut chosen = self.chosen.lock();
        if chosen.is_some() {
            return Ok(());
        }
        let now = self.core.now()?;
        let closed = now.earliest().saturating_sub(CLOSED_LAG);
        let negotiated = self.negotiated.get().copied();
        let at = match self.options.bound {
            ReadBound::Strong => frontier.unwrap_or(now.latest()),
            ReadBound::At(at) => at,
            ReadBound::AtLeast(at) => {
                at.max(frontier.or(negotiated).unwrap_or(closed)).max(self.core.past_begins())
            }
        };
        self.core.check_past(at)?;
        *chosen = Some(Chosen { at, is_closed: at <= closed || negotiated == Some(at), by_leader: false });
        Ok(())
    }

    /// Unpacks a response, and keeps its timestamp if the leader chose it.
    fn accept(&self, mode: ReadMode, response: Response) -> Result<Vec<ReadResult>, KvError> {
        match response {
            Response::Read { results, read_ts, .. } => {
                if mode == ReadMode::Strong {
                    let chosen = Chosen { at: read_ts, is_closed: false, by_leader: true };
                    match &mut *self.chosen.lock() {
                        Some(_) => return Err(second_operation()),
                        empty => *empty = Some(chosen),
                    }
                }
                Ok(results)
            }
            other => Err(unexpected("a snapshot read", &other)),
        }
    }

    /// `true` if the span is a further page of the scan for which a leader chose the timestamp.
    fn continues_first_scan(&self, span: &Span) -> bool {
        self.first_scan.get().is_some_and(|(first, _)| first.contains_span(span))
    }

    /// Moves a timestamp that a leader chose up to the shard's garbage-collection horizon, which may pass the newest
    /// commit at any moment. The scan has seen all commits up to its start, so until then its rows are the same.
    /// Returns `false` if the horizon has passed that start too.
    fn follow_horizon(&self, horizon: Timestamp) -> bool {
        let is_same = self.first_scan.get().is_some_and(|(_, began)| horizon <= *began);
        let mut chosen = self.chosen.lock();
        let Some(chosen) = chosen.as_mut().filter(|chosen| chosen.by_leader && is_same) else { return false };
        chosen.at = chosen.at.max(horizon);
        true
    }

    fn count(&self, shard: &Shard, from: NodeId, response: &Response) {
        self.traffic.note(shard.group(), from != self.core.node, response);
    }

    fn may_be_strong(&self) -> bool {
        self.options.single_operation
            && self.options.bound == ReadBound::Strong
            && !self.is_nearby()
            && LEADERS_TIMESTAMP.is_allowed()
    }

    fn is_nearby(&self) -> bool {
        self.nearby.load(Ordering::Relaxed)
    }

    /// The follower to try before the leader, if any.
    fn follower(&self, shard: &Shard, chosen: Option<Chosen>, kind: Kind) -> Option<NodeId> {
        if let Some(node) = chosen.and_then(|chosen| self.near_replica(shard, chosen, kind)) {
            return (Some(node) != shard.leader()).then_some(node);
        }
        let local = self.core.node;
        let is_nearby = self.is_nearby() || self.is_far_from(shard);
        let chosen = chosen.filter(|chosen| chosen.is_closed || is_nearby || kind == Kind::Scan)?;
        if shard.leader() == Some(local) {
            return None;
        }
        let usual = if shard.has_data_on(local) { Some(local) } else { shard.leader() };
        if !(chosen.is_closed || is_nearby) || !self.hedges.load(Ordering::Relaxed) {
            return usual.filter(|node| *node == local);
        }
        let nearest = self.quickest_beside(shard, usual?, kind);
        (Some(nearest) != shard.leader()).then_some(nearest)
    }

    /// The replica that stands in for a leader in another region, or for any leader of a table on every node.
    fn near_replica(&self, shard: &Shard, chosen: Chosen, kind: Kind) -> Option<NodeId> {
        let core = &self.core;
        if core.own_replicas.serves(shard) && shard.leader() != Some(core.node) {
            return Some(core.node);
        }
        if !core.is_led_elsewhere(shard) {
            return None;
        }
        let needs_no_leader = chosen.is_closed || core.closes_ahead(shard);
        let usual = match core.replica_in_region(shard) {
            Some(node) if needs_no_leader || self.is_nearby() || core.has_distant_leader(shard) => node,
            None if needs_no_leader => core.nearest_replica(shard)?,
            _ => return None,
        };
        Some(if self.hedges.load(Ordering::Relaxed) {
            self.quickest_beside(shard, usual, kind)
        } else {
            usual
        })
    }

    /// `usual`, unless a replica that is no farther away has been clearly quicker.
    fn quickest_beside(&self, shard: &Shard, usual: NodeId, kind: Kind) -> NodeId {
        self.core.hedging.nearest(kind, usual, self.alternatives(shard, usual), Instant::now())
    }

    /// The other live replicas. A read that can stay near goes to no distant one.
    fn alternatives<'a>(&'a self, shard: &'a Shard, first: NodeId) -> impl Iterator<Item = NodeId> + 'a {
        let goes_far = self.core.is_distant(first);
        self.core
            .live_replicas(shard)
            .filter(move |node| *node != first && (goes_far || !self.core.is_distant(*node)))
    }

    /// Whether the leader is far away and a replica at hand.
    fn is_far_from(&self, shard: &Shard) -> bool {
        let leader = shard.leader().filter(|node| *node != self.core.node);
        leader.is_some_and(|leader| self.core.hedging.is_far(leader, Instant::now()))
            && shard.has_data_on(self.core.node)
    }

    /// Candidates for a hedge beside `first`: the leader, or any live replica if the timestamp is closed.
    fn others<'a>(
        &'a self,
        shard: &'a Shard,
        chosen: Chosen,
        first: NodeId,
    ) -> impl Iterator<Item = NodeId> + 'a {
        self.alternatives(shard, first).filter(move |node| chosen.is_closed || shard.leader() == Some(*node))
    }

    /// Awaits the answer of `first`, and asks a second replica where that takes long. The slower of the two is then
    /// put into `loser`.
    async fn hedged(
        &self,
        shard: &Shard,
        first: NodeId,
        kind: Kind,
        make: &(dyn Fn() -> Request + Sync),
        answer: impl Future<Output = Result<Response, Failure>>,
        loser: &mut Option<NodeId>,
    ) -> Result<Response, Failure> {
        let mut answer = pin!(answer);
        let began = Instant::now();
        if let Poll::Ready(answer) = futures::poll!(&mut answer) {
            return answer;
        }
        let hedging = &self.core.hedging;
        let chosen = self.chosen().filter(|_| self.hedges.load(Ordering::Relaxed));
        let hedge = chosen.and_then(|c| hedging.plan(kind, first, self.others(shard, c, first), began));
        let done = |node, asked: Instant| hedging.note(kind, node, asked.elapsed(), Instant::now());
        if let Some(hedge) = hedge {
            tokio::select! {
                biased;
                answer = &mut answer => {
                    done(first, began);
                    return answer;
                }
                () = tokio::time::sleep(hedge.after) => {}
            }
            if hedging.take() {
                let asked = Instant::now();
                let mut second = pin!(self.core.call_patiently(hedge.node, shard.group(), make()));
                tokio::select! {
                    biased;
                    answer = &mut answer => {
                        done(first, began);
                        done(hedge.node, asked);
                        *loser = Some(hedge.node);
                        return answer;
                    }
                    answer = &mut second => {
                        // A failed hedge is ignored, since the first replica may still answer.
                        if let Ok(response) = answer {
                            done(first, began);
                            done(hedge.node, asked);
                            hedging.note_won();
                            *loser = Some(first);
                            self.count(shard, hedge.node, &response);
                            return Ok(response);
                        }
                    }
                }
            }
        }
        let answer = answer.await;
        done(first, began);
        answer
    }

    /// Asks a follower once. `None` where the leader has to be asked after all.
    async fn ask_follower(
        &self,
        node: NodeId,
        shard: &Shard,
        request: Request,
    ) -> Option<Result<Response, Failure>> {
        let call = self.call_follower(node, shard, request);
        // The follower may have to ask a distant leader, which may wait for a commit.
        let leader = shard.leader().filter(|leader| self.core.is_distant(*leader));
        let to_leader = leader.and_then(|leader| self.core.round_trip(leader)).unwrap_or_default();
        match tokio::time::timeout(FOLLOWER_TIMEOUT + 2 * to_leader, call).await {
            Ok(Ok(response)) => Some(Ok(response)),
            Ok(Err(CallError::Shard(error))) if is_final(&error) => Some(Err(Failure::Refused(error))),
            _ => None,
        }
    }

    /// Reads one key where everything is cached: see `Txn::get_quickly`.
    async fn get_quickly(&self, key: &Key) -> Option<Result<Option<Bytes>, KvError>> {
        let shard = self.core.router.shard(key)?;
        let mut chosen = self.chosen();
        if chosen.is_some_and(|chosen| chosen.by_leader) {
            return Some(Err(second_operation()));
        }
        if chosen.is_none() && !self.may_be_strong() {
            if let Err(error) = self.choose() {
                return Some(Err(error));
            }
            chosen = self.chosen();
        }
        self.core.keep_fresh(&shard);
        if chosen.is_some_and(|chosen| self.near_replica(&shard, chosen, Kind::Points).is_some()) {
            return None;
        }
        let node = shard.leader().filter(|_| QUICK_GET.is_allowed())?;
        let is_elsewhere = node != self.core.node;
        // A read that followers can serve takes the general path, which hedges.
        let is_nearby = self.is_nearby() || self.is_far_from(&shard);
        if is_elsewhere && chosen.is_some_and(|chosen| chosen.is_closed || is_nearby) {
            return None;
        }
        let mode = chosen.map_or(ReadMode::Strong, |chosen| self.mode_at(chosen.at));
        if self.tries_local(&shard)
            && let Some(mut results) =
                Box::pin(self.read_locally(&shard, vec![ReadOp::Get(key.clone())])).await
        {
            return results.pop().map(value_of);
        }
        let request = Request::Read { mode, ops: vec![ReadOp::Get(key.clone())] };
        let asked = is_elsewhere.then(Instant::now);
        let answer = self.core.call_patiently(node, shard.group(), request).await;
        if let Some(asked) = asked.filter(|_| answer.is_ok()) {
            self.core.hedging.note(Kind::Points, node, asked.elapsed(), Instant::now());
        }
        match answer.inspect(|response| self.count(&shard, node, response)) {
            Ok(response) => Some(self.accept(mode, response).and_then(|mut results| match results.pop() {
                Some(result) if results.is_empty() => value_of(result),
                other => Err(unexpected("Get", &other)),
            })),
            Err(CallError::Shard(ShardError::BelowHorizon { .. })) if mode == ReadMode::Strong => None,
            Err(CallError::Shard(error)) if is_final(&error) => Some(Err(error_of(error))),
            Err(_) => None,
        }
    }
}

/// The error for a caller that breaks the promise of [`ReadOnlyOptions::single_operation`].
fn second_operation() -> KvError {
    KvError::Internal { detail: "a snapshot for a single operation was used for a second one".to_owned() }
}

impl Reader for Snapshot {
    fn core(&self) -> &Core {
        &self.core
    }

    fn before_round(&self, is_one_shard: bool) -> Result<(), KvError> {
        if is_one_shard && self.may_be_strong() { Ok(()) } else { self.choose() }
    }

    async fn read_shard(
        &self,
        shard: &Arc<Shard>,
        ops: Vec<ReadOp>,
        is_point: bool,
        tries: &mut Tries,
    ) -> Result<Vec<ReadResult>, Failure> {
        let chosen = self.chosen();
        let continues =
            |op: &ReadOp| matches!(op, ReadOp::Scan { span, .. } if self.continues_first_scan(span));
        if chosen.is_some_and(|chosen| chosen.by_leader) && !ops.iter().all(continues) {
            return Err(Failure::GaveUp(second_operation()));
        }
        let mode = chosen.map_or(ReadMode::Strong, |chosen| self.mode_at(chosen.at));
        let kind = if is_point { Kind::Points } else { Kind::Scan };
        let make = || Request::Read { mode, ops: ops.clone() };
        self.core.keep_fresh(shard);
        let follower = self.follower(shard, chosen, kind).filter(|_| FOLLOWER_READS.is_allowed());
        if is_point
            && follower.is_none()
            && self.tries_local(shard)
            && let Some(results) = Box::pin(self.read_locally(shard, ops.clone())).await
        {
            return Ok(results);
        }
        let first = follower.unwrap_or_else(|| self.core.leader_or_guess(shard));
        if self.may_tie(shard)
            && chosen.is_some_and(|chosen| !chosen.by_leader)
            && matches!(ops[..], [ReadOp::Scan { .. }])
            && let Some(response) = Box::pin(self.tied_scan(shard, first, make())).await
        {
            return self.accept(mode, response).map_err(Failure::GaveUp);
        }
        let began = chosen.is_none().then(|| self.core.now().map_or(Timestamp::ZERO, |now| now.earliest()));
        let answer = async {
            if let Some(node) = follower
                && let Some(answer) = self.ask_follower(node, shard, make()).await
            {
                return answer.inspect(|response| self.count(shard, node, response));
            }
            let answer = self.core.ask(shard, tries, Resend::Always, &make).await;
            answer.inspect(|response| self.count(shard, self.core.leader_or_guess(shard), response))
        };
        let mut loser = None;
        let answer = self.hedged(shard, first, kind, &make, answer, &mut loser).await;
        if let Some(loser) = loser {
            self.core.client.cancel_dropped(loser, shard.group());
        }
        if let Err(Failure::Refused(ShardError::BelowHorizon { horizon, .. })) = &answer
            && self.follow_horizon(*horizon)
        {
            // The caller sends the page again, as after a split.
            return Err(Failure::Moved);
        }
        if chosen.is_none()
            && matches!(&answer, Ok(Response::Read { results, .. }) if results.len() < ops.len())
        {
            // The leader's timestamp would not serve a second request, so all is read again at the gateway's.
            self.choose().map_err(Failure::GaveUp)?;
            return Err(Failure::Moved);
        }
        let results = self.accept(mode, answer?).map_err(Failure::GaveUp)?;
        if let (Some(began), [ReadOp::Scan { span, .. }]) = (began, ops.as_slice()) {
            self.first_scan.get_or_init(|| (span.clone(), began));
        }
        Ok(results)
    }
}

#[async_trait]
impl KvTxn for Snapshot {
    fn id(&self) -> Option<TxnId> {
        None
    }

    fn read_timestamp(&self) -> Option<Timestamp> {
        self.chosen().map(|chosen| chosen.at)
    }

    async fn get(&self, key: Key, _locking: Locking) -> Result<Option<Bytes>, KvError> {
        let entered = self.enter(Keys::Point(&key)).await?;
        let read = self.series.get(self, &key).await?;
        self.leave(entered, read).await
    }

    async fn multi_get(&self, keys: Vec<Key>, _locking: Locking) -> Result<Vec<Option<Bytes>>, KvError> {
        let entered = self.enter(Keys::Points(&keys)).await?;
        let read = self.series.points(self, &keys).await?;
        self.leave(entered, read).await
    }

    async fn lock_free(
        &self,
        keys: Vec<Key>,
        _locking: Locking,
        _most: usize,
    ) -> Result<Vec<Option<Bytes>>, KvError> {
        let entered = self.enter(Keys::Points(&keys)).await?;
        let read = read::points(self, &keys).await?;
        self.leave(entered, read).await
    }

    async fn scan(&self, request: ScanRequest) -> Result<ScanPage, KvError> {
        check_member(&request.span)?;
        let entered = self.enter(Keys::Span(&request.span)).await?;
        let read = self.series.page(self, &request).await?;
        self.leave(entered, read).await
    }

    async fn scan_spans(&self, request: SpansRequest) -> Result<Vec<ScanPage>, KvError> {
        request.spans.iter().try_for_each(check_member)?;
        let entered = self.enter(Keys::Spans(&request.spans)).await?;
        let read = self.series.pages(self, &request).await?;
        self.leave(entered, read).await
    }

    fn set_batching(&self, batching: Batching) {
        self.series.switch(batching.reads);
    }

    fn stretches(&self, span: Span) -> Vec<Stretch> {
        self.core.stretches(span)
    }

    async fn run_fragment(&self, request: ScanRequest, fragment: Bytes) -> Option<FragmentPage> {
        let ScanRequest { span, reverse, .. } = request;
        let shard = self.core.router.shard(&span.start)?;
        let entered = self.enter(Keys::Span(&span)).await.ok()?;
        self.choose().ok()?;
        let chosen = self.chosen().filter(|chosen| !chosen.by_leader || self.continues_first_scan(&span))?;
        self.core.keep_fresh(&shard);
        let leader = || shard.leader().filter(|node| self.core.client.is_live(*node));
        let node = self.follower(&shard, Some(chosen), Kind::Scan).or_else(leader);
        let node = node.or_else(|| self.core.live_replicas(&shard).next())?;
        let request = FragmentRequest { at: chosen.at, span, reverse, fragment, tie: None };
        let page = self.race_fragment(&shard, node, request).await?;
        self.traffic.add(shard.group(), page.output.len() as u64);
        self.leave(entered, page).await.ok()
    }

    async fn share_snapshot(&self, spans: &[Span]) -> Option<Timestamp> {
        self.expect_several_reads().ok()?;
        self.enter(Keys::Spans(spans)).await.ok()?;
        self.choose().ok()?;
        self.traffic.add_spans(&self.core, spans);
        self.common_timestamp().filter(|_| self.core.is_open(meridian_types::Gate::Reads3))
    }

    fn knows_changes(&self) -> bool {
        self.core.is_open(meridian_types::Gate::Reads3)
    }

    async fn are_unchanged(&self, reads: &[EarlierRead]) -> Result<Vec<bool>, KvError> {
        self.compare(reads).await
    }

    async fn write(&self, _writes: Vec<KvWrite>) -> Result<(), KvError> {
        Err(KvError::ReadOnly)
    }

    fn savepoint(&self) -> Savepoint {
        Savepoint(0)
    }

    async fn rollback_to(&self, _savepoint: Savepoint) -> Result<(), KvError> {
        Ok(())
    }

    fn expect_several_reads(&self) -> Result<(), KvError> {
        if self.may_be_strong() {
            self.choose_at(self.tenure.and_then(|_| self.core.site.own_frontier()))?;
        }
        Ok(())
    }

    fn set_hedging(&self, on: bool) {
        self.hedges.store(on, Ordering::Relaxed);
    }

    fn set_tying(&self, on: bool) {
        self.ties.store(on, Ordering::Relaxed);
    }

    fn take_traffic(&self) -> Traffic {
        self.traffic.take()
    }

    fn read_nearby(&self, on: bool) {
        self.nearby.store(on, Ordering::Relaxed);
    }

    fn limit_commit_timestamp(&self, _max: Timestamp) {}

    fn raise_commit_timestamp(&self, _min: Timestamp) {}

    async fn commit(&self) -> Result<Option<Timestamp>, KvError> {
        Ok(None)
    }

    async fn rollback(&self) {}
}
