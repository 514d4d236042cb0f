//! Keys of the reserved `meridian` keyspace: what the cluster knows about itself.

mod available;
pub(crate) mod scope;

use meridian_types::{FolderId, Key, NodeId, Span, Timestamp};

use crate::{ColumnId, DescriptorId, Direction, JobId, KeyBuilder, KeyError, KeyReader, TableId};

/// First byte of the system keyspace.
const SYSTEM: u8 = 0x08;

const META: u8 = 0x01;
const NODE: u8 = 0x02;
const DESCRIPTOR: u8 = 0x03;
const NAME: u8 = 0x04;
const CATALOG_VERSION: u8 = 0x05;
const JOB: u8 = 0x06;
const SETTING: u8 = 0x07;
const COUNTER: u8 = 0x08;
const PLACEMENT: u8 = 0x09;
const ROLE: u8 = 0x0a;
const STATISTICS: u8 = 0x0b;
const SEQUENCE: u8 = 0x0c;
const CATALOG_FENCE: u8 = 0x0d;
const FOLDER: u8 = 0x0e;
const ADVISORY_LOCK: u8 = 0x0f;
const LOCK_HOLDER: u8 = 0x10;
const NOTIFICATIONS: u8 = 0x11;
const PREPARED: u8 = 0x69;
const PREPARED_WRITES: u8 = 0x6a;
const SLOT: u8 = 0x12;
const TRUNCATION: u8 = 0x13;
const SUBSCRIPTION: u8 = 0x14;
const FOLLOWED: u8 = 0x15;
const APPLIED: u8 = 0x16;
const CONFLICT: u8 = 0x17;
const CHECKPOINT: u8 = 0x18;
const MOVED: u8 = 0x19;
const LARGE_OBJECTS: u8 = 0x1a;
const TURN: u8 = 0x30;
const HISTORY: u8 = 0x6b;
const FILLED: u8 = 0x6c;
const ABANDONED: u8 = 0x6d;
const PREPARED_LOCKS: u8 = 0x6f;
const SITE: u8 = 0x70;
const FRONTIER: u8 = 0x71;
const INGEST_LEASE: u8 = 0x72;
const SITE_NOTE: u8 = 0x73;
const VIEW: u8 = 0x74;
const HOLD: u8 = 0x75;
const SCHEMA_CHANGE: u8 = 0x40;
const STATEMENT: u8 = 0x41;
const CATALOG_JOURNAL: u8 = 0x48;
const DROPPED_TABLE: u8 = 0x49;
const COPIES: u8 = 0x76;
const COMMITTER: u8 = 0x77;

/// The state of a queue of notifications.
const QUEUE_STATE: u8 = 0x01;
/// A notification in it.
const QUEUE_ENTRY: u8 = 0x02;

/// An advisory lock named by one number.
const ONE_NUMBER: u8 = 0x01;
/// By two.
const TWO_NUMBERS: u8 = 0x02;

/// A shard that ends at a key.
const META_FINITE: u8 = 0x01;
/// The shard that ends at infinity.
const META_INFINITE: u8 = 0x02;

/// An allocator of ids.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Hash)]
pub enum Counter {
    /// Of groups.
    Group = 1,
    /// Of nodes.
    Node = 2,
    /// Of descriptors.
    Descriptor = 3,
    /// Of jobs.
    Job = 4,
}

/// How clients name an advisory lock. The two ways never meet.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum AdvisoryId {
    /// By one number.
    One(i64),
    /// By two.
    Two(i32, i32),
}

/// An advisory lock.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct AdvisoryKey {
    /// In which database.
    pub database: DescriptorId,
    /// Which.
    pub id: AdvisoryId,
}

