//! Read-only transactions: one timestamp, no locks, any replica that can serve it.
//!
//! ```text
//!   bound               one operation in one shard     otherwise
//!   Strong              ReadMode::Strong, the shard's   now().latest, chosen once
//!                       leader picks; kept for more pages
//!   At(t)               t                               t
//!   AtLeast(t)          max(t, now - closed lag)        the same
//! ```
//! Points at fresh timestamps go to the leader, who answers without waiting, unless that is far away or the transaction is told
//! to read nearby (GLOBAL tables): then the replica on this node has it close the timestamp, and answers this read and all later
//! ones at it. Scans, and everything that is older than what leaders close continuously, goes to the replica on this node if
//! there is one, what is that old to the quickest replica otherwise; where that cannot serve in time, to the leader. A replica
//! that keeps a read waiting is not waited for alone ([`crate::hedge`]).

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Poll;

use async_trait::async_trait;
use bytes::Bytes;
use meridian_kv_api::{
    FragmentPage, FragmentRequest, KvError, KvTxn, KvWrite, Locking, ReadBound, ReadOnlyOptions, Savepoint,
    ScanPage, ScanRequest, Stretch, Traffic,
};
use meridian_rpc::CallError;
use meridian_shard::{ReadMode, ReadOp, ReadResult, Request, Response};
use meridian_types::{Key, NodeId, Span, Timestamp, TxnId};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::call::{Failure, Resend, Tries, error_of, is_final, unexpected};
use crate::gateway::Core;
use crate::hedge::Kind;
use crate::limits::{CLOSED_LAG, FOLLOWER_TIMEOUT};
use crate::read::{self, Reader, value_of};
use crate::router::Shard;
use crate::traffic::Counter;
use crate::txn::Txn;

/// A read-only transaction.
///
/// Invariant: the timestamp, once chosen, stays.
pub(crate) struct Snapshot {
    core: Arc<Core>,
    options: ReadOnlyOptions,
    chosen: Mutex<Option<Chosen>>,
    hedges: AtomicBool,
    /// Any replica is likely to know all up to the present.
    nearby: AtomicBool,
    traffic: Counter,
}

#[derive(Clone, Copy, Debug)]
struct Chosen {
    at: Timestamp,
    /// Every replica has closed it, or is about to: no need to bother a leader.
    is_closed: bool,
}

impl Snapshot {
    pub(crate) fn new(core: Arc<Core>, options: ReadOnlyOptions) -> Self {
        let (hedges, nearby) = (AtomicBool::new(true), AtomicBool::new(false));
        Snapshot { core, options, chosen: Mutex::new(None), hedges, nearby, traffic: Counter::default() }
    }

    /// What a read-write transaction reads without locks, at a timestamp that it has chosen.
    pub(crate) fn new_at(txn: &Txn, at: Timestamp) -> Self {
        let (core, traffic) = (Arc::clone(txn.core()), txn.live().traffic.clone());
        let options = ReadOnlyOptions { bound: ReadBound::At(at), single_operation: false };
        // A clock that knows nothing has closed nothing.
        let closed = core.now().map_or(Timestamp::ZERO, |now| now.earliest().saturating_sub(CLOSED_LAG));
        let chosen = Mutex::new(Some(Chosen { at, is_closed: at <= closed }));
        let (hedges, nearby) = (AtomicBool::new(true), AtomicBool::new(false));
        Snapshot { core, options, chosen, hedges, nearby, traffic }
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
        let mut chosen = self.chosen.lock();
        if chosen.is_some() {
            return Ok(());
        }
        let now = self.core.now()?;
        let closed = now.earliest().saturating_sub(CLOSED_LAG);
        let at = match self.options.bound {
            ReadBound::Strong => now.latest(),
            ReadBound::At(at) => at,
            ReadBound::AtLeast(at) => at.max(closed),
        };
        if at > now.latest() {
            return Err(KvError::InFuture { at });
        }
        *chosen = Some(Chosen { at, is_closed: at <= closed });
        Ok(())
    }

    /// Takes in an answer, and the timestamp if the shard chose it.
    fn accept(&self, mode: ReadMode, response: Response) -> Result<Vec<ReadResult>, KvError> {
        match response {
            Response::Read { results, read_ts, .. } => {
                if mode == ReadMode::Strong {
                    let chosen = Chosen { at: read_ts, is_closed: false };
                    self.chosen.lock().get_or_insert(chosen);
                }
                Ok(results)
            }
            other => Err(unexpected("a snapshot read", &other)),
        }
    }

    fn count(&self, shard: &Shard, from: NodeId, response: &Response) {
        self.traffic.note(shard.group(), from != self.core.node, response);
    }

    fn may_be_strong(&self) -> bool {
        self.options.single_operation && self.options.bound == ReadBound::Strong && !self.is_nearby()
    }

    fn is_nearby(&self) -> bool {
        self.nearby.load(Ordering::Relaxed)
    }

    /// A replica to ask before the leader is.
    fn follower(&self, shard: &Shard, chosen: Option<Chosen>, kind: Kind) -> Option<NodeId> {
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
        let usual = usual?;
        let others = self.live_replicas(shard).filter(|node| *node != usual);
        let nearest = self.core.hedging.nearest(kind, usual, others, Instant::now());
        (Some(nearest) != shard.leader()).then_some(nearest)
    }

    /// Whether the leader is far away and a replica at hand.
    fn is_far_from(&self, shard: &Shard) -> bool {
        let leader = shard.leader().filter(|node| *node != self.core.node);
        leader.is_some_and(|leader| self.core.hedging.is_far(leader, Instant::now()))
            && shard.has_data_on(self.core.node)
    }

