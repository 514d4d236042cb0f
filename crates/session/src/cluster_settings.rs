//! Settings of the whole cluster: `SET CLUSTER SETTING`, `SHOW CLUSTER SETTING`, `meridian.settings`.
//!
//! Each is a row of the system keyspace, written in a transaction of its own. Nodes read all of them every second, at the
//! nearest replica, so that a change reaches every node within moments and costs nobody a wait.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, AtomicU64, AtomicUsize, Ordering};

use bytes::Bytes;
use meridian_datum::{SqlError, SqlState};
use meridian_exec::sql_error;
use meridian_keys::SystemKey;
use meridian_kv_api::{Kv, KvError, TXN_BYTES_MAX};
use meridian_plan::session::Isolation;
use meridian_schema::Pace;
use meridian_types::{ClusterVersion, Duration, Gate, Timestamp, Version};
use parking_lot::RwLock;
use tokio::runtime::Handle;

use crate::audit::parse_classes;
use crate::modes::isolation_of;
use crate::settings::staleness::parse_duration;
use crate::settings::value::{Unit, parse_bool, parse_int};
use crate::system_rows::{self, Change};

/// A setting that there is.
struct Known {
    name: &'static str,
    default: &'static str,
    range: Range,
    description: &'static str,
}

/// What values a setting has, with the least and the most of them.
#[derive(Clone, Copy)]
enum Range {
    Durations(Duration, Duration),
    /// In kilobytes.
    Sizes(i64, i64),
    Counts(i64, i64),
    /// On or off.
    Switch,
    /// Isolation levels.
    Levels,
    /// Lists of classes of statements.
    Classes,
    /// What all nodes speak.
    Version,
}

/// A value of a setting.
#[derive(Clone, Copy)]
enum Value {
    Duration(Duration),
    Kilobytes(i64),
    Count(i64),
    Switch(bool),
    Level(Isolation),
    Classes(u8),
    Version(Version),
}

const AUDIT_LOG: &str = "audit.log";

const BACKUP_RATE: &str = "backups.bytes_per_second";

const SLOW_AFTER: &str = "log.slow_after";

const GC_TTL: &str = "gc.ttl";

const DROPPED_TTL: &str = "gc.dropped_ttl";

const FOLLOW_CLIENTS: &str = "leaders.follow_clients";

const REST: &str = "schema_changes.rest";

const SMALL_TABLE_ROWS: &str = "schema_changes.small_table_rows";

const WEAKEST: &str = "isolation.weakest";

/// The cluster's version (`meridian_types::version`).
pub const VERSION: &str = "version";

/// The row that says what the version is to become. It is no setting by itself.
pub const VERSION_TARGET: &str = "version.target";

/// How long the version has to rise, and how often that is looked at.
const RISE: (std::time::Duration, std::time::Duration) =
    (std::time::Duration::from_secs(20), std::time::Duration::from_millis(200));

/// Before a value where [`Gate::Rehearsal`] is open.
const MARK: char = '\u{1}';

const SHARD_BYTES_MAX: &str = "shards.bytes_max";

const SHARD_REQUESTS_MAX: &str = "shards.requests_max";

const MERGE_AFTER: &str = "shards.merge_after";

const CACHE_PERCENT: &str = "scans.cache_percent";

const SCRUB_EVERY: &str = "scrubs.every";

const SCRUB_RATE: &str = "scrubs.bytes_per_second";

const PLACEMENT: &str = "placement.automatic";

const COPY_RATE: &str = "placement.bytes_per_second";

const LOST_AFTER: &str = "placement.dead_after";

const GLOBAL_AHEAD: &str = "placement.global_ahead";

const TRANSACTION_BYTES_MAX: &str = "transactions.bytes_max";

