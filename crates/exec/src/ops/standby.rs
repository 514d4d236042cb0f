//! `meridian.standby`, and the errors of statements that only a primary runs.

use meridian_datum::{Datum, Interval, Result, SqlError, SqlState};
use meridian_kv_api::{Kv, SiteRole};

use super::cluster::{int, text, timestamptz};
use crate::context::Statement;
use crate::kv_error::sql_error;

/// Refuses a feature on a standby.
///
/// # Errors
/// 0A000
pub fn refuse_on_standby(kv: &dyn Kv, feature: &str) -> Result<()> {
    if kv.site_role() != SiteRole::Standby {
        return Ok(());
    }
    Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, format!("{feature} cannot be used on a standby"))
        .with_hint("Connect to the primary, for example with target_session_attrs=read-write."))
}

pub(super) fn row(stmt: &Statement) -> Result<Vec<Datum>> {
    let (site, now) = (stmt.kv.site(), stmt.kv.now().map_err(sql_error)?.earliest());
    let lag = site.lag(now).map(|lag| Interval::new(0, 0, (lag.as_nanos() / 1_000) as i64));
    // The bounds of a span are values of rows.
    let held_by = site.held_by.as_ref().filter(|_| stmt.authority().is_superuser());
    Ok(vec![
        int(site.view),
        text(site.role.name()),
        text(site.state),
        site.frontier.map_or(Datum::Null, timestamptz),
        lag.map_or(Datum::Null, Datum::Interval),
        site.lossless.into(),
        site.lease_end.map_or(Datum::Null, timestamptz),
        held_by.map_or(Datum::Null, text),
        if site.name.is_empty() { Datum::Null } else { text(&site.name) },
    ])
}
