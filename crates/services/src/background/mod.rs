//! The state of the work that has no client to see it fail: schedules, jobs, replication slots, subscriptions and
//! prepared transactions (docs/decisions/0153).
//!
//! Every node of a site that writes reads their records every two seconds. Metrics and alerts come from the last
//! reading, so they cost no request and depend on no leader.
//!
//! Invariant: an [`Overview`] is handed out for at most [`Background::FRESH_FOR`]. After that a node reports only its age.

mod jobs;
pub mod replication;

use std::sync::Arc;
use std::time::Duration;

use meridian_catalog::JobWork;
use meridian_datum::Result;
use meridian_exec::two_phase::Backlog;
use meridian_exec::{Slots, Subscriptions, sql_error};
use meridian_schema::ScheduleStatus;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::node::Services;
pub use jobs::JobsStatus;
pub use replication::{SlotStatus, SubscriptionStatus};

const LOOK_EVERY: Duration = Duration::from_secs(2);

/// The cluster's background work at one moment.
#[derive(Clone, Debug, Default)]
pub struct Overview {
    /// Those of backups come first.
    pub schedules: Vec<ScheduleStatus>,
    /// One entry for each kind that has a record.
    pub jobs: Vec<JobsStatus>,
    /// Temporary slots are left out, since they end with their sessions.
    pub slots: Vec<SlotStatus>,
    /// Those of all databases.
    pub subscriptions: Vec<SubscriptionStatus>,
    /// The transactions that wait for COMMIT PREPARED.
    pub prepared: Backlog,
    /// The number of locations and scopes whose last backup lacks a master key that was out of reach.
    pub backups_lacking_keys: usize,
    /// The number of backups and schedules that keep old versions for much longer than usual.
    pub backup_pins_overdue: usize,
    /// The tables that should lie by row and lie in the primary region, by their full names.
    pub misplaced_tables: Vec<String>,
    /// The slots, subscriptions, schedules and backups that have met another history (docs/decisions/0108).
    forks: [usize; 4],
}

/// A node's last reading, and the memory that comparisons with the next one need.
#[derive(Default)]
pub(crate) struct LastLook {
    /// When the node began to watch.
    began: Mutex<Option<Instant>>,
    overview: Mutex<Option<(Arc<Overview>, Instant)>>,
    prepared: Mutex<Option<(Backlog, Instant)>>,
    progress: Mutex<jobs::Progress>,
    failures: Mutex<replication::Failures>,
    losses: Mutex<replication::Losses>,
    /// The misplaced tables of a version of the catalog.
    misplaced: Mutex<(u64, Vec<String>)>,
}

impl LastLook {
    /// The sweep of prepared transactions reads their records anyway, and leaves its count here.
    pub(crate) fn note_prepared(&self, backlog: Backlog) {
        *self.prepared.lock() = Some((backlog, Instant::now()));
    }
}

/// A node's view of the cluster's background work.
pub struct Background {
    shared: Arc<Services>,
}

impl Background {
    /// An overview outlasts a change of leader, and is withdrawn in a longer outage.
    pub const FRESH_FOR: Duration = Duration::from_secs(30);

    /// The view of the factory's node.
    pub fn of(shared: &Arc<Services>) -> Self {
        Background { shared: shared.clone() }
    }

    /// How long ago the node last read all records, or else began to try. `None` at a site that does not write.
    pub fn age(&self) -> Option<Duration> {
        let last = &self.shared.background;
        let began = (*last.began.lock()).filter(|_| self.shared.kv.site_role().writes())?;
        let looked = last.overview.lock().as_ref().map_or(began, |(_, at)| *at);
        let swept = last.prepared.lock().as_ref().map_or(began, |(_, at)| *at);
        Some(looked.min(swept).elapsed())
    }

    /// The last reading, while it is fresh. A primary reports for its standby.
    pub fn overview(&self) -> Option<Arc<Overview>> {
        let shared = &self.shared;
        let (overview, at) = shared.background.overview.lock().clone()?;
        (at.elapsed() <= Self::FRESH_FOR && shared.kv.site_role().writes()).then_some(overview)
    }

