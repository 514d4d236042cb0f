//! CREATE INDEX and DROP INDEX.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use bytes::Bytes;
use meridian_catalog::{
    CatalogChange, CatalogSnapshot, ColumnId, IndexDesc, IndexId, IndexState, JobPhase, JobWork, Part,
    TableDesc, TableRef,
};
use meridian_datum::{Datum, Result, SqlError, SqlState};
use meridian_exec::Statement;
use meridian_exec::for_schema::{Exclusion, key_text};
use meridian_exec::table::{IndexReader, IndexWriter};
use meridian_kv_api::{KvTxn, KvWrite, Locking, NewRows};
use meridian_plan::ddl::{AlterAction, Ddl, NewIndex};
use meridian_tuning::{shortcut, tunable};
use meridian_types::{Key, KeyValues};

use crate::alter::Alteration;
use crate::jobs::{Directive, Running, cancelled, is_outage};
use crate::labels::with_new_labels;
use crate::rows::RowPages;
use crate::{DdlServices, backfill, claims, create, foreign_key, near};

shortcut! {
    /// A transaction writes a new index's entries without a lookup for each.
    const BULK_ENTRIES;
}

tunable! {
    /// Entries that a transaction loads at a time.
    const LOT_BYTES: usize = 8 << 20, small = 128;
    /// Fewer entries are buffered like other writes, because a load leaves marks at its shards.
    const LOAD_BYTES_MIN: usize = 256 << 10, small = 64;
}

/// Takes a table's next numbers of columns for the expressions of a new index.
pub(crate) fn expression_columns(desc: &mut TableDesc, new: &NewIndex) -> Vec<ColumnId> {
    let first = desc.next_column;
    desc.next_column += new.expressions.len() as u32;
    (first..desc.next_column).map(ColumnId).collect()
}

/// Adds an index to a table's next version.
async fn add(services: &DdlServices, desc: &mut TableDesc, new: &NewIndex) -> Result<IndexId> {
    let mut ids: Vec<_> = desc.columns.iter().map(|c| c.id).collect();
    ids.extend(expression_columns(desc, new));
    let id = IndexId(desc.next_index);
    desc.next_index += 1;
    let mut index = create::index(services, new, id, &ids, IndexState::Public).await?;
    index.near = near::learn(services, desc, &index).await?;
    desc.indexes.push(index);
    desc.lay_out_indexes(id);
    desc.set_index_parameters(id, &new.parameters);
    Ok(id)
}

/// A copy of an index under the table's next numbers, which has no entries yet.
pub(crate) fn renumbered(desc: &mut TableDesc, old: &IndexDesc) -> IndexDesc {
    let mut index = IndexDesc { id: IndexId(desc.next_index), memo: Default::default(), ..old.clone() };
    desc.next_index += 1;
    for expression in &mut index.expressions {
        let (old, new) = (expression.id, ColumnId(desc.next_column));
        index.columns.iter_mut().filter(|part| part.column == old).for_each(|part| part.column = new);
        (expression.id, desc.next_column) = (new, new.0 + 1);
    }
    index
}

/// Replaces an index by one that has yet to be filled, under the settings of the REINDEX. Returns its number.
/// A partitioned index has no entries, and only takes the settings.
pub(crate) async fn renew(
    services: &DdlServices,
    statement: &Statement,
    desc: &mut TableDesc,
    id: IndexId,
) -> Result<Option<IndexId>> {
    let at = desc.indexes.iter().position(|index| index.id == id).ok_or_else(meridian_exec::outdated_plan)?;
    let reads = meridian_plan::index_reads(&statement.catalog, desc, &desc.indexes[at])?;
    desc.indexes[at].settings = meridian_plan::index_settings(&statement.catalog, reads, &statement.eval);
    desc.indexes[at].memo = Default::default();
    if desc.partitioning.is_some() {
        return Ok(None);
    }
    let old = desc.indexes.remove(at);
    let mut new = renumbered(desc, &old);
    new.near = near::learn(services, desc, &new).await?;
    desc.notes.pass_on(Part::Index(id), Part::Index(new.id));
    for (old, new) in old.expressions.iter().zip(&new.expressions) {
        desc.notes.pass_on(Part::Column(old.id), Part::Column(new.id));
    }
    desc.indexes.insert(at, new);
    Ok(Some(desc.indexes[at].id))
}

/// A table's next version with more indexes, and those of them that have to be filled.
pub(crate) async fn add_public(
    services: &DdlServices,
    table: &TableDesc,
    news: &[&NewIndex],
) -> Result<(TableDesc, Vec<IndexId>)> {
    let mut desc = table.next();
    let mut ids = Vec::with_capacity(news.len());
    for new in news {
        // A job that fails at another index would not take the name back.
        if news.len() > 1 || !foreign_key::name_finder(&mut desc, new) {
            ids.push(add(services, &mut desc, new).await?);
        }
    }
    Ok((desc, ids))
}

