//! Cluster settings: `SET CLUSTER SETTING`, `SHOW CLUSTER SETTING` and `meridian.settings`.
//!
//! Each setting is a row of the system keyspace, written in its own transaction. Every node reads all of them each
//! second from the nearest replica, so statements never wait for a setting.

mod pins;
mod site;
pub mod table;
mod version;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU8, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use async_trait::boxed;
use bytes::Bytes;
use meridian_datum::{PostgresVersion, SqlError};
use meridian_exec::admission::Tuning;
use meridian_keys::SystemKey;
use meridian_kv_api::{Kv, KvError, KvTxn, Locking, TXN_BYTES_MAX, scan_all};
use meridian_plan::session::Isolation;
use meridian_schema::{Pace, Pins};
use meridian_types::{ClusterVersion, Duration, Gate, Key, NodeId, ReadMostly, Timestamp, Version};
use tokio::runtime::Handle;

use crate::audit::{self, AUDIT_LOG, AuditLog};
use crate::system_rows::{self, Change};
use table::{
    AVAILABLE_LOG_BYTES_MAX, AVAILABLE_MAX_AGE, BACKUP_RATE, CACHE_PERCENT, COPY_RATE, DEFAULT_ISOLATION,
    DEFINITIONS, DROPPED_TTL, Definition, FOLLOW_CLIENTS, GC_TTL, GLOBAL_AHEAD, LOST_AFTER, MERGE_AFTER,
    PLACEMENT, REST, SCRUB_EVERY, SCRUB_RATE, SHARD_BYTES_MAX, SHARD_REQUESTS_MAX, SLOW_AFTER,
    SMALL_TABLE_ROWS, STANDBY_MAX_LAG, STANDBY_SYNCHRONOUS, TRANSACTION_BYTES_MAX, Value, WEAKEST, known,
};
pub use table::{VERSION, VERSION_TARGET};

/// Prefix of stored values once [`Gate::Rehearsal`] is open.
const MARK: char = '\u{1}';

/// The settings that have been set explicitly.
#[derive(Debug, Default)]
struct Values {
    known: BTreeMap<String, String>,
    /// Counts the changes made through this node.
    sets: u64,
    /// Commit timestamp of the last such change. A refresh must not read below it.
    last_set: Timestamp,
    /// The requested cluster version.
    target: Option<Version>,
    /// The site's epoch in which the settings that both sites share were last read.
    shared_epoch: Option<u64>,
    pins: Pins,
}

/// The settings as this node knows them.
#[derive(Debug)]
pub struct ClusterSettings {
    values: ReadMostly<Values>,
    pace: Pace,
    tuning: Arc<Tuning>,
    transaction_bytes_max: AtomicUsize,
    /// The weakest level, by its place among [`LEVELS`].
    weakest: AtomicUsize,
    /// Classes of statements, as bits.
    audited: AtomicU8,
    /// Gets the changes of `audit.log` that this node reads, once it serves sessions.
    audit_log: OnceLock<(AuditLog, NodeId)>,
    results_percent: AtomicU8,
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
    /// The default settings. `jobs` is the runtime for schema changes, if they have their own.
    pub fn new(jobs: Option<Handle>, version: Arc<ClusterVersion>) -> Self {
        ClusterSettings {
            values: ReadMostly::default(),
            pace: Pace::on(jobs),
            tuning: Arc::default(),
            transaction_bytes_max: AtomicUsize::new(TXN_BYTES_MAX),
            weakest: AtomicUsize::new(0),
            audited: AtomicU8::new(0),
            audit_log: OnceLock::new(),
            results_percent: AtomicU8::new(3),
            slow_after: AtomicU64::new(0),
            version,
        }
    }

    pub fn has(&self, gate: Gate) -> bool {
        self.version.has(gate)
    }

    /// The requested cluster version, if any.
    pub fn version_target(&self) -> Option<Version> {
        self.values.read().target
    }

    /// For how long old versions are kept.
    pub fn gc_ttl(&self) -> Duration {
        self.duration(GC_TTL)
    }

