//! A closed timestamp is a vote: the region's replica of a GLOBAL shard serves a transaction's reads and parent keys,
//! and checks them at the commit (docs/decisions/0132). So does the node's own, if the table lies on every node.
//!
//! ```text
//!   check of a parent --exists at the near replica--> *deferred*: no lock
//!   commit --> wait for the locks of the new rows --> each near replica votes a window --> the commit's bounds
//!                                                        |  a replica declines, or the window is too short
//!                                                        v
//!                                                     the leaders lock the parents, and prove the reads
//! ```
//! Invariants: a transaction commits only within the windows of all its votes. No write leaves the gateway while a
//! deferred parent is neither locked nor covered by a vote.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures::future::join_all;
use meridian_kv_api::{
    Geography, KvError, KvTxn, Locking, ReadLock, ReadWriteOptions, Reads, Savepoint, SpanSet,
};
use meridian_shard::{Request, Response, Vote};
use meridian_tuning::{shortcut, tunable};
use meridian_types::{Duration, Key, NodeId, Span, Timestamp};

use super::{LockingReader, Txn};
use crate::call::Tries;
use crate::gateway::Core;
use crate::limits::{CHUNK_BYTES, FOLLOWER_TIMEOUT};
use crate::meta::ROOT_GROUP;
use crate::plain::CHANGED;
use crate::planted::Planted;
use crate::read;
use crate::router::Shard;
use crate::series::index_of;
use crate::site::Keys;
use crate::snapshot::Snapshot;

shortcut! {
    /// Near replicas stand in for the leaders of GLOBAL shards.
    const CLOSED_VOTES;
}

tunable! {
    /// The most parents that are deferred. Further ones are locked at once.
    const PARENTS_MAX: usize = 16_384, small = 2;

    /// A replica examines spans under its lock. More are merged with their neighbours, which only makes it decline sooner.
    const SPANS_MAX: usize = 256, small = 2;
}

/// The time that a commit needs within the region, until its leaders have assigned their timestamps.
const LOCAL_WAY: Duration = Duration::from_millis(20);

/// How a transaction uses votes.
#[derive(Debug, Default)]
pub(crate) struct Voting {
    is_on: bool,
    /// The transaction reads under locks, except in the shards that vote. Its view is that of [`Reads::Proved`].
    locks_others: bool,
    /// The commit is waiting for the locks of its new rows.
    is_patient: AtomicBool,
}

impl Voting {
    pub(super) fn new(core: &Core, options: ReadWriteOptions) -> Voting {
        let is_on = options.takes_votes
            && (core.may_describe() || core.has_own_replicas())
            && CLOSED_VOTES.is_allowed();
        Voting { is_on, locks_others: is_on && options.reads == Reads::Locked, ..Voting::default() }
    }

    /// The mode of the transaction's view.
    pub(super) fn mode_of(&self, reads: Reads) -> Reads {
        if self.locks_others { Reads::Proved } else { reads }
    }

    pub(crate) fn locks_others(&self) -> bool {
        self.locks_others
    }

    pub(super) fn is_patient(&self) -> bool {
        self.is_patient.load(Ordering::Relaxed)
    }
}

/// The parents that were found without a lock.
#[derive(Debug, Default)]
pub(crate) struct DeferredParents {
    keys: BTreeSet<Key>,
    /// The oldest timestamp at which one of them was read.
    since: Option<Timestamp>,
    /// A child is not locked yet, and the transaction is more than a lone INSERT. So it may be older than one that has
    /// locked a parent since.
    may_be_older: bool,
    /// The keys in the order in which they were found.
    found: Vec<Key>,
    /// The length of `found` at each savepoint. A savepoint without an entry is older than all keys.
    marks: Vec<usize>,
}

impl DeferredParents {
    /// Notes a new savepoint, which replaces any released one of its number.
    pub(super) fn mark(&mut self, savepoint: Savepoint) {
        self.marks.resize(savepoint.0, 0);
        self.marks.push(self.found.len());
    }

    /// Forgets the parents that were found since a savepoint, because their checks are undone.
    pub(super) fn roll_back_to(&mut self, savepoint: Savepoint) {
        let kept = self.marks.get(savepoint.0).copied().unwrap_or(0).min(self.found.len());
        for key in self.found.drain(kept..) {
            self.keys.remove(&key);
        }
    }
}

