//! How many files and connections a process may have open, and who gets them.
//!
//! ```text
//!   limit = | 3/8: files of the nodes' engines | peers, HTTP | clients ... |
//! ```
//! The limit that a process begins with is often 1,024 for the sake of old programs, and may be raised. An engine that
//! can't open a file has to stop, so the files have a part of their own, and clients beyond theirs are refused.

use std::sync::atomic::{AtomicU64, Ordering};

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Sessions of one node. Each takes a task and its buffers, tens of kilobytes.
pub(crate) const SESSIONS_MAX: usize = 10_000;

/// With so many, an engine may keep all its files open: they hold more than a node's disks.
const PLENTY: u64 = 1 << 18;

/// Connections beside those of clients: of peers, of operators, of status pages.
const OTHERS_MIN: u64 = 48;
const OTHERS_MAX: u64 = 512;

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

impl OpenFiles {
    /// The parts of a limit, for each of so many nodes. Clients may all be at one of them.
    fn of(limit: u64, nodes: u64) -> OpenFiles {
        let engines = limit / 8 * 3;
        let bounded = |files: u64| (files < PLENTY).then(|| u32::try_from(files).unwrap_or(u32::MAX));
        let others = (limit / 16).clamp(OTHERS_MIN, OTHERS_MAX);
        let sessions = limit.saturating_sub(engines + others).max(1);
        OpenFiles {
            data: bounded(engines / nodes / 4 * 3),
            log: bounded(engines / nodes / 4),
            sessions: usize::try_from(sessions).unwrap_or(usize::MAX).min(SESSIONS_MAX),
        }
    }

    /// Those of each node of this process, whose limit is raised as far as it may be.
    pub(crate) fn of_node() -> OpenFiles {
        OpenFiles::of(raised(), NODES.load(Ordering::Relaxed))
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
        let OpenFiles { data, log, sessions } = OpenFiles::of(256, 1);
        assert_eq!((data, log, sessions), (Some(72), Some(24), 112));
        let usual = OpenFiles::of(1_024, 1);
        assert_eq!((usual.data, usual.log, usual.sessions), (Some(288), Some(96), 576));
        let large = OpenFiles::of(1 << 20, 1);
        assert_eq!((large.data, large.sessions), (None, SESSIONS_MAX));
        assert_eq!(OpenFiles::of(u64::MAX, 1).log, None);
        assert_eq!(OpenFiles::of(10, 1).sessions, 1);
        assert_eq!(OpenFiles::of(20_000, 3).sessions, SESSIONS_MAX);
    }

    #[test]
    fn the_limit_is_raised_to_what_is_allowed() {
        let raised = raised();
        let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
        assert_eq!((current, current.unwrap_or(u64::MAX)), (maximum, raised));
    }
}
