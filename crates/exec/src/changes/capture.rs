//! Statements append their changes to the log of their transaction.

use async_trait::boxed;
use meridian_catalog::{TableDesc, TableId, TableRef};
use meridian_datum::{Datum, Result, SqlError, SqlState};
use meridian_keys::change_log::{LANES, Lane};
use meridian_kv_api::Use;
use meridian_stream::{Lsn, UniqueValues, order_updates};

use super::families::Directory;
use super::pending::PendingLog;
use super::record::{self, LogicalMessage, Record};
use super::table_log::{Route, TableLog};
use crate::context::Statement;
use crate::dml::TableRow;
use crate::kv_error::sql_error;
use crate::table::{IndexWriter, TableWriter};

/// Rows of one table that a statement writes.
#[derive(Clone, Copy)]
pub(crate) enum Written<'a> {
    Inserted(&'a [TableRow]),
    /// The old rows, and the new ones in the same order.
    Updated(&'a [TableRow], &'a [TableRow]),
    Deleted(&'a [TableRow]),
}

/// A row before and after a change.
type Step<'a> = (Option<&'a [Datum]>, Option<&'a [Datum]>);

impl<'a> Written<'a> {
    /// The changes in an order in which a subscriber can apply them one by one.
    fn steps(self, stmt: &Statement, writer: &TableWriter) -> Result<Vec<Step<'a>>> {
        let (old, new) = match self {
            Written::Inserted(rows) => return Ok(rows.iter().map(|row| (None, Some(&row[..]))).collect()),
            Written::Deleted(rows) => return Ok(rows.iter().map(|row| (Some(&row[..]), None)).collect()),
            Written::Updated([old], [new]) => return Ok(vec![(Some(&old[..]), Some(&new[..]))]),
            Written::Updated(old, new) => (old, new),
        };
        // Meridian checks unique values at the end of the statement, and a subscriber after each row.
        let values = |(old, new): (&TableRow, &TableRow)| {
            let keys = writer.unique_indexes();
            // Equal values conflict at a subscriber whatever their regions are.
            let value = |index: &IndexWriter, row: &TableRow| {
                index.identity(&index.existing_constrained_key(row)?).ok()
            };
            UniqueValues::of(keys.map(|index| [old, new].map(|row| value(index, row))))
        };
        let mut values: Vec<UniqueValues> = old.iter().zip(new).map(values).collect();
        for exclusion in &writer.exclusions {
            exclusion.order_updates(stmt, (old, new), &mut values)?;
        }
        let (whole, split) = order_updates(&values);
        let deletes = split.iter().map(|at| (Some(&old[*at][..]), None));
        let updates = whole.iter().map(|at| (Some(&old[*at][..]), Some(&new[*at][..])));
        let inserts = split.iter().map(|at| (None, Some(&new[*at][..])));
        Ok(deletes.chain(updates).chain(inserts).collect())
    }

    fn is_sent_by(self, route: &Route) -> bool {
        match self {
            Written::Inserted(_) => route.changes.inserts,
            Written::Updated(..) => route.changes.updates,
            Written::Deleted(_) => route.changes.deletes,
        }
    }
}

impl Statement {
    /// Counts written rows, and logs them if their table is published. Every write of a user's rows passes here.
    pub(crate) async fn note_rows(
        &self,
        table: &TableDesc,
        writer: &TableWriter,
        rows: Written<'_>,
    ) -> Result<()> {
        match rows {
            Written::Inserted(rows) => self.count_rows(table, Use::Inserted, rows.len()),
            Written::Updated(rows, _) => self.count_rows(table, Use::Updated, rows.len()),
            Written::Deleted(rows) => self.count_rows(table, Use::Deleted, rows.len()),
        }
        if let Written::Updated(old, _) | Written::Deleted(old) = rows {
            self.changed_rows.fetch_add(old.len(), std::sync::atomic::Ordering::Relaxed);
        }
        self.note_keys(table.id, &writer.primary, rows);
        if writer.has_commit_timestamps {
            self.note_commit_timestamps(table, writer, rows)?;
        }
        if self.txn.is_large() {
            Box::pin(self.pin_written_tables()).await?;
        }
        if let (Some(_), Written::Updated(old, _) | Written::Deleted(old)) = (&table.successor, rows) {
            Box::pin(self.lock_successors(
                writer,
                old.iter().map(Vec::as_slice).collect(),
                meridian_kv_api::Locking::EXCLUSIVE,
            ))
            .await?;
        }
        if let Some(stamping) = &writer.stamping {
            // At its turn, a write may replace a row by one with any values.
            if let (Written::Updated(old, new), None) = (rows, &self.turn) {
                old.iter().zip(new).try_for_each(|(old, new)| stamping.check_directions(old, new))?;
            }
            if self.turn.is_none() && !stamping.sets_of_domains.is_empty() {
                Box::pin(crate::available::check_sets(self, table, stamping, rows)).await?;
            }
            // Subscribers hear of a tentative write when it is committed.
            if let Some(rights) = self.deferred.used_rights() {
                return rights.note(self, table, stamping, rows);
            }
            match &self.turn {
                Some(turn) if turn.is_tentative => return Ok(()),
                Some(turn) => turn.note_rows(table, stamping, rows)?,
                None => {}
            }
        }
        let Some(log) = &writer.log else { return Ok(()) };
        let steps = rows.steps(self, writer)?;
        Box::pin(self.log_steps(log, Some(&writer.primary), steps, &|route| rows.is_sent_by(route))).await
    }

