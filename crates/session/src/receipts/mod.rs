//! Receipts carry causality between sessions, nodes and clusters (docs/receipts.md).
//!
//! **a statement after a receipt sees each of its commits that reaches this cluster, or fails.** The statement
//! first waits until the commits have arrived. Its snapshot then lies at or above them, and so has them all (I-8).

pub(crate) mod outcome;
pub(crate) mod token;
mod wait;

use std::sync::Arc;

use meridian_available::Context;
use meridian_catalog::DatabaseId;
use meridian_datum::{Result, SqlError, SqlState};
use meridian_kv_api::{Kv, Reads, SiteStatus};
use meridian_plan::session::SessionStatement;
use meridian_plan::{ParsedStatement, PlannedStatement, StatementPlan};
use meridian_types::{Duration, Timestamp};

use crate::api::ResultSink;
use crate::factory::Shared;
use crate::session::Session;
use crate::txn::Txn;
use outcome::Outcome;
use token::{Receipt, Stamp, Trace};

/// A timestamp further ahead of the clock is refused, so that no receipt can delay commits for long.
const AHEAD_MAX: Duration = Duration::from_secs(1);

/// The commits that a session has made or has waited for.
#[derive(Clone, Debug, Default)]
pub(crate) struct Causes {
    /// The view and timestamp of the newest one in this cluster. It covers the earlier ones, since none was lost.
    view: u64,
    at: Timestamp,
    /// The stamps of other clusters, and the traces of other databases.
    foreign: Receipt,
    /// The trace of the session's database.
    trace: Option<(DatabaseId, Trace)>,
    /// The timestamp from which snapshots have all of that trace, if it is known.
    trace_committed: Option<Timestamp>,
    /// The `after_receipt` that has arrived, and the timestamp from which snapshots have it.
    arrived: Option<(Arc<str>, Timestamp)>,
    /// The view in which a statement has committed apart from the session's transaction, at an unknown timestamp.
    unstamped: Option<u64>,
    /// The text of the last ParameterStatus.
    told: String,
}

/// Lower bounds of a session's snapshots.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Floors {
    /// From `after_receipt`. It binds every read.
    pub(crate) given: Timestamp,
    /// From the session's whole receipt. It binds reads of bounded staleness.
    pub(crate) seen: Timestamp,
}

impl Causes {
    pub(crate) fn note(&mut self, view: u64, at: Timestamp) {
        (self.view, self.at) = (self.view.max(view), self.at.max(at));
    }

    /// The trace, to add to it.
    pub(crate) fn trace_of(&mut self, database: DatabaseId) -> &mut Trace {
        self.trace_committed = None;
        self.trace.take_if(|(known, _)| *known != database);
        &mut self.trace.get_or_insert_with(|| (database, Trace::default())).1
    }

    /// The context that an available transaction must see. It includes the session's strict commits.
    pub(crate) fn context(&self) -> Context {
        let context = self.trace.as_ref().map(|(_, trace)| trace.context.clone()).unwrap_or_default();
        Context { base: context.base.max(self.at), ..context }
    }

    /// True if `covers` holds for [`Causes::context`], which this does not build.
    pub(crate) fn is_covered(&self, covers: impl Fn(&Context) -> bool) -> bool {
        covers(&Context { base: self.at, ..Context::default() })
            && self.trace.as_ref().is_none_or(|(_, trace)| covers(&trace.context))
    }

    /// The context for whose commit a strict transaction must wait.
    pub(crate) fn uncommitted(&self) -> Option<(DatabaseId, Context)> {
        let (database, trace) = self.trace.as_ref().filter(|_| self.trace_committed.is_none())?;
        Some((*database, trace.context.clone()))
    }

    pub(crate) fn note_committed(&mut self, at: Timestamp) {
        self.trace_committed = Some(at);
    }

    /// The session's receipt. It always has a stamp of this cluster.
    fn receipt(&self, site: &SiteStatus) -> Receipt {
        let view = if self.view == 0 { site.view } else { self.view };
        let trace = self.trace.clone().map(|(database, trace)| ((site.lineage, database), trace));
        self.foreign.clone().with([Stamp { lineage: site.lineage, view, at: self.at }]).with_traces(trace)
    }

    /// The timestamp from which snapshots have `after`, if it has arrived.
    fn arrival(&self, after: Option<&str>) -> Option<Timestamp> {
        self.arrived.as_ref().filter(|(text, _)| Some(&**text) == after).map(|(_, at)| *at)
    }

