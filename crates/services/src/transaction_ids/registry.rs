//! The ids that a node has given, and the timestamps at which their transactions have ended.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use meridian_catalog::{CatalogCache, DatabaseId};
use meridian_datum::Result;
use meridian_kv_api::{COMMIT_DOUBT, Cluster, Kv};
use meridian_types::{Duration, Timestamp};
use parking_lot::Mutex;

use super::dense::{self, Era};
use crate::planted::{self, Bug};
use crate::settings::staleness::POSTGRES_EPOCH_MICROS;

/// The low bits of an id, which hold the number of its node. The others are microseconds of the PostgreSQL epoch.
const NODE_BITS: u32 = 11;

/// The ended transactions that a node remembers, in about 6 MB.
const ENDED_MAX: usize = 100_000;

fn micros(at: Timestamp) -> i64 {
    ((at.as_nanos() / 1_000) as i64 - POSTGRES_EPOCH_MICROS).max(0)
}

fn time_of(id: i64) -> Timestamp {
    Timestamp::from_nanos(((id >> NODE_BITS) + POSTGRES_EPOCH_MICROS) as u64 * 1_000)
}

/// The greatest id whose time is not above `at`. Its lower half is never 0, which no snapshot's `xmax` may be.
pub(super) fn last_id_at(at: Timestamp) -> i64 {
    ((micros(at) + 1) << NODE_BITS) - 1
}

/// A node's source of ids. They follow the clock, so they ascend across restarts and nodes. In a database with dense
/// ids, SQL sees a number from the database's counter instead, and the clock's id only names the entry here.
///
/// Invariant: an id that SQL has seen is open, or has an end at or above its commit's timestamp.
pub struct TransactionIds {
    kv: Arc<dyn Kv>,
    cluster: Arc<dyn Cluster>,
    catalog: Arc<CatalogCache>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The time of the last id, or of the latest snapshot if that is greater.
    last: i64,
    open: BTreeMap<i64, Open>,
    /// Open ids whose transactions ended while the clock had no bound.
    undated: Vec<i64>,
    /// Databases and dense ids, by end and id.
    ended: BTreeMap<(Timestamp, i64), (Arc<str>, Option<i64>)>,
    /// The ids that wait for a dense number, each with its era and a time below the draw's commit.
    drawing: BTreeMap<i64, (Era, Timestamp)>,
    /// For each database, the lock of the session that draws for all waiting ones.
    turns: BTreeMap<DatabaseId, Arc<tokio::sync::Mutex<()>>>,
    /// The greatest end that has left `ended`.
    forgotten: Timestamp,
    /// The node is stopping, and snapshots may pass over it.
    is_closed: bool,
}

struct Open {
    database: Arc<str>,
    /// `false` while only the audit log has the id.
    is_shown: bool,
    dense: Option<(Era, i64)>,
    commit: Commit,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Commit {
    /// No commit is under way. One that has taken effect lies in the past.
    Settled,
    InDoubt,
    At(Timestamp),
}

impl State {
    /// Returns the time that must pass before all nodes' snapshots call the transaction finished, if it is near.
    fn end(&mut self, id: i64, latest: Timestamp) -> Option<Timestamp> {
        let open = self.open.remove(&id).filter(|open| open.is_shown)?;
        let end = match open.commit {
            Commit::At(at) => at,
            Commit::InDoubt if !planted::has(Bug::UnknownOutcomeEndsId) => latest + COMMIT_DOUBT,
            Commit::InDoubt | Commit::Settled => latest,
        };
        if !planted::has(Bug::EndedIdIsForgotten) {
            self.ended.insert((end, id), (open.database, open.dense.map(|(_, number)| number)));
        }
        if self.ended.len() > ENDED_MAX
            && let Some(((oldest, _), _)) = self.ended.pop_first()
        {
            self.forgotten = self.forgotten.max(oldest);
        }
        match open.commit {
            // Commit wait has covered both times.
            Commit::At(at) if at >= time_of(id) => None,
            Commit::InDoubt => None,
            Commit::At(_) | Commit::Settled => Some(end.max(time_of(id))),
        }
    }
}

impl TransactionIds {
    pub(crate) fn new(kv: Arc<dyn Kv>, cluster: Arc<dyn Cluster>, catalog: Arc<CatalogCache>) -> Arc<Self> {
        Arc::new(TransactionIds { kv, cluster, catalog, state: Mutex::default() })
    }

