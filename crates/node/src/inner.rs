//! What the threads of a node share.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use meridian_kernel::Poller;
use meridian_paxos::Envelope;
use meridian_rpc::admin::NodeAddress;
use meridian_rpc::peer::Transport;
use meridian_shard::{Config, CreateReplica, Input, Recovery, Replica};
use meridian_storage::{StorageError, WriteBatch};
use meridian_types::{GroupId, NodeId};
use parking_lot::{Mutex, RwLock};

use crate::background::Starter;
use crate::bell::{Bell, Driving};
use crate::clock::NodeClock;
use crate::copies::Copies;
use crate::counters::Counters;
use crate::disk::Disk;
use crate::disk::readers::Readers;
use crate::node::NodeOptions;
use crate::peers::calls::Calls;
use crate::peers::contacts::Contacts;
use crate::peers::marks::Marks;
use crate::peers::round_trips::RoundTrips;
use crate::replicas::cell::{Cell, Phase};
use crate::replicas::cells::Cells;
use crate::replicas::early::Early;
use crate::replicas::resting::Resting;
use crate::snapshots::Snapshots;
use crate::turn::applies::ApplyJob;
use crate::turn::backlog::Backlog;
use crate::turn::log_thread::LogThread;
use crate::turn::log_writer::{Done, Inbox, LogObserver, LogWriter};
use crate::turn::timer::Timer;
use crate::upkeep::Upkeep;

/// Cross-shard work that a replica asks for and that needs routing. Called on the node's own threads: it must not
/// block.
pub trait RecoveryHandler: Send + Sync {
    /// Does `work` for `group`, of which a replica lives here. Doing nothing is safe: the replica asks again.
    fn recover(&self, group: GroupId, work: Recovery);
}

pub(crate) struct Inner {
    pub(crate) node: NodeId,
    pub(crate) driving: Driving,
    pub(crate) starter: Starter,
    pub(crate) seed: u64,
    pub(crate) options: NodeOptions,
    peers: Mutex<Vec<NodeId>>,
    pub(crate) clock: Arc<NodeClock>,
    pub(crate) disk: Arc<Disk>,
    pub(crate) readers: Readers,
    pub(crate) transport: Arc<dyn Transport>,
    pub(crate) cells: Cells,
    next_request: AtomicU64,
    pub(crate) calls: Calls,
    /// `None` in a node that tasks drive.
    pub(crate) log_thread: Option<LogThread>,
    pub(crate) log_writer: LogWriter,
    pub(crate) applier: Inbox<(Arc<Cell>, ApplyJob)>,
    /// Held shared while a small batch is written, so that a stop can wait for that.
    pub(crate) applying: RwLock<()>,
    pub(crate) timer: Timer,
    pub(crate) snapshots: Arc<Snapshots>,
    pub(crate) upkeep: Arc<Upkeep>,
    pub(crate) early: Mutex<Early>,
    pub(crate) resting: Resting,
    pub(crate) contacts: Contacts,
    pub(crate) round_trips: RoundTrips,
    pub(crate) scans: Arc<crate::scans::Scans>,
    pub(crate) copies: Arc<Copies>,
    pub(crate) traces: crate::traces::Traces,
    pub(crate) counters: Arc<Counters>,
    pub(crate) backlog: Backlog,
    pub(crate) recovery: OnceLock<Arc<dyn RecoveryHandler>>,
    /// Where this node's history has got to, and the others' as they have said.
    pub(crate) marks: Marks,
    #[cfg(feature = "planted-bugs")]
    pub(crate) planted: OnceLock<crate::Planted>,
    pub(crate) stopped: AtomicBool,
    pub(crate) load_looks: AtomicU64,
    pub(crate) size_looks: AtomicU64,
}

