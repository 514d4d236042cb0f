//! The sessions of all nodes, as operators see them.

use std::net::SocketAddr;

use meridian_types::NodeId;

/// As much of a statement as other sessions see.
pub const SHOWN_BYTES: usize = 4096;

/// A session of some node. Times are microseconds of the PostgreSQL epoch.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SessionStatus {
    /// Where it is.
    pub node: NodeId,
    /// Counts the sessions of the node.
    pub id: u64,
    /// `pg_backend_pid()`
    pub pid: i32,
    /// The role that has logged in.
    pub user: String,
    /// Its database.
    pub database: String,
    /// `application_name`
    pub application: String,
    /// The peer.
    pub client: Option<SocketAddr>,
    /// `active`, `idle`, `idle in transaction`, `idle in transaction (aborted)`
    pub state: String,
    /// The statement that runs, or ran last: its first [`SHOWN_BYTES`].
    pub query: String,
    /// When it began.
    pub started: i64,
    /// When its open transaction began.
    pub transaction_started: Option<i64>,
    /// When the statement began.
    pub query_started: i64,
    /// When its state changed last.
    pub state_changed: i64,
    /// The store's transaction that it has open, as [`LockInfo`](crate::LockInfo) names it.
    pub txn: Option<String>,
    /// What it waits for, beside locks.
    pub awaits: Awaited,
    /// The tables that its open transaction has written, each with the catalog version of the first write.
    pub written: Vec<(u32, u64)>,
    /// The pids of the sessions whose transactions or schema changes it waits for, without asking for a lock.
    pub waits_for: Vec<i32>,
    /// The id of the job that it waits for.
    pub job: Option<u64>,
    /// The open transactions of that job, once [`merge_jobs`](crate::merge_jobs) has added them.
    pub job_txns: Vec<String>,
}

/// What a busy session waits for, as far as it knows by itself.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Awaited {
    /// Nothing, or a lock: the leaders know of those.
    #[default]
    Nothing,
    /// A commit is replicated, or its timestamp has yet to pass.
    Commit,
    /// The client has yet to take rows.
    Client,
    /// Its role runs as many statements as it may.
    RoleLimit,
    /// The node's processors have too many statements to serve.
    Admission,
    /// All places of long statements are taken.
    LongStatement,
    /// It has low priority, and pauses for other statements.
    LowPriority,
    /// It lets a schema change of its tables go first.
    SchemaChange,
}

impl Awaited {
    /// For the wire.
    pub fn number(self) -> u32 {
        match self {
            Awaited::Nothing => 0,
            Awaited::Commit => 1,
            Awaited::Client => 2,
            Awaited::RoleLimit => 3,
            Awaited::Admission => 4,
            Awaited::LongStatement => 5,
            Awaited::LowPriority => 6,
            Awaited::SchemaChange => 7,
        }
    }

    /// Of the wire. What a later build may wait for is nothing here.
    pub fn of_number(number: u32) -> Self {
        match number {
            1 => Awaited::Commit,
            2 => Awaited::Client,
            3 => Awaited::RoleLimit,
            4 => Awaited::Admission,
            5 => Awaited::LongStatement,
            6 => Awaited::LowPriority,
            7 => Awaited::SchemaChange,
            _ => Awaited::Nothing,
        }
    }
}

/// What an administrator does to a session.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Signal {
    /// Its statement ends with an error.
    Cancel,
    /// It ends.
    Terminate,
    /// There are notifications for the sessions of the node that listen. Session 0, of which there is none, stands for all.
    Notified,
    /// The node resets the counts of a database or a relation, whose oid stands for the session.
    ResetCounts,
    /// Asks whether the node has released an advisory lock. The request's fingerprint stands for the session.
    HasReleased,
}
