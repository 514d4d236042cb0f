//! Advisory locks in a cluster of several regions, where each message to the system shard is a trip
//! (docs/decisions/0021).
//!
//! - The node guesses a lock's row, and changes it by one conditional command. After a wrong guess it locks the row.
//! - A session does not wait for its release. The node's next change of the row takes it along, or a task sends it.
//! - A `pg_try_` call that finds the lock taken asks the holders' nodes whether they have released it.
//!
//! Invariant: a release is sent, or admitted to another node, only after each commit under the lock has a known outcome
//! or has passed its `max_ts`.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use meridian_catalog::advisory::{AdvisoryLock, LockRequest};
use meridian_keys::{AdvisoryKey, SystemKey};
use meridian_kv_api::{KvError, KvWrite, Locking, ReadBound, ReadOnlyOptions, Signal, Swap};
use meridian_types::{Key, Timestamp};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::node::{Left, NodeLocks, WITHDRAW, corrupt};
use crate::wall_clock::wait_past;

/// The holder's lease is extended for so long after the node's last request.
const KEEP_LEASE: Duration = Duration::from_secs(600);
/// A release waits so long for a request that takes it along. Also the pause between the looks of a `pg_try_` call.
const LINGER: Duration = Duration::from_millis(10);
/// Rows and finished releases are remembered for so long.
const REMEMBER: Duration = Duration::from_secs(10);
/// The greatest age of a row that the region's replica offers as a guess.
const GUESS_AGE: Duration = Duration::from_secs(2);
/// A conditional command takes effect within this time, or never.
const SWAP_WITHIN: Duration = Duration::from_secs(2);
/// A holder that does not answer within this time counts as holding.
const ASK_WITHIN: Duration = Duration::from_secs(1);

/// A lock's row at a timestamp.
#[derive(Clone)]
pub(super) struct Row {
    pub(super) at: Timestamp,
    pub(super) value: Option<Bytes>,
}

/// The row as this node has last written it, and when. The mutex makes the node's changes of the row serial.
type Written = tokio::sync::Mutex<Option<(Row, Instant)>>;

/// The node's memory of rows and releases.
#[derive(Default)]
pub(super) struct Far(Mutex<State>);

#[derive(Default)]
struct State {
    rows: BTreeMap<AdvisoryKey, Arc<Written>>,
    /// Releases that the store does not know yet.
    due: BTreeMap<AdvisoryKey, Vec<LockRequest>>,
    /// The fingerprints of recent releases, due or done.
    released: HashMap<u64, Instant>,
    last_request: Option<Instant>,
}

impl Far {
    pub(super) fn keeps_lease(&self) -> bool {
        self.0.lock().last_request.is_some_and(|at| at.elapsed() < KEEP_LEASE)
    }

    pub(super) fn forget_old(&self) {
        let is_old =
            |written: &mut Written| written.get_mut().as_ref().is_none_or(|(_, at)| at.elapsed() > REMEMBER);
        let mut state = self.0.lock();
        state.rows.retain(|_, written| !Arc::get_mut(written).is_some_and(is_old));
        state.released.retain(|_, at| at.elapsed() < REMEMBER);
    }

    fn note_released(&self, left: &[Left]) {
        let mut state = self.0.lock();
        for (key, request) in left {
            state.released.insert(request.fingerprint(), Instant::now());
            let due = state.due.entry(*key).or_default();
            if !due.contains(request) {
                due.push(*request);
            }
        }
    }

    fn note_sent(&self, key: AdvisoryKey, sent: &[LockRequest]) {
        let mut state = self.0.lock();
        let mut due = state.due.remove(&key).unwrap_or_default();
        due.retain(|request| !sent.contains(request));
        if !due.is_empty() {
            state.due.insert(key, due);
        }
    }
}

impl NodeLocks {
    /// True if a session of this node has lately released the request with this fingerprint.
    pub(crate) fn has_released(&self, fingerprint: u64) -> bool {
        self.far.0.lock().released.contains_key(&fingerprint)
    }

    /// Sends the releases that are due. Failures are left to the tasks that would have sent them.
    pub(crate) async fn await_releases(&self) {
        let keys: Vec<AdvisoryKey> = self.far.0.lock().due.keys().copied().collect();
        join_all(keys.into_iter().map(|key| self.send_releases(key))).await;
    }

    /// Releases requests in the background, once `doubt` has passed.
    pub(super) fn release_later(self: &Arc<Self>, left: Vec<Left>, doubt: Timestamp) {
        let is_settled = doubt == Timestamp::ZERO || self.kv.now().is_ok_and(|now| now.earliest() > doubt);
        if is_settled {
            self.far.note_released(&left);
        } else {
            // Without the holder's lease, the locks would be free at once.
            self.far.0.lock().last_request = Some(Instant::now());
        }
        let locks = self.clone();
        tokio::spawn(async move {
            if !is_settled {
                while wait_past(&*locks.kv, doubt).await.is_err() {
                    tokio::time::sleep(WITHDRAW).await;
                }
                locks.far.note_released(&left);
            }
            tokio::time::sleep(LINGER).await;
            let sent = join_all(left.iter().map(|(key, _)| locks.send_releases(*key))).await;
            for (left, is_sent) in left.into_iter().zip(sent) {
                if !is_sent {
                    locks.leave(left);
                }
            }
        });
    }

