//! Finds a base among the local replicas, records it, reads at it, and learns a peer's.
//!
//! A base names keys, not replicas. The state that holds a key on this node only moves forward in its log, through
//! splits, merges, snapshots and removals alike. So whichever replica has the key now has all that the base promised.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use async_trait::boxed;
use bytes::Bytes;
use meridian_keys::local;
use meridian_paxos::Message;
use meridian_rpc::CallError;
use meridian_shard::{Input, ReadOp, ReadResult, RequestId, Response, Serve, ShardError};
use meridian_storage::{Durability, Family, StorageError, WriteBatch};
use meridian_types::{GroupId, NodeId, Slot, Span, Timestamp};

use super::CopyStore;
use crate::disk::readers::Admitted;
use crate::driver::DiskOp;
use crate::planted::Planted;
use crate::replicas::cell::{Cell, Core, Phase, Waiter};

/// True if a shard has the first keys of `keys`, or the last ones with `reverse`.
fn begins(shard: &Span, keys: &Span, reverse: bool) -> bool {
    match (reverse, &keys.end) {
        (false, _) => shard.contains(keys.start.as_bytes()),
        (true, None) => shard.end.is_none(),
        (true, Some(end)) => shard.start < *end && shard.end.as_ref().is_none_or(|own| end <= own),
    }
}

fn serves(core: &Core) -> bool {
    core.phase == Phase::Serving && core.replica.serves_bases()
}

impl CopyStore {
    /// Calls `visit` with the replica that the index names for the beginning of `keys`. If that fails, the index is
    /// renewed for a second try.
    fn find<T>(
        &self,
        keys: &Span,
        reverse: bool,
        mut visit: impl FnMut(&Arc<Cell>) -> Option<T>,
    ) -> Option<T> {
        let listed = || {
            let index = self.copies.index.read();
            let beyond = index.partition_point(|(shard, _)| match reverse {
                false => shard.start <= keys.start,
                true => keys.end.as_ref().is_none_or(|end| shard.start < *end),
            });
            index[beyond.checked_sub(1)?].1.upgrade()
        };
        if let Some(found) = listed().and_then(|cell| visit(&cell)) {
            return Some(found);
        }
        let entry = |cell: &Arc<Cell>| {
            let core = cell.core.lock();
            serves(&core).then(|| (core.replica.descriptor().span.clone(), Arc::downgrade(cell)))
        };
        let mut index: Vec<_> = self.host.cells().all().iter().filter_map(entry).collect();
        index.sort_by(|(a, _), (b, _)| a.start.cmp(&b.start));
        *self.copies.index.write() = index;
        listed().and_then(|cell| visit(&cell))
    }

    /// Visits the replicas that cover the spans; `None` if one is missing.
    fn cover(&self, spans: &[Span], mut visit: impl FnMut(&mut Core)) -> Option<()> {
        for span in spans {
            let mut rest = span.clone();
            while !rest.is_empty() {
                let end = self.find(&rest, false, |cell| {
                    let mut core = cell.core.lock();
                    if !serves(&core) || !begins(&core.replica.descriptor().span, &rest, false) {
                        return None;
                    }
                    visit(&mut core);
                    Some(core.replica.descriptor().span.end.clone())
                })?;
                let Some(end) = end else { break };
                rest.start = end;
            }
        }
        Some(())
    }

    /// The greatest timestamp up to which the replicas here are known to have every commit of the spans. `None` if a
    /// replica is missing, or no longer keeps the versions of that timestamp.
    pub fn complete_through(&self, spans: &[Span]) -> Option<Timestamp> {
        let (mut complete, mut horizon) = (Timestamp::MAX, Timestamp::ZERO);
        self.cover(spans, |core| {
            self.host.take_over(core);
            complete = complete.min(core.replica.complete_through());
            horizon = horizon.max(core.replica.gc_horizon());
        })?;
        (complete >= horizon).then_some(complete)
    }

    /// The applied slots of the replicas that cover the spans, for a peer's [`CopyStore::learn`].
    pub fn applied_slots(&self, spans: &[Span]) -> Option<Vec<(GroupId, Slot)>> {
        let mut slots = Vec::new();
        self.cover(spans, |core| slots.push((core.replica.descriptor().group, core.replica.applied_slot())))?;
        slots.dedup();
        Some(slots)
    }

