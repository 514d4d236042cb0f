//! Rewrites: every row of a table is read, checked and written to another storage, while nobody writes to the table.

use std::collections::HashMap;
use std::sync::Arc;

use futures::FutureExt;
use futures::stream::{FuturesUnordered, StreamExt};
use meridian_catalog::{
    CatalogChange, CatalogSnapshot, Hold, Holds, IndexId, Job, JobPhase, JobWork, NewStorage, REWRITE_LOCK,
    SharedRange, TableDesc, TableId, TableRef,
};
use meridian_datum::{Datum, Result, SqlError, SqlState};
use meridian_exec::for_schema::{Exclusion, key_text};
use meridian_exec::table::{IndexWriter, TableWriter};
use meridian_exec::{Statement, contained, sql_error, transact_sql};
use meridian_kv_api::{Attempts, KvTxn, KvWrite, Locking};
use meridian_plan::PlannedStatement;
use meridian_tuning::tunable;
use meridian_types::Key;

use crate::alter::Alteration;
use crate::jobs::{Directive, Running, cancelled};
use crate::rows::RowPages;
use crate::{DdlServices, backfill, claims, sequence};

tunable! {
    /// Pages of a rewrite whose commits are under way while the next one is read: enough to hide a quorum's disks.
    const PAGES_UNDER_WAY: usize = 4, small = 2;
}

fn locked(mut table: TableDesc) -> TableDesc {
    table.storage_parameters.push((REWRITE_LOCK.to_owned(), "on".to_owned()));
    table
}

/// ALTER TABLE that looks at rows or moves them.
pub(crate) async fn online(
    services: &DdlServices,
    old: &TableRef,
    alteration: Alteration,
    planned: &Arc<PlannedStatement>,
) -> Result<()> {
    let mut lock = locked(old.next());
    // What is undone leaves entries for a while, so the numbers of its indexes are not used again.
    lock.next_index = alteration.table.next_index;
    let phase = if alteration.rewrites { JobPhase::Rewrite } else { JobPhase::Validation };
    let work = JobWork::Rewrite {
        old: old.storage,
        new: alteration.table.storage,
        first_index: IndexId(old.next_index),
        family: alteration.table.family().map(|family| family.id),
    };
    // The record lacks the new descriptor and the conversions, so their holds do not follow from it.
    let catalog = services.catalog.latest();
    let mut holds = Holds::of_change(old, &alteration.table, &catalog);
    holds.use_objects(planned.uses.iter().copied(), &catalog);
    holds.extend(alteration.sequences().filter_map(|change| match change {
        CatalogChange::ReplaceObject(sequence) => Some(Hold::Replaces(TableId(sequence.id().0))),
        CatalogChange::DropObject(id) => Some(Hold::Replaces(TableId(id.0))),
        _ => None,
    }));
    let job = Job { holds, ..services.new_job(work, phase, old).await? };
    let (job, at) = services.begin_job(job, lock.clone(), Vec::new()).await?;
    let id = job.id;
    let (runner, old, planned) = (services.detached(), old.clone(), planned.clone());
    // Ends with the job, or with its lease. Among the statements: the table's writers wait for it.
    let task = tokio::spawn(meridian_kv_api::trips::inherit(async move {
        let running = Running::begun(&runner, job, at);
        running.with_lease(run(&runner, &running, &old, &lock, &alteration, &planned)).await
    }));
    services.follow(id, task).await
}

