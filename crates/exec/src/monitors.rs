//! The `pg_stat_*` views and functions: sums of what the nodes have counted.
//!
//! The catalog makes the rows with their names, and this module fills in the numbers. Counts of events that cannot
//! happen here, such as conflicts with recovery, are 0.

use std::collections::BTreeMap;

use meridian_catalog::{TableDesc, TableId, VirtualTable, virtual_table};
use meridian_datum::{DataType, Datum, Result, SqlError, SqlState};
use meridian_introspection::CatalogFunction;
use meridian_kv_api::{Upkeep, Usage, Use};

use crate::context::Statement;
use crate::session_view::Rows;

/// The counts of all nodes, which a statement asks for once.
pub(crate) struct Sums(BTreeMap<(u32, u32), [u64; 5]>);

fn int(n: u64) -> Datum {
    Datum::Int(i64::try_from(n).unwrap_or(i64::MAX))
}

fn oid(value: &Datum) -> u32 {
    value.expect_int().unwrap_or_default() as u32
}

impl Sums {
    pub(crate) async fn of(stmt: &Statement) -> Result<&Sums> {
        let gather = async {
            let mut sums: BTreeMap<(u32, u32), [u64; 5]> = BTreeMap::new();
            for usage in stmt.session.usage().into_iter().chain(stmt.wait(stmt.cluster.other_usage()).await?)
            {
                let sum = sums.entry((usage.table, usage.index)).or_default();
                *sum = usage.merged(*sum);
            }
            Ok(Sums(sums))
        };
        stmt.catalog_rows.sums.get_or_try_init(|| gather).await
    }

    fn get(&self, id: u32, index: u32) -> [u64; 5] {
        self.0.get(&(id, index)).copied().unwrap_or_default()
    }

    fn last(&self, id: u32, what: Upkeep) -> Option<Datum> {
        let micros = self.get(id, Usage::LAST_UPKEEP)[what as usize];
        (micros > 0).then_some(Datum::TimestampTz(micros as i64))
    }

    /// Since when the counts of a database or a view run.
    fn reset_at(&self, stmt: &Statement, id: u32) -> Datum {
        self.last(id, Upkeep::Reset).unwrap_or_else(|| Datum::TimestampTz(stmt.session.server_start()))
    }

    /// A column of `pg_stat_all_tables`.
    pub(crate) fn of_table(&self, stmt: &Statement, id: u32, column: &str) -> Option<Datum> {
        let whole = |what: Use| self.get(id, Usage::WHOLE)[what as usize];
        let recent = |what: Use| self.get(id, Usage::SINCE_ANALYZE)[what as usize];
        let upkeep = |what: Upkeep| self.get(id, Usage::UPKEEP)[what as usize];
        let of_indexes = |what: Use| {
            let sum = |table: &TableDesc| {
                table.all_indexes().map(|index| self.get(id, index.id.0)[what as usize]).sum()
            };
            stmt.catalog.table(TableId(id)).map_or(0, |table| sum(table))
        };
        Some(int(match column {
            "seq_scan" => whole(Use::Scans),
            "seq_tup_read" => whole(Use::Read),
            "idx_scan" => of_indexes(Use::Scans),
            "idx_tup_fetch" => of_indexes(Use::Read),
            "n_tup_ins" => whole(Use::Inserted),
            "n_tup_upd" => whole(Use::Updated),
            "n_tup_del" => whole(Use::Deleted),
            "n_live_tup" => {
                let analyzed = stmt.catalog.statistics(TableId(id)).map_or(0, |known| known.rows as u64);
                (analyzed + recent(Use::Inserted)).saturating_sub(recent(Use::Deleted))
            }
            "n_mod_since_analyze" => recent(Use::Inserted) + recent(Use::Updated) + recent(Use::Deleted),
            // No row ever waits for a VACUUM.
            "n_dead_tup" | "n_tup_hot_upd" | "n_ins_since_vacuum" | "autovacuum_count" => 0,
            "vacuum_count" => upkeep(Upkeep::Vacuum),
            "analyze_count" => upkeep(Upkeep::Analyze),
            "autoanalyze_count" => upkeep(Upkeep::AutoAnalyze),
            "last_seq_scan" => return self.last(id, Upkeep::Scan),
            "last_idx_scan" => {
                let indexes = stmt.catalog.table(TableId(id))?.all_indexes();
                return indexes.filter_map(|index| self.last(index.oid, Upkeep::Scan)).max();
            }
            "last_vacuum" => return self.last(id, Upkeep::Vacuum),
            "last_analyze" => return self.last(id, Upkeep::Analyze),
            "last_autoanalyze" => return self.last(id, Upkeep::AutoAnalyze),
            _ => return None,
        }))
    }

