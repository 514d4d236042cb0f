//! Carries an open transaction over schema changes (docs/decisions/0118).
//!
//! ```text
//!   before a statement   the snapshot can move to the present: carry, and plan on the new catalog
//!   after a statement    it has run past an activation: undo it, carry, and run it again
//!   before the commit    let a near activation pass, and carry
//! ```
//! Changes wait for a statement that cannot run again ([`reliance`]), and most wait for open [`writers`].
//!
//! A transaction with a fixed snapshot keeps its catalog until the commit, because a newer index may be incomplete at
//! that snapshot. A transaction that cannot be carried keeps its catalog too, and its commit is a conflict.
//!
//! Invariant (M-2): a change that leaves a transaction's statements valid does not make it fail, except for the
//! retries that [`can_carry`] and `meridian_exec::Carry` name.

mod locks;
mod prepare;
mod reliance;
mod rewrites;
pub(crate) mod writers;

use std::sync::Arc;

use async_trait::boxed;
use meridian_catalog::{
    CatalogGuard, CatalogSnapshot, CommitPermit, Draft, IndexDesc, ObjectId, TableDesc, TableId,
};
use meridian_datum::SqlError;
use meridian_exec::{Carry, Statement, outdated_plan, sql_error, statement_snapshot};
use meridian_kv_api::{Batching, KvTxn, Reads};
use meridian_plan::PlannedStatement;
use meridian_services::planted::{Bug, has};
use meridian_services::reliances::registry::Courtesy;
use meridian_services::unattended::write_placeholder;
use meridian_tuning::tunable;
use meridian_types::{Duration, Gate};

use crate::client::Client;
use crate::run::portal::{Portal, PortalState};
use crate::session::Session;
use crate::txn::Txn;
use crate::txn::carry::{Origin, Reading};
use crate::txn::checkpoint::Undo;
use crate::txn::journal::is_transient;
pub(crate) use locks::{keep_in_place, may_need_securing, secure};
pub(crate) use prepare::lock_descriptors;
pub(crate) use reliance::{
    before_command, before_deferred_checks, before_lasting_effect, before_portal, begin_portal, catch_up,
    continue_routine, exposure_of_statement, release, rely_ahead,
};

/// A commit waits for an activation that is nearer than this, because it might find no timestamp below it.
const COMMIT_MARGIN: Duration = Duration::from_millis(100);
/// How much longer an activation waits for a commit that [is only slow](commit_is_only_slow).
pub(crate) const SLOW_COMMIT: std::time::Duration = std::time::Duration::from_millis(400);
/// The most activations that one commit lets pass.
const ACTIVATIONS_MAX: u32 = 8;
tunable! {
    /// Larger writes may be sent ahead of the commit, which takes its permit only afterwards.
    const PERMIT_BYTES_MAX: usize = meridian_types::limits::ENTRY_BYTES_MAX / 2, small = 256;
}
/// How long the end of a statement waits for the outcome of an activation.
const CATALOG_PATIENCE: std::time::Duration = std::time::Duration::from_secs(1);

/// Ends a statement. Returns `false` if an activation may have overtaken it, which [`overtaken`] finds out.
pub(crate) fn end_statement(client: &mut Client, txn: &mut Txn) -> bool {
    let Some(t) = txn.open_mut() else { return true };
    t.attempt.carry.wants_mark = false;
    // A command such as ROLLBACK TO has read nothing, however old its catalog is.
    if !t.attempt.carry.is_running || t.attempt.kv.is_none() {
        t.attempt.carry.mark = None;
        return true;
    }
    // The tables are listed before the clock is read. A change that takes effect later therefore finds them.
    writers::try_list(client, t, &[], Courtesy::None);
    let Some(lease) = &t.attempt.lease else { return true };
    let (catalog, carry) = (lease.committed(), &mut t.attempt.carry);
    let count = t.attempt.deferred.footprint(|footprint| footprint.written().len());
    if count > carry.listed && !catalog.has(Gate::Migrations5) {
        let tables = t.attempt.deferred.footprint(|footprint| footprint.written()[carry.listed..].to_vec());
        let written = carry.written.get_or_insert_default();
        written.lock().extend(tables.iter().map(|table| (*table, catalog.version())));
        client.info.lock().written = Arc::downgrade(written);
    }
    carry.listed = count;
    let is_in_time = client.shared.kv.now().is_ok_and(|now| now.latest() <= lease.guard().limit());
    if is_in_time {
        (carry.is_running, carry.late_on, carry.awaited, carry.mark) = (false, None, carry.listed, None);
    }
    is_in_time
}

