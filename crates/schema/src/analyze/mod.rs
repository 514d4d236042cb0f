//! ANALYZE: what tables have, for the planner and for whoever asks `pg_stats` (docs/decisions/0044).
//!
//! Each table is read at one timestamp, without locks and at the pace of schema changes. A sample of the rows
//! says what the columns are like. What is found is a version of the catalog; no plan is wrong for being older, so that
//! nothing is announced and nobody waits.

mod home;
mod pieces;
mod sample;
mod summary;

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::future::BoxFuture;
use meridian_catalog::{
    Analysis, CatalogChange, CatalogStore, ColumnId, GroupStatistics, Hint, IndexState, Part, Stated,
    StatedSize, TableDesc, TableId, TableRef, TableStatistics,
};
use meridian_datum::large::StandIn;
use meridian_datum::{Datum, Result, SqlError, is_key_type};
use meridian_exec::for_schema::load_row;
use meridian_exec::table::{Decoded, IndexReader, listed_pages};
use meridian_exec::{Statement, sql_error, transact_sql};
use meridian_kv_api::{Attempts, Locking, ScanRequest};
use meridian_types::{Gate, limits};

use self::pieces::Spread;
use self::sample::{Row, Sample};
use crate::planted::{self, Bug};
use crate::{DdlServices, catalog_error, placeholder};

/// How much is found out about a column that says nothing else: so many common values and parts of a histogram.
const TARGET: usize = 100;
/// Rows of a sample for each of these.
const ROWS_PER_TARGET: usize = 300;
/// Columns of an index whose distinct values are counted together.
const GROUP_COLUMNS_MAX: usize = 4;
/// Lists of common combinations, the length of one, and the bytes of one combination. They lie in the table's one record.
const COMBINED_MAX: usize = 8;
const COMBINATIONS_MAX: usize = 250;
const COMBINATION_BYTES_MAX: usize = 512;

/// A sample of a table.
struct Drawn {
    /// The table's rows: counted if `every` is 1, and otherwise estimated.
    rows: u64,
    sampled: Vec<Row>,
    /// One row in so many was read.
    every: u64,
}