const KNOWN: &[Known] = &[
    Known {
        name: AUDIT_LOG,
        default: "",
        range: Range::Classes,
        description: "Which statements are written to the log of their node: a list of ddl, role, write and read.",
    },
    Known {
        name: BACKUP_RATE,
        default: "32MB",
        range: Range::Sizes(1 << 10, 16 << 20),
        description: "How much a backup reads in a second.",
    },
    Known {
        name: SLOW_AFTER,
        default: "0s",
        range: Range::Durations(Duration::ZERO, Duration::from_secs(86_400)),
        description: "Statements that take so long are written to the log of their node, with the reason. 0s writes none.",
    },
    Known {
        name: GC_TTL,
        default: "25h",
        // Well above the schema lease: plans read the catalog as of its start.
        range: Range::Durations(Duration::from_secs(10), Duration::from_secs(10 * 366 * 86_400)),
        description: "For how long versions that were overwritten or deleted can be read AS OF SYSTEM TIME.",
    },
    Known {
        name: DROPPED_TTL,
        // Beyond what "gc.ttl" can be, which then says when they go.
        default: "3660d",
        range: Range::Durations(Duration::from_secs(10), Duration::from_secs(10 * 366 * 86_400)),
        description: "For how long dropped tables and indexes take room, if that is shorter than gc.ttl. Older versions of \
                      the other rows in their shards can't be read any more, either.",
    },
    Known {
        name: WEAKEST,
        // Of clusters from before there were others. New ones begin with `read committed`.
        default: "serializable",
        range: Range::Levels,
        description: "The weakest isolation level that transactions get. Those that ask for a weaker one run at this one.",
    },
    Known {
        name: FOLLOW_CLIENTS,
        default: "on",
        range: Range::Switch,
        description: "Whether a shard's leadership goes to the node that asks for nearly all that the shard does.",
    },
    Known {
        name: SHARD_BYTES_MAX,
        default: "512MB",
        range: Range::Sizes(1 << 10, 16 << 30),
        description: "A shard that takes more than this on its leader's disk is split in two.",
    },
    Known {
        name: SHARD_REQUESTS_MAX,
        default: "5000",
        range: Range::Counts(1, 1_000_000_000),
        description: "A shard that is asked for more rows a second than this is split in two, if there is another machine.",
    },
    Known {
        name: MERGE_AFTER,
        default: "30m",
        range: Range::Durations(Duration::from_secs(1), Duration::from_secs(10 * 366 * 86_400)),
        description: "Neighbours that together stay below a quarter of what splits a shard for so long are merged.",
    },
    Known {
        name: CACHE_PERCENT,
        default: "12",
        range: Range::Counts(0, 60),
        description: "How much of its machine's memory a node may use for rows and columns that are scanned again and again.",
    },
    Known {
        name: SCRUB_EVERY,
        default: "7d",
        range: Range::Durations(Duration::from_secs(1), Duration::from_secs(10 * 366 * 86_400)),
        description: "How often the replicas of each shard are compared.",
    },
    Known {
        name: SCRUB_RATE,
        default: "8MB",
        range: Range::Sizes(64, 16 << 20),
        description: "How much of each replica a scrub reads in a second.",
    },
    Known {
        name: COPY_RATE,
        default: "32MB",
        range: Range::Sizes(1 << 10, 16 << 20),
        description: "How much a node sends in a second to replicas that are new.",
    },
    Known {
        name: PLACEMENT,
        default: "on",
        range: Range::Switch,
        description: "Whether replicas are replaced, spread and evened out without being asked.",
    },
    Known {
        name: LOST_AFTER,
        default: "5m",
        range: Range::Durations(Duration::from_secs(5), Duration::from_secs(366 * 86_400)),
        description: "How long a node may be away before its replicas are made anew on others. A whole zone gets six times as long.",
    },
    Known {
        name: GLOBAL_AHEAD,
        default: "400ms",
        range: Range::Durations(Duration::ZERO, Duration::from_secs(1)),
        description: "How far ahead of the clock writes of GLOBAL tables are dated, and how long they take therefore. Should \
                      cover 100 ms, a commit, and the way to the farthest region.",
    },
    Known {
        name: REST,
        default: "0s",
        range: Range::Durations(Duration::from_nanos(0), Duration::from_secs(10)),
        description: "How long jobs of schema changes rest after each page of rows, in favour of other work.",
    },
    Known {
        name: SMALL_TABLE_ROWS,
        default: "100",
        range: Range::Counts(0, 1_000),
        description: "A table with fewer rows than this is changed in one step, without a job. Its writers wait for that step.",
    },
    Known {
        name: TRANSACTION_BYTES_MAX,
        default: "16TB",
        // More than a row may have, and more than a node has on its disks.
        range: Range::Sizes(16 << 10, 16 << 30),
        description: "How much one transaction may write, keys, values and 64 bytes for each row and index entry.",
    },
    Known {
        name: VERSION,
        // Of a cluster that never had another one.
        default: "2",
        range: Range::Version,
        description: "What all nodes understand. It rises by itself a day after the last node was renewed.",
    },
];

