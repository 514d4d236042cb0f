//! The one message of gossip, and its bytes.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use meridian_types::Timestamp;
use prost::Message as _;

use crate::vector::Origin;
use crate::write::Write;

/// The figures of a node's log.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Status {
    /// False for a node that only keeps hints.
    pub is_copy: bool,
    /// Zero while the node has none.
    pub base: Timestamp,
    pub writes: u64,
    pub bytes: u64,
    /// The least stamp in the log.
    pub oldest: Option<Timestamp>,
}

/// A node's part of one origin's writes.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub(crate) struct Holding {
    /// The writes up to this number are committed, though the node's own base may lack them.
    #[prost(uint64, tag = "1")]
    pub(crate) committed: u64,
    /// The node needs no write up to this number.
    #[prost(uint64, tag = "2")]
    pub(crate) complete: u64,
    /// The last write on its disk, in the log or in the base. Only this number counts for quorums.
    #[prost(uint64, tag = "3")]
    pub(crate) highest: u64,
}

impl Holding {
    /// The writes up to this number are in the log or committed, so their successors may enter the log.
    pub(crate) fn secured(self) -> u64 {
        self.committed.max(self.highest)
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Kind {
    /// Opens an exchange.
    Offer = 0,
    /// Carries new writes, whose predecessors the receiver may lack.
    Push = 1,
    Reply = 2,
}

/// A message between two nodes about one database. It may be lost, repeated or overtaken.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Message {
    pub(crate) kind: Kind,
    pub(crate) status: Status,
    /// Has only the origins that matter to this exchange, except in the reply to a quorum read.
    pub(crate) holdings: BTreeMap<Origin, Holding>,
    /// In the order of stamps.
    pub(crate) writes: Vec<Arc<Write>>,
    /// The sender asks for the writes that it lacks.
    pub(crate) pulls: bool,
    /// The quorum read that an offer begins, or that a reply answers; 0 for none.
    pub(crate) read: u64,
}

#[derive(Clone, PartialEq, prost::Message)]
struct Record {
    #[prost(uint32, tag = "1")]
    kind: u32,
    #[prost(btree_map = "fixed64, message", tag = "2")]
    holdings: BTreeMap<u64, Holding>,
    #[prost(bytes = "bytes", repeated, tag = "3")]
    writes: Vec<Bytes>,
    #[prost(bool, tag = "4")]
    pulls: bool,
    #[prost(uint64, tag = "5")]
    read: u64,
    #[prost(bool, tag = "6")]
    is_copy: bool,
    #[prost(fixed64, tag = "7")]
    base: u64,
    #[prost(uint64, tag = "8")]
    log_writes: u64,
    #[prost(uint64, tag = "9")]
    log_bytes: u64,
    #[prost(fixed64, optional, tag = "10")]
    oldest: Option<u64>,
}

impl Message {
    /// The bytes to send.
    pub fn encode(&self) -> Bytes {
        let record = Record {
            kind: self.kind as u32,
            holdings: self.holdings.iter().map(|(origin, holding)| (origin.0, *holding)).collect(),
            writes: self.writes.iter().map(|write| write.encode()).collect(),
            pulls: self.pulls,
            read: self.read,
            is_copy: self.status.is_copy,
            base: self.status.base.as_nanos(),
            log_writes: self.status.writes,
            log_bytes: self.status.bytes,
            oldest: self.status.oldest.map(Timestamp::as_nanos),
        };
        record.encode_to_vec().into()
    }

    /// `None` if the bytes are malformed.
    pub fn decode(bytes: Bytes) -> Option<Message> {
        let record = Record::decode(bytes).ok()?;
        Some(Message {
            kind: *[Kind::Offer, Kind::Push, Kind::Reply].get(record.kind as usize)?,
            status: Status {
                is_copy: record.is_copy,
                base: Timestamp::from_nanos(record.base),
                writes: record.log_writes,
                bytes: record.log_bytes,
                oldest: record.oldest.map(Timestamp::from_nanos),
            },
            holdings: record
                .holdings
                .into_iter()
                .map(|(origin, holding)| (Origin(origin), holding))
                .collect(),
            writes: record
                .writes
                .iter()
                .map(|write| Write::decode(write).map(Arc::new))
                .collect::<Option<_>>()?,
            pulls: record.pulls,
            read: record.read,
        })
    }
}
