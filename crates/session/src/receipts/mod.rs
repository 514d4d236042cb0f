//! Receipts carry causality between sessions, nodes and clusters (docs/receipts.md).
//!
//! **a statement after a receipt sees each of its commits that reaches this cluster, or fails.** The statement
//! first waits until the commits have arrived. Its snapshot then lies at or above them, and so has them all (I-8).

mod outcome;
pub(crate) mod token;
mod wait;

use std::sync::Arc;

use meridian_datum::{Result, SqlError, SqlState};
use meridian_exec::sql_error;
use meridian_kv_api::{Kv, Reads, SiteStatus};
use meridian_plan::session::SessionStatement;
use meridian_plan::{ParsedStatement, PlannedStatement, StatementPlan};
use meridian_types::{Duration, Timestamp};

use crate::api::ResultSink;
use crate::session::Session;
use crate::txn::Txn;
use outcome::Outcome;
use token::{Receipt, Stamp};

/// A timestamp further ahead of the clock is refused, so that no receipt can delay commits for long.
const AHEAD_MAX: Duration = Duration::from_secs(1);

/// The commits that a session has made or has waited for.
#[derive(Clone, Debug, Default)]
pub(crate) struct Causes {
    /// The view and timestamp of the newest one in this cluster. It covers the earlier ones, since none was lost.
    view: u64,
    at: Timestamp,
    /// The stamps of other clusters.
    foreign: Receipt,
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

    /// The session's receipt. It always has a stamp of this cluster.
    fn receipt(&self, site: &SiteStatus) -> Receipt {
        let view = if self.view == 0 { site.view } else { self.view };
        self.foreign.clone().with([Stamp { lineage: site.lineage, view, at: self.at }])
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
            self.receipt(&kv.site()).with(awaited.stamps()).to_string()
        })
    }
}

/// Parses a client's receipt, and compares it with the clock.
fn checked(text: &str, kv: &dyn Kv) -> Result<Receipt> {
    let receipt: Receipt = text.parse()?;
    let limit = kv.now().map_err(sql_error)?.latest() + AHEAD_MAX;
    if receipt.stamps().any(|stamp| stamp.at > limit) {
        return Err(SqlError::invalid_parameter("the receipt lies in the future")
            .with_hint("Check the clock of the cluster that has issued it."));
    }
    Ok(receipt)
}

/// `meridian.outcome`
pub(crate) fn outcome(text: &str, kv: &dyn Kv) -> Result<&'static str> {
    Ok(Outcome::of(&checked(text, kv)?, &kv.site()).unwrap_or(Outcome::Unknown).name())
}

/// `meridian.merge_receipts`
pub(crate) fn merge(first: &str, second: &str, kv: &dyn Kv) -> Result<String> {
    Ok(checked(first, kv)?.with(checked(second, kv)?.stamps()).within_limit()?.to_string())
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
        let receipt = checked(&text, &*self.shared.kv)?;
        let at = self.wait_for_arrival(&receipt).await?;
        let has_cursors = self.portals.any(crate::portal::Portal::has_pending_reads);
        if let Some(t) = &mut self.transaction {
            t.raise_snapshot(at, has_cursors)?;
        }
        let site = self.shared.kv.site();
        let mut causes = self.info.lock().causes.clone();
        causes.foreign = causes.foreign.with(receipt.stamps().filter(|stamp| stamp.lineage != site.lineage));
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
        Ok(Floors { given, seen: causes.at })
    }

    /// Remembers a statement whose commit the session's transaction will not report.
    pub(crate) fn note_commits_apart(&self, planned: &PlannedStatement) {
        if commits_apart(planned) {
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
        if !self.settings.lock().effective().receipts.is_monotonic {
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
