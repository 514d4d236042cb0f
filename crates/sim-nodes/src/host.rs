//! One node: what survives its crashes, and what runs between them.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use meridian_member::{Member, MemberConfig, folder_version};
use meridian_node::shift::Shifter;
use meridian_node::{Horizons, NodeClock, NodeOptions, Oscillator, Simulated, TimeMaster};
use meridian_pgwire_server::PgService;
use meridian_rpc::admin::{BootstrapRequest, NodeAddress};
use meridian_session::SessionFactory;
use meridian_shard::ReplicaStatus;
use meridian_site::SiteConfig;
use meridian_storage::{CrashPoint, MemoryEngine};
use meridian_types::{NodeId, Spoken, TtInterval};
use parking_lot::Mutex;
use rand::rngs::SmallRng;
use rand::{Rng, SeedableRng};
use tokio::runtime::{Handle, Runtime};
use tokio::task::JoinHandle;
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::admin::WorldAdmin;
use crate::disk::{Disks, Trouble, Troubles};
use crate::globe::GlobeOptions;
use crate::network::{Arrivals, Network};
use crate::own_time::Ceiling;
use crate::planted::Planted;
use crate::time::{Master, TimeOfDay, Way};

/// How often a clock asks its masters, and how long it does without an answer.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
const PATIENCE: meridian_types::Duration = meridian_types::Duration::from_secs(2);

/// So small that a crash meets a time shift in the middle of each stage.
const SHIFT_BATCH_BYTES: usize = 2_000;

/// What other hosts see of a node.
#[derive(Clone)]
pub(crate) struct Face {
    pub(crate) handle: Handle,
    pub(crate) member: Arc<Member>,
    /// There once the node serves SQL.
    pub(crate) service: Arc<OnceLock<PgService>>,
    /// Set just before `service`.
    pub(crate) sessions: Arc<OnceLock<SessionFactory>>,
}

/// The faces of all nodes that run.
pub(crate) type Faces = Arc<Mutex<std::collections::BTreeMap<NodeId, Face>>>;

/// Gives each node its way to other sites.
pub(crate) type SiteConfigs = Arc<dyn Fn(NodeId) -> SiteConfig + Send + Sync>;

/// What all nodes share.
#[derive(Clone)]
pub(crate) struct Surroundings {
    pub(crate) network: Arc<Network>,
    pub(crate) masters: Vec<Master>,
    pub(crate) faces: Faces,
    pub(crate) book: Vec<NodeAddress>,
    pub(crate) planted: Planted,
    /// Whether nodes report to the placer, which does nothing otherwise.
    pub(crate) has_placer: bool,
    /// `None` in a run of one cluster.
    pub(crate) site: Option<SiteConfigs>,
    /// `None` in a run without regions.
    pub(crate) globe: Option<GlobeOptions>,
}

/// A runtime whose time stands still unless it is told to go on.
pub(crate) fn still_runtime() -> Runtime {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
    runtime.expect("a runtime without I/O needs nothing of the system")
}

/// Lets a runtime do what it can, and moves its time by a millisecond.
pub(crate) fn step(runtime: &Runtime) {
    runtime.block_on(async { tokio::time::sleep(Duration::from_millis(1)).await });
}

/// A process.
struct Process {
    runtime: Runtime,
    member: Arc<Member>,
    driver: Arc<Simulated>,
    /// It ends before the process only by a panic.
    driving: JoinHandle<()>,
    turns: usize,
    discipline: DropGuard,
    /// Milliseconds that its clock is behind, while it stands still.
    behind: u64,
    frozen: bool,
}

/// A node.
pub(crate) struct Host {
    pub(crate) me: NodeAddress,
    surroundings: Surroundings,
    data: Arc<MemoryEngine>,
    log: Arc<MemoryEngine>,
    ceiling: Ceiling,
    trouble: Troubles,
    clock_offset: Arc<AtomicI64>,
    request: BootstrapRequest,
    rng: SmallRng,
    log_retain: u64,
    archives_logs: bool,
    /// Those of processes that ended.
    past_snapshots: (u64, u64),
    process: Option<Process>,
}

impl Surroundings {
    pub(crate) fn has_regions(&self) -> bool {
        self.globe.is_some_and(|globe| (globe.nodes_per_region as usize) < self.book.len())
    }
}

