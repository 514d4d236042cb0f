//! Limits of the gateway, each with its unit and the reason for the number.

use std::time::Duration;

use meridian_tuning::tunable;
use meridian_types::limits;

/// How long a request that finds no leader is tried before the client hears of it. Longer than a lease plus an
/// election, so that the loss of a node shows as a pause and not as an error.
pub(crate) const GIVE_UP_AFTER: Duration = Duration::from_secs(10);

/// The widest TrueTime interval. A `latest` that any node has read lies at most this far above this node's.
pub(crate) const CLOCK_LEAD_MAX: Duration = Duration::from_nanos(2 * limits::EPSILON_MAX.as_nanos());

/// How long the outcome of a commit is asked for before the client hears that it is unknown.
pub(crate) const OUTCOME_WITHIN: Duration = Duration::from_secs(10);

/// How long background work (telling participants) is tried; after that the shards' own recovery takes over.
pub(crate) const BACKGROUND_WITHIN: Duration = Duration::from_secs(60);

/// Pauses between attempts double from the first to the second. The second bounds how late a new leader is found; one
/// search per shard is under way at a time, so short pauses do not add up.
pub(crate) const PAUSE_MIN: Duration = Duration::from_millis(2);
/// See [`PAUSE_MIN`].
pub(crate) const PAUSE_MAX: Duration = Duration::from_millis(16);

/// The pause after `Overloaded`; longer, since asking again is what overloads.
pub(crate) const OVERLOAD_PAUSE: Duration = Duration::from_millis(40);

/// How many leaders may lose their office, each after a while, while they work on one request. A shard without a quorum that stores
/// anything has one such leader after another.
pub(crate) const LOST_LEADERS_MAX: u32 = 4;

/// How long a leader without room is asked again before the client hears that disks are full: it needs a second to give its
/// leadership to a node that has some.
pub(crate) const ROOM_PATIENCE: Duration = Duration::from_secs(4);

/// Redirects followed without a pause. Two replicas may name each other for a moment during a hand-over.
pub(crate) const REDIRECTS_MAX: u32 = 3;

/// Failed attempts after which a request pauses, even though each search finds a leader at once.
pub(crate) const UNPAUSED_MAX: u32 = 8;

/// How often a pending call looks whether its node still lives.
pub(crate) const LIVENESS_CHECK: Duration = Duration::from_millis(250);

/// How often a search for a leader reads the shard map again. All gateways search when a node dies, for each shard that
/// it led, and all ask the same leader.
pub(crate) const READ_MAP_EVERY: Duration = Duration::from_millis(250);

/// How long a probe for the leader may take.
pub(crate) const PROBE_TIMEOUT: Duration = Duration::from_millis(500);

/// How long a follower may take to serve a snapshot read before the leader is asked instead.
pub(crate) const FOLLOWER_TIMEOUT: Duration = Duration::from_millis(250);

/// Leaders close timestamps at least this long ago on every replica, so that a snapshot that old waits for nothing.
pub(crate) const CLOSED_LAG: meridian_types::Duration = meridian_types::Duration::from_millis(200);

/// How long before its commit timestamp has passed a transaction's outcome is logged: about what clocks and messages take in
/// any case.
pub(crate) const DATED_AHEAD_MAX: meridian_types::Duration = meridian_types::Duration::from_millis(20);

tunable! {
    /// Descriptors in one page of the shard map: a miss also learns of the neighbours, whose turn is likely next.
    pub(crate) const META_PAGE_ROWS: usize = 64, small = 2;

    /// Rows in one page of a scan.
    pub(crate) const PAGE_ROWS: usize = limits::SCAN_PAGE_ROWS, small = 3;

    /// Bytes in one page of a scan, or in the first pages of many spans together.
    pub(crate) const PAGE_BYTES: usize = limits::SCAN_PAGE_BYTES, small = 2_000;
}

/// Bytes a second that a scrub reads of each replica, until the cluster's setting is known.
pub(crate) const SCRUB_RATE: u64 = 8 << 20;

tunable! {
    /// Cached pieces of the shard map, about 300 bytes each. Beyond it the cache starts again from nothing.
    pub(crate) const CACHED_PIECES_MAX: usize = 1 << 20, small = 8;
}

/// Chunks of one transaction under way to one shard: enough to overlap round trips with fsyncs.
pub(crate) const STAGES_IN_FLIGHT: usize = 4;

tunable! {
    /// Bytes of writes in one message of a commit. Beyond it they are staged in chunks of this size first.
    pub(crate) const CHUNK_BYTES: usize = limits::ENTRY_BYTES_MAX, small = 400;

    /// Bytes of writes that a gateway keeps of one transaction. What is more goes to the shards, where it lies hidden until
    /// the commit: large enough that ordinary transactions never get there, small enough for a thousand of them.
    pub(crate) const HELD_BYTES_MAX: usize = 16 << 20, small = 1_500;

    /// Bytes of a backfill in one log entry: small enough that a commit behind it on the disk is not held up noticeably.
    pub(crate) const FILL_BYTES: usize = 128 << 10, small = 64;

    /// Bytes of writes from which on a backfill goes as sorted files: what is more than one log entry. Each entry of plain
    /// writes keeps the thread that replicates busy for milliseconds, on every replica, and with eight in a row commits
    /// waited for 100 ms.
    pub(crate) const FILL_FILES_FROM: usize = FILL_BYTES.usual(), small = 256;

    /// Bytes of new entries of one index from which on a load sends them as a sorted file. Taking one in costs each replica
    /// some syncs.
    pub(crate) const LOAD_FILES_FROM: usize = 512 << 10, small = 600;

    /// Writes that are sorted between two awaits: a millisecond's work.
    pub(crate) const SORTED_AT_ONCE: usize = 8_192, small = 4;
}

/// Files of a backfill under way to one shard: the log writes one while the next one comes.
pub(crate) const FILES_IN_FLIGHT: usize = 2;

tunable! {
    /// Ids taken from a counter at once; a restart loses the rest.
    pub(crate) const ID_BLOCK: u64 = 16, small = 2;
}

/// Rows asked of each node for status tables.
pub(crate) const STATUS_ROWS: u64 = 4_096;

const _: () = assert!(GIVE_UP_AFTER.as_nanos() as u64 > 2 * limits::LEASE.as_nanos());
const _: () = assert!(PAUSE_MIN.as_nanos() <= PAUSE_MAX.as_nanos());
const _: () = assert!(CHUNK_BYTES.usual() <= limits::ENTRY_BYTES_MAX);
const _: () = assert!(HELD_BYTES_MAX.usual() >= limits::VALUE_BYTES_MAX);
const _: () = assert!(FILL_BYTES.usual() <= limits::ENTRY_BYTES_MAX);

/// How long the move of a leading replica waits for transactions to end. Other moves queue behind it.
pub(crate) const MOVE_PATIENCE: Duration = Duration::from_secs(60);
