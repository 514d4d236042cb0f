//! The keyspace: every key that Meridian stores, and the order-preserving encoding that they are made of.
//!
//! Nobody outside of this crate concatenates key bytes. It knows nothing of rows, schemas or storage engines: it is
//! given ids and primitive values and returns bytes whose order is the order of what they encode.
//!
//! # Replicated keys (what shards own, addressed by key, versioned by MVCC)
//!
//! | bytes | what | value | written by |
//! |---|---|---|---|
//! | `08 01 01 end` / `08 01 02` | [`SystemKey::Meta`]: the shard that ends at `end` / at infinity | shard descriptor | splits, merges, moves |
//! | `08 02 node` | [`SystemKey::Node`]: a member of the cluster | node record | the node itself |
//! | `08 03 id` | [`SystemKey::Descriptor`]: database, schema, table, ... | descriptor | schema changes |
//! | `08 04 parent name` | [`SystemKey::Name`]: name within a parent | descriptor id | schema changes |
//! | `08 05` | [`SystemKey::CatalogVersion`] | counter, activation | schema changes |
//! | `08 06 job` | [`SystemKey::Job`] | job record | the job's runner |
//! | `08 07 name` | [`SystemKey::Setting`] | text | SET CLUSTER SETTING |
//! | `08 08 counter` | [`SystemKey::Counter`]: an id allocator | next free id | allocators |
//! | `08 09 name` | [`SystemKey::Placement`]: a note about a shard | JSON | nodes |
//! | `08 0a name` | [`SystemKey::Role`]: a SQL role | role record | CREATE ROLE |
//! | `08 0b table column` | [`SystemKey::Statistics`] | histogram | ANALYZE |
//! | `08 0c sequence` | [`SystemKey::Sequence`]: state of a SQL sequence | next value | nextval |
//! | `08 0d` | [`SystemKey::CatalogFence`] | timestamp | schema changes |
//! | `08 0f database 01 n8` / `08 0f database 02 n4 n4` | [`SystemKey::AdvisoryLock`] | requests | sessions |
//! | `08 10 node start` | [`SystemKey::LockHolder`]: an incarnation of a node that has advisory locks | end of its lease | the node |
//! | `08 11 database 01` | [`SystemKey::NotificationQueue`]: the queue of `NOTIFY` | listeners, next number | sessions |
//! | `08 11 database 02 number` | [`SystemKey::Notification`] | channel, payload | NOTIFY |
//! | `08 12 name` | [`SystemKey::Slot`]: a replication slot | its record | who reads changes |
//! | `08 69 hash` / `08 6a name` | [`SystemKey::Prepared`], [`SystemKey::PreparedWrites`] | records / writes | PREPARE TRANSACTION |
//! | `08 13 table` | [`SystemKey::Truncation`]: a table was truncated when this was written | nothing | TRUNCATE |
//! | `08 14 database name` | [`SystemKey::Subscription`]: changes of another server that are followed | its record | CREATE SUBSCRIPTION, who follows |
//! | `08 15 subscription` | [`SystemKey::Followed`]: how far they are followed | places of all tables | the transactions that apply them |
//! | `08 0e folder` | [`SystemKey::Folder`]: the node that a data folder belongs to | node id | the node that admits it |
//! | `08 18 job` / `08 19 job key` | [`SystemKey::Checkpoint`], [`SystemKey::Moved`] | spans / a byte | partitioned DML / writers |
//! | `08 1a database` | [`SystemKey::LargeObjects`] | a byte | creators of large objects, and upkeep |
//! | `08 30 hash` | [`SystemKey::Turn`]: a lock for a contended read | none | nobody |
//! | `08 6b view` | [`SystemKey::History`] | a view's bounds | promotions |
//! | `08 6c start` / `08 6d start` | [`SystemKey::Filled`], [`SystemKey::Abandoned`] | the span | jobs of a primary |
//! | `08 40 version id` / `08 41 node id` | [`SystemKey::SchemaChange`], [`SystemKey::Statement`] | records | schema changes / each node |
//! | `08 48 version` / `08 49 name table` | [`SystemKey::CatalogJournal`], [`SystemKey::DroppedTable`] | records | schema changes |
//! | `08 70` / `08 71` / `08 72` | [`SystemKey::Site`], [`SystemKey::Frontier`], [`SystemKey::IngestLease`] | records | each site |
//! | `08 73 name` / `08 74 name` | [`SystemKey::SiteNote`], [`SystemKey::View`] | records | each site / a view service |
//! | `08 6f gid` / `08 75 gid` | [`SystemKey::PreparedLocks`], [`SystemKey::Hold`] | spans | PREPARE TRANSACTION |
//! | `08 16 database origin` / `08 17 database origin number part` | [`SystemKey::Applied`], [`SystemKey::Conflict`] | records | the committer |
//! | `08 76 database` / `08 77 database` | [`SystemKey::Copies`], [`SystemKey::Committer`] | nodes / a lease | the placer / the committer |
//! | `80 01 01 columns` | the [`change_log`] | records of changes | transactions on published tables |
//! | `80 family 00 tenant 05 hour minute columns` | the same in a [`family`] | records of changes | likewise |
//! | `80 08 01 database region kind` | the system's data in a [`home`] region | by kind | by kind |
//! | `80 09 01 database bucket id` | a part of one of the [`counters`] | last value | nextval |
//! | `80 database 01 columns` | a [`large_object`] | pages, comment, head | `lo_create` and the like |
//! | `80 table index columns` | [`IndexKey`]: a row or an index entry | encoded columns | SQL |
//! | `80 table PIECES columns column number` | one of the [`pieces`] of a large value | packed bytes | SQL |
//! | `80 table index bucket columns` | the same of an index with buckets; see [`bucket()`] | encoded columns | SQL |
//! | `80 table index region columns` | the same of a [`regional`] table, which also has claims and flags | encoded columns | SQL |
//! | `80 family 00 tenant 05 table index columns` | a row or an index entry in a [`family`] | encoded columns | SQL |
//! | `80 table index columns 05 table index columns` | a row of a child table, interleaved in its parent's row | encoded columns | SQL |
//!
//! `table` and `index` are ordered varints ([`KeyBuilder::push_id`]); `columns` are self-delimiting tagged values
//! ([`ValueTag`]). The child marker `05` is below every column tag, ascending (`10..=7f`) or descending (`80..=ef`), so
//! children sort directly after their parent's row and before the next parent, to any depth.
//!
//! # Versions (storage family Data)
//!
//! `escape(key) 00 01 !commit_timestamp(8)`, see [`version`].
//!
//! # Replica-local keys (storage families Log, State, Staged, Node; not versioned, never leave the node)
//!
//! See [`local`].
//!
//! All of it is persisted: the golden tests pin the bytes, and a change of them is a change of the disk format.

#![cfg_attr(test, allow(clippy::unwrap_used))]

mod bucket;
pub mod change_log;
pub mod counters;
mod decimal;
mod error;
pub mod family;
pub mod home;
mod ids;
mod index;
pub mod large_object;
pub mod local;
pub mod notifications;
mod ordered;
pub mod pieces;
mod pretty;
pub mod regional;
mod system;
pub mod version;

pub use bucket::bucket;
pub use decimal::Decimal;
pub use error::KeyError;
pub use ids::{ColumnId, DescriptorId, IndexId, JobId, TableId};
pub use index::{CHILD_MARKER, IndexKey, index_span, root_row, table_of, table_span, user_span};
pub use ordered::{Direction, KeyBuilder, KeyReader, KeyValue, Nulls, ValueTag};
pub use pretty::Pretty;
pub use system::scope::{Scope, scope_of, shared_parts, shared_spans, site_spans};
pub use system::{
    AdvisoryId, AdvisoryKey, Counter, SystemKey, is_system_key, meta_lookup_span, meta_span,
    region_leases_key, system_span,
};

/// The first oid of user objects, as in PostgreSQL (`FirstNormalObjectId`).
pub const FIRST_USER_OID: u32 = 16384;