/// Fills the new indexes of a change that does nothing else, in one job. The hidden indexes that they replace stay until
/// its end.
pub(crate) async fn build(services: &DdlServices, old: &TableRef, alteration: Alteration) -> Result<()> {
    let Alteration { table: mut first, new_indexes, .. } = alteration;
    let new = first.indexes.iter().filter(|index| new_indexes.contains(&index.id)).cloned();
    let unfilled = new.map(|index| IndexDesc { state: IndexState::WriteOnly, ..index });
    let indexes: Vec<IndexDesc> = old.indexes.iter().cloned().chain(unfilled).collect();
    first.indexes = indexes;
    make(services, old, first, IndexId(old.next_index)).await
}

/// Makes the indexes from `first` on that a table's next version has.
pub(crate) async fn make(
    services: &DdlServices,
    table: &TableRef,
    desc: TableDesc,
    first: IndexId,
) -> Result<()> {
    let work = JobWork::AddIndexes { first, count: desc.next_index - first.0 };
    let job = services.new_job(work, JobPhase::Waiting, table).await?;
    services.run_new_job(job, desc, Vec::new()).await
}

/// Whether the table still has the indexes that are being made.
pub(crate) fn has_all(table: &TableDesc, ids: &[IndexId]) -> bool {
    ids.iter().all(|id| table.index(*id).is_some())
}

/// Brings new indexes to their end, readable or gone.
pub(crate) async fn run(services: &DdlServices, running: &Running, ids: &[IndexId]) -> Result<Directive> {
    let filled = match running.directive() {
        Directive::Cancel => Ok(Directive::Cancel),
        Directive::Go | Directive::Pause => {
            with_new_labels(services, |services| async move { fill(&services, running, ids).await }).await
        }
    };
    let mut error = match filled {
        Ok(Directive::Go) => None,
        Ok(Directive::Cancel) => Some(cancelled()),
        Ok(Directive::Pause) => return Ok(Directive::Pause),
        // The lease runs out, and somebody goes on.
        Err(e) if is_outage(&e) => return Err(e),
        Err(e) => Some(e),
    };
    loop {
        let desc = services.current(running.table()).await?;
        let Some(desc) = desc.filter(|t| has_all(t, ids)) else { return running.abandon().await };
        let mut next = desc.next();
        let mut changes = vec![running.over(error.as_ref())?];
        if error.is_none() {
            let made = next.indexes.iter_mut().filter(|i| ids.contains(&i.id));
            made.for_each(|i| i.state = IndexState::Public);
            // A hidden index is built because the declared one is about to be dropped.
            if !next.indexes.iter().any(|i| i.is_internal && ids.contains(&i.id)) {
                changes.extend(foreign_key::drop_replaced_finders(services, &mut next).await?);
            }
            changes.extend(near::exchange(services, &mut next, ids).await?);
        } else {
            next.indexes.retain(|i| !ids.contains(&i.id));
            for id in ids {
                changes.push(services.clean_later(&running.job(), &desc, Some(*id), true).await?);
            }
        }
        changes.push(CatalogChange::ReplaceTable(Box::new(next)));
        match running.conclude(services, changes, error.is_none()).await {
            Ok(true) => return error.map_or(Ok(Directive::Go), Err),
            Ok(false) => error = Some(cancelled()),
            Err(e) if running.may_retry(&e).await? => {}
            Err(e) => return Err(e),
        }
    }
}

/// DROP INDEX as changes of tables, if a foreign key may need a replacement; else nothing. Of several indexes, any may be
/// the last one that serves a key.
pub(crate) fn drops_as_alterations(indexes: &[(TableRef, IndexId)]) -> Vec<Ddl> {
    let has_keys = indexes.iter().any(|(table, _)| !table.foreign_keys.is_empty());
    if !has_keys || !indexes.iter().any(|(table, id)| table.exceeds_finder(*id)) {
        return Vec::new();
    }
    let alter = |(table, index): &(TableRef, IndexId)| Ddl::AlterTable {
        table: table.clone(),
        actions: vec![AlterAction::DropUnique { index: *index }],
    };
    indexes.iter().map(alter).collect()
}