    /// The value of `receipt` or `lineage`; `None` for any other name.
    pub(crate) fn show(&self, name: &str, after: Option<&str>, kv: &dyn Kv) -> Option<String> {
        if name.eq_ignore_ascii_case("lineage") {
            return Some(format!("{:032x}", kv.site().lineage));
        }
        name.eq_ignore_ascii_case("receipt").then(|| {
            let awaited = after.filter(|_| self.arrival(after).is_none());
            let awaited: Receipt = awaited.and_then(|text| text.parse().ok()).unwrap_or_default();
            self.receipt(&kv.site()).and(awaited).to_string()
        })
    }
}

/// Parses a client's receipt, and compares it with the clock.
fn checked(text: &str, kv: &dyn Kv) -> Result<Receipt> {
    let receipt: Receipt = text.parse()?;
    // A copy needs no clock: it takes a receipt in only once its base has reached it.
    let limit = kv.now().map_or(Timestamp::MAX, |now| now.latest() + AHEAD_MAX);
    let bases = receipt.traces.values().map(|trace| trace.context.base);
    if receipt.stamps().map(|stamp| stamp.at).chain(bases).any(|at| at > limit) {
        return Err(SqlError::invalid_parameter("the receipt lies in the future")
            .with_hint("Check the clock of the cluster that has issued it."));
    }
    Ok(receipt)
}

/// `meridian.outcome`
pub(crate) async fn outcome(text: &str, shared: &Shared) -> Result<&'static str> {
    let (receipt, site) = (checked(text, &*shared.kv)?, shared.kv.site());
    let mut outcome = Outcome::of(&receipt, &site).unwrap_or(Outcome::Unknown);
    for ((lineage, database), trace) in &receipt.traces {
        if *lineage == site.lineage {
            outcome = outcome.max(shared.outcome_of(*database, trace).await?);
        }
    }
    Ok(outcome.name())
}

/// `meridian.merge_receipts`
pub(crate) fn merge(first: &str, second: &str, kv: &dyn Kv) -> Result<String> {
    Ok(checked(first, kv)?.and(checked(second, kv)?).within_limit()?.to_string())
}

/// `true` if the statement may commit through transactions other than the session's.
fn commits_apart(planned: &PlannedStatement) -> bool {
    use SessionStatement as S;
    match &planned.plan {
        StatementPlan::Ddl(_) => true,
        StatementPlan::Session(s) => {
            matches!(**s, S::CommitPrepared(_) | S::Backup(_) | S::Subscription(_) | S::SetCluster { .. })
        }
        _ => false,
    }
}

impl Session {
    /// `true` if the statement must first wait for `after_receipt`.
    pub(crate) fn awaits_receipt(&self, parsed: &ParsedStatement) -> bool {
        let Some(after) = self.settings.lock().after_receipt() else { return false };
        self.info.lock().causes.arrival(Some(&after)).is_none()
            && !self.is_failed()
            && !parsed.is_session_only()
    }

    /// Waits for `after_receipt`, merges it into the session's receipt, and moves on to a catalog that has its commits.
    pub(crate) async fn await_receipt(&mut self) -> Result<()> {
        let Some(text) = self.settings.lock().after_receipt() else { return Ok(()) };
        let mut receipt = checked(&text, &*self.shared.kv)?;
        let (site, is_available) = (self.shared.kv.site(), self.is_available());
        let is_local = |stamp: Stamp| stamp.lineage == site.lineage && stamp.view == site.view;
        let mut at = match is_available && receipt.stamps().all(is_local) {
            true => receipt.stamps().map(|stamp| stamp.at).max().unwrap_or_default(),
            false => self.wait_for_arrival(&receipt).await?,
        };
        let database = self.shared.known_catalog().database(&self.database).map(|database| database.id);
        let trace = database.and_then(|database| receipt.traces.remove(&(site.lineage, database)));
        if let Some(database) = database.filter(|_| is_available || trace.is_some()) {
            let mut context = trace.as_ref().map(|trace| trace.context.clone()).unwrap_or_default();
            context.base = context.base.max(at);
            at = self.await_given(database, &context).await?.unwrap_or(at);
        }
        let has_cursors = self.portals.any(crate::portal::Portal::has_pending_reads);
        if let Some(t) = self.transaction.as_mut().filter(|t| !t.available.has_begun()) {
            t.raise_snapshot(at, has_cursors)?;
        }
        let site = self.shared.kv.site();
        let mut causes = self.info.lock().causes.clone();
        causes.foreign = causes.foreign.with(receipt.stamps().filter(|stamp| stamp.lineage != site.lineage));
        causes.foreign = causes.foreign.with_traces(receipt.traces);
        if let Some((database, given)) = database.zip(trace) {
            let trace = causes.trace_of(database);
            trace.context.merge(&given.context);
            trace.own = given.own;
        }
        causes.note(site.view, at);
        causes.receipt(&site).within_limit()?;
        causes.arrived = Some((text, at));
        self.info.lock().causes = causes;
        self.fresh_catalog().await
    }