fn known(name: &str) -> Result<&'static Known, SqlError> {
    KNOWN.iter().find(|k| k.name == name).ok_or_else(|| {
        let names: Vec<&str> = KNOWN.iter().map(|k| k.name).collect();
        let message = format!("unrecognized cluster setting \"{name}\"");
        SqlError::new(SqlState::UNDEFINED_OBJECT, message)
            .with_hint(format!("Cluster settings are: {}.", names.join(", ")))
    })
}

impl Known {
    fn parse(&self, value: &str) -> Result<Value, SqlError> {
        let parsed = match self.range {
            Range::Durations(..) => parse_duration(value).map(Value::Duration),
            Range::Sizes(..) => parse_int(value, Unit::Kilobytes).map(Value::Kilobytes),
            Range::Counts(..) => value.trim().parse().ok().map(Value::Count),
            Range::Switch => parse_bool(value).map(Value::Switch),
            Range::Levels => isolation_of(value.trim()).map(Value::Level),
            Range::Classes => parse_classes(value).map(Value::Classes),
            Range::Version => value.trim().parse().ok().map(|n| Value::Version(Version::new(n))),
        };
        let parsed = parsed.ok_or_else(|| {
            let message = format!("invalid value for cluster setting \"{}\": \"{value}\"", self.name);
            SqlError::invalid_parameter(message).with_hint(match self.range {
                Range::Durations(..) => "Use a duration such as 90s, 15m, 25h or 7d.",
                Range::Sizes(..) => "Use a size such as 65536kB, 256MB or 1GB.",
                Range::Counts(..) => "Use a whole number.",
                Range::Switch => "Use on or off.",
                Range::Levels => "Use serializable, repeatable read or read committed.",
                Range::Classes => "Use a list of ddl, role, write and read.",
                Range::Version => "Use a whole number.",
            })
        })?;
        let range = match (self.range, parsed) {
            (Range::Durations(least, most), Value::Duration(d)) if d < least || d > most => {
                let seconds = |d: Duration| d.as_nanos() / 1_000_000_000;
                format!("{} s to {} s", seconds(least), seconds(most))
            }
            (Range::Sizes(least, most), Value::Kilobytes(n)) if n < least || n > most => {
                format!("{least}kB to {most}kB")
            }
            (Range::Counts(least, most), Value::Count(n)) if n < least || n > most => {
                format!("{least} to {most}")
            }
            _ => return Ok(parsed),
        };
        let message = format!("{value} is outside the range of \"{}\" ({range})", self.name);
        Err(SqlError::invalid_parameter(message))
    }
}

/// Those that were set.
#[derive(Debug, Default)]
struct Values {
    known: BTreeMap<String, String>,
    /// How many were set by way of this node.
    sets: u64,
    /// When the last of them was committed. A replica that lags behind this would undo it.
    last_set: Timestamp,
    /// What the version is to become.
    target: Option<Version>,
}

