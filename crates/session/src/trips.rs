//! The round trips that statements wait for: in their statistics, in EXPLAIN ANALYZE, and under
//! `enforce_home_region` (docs/decisions/0130).
//!
//! Invariant: a transaction that gets the error of `enforce_home_region` has not committed.

use std::sync::Arc;

use meridian_catalog::{CatalogSnapshot, Locality};
use meridian_datum::{Batch, DataType, Datum, EvalContext, SqlError, SqlState};
use meridian_exec::Analyzed;
use meridian_kv_api::trips;
use meridian_kv_api::trips::{Cause, Trip, Trips};
use meridian_plan::StatementPlan;
use meridian_plan::session::SessionStatement;
use meridian_services::statistics::Shape;

use crate::api::{CommandTag, ResultSink, RowDescription, Severity};
use crate::cache::CachedPlan;
use crate::client::Client;
use crate::session::Session;
use crate::txn::Txn;

pub(crate) fn spans_regions(client: &Client) -> bool {
    client.shared.kv.geography().spans_regions()
}

fn is_enforced(client: &Client) -> bool {
    client.settings.effective().enforces_home_region
}

#[cold]
fn outside_home(trip: &Trip) -> SqlError {
    SqlError::new(
        SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE,
        "statement needs a round trip to another region",
    )
    .with_detail(format!("The reason is: {trip}."))
    .with_hint("Connect to a node in the rows' region, or SET enforce_home_region = off.")
}

/// Forgets the trips that no statement has paid for, such as those of a rollback.
pub(crate) fn begin_request(client: &mut Client) {
    client.clock.shown_plan = None;
    trips::allow();
    trips::take();
    if client.visit.as_ref().is_some_and(|visit| visit.is_from_abroad()) {
        trips::note(Trip::new(Cause::Statement, client.shared.kv.geography().own_region()));
    }
}

/// Precedes a command of the session.
pub(crate) fn begin_command(session: &Session, plan: &CachedPlan) {
    if let StatementPlan::Session(command) = &plan.planned.plan
        && matches!(command.as_ref(), SessionStatement::Fetch { .. })
    {
        begin_fetch(&session.client);
    }
}

/// Precedes a fetch from a portal or a cursor, whose statement has begun earlier.
pub(crate) fn begin_fetch(client: &Client) {
    if spans_regions(client) && is_enforced(client) {
        trips::forbid();
    }
}

/// Fails if the work since [`trips::forbid`] has waited for another region.
pub(crate) fn check() -> Result<(), SqlError> {
    trips::allow().map_or(Ok(()), |trip| Err(outside_home(&trip)))
}

/// Like [`check`], at the end of a statement. Takes back its answer, which begins at `start`.
pub(crate) fn check_statement<T>(
    client: &mut Client,
    txn: &Txn,
    plan: &CachedPlan,
    result: Result<T, SqlError>,
    start: u64,
    sink: &mut dyn ResultSink,
) -> Result<T, SqlError> {
    let Err(error) = check() else { return result };
    // These may have taken effect already.
    let is_exempt = matches!(plan.planned.plan, StatementPlan::Ddl(_))
        || plan.planned.changes_cluster()
        || crate::walk::applies(client, txn, plan);
    if is_exempt || result.is_err() {
        return result;
    }
    if !sink.rewind(start) {
        client.withdraw_tag(sink);
    }
    Err(error)
}

/// A commit whose trips are counted.
pub(crate) struct Commit {
    /// The statement that pays for it.
    shape: Option<Arc<Shape>>,
    writes_global: bool,
}

impl Commit {
    /// Returns `None` outside a transaction.
    ///
    /// # Errors
    /// `enforce_home_region` is on, and the transaction has written a GLOBAL table.
    pub(crate) fn begin(
        client: &Client,
        catalog: &Arc<CatalogSnapshot>,
        txn: &Txn,
    ) -> Result<Option<Commit>, SqlError> {
        let Some(t) = txn.open() else {
            return Ok(None);
        };
        let written = t.attempt.deferred.footprint(|footprint| footprint.written().to_vec());
        let writes_global = written.into_iter().filter_map(|id| catalog.table(id)).any(|table| {
            catalog.regions_of(table).is_some() && catalog.locality_of(table) == Locality::Global
        });
        // A schema change concerns all regions.
        if is_enforced(client) && t.draft().is_none() {
            if writes_global {
                return Err(outside_home(&Trip::new(Cause::CommitWait, None)));
            }
            trips::guard_commit();
        }
        Ok(Some(Commit { shape: Commit::payer(client, t), writes_global }))
    }

