//! Makes schema changes wait for work that can neither be carried nor run again (docs/decisions/0165).
//!
//! ```text
//!   known at its start   rely, wait out a change that was first, carry, and plan       COPY, portals, LOCK TABLE, ...
//!   found out midway     rely, wait out a change that was first, and run again if so   long results, commands, dblink
//! ```
//! A statement's reliance ends with the statement, and a portal's with the portal.

use std::sync::Arc;

use async_trait::boxed;
use meridian_catalog::{CatalogSnapshot, Impact, Object, ObjectId, TableId};
use meridian_datum::Result;
use meridian_exec::outdated_plan;
use meridian_kv_api::{Awaited, Reads};
use meridian_plan::ddl::Ddl;
use meridian_plan::session::SessionStatement;
use meridian_plan::{CommandTag, PlannedStatement, StatementPlan};
use meridian_services::planted::{Bug, has};
use meridian_services::reliances::registry::{Code, Courtesy, Need, Reliance};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::{can_carry, has_read_in_time, newest_catalog, to_present};
use crate::client::Client;
use crate::commands::routines::is_routine;
use crate::run::step_kind::copies_in;
use crate::session::Session;
use crate::txn::Txn;
use crate::txn::carry::{Reading, spoils};
use crate::txn::journal::Call;
use crate::txn::redo::Effect;

/// Lists a reliance on `objects`, once the changes that go first are in force.
pub(super) async fn rely(
    client: &mut Client,
    txn: &Txn,
    impact: Impact,
    objects: Vec<ObjectId>,
) -> Result<Arc<Reliance>> {
    let (t, begun) = (txn, Instant::now());
    let code = (impact == Impact::ALL).then(|| Code {
        database: client.database.clone(),
        text: t.attempt.carry.routine.as_ref().map(|plan| plan.text()).unwrap_or_default(),
        deferred: t.attempt.deferred.clone(),
        is_in_link: client.view.is_in_link.clone(),
    });
    let courtesy = match t.attempt.carry.running {
        Some(_) => Courtesy::None,
        None if t.attempt.has_run => Courtesy::Closures,
        None => Courtesy::Waiting { since: begun },
    };
    let pid = client.info.lock().pid;
    let impact = if has(Bug::RelianceHoldsNothing) { Impact::NONE } else { impact };
    let (need, shared) = (Arc::new(Need { pid, impact, objects: Mutex::new(objects), code }), &client.shared);
    let list = |courtesy| shared.reliances.try_list(&need, courtesy, &shared.catalog.latest());
    match list(courtesy) {
        Ok(reliance) => Ok(Arc::new(reliance)),
        Err(_) => Box::pin(await_listing(client, txn, courtesy, list)).await.map(Arc::new),
    }
}

/// Waits until `list` succeeds with this `courtesy`, or with none in a deadlock.
async fn await_listing(
    client: &Client,
    txn: &Txn,
    courtesy: Courtesy,
    list: impl Fn(Courtesy) -> std::result::Result<Reliance, i32>,
) -> Result<Reliance> {
    let mut listed = None;
    let try_list = |asked| {
        let courtesy = if asked == Courtesy::None { asked } else { courtesy };
        list(courtesy).map(|reliance| listed = Some(reliance)).err()
    };
    let (services, id) = (client.ddl_services(txn), txn.attempt.kv.as_ref().and_then(|kv| kv.id()));
    let behind = || services.sessions_behind(id);
    client.info.lock().awaits = Awaited::SchemaChange;
    let opened = client.view.await_opening(&client.cancel, txn.attempt.has_run, try_list, behind).await;
    client.info.lock().awaits = Awaited::Nothing;
    opened.map(|()| listed.expect("the wait ends with the listing"))
}

pub(super) fn is_past_limit(client: &Client, txn: &Txn) -> bool {
    let lease = txn.attempt.lease.as_ref();
    lease.is_some_and(|lease| client.shared.kv.now().is_ok_and(|now| now.latest() > lease.guard().limit()))
}

/// `true` if the transaction runs at READ COMMITTED, or will.
pub(super) fn reads_committed(client: &Client, t: &Txn) -> bool {
    t.modes.reads(client.shared.server.cluster.weakest_isolation()) == Reads::Statement
}

/// The changes that spoil a query or a write, unless it reads a snapshot that its transaction has anyway.
fn exposure(client: &Client, t: &Txn, planned: &PlannedStatement) -> Option<Impact> {
    (!planned.is_read_only || t.retries() > 0 || reads_committed(client, t)).then(|| spoils(planned))
}

