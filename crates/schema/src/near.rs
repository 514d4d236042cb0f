//! The lists of an index of vectors, which it learns from the rows: when it is made, and again when its table has
//! grown.
//!
//! Other lists mean other entries. So a job builds a hidden *replacement* like any new index, and the job's last step
//! gives it the name, the oid and the notes of the old one (docs/decisions/0054).

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use meridian_catalog::{
    CatalogChange, CatalogSnapshot, IndexDesc, IndexId, IndexState, Job, JobWish, JobWork, NearDesc, Part,
    TableDesc, TableId,
};
use meridian_datum::plain::near::{LISTS_MAX, Lists};
use meridian_datum::{Datum, Result, SqlError, SqlState};
use meridian_exec::outdated_plan;
use meridian_exec::table::IndexWriter;
use meridian_types::Gate;

use crate::{DdlServices, placeholder};

/// A list is learnt from so many vectors at least.
const VECTORS_PER_LIST: usize = 8;
const SAMPLE_MAX: usize = 20_000;
/// Lists of an index of a small table.
const LISTS_MIN: usize = 16;
/// A search reads all entries of a smaller table quickly enough.
const ROWS_MIN: usize = 1_000;
/// The longest wait for a load or a transaction block that has claimed the table. Later ones wait behind the learner.
const LOCK_TIMEOUT: Duration = Duration::from_secs(1);

/// How many lists an index should have. `said` is its `WITH (lists = n)`.
fn count_for(said: Option<u32>, rows: usize, vectors: usize) -> usize {
    let wanted = said.map_or(rows.isqrt().clamp(LISTS_MIN, LISTS_MAX), |said| said as usize);
    wanted.min(1 + vectors / VECTORS_PER_LIST)
}

/// `true` if so many learnt lists are worth a new index. As each one doubles the count, all of them together cost less
/// than twice the last.
fn improves(count: usize, old: &Lists) -> bool {
    !old.is_learnt() || count >= 2 * old.count()
}

/// The number of a table's rows, and the vectors that one of its indexes has for a sample of them.
async fn vectors_of(
    services: &DdlServices,
    table: &TableDesc,
    index: &IndexDesc,
) -> Result<(u64, Vec<Datum>)> {
    let statement = services.reading(&Arc::new(placeholder())).await?;
    // A table of the same transaction has no rows that others see. A column or a function of it gives no values.
    let known =
        statement.catalog.table(table.id).zip(IndexWriter::new(&statement.catalog, table, index).ok());
    let Some((stored, writer)) = known else { return Ok((0, Vec::new())) };
    let reads = writer.vector_reads(table);
    // Neither does a column that it has converted: the committed rows have the old type.
    let place = |at: &usize| {
        let own = &table.columns[*at];
        stored.columns.iter().position(|c| c.id == own.id && c.ty == own.ty)
    };
    let Some(places) = reads.iter().map(place).collect::<Option<Vec<usize>>>() else {
        return Ok((0, Vec::new()));
    };
    let (rows, sample) = services.column_sample(&statement, stored, &places, SAMPLE_MAX).await?;
    let (mut row, mut vectors) = (vec![Datum::Null; table.columns.len()], Vec::new());
    for values in sample {
        reads.iter().zip(values).for_each(|(at, value)| row[*at] = value);
        // The backfill reports a row that the index cannot take.
        vectors.extend(writer.vector_of(&row).ok().filter(|vector| !vector.is_null()));
    }
    Ok((rows, vectors))
}

/// New lists for an index of the table, in place of `old`.
async fn lists_of(
    services: &DdlServices,
    table: &TableDesc,
    index: &IndexDesc,
    old: &NearDesc,
) -> Result<NearDesc> {
    let dimensions = table.part_type(table.ordinal(index.columns[0].column)).type_modifier() as usize;
    let (distance, said) = (old.lists.distance(), old.said);
    let (rows, sample) = vectors_of(services, table, index).await?;
    let count = count_for(said, rows as usize, sample.len());
    // Some seconds of work for many lists.
    let learnt = tokio::task::spawn_blocking(move || Lists::of(distance, dimensions, count, &sample));
    let lists = learnt.await.map_err(|e| SqlError::internal(format!("lists were not made: {e}")))?;
    Ok(NearDesc { lists, said })
}

/// The lists of an index that is about to be made; `None` for one of other values than vectors.
pub(crate) async fn learn(
    services: &DdlServices,
    table: &TableDesc,
    index: &IndexDesc,
) -> Result<Option<NearDesc>> {
    let Some(drawn) = &index.near else { return Ok(None) };
    let mut table = table.clone();
    let index = IndexDesc { memo: Default::default(), ..index.clone() };
    table.indexes.push(index.clone());
    lists_of(services, &table, &index, drawn).await.map(Some)
}