/// Tables without some of their indexes, and the removal of the entries. From the moment on at which the change takes
/// effect nobody reads the indexes or writes to them, so one step is enough.
pub(crate) async fn remove(
    services: &DdlServices,
    indexes: &[(TableRef, IndexId)],
) -> Result<Vec<CatalogChange>> {
    let mut tables: Vec<TableDesc> = Vec::new();
    let mut changes = Vec::with_capacity(2 * indexes.len());
    for (table, id) in indexes {
        let at = tables.iter().position(|t| t.id == table.id).unwrap_or_else(|| {
            tables.push(table.next());
            tables.len() - 1
        });
        if foreign_key::remove_index(&mut tables[at], *id) {
            changes.push(services.clean_table_later(table, Some(*id)).await?);
        }
    }
    changes.extend(tables.into_iter().map(|table| CatalogChange::ReplaceTable(Box::new(table))));
    Ok(changes)
}

/// What writes the entries of rows within a transaction.
struct Backfill<'a> {
    table: &'a TableDesc,
    writer: IndexWriter,
    /// Reads the primary key back from an entry.
    entry_key: IndexReader,
}

impl<'a> Backfill<'a> {
    fn new(catalog: &CatalogSnapshot, table: &'a TableDesc, id: IndexId) -> Result<Self> {
        let index =
            table.index(id).ok_or_else(|| SqlError::internal("an index was made and is not there"))?;
        Ok(Backfill {
            table,
            writer: IndexWriter::new(catalog, table, index)?,
            entry_key: IndexReader::new(catalog, table, index, &table.locator_ordinals())?,
        })
    }

    /// The entries of rows; fails when two rows agree on the key of a unique index, here or with what is there.
    async fn entries(
        &self,
        statement: &Statement,
        txn: &dyn KvTxn,
        rows: &[Vec<Datum>],
    ) -> Result<Vec<KvWrite>> {
        let mut writes = Vec::with_capacity(rows.len());
        let mut constrained: HashMap<Key, usize> = HashMap::new();
        for (at, row) in rows.iter().enumerate() {
            self.writer.entries(row, &mut writes)?;
            if let Some(key) = self.writer.constrained_key(row)?
                && constrained.insert(key, at).is_some()
            {
                return Err(self.duplicated(statement, row));
            }
        }
        writes.extend(self.claims(statement, txn, rows).await?);
        if !constrained.is_empty() {
            let wanted: Vec<(Key, usize)> = constrained.into_iter().collect();
            let keys = wanted.iter().map(|(k, _)| k.clone()).collect();
            let found = statement.wait(txn.multi_get(keys, Locking::EXCLUSIVE)).await?;
            for ((key, at), value) in wanted.iter().zip(found) {
                let Some(value) = value else { continue };
                // A live writer may have been here already: the row's own entry is no conflict.
                let owner = self.entry_key.read_row(key.as_bytes(), &value)?;
                let own: Vec<Datum> =
                    self.table.locator_ordinals().iter().map(|&o| rows[*at][o].clone()).collect();
                if owner != own {
                    return Err(self.duplicated(statement, &rows[*at]));
                }
            }
        }
        Ok(writes)
    }

    /// The claims of rows; fails when two regions have one value. The index is new, so each claim has its entry.
    async fn claims(
        &self,
        statement: &Statement,
        txn: &dyn KvTxn,
        rows: &[Vec<Datum>],
    ) -> Result<Vec<KvWrite>> {
        let (mut writes, mut owners, mut seen) = (Vec::new(), Vec::new(), HashSet::new());
        for row in rows {
            let Some(claim) = claims::of_row(&self.writer, row)? else { continue };
            if !seen.insert(claim.key.clone()) {
                return Err(self.duplicated(statement, row));
            }
            writes.push(claim);
            owners.push(row);
        }
        if !writes.is_empty() {
            let keys = writes.iter().map(|claim| claim.key.clone()).collect();
            let found = statement.wait(txn.multi_get(keys, Locking::EXCLUSIVE)).await?;
            let differs =
                |(claim, found): (&KvWrite, &Option<Bytes>)| found.is_some() && *found != claim.value;
            if let Some(at) = writes.iter().zip(&found).position(differs) {
                return Err(self.duplicated(statement, owners[at]));
            }
        }
        Ok(writes)
    }

    #[cold]
    fn duplicated(&self, statement: &Statement, row: &[Datum]) -> SqlError {
        let message = format!("could not create unique index \"{}\"", self.writer.name);
        let error = SqlError::new(SqlState::UNIQUE_VIOLATION, message)
            .with_detail(format!("{} is duplicated.", key_text(statement, self.table, &self.writer, row)))
            .with_table(statement.catalog.schema_name(self.table), self.table.name.clone())
            .with_constraint(self.writer.name.clone());
        statement.name_row(error, self.table, row)
    }
}

