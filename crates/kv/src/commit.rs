//! Commit: groups the writes by shard, picks the protocol, and runs single-shard commits.
//!
//! ```text
//!   nothing written ----------------------> EndReads everywhere: did the read locks stand until now?
//!   one shard, read and written ----------> (Stage*) Commit
//!   several written ----------------------> `one_round`
//!   rows contain the timestamp -----------> (Stage*) `one_round`, also for one shard (see `txn::stamped`)
//!   several, one written; big writes; ----> (Stage*) `two_phase`
//!   or not before a given time
//!   more than a gateway keeps ------------> Hide* while it writes (see `load`), then as above, without writes
//! ```
//! Big writes can be staged before the commit, so that the timestamp's upper bound cannot expire during staging.

//! Locks that a shard never confirmed protect no read. They do not make it a participant, and a `Rollback` releases
//! them.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::{join_all, try_join_all};
use futures::stream::{self, StreamExt, TryStreamExt};
use meridian_kv_api::{KvError, RetryReason, WriteBuffer, write_bytes};
use meridian_shard::{
    AbortReason, LockMode, ReadMode, ReadOp, ReadResult, ReadSet, Registration, Request, Response,
    ShardError, TxnRef, WaitPolicy, Write,
};
use meridian_types::{Gate, Key, Timestamp, TxnId};

use crate::call::{Failure, Resend, Tries, unexpected};
use crate::gateway::Core;
use crate::limits::{CHUNK_BYTES, STAGES_IN_FLIGHT};
use crate::members;
use crate::router::Shard;
use crate::two_phase::TwoPhase;
use crate::txn::Touched;
use crate::wait_limits::WaitLimits;

/// How long commits ask for votes under full leases, after the votes of one have left no timestamp.
const FULL_LEASES_FOR: meridian_types::Duration = meridian_types::Duration::from_secs(30);

/// Constraints on the commit timestamp.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Bounds {
    pub(crate) min: Timestamp,
    pub(crate) max: Timestamp,
    /// `TT.now().latest` at the transaction's last locking read or write; commit wait can start there.
    /// [`Timestamp::MAX`] stands for the time of the commit request.
    pub(crate) since: Timestamp,
    /// The snapshot of the plain reads. The commit timestamp must be above it.
    pub(crate) above: Timestamp,
    /// The commit is expected to be quick, so votes under short leases will do.
    pub(crate) is_prompt: bool,
    /// The commit timestamp must be `max`.
    pub(crate) is_exact: bool,
}

impl Bounds {
    pub(crate) const NONE: Bounds = Bounds {
        min: Timestamp::ZERO,
        max: Timestamp::MAX,
        since: Timestamp::MAX,
        above: Timestamp::ZERO,
        is_prompt: false,
        is_exact: false,
    };
}

/// A shard's part in a commit.
#[derive(Clone, Debug)]
pub(crate) struct Part {
    pub(crate) shard: Arc<Shard>,
    pub(crate) registration: Option<Registration>,
    /// A written key, by which the shard is found again; `None` where it was only read.
    pub(crate) key: Option<Key>,
    /// The writes that are not staged.
    pub(crate) writes: Vec<Write>,
    /// The size of `writes`.
    pub(crate) bytes: usize,
    /// Chunks staged.
    pub(crate) staged: u32,
    /// The read set that the shard validates as part of `Commit` or `Prepare`.
    pub(crate) reads: ReadSet,
}

impl Part {
    pub(crate) fn new(shard: Arc<Shard>, registration: Option<Registration>) -> Self {
        let (writes, reads) = (Vec::new(), ReadSet::default());
        Part { shard, registration, key: None, writes, bytes: 0, staged: 0, reads }
    }

    fn add(&mut self, mut writes: Vec<Write>) {
        self.bytes += writes.iter().map(|w| write_bytes(&w.key, w.value.as_ref())).sum::<usize>();
        if self.key.is_none() {
            self.key = writes.first().map(|w| w.key.clone());
        }
        if self.writes.is_empty() {
            self.writes = writes;
        } else {
            self.writes.append(&mut writes);
        }
    }