/// [`end_statement`] for work that cannot be undone.
pub(crate) async fn end_work(session: &mut Session) {
    if !end_statement(&mut session.client, &mut session.txn) {
        let late_before = session.txn.attempt.carry.late_on;
        Box::pin(find_lateness(&mut session.client, &mut session.txn)).await;
        excuse_lateness(&mut session.txn, late_before);
    }
    release(session);
}

/// `false` if a fetch only sends rows that were read before it. An activation meanwhile cannot spoil those.
pub(crate) fn fetch_can_be_late(txn: &Txn, portal: &Portal) -> bool {
    txn.attempt.carry.is_running
        || match &portal.state {
            PortalState::New => true,
            PortalState::Running(running) => running.is_reading() || running.has_calls_left(),
            PortalState::Done(_) | PortalState::Failed => false,
        }
}

/// Takes back what [`find_lateness`] has noted, if the statement has seen no row from after the activation.
fn excuse_lateness(t: &mut Txn, late_before: Option<u64>) {
    if has_read_in_time(t) {
        t.attempt.carry.late_on = late_before;
    }
}

/// The catalog in force, unless the outcome of an activation takes long to learn.
async fn newest_catalog(client: &mut Client) -> Option<CatalogGuard> {
    let acquire = client.shared.catalog.acquire_in(Some(&client.database));
    tokio::time::timeout(CATALOG_PATIENCE, acquire).await.ok()?.ok()
}

/// Finds out whether the last statement has used objects that had changed. If so, returns the catalog in force.
async fn find_lateness(client: &mut Client, txn: &mut Txn) -> Option<CatalogGuard> {
    let newest = newest_catalog(client).await;
    let t = txn.open_mut()?;
    let snapshot = t.snapshot_timestamp();
    t.gather_used();
    let lease = t.attempt.lease.as_ref()?;
    let old = lease.committed();
    let is_same = |new: &CatalogGuard| is_unchanged(old, new.snapshot(), lease.used_objects());
    // The old descriptors are right for an old snapshot.
    let is_late =
        snapshot.is_none_or(|at| at > lease.guard().limit()) && !newest.as_ref().is_some_and(is_same);
    let unawaited =
        t.attempt.deferred.footprint(|footprint| footprint.written()[t.attempt.carry.awaited..].to_vec());
    if newest.as_ref().is_some_and(|new| unawaited.iter().all(|id| !old.adds_actions(new.snapshot(), *id))) {
        t.attempt.carry.awaited = t.attempt.carry.listed;
    }
    (t.attempt.carry.is_running, t.attempt.carry.late_on) = (false, is_late.then(|| old.version()));
    newest.filter(|_| is_late)
}

fn is_unchanged(old: &CatalogSnapshot, new: &CatalogSnapshot, used: &[ObjectId]) -> bool {
    used.iter().all(|id| old.means_the_same(new, *id))
}

/// A statement that has run past an activation, and whose lateness is taken back because it can be undone.
pub(crate) struct Overtaken {
    late_on: Option<u64>,
}

impl Overtaken {
    /// The statement does not run again after all.
    pub(crate) fn stands(self, t: &mut Txn) {
        let late_before = std::mem::replace(&mut t.attempt.carry.late_on, self.late_on);
        t.attempt.carry.mark = None;
        excuse_lateness(t, late_before);
    }
}

