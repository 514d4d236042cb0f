//! The protobuf messages between the gateway of a distributed query and the nodes that work for it.

use bytes::Bytes;
use meridian_plan::physical::JoinKind;

use crate::fragment::wire::{Aggregate, Call, Expr, Type};

/// A join's kind travels as its position here.
pub(super) const JOIN_KINDS: [JoinKind; 7] = [
    JoinKind::Inner,
    JoinKind::Left,
    JoinKind::Right,
    JoinKind::Full,
    JoinKind::Semi,
    JoinKind::Anti,
    JoinKind::NullAwareAnti,
];

/// A message to a node. Each one renews the query's lease there.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Request {
    #[prost(uint32, tag = "1")]
    pub(super) version: u32,
    #[prost(enumeration = "Verb", tag = "2")]
    pub(super) verb: i32,
    /// Names one attempt at a subtree.
    #[prost(bytes = "bytes", tag = "3")]
    pub(super) query: Bytes,
    #[prost(uint32, tag = "4")]
    pub(super) stage: u32,
    /// The task's number within its stage.
    #[prost(uint32, tag = "5")]
    pub(super) number: u32,
    /// An encoded [`Task`].
    #[prost(bytes = "bytes", tag = "6")]
    pub(super) task: Bytes,
    #[prost(uint32, tag = "7")]
    pub(super) partition: u32,
    /// The first batch to fetch.
    #[prost(uint64, tag = "8")]
    pub(super) batch: u64,
    /// Stages whose output no task will read again.
    #[prost(uint32, repeated, tag = "9")]
    pub(super) spent: Vec<u32>,
}

/// The purpose of a [`Request`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, prost::Enumeration)]
#[repr(i32)]
pub(super) enum Verb {
    Renew = 0,
    /// Starts a task, and answers like `Poll`.
    Start = 1,
    /// Waits a little for a task, and answers with a [`Report`].
    Poll = 2,
    /// Answers with a [`Page`] of a finished task's output.
    Fetch = 3,
    /// Stops the query's tasks and frees their output.
    End = 4,
}

/// One node's share of a stage.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Task {
    #[prost(uint64, tag = "1")]
    pub(super) at: u64,
    #[prost(string, tag = "2")]
    pub(super) database: String,
    #[prost(bytes = "bytes", repeated, tag = "3")]
    pub(super) tables: Vec<Bytes>,
    #[prost(message, optional, tag = "4")]
    pub(super) root: Option<Node>,
    #[prost(message, repeated, tag = "5")]
    pub(super) scans: Vec<Assigned>,
    #[prost(message, repeated, tag = "6")]
    pub(super) inputs: Vec<Input>,
    #[prost(message, optional, tag = "7")]
    pub(super) sink: Option<Sink>,
    #[prost(uint64, tag = "8")]
    pub(super) memory_limit: u64,
    #[prost(uint64, optional, tag = "9")]
    pub(super) disk_limit: Option<u64>,
    #[prost(bool, tag = "10")]
    pub(super) is_measured: bool,
    /// See [`crate::fragment::sent_version`].
    #[prost(string, optional, tag = "300")]
    pub(super) postgres_version: Option<String>,
    /// See [`crate::fragment::role_of_work`].
    #[prost(uint32, tag = "410")]
    pub(super) role: u32,
}

/// The ascending spans that a scan reads in one task.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Assigned {
    #[prost(uint32, tag = "1")]
    pub(super) slot: u32,
    #[prost(bytes = "bytes", repeated, tag = "2")]
    pub(super) starts: Vec<Bytes>,
    #[prost(bytes = "bytes", repeated, tag = "3")]
    pub(super) ends: Vec<Bytes>,
}

/// The rows that a task takes from an earlier stage.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Input {
    #[prost(uint32, tag = "1")]
    pub(super) stage: u32,
    #[prost(uint32, tag = "2")]
    pub(super) partition: u32,
    #[prost(message, repeated, tag = "3")]
    pub(super) sources: Vec<Source>,
    /// Rows that the gateway has computed itself.
    #[prost(message, repeated, tag = "4")]
    pub(super) blocks: Vec<Block>,
}

