//! What the threads of a node share.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use meridian_shard::Input;
use meridian_storage::StorageError;
use meridian_types::NodeId;
use parking_lot::Mutex;

use crate::background::Hurry;
use crate::clock::NodeClock;
use crate::copies::Copies;
use crate::counters::Counters;
use crate::disk::Disk;
use crate::driver::Driver;
use crate::load::{Load, LogWaits};
use crate::node::NodeOptions;
use crate::peers::Peers;
use crate::planted::Bugs;
use crate::repair::Repairs;
use crate::replicas::Replicas;
use crate::scans::Scans;
use crate::snapshots::Snapshots;
use crate::turn::Turns;
use crate::upkeep::Upkeep;

pub(crate) struct Inner {
    pub(crate) node: NodeId,
    pub(crate) driver: Arc<dyn Driver>,
    pub(crate) options: NodeOptions,
    pub(crate) clock: Arc<NodeClock>,
    pub(crate) disk: Arc<Disk>,
    pub(crate) replicas: Replicas,
    pub(crate) peers: Arc<Peers>,
    pub(crate) turns: Turns,
    pub(crate) snapshots: Arc<Snapshots>,
    pub(crate) repairs: Arc<Repairs>,
    pub(crate) upkeep: Arc<Upkeep>,
    pub(crate) scans: Arc<Scans>,
    pub(crate) copies: Arc<Copies>,
    pub(crate) counters: Arc<Counters>,
    pub(crate) planted: Bugs,
    pub(crate) stopped: AtomicBool,
    pub(crate) load: Mutex<Load>,
    pub(crate) load_looks: AtomicU64,
    pub(crate) log_waits: Mutex<LogWaits>,
    pub(crate) size_looks: AtomicU64,
}

impl Inner {
    pub(crate) fn new(config: crate::NodeConfig, driver: Arc<dyn Driver>) -> Result<Self, StorageError> {
        let (counters, planted) = (Arc::new(Counters::default()), Bugs::default());
        let turns = Turns::new(&config.options, driver.clone(), &planted);
        let peers = Arc::new(Peers::new(&config, &driver, &counters, &planted)?);
        let disk = Arc::new(Disk::new(
            config.data,
            config.log,
            &config.options,
            &config.clock,
            &counters,
            &planted,
        )?);
        let (node, clock, horizons) = (config.node, &config.clock, config.horizons);
        let snapshots = Snapshots::new(node, config.seed, disk.clone(), clock.clone(), counters.clone());
        let repairs = Repairs::new((node, config.seed), disk.clone(), clock.clone(), counters.clone());
        let upkeep =
            Upkeep::new(node, config.options, disk.clone(), clock.clone(), counters.clone(), horizons);
        let copies = Arc::new(Copies::new(disk.clone()));
        let replicas =
            Replicas::new((node, config.seed), config.options, clock, &disk, &peers, &counters, &planted);
        let scans = Scans::new(peers.clone(), driver.clone(), counters.clone(), planted.clone());
        Ok(Inner {
            planted,
            node: config.node,
            driver,
            options: config.options,
            clock: config.clock,
            disk,
            replicas,
            peers,
            turns,
            snapshots: Arc::new(snapshots),
            repairs: Arc::new(repairs),
            upkeep: Arc::new(upkeep),
            scans: Arc::new(scans),
            copies,
            counters,
            stopped: AtomicBool::new(false),
            load: Mutex::default(),
            load_looks: AtomicU64::new(0),
            log_waits: Mutex::default(),
            size_looks: AtomicU64::new(0),
        })
    }

    /// See [`Peers::keep_marks`].
    pub(crate) fn keep_marks(self: &Arc<Self>) {
        if let Err(error) = self.peers.keep_marks(&self.disk) {
            self.disk_failed(&error);
        }
    }

    pub(crate) fn is_stopped(&self) -> bool {
        self.stopped.load(Ordering::Acquire)
    }

    /// Stops all groups from voting and leading here until the process restarts. The replicas are told in the
    /// background, because the caller may hold one's lock.
    pub(crate) fn disk_failed(self: &Arc<Self>, error: &StorageError) {
        if self.disk.mark_failed() {
            return;
        }
        tracing::error!(%error, "storage failed: this node stops voting and leading");
        let inner = self.clone();
        self.in_background("disk-failed".to_owned(), Hurry::Some, async move {
            for cell in inner.replicas.cells().all() {
                inner.replicas.step(&inner, &cell, Input::StorageFailed);
            }
        });
    }
}
