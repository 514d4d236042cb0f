//! Vouches for the history at each waking and at regular times, so that the gaps between runs stay short.

use std::sync::Arc;

use meridian_kv_api::{Kv, Runs, VOUCH_EVERY};
use meridian_types::{Duration, Gate, Timestamp};
use tokio::time::{sleep, timeout};

use super::driver::Warnings;
use super::{ANSWER_WITHIN, Done, RoleHost};
use crate::Site;

const LOOK_EVERY: std::time::Duration = std::time::Duration::from_millis(500);

/// The other nodes leave the vouching to the driver for so much longer.
const GRACE: Duration = Duration::from_secs(3);

fn may_vouch(site: &Site) -> bool {
    site.version.has(Gate::History) && site.gateway.site_role().writes()
}

/// Begins the node's run before its first client, who may bring a receipt of another history. [`run`] repeats a failure.
pub(super) async fn at_start(site: &Site) {
    if may_vouch(site) {
        let _repeated = timeout(ANSWER_WITHIN, vouch(site)).await;
    }
}

/// Runs on every node, for ever.
pub(super) async fn run(site: Arc<Site>, host: Arc<dyn RoleHost>) {
    let (mut warnings, mut vouched_waking) = (Warnings::default(), None);
    loop {
        sleep(LOOK_EVERY).await;
        let Some(now) = site.gateway.now().ok().filter(|_| may_vouch(&site)) else { continue };
        let patience = if host.is_driver() { VOUCH_EVERY } else { VOUCH_EVERY + GRACE };
        let is_old = |runs: &Runs| runs.last().end + patience <= now.earliest();
        let waking = Some(site.gateway.woke());
        if waking != vouched_waking || site.gateway.site().runs.as_ref().is_none_or(is_old) {
            let outcome = vouch(&site).await;
            vouched_waking = waking.filter(|_| outcome.is_ok());
            warnings.note("vouch for the cluster's history", outcome);
        }
    }
}

async fn vouch(site: &Site) -> Done {
    site.gateway.vouch(Timestamp::ZERO).await?;
    site.gateway.refresh_site().await?;
    Ok(())
}
