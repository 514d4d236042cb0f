//! What operators see and do, as SQL's `meridian` schema needs it.

use async_trait::async_trait;
use meridian_types::{FamilyMember, Key, NodeId, Span, Timestamp, TxnId};

use crate::{KvError, SessionStatus, Signal};

/// A node.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NodeInfo {
    /// Its id.
    pub node: NodeId,
    /// Where other nodes reach it.
    pub address: String,
    /// Where clients reach it.
    pub sql_address: String,
    /// Where browsers reach it.
    pub http_address: String,
    /// Its region.
    pub region: String,
    /// Its zone.
    pub zone: String,
    /// Heard from lately.
    pub is_live: bool,
    /// The build it runs.
    pub version: String,
}

/// A shard.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ShardInfo {
    /// Its Paxos group.
    pub group: u64,
    /// First key.
    pub start: Key,
    /// First key beyond.
    pub end: Option<Key>,
    /// Its generation.
    pub generation: u64,
    /// Where its replicas are.
    pub replicas: Vec<NodeId>,
    /// Of what kind each of them is: voter, read-only, witness, observer.
    pub kinds: Vec<&'static str>,
    /// Who leads, as far as is known.
    pub leader: Option<NodeId>,
    /// What it takes on the leader's disk, roughly.
    pub bytes: u64,
}

/// What the leader of a shard is asked for in a second.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct HotRange {
    /// The shard's Paxos group.
    pub group: u64,
    /// Its first key.
    pub start: Key,
    /// Who leads it.
    pub leader: NodeId,
    /// Rows and pages that are read.
    pub reads: u64,
    /// Rows that are written.
    pub writes: u64,
    /// How that lies in the shard, if there is enough of it to tell.
    pub shape: Option<LoadShape>,
}

/// How a load lies in a shard.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum LoadShape {
    /// Half of it is for one key.
    Key(Key),
    /// What comes is above all that came before; the highest key so far.
    Rising(Key),
    /// It halves at this key.
    Spread(Key),
}

/// A replica that was moved, or is being moved, by the cluster itself.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MoveInfo {
    /// Of which group.
    pub group: u64,
    /// From where; `None` for a read-only replica that is added.
    pub from: Option<NodeId>,
    /// To where; the same node as `from` for a replica that just goes.
    pub to: NodeId,
    /// The reason, in words.
    pub why: String,
    /// What the shard took on a disk.
    pub bytes: u64,
    /// When it began.
    pub begun: Timestamp,
    /// When it ended.
    pub ended: Option<Timestamp>,
    /// What went wrong.
    pub error: Option<String>,
}

/// What comparing the replicas of a shard has shown.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ScrubInfo {
    /// The shard's Paxos group.
    pub group: u64,
    /// The timestamp at which all replicas were last proved equal.
    pub proved: Option<Timestamp>,
    /// The rows of that proof.
    pub rows: u64,
    /// The size of their keys and values.
    pub bytes: u64,
    /// When a difference was last found.
    pub found: Option<Timestamp>,
    /// Where that difference began.
    pub keys: Option<Span>,
    /// The nodes whose replicas differed from the majority; none where there was no majority.
    pub odd: Vec<NodeId>,
}

/// A leader lease.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LeaseInfo {
    /// The group.
    pub group: u64,
    /// The leader.
    pub leader: NodeId,
    /// Its ballot's round.
    pub round: u64,
    /// When the lease ends.
    pub lease_end: Timestamp,
    /// Safe time at the leader.
    pub safe_time: Timestamp,
    /// Chosen through.
    pub committed: u64,
    /// Applied through.
    pub applied: u64,
}

/// A lock that is held or waited for.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LockInfo {
    /// The group.
    pub group: u64,
    /// First key locked.
    pub start: Key,
    /// First key beyond.
    pub end: Option<Key>,
    /// Set if only the keys of one member of a family are locked.
    pub member: Option<FamilyMember>,
    /// Who.
    pub txn: String,
    /// `shared` or `exclusive`.
    pub mode: &'static str,
    /// A key-share lock, or an exclusive one that keeps its key. These two do not conflict.
    pub keeps_key: bool,
    /// False for a waiter.
    pub granted: bool,
}

