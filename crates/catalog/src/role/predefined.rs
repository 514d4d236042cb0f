//! The roles that PostgreSQL has from the start. They have no rows, and nobody can log in as one.

use meridian_datum::PostgresVersion;

use super::{Attributes, Membership, RoleDesc, RoleId};

/// `pg_read_all_data`: reads every table, view and sequence.
pub(crate) const READ_ALL_DATA: RoleId = RoleId(6181);
/// `pg_write_all_data`: writes every table.
pub(crate) const WRITE_ALL_DATA: RoleId = RoleId(6182);
/// `pg_maintain`: has MAINTAIN on every table.
pub(crate) const MAINTAIN: RoleId = RoleId(6337);
const READ_ALL_SETTINGS: RoleId = RoleId(3374);
/// `pg_database_owner`: its member is the owner of the database at hand.
pub const DATABASE_OWNER: RoleId = RoleId(6171);

/// The owner of the schema `public` in a new database: that role.
pub const PUBLIC_OWNER: &str = "pg_database_owner";

const MONITOR: RoleId = RoleId(3373);
const READ_ALL_STATS: RoleId = RoleId(3375);
const STAT_SCAN_TABLES: RoleId = RoleId(3377);

const NAMES: &[(RoleId, &str)] = &[
    (MONITOR, "pg_monitor"),
    (READ_ALL_SETTINGS, "pg_read_all_settings"),
    (READ_ALL_STATS, "pg_read_all_stats"),
    (STAT_SCAN_TABLES, "pg_stat_scan_tables"),
    (RoleId(4200), "pg_signal_backend"),
    (RoleId(4544), "pg_checkpoint"),
    (RoleId(4569), "pg_read_server_files"),
    (RoleId(4570), "pg_write_server_files"),
    (RoleId(4571), "pg_execute_server_program"),
    (DATABASE_OWNER, PUBLIC_OWNER),
    (READ_ALL_DATA, "pg_read_all_data"),
    (WRITE_ALL_DATA, "pg_write_all_data"),
];

/// Those of PostgreSQL 16 to 18. The last two give nothing: no connections are reserved for it, and nothing vacuums.
const NEWER: &[(RoleId, &str)] = &[
    (MAINTAIN, "pg_maintain"),
    (RoleId(6304), "pg_create_subscription"),
    (RoleId(4550), "pg_use_reserved_connections"),
    (RoleId(6392), "pg_signal_autovacuum_worker"),
];

pub(super) fn since(role: RoleId) -> PostgresVersion {
    if NEWER.iter().any(|(id, _)| *id == role) { PostgresVersion::V18 } else { PostgresVersion::V15 }
}

pub(super) fn all() -> impl Iterator<Item = RoleDesc> {
    NAMES.iter().chain(NEWER).map(|(id, name)| {
        let mut role = RoleDesc::new(*id, name, Attributes::PLAIN);
        if *id == MONITOR {
            let of = [READ_ALL_SETTINGS, READ_ALL_STATS, STAT_SCAN_TABLES];
            role.memberships = of.map(|of| Membership::new(of, RoleId::ROOT)).to_vec();
        }
        role
    })
}
