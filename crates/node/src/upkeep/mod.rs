//! Jobs that may take long: making room, truncating logs, collecting garbage, and sorted files.

mod archives;
mod files;
pub(crate) mod garbage;
pub(crate) mod jobs;
mod log_shares;
mod logs;
mod markers;
mod relief;
pub(crate) mod size;
mod survey;
pub(crate) mod vacuum;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64};

use meridian_types::NodeId;
use parking_lot::Mutex;

use crate::disk::Disk;
use crate::{Counters, Horizons, NodeClock, NodeOptions};

/// The state of these jobs. Each runs at most once at a time.
pub(crate) struct Upkeep {
    node: NodeId,
    options: NodeOptions,
    disk: Arc<Disk>,
    clock: Arc<NodeClock>,
    counters: Arc<Counters>,
    horizons: Arc<Horizons>,
    running: jobs::Running,
    absences: Mutex<archives::Absences>,
    /// The looks for room so far, and for how many of the last ones a write has waited.
    room_looks: Mutex<(u64, u64)>,
    is_vacuuming: AtomicBool,
    is_merging_files: AtomicBool,
    is_reclaiming: AtomicBool,
    /// The logs are kept short, for lack of room.
    has_short_logs: AtomicBool,
    /// Logs were truncated, and the space of their entries is to be given back.
    shortened: AtomicBool,
    /// The bytes of log that had been written when the disk was last looked at between two rounds.
    looked_at: AtomicU64,
}

impl Upkeep {
    pub(crate) fn new(
        node: NodeId,
        options: NodeOptions,
        disk: Arc<Disk>,
        clock: Arc<NodeClock>,
        counters: Arc<Counters>,
        horizons: Arc<Horizons>,
    ) -> Upkeep {
        Upkeep {
            node,
            options,
            disk,
            clock,
            counters,
            horizons,
            running: Default::default(),
            absences: Mutex::default(),
            room_looks: Mutex::default(),
            is_vacuuming: false.into(),
            is_merging_files: false.into(),
            is_reclaiming: false.into(),
            has_short_logs: false.into(),
            shortened: false.into(),
            looked_at: 0.into(),
        }
    }
}
