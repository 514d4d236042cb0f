//! Runs in which the nodes keep their own time (docs/decisions/0201).
//!
//! `meridian-truetime` simulates the keepers alone. Here their readings also pass the clock's checks, the system shard
//! decides their sets, and leases and commits depend on them.

use std::io;
use std::sync::Arc;

use meridian_node::CeilingStore;
use meridian_truetime::KeeperMemory;
use meridian_types::{Duration, NodeId, Timestamp, TtInterval};
use parking_lot::Mutex;
use tokio::task::JoinHandle;

use crate::world::World;

/// A system clock is wrong by up to this much. Larger steps would be refused, and need an operator.
pub(crate) const SYSTEM_ERROR_NS: i64 = 4_000_000_000;

/// The pause between two looks of the operator who changes the source, in milliseconds.
const LOOK_MS: u64 = 1_000;

/// Where the nodes of a run get their time.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum TimeSource {
    Masters,
    /// They have no masters, and their system clocks are seconds apart.
    Keepers,
    /// They have masters, and an operator changes the source back and forth.
    Changing,
}

/// A keeper's file.
#[derive(Clone, Default)]
pub(crate) struct Ceiling(Arc<Mutex<Option<KeeperMemory>>>);

impl Ceiling {
    /// The file as a crash leaves it. Later writes of the old process do not reach it.
    pub(crate) fn crash(&self) -> Ceiling {
        Ceiling(Arc::new(Mutex::new(*self.0.lock())))
    }
}

impl CeilingStore for Ceiling {
    /// The runs with keepers have no time shifts.
    fn load(&mut self, _: Duration) -> Option<KeeperMemory> {
        *self.0.lock()
    }

    fn store(&mut self, memory: KeeperMemory) -> io::Result<()> {
        *self.0.lock() = Some(memory);
        Ok(())
    }
}

/// The greatest `earliest` that any node has shown.
#[derive(Default)]
pub(crate) struct TimeOrder(Timestamp);

impl TimeOrder {
    /// Checks T-1 for the readings of one moment.
    pub(crate) fn check(&mut self, readings: &[(NodeId, TtInterval)], ms: u64) {
        self.0 = readings.iter().fold(self.0, |passed, (_, now)| passed.max(now.earliest()));
        for (node, now) in readings {
            let gap = self.0.since(now.latest());
            assert!(
                gap == Duration::ZERO,
                "T-1: after {ms} ms node {node} reads {gap:?} below another reading"
            );
        }
    }
}

/// An operator who asks for the other source, as soon as the last command has ended.
#[derive(Default)]
pub(crate) struct SourceChanges {
    has_keepers: bool,
    /// Tells whether the change is done.
    command: Option<JoinHandle<bool>>,
}

impl SourceChanges {
    /// Returns `true` if a change has been completed.
    pub(crate) fn tick(&mut self, world: &World) -> bool {
        let is_running = self.command.as_ref().is_some_and(|command| !command.is_finished());
        if is_running || !world.now().is_multiple_of(LOOK_MS) {
            return false;
        }
        let is_changed = match self.command.take().map(|command| world.clients.block_on(command)) {
            Some(Ok(is_done)) => is_done,
            Some(Err(error)) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
            // A crash ends the command.
            Some(Err(_)) | None => false,
        };
        self.has_keepers ^= is_changed;
        let is_utc = self.has_keepers;
        self.command = world.faces.lock().values().next().map(|face| {
            let member = face.member.clone();
            face.handle.spawn(async move { member.set_time_source(is_utc).await.is_ok() })
        });
        is_changed
    }
}