    /// Nodes with a replica of the shard that has data, as far as they are heard from.
    fn live_replicas<'a>(&'a self, shard: &'a Shard) -> impl Iterator<Item = NodeId> + 'a {
        shard.nodes_with_data().filter(|node| *node == self.core.node || self.core.client.is_live(*node))
    }

    /// Who else can answer a read at a timestamp that `first` was asked for: the leader, and what is closed everybody.
    fn others<'a>(
        &'a self,
        shard: &'a Shard,
        chosen: Chosen,
        first: NodeId,
    ) -> impl Iterator<Item = NodeId> + 'a {
        self.live_replicas(shard)
            .filter(move |node| *node != first && (chosen.is_closed || shard.leader() == Some(*node)))
    }

    /// Awaits the answer of `first`, and asks a second replica where that takes long.
    async fn hedged(
        &self,
        shard: &Shard,
        first: NodeId,
        kind: Kind,
        make: &(dyn Fn() -> Request + Sync),
        answer: impl Future<Output = Result<Response, Failure>>,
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
                        return answer;
                    }
                    answer = &mut second => {
                        // What it cannot answer, the first one may.
                        if let Ok(response) = answer {
                            done(first, began);
                            done(hedge.node, asked);
                            hedging.note_won();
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
        let call = self.core.call_patiently(node, shard.group(), request);
        match tokio::time::timeout(FOLLOWER_TIMEOUT, call).await {
            Ok(Ok(response)) => Some(Ok(response)),
            Ok(Err(CallError::Shard(error))) if is_final(&error) => Some(Err(Failure::Refused(error))),
            _ => None,
        }
    }

    /// Reads one key where everything is cached: see `Txn::get_quickly`.
    async fn get_quickly(&self, key: &Key) -> Option<Result<Option<Bytes>, KvError>> {
        let shard = self.core.router.shard(key)?;
        let mut chosen = self.chosen();
        if chosen.is_none() && !self.may_be_strong() {
            if let Err(error) = self.choose() {
                return Some(Err(error));
            }
            chosen = self.chosen();
        }
        let node = shard.leader()?;
        let is_elsewhere = node != self.core.node;
        // What others can answer, too, may be hedged.
        let is_nearby = self.is_nearby() || self.is_far_from(&shard);
        if is_elsewhere && chosen.is_some_and(|chosen| chosen.is_closed || is_nearby) {
            return None;
        }
        let mode = chosen.map_or(ReadMode::Strong, |chosen| ReadMode::At(chosen.at));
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
            Err(CallError::Shard(error)) if is_final(&error) => Some(Err(error_of(error))),
            Err(_) => None,
        }
    }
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
        let mode = chosen.map_or(ReadMode::Strong, |chosen| ReadMode::At(chosen.at));
        let kind = if is_point { Kind::Points } else { Kind::Scan };
        let make = || Request::Read { mode, ops: ops.clone() };
        let follower = self.follower(shard, chosen, kind);
        let first = follower.unwrap_or_else(|| self.core.leader_or_guess(shard));
        let answer = async {
            if let Some(node) = follower
                && let Some(answer) = self.ask_follower(node, shard, make()).await
            {
                return answer.inspect(|response| self.count(shard, node, response));
            }
            let answer = self.core.ask(shard, tries, Resend::Always, &make).await;
            answer.inspect(|response| self.count(shard, self.core.leader_or_guess(shard), response))
        };
        let answer = self.hedged(shard, first, kind, &make, answer).await;
        self.accept(mode, answer?).map_err(Failure::GaveUp)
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
        self.read_key(&key).await
    }

    async fn multi_get(&self, keys: Vec<Key>, _locking: Locking) -> Result<Vec<Option<Bytes>>, KvError> {
        read::points(self, &keys).await
    }

    async fn lock_free(
        &self,
        keys: Vec<Key>,
        _locking: Locking,
        _most: usize,
    ) -> Result<Vec<Option<Bytes>>, KvError> {
        read::points(self, &keys).await
    }

    async fn scan(&self, request: ScanRequest) -> Result<ScanPage, KvError> {
        read::page(self, &request).await
    }

    async fn scan_many(&self, spans: Vec<Span>, _locking: Locking) -> Result<Vec<ScanPage>, KvError> {
        read::pages(self, &spans).await
    }

    fn stretches(&self, span: Span) -> Vec<Stretch> {
        self.core.stretches(span)
    }

    async fn run_fragment(&self, request: ScanRequest, fragment: Bytes) -> Option<FragmentPage> {
        let ScanRequest { span, reverse, .. } = request;
        let (admin, shard) = (self.core.admin.get()?, self.core.router.shard(&span.start)?);
        self.choose().ok()?;
        let chosen = self.chosen()?;
        let leader = || shard.leader().filter(|node| self.core.client.is_live(*node));
        let node = self.follower(&shard, Some(chosen), Kind::Scan).or_else(leader);
        let node = node.or_else(|| self.live_replicas(&shard).next())?;
        let page = admin.run_fragment(node, FragmentRequest { at: chosen.at, span, reverse, fragment }).await;
        let page = page.inspect_err(|error| tracing::debug!(%node, %error, "a fragment was not run")).ok()?;
        self.traffic.add(shard.group(), page.output.len() as u64);
        Some(page)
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
            self.choose()?;
        }
        Ok(())
    }

    fn set_hedging(&self, on: bool) {
        self.hedges.store(on, Ordering::Relaxed);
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