/// A key of the system keyspace.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum SystemKey {
    /// The shard whose span ends at `end` (`None`: at infinity). Keyed by the end, so that one forward seek from a key
    /// finds the shard that holds it.
    Meta {
        /// The first key beyond the shard.
        end: Option<Key>,
    },
    /// A node's record.
    Node(NodeId),
    /// A descriptor; older ones are its older versions.
    Descriptor(DescriptorId),
    /// A name within a parent (a database for schemas, a schema for tables; 0 for databases).
    Name {
        /// The parent.
        parent: DescriptorId,
        /// The name.
        name: String,
    },
    /// Grows with every change of the catalog.
    CatalogVersion,
    /// A job.
    Job(JobId),
    /// A cluster setting.
    Setting(String),
    /// An id allocator.
    Counter(Counter),
    /// A note about a shard: who has split it off, when it was scrubbed.
    Placement(String),
    /// A SQL role.
    Role(String),
    /// What ANALYZE found out about a column; column 0 is the table itself.
    Statistics {
        /// The table.
        table: TableId,
        /// The column.
        column: ColumnId,
    },
    /// A change that a version of the catalog has made; with id 0, the version's time.
    SchemaChange { version: u64, id: u64 },
    /// The descriptors and roles that a version of the catalog has changed.
    CatalogJournal(u64),
    /// When a table of this name was dropped.
    DroppedTable { name: String, table: TableId },
    /// A node's counts of one statement.
    Statement { node: NodeId, id: u64 },
    /// A SQL sequence's state.
    Sequence(DescriptorId),
    /// When the next version of the catalog shall take effect: nothing planned on an earlier one commits from then on.
    CatalogFence,
    /// The node that a data folder belongs to.
    Folder(FolderId),
    /// Locked by transactions that take turns at a contended read; never written.
    Turn(u32),
    /// Who has an advisory lock, and who waits for it.
    AdvisoryLock(AdvisoryKey),
    /// Until when an incarnation of a node has its sessions' advisory locks.
    LockHolder {
        /// The node.
        node: NodeId,
        /// When the incarnation began.
        start: Timestamp,
    },
    /// Who listens to the notifications of a database, and how far they have read.
    NotificationQueue(DescriptorId),
    /// A notification.
    Notification {
        /// In which database.
        database: DescriptorId,
        /// Its place in the queue.
        number: u64,
    },
    /// How far a subscriber has read the changes of a database.
    Slot(String),
    /// The records of the prepared transactions whose identifiers have this hash.
    Prepared(u32),
    /// The writes of a prepared transaction, by its identifier.
    PreparedWrites(String),
    /// Each transaction that truncates a table writes this key, whose versions tell subscribers when that was.
    Truncation(TableId),
    /// What another server publishes and a database follows.
    Subscription {
        /// The database.
        database: DescriptorId,
        /// The subscription's name.
        name: String,
    },
    /// How far a subscription is followed: written together with the rows.
    Followed(DescriptorId),
    /// The cut, the old lease's end and the beginning of the view with this number.
    History(u64),
    /// A span that a job has filled, by its [name](crate::family::span_name). The standby copies it whole.
    Filled(Key),
    /// A span that the primary has abandoned, by its name. The standby abandons it too.
    Abandoned(Key),
    /// The role of this cluster in a pair, with its view and its lease.
    Site,
    /// The timestamp up to which the standby has all versions.
    Frontier,
    /// The node of a standby that ingests, and the end of its lease.
    IngestLease,
    /// The progress of a copy or of a change of roles.
    SiteNote(String),
    /// A row of the view service.
    View(String),
    /// The locks of a prepared transaction, which a new primary takes again.
    PreparedLocks(String),
    /// The spans in which this site's shards may hold locks of a prepared transaction.
    Hold(String),
    /// How many of an origin's tentative writes are committed or rejected: written together with the rows.
    Applied { database: DescriptorId, origin: u64 },
    /// One of the conflicts of a tentative write.
    Conflict { database: DescriptorId, origin: u64, number: u64, part: u32 },
    /// The nodes that are the copies of a database.
    Copies(DescriptorId),
    /// The lease of the copy that commits a database's tentative writes.
    Committer(DescriptorId),
    /// Whether a database has ever had a large object.
    LargeObjects(DescriptorId),
    /// The keys that a job of partitioned DML has yet to visit: written together with the rows.
    Checkpoint(JobId),
    /// The key of a row that a writer has moved across that checkpoint.
    Moved { job: JobId, key: Key },
}