    /// The value of `backups.key`. It is read from the store, so that no node writes a plain backup once it is set.
    pub async fn backups_key(&self, kv: &dyn Kv) -> Result<Option<String>, SqlError> {
        let read = async { site::read(kv, kv.now()?.latest()).await };
        let (rows, has_shared) = read.await.map_err(meridian_exec::sql_error)?;
        let key = SystemKey::Setting(table::BACKUP_KEY.to_owned()).encode();
        let url = match rows.iter().find(|(found, _)| *found == key) {
            Some((_, stored)) => self.decoded(&String::from_utf8_lossy(stored)).to_owned(),
            None if has_shared => String::new(),
            None => self.show(table::BACKUP_KEY)?,
        };
        Ok(Some(url).filter(|url| !url.is_empty()))
    }

    /// For how long dropped tables take room, at most.
    pub fn dropped_ttl(&self) -> Duration {
        self.duration(DROPPED_TTL)
    }

    /// The greatest age of a base on which a copy serves statements.
    pub fn available_max_age(&self) -> Duration {
        self.duration(AVAILABLE_MAX_AGE)
    }

    /// The time after which the committer of tentative writes wounds the holder of a lock.
    pub fn available_lock_wait_max(&self) -> Duration {
        self.duration(table::AVAILABLE_LOCK_WAIT_MAX)
    }

    /// The size of a log at which a copy refuses writes.
    pub fn available_log_bytes_max(&self) -> u64 {
        self.bytes(AVAILABLE_LOG_BYTES_MAX)
    }

    /// Whether commits wait for the standby.
    pub fn standby_synchronous(&self) -> bool {
        matches!(self.parsed(STANDBY_SYNCHRONOUS), Value::Switch(true))
    }

    /// The greatest lag at which an asynchronous standby is promoted automatically.
    pub fn standby_max_lag(&self) -> Duration {
        self.duration(STANDBY_MAX_LAG)
    }

    /// `false` while the settings that both sites share have not been read, and so show their defaults.
    pub fn is_complete(&self) -> bool {
        self.values.read().shared_epoch.is_some()
    }

    /// `true` if those settings were read since the site's role or copy last changed.
    pub fn is_current(&self, kv: &dyn Kv) -> bool {
        self.values.read().shared_epoch == Some(kv.site_epoch())
    }

    /// How much one transaction may write.
    pub fn transaction_bytes_max(&self) -> usize {
        self.transaction_bytes_max.load(Ordering::Relaxed)
    }

    /// The weakest isolation level that transactions get.
    pub fn weakest_isolation(&self) -> Isolation {
        LEVELS[self.weakest.load(Ordering::Relaxed)]
    }

    /// The isolation level of sessions that name none.
    pub fn default_isolation(&self) -> Isolation {
        match self.parsed(DEFAULT_ISOLATION) {
            Value::Level(level) => level,
            _ => panic!("{DEFAULT_ISOLATION} is no level"),
        }
    }

    /// The version of sessions that name none.
    pub fn default_postgres_version(&self) -> PostgresVersion {
        match self.parsed(table::DEFAULT_POSTGRES_VERSION) {
            Value::Release(version) => version,
            _ => panic!("{} is no release", table::DEFAULT_POSTGRES_VERSION),
        }
    }

    /// The threshold of the slow-statement log.
    pub fn slow_after(&self) -> Option<std::time::Duration> {
        Some(self.slow_after.load(Ordering::Relaxed))
            .filter(|nanos| *nanos > 0)
            .map(std::time::Duration::from_nanos)
    }

    /// The result cache's share of the memory.
    pub fn results_percent(&self) -> usize {
        self.results_percent.load(Ordering::Relaxed).into()
    }

    /// The classes of statements that are written to the log, as bits.
    pub(crate) fn audited(&self) -> u8 {
        self.audited.load(Ordering::Relaxed)
    }

    /// Logs the changes of `audit.log` that reach `node` from now on.
    pub(crate) fn report_to(&self, log: &AuditLog, node: NodeId) {
        self.audit_log.get_or_init(|| (log.clone(), node));
    }

    /// Whether leadership goes where a shard's clients are.
    pub fn leaders_follow_clients(&self) -> bool {
        matches!(self.parsed(FOLLOW_CLIENTS), Value::Switch(true))
    }

