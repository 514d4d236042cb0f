//! Descriptors of databases, schemas, tables and other objects, and their storage.
//!
//! - `descriptor`, `foreign_key`, `partition`, `region`: tables, their constraints and their placement.
//! - `object`: views, sequences, types, routines and the other objects that are not tables.
//! - `references`: dependencies between objects, which DROP follows.
//! - `role`, `privilege`: roles and access control.
//! - `store`: descriptors in the system keyspace.
//! - `snapshot`: the whole catalog at one version. `cache`: the snapshot that a node plans on, under a schema lease.
//! - `virtual_table`: the names and columns of system tables. `meridian-introspection` computes their rows.
//! - `job`, `slot`, `subscription`, `notify`: stored records of jobs, replication slots, subscriptions and LISTEN.
//! - `transfer`: the selection of descriptors for a backup, and their new ids in a restore.
//!
//! This crate knows neither plans nor table rows, and `meridian-schema` runs the schema changes.
#![cfg_attr(test, allow(clippy::unwrap_used))]

// The tests of `meridian-introspection` compile `fixture` too, so it names this crate from outside.
#[cfg(test)]
extern crate self as meridian_catalog;

mod access_method;
pub mod advisory;
mod attnum;
pub mod autonomy;
mod available;
mod barrier;
mod beyond_15;
mod cache;
mod carry;
pub mod collation;
mod commit_timestamp;
mod cron;
pub mod derived;
mod derived_oids;
mod descriptor;
pub mod directory;
mod exclusion;
pub mod extensions;
mod family;
mod field_layout;
#[cfg(test)]
mod fixture;
mod foreign_key;
mod global;
mod hint;
mod ident;
mod ids;
mod impact;
mod index_settings;
mod inheritance;
mod job;
mod library;
mod memo;
mod name_list;
mod names;
mod new_storage;
mod not_null;
mod notes;
pub mod notify;
mod object;
pub mod objects;
mod parent_flags;
mod partition;
mod placement;
mod policy;
mod privilege;
mod reach;
mod references;
mod region;
mod replica_identity;
mod reshape;
mod residence;
mod role;
mod row_region;
pub mod row_type;
mod scaffold;
mod search_path;
mod shown_regions;
mod slot;
mod snapshot;
mod stamps;
mod statistics;
mod store;
pub mod stored_oids;
mod subscription;
mod successor;
mod temporary;
mod transfer;
mod trigger;
mod trigger_function;
mod ttl;
pub mod types;
mod update_mark;
mod virtual_table;
mod whole_log;