    /// True when its writes do not fit into one message.
    pub(crate) fn is_big(&self) -> bool {
        CHUNK_BYTES.is_exceeded_by(self.bytes)
    }

    pub(crate) fn txn(&self, id: TxnId) -> TxnRef {
        TxnRef { id, registration: self.registration }
    }

    pub(crate) fn touched(&self) -> Touched {
        Touched { shard: Arc::clone(&self.shard), registration: self.registration }
    }
}

/// A transaction whose big writes are staged.
#[derive(Debug)]
pub(crate) struct Sent {
    pub(crate) parts: Vec<Part>,
    pub(crate) unanswered: Vec<Touched>,
}

impl Core {
    /// Stages the writes that do not fit into a commit message.
    pub(crate) async fn send_ahead(
        &self,
        id: TxnId,
        buffer: WriteBuffer,
        touched: impl IntoIterator<Item = Touched>,
        wait_limits: &WaitLimits,
    ) -> Result<Sent, KvError> {
        let (read, unanswered): (Vec<_>, Vec<_>) =
            touched.into_iter().partition(|t| t.registration.is_some());
        let writes = buffer.into_writes().map(|(key, value)| Write { key, value }).collect();
        let mut parts = self.parts(writes, &read, &mut Tries::new()).await?;
        for part in parts.iter().filter(|part| part.is_big()) {
            // Record the shard first, so that it gets the rollback if this future is dropped.
            self.live.touch(id, part.touched());
        }
        try_join_all(parts.iter_mut().map(|part| self.stage(id, part, wait_limits))).await?;
        Ok(Sent { parts, unanswered })
    }

    /// Commits a transaction whose big writes are staged.
    pub(crate) async fn commit_sent(
        self: &Arc<Core>,
        id: TxnId,
        sent: Sent,
        bounds: Bounds,
        wait_limits: &WaitLimits,
    ) -> Result<Timestamp, KvError> {
        let Sent { mut parts, unanswered } = sent;
        let result = self.commit_parts(id, &mut parts, bounds, wait_limits).await;
        let result = result.map_err(|failure| self.give_up(id, &parts, failure));
        self.roll_back(id, unanswered);
        result
    }

    /// Commits atomically. Without writes it only confirms and releases the read locks, and returns `None`.
    pub(crate) async fn commit(
        self: &Arc<Core>,
        id: TxnId,
        buffer: WriteBuffer,
        touched: impl IntoIterator<Item = Touched>,
        bounds: Bounds,
        reads: ReadSet,
        wait_limits: &WaitLimits,
    ) -> Result<Option<Timestamp>, KvError> {
        let (read, unanswered): (Vec<_>, Vec<_>) =
            touched.into_iter().partition(|t| t.registration.is_some());
        let result = if buffer.is_empty() {
            self.end_reads(id, &read, wait_limits).await.map(|()| None)
        } else {
            let writes = buffer.into_writes().map(|(key, value)| Write { key, value }).collect();
            self.commit_writes(id, writes, &read, (bounds, reads), wait_limits).await.map(Some)
        };
        // A split may have moved some locks, and only a `Rollback` follows them.
        if let Err(KvError::Retry { reason: RetryReason::LocksLost | RetryReason::Wounded(_) }) = &result
            && self.passes_locks()
        {
            self.roll_back(id, read);
        }
        self.roll_back(id, unanswered);
        result
    }

    async fn end_reads(&self, id: TxnId, read: &[Touched], wait_limits: &WaitLimits) -> Result<(), KvError> {
        let asks = read.iter().map(|Touched { shard, registration }| async {
            let txn = TxnRef { id, registration: *registration };
            let make = || Request::EndReads { txn };
            match self.ask(shard, &mut Tries::with(wait_limits), Resend::Always, &make).await {
                Ok(_) => Ok(()),
                Err(failure) => Err(KvError::from(failure)),
            }
        });
        let ended: Result<(), KvError> = join_all(asks).await.into_iter().collect();
        if ended == Err(KvError::Stopped) {
            self.roll_back(id, read.iter().cloned());
        }
        ended
    }

