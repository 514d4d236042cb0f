//! The cluster settings that exist: names, defaults and valid values.

use meridian_datum::{PostgresVersion, SqlError, SqlState};
use meridian_plan::session::Isolation;
use meridian_types::{Duration, Version};

use crate::audit::{AUDIT_LOG, CLASSES_HINT, parse_classes};
use crate::modes::isolation_of;
use crate::settings::staleness::parse_duration;
use crate::settings::value::{Unit, parse_bool, parse_int};

/// The definition of a setting.
pub(super) struct Definition {
    pub(super) name: &'static str,
    pub(super) default: &'static str,
    range: Range,
    pub(super) description: &'static str,
}

/// A setting's type, with inclusive bounds.
#[derive(Clone, Copy)]
pub enum Range {
    Durations(Duration, Duration),
    /// The same, or `auto`.
    DurationsOrAuto(Duration, Duration),
    /// In kilobytes.
    Sizes(i64, i64),
    Counts(i64, i64),
    /// On or off.
    Switch,
    /// Isolation levels.
    Levels,
    /// Lists of classes of statements.
    Classes,
    /// Releases of PostgreSQL.
    Releases,
    /// The URL of a master key, or nothing.
    Keys,
    /// A cluster version.
    Version,
}

#[derive(Clone, Copy)]
pub(super) enum Value {
    Auto,
    Duration(Duration),
    Kilobytes(i64),
    Count(i64),
    Switch(bool),
    Level(Isolation),
    Classes(u8),
    Release(PostgresVersion),
    /// The URL of a master key, or an empty text. The text itself is the value.
    Key,
    Version(Version),
}

pub(super) const AVAILABLE_LOCK_WAIT_MAX: &str = "available.lock_wait_max";
pub(super) const AVAILABLE_LOG_BYTES_MAX: &str = "available.log_bytes_max";
pub(super) const AVAILABLE_MAX_AGE: &str = "available.max_age";
pub(super) const BACKUP_RATE: &str = "backups.bytes_per_second";
pub(super) const BACKUP_KEY: &str = "backups.key";
pub(super) const BACKUP_PIN_MAX: &str = "backups.pin_max";
pub(super) const DISK_EXIT_AFTER: &str = "disks.exit_after";
pub(super) const SLOW_AFTER: &str = "log.slow_after";
pub(super) const OVERLOAD_STATEMENTS: &str = "overload.statements";
pub(super) const OVERLOAD_TARGET: &str = "overload.wait_target";
pub(super) const LOW_PERCENT: &str = "priorities.low_percent";
pub(super) const PLACE_WAIT_MAX: &str = "roles.statement_wait_max";
pub(super) const GC_TTL: &str = "gc.ttl";
pub(super) const DROPPED_TTL: &str = "gc.dropped_ttl";
pub(super) const FOLLOW_CLIENTS: &str = "leaders.follow_clients";
pub(super) const REST: &str = "schema_changes.rest";
pub(super) const SMALL_TABLE_ROWS: &str = "schema_changes.small_table_rows";
pub(super) const DEFAULT_ISOLATION: &str = "isolation.default";
pub(super) const DEFAULT_POSTGRES_VERSION: &str = "postgres_version.default";
pub(super) const WEAKEST: &str = "isolation.weakest";

/// The cluster's version (`meridian_types::version`).
pub const VERSION: &str = "version";

/// The row that holds the requested cluster version. It is not a setting.
pub const VERSION_TARGET: &str = "version.target";
pub(super) const SHARD_BYTES_MAX: &str = "shards.bytes_max";
pub(super) const SHARD_REQUESTS_MAX: &str = "shards.requests_max";
pub(super) const MERGE_AFTER: &str = "shards.merge_after";
pub(super) const CACHE_PERCENT: &str = "scans.cache_percent";
pub(super) const RESULTS_PERCENT: &str = "results.cache_percent";
pub(super) const SCRUB_EVERY: &str = "scrubs.every";
pub(super) const SCRUB_RATE: &str = "scrubs.bytes_per_second";
pub(super) const SWEEP_EVERY: &str = "claims.sweep_every";
pub(super) const PLACEMENT: &str = "placement.automatic";
pub(super) const COPY_RATE: &str = "placement.bytes_per_second";
pub(super) const LOST_AFTER: &str = "placement.dead_after";
pub(super) const GLOBAL_AHEAD: &str = "placement.global_ahead";
pub(super) const SHUTDOWN_BALANCER_DELAY: &str = "shutdown.balancer_delay";
pub(super) const SHUTDOWN_GRACE: &str = "shutdown.grace";
pub(super) const STANDBY_MAX_LAG: &str = "standby.max_lag";
pub(super) const STANDBY_SYNCHRONOUS: &str = "standby.synchronous";
pub(super) const TRANSACTION_BYTES_MAX: &str = "transactions.bytes_max";