impl LockInfo {
    /// The locked keys.
    pub fn span(&self) -> Span {
        Span::new(self.start.clone(), self.end.clone()).of_member(self.member)
    }

    /// `true` if two transactions cannot have both locks.
    pub fn conflicts(&self, other: &LockInfo) -> bool {
        let are_rivals = match (self.mode == "exclusive", other.mode == "exclusive") {
            (true, true) => true,
            (false, false) => false,
            _ => !(self.keeps_key && other.keeps_key),
        };
        are_rivals && self.span().overlaps(&other.span())
    }
}

/// What operators know a transaction by. It leaves out the age, which is settled only with the first lock.
pub fn txn_name(id: TxnId) -> String {
    format!("t{}-{}", id.node.get(), id.seq)
}

/// A transaction of some gateway.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TransactionInfo {
    /// Who.
    pub txn: String,
    /// Its gateway.
    pub gateway: NodeId,
    /// When its first attempt began.
    pub started: Timestamp,
    /// Bytes buffered.
    pub buffered_bytes: u64,
}

/// A time master as a node's clock sees it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ClockSourceInfo {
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
    /// What the master did not know itself, in nanoseconds.
    pub uncertainty_ns: u64,
    /// The age of that answer, in nanoseconds.
    pub age_ns: u64,
    /// Polls that failed since.
    pub failures: u64,
}

/// What epsilon is made of, in nanoseconds. The parts add up to it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct EpsilonInfo {
    /// What the masters did not know themselves.
    pub masters_ns: u64,
    /// What the way to them, and their differences, added.
    pub network_ns: u64,
    /// What has grown since by drift.
    pub drift_ns: u64,
}

/// A node's clock.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ClockInfo {
    /// The node.
    pub node: NodeId,
    /// Bounds of now and half of their distance in nanoseconds; `None` while unsure.
    pub interval: Option<(Timestamp, Timestamp, u64)>,
    /// Why it is unsure, or empty.
    pub unsure: String,
    /// What epsilon is made of; `None` while unsure.
    pub parts: Option<EpsilonInfo>,
    /// How often what the masters agreed on contradicted what they had agreed on before.
    pub drift_faults: u64,
    /// Whether it notices a live migration of its machine; `None` if the node does not say.
    pub detects_migrations: Option<bool>,
    /// What it hears.
    pub sources: Vec<ClockSourceInfo>,
}

/// A key that encrypts files of a node's data folder.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct DataKeyInfo {
    /// Each node numbers its keys from 1.
    pub number: u32,
    /// When it was made, by the machine's clock.
    pub created: Timestamp,
    /// New files get this key.
    pub is_active: bool,
    /// The number of files under this key.
    pub files: u64,
    /// Their size on the disk.
    pub bytes: u64,
}

/// What becomes of a node's replica of a group.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ReplicaChange {
    /// A new one, which holds the data, serves reads, and does not vote.
    Add,
    /// A new one that votes and keeps the log, without data: a witness.
    AddWitness,
    /// It votes, and may lead.
    Promote,
    /// It votes no more.
    Demote,
    /// It goes.
    Remove,
}

/// Operators' view and controls of the cluster.
#[async_trait]
pub trait Cluster: Send + Sync {
    /// The node that this session runs on.
    fn local_node(&self) -> NodeId;

    /// All nodes.
    async fn nodes(&self) -> Result<Vec<NodeInfo>, KvError>;

    /// The region of each node. Unlike [`Cluster::nodes`], this sends no message.
    async fn node_regions(&self) -> Result<Vec<String>, KvError> {
        Ok(self.nodes().await?.into_iter().map(|node| node.region).collect())
    }

    /// The other nodes that are believed to be up. Unlike [`Cluster::nodes`], this sends no message.
    async fn live_peers(&self) -> Vec<NodeId> {
        Vec::new()
    }

    /// All shards.
    async fn shards(&self) -> Result<Vec<ShardInfo>, KvError>;