impl Host {
    pub(crate) fn new(request: BootstrapRequest, surroundings: &Surroundings, seed: u64) -> Host {
        let is_me = |n: &&NodeAddress| n.node == request.node;
        let me = surroundings.book.iter().find(is_me).expect("a node is in the address book").clone();
        Host {
            me,
            surroundings: surroundings.clone(),
            data: Arc::default(),
            log: Arc::default(),
            ceiling: Ceiling::default(),
            trouble: Arc::default(),
            clock_offset: Arc::default(),
            request,
            rng: SmallRng::seed_from_u64(seed),
            log_retain: if seed.is_multiple_of(2) { 20 } else { NodeOptions::default().log_retain },
            // Most short logs have no archive, so that snapshots stay frequent.
            archives_logs: !matches!(seed % 8, 2 | 4 | 6),
            past_snapshots: (0, 0),
            process: None,
        }
    }

    /// Snapshots that the node has installed, and that it has gone on sending after a connection broke.
    pub(crate) fn snapshots(&self) -> (u64, u64) {
        let (installed, resumed) = self.past_snapshots;
        let Some(process) = &self.process else { return (installed, resumed) };
        let counters = process.member.node.counters();
        (installed + counters.snapshots_installed.get(), resumed + counters.snapshots_resumed.get())
    }

    /// The state of the replicas here; none where no process runs.
    pub(crate) fn replicas(&self) -> Vec<ReplicaStatus> {
        self.process.as_ref().map_or(Vec::new(), |process| {
            let _entered = process.runtime.enter();
            process.member.node.status()
        })
    }

    /// What its data engine holds.
    pub(crate) fn data(&self) -> &MemoryEngine {
        &self.data
    }

    pub(crate) fn log(&self) -> &MemoryEngine {
        &self.log
    }

    pub(crate) fn is_up(&self) -> bool {
        self.process.is_some()
    }

    /// Starts a process on what the disks hold, at `now` of the run.
    pub(crate) fn start(&mut self, now: u64) {
        assert!(self.process.is_none(), "a node runs once");
        self.shift(usize::MAX);
        self.me.starts += 1;
        let node = self.me.node;
        let runtime = still_runtime();
        let entered = runtime.enter();
        let (masters, time) = (&self.surroundings.masters, TimeOfDay::new(now, &self.clock_offset));
        let ways: Vec<Box<dyn TimeMaster>> = masters
            .iter()
            .enumerate()
            .map(|(number, master)| Box::new(Way::new(number, master, &time, self.rng.random())) as Box<_>)
            .collect();
        let oscillator = Oscillator::of_runtime(
            self.rng.random_range(-1_000_000_000..1_000_000_000),
            self.rng.random_range(-80..80),
        );
        let clock = NodeClock::new(oscillator, &ways, PATIENCE);
        clock.simulate_system_clock(move || time.now());
        clock.keep_ceiling_in(self.ceiling.clone());
        #[cfg(feature = "planted-bugs")]
        if let Some(bug) = self.surroundings.planted.clock {
            clock.plant(bug);
        }
        let discipline = clock.discipline(ways, POLL_INTERVAL);
        let spoken = self.draw_build();
        let version = Arc::new(self.surroundings.planted.version(spoken));
        let globe = self.surroundings.globe;
        let is_calm = globe.is_some_and(|globe| globe.is_calm);
        let driver = Simulated::new(
            self.rng.random(),
            Arc::new(Disks::new(self.rng.random(), self.trouble.clone(), is_calm)),
        );
        // Peers differ, and so do the starts of one node.
        let turns = 1 << self.rng.random_range(0..3);
        let member = Member::open(MemberConfig {
            described: Vec::new(),
            me: self.me.clone(),
            data: self.data.clone(),
            log: self.log.clone(),
            horizons: Arc::new(Horizons::default()),
            clock,
            transport: self.surroundings.network.transport(node, version.clone(), self.log.clone()),
            nodes: Arc::new(WorldAdmin::new(node, &self.surroundings)),
            known: self.surroundings.book.clone(),
            seed: self.rng.random(),
            driver: driver.clone(),
            is_simulated: true,
            // So few that whoever was away needs a snapshot.
            options: NodeOptions {
                log_retain: if is_calm { NodeOptions::default().log_retain } else { self.log_retain },
                archives_logs: is_calm || self.archives_logs,
                page_rows_min: 1,
                fails_over_quickly: true,
                // Reads through a window are counted in lumps, which are too coarse for a simulated load.
                window_reads_min: if globe.is_some() && !self.surroundings.has_regions() {
                    u64::MAX
                } else {
                    0
                },
                turns,
                ..NodeOptions::default()
            },
            shards_per_table: if globe.is_some() { 1 } else { 2 },
            sql: None,
            jobs: None,
            version,
            // Without them no scan sends a fragment.
            long_statements: globe.map(|_| std::array::from_fn(|_| runtime.handle().clone())),
            // Files are no part of the simulated disk.
            temporary: None,
            site: self.surroundings.site.as_ref().map(|config| config(node)),
        });
        let member = Arc::new(member.expect("memory does not fail"));
        self.surroundings.planted.plant(&member);
        member.create_replicas(&self.request).expect("memory does not fail");
        let first = self.request.nodes.iter().map(|n| n.node).collect();
        let service = Arc::new(OnceLock::new());
        let factory = Arc::new(OnceLock::new());
        let face = Face {
            handle: runtime.handle().clone(),
            member: member.clone(),
            service: service.clone(),
            sessions: factory.clone(),
        };
        self.surroundings.faces.lock().insert(node, face);
        let serving = member.clone();
        runtime.spawn(async move {
            let shutdown = CancellationToken::new();
            let sessions = serving.serve(Some(first), &shutdown).await.expect("nobody decommissions it");
            factory.get_or_init(|| sessions.clone());
            let served = service.set(PgService::new(node, sessions, shutdown.clone()));
            assert!(served.is_ok(), "SQL is served once");
            // Nobody shuts a node down here: it crashes.
            shutdown.cancelled().await;
        });
        let driving = runtime.spawn(driver.clone().run());
        drop(entered);
        self.process =
            Some(Process { runtime, member, driver, driving, turns, discipline, behind: 0, frozen: false });
    }