pub(super) const DEFINITIONS: &[Definition] = &[
    Definition {
        name: AUDIT_LOG,
        default: "",
        range: Range::Classes,
        description: "The classes that each node writes to its audit log: a list of admin, connect, ddl, read, role and write.",
    },
    Definition {
        name: AVAILABLE_LOCK_WAIT_MAX,
        default: "5s",
        range: Range::Durations(Duration::from_secs(1), Duration::from_secs(86_400)),
        description: "For how long the lock of a strict transaction may hold up the commit of tentative writes.",
    },
    Definition {
        name: AVAILABLE_LOG_BYTES_MAX,
        default: "256MB",
        range: Range::Sizes(64, 16 << 20),
        description: "A copy whose tentative writes take this much refuses further ones.",
    },
    Definition {
        name: AVAILABLE_MAX_AGE,
        default: "24h",
        range: Range::Durations(Duration::from_secs(10), Duration::from_secs(366 * 86_400)),
        description: "For how long a copy that is cut off serves available transactions.",
    },
    Definition {
        name: BACKUP_RATE,
        default: "32MB",
        range: Range::Sizes(1 << 10, 16 << 20),
        description: "How much a backup reads in a second: by default on each node, and once it is set, on all together.",
    },
    Definition {
        name: BACKUP_KEY,
        default: "",
        range: Range::Keys,
        description: "The URL of the master key for backups that name none. While it is set, all new backups are encrypted.",
    },
    Definition {
        name: BACKUP_PIN_MAX,
        default: "7d",
        range: Range::Durations(Duration::from_secs(10), Duration::from_secs(366 * 86_400)),
        description: "The age up to which old versions are kept beyond gc.ttl, while a backup needs them.",
    },
    Definition {
        name: DISK_EXIT_AFTER,
        default: "2m",
        range: Range::Durations(Duration::from_secs(5), Duration::from_secs(366 * 86_400)),
        description: "How long a disk may hang before its node exits, if other nodes can lead instead.",
    },
    Definition {
        name: SLOW_AFTER,
        default: "0s",
        range: Range::Durations(Duration::ZERO, Duration::from_secs(86_400)),
        description: "Statements that take so long are written to the log of their node, with the reason. 0s writes none.",
    },
    Definition {
        name: GC_TTL,
        default: "25h",
        // Well above the schema lease: plans read the catalog as of its start.
        range: Range::Durations(Duration::from_secs(10), Duration::from_secs(10 * 366 * 86_400)),
        description: "For how long versions that were overwritten or deleted can be read AS OF SYSTEM TIME.",
    },
    Definition {
        name: DROPPED_TTL,
        // The maximum of "gc.ttl", so by default that setting decides.
        default: "3660d",
        range: Range::Durations(Duration::from_secs(10), Duration::from_secs(10 * 366 * 86_400)),
        description: "For how long dropped tables and indexes take room, if that is shorter than gc.ttl. Older versions of \
                      the other rows in their shards can't be read any more, either.",
    },
    Definition {
        name: DEFAULT_ISOLATION,
        default: "serializable",
        range: Range::Levels,
        description: "The isolation level of new sessions whose client, role and database name none.",
    },
    Definition {
        name: WEAKEST,
        // For clusters created before weaker levels existed. New clusters store `read committed`.
        default: "serializable",
        range: Range::Levels,
        description: "The weakest isolation level that transactions get. Those that ask for a weaker one run at this one.",
    },
    Definition {
        name: FOLLOW_CLIENTS,
        default: "on",
        range: Range::Switch,
        description: "Whether a shard's leadership goes to the node that asks for nearly all that the shard does.",
    },
    Definition {
        name: SHARD_BYTES_MAX,
        default: "512MB",
        range: Range::Sizes(1 << 10, 16 << 30),
        description: "A shard that takes more than this on its leader's disk is split in two.",
    },
    Definition {
        name: SHARD_REQUESTS_MAX,
        default: "5000",
        range: Range::Counts(1, 1_000_000_000),
        description: "Rows a second above which a node sheds work. Unless this is set, its processors and its disk decide.",
    },
    Definition {
        name: MERGE_AFTER,
        default: "30m",
        range: Range::Durations(Duration::from_secs(1), Duration::from_secs(10 * 366 * 86_400)),
        description: "Neighbours that together stay below a quarter of what splits a shard for so long are merged.",
    },
    Definition {
        name: SWEEP_EVERY,
        default: "12h",
        range: Range::Durations(Duration::from_secs(1), Duration::from_secs(86_400)),
        description: "How often the claims and flags that REGIONAL BY ROW tables no longer need are removed.",
    },
    Definition {
        name: CACHE_PERCENT,
        default: "12",
        range: Range::Counts(0, 60),
        description: "How much of its machine's memory a node may use for the rows and columns that scans keep.",
    },
    Definition {
        name: RESULTS_PERCENT,
        default: "3",
        range: Range::Counts(0, 10),
        description: "How much of its machine's memory a node may use for the results of repeated queries.",
    },
    Definition {
        name: SCRUB_EVERY,
        default: "7d",
        range: Range::Durations(Duration::from_secs(1), Duration::from_secs(10 * 366 * 86_400)),
        description: "How often the replicas of each shard are compared.",
    },
    Definition {
        name: SCRUB_RATE,
        default: "8MB",
        range: Range::Sizes(64, 16 << 20),
        description: "How much of each replica a scrub reads in a second.",
    },
    Definition {
        name: OVERLOAD_STATEMENTS,
        default: "250",
        range: Range::Counts(0, 1_000_000),
        description: "A node at which so many statements wait for a processor may refuse new transactions. With 0 it never does.",
    },
    Definition {
        name: OVERLOAD_TARGET,
        default: "100ms",
        range: Range::Durations(Duration::from_millis(1), Duration::from_secs(3_600)),
        description: "An overloaded node refuses a new transaction that has waited so long, or up to twenty times as long.",
    },
    Definition {
        name: LOW_PERCENT,
        default: "5",
        range: Range::Counts(1, 100),
        description: "The share of a node that low priority gets beside high priority. Beside normal it gets five times that.",
    },
    Definition {
        name: PLACE_WAIT_MAX,
        default: "1m",
        range: Range::Durations(Duration::ZERO, Duration::from_secs(86_400)),
        description: "For how long a statement waits for a place within role_statement_limit, before it is refused.",
    },
    Definition {
        name: COPY_RATE,
        default: "32MB",
        range: Range::Sizes(1 << 10, 16 << 20),
        description: "How much a node sends in a second to replicas that are new.",
    },
    Definition {
        name: PLACEMENT,
        default: "on",
        range: Range::Switch,
        description: "Whether replicas are replaced, spread and evened out without being asked.",
    },
    Definition {
        name: LOST_AFTER,
        default: "5m",
        range: Range::Durations(Duration::from_secs(5), Duration::from_secs(366 * 86_400)),
        description: "How long a node may be away before its replicas are made anew on others. A whole zone gets six times as long.",
    },
    Definition {
        name: GLOBAL_AHEAD,
        default: "auto",
        range: Range::DurationsOrAuto(Duration::ZERO, Duration::from_secs(1)),
        description: "How far ahead of the clock writes of GLOBAL tables are dated, and how long they take therefore. With \
                      auto, it is a commit, the way to the farthest replica, and 95 ms.",
    },
    Definition {
        name: DEFAULT_POSTGRES_VERSION,
        default: "15",
        range: Range::Releases,
        description: "The postgres_version of new sessions whose client, role and database name none.",
    },
    Definition {
        name: REST,
        default: "0s",
        range: Range::Durations(Duration::from_nanos(0), Duration::from_secs(10)),
        description: "How long jobs of schema changes rest after each page of rows, in favour of other work.",
    },
    Definition {
        name: SMALL_TABLE_ROWS,
        default: "100",
        range: Range::Counts(0, 1_000),
        description: "A table with fewer rows than this is changed in one step, without a job. Its writers wait for that step.",
    },
    Definition {
        name: SHUTDOWN_BALANCER_DELAY,
        default: "5s",
        range: Range::Durations(Duration::ZERO, Duration::from_secs(3_600)),
        description: "How long a balancer takes to notice a drain. A node without sessions admits clients for that long.",
    },
    Definition {
        name: SHUTDOWN_GRACE,
        default: "4s",
        range: Range::Durations(Duration::from_secs(1), Duration::from_secs(3_600)),
        description: "How long a node that stops waits for open transactions before it ends them.",
    },
    Definition {
        name: STANDBY_MAX_LAG,
        default: "5s",
        range: Range::Durations(Duration::ZERO, Duration::from_secs(366 * 86_400)),
        description: "An asynchronous standby that is further behind than this is promoted only on command.",
    },
    Definition {
        name: STANDBY_SYNCHRONOUS,
        default: "off",
        range: Range::Switch,
        description: "Whether a commit is answered only once the standby has it.",
    },
    Definition {
        name: TRANSACTION_BYTES_MAX,
        default: "16TB",
        // From more than the largest row to more than a node's disks.
        range: Range::Sizes(16 << 10, 16 << 30),
        description: "How much one transaction may write, keys, values and 64 bytes for each row and index entry.",
    },
    Definition {
        name: VERSION,
        // For a cluster whose version was never raised.
        default: "2",
        range: Range::Version,
        description: "What all nodes understand. It rises by itself a day after the last node was renewed.",
    },
];