/// The keys on which one replica is to vote.
struct Ballot {
    shard: Arc<Shard>,
    replica: NodeId,
    reads: Vec<Span>,
    parents: Vec<Key>,
}

/// The ballot of a shard, which is added if there is none.
fn ballot_of<'a>(ballots: &'a mut Vec<Ballot>, shard: &Arc<Shard>, replica: NodeId) -> &'a mut Ballot {
    let at = ballots.iter().position(|ballot| ballot.shard.group() == shard.group()).unwrap_or_else(|| {
        ballots.push(Ballot { shard: Arc::clone(shard), replica, reads: Vec::new(), parents: Vec::new() });
        ballots.len() - 1
    });
    &mut ballots[at]
}

/// A transaction's reads and parents, divided between the replicas that vote and the leaders.
struct Poll {
    ballots: Vec<Ballot>,
    other_reads: SpanSet,
    /// The time from the votes until the written shards have their timestamps.
    way: Duration,
}

impl Txn {
    /// False if a plain read of these keys must lock, because the attempt reads under locks and they get no vote.
    pub(crate) fn may_read_unlocked(&self, keys: Keys<'_>) -> bool {
        let votes = |shard: Arc<Shard>| self.core.voting_replica(&shard).is_some();
        !self.voting.locks_others
            || keys.first().and_then(|key| self.core.router.shard(key)).is_some_and(votes)
    }

    /// Looks for parents at the region's replicas. Returns `true` if all exist, and are left to the commit.
    pub(super) async fn defer_parents(&self, keys: &[Key], is_child_locked: bool) -> Result<bool, KvError> {
        if !self.voting.is_on {
            return Ok(false);
        }
        let (keys, newest) = {
            let state = self.open()?;
            if state.load.is_begun() || PARENTS_MAX.is_exceeded_by(state.parents.keys.len() + keys.len()) {
                return Ok(false);
            }
            let unknown = keys.iter().filter(|key| !state.parents.keys.contains(*key));
            (unknown.cloned().collect::<Vec<Key>>(), state.view.newest_seen())
        };
        let points = keys.iter().map(Span::point).collect();
        for (shard, _) in read::cut_by_shard(&self.core, points, &mut Tries::new()).await? {
            if self.core.find_voting_replica(&shard).await.is_none() {
                return Ok(false);
            }
        }
        let at = self.core.now()?.latest().max(newest);
        if !self.all_exist(&keys, at).await? {
            // Only the leader can wait for a transaction that is inserting the parent.
            return Ok(false);
        }
        let mut state = self.open()?;
        let may_be_older = !state.late.may_assume && !is_child_locked;
        let parents = &mut state.parents;
        for key in keys {
            if parents.keys.insert(key.clone()) {
                parents.found.push(key);
            }
        }
        parents.since = Some(parents.since.map_or(at, |since| since.min(at)));
        parents.may_be_older |= may_be_older;
        Ok(true)
    }

    async fn all_exist(&self, keys: &[Key], at: Timestamp) -> Result<bool, KvError> {
        let snapshot = Snapshot::new_at(self, at);
        Ok(read::points(&snapshot, keys).await?.iter().all(Option::is_some))
    }

    /// Locks the deferred parents at their leaders.
    ///
    /// # Errors
    /// [`KvError::Retry`] if one is gone.
    pub(crate) async fn lock_parents(&self) -> Result<(), KvError> {
        let keys: Vec<Key> = self.live.state.lock().parents.keys.iter().cloned().collect();
        if keys.is_empty() {
            return Ok(());
        }
        let reader = LockingReader::new(self, Locking::KEY_SHARE);
        let found = Box::pin(read::points(&reader, &keys)).await;
        self.note(found.and_then(|found| found.iter().all(Option::is_some).then_some(()).ok_or(CHANGED)))?;
        self.live.state.lock().parents = DeferredParents::default();
        Ok(())
    }

    /// True if [`Txn::collect_votes`] may have something to do.
    pub(super) fn may_need_votes(&self) -> bool {
        self.voting.is_on && (self.needs_validation() || !self.live.state.lock().parents.keys.is_empty())
    }

