//! Counts the followers that have met another history, for metrics and alerts (docs/decisions/0108).

use std::time::Duration;

use meridian_datum::Result;
use meridian_exec::{Slots, Subscriptions};

use crate::factory::SessionFactory;

const LOOK_EVERY: Duration = Duration::from_secs(2);

/// The counts of slots, subscriptions, schedules and backups.
pub(crate) type Forks = [usize; 4];

impl SessionFactory {
    /// The number of followers that have met another history, by kind. The primary counts for its standby's records.
    pub fn forked(&self) -> Vec<(String, u64)> {
        let site = self.shared.kv.site();
        let counts = if site.role.writes() { *self.shared.forks.lock() } else { Forks::default() };
        let counts = ["slot", "subscription", "schedule", "backup"].into_iter().zip(counts);
        let counts = counts.chain([("standby", usize::from(site.has_forked()))]);
        counts.map(|(kind, count)| (kind.to_owned(), count as u64)).collect()
    }

    /// Runs for ever, on every node of a site that writes.
    pub(crate) async fn watch_forks(self) {
        loop {
            tokio::time::sleep(LOOK_EVERY).await;
            if let Err(error) = self.count_forks().await {
                tracing::debug!(%error, "the followers could not be looked at");
            }
        }
    }

    pub(crate) async fn count_forks(&self) -> Result<()> {
        let (kv, site) = (&self.shared.kv, self.shared.kv.site());
        if site.stamp().is_none() {
            return Ok(());
        }
        let slots = Slots::new(kv.clone(), self.shared.server.cluster.gc_ttl()).list().await?;
        let slots = slots.iter().filter(|slot| slot.has_forked(site.runs.as_ref())).count();
        let subscriptions = Subscriptions::new(kv.clone()).list().await?;
        let subscriptions = subscriptions.iter().filter(|subscription| subscription.has_forked()).count();
        let (schedules, backups) = self.job_services()?.forked_backups().await?;
        *self.shared.forks.lock() = [slots, subscriptions, schedules, backups];
        Ok(())
    }
}
