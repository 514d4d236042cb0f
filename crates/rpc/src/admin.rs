//! What operators' tools, joining nodes and gateways ask a node beside the data path, as plain data.
//!
//! ```text
//!   started nodes --Join--> the nodes they were told of        (repeated until they are members)
//!   operator ------Init---> one node --Bootstrap--> each gathered node
//! ```

use std::collections::BTreeMap;

use async_trait::async_trait;
use meridian_kv_api::{Cuts, FragmentPage, FragmentRequest};
pub use meridian_kv_api::{DataKeyInfo, SessionStatus, Signal, Usage};
use meridian_shard::beats::Room;
use meridian_shard::{LockStatus, ReplicaStatus, ShardDescriptor};
use meridian_types::{ClusterId, FolderId, GroupId, Key, NodeId, Span, Spoken, Timestamp, TxnId, Version};

use crate::mark::Mark;

/// How long a drain waits for a node's clients.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct DrainOptions {
    /// For open transactions.
    pub wait: std::time::Duration,
    /// For sessions to leave, before the rest are closed. With `None` they stay.
    pub sessions: Option<std::time::Duration>,
    /// Drain even if the stop of the node would take a quorum away.
    pub is_forced: bool,
}

impl Default for DrainOptions {
    fn default() -> Self {
        DrainOptions { wait: std::time::Duration::from_secs(45), sessions: None, is_forced: false }
    }
}

/// What a node still has after a drain.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Drained {
    /// Shards that it leads.
    pub leaders_left: u64,
    /// Connected clients. `None` from release 0.4, which does not wait for them.
    pub sessions: Option<u64>,
    /// Describes the transactions that have outlasted the wait.
    pub transactions: Vec<String>,
}

/// A schema change's message to the nodes that plan.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum CatalogNews {
    /// This version is stored.
    Version(u64),
    /// The next version takes effect at this timestamp, or never.
    Fence(Timestamp),
    /// This version is stored, with these records.
    Records { version: u64, records: bytes::Bytes },
    /// No version takes effect at this told fence.
    Withdrawn(Timestamp),
}

/// A region of a database with regional autonomy, as one node knows it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RegionAutonomy {
    pub region: String,
    /// The end of the region's lease; zero if it has lacked one for long.
    pub until: Timestamp,
    /// The node is in this region, and has no other lease.
    pub stands_alone: bool,
}

/// Where a node is and what it runs.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct NodeAddress {
    /// Its id; zero while it is not a member.
    pub node: NodeId,
    /// Where other nodes reach it, `host:port`.
    pub address: String,
    /// Where Postgres clients reach it.
    pub sql_address: String,
    /// Where browsers reach it.
    pub http_address: String,
    /// Its region.
    pub region: String,
    /// Its zone.
    pub zone: String,
    /// The build it runs.
    pub version: String,
    /// Its data folder, to which its id belongs for ever; zero where it is not known.
    pub folder: FolderId,
    /// Where that folder is: host name and path. Another folder at the same place means that this one is lost.
    pub home: String,
    /// How often a process has started on the folder. Of two addresses of a node the one of the later start is right.
    pub starts: u64,
    /// What its flags say of its source of time.
    pub utc: UtcUse,
}

/// When a node uses a bound on UTC. The numbers are sent and stored.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum UtcUse {
    /// As all nodes of older releases.
    #[default]
    Always = 0,
    /// Only while its cluster is on UTC.
    Inherited = 1,
    /// It has no source of UTC.
    Never = 2,
}

impl From<u32> for UtcUse {
    fn from(number: u32) -> UtcUse {
        match number {
            0 => UtcUse::Always,
            1 => UtcUse::Inherited,
            _ => UtcUse::Never,
        }
    }
}

/// Answer to `Init`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct InitReply {
    /// The new cluster.
    pub cluster: ClusterId,
    /// Its nodes.
    pub nodes: Vec<NodeAddress>,
}

/// A started node makes itself known.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct JoinRequest {
    /// Itself.
    pub node: NodeAddress,
    /// What it remembers from earlier.
    pub cluster: Option<ClusterId>,
    /// The last marks that it has heard of other nodes.
    pub heard: BTreeMap<NodeId, Mark>,
}

