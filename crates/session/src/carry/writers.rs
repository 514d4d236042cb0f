//! Lists a transaction as a writer, so that schema changes and table locks wait for it (docs/decisions/0118).
//!
//! ```text
//!   before a statement   list its target; if that is closed, wait, and plan again
//!   after it             list the tables of its triggers, cascades and row locks; if one is closed, wait, and run again
//!   before its answer    note the barriers that its writes must not cross
//! ```
//! A lone statement takes only its targets' write locks. A schema change does not wait for it: it runs again from the
//! start, which its client cannot notice.

use async_trait::boxed;
use meridian_catalog::{Impact, Object, ObjectId, TableId};
use meridian_datum::Result;
use meridian_exec::{outdated_plan, sql_error};
use meridian_kv_api::Reads;
use meridian_plan::PlannedStatement;
use meridian_schema::DdlServices;
use meridian_services::reliances::registry::Courtesy;
use meridian_types::Gate;
use smallvec::SmallVec;

use super::reliance::is_past_limit;
use crate::client::Client;
use crate::txn::Txn;

/// The tables that a statement must list before it begins.
pub(crate) fn targets(t: &mut Txn, planned: &PlannedStatement) -> SmallVec<[TableId; 2]> {
    let may_write = !planned.is_read_only && !t.modes.read_only && t.can_rely();
    let Some(lease) = t.attempt.lease.as_ref().filter(|_| may_write) else { return SmallVec::new() };
    let catalog = lease.committed();
    let mut targets: SmallVec<[TableId; 2]> = planned.targets().collect();
    if t.may_be_carried() && !targets.is_empty() {
        for id in planned.uses.iter().filter(|id| matches!(catalog.object(**id), Some(Object::View(_)))) {
            if !t.writes.views.contains(id) {
                t.writes.views.push(*id);
            }
        }
    }
    targets.retain(|id| catalog.table(*id).is_some());
    targets
}

/// Lists `targets` and all that the transaction has written or locked. Returns the pid of a session that goes first.
pub(crate) fn try_list(client: &Client, t: &mut Txn, targets: &[TableId], courtesy: Courtesy) -> Option<i32> {
    let catalog =
        t.attempt.lease.as_ref().filter(|_| !targets.is_empty() || t.attempt.carry.is_on)?.committed();
    let mut objects = SmallVec::<[ObjectId; 4]>::new();
    let written = t.attempt.deferred.footprint(|footprint| {
        let tables = footprint.written()[t.attempt.carry.listed..].iter().chain(targets);
        objects.extend(tables.map(|id| ObjectId::from(*id)));
        let written = objects.len();
        objects.extend(footprint.locked().iter().chain(&t.writes.views).copied());
        written
    });
    let holder =
        objects[..written].iter().find_map(|id| client.view.write_locks.try_lock(*id, courtesy).err());
    if holder.is_some() || !t.may_be_carried() {
        return holder;
    }
    let listed = &mut t.writes.listed;
    objects.retain(|id| !listed.as_ref().is_some_and(|known| known.need.objects.lock().contains(id)));
    if objects.is_empty() {
        return None;
    }
    let writer = (client.info.lock().pid, Impact::WRITES);
    client.shared.reliances.try_list_writer(listed, writer, &objects, courtesy, catalog).err()
}

/// Waits until [`try_list`] succeeds.
#[boxed]
pub(crate) async fn await_opening(
    services: DdlServices,
    client: &Client,
    txn: &mut Txn,
    targets: &[TableId],
) -> Result<()> {
    let (has_run, id) = (txn.attempt.has_run, txn.attempt.kv.as_ref().and_then(|kv| kv.id()));
    let list = |courtesy| try_list(client, txn, targets, courtesy);
    client.view.await_opening(&client.cancel, has_run, list, || services.sessions_behind(id)).await
}

/// Precedes a statement's answer. Returns `false` if it needs [`confirm_late`].
pub(crate) fn confirm(client: &Client, t: &mut Txn) -> bool {
    if !t.attempt.carry.is_on || t.calls.is_nested() {
        return true;
    }
    t.gather_used();
    let has_written = t.attempt.deferred.footprint(|footprint| std::mem::take(&mut footprint.has_new_writes));
    if has_written && (t.attempt.carry.is_misled || is_past_limit(client, t)) {
        return false;
    }
    if let Some(catalog) = t.attempt.lease.as_ref().map(|lease| lease.committed().clone()) {
        note_answer(t, &catalog);
    }
    true
}

fn note_answer(t: &mut Txn, catalog: &meridian_catalog::CatalogSnapshot) {
    let carry = &mut t.attempt.carry;
    carry.answered_uses = t.attempt.lease.as_ref().map_or(0, |lease| lease.used_objects().len());
    t.attempt.deferred.footprint(|footprint| {
        let tables = footprint.written()[carry.answered_writes..].iter().map(|id| ObjectId::from(*id));
        tables.chain(std::mem::take(&mut t.writes.views)).for_each(|id| t.writes.note_answered(id, catalog));
        carry.answered_writes = footprint.written().len();
    });
}

/// Precedes the answer of a write whose catalog may be outdated.
///
/// # Errors
/// A conflict if the write would have another effect under the catalog in force.
#[boxed]
pub(crate) async fn confirm_late(client: &mut Client, t: &mut Txn) -> Result<()> {
    let newest = client.cancel.guard(client.shared.catalog.acquire_in(Some(&client.database))).await?;
    let new = newest.map_err(sql_error)?.snapshot().clone();
    let Some(lease) = &t.attempt.lease else { return Ok(()) };
    let (old, used, carry) = (lease.committed(), lease.used_objects(), &t.attempt.carry);
    let written = t.attempt.deferred.footprint(|footprint| footprint.written().to_vec());
    let is_barred = |id: ObjectId| old.write_barriers(id) != new.write_barriers(id);
    // A harmless change may fall anywhere within a statement that had begun before it.
    let is_behind = (carry.began_late_on == Some(old.version()) && t.attempt.reads != Reads::Statement)
        || written.iter().map(|id| ObjectId::from(*id)).chain(t.writes.views.iter().copied()).any(is_barred);
    let is_misled = carry.is_misled || old.misleads(&new, t.answered_uses());
    if is_misled || (is_behind && new.has(Gate::Migrations5) && !old.writes_alike(&new, &written, used)) {
        t.writes.binds_reads |= is_misled;
        return Err(outdated_plan());
    }
    note_answer(t, &new);
    Ok(())
}