    /// A column of `pg_stat_all_indexes`.
    pub(crate) fn of_index(&self, stmt: &Statement, id: u32, column: &str) -> Option<Datum> {
        let what = match column {
            "last_idx_scan" => return self.last(id, Upkeep::Scan),
            "idx_scan" => Use::Scans,
            "idx_tup_read" | "idx_tup_fetch" => Use::Read,
            _ => return None,
        };
        let (table, index) = stmt.catalog.index_by_oid(id)?;
        Some(int(self.get(table.id.0, index.id.0)[what as usize]))
    }

    /// A column of `pg_stat_database`.
    fn of_database(&self, stmt: &Statement, id: u32, column: &str) -> Option<Datum> {
        let [commits, rollbacks, ..] = self.get(id, Usage::TRANSACTIONS);
        let [sessions, connected, active, idle, _] = self.get(id, Usage::SESSIONS);
        let count = |index: u32, what: Use| self.get(id, index)[what as usize];
        let millis = |micros: u64| Datum::Float8(micros as f64 / 1e3);
        Some(match column {
            "xact_commit" => int(commits),
            "xact_rollback" => int(rollbacks),
            "tup_returned" => int(count(Usage::WHOLE, Use::Read) + count(Usage::INDEXES, Use::Read)),
            "tup_fetched" => int(count(Usage::INDEXES, Use::Read)),
            "tup_inserted" => int(count(Usage::WHOLE, Use::Inserted)),
            "tup_updated" => int(count(Usage::WHOLE, Use::Updated)),
            "tup_deleted" => int(count(Usage::WHOLE, Use::Deleted)),
            "temp_files" => int(count(Usage::TEMPORARY_FILES, Use::Inserted)),
            "temp_bytes" => int(count(Usage::TEMPORARY_BYTES, Use::Inserted)),
            "sessions" => int(sessions),
            "session_time" => millis(connected),
            "active_time" => millis(active),
            "idle_in_transaction_time" => millis(idle),
            "stats_reset" => self.reset_at(stmt, id),
            // There are no blocks and no recovery, and wound-wait prevents deadlocks.
            "blks_read" | "blks_hit" | "conflicts" | "deadlocks" => int(0),
            "blk_read_time" | "blk_write_time" => millis(0),
            _ => return None,
        })
    }
}

fn set(view: &VirtualTable, row: &mut [Datum], value: impl Fn(&str) -> Option<Datum>) {
    for (column, place) in view.columns.iter().zip(row) {
        if let Some(value) = value(column.name) {
            *place = value;
        }
    }
}

/// A row that begins with these values, and whose counts are 0.
fn zeros(view: &VirtualTable, mut row: Vec<Datum>) -> Vec<Datum> {
    row.extend(view.columns[row.len()..].iter().map(|column| match column.ty {
        DataType::Int4 | DataType::Int8 => Datum::Int(0),
        DataType::Float8 => Datum::Float8(0.0),
        DataType::Numeric(_) => Datum::Numeric(0.into()),
        DataType::Bool => Datum::Bool(false),
        _ => Datum::Null,
    }));
    row
}