impl Inner {
    pub(crate) fn new(config: crate::NodeConfig, driving: Driving) -> Result<Self, StorageError> {
        let disk = Arc::new(Disk::new(config.data, config.log, &config.options));
        let counters = Arc::new(Counters::default());
        let (node, clock, horizons) = (config.node, &config.clock, config.horizons);
        let snapshots = Snapshots::new(
            node,
            config.seed,
            disk.clone(),
            clock.clone(),
            counters.clone(),
            horizons.clone(),
        );
        let upkeep =
            Upkeep::new(node, config.options, disk.clone(), clock.clone(), counters.clone(), horizons);
        let copies = Arc::new(Copies::new(disk.clone()));
        let poller = (driving == Driving::Threads).then(Poller::new).transpose();
        let poller =
            poller.map_err(|error| StorageError::NoFiles { detail: error.to_string() })?.map(Arc::new);
        let log_bell = || poller.clone().map_or_else(|| Bell::new(driving), Bell::Poller);
        let log_thread =
            poller.clone().map(|poller| LogThread::new(poller.clone(), config.transport.open_links(poller)));
        Ok(Inner {
            marks: Marks::load(disk.log_reader())?,
            #[cfg(feature = "planted-bugs")]
            planted: OnceLock::new(),
            node: config.node,
            driving,
            starter: Starter::new(driving),
            seed: config.seed,
            options: config.options,
            peers: Mutex::default(),
            clock: config.clock,
            readers: Readers::new(disk.clone(), counters.clone()),
            disk,
            transport: config.transport,
            cells: Cells::default(),
            next_request: AtomicU64::new(0),
            calls: Calls::new(config.seed),
            log_thread,
            traces: Default::default(),
            log_writer: LogWriter::new(log_bell()),
            applier: Inbox::new(Bell::new(driving)),
            applying: RwLock::default(),
            timer: Timer::new(log_bell()),
            snapshots: Arc::new(snapshots),
            upkeep: Arc::new(upkeep),
            early: Mutex::default(),
            resting: Resting::new(config.seed << 20),
            contacts: Contacts::default(),
            round_trips: RoundTrips::default(),
            scans: Arc::default(),
            copies,
            counters,
            backlog: Backlog::new(config.options.backlog_bytes),
            recovery: OnceLock::new(),
            stopped: AtomicBool::new(false),
            load_looks: AtomicU64::new(0),
            size_looks: AtomicU64::new(0),
        })
    }

    pub(crate) fn next_request(&self) -> u64 {
        self.next_request.fetch_add(1, Ordering::Relaxed)
    }

    pub(crate) fn set_peers(&self, peers: &[NodeAddress]) {
        self.transport.set_peers(peers);
        self.scans.set_regions(peers);
        *self.peers.lock() = peers.iter().map(|p| p.node).filter(|n| *n != self.node).collect();
        self.contacts.set_nodes(&self.peers.lock());
    }

    /// The other nodes.
    pub(crate) fn peers(&self) -> Vec<NodeId> {
        self.peers.lock().clone()
    }

    pub(crate) fn is_stopped(&self) -> bool {
        self.stopped.load(Ordering::Acquire)
    }

    /// Reads a replica back from the engines; `None` where this node has none of this group.
    pub(crate) fn load(&self, group: GroupId) -> Result<Option<Arc<Cell>>, StorageError> {
        let Some(mut recovered) = meridian_shard::recover(self.disk.reader(), group)? else {
            return Ok(None);
        };
        let log = self.disk.load_log(group)?;
        recovered.hard = log.hard;
        recovered.truncated = log.truncated;
        recovered.entries = log.entries;
        let applied = recovered.applied;
        let seed = self.seed ^ group.get().rotate_left(32) ^ u64::from(self.node.get());
        let mut config = Config::new(group, self.node, seed);
        config.log_retain = self.options.log_retain;
        config.paxos.economize();
        #[cfg(feature = "planted-bugs")]
        if let Some(crate::Planted::Shard(bug)) = self.planted.get() {
            config.planted = Some(*bug);
        }
        let replica = Replica::new(config, recovered, self.clock.now());
        Ok(Some(Arc::new(Cell::new(group, replica, applied))))
    }

