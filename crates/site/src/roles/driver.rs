//! The loops of the node that drives its site. They are apart, so that a slow step cannot delay a renewal.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use meridian_kv_api::{Kv, SiteRole};
use meridian_standby::Step;
use tokio::time::{Instant, sleep, timeout};

use super::{Done, RoleHost, hello, lease, pair, promote, record, rejoin, switch};
use crate::Site;

/// How often a loop looks for work.
pub(super) const TICK: Duration = Duration::from_millis(250);

const HELLO_EVERY: Duration = Duration::from_secs(1);

const ELECT_EVERY: Duration = Duration::from_millis(500);

const WARN_EVERY: Duration = Duration::from_secs(30);

/// Logs the failures of a loop, without flooding the log.
#[derive(Default)]
pub(super) struct Warnings(Option<Instant>);

impl Warnings {
    pub(super) fn note(&mut self, work: &str, outcome: Done) {
        if let Err(error) = outcome
            && self.0.is_none_or(|last| last.elapsed() >= WARN_EVERY)
        {
            self.0 = Some(Instant::now());
            tracing::warn!(%error, "cannot {work}");
        }
    }
}

pub(super) async fn run(site: Arc<Site>, host: Arc<dyn RoleHost>) {
    let is_needed = || site.gateway.site_role() != SiteRole::Alone && host.is_driver();
    loop {
        let status = site.gateway.site();
        if status.role == SiteRole::Alone {
            site.gateway.site_changed(&status).await;
        } else if is_needed() {
            let replaced = async {
                while is_needed() {
                    sleep(ELECT_EVERY).await;
                }
            };
            tokio::select! {
                biased;
                () = replaced => {}
                () = repeat(&site, "renew the view lease", TICK, || Box::pin(lease::keep(&site))) => {}
                () = repeat(&site, "take the site's next step", TICK, || step(&site, &*host)) => {}
                () = repeat(&site, "reach the other site", HELLO_EVERY, || Box::pin(greet(&site))) => {}
                () = promote::watch(&site) => {}
            }
        } else {
            sleep(ELECT_EVERY).await;
        }
    }
}

/// Does the work after each period, and at once when the role changes.
async fn repeat<'a>(site: &Site, name: &str, period: Duration, work: impl Fn() -> BoxFuture<'a, Done>) {
    let mut warnings = Warnings::default();
    loop {
        let status = site.gateway.site();
        warnings.note(name, work().await);
        let _quiet = timeout(period, site.gateway.site_changed(&status)).await;
    }
}

fn step<'a>(site: &'a Arc<Site>, host: &'a dyn RoleHost) -> BoxFuture<'a, Done> {
    let state = record::cached(site);
    match state.step {
        Step::Primary => Box::pin(lease::adjust(site, host, state)),
        Step::Switching => Box::pin(switch::expire(site, state)),
        Step::Rejoining => Box::pin(rejoin::finish(site, state)),
        Step::Pairing => Box::pin(pair::finish(site, host, state)),
        Step::Promoting | Step::Beginning => Box::pin(promote::finish(site, state)),
        Step::Alone | Step::Standby | Step::Deposed | Step::Detached => Box::pin(std::future::ready(Ok(()))),
    }
}

async fn greet(site: &Arc<Site>) -> Done {
    let state = record::cached(site);
    if !state.other.is_empty() && state.step != Step::Pairing {
        hello::exchange(site).await?;
    }
    Ok(())
}
