//! How the settings of PostgreSQL 18 differ from those of 15.

use super::server::{int, setting};
use super::table::Access::{Fixed, Guarded, Internal, Reloaded, Server, Superuser, User};
use super::table::Setting;
use super::value::Kind::{Bool, Enum, List, Real, SelfGrant, Text};
use super::value::Unit;

const MAX: i64 = i32::MAX as i64;

const fn reported(setting: Setting) -> Setting {
    Setting { reported: true, ..setting }
}

/// The settings that 15 has and 18 lacks.
pub(super) const DROPPED: [&str; 9] = [
    "db_user_namespace",
    "force_parallel_mode",
    "lc_collate",
    "lc_ctype",
    "old_snapshot_threshold",
    "promote_trigger_file",
    "ssl_ecdh_curve",
    "trace_recovery_messages",
    "vacuum_defer_cleanup_age",
];

/// The settings that 18 declares otherwise.
pub(super) static CHANGED: &[Setting] = &[
    setting(Reloaded, "autovacuum_max_workers", "3", int(1, 262_143, Unit::None)),
    setting(User, "effective_io_concurrency", "16", int(0, 1_000, Unit::None)),
    setting(Guarded, "log_connections", "", Text),
    setting(Reloaded, "log_rotation_size", "10MB", int(0, MAX, Unit::Kilobytes)),
    setting(User, "maintenance_io_concurrency", "16", int(0, 1_000, Unit::None)),
    setting(User, "maintenance_work_mem", "64MB", int(64, MAX, Unit::Kilobytes)),
    reported(setting(User, "search_path", "\"$user\", public", List)),
    reported(setting(Internal, "server_version", meridian_datum::PostgresVersion::V18.release(), Text)),
    setting(Internal, "server_version_num", "180000", int(180_000, 180_000, Unit::None)),
];

/// The settings that 15 lacks.
pub(super) static ADDED: &[Setting] = &[
    setting(Reloaded, "allow_alter_system", "off", Bool),
    setting(Reloaded, "autovacuum_vacuum_max_threshold", "100000000", int(-1, MAX, Unit::None)),
    setting(Server, "autovacuum_worker_slots", "16", int(1, 262_143, Unit::None)),
    setting(Server, "commit_timestamp_buffers", "0", int(0, 131_072, Unit::Pages)),
    setting(User, "createrole_self_grant", "", SelfGrant),
    setting(Server, "debug_io_direct", "", Text),
    setting(Fixed, "debug_logical_replication_streaming", "buffered", Enum(&["buffered", "immediate"])),
    setting(User, "debug_parallel_query", "off", Enum(&["off", "on", "regress"])),
    setting(User, "enable_distinct_reordering", "on", Bool),
    setting(User, "enable_group_by_reordering", "on", Bool),
    setting(User, "enable_presorted_aggregate", "on", Bool),
    setting(User, "enable_self_join_elimination", "on", Bool),
    setting(Guarded, "extension_control_path", "$system", Text),
    setting(User, "file_copy_method", "copy", Enum(&["copy"])),
    setting(Reloaded, "file_extend_method", "posix_fallocate", Enum(&["posix_fallocate", "write_zeros"])),
    setting(Reloaded, "gss_accept_delegation", "off", Bool),
    setting(Internal, "huge_pages_status", "unknown", Enum(&["off", "on", "unknown"])),
    setting(
        Fixed,
        "icu_validation_level",
        "warning",
        Enum(&[
            "disabled", "debug5", "debug4", "debug3", "debug2", "debug1", "log", "notice", "warning", "error",
        ]),
    ),
    setting(Reloaded, "idle_replication_slot_timeout", "0", int(0, MAX, Unit::Seconds)),
    setting(User, "io_combine_limit", "128kB", int(1, 128, Unit::Pages)),
    setting(Server, "io_max_combine_limit", "128kB", int(1, 128, Unit::Pages)),
    setting(Server, "io_max_concurrency", "-1", int(-1, 1_024, Unit::None)),
    setting(Server, "io_method", "sync", Enum(&["sync", "worker", "io_uring"])),
    setting(Reloaded, "io_workers", "3", int(1, 32, Unit::None)),
    setting(Guarded, "log_lock_failures", "off", Bool),
    setting(Server, "max_active_replication_origins", "10", int(0, 262_143, Unit::None)),
    setting(Server, "max_notify_queue_pages", "1048576", int(64, MAX, Unit::None)),
    setting(Reloaded, "max_parallel_apply_workers_per_subscription", "0", int(0, 1_024, Unit::None)),
    setting(User, "md5_password_warnings", "on", Bool),
    setting(Server, "multixact_member_buffers", "256kB", int(16, 131_072, Unit::Pages)),
    setting(Server, "multixact_offset_buffers", "128kB", int(16, 131_072, Unit::Pages)),
    setting(Server, "notify_buffers", "128kB", int(16, 131_072, Unit::Pages)),
    setting(Internal, "num_os_semaphores", "0", int(0, MAX, Unit::None)),
    setting(Reloaded, "oauth_validator_libraries", "", Text),
    setting(Guarded, "output_plugin_libraries", "pgoutput, test_decoding", Text),
    setting(Server, "reserved_connections", "0", int(0, 262_143, Unit::None)),
    reported(setting(Fixed, "scram_iterations", "4096", int(1, MAX, Unit::None))),
    setting(Reloaded, "send_abort_for_crash", "off", Bool),
    setting(Reloaded, "send_abort_for_kill", "off", Bool),
    setting(Server, "serializable_buffers", "256kB", int(16, 131_072, Unit::Pages)),
    setting(Reloaded, "ssl_groups", "", Text),
    setting(Reloaded, "ssl_tls13_ciphers", "", Text),
    setting(Server, "subtransaction_buffers", "0", int(0, 131_072, Unit::Pages)),
    setting(Reloaded, "summarize_wal", "off", Bool),
    setting(Reloaded, "sync_replication_slots", "off", Bool),
    setting(Reloaded, "synchronized_standby_slots", "", Text),
    setting(Server, "trace_connection_negotiation", "off", Bool),
    setting(Superuser, "track_cost_delay_timing", "off", Bool),
    setting(Server, "transaction_buffers", "0", int(0, 131_072, Unit::Pages)),
    setting(User, "vacuum_buffer_usage_limit", "2MB", int(0, 16_777_216, Unit::Kilobytes)),
    setting(User, "vacuum_max_eager_freeze_failure_rate", "0.03", Real { min: 0.0, max: 1.0 }),
    setting(User, "vacuum_truncate", "on", Bool),
    setting(Reloaded, "wal_summary_keep_time", "10d", int(0, 35_791_394, Unit::Minutes)),
];
