//! Keeps a transaction's locks and cursors valid across schema changes (docs/decisions/0118).
//!
//! Row locks follow their rows through a rewrite. For what cannot follow, the transaction [relies](super::reliance) on the
//! table, and the rewrite waits as it does in PostgreSQL.

use std::collections::BTreeSet;

use meridian_catalog::{Impact, ObjectId, TableId};
use meridian_datum::Result;

use super::own_statement;
use super::reliance::{reads_committed, rely};
use crate::client::Client;
use crate::run::portal::Portal;
use crate::run::portals::Portals;
use crate::session::Session;
use crate::txn::Txn;

/// `true` if the last statement may have locked rows without writing them, or opened or closed a cursor.
pub(crate) fn may_need_securing(txn: &Txn, portals: &Portals) -> bool {
    txn.open().is_some_and(|t| {
        t.attempt.carry.is_on
            && (t.attempt.deferred.footprint(|footprint| footprint.held().len()) > t.attempt.carry.secured
                || t.attempt.carry.cursors.is_some()
                || t.attempt.deferred.has_cursors()
                || portals.any(Portal::has_keys))
    })
}

/// Ends a statement for which [`may_need_securing`] holds.
pub(crate) async fn secure(session: &mut Session) -> Result<()> {
    secure_cursors(&mut session.client, &mut session.txn, &mut session.portals).await?;
    secure_locks(session).await
}

/// The tables whose rows the open cursors know by their primary keys, for WHERE CURRENT OF.
pub(super) fn tables_of_cursors(txn: &Txn, portals: &Portals) -> Vec<ObjectId> {
    let Some(t) = txn.open() else { return Vec::new() };
    let Some(catalog) = t.attempt.lease.as_ref().map(|lease| lease.committed()) else { return Vec::new() };
    let portals = portals.all().filter(|(_, portal)| portal.has_keys());
    let mut objects: Vec<ObjectId> =
        portals.flat_map(|(_, portal)| &portal.plan.planned.uses).copied().collect();
    if t.attempt.deferred.has_cursors() {
        t.attempt
            .deferred
            .cursors(|cursors| objects.extend(cursors.open.values().flat_map(|c| &c.query().1.uses)));
    }
    let named = objects.iter().filter_map(|id| catalog.table(TableId(id.0)));
    let tables: BTreeSet<ObjectId> =
        named.flat_map(|table| catalog.written_tables(table, true)).map(|table| table.id.into()).collect();
    tables.into_iter().collect()
}

/// Holds off other primary keys of the [`tables_of_cursors`].
async fn secure_cursors(client: &mut Client, txn: &mut Txn, portals: &mut Portals) -> Result<()> {
    let Some(t) = txn.open().filter(|t| reads_committed(client, t)) else { return Ok(()) };
    let objects = tables_of_cursors(txn, portals);
    if t.attempt.carry.cursors.as_ref().is_some_and(|known| *known.need.objects.lock() == objects) {
        return Ok(());
    }
    let reliance =
        if objects.is_empty() { None } else { Some(rely(client, txn, Impact::KEYS, objects).await?) };
    txn.attempt.carry.cursors = reliance;
    Ok(())
}

/// Locks the newly held rows in the successors of their tables too, so that they stay locked when a successor becomes
/// the table.
async fn secure_locks(session: &mut Session) -> Result<()> {
    let Some(t) = session.txn.open_mut() else { return Ok(()) };
    let (held, tables, is_listed) = t.attempt.deferred.footprint(|footprint| {
        (footprint.held().len(), footprint.locked().to_vec(), !footprint.has_unlisted_locks)
    });
    let first = std::mem::replace(&mut t.attempt.carry.secured, held);
    if first == held {
        return Ok(());
    }
    if !is_listed {
        return keep_in_place(&mut session.client, &mut session.txn, tables, Impact::READS).await;
    }
    let Some(catalog) = t.attempt.lease.as_ref().map(|lease| lease.committed()) else { return Ok(()) };
    let is_moving =
        |id: &ObjectId| catalog.table(TableId(id.0)).is_some_and(|table| table.successor.is_some());
    if !tables.iter().any(is_moving) {
        return Ok(());
    }
    // Another statement would move the snapshot of an open cursor.
    if session.portals.any(Portal::has_pending_reads) {
        session.txn.attempt.carry.secured = first;
        return Ok(());
    }
    own_statement(session)?.lock_held_successors(&tables, first).await
}

/// Makes the changes with this impact on the tables wait for the transaction, whose locks could not follow.
pub(crate) async fn keep_in_place(
    client: &mut Client,
    txn: &mut Txn,
    mut tables: Vec<ObjectId>,
    impact: Impact,
) -> Result<()> {
    // A fixed snapshot outlives no rewrite anyway.
    let t = txn.open().filter(|t| t.attempt.carry.is_on && reads_committed(client, t));
    let Some(t) = t else { return Ok(()) };
    for known in &t.attempt.carry.locks {
        if impact.without(known.need.impact) == Impact::NONE {
            tables.retain(|id| !known.need.objects.lock().contains(id));
        }
    }
    if !tables.is_empty() {
        let reliance = rely(client, txn, impact, tables).await?;
        txn.attempt.carry.locks.push(reliance);
    }
    Ok(())
}