pub(super) fn known(name: &str) -> Result<&'static Definition, SqlError> {
    DEFINITIONS.iter().find(|k| k.name == name).ok_or_else(|| {
        let names: Vec<&str> = DEFINITIONS.iter().map(|k| k.name).collect();
        let message = format!("unrecognized cluster setting \"{name}\"");
        SqlError::new(SqlState::UNDEFINED_OBJECT, message)
            .with_hint(format!("Cluster settings are: {}.", names.join(", ")))
    })
}

impl Definition {
    pub(super) fn parse(&self, value: &str) -> Result<Value, SqlError> {
        let parsed = match self.range {
            Range::DurationsOrAuto(..) if value.trim().eq_ignore_ascii_case("auto") => Some(Value::Auto),
            Range::Durations(..) | Range::DurationsOrAuto(..) => parse_duration(value).map(Value::Duration),
            Range::Sizes(..) => parse_int(value, Unit::Kilobytes).map(Value::Kilobytes),
            Range::Counts(..) => value.trim().parse().ok().map(Value::Count),
            Range::Switch => parse_bool(value).map(Value::Switch),
            Range::Levels => isolation_of(value.trim()).map(Value::Level),
            Range::Classes => parse_classes(value).map(Value::Classes),
            Range::Releases => PostgresVersion::named(value.trim()).map(Value::Release),
            Range::Keys if value.is_empty() => Some(Value::Key),
            // Its error leaves the value out, which may be a key that was pasted by mistake.
            Range::Keys => return meridian_schema::parse_backup_key(value).map(|_| Value::Key),
            Range::Version => value.trim().parse().ok().map(|n| Value::Version(Version::new(n))),
        };
        let parsed = parsed.ok_or_else(|| {
            let message = format!("invalid value for cluster setting \"{}\": \"{value}\"", self.name);
            SqlError::invalid_parameter(message).with_hint(match self.range {
                Range::Durations(..) => "Use a duration such as 90s, 15m, 25h or 7d.",
                Range::DurationsOrAuto(..) => "Use auto, or a duration such as 400ms.",
                Range::Sizes(..) => "Use a size such as 65536kB, 256MB or 1GB.",
                Range::Counts(..) => "Use a whole number.",
                Range::Switch => "Use on or off.",
                Range::Levels => "Use serializable, repeatable read or read committed.",
                Range::Classes => CLASSES_HINT,
                Range::Releases => "Use 15 or 18.",
                Range::Keys => "Use the URL of a master key.",
                Range::Version => "Use a whole number.",
            })
        })?;
        let range = match (self.range, parsed) {
            (Range::Durations(least, most) | Range::DurationsOrAuto(least, most), Value::Duration(d))
                if d < least || d > most =>
            {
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