/// The span of the whole system keyspace.
pub fn system_span() -> Span {
    Span::prefix(&Key::copy_from(&[SYSTEM]))
}

/// The record of the leases that regions hold on databases. It exists only while there are such leases.
pub fn region_leases_key() -> Key {
    SystemKey::SiteNote("autonomy".into()).encode()
}

/// True for a key of the system keyspace.
pub fn is_system_key(key: &[u8]) -> bool {
    key.first() == Some(&SYSTEM)
}

/// The span of the shard map.
pub fn meta_span() -> Span {
    Span::prefix(&Key::copy_from(&[SYSTEM, META]))
}

/// The part of the shard map whose first entry is the shard that holds `key`: the one with the least end beyond it.
pub fn meta_lookup_span(key: &Key) -> Span {
    let start = SystemKey::Meta { end: Some(key.clone()) }.encode().next();
    meta_span().starting_at(start)
}

impl SystemKey {
    /// The key's bytes.
    pub fn encode(&self) -> Key {
        let mut key = KeyBuilder::with_capacity(24);
        let asc = Direction::Ascending;
        key.push_raw(&[SYSTEM, self.kind()]);
        match self {
            // The end key is last and thus needs no terminator; raw bytes keep its order.
            SystemKey::Meta { end: Some(end) } => {
                key.push_raw(&[META_FINITE]);
                key.push_raw(end.as_bytes());
            }
            SystemKey::Meta { end: None } => key.push_raw(&[META_INFINITE]),
            SystemKey::Node(id) => key.push_id(u64::from(id.get())),
            SystemKey::Prepared(hash) | SystemKey::Turn(hash) => {
                key.push_id(u64::from(*hash));
            }
            SystemKey::Descriptor(id) | SystemKey::Sequence(id) | SystemKey::Followed(id) => {
                key.push_id(id.get());
            }
            SystemKey::Name { parent, name } | SystemKey::Subscription { database: parent, name } => {
                key.push_id(parent.get());
                key.push_bytes(name.as_bytes(), asc);
            }
            SystemKey::CatalogVersion
            | SystemKey::CatalogFence
            | SystemKey::Site
            | SystemKey::Frontier
            | SystemKey::IngestLease => {}
            SystemKey::Copies(database)
            | SystemKey::Committer(database)
            | SystemKey::LargeObjects(database) => key.push_id(database.get()),
            SystemKey::Applied { database, origin } => {
                key.push_id(database.get());
                key.push_id(*origin);
            }
            SystemKey::Conflict { database, origin, number, part } => {
                for id in [database.get(), *origin, *number, u64::from(*part)] {
                    key.push_id(id);
                }
            }
            SystemKey::History(view) => key.push_id(*view),
            SystemKey::Filled(start) | SystemKey::Abandoned(start) => key.push_raw(start.as_bytes()),
            SystemKey::Folder(folder) => key.push_raw(&folder.get().to_be_bytes()),
            SystemKey::Job(id) | SystemKey::Checkpoint(id) => key.push_id(id.get()),
            SystemKey::Moved { job, key: row } => {
                key.push_id(job.get());
                key.push_raw(row.as_bytes());
            }
            SystemKey::Setting(name)
            | SystemKey::Placement(name)
            | SystemKey::Role(name)
            | SystemKey::PreparedWrites(name)
            | SystemKey::SiteNote(name)
            | SystemKey::View(name)
            | SystemKey::PreparedLocks(name)
            | SystemKey::Hold(name)
            | SystemKey::Slot(name) => {
                key.push_bytes(name.as_bytes(), asc);
            }
            SystemKey::AdvisoryLock(AdvisoryKey { database, id }) => {
                key.push_id(database.get());
                match id {
                    AdvisoryId::One(n) => {
                        key.push_raw(&[ONE_NUMBER]);
                        key.push_raw(&n.to_be_bytes());
                    }
                    AdvisoryId::Two(a, b) => {
                        key.push_raw(&[TWO_NUMBERS]);
                        key.push_raw(&a.to_be_bytes());
                        key.push_raw(&b.to_be_bytes());
                    }
                }
            }
            SystemKey::LockHolder { node, start } => {
                key.push_id(u64::from(node.get()));
                key.push_raw(&start.as_nanos().to_be_bytes());
            }
            SystemKey::NotificationQueue(database) => {
                key.push_id(database.get());
                key.push_raw(&[QUEUE_STATE]);
            }
            SystemKey::Notification { database, number } => {
                key.push_id(database.get());
                key.push_raw(&[QUEUE_ENTRY]);
                key.push_raw(&number.to_be_bytes());
            }
            SystemKey::SchemaChange { version, id } => {
                key.push_id(*version);
                key.push_id(*id);
            }
            SystemKey::CatalogJournal(version) => key.push_id(*version),
            SystemKey::DroppedTable { name, table } => {
                key.push_bytes(name.as_bytes(), asc);
                key.push_id(table.get());
            }
            SystemKey::Statement { node, id } => {
                key.push_id(u64::from(node.get()));
                key.push_id(*id);
            }
            SystemKey::Truncation(table) => key.push_id(table.get()),
            SystemKey::Counter(counter) => key.push_id(*counter as u64),
            SystemKey::Statistics { table, column } => {
                key.push_id(table.get());
                key.push_id(u64::from(column.get()));
            }
        }
        key.finish()
    }

