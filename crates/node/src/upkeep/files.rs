//! Sorted files, for loads and for fills of many versions: made for gateways. Those of fills are put in place ahead at leaders.
//!
//! ```text
//!   gateway --Settle--> leader: place, beside everything else --> Replica: Settle into the log --> applied: nothing left to do
//!                                                                                   followers: applied: place
//! ```
//! While a replica settles files it applies nothing else. A leader's clients would wait for that, a follower's seldom do.
//! What abandons keys that nobody has read settles files, too, and goes the same way.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use meridian_rpc::SortedFile;
use meridian_shard::{Input, Request, RequestId, ShardError, Write};
use meridian_storage::{Room, StorageError};
use meridian_tuning::{Tunable, tunable};
use meridian_types::{KeyVersion, SortedKeyValues, Timestamp};
use tokio::sync::mpsc;

use super::Upkeep;
use crate::background::Hurry;
use crate::host::Host;
use crate::replicas::cell::{Cell, Phase};

tunable! {
    /// Bytes of a file of a fill, about: few files for many rows, and little enough that a commit behind one in the log
    /// is not held up noticeably.
    const FILL_FILE_BYTES: usize = 512 << 10, small = 512;

    /// The same of a load. Each is taken in by itself, and they are as large as the chunks that a load has under way
    /// together.
    const LOAD_FILE_BYTES: usize = 4 << 20, small = 512;
}

/// Files that are made before the first one is taken.
const FILES_AHEAD: usize = 2;

const _: () = assert!(FILL_FILE_BYTES.usual() <= meridian_types::limits::ENTRY_BYTES_MAX);
const _: () = assert!(LOAD_FILE_BYTES.usual() <= meridian_types::limits::VALUE_BYTES_MAX);

/// The key and the value of a version, as the data engine has them.
type Buffers<'a> = (&'a mut Vec<u8>, &'a mut Vec<u8>);

impl Upkeep {
    /// Makes files of some of the pairs, as versions at `at`.
    pub(crate) fn fill_files(
        self: &Arc<Self>,
        host: &dyn Host,
        at: Timestamp,
        pairs: Arc<SortedKeyValues>,
        some: Range<usize>,
    ) -> mpsc::Receiver<SortedFile> {
        self.sorted_files(host, FILL_FILE_BYTES, Hurry::None, some, move |number, buffers| {
            let (key, value) = pairs.get(number);
            meridian_mvcc::push_version(buffers, key, at, Some(value));
        })
    }

    /// Makes files of writes, as versions that lie at the mark which hides them.
    pub(crate) fn load_files(
        self: &Arc<Self>,
        host: &dyn Host,
        mark: Timestamp,
        writes: Arc<Vec<Write>>,
    ) -> mpsc::Receiver<SortedFile> {
        self.sorted_files(host, LOAD_FILE_BYTES, Hurry::None, 0..writes.len(), move |number, buffers| {
            let Write { key, value } = &writes[number];
            meridian_mvcc::push_hidden(buffers, key.as_bytes(), (mark, mark), value.as_deref());
        })
    }

    /// Makes files of some of another site's versions. They must be ingested within a lease, so the work cannot give way.
    pub(crate) fn version_files(
        self: &Arc<Self>,
        host: &dyn Host,
        versions: Arc<Vec<KeyVersion>>,
        some: Range<usize>,
    ) -> mpsc::Receiver<SortedFile> {
        self.sorted_files(host, LOAD_FILE_BYTES, Hurry::Some, some, move |number, buffers| {
            let KeyVersion { key, at, value } = &versions[number];
            meridian_mvcc::push_version(buffers, key.as_bytes(), *at, value.as_deref());
        })
    }

    /// Makes files of numbered versions in the background. They end early where the disk fails, or the receiver is dropped.
    fn sorted_files(
        self: &Arc<Self>,
        host: &dyn Host,
        size: Tunable<usize>,
        hurry: Hurry,
        some: Range<usize>,
        push: impl Fn(usize, Buffers<'_>) + Send + 'static,
    ) -> mpsc::Receiver<SortedFile> {
        let (sender, files) = mpsc::channel(FILES_AHEAD);
        let upkeep = self.clone();
        host.in_background("sorted-files".to_owned(), hurry, move |host| async move {
            let mut from = some.start;
            while from < some.end && !host.is_stopped() {
                let mut end = from;
                let made = upkeep.disk.sorted_file(size.get(), &mut |row, stored| {
                    if end == some.end {
                        return false;
                    }
                    push(end, (row, stored));
                    end += 1;
                    true
                });
                let sent = match made {
                    Ok(bytes) => sender.send(SortedFile { pairs: from..end, bytes }).await.is_ok(),
                    Err(error) => {
                        tracing::warn!(%error, "a sorted file can't be made");
                        false
                    }
                };
                if !sent {
                    return;
                }
                if end < some.end {
                    size.note_crossing();
                }
                from = end;
            }
        });
        files
    }

    /// Has the data engine merge small files in the background, unless it is at that still, or short of room.
    pub(crate) fn merge_small_files(self: &Arc<Self>, host: &dyn Host) {
        if self.disk.rooms().room() != Room::Ample || self.is_merging_files.swap(true, Ordering::AcqRel) {
            return;
        }
        let upkeep = self.clone();
        host.in_background("merge-files".to_owned(), Hurry::None, move |host| async move {
            let may_go_on = || !host.is_stopped() && upkeep.disk.rooms().room() == Room::Ample;
            while upkeep.disk.merge_small_files() && may_go_on() {}
            upkeep.is_merging_files.store(false, Ordering::Release);
        });
    }

    /// Puts the files that a replica keeps in place, and then passes on the request to settle them.
    pub(crate) fn place_files(
        self: &Arc<Self>,
        host: &dyn Host,
        cell: &Arc<Cell>,
        id: RequestId,
        request: Request,
    ) {
        let (upkeep, cell) = (self.clone(), cell.clone());
        host.in_background("place-files".to_owned(), Hurry::Some, move |host| async move {
            if !host.is_stopped() {
                match upkeep.disk.place_files(cell.group) {
                    // Without room it is tried again as the entry is applied, which can wait.
                    Ok(()) | Err(StorageError::NoSpace { .. }) => {}
                    Err(error) => drop(host.read_failed(&cell, &error)),
                }
            }
            let mut core = cell.core.lock();
            if core.phase == Phase::Serving {
                drop(core);
                return host.step(&cell, Input::Request { id, request });
            }
            let waiter = core.waiters.remove(&id);
            drop(core);
            if let Some(waiter) = waiter {
                host.deliver(waiter, Err(ShardError::NotLeader { group: cell.group, leader: None }));
            }
        });
    }
}