    /// The build that the node is started with: this one or the next. A folder that was raised can't be opened by an older
    /// one any more.
    fn draw_build(&mut self) -> Spoken {
        // A standby must be upgraded before its primary, so their builds cannot be drawn by lot. Regions are tested on
        // this build.
        if self.surroundings.site.is_some() || self.surroundings.globe.is_some() {
            return Spoken::BUILD;
        }
        let folder = folder_version(&*self.log).expect("memory does not fail");
        let is_raised = folder.is_some_and(|folder| folder > Spoken::BUILD.newest);
        if is_raised || self.rng.random() { Spoken::REHEARSAL } else { Spoken::BUILD }
    }

    /// Ends the process at once. Of what the data engine had not synced a part survives.
    pub(crate) fn crash(&mut self) {
        let snapshots = self.snapshots();
        let Some(process) = self.process.take() else { return };
        self.past_snapshots = snapshots;
        self.ceiling = self.ceiling.crash();
        self.surroundings.faces.lock().remove(&self.me.node);
        let Process { runtime, member, discipline, .. } = process;
        let handle = runtime.handle().clone();
        // What is dropped may look for its runtime.
        let entered = handle.enter();
        member.node.stop();
        drop(runtime);
        drop((member, discipline));
        drop(entered);
        let survives = match self.rng.random_range(0..3) {
            0 => 0,
            1 => self.rng.random_range(0..=self.data.buffered_batches()),
            _ => usize::MAX,
        };
        self.data = Arc::new(self.data.crash(CrashPoint { surviving_batches: survives }));
        self.log = Arc::new(self.log.crash(CrashPoint::NOTHING_BUFFERED));
    }

    /// Takes at most so many small steps of the time shift that is due.
    pub(crate) fn shift(&mut self, steps: usize) {
        assert!(self.process.is_none(), "no process has the folder open");
        let scratch = MemoryEngine::new();
        let shifter = Shifter::new(&*self.log, &*self.data, &scratch).in_batches_of(SHIFT_BATCH_BYTES);
        #[cfg(feature = "planted-bugs")]
        if let Some(bug) = self.surroundings.planted.store {
            shifter.plant(bug).expect("memory does not fail");
        }
        for _ in 0..steps {
            if !shifter.step().expect("a shift understands every record") {
                return;
            }
        }
    }