    /// The size on disk at which a shard is split.
    pub fn shard_bytes_max(&self) -> u64 {
        self.bytes(SHARD_BYTES_MAX)
    }

    /// How much of the memory is for the pages that scans keep.
    pub fn cache_percent(&self) -> usize {
        match self.parsed(CACHE_PERCENT) {
            Value::Count(n) => n.unsigned_abs() as usize,
            _ => panic!("{CACHE_PERCENT} is no number"),
        }
    }

    /// The rows a second that fill a node, if [`Self::limits_requests`]. Shards merge below a quarter of it.
    pub fn shard_requests_max(&self) -> u64 {
        match self.parsed(SHARD_REQUESTS_MAX) {
            Value::Count(n) => n.unsigned_abs(),
            _ => panic!("{SHARD_REQUESTS_MAX} is no number"),
        }
    }

    /// True if an operator has set `shards.requests_max`. Rows alone then decide whether a node is overloaded.
    pub fn limits_requests(&self) -> bool {
        self.values.read().known.contains_key(SHARD_REQUESTS_MAX)
    }

    /// How long neighbours stay small and cool before they are merged.
    pub fn merge_after(&self) -> Duration {
        self.duration(MERGE_AFTER)
    }

    /// How often unused claims and flags are removed.
    pub fn sweep_every(&self) -> Duration {
        self.duration(table::SWEEP_EVERY)
    }

    /// How often the replicas of a shard are compared.
    pub fn scrub_every(&self) -> Duration {
        self.duration(SCRUB_EVERY)
    }

    /// How many bytes of each replica a scrub reads per second.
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

    /// `true` if replicas are placed automatically.
    pub fn places_replicas(&self) -> bool {
        matches!(self.parsed(PLACEMENT), Value::Switch(true))
    }

    /// How long a node may be away before it counts as lost.
    pub fn lost_after(&self) -> Duration {
        self.duration(LOST_AFTER)
    }

    /// How long a disk may hang before its node exits.
    pub fn disk_exit_after(&self) -> Duration {
        self.duration(table::DISK_EXIT_AFTER)
    }

    /// How long a balancer still sends new clients to a node that drains.
    pub fn balancer_delay(&self) -> Duration {
        self.duration(table::SHUTDOWN_BALANCER_DELAY)
    }

    /// How long a node that stops waits for open transactions.
    pub fn shutdown_grace(&self) -> Duration {
        self.duration(table::SHUTDOWN_GRACE)
    }

    /// How far ahead of the clock writes of GLOBAL tables are dated; `None` if each leader measures it.
    pub fn global_ahead(&self) -> Option<Duration> {
        match self.parsed(GLOBAL_AHEAD) {
            Value::Duration(lead) => Some(lead),
            _ => None,
        }
    }

    /// How fast schema changes go; follows the setting.
    pub fn pace(&self) -> Pace {
        self.pace.clone()
    }

    /// The settings of admission; they follow changes.
    pub(crate) fn tuning(&self) -> Arc<Tuning> {
        self.tuning.clone()
    }

    fn duration(&self, name: &str) -> Duration {
        match self.parsed(name) {
            Value::Duration(duration) => duration,
            Value::Auto
            | Value::Kilobytes(_)
            | Value::Count(_)
            | Value::Switch(_)
            | Value::Level(_)
            | Value::Classes(_)
            | Value::Release(_)
            | Value::Key
            | Value::Version(_) => {
                panic!("{name} is no duration")
            }
        }
    }

    fn parsed(&self, name: &str) -> Value {
        let known = known(name).expect("it is a setting");
        known.parse(&self.value(known)).expect("only values that can be parsed are kept")
    }

