//! The settings of sessions, with their defaults.
//!
//! A setting does what it says, or it takes no other value than its default ([`fixed`]). Those that only steer
//! PostgreSQL's planner, caches and background work are remembered and shown: drivers, poolers and dump tools send them
//! before their first statement, and no answer depends on them.

use std::collections::HashMap;
use std::sync::LazyLock;

use meridian_datum::PostgresVersion;

use super::available::BY_TABLE;
use super::release_18::{ADDED, CHANGED, DROPPED};
use super::value::{Kind, Unit};

/// Who may change a setting.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Access {
    /// `SET` at any time.
    User,
    /// `SET` by superusers alone (42501).
    Superuser,
    /// `SET` to the default alone (0A000): what other values do in PostgreSQL does not exist here.
    Fixed,
    /// `SET` by superusers, and to the default alone.
    Guarded,
    /// By the database, the role or the start-up packet, and not by `SET` (55P02).
    Login,
    /// By a superuser's `ALTER ROLE ... SET` alone: see [`crate::role_limits`].
    Role,
    /// Never (55P02): a property of the server.
    Internal,
    /// Not after the server has started (55P02).
    Server,
    /// Not by a session (55P02). PostgreSQL reads it anew from its configuration file.
    Reloaded,
}

/// A setting.
#[derive(Clone, Copy, Debug)]
pub struct Setting {
    /// The name as `SHOW ALL` spells it.
    pub name: &'static str,
    /// Its initial value, normalised.
    pub default: &'static str,
    /// Which values it takes.
    pub kind: Kind,
    /// Who may change it.
    pub access: Access,
    /// Told to the client in ParameterStatus when it changes.
    pub reported: bool,
}

impl Setting {
    /// Whether `SET` may name it.
    pub(crate) fn can_be_set(&self) -> bool {
        matches!(self.access, Access::User | Access::Superuser | Access::Fixed | Access::Guarded)
    }

    /// Whether a session may begin with a value of it.
    pub(crate) fn can_be_given(&self) -> bool {
        self.can_be_set() || matches!(self.access, Access::Login | Access::Role)
    }

    pub fn is_for_superusers(&self) -> bool {
        matches!(self.access, Access::Superuser | Access::Guarded | Access::Role)
    }
}

const fn user(name: &'static str, default: &'static str, kind: Kind) -> Setting {
    Setting { name, default, kind, access: Access::User, reported: false }
}

const fn superuser(name: &'static str, default: &'static str, kind: Kind) -> Setting {
    Setting { name, default, kind, access: Access::Superuser, reported: false }
}

const fn of_role(name: &'static str, default: &'static str, kind: Kind) -> Setting {
    Setting { name, default, kind, access: Access::Role, reported: false }
}

const fn reported(name: &'static str, default: &'static str, kind: Kind) -> Setting {
    Setting { name, default, kind, access: Access::User, reported: true }
}

const fn internal(name: &'static str, default: &'static str) -> Setting {
    Setting { name, default, kind: Kind::Text, access: Access::Internal, reported: false }
}

const fn internal_reported(name: &'static str, default: &'static str) -> Setting {
    Setting { name, default, kind: Kind::Text, access: Access::Internal, reported: true }
}

const fn server(name: &'static str, default: &'static str) -> Setting {
    Setting { name, default, kind: Kind::Text, access: Access::Server, reported: false }
}

const fn fixed(name: &'static str, default: &'static str, kind: Kind) -> Setting {
    Setting { name, default, kind, access: Access::Fixed, reported: false }
}

const fn guarded(name: &'static str, default: &'static str, kind: Kind) -> Setting {
    Setting { name, default, kind, access: Access::Guarded, reported: false }
}

const B: Kind = Kind::Bool;
const T: Kind = Kind::Text;
/// A cost; PostgreSQL's own planner alone reads it.
const COST: Kind = Kind::Real { min: 0.0, max: f64::MAX };
/// The cost from which PostgreSQL compiles a plan; -1 is never.
const JIT_COST: Kind = Kind::Real { min: -1.0, max: f64::MAX };
/// A share of a whole.
const SHARE: Kind = Kind::Real { min: 0.0, max: 1.0 };
const MAX: i64 = i32::MAX as i64;

const fn number(min: i64, max: i64) -> Kind {
    Kind::Int { min, max, unit: Unit::None }
}

const fn milliseconds(min: i64) -> Kind {
    Kind::Int { min, max: MAX, unit: Unit::Milliseconds }
}