fn runs_code(catalog: &CatalogSnapshot, id: ObjectId) -> bool {
    matches!(catalog.object(id), Some(Object::Routine(_)))
        || catalog.table(TableId(id.0)).is_some_and(|table| !catalog.triggers(table).is_empty())
}

/// The changes that a client's statement must hold off from its start; `None` if it can run again, or reads no rows.
pub(crate) fn exposure_of_statement(
    client: &Client,
    txn: &Txn,
    call: &Call,
    snapshot: impl Fn() -> Arc<CatalogSnapshot>,
) -> Option<Impact> {
    let planned = &call.plan.planned;
    let t = txn.open().filter(|t| t.may_be_carried() && !t.calls.takes_late_locks)?;
    let cannot_run_again = || client.view.outside_calls() > 0 || !t.can_be_marked();
    let with_code = |otherwise| {
        let catalog = snapshot();
        if planned.uses.iter().any(|id| runs_code(&catalog, *id)) { Impact::ALL } else { otherwise }
    };
    let impact = match &planned.plan {
        StatementPlan::Ddl(_) if planned.writes_in_with => Some(Impact::ALL),
        StatementPlan::Ddl(ddl) => {
            matches!(**ddl, Ddl::CreateTableAs { .. } | Ddl::Refresh { .. }).then(|| with_code(Impact::READS))
        }
        StatementPlan::Session(command) => match &**command {
            SessionStatement::Declare { query, .. } => exposure(client, t, query),
            SessionStatement::LockTable { .. } => reads_committed(client, t).then_some(Impact::READS),
            SessionStatement::SetConstraints { .. } => Some(Impact::ALL),
            // Without code it looks only for the keys of constraints, and the carry does that again.
            SessionStatement::Copy(_) if copies_in(planned) => Some(with_code(Impact::ACTIONS)),
            SessionStatement::Copy(_) if cannot_run_again() => exposure(client, t, planned),
            _ => (is_routine(planned) && cannot_run_again()).then_some(Impact::ALL),
        },
        _ if call.suspends.is_some() || cannot_run_again() => exposure(client, t, planned),
        _ => None,
    };
    impact.filter(|_| t.can_rely())
}

/// Relies on the objects of the transaction and of a statement that is about to begin. That statement may need a new
/// plan afterwards.
pub(crate) async fn rely_ahead(
    session: &mut Session,
    impact: Impact,
    planned: &PlannedStatement,
) -> Result<()> {
    let mut objects = session.txn.used();
    objects.extend(&planned.uses);
    if let StatementPlan::Session(command) = &planned.plan {
        match &**command {
            SessionStatement::Declare { query, .. } => objects.extend(&query.uses),
            SessionStatement::LockTable { tables, .. } => {
                objects.extend(tables.iter().map(|t| ObjectId::from(t.id)))
            }
            _ => {}
        }
    }
    let reliance = rely(&mut session.client, &session.txn, impact, objects).await?;
    catch_up(session).await?;
    session.txn.attempt.carry.running = Some(reliance);
    Ok(())
}

/// Moves the transaction over the changes that a statement has let go first.
pub(crate) async fn catch_up(session: &mut Session) -> Result<()> {
    if is_past_limit(&session.client, &session.txn)
        && Box::pin(newest_catalog(&mut session.client)).await.is_some()
    {
        Box::pin(session.lease()).await?;
    }
    Ok(())
}

/// Called before FETCH starts a portal that Bind has made.
pub(crate) async fn before_portal(session: &mut Session, planned: &PlannedStatement) -> Result<()> {
    let t = session.txn.open().filter(|t| t.may_be_carried() && !t.calls.is_nested() && t.can_rely());
    match t.and_then(|t| exposure(&session.client, t, planned)) {
        Some(impact) => rely_ahead(session, impact, planned).await,
        None => Ok(()),
    }
}

/// Gives a new portal or cursor its snapshot. Returns the reliance that it must keep, if that is not all that it reads.
pub(crate) fn begin_portal(txn: &mut Txn, planned: &PlannedStatement) -> Option<Arc<Reliance>> {
    let kv = txn.attempt.kv.clone().filter(|_| !txn.attempt.kv_read_only)?;
    // A fixed snapshot from before a wait for a lock would end in a conflict.
    if planned.is_read_only || (planned.tag == CommandTag::Select && kv.reads() == Reads::Statement) {
        kv.take_snapshot();
    }
    // A load may read under locks too.
    if !planned.is_read_only || kv.reads() == Reads::Locked || kv.is_large() {
        return txn.attempt.carry.running.clone();
    }
    // A routine's reliance goes on.
    txn.attempt.carry.running.take_if(|_| !txn.calls.is_nested());
    None
}