/// Writes the entries of all rows while the table is in use, and compares them where that is called for, from where the
/// job stands.
pub(crate) async fn fill(services: &DdlServices, running: &Running, ids: &[IndexId]) -> Result<Directive> {
    let planned = Arc::new(crate::placeholder());
    if running.job().phase != JobPhase::Validation {
        let statement = services.reading(&planned).await?;
        let table = services.current(running.table()).await?;
        let Some(table) = table.filter(|t| has_all(t, ids)) else { return running.abandon().await };
        if running.job().phase == JobPhase::Waiting {
            let spans = backfill::spans(services, &statement.catalog, &table).await?;
            let total = backfill::count(services, &statement, &table, &spans).await?;
            running.begin_phase(JobPhase::Backfill, total, spans);
        }
        let left = running.job().rest;
        let indexes = backfill::entries(&statement.catalog, &table, ids)?;
        let filled = backfill::fill(services, &statement.catalog, running, &table, &indexes, left).await?;
        let is_constraint = |id: &IndexId| table.index(*id).is_some_and(|i| i.unique || i.excluded.is_some());
        if filled != Directive::Go || !ids.iter().any(is_constraint) {
            return Ok(filled);
        }
        backfill::fence_writers(services, running, ids).await?;
    }
    let statement = services.reading(&planned).await?;
    let table = services.current(running.table()).await?;
    let Some(table) = table.filter(|t| has_all(t, ids)) else { return running.abandon().await };
    let indexes = backfill::entries(&statement.catalog, &table, ids)?;
    backfill::validate(running, &statement, &table, indexes).await
}

/// Writes the entries of all rows within the statement's transaction. The rows are locked, shared, and the gaps between
/// them: whoever writes one without its entry needs its primary key exclusively, and finds no timestamp below the
/// activation.
pub(crate) async fn backfill_in_transaction(
    statement: &Statement,
    catalog: &CatalogSnapshot,
    table: &TableDesc,
    ids: &[IndexId],
) -> Result<()> {
    if ids.is_empty() {
        return Ok(());
    }
    if table.id.is_temporary() || !write_in_bulk(statement, catalog, table, ids).await? {
        let works = ids.iter().map(|id| Backfill::new(catalog, table, *id)).collect::<Result<Vec<_>>>()?;
        let mut pages = RowPages::new(statement, table, Locking::SHARED)?;
        while let Some((_, batch)) = pages.next().await? {
            let rows: Vec<Vec<Datum>> = (0..batch.len()).map(|r| batch.row(r)).collect();
            for work in &works {
                let writes = work.entries(statement, &*statement.txn, &rows).await?;
                statement.wait(statement.txn.write(writes)).await?;
            }
        }
    }
    for exclusion in Exclusion::of(catalog, &backfill::entries(catalog, table, ids)?)? {
        exclusion.check_all(statement, &*statement.txn, table, &mut |_| Ok(())).await?;
    }
    Ok(())
}

/// Writes the entries of all rows without a lookup for each. Returns `false` if they must be written one by one, which
/// names a duplicate key. The entries written so far may stay then.
async fn write_in_bulk(
    statement: &Statement,
    catalog: &CatalogSnapshot,
    table: &TableDesc,
    ids: &[IndexId],
) -> Result<bool> {
    if !BULK_ENTRIES.is_allowed() {
        return Ok(false);
    }
    let encoder = backfill::Encoder::new(catalog, table, &backfill::entries(catalog, table, ids)?)?;
    let is_unique = ids.iter().any(|id| table.index(*id).is_some_and(|index| index.unique));
    let mut pages = RowPages::read_by(statement, table, encoder.reader.clone(), Locking::SHARED)?;
    let mut is_loading = false;
    loop {
        let (mut lot, mut bytes): (Vec<KeyValues>, usize) = (Vec::new(), 0);
        while !LOT_BYTES.is_reached_by(bytes)
            && let Some(page) = pages.next_stored().await?
        {
            let (_, entries) = encoder.encode(&page.rows)?;
            bytes += entries.bytes();
            lot.push(entries);
        }
        if bytes == 0 {
            return Ok(true);
        }
        // More rows may follow a full lot.
        is_loading |= LOAD_BYTES_MIN.is_reached_by(bytes) || bytes >= LOT_BYTES.get();
        if !is_loading {
            if !is_unique {
                let writes = lot
                    .into_iter()
                    .flatten()
                    .map(|(key, value)| KvWrite { key, value: Some(value) })
                    .collect();
                statement.wait(statement.txn.write(writes)).await?;
            }
            return Ok(!is_unique);
        }
        let (unique, others) = if is_unique { (lot, Vec::new()) } else { (Vec::new(), lot) };
        let loading = statement.wait(statement.txn.clone().begin_load(NewRows { unique, others })).await?;
        if !statement.wait(loading).await? {
            return Ok(false);
        }
    }
}