const fn kilobytes(min: i64) -> Kind {
    Kind::Int { min, max: MAX, unit: Unit::Kilobytes }
}

const fn pages(min: i64, max: i64) -> Kind {
    Kind::Int { min, max, unit: Unit::Pages }
}

const CLIENT_LEVELS: Kind =
    Kind::Enum(&["debug5", "debug4", "debug3", "debug2", "debug1", "log", "notice", "warning", "error"]);
const LEVELS: Kind = Kind::Enum(&[
    "debug5", "debug4", "debug3", "debug2", "debug1", "info", "notice", "warning", "error", "log", "fatal",
    "panic",
]);
/// Data lies in one place, which has two names.
const TABLESPACE: Kind = Kind::Object("Tablespace", &["", "pg_default"]);
const DML_MODE: Kind = Kind::Enum(&["transactional", "partitioned_non_atomic"]);
const LOCALE: Kind = Kind::Locale { english: false };
const ISOLATION: Kind =
    Kind::Enum(&["serializable", "repeatable read", "read committed", "read uncommitted"]);

/// The setting that chooses among the releases of PostgreSQL.
pub(crate) const POSTGRES_VERSION: &str = "postgres_version";

/// The setting that makes all transactions of a session read-only, the open one too.
pub(super) const SPANNER_READONLY: &str = "spanner.readonly";

/// The setting that makes the rest of a transaction a security-restricted operation of a role.
pub(super) const RESTRICTED_ROLE: &str = "restricted_role";

/// An obsolete setting, which older releases of Npgsql and pgx send with each encrypted login.
pub(super) const RENEGOTIATION_LIMIT: &str = "ssl_renegotiation_limit";