    /// The era of a database's dense ids, by the node's latest catalog.
    fn era(&self, database: &str) -> Option<Era> {
        let catalog = self.catalog.latest();
        let database = catalog.database(database)?;
        Some(Era { database: database.id, number: database.dense_era()? })
    }

    /// `true` if the database has `transaction_ids = dense`.
    pub fn are_dense(&self, database: &str) -> bool {
        self.era(database).is_some()
    }

    /// A dense id for a transaction without a session; `None` if the database's ids follow the clock.
    pub(crate) async fn open_dense(
        self: &Arc<Self>,
        database: DatabaseId,
    ) -> Result<Option<Arc<TransactionId>>> {
        let catalog = self.catalog.latest();
        let Some(database) = catalog.database_by_id(database).filter(|d| d.dense_era().is_some()) else {
            return Ok(None);
        };
        let id = self.open(&database.name.as_str().into(), 0);
        Ok(id.draw().await?.map(|_| id))
    }

    /// `true` if a draw that may commit by `at` has not told its numbers yet.
    pub(super) fn is_drawing(&self, database: &str, at: Timestamp) -> bool {
        let state = self.state.lock();
        let is_here = |id| state.open.get(id).is_some_and(|open: &Open| *open.database == *database);
        state.drawing.iter().any(|(id, (_, since))| *since <= at && is_here(id))
    }

    /// Draws the numbers of all ids that wait in an era, with one commit.
    async fn draw_waiting(&self, era: Era) -> Result<()> {
        let mut waiting = self.state.lock().drawing.clone();
        waiting.retain(|_, (own, _)| *own == era);
        let mut number = era.draw(&*self.kv, &self.catalog, waiting.len()).await?;
        let mut state = self.state.lock();
        for (id, wait) in waiting {
            number = dense::after(number);
            // The number of a cancelled wait becomes a gap, because snapshots no longer wait for it.
            if state.drawing.get(&id) == Some(&wait)
                && state.drawing.remove(&id).is_some()
                && let Some(open) = state.open.get_mut(&id)
            {
                (open.dense, open.is_shown) = (Some((era, number)), true);
            }
        }
        Ok(())
    }

    /// A new id. `began` is the transaction's start, which stands in for a clock without a bound.
    pub(crate) fn open(self: &Arc<Self>, database: &Arc<str>, began: i64) -> Arc<TransactionId> {
        let mut state = self.state.lock();
        state.last = state.last.max(self.kv.now().map_or(began, |now| micros(now.latest()))) + 1;
        let time = if planted::has(Bug::IdHasTimeOfBegin) { began } else { state.last };
        let number = (time << NODE_BITS) | i64::from(self.cluster.local_node().get() % (1 << NODE_BITS));
        state.open.insert(
            number,
            Open { database: database.clone(), is_shown: false, dense: None, commit: Commit::Settled },
        );
        Arc::new(TransactionId { number, database: database.clone(), ids: self.clone() })
    }

    /// The ids of a database that had not ended by `at`, and the least timestamp for which such a list is complete.
    /// The commits of an autonomous database outlast the node's own lease.
    pub(super) fn open_at(
        &self,
        database: &str,
        at: Timestamp,
        is_autonomous: bool,
    ) -> (Vec<i64>, Timestamp) {
        let mut state = self.state.lock();
        state.last = state.last.max(micros(at));
        if let Ok(now) = self.kv.now() {
            for id in std::mem::take(&mut state.undated) {
                state.end(id, now.latest());
            }
        }
        let presence = self.cluster.presence();
        let open =
            state.open.iter().map(|(id, open)| (*id, &open.database, open.dense.map(|(_, number)| number)));
        let later = state.ended.range((Bound::Excluded((at, i64::MAX)), Bound::Unbounded));
        let may_commit = |id| time_of(id) > presence.lapsed_until || planted::has(Bug::LapsedIdIsListed);
        let ids = open
            .chain(later.map(|((_, id), (database, dense))| (*id, database, *dense)))
            .filter(|(id, of, _)| ***of == *database && may_commit(*id))
            .filter_map(|(id, _, dense)| dense.or((id < last_id_at(at)).then_some(id)));
        let since = if planted::has(Bug::RestartedNodeAnswers) { Timestamp::ZERO } else { presence.since };
        let doubt = if is_autonomous { COMMIT_DOUBT } else { Duration::ZERO };
        let since = since.max(presence.lapsed_until).as_nanos().saturating_add(doubt.as_nanos());
        (ids.collect(), Timestamp::from_nanos(since).max(state.forgotten))
    }