impl DdlServices {
    /// Finds out about tables: about all in `database` where none is named, and about all columns of those that `columns` does
    /// not name. A table that is dropped meanwhile is left out.
    ///
    /// # Errors
    /// A named table is not committed yet, or cannot be read; then nothing is noted.
    pub fn analyze<'a>(
        &'a self,
        database: &'a str,
        named: &'a [TableRef],
        columns: &'a [(TableId, Vec<ColumnId>)],
    ) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let (mut found, tables) = (Vec::new(), self.tables_to_count(database, named).await?);
            for id in tables.clone() {
                let wanted =
                    columns.iter().find(|(table, _)| *table == id).map(|(_, columns)| columns.as_slice());
                found.extend(self.explored(id, wanted).await?);
            }
            self.store_statistics(found, tables).await
        })
    }

    /// Stores the statistics that a committed transaction has stated. A table that is dropped meanwhile is left out.
    ///
    /// # Errors
    /// They cannot be written down.
    pub fn state_statistics(&self, stated: Vec<(TableId, Arc<Stated>)>) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            let mut tables: BTreeMap<TableId, Vec<Arc<Stated>>> = BTreeMap::new();
            for (table, one) in stated {
                tables.entry(table).or_default().push(one);
            }
            let statement = self.reading(&Arc::new(placeholder())).await?;
            let (mut changes, mut values) = (Vec::new(), Vec::new());
            for (id, all) in &tables {
                let Some(table) = statement.catalog.table(*id) else { continue };
                let known = statement.catalog.stored_statistics(*id);
                let mut next = TableStatistics::stated(known, table, all.iter().map(Arc::as_ref));
                if next.has_columns() {
                    values.extend(self.withhold_values(&statement, table, &[], &mut next)?);
                }
                changes.push(CatalogChange::SetStatistics(*id, next));
            }
            if !values.is_empty() {
                self.store_values(values).await?;
            }
            self.store_statistics(changes, tables.into_keys().collect()).await
        })
    }

    async fn store_statistics(&self, changes: Vec<CatalogChange>, tables: Vec<TableId>) -> Result<()> {
        if !changes.is_empty() {
            self.change(changes).await?;
        }
        // The session's next statement is to see the values. Other nodes fetch them in the background.
        let catalog = self.catalog.latest();
        for id in tables {
            if let Some(table) = catalog.table(id) {
                let _fetched = self.cancel.guard(catalog.fetch_statistics(&*self.kv, table)).await?;
            }
        }
        Ok(())
    }

    /// Counts the rows that this node has written to a table. Analyzes the table if that makes it [`Analysis::Due`].
    ///
    /// # Errors
    /// It cannot be read, or not written down.
    pub fn analyze_after(&self, id: TableId, written: u64) -> BoxFuture<'_, Result<Analysis>> {
        Box::pin(async move {
            let (known, stores_time) = {
                let guard = self.catalog.acquire().await.map_err(sql_error)?;
                let snapshot = guard.snapshot();
                if snapshot.table(id).is_none() {
                    return Ok(Analysis::NotDue);
                }
                (snapshot.statistics(id).map_or(0.0, |s| s.rows), snapshot.has(Gate::Sql6))
            };
            // PostgreSQL's measure: a tenth of the rows, and fifty.
            let enough = 50 + (known / 10.0) as u64;
            let stores_time = stores_time && !planted::has(Bug::AnalysisHasNoPause);
            let now = stores_time.then_some(self.kv.now().map_err(sql_error)?.latest());
            let analysis = transact_sql(&*self.kv, Attempts::ONCE, |txn| async move {
                let analysis = CatalogStore::count_changes(&*txn, id, written, enough, now)
                    .await
                    .map_err(catalog_error)?;
                txn.commit().await.map_err(sql_error)?;
                Ok(analysis)
            })
            .await?;
            if analysis == Analysis::Due
                && let Some(found) = self.explored(id, None).await?
            {
                self.change(vec![found]).await?;
            }
            Ok(analysis)
        })
    }

    async fn tables_to_count(&self, database: &str, named: &[TableRef]) -> Result<Vec<TableId>> {
        let guard = self.catalog.acquire().await.map_err(sql_error)?;
        let snapshot = guard.snapshot();
        if let Some(new) = named.iter().find(|t| snapshot.table(t.id).is_none()) {
            let what = format!("ANALYZE of table \"{}\", which this transaction has made", new.name);
            return Err(SqlError::unsupported(what));
        }
        if !named.is_empty() {
            return Ok(named.iter().map(|t| t.id).collect());
        }
        let database = snapshot.database(database).map(|d| d.id);
        let is_here = |t: &&TableRef| snapshot.schema_by_id(t.schema).map(|s| s.database) == database;
        Ok(snapshot.tables().filter(is_here).map(|t| t.id).collect())
    }

    /// What is new about a table, as far as it is about these columns.
    async fn explored(&self, id: TableId, wanted: Option<&[ColumnId]>) -> Result<Option<CatalogChange>> {
        let statement = self.reading(&Arc::new(placeholder())).await?;
        let Some(table) = statement.catalog.table(id).cloned() else { return Ok(None) };
        let targets = targets(&table, wanted);
        let most = targets.iter().map(|(_, target)| *target).max().unwrap_or_default();
        let Drawn { rows, sampled, every } = self.sample(&statement, &table, most * ROWS_PER_TARGET).await?;
        let total = rows as f64;
        let mut found = TableStatistics::of_rows(total);
        // Programs copy the pages up to `relpages`. Before version 6 no number of pages covers all rows.
        if table.partitioning.is_none() && statement.catalog.has(Gate::Sql6) {
            let pages = Some(Box::pin(listed_pages(&statement, &table)).await?);
            found.state_size(&table, &StatedSize { oid: id.0, pages, ..StatedSize::default() });
        }
        let clustered = |spread: Spread<_>| spread.clustered_distinct(sampled.len(), total, every);
        // The columns of a row are decoded one after the other, so that a wide sample takes the memory of one column.
        for (ordinal, target) in targets {
            if sampled.is_empty() {
                break;
            }
            statement.checkpoint().await?;
            let column = &table.columns[ordinal];
            let values = read(&statement, &table, &[ordinal], &sampled)?;
            let spread = (every > 1 && is_key_type(&column.ty)).then(|| spread(&values, &sampled));
            let values = values.into_iter().map(|mut row| row.remove(0)).collect();
            let may_be_common =
                |value: &Datum| spread.as_ref().is_none_or(|spread| spread.recurs(&vec![value.clone()]));
            let mut summary = summary::of_column(&column.ty, values, total, target, &may_be_common);
            summary.distinct = spread.and_then(clustered).unwrap_or(summary.distinct);
            summary.distinct = table.stated_distinct(column.id).unwrap_or(summary.distinct);
            found = found.with_column(column, &summary);
        }
        for columns in groups(&statement.catalog, &table) {
            if sampled.is_empty() {
                break;
            }
            statement.checkpoint().await?;
            let values = read(&statement, &table, &columns, &sampled)?;
            let distinct = (every > 1).then(|| spread(&values, &sampled)).and_then(clustered);
            let distinct = distinct.unwrap_or_else(|| summary::distinct(comparable(values), total));
            let columns = columns.iter().map(|ordinal| table.columns[*ordinal].id).collect();
            found.groups.push(GroupStatistics { columns, distinct });
        }
        for (ordinals, target) in combined(&statement.catalog, &table) {
            statement.checkpoint().await?;
            let common =
                common_combinations(comparable(read(&statement, &table, &ordinals, &sampled)?), target);
            if !common.is_empty() {
                found.add_combinations(
                    &ordinals.iter().map(|at| &table.columns[*at]).collect::<Vec<_>>(),
                    &common,
                );
            }
        }
        let values = self.withhold_values(&statement, &table, &sampled, &mut found)?;
        if !values.is_empty() {
            self.store_values(values).await?;
        }
        let is_known = statement.catalog.statistics(id).is_some_and(|known| *known == found);
        Ok((!is_known).then_some(CatalogChange::SetStatistics(id, found)))
    }

    /// How many rows a table has, and the values of some columns in so many of them.
    pub(crate) async fn column_sample(
        &self,
        statement: &Statement,
        table: &TableDesc,
        columns: &[usize],
        size: usize,
    ) -> Result<(u64, Vec<Vec<Datum>>)> {
        let Drawn { rows, sampled, .. } = self.sample(statement, table, size).await?;
        let mut values = read(statement, table, columns, &sampled)?;
        let columns: Vec<_> = columns.iter().map(|at| table.columns[*at].clone()).collect();
        for row in &mut values {
            load_row(statement, &columns, row).await?;
        }
        Ok((rows, values))
    }

    /// Counts the rows of a table and draws some.
    async fn sample(&self, statement: &Statement, table: &TableDesc, size: usize) -> Result<Drawn> {
        let keys = IndexReader::new(&statement.catalog, table, &table.primary, &[])?;
        let mut sample = Sample::new(size, u64::from(table.id.0));
        let pieces = self.pieces(statement, table, size).await?;
        let (every, mut rows) = (pieces.every, 0);
        for piece in pieces.all {
            sample.begin_piece();
            let mut rest = Some(piece.span);
            while let Some(span) = rest {
                statement.checkpoint().await?;
                let limit = limits::SCAN_PAGE_ROWS;
                let request = ScanRequest { span, reverse: false, limit, locking: Locking::SHARED };
                let page = statement.wait(statement.txn.scan(request)).await?;
                for (key, value) in page.rows.iter() {
                    if keys.is_row(key)? {
                        rows += if piece.is_certain { 1 } else { every };
                        if !piece.is_certain || every == 1 || sample.below(every) == 0 {
                            sample.meet(key, value);
                        }
                    }
                }
                rest = page.resume;
                self.pace.rest().await;
            }
        }
        Ok(Drawn { rows, sampled: sample.finish().1, every })
    }
}