/// The settings of version 15 but [those of the server](super::server), sorted by name without regard to case.
pub static SETTINGS: &[Setting] = &[
    user("after_receipt", "", Kind::Receipt),
    guarded("allow_in_place_tablespaces", "off", B),
    guarded("allow_system_table_mods", "off", B),
    reported("application_name", "", T),
    user("array_nulls", "on", B),
    of_role(crate::audit::OF_ROLE, "", T),
    user("autocommit_dml_mode", "transactional", DML_MODE),
    user("backend_flush_after", "0", pages(0, 256)),
    fixed("backslash_quote", "safe_encoding", Kind::Enum(&["safe_encoding", "on", "off"])),
    user("bytea_output", "hex", Kind::Enum(&["escape", "hex"])),
    user("check_function_bodies", "on", B),
    user("client_connection_check_interval", "10s", milliseconds(0)),
    reported("client_encoding", "UTF8", Kind::Encoding),
    user("client_min_messages", "notice", CLIENT_LEVELS),
    server("cluster_name", ""),
    superuser("commit_delay", "0", number(0, 100_000)),
    user("commit_siblings", "5", number(0, 1_000)),
    superuser("compute_query_id", "auto", Kind::Enum(&["auto", "on", "off", "regress"])),
    user("consistency", "strict", Kind::Enum(&["strict", "available"])),
    user("constraint_exclusion", "partition", Kind::Enum(&["partition", "on", "off"])),
    user("copy_retry_limit", "64MB", kilobytes(0)),
    user("cpu_index_tuple_cost", "0.005", COST),
    user("cpu_operator_cost", "0.0025", COST),
    user("cpu_tuple_cost", "0.01", COST),
    user("cursor_tuple_fraction", "0.1", Kind::Real { min: 0.0, max: 1.0 }),
    Setting { kind: Kind::Mode, ..internal("data_directory_mode", "0700") },
    reported("DateStyle", "ISO, MDY", Kind::DateStyle),
    superuser("deadlock_timeout", "1s", milliseconds(1)),
    user("debug_pretty_print", "on", B),
    fixed("debug_print_parse", "off", B),
    fixed("debug_print_plan", "off", B),
    fixed("debug_print_rewritten", "off", B),
    user("default_statistics_target", "100", number(1, 10_000)),
    user("default_table_access_method", "heap", Kind::Object("Table access method", &["heap"])),
    user("default_tablespace", "", TABLESPACE),
    user("default_text_search_config", "pg_catalog.english", Kind::TextSearch),
    user("default_toast_compression", "pglz", Kind::Enum(&["pglz", "lz4"])),
    user("default_transaction_deferrable", "off", B),
    user("default_transaction_isolation", "serializable", ISOLATION),
    reported("default_transaction_read_only", "off", B),
    fixed("default_with_oids", "off", B),
    user("effective_cache_size", "4GB", pages(1, MAX)),
    user("effective_io_concurrency", "1", number(0, 1_000)),
    user("enable_async_append", "on", B),
    user("enable_batched_checks", "on", B),
    user("enable_batched_foreign_keys", "on", B),
    user("enable_batched_subplans", "on", B),
    user("enable_batched_writes", "on", B),
    user("enable_bitmapscan", "on", B),
    user("enable_broadcast_join", "on", B),
    user("enable_derived_bounds", "on", B),
    user("enable_early_pruning", "on", B),
    user("enable_early_rows", "on", B),
    user("enable_exchange", "on", B),
    user("enable_fragments", "on", B),
    user("enable_function_inlining", "on", B),
    user("enable_gathermerge", "on", B),
    user("enable_hashagg", "on", B),
    user("enable_hashjoin", "on", B),
    user("enable_implied_conditions", "on", B),
    user("enable_incremental_sort", "on", B),
    user("enable_index_ends", "on", B),
    user("enable_index_intersection", "on", B),
    user("enable_indexonlyscan", "on", B),
    user("enable_indexscan", "on", B),
    user("enable_join_filter", "on", B),
    user("enable_join_flattening", "on", B),
    user("enable_join_order", "on", B),
    user("enable_join_removal", "on", B),
    user("enable_late_fetch", "on", B),
    user("enable_limit_pushdown", "on", B),
    user("enable_material", "on", B),
    user("enable_memoize", "on", B),
    user("enable_mergejoin", "on", B),
    user("enable_nestloop", "on", B),
    user("enable_one_time_filter", "on", B),
    user("enable_ordered_append", "on", B),
    user("enable_parallel_append", "on", B),
    user("enable_parallel_hash", "on", B),
    user("enable_parameterized_join", "on", B),
    user("enable_partial_aggregate", "on", B),
    user("enable_partition_pruning", "on", B),
    user("enable_partitionwise_aggregate", "off", B),
    user("enable_partitionwise_join", "off", B),
    user("enable_pattern_search", "on", B),
    user("enable_quick_truncate", "on", B),
    user("enable_range_join", "on", B),
    user("enable_read_ahead", "on", B),
    user("enable_scalar_join", "on", B),
    user("enable_semi_join", "on", B),
    user("enable_seqscan", "on", B),
    user("enable_shared_aggregate", "on", B),
    user("enable_simple_conditions", "on", B),
    user("enable_sort", "on", B),
    user("enable_tidscan", "on", B),
    user("enable_window_filter", "on", B),
    user("enforce_home_region", "off", B),
    user("escape_string_warning", "on", B),
    superuser("event_triggers", "on", B),
    fixed("exit_on_error", "off", B),
    user("extra_float_digits", "1", Kind::Int { min: -15, max: 3, unit: Unit::None }),
    user("force_parallel_mode", "off", Kind::Enum(&["off", "on", "regress"])),
    user("from_collapse_limit", "8", number(1, MAX)),
    user("gateway_region", "", T),
    user("geqo", "on", B),
    user("geqo_effort", "5", number(1, 10)),
    user("geqo_generations", "0", number(0, MAX)),
    user("geqo_pool_size", "0", number(0, MAX)),
    user("geqo_seed", "0", SHARE),
    user("geqo_selection_bias", "2", Kind::Real { min: 1.5, max: 2.0 }),
    user("geqo_threshold", "12", number(2, MAX)),
    user("gin_fuzzy_search_limit", "0", number(0, MAX)),
    user("gin_pending_list_limit", "4MB", kilobytes(64)),
    user("hash_mem_multiplier", "2", Kind::Real { min: 1.0, max: 1000.0 }),
    user("hedged_reads", "on", B),
    user("hnsw.ef_search", "40", number(1, 1_000)),
    user("hnsw.iterative_scan", "off", Kind::Enum(&["off", "relaxed_order", "strict_order"])),
    user("hnsw.max_scan_tuples", "20000", number(1, 2_147_483_647)),
    user("hnsw.scan_mem_multiplier", "1", Kind::Real { min: 1.0, max: 1_000.0 }),
    user("idle_in_transaction_session_timeout", "0", milliseconds(0)),
    user("idle_session_timeout", "0", milliseconds(0)),
    guarded("ignore_checksum_failure", "off", B),
    superuser("import_rows", "off", B),
    Setting { kind: B, ..internal_reported("in_hot_standby", "off") },
    Setting { kind: B, ..internal_reported("integer_datetimes", "on") },
    reported(
        "IntervalStyle",
        "postgres",
        Kind::Enum(&["postgres", "postgres_verbose", "sql_standard", "iso_8601"]),
    ),
    internal_reported("is_superuser", "on"),
    // 0: as many as are worth it.
    user("ivfflat.iterative_scan", "off", Kind::Enum(&["off", "relaxed_order"])),
    user("ivfflat.max_probes", "32768", number(1, 32_768)),
    user("ivfflat.probes", "0", number(0, 32_768)),
    user("jit", "off", B),
    user("jit_above_cost", "100000", JIT_COST),
    guarded("jit_dump_bitcode", "off", B),
    user("jit_expressions", "on", B),
    user("jit_inline_above_cost", "500000", JIT_COST),
    user("jit_optimize_above_cost", "500000", JIT_COST),
    user("jit_tuple_deforming", "on", B),
    user("join_collapse_limit", "8", number(1, MAX)),
    internal("lc_collate", "C"),
    internal("lc_ctype", "C.UTF-8"),
    superuser("lc_messages", "C", Kind::Locale { english: true }),
    user("lc_monetary", "C", LOCALE),
    user("lc_numeric", "C", LOCALE),
    user("lc_time", "C", LOCALE),
    server("listen_addresses", "*"),
    guarded("lo_compat_privileges", "off", B),
    fixed("local_preload_libraries", "", T),
    user("lock_timeout", "0", milliseconds(0)),
    guarded("log_duration", "off", B),
    guarded("log_error_verbosity", "default", Kind::Enum(&["terse", "default", "verbose"])),
    guarded("log_executor_stats", "off", B),
    guarded("log_lock_waits", "off", B),
    guarded("log_min_duration_sample", "-1", milliseconds(-1)),
    superuser("log_min_duration_statement", "-1", milliseconds(-1)),
    guarded("log_min_error_statement", "error", LEVELS),
    guarded("log_min_messages", "warning", LEVELS),
    guarded("log_parameter_max_length", "-1", Kind::Int { min: -1, max: 1_073_741_823, unit: Unit::Bytes }),
    fixed(
        "log_parameter_max_length_on_error",
        "0",
        Kind::Int { min: -1, max: 1_073_741_823, unit: Unit::Bytes },
    ),
    guarded("log_parser_stats", "off", B),
    guarded("log_planner_stats", "off", B),
    guarded("log_replication_commands", "off", B),
    guarded("log_statement", "none", Kind::Enum(&["none", "ddl", "mod", "all"])),
    guarded("log_statement_sample_rate", "1", SHARE),
    guarded("log_statement_stats", "off", B),
    guarded("log_temp_files", "-1", kilobytes(-1)),
    guarded("log_transaction_sample_rate", "0", SHARE),
    user("logical_decoding_work_mem", "64MB", kilobytes(64)),
    user("maintenance_io_concurrency", "10", number(0, 1_000)),
    user("maintenance_work_mem", "64MB", kilobytes(1_024)),
    user("max_parallel_maintenance_workers", "2", number(0, 1_024)),
    user("max_parallel_workers", "8", number(0, 1_024)),
    user("max_parallel_workers_per_gather", "2", number(0, 1_024)),
    Setting { kind: number(0, 262_143), ..server("max_prepared_transactions", "1000") },
    superuser("max_stack_depth", "2MB", kilobytes(100)),
    user("min_parallel_index_scan_size", "512kB", pages(0, 715_827_882)),
    user("min_parallel_table_scan_size", "8MB", pages(0, 715_827_882)),
    user("monotonic_reads", "off", B),
    user("parallel_leader_participation", "on", B),
    user("parallel_setup_cost", "1000", COST),
    user("parallel_tuple_cost", "0.1", COST),
    user("partitioned_dml_duplicates", "warn", Kind::Enum(&["warn", "refuse"])),
    fixed("password_encryption", "scram-sha-256", Kind::Enum(&["scram-sha-256", "md5"])),
    user("pg_trgm.similarity_threshold", "0.3", SHARE),
    user("pg_trgm.strict_word_similarity_threshold", "0.5", SHARE),
    user("pg_trgm.word_similarity_threshold", "0.6", SHARE),
    user("plan_cache_mode", "auto", Kind::Enum(&["auto", "force_generic_plan", "force_custom_plan"])),
    Setting { access: Access::Login, ..user(POSTGRES_VERSION, "15", Kind::Enum(&["15", "18"])) },
    of_role("priority", "normal", Kind::Enum(&["low", "normal", "high"])),
    user("quote_all_identifiers", "off", B),
    user("random_page_cost", "4", COST),
    user("read_quorum", BY_TABLE, Kind::Quorum { is_for_writes: false }),
    user("read_staleness", "strong", Kind::Staleness),
    user("receipt_timeout", "5s", milliseconds(0)),
    user("recursive_worktable_factor", "10", Kind::Real { min: 0.001, max: 1e6 }),
    user("report_receipt", "off", B),
    superuser(RESTRICTED_ROLE, "", T),
    user("result_cache", "auto", Kind::Enum(&["auto", "on", "off"])),
    user("role", "none", T),
    of_role("role_memory_limit", "-1", kilobytes(-1)),
    of_role("role_statement_limit", "-1", number(-1, MAX)),
    of_role("role_temp_file_limit", "-1", kilobytes(-1)),
    user("row_security", "on", B),
    user("schema_change_locking", "allow", Kind::Enum(&["allow", "refuse"])),
    user("schema_change_mode", "sync", Kind::Enum(&["sync", "async"])),
    user("search_path", "\"$user\", public", Kind::List),
    fixed("seed", "unavailable", T),
    user("send_statements", "on", B),
    user("seq_page_cost", "1", COST),
    user("serial_values", "sequence", Kind::Enum(&["sequence", "random"])),
    internal_reported("server_encoding", "UTF8"),
    internal_reported("server_version", PostgresVersion::V15.release()),
    reported("session_authorization", "root", T),
    guarded("session_preload_libraries", "", T),
    superuser("session_replication_role", "origin", Kind::Enum(&["origin", "replica", "local"])),
    user("shards_per_table", "0", Kind::Int { min: 0, max: 1024, unit: Unit::None }),
    server("shared_preload_libraries", ""),
    user("sloppy_quorum", "on", B),
    user("spanner.autocommit_dml_mode", "transactional", DML_MODE),
    user("spanner.default_sequence_kind", "", Kind::Enum(&["", "bit_reversed_positive"])),
    user("spanner.read_only_staleness", "STRONG", Kind::SpannerStaleness),
    user(SPANNER_READONLY, "off", B),
    fixed(RENEGOTIATION_LIMIT, "0", number(0, 0)),
    reported("standard_conforming_strings", "on", B),
    user("statement_memory_limit", "256MB", kilobytes(0)),
    user("statement_timeout", "0", milliseconds(0)),
    user("stats_fetch_consistency", "cache", Kind::Enum(&["none", "cache", "snapshot"])),
    user("synchronize_seqscans", "on", B),
    user("synchronous_commit", "on", Kind::Enum(&["local", "remote_write", "remote_apply", "on", "off"])),
    user("tcp_keepalives_count", "3", Kind::Bare { max: 127, unit: Unit::None }),
    user("tcp_keepalives_idle", "15", Kind::Bare { max: 32_767, unit: Unit::Seconds }),
    user("tcp_keepalives_interval", "10", Kind::Bare { max: 32_767, unit: Unit::Seconds }),
    user("tcp_user_timeout", "0", Kind::Bare { max: MAX, unit: Unit::Milliseconds }),
    user("temp_buffers", "8MB", pages(100, 1_073_741_823)),
    superuser("temp_file_limit", "-1", kilobytes(-1)),
    user("temp_tablespaces", "", TABLESPACE),
    user("tied_reads", "off", B),
    reported("TimeZone", "UTC", Kind::TimeZone),
    user("timezone_abbreviations", "Default", Kind::Abbreviations),
    internal("timezone_release", ""),
    fixed("trace_notify", "off", B),
    fixed("trace_sort", "off", B),
    superuser("track_activities", "on", B),
    superuser("track_counts", "on", B),
    superuser("track_functions", "none", Kind::Enum(&["none", "pl", "all"])),
    superuser("track_io_timing", "off", B),
    superuser("track_wal_io_timing", "off", B),
    user("transaction_deferrable", "off", B),
    internal(meridian_catalog::TRANSACTION_IDS, "clock"),
    user("transaction_isolation", "serializable", ISOLATION),
    user("transaction_read_only", "off", B),
    user("transaction_timeout", "0", milliseconds(0)),
    fixed("transform_null_equals", "off", B),
    user("transparent_retries", "on", B),
    user("transparent_retry_limit", "1MB", kilobytes(0)),
    superuser("update_process_title", "on", B),
    user("vacuum_cost_delay", "0", Kind::Delay { min: 0.0 }),
    user("vacuum_cost_limit", "200", number(1, 10_000)),
    user("vacuum_cost_page_dirty", "20", number(0, 10_000)),
    user("vacuum_cost_page_hit", "1", number(0, 10_000)),
    user("vacuum_cost_page_miss", "2", number(0, 10_000)),
    user("vacuum_failsafe_age", "1600000000", number(0, 2_100_000_000)),
    user("vacuum_freeze_min_age", "50000000", number(0, 1_000_000_000)),
    user("vacuum_freeze_table_age", "150000000", number(0, 2_000_000_000)),
    user("vacuum_multixact_failsafe_age", "1600000000", number(0, 2_100_000_000)),
    user("vacuum_multixact_freeze_min_age", "5000000", number(0, 1_000_000_000)),
    user("vacuum_multixact_freeze_table_age", "150000000", number(0, 2_000_000_000)),
    superuser("wal_compression", "off", Kind::Enum(&["pglz", "lz4", "zstd", "on", "off"])),
    superuser("wal_init_zero", "on", B),
    superuser("wal_recycle", "on", B),
    user("wal_sender_timeout", "1min", milliseconds(0)),
    user("wal_skip_threshold", "2MB", kilobytes(0)),
    user("work_mem", "4MB", kilobytes(64)),
    user("write_quorum", BY_TABLE, Kind::Quorum { is_for_writes: true }),
    user("xmlbinary", "base64", Kind::Enum(&["base64", "hex"])),
    user("xmloption", "content", Kind::Enum(&["content", "document"])),
    guarded("zero_damaged_pages", "off", B),
];