    /// Lets no further transaction with an id commit. Returns `true` if all earlier ones have ended by now.
    pub fn close(&self) -> bool {
        let mut state = self.state.lock();
        state.is_closed = true;
        let last = state.ended.last_key_value().map_or(Timestamp::ZERO, |((end, _), _)| *end);
        state.open.is_empty() && self.kv.now().is_ok_and(|now| last <= now.latest())
    }
}

/// The id of one transaction, through all of its attempts. It ends at the latest when it is dropped.
pub struct TransactionId {
    number: i64,
    database: Arc<str>,
    ids: Arc<TransactionIds>,
}

/// A wait for a dense number, which may be cancelled.
struct Wait<'a>(&'a TransactionId);

impl Drop for Wait<'_> {
    fn drop(&mut self) {
        self.0.ids.state.lock().drawing.remove(&self.0.number);
    }
}

impl std::fmt::Debug for TransactionId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}", self.number)
    }
}

impl TransactionId {
    /// The number by the clock, which the audit log uses.
    pub fn number(&self) -> i64 {
        self.number
    }

    /// The number that SQL sees.
    pub fn shown_number(&self) -> i64 {
        let state = self.ids.state.lock();
        state.open.get(&self.number).and_then(|open| open.dense).map_or(self.number, |(_, number)| number)
    }

    /// Gets a dense number if the database has such, unless SQL has seen another one. Returns the number that it sees.
    pub(crate) async fn draw(&self) -> Result<Option<i64>> {
        let ids = &*self.ids;
        if let Some(era) = ids.era(&self.database).filter(|_| !self.is_shown()) {
            let since = ids.kv.now().map_or(Timestamp::ZERO, |now| now.earliest());
            let turn = {
                let mut state = ids.state.lock();
                state.drawing.insert(self.number, (era, since));
                state.turns.entry(era.database).or_default().clone()
            };
            let _wait = Wait(self);
            let _turn = turn.lock().await;
            if !self.is_shown() {
                ids.draw_waiting(era).await?;
            }
        }
        Ok(self.is_shown().then(|| self.shown_number()))
    }

    /// Snapshots below this timestamp count the transaction as not yet begun.
    pub fn time(&self) -> Timestamp {
        time_of(self.number)
    }

    fn change(&self, change: impl FnOnce(&mut Open)) {
        if let Some(open) = self.ids.state.lock().open.get_mut(&self.number) {
            change(open);
        }
    }

    /// Gives the number to SQL, which may store it.
    pub(crate) fn show(&self) -> i64 {
        self.change(|open| open.is_shown = true);
        self.shown_number()
    }

    /// `true` if the transaction is open, and SQL has seen its id.
    pub fn is_shown(&self) -> bool {
        self.ids.state.lock().open.get(&self.number).is_some_and(|open| open.is_shown)
    }

    /// `true` if a snapshot may have passed over this node since the id was given, or if the database has switched its
    /// kind of ids. The transaction must not commit.
    pub fn has_lapsed(&self) -> bool {
        let (is_closed, era) = {
            let state = self.ids.state.lock();
            (state.is_closed, state.open.get(&self.number).and_then(|open| open.dense).map(|(era, _)| era))
        };
        (is_closed
            || self.time() <= self.ids.cluster.presence().lapsed_until
            || era != self.ids.era(&self.database))
            && !planted::has(Bug::LapsedIdCommits)
    }

    /// Precedes a commit, whose outcome counts as unknown until [`Self::settle`].
    pub fn begin_commit(&self) {
        self.change(|open| open.commit = Commit::InDoubt);
    }

    /// Follows a commit whose outcome is known.
    pub fn settle(&self, committed: Option<Timestamp>) {
        self.change(|open| open.commit = committed.map_or(Commit::Settled, Commit::At));
    }

    /// Ends the transaction. After the returned time every node calls it finished, and gives greater ids.
    pub fn end(&self) -> std::time::Duration {
        let mut state = self.ids.state.lock();
        let Ok(now) = self.ids.kv.now() else {
            match state.open.get(&self.number) {
                Some(open) if open.is_shown => state.undated.push(self.number),
                _ => drop(state.open.remove(&self.number)),
            }
            return std::time::Duration::ZERO;
        };
        let until = state.end(self.number, now.latest()).unwrap_or_default();
        until.clamp(now.earliest(), now.latest()).since(now.earliest()).into()
    }
}

impl Drop for TransactionId {
    fn drop(&mut self) {
        self.end();
    }
}