/// The indexes of a table whose lists do not suit the number of rows that ANALYZE has found.
pub fn outgrown_indexes<'t>(
    catalog: &CatalogSnapshot,
    table: &'t TableDesc,
) -> impl Iterator<Item = (&'t IndexDesc, &'t NearDesc)> + use<'t> {
    let rows = catalog.statistics(table.id).map_or(0, |known| known.rows as usize);
    // An older node would end the job without the exchange. A schema change stops the copies of an available table.
    let may_learn = rows >= ROWS_MIN
        && catalog.has(Gate::Catalog4)
        && table.partitioning.is_none()
        && !table.is_available();
    let public = table.indexes.iter().filter(move |index| may_learn && index.state == IndexState::Public);
    public
        .filter_map(|index| Some((index, index.near.as_ref()?)))
        .filter(move |(_, near)| improves(count_for(near.said, rows, rows), &near.lists))
}

/// A replacement has the name of the index that it replaces. No other hidden index has lists.
fn is_replacement(index: &IndexDesc) -> bool {
    index.is_internal && index.near.is_some()
}

/// Puts the replacements among `ids` in the place of their indexes. Returns the jobs that delete the old entries.
pub(crate) async fn exchange(
    services: &DdlServices,
    next: &mut TableDesc,
    ids: &[IndexId],
) -> Result<Vec<CatalogChange>> {
    let mut changes = Vec::new();
    for &id in ids {
        let Some(new) = next.index(id).filter(|index| is_replacement(index)) else { continue };
        let old = next.indexes.iter().position(|old| !old.is_internal && old.name == new.name);
        let old = old.ok_or_else(|| SqlError::internal("an index has gone while its lists were learnt"))?;
        let old = next.indexes.remove(old);
        for new in next.indexes.iter_mut().filter(|index| index.id == id) {
            (new.is_internal, new.oid) = (false, old.oid);
        }
        next.notes.pass_on(Part::Index(old.id), Part::Index(id));
        changes.push(services.clean_table_later(next, Some(old.id)).await?);
    }
    Ok(changes)
}

/// Cancels a job if it only learns lists, so that a user's schema change need not wait for it. Returns `true` for such
/// a job.
pub(crate) async fn displace(services: &DdlServices, job: &Job) -> Result<bool> {
    if !matches!(job.work, JobWork::AddIndexes { .. }) || !job.statement.starts_with(STATEMENT) {
        return Ok(false);
    }
    if job.wish == JobWish::Cancel {
        return Ok(true);
    }
    match services.wish(job.id, JobWish::Cancel).await {
        // 55000 means that the job has ended meanwhile.
        Err(error) if error.state != SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE => Err(error),
        _ => Ok(true),
    }
}

/// The beginning of the statement that the job and the history show. No client's statement begins so.
const STATEMENT: &str = "(learn the lists of ";

impl DdlServices {
    /// Gives the [outgrown](outgrown_indexes) indexes of a table new lists, while the table is in use.
    ///
    /// # Errors
    /// Another change of the table is under way, or the job has failed or was cancelled. The indexes stay as they are
    /// then.
    pub fn learn_lists(&self, id: TableId) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            let Some(table) = self.current(Some(id)).await? else { return Ok(()) };
            let outgrown: Vec<_> = outgrown_indexes(&self.catalog.latest(), &table).collect();
            if outgrown.is_empty() {
                return Ok(());
            }
            // A change that begins later gives the table another version, so this one fails at its commit.
            if table.scaffold.is_some() || self.has_job(id).await? {
                return Err(outdated_plan());
            }
            let (mut desc, mut names) = (table.next(), Vec::new());
            for (old, known) in outgrown {
                let near = lists_of(self, &table, old, known).await?;
                // The column may be mostly NULL.
                if !near.lists.is_learnt() || !improves(near.lists.count(), &known.lists) {
                    continue;
                }
                let new = crate::index::renumbered(&mut desc, old);
                let (oid, state) = (self.allocate().await?, IndexState::WriteOnly);
                desc.indexes.push(IndexDesc { oid, near: Some(near), is_internal: true, state, ..new });
                names.push(old.name.as_str());
            }
            if names.is_empty() {
                return Ok(());
            }
            let statement_text = format!("{STATEMENT}{})", names.join(", ")).into();
            let services = DdlServices { statement_text, lock_timeout: Some(LOCK_TIMEOUT), ..self.clone() };
            crate::index::make(&services, &table, desc, IndexId(table.next_index)).await
        })
    }
}