/// The settings of a version.
pub(crate) fn all(version: PostgresVersion) -> impl Iterator<Item = &'static Setting> {
    let added: &[Setting] = if version.is_18() { ADDED } else { &[] };
    declared_in_15().filter_map(move |setting| setting.in_version(version)).chain(added)
}

fn declared_in_15() -> impl Iterator<Item = &'static Setting> {
    SETTINGS.iter().chain(super::server::SETTINGS)
}

impl Setting {
    /// A setting of version 15 as `version` declares it, if it does.
    fn in_version(&'static self, version: PostgresVersion) -> Option<&'static Setting> {
        match version {
            PostgresVersion::V15 => Some(self),
            PostgresVersion::V18 if DROPPED.contains(&self.name) => None,
            PostgresVersion::V18 => CHANGED.iter().find(|new| new.name == self.name).or(Some(self)),
        }
    }
}

/// The setting of this name in the oldest version that has it, without regard to case.
pub fn find(name: &str) -> Option<&'static Setting> {
    find_in(name, PostgresVersion::V15).or_else(|| ADDED.iter().find(|s| s.name.eq_ignore_ascii_case(name)))
}

/// The setting of this name in a version, without regard to case.
pub(crate) fn find_in(name: &str, version: PostgresVersion) -> Option<&'static Setting> {
    let name = match name {
        // An old spelling that clients still send.
        _ if name.eq_ignore_ascii_case("time zone") => "TimeZone",
        _ if name.eq_ignore_ascii_case(PostgresVersion::STORED_SETTING) => POSTGRES_VERSION,
        _ if name.eq_ignore_ascii_case("spanner.default_time_zone") => "TimeZone",
        _ if name.eq_ignore_ascii_case("spanner.retry_aborts_internally") => "transparent_retries",
        name => name,
    };
    // Each login and each SET looks up a hundred settings.
    static BY_NAME: LazyLock<[HashMap<String, &'static Setting>; 2]> = LazyLock::new(|| {
        let entry = |setting: &'static Setting| (setting.name.to_ascii_lowercase(), setting);
        PostgresVersion::ALL.map(|version| all(version).map(entry).collect())
    });
    let by_name = &BY_NAME[version as usize];
    by_name.get(name).or_else(|| by_name.get(&name.to_ascii_lowercase())).copied()
}

/// The settings that clients of a version are told of.
pub(crate) fn reported_in(version: PostgresVersion) -> &'static [&'static Setting] {
    static REPORTED: LazyLock<[Vec<&'static Setting>; 2]> = LazyLock::new(|| {
        PostgresVersion::ALL.map(|version| all(version).filter(|setting| setting.reported).collect())
    });
    &REPORTED[version as usize]
}