/// `Some` if the last statement is worth [undoing](undo). `error` is the one that it has ended with.
#[boxed]
pub(crate) async fn overtaken(
    client: &mut Client,
    txn: &mut Txn,
    error: Option<&SqlError>,
) -> Option<Overtaken> {
    let (mark, late_before) = (txn.attempt.carry.mark.take(), txn.attempt.carry.late_on);
    if !std::mem::take(&mut txn.attempt.carry.is_overtaken) && error.is_some_and(is_transient) {
        // Only a rollback or a retry can follow, which undoes the statement.
        txn.attempt.carry.is_running = false;
        return None;
    }
    let newest = find_lateness(client, txn).await?;
    let was_late = late_before.is_some() && late_before == txn.attempt.carry.late_on;
    let is_worth_it =
        mark.as_ref().and_then(|mark| mark.released_in.as_ref()).is_some_and(|kv| !kv.is_large())
            && txn.attempt.carry.refused != newest.snapshot().version()
            && can_carry(txn, &newest, was_late)
            && !has(Bug::StatementIsNotUndone);
    if !is_worth_it {
        excuse_lateness(txn, late_before);
        return None;
    }
    txn.attempt.carry.mark = mark;
    Some(Overtaken { late_on: std::mem::replace(&mut txn.attempt.carry.late_on, late_before) })
}

/// `true` if the last statement has read rows only on a snapshot from before the activation.
fn has_read_in_time(t: &Txn) -> bool {
    let (Some(lease), Some(kv)) = (&t.attempt.lease, &t.attempt.kv) else { return false };
    let is_in_time = statement_snapshot(&**kv).map(|at| at <= lease.guard().limit());
    !t.attempt.deferred.footprint(|footprint| footprint.has_later_snapshots)
        && match t.attempt.carry.reading {
            Reading::Newest => false,
            Reading::Snapshot => is_in_time == Some(true),
            Reading::Keys => is_in_time != Some(false),
        }
}

/// Undoes a statement that was [`overtaken`], and carries the transaction.
pub(crate) async fn undo(session: &mut Session) -> Result<(), SqlError> {
    let mark = session.txn.attempt.carry.mark.take().expect("an overtaken statement has a checkpoint");
    if let (Some(kv), Some(savepoint)) = (&mark.released_in, mark.kv) {
        kv.rollback_to(savepoint).await.map_err(sql_error)?;
    }
    session.client.restore(
        &mut session.txn,
        &mut session.temporary,
        &mut session.portals,
        &mark,
        Undo::Statement,
    );
    drop(mark);
    // Without this, a carry that is refused from now on would be tried after each run.
    session.txn.attempt.carry.refused = session.client.shared.catalog.version();
    if let Ok(Some(newest)) = session.client.shared.catalog.try_acquire() {
        follow(session, newest).await;
    }
    session.lease().await
}

/// Before a statement, carries the transaction if an object that it has used has changed.
pub(crate) async fn before_statement(session: &mut Session) {
    let Some(t) = session.txn.open().filter(|t| t.attempt.carry.is_on && !t.calls.is_nested()) else {
        return;
    };
    let Some(lease) = &t.attempt.lease else { return };
    // Every change that concerns plans limits the older versions.
    if session.client.shared.kv.now().is_ok_and(|now| now.latest() > lease.guard().limit())
        && let Ok(Some(newest)) = session.client.shared.catalog.try_acquire()
        && newest.snapshot().version() != t.attempt.carry.refused
    {
        session.txn.attempt.carry.began_late_on = Some(lease.committed().version());
        Box::pin(follow(session, newest)).await;
    }
}

/// Carries the transaction if its snapshot can follow. After a failure it goes on with its catalog.
async fn follow(session: &mut Session, newest: CatalogGuard) {
    let Some(t) = session.txn.open_mut() else { return };
    t.gather_used();
    let (Some(lease), Some(kv)) = (&t.attempt.lease, t.attempt.kv.clone()) else { return };
    if is_unchanged(lease.committed(), newest.snapshot(), lease.used_objects()) {
        return;
    }
    t.attempt.carry.refused = newest.snapshot().version();
    let fits = t.snapshot_timestamp().is_none_or(|at| newest.valid_from() <= at);
    let may_move = fits || kv.reads() != Reads::Snapshot;
    if !may_move || !can_carry(t, &newest, is_late(t)) || finish_cursors(session).await.is_err() {
        return;
    }
    if (fits || kv.refresh().await.unwrap_or(false))
        && let Err(error) = carry(session, newest).await
    {
        tracing::debug!(%error, "a transaction was not carried over a schema change");
    }
}

