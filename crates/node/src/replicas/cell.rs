//! One replica on this node: the state machine behind its lock, and its pending requests.
//!
//! ```text
//!   Serving --snapshot complete--> Installing --installed--> Serving
//!      |                                |
//!      +---------- node stops ----------+--> Stopped
//! ```
//! Invariant: the lock is never held across a wait for the disk, an await, or a call into another node.

use std::collections::BTreeMap;
use std::sync::Weak;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};

use meridian_rpc::CallError;
use meridian_shard::{Outputs, Replica, RequestId, Response, ShardError, ShardWork};
use meridian_types::{GroupId, NodeId, Slot, Timestamp};
use tokio::sync::oneshot;

use crate::demand::Demand;
use crate::disk::readers::Admitted;
use crate::heat::{Heat, Scanned};
use crate::replicas::churn::Churn;
use crate::replicas::core_lock::{CoreLock, Traffic};
use crate::replicas::in_demand::Requests;
use crate::replicas::resting::{NEVER_IDLE, Rest};
use crate::turn::ApplyJob;
use crate::upkeep::size::Size;
use crate::upkeep::vacuum::Vacuumed;

/// The recipient of a reply.
#[derive(Debug)]
pub(crate) enum Waiter {
    /// A gateway on this node.
    Local(oneshot::Sender<Result<Response, CallError>>),
    /// A gateway on another node.
    Remote {
        peer: NodeId,
        /// The caller's id for the call.
        call: u64,
        /// No client waits for the answer, so it is worth no frame of its own.
        is_unhurried: bool,
    },
}

/// What a cell may do.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Phase {
    Serving,
    /// A snapshot replaces the data; requests are redirected and messages dropped.
    Installing,
    /// The node has stopped. All inputs are dropped, so nothing more is written to the engines.
    Stopped,
}

/// A replica's place in the queue of elections.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Ticket {
    Waiting(Rank),
    Admitted,
}

/// The order in which elections are admitted.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Rank {
    /// The shard holds the shard map or the catalog, which every client needs.
    System,
    /// A request has found the shard without a leader.
    Wanted,
    Idle,
    /// The last attempt has failed, no quorum is live, or the replica cannot lead.
    Doubtful,
}

pub(crate) struct Core {
    pub(crate) replica: Replica,
    pub(crate) outputs: Outputs,
    pub(crate) waiters: BTreeMap<RequestId, Waiter>,
    pub(crate) phase: Phase,
    pub(crate) is_leading: bool,
    /// The data engine holds everything up to here.
    pub(crate) applied: Slot,
    /// The data engine has been told to make everything up to here durable.
    pub(crate) durable: Slot,
    /// The applied slot at the last check of log sizes.
    pub(crate) measured: Slot,
    /// Batches that the data engine does not have yet.
    pub(crate) applies_queued: usize,
    /// Batches that wait for the thread that is applying this replica's small ones; `None` while no thread is.
    pub(crate) gathered: Option<Vec<ApplyJob>>,
    /// The neighbour whose state the replica reads for a merge, and its rows epoch when that read began.
    pub(crate) neighbour: Option<(Weak<Cell>, u64)>,
    /// The group that the batch of the present step absorbs.
    pub(crate) absorbed: Option<GroupId>,
    /// Whether the group rests, with node-wide beats in place of its own heartbeats.
    pub(crate) rest: Rest,
    pub(crate) ticket: Option<Ticket>,
    /// The attempts to find or elect a leader that have failed.
    pub(crate) failed_elections: usize,
    /// The last slot at the previous idle check. It has not changed since `idle_since` (monotonic time).
    pub(crate) idle_at: Slot,
    pub(crate) idle_since: Timestamp,
    /// Which nodes send requests to this leader.
    pub(crate) demand: Demand,
    /// The request load on this leader.
    pub(crate) heat: Heat,
    pub(crate) requests: Requests,
    pub(crate) traffic: Traffic,
    /// The generation whose members the node's contacts have met.
    pub(crate) met: u64,
    /// The node's count of beats when this replica last took them over.
    pub(crate) beats_seen: u64,
    /// The last estimate of the shard's size on disk.
    pub(crate) size: Option<Size>,
    pub(crate) vacuumed: Option<Vacuumed>,
    /// The versions that were applied since the vacuum's last pass began.
    pub(crate) written: Churn,
}

impl Core {
    /// The request load; zero unless this replica leads.
    pub(crate) fn work(&self) -> ShardWork {
        if !self.is_leading {
            return ShardWork::default();
        }
        let work = self.heat.work(&self.replica.descriptor().span, self.demand.is_shared());
        ShardWork { is_loading: self.replica.has_loads(), ..work }
    }
}

/// A replica of a group on this node.
pub(crate) struct Cell {
    pub(crate) group: GroupId,
    pub(crate) core: CoreLock,
    /// The monotonic time of the next tick; `u64::MAX` if none is scheduled.
    pub(crate) scheduled: AtomicU64,
    /// Steps whose log writes are not durable yet. A direct write to the group's log waits until there is none.
    pub(crate) writes_queued: AtomicUsize,
    /// Whether the group rests; a copy that can be read without the lock.
    pub(crate) rests: AtomicBool,
    /// A copy of the replica's garbage-collection horizon, in nanoseconds, for reads that are done without the lock.
    pub(crate) horizon: AtomicU64,
    pub(crate) scanned: Scanned,
    rows_epoch: AtomicU64,
}

impl Cell {
    pub(crate) fn new(group: GroupId, replica: Replica, applied: Slot) -> Self {
        Cell {
            group,
            horizon: AtomicU64::new(replica.gc_horizon().as_nanos()),
            core: CoreLock::new(Core {
                replica,
                outputs: Outputs::default(),
                waiters: BTreeMap::new(),
                phase: Phase::Serving,
                is_leading: false,
                applied,
                durable: Slot::ZERO,
                measured: Slot::ZERO,
                applies_queued: 0,
                gathered: None,
                neighbour: None,
                absorbed: None,
                rest: Rest::Awake,
                ticket: None,
                failed_elections: 0,
                idle_at: NEVER_IDLE,
                idle_since: Timestamp::ZERO,
                demand: Demand::new(Timestamp::ZERO),
                heat: Heat::default(),
                requests: Requests::default(),
                traffic: Traffic::default(),
                met: 0,
                beats_seen: 0,
                size: None,
                vacuumed: None,
                written: Churn::default(),
            }),
            scheduled: AtomicU64::new(u64::MAX),
            writes_queued: AtomicUsize::new(0),
            rests: AtomicBool::new(false),
            scanned: Scanned::default(),
            rows_epoch: AtomicU64::new(0),
        }
    }

    /// Counts the snapshots, removals, splits and merges that have taken rows from this replica. A read that sees the
    /// same number before its admission and after its end has read this replica's rows.
    pub(crate) fn rows_epoch(&self) -> u64 {
        self.rows_epoch.load(Ordering::SeqCst)
    }

    /// Must be called under the replica's lock, before such a change takes effect.
    pub(crate) fn end_rows_epoch(&self) {
        self.rows_epoch.fetch_add(1, Ordering::SeqCst);
    }

    /// True while a log write of this replica is queued or under way.
    pub(crate) fn is_writing(&self) -> bool {
        self.writes_queued.load(Ordering::Acquire) > 0
    }
}

pub(crate) type Reply = (Waiter, Result<Response, ShardError>);

/// A read to execute outside the lock, and its recipient. `None` stands for the caller of the step.
pub(crate) type Reading = (Option<Waiter>, Admitted);