    /// Makes a loaded replica reachable, and lets it run.
    pub(crate) fn insert(self: &Arc<Self>, cell: &Arc<Cell>) {
        self.cells.insert(cell);
        let core = cell.core.lock();
        self.contacts.meet(core.replica.descriptor());
        if let Some(at) = core.replica.next_wake() {
            self.timer.schedule(cell, at);
        }
    }

    /// Creates the child of a split, whose initial state its parent's batch has just written. The log engine may know
    /// the child already: this node has voted in it and then lost the buffered batch in a crash. Returns the child when
    /// it is to campaign.
    pub(crate) fn create_replica(self: &Arc<Self>, create: &CreateReplica) -> Option<Arc<Cell>> {
        let group = create.descriptor.group;
        if self.cells.get(group).is_some() {
            return None;
        }
        let cell = match self.load(group) {
            Ok(cell) => cell.expect("a split writes the state of its child"),
            Err(error) => {
                self.disk_failed(&error);
                return None;
            }
        };
        self.insert(&cell);
        let removed = {
            let core = cell.core.lock();
            core.replica.is_removed().then(|| core.replica.descriptor().generation)
        };
        // A replica that is catching up may apply a split that came after its own removal.
        if let Some(generation) = removed {
            self.remove_replica(&cell, generation);
            return None;
        }
        create.campaign.then_some(cell)
    }

    pub(crate) fn recover(&self, group: GroupId, work: Recovery) {
        if let Some(handler) = self.recovery.get() {
            handler.recover(group, work);
        }
    }

    /// Ticks the replicas whose timers have expired.
    pub(crate) fn tick(self: &Arc<Self>, due: &mut Vec<(u64, GroupId)>) {
        for (at, group) in due.drain(..) {
            if let Some(cell) = self.cells.get(group)
                && crate::turn::timer::take_schedule(&cell, at)
                && self.is_due(&cell)
            {
                self.counters.ticks.add(1);
                self.step(&cell, Input::Tick);
            }
        }
    }

    /// False for a replica that has come to rest since it asked for its timer.
    fn is_due(&self, cell: &Cell) -> bool {
        if !cell.rests.load(Ordering::Acquire) {
            return true;
        }
        let core = cell.core.lock();
        match core.replica.next_wake() {
            Some(at) if at > self.clock.mono() => self.timer.schedule(cell, at),
            Some(_) => return true,
            None => {}
        }
        false
    }

    /// The apply thread.
    pub(crate) fn run_applier(self: &Arc<Self>) {
        let mut jobs = Vec::new();
        while self.applier.take(&mut jobs) {
            for job in jobs.drain(..) {
                self.apply_big(job);
            }
        }
    }

    /// Stops all replicas, so that nothing more is written, and drops the pending calls.
    pub(crate) fn stop_cells(&self) {
        for cell in self.cells.all() {
            let waiters = {
                let mut core = cell.core.lock();
                cell.end_rows_epoch();
                core.phase = Phase::Stopped;
                std::mem::take(&mut core.waiters)
            };
            drop(waiters);
        }
        drop(self.applying.write());
        drop(self.cells.lock_vacuum());
        self.readers.stop();
        self.calls.clear();
    }
}

/// The log writer's way into the node.
pub(crate) struct Observer(pub(crate) Arc<Inner>);

impl LogObserver for Observer {
    fn release(&self, envelopes: Vec<Envelope>) {
        if !self.0.is_stopped() {
            self.0.send_all(envelopes.into_iter());
        }
    }

    fn persisted(&self, done: Done) {
        for (cell, token) in done {
            self.0.step(&cell, Input::Persisted(token));
        }
    }

    fn written(&self, bytes: usize, jobs: usize, waited: usize) {
        self.0.backlog.remove(waited);
        self.0.counters.log_writes.add(1);
        self.0.counters.log_bytes.add(bytes as u64);
        self.0.counters.log_jobs.add(jobs as u64);
    }

    fn write(&self, batch: &WriteBatch) -> bool {
        let write = || self.0.disk.write_log(batch);
        match self.0.disk.rooms().wait(|| self.0.is_stopped(), write) {
            Ok(()) => true,
            Err(error) => {
                self.0.disk_failed(&error);
                false
            }
        }
    }
}