/// Called when a routine has ended a transaction, and so cannot run again.
pub(crate) async fn continue_routine(session: &mut Session) -> Result<()> {
    if !session.txn.can_rely() {
        return Ok(());
    }
    rely_ahead(session, Impact::ALL, &meridian_services::unattended::write_placeholder()).await
}

/// Brings a committing transaction to the catalog in force. Returns the reliance for its deferred checks.
#[boxed]
pub(crate) async fn before_deferred_checks(session: &mut Session) -> Result<Option<Arc<Reliance>>> {
    let t = &mut session.txn;
    if !t.attempt.carry.is_on || t.attempt.kv.is_none() {
        return Ok(None);
    }
    let used = t.used();
    let reliance = rely(&mut session.client, &session.txn, Impact::ALL, used).await?;
    to_present(session).await.map(|()| Some(reliance))
}

/// Called before a routine runs a command that the statement's savepoint would not undo.
pub(crate) async fn before_command(session: &mut Session) -> Result<()> {
    if session.txn.can_undo_statement() {
        before_lasting_effect(&mut session.client, &mut session.txn).await?;
    }
    session.txn.effects.add(Effect::RoutineCommand);
    Ok(())
}

/// Called before the running statement sends a part of its answer, or acts outside its transaction.
///
/// # Errors
/// A conflict if a change has overtaken the statement. This is the last moment at which it can run again.
pub(crate) async fn before_lasting_effect(client: &mut Client, txn: &mut Txn) -> Result<()> {
    let Some(t) = txn.open_mut().filter(|t| t.attempt.kv.is_some() && t.can_rely()) else {
        return Ok(());
    };
    let is_query = t.attempt.carry.is_on
        && t.attempt.carry.routine.is_none()
        && t.attempt.carry.reading == Reading::Snapshot;
    let is_safe = is_query && has_read_in_time(t);
    if t.attempt.carry.running.is_some() || is_safe {
        return Ok(());
    }
    let used = t.used();
    if !t.attempt.carry.is_on {
        // A lone statement must be carried from here on, and has listed none of its locks.
        (t.attempt.carry.is_on, t.attempt.carry.is_running, t.attempt.carry.spoiled_by) =
            (true, true, Impact::ALL);
        t.attempt.deferred.footprint(|footprint| footprint.note_unlisted_locks(&used));
    }
    let impact = t.attempt.carry.spoiled_by;
    let reliance = rely(client, txn, impact, used).await?;
    if is_past_limit(client, txn) {
        Box::pin(refuse_if_overtaken(client, txn, &reliance)).await?;
    }
    let t = txn;
    if !t.is_block() && !t.has_more {
        // The commit follows at once.
        t.attempt.carry.locks.push(reliance.clone());
    }
    t.attempt.carry.running = Some(reliance);
    Ok(())
}

async fn refuse_if_overtaken(client: &mut Client, t: &mut Txn, reliance: &Reliance) -> Result<()> {
    let Some(newest) = newest_catalog(client).await else { return Ok(()) };
    let has_called_outside = client.view.outside_calls() > 0;
    let may_retry = client.settings.effective().transparent_retries;
    let snapshot = t.snapshot_timestamp();
    let Some(lease) = &mut t.attempt.lease else { return Ok(()) };
    let (old, new) = (lease.committed().clone(), newest.snapshot());
    let mut changed = reliance.need.reach(&old).0;
    changed.retain(|id| !old.means_the_same(new, *id) && old.can_carry(new, *id, false));
    if changed.is_empty() || has_called_outside || snapshot.is_some_and(|at| at <= lease.guard().limit()) {
        return Ok(());
    }
    lease.note_used(&changed);
    let runs_again =
        t.can_undo_statement() && t.attempt.carry.refused != new.version() && can_carry(t, &newest, false);
    t.attempt.carry.is_overtaken = runs_again;
    let starts_over = !t.is_explicit()
        && !t.is_beyond_retry()
        && !t.effects.has(Effect::Commit)
        && !t.effects.has(Effect::Session)
        && may_retry;
    if runs_again || starts_over { Err(outdated_plan()) } else { Ok(()) }
}

/// Ends the reliance of a statement, unless that is a COPY which waits for data.
pub(crate) fn release(session: &mut Session) {
    if let Some(t) = session.txn.open_mut().filter(|_| session.copy.is_none()) {
        t.attempt.carry.running = None;
    }
}
