//! Locks that keep new children away from the rows of a GLOBAL table (docs/decisions/0132).
//!
//! A child finds such a parent at a near replica, which sees no locks. So FOR UPDATE and LOCK TABLE lock the
//! spans where the children's entries lie, as DELETE does.

use meridian_catalog::{TableDesc, TableRef};
use meridian_datum::{Datum, Result, SqlState};
use meridian_kv_api::{LockWait, Locking};

use super::link::{Link, Side};
use super::pick;
use crate::context::Statement;
use crate::dml::{SpanPages, TableRow};
use crate::locking::lock_span;
use crate::table::Prefix;

/// Locks the places of these rows' children. Returns for each row `false` if SKIP LOCKED has left it out.
pub(super) async fn lock_children(
    stmt: &Statement,
    table: &TableRef,
    rows: &[TableRow],
    wait: LockWait,
) -> Result<Vec<bool>> {
    let mut have = vec![true; rows.len()];
    if stmt.kv.geography().skips_locks_of_children() {
        return Ok(have);
    }
    for (child, key) in stmt.catalog.keys_checked_by_vote(table) {
        let link = Link::to_rows_of(&stmt.catalog, child, key, table)?;
        let values: Vec<Vec<Datum>> = rows.iter().map(|row| pick(row, link.to())).collect();
        // Without an index, a writer of any child would make all parents look locked.
        let wait = if wait == LockWait::SkipLocked && link.lacks_index() { LockWait::Wait } else { wait };
        if wait != LockWait::SkipLocked {
            lock_places(stmt, &link, &values, wait).await?;
            continue;
        }
        // A scan that skips would leave gaps unlocked.
        for (values, has) in values.chunks(1).zip(&mut have) {
            match lock_places(stmt, &link, values, LockWait::NoWait).await {
                Err(error) if error.state == SqlState::LOCK_NOT_AVAILABLE => *has = false,
                locked => locked?,
            }
        }
    }
    Ok(have)
}

async fn lock_places(stmt: &Statement, link: &Link, parents: &[Vec<Datum>], wait: LockWait) -> Result<()> {
    let (finder, mut spans) = (link.finder(stmt)?, Vec::new());
    for (at, key) in parents.iter().enumerate().filter(|(_, key)| !key.iter().any(Datum::is_null)) {
        spans.extend(finder.spans_of(stmt, Side::Parent, key)?.into_iter().map(|span| (at, span)));
    }
    // Without an index, all parents have the same span.
    spans.dedup_by(|a, b| a.1 == b.1);
    let mut scans = SpanPages::new(spans, usize::MAX, Locking { wait, ..Locking::SHARED });
    while scans.next(stmt).await?.is_some() {}
    Ok(())
}

/// Locks the places of the children of all rows that the table has or may get.
pub(crate) async fn lock_all_children(stmt: &Statement, table: &TableDesc, wait: LockWait) -> Result<()> {
    for (child, key) in stmt.catalog.keys_checked_by_vote(table) {
        let index = child.finder(key).unwrap_or(&child.primary);
        let entries = Prefix::of(&stmt.catalog, child, index)?.span();
        stmt.wait(lock_span(&*stmt.txn, entries, Locking { wait, ..Locking::SHARED })).await?;
    }
    Ok(())
}
