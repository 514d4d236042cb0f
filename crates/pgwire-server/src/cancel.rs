//! Cancel requests: who may cancel what.
//!
//! A client cancels over a connection of its own, which a load balancer may lead to any node. So the number of a session, which
//! clients take for a process id, says at which node it is:
//!
//! ```text
//!   bit   31   30..20               19..0
//!          0   the node's id        counts the node's sessions
//!              modulo 2048
//! ```

use std::collections::HashMap;

use meridian_session::CancelHandle;
use meridian_types::NodeId;
use parking_lot::Mutex;

use crate::progress::{ClientTransaction, Progress};
use crate::startup::Protocol;

const COUNTER_BITS: u32 = 20;
const NODES: u32 = 1 << (31 - COUNTER_BITS);

/// Whether the session with this number may be at `node`.
pub fn may_be_at(pid: i32, node: NodeId) -> bool {
    u32::try_from(pid).is_ok_and(|pid| pid >> COUNTER_BITS == node.get() % NODES)
}

/// The sessions of a node by the number and secret that their clients were given.
#[derive(Debug, Default)]
pub struct CancelRegistry(Mutex<Sessions>);

#[derive(Debug, Default)]
struct Sessions {
    node: NodeId,
    last: u32,
    by_pid: HashMap<i32, (Vec<u8>, CancelHandle, Progress)>,
}

/// Removes a session from the registry when it ends.
pub(crate) struct Registered<'a> {
    registry: &'a CancelRegistry,
    pub(crate) pid: i32,
    pub(crate) secret: Vec<u8>,
    pub(crate) progress: Progress,
}

impl CancelRegistry {
    /// Numbers sessions as those of `node` from now on.
    pub(crate) fn set_node(&self, node: NodeId) {
        self.0.lock().node = node;
    }

    /// A number for a session that is about to open.
    pub(crate) fn next_pid(&self) -> i32 {
        let mut sessions = self.0.lock();
        loop {
            sessions.last = (sessions.last + 1) % (1 << COUNTER_BITS);
            let pid = ((sessions.node.get() % NODES) << COUNTER_BITS) | sessions.last;
            let pid = i32::try_from(pid).expect("31 bits fit");
            // Clients take 0 for "none"; a long session may still have a number of the round before.
            if pid != 0 && !sessions.by_pid.contains_key(&pid) {
                return pid;
            }
        }
    }

    /// Makes `handle` reachable for a client that knows the secret.
    pub(crate) fn register(&self, pid: i32, protocol: Protocol, handle: CancelHandle) -> Registered<'_> {
        let secret = rand::random::<[u8; 32]>()[..protocol.secret_bytes()].to_vec();
        let progress = Progress::default();
        self.0.lock().by_pid.insert(pid, (secret.clone(), handle, progress.clone()));
        Registered { registry: self, pid, secret, progress }
    }

    /// Cancels what the session runs, if the secret is right. A wrong one is ignored without an answer, as in
    /// PostgreSQL, so that secrets can't be probed.
    pub fn cancel(&self, pid: i32, secret: &[u8]) {
        if let Some((expected, handle, _)) = self.0.lock().by_pid.get(&pid)
            && is_same(expected, secret)
        {
            handle.cancel();
        }
    }

    /// The number of connected sessions.
    pub fn count(&self) -> usize {
        self.0.lock().by_pid.len()
    }

    /// The transactions that clients have open now, in the order of their pids.
    pub fn transactions(&self) -> Vec<ClientTransaction> {
        let mut open: Vec<_> = self
            .0
            .lock()
            .by_pid
            .iter()
            .filter_map(|(pid, (.., progress))| progress.transaction(*pid))
            .collect();
        open.sort_by_key(|transaction| transaction.pid);
        open
    }

    /// Ends all sessions, in the middle of a statement where one runs.
    pub(crate) fn terminate_all(&self) {
        for (_, handle, _) in self.0.lock().by_pid.values() {
            handle.end_by_shutdown();
        }
    }
}

/// Compares in a time that does not tell how many bytes are right.
fn is_same(expected: &[u8], given: &[u8]) -> bool {
    expected.len() == given.len()
        && expected.iter().zip(given).fold(0, |differ, (a, b)| differ | (a ^ b)) == 0
}

impl Drop for Registered<'_> {
    fn drop(&mut self) {
        self.progress.set_open(false);
        self.registry.0.lock().by_pid.remove(&self.pid);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_number_says_at_which_node_the_session_is() {
        let registry = CancelRegistry::default();
        registry.set_node(NodeId::new(7));
        let pid = registry.next_pid();
        assert!(pid > 0 && may_be_at(pid, NodeId::new(7)) && may_be_at(pid, NodeId::new(7 + NODES)));
        assert!(!may_be_at(pid, NodeId::new(6)) && !may_be_at(-1, NodeId::new(NODES - 1)));
    }

    #[test]
    fn numbers_of_open_sessions_are_not_given_again() {
        let registry = CancelRegistry::default();
        let (first, second) = (registry.next_pid(), registry.next_pid());
        let open = registry.register(first, Protocol::V3_0, CancelHandle::default());
        registry.0.lock().last = (1 << COUNTER_BITS) - 1;
        assert_eq!(registry.next_pid(), second, "neither 0 nor the open one");
        drop(open);
        registry.0.lock().last = 0;
        assert_eq!(registry.next_pid(), first);
    }

    #[test]
    fn only_the_secret_cancels() {
        for (protocol, bytes) in [(Protocol::V3_0, 4), (Protocol::V3_2, 32)] {
            let registry = CancelRegistry::default();
            let handle = CancelHandle::default();
            let open = registry.register(registry.next_pid(), protocol, handle.clone());
            assert_eq!(open.secret.len(), bytes);
            let mut wrong = open.secret.clone();
            wrong[bytes - 1] ^= 1;
            registry.cancel(open.pid, &wrong);
            registry.cancel(open.pid, &open.secret[..bytes - 1]);
            registry.cancel(open.pid + 1, &open.secret);
            assert!(!handle.is_cancelled());
            registry.cancel(open.pid, &open.secret);
            assert!(handle.is_cancelled());
        }
    }
}
