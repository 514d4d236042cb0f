//! A session's [receipts](meridian_services::receipts): the waits before a statement, and the commits that it has seen.

use meridian_datum::{Result, SqlError, SqlState};
use meridian_kv_api::Reads;
use meridian_plan::session::SessionStatement;
use meridian_plan::{ParsedStatement, PlannedStatement, StatementPlan};
use meridian_services::receipts::token::{Receipt, Stamp};
use meridian_services::receipts::{Floors, checked, wait};
use meridian_types::Timestamp;

use crate::api::ResultSink;
use crate::catalog_access::PastCatalog;
use crate::client::Client;
use crate::session::Session;
use crate::txn::Txn;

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
    /// Waits for `after_receipt`, merges it into the session's receipt, and moves on to a catalog that has its commits.
    pub(crate) async fn await_receipt(&mut self) -> Result<()> {
        let Some(text) = self.client.settings.lock().after_receipt() else { return Ok(()) };
        let mut receipt = checked(&text, &*self.client.shared.kv)?;
        let (site, is_available) = (self.client.shared.kv.site(), self.client.is_available(&self.txn));
        let is_local = |stamp: Stamp| stamp.lineage == site.lineage && stamp.view == site.view;
        let mut at = match is_available && receipt.stamps().all(is_local) {
            true => receipt.stamps().map(|stamp| stamp.at).max().unwrap_or_default(),
            false => self.client.wait_for_arrival(&receipt).await?,
        };
        let database =
            self.client.shared.known_catalog().database(&self.client.database).map(|database| database.id);
        let trace = database.and_then(|database| receipt.traces.remove(&(site.lineage, database)));
        if let Some(database) = database.filter(|_| is_available || trace.is_some()) {
            let mut context = trace.as_ref().map(|trace| trace.context.clone()).unwrap_or_default();
            context.base = context.base.max(at);
            at = self.client.await_given(&self.txn, database, &context).await?.unwrap_or(at);
        }
        let has_cursors = self.portals.any(crate::run::portal::Portal::has_pending_reads);
        // A read-only transaction may have written temporary tables.
        let has_written = self.temporary.is_some() && self.client.info.lock().has_id;
        if let Some(t) = self.txn.open_mut().filter(|t| !t.available.has_begun()) {
            t.raise_snapshot(at, has_cursors || has_written)?;
        }
        let site = self.client.shared.kv.site();
        let mut causes = self.client.info.lock().causes.clone();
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
        self.client.info.lock().causes = causes;
        self.fresh_catalog().await
    }
}

impl Client {
    /// `true` if the statement must first wait for `after_receipt`.
    pub(crate) fn awaits_receipt(&self, txn: &Txn, parsed: &ParsedStatement) -> bool {
        if !self.settings.effective().receipts.may_wait {
            return false;
        }
        let Some(after) = self.settings.lock().after_receipt() else { return false };
        self.info.lock().causes.arrival(Some(&after)).is_none()
            && !txn.is_failed()
            && !parsed.is_session_only()
    }

    async fn wait_for_arrival(&mut self, receipt: &Receipt) -> Result<Timestamp> {
        let timeout = self.settings.effective().receipts.timeout.unwrap_or(std::time::Duration::MAX);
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
    pub(crate) fn floors(&self, past: &PastCatalog) -> Result<Floors> {
        let after = self.settings.lock().after_receipt();
        let causes = &self.info.lock().causes;
        let given = causes.arrival(after.as_deref()).unwrap_or_default();
        if past.current.as_ref().is_some_and(|past| past.at < given) {
            return Err(SqlError::invalid_parameter("the timestamp of the read lies before the receipt")
                .with_hint("Use a bounded staleness such as 'max 10s', or RESET after_receipt."));
        }
        Ok(Floors { given, seen: causes.at.max(causes.trace_committed.unwrap_or_default()) })
    }

    /// Remembers a statement whose commit the session's transaction will not report.
    pub(crate) fn note_commits_apart(&self, txn: &Txn, planned: &PlannedStatement) {
        if commits_apart(planned) && !txn.open().is_some_and(|t| t.available.is_at_base()) {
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

    /// Notes what the open transaction has read. Under `monotonic_reads`, its snapshot becomes part of the receipt.
    pub(crate) fn note_reads(&self, txn: &Txn) {
        if !self.note_tentative_reads(txn)
            && self.settings.effective().receipts.is_monotonic
            && let Some(at) = self.newest_read(txn)
        {
            self.info.lock().causes.note(self.shared.kv.site().view, at);
        }
    }

    /// Makes later available statements wait for all that a strict transaction has read. Call it only if its last
    /// statement has succeeded: a read that fails in a partition must not close the copy to the session.
    pub(crate) fn note_strict_reads(&self, txn: &Txn) {
        if txn.attempt.has_read_tables
            && self.shared.copies.is_used()
            && !txn.available.is_at_base()
            && let Some(at) = self.newest_read(txn)
        {
            self.info.lock().causes.note_read(at);
        }
    }

    fn newest_read(&self, txn: &Txn) -> Option<Timestamp> {
        let attempt = &txn.open()?.attempt;
        let kv = attempt.kv.as_ref()?;
        // Locking reads see the newest rows.
        if attempt.kv_read_only {
            kv.read_timestamp()
        } else {
            self.shared.kv.now().ok().map(|now| now.latest())
        }
    }

    /// See [`Causes::show`].
    pub(crate) fn show_causes(&self, name: &str) -> Option<String> {
        let after = self.settings.lock().after_receipt();
        self.info.lock().causes.show(name, after.as_deref(), &*self.shared.kv)
    }

    /// Under `report_receipt`, sends a receipt that has changed as ParameterStatus.
    pub(crate) fn report_receipt(&self, sink: &mut dyn ResultSink) {
        if !self.settings.effective().receipts.is_reported {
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
    /// The store's transaction is not replaced while it `is_in_use`.
    fn raise_snapshot(&mut self, at: Timestamp, is_in_use: bool) -> Result<()> {
        let Some(kv) = self.attempt.kv.as_ref().filter(|_| !self.has_own_snapshots()) else { return Ok(()) };
        let snapshot = kv.read_timestamp();
        if self.attempt.kv_read_only && snapshot.is_none() && self.attempt.savepoints.is_empty() && !is_in_use
        {
            // Nothing was read, as after `SELECT set_config(...)`. The next statement begins with the new bound.
            self.attempt.kv = None;
            return Ok(());
        }
        let will_read_present = !self.attempt.kv_read_only
            && !self.attempt.began_stale
            && (snapshot.is_none() || matches!(self.attempt.reads, Reads::Locked | Reads::Statement));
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