/// The ordinals of the columns to look at, each with how much is to be found out.
fn targets(table: &TableDesc, wanted: Option<&[ColumnId]>) -> Vec<(usize, usize)> {
    let is_wanted = |id: ColumnId| wanted.is_none_or(|wanted| wanted.contains(&id));
    let target = |id: ColumnId| match table.notes.hints.get(&(Part::Column(id), Hint::Statistics)) {
        Some(hint) => hint.parse::<i64>().ok().and_then(|n| usize::try_from(n).ok()).unwrap_or(TARGET),
        None => TARGET,
    };
    let columns = table.columns.iter().enumerate().filter(|(_, c)| is_wanted(c.id));
    columns.map(|(at, c)| (at, target(c.id))).filter(|(_, target)| *target > 0).collect()
}

/// The columns that indexes begin with, two and more of them, as far as they are columns of the table.
fn groups(catalog: &meridian_catalog::CatalogSnapshot, table: &TableDesc) -> Vec<Vec<usize>> {
    let mut groups: Vec<Vec<usize>> = Vec::new();
    for index in table.all_indexes().filter(|i| i.state == IndexState::Public && !i.is_inverted()) {
        let ordinals = table.index_ordinals(index);
        let known = ordinals.iter().take_while(|o| **o < table.columns.len()).count();
        // The whole of a unique key has as many values as there are rows.
        let most = if index.unique { known.min(ordinals.len() - 1) } else { known };
        for length in 2..=most.min(GROUP_COLUMNS_MAX) {
            let group = ordinals[..length].to_vec();
            if !groups.contains(&group) {
                groups.push(group);
            }
        }
    }
    // And the columns that CREATE STATISTICS has named.
    for user in catalog.users(table.id.into()) {
        let Some(meridian_catalog::Object::Statistics(asked)) = catalog.object(user.from.0) else { continue };
        for group in asked.groups() {
            let ordinals = group.into_iter().map(|id| table.columns.iter().position(|c| c.id == id));
            let group = ordinals.collect::<Option<Vec<usize>>>().filter(|group| !groups.contains(group));
            groups.extend(group);
        }
    }
    groups
}

