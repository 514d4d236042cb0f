//! How many files and connections a process may have open, and who gets them.
//!
//! ```text
//!   limit = | 3/8: files of the nodes' engines | own | port for nodes | HTTP | SQL logins | SQL sessions ... |
//! ```
//! The limit that a process begins with is often 1,024 for the sake of old programs, and may be raised. An engine that
//! can't open a file has to stop, so the files have a part of their own, and so has each port.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use meridian_loops::listener::Capacity;
use meridian_pgwire_server::RESERVED;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Sessions of one node. Each takes a task and its buffers, tens of kilobytes.
pub(crate) const SESSIONS_MAX: usize = 10_000;

/// With so many, an engine may keep all its files open: they hold more than a node's disks.
const PLENTY: u64 = 1 << 18;

/// Files of the process itself: pollers, timers, links, probes, tunnels, and the connections that it dials.
const OTHERS_MIN: u64 = 48;
const OTHERS_MAX: u64 = 512;

/// Each core has a loop, with its poller, its timer and its links.
const OTHERS_PER_CORE: u64 = 8;

/// Nodes in this process.
static NODES: AtomicU64 = AtomicU64::new(1);

/// What one node may have open.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct OpenFiles {
    /// Files of rows; `None` for as many as there are.
    pub(crate) data: Option<u32>,
    /// Files of the log.
    pub(crate) log: Option<u32>,
    /// SQL clients.
    pub(crate) sessions: usize,
}

/// The connections that each kind of port may have open in the whole process.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Shares {
    sessions: u64,
    /// SQL connections beside the sessions, which log in or are refused.
    logins: u64,
    http: u64,
    /// Connections of other nodes, of operators, and of the clocks that ask a time master.
    nodes: u64,
}

impl Shares {
    fn of(limit: u64, nodes: u64, cores: u64) -> Shares {
        let own = (limit / 16).clamp(OTHERS_MIN, OTHERS_MAX).max(OTHERS_PER_CORE * cores);
        let logins = (limit / 128).clamp(16, 1_024);
        let http = (limit / 64).clamp(16, 1_024);
        // Nodes in one process accept two streams from each other.
        let of_nodes = (limit / 32).min(8_192).max(32 + 8 * nodes + 2 * nodes * (nodes - 1));
        let sessions = limit.saturating_sub(limit / 8 * 3 + own + logins + http + of_nodes + RESERVED as u64);
        Shares { sessions: sessions.clamp(1, SESSIONS_MAX as u64 * nodes), logins, http, nodes: of_nodes }
    }
}

/// The bounds of the listeners. The nodes of one process share them.
pub(crate) struct Ports {
    pub(crate) sql: Arc<Capacity>,
    pub(crate) http: Arc<Capacity>,
    pub(crate) nodes: Arc<Capacity>,
}

/// The bounds of this process, which runs nodes.
pub(crate) fn ports() -> &'static Ports {
    static PORTS: OnceLock<Ports> = OnceLock::new();
    PORTS.get_or_init(|| {
        let shares = Shares::of(raised(), NODES.load(Ordering::Relaxed), cores());
        Ports {
            sql: Capacity::new(shares.sessions as usize + RESERVED, shares.logins as usize),
            http: Capacity::new(0, shares.http as usize),
            nodes: for_nodes(shares.nodes),
        }
    })
}

/// The tunnels that this process may carry between other nodes. Their files are at most half of its own.
pub(crate) fn tunnels() -> usize {
    usize::try_from(raised() / 128).unwrap_or(usize::MAX).max(4)
}

/// The bound of a process that only serves time, and so has no engines.
pub(crate) fn of_time_master() -> Arc<Capacity> {
    for_nodes(raised().saturating_sub(OTHERS_MIN).clamp(4, 16_384))
}

fn for_nodes(connections: u64) -> Arc<Capacity> {
    let spare = connections as usize / 4;
    Capacity::new(connections as usize - spare, spare)
}

impl OpenFiles {
    /// The parts of a limit, for each of so many nodes. Clients may all be at one of them.
    fn of(limit: u64, nodes: u64, cores: u64) -> OpenFiles {
        let engines = limit / 8 * 3;
        let bounded = |files: u64| (files < PLENTY).then(|| u32::try_from(files).unwrap_or(u32::MAX));
        OpenFiles {
            data: bounded(engines / nodes / 4 * 3),
            log: bounded(engines / nodes / 4),
            sessions: (Shares::of(limit, nodes, cores).sessions as usize).min(SESSIONS_MAX),
        }
    }

    /// Those of each node of this process, whose limit is raised as far as it may be.
    pub(crate) fn of_node() -> OpenFiles {
        OpenFiles::of(raised(), NODES.load(Ordering::Relaxed), cores())
    }
}

/// Tells how many nodes share the process, before the first one begins.
pub(crate) fn shared_by(nodes: usize) {
    NODES.store(nodes.max(1) as u64, Ordering::Relaxed);
}

/// The number of nodes in this process.
pub(crate) fn nodes() -> usize {
    NODES.load(Ordering::Relaxed) as usize
}

fn cores() -> u64 {
    meridian_types::cores() as u64
}

/// The limit, raised.
fn raised() -> u64 {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    // `None` is no limit at all.
    if current == maximum {
        return current.unwrap_or(u64::MAX);
    }
    match setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum }) {
        Ok(()) => maximum.unwrap_or(u64::MAX),
        Err(error) => {
            tracing::warn!(%error, ?current, ?maximum, "the limit on open files can't be raised");
            current.unwrap_or(u64::MAX)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_small_limit_is_divided_and_a_large_one_bounds_nothing() {
        let OpenFiles { data, log, sessions } = OpenFiles::of(256, 1, 4);
        assert_eq!((data, log, sessions), (Some(72), Some(24), 30));
        let usual = OpenFiles::of(1_024, 1, 4);
        assert_eq!((usual.data, usual.log, usual.sessions), (Some(288), Some(96), 494));
        let large = OpenFiles::of(1 << 20, 1, 4);
        assert_eq!((large.data, large.sessions), (None, SESSIONS_MAX));
        assert_eq!(OpenFiles::of(u64::MAX, 1, 4).log, None);
        assert_eq!(OpenFiles::of(1_024, 1, 32).sessions, 302);
        assert_eq!(OpenFiles::of(10, 1, 4).sessions, 1);
        assert_eq!(OpenFiles::of(20_000, 3, 4).sessions, SESSIONS_MAX);
    }

    #[test]
    fn full_ports_leave_the_engines_their_files() {
        for (limit, nodes) in [(256, 1), (1_024, 1), (1_024, 9), (20_000, 3), (1 << 20, 1)] {
            let Shares { sessions, logins, http, nodes: of_nodes } = Shares::of(limit, nodes, 4);
            assert!(sessions + RESERVED as u64 + logins + http + of_nodes + OTHERS_MIN <= limit / 8 * 5);
        }
    }

    #[test]
    fn nine_nodes_in_one_process_have_room_for_their_streams() {
        assert!(Shares::of(1_024, 9, 4).nodes / 4 * 3 > 2 * 9 * 8);
    }

    #[test]
    fn the_limit_is_raised_to_what_is_allowed() {
        let raised = raised();
        let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
        assert_eq!((current, current.unwrap_or(u64::MAX)), (maximum, raised));
    }
}