    /// The same in a cluster of one region, where a snapshot's commit costs nothing.
    pub(crate) fn within_region(client: &Client, txn: &Txn) -> Option<Commit> {
        let t = txn.open().filter(|t| t.attempt.kv.is_some() && !t.attempt.kv_read_only)?;
        Some(Commit { shape: Commit::payer(client, t), writes_global: false })
    }

    fn payer(client: &Client, txn: &Txn) -> Option<Arc<Shape>> {
        match txn.is_explicit() {
            true => txn.attempt.kv.as_ref().map(|_| client.shared.statistics.commit().clone()),
            false => client.clock.last_shape.clone(),
        }
    }

    /// Replaces the error of a commit that the gateway has refused. An unknown outcome stays unknown.
    pub(crate) fn explain(error: SqlError) -> SqlError {
        match check() {
            Err(refusal) if error.state != SqlState::STATEMENT_COMPLETION_UNKNOWN => refusal,
            _ => error,
        }
    }

    /// The transaction has committed.
    pub(crate) fn end(self, client: &mut Client) {
        if self.writes_global {
            trips::note(Trip::new(Cause::CommitWait, None));
        }
        let trips = trips::take();
        self.shape.iter().for_each(|shape| shape.note_trips(&trips));
        if let Some(visit) = client.visit.as_ref() {
            visit.note_trips(&trips);
        }
        if let Some(shown) = &mut client.clock.shown_plan {
            shown.of_commit = trips;
        }
    }
}

/// The answer of EXPLAIN ANALYZE, which the trips of its implicit commit are still to be added to.
pub(crate) struct ShownPlan {
    analyzed: Analyzed,
    rows: Arc<RowDescription>,
    trips: Trips,
    of_commit: Trips,
    /// The answer's place in the sink, and its bytes unless they were flushed.
    start: u64,
    end: u64,
    bytes: Option<Vec<u8>>,
}

/// Sends the lines of EXPLAIN, and its tag.
pub(crate) fn send_lines(
    lines: &[String],
    rows: &RowDescription,
    eval: &EvalContext,
    sink: &mut dyn ResultSink,
) -> Result<(), SqlError> {
    let mut batch = Batch::with_capacity(&[DataType::Text], lines.len());
    for line in lines {
        batch.push_row(&[Datum::from(line.as_str())]);
    }
    sink.batch(rows, &batch, eval)?;
    sink.complete(CommandTag::Plain("EXPLAIN"));
    Ok(())
}

/// Sends the answer of EXPLAIN ANALYZE.
pub(crate) fn send_analyzed(
    client: &mut Client,
    txn: &Txn,
    analyzed: Analyzed,
    rows: Arc<RowDescription>,
    eval: &EvalContext,
    sink: &mut dyn ResultSink,
) -> Result<(), SqlError> {
    let (start, trips) = (sink.position(), trips::so_far());
    send_lines(&analyzed.lines(&trips, spans_regions(client)), &rows, eval, sink)?;
    // A visit keeps no statistics, so its commit would find these trips again.
    if let Some(visit) = client.visit.as_ref() {
        visit.note_trips(&trips::take());
    }
    if txn.open().is_some_and(|t| !t.is_explicit()) {
        let (end, bytes) = (sink.position(), sink.appended(start).map(<[u8]>::to_vec));
        let shown = ShownPlan { analyzed, rows, trips, of_commit: Trips::default(), start, end, bytes };
        client.clock.shown_plan = Some(Box::new(shown));
    }
    Ok(())
}

/// Follows an implicit commit. If EXPLAIN ANALYZE was its last statement, the answer is sent anew with the commit's
/// trips. A notice names them if the answer has left already.
pub(crate) fn amend_plan(client: &mut Client, txn: &Txn, sink: &mut dyn ResultSink) -> Result<(), SqlError> {
    let Some(mut shown) = client.clock.shown_plan.take() else { return Ok(()) };
    if shown.of_commit == Trips::default() {
        return Ok(());
    }
    let is_last = sink.position() == shown.end && sink.appended(shown.start) == shown.bytes.as_deref();
    if is_last && shown.bytes.is_some() && sink.rewind(shown.start) {
        shown.trips.extend(&shown.of_commit);
        let lines = shown.analyzed.lines(&shown.trips, spans_regions(client));
        return send_lines(&lines, &shown.rows, &client.eval_context(txn), sink);
    }
    if shown.of_commit.total() == 0 {
        return Ok(());
    }
    let message = format!("round trips of the commit: {}", shown.of_commit);
    client.notice(sink, Severity::Notice, &SqlError::new(SqlState::SUCCESSFUL_COMPLETION, message));
    Ok(())
}
