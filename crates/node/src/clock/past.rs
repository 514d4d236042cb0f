//! The clock's record in the log engine: its past, and a refused jump (docs/decisions/0122).
//!
//! The record has big-endian timestamps: the past, and during a refusal the expected interval and the source's time. It
//! is written once a second. The commits since then are in the replicas' logs, which a start reads too.

use meridian_keys::local;
use meridian_storage::{Family, Reader, StorageError, WriteBatch};
use meridian_truetime::{ClockInput, ClockMemory, Refusal};
use meridian_types::{Duration, NodeId, Timestamp, TtInterval};

use super::NodeClock;
use crate::disk::Disk;

/// A folder of an older release has no record, and so only the past of its replicas.
pub(crate) fn load(log: &dyn Reader) -> Result<ClockMemory, StorageError> {
    let Some(record) = log.get(Family::Node, local::NODE_CLOCK)? else { return Ok(ClockMemory::default()) };
    let numbers = record.chunks_exact(8).filter_map(|bytes| bytes.try_into().ok()).map(u64::from_be_bytes);
    let times: Vec<Timestamp> = numbers.map(Timestamp::from_nanos).collect();
    match times[..] {
        [past] => Ok(ClockMemory { past, refusal: None }),
        [past, earliest, latest, shown] if earliest <= latest => {
            let refusal = Refusal { expected: TtInterval::new(earliest, latest), shown };
            Ok(ClockMemory { past, refusal: Some(refusal) })
        }
        _ => Err(StorageError::Corruption { detail: "malformed record of the clock".to_owned() }),
    }
}

fn put(batch: &mut WriteBatch, memory: ClockMemory) {
    let refusal =
        memory.refusal.map(|refusal| [refusal.expected.earliest(), refusal.expected.latest(), refusal.shown]);
    let times = std::iter::once(memory.past).chain(refusal.into_iter().flatten());
    let record: Vec<u8> = times.flat_map(|time| time.as_nanos().to_be_bytes()).collect();
    batch.put(Family::Node, local::NODE_CLOCK, record);
}

/// Adds a write to `batch` that moves the stored past back and drops a refusal.
pub(crate) fn shift_back(log: &dyn Reader, by: Duration, batch: &mut WriteBatch) -> Result<(), StorageError> {
    put(batch, ClockMemory { past: load(log)?.past.saturating_sub(by), refusal: None });
    Ok(())
}

impl NodeClock {
    /// Reads the record back. The clock is unsure from here until it has been compared with the node's peers.
    pub(crate) fn open(&self, node: NodeId, log: &dyn Reader, salt: u64) -> Result<(), StorageError> {
        let memory = load(log)?;
        *self.stored.lock() = memory;
        self.resume_keeping(node, log, salt, memory.past)?;
        self.feed(ClockInput::Opened { memory, salt });
        Ok(())
    }

    fn memory(&self) -> Option<ClockMemory> {
        self.with_clock(|clock, mono| clock.memory(mono))
    }

    /// True if a refusal has begun or ended since the record was written.
    pub(crate) fn is_refusal_unstored(&self) -> bool {
        self.memory().is_some_and(|memory| memory.refusal.is_some() != self.stored.lock().refusal.is_some())
    }

    /// Writes the set of sources and the record if they have changed. On a full disk that is left to a later call.
    pub(crate) fn store(&self, disk: &Disk) -> Result<(), StorageError> {
        if disk.has_failed() || disk.rooms().is_waited_for() {
            return Ok(());
        }
        // A past without a set marks a folder of a cluster on UTC, so the set comes first.
        match self.store_set(disk).and_then(|()| self.store_past(disk)) {
            Err(StorageError::NoSpace { .. } | StorageError::NoFiles { .. }) => Ok(()),
            stored => stored,
        }
    }

    fn store_past(&self, disk: &Disk) -> Result<(), StorageError> {
        let Some(memory) = self.memory().filter(|memory| *memory != *self.stored.lock()) else {
            return Ok(());
        };
        let mut batch = WriteBatch::new();
        put(&mut batch, memory);
        disk.write_log(&batch)?;
        *self.stored.lock() = memory;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use meridian_storage::{Durability, Engine, MemoryEngine};

    use super::*;

    #[test]
    fn the_record_is_read_back_and_shifted() {
        let (log, at) = (MemoryEngine::new(), Timestamp::from_nanos);
        assert_eq!(load(&log).unwrap(), ClockMemory::default());
        let refusal = Refusal { expected: TtInterval::new(at(10), at(11)), shown: at(99) };
        let memory = ClockMemory { past: at(9), refusal: Some(refusal) };
        let mut batch = WriteBatch::new();
        put(&mut batch, memory);
        log.write(batch, Durability::Synced).unwrap();
        assert_eq!(load(&log).unwrap(), memory);
        let mut batch = WriteBatch::new();
        shift_back(&log, Duration::from_nanos(4), &mut batch).unwrap();
        log.write(batch, Durability::Synced).unwrap();
        assert_eq!(load(&log).unwrap(), ClockMemory { past: at(5), refusal: None });
    }
}