    /// Cuts a span at the borders of shards, in ascending order. The cached shard map answers, unless `anew` is set.
    async fn holders(&self, span: Span, _anew: bool) -> Result<Vec<crate::Holders>, KvError> {
        Ok(vec![crate::Holders { span, nodes: vec![self.local_node()] }])
    }

    /// Asks a holder of `span` for the keys at ascending offsets, in bytes. Needs version 5 of the cluster.
    async fn cut(&self, _node: NodeId, _span: Span, _offsets: Vec<u64>) -> Result<crate::Cuts, KvError> {
        Ok(crate::Cuts::default())
    }

    /// Sends a message about a distributed query to the executor of a node, which may be this one.
    async fn call_executor(&self, _node: NodeId, _message: bytes::Bytes) -> Result<bytes::Bytes, KvError> {
        Err(KvError::Unavailable { detail: "nodes run no fragments here".into() })
    }

    /// Sends a message to the sessions of another node: a statement to run (docs/decisions/0136), or the tables of a
    /// schema change (docs/decisions/0165). Needs version 4 of the cluster.
    async fn call_session(&self, _node: NodeId, _message: bytes::Bytes) -> Result<bytes::Bytes, KvError> {
        Err(KvError::Unavailable { detail: "nodes run no sent statements here".into() })
    }

    /// Like [`Cluster::call_session`], for a draw from a sequence. It takes the caller's link to the holder, if one is
    /// open.
    async fn draw(&self, holder: NodeId, message: bytes::Bytes) -> Result<bytes::Bytes, KvError> {
        self.call_session(holder, message).await
    }

    /// Shards that are asked for anything, with how much.
    async fn hot_ranges(&self) -> Result<Vec<HotRange>, KvError>;

    /// The moves of replicas that the cluster has begun by itself lately, the newest last.
    async fn moves(&self) -> Result<Vec<MoveInfo>, KvError>;

    /// The leases of the groups.
    async fn leases(&self) -> Result<Vec<LeaseInfo>, KvError>;

    /// The locks at all leaders, at most a few thousand.
    async fn locks(&self) -> Result<Vec<LockInfo>, KvError>;

    /// The open read-write transactions of all gateways.
    async fn transactions(&self) -> Result<Vec<TransactionInfo>, KvError>;

    /// The SQL sessions of all other nodes, as far as these can be reached.
    async fn other_sessions(&self) -> Result<Vec<SessionStatus>, KvError>;

    /// What all other nodes have counted of tables, as far as these can be reached.
    async fn other_usage(&self) -> Result<Vec<crate::Usage>, KvError> {
        Ok(Vec::new())
    }

    /// The statistics of statements of the other nodes that answer, in a form that only SQL reads.
    async fn other_statements(&self) -> Result<Vec<(NodeId, bytes::Bytes)>, KvError> {
        Ok(Vec::new())
    }

    /// Interrupts a session of another node: whether there is one with this number.
    async fn signal_session(&self, node: NodeId, session: u64, signal: Signal) -> Result<bool, KvError>;

    /// The clocks of all nodes.
    async fn clocks(&self) -> Result<Vec<ClockInfo>, KvError>;

    /// The data keys in use at each node. A plain node has an empty list, and a silent one `None`.
    async fn data_keys(&self) -> Result<Vec<(NodeId, Option<Vec<DataKeyInfo>>)>, KvError> {
        Ok(vec![(self.local_node(), Some(Vec::new()))])
    }

    /// Makes `key` the first key of a shard. No error where it is already. The border stays until [`Cluster::merge_at`].
    async fn split_at(&self, key: Key) -> Result<(), KvError>;

    /// Splits a shard ahead of a load, if it is quiet. The cluster may merge the halves again.
    async fn split_ahead(&self, _key: Key) -> Result<(), KvError> {
        Ok(())
    }
    /// The borders within a span that [`Cluster::split_at`] has made.
    async fn split_points(&self, span: Span) -> Result<Vec<Key>, KvError>;

    /// Merges the shard that begins at `key` into the one before it. No error where none begins there.
    async fn merge_at(&self, key: Key) -> Result<(), KvError>;

