//! Finds out whether tentative writes are committed or rejected.

use std::time::Duration;

use meridian_available::VersionVector;
use meridian_catalog::DatabaseId;
use meridian_datum::Result;
use meridian_kv_api::{KvTxn, ReadBound, ReadOnlyOptions};
use meridian_types::Timestamp;

use super::merging;
use crate::factory::Shared;
use crate::receipts::outcome::Outcome;
use crate::receipts::token::Trace;

const POLL: Duration = Duration::from_millis(20);

async fn outcome_in(rows: &dyn KvTxn, database: DatabaseId, trace: &Trace) -> Result<Outcome> {
    let applied = merging::applied(rows, database).await?;
    for dot in &trace.own {
        if applied.contains(*dot) && merging::rejection(rows, database, *dot).await?.is_some() {
            return Ok(Outcome::Rejected);
        }
    }
    let is_committed =
        applied.covers(&trace.context.seen) && trace.own.iter().all(|dot| applied.contains(*dot));
    Ok(if is_committed { Outcome::Committed } else { Outcome::Tentative })
}

impl Shared {
    /// A strong snapshot, or on a standby one at the frontier.
    pub(super) fn committed_rows(&self) -> Box<dyn KvTxn> {
        let site = self.kv.site();
        let bound = site.frontier.filter(|_| !site.role.writes()).map_or(ReadBound::Strong, ReadBound::At);
        self.kv.begin_read_only(ReadOnlyOptions { bound, single_operation: false })
    }

    /// The outcome of a receipt's tentative writes. A copy that is cut off answers by its base.
    pub(crate) async fn outcome_of(&self, database: DatabaseId, trace: &Trace) -> Result<Outcome> {
        if let Some(state) = self.copies.get(database).and_then(|copy| copy.current()) {
            let known = outcome_in(&*state.base.rows, database, trace).await?;
            if known != Outcome::Tentative {
                return Ok(known);
            }
        }
        let rows = self.committed_rows();
        self.unless_cut_off(outcome_in(&*rows, database, trace)).await.unwrap_or(Ok(Outcome::Tentative))
    }

    /// Waits until the writes are committed or rejected. Returns a timestamp from which snapshots have them.
    pub(super) async fn await_applied(
        &self,
        database: DatabaseId,
        writes: &VersionVector,
    ) -> Result<Timestamp> {
        let state = self.copies.get(database).and_then(|copy| copy.current());
        if let Some(state) = state.filter(|state| state.base.applied.covers(writes)) {
            return Ok(state.base.at);
        }
        loop {
            let rows = self.committed_rows();
            if merging::applied(&*rows, database).await?.covers(writes) {
                return Ok(rows.read_timestamp().unwrap_or_default());
            }
            tokio::time::sleep(POLL).await;
        }
    }
}