    /// The key that the bytes are.
    pub fn decode(bytes: &[u8]) -> Result<Self, KeyError> {
        let mut r = KeyReader::new(bytes);
        let (space, kind) = (r.take(1)?[0], r.take(1)?[0]);
        if space != SYSTEM {
            return Err(KeyError::UnexpectedTag { at: 0, tag: space });
        }
        let key = match kind {
            META => read_meta(&mut r)?,
            NODE => SystemKey::Node(NodeId::new(read_u32(&mut r)?)),
            DESCRIPTOR => SystemKey::Descriptor(DescriptorId::new(r.read_id()?)),
            NAME => SystemKey::Name { parent: DescriptorId::new(r.read_id()?), name: read_text(&mut r)? },
            CATALOG_VERSION => SystemKey::CatalogVersion,
            CATALOG_FENCE => SystemKey::CatalogFence,
            FOLDER => {
                let raw = r.take(16)?.try_into().expect("sixteen bytes were taken");
                SystemKey::Folder(FolderId::new(u128::from_be_bytes(raw)))
            }
            ADVISORY_LOCK => {
                let database = DescriptorId::new(r.read_id()?);
                SystemKey::AdvisoryLock(AdvisoryKey { database, id: read_advisory_id(&mut r)? })
            }
            LOCK_HOLDER => {
                let node = NodeId::new(read_u32(&mut r)?);
                let raw = r.take(8)?.try_into().expect("eight bytes were taken");
                SystemKey::LockHolder { node, start: Timestamp::from_nanos(u64::from_be_bytes(raw)) }
            }
            NOTIFICATIONS => read_notification(&mut r)?,
            PREPARED => SystemKey::Prepared(read_u32(&mut r)?),
            PREPARED_WRITES => SystemKey::PreparedWrites(read_text(&mut r)?),
            SCHEMA_CHANGE => SystemKey::SchemaChange { version: r.read_id()?, id: r.read_id()? },
            CATALOG_JOURNAL => SystemKey::CatalogJournal(r.read_id()?),
            DROPPED_TABLE => {
                SystemKey::DroppedTable { name: read_text(&mut r)?, table: TableId::new(r.read_id()?) }
            }
            STATEMENT => SystemKey::Statement { node: NodeId::new(read_u32(&mut r)?), id: r.read_id()? },
            SLOT => SystemKey::Slot(read_text(&mut r)?),
            TRUNCATION => SystemKey::Truncation(TableId::new(r.read_id()?)),
            SUBSCRIPTION => SystemKey::Subscription {
                database: DescriptorId::new(r.read_id()?),
                name: read_text(&mut r)?,
            },
            FOLLOWED => SystemKey::Followed(DescriptorId::new(r.read_id()?)),
            APPLIED => SystemKey::Applied { database: DescriptorId::new(r.read_id()?), origin: r.read_id()? },
            CONFLICT => SystemKey::Conflict {
                database: DescriptorId::new(r.read_id()?),
                origin: r.read_id()?,
                number: r.read_id()?,
                part: read_u32(&mut r)?,
            },
            COPIES => SystemKey::Copies(DescriptorId::new(r.read_id()?)),
            LARGE_OBJECTS => SystemKey::LargeObjects(DescriptorId::new(r.read_id()?)),
            COMMITTER => SystemKey::Committer(DescriptorId::new(r.read_id()?)),
            HISTORY => SystemKey::History(r.read_id()?),
            FILLED => SystemKey::Filled(Key::copy_from(r.take(r.rest().len())?)),
            ABANDONED => SystemKey::Abandoned(Key::copy_from(r.take(r.rest().len())?)),
            SITE => SystemKey::Site,
            FRONTIER => SystemKey::Frontier,
            INGEST_LEASE => SystemKey::IngestLease,
            SITE_NOTE => SystemKey::SiteNote(read_text(&mut r)?),
            PREPARED_LOCKS => SystemKey::PreparedLocks(read_text(&mut r)?),
            HOLD => SystemKey::Hold(read_text(&mut r)?),
            VIEW => SystemKey::View(read_text(&mut r)?),
            TURN => SystemKey::Turn(read_u32(&mut r)?),
            JOB => SystemKey::Job(JobId::new(r.read_id()?)),
            CHECKPOINT => SystemKey::Checkpoint(JobId::new(r.read_id()?)),
            MOVED => SystemKey::Moved {
                job: JobId::new(r.read_id()?),
                key: Key::copy_from(r.take(r.rest().len())?),
            },
            SETTING => SystemKey::Setting(read_text(&mut r)?),
            COUNTER => SystemKey::Counter(read_counter(&mut r)?),
            PLACEMENT => SystemKey::Placement(read_text(&mut r)?),
            ROLE => SystemKey::Role(read_text(&mut r)?),
            STATISTICS => SystemKey::Statistics {
                table: TableId::new(r.read_id()?),
                column: ColumnId::new(read_u32(&mut r)?),
            },
            SEQUENCE => SystemKey::Sequence(DescriptorId::new(r.read_id()?)),
            tag => return Err(KeyError::UnexpectedTag { at: 1, tag }),
        };
        r.expect_end()?;
        Ok(key)
    }

