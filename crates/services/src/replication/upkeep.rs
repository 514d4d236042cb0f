//! A node's background work for the change log: it begins the log after an upgrade, and trims it. The same task
//! sweeps up after prepared transactions, and tells the catalog of later upgrades.

use std::sync::Arc;
use std::time::Duration;

use meridian_datum::Result;
use meridian_exec::{record_logging_families, trim_change_log, two_phase};
use meridian_types::{Gate, Spoken};

use crate::node::Services;

/// How often a node looks whether the log may begin. The look reads only memory.
const LOOK_FOR_GATE: Duration = Duration::from_millis(500);

/// How often it looks for a new version of the catalog, in which more families may hold a log. That reads only memory.
const LOOK_FOR_FAMILIES: Duration = Duration::from_secs(1);

/// How often it looks whether a trim is due.
const LOOK_FOR_TRIM: Duration = Duration::from_secs(60);

/// At every so many looks it also reads the records of dropped tables.
const LOOKS_PER_DROPS: u64 = 60;

impl Services {
    /// Runs until `shutdown` resolves. The server spawns it once per node.
    pub async fn keep_change_log(self: Arc<Self>, shutdown: impl Future<Output = ()> + Send) {
        let shared = &self;
        let work = async {
            while !shared.catalog.latest().logs_changes() {
                tokio::time::sleep(LOOK_FOR_GATE).await;
                if shared.server.cluster.has(Gate::ChangeLog)
                    && let Err(error) = self.begin_change_log().await
                {
                    tracing::debug!(%error, "the change log could not be begun");
                }
            }
            let mut trimmed = 0;
            for look in 1_u64.. {
                tokio::time::sleep(LOOK_FOR_TRIM).await;
                // The history of schema changes grows only with the catalog's version.
                let version = shared.catalog.version();
                if version != trimmed {
                    match meridian_schema::trim_history(&*shared.kv).await {
                        Ok(()) => trimmed = version,
                        Err(error) => {
                            tracing::debug!(%error, "the history of schema changes was not trimmed")
                        }
                    }
                }
                if look.is_multiple_of(LOOKS_PER_DROPS)
                    && let Err(error) =
                        meridian_schema::trim_drops(&*shared.kv, shared.server.cluster.gc_ttl()).await
                {
                    tracing::debug!(%error, "the records of dropped tables were not trimmed");
                }
                let (catalog, retention) = (shared.catalog.latest(), shared.server.cluster.gc_ttl());
                if let Err(error) = trim_change_log(&*shared.kv, &catalog, retention).await {
                    tracing::debug!(%error, "the change log could not be trimmed");
                }
            }
        };
        tokio::select! {
            biased;
            () = shutdown => {}
            () = work => {}
            () = self.sweep_prepared() => {}
            () = self.sweep_slot_entries() => {}
            () = self.follow_upgrade() => {}
            () = self.follow_families() => {}
        }
    }

    /// Tells the trimmer of each family that may hold a log. Never returns.
    async fn follow_families(&self) {
        let (mut recorded, mut known) = (None, Vec::new());
        loop {
            tokio::time::sleep(LOOK_FOR_FAMILIES).await;
            let catalog = self.catalog.latest();
            if recorded == Some(catalog.version()) || !self.kv.site_role().writes() {
                continue;
            }
            match record_logging_families(&*self.kv, &catalog, self.server.cluster.gc_ttl(), &mut known).await
            {
                Ok(()) => recorded = Some(catalog.version()),
                Err(error) => tracing::debug!(%error, "the families with a change log could not be recorded"),
            }
        }
    }

    /// Ends the logging for slots that were dropped here, or whose sessions have died anywhere. Never returns.
    async fn sweep_slot_entries(self: &Arc<Self>) {
        loop {
            let _is_due = tokio::time::timeout(LOOK_FOR_TRIM, self.dropped_slot.notified()).await;
            if let Err(error) = self.unlist_slots().await {
                tracing::debug!(%error, "the logging for dropped slots could not be ended");
            }
        }
    }

    /// Opens the catalog's gates from version 4 on, each once the cluster has its version. Never returns.
    async fn follow_upgrade(self: &Arc<Self>) {
        let (shared, versions) = (self, Gate::Catalog4.version()..=Spoken::BUILD.newest);
        let is_closed =
            |gate: &Gate| versions.contains(&gate.version()) && !shared.catalog.latest().has(*gate);
        while let Some(gate) = Gate::ALL.into_iter().find(is_closed) {
            tokio::time::sleep(LOOK_FOR_GATE).await;
            // Version 4 implies the gates of version 3, so the change log begins first.
            if shared.server.cluster.has(gate)
                && shared.catalog.latest().logs_changes()
                && let Err(error) = self.open_gate(gate).await
            {
                tracing::debug!(%error, "the catalog could not be told of the upgrade");
            }
        }
        std::future::pending().await
    }

    pub async fn open_gate(self: &Arc<Self>, gate: Gate) -> Result<()> {
        self.job_services()?.open_gate(gate).await
    }

    pub async fn begin_change_log(self: &Arc<Self>) -> Result<()> {
        self.job_services()?.begin_change_log().await
    }
}

/// How often a node looks for what others have left unfinished.
const SWEEP_PAUSE: Duration = Duration::from_secs(5);

impl Services {
    /// Releases the locks that dead nodes have left behind. Never resolves.
    pub(crate) async fn sweep_prepared(&self) {
        loop {
            tokio::time::sleep(SWEEP_PAUSE).await;
            match two_phase::sweep(&*self.kv).await {
                Ok(backlog) => self.background.note_prepared(backlog),
                Err(error) => tracing::debug!(%error, "prepared transactions could not be swept"),
            }
        }
    }
}