    async fn wait_for_arrival(&mut self, receipt: &Receipt) -> Result<Timestamp> {
        let timeout = self.settings.lock().effective().receipts.timeout.unwrap_or(std::time::Duration::MAX);
        let database = self.shared.catalog.latest().database(&self.database).map(|database| database.id);
        let mut awaited = String::new();
        let arrival = wait::arrival(&self.shared.kv, receipt, database, &mut awaited);
        let arrived = self.cancel.guard(tokio::time::timeout(timeout, arrival)).await?;
        arrived.unwrap_or_else(|_| {
            Err(SqlError::new(SqlState::QUERY_CANCELED, "canceling statement due to receipt timeout")
                .with_detail(format!("{awaited} has not reached the receipt."))
                .with_hint("Read where the receipt was issued, or raise receipt_timeout."))
        })
    }

    /// The bounds of a new snapshot. Returns 22023 if a read of the past would lie below `after_receipt`.
    pub(crate) fn floors(&self) -> Result<Floors> {
        let after = self.settings.lock().after_receipt();
        let causes = &self.info.lock().causes;
        let given = causes.arrival(after.as_deref()).unwrap_or_default();
        if self.past.current.as_ref().is_some_and(|past| past.at < given) {
            return Err(SqlError::invalid_parameter("the timestamp of the read lies before the receipt")
                .with_hint("Use a bounded staleness such as 'max 10s', or RESET after_receipt."));
        }
        Ok(Floors { given, seen: causes.at.max(causes.trace_committed.unwrap_or_default()) })
    }

    /// Remembers a statement whose commit the session's transaction will not report.
    pub(crate) fn note_commits_apart(&self, planned: &PlannedStatement) {
        if commits_apart(planned) && !self.transaction.as_ref().is_some_and(|t| t.available.is_at_base()) {
            let site = self.shared.kv.site();
            self.info.lock().causes.unstamped = site.role.writes().then_some(site.view);
        }
    }

    /// Merges the commits of such statements into the receipt. They have been answered, so the present covers them.
    pub(crate) fn stamp_commits_apart(&self) {
        let causes = &mut self.info.lock().causes;
        if let Some(view) = causes.unstamped
            && let Ok(now) = self.shared.kv.now()
        {
            causes.note(view, now.latest());
            causes.unstamped = None;
        }
    }

    /// Under `monotonic_reads`, merges the open transaction's snapshot into the receipt.
    pub(crate) fn note_reads(&self) {
        if self.note_tentative_reads() || !self.settings.lock().effective().receipts.is_monotonic {
            return;
        }
        let Some(t) = &self.transaction else { return };
        // Locking reads see the newest rows.
        let present = || self.shared.kv.now().ok().map(|now| now.latest());
        let at = t.kv.as_ref().and_then(|kv| if t.kv_read_only { kv.read_timestamp() } else { present() });
        if let Some(at) = at {
            self.info.lock().causes.note(self.shared.kv.site().view, at);
        }
    }

    /// See [`Causes::show`].
    pub(crate) fn show_causes(&self, name: &str) -> Option<String> {
        let after = self.settings.lock().after_receipt();
        self.info.lock().causes.show(name, after.as_deref(), &*self.shared.kv)
    }

    /// Under `report_receipt`, sends a receipt that has changed as ParameterStatus.
    pub(crate) fn report_receipt(&self, sink: &mut dyn ResultSink) {
        if !self.settings.lock().effective().receipts.is_reported {
            return;
        }
        let text = self.show_causes("receipt").unwrap_or_default();
        let told = &mut self.info.lock().causes.told;
        if *told != text {
            sink.parameter_status("receipt", &text);
            *told = text;
        }
    }
}

impl Txn {
    /// Makes later reads see the commits up to `at`, which has passed. Returns 25001 if the snapshot is fixed below it.
    fn raise_snapshot(&mut self, at: Timestamp, has_cursors: bool) -> Result<()> {
        let Some(kv) = self.kv.as_ref().filter(|_| !self.kv_is_spent) else { return Ok(()) };
        let snapshot = kv.read_timestamp();
        if self.kv_read_only && snapshot.is_none() && self.savepoints.is_empty() && !has_cursors {
            // Nothing was read, as after `SELECT set_config(...)`. The next statement begins with the new bound.
            self.kv = None;
            return Ok(());
        }
        let will_read_present = !self.kv_read_only
            && !self.began_stale
            && (snapshot.is_none() || matches!(self.reads, Reads::Locked | Reads::Statement));
        if will_read_present || snapshot >= Some(at) {
            return Ok(());
        }
        Err(SqlError::new(
            SqlState::ACTIVE_SQL_TRANSACTION,
            "the transaction's snapshot is older than the receipt",
        )
        .with_hint("SET after_receipt before the transaction's first query."))
    }
}
