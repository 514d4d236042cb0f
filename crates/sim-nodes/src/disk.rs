//! How long the disks of a node take.

use meridian_node::{DiskModel, DiskOp};
use meridian_types::Duration;
use parking_lot::Mutex;
use rand::rngs::SmallRng;
use rand::{Rng, SeedableRng};

/// Disks that mostly take no time that counts, and now and then long enough for a deputy to take over.
pub(crate) struct Disks {
    rng: Mutex<SmallRng>,
}

impl Disks {
    pub(crate) fn new(seed: u64) -> Disks {
        Disks { rng: Mutex::new(SmallRng::seed_from_u64(seed)) }
    }
}

impl DiskModel for Disks {
    fn delay(&self, op: DiskOp) -> Duration {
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