    /// The span of all node records.
    pub fn nodes() -> Span {
        kind_span(NODE)
    }

    /// The span of all descriptors.
    pub fn descriptors() -> Span {
        kind_span(DESCRIPTOR)
    }

    /// The span of all names.
    pub fn names() -> Span {
        kind_span(NAME)
    }

    /// The span of the names below a parent.
    pub fn names_below(parent: DescriptorId) -> Span {
        let mut key = KeyBuilder::new();
        key.push_raw(&[SYSTEM, NAME]);
        key.push_id(parent.get());
        Span::prefix(&key.finish())
    }

    /// The span of all jobs.
    pub fn jobs() -> Span {
        kind_span(JOB)
    }

    /// The span of all settings.
    pub fn settings() -> Span {
        kind_span(SETTING)
    }

    /// The span of all placement policies.
    pub fn placements() -> Span {
        kind_span(PLACEMENT)
    }

    /// The span of all roles.
    pub fn roles() -> Span {
        kind_span(ROLE)
    }

    /// The span of the statistics of all tables.
    pub fn all_statistics() -> Span {
        kind_span(STATISTICS)
    }

    /// The span of the statistics of a table and its columns.
    pub fn statistics_of(table: TableId) -> Span {
        let mut key = KeyBuilder::new();
        key.push_raw(&[SYSTEM, STATISTICS]);
        key.push_id(table.get());
        Span::prefix(&key.finish())
    }

    /// The span of all cluster settings.
    pub fn all_settings() -> Span {
        kind_span(SETTING)
    }

    /// The span of all notes about shards.
    pub fn all_placements() -> Span {
        kind_span(PLACEMENT)
    }

    /// The span of all roles.
    pub fn all_roles() -> Span {
        kind_span(ROLE)
    }

    /// The span of the history of schema changes.
    pub fn schema_changes() -> Span {
        kind_span(SCHEMA_CHANGE)
    }