/// Who the asker is, as far as is known.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct JoinReply {
    /// `None` while the cluster is not initialised.
    pub cluster: Option<ClusterId>,
    /// `None` while the asker is not a member.
    pub node: Option<NodeId>,
    /// The nodes known, the asker included.
    pub nodes: Vec<NodeAddress>,
    /// The last mark of the asker that the answering node has heard.
    pub yours: Mark,
}

/// The initialising node tells another who it is.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct BootstrapRequest {
    /// The cluster.
    pub cluster: ClusterId,
    /// The receiver.
    pub node: NodeId,
    /// All members.
    pub nodes: Vec<NodeAddress>,
    /// Groups of which the receiver creates its replica.
    pub shards: Vec<ShardDescriptor>,
    /// Those of them whose replica on the receiver campaigns at once.
    pub campaign: Vec<GroupId>,
}

/// A time master as a node's clock sees it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ClockSourceStatus {
    /// Its address.
    pub master: String,
    /// Lower bound of its offset to the node's estimate, in nanoseconds.
    pub low_ns: i64,
    /// Upper bound.
    pub high_ns: i64,
    /// Inside the majority's intersection.
    pub accepted: bool,
    /// Why not, or empty.
    pub reason: String,
    /// The round trip of the answer in use, in nanoseconds.
    pub round_trip_ns: u64,
    /// What the master did not know itself when it answered, in nanoseconds.
    pub uncertainty_ns: u64,
    /// The age of that answer, in nanoseconds.
    pub age_ns: u64,
    /// Polls that failed since.
    pub failures: u64,
}

/// What the half width of a node's interval is made of, in nanoseconds. The parts add up to it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct EpsilonParts {
    /// What the best of the agreeing masters did not know itself.
    pub masters_ns: u64,
    /// What the way to the masters, and their differences, added at the last agreement.
    pub network_ns: u64,
    /// What has grown since, at the drift that the oscillator may have.
    pub drift_ns: u64,
}

/// A node's clock.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ClockStatus {
    /// Bounds of now; `None` while unsure.
    pub interval: Option<(Timestamp, Timestamp)>,
    /// Why it is unsure, or empty.
    pub unsure: String,
    /// What epsilon is made of; `None` while unsure.
    pub parts: Option<EpsilonParts>,
    /// How often what the masters agreed on contradicted what they had agreed on before: a step of the clock, or a drift
    /// beyond the bound.
    pub drift_faults: u64,
    /// Whether it notices a live migration of its machine; `None` if the node does not say.
    pub detects_migrations: Option<bool>,
    /// What it hears.
    pub sources: Vec<ClockSourceStatus>,
    /// The latest time that the node has stored or used. It serves no earlier one.
    pub past: Timestamp,
    /// The masters' steady time, also while the node is unsure of it. Among keepers, else the machine's time of day.
    pub source: Option<Timestamp>,
    /// The size of a jump of the source that the node refuses; negative for one back.
    pub jump_ns: Option<i64>,
    /// The nodes that contradict the source, each with the nanoseconds by which the source is ahead of it. A sure clock
    /// lists only nodes that are sure too.
    pub contradictions: Vec<(NodeId, i64)>,
    /// `None` in a cluster that uses only UTC.
    pub keeping: Option<KeepingStatus>,
}

/// A node's view of the keepers of the cluster's own time. A list without keepers stands for UTC.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct KeepingStatus {
    pub keepers: Vec<NodeId>,
    /// The keepers to which the cluster is changing.
    pub next: Option<Vec<NodeId>>,
    /// Why this node promises nothing although it is a keeper, or empty.
    pub silence: String,
    /// How far the time is ahead of most keepers' system clocks.
    pub lead_ns: u64,
}

/// The time shifts of a node's folder (docs/decisions/0124).
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ShiftStatus {
    /// The total of the shifts that are complete.
    pub made: meridian_types::Duration,
    /// The total that the folder has to reach.
    pub ordered: meridian_types::Duration,
    /// Why the node takes no operator's order; empty if it does.
    pub refusal: String,
}

