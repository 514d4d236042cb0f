//! Finds a timestamp that the reader accepts, and at which a cached result holds.

use std::sync::Arc;

use meridian_datum::Result;
use meridian_exec::{Statement, sql_error};
use meridian_kv_api::{KvTxn, ReadBound, ReadOnlyOptions};
use meridian_types::{Duration, Timestamp};

use super::store::Entry;

/// No hit is older, however wide the bound. Clients that allow an hour do so for partitions, and expect fresher rows.
pub const AGE_MAX: Duration = Duration::from_secs(10);

/// The same under `min_read_timestamp`, which names no age.
pub const AGE_UNNAMED: Duration = Duration::from_millis(250);

/// The demand of a statement that is free to choose its timestamp.
#[derive(Clone, Copy, Debug)]
pub struct Freshness {
    /// Any timestamp from this one on will do.
    pub least: Timestamp,
    /// The age that the session accepts; zero for strong reads.
    pub age: Duration,
    pub arrival: Timestamp,
}

pub enum Look {
    /// The result holds at the timestamp of this snapshot.
    Holds(Arc<dyn KvTxn>),
    Changed,
    /// The result is of a later timestamp than the statement can take.
    Later,
}

/// Asks the store even where no shard must be asked, because a hit needs the clock and the site's gate like any read.
pub async fn look(entry: &Entry, statement: &Statement, freshness: Option<Freshness>) -> Result<Look> {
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
