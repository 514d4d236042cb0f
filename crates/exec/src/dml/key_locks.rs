//! The locks that a write takes on keys besides its rows', and its conflicts with versions newer than its snapshot.

use meridian_datum::{Datum, Result};
use meridian_kv_api::{Locking, ReadLock, Reads};
use meridian_types::{Key, Span};

use super::{TableRow, WRITE_ROWS};
use crate::context::Statement;
use crate::table::{IndexWriter, TableWriter};

/// The unique keys that a changed row gives up, and with them its primary key. Others may hold key-share locks there.
pub(crate) fn given_up(
    writer: &TableWriter,
    old: &[Datum],
    new: &[Datum],
    changed: &[usize],
) -> Result<Vec<Key>> {
    let mut keys = Vec::new();
    for index in writer.unique_indexes().filter(|index| index.is_constrained_by(changed)) {
        // A row that only leaves a partial index keeps its keys.
        if is_rekeyed(index, old, new) {
            keys.extend(index.existing_constrained_key(old).filter(|_| !index.is_table_primary()));
            keys.push(writer.primary.key(old)?);
        }
    }
    Ok(keys)
}

fn is_rekeyed(index: &IndexWriter, old: &[Datum], new: &[Datum]) -> bool {
    index.own_columns().chain(index.region_ordinal()).any(|at| old.get(at) != new.get(at))
}

/// Strengthens the locks of an UPDATE on keys that are [given up](given_up).
pub(crate) async fn lock_rekeyed(stmt: &Statement, writer: &TableWriter, keys: Vec<Key>) -> Result<()> {
    // A lone UPDATE of a regional table assumes that the keys of `Locking::EXCLUSIVE` are free, and these are not.
    let locking = if writer.primary.is_regional() { Locking::ROW } else { Locking::EXCLUSIVE };
    lock(stmt, &keys, locking).await
}

/// Locks the entries of unique and exclusion constraints that rows vacate, besides those that are [given up](given_up).
/// A writer that wants such a value then waits for this transaction. An `update` has the new rows, and the ordinals
/// that may differ. Other constraints are left alone, because the large values that they read are not loaded.
///
/// At SERIALIZABLE that writer fails at once, as if it had come first, which spares this one a round trip.
pub(crate) async fn lock_vacated(
    stmt: &Statement,
    writer: &TableWriter,
    old: &[TableRow],
    update: Option<(&[TableRow], &[usize])>,
) -> Result<()> {
    let changed = update.map(|(_, changed)| changed);
    let unique = || {
        let secondary = writer.unique_indexes().filter(|index| !index.is_table_primary());
        secondary.filter(move |index| changed.is_none_or(|changed| index.is_constrained_by(changed)))
    };
    let exclusions = || {
        let all = writer.exclusions.iter();
        all.filter(move |exclusion| changed.is_none_or(|changed| exclusion.is_constrained_by(changed)))
    };
    if (unique().next().is_none() && exclusions().next().is_none())
        || !matches!(stmt.txn.reads(), Reads::Statement | Reads::Snapshot)
    {
        return Ok(());
    }
    let mut keys = Vec::new();
    for (at, old) in old.iter().enumerate() {
        let new = update.map(|(new, _)| &new[at]);
        for index in unique() {
            if new.is_none_or(|new| !is_rekeyed(index, old, new)) {
                let kept = new.and_then(|new| index.existing_constrained_key(new));
                keys.extend(index.existing_constrained_key(old).filter(|key| kept.as_ref() != Some(key)));
            }
        }
        for exclusion in exclusions() {
            let index = exclusion.index();
            let kept = new.map(|new| index.existing_keys(new)).transpose()?.unwrap_or_default();
            // No rival sees the transaction's own entry, but one may have locked the place of a deferred one.
            let is_own = |key: &Key| {
                exclusion.is_deferred(stmt)
                    && stmt
                        .txn
                        .buffered(&Span::point(key))
                        .is_some_and(|all| all.iter().any(|own| own.value.is_some()))
            };
            keys.extend(
                index.existing_keys(old)?.into_iter().filter(|key| !kept.contains(key) && !is_own(key)),
            );
        }
    }
    Box::pin(lock(stmt, &keys, Locking::ROW)).await
}

/// Fails at REPEATABLE READ if another transaction has written one of the rows since the snapshot. Call it for rows that
/// a constraint has locked exclusively, and that are about to be written. A deleted row counts too, because the
/// snapshot's index entries would lead to the row that takes its key.
pub(crate) async fn refuse_newer(stmt: &Statement, keys: impl FnOnce() -> Result<Vec<Key>>) -> Result<()> {
    if stmt.txn.read_timestamp().is_none_or(|at| stmt.txn.newest_under(ReadLock::Exclusive) <= at) {
        return Ok(());
    }
    // Some locked key is newer. Only the leaders can tell whether it is one of these.
    let keys = keys()?;
    Box::pin(lock(stmt, &keys, Locking::ROW)).await
}

async fn lock(stmt: &Statement, keys: &[Key], locking: Locking) -> Result<()> {
    for chunk in keys.chunks(WRITE_ROWS.piece_of(keys.len())) {
        stmt.wait(stmt.txn.multi_get(chunk.to_vec(), locking)).await?;
    }
    Ok(())
}
