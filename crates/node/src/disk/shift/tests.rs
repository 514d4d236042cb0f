//! Shifts of folders in memory. `meridian-sim-nodes` shifts whole clusters.

use meridian_keys::{local, version};
use meridian_paxos::{HardState, Persist};
use meridian_storage::{CrashPoint, MemoryEngine};
use meridian_types::{Ballot, GroupId, Slot};

use super::*;
use crate::disk::log_store;

const GROUP: GroupId = GroupId::new(7);

fn at(units: u64) -> Timestamp {
    Timestamp::from_nanos(units * UNIT.as_nanos())
}

/// A folder whose versions lie one unit apart, so that each new key is the old key of another version.
fn folder() -> (MemoryEngine, MemoryEngine) {
    let (log, data) = (MemoryEngine::new(), MemoryEngine::new());
    let mut batch = WriteBatch::new();
    (10..20).for_each(|n| meridian_mvcc::put_version(&mut batch, b"a", at(n), &[n as u8]));
    meridian_mvcc::hide_version(&mut batch, b"b", at(12), at(11), Some(b"hidden"));
    let mut is_first = true;
    let file = data.sorted_file(usize::MAX, &mut |key, value| {
        meridian_mvcc::push_version((key, value), b"c", at(13), Some(b"filled"));
        std::mem::take(&mut is_first)
    });
    batch.put(Family::Files, local::file(GROUP, Slot::new(1)), file.unwrap());
    data.write(batch, Durability::Synced).unwrap();
    let hard = HardState { vote: Some((Ballot::ZERO, at(20))), ..HardState::default() };
    let mut batch = WriteBatch::new();
    log_store::push(&mut batch, GROUP, vec![Persist::HardState(hard)]);
    log.write(batch, Durability::Synced).unwrap();
    (log, data)
}

#[test]
fn a_crash_at_any_step_shifts_each_record_once() {
    for (steps, surviving_batches) in (0..20).flat_map(|steps| [0, 1, usize::MAX].map(|kept| (steps, kept))) {
        let ((log, data), scratch) = (folder(), MemoryEngine::new());
        order(&log, UNIT).unwrap();
        let shifter = Shifter::new(&log, &data, &scratch).in_batches_of(1);
        (0..steps).for_each(|_| _ = shifter.step().unwrap());
        let [log, data] = [&log, &data].map(|engine| engine.crash(CrashPoint { surviving_batches }));
        order(&log, UNIT).unwrap();
        while Shifter::new(&log, &data, &scratch).step().unwrap() {}

        assert_eq!((made(&log), is_due(&log)), (Ok(UNIT), Ok(false)));
        let expected: Vec<_> =
            (10..20).rev().map(|n| (at(n - 1), Some(Bytes::from(vec![n as u8])))).collect();
        assert_eq!(meridian_mvcc::versions(&data, b"a").unwrap(), expected, "after {steps} steps");
        assert!(data.get(Family::Data, &version::encode(b"b", at(11))).unwrap().is_some());
        assert_eq!(meridian_mvcc::marks_of(&data, b"b").unwrap(), [at(10)]);
        assert_eq!(newest_version(&data, b"c").unwrap(), Some((at(12), "filled".into())));
        assert_eq!(log_store::load(&log, GROUP).unwrap().hard.vote, Some((Ballot::ZERO, at(19))));
    }
}

#[test]
fn orders_name_totals() {
    let log = MemoryEngine::new();
    for total in [Duration::from_secs(1), TOTAL_MAX + UNIT, UNIT, UNIT + UNIT] {
        order(&log, total).unwrap();
    }
    assert_eq!(ordered(&log), Ok(UNIT), "only the first possible order counts until it is carried out");
    assert_eq!(needed(UNIT, Duration::ZERO), UNIT);
    assert_eq!(needed(UNIT, Duration::from_secs(3_600)), Duration::from_secs(4_800));
}