    /// The span of the records of all dropped tables.
    pub fn all_dropped_tables() -> Span {
        kind_span(DROPPED_TABLE)
    }

    /// The span of those with one name.
    pub fn dropped_tables(name: &str) -> Span {
        let mut key = KeyBuilder::from_prefix(&[SYSTEM, DROPPED_TABLE]);
        key.push_bytes(name.as_bytes(), Direction::Ascending);
        Span::prefix(&key.finish())
    }

    /// The span of all nodes' counts of statements.
    pub fn all_statements() -> Span {
        kind_span(STATEMENT)
    }

    /// The span of one node's counts of statements.
    pub fn statements_of(node: NodeId) -> Span {
        let mut key = KeyBuilder::from_prefix(&[SYSTEM, STATEMENT]);
        key.push_id(u64::from(node.get()));
        Span::prefix(&key.finish())
    }

    /// The span of all advisory locks.
    pub fn advisory_locks() -> Span {
        kind_span(ADVISORY_LOCK)
    }

    /// The span of all holders of advisory locks.
    pub fn lock_holders() -> Span {
        kind_span(LOCK_HOLDER)
    }

    /// The span of all replication slots.
    pub fn slots() -> Span {
        kind_span(SLOT)
    }

    /// The span of the records of all prepared transactions.
    pub fn all_prepared() -> Span {
        kind_span(PREPARED)
    }

    /// The span of all subscriptions.
    pub fn subscriptions() -> Span {
        kind_span(SUBSCRIPTION)
    }

    /// The span of the truncations of all tables.
    pub fn truncations() -> Span {
        kind_span(TRUNCATION)
    }

    /// The span of a database's notifications with numbers in a range.
    pub fn notifications(database: DescriptorId, numbers: std::ops::Range<u64>) -> Span {
        let key = |number| SystemKey::Notification { database, number }.encode();
        Span::new(key(numbers.start), Some(key(numbers.end)))
    }

    /// The span of the records of all views that have begun.
    pub fn histories() -> Span {
        kind_span(HISTORY)
    }

    /// The span of the records of all filled spans.
    pub fn all_filled() -> Span {
        kind_span(FILLED)
    }

    /// The span of the records of all abandoned spans.
    pub fn all_abandoned() -> Span {
        kind_span(ABANDONED)
    }

    /// The span of all rows of the view service.
    pub fn views() -> Span {
        kind_span(VIEW)
    }

    /// The span of the locks of all prepared transactions.
    pub fn all_prepared_locks() -> Span {
        kind_span(PREPARED_LOCKS)
    }

    /// The span of the records of this site's holds.
    pub fn holds() -> Span {
        kind_span(HOLD)
    }

    fn kind(&self) -> u8 {
        match self {
            SystemKey::Meta { .. } => META,
            SystemKey::Node(_) => NODE,
            SystemKey::Descriptor(_) => DESCRIPTOR,
            SystemKey::Name { .. } => NAME,
            SystemKey::CatalogVersion => CATALOG_VERSION,
            SystemKey::Job(_) => JOB,
            SystemKey::Setting(_) => SETTING,
            SystemKey::Counter(_) => COUNTER,
            SystemKey::Placement(_) => PLACEMENT,
            SystemKey::Role(_) => ROLE,
            SystemKey::Statistics { .. } => STATISTICS,
            SystemKey::Sequence(_) => SEQUENCE,
            SystemKey::CatalogFence => CATALOG_FENCE,
            SystemKey::Folder(_) => FOLDER,
            SystemKey::Turn(_) => TURN,
            SystemKey::SchemaChange { .. } => SCHEMA_CHANGE,
            SystemKey::CatalogJournal(_) => CATALOG_JOURNAL,
            SystemKey::DroppedTable { .. } => DROPPED_TABLE,
            SystemKey::Statement { .. } => STATEMENT,
            SystemKey::AdvisoryLock(_) => ADVISORY_LOCK,
            SystemKey::LockHolder { .. } => LOCK_HOLDER,
            SystemKey::NotificationQueue(_) | SystemKey::Notification { .. } => NOTIFICATIONS,
            SystemKey::Prepared(_) => PREPARED,
            SystemKey::PreparedWrites(_) => PREPARED_WRITES,
            SystemKey::Slot(_) => SLOT,
            SystemKey::Truncation(_) => TRUNCATION,
            SystemKey::Subscription { .. } => SUBSCRIPTION,
            SystemKey::Followed(_) => FOLLOWED,
            SystemKey::History(_) => HISTORY,
            SystemKey::Filled(_) => FILLED,
            SystemKey::Abandoned(_) => ABANDONED,
            SystemKey::Site => SITE,
            SystemKey::Frontier => FRONTIER,
            SystemKey::IngestLease => INGEST_LEASE,
            SystemKey::SiteNote(_) => SITE_NOTE,
            SystemKey::View(_) => VIEW,
            SystemKey::PreparedLocks(_) => PREPARED_LOCKS,
            SystemKey::Hold(_) => HOLD,
            SystemKey::Applied { .. } => APPLIED,
            SystemKey::Conflict { .. } => CONFLICT,
            SystemKey::Copies(_) => COPIES,
            SystemKey::LargeObjects(_) => LARGE_OBJECTS,
            SystemKey::Committer(_) => COMMITTER,
            SystemKey::Checkpoint(_) => CHECKPOINT,
            SystemKey::Moved { .. } => MOVED,
        }
    }
}