    async fn send_releases(&self, key: AdvisoryKey) -> bool {
        let sending = self.change_far(key, None, Timestamp::MAX);
        matches!(tokio::time::timeout(WITHDRAW, sending).await, Ok(Ok(_)))
    }

    /// See [`NodeLocks::request`].
    pub(super) async fn request_far(
        &self,
        key: AdvisoryKey,
        request: LockRequest,
        waits: bool,
        until: Timestamp,
    ) -> Result<bool, KvError> {
        self.far.0.lock().last_request = Some(Instant::now());
        loop {
            let blockers = self.change_far(key, Some((request, waits)), until).await?;
            if blockers.is_empty() || waits {
                return Ok(blockers.is_empty());
            }
            // The caller may have been told of the holder's COMMIT already.
            let answers = join_all(blockers.iter().map(|blocker| self.is_released(blocker))).await;
            if answers.contains(&false) {
                return Ok(false);
            }
            tokio::time::sleep(LINGER).await;
        }
    }

    async fn is_released(&self, request: &LockRequest) -> bool {
        let (node, fingerprint) = (request.owner.holder.node, request.fingerprint());
        if node == self.node {
            return self.has_released(fingerprint);
        }
        let asking = self.cluster.signal_session(node, fingerprint, Signal::HasReleased);
        matches!(tokio::time::timeout(ASK_WITHIN, asking).await, Ok(Ok(true)))
    }

    /// Withdraws the releases that are due, and adds the `wanted` request, which stays ungranted only if it waits.
    /// Returns the requests in its way.
    async fn change_far(
        &self,
        key: AdvisoryKey,
        wanted: Option<(LockRequest, bool)>,
        until: Timestamp,
    ) -> Result<Vec<LockRequest>, KvError> {
        let written = self.far.0.lock().rows.entry(key).or_default().clone();
        let mut written = written.lock().await;
        let due = self.far.0.lock().due.get(&key).cloned().unwrap_or_default();
        if due.is_empty() && wanted.is_none() {
            return Ok(Vec::new());
        }
        let change = |lock: &mut AdvisoryLock| {
            due.iter().for_each(|request| lock.withdraw(request));
            let Some((request, waits)) = wanted else { return Vec::new() };
            let is_granted = lock.request(request);
            let blockers = lock.blockers(&request);
            assert_eq!(is_granted, blockers.is_empty(), "a request waits exactly if others are in its way");
            if !is_granted && !waits {
                lock.withdraw(&request);
            }
            blockers
        };
        let stored = SystemKey::AdvisoryLock(key).encode();
        let guess = self.guess(&stored, written.take().map(|(row, _)| row)).await;
        let (blockers, row) = match self.change_at_once(&stored, guess, until, &change).await? {
            Some(row) => (Vec::new(), Some(row)),
            None => self.change(&stored, Some(until), change).await?,
        };
        *written = row.map(|row| (row, Instant::now()));
        if !due.is_empty() {
            self.far.note_sent(key, &due);
            self.given_up.notify_waiters();
        }
        Ok(blockers)
    }

    /// The newer one of the row that this node has written and the row that the region's replica has.
    async fn guess(&self, key: &Key, written: Option<Row>) -> Option<Row> {
        let nearby = async {
            let oldest = self.kv.now().ok()?.earliest().saturating_sub(GUESS_AGE.into());
            let options = ReadOnlyOptions { bound: ReadBound::AtLeast(oldest), single_operation: true };
            let txn = self.kv.begin_read_only(options);
            let value = txn.get(key.clone(), Locking::PLAIN).await.ok()?;
            Some(Row { at: txn.read_timestamp()?, value })
        };
        let is_nearby = self.kv.geography().is_stored_nearby(key);
        let nearby = if is_nearby { tokio::time::timeout(LINGER, nearby).await.ok().flatten() } else { None };
        written.into_iter().chain(nearby).max_by_key(|row| row.at)
    }

    /// Makes a change by one command, if no request is in its way. `None` if the row must be locked for it.
    async fn change_at_once(
        &self,
        key: &Key,
        guess: Option<Row>,
        until: Timestamp,
        change: &(impl Fn(&mut AdvisoryLock) -> Vec<LockRequest> + Sync),
    ) -> Result<Option<Row>, KvError> {
        let mut seen = guess.and_then(|row| Some((row.at, row.value?)));
        let mut lock = AdvisoryLock::decode(seen.as_ref().map(|(_, row)| &row[..])).map_err(corrupt)?;
        if !change(&mut lock).is_empty() {
            // The guess may be stale, and the holders gone.
            (seen, lock) = (None, AdvisoryLock::default());
            change(&mut lock);
        }
        let value = lock.encode();
        if value.as_ref() == seen.as_ref().map(|(_, row)| row) {
            return Ok(None);
        }
        let until = until.min(self.kv.now()?.latest() + SWAP_WITHIN.into());
        let write = KvWrite { key: key.clone(), value: value.clone() };
        match self.kv.swap(Swap { write, seen, until }).await {
            Ok(at) => Ok(Some(Row { at, value })),
            Err(KvError::Retry { .. }) => Ok(None),
            // The command must not take effect after later changes of the row.
            Err(KvError::Ambiguous) => wait_past(&*self.kv, until).await.map(|()| None),
            Err(error) => Err(error),
        }
    }
}