/// The settings as this node knows them.
#[derive(Debug)]
pub struct ClusterSettings {
    values: RwLock<Values>,
    pace: Pace,
    transaction_bytes_max: AtomicUsize,
    /// The weakest level, by its place among [`LEVELS`].
    weakest: AtomicUsize,
    /// Classes of statements, as bits.
    audited: AtomicU8,
    /// In nanoseconds.
    slow_after: AtomicU64,
    version: Arc<ClusterVersion>,
}

const LEVELS: [Isolation; 4] = [
    Isolation::Serializable,
    Isolation::RepeatableRead,
    Isolation::ReadCommitted,
    Isolation::ReadUncommitted,
];

impl Default for ClusterSettings {
    fn default() -> Self {
        Self::new(None, Arc::default())
    }
}

impl ClusterSettings {
    /// As they are before any is set. `jobs` are the threads of schema changes, where those have their own.
    pub fn new(jobs: Option<Handle>, version: Arc<ClusterVersion>) -> Self {
        ClusterSettings {
            values: RwLock::default(),
            pace: Pace::on(jobs),
            transaction_bytes_max: AtomicUsize::new(TXN_BYTES_MAX),
            weakest: AtomicUsize::new(0),
            audited: AtomicU8::new(0),
            slow_after: AtomicU64::new(0),
            version,
        }
    }

    pub(crate) fn has(&self, gate: Gate) -> bool {
        self.version.has(gate)
    }

    /// What the cluster's version is to become, if it is to rise.
    pub fn version_target(&self) -> Option<Version> {
        self.values.read().target
    }

    /// For how long old versions are kept.
    pub fn gc_ttl(&self) -> Duration {
        self.duration(GC_TTL)
    }

    /// For how long dropped tables take room, at most.
    pub fn dropped_ttl(&self) -> Duration {
        self.duration(DROPPED_TTL)
    }

    /// How much one transaction may write.
    pub(crate) fn transaction_bytes_max(&self) -> usize {
        self.transaction_bytes_max.load(Ordering::Relaxed)
    }

    /// The weakest isolation level that transactions get.
    pub(crate) fn weakest_isolation(&self) -> Isolation {
        LEVELS[self.weakest.load(Ordering::Relaxed)]
    }

    /// Statements that take so long are written to the log.
    pub(crate) fn slow_after(&self) -> Option<std::time::Duration> {
        Some(self.slow_after.load(Ordering::Relaxed))
            .filter(|nanos| *nanos > 0)
            .map(std::time::Duration::from_nanos)
    }

    /// The classes of statements that are written to the log, as bits.
    pub(crate) fn audited(&self) -> u8 {
        self.audited.load(Ordering::Relaxed)
    }

    /// Whether leadership goes where a shard's clients are.
    pub fn leaders_follow_clients(&self) -> bool {
        matches!(self.parsed(FOLLOW_CLIENTS), Value::Switch(true))
    }

    /// What a shard may take on a disk before it is split.
    pub fn shard_bytes_max(&self) -> u64 {
        self.bytes(SHARD_BYTES_MAX)
    }

    /// How much of the memory is for pages that are scanned again and again.
    pub fn cache_percent(&self) -> usize {
        match self.parsed(CACHE_PERCENT) {
            Value::Count(n) => n.unsigned_abs() as usize,
            _ => panic!("{CACHE_PERCENT} is no number"),
        }
    }

    /// How many rows a shard may be asked for in a second before it is split.
    pub fn shard_requests_max(&self) -> u64 {
        match self.parsed(SHARD_REQUESTS_MAX) {
            Value::Count(n) => n.unsigned_abs(),
            _ => panic!("{SHARD_REQUESTS_MAX} is no number"),
        }
    }

    /// How long neighbours stay small and cool before they are merged.
    pub fn merge_after(&self) -> Duration {
        self.duration(MERGE_AFTER)
    }

    /// How often the replicas of a shard are compared.
    pub fn scrub_every(&self) -> Duration {
        self.duration(SCRUB_EVERY)
    }