/// Brings a rewrite to its end, done or undone.
async fn run(
    services: &DdlServices,
    running: &Running,
    old: &TableRef,
    lock: &TableDesc,
    alteration: &Alteration,
    planned: &Arc<PlannedStatement>,
) -> Result<Directive> {
    let mut error = match contained(rows(services, running, old, alteration, planned)).await {
        Ok(Directive::Go) => None,
        // What is locked does not rest.
        Ok(Directive::Cancel | Directive::Pause) => Some(cancelled()),
        Err(e) => Some(e),
    };
    loop {
        // Whatever is said of the table and of its sequences may have changed meanwhile.
        let catalog = services.catalog.acquire().await.map_err(sql_error)?.snapshot().clone();
        let Some(current) = catalog.table(old.id) else { return running.abandon().await };
        let (mut changes, is_undone) = (vec![running.over(error.as_ref())?], error.is_some());
        let mut planned_on = None;
        if !is_undone {
            for change in alteration.sequences() {
                changes.push(sequence::with_annotations(change, &catalog, &current.owner));
                // A sequence has no version of its own by which the store could refuse an outdated one.
                planned_on = Some(catalog.version());
            }
            changes.extend(alteration.stale_statistics(services));
            changes.extend(crate::pieces::remove_later(services, old, &alteration.table).await?);
        }
        if alteration.rewrites {
            let unused = if is_undone { &alteration.table } else { &**old };
            changes.push(services.clean_later(&running.job(), unused, None, is_undone).await?);
        } else {
            let (gone, unused) = if is_undone {
                (&alteration.table, &alteration.new_indexes)
            } else {
                (&**old, &alteration.dropped_indexes)
            };
            for id in unused {
                changes.push(services.clean_later(&running.job(), gone, Some(*id), is_undone).await?);
            }
        }
        let next = if is_undone { TableDesc::clone(old) } else { alteration.table.clone() };
        let (version, next_index) = (current.version + 1, lock.next_index);
        let mut notes = current.notes.clone();
        notes.repeat_dependents(&old.notes, &next.notes);
        let owner = current.owner.clone();
        let mut next = TableDesc { version, quiet_changes: 0, next_index, notes, owner, ..next };
        if !is_undone {
            next.repeat_hints(old, &alteration.table);
        }
        changes.push(CatalogChange::ReplaceTable(Box::new(next)));
        let last = DdlServices { planned_on, ..services.clone() };
        match last.change(changes).await {
            Ok(_) => return error.map_or(Ok(Directive::Go), Err),
            Err(e) if !is_undone && e.state == SqlState::DUPLICATE_TABLE => error = Some(e),
            Err(e) if running.may_retry(&e).await? => {}
            Err(e) => return Err(e),
        }
    }
}

/// Ends a rewrite whose node has died. The table is as it was before; the storage or the entries that the dead node has
/// written are removed.
pub(crate) async fn undo(
    services: &DdlServices,
    running: &Running,
    old: TableId,
    new: TableId,
    first_index: IndexId,
    family: Option<TableId>,
) -> Result<Directive> {
    let failure = if running.directive() == Directive::Cancel {
        cancelled()
    } else {
        SqlError::new(SqlState::SYSTEM_ERROR, "the node that ran the schema change was lost")
    };
    loop {
        let mut changes = vec![running.over(Some(&failure))?];
        if old != new {
            let shared = family.map(SharedRange::Family);
            let work = JobWork::Clean { storage: new, index: None, forget: false, unread: true, shared };
            changes.push(services.queue_after(&running.job(), work).await?);
        }
        // A table that was dropped meanwhile takes its storage along.
        if let Some(desc) = services.current(running.table()).await? {
            assert!(desc.storage == old, "the storage of a table changes together with the end of the job");
            let mut next = desc.next();
            next.storage_parameters.retain(|(name, _)| name != REWRITE_LOCK);
            changes.push(CatalogChange::ReplaceTable(Box::new(next)));
            let own = (first_index.0..desc.next_index).filter(|_| old == new).map(IndexId);
            for id in own.filter(|id| desc.index(*id).is_none()) {
                changes.push(services.clean_later(&running.job(), &desc, Some(id), true).await?);
            }
        }
        match services.change(changes).await {
            Ok(_) => return Err(failure),
            Err(e) if running.may_retry(&e).await? => {}
            Err(e) => return Err(e),
        }
    }
}