    /// With the table's `primary` index, the log may lie in the directory of a row.
    async fn log_steps(
        &self,
        table: &TableLog,
        primary: Option<&IndexWriter>,
        steps: Vec<Step<'_>>,
        sends: &(dyn Fn(&Route) -> bool + Sync),
    ) -> Result<()> {
        for (old, new) in steps {
            let Some(row) = table.row(self, old, new, sends) else { continue };
            let (chunks, logged_bytes) = self.deferred.with_log(
                || PendingLog::new(table.lane(new.or(old), self.lane_choice())),
                |log| {
                    log.describe(table);
                    log.label(table.labels(Some(&row)));
                    if table.is_in_family && log.seeks_directory() {
                        let key =
                            primary.zip(new.or(old)).map(|(primary, row)| primary.key(row)).transpose()?;
                        log.directory = key.and_then(|key| Directory::of_row(table.id, &key));
                    }
                    let (kv, txn, mut writes) = (&*self.kv, &*self.txn, Vec::new());
                    match table.region_apart(new.or(old), log.lane) {
                        Some(region) => writes = log.push_apart(&row, region, kv, txn).map_err(sql_error)?,
                        None => log.push(Record::Row(row)),
                    }
                    writes.extend(log.take_chunks(kv, txn).map_err(sql_error)?);
                    Ok::<_, SqlError>((writes, log.written_bytes))
                },
            )?;
            if !chunks.is_empty() {
                // Publishing a table must not make its transactions too large.
                self.txn.limit_bytes(self.session.transaction_bytes_max().saturating_add(logged_bytes));
                self.wait(self.txn.write(chunks)).await?;
                self.checkpoint().await?;
            }
        }
        Ok(())
    }

    fn lane_choice(&self) -> u64 {
        self.txn.id().map_or(0, |id| id.seq)
    }

    /// Logs rows of a truncated partition as deletes, for the publications of [`TableLog::truncates_in_part`].
    #[boxed]
    pub async fn log_truncated_rows(
        &self,
        table: &TableLog,
        emptied: &[TableRef],
        rows: &[TableRow],
    ) -> Result<()> {
        let steps = rows.iter().map(|row| (Some(&row[..]), None)).collect();
        self.log_steps(table, None, steps, &|route| loses_a_part(route, emptied)).await
    }

    /// Logs a TRUNCATE of these tables.
    pub fn log_truncate(&self, emptied: &[TableRef], restarts_identity: bool) -> Result<()> {
        let logs = emptied.iter().filter_map(|table| TableLog::of(&self.catalog, table).transpose());
        let logs = logs.collect::<Result<Vec<_>>>()?;
        let Some(first) = logs.first() else { return Ok(()) };
        let record = record::Truncate {
            tables: logs.iter().map(|table| table.id.0).collect(),
            emptied: emptied.iter().map(|table| table.id.0).collect(),
            restarts_identity,
        };
        self.deferred.with_log(
            || PendingLog::new(first.lane(None, self.lane_choice())),
            |log| {
                for table in &logs {
                    log.describe(table);
                    log.label(table.labels(None));
                }
                log.push(Record::Truncate(record));
            },
        );
        Ok(())
    }

    /// `pg_logical_emit_message`
    pub(crate) async fn emit_message(
        &self,
        is_transactional: bool,
        prefix: &str,
        content: &[u8],
    ) -> Result<Lsn> {
        if !self.catalog.logs_changes() {
            let message = "pg_logical_emit_message needs version 3 of the cluster";
            return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message)
                .with_hint("Finish the upgrade with SET CLUSTER SETTING version = 3."));
        }
        let database = self.catalog.database(self.session.database());
        let database = database.ok_or_else(|| SqlError::internal("the session's database is gone"))?.id.0;
        let new_log = || PendingLog::new(Lane { database, number: self.lane_choice() as u8 % LANES });
        let record = Record::Message(LogicalMessage {
            is_transactional,
            prefix: prefix.into(),
            content: content.into(),
        });
        if !is_transactional {
            let mut log = new_log();
            log.push(record);
            return self.cancel.guard(log.commit_alone(&*self.kv)).await?.map(Lsn::after);
        }
        // Full chunks stay in memory: the transaction may be read-only, or in the middle of a load.
        self.deferred.with_log(new_log, |log| {
            log.push(record);
            self.memory.check(log.held_bytes())
        })?;
        // The message gets its place at the commit. The statement's time lies before that, and is the same in a retry.
        Ok(Lsn::of_postgres_micros(self.eval.statement_timestamp))
    }
}

/// `true` if the subscribers of a route know a partitioned table, and only some of its partitions are emptied.
fn loses_a_part(route: &Route, emptied: &[TableRef]) -> bool {
    let is_emptied = |id: TableId| emptied.iter().any(|table| table.id == id);
    route.changes.deletes && route.has_identity && !is_emptied(route.as_table)
}

impl TableLog {
    /// `true` if some subscribers can learn of this table's truncation only row by row.
    pub fn truncates_in_part(&self, emptied: &[TableRef]) -> bool {
        self.has_route(|route| loses_a_part(route, emptied))
    }
}