    /// How many bytes of each replica a scrub reads in a second.
    pub fn scrub_rate(&self) -> u64 {
        self.bytes(SCRUB_RATE)
    }

    /// How many bytes a node sends in a second to replicas that are new.
    pub fn copy_rate(&self) -> u64 {
        self.bytes(COPY_RATE)
    }

    fn bytes(&self, name: &str) -> u64 {
        match self.parsed(name) {
            Value::Kilobytes(n) => n.unsigned_abs() << 10,
            _ => panic!("{name} is no size"),
        }
    }

    /// Whether replicas are placed without being asked.
    pub fn places_replicas(&self) -> bool {
        matches!(self.parsed(PLACEMENT), Value::Switch(true))
    }

    /// How long a node may be away before it counts as lost.
    pub fn lost_after(&self) -> Duration {
        self.duration(LOST_AFTER)
    }

    /// How far ahead of the clock writes of GLOBAL tables are dated.
    pub fn global_ahead(&self) -> Duration {
        self.duration(GLOBAL_AHEAD)
    }

    /// How fast schema changes go; follows the setting.
    pub(crate) fn pace(&self) -> Pace {
        self.pace.clone()
    }

    fn duration(&self, name: &str) -> Duration {
        match self.parsed(name) {
            Value::Duration(duration) => duration,
            Value::Kilobytes(_)
            | Value::Count(_)
            | Value::Switch(_)
            | Value::Level(_)
            | Value::Classes(_)
            | Value::Version(_) => {
                panic!("{name} is no duration")
            }
        }
    }

    fn parsed(&self, name: &str) -> Value {
        let known = known(name).expect("it is a setting");
        known.parse(&self.value(known)).expect("only values that can be parsed are kept")
    }

    /// Hands on what others look at without a lock.
    fn hand_on(&self) {
        self.pace.set(self.duration(REST));
        self.pace.set_backup_rate(self.bytes(BACKUP_RATE));
        if let Value::Count(rows) = self.parsed(SMALL_TABLE_ROWS) {
            self.pace.set_small_table_rows(usize::try_from(rows).unwrap_or_default());
        }
        if let Value::Kilobytes(n) = self.parsed(TRANSACTION_BYTES_MAX) {
            let bytes = usize::try_from(n).unwrap_or(usize::MAX).saturating_mul(1024);
            self.transaction_bytes_max.store(bytes, Ordering::Relaxed);
        }
        self.slow_after.store(self.duration(SLOW_AFTER).as_nanos(), Ordering::Relaxed);
        if let Value::Classes(classes) = self.parsed(AUDIT_LOG) {
            self.audited.store(classes, Ordering::Relaxed);
        }
        if let Value::Level(level) = self.parsed(WEAKEST) {
            let place = LEVELS.iter().position(|l| *l == level).expect("all levels are there");
            self.weakest.store(place, Ordering::Relaxed);
        }
    }

    /// Reads them at a node's start, with all that was set before.
    ///
    /// # Errors
    /// No replica of the system keyspace can be read.
    pub async fn load(&self, kv: &dyn Kv) -> Result<(), KvError> {
        self.values.write().last_set = kv.now()?.latest();
        self.refresh(kv).await
    }

    /// Reads them from the system keyspace.
    ///
    /// # Errors
    /// No replica of it can be read.
    pub async fn refresh(&self, kv: &dyn Kv) -> Result<(), KvError> {
        let (before, since) = {
            let values = self.values.read();
            (values.sets, values.last_set)
        };
        let mut found = BTreeMap::new();
        let mut target = None;
        for (key, value) in system_rows::read_all(kv, SystemKey::all_settings(), since).await? {
            let Ok(SystemKey::Setting(name)) = SystemKey::decode(key.as_bytes()) else { continue };
            let Ok(value) = std::str::from_utf8(&value) else { continue };
            let value = self.understood(value);
            if name == VERSION_TARGET {
                target = value.parse().ok().map(Version::new);
            } else if let Ok(known) = known(&name)
                && let Ok(parsed) = known.parse(value)
            {
                match parsed {
                    Value::Version(version) => self.learn(version),
                    _ => drop(found.insert(name, value.to_owned())),
                }
            }
        }
        self.values.write().target = target;
        self.take(found, before);
        Ok(())
    }