    /// The number of followers that have met another history, by kind.
    pub fn forked(&self) -> Vec<(String, u64)> {
        let counts = self.overview().map(|overview| overview.forks).unwrap_or_default();
        let counts = ["slot", "subscription", "schedule", "backup"].into_iter().zip(counts);
        let counts = counts.chain([("standby", usize::from(self.shared.kv.site().has_forked()))]);
        counts.map(|(kind, count)| (kind.to_owned(), count as u64)).collect()
    }

    /// Runs for as long as the site writes.
    pub async fn watch(self) {
        // The readings of an earlier term may be of another history.
        let last = &self.shared.background;
        *last.began.lock() = Some(Instant::now());
        *last.overview.lock() = None;
        *last.prepared.lock() = None;
        *last.progress.lock() = jobs::Progress::default();
        loop {
            tokio::time::sleep(LOOK_EVERY).await;
            if let Err(error) = self.look().await {
                tracing::debug!(%error, "the background work could not be looked at");
            }
        }
    }

    /// Logs the names when they change, since a node's status carries only their number.
    fn misplaced_tables(&self) -> Vec<String> {
        let catalog = self.shared.catalog.latest();
        let mut last = self.shared.background.misplaced.lock();
        if last.0 == catalog.version() {
            return last.1.clone();
        }
        let regional = catalog.regional_databases().flat_map(|database| catalog.database_tables(database.id));
        let names: Vec<String> = (regional.filter(|table| catalog.is_misplaced(table)))
            .filter_map(|table| {
                let schema = catalog.schema_by_id(table.schema)?;
                let database = catalog.database_by_id(schema.database)?;
                Some(format!("{}.{}.{}", database.name, schema.name, table.name))
            })
            .collect();
        if !names.is_empty() && last.1 != names {
            tracing::warn!(tables = ?names, "tables are misplaced; repeat SET LOCALITY REGIONAL BY ROW");
        }
        *last = (catalog.version(), names.clone());
        names
    }

    /// Reads all records once.
    pub async fn look(&self) -> Result<()> {
        let (shared, services) = (&self.shared, self.shared.job_services()?);
        let (kv, last, began) = (&shared.kv, &shared.background, Instant::now());
        let store = Slots::new(kv.clone(), shared.server.cluster.gc_ttl());
        let slots = store.list().await?;
        let subscriptions = Subscriptions::new(kv.clone()).list().await?;
        let jobs = services.jobs().await?;
        let (now, site) = (kv.now().map_err(sql_error)?, kv.site());

        let unchecked = last.losses.lock().next_to_check(&slots, now);
        if let Some(slot) = unchecked {
            let catalog = shared.catalog.latest();
            let is_lost = store.is_lost(slot, &catalog).await?;
            last.losses.lock().note(slot, is_lost);
        }

        let open = jobs.iter().filter(|job| job.work == JobWork::Schedule && !job.state.is_over());
        let mut schedules: Vec<_> = open.map(|job| ScheduleStatus::of(job, now.latest())).collect();
        schedules.sort_by_key(|schedule| !schedule.is_backup());
        let forks = if site.stamp().is_some() {
            let (schedules, backups) = services.forked_backups(&jobs);
            let slots = slots.iter().filter(|slot| slot.has_forked(site.runs.as_ref())).count();
            [slots, subscriptions.iter().filter(|one| one.has_forked()).count(), schedules, backups]
        } else {
            [0; 4]
        };
        let kept = store.kept_at(now)?;
        let (pins, limits) = shared.server.cluster.backup_pins(&**kv);
        let overview = Overview {
            schedules,
            jobs: last.progress.lock().statuses(&jobs, now.latest()),
            slots: last.losses.lock().statuses(&slots, site.runs.as_ref(), now, kept),
            subscriptions: last.failures.lock().statuses(&subscriptions, now.latest()),
            prepared: last.prepared.lock().as_ref().map(|(backlog, _)| *backlog).unwrap_or_default(),
            backups_lacking_keys: services.backups_lacking_keys(&jobs),
            misplaced_tables: self.misplaced_tables(),
            backup_pins_overdue: pins.overdue(limits),
            forks,
        };
        *last.overview.lock() = Some((Arc::new(overview), began));
        services.tidy_pins(&pins, limits).await
    }
}
