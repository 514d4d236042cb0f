//! Receipts carry causality between sessions, nodes and clusters (docs/develop/receipts.md).
//!
//! **a statement after a receipt sees each of its commits that reaches this cluster, or fails.** The statement
//! first waits until the commits have arrived. Its snapshot then lies at or above them, and so has them all (I-8).

pub mod outcome;
pub mod token;
pub mod wait;

use std::sync::Arc;

use meridian_available::Context;
use meridian_catalog::DatabaseId;
use meridian_datum::{Result, SqlError};
use meridian_kv_api::{Kv, SiteStatus};
use meridian_types::{Duration, Timestamp};

use crate::node::Services;
use outcome::Outcome;
use token::{Receipt, Stamp, Trace};

/// A timestamp further ahead of the clock is refused, so that no receipt can delay commits for long.
const AHEAD_MAX: Duration = Duration::from_secs(1);

/// The commits that a session has made or has waited for.
#[derive(Clone, Debug, Default)]
pub struct Causes {
    /// The view and timestamp of the newest one in this cluster. It covers the earlier ones, since none was lost.
    view: u64,
    pub at: Timestamp,
    /// The newest state that a strict transaction has read. It binds available ones, and is no part of the receipt.
    read: Timestamp,
    /// The stamps of other clusters, and the traces of other databases.
    pub foreign: Receipt,
    /// The trace of the session's database.
    trace: Option<(DatabaseId, Trace)>,
    /// The timestamp from which snapshots have all of that trace, if it is known.
    pub trace_committed: Option<Timestamp>,
    /// The `after_receipt` that has arrived, and the timestamp from which snapshots have it.
    pub arrived: Option<(Arc<str>, Timestamp)>,
    /// The view in which a statement has committed apart from the session's transaction, at an unknown timestamp.
    pub unstamped: Option<u64>,
    /// The text of the last ParameterStatus.
    pub told: String,
}

/// Lower bounds of a session's snapshots.
#[derive(Clone, Copy, Debug, Default)]
pub struct Floors {
    /// From `after_receipt`. It binds every read.
    pub given: Timestamp,
    /// From the session's whole receipt. It binds reads of bounded staleness.
    pub seen: Timestamp,
}

impl Causes {
    pub fn note(&mut self, view: u64, at: Timestamp) {
        (self.view, self.at) = (self.view.max(view), self.at.max(at));
    }

    pub fn note_read(&mut self, at: Timestamp) {
        self.read = self.read.max(at);
    }

    /// The trace, to add to it.
    pub fn trace_of(&mut self, database: DatabaseId) -> &mut Trace {
        self.trace_committed = None;
        self.trace.take_if(|(known, _)| *known != database);
        &mut self.trace.get_or_insert_with(|| (database, Trace::default())).1
    }

    /// The context that an available transaction must see. It includes the session's strict commits and reads.
    pub fn context(&self) -> Context {
        let context = self.trace.as_ref().map(|(_, trace)| trace.context.clone()).unwrap_or_default();
        Context { base: context.base.max(self.at).max(self.read), ..context }
    }

    /// True if `covers` holds for [`Causes::context`], which this does not build.
    pub fn is_covered(&self, covers: impl Fn(&Context) -> bool) -> bool {
        covers(&Context { base: self.at.max(self.read), ..Context::default() })
            && self.trace.as_ref().is_none_or(|(_, trace)| covers(&trace.context))
    }

    /// The context for whose commit a strict transaction must wait.
    pub fn uncommitted(&self) -> Option<(DatabaseId, Context)> {
        let (database, trace) = self.trace.as_ref().filter(|_| self.trace_committed.is_none())?;
        Some((*database, trace.context.clone()))
    }

    pub fn note_committed(&mut self, at: Timestamp) {
        self.trace_committed = Some(at);
    }

    /// The session's receipt. It always has a stamp of this cluster.
    pub fn receipt(&self, site: &SiteStatus) -> Receipt {
        let view = if self.view == 0 { site.view } else { self.view };
        let trace = self.trace.clone().map(|(database, trace)| ((site.lineage, database), trace));
        self.foreign.clone().with([Stamp { lineage: site.lineage, view, at: self.at }]).with_traces(trace)
    }

    /// The timestamp from which snapshots have `after`, if it has arrived.
    pub fn arrival(&self, after: Option<&str>) -> Option<Timestamp> {
        self.arrived.as_ref().filter(|(text, _)| Some(&**text) == after).map(|(_, at)| *at)
    }

    /// The value of `receipt` or `lineage`; `None` for any other name.
    pub fn show(&self, name: &str, after: Option<&str>, kv: &dyn Kv) -> Option<String> {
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
pub fn checked(text: &str, kv: &dyn Kv) -> Result<Receipt> {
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
pub async fn outcome(text: &str, shared: &Services) -> Result<&'static str> {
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
pub fn merge(first: &str, second: &str, kv: &dyn Kv) -> Result<String> {
    Ok(checked(first, kv)?.and(checked(second, kv)?).within_limit()?.to_string())
}
