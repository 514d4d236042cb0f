//! The cluster's part in a pair of sites, for balancers, Prometheus and the console. It comes from the node's memory,
//! so it needs neither a quorum nor SQL.

use std::sync::Arc;

use meridian_kv_api::{Kv, SiteRole, SiteStatus};
use meridian_standby::SiteState;
use meridian_types::Timestamp;
use serde_json::{Value, json};

use super::metrics::write_gauge;
use crate::site::SiteHost;
use crate::standby::moment;

/// The console warns of a standby that is further behind.
const LAG_HIGH_SECONDS: f64 = 5.0;

/// One node's knowledge at one moment.
pub(super) struct SiteSeen {
    status: Arc<SiteStatus>,
    state: SiteState,
    now: Timestamp,
}

impl SiteSeen {
    /// `None` before the node runs.
    pub(super) fn of(host: &SiteHost) -> Option<Self> {
        let member = host.member()?;
        let now = member.gateway.now().map_or_else(|_| meridian_node::machine_time(), |now| now.latest());
        Some(SiteSeen {
            status: member.gateway.site(),
            state: member.gateway.site_state().unwrap_or_default(),
            now,
        })
    }

    /// Why the site serves no statement, or no write if `must_write`.
    pub(super) fn obstacle(&self, must_write: bool) -> Option<String> {
        let site = &self.status;
        match site.role {
            _ if site.is_open(self.now) => None,
            SiteRole::Standby if must_write => Some("this site is a standby".to_owned()),
            SiteRole::Standby => {
                site.frontier.is_none().then(|| "this standby has not copied its primary yet".to_owned())
            }
            SiteRole::Closed => Some(format!("this site is closed: it is {}", site.state)),
            _ if site.is_paused => Some("this site is switching over".to_owned()),
            _ => Some("this site's view lease has ended: it cannot reach the view service".to_owned()),
        }
    }

    fn lag_seconds(&self) -> Option<f64> {
        self.status.lag(self.now).map(|lag| lag.as_nanos() as f64 / 1e9)
    }

    fn lease_seconds(&self) -> Option<f64> {
        let end = self.status.lease_end.filter(|_| self.status.role == SiteRole::Primary)?;
        Some(end.as_nanos().saturating_sub(self.now.as_nanos()) as f64 / 1e9)
    }

    fn is_exposed(&self) -> bool {
        self.status.role == SiteRole::Primary && self.state.synchronous && !self.status.lossless
    }

    pub(super) fn alerts(&self) -> Vec<String> {
        if let Some(obstacle) = self.obstacle(false) {
            return vec![obstacle];
        }
        let behind = match self.lag_seconds() {
            _ if self.status.role == SiteRole::Alone => None,
            Some(lag) => (lag > LAG_HIGH_SECONDS).then(|| format!("the standby is {lag:.0} s behind")),
            None => Some("the standby has reported no complete copy".to_owned()),
        };
        let exposed =
            self.is_exposed().then(|| "synchronous commits are answered without the standby".to_owned());
        behind.into_iter().chain(exposed).collect()
    }

    /// Leaves out `held_by`, which can show the key of a row: this answer needs no login by default.
    pub(super) fn json(&self) -> Value {
        let (site, at) = (&self.status, |at: Timestamp| moment(at.as_nanos()));
        let history = site
            .history
            .iter()
            .rev()
            .map(|v| json!({ "view": v.number, "cut": at(v.cut), "began": at(v.beginning) }));
        json!({
            "name": site.name,
            "role": site.role.name(),
            "state": site.state,
            "view": site.view,
            "frontier": site.frontier.and_then(at),
            "lag_seconds": self.lag_seconds(),
            "synchronous": self.state.synchronous,
            "lossless": site.lossless,
            "lease_seconds": self.lease_seconds(),
            "other_name": self.state.other_name,
            "other_nodes": self.state.other,
            "arbiter": self.state.arbiter,
            "history": history.collect::<Vec<_>>(),
            "alerts": self.alerts(),
        })
    }

    pub(super) fn metrics(&self) -> String {
        let (site, flag) = (&self.status, |is: bool| f64::from(u8::from(is)));
        let lag =
            if site.role == SiteRole::Alone { 0.0 } else { self.lag_seconds().unwrap_or(f64::INFINITY) };
        let mut out = String::new();
        let mut gauge = |name: &str, help: &str, value: f64| write_gauge(&mut out, name, help, value);
        gauge("site_writable", "1 while this site takes writes.", flag(site.is_open(self.now)));
        gauge(
            "site_closed",
            "1 at a former primary, until it has rejoined.",
            flag(site.role == SiteRole::Closed),
        );
        gauge("site_view", "The number of the view.", site.view as f64);
        gauge(
            "site_lease_seconds",
            "The rest of a primary's view lease.",
            self.lease_seconds().unwrap_or(f64::INFINITY),
        );
        gauge("standby_lag_seconds", "The age of the standby's frontier.", lag);
        gauge("standby_bypassed", "1 while a synchronous primary answers alone.", flag(self.is_exposed()));
        out
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn second(n: u64) -> Timestamp {
        Timestamp::from_nanos(n * 1_000_000_000)
    }

    fn seen(role: SiteRole, frontier: Option<u64>, lease_end: Option<u64>) -> SiteSeen {
        let status = SiteStatus {
            role,
            frontier: frontier.map(second),
            lease_end: lease_end.map(second),
            ..SiteStatus::default()
        };
        SiteSeen { status: Arc::new(status), state: SiteState::default(), now: second(100) }
    }

    #[test]
    fn balancers_find_only_sites_that_serve() {
        let serves = |site: SiteSeen| [false, true].map(|must_write| site.obstacle(must_write).is_none());
        assert_eq!(serves(seen(SiteRole::Alone, None, None)), [true, true]);
        assert_eq!(serves(seen(SiteRole::Primary, None, Some(110))), [true, true]);
        assert_eq!(serves(seen(SiteRole::Primary, Some(99), Some(99))), [false, false]);
        assert_eq!(serves(seen(SiteRole::Standby, Some(99), None)), [true, false]);
        assert_eq!(serves(seen(SiteRole::Standby, None, None)), [false, false]);
        assert_eq!(serves(seen(SiteRole::Closed, Some(99), None)), [false, false]);
    }

    #[test]
    fn only_a_pair_can_be_behind() {
        let alone = seen(SiteRole::Alone, None, None);
        assert!(alone.alerts().is_empty() && alone.metrics().contains("\nmeridian_standby_lag_seconds 0\n"));
        assert!(seen(SiteRole::Primary, Some(99), None).alerts().is_empty());
        assert_eq!(seen(SiteRole::Primary, Some(40), None).alerts(), ["the standby is 60 s behind"]);
        assert!(
            seen(SiteRole::Primary, None, None).metrics().contains("\nmeridian_standby_lag_seconds +Inf\n")
        );
    }
}
