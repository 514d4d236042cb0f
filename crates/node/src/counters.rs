//! What a node counts, for status pages and tests.

use std::sync::atomic::{AtomicU64, Ordering};

use meridian_types::Striped;

/// One counter.
#[derive(Debug, Default)]
pub struct Counter(Striped<AtomicU64>);

impl Counter {
    pub(crate) fn add(&self, n: u64) {
        self.0.own().fetch_add(n, Ordering::Relaxed);
    }

    /// Its value.
    pub fn get(&self) -> u64 {
        self.0.iter().map(|part| part.load(Ordering::Relaxed)).sum()
    }
}

macro_rules! counters {
    ($($(#[$doc:meta])* $name:ident,)*) => {
        /// The counters of a node.
        #[derive(Debug, Default)]
        pub struct Counters {
            $($(#[$doc])* pub $name: Counter,)*
        }

        impl Counters {
            /// All of them by name.
            pub fn list(&self) -> Vec<(String, u64)> {
                vec![$((stringify!($name).to_owned(), self.$name.get()),)*]
            }
        }
    };
}

counters! {
    /// Inputs fed to replicas.
    steps,
    /// Ticks that the timer fed.
    ticks,
    /// Requests of gateways on this node.
    local_calls,
    /// Requests that this node's gateway has sent to other nodes.
    remote_calls,
    /// Calls to other nodes that took a link instead of the gRPC stream.
    link_calls,
    /// Requests answered without waiting.
    ready_answers,
    /// Reads that did not lock their replica.
    window_reads,
    /// Reads that did not find their rows in memory, and went to the readers' threads.
    cold_reads,
    /// Reads that found the readers' queue full.
    cold_reads_refused,
    /// Reads that must be admitted anew, because a split, a merge, a snapshot or a removal came while they ran.
    reads_outdated,
    /// Pages that were read ahead into the page cache, because their index is probed often.
    pages_warmed,
    /// Reads of the disk that steps have asked for.
    fetches,
    /// Bytes of table files whose checksums were verified.
    verified_bytes,
    /// Bad blocks that were mended without a loss of keys.
    blocks_restored,
    /// Bad blocks whose keys were lost here.
    blocks_removed,
    /// Pieces of lost keys that came from other replicas.
    pieces_repaired,
    /// Synced writes of the log.
    log_writes,
    /// Bytes of them.
    log_bytes,
    /// Groups that had something in them, summed up.
    log_jobs,
    /// Requests refused because too much waited for the disk.
    requests_pushed_back,
    /// Messages whose entries were not taken for the same reason.
    accepts_lightened,
    /// Batches written to the data engine.
    applies,
    /// Time in writes of the log.
    disk_log_nanoseconds,
    /// Time in small writes of the data engine.
    disk_apply_nanoseconds,
    /// Time in reads of single rows that had to wait for the disk.
    disk_read_nanoseconds,
    /// Time in probes.
    disk_probe_nanoseconds,
    /// Time in large writes, syncs of the data engine, and upkeep.
    disk_background_nanoseconds,
    /// Probes of an engine's folder.
    disk_probes,
    /// Probes among them that ended in an error.
    disk_probes_failed,
    /// Leases that this node has let go because of its disk or its links.
    leases_given_up,
    /// Probes of links to other nodes.
    link_probes,
    /// Probes among them that were lost.
    link_probes_lost,
    /// Messages sent to other nodes.
    messages_sent,
    /// Messages that found no connection or a full queue.
    messages_dropped,
    /// Batches of messages received from other nodes.
    frames_received,
    /// Batches among them that came over a link.
    link_frames,
    /// Passes that deputies made for turns whose threads were held up in an engine.
    deputy_turns,
    /// Rounds of beats: one message to each node that shares a group, for all groups at rest.
    beat_rounds,
    /// Elections that this node has begun after a leader's silence.
    elections,
    /// Log entries that were read from the disk for replicas that had been away.
    entries_recalled,
    /// Snapshots sent and installed there.
    snapshots_sent,
    /// Snapshots that went on after a connection broke, or a message was lost.
    snapshots_resumed,
    /// Snapshots received and installed here.
    snapshots_installed,
    /// Snapshots offered or sent here that were not wanted, or not at that time.
    snapshots_refused,
    /// Replicas dropped because their groups no longer had them as members.
    replicas_removed,
    /// Overwritten and deleted versions that the vacuum has removed.
    versions_vacuumed,
    /// Scans and fragments of other nodes that were taken from their queues.
    scans_run,
    /// Scans and fragments that found their queue full.
    scans_refused,
    /// Tied requests that have told their twin of their start.
    ties_started,
    /// Tied requests that were dropped, because their twin had started.
    ties_yielded,
}