    /// Copies the settings that hot paths read into atomics.
    fn publish(&self) {
        if let Value::Count(percent) = self.parsed(table::RESULTS_PERCENT) {
            self.results_percent.store(percent as u8, Ordering::Relaxed);
        }
        if let (Value::Count(crowd), Value::Count(percent)) =
            (self.parsed(table::OVERLOAD_STATEMENTS), self.parsed(table::LOW_PERCENT))
        {
            let nanos = |name: &str| self.duration(name).as_nanos();
            self.tuning.set(
                crowd as usize,
                nanos(table::OVERLOAD_TARGET),
                nanos(table::PLACE_WAIT_MAX),
                percent as u32,
            );
        }
        self.pace.set(self.duration(REST));
        self.pace.set_backup_rate(self.bytes(BACKUP_RATE));
        self.pace.cap_all_backup_tasks(self.values.read().known.contains_key(BACKUP_RATE));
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

    /// Reads the settings at start-up, including every change committed before now.
    ///
    /// # Errors
    /// No replica of the system keyspace can be read.
    #[boxed]
    pub async fn load(&self, kv: &dyn Kv) -> Result<(), KvError> {
        self.values.write().last_set = kv.now()?.latest();
        self.refresh(kv).await
    }

    /// Reads the settings from the nearest replica.
    ///
    /// # Errors
    /// No replica of the system keyspace can be read.
    #[boxed]
    pub async fn refresh(&self, kv: &dyn Kv) -> Result<(), KvError> {
        let (before, since) = {
            let values = self.values.read();
            (values.sets, values.last_set)
        };

        let epoch = kv.site_epoch();
        let (rows, has_shared) = site::read(kv, since).await?;
        self.adopt(rows, has_shared, before);
        if has_shared {
            self.values.write().shared_epoch = Some(epoch);
        }
        Ok(())
    }

    /// Takes the settings from a copy's base, for a node that may have to start alone.
    ///
    /// # Errors
    /// The base cannot be read.
    #[boxed]
    pub async fn recall(&self, base: &dyn KvTxn) -> Result<(), KvError> {
        let before = self.values.read().sets;
        self.adopt(scan_all(base, SystemKey::all_settings(), Locking::SHARED).await?, true, before);
        Ok(())
    }

    /// Parses stored settings that were read after `before` local changes.
    fn adopt(&self, rows: Vec<(Key, Bytes)>, has_shared: bool, before: u64) {
        if has_shared {
            self.adopt_pins(&rows);
        }
        let mut found = BTreeMap::new();
        let mut target = None;
        if !has_shared {
            found.extend(
                self.values.read().known.clone().into_iter().filter(|(name, _)| site::is_shared(name)),
            );
        }
        for (key, value) in rows {
            let Ok(SystemKey::Setting(name)) = SystemKey::decode(key.as_bytes()) else { continue };
            let Ok(value) = std::str::from_utf8(&value) else { continue };
            let value = self.decoded(value);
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
    }

    fn learn(&self, version: Version) {
        if let Err(refused) = self.version.learn(version) {
            tracing::error!("{refused}");
        }
    }

    /// Encodes a value for storage.
    fn stored(&self, value: &str) -> Bytes {
        let mark = self.version.has(Gate::Rehearsal).then_some(MARK);
        Bytes::from(mark.into_iter().chain(value.chars()).collect::<String>())
    }

    /// Decodes a stored value. Only a build that knows the prefix removes it.
    fn decoded<'a>(&self, stored: &'a str) -> &'a str {
        let is_known = self.version.spoken().includes(Gate::Rehearsal.version());
        stored.strip_prefix(MARK).filter(|_| is_known).unwrap_or(stored)
    }

    /// Installs values that were read after `sets` local changes. If another change has happened since, they may be
    /// stale and are dropped.
    fn take(&self, found: BTreeMap<String, String>, sets: u64) {
        let mut values = self.values.write();
        if values.sets == sets {
            let [old, new] = [&values.known, &found].map(|all| all.get(AUDIT_LOG).map_or("", String::as_str));
            if let Some((log, node)) = self.audit_log.get().filter(|_| old != new) {
                audit::note_adopted(log, *node, old, new);
            }
            values.known = found;
            drop(values);
            self.publish();
        }
    }

    fn value(&self, known: &Definition) -> String {
        if known.name == VERSION {
            return self.version.get().to_string();
        }
        self.values.read().known.get(known.name).cloned().unwrap_or_else(|| self.default_of(known))
    }