    /// Lets the replicas here fetch the entries that a peer's base rests on. A group that such an entry splits off needs
    /// another call.
    pub fn learn(&self, from: NodeId, base: Timestamp, slots: &[(GroupId, Slot)]) {
        for &(group, slot) in slots {
            let Some(cell) = self.host.cells().get(group) else { continue };
            let (chosen, _) = {
                let mut core = cell.core.lock();
                core.replica.vouch(slot, base);
                core.replica.chosen()
            };
            let message = Message::Learn { entries: Vec::new(), chosen: slot };
            self.host.step(&cell, if chosen < slot { Input::Paxos { from, message } } else { Input::Tick });
        }
    }

    /// Reads at a base from the replica that has the beginning of `keys`. `ops` gets that replica's span, and must stay
    /// inside it. `None` while there is no such replica, as during a split or the installation of a snapshot.
    pub async fn read(
        &self,
        base: Timestamp,
        keys: &Span,
        reverse: bool,
        mut ops: impl FnMut(&Span) -> Vec<ReadOp>,
    ) -> Option<Result<Vec<ReadResult>, ShardError>> {
        let (cell, read) = self.find(keys, reverse, |cell| {
            let core = cell.core.lock();
            let span = &core.replica.descriptor().span;
            if !serves(&core) || !begins(span, keys, reverse) {
                return None;
            }
            let serve = Serve::at(RequestId(0), ops(span), base, core.replica.marks_at(base));
            Some((cell.clone(), Admitted { serve, epoch: cell.rows_epoch(), was_queued: false }))
        })?;
        let host = &*self.host;
        let answer = match host.readers().try_read(host, &cell, &read) {
            Some(answer) => answer.map_err(CallError::from),
            None => {
                let (sender, answer) = tokio::sync::oneshot::channel();
                host.readers().queue(host, &cell, read, Waiter::Local(sender));
                answer.await.ok()?
            }
        };
        match answer {
            Ok(Response::Read { results, .. }) => Some(Ok(results)),
            Ok(other) => unreachable!("a read was answered with {other:?}"),
            Err(CallError::Shard(ShardError::Overloaded) | CallError::Unreachable { .. }) => None,
            Err(CallError::Shard(error)) => Some(Err(error)),
        }
    }

    fn note_failure(&self, error: &StorageError) {
        if !matches!(error, StorageError::NoSpace { .. } | StorageError::NoFiles { .. }) {
            self.host.disk_failed(error);
        }
    }

    /// The last record of [`CopyStore::record_bases`].
    pub fn recorded_bases(&self) -> Result<Option<Bytes>, StorageError> {
        match self.copies.disk.reader().get(Family::Node, local::NODE_COPIES) {
            // The bases are found again, as after the loss of all data.
            Err(StorageError::Damaged { .. }) => Ok(None),
            found => found,
        }
    }

    /// Makes a record durable, and with it every entry that was applied before the call. It lies in the data
    /// engine, so it is lost whenever the rows are.
    #[boxed]
    pub async fn record_bases(&self, record: Bytes) -> Result<(), StorageError> {
        let stopped = || StorageError::Io { detail: "the node has stopped".into() };
        if self.host.is_stopped() {
            return Err(stopped());
        }
        let (store, number) = (self.clone(), self.copies.bases_asked.fetch_add(1, Ordering::Relaxed) + 1);
        let write = move || store.write_bases(number, record).inspect_err(|error| store.note_failure(error));
        let (sender, synced) = tokio::sync::oneshot::channel();
        self.host.disk_job(DiskOp::DataJob, Box::new(move || drop(sender.send(write()))));
        synced.await.unwrap_or_else(|_| Err(stopped()))
    }

    /// Jobs run side by side, so the record of a call that was given up may come after a later one. It is skipped.
    fn write_bases(&self, number: u64, record: Bytes) -> Result<(), StorageError> {
        let mut written = self.copies.bases_written.lock();
        if number > *written {
            let mut batch = WriteBatch::new();
            batch.put(Family::Node, local::NODE_COPIES, record);
            // A synced write would hold up the applies that queue behind it.
            self.copies.disk.write_data(&batch, Durability::Buffered)?;
            *written = number;
        }
        drop(written);
        if self.host.has(Planted::UnsyncedBase) { Ok(()) } else { self.copies.disk.sync_data() }
    }
}
