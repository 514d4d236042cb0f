//! Gives the engine tiny files in many levels, and the planted compaction filter.

use std::cell::RefCell;
use std::ffi::CStr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use meridian_keys::version;
use meridian_storage::Family;
use meridian_types::{SeededRng, Timestamp};
use rocksdb::compaction_filter::CompactionFilter;
use rocksdb::compaction_filter_factory::{CompactionFilterContext, CompactionFilterFactory};
use rocksdb::{CompactionDecision, WaitForCompactOptions};

use super::Planted;
use crate::RocksEngine;

/// Compactions of a few kilobytes that take longer go round in a circle.
const PATIENCE: Duration = Duration::from_secs(120);

thread_local! {
    static TUNING: RefCell<Option<Tuning>> = const { RefCell::new(None) };
}

#[derive(Clone)]
pub(super) struct Tuning {
    level_zero_files: i32,
    /// The horizon of the planted filter, if there is one.
    filter: Option<Arc<AtomicU64>>,
}

impl Tuning {
    pub(super) fn draw(rng: &mut SeededRng, planted: Option<Planted>) -> Self {
        let filter = (planted == Some(Planted::CompactionFilter)).then(Arc::default);
        Tuning { level_zero_files: 2 + rng.below(3) as i32, filter }
    }

    /// Tunes the engines that `open` opens.
    pub(super) fn applied<T>(&self, open: impl FnOnce() -> T) -> T {
        TUNING.set(Some(self.clone()));
        let opened = open();
        TUNING.set(None);
        opened
    }

    pub(super) fn publish(&self, horizon: Timestamp) {
        self.filter.iter().for_each(|known| known.store(horizon.as_nanos(), Ordering::SeqCst));
    }
}

/// Changes the options of the Data family, within [`Tuning::applied`].
pub(crate) fn tune(options: &mut rocksdb::Options) {
    let Some(tuning) = TUNING.with_borrow(Clone::clone) else { return };
    options.set_target_file_size_base(1 << 10);
    options.set_target_file_size_multiplier(1);
    options.set_max_bytes_for_level_base(12 << 10);
    options.set_max_bytes_for_level_multiplier(2.0);
    options.set_level_zero_file_num_compaction_trigger(tuning.level_zero_files);
    options.set_level_zero_slowdown_writes_trigger(tuning.level_zero_files + 1);
    options.set_level_zero_stop_writes_trigger(tuning.level_zero_files + 2);
    if let Some(horizon) = tuning.filter {
        options.set_compaction_filter_factory(Filters(horizon));
    }
}

/// After a pause, compactions meet old files whose deletions are still in the memtable.
pub(super) fn pause_compactions(engine: &RocksEngine, pauses: bool) {
    let option = ("disable_auto_compactions", if pauses { "true" } else { "false" });
    engine.db().set_options_cf(engine.handle(Family::Data), &[option]).unwrap();
}

pub(super) fn await_compactions(engine: &RocksEngine) {
    let mut options = WaitForCompactOptions::default();
    options.set_timeout(PATIENCE.as_micros() as u64);
    engine.db().wait_for_compact(&options).expect("compactions come to rest");
}

struct Filters(Arc<AtomicU64>);

impl CompactionFilterFactory for Filters {
    type Filter = DropShadowed;

    fn create(&mut self, _: CompactionFilterContext) -> DropShadowed {
        DropShadowed { horizon: Timestamp::from_nanos(self.0.load(Ordering::SeqCst)), row: Vec::new() }
    }

    fn name(&self) -> &CStr {
        c"planted"
    }
}

/// Keeps the first version at or below the horizon that it meets of each row, and drops the older ones.
struct DropShadowed {
    horizon: Timestamp,
    row: Vec<u8>,
}

impl CompactionFilter for DropShadowed {
    fn filter(&mut self, _level: u32, key: &[u8], _value: &[u8]) -> CompactionDecision {
        let (row, at) = version::split(key).unwrap();
        if at <= self.horizon && std::mem::replace(&mut self.row, row.to_vec()) == row {
            CompactionDecision::Remove
        } else {
            CompactionDecision::Keep
        }
    }

    fn name(&self) -> &CStr {
        c"planted"
    }
}