/// A finished task.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Source {
    #[prost(uint32, tag = "1")]
    pub(super) node: u32,
    #[prost(uint32, tag = "2")]
    pub(super) number: u32,
}

/// The treatment of a task's rows.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Sink {
    /// Applied first.
    #[prost(message, optional, tag = "1")]
    pub(super) partial: Option<Aggregate>,
    /// Choose a row's partition: by their hash, or by the route if there is one.
    #[prost(message, repeated, tag = "2")]
    pub(super) keys: Vec<Expr>,
    #[prost(message, optional, tag = "3")]
    pub(super) route: Option<Route>,
    #[prost(uint32, tag = "4")]
    pub(super) partitions: u32,
    /// The task gives up when its output is larger.
    #[prost(uint64, optional, tag = "5")]
    pub(super) bytes_max: Option<u64>,
}

/// Sends each row to a node that has the key which the row will look up.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Route {
    #[prost(uint32, tag = "1")]
    pub(super) table: u32,
    #[prost(uint32, tag = "2")]
    pub(super) index: u32,
    /// The first key of each shard, ascending.
    #[prost(bytes = "bytes", repeated, tag = "3")]
    pub(super) starts: Vec<Bytes>,
    /// The partition for each shard.
    #[prost(uint32, repeated, tag = "4")]
    pub(super) partitions: Vec<u32>,
}

/// The state of a task.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Report {
    #[prost(enumeration = "State", tag = "1")]
    pub(super) state: i32,
    /// The rows in each partition.
    #[prost(uint64, repeated, tag = "2")]
    pub(super) rows: Vec<u64>,
    /// The size of the output in memory.
    #[prost(uint64, tag = "3")]
    pub(super) bytes: u64,
    /// Bytes that the task has got from other nodes.
    #[prost(uint64, tag = "4")]
    pub(super) received: u64,
    /// A node from which the task could not fetch its input.
    #[prost(uint32, optional, tag = "5")]
    pub(super) lost: Option<u32>,
    #[prost(message, repeated, tag = "6")]
    pub(super) measures: Vec<Measure>,
}

/// See [`Report`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, prost::Enumeration)]
#[repr(i32)]
pub(super) enum State {
    Running = 0,
    Done = 1,
    Failed = 2,
    TooLarge = 3,
}

/// An operator's figures for EXPLAIN ANALYZE. Times are in microseconds.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Measure {
    #[prost(uint32, tag = "1")]
    pub(super) id: u32,
    #[prost(uint64, tag = "2")]
    pub(super) rows: u64,
    #[prost(uint64, tag = "3")]
    pub(super) first: u64,
    #[prost(uint64, tag = "4")]
    pub(super) total: u64,
    #[prost(uint64, tag = "5")]
    pub(super) memory: u64,
    #[prost(uint64, tag = "6")]
    pub(super) disk: u64,
}

/// Consecutive rows of a partition.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Page {
    #[prost(message, optional, tag = "1")]
    pub(super) block: Option<Block>,
    /// The batch to fetch next; none at the end.
    #[prost(uint64, optional, tag = "2")]
    pub(super) next: Option<u64>,
}

/// A batch of rows.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Block {
    /// The columns that are vectors, as in a temporary file.
    #[prost(bytes = "bytes", tag = "1")]
    pub(super) packed: Bytes,
    /// The positions of the other columns.
    #[prost(uint32, repeated, tag = "2")]
    pub(super) places: Vec<u32>,
    /// Their values, as in stored rows.
    #[prost(bytes = "bytes", repeated, tag = "3")]
    pub(super) values: Vec<Bytes>,
}