    fn learn(&self, version: Version) {
        if let Err(refused) = self.version.learn(version) {
            tracing::error!("{refused}");
        }
    }

    /// A value as it is stored.
    fn stored(&self, value: &str) -> Bytes {
        let mark = self.version.has(Gate::Rehearsal).then_some(MARK);
        Bytes::from(mark.into_iter().chain(value.chars()).collect::<String>())
    }

    /// A stored value, as far as this build understands it.
    fn understood<'a>(&self, stored: &'a str) -> &'a str {
        let is_known = self.version.spoken().includes(Gate::Rehearsal.version());
        stored.strip_prefix(MARK).filter(|_| is_known).unwrap_or(stored)
    }

    /// Takes over what was read when so many had been set here. If there are more by now, it may be from before the last one,
    /// and would undo it until the next look.
    fn take(&self, found: BTreeMap<String, String>, sets: u64) {
        let mut values = self.values.write();
        if values.sets == sets {
            values.known = found;
            drop(values);
            self.hand_on();
        }
    }

    fn value(&self, known: &Known) -> String {
        if known.name == VERSION {
            return self.version.get().to_string();
        }
        self.values.read().known.get(known.name).cloned().unwrap_or_else(|| known.default.to_owned())
    }

    /// `SHOW CLUSTER SETTING`
    pub(crate) fn show(&self, name: &str) -> Result<String, SqlError> {
        known(name).map(|known| self.value(known))
    }

    /// `meridian.settings`: name, value, default, description.
    pub(crate) fn all(&self) -> Vec<[String; 4]> {
        let row = |k: &Known| [k.name.into(), self.value(k), k.default.into(), k.description.into()];
        KNOWN.iter().map(row).collect()
    }

    /// `SET CLUSTER SETTING`; `None` is DEFAULT.
    pub(crate) async fn set(&self, kv: &dyn Kv, name: &str, value: Option<&str>) -> Result<(), SqlError> {
        let known = known(name)?;
        let parsed = value.map(|value| known.parse(value)).transpose()?;
        if known.name == VERSION {
            let Some(Value::Version(target)) = parsed else {
                return Err(SqlError::invalid_parameter("the cluster's version can't be reset"));
            };
            return self.raise(kv, target).await;
        }
        let row = |value: &str| Change::Put(self.stored(value));
        let becomes = value.map_or(Change::Delete, row);
        let at =
            system_rows::change(kv, &SystemKey::Setting(name.to_owned()), |_| Ok(becomes.clone())).await?;
        {
            let mut values = self.values.write();
            values.sets += 1;
            values.last_set = values.last_set.max(at);
            match value {
                Some(value) => values.known.insert(name.to_owned(), value.to_owned()),
                None => values.known.remove(name),
            };
        }
        self.hand_on();
        Ok(())
    }
}