    /// Waits until the nodes that answer know their long runs of deleted rows, so that scans skip them.
    async fn await_surveys(&self) -> Result<(), KvError> {
        Ok(())
    }

    /// What scrubs have shown, for each shard.
    async fn scrubs(&self) -> Result<Vec<ScrubInfo>, KvError>;

    /// Compares the replicas of a group, or of all groups, and rebuilds those that differ. True when none did.
    async fn scrub(&self, group: Option<u64>) -> Result<bool, KvError>;

    /// Hands the leadership of a group to a node that holds a voter of it.
    async fn transfer_leader(&self, group: u64, node: NodeId) -> Result<(), KvError>;

    /// Moves a replica of a group from one node to another. Done when the data has moved.
    async fn move_replica(&self, group: u64, from: NodeId, to: NodeId) -> Result<(), KvError>;

    /// Changes a node's replica of a group. Done when it is so, and for a promotion when it has the data.
    async fn change_replica(&self, group: u64, node: NodeId, change: ReplicaChange) -> Result<(), KvError>;

    /// A number that was never returned before under this name, cluster-wide (descriptor ids).
    async fn allocate_id(&self, counter: &str) -> Result<u64, KvError>;

    /// The nodes whose open transactions could still commit at `at`. In an autonomous database they need no lease of
    /// their own.
    async fn committers(&self, _at: Timestamp, _is_autonomous: bool) -> Result<Vec<NodeId>, KvError> {
        Ok(vec![self.local_node()])
    }

    /// Since when this process is among the [`Cluster::committers`]. A lapse shows here before the next schema lease.
    fn presence(&self) -> crate::Presence {
        crate::Presence::default()
    }

    /// Keeps this node's lease from lapsing until `txn` has ended, for a commit that the lease does not bound.
    async fn hold_presence(&self, _txn: &dyn crate::KvTxn) -> Result<(), KvError> {
        Ok(())
    }

    /// The nodes that do not answer and may still hold a schema lease, which a schema change has to wait out.
    async fn silent_lessees(&self) -> Result<Vec<NodeId>, KvError> {
        Ok(self.nodes().await?.iter().filter(|info| !info.is_live).map(|info| info.node).collect())
    }

    /// Tells every node that the next catalog version takes effect at `at`, and returns when none can commit a plan of
    /// an older one at or above it. Fails if a node cannot be reached. The gate `Catalog3` must be open.
    async fn tell_fence(&self, at: Timestamp) -> Result<(), KvError>;

    /// The lessees as this node has last read them. `None` unless each is live, licensed, and records its starts.
    async fn known_lessees(&self) -> Result<Option<Vec<crate::Lessee>>, KvError> {
        Ok(None)
    }

    /// Reads the lessees, and locks the nodes' records in `txn`. No node starts or returns until `txn` has ended.
    async fn lock_lessees(
        &self,
        _txn: &dyn crate::KvTxn,
        _wait: crate::LockWait,
    ) -> Result<Vec<crate::Lessee>, KvError> {
        Ok(Vec::new())
    }

    /// [`Cluster::tell_fence`] for a fence at any distance. The commit must find the same lessees under their locks.
    async fn tell_lessees(&self, _lessees: &[crate::Lessee], at: Timestamp) -> Result<(), KvError> {
        self.tell_fence(at).await
    }

    /// Sends the known outcome of an attempt, without waiting. A node that misses it reads the store.
    fn tell_outcome(&self, _lessees: &[crate::Lessee], _attempt: crate::ChangeAttempt, _has_committed: bool) {
    }

    /// [`Cluster::publish_catalog`] for the lessees that the commit has locked, with the records of the version.
    async fn publish_records(
        &self,
        _lessees: &[crate::Lessee],
        version: u64,
        _records: bytes::Bytes,
    ) -> Result<(), KvError> {
        self.publish_catalog(version).await
    }

    /// Tells every node that the catalog has reached `version`, and returns when each of them has either switched to
    /// it and finished what it had planned on older versions, or lost its schema lease.
    async fn publish_catalog(&self, version: u64) -> Result<(), KvError>;
}