    /// A setting's default on this node. The rates of bulk work grow with its cores.
    fn default_of(&self, known: &Definition) -> String {
        if [BACKUP_RATE, COPY_RATE].contains(&known.name)
            && let Ok(Value::Kilobytes(n)) = known.parse(known.default)
        {
            return format!("{}MB", (n.unsigned_abs() >> 10) * self.pace.scale() as u64);
        }
        known.default.to_owned()
    }

    /// `SHOW CLUSTER SETTING`
    pub fn show(&self, name: &str) -> Result<String, SqlError> {
        known(name).map(|known| self.value(known))
    }

    /// `meridian.settings`: name, value, default, description.
    pub(crate) fn all(&self) -> Vec<[String; 4]> {
        let row = |k: &Definition| [k.name.into(), self.value(k), self.default_of(k), k.description.into()];
        DEFINITIONS.iter().map(row).collect()
    }

    /// `SET CLUSTER SETTING`; `None` is DEFAULT. Returns the stored value that it has replaced, which this node may not
    /// have known yet.
    pub async fn set(&self, kv: &dyn Kv, name: &str, value: Option<&str>) -> Result<String, SqlError> {
        let known = known(name)?;
        let parsed = value.map(|value| known.parse(value)).transpose()?;
        if known.name == VERSION {
            let Some(Value::Version(target)) = parsed else {
                return Err(SqlError::invalid_parameter("the cluster's version can't be reset"));
            };
            let before = self.value(known);
            return self.raise(kv, target).await.map(|()| before);
        }
        if let Some(Value::Classes(classes)) = parsed {
            audit::check_gate(classes, self.has(Gate::Operations4))?;
        }
        if let Some(Value::Release(version)) = parsed {
            crate::settings::check_version_is_open(version, self.has(Gate::Sql4))?;
        }
        if matches!(parsed, Some(Value::Key)) && !self.has(Gate::Operations4) {
            return Err(SqlError::unsupported("a key for backups before the cluster's upgrade is complete"));
        }
        if let (Some(Value::Key), Some(url)) = (&parsed, value.filter(|url| !url.is_empty())) {
            meridian_schema::check_backup_key(url).await?;
        }
        let row = |value: &str| Change::Put(self.stored(value));
        let becomes = value.map_or(Change::Delete, row);
        let replaced = parking_lot::Mutex::new(None);
        let decide = |stored: Option<Bytes>| {
            *replaced.lock() = stored;
            Ok(becomes.clone())
        };
        let at = system_rows::change(kv, &SystemKey::Setting(name.to_owned()), decide).await?;
        {
            let mut values = self.values.write();
            values.sets += 1;
            values.last_set = values.last_set.max(at);
            match value {
                Some(value) => values.known.insert(name.to_owned(), value.to_owned()),
                None => values.known.remove(name),
            };
        }
        self.publish();
        let replaced = replaced.into_inner();
        let replaced = replaced.as_deref().and_then(|stored| std::str::from_utf8(stored).ok());
        Ok(replaced.map_or_else(|| self.default_of(known), |stored| self.decoded(stored).to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use meridian_datum::SqlState;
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

    #[test]
    fn a_rate_follows_the_cores_until_it_is_set() {
        let jobs =
            tokio::runtime::Builder::new_multi_thread().worker_threads(16).enable_time().build().unwrap();
        let large = ClusterSettings::new(Some(jobs.handle().clone()), Arc::default());
        assert_eq!(ClusterSettings::default().copy_rate(), 32 << 20);
        assert_eq!((large.copy_rate(), large.bytes(BACKUP_RATE)), (128 << 20, 128 << 20));
        assert_eq!(ClusterSettings::default().show(BACKUP_RATE).unwrap(), "32MB");
        assert_eq!([COPY_RATE, BACKUP_RATE].map(|name| large.show(name).unwrap()), ["128MB", "128MB"]);
        jobs.block_on(async { large.set(&MemoryKv::new(), COPY_RATE, Some("32MB")).await.unwrap() });
        assert_eq!((large.copy_rate(), large.bytes(BACKUP_RATE)), (32 << 20, 128 << 20));
        let [_, value, default, _] = large.all().into_iter().find(|row| row[0] == COPY_RATE).unwrap();
        assert_eq!([value, default], ["32MB", "128MB"]);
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