    /// Precedes the commit's messages. Afterwards no parent is deferred, and leaders must prove the whole read set.
    pub(super) async fn collect_votes(&self) -> Result<(), KvError> {
        let wait_limits = self.commit_wait_limits(&self.live.state.lock());
        let settled = wait_limits.unless_stopped(async {
            let has_voted = match self.poll().await? {
                Some(poll) => self.vote(poll).await?,
                None => false,
            };
            if has_voted { Ok(()) } else { self.lock_parents().await }
        });
        settled.await?
    }

    /// `None` if no replica has anything to vote on, or the transaction needs the leaders.
    async fn poll(&self) -> Result<Option<Poll>, KvError> {
        let core = &self.core;
        let (reads, parents, written, locked) = {
            let state = self.open()?;
            let is_small = !state.load.is_begun() && state.buffer.bytes() <= CHUNK_BYTES.get();
            if state.buffer.is_empty() || !is_small || state.bounds.min > Timestamp::ZERO {
                return Ok(None);
            }
            let reads: Vec<Span> = state.view.read_set().iter().collect();
            let parents: Vec<Span> = state.parents.keys.iter().map(Span::point).collect();
            let written: Vec<Key> = state.buffer.iter().map(|(key, _)| key.clone()).collect();
            (reads, parents, written, state.shards().cloned().collect::<Vec<Arc<Shard>>>())
        };
        // The leader of a locked GLOBAL row takes part in the commit anyway, and may vote for a later window.
        if locked.iter().any(|shard| core.own_replicas.serves(shard)) {
            return Ok(None);
        }
        let (mut ballots, mut other_reads, mut others) = (Vec::new(), SpanSet::default(), locked);
        for (shard, spans) in read::cut_by_shard(core, reads, &mut Tries::new()).await? {
            match core.find_voting_replica(&shard).await {
                Some(replica) => ballot_of(&mut ballots, &shard, replica).reads = spans,
                None => {
                    spans.into_iter().for_each(|span| other_reads.insert(span));
                    others.push(shard);
                }
            }
        }
        for (shard, points) in read::cut_by_shard(core, parents, &mut Tries::new()).await? {
            let Some(replica) = core.find_voting_replica(&shard).await else { return Ok(None) };
            ballot_of(&mut ballots, &shard, replica).parents =
                points.into_iter().map(|span| span.start).collect();
        }
        if ballots.is_empty() {
            return Ok(None);
        }
        let written = written.iter().map(Span::point).collect();
        let mut to_writers = Duration::ZERO;
        for (shard, _) in read::cut_by_shard(core, written, &mut Tries::new()).await? {
            // A write of a GLOBAL table commits above the closed timestamps. A schema change may add a foreign key, for
            // whose children other transactions do not look yet.
            let is_global = core.find_voting_replica(&shard).await.is_some() || core.closes_ahead(&shard);
            if is_global || shard.group() == ROOT_GROUP {
                return Ok(None);
            }
            others.retain(|other| other.group() != shard.group());
            to_writers = to_writers.max(round_trip_to(core, &shard));
        }
        // Shards that were only read vote before the written ones are asked.
        let to_readers = others.iter().map(|shard| round_trip_to(core, shard)).max().unwrap_or_default();
        let is_stamped = self.live.state.lock().stamper.is_some();
        let margin =
            if is_stamped { core.margins.remote.lock().length(core.latest()) } else { Duration::ZERO };
        Ok(Some(Poll {
            ballots,
            other_reads,
            way: LOCAL_WAY.max(margin) + to_readers + to_writers.half_up(),
        }))
    }