/// Lets open cursors read their remaining rows with the descriptors that they were planned on.
async fn finish_cursors(session: &mut Session) -> Result<(), SqlError> {
    if !session.portals.any(Portal::has_pending_reads) {
        return Ok(());
    }
    let t = &session.txn;
    let (was_running, held) =
        (t.attempt.carry.is_running, t.attempt.deferred.footprint(|footprint| footprint.held().len()));
    t.attempt.deferred.footprint(|footprint| footprint.has_later_snapshots = false);
    session.materialize_cursors().await?;
    let t = &mut session.txn;
    t.attempt.carry.is_running = was_running;
    let (Some(kv), Some(lease)) = (&t.attempt.kv, &t.attempt.lease) else { return Ok(()) };
    // At READ COMMITTED a cursor with rows to read has made the last statement's snapshot.
    let at = statement_snapshot(&**kv);
    let has_read_newer = t.attempt.deferred.footprint(|footprint| {
        footprint.held().len() > held || footprint.has_unlisted_locks || footprint.has_later_snapshots
    });
    if has_read_newer || at.is_none_or(|at| at > lease.guard().limit()) {
        t.attempt.carry.late_on = Some(lease.committed().version());
    }
    Ok(())
}

/// `true` if the transaction may have read newer rows with its old descriptors.
fn is_late(t: &Txn) -> bool {
    let version = t.attempt.lease.as_ref().map(|lease| lease.committed().version());
    t.attempt.carry.is_running || t.attempt.carry.late_on == version
}

/// `false` if the transaction must be retried, whatever rows it has written.
fn can_carry(t: &Txn, newest: &CatalogGuard, is_late: bool) -> bool {
    let (Some(lease), Some(kv)) = (&t.attempt.lease, &t.attempt.kv) else { return false };
    let (old, new) = (lease.committed(), newest.snapshot());
    let fits_table = |id: &ObjectId| {
        let tables = old.table(TableId(id.0)).zip(new.table(TableId(id.0)));
        tables.is_none_or(|(old, new)| {
            old.meaning() == new.meaning()
                || ((!is_late || old.reads_rows_of(new)) && keeps_state(t, &**kv, old, new))
        })
    };
    // At READ COMMITTED no earlier read has missed the rows of a new partition or heir.
    let is_past = kv.reads() == Reads::Statement && !is_late && new.has(Gate::Migrations5);
    let fits_tree = |id: &ObjectId| {
        old.table(TableId(id.0)).zip(new.table(TableId(id.0))).is_none_or(|(before, after)| {
            let may_be_misplaced = old.is_in_default_partition(before)
                && before.storage_spans().any(|span| kv.may_have_written(&span));
            (!may_be_misplaced && (is_past || old.means_the_same(new, *id)))
                || old.relatives(before) == new.relatives(after)
        })
    };
    !t.writes.is_barred(new)
        && lease.used_objects().iter().all(fits_tree)
        && lease.used_objects().iter().all(|id| old.can_carry(new, *id, is_late) && fits_table(id))
        && t.draft().is_none_or(|draft| draft.check(old, new).is_ok())
}

/// `true` if the transaction's reads and locks still hold for the next version of a table.
fn keeps_state(t: &Txn, kv: &dyn KvTxn, old: &TableDesc, new: &TableDesc) -> bool {
    let reads = kv.reads();
    // The commit cannot validate a read of an index that is no longer maintained. Nor is a look-up by key noted.
    let was_read = |index: &IndexDesc| {
        let entries = old.index_span(index);
        reads == Reads::Locked || (reads == Reads::Proved && (index.unique || kv.may_have_read(&entries)))
    };
    let has_moved = old.storage != new.storage;
    let is_locked = || {
        t.attempt.deferred.footprint(|footprint| {
            footprint.has_unlisted_locks && footprint.locked().contains(&old.id.into())
        })
    };
    let loses_snapshot = reads != Reads::Statement && (has_moved || old.notes.barriers != new.notes.barriers);
    let loses_locks = has_moved && (is_locked() || t.guards.hold(old));
    !(loses_snapshot || loses_locks || old.indexes_lost_in(new).any(was_read))
}