/// The device of a node's data folder. A node of an earlier build tells nothing: zeros.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct DiskStatus {
    /// Bytes that are free.
    pub free: u64,
    /// Bytes in all.
    pub total: u64,
    /// What the free ones are for.
    pub room: Room,
    /// How long its operations take.
    pub delay_ns: u64,
    /// That is too long for a sound disk.
    pub is_late: bool,
    /// It is late, and its node leaves the lead to others.
    pub is_unfit: bool,
    /// Key ranges that bad blocks have taken, and that are not repaired yet.
    pub damaged_ranges: u64,
    /// Holes for which no sound copy is found.
    pub lost_ranges: u64,
    /// Replicas whose state is damaged, and that wait for a snapshot.
    pub damaged_replicas: u64,
}

/// The span for a status that lists no replica, and so costs the same with any number of them.
pub const NO_REPLICAS: Span = Span::new(Key::MIN, Some(Key::MIN));

/// Relates a status for the placer to the one before it.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Report {
    /// Names this status.
    pub number: u64,
    /// Replicas that are not listed, and not `gone`, are as before.
    pub is_partial: bool,
    /// The groups whose replicas have left the node.
    pub gone: Vec<GroupId>,
}

/// A shard that does not answer a node's calls.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct UnservedShard {
    /// Its group.
    pub group: GroupId,
    /// How long all calls have failed.
    pub seconds: u64,
    /// The last call reached a replica, which was overloaded or unfit. Otherwise it found no leader.
    pub is_refused: bool,
}

/// A node as operators see it.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct NodeStatus {
    /// Where it is.
    pub node: NodeAddress,
    /// `None` while not initialised.
    pub cluster: Option<ClusterId>,
    /// Its clock.
    pub clock: ClockStatus,
    /// Its replicas.
    pub replicas: Vec<ReplicaStatus>,
    /// The shards of the shard map that have no replica here. Empty unless the node has a replica of the map.
    pub mapped: Vec<ShardDescriptor>,
    /// The shards that it leads, and that have not met their policy for long.
    pub misplaced: Vec<GroupId>,
    /// The shards that fail its calls.
    pub unserved: Vec<UnservedShard>,
    /// See [`AdminHandler::node_report`].
    pub report: Report,
    /// Open SQL sessions.
    pub sessions: u64,
    /// Open read-write transactions.
    pub transactions: u64,
    /// The memory of the pages that it keeps for scans.
    pub page_bytes: u64,
    /// Its log can't be written: it votes and leads no more.
    pub disk_failed: bool,
    /// The device of its data folder.
    pub disk: DiskStatus,
    /// It gives its leaderships away.
    pub draining: bool,
    /// The number of its surveys of deleted rows that have begun; `None` if none is running or due.
    pub survey_round: Option<u64>,
    /// Nanoseconds since it started.
    pub uptime_ns: u64,
    /// Counters by name.
    pub counters: Vec<(String, u64)>,
    /// Present values by name. Each is a metric, in which `u64::MAX` stands for infinity.
    pub gauges: Vec<(String, u64)>,
    /// The number of schedules, jobs, slots and the like that need an operator, by kind of trouble.
    pub troubles: Vec<(String, u64)>,
    /// The nanoseconds by which the trusted time, from which retentions count, is behind the clock.
    pub trusted_lag_ns: u64,
    /// The regions of databases with regional autonomy.
    pub autonomy: Vec<RegionAutonomy>,
    /// The number of followers that have met another history, by kind.
    pub forked: Vec<(String, u64)>,
    /// How long it takes to other nodes and back, in nanoseconds.
    pub round_trips: Vec<(NodeId, u64)>,
    /// Its direct paths to other nodes.
    pub links: crate::probes::LinksStatus,
    /// What its build speaks.
    pub spoken: Spoken,
    /// The cluster's version, as it knows it.
    pub version: Version,
}

/// An open read-write transaction of a gateway.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TransactionStatus {
    /// Which.
    pub txn: TxnId,
    /// Bytes buffered.
    pub buffered_bytes: u64,
}