async fn rows(
    services: &DdlServices,
    running: &Running,
    old: &TableRef,
    alteration: &Alteration,
    planned: &Arc<PlannedStatement>,
) -> Result<Directive> {
    let statement = services.reading(planned).await?;
    alteration.register_sequences(&statement);
    check_apart(&statement.catalog, old, alteration)?;
    let _reserved = services.catalog.reserve(&statement.catalog, NewStorage::Tables(&[&alteration.table]));
    let copy = Copier::new(&statement.catalog, &alteration.table)?;
    let mut pages = RowPages::new(&statement, old, Locking::SHARED)?;
    let mut under_way = FuturesUnordered::new();
    let read = async {
        // A change that only drops or adds indexes asks nothing of the rows.
        while alteration.needs_lock()
            && let Some((keys, batch)) = pages.next().await?
        {
            if running.directive() != Directive::Go {
                return Ok(running.directive());
            }
            running.progress(keys.len() as u64).await;
            let rows = alteration.map(statement.ctx(), batch).await?;
            if !alteration.rewrites {
                continue;
            }
            let rows: Vec<Vec<Datum>> = (0..rows.len()).map(|r| rows.row(r)).collect();
            under_way.push(copy.commit(services, running, &statement, rows));
            // Begins the new one, and waits for one where enough are under way.
            while let Some(ended) = if PAGES_UNDER_WAY.is_reached_by(under_way.len()) {
                under_way.next().await
            } else {
                under_way.next().now_or_never().flatten()
            } {
                ended?;
            }
        }
        Ok(Directive::Go)
    };
    let read = read.await;
    // To the end of each, whatever the others met: nothing is written to a storage that is given up.
    let mut written = Ok(());
    while let Some(ended) = under_way.next().await {
        written = written.and(ended);
    }
    written?;
    match read? {
        Directive::Go => {}
        stopped => return Ok(stopped),
    }
    let table = &alteration.table;
    if alteration.rewrites {
        let statement = services.reading(planned).await?;
        check_exclusions(&statement, &statement.catalog, table).await?;
    }
    if alteration.new_indexes.is_empty() {
        return Ok(Directive::Go);
    }
    let spans = backfill::spans(services, &statement.catalog, table).await?;
    running.begin_phase(JobPhase::Backfill, None, Vec::new());
    let indexes = backfill::entries(&statement.catalog, table, &alteration.new_indexes)?;
    match backfill::fill(services, &statement.catalog, running, table, &indexes, spans).await? {
        Directive::Go => {}
        stopped => return Ok(stopped),
    }
    running.begin_phase(JobPhase::Validation, None, Vec::new());
    let statement = services.reading(planned).await?;
    let indexes = backfill::entries(&statement.catalog, table, &alteration.new_indexes)?;
    backfill::validate(running, &statement, table, indexes).await
}

/// A storage moves by itself, not together with others that lie in it or around it.
pub(crate) fn check_apart(catalog: &CatalogSnapshot, old: &TableDesc, alteration: &Alteration) -> Result<()> {
    let is_interleaved = alteration.table.interleave.is_some() || catalog.children(old.id).next().is_some();
    if alteration.rewrites && is_interleaved {
        return Err(interleaved());
    }
    Ok(())
}

#[cold]
pub(crate) fn interleaved() -> SqlError {
    SqlError::unsupported("rewriting the rows of an interleaved table").with_hint(
        "Run ALTER TABLE ... SET NO INTERLEAVE on the nested tables first, children before parents.",
    )
}

/// The same within the statement's transaction. The rows are locked, all of them and the gaps between, so that none is
/// written on the old schema any more. The old storage stays as it is for those who read below the activation, and is
/// removed by a job.
pub(crate) async fn in_transaction(
    statement: &Statement,
    catalog: &CatalogSnapshot,
    old: &TableRef,
    alteration: &Alteration,
) -> Result<()> {
    check_apart(&statement.catalog, old, alteration)?;
    let copy = Copier::new(catalog, &alteration.table)?;
    let mut pages = RowPages::new(statement, old, Locking::SHARED)?;
    while let Some((_, batch)) = pages.next().await? {
        let rows = alteration.map(statement.ctx(), batch).await?;
        if !alteration.rewrites {
            continue;
        }
        let rows: Vec<Vec<Datum>> = (0..rows.len()).map(|r| rows.row(r)).collect();
        let writes = copy.writes(statement, &*statement.txn, &rows).await?;
        statement.wait(statement.txn.write(writes)).await?;
    }
    if alteration.rewrites {
        check_exclusions(statement, catalog, &alteration.table).await?;
    }
    Ok(())
}