    /// A copy of its folder, as a snapshot of its disks has it.
    pub(crate) fn copy(&self) -> (MemoryEngine, MemoryEngine) {
        let all = CrashPoint { surviving_batches: usize::MAX };
        (self.data.crash(all), self.log.crash(all))
    }

    /// Puts a copy in the place of its folder.
    pub(crate) fn restore(&mut self, (data, log): (MemoryEngine, MemoryEngine)) {
        assert!(self.process.is_none(), "no process has the folder open");
        self.data = Arc::new(data);
        self.log = Arc::new(log);
    }

    /// Lets it stand still, as a process that is stopped or a machine that is suspended with its clock going on.
    pub(crate) fn freeze(&mut self) {
        if let Some(process) = &mut self.process {
            process.frozen = true;
            self.surroundings.network.freeze(self.me.node, true);
        }
    }

    /// Lets it go on.
    pub(crate) fn thaw(&mut self) {
        if let Some(process) = &mut self.process {
            process.frozen = false;
            self.surroundings.network.freeze(self.me.node, false);
        }
    }

    /// From now on its system clock and all time masters are off by so much, for this node alone.
    pub(crate) fn set_clock_offset(&self, nanos: i64) {
        self.clock_offset.store(nanos, Ordering::Relaxed);
    }

    pub(crate) fn is_clock_sure(&self) -> bool {
        self.process.as_ref().is_some_and(|process| {
            let _entered = process.runtime.enter();
            process.member.node.clock().now().tt.is_some()
        })
    }

    /// The reading of its clock, unless it is unsure or stands still.
    pub(crate) fn reading(&self) -> Option<TtInterval> {
        let process = self.process.as_ref().filter(|process| process.behind == 0)?;
        let _entered = process.runtime.enter();
        process.member.node.clock().now().tt
    }

    /// See [`Member::accept_clock`].
    pub(crate) fn accept_clock(&self) {
        if let Some(process) = &self.process {
            let _entered = process.runtime.enter();
            process.member.accept_clock();
        }
    }

    /// Lets its disks hang or crawl from now on, or heals them.
    pub(crate) fn trouble_disks(&self, trouble: Option<Trouble>) {
        *self.trouble.lock() = trouble;
    }

    /// True if a process runs that finds its disk late.
    pub(crate) fn has_late_disk(&self) -> bool {
        self.process.as_ref().is_some_and(|process| {
            let _entered = process.runtime.enter();
            process.member.node.disk_health().is_late
        })
    }

    /// Lets one of its turns stand still for so many milliseconds. Returns `false` if no process runs.
    pub(crate) fn stall_a_turn(&mut self, millis: u64) -> bool {
        let Some(process) = &self.process else { return false };
        let _entered = process.runtime.enter();
        process
            .driver
            .stall(self.rng.random_range(0..process.turns), meridian_types::Duration::from_millis(millis));
        true
    }

    /// One millisecond, with what arrives at its beginning.
    pub(crate) fn step(&mut self, arrivals: Option<Arrivals>) {
        let Some(process) = &mut self.process else { return };
        if process.frozen {
            process.behind += 1;
            return;
        }
        if process.behind > 0 {
            // It wakes up at once at the present time.
            let behind = Duration::from_millis(process.behind);
            process.runtime.block_on(async { tokio::time::advance(behind).await });
            process.behind = 0;
        }
        let handler = self.surroundings.network.handler(self.me.node);
        if let (Some(arrivals), Some(handler)) = (arrivals, handler) {
            let _entered = process.runtime.enter();
            for peer in arrivals.lost {
                handler.disconnected(peer);
            }
            for (peer, lane, has_called) in arrivals.ended {
                if has_called { handler.answers_lost(peer, lane) } else { handler.callers_lost(peer, lane) }
            }
            for (from, messages) in arrivals.messages {
                handler.receive(from, messages);
            }
            for (from, messages) in arrivals.calls {
                handler.receive_admitted(from, messages);
            }
            for (turn, token) in arrivals.ready {
                process.driver.report(turn, token);
            }
        }
        step(&process.runtime);
        if process.driving.is_finished() {
            let ended = process.runtime.block_on(&mut process.driving);
            std::panic::resume_unwind(ended.expect_err("a node runs until it crashes").into_panic());
        }
    }
}

impl Drop for Host {
    fn drop(&mut self) {
        self.crash();
    }
}

/// Where clients of the simulation seem to come from.
pub(crate) fn client_address() -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], 40_000))
}