/// Fills the counts in, where the rows are those of a view that has any.
pub(crate) async fn fill(stmt: &Statement, view: &VirtualTable, rows: &mut Rows) -> Result<()> {
    match view.name.strip_prefix("pg_stat_").unwrap_or_default() {
        "all_tables" | "user_tables" | "sys_tables" => {
            let sums = Sums::of(stmt).await?;
            for row in rows {
                let id = oid(&row[0]);
                set(view, row, |column| sums.of_table(stmt, id, column));
            }
        }
        "all_indexes" | "user_indexes" => {
            let sums = Sums::of(stmt).await?;
            for row in rows {
                let id = oid(&row[1]);
                set(view, row, |column| sums.of_index(stmt, id, column));
            }
        }
        "database" => {
            let (sums, sessions) = (Sums::of(stmt).await?, crate::ops::sessions::sessions(stmt).await?);
            for row in rows {
                let id = oid(&row[0]);
                row[2] =
                    int(sessions.iter().filter(|s| row[1].expect_str() == Some(s.database.as_str())).count()
                        as u64);
                set(view, row, |column| sums.of_database(stmt, id, column));
            }
        }
        "database_conflicts" => rows.iter_mut().for_each(|row| *row = zeros(view, row[..2].to_vec())),
        "archiver" | "bgwriter" | "checkpointer" | "wal" | "recovery_prefetch" => {
            let (sums, mut row) = (Sums::of(stmt).await?, zeros(view, Vec::new()));
            set(view, &mut row, |column| (column == "stats_reset").then(|| sums.reset_at(stmt, view.oid)));
            rows.push(row);
        }
        which @ ("ssl" | "gssapi") => {
            // A cluster with certificates lets no client in without TLS.
            let is_on = which == "ssl" && stmt.session.setting("ssl").is_some_and(|value| value == "on");
            for session in crate::ops::sessions::sessions(stmt).await? {
                let mut row = vec![Datum::from(session.pid), Datum::Bool(is_on && session.client.is_some())];
                if which == "gssapi" {
                    row = zeros(view, row);
                }
                rows.push(row);
            }
        }
        _ => {}
    }
    Ok(())
}

/// Calls a function that [is about counts](CatalogFunction::is_about_counts).
pub(crate) async fn call(stmt: &Statement, function: CatalogFunction, args: &[Datum]) -> Result<Datum> {
    use CatalogFunction as F;
    let view = |name: &str| virtual_table("pg_catalog", &format!("pg_stat_{name}")).map(|view| view.oid);
    let here = stmt.catalog.database(stmt.session.database()).map(|d| d.id.0);
    let id = match function {
        F::ResetCounts => here,
        F::ResetRelationCounts => {
            Some(oid(&args[0])).filter(|id| meridian_catalog::relation_name(&stmt.catalog, *id).is_some())
        }
        F::ResetStatementCounts => view("statements"),
        F::ResetSharedCounts => match args[0].expect_str().unwrap_or_default() {
            name @ ("archiver" | "bgwriter" | "recovery_prefetch" | "wal") => view(name),
            name @ ("checkpointer" | "io" | "slru") if stmt.eval.postgres_version().is_18() => view(name),
            other => {
                return Err(SqlError::invalid_parameter(format!("unrecognized reset target: \"{other}\"")));
            }
        },
        _ => {
            let (sums, id) = (Sums::of(stmt).await?, oid(&args[0]));
            let [of_others, of_tables] = function.counted_columns().unwrap_or_default();
            let of_other =
                sums.of_index(stmt, id, of_others).or_else(|| sums.of_database(stmt, id, of_others));
            return Ok(of_other.or_else(|| sums.of_table(stmt, id, of_tables)).unwrap_or_default());
        }
    };
    if !stmt.authority().is_superuser() {
        return Err(SqlError::new(SqlState::INSUFFICIENT_PRIVILEGE, "permission denied to reset statistics"));
    }
    if let Some(id) = id {
        stmt.cancel.guard(stmt.session.reset_usage(id)).await??;
    }
    Ok(Datum::from(""))
}
