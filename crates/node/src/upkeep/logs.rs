//! Truncation of the logs, below what the data engine has made durable.

use std::sync::Arc;

use meridian_shard::Input;
use meridian_storage::StorageError;
use meridian_types::Slot;

use super::Upkeep;
use super::log_shares::{Log, Shares};
use crate::host::Host;
use crate::housekeeping::TRUNCATE_STEP;
use crate::node::LOG_RETAIN;
use crate::planted::Planted;
use crate::replicas::cell::{Cell, Phase};

impl Upkeep {
    /// Makes the data engine durable, and lets the groups that have moved on drop log that it covers. The log is
    /// truncated only below what was applied before the sync.
    pub(crate) fn truncate_logs(&self, host: &dyn Host, step: u64) {
        if self.disk.has_failed() || host.is_installing() {
            return;
        }
        let cells = host.cells().all();
        self.limit_archives(host, &cells);
        let logs: Vec<Log> = cells.iter().map(|cell| measure(cell)).collect();
        let shares = Shares::of(&logs, self.disk.rooms().log_bytes(self.options.log_bytes));
        let due: Vec<(Arc<Cell>, Slot)> = (cells.into_iter().zip(logs))
            .filter_map(|(cell, log)| {
                let mut core = cell.core.lock();
                let (target, share) = (core.applied, shares.for_log(log));
                core.replica.set_log_bytes(share);
                let is_due = target.get() >= core.durable.get() + step || log.bytes > share;
                let is_due = is_due && core.phase == Phase::Serving;
                drop(core);
                is_due.then_some((cell, target))
            })
            .collect();
        if due.is_empty() {
            return;
        }
        let synced = if host.has(Planted::TruncateUnsynced) { Ok(()) } else { self.disk.sync_data() };
        match synced {
            Ok(()) => {}
            // The logs stay as they are until there is room.
            Err(StorageError::NoSpace { .. }) => return,
            Err(error) => return host.disk_failed(&error),
        }
        for (cell, target) in due {
            let mut core = cell.core.lock();
            if target.get() >= core.durable.get() + TRUNCATE_STEP.get() {
                TRUNCATE_STEP.note_crossing();
            }
            if target.get() > LOG_RETAIN.get() {
                LOG_RETAIN.note_crossing();
            }
            // A look for room may have truncated further meanwhile.
            core.durable = core.durable.max(target);
            drop(core);
            host.step(&cell, Input::DataDurable(target));
        }
    }
}

fn measure(cell: &Cell) -> Log {
    let mut core = cell.core.lock();
    let applied = core.applied;
    let is_written = std::mem::replace(&mut core.measured, applied) != applied;
    Log { bytes: core.replica.log_bytes(), is_written }
}
