//! Lists a transaction as a writer, so that schema changes and table locks wait for it (docs/decisions/0118).
//!
//! ```text
//!   before a statement   list its target; if that is closed, wait, and plan again
//!   after it             list the tables of its triggers, cascades and row locks; if one is closed, wait, and run again
//!   before its answer    note the barriers that its writes must not cross
//! ```
//! A lone statement lists nothing: it runs again from the start, which its client cannot notice.

use std::time::Duration;

use async_trait::boxed;
use meridian_catalog::{Impact, Object, ObjectId, TableId};
use meridian_datum::Result;
use meridian_exec::{outdated_plan, sql_error};
use meridian_kv_api::{KvError, Reads};
use meridian_plan::PlannedStatement;
use meridian_schema::DdlServices;
use meridian_services::reliances::registry::{Courtesy, Reliance};
use meridian_types::Gate;
use smallvec::SmallVec;
use tokio::time::Instant;

use super::reliance::{LOOK_EVERY, is_past_limit};
use crate::client::Client;
use crate::txn::Txn;

/// A waiting writer searches for a deadlock after this time, and then at intervals that double up to the longest.
const FIRST_SEARCH: Duration = Duration::from_millis(50);
const SEARCH_EVERY: Duration = Duration::from_secs(2);

/// The table that a statement must list before it begins.
pub(crate) fn target(t: &mut Txn, planned: &PlannedStatement) -> Option<TableId> {
    let target = (t.may_be_carried() && t.can_rely()).then(|| planned.target())??;
    let catalog = t.attempt.lease.as_ref()?.committed();
    for id in planned.uses.iter().filter(|id| matches!(catalog.object(**id), Some(Object::View(_)))) {
        if !t.writes.views.contains(id) {
            t.writes.views.push(*id);
        }
    }
    catalog.table(target).map(|table| table.id)
}

/// Lists `target` and all that the transaction has written or locked. Returns the pid of a session that goes first.
pub(crate) fn try_list(
    client: &Client,
    t: &mut Txn,
    target: Option<TableId>,
    courtesy: Courtesy,
) -> Option<i32> {
    let catalog = t.attempt.lease.as_ref().filter(|_| target.is_some() || t.attempt.carry.is_on)?.committed();
    let lists = |reliance: &Option<Reliance>, id| {
        reliance.as_ref().is_some_and(|r| r.need.objects.lock().contains(&id))
    };
    let (mut open, mut held) = (SmallVec::<[ObjectId; 4]>::new(), SmallVec::<[ObjectId; 4]>::new());
    t.attempt.deferred.footprint(|footprint| {
        for id in
            footprint.written()[t.attempt.carry.listed..].iter().copied().chain(target).map(ObjectId::from)
        {
            if t.guards.has_locked(id) { &mut held } else { &mut open }.push(id);
        }
        held.extend(footprint.locked().iter().chain(&t.writes.views).copied());
    });
    open.retain(|id| !lists(&t.writes.open, *id));
    held.retain(|id| !lists(&t.writes.held, *id));
    let lists = [
        (&mut t.writes.open, Impact::WRITES | Impact::LOCK, open),
        (&mut t.writes.held, Impact::WRITES, held),
    ];
    lists.into_iter().filter(|(.., objects)| !objects.is_empty()).find_map(|(reliance, impact, objects)| {
        let pid = client.info.lock().pid;
        client.shared.reliances.try_list_writer(reliance, (pid, impact), &objects, courtesy, catalog).err()
    })
}

/// Waits until [`try_list`] succeeds. A session that goes first, and waits for this one, lets it in.
#[boxed]
pub(crate) async fn await_opening(
    services: DdlServices,
    client: &mut Client,
    txn: &mut Txn,
    target: Option<TableId>,
) -> Result<()> {
    let (begun, mut next_search, mut courtesy) = (Instant::now(), FIRST_SEARCH, Courtesy::Closures);
    let (reliances, info) = (client.shared.reliances.clone(), client.info.clone());
    let listed = services.cancel.guard(async {
        loop {
            let changed = reliances.changed.notified();
            let Some(first) = try_list(client, txn, target, courtesy) else { return Ok(()) };
            info.lock().waits_for = vec![first];
            let waited = begun.elapsed();
            if services.lock_timeout.is_some_and(|timeout| waited >= timeout) {
                return Err(sql_error(KvError::LockTimeout));
            }
            // A transaction that has run nothing holds advisory locks at most, so its search can wait.
            if waited >= next_search && (txn.attempt.has_run || waited >= SEARCH_EVERY) {
                next_search = waited + waited.min(SEARCH_EVERY);
                if services
                    .sessions_behind(txn.attempt.kv.as_ref().and_then(|kv| kv.id()))
                    .await?
                    .contains(&first)
                {
                    courtesy = Courtesy::None;
                    continue;
                }
            }
            let _unsignalled = tokio::time::timeout(LOOK_EVERY, changed).await;
        }
    });
    let listed = listed.await;
    info.lock().waits_for.clear();
    listed?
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