/// An operator. Its kind says which fields it uses.
#[derive(Clone, PartialEq, prost::Message)]
pub(in crate::fragment) struct Node {
    #[prost(enumeration = "Kind", tag = "1")]
    pub(super) kind: i32,
    /// Names the gateway's operator in [`Measure`].
    #[prost(uint32, optional, tag = "2")]
    pub(super) id: Option<u32>,
    #[prost(message, repeated, tag = "3")]
    pub(super) inputs: Vec<Node>,
    #[prost(message, repeated, tag = "4")]
    pub(super) types: Vec<Type>,
    #[prost(double, tag = "5")]
    pub(super) rows: f64,
    /// Projections, group keys, lookup keys, or the left keys of a join.
    #[prost(message, repeated, tag = "6")]
    pub(super) exprs: Vec<Expr>,
    #[prost(message, repeated, tag = "7")]
    pub(super) right_keys: Vec<Expr>,
    #[prost(message, optional, tag = "8")]
    pub(super) condition: Option<Expr>,
    /// The ordinals to read.
    #[prost(uint32, repeated, tag = "9")]
    pub(super) columns: Vec<u32>,
    #[prost(uint32, tag = "10")]
    pub(super) table: u32,
    #[prost(uint32, tag = "11")]
    pub(super) index: u32,
    #[prost(uint32, tag = "12")]
    pub(super) join: u32,
    /// By kind: the scan is ordered, the lookup is of whole keys, the hash join filters, the groups come sorted.
    #[prost(bool, tag = "13")]
    pub(super) flag: bool,
    #[prost(message, repeated, tag = "14")]
    pub(super) calls: Vec<Call>,
    /// For each call.
    #[prost(bool, repeated, tag = "15")]
    pub(super) distinct: Vec<bool>,
    #[prost(message, repeated, tag = "16")]
    pub(super) order: Vec<SortKey>,
    #[prost(message, optional, tag = "17")]
    pub(super) limit: Option<Expr>,
    #[prost(message, optional, tag = "18")]
    pub(super) offset: Option<Expr>,
    /// The number under which a scan finds its spans in the task, or the stage of an input.
    #[prost(uint32, optional, tag = "19")]
    pub(super) slot: Option<u32>,
    #[prost(enumeration = "Spans", tag = "20")]
    pub(super) spans: i32,
    #[prost(message, repeated, tag = "21")]
    pub(super) ranges: Vec<Range>,
    #[prost(bool, tag = "22")]
    pub(super) reverse: bool,
    #[prost(double, tag = "23")]
    pub(super) read: f64,
}

/// The operators that can be sent.
#[derive(Clone, Copy, PartialEq, Eq, Debug, prost::Enumeration)]
#[repr(i32)]
pub(in crate::fragment) enum Kind {
    Scan = 0,
    Input = 1,
    Filter = 2,
    Project = 3,
    IndexJoin = 4,
    LookupJoin = 5,
    HashJoin = 6,
    MergeJoin = 7,
    NestedLoop = 8,
    Aggregate = 9,
    /// Merges the states of a partial aggregate.
    MergeGroups = 10,
    Distinct = 11,
    Sort = 12,
    TopN = 13,
    Limit = 14,
    Append = 15,
}

/// See [`meridian_plan::physical::Spans`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, prost::Enumeration)]
#[repr(i32)]
pub(in crate::fragment) enum Spans {
    Empty = 0,
    All = 1,
    Points = 2,
    Ranges = 3,
}

/// Equal first columns of a key, and bounds of the next one.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Range {
    #[prost(message, repeated, tag = "1")]
    pub(super) equal: Vec<Expr>,
    #[prost(message, optional, tag = "2")]
    pub(super) lower: Option<Bound>,
    #[prost(message, optional, tag = "3")]
    pub(super) upper: Option<Bound>,
}

/// One side of a range. Without a value it only excludes NULL.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Bound {
    #[prost(message, optional, tag = "1")]
    pub(super) value: Option<Expr>,
    #[prost(bool, tag = "2")]
    pub(super) is_included: bool,
}

/// One column of an order.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct SortKey {
    #[prost(uint32, tag = "1")]
    pub(super) column: u32,
    #[prost(bool, tag = "2")]
    pub(super) descending: bool,
    #[prost(bool, tag = "3")]
    pub(super) nulls_first: bool,
}
