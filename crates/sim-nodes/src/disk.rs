//! How long the disks of a node take.

use std::sync::Arc;

use meridian_node::{DiskModel, DiskOp};
use meridian_types::Duration;
use parking_lot::Mutex;
use rand::rngs::SmallRng;
use rand::{Rng, SeedableRng};

use crate::world::World;

/// The parts of a device that can fail by themselves. A probe writes and reads, so it is one of the jobs in each.
const PARTS: [&[DiskOp]; 5] = {
    use DiskOp::{Apply, DataJob, LargeApply, LogJob, LogWrite, Read};
    [
        &[LogWrite, Apply, LargeApply, Read, LogJob, DataJob],
        &[LogWrite, LogJob],
        &[Apply, LargeApply, Read, DataJob],
        &[LogWrite, Apply, LargeApply, LogJob, DataJob],
        &[Read, LogJob, DataJob],
    ]
};

/// A fault of a node's disks, which outlasts its processes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Trouble {
    ops: &'static [DiskOp],
    /// The milliseconds that each of these operations takes; `None` if they hang.
    takes: Option<u64>,
}

impl Trouble {
    pub(crate) fn hang(rng: &mut SmallRng) -> Trouble {
        Trouble { ops: PARTS[rng.random_range(0..PARTS.len())], takes: None }
    }

    /// Slow enough for the probes to tell, but mostly not for the age of one operation.
    pub(crate) fn crawl(rng: &mut SmallRng) -> Trouble {
        Trouble { takes: Some(rng.random_range(120..1_200)), ..Trouble::hang(rng) }
    }
}

pub(crate) type Troubles = Arc<Mutex<Option<Trouble>>>;

/// Disks that mostly take no time that counts, and now and then long enough for a deputy to take over.
pub(crate) struct Disks {
    rng: Mutex<SmallRng>,
    trouble: Troubles,
    /// Only a write of the log takes time, and always a millisecond.
    is_calm: bool,
}

impl Disks {
    pub(crate) fn new(seed: u64, trouble: Troubles, is_calm: bool) -> Disks {
        Disks { rng: Mutex::new(SmallRng::seed_from_u64(seed)), trouble, is_calm }
    }

    fn trouble_of(&self, op: DiskOp) -> Option<Trouble> {
        self.trouble.lock().filter(|trouble| trouble.ops.contains(&op))
    }
}

impl DiskModel for Disks {
    fn hangs(&self, op: DiskOp) -> bool {
        self.trouble_of(op).is_some_and(|trouble| trouble.takes.is_none())
    }

    fn delay(&self, op: DiskOp) -> Duration {
        if let Some(millis) = self.trouble_of(op).and_then(|trouble| trouble.takes) {
            return Duration::from_millis(millis);
        }
        if self.is_calm {
            return Duration::from_millis(u64::from(op == DiskOp::LogWrite));
        }
        let mut rng = self.rng.lock();
        let is_slow = rng.random_ratio(1, 200);
        Duration::from_millis(match op {
            DiskOp::LogWrite | DiskOp::LogJob if is_slow => rng.random_range(10..200),
            _ if is_slow => rng.random_range(5..40),
            // A buffered write goes to memory.
            DiskOp::Apply => u64::from(rng.random_ratio(1, 10)),
            _ => rng.random_range(0..3),
        })
    }
}

/// Lets the disks of one node, or of all, hang or crawl now and then, beside a run's other faults.
pub(crate) struct DiskFaults {
    rng: SmallRng,
    /// When the next fault begins, or the present one ends.
    next: u64,
    is_troubled: bool,
}

impl DiskFaults {
    pub(crate) fn new(mut rng: SmallRng) -> DiskFaults {
        DiskFaults { next: rng.random_range(3_000..40_000), rng, is_troubled: false }
    }

    /// Returns the kind of fault that has begun at `now`, if one has.
    pub(crate) fn tick(&mut self, world: &mut World, now: u64) -> Option<&'static str> {
        if now < self.next {
            return None;
        }
        if self.is_troubled {
            self.heal(world);
            self.next = now + self.rng.random_range(1_000..40_000);
            return None;
        }
        (self.is_troubled, self.next) = (true, now + self.rng.random_range(200..8_000));
        let (trouble, kind) = match self.rng.random() {
            true => (Trouble::hang(&mut self.rng), "hanging disk"),
            false => (Trouble::crawl(&mut self.rng), "crawling disk"),
        };
        let nodes = world.node_ids();
        let (victim, are_all) = (nodes[self.rng.random_range(0..nodes.len())], self.rng.random_ratio(1, 5));
        for node in nodes.into_iter().filter(|node| are_all || *node == victim) {
            world.host(node).trouble_disks(Some(trouble));
        }
        Some(kind)
    }

    pub(crate) fn heal(&mut self, world: &mut World) {
        self.is_troubled = false;
        world.node_ids().into_iter().for_each(|node| world.host(node).trouble_disks(None));
    }
}
