//! Keeps a transaction's locks and running statements valid across schema changes (docs/decisions/0118).
//!
//! Row locks follow their rows through a rewrite. For what cannot follow, the transaction *relies on* the table: drops,
//! changes of type and rewrites then wait for its end, as they do in PostgreSQL.

use meridian_catalog::{CatalogError, CatalogStore, Claims, Object, ObjectId, TableId, TableRef};
use meridian_datum::Result;
use meridian_exec::{Statement, outdated_plan, sql_error};
use meridian_kv_api::{KvError, LockWait, ReadBound, ReadOnlyOptions, Reads};

use super::own_statement;
use crate::portal::Portal;
use crate::session::Session;
use crate::txn::carry::Reading;

/// `true` if the last statement has locked rows without writing them.
pub(crate) fn has_new_locks(session: &Session) -> bool {
    session.transaction.as_ref().is_some_and(|t| {
        t.carry.is_on && t.deferred.footprint(|footprint| footprint.held().len()) > t.carry.secured
    })
}

/// Locks those rows in the successors of their tables too, so that they stay locked when a successor becomes the table.
pub(crate) async fn secure_locks(session: &mut Session) -> Result<()> {
    let Some(t) = &mut session.transaction else { return Ok(()) };
    let (held, tables, is_listed) = t.deferred.footprint(|footprint| {
        (footprint.held().len(), footprint.locked().to_vec(), !footprint.has_unlisted_locks)
    });
    let first = std::mem::replace(&mut t.carry.secured, held);
    if !is_listed {
        return hold_off_changes(session, &tables, LockWait::NoWait).await.map(drop);
    }
    let Some(catalog) = t.lease.as_ref().map(|lease| lease.committed()) else { return Ok(()) };
    let is_moving =
        |id: &ObjectId| catalog.table(TableId(id.0)).is_some_and(|table| table.successor.is_some());
    if !tables.iter().any(is_moving) {
        return Ok(());
    }
    // Another statement would move the snapshot of an open cursor.
    if session.portals.any(Portal::has_pending_reads) {
        session.transaction.iter_mut().for_each(|t| t.carry.secured = first);
        return Ok(());
    }
    own_statement(session)?.lock_held_successors(&tables, first).await
}

/// Makes drops, changes of type and rewrites of the tables among `objects` wait for the transaction. Returns `true` if
/// it has taken a claim for that. With [`LockWait::NoWait`] it takes none if such a change is committing or waiting.
pub(crate) async fn hold_off_changes(
    session: &mut Session,
    objects: &[ObjectId],
    wait: LockWait,
) -> Result<bool> {
    // The claims lie in one region, whose loss must not stop the others.
    if session.shared.kv.geography().spans_regions() {
        return Ok(false);
    }
    // A fixed snapshot is never late, and outlives no rewrite.
    let is_concerned =
        |t: &&mut crate::txn::Txn| t.carry.is_on && !t.kv_read_only && t.reads == Reads::Statement;
    let Some(t) = session.transaction.as_mut().filter(is_concerned) else { return Ok(false) };
    let (Some(lease), Some(kv)) = (&t.lease, t.kv.clone()) else { return Ok(false) };
    let mut tables: Vec<TableId> = objects.iter().map(|id| TableId(id.0)).collect();
    tables.retain(|id| lease.committed().table(*id).is_some() && !t.carry.relied_on.contains(id));
    if tables.is_empty() {
        return Ok(false);
    }
    kv.leave_locks(false);
    match session.cancel.guard(Claims::relying_on(&tables).lock_at_once(&*kv, wait)).await? {
        Err(CatalogError::Kv(KvError::LockNotAvailable)) => return Ok(false),
        locked => locked.map_err(|error| error.into_sql(sql_error))?,
    }
    t.carry.relied_on.extend(tables);
    Ok(true)
}

/// Ends a LOCK TABLE, whose locks cannot follow the rows to another storage.
///
/// # Errors
/// A conflict if the rows have moved already. The client has done nothing under the lock yet, so a retry is harmless.
pub(crate) async fn secure_table_locks(
    session: &mut Session,
    tables: &[TableRef],
    wait: LockWait,
) -> Result<()> {
    let objects: Vec<ObjectId> = tables.iter().map(|table| table.id.into()).collect();
    if !hold_off_changes(session, &objects, wait).await? {
        return Ok(());
    }
    let Some(lease) = session.transaction.as_ref().and_then(|t| t.lease.as_ref()) else { return Ok(()) };
    let (known, shared) = (lease.committed().clone(), &session.shared);
    let txn = shared.kv.begin_read_only(ReadOnlyOptions { bound: ReadBound::Strong, single_operation: true });
    let stored = async { shared.catalog.newest(CatalogStore::version(&*txn).await?.version).await };
    let stored = session.cancel.guard(stored).await?.map_err(|error| error.into_sql(sql_error))?;
    let has_moved = |table: &TableRef| {
        known.table(table.id).zip(stored.table(table.id)).is_some_and(|(old, new)| old.storage != new.storage)
    };
    if tables.iter().any(has_moved) { Err(outdated_plan()) } else { Ok(()) }
}

/// Called before a part of a statement's answer leaves. From then on the statement cannot run again alone.
pub(crate) async fn before_sending(session: &mut Session) -> Result<()> {
    let Some(t) = session.transaction.as_mut().filter(|t| t.carry.is_running) else { return Ok(()) };
    if t.carry.reading != Reading::Newest && !t.deferred.footprint(|footprint| footprint.has_later_snapshots)
    {
        return Ok(());
    }
    t.gather_used();
    let used = t.lease.as_ref().map(|lease| lease.used_objects().to_vec()).unwrap_or_default();
    Box::pin(hold_off_changes(session, &used, LockWait::NoWait)).await.map(drop)
}

/// Called before a COPY FROM, which cannot run again alone. Its triggers and functions may read the newest rows.
pub(crate) async fn before_copy(session: &mut Session, statement: &Statement) -> Result<()> {
    let (catalog, uses) = (&statement.catalog, &statement.planned.uses);
    let runs_code = |id: &ObjectId| {
        matches!(catalog.object(*id), Some(Object::Routine(_)))
            || catalog.table(TableId(id.0)).is_some_and(|table| !catalog.triggers(table).is_empty())
    };
    if uses.iter().any(runs_code) {
        hold_off_changes(session, uses, LockWait::NoWait).await?;
    }
    Ok(())
}