/// Checks the exclusion constraints and deferrable keys of rewritten rows. Their entries do not collide in [`Copier`].
async fn check_exclusions(statement: &Statement, catalog: &CatalogSnapshot, table: &TableDesc) -> Result<()> {
    let ids: Vec<IndexId> = table.indexes.iter().filter(|i| i.excluded.is_some()).map(|i| i.id).collect();
    for exclusion in Exclusion::of(catalog, &backfill::entries(catalog, table, &ids)?)? {
        exclusion.check_all(statement, &*statement.txn, table, &mut |_| Ok(())).await?;
    }
    Ok(())
}

/// Writes rows to the new storage.
struct Copier<'a> {
    table: &'a TableDesc,
    writer: TableWriter,
}

impl<'a> Copier<'a> {
    fn new(catalog: &CatalogSnapshot, table: &'a TableDesc) -> Result<Self> {
        Ok(Copier { table, writer: TableWriter::ignoring_lock(catalog, table)? })
    }

    /// The writes of rows, none of which may agree with another on a unique key.
    async fn writes(
        &self,
        statement: &Statement,
        txn: &dyn KvTxn,
        rows: &[Vec<Datum>],
    ) -> Result<Vec<KvWrite>> {
        let mut writes = Vec::with_capacity(rows.len() * (1 + self.writer.secondary.len()));
        let mut keys: HashMap<Key, (usize, &IndexWriter)> = HashMap::with_capacity(rows.len());
        for (at, row) in rows.iter().enumerate() {
            for index in self.writer.unique_indexes() {
                // Equal values in two regions meet only at their claim.
                let key = match claims::of_row(index, row)? {
                    Some(claim) => Some(claim.key),
                    None => index.constrained_key(row)?,
                };
                if let Some(key) = key
                    && keys.insert(key, (at, index)).is_some()
                {
                    return Err(self.duplicated(statement, index, row));
                }
            }
            self.writer.insert(self.writer.primary.key(row)?, row, &mut writes)?;
        }
        let keys: Vec<(Key, (usize, &IndexWriter))> = keys.into_iter().collect();
        let wanted = keys.iter().map(|(k, _)| k.clone()).collect();
        let found = statement.wait(txn.multi_get(wanted, Locking::EXCLUSIVE)).await?;
        if let Some(at) = found.iter().position(Option::is_some) {
            let (row, index) = keys[at].1;
            return Err(self.duplicated(statement, index, &rows[row]));
        }
        Ok(writes)
    }

    #[cold]
    fn duplicated(&self, statement: &Statement, index: &IndexWriter, row: &[Datum]) -> SqlError {
        let message = format!("could not create unique index \"{}\"", index.name);
        let error = SqlError::new(SqlState::UNIQUE_VIOLATION, message)
            .with_detail(format!("{} is duplicated.", key_text(statement, self.table, index, row)))
            .with_table(statement.catalog.schema_name(self.table), self.table.name.clone())
            .with_constraint(index.name.clone());
        statement.name_row(error, self.table, row)
    }

    /// Commits rows in a transaction of their own.
    async fn commit(
        &self,
        services: &DdlServices,
        running: &Running,
        statement: &Statement,
        rows: Vec<Vec<Datum>>,
    ) -> Result<()> {
        let rows = &rows;
        transact_sql(&*services.kv, Attempts::ONCE, |txn| async move {
            statement.checkpoint().await?;
            let writes = self.writes(statement, &*txn, rows).await?;
            statement.wait(txn.write(writes)).await?;
            txn.limit_commit_timestamp(running.lease_end());
            let committed = statement.wait(txn.commit()).await;
            if !meridian_exec::is_ambiguous(&committed) {
                return committed.map(drop);
            }
            // Whether the rows are there is found out by looking: the next attempt would meet its own rows.
            match self.is_there(statement, services, rows).await {
                Ok(true) => Ok(()),
                Ok(false) => Err(SqlError::conflict("a batch of the table's rows was not committed")),
                Err(_) => committed.map(drop),
            }
        })
        .await
    }

    async fn is_there(
        &self,
        statement: &Statement,
        services: &DdlServices,
        rows: &[Vec<Datum>],
    ) -> Result<bool> {
        let Some(row) = rows.first() else { return Ok(true) };
        let key = &self.writer.primary.key(row)?;
        transact_sql(&*services.kv, Attempts::ONCE, |txn| async move {
            Ok(statement.wait(txn.get(key.clone(), Locking::SHARED)).await?.is_some())
        })
        .await
    }
}