    async fn commit_writes(
        self: &Arc<Core>,
        id: TxnId,
        mut writes: Vec<Write>,
        read: &[Touched],
        (bounds, reads): (Bounds, ReadSet),
        wait_limits: &WaitLimits,
    ) -> Result<Timestamp, KvError> {
        let mut tries = Tries::with(wait_limits);
        loop {
            let grouped = async {
                let mut parts = self.parts(writes, read, &mut tries).await?;
                self.spread_checks(&reads, &mut parts, &mut tries).await?;
                // The keys no longer lie in one shard, and older leaders validate reads only in `Commit`.
                if parts.len() > 1 && !reads.is_empty() && !self.is_open(Gate::Replication3) {
                    return Err(KvError::Retry { reason: RetryReason::Changed });
                }
                Ok(parts)
            };
            let parts = wait_limits.unless_stopped(grouped).await;
            let mut parts = match parts {
                Ok(Ok(parts)) => parts,
                Ok(Err(error)) | Err(error) => {
                    self.roll_back(id, read.iter().cloned());
                    return Err(error);
                }
            };
            match (self.commit_parts(id, &mut parts, bounds, wait_limits).await, &mut parts[..]) {
                (Ok(commit_ts), _) => return Ok(commit_ts),
                // The writes can be routed again. A shard with locks stays a part, and refuses if a split has cost any.
                (Err(Failure::Moved), [part])
                    if part.staged == 0 && (part.registration.is_none() || self.passes_locks()) =>
                {
                    if let Err(error) = tries.pause(self, "the shard of a commit keeps moving").await {
                        self.roll_back(id, [part.touched()]);
                        return Err(error);
                    }
                    writes = std::mem::take(&mut part.writes);
                }
                (Err(failure), _) => return Err(self.give_up(id, &parts, failure)),
            }
        }
    }

    /// Commits in one phase or in two. Two-phase commit empties `parts` and tells the participants the outcome itself.
    async fn commit_parts(
        self: &Arc<Core>,
        id: TxnId,
        parts: &mut Vec<Part>,
        bounds: Bounds,
        wait_limits: &WaitLimits,
    ) -> Result<Timestamp, Failure> {
        let written = parts.iter().filter(|part| part.key.is_some()).count();
        meridian_kv_api::trips::note_commit(written, parts.len() - written);
        // `Commit` cannot carry a lower bound for the timestamp; only `Decide` can.
        if let [part] = &mut parts[..]
            && bounds.min == Timestamp::ZERO
            && !bounds.is_exact
        {
            return self.commit_one(id, part, bounds, wait_limits).await;
        }
        let parts = std::mem::take(parts);
        let two_phase = TwoPhase::new(Arc::clone(self), id, parts, bounds, wait_limits.clone());
        // Finish even if the client disconnects: a prepared participant blocks other transactions until recovery.
        let result = self.detached(two_phase.run()).await;
        if let Err(KvError::Retry { reason: RetryReason::NoTimestamp }) = result
            && !bounds.is_exact
            && let Ok(now) = self.now()
        {
            self.slow_until.store((now.latest() + FULL_LEASES_FOR).as_nanos(), Ordering::Relaxed);
        }
        result.map_err(Failure::GaveUp)
    }

    /// Rolls back after a failed commit, unless the outcome is unknown.
    fn give_up(&self, id: TxnId, parts: &[Part], failure: Failure) -> KvError {
        let error = KvError::from(failure);
        if error != KvError::Ambiguous {
            self.roll_back(id, parts.iter().map(Part::touched));
        }
        error
    }