/// Why a node did not do what it was asked. A variant exists where some caller reacts differently.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AdminError {
    /// The node is not a member of an initialised cluster yet; try again later.
    #[error("cluster is not initialised")]
    NotInitialised,
    /// `Init` of a cluster that exists.
    #[error("cluster is already initialised")]
    AlreadyInitialised,
    /// The asker belongs to another cluster.
    #[error("node belongs to another cluster")]
    WrongCluster,
    /// It has left for good.
    #[error("node was decommissioned: it can join again only with a new data directory")]
    Decommissioned,
    /// The asker has no source of UTC, and the cluster needs one.
    #[error("this cluster takes its time from UTC: the node needs --time-masters ADDR,... or --clock system")]
    NeedsUtc,
    /// What is asked is meant for another data folder: the one that the node had has been lost or exchanged.
    #[error("the node has another data directory than the one that is meant")]
    OtherFolder,
    /// The node can't be reached; whether it carried out the request is not known.
    #[error("{address} is unreachable: {detail}")]
    Unreachable {
        /// Where.
        address: String,
        /// What the connection said.
        detail: String,
    },
    /// Anything else.
    #[error("{detail}")]
    Failed {
        /// What.
        detail: String,
    },
}

/// The progress of a node that rewrites its files under its newest data key.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Rotation {
    /// The number of that key.
    pub key: u32,
    /// The files that are still to be rewritten.
    pub files_left: u64,
    /// Their size.
    pub bytes_left: u64,
    /// The URL of the master key. Empty from a node that can't change it while it runs.
    pub master_key: String,
}

/// How far a node that leaves for good is.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Departure {
    /// Which.
    pub node: NodeId,
    /// Replicas that are to be moved still.
    pub replicas_left: u64,
    /// It is no member any more.
    pub is_out: bool,
}

/// An operator's call, or any call that the caller's certificate does not allow.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Command {
    /// The method, in snake case.
    pub name: String,
    /// Its arguments, as text.
    pub arguments: String,
    /// The common name of the caller's certificate; empty without one.
    pub user: String,
    /// The caller's address.
    pub client: Option<std::net::SocketAddr>,
    /// The call does more than ask for a state.
    pub changes: bool,
    /// The certificate does not allow the call, so it does not run.
    pub is_refused: bool,
}

impl Command {
    /// A call of this method of the protocol, which is in camel case.
    pub(crate) fn named(method: &str) -> Command {
        let mut name = String::new();
        for c in method.chars() {
            if c.is_ascii_uppercase() && !name.is_empty() {
                name.push('_');
            }
            name.push(c.to_ascii_lowercase());
        }
        Command { name, ..Command::default() }
    }

    /// The same for a method that changes something.
    pub(crate) fn changing(method: &str, arguments: &dyn std::fmt::Debug) -> Command {
        Command { arguments: format!("{arguments:?}"), changes: true, ..Command::named(method) }
    }
}