/// The columns of the statistics objects that ask for more than the number of distinct values, each with how many
/// combinations to keep.
fn combined(catalog: &meridian_catalog::CatalogSnapshot, table: &TableDesc) -> Vec<(Vec<usize>, usize)> {
    let mut all: Vec<(Vec<usize>, usize)> = Vec::new();
    for user in catalog.users(table.id.into()) {
        let Some(meridian_catalog::Object::Statistics(asked)) = catalog.object(user.from.0) else { continue };
        let ordinals: Option<Vec<usize>> =
            asked.counted_columns().iter().map(|id| table.columns.iter().position(|c| c.id == *id)).collect();
        let is_new =
            |ordinals: &Vec<usize>| ordinals.len() > 1 && all.iter().all(|(known, _)| known != ordinals);
        if let Some(ordinals) = ordinals.filter(is_new).filter(|_| asked.kinds != "d") {
            all.push((ordinals, asked.target.map_or(TARGET, |target| COMBINATIONS_MAX.min(target as usize))));
        }
    }
    all.truncate(COMBINED_MAX);
    all
}

/// The rows that a sample has most often, with their frequencies.
fn common_combinations(mut rows: Vec<Vec<Datum>>, target: usize) -> Vec<(Vec<Datum>, f64)> {
    rows.sort_unstable();
    let is_small = |row: &[Datum]| row.iter().map(Datum::heap_size).sum::<usize>() <= COMBINATION_BYTES_MAX;
    let mut runs: Vec<_> =
        rows.chunk_by(|a, b| a == b).filter(|run| run.len() > 1 && is_small(&run[0])).collect();
    runs.sort_by_key(|run| std::cmp::Reverse(run.len()));
    runs.iter().take(target).map(|run| (run[0].clone(), run.len() as f64 / rows.len() as f64)).collect()
}

/// Some columns of the sampled rows. Their large values are not read.
fn read(
    statement: &Statement,
    table: &TableDesc,
    columns: &[usize],
    rows: &[Row],
) -> Result<Vec<Vec<Datum>>> {
    let reader = IndexReader::new(&statement.catalog, table, &table.primary, columns)?.with_stand_ins();
    let mut out = Vec::with_capacity(rows.len());
    for row in rows {
        let mut values = vec![Datum::Null; columns.len()];
        if reader.read_datums(&row.key, &row.value, &mut values)? == Decoded::Row {
            out.push(values);
        }
    }
    Ok(out)
}

/// `false` for large values, and for those that could fail a sort.
fn is_comparable(value: &Datum) -> bool {
    StandIn::of(value).is_none() && !value.may_lack_order()
}

/// The rows whose values can all be compared.
fn comparable(mut rows: Vec<Vec<Datum>>) -> Vec<Vec<Datum>> {
    rows.retain(|row| row.iter().all(is_comparable));
    rows
}

/// Pairs the values that can be compared with the pieces of their rows.
fn spread(values: &[Vec<Datum>], sampled: &[Row]) -> Spread<Vec<Datum>> {
    let is_known = |row: &[Datum]| row.iter().all(|value| !value.is_null() && is_comparable(value));
    let known = values.iter().zip(sampled).filter(|(values, _)| is_known(values));
    Spread::new(known.map(|(values, row)| (values.clone(), row.piece)).collect())
}