    /// Groups the writes, which are in ascending order of key, by shard, and adds the shards that were only read.
    pub(crate) async fn parts(
        &self,
        writes: Vec<Write>,
        read: &[Touched],
        tries: &mut Tries,
    ) -> Result<Vec<Part>, KvError> {
        let known = |shard: &Shard| {
            read.iter().find(|t| t.shard.group() == shard.group()).and_then(|t| t.registration)
        };
        let mut parts: Vec<Part> = Vec::new();
        let mut rest = writes;
        while let Some(first) = rest.first() {
            let route = self.route(&first.key, tries).await?;
            let end = rest.partition_point(|write| route.span.contains(write.key.as_bytes()));
            assert!(end > 0, "a key was routed to a span that does not hold it");
            let later = rest.split_off(end);
            let mine = std::mem::replace(&mut rest, later);
            match parts.iter_mut().find(|part| part.shard.group() == route.shard.group()) {
                Some(part) => part.add(mine),
                None => {
                    let mut part = Part::new(Arc::clone(&route.shard), known(&route.shard));
                    part.add(mine);
                    parts.push(part);
                }
            }
        }
        for touched in read {
            if parts.iter().all(|part| part.shard.group() != touched.shard.group()) {
                parts.push(Part::new(Arc::clone(&touched.shard), touched.registration));
            }
        }
        assert!(parts.iter().any(|part| part.key.is_some()), "a commit without writes has no parts");
        Ok(parts)
    }

    /// Commits at a single shard (life of a write, step 5).
    async fn commit_one(
        &self,
        id: TxnId,
        part: &mut Part,
        bounds: Bounds,
        wait_limits: &WaitLimits,
    ) -> Result<Timestamp, Failure> {
        self.stage(id, part, wait_limits).await?;
        let sent = self.about_to_send(id);
        let answer = loop {
            let make = || Request::Commit {
                txn: part.txn(id),
                writes: part.writes.clone(),
                staged_chunks: part.staged,
                max_ts: bounds.max,
                since: bounds.since,
                reads: part.reads.clone(),
            };
            let mut tries = Tries::with(wait_limits);
            let asked = tokio::time::Instant::now();
            let answer = self.ask_to_log(&part.shard, &mut tries, Resend::IfRefused, &make).await;
            wait_limits.note_blocked(self.blocked_time(&part.shard, asked.elapsed(), &answer));
            match answer {
                Err(Failure::Refused(ShardError::Unproven)) => {
                    self.compare_reads(id, part, WaitPolicy::Wait, wait_limits).await?
                }
                answer => break answer,
            }
        };
        if let Ok(Response::Committed { waited, .. }) = &answer {
            wait_limits.note_commit_wait(*waited);
        }
        let key = part.key.as_ref().expect("a shard that commits alone was written");
        self.committed(sent, &part.shard, key, answer).await
    }

    /// How long a `Commit` has waited for other transactions. A refusal is not replicated, so all but its way is a wait.
    fn blocked_time(&self, shard: &Shard, took: Duration, answer: &Result<Response, Failure>) -> Duration {
        match answer {
            Ok(Response::Committed { blocked, .. }) => (*blocked).into(),
            Err(Failure::Refused(
                ShardError::LockTimeout
                | ShardError::Aborted { reason: AbortReason::Wounded { .. } | AbortReason::Changed },
            )) => {
                let way = shard.leader().and_then(|leader| self.client.round_trip(leader));
                took.saturating_sub(way.unwrap_or_default())
            }
            _ => Duration::ZERO,
        }
    }

    /// Locks and validates the read set after the leader answered `Unproven`.
    pub(crate) async fn compare_reads(
        &self,
        id: TxnId,
        part: &mut Part,
        wait: WaitPolicy,
        wait_limits: &WaitLimits,
    ) -> Result<(), Failure> {
        let (since, spans) = (part.reads.since, std::mem::take(&mut part.reads.spans));
        let ops: Vec<ReadOp> = spans.into_iter().map(|span| ReadOp::Changed { span, since }).collect();
        let (txn, mode) = (part.txn(id), LockMode::Shared);
        let make = || Request::Read {
            mode: ReadMode::Locking { txn, mode, wait, below_layer: None },
            ops: ops.clone(),
        };
        let wait_limits = WaitLimits { locks: None, ..wait_limits.clone() };
        let changed = Failure::GaveUp(KvError::Retry { reason: RetryReason::Changed });
        let answer = self.ask(&part.shard, &mut Tries::with(&wait_limits), Resend::Always, &make).await;
        if matches!(answer, Err(Failure::Refused(ShardError::WouldBlock))) {
            return Err(changed);
        }
        match answer? {
            Response::Read { results, registration: Some(registration), .. }
                if part.registration.is_none_or(|known| known == registration)
                    && results.iter().all(|result| *result == ReadResult::Changed(false)) =>
            {
                part.registration = Some(registration);
                Ok(())
            }
            Response::Read { .. } => Err(changed),
            other => Err(Failure::GaveUp(unexpected("Changed", &other))),
        }
    }

