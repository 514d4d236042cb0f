//! `ALTER DATABASE ... SET REGIONAL AUTONOMY`. The executor checks the conditions that depend on nodes.

use meridian_catalog::{Regions, Survival};
use meridian_datum::{DataType, Datum, Result, SqlError, SqlState, parse_text};
use meridian_types::{Duration, Gate};

use super::DdlBinder;

/// A shorter autonomy would not outlast the ordinary leases.
const SECONDS_MIN: i128 = 5;
const SECONDS_MAX: i128 = 30 * DAY_SECONDS;
const DAY_SECONDS: i128 = 86_400;
const MICROS: i128 = 1_000_000;

impl DdlBinder<'_> {
    /// The duration that the statement names.
    pub(super) fn autonomy(&self, text: &str) -> Result<Duration> {
        if !self.ctx.snapshot.has(Gate::Regions4) {
            let version = Gate::Regions4.version();
            return Err(SqlError::unsupported("REGIONAL AUTONOMY before the upgrade is finalized")
                .with_hint(format!("Upgrade all nodes, then run SET CLUSTER SETTING version = {version}.")));
        }
        let Datum::Interval(interval) = parse_text(self.ctx.eval, text, &DataType::Interval)? else {
            return Err(SqlError::internal("an interval was read as another type"));
        };
        let days = i128::from(interval.months) * 30 + i128::from(interval.days);
        let micros = days * DAY_SECONDS * MICROS + i128::from(interval.us);
        if !(SECONDS_MIN * MICROS..=SECONDS_MAX * MICROS).contains(&micros) {
            let message = "regional autonomy must last between 5 seconds and 30 days";
            return Err(SqlError::new(SqlState::INVALID_PARAMETER_VALUE, message)
                .with_hint("To end it: ALTER DATABASE ... RESET REGIONAL AUTONOMY"));
        }
        Ok(Duration::from_micros(micros as u64))
    }
}

/// Refuses autonomy together with the goal REGION.
pub(super) fn check_goal(regions: &Regions) -> Result<()> {
    if regions.autonomy.is_none() || regions.survival == Survival::Zone {
        return Ok(());
    }
    let message = "regional autonomy needs the goal SURVIVE ZONE FAILURE";
    Err(SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
        .with_detail("Rows that survive the loss of a region need a second region for each commit.")
        .with_hint("Choose one of the two: SURVIVE ZONE FAILURE, or RESET REGIONAL AUTONOMY."))
}