impl ClusterSettings {
    /// `SET CLUSTER SETTING version`: the members do it (`meridian-member`), as soon as all of them can.
    async fn raise(&self, kv: &dyn Kv, target: Version) -> Result<(), SqlError> {
        let (now, spoken) = (self.version.get(), self.version.spoken());
        if target < now {
            let message = format!("the cluster's version can't be lowered from {now} to {target}");
            return Err(SqlError::invalid_parameter(message));
        }
        if target > spoken.newest {
            let message = format!("the cluster can't have version {target}: this node speaks {spoken}");
            let hint =
                "Start every node with a newer build first; `meridian upgrade check` shows what each speaks.";
            return Err(SqlError::invalid_parameter(message).with_hint(hint));
        }
        if target == now {
            return Ok(());
        }
        self.set_version_target(kv, target).await.map_err(sql_error)?;
        let until = tokio::time::Instant::now() + RISE.0;
        while self.version.get() < target && tokio::time::Instant::now() < until {
            tokio::time::sleep(RISE.1).await;
            self.refresh(kv).await.map_err(sql_error)?;
        }
        if self.version.get() >= target {
            return Ok(());
        }
        let key = SystemKey::Setting(VERSION_TARGET.to_owned());
        system_rows::change(kv, &key, |_| Ok(Change::Delete)).await?;
        let message =
            format!("the cluster's version stays {now}: not every node could take on version {target}");
        let hint = "`meridian upgrade check` shows which nodes are away or run an older build.";
        Err(SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message).with_hint(hint))
    }

    /// Asks the members to raise the cluster's version.
    ///
    /// # Errors
    /// The system shard can't be written.
    pub async fn set_version_target(&self, kv: &dyn Kv, target: Version) -> Result<(), KvError> {
        let key = SystemKey::Setting(VERSION_TARGET.to_owned());
        let row = Bytes::from(target.to_string());
        let written = system_rows::change(kv, &key, |_| Ok(Change::Put(row.clone()))).await;
        written.map(drop).map_err(|error| KvError::Internal { detail: error.message.to_string() })
    }
}

#[cfg(test)]
mod tests {
    use meridian_kv_api::MemoryKv;

    use super::*;

    #[tokio::test]
    async fn a_setting_reaches_other_nodes_and_bad_values_change_nothing() {
        let kv = MemoryKv::new();
        let (here, there) = (ClusterSettings::default(), ClusterSettings::default());
        assert_eq!(here.gc_ttl(), Duration::from_secs(25 * 3_600));
        here.set(&kv, GC_TTL, Some("90s")).await.unwrap();
        assert_eq!(here.gc_ttl(), Duration::from_secs(90));
        for bad in ["soon", "9s", "-1s", "100000d"] {
            let error = here.set(&kv, GC_TTL, Some(bad)).await.unwrap_err();
            assert_eq!(error.state, SqlState::INVALID_PARAMETER_VALUE, "{bad}");
        }
        assert_eq!(here.set(&kv, "gc.tll", Some("1s")).await.unwrap_err().state, SqlState::UNDEFINED_OBJECT);
        there.refresh(&kv).await.unwrap();
        assert_eq!(there.show(GC_TTL).unwrap(), "90s");
        here.set(&kv, GC_TTL, None).await.unwrap();
        there.refresh(&kv).await.unwrap();
        assert_eq!(there.show(GC_TTL).unwrap(), "25h");
    }

    #[tokio::test]
    async fn a_replica_that_lags_does_not_undo_a_setting() {
        let kv = MemoryKv::manual(Timestamp::ZERO + Duration::from_secs(60));
        kv.lag();
        let (here, there) = (ClusterSettings::default(), ClusterSettings::default());
        here.set(&kv, GC_TTL, Some("90s")).await.unwrap();
        there.refresh(&kv).await.unwrap();
        assert_eq!(there.show(GC_TTL).unwrap(), "25h", "the replica lags");
        here.refresh(&kv).await.unwrap();
        assert_eq!(here.show(GC_TTL).unwrap(), "90s");
        there.load(&kv).await.unwrap();
        assert_eq!(there.show(GC_TTL).unwrap(), "90s", "a node that starts has all that was set");
    }

    #[tokio::test]
    async fn what_was_read_before_a_setting_was_made_does_not_undo_it() {
        let settings = ClusterSettings::default();
        let (read_before, sets) = (BTreeMap::new(), settings.values.read().sets);
        settings.set(&MemoryKv::new(), GC_TTL, Some("90s")).await.unwrap();
        settings.take(read_before.clone(), sets);
        assert_eq!(settings.show(GC_TTL).unwrap(), "90s");
        settings.take(read_before, sets + 1);
        assert_eq!(settings.show(GC_TTL).unwrap(), "25h");
    }
}