/// Moves the transaction to `newest` with its rows. After an error it is as it was, but for more locks.
async fn carry(session: &mut Session, newest: CatalogGuard) -> Result<(), SqlError> {
    let keyed = locks::tables_of_cursors(&session.txn, &session.portals);
    let t = &mut session.txn;
    let (Some(lease), Some(kv)) = (&t.attempt.lease, t.attempt.kv.clone()) else {
        return Err(outdated_plan());
    };
    if !can_carry(t, &newest, is_late(t)) {
        return Err(outdated_plan());
    }
    let (origin, used) = (
        Origin { guard: lease.guard().clone(), late_on: t.attempt.carry.late_on },
        lease.used_objects().to_vec(),
    );
    // The transaction's own schema changes are a part of both catalogs.
    let old = t.draft().map_or_else(|| lease.committed().clone(), |draft| draft.catalog().clone());
    let awaited =
        t.attempt.deferred.footprint(|footprint| footprint.written()[..t.attempt.carry.awaited].to_vec());
    // Only rows and locks have to follow a table to another storage.
    let mut touched = used.clone();
    t.attempt.deferred.footprint(|footprint| {
        touched.retain(|id| footprint.locked().contains(id) || footprint.written().contains(&TableId(id.0)));
    });
    let old_at = origin.guard.limit();
    let history =
        rewrites::History { cache: &session.client.shared.catalog, old: &old, old_at, newest: &newest };
    session.client.cancel.guard(history.keep_keys(&keyed, &t.attempt.deferred)).await??;
    let rewrites = session.client.cancel.guard(history.rewrites(&touched)).await??;

    let (savepoint, deferred, was_running) =
        (kv.savepoint(), t.attempt.deferred.mark(), t.attempt.carry.is_running);
    let is_misled = origin.guard.snapshot().misleads(newest.snapshot(), t.answered_uses());
    t.move_to(newest);
    let carried = match own_statement(session) {
        Ok(statement) => {
            let statement = &statement;
            let carry =
                Carry { statement, old: &old, old_at, used: &used, rewrites: &rewrites, awaited: &awaited };
            session.serve(std::pin::pin!(meridian_exec::contained(carry.run()))).await
        }
        Err(error) => Err(error),
    };
    if has(Bug::RowsAreNotCarried) {
        kv.rollback_to(savepoint).await.map_err(sql_error)?;
    }
    let t = &mut session.txn;
    let undone = match &carried {
        Ok(has_missed) => {
            for (_, mark) in &mut t.attempt.savepoints {
                mark.origin.get_or_insert_with(|| origin.clone());
            }
            (t.attempt.carry.is_running, t.attempt.carry.late_on) = (false, None);
            t.attempt.carry.is_misled |= is_misled;
            t.attempt.carry.has_missed |= *has_missed;
            Ok(())
        }
        Err(_) => {
            t.move_to(origin.guard);
            t.attempt.deferred.restore(&deferred);
            t.attempt.carry.is_running = was_running;
            kv.rollback_to(savepoint).await
        }
    };
    kv.release(savepoint);
    undone.map_err(sql_error)?;
    carried?;
    // The carry has read rows too, and may have waited for locks until the next activation.
    end_work(session).await;
    Ok(())
}

/// A context for reads and writes that belong to no statement of the client. Its locks are never late.
fn own_statement(session: &mut Session) -> Result<Statement, SqlError> {
    let planned = Arc::new(PlannedStatement { is_read_only: true, ..write_placeholder() });
    let statement = session.statement(&planned, Vec::new())?;
    statement.txn.set_batching(Batching::default());
    session.txn.attempt.carry.reading = Reading::Newest;
    Ok(statement)
}

impl Txn {
    /// Plans later statements on another version of the catalog.
    fn move_to(&mut self, guard: CatalogGuard) {
        let Some(lease) = &mut self.attempt.lease else { return };
        lease.move_to(guard);
        self.attempt.changed_catalog.iter().for_each(|draft| draft.lock().rebase(lease.base()));
    }
}