    /// Asks the replicas, and bounds the commit by their windows. Returns `false` if the leaders must be asked instead.
    async fn vote(&self, poll: Poll) -> Result<bool, KvError> {
        // The windows are short, so all waits for locks come first.
        if self.has_late_locks() {
            self.live.state.lock().late.stop_assuming();
            self.confirm_guesses().await?;
        }
        if self.live.state.lock().parents.may_be_older {
            self.lock_new_rows().await?;
        }
        let (read_at, parents_at) = {
            let state = self.open()?;
            (state.view.at(), state.parents.since.unwrap_or(Timestamp::MAX))
        };
        let mut window = Vote::ANY;
        for vote in join_all(poll.ballots.iter().map(|ballot| self.ask(ballot, read_at, parents_at))).await {
            let Some(vote) = self.note(vote)? else { return Ok(false) };
            window = window.and(vote);
        }
        if window.max_ts < self.core.now()?.latest() + poll.way {
            return Ok(false);
        }
        let mut state = self.open()?;
        // A replica applies a commit only once its timestamp has passed, so every leader's clock allows this `since`.
        if !self.core.has(Planted::CommitBelowVote) {
            state.bounds.since = state.bounds.since.max(window.prepare_ts).max(read_at.next());
        }
        if !self.core.has(Planted::CommitBeyondVote) {
            state.bounds.max = state.bounds.max.min(window.max_ts);
        }
        state.view.keep_reads(poll.other_reads);
        state.parents = DeferredParents::default();
        Ok(true)
    }

    /// Waits for the transactions that have locked the children's span of a parent. The commit itself would wound
    /// those that are younger, although they have locked the parent first.
    async fn lock_new_rows(&self) -> Result<(), KvError> {
        let mut keys: Vec<Key> = {
            let state = self.open()?;
            state.buffer.iter().filter(|(_, value)| value.is_some()).map(|(key, _)| key.clone()).collect()
        };
        keys.retain(|key| index_of(key).is_some() && !self.core.is_led_abroad(key));
        let reader = LockingReader::new(self, Locking { lock: ReadLock::NoKeyExclusive, ..Locking::PLAIN });
        self.voting.is_patient.store(true, Ordering::Relaxed);
        let locked = read::points(&reader, &keys).await;
        self.voting.is_patient.store(false, Ordering::Relaxed);
        self.note(locked).map(drop)
    }

    /// One replica's window; `None` if it declines. The ballot's reads were made at `read_at`, and its parents were
    /// found at `parents_at` or later.
    ///
    /// # Errors
    /// [`KvError::Retry`] if a read has changed or a parent is gone.
    async fn ask(
        &self,
        ballot: &Ballot,
        read_at: Timestamp,
        parents_at: Timestamp,
    ) -> Result<Option<Vote>, KvError> {
        let mut spans = SpanSet::default();
        for span in ballot.reads.iter().cloned().chain(ballot.parents.iter().map(Span::point)) {
            spans.insert(span);
        }
        // Each member of a family keeps a span, so halving may stop short of the limit.
        let mut before = usize::MAX;
        while SPANS_MAX.is_exceeded_by(spans.len()) && spans.len() < before {
            before = spans.len();
            spans.coarsen();
        }
        let request = Request::VoteClosed { spans: spans.iter().collect() };
        let call = self.core.call_patiently(ballot.replica, ballot.shard.group(), request);
        let Ok(Ok(Response::Voted(vote))) = tokio::time::timeout(FOLLOWER_TIMEOUT, call).await else {
            return Ok(None);
        };
        if vote.max_ts <= self.core.now()?.latest() {
            // This replica lags, and may lack commits that the transaction has seen.
            return Ok(None);
        }
        // The vote speaks for the time after the replica's newest commit. The time up to it is read.
        let newest = vote.prepare_ts.prev();
        if newest > read_at && !ballot.reads.is_empty() {
            let snapshot = Snapshot::new_at(self, newest);
            if !read::is_unchanged(&snapshot, ballot.reads.clone(), read_at).await? {
                return Err(CHANGED);
            }
        }
        if newest > parents_at && !self.all_exist(&ballot.parents, newest).await? {
            return Err(CHANGED);
        }
        Ok(Some(vote))
    }
}

/// The round trip to a shard's leader in another region; zero within this one.
fn round_trip_to(core: &Core, shard: &Shard) -> Duration {
    let leader = shard.leader().or_else(|| shard.voters().next()).filter(|node| core.is_abroad(*node));
    let round_trip = |node: NodeId| core.round_trip(node).unwrap_or_else(|| core.farthest_round_trip());
    leader.map(round_trip).unwrap_or_default().into()
}
