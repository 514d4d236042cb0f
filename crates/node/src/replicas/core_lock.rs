//! A replica's lock, and the reads that do without it (`meridian_shard::Window`).
//!
//! Every locking shuts the window and every unlocking opens it, so no change of the replica can bypass it. Only leaders
//! that are read a lot have one: the others pay neither its memory nor its upkeep.

use std::ops::{Deref, DerefMut};
use std::sync::OnceLock;

use meridian_shard::{Published, ReadMode, Request, RequestId, Serve, Window};
use meridian_types::NodeId;
use parking_lot::{Mutex, MutexGuard};

use super::Replicas;
use crate::disk::no_wait::NoWait;
use crate::disk::readers::Admitted;
use crate::node::WINDOW_READS_MIN;
use crate::replicas::cell::{Cell, Core, Phase};

/// One read in so many through the window takes the lock afterwards, and counts for all of them.
const COUNTED_TOGETHER: u64 = 64;

/// A lock is busy if threads have found it taken so often in a second, and in a third of their attempts.
const COLLISIONS_MIN: u64 = 20_000;

/// The use of a replica's lock since the last look.
#[derive(Debug, Default)]
pub(crate) struct Traffic {
    lockings: u64,
    collisions: u64,
    plain_reads: u64,
    wants_window: bool,
    published: Published,
}

impl Traffic {
    /// Counts a request at a leader. With `reads_min` plain reads in a second, it gets a window.
    pub(crate) fn note(&mut self, request: &Request, reads_min: u64) {
        if matches!(request, Request::Read { mode: ReadMode::Strong | ReadMode::At(_), .. }) {
            self.plain_reads += 1;
            self.wants_window |= self.plain_reads >= reads_min;
        }
    }

    /// Ends a second. True if the lock was busy in it.
    pub(crate) fn look(&mut self, reads_min: u64) -> bool {
        self.wants_window &= self.plain_reads >= reads_min;
        let is_busy = self.collisions >= COLLISIONS_MIN.max(self.lockings / 3);
        (self.lockings, self.collisions, self.plain_reads) = (0, 0, 0);
        is_busy
    }
}

pub(crate) struct CoreLock {
    core: Mutex<Core>,
    window: OnceLock<Box<Window>>,
}

pub(crate) struct CoreGuard<'a> {
    core: MutexGuard<'a, Core>,
    window: &'a OnceLock<Box<Window>>,
    _no_wait: NoWait,
}

impl CoreLock {
    pub(crate) fn new(core: Core) -> Self {
        CoreLock { core: Mutex::new(core), window: OnceLock::new() }
    }

    pub(crate) fn lock(&self) -> CoreGuard<'_> {
        let mut core = self.core.try_lock().unwrap_or_else(|| {
            let mut core = self.core.lock();
            core.traffic.collisions += 1;
            core
        });
        core.traffic.lockings += 1;
        if let Some(window) = self.window.get() {
            window.shut(&mut core.replica);
        }
        CoreGuard { core, window: &self.window, _no_wait: NoWait::begin() }
    }
}

impl Deref for CoreGuard<'_> {
    type Target = Core;

    fn deref(&self) -> &Core {
        &self.core
    }
}

impl DerefMut for CoreGuard<'_> {
    fn deref_mut(&mut self) -> &mut Core {
        &mut self.core
    }
}

impl Drop for CoreGuard<'_> {
    fn drop(&mut self) {
        let core = &mut *self.core;
        if core.traffic.wants_window && core.phase == Phase::Serving {
            self.window.get_or_init(Box::default).open(&core.replica, &mut core.traffic.published);
        }
    }
}

impl Replicas {
    /// Admits a read without the replica's lock, if its window does. Takes the operations out of the request.
    pub(super) fn admit_through_window(
        &self,
        cell: &Cell,
        request: &mut Request,
        from: NodeId,
    ) -> Option<Admitted> {
        let Request::Read { mode: mode @ (ReadMode::Strong | ReadMode::At(_)), ops } = request else {
            return None;
        };
        let window = cell.core.window.get()?;
        let epoch = cell.rows_epoch();
        let at = window.admit(mode, ops, || self.clock.now())?;
        WINDOW_READS_MIN.note_crossing();
        self.counters.window_reads.add(1);
        let serve = if window.count().is_multiple_of(COUNTED_TOGETHER) {
            let serve = Serve::at(RequestId(0), ops.clone(), at, None);
            let mut core = cell.core.lock();
            (0..COUNTED_TOGETHER).for_each(|_| self.note_request(&mut core, request, from));
            serve
        } else {
            Serve::at(RequestId(0), std::mem::take(ops), at, None)
        };
        Some(Admitted { serve, epoch, was_queued: false })
    }
}