/// Brings a transaction that is about to end to the catalog in force.
///
/// # Errors
/// A conflict if it cannot be carried, or the violation of a deferred constraint.
pub(crate) async fn to_present(session: &mut Session) -> Result<(), SqlError> {
    let t = &session.txn;
    if t.attempt.carry.is_running {
        end_work(session).await;
    }
    let (t, catalog) = (&mut session.txn, &session.client.shared.catalog);
    t.gather_used();
    let Some(lease) = &t.attempt.lease else { return Ok(()) };
    if session.client.shared.kv.now().map_err(sql_error)?.latest() <= lease.guard().limit() {
        return Ok(());
    }
    let newest = session
        .client
        .cancel
        .guard(catalog.acquire_in(Some(&session.client.database)))
        .await?
        .map_err(sql_error)?;
    let (old, new) = (lease.committed().clone(), newest.snapshot());
    if is_unchanged(&old, new, lease.used_objects()) {
        // The commit of a draft checks it against the changes since its catalog.
        if !t.has_draft() {
            t.move_to(newest);
        }
        return Ok(());
    }
    // The statements that wrote the rows have answered, so a row that does not fit is an error of the retry.
    let is_kept = |error: &SqlError| is_transient(error) || session_ends(error);
    Box::pin(carry(session, newest)).await.map_err(|e| if is_kept(&e) { e } else { outdated_plan() })?;
    session.check_deferred(true).await?;
    end_work(session).await;
    Ok(())
}

/// Class 57 has the operator's interventions.
fn session_ends(error: &SqlError) -> bool {
    error.state.code().starts_with("57")
}

/// Carries a transaction for its commit. Returns the permit, unless the commit has slow steps that must come first.
pub(crate) async fn before_commit(
    session: &mut Session,
    kv: &dyn KvTxn,
) -> Result<Option<CommitPermit>, SqlError> {
    for passed in 1..=ACTIVATIONS_MAX {
        to_present(session).await?;
        if session.txn.is_barred() {
            return Err(outdated_plan());
        }
        let (t, catalog) = (&session.txn, &session.client.shared.catalog);
        let (Some(lease), bytes) = (&t.attempt.lease, kv.written_bytes()) else { break };
        if t.has_draft() || PERMIT_BYTES_MAX.is_exceeded_by(bytes) || kv.is_large() {
            break;
        }
        let permit =
            session.client.cancel.guard(catalog.commit_permit(lease.guard(), lease.used_objects())).await?;
        let Some(permit) = permit.map_err(sql_error)? else { continue };
        let (limit, now) = (permit.limit(), session.client.shared.kv.now().map_err(sql_error)?);
        if !permit.is_fenced()
            || limit >= now.latest() + COMMIT_MARGIN
            || (bytes == 0 && t.attempt.deferred.log().is_none())
            || passed == ACTIVATIONS_MAX
        {
            return Ok(Some(permit));
        }
        permit.end();
        // The store's clock decides, which may lag behind the timer.
        let mut earliest = now.earliest();
        while earliest <= limit {
            let left = limit.since(earliest) + Duration::from_micros(1);
            session.client.cancel.guard(tokio::time::sleep(left.into())).await?;
            earliest = session.client.shared.kv.now().map_err(sql_error)?.earliest();
        }
    }
    Ok(None)
}

/// `true` if a commit that holds up an activation is unlikely to wait for that change's locks, and its retry might give
/// 40001. Only validated reads and rows without a key are locked as late as the commit.
pub(crate) fn commit_is_only_slow(t: &Txn, kv: &dyn KvTxn) -> bool {
    let Some(lease) = t.attempt.lease.as_ref().filter(|_| t.attempt.carry.is_on) else { return false };
    let has_key = |id: &TableId| lease.committed().table(*id).is_some_and(|table| !table.hides_key());
    matches!(kv.reads(), Reads::Statement | Reads::Snapshot)
        && t.attempt.deferred.footprint(|footprint| footprint.written().iter().all(has_key))
}

/// Adds barriers to the draft of a transaction that has read under table locks.
pub(crate) fn add_barriers(t: &Txn, draft: &mut Draft, committed: &CatalogSnapshot) -> Result<(), SqlError> {
    if committed.has(Gate::Migrations4) && !has(Bug::BlockLeavesNoBarrier) {
        draft
            .add_barriers(committed, &t.guards.locked_tables())
            .map_err(|error| error.into_sql(sql_error))?;
    }
    Ok(())
}

/// The tables to which the transaction adds a trigger or a default.
pub(crate) fn tables_with_new_actions(t: &Txn) -> Vec<TableId> {
    match (t.draft(), &t.attempt.lease) {
        (Some(draft), Some(lease)) if !lease.committed().has(Gate::Migrations5) => {
            lease.committed().tables_with_new_actions(draft.catalog())
        }
        _ => Vec::new(),
    }
}
