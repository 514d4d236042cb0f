//! Finds a timestamp that the reader accepts, and at which a cached result holds.

use std::sync::Arc;

use meridian_datum::Result;
use meridian_exec::{Statement, sql_error};
use meridian_kv_api::{KvTxn, ReadBound, ReadOnlyOptions};
use meridian_types::{Duration, Timestamp};

use super::planted::Bug;
use super::store::Entry;
use crate::session::Session;

/// No hit is older, however wide the bound. Clients that allow an hour do so for partitions, and expect fresher rows.
const AGE_MAX: Duration = Duration::from_secs(10);

/// The same under `min_read_timestamp`, which names no age.
const AGE_UNNAMED: Duration = Duration::from_millis(250);

/// The demand of a statement that is free to choose its timestamp.
#[derive(Clone, Copy, Debug)]
pub(super) struct Freshness {
    /// Any timestamp from this one on will do.
    least: Timestamp,
    /// The age that the session accepts; zero for strong reads.
    pub(super) age: Duration,
    pub(super) arrival: Timestamp,
}

pub(super) enum Look {
    /// The result holds at the timestamp of this snapshot.
    Holds(Arc<dyn KvTxn>),
    Changed,
    /// The result is of a later timestamp than the statement can take.
    Later,
}

impl Session {
    /// `true` if the statement has its snapshot to itself, and no frontier dictates it.
    pub(super) fn may_move_snapshot(&self) -> bool {
        self.transaction.as_ref().is_some_and(|t| t.kv_is_spent && t.frontier().is_none())
    }

    /// `None` if the statement must read at its transaction's timestamp.
    pub(super) fn freshness(&self) -> Result<Option<Freshness>> {
        let Some(t) = self.transaction.as_ref().filter(|_| self.may_move_snapshot()) else { return Ok(None) };
        let now = self.shared.kv.now().map_err(sql_error)?;
        let mut freshness = Freshness { least: now.latest(), age: Duration::ZERO, arrival: now.earliest() };
        if self.reads_stale() {
            let staleness = self.settings.lock().effective().staleness;
            let floors = if self.shared.results.has(Bug::HitIgnoresReceipt) {
                Default::default()
            } else {
                self.floors()?
            };
            if let ReadBound::AtLeast(least) = t.stale_bound(staleness, floors, now) {
                freshness.age = staleness.age().unwrap_or(AGE_UNNAMED).min(AGE_MAX);
                freshness.least = least.max(now.earliest().saturating_sub(freshness.age));
            }
        }
        Ok(Some(freshness))
    }
}

/// Asks the store even where no shard must be asked, because a hit needs the clock and the site's gate like any read.
pub(super) async fn look(entry: &Entry, statement: &Statement, freshness: Option<Freshness>) -> Result<Look> {
    if !std::ptr::eq(entry.catalog.as_ptr(), Arc::as_ptr(&statement.catalog)) {
        return Ok(Look::Changed);
    }
    let read = [entry.read()];
    let snapshot: Arc<dyn KvTxn> = if freshness.is_some_and(|freshness| read[0].since >= freshness.least) {
        let options = ReadOnlyOptions { bound: ReadBound::At(read[0].since), single_operation: false };
        statement.kv.begin_read_only(options).into()
    } else {
        statement.txn.clone()
    };
    let holds = statement.cancel.guard(snapshot.are_unchanged(&read)).await?.map_err(sql_error)? == [true];
    Ok(match snapshot.read_timestamp() {
        _ if !holds || entry.epoch != statement.kv.site_epoch() => Look::Changed,
        Some(at) if at >= entry.from => {
            entry.extend(at);
            Look::Holds(snapshot)
        }
        _ => Look::Later,
    })
}
