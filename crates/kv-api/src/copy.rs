//! The store's services for available tables, all of which work without a majority (docs/decisions/0091).
//!
//! A *copy* of a database is a node with replicas of its available tables and of the system keys. Its *base* is a
//! timestamp at which these replicas have every commit. Log records and gossip are bytes here.

use std::pin::Pin;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use meridian_types::{Duration, NodeId, Timestamp, TtInterval};

use crate::{KvError, KvTxn};

/// A database with available tables, as one node knows it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CopySet {
    /// The id of the database's descriptor.
    pub database: u64,
    /// Its copies, in ascending order.
    pub nodes: Vec<NodeId>,
    /// This node's durable base. `None` if it is no copy, or still waits for its first replicas.
    pub base: Option<Timestamp>,
}

/// Another node of the cluster.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CopyPeer {
    pub node: NodeId,
    pub region: String,
    /// Heard from lately.
    pub is_live: bool,
    /// `None` until it has been measured.
    pub round_trip: Option<Duration>,
}

/// The time, with or without time masters.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CopyTime {
    /// TrueTime, if the clock is sure.
    pub sure: Option<TtInterval>,
    /// For stamps: `latest` of a sure clock. Otherwise the last sure `earliest` plus the running time since, which may
    /// lag, and may step back at a restart.
    pub stamp: Timestamp,
    /// For ages: without a sure clock, the greater of `stamp` and the machine's time.
    pub aging: Timestamp,
}

/// Puts or removes one record of a database's log.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LogChange {
    pub key: Bytes,
    /// `None` removes the record.
    pub value: Option<Bytes>,
}

/// A stored record of a log.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LogRecord {
    pub database: u64,
    pub key: Bytes,
    pub value: Bytes,
}

/// Resolves when changes of a log are durable. Dropping it does not take them back.
pub type LogWritten = Pin<Box<dyn Future<Output = Result<(), KvError>> + Send>>;

/// One node's base, log and links. No method waits for another node.
#[async_trait]
pub trait CopyHost: Send + Sync {
    /// This node.
    fn node(&self) -> NodeId;

    /// A random number that no other call returns, on any node or after any restart.
    fn token(&self) -> u64;

    /// The databases that have copies. A node that is cut off or restarts keeps what it knew. A standby has none.
    fn databases(&self) -> Vec<CopySet>;

    /// Moves the base as far as the local replicas allow, and returns it once it is durable. It never falls. See
    /// [`CopySet::base`] for `None`. A base that moves costs an fsync.
    async fn advance(&self, database: u64) -> Result<Option<Timestamp>, KvError>;

    /// A read-only transaction over the system keys and the database's available tables, at a present or former base.
    /// Versions are kept for `available.max_age`. Many statements may share it.
    fn read_at(&self, base: Timestamp) -> Arc<dyn KvTxn>;

    /// Starts to fetch the commits below a peer's base from that peer. A later [`CopyHost::advance`] reaches that base,
    /// unless messages were lost. Repeat the call for as long as the peer is ahead.
    fn learn_from(&self, database: u64, peer: NodeId);

    /// A guess whether strict transactions work here now.
    fn reaches_leaders(&self) -> bool;

    /// Reads the clock.
    fn time(&self) -> CopyTime;

    /// Waits until a stamp has certainly passed, so that a write that begins afterwards gets a greater one. Without a
    /// sure clock it returns at once.
    async fn wait_out(&self, stamp: Timestamp);

    /// Queues changes of a log. They become durable together, and in the order of the calls. A node is decommissioned
    /// only once its logs are empty.
    fn write_log(&self, database: u64, changes: Vec<LogChange>) -> LogWritten;

    /// The records of all logs, by database and key.
    fn load_logs(&self) -> Result<Vec<LogRecord>, KvError>;

    /// All other nodes.
    fn peers(&self) -> Vec<CopyPeer>;

    /// Sends gossip of at most a few megabytes. It may be lost, but keeps its order.
    fn send(&self, to: NodeId, gossip: Bytes);

    /// The next gossip, with its sender. For one task only. Dropping the future loses nothing.
    async fn receive(&self) -> (NodeId, Bytes);
}