/// Answers operators, joining nodes and gateways. Implemented by whoever assembles a node.
#[async_trait]
pub trait AdminHandler: Send + Sync + 'static {
    /// The member that this node is. Without one, it refuses every call that names a member.
    fn addressee(&self) -> Option<crate::Addressee> {
        None
    }

    /// Writes a command to the audit log before it runs. After an error it does not run.
    async fn audit(&self, _command: &Command) -> Result<(), AdminError> {
        Ok(())
    }

    /// Makes a cluster of the nodes that gathered here.
    async fn init(&self) -> Result<InitReply, AdminError>;

    /// A node makes itself known.
    async fn join(&self, request: JoinRequest) -> Result<JoinReply, AdminError>;

    /// This node becomes a member. Idempotent.
    async fn bootstrap(&self, request: BootstrapRequest) -> Result<(), AdminError>;

    /// The address book changed.
    async fn set_peers(&self, nodes: Vec<NodeAddress>) -> Result<(), AdminError>;

    /// The state of this node, with its replicas that have keys in a span.
    async fn node_status(&self, within: Span) -> Result<NodeStatus, AdminError>;

    /// The state of this node. It may leave out the replicas that are as in the report `known`.
    async fn node_report(&self, _known: u64) -> Result<NodeStatus, AdminError> {
        self.node_status(Span::ALL).await
    }

    /// Locks at the leaders on this node.
    async fn locks(&self, limit: usize) -> Result<Vec<LockStatus>, AdminError>;

    /// Open read-write transactions of this gateway.
    async fn transactions(&self, limit: usize) -> Result<Vec<TransactionStatus>, AdminError>;

    /// Returns when this node's plans and commits heed the news.
    async fn publish_catalog(&self, news: CatalogNews) -> Result<(), AdminError>;

    /// Gives leaderships away, and waits for clients.
    async fn drain(&self, options: DrainOptions) -> Result<Drained, AdminError>;

    /// An operator says that this node's time source is right. The node follows a jump that it has refused.
    async fn accept_clock(&self) -> Result<(), AdminError> {
        Err(AdminError::NotInitialised)
    }

    /// Changes the cluster's source of time to UTC, or to its own keepers.
    async fn set_time_source(&self, _is_utc: bool) -> Result<(), AdminError> {
        Err(AdminError::NotInitialised)
    }

    /// Orders the node's folder to reach this total of time shifts. A total that it has reached, such as zero, only asks.
    async fn shift_back(&self, _total: meridian_types::Duration) -> Result<ShiftStatus, AdminError> {
        Err(AdminError::NotInitialised)
    }

    /// The data keys that are active or have files. A plain node has none.
    async fn data_keys(&self) -> Result<Vec<DataKeyInfo>, AdminError> {
        Ok(Vec::new())
    }

    /// Begins a data key if `begins`, under the master key `new_key` or else the present one.
    /// Otherwise it rewrites some files of earlier keys.
    async fn rotate_key(&self, _begins: bool, _new_key: Option<String>) -> Result<Rotation, AdminError> {
        Err(AdminError::Failed { detail: "this node has no data directory".into() })
    }

    /// Cancels what a session of this node runs, where the secret is the session's.
    async fn cancel(&self, pid: i32, secret: &[u8]) -> Result<(), AdminError>;

    /// The SQL sessions of this node.
    async fn sessions(&self) -> Result<Vec<SessionStatus>, AdminError>;

    /// The edges of the waits-for graph at this node's leaders.
    fn waits_for(&self) -> Vec<(TxnId, TxnId)> {
        Vec::new()
    }

    /// Sets the cluster's default isolation level.
    async fn set_isolation(&self, _level: &str) -> Result<(), AdminError> {
        Err(AdminError::Failed { detail: "this node serves no SQL".into() })
    }

    /// Sets the cluster's default of `postgres_version`.
    async fn set_postgres_version(&self, _version: &str) -> Result<(), AdminError> {
        Err(AdminError::Failed { detail: "this node serves no SQL".into() })
    }

    /// What this node has counted of tables: nothing, where it serves no SQL.
    fn usage(&self) -> Vec<Usage> {
        Vec::new()
    }

    /// This node's statistics of statements: nothing, where it serves no SQL.
    fn statements(&self) -> bytes::Bytes {
        bytes::Bytes::new()
    }

    /// The keys at which a span reaches given sizes in this node's files.
    async fn cut(&self, _span: Span, _offsets: Vec<u64>) -> Cuts {
        Cuts::default()
    }

    /// Answers a question about this node's past, in a form that only the console reads.
    async fn history(&self, _question: bytes::Bytes) -> Result<bytes::Bytes, AdminError> {
        Err(AdminError::NotInitialised)
    }

    /// One part of the debug archive, in a form that only `meridian debug zip` reads.
    async fn debug_report(&self, _part: &str) -> Result<bytes::Bytes, AdminError> {
        Err(AdminError::NotInitialised)
    }

    /// Runs a fragment of another node's query.
    async fn run_fragment(&self, _request: FragmentRequest) -> Result<FragmentPage, AdminError> {
        Err(AdminError::Failed { detail: "this node serves no SQL".into() })
    }

    /// Interrupts a session of this node: whether there is one with this number.
    async fn signal_session(&self, session: u64, signal: Signal) -> Result<bool, AdminError>;

    /// Empties a node (this one, if none is named) for a while; to be asked again until it is out.
    async fn decommission(&self, node: Option<NodeId>) -> Result<Departure, AdminError>;

    /// Says what a decommission of the node would lose now, a line for each loss.
    async fn departure_losses(&self, _node: Option<NodeId>) -> Result<Vec<String>, AdminError> {
        Ok(Vec::new())
    }

    /// Says what it costs to go on without the `lost` nodes, a line for each loss; with `is_confirmed` it also does so.
    async fn recover(&self, lost: Vec<NodeId>, options: RecoverOptions) -> Result<Vec<String>, AdminError>;
}

/// The options of `meridian node recover`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RecoverOptions {
    /// Otherwise nothing changes, and the answer says what would.
    pub is_confirmed: bool,
    /// Shards without a replica are replaced by ones without their rows.
    pub gives_up: bool,
}