fn kind_span(kind: u8) -> Span {
    Span::prefix(&Key::copy_from(&[SYSTEM, kind]))
}

fn read_meta(r: &mut KeyReader<'_>) -> Result<SystemKey, KeyError> {
    match r.take(1)?[0] {
        META_FINITE => {
            let end = r.take(r.rest().len())?;
            Ok(SystemKey::Meta { end: Some(Key::copy_from(end)) })
        }
        META_INFINITE => Ok(SystemKey::Meta { end: None }),
        tag => Err(KeyError::UnexpectedTag { at: 2, tag }),
    }
}

fn read_advisory_id(r: &mut KeyReader<'_>) -> Result<AdvisoryId, KeyError> {
    let four = |r: &mut KeyReader<'_>| {
        Ok::<_, KeyError>(i32::from_be_bytes(r.take(4)?.try_into().expect("four bytes were taken")))
    };
    match r.take(1)?[0] {
        ONE_NUMBER => {
            let raw = r.take(8)?.try_into().expect("eight bytes were taken");
            Ok(AdvisoryId::One(i64::from_be_bytes(raw)))
        }
        TWO_NUMBERS => Ok(AdvisoryId::Two(four(r)?, four(r)?)),
        tag => Err(KeyError::UnexpectedTag { at: r.position() - 1, tag }),
    }
}

fn read_notification(r: &mut KeyReader<'_>) -> Result<SystemKey, KeyError> {
    let database = DescriptorId::new(r.read_id()?);
    match r.take(1)?[0] {
        QUEUE_STATE => Ok(SystemKey::NotificationQueue(database)),
        QUEUE_ENTRY => {
            let raw = r.take(8)?.try_into().expect("eight bytes were taken");
            Ok(SystemKey::Notification { database, number: u64::from_be_bytes(raw) })
        }
        tag => Err(KeyError::UnexpectedTag { at: r.position() - 1, tag }),
    }
}

fn read_u32(r: &mut KeyReader<'_>) -> Result<u32, KeyError> {
    let at = r.position();
    u32::try_from(r.read_id()?).map_err(|_| KeyError::Malformed { at })
}

fn read_text(r: &mut KeyReader<'_>) -> Result<String, KeyError> {
    let at = r.position();
    String::from_utf8(r.read_bytes(Direction::Ascending)?).map_err(|_| KeyError::Malformed { at })
}

fn read_counter(r: &mut KeyReader<'_>) -> Result<Counter, KeyError> {
    let at = r.position();
    let counters = [Counter::Group, Counter::Node, Counter::Descriptor, Counter::Job];
    let id = r.read_id()?;
    counters.into_iter().find(|c| *c as u64 == id).ok_or(KeyError::Malformed { at })
}

#[cfg(test)]
mod tests;