    /// Replicates a big part's writes ahead of its commit, all but the last chunk of them. The first chunk goes alone
    /// where the shard does not know the transaction yet, since its answer has the registration for the others.
    pub(crate) async fn stage(
        &self,
        id: TxnId,
        part: &mut Part,
        wait_limits: &WaitLimits,
    ) -> Result<(), Failure> {
        if !part.is_big() || part.staged > 0 {
            return Ok(());
        }
        let mut chunks = cut(std::mem::take(&mut part.writes));
        part.bytes = 0;
        part.add(chunks.pop().expect("a part above the limit has writes"));
        part.staged =
            u32::try_from(chunks.len()).expect("a transaction's size limit keeps the number of chunks small");
        let mut chunks = chunks.into_iter().zip(0..);
        if part.registration.is_none()
            && let Some((writes, chunk)) = chunks.next()
        {
            part.registration = Some(self.stage_chunk(id, part, chunk, writes, wait_limits).await?);
        }
        // Start heartbeats for this shard: if its locks expire, the staged chunks are lost too.
        self.live.touch(id, part.touched());
        let part = &*part;
        let staged = chunks.map(|(writes, chunk)| self.stage_chunk(id, part, chunk, writes, wait_limits));
        let staged = stream::iter(staged);
        staged.buffer_unordered(STAGES_IN_FLIGHT).try_for_each(|_| async { Ok(()) }).await
    }

    async fn stage_chunk(
        &self,
        id: TxnId,
        part: &Part,
        chunk: u32,
        writes: Vec<Write>,
        wait_limits: &WaitLimits,
    ) -> Result<Registration, Failure> {
        let lock = members::span_of(&writes);
        let (txn, by_keys) = (part.txn(id), self.is_open(Gate::Replication6));
        let make = || Request::Stage { txn, chunk, lock: lock.clone(), writes: writes.clone(), by_keys };
        match self.ask(&part.shard, &mut Tries::with(wait_limits), Resend::Always, &make).await? {
            Response::Staged { registration }
                if part.registration.is_none_or(|known| known == registration) =>
            {
                Ok(registration)
            }
            Response::Staged { .. } => {
                Err(Failure::GaveUp(KvError::Retry { reason: RetryReason::LocksLost }))
            }
            other => Err(Failure::GaveUp(unexpected("Stage", &other))),
        }
    }
}

/// Cuts sorted writes into chunks, each of one member or of none.
pub(crate) fn cut(writes: Vec<Write>) -> Vec<Vec<Write>> {
    members::by_member(writes).into_iter().flat_map(cut_by_size).collect()
}

/// Cuts writes into chunks of at most [`CHUNK_BYTES`]; a single greater write is a chunk of its own.
fn cut_by_size(writes: Vec<Write>) -> Vec<Vec<Write>> {
    let mut chunks: Vec<Vec<Write>> = Vec::new();
    let mut room = 0;
    for write in writes {
        let bytes = write_bytes(&write.key, write.value.as_ref());
        match chunks.last_mut() {
            Some(chunk) if bytes <= room => {
                room -= bytes;
                chunk.push(write);
            }
            _ => {
                room = CHUNK_BYTES.get().saturating_sub(bytes);
                chunks.push(vec![write]);
            }
        }
    }
    chunks
}