pub use access_method::{AccessMethod, NearDesc};
pub use available::{
    ChangeRecord, Copies, MergeRule, Quorums, ROW_STAMPS, SiblingRecord, StampRecord, StampsRecord,
    WriteQuorum,
};
pub use barrier::{Barred, Harm};
pub use cache::{CatalogCache, CatalogGuard, CommitPermit, Licence, Refresh, Reinstate, SchemaLease};
pub use cron::{Cron, PG_CRON};
pub use derived_oids::{
    default_oid, interleave_name, interleave_oid, key_trigger_oids, primary_key_oid, rule_oid, toast_table,
};
pub use descriptor::{
    CheckDesc, ColumnDesc, DatabaseDesc, Direction, Excluded, ExpressionDesc, Identity, IndexColumn,
    IndexDesc, IndexState, Interleave, SchemaDesc, TableDesc, TableRef,
};
pub use exclusion::ExclusionOperators;
pub use extensions::{
    EXTENSIONS, Extension, FUNCTION_MARK, describe_extension, extension_of, extension_of_type,
};
pub use family::{Family, FamilyObstacle, family_obstacle};
pub use foreign_key::{ForeignKeyDesc, KeyAction, Matching, Timing};
pub use hint::{Hint, TRANSACTION_IDS, hint_pairs, index_parameters_text, settings_in};
pub use ident::quote_ident;
pub use ids::{ColumnId, DatabaseId, FIRST_USER_OID, IndexId, ObjectId, SchemaId, TableId};
pub use impact::{Impact, REWRITE_LOCK};
pub use index_settings::IndexSettings;
pub use inheritance::{Lineage, NamedPart};
pub use job::{Checkpoint, Removal, SharedRange, Times, WalkParameter, WalkPlan};
pub use job::{Job, JobError, JobPhase, JobState, JobWish, JobWork, Mandate, Transition};
pub use library::Symbol;
pub use memo::Memo;
pub use name_list::split_names;
pub use names::{choose_name, element_names, truncated};
pub use new_storage::{NewStorage, Reservation, StoragePlacer};
pub use not_null::{NOT_NULL_CHECK, NotNull, NotNullConstraint, not_null_check};
pub use notes::{Notes, Part};
pub use object::RangeDesc;
pub use object::{
    AggregateDesc, Callee, CastDesc, Changes, CheckOption, CompositeDesc, Counter, CounterSite, DomainCheck,
    DomainDesc, Fold, Head, LabelPosition, Language, Mark, Materialized, Member, Mode, Object, OperatorDesc,
    Parameter, Planning, PublicationDesc, Published, ROUTINE_MARK, Returns, Reversal, RoutineDesc,
    RoutineVolatility, Run, STATISTICS_COLUMNS_MAX, STATISTICS_KINDS, SequenceDesc, Side, Space, Sql,
    StatisticsDesc, StoredCounter, TypeDesc, TypeKind, ViewColumn, ViewDesc, signature,
};
pub use object::{Atomic, ColumnList, DdlEvent, EventTriggerDesc, Listed};
pub use object::{Mapping, SearchDefinition, SearchDesc, SearchOption};
pub use object::{Piece, pieces, unique_names, with_suffix};
pub use objects::relation_name;
pub use parent_flags::FlaggedData;
pub use partition::{
    Bound, Edge, PartitionKey, PartitionMap, PartitionOf, Partitioning, Reader, Strategy, ValueBound,
    is_empty_range,
};
pub use partition::{bound_text, key_text};
pub use placement::Placement;
pub use policy::{PolicyCommand, PolicyDesc, RowSecurity};
pub use privilege::Outdated;
pub use privilege::{
    AccessList, Authority, Grant, GrantChange, HasDependents, Privileges, Securable, explode, must_be_owner,
    permission_denied,
};
pub use reach::Reach;
pub use references::{Bond, Reference};
pub use region::{Locality, ROW_REGION, Regions, Survival};
pub use replica_identity::ReplicaIdentity;
pub use reshape::{with_earlier_fields, with_version};
pub use residence::KeyHomes;
pub use role::{
    Attributes, DATABASE_OWNER, GrantOptions, Membership, PUBLIC_OWNER, ROOT, RoleDesc, RoleGrant,
    RoleGrants, RoleId, RoleSetting, Roles,
};
pub use row_region::{RegionalSpan, RowRegion, in_buckets};
pub use scaffold::{Numbered, Scaffold};
pub use shown_regions::SHOW_REGIONS;
pub use slot::{
    PGOUTPUT, SLOT_LEASE, Slot, SlotHold, SlotReader, TEST_DECODING, WAL2JSON, check_may_replicate,
    check_slot_name, check_slot_plugin,
};
pub use snapshot::{CatalogReads, CatalogSnapshot, Relation, RelationNames, VIRTUAL_SCHEMAS};
pub use statistics::{ColumnStatistics, GroupStatistics, Stated, StatedColumn, StatedSize, TableStatistics};
pub use store::{Analysis, AutonomyScope, DroppedTable, Footprint, Prefetched, SchemaChange};
pub use store::{
    CatalogChange, CatalogError, CatalogState, CatalogStore, CatalogVersion, Claims, DEFAULT_DATABASE, Draft,
    ObjectKind, POSTGRES_DATABASE,
};
pub use store::{Hold, Holds, Intent};
pub use subscription::{
    FOLLOW_LEASE, FORKED, Followed, FollowedTable, Follower, INHERITED, LastCommit, Subscription,
    SubscriptionOptions,
};
pub use successor::{Source, Successor};
pub use temporary::{FIRST_TEMPORARY_OID, LAST_TEMPORARY_OID, OnCommit, Temporary};
pub use transfer::OWN_PARAMETERS;
pub use transfer::{Carried, Landed, Landing, Oids, Wanted};
pub use trigger::{Enabled, TriggerDesc, TriggerEvent, TriggerTime};
pub use trigger_function::trigger_function_name;
pub use trigger_function::{trigger_arguments_min, trigger_function, trigger_function_named};
pub use ttl::Ttl;
pub use types::{readable, stored_constant, stored_labels};
pub use virtual_table::Readers;
pub use virtual_table::{
    ClusterTable, SessionTable, ShownColumn, VirtualColumn, VirtualKey, VirtualSource, VirtualTable,
    system_row_type, virtual_table, virtual_tables,
};
pub use whole_log::{LoggedSlot, WHOLE_LOG};
