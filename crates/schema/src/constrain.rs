//! Online ALTER TABLE that validates existing rows against new constraints.
//!
//! ```text
//!            T1                                                 T2
//! before ────┼── enforced: writers check the new constraints ───┼── after
//!            │   rows are validated, new indexes backfilled     └── or before
//! ```
//!
//! Every transaction that commits above `T1` enforces the new constraints (docs/decisions/0014). So any violating row
//! version is older than `T1`, and it is enough to read each key once, at any snapshot above `T1`. Different rows may
//! be read at different snapshots. That lets a job run for longer than old versions are kept, and lets another node
//! continue it. No plan relies on a constraint before `T2`.
//!
//! The first page of rows is checked before `T1`, so that an obviously wrong constraint never makes a writer wait.
//!
//! The hidden index of a new foreign key is built before `T1`, by the same job (`prepare`).
//!
//! If only foreign keys are new, the job reads their indexes instead of the rows, and skips equal keys. After a missing
//! parent it starts again on the rows, to name the first one that fails.

use std::sync::Arc;

use std::time::Duration;

use crate::alter::{Alteration, forget_converted};
use crate::failed_row::naming_row;
use crate::foreign_key::{self, Parents};
use crate::jobs::{Directive, Running, cancelled, is_outage};
use crate::labels::with_new_labels;
use crate::rows::RowPages;
use crate::violations::{has_nulls, is_violated};
use crate::{DdlServices, backfill, catalog_error, index, null_columns, replace, rewrite};
use meridian_catalog::{
    CatalogChange, Claims, IndexId, IndexState, Job, JobPhase, JobWork, Source, TableRef, Transition,
};
use meridian_datum::{Batch, Result, SqlError, SqlState};
use meridian_exec::table::{Decoded, IndexReader};
use meridian_exec::{Statement, sql_error};
use meridian_kv_api::{Locking, ReadWriteOptions, ScanRequest};
use meridian_plan::{Expr, PlanContext, PlannedStatement, plan_check};
use meridian_tuning::tunable;
use meridian_types::{Gate, Span};

tunable! {
    /// Rows that are read at a time: about a millisecond's work.
    const PAGE_ROWS: usize = 1_024, small = 2;
    /// A snapshot is replaced at this age, long before garbage collection can reach it.
    const SNAPSHOT_AGE: Duration = Duration::from_secs(1), small = Duration::ZERO;
}

/// Activates the intermediate version together with its job, and waits for the job.
pub(crate) async fn online(
    services: &DdlServices,
    old: &TableRef,
    alteration: Alteration,
    planned: &Arc<PlannedStatement>,
) -> Result<()> {
    check_first_page(&services.reading(planned).await?, old, &alteration).await?;
    let transition = Transition { before: old.as_ref().clone(), after: alteration.table };
    crate::refuse_fault(old, transition.fault())?;
    let first = if transition.finders().is_empty() {
        transition.enforced()
    } else {
        Box::pin(await_partitions(services, &transition)).await?;
        transition.prepared()
    };
    let job = services.new_job(JobWork::Alter, JobPhase::Waiting, old).await?;
    services
        .run_new_job(Job { transition: Some(Box::new(transition)), ..job }, first, alteration.related)
        .await
}

/// Waits within `lock_timeout` for the transactions that may take rows from partitions of the new keys' parents. The
/// first step lacks the keys and so their claims, and the job's later steps have no time limit.
async fn await_partitions(services: &DdlServices, transition: &Transition) -> Result<()> {
    let parents: Vec<_> = transition.new_keys().filter(|key| key.enforced).map(|key| key.parent).collect();
    let claims = Claims::referring(&parents, &services.catalog.latest());
    if claims.is_empty() {
        return Ok(());
    }
    let txn = services.kv.begin(ReadWriteOptions::default());
    txn.set_lock_timeout(services.lock_timeout);
    txn.take_precedence();
    let locked = services.lock_claims(&*txn, &claims).await;
    txn.rollback().await;
    locked
}

async fn check_first_page(statement: &Statement, old: &TableRef, alteration: &Alteration) -> Result<()> {
    if let Some((_, batch)) = RowPages::new(statement, old, Locking::SHARED)?.next().await? {
        alteration.map(statement.ctx(), batch).await?;
    }
    Ok(())
}

/// Runs the job: validates the rows, and then activates the new descriptor or restores the old one.
pub(crate) async fn run(services: &DdlServices, running: &Running) -> Result<Directive> {
    let transition = running.job().transition;
    let transition = transition.ok_or_else(|| SqlError::internal("a change of a table has no aim"))?;
    let goal = &*transition;
    let work = |services: DdlServices| async move {
        if goal.moves() {
            return replace::validate(&services, running).await;
        }
        match prepare(&services, running, goal).await? {
            Directive::Go => validate(&services, running, goal, &goal.finders()).await,
            stopped => Ok(stopped),
        }
    };
    let validated = match running.directive() {
        Directive::Cancel => Ok(Directive::Cancel),
        Directive::Go | Directive::Pause => with_new_labels(services, work).await,
    };
    let mut error = match validated {
        Ok(Directive::Go) => None,
        Ok(Directive::Cancel) => Some(cancelled()),
        Ok(Directive::Pause) => return Ok(Directive::Pause),
        // Leave the job unfinished. A node will adopt it when its lease expires.
        Err(e) if is_outage(&e) => return Err(e),
        Err(e) => Some(e),
    };
    loop {
        let Some(table) = services.current(running.table()).await? else { return running.abandon().await };
        if transition.moves() && services.has_children(table.id).await? {
            error.get_or_insert_with(rewrite::interleaved);
        }
        let unused = transition.unused(error.is_none());
        let end = transition.end(&table, error.is_none());
        let gone = |c: &&meridian_catalog::ColumnDesc| end.columns.iter().all(|kept| kept.id != c.id);
        let gone: Vec<_> = table.columns.iter().filter(gone).map(|c| c.id).collect();
        let catalog = services.catalog.acquire().await.map_err(sql_error)?.snapshot().clone();
        let mut changes: Vec<CatalogChange> =
            crate::sequence::dropped_with(&catalog, table.id, &gone).collect();
        changes.extend(crate::pieces::remove_later(services, &table, &end).await?);
        let sources = table.successor.iter().flat_map(|next| next.table.columns.iter().zip(&next.sources));
        let converted = sources.filter(|(_, source)| matches!(source, Source::Using(_))).map(|(c, _)| c.id);
        changes.extend(forget_converted(services, (&*table, &end), converted.collect()));
        changes.extend([CatalogChange::ReplaceTable(Box::new(end)), running.over(error.as_ref())?]);
        for (gone, id) in &unused {
            // Queries may have read a finder since it became complete.
            let is_public = id.and_then(|id| table.index(id)).is_some_and(|i| i.state == IndexState::Public);
            let unread = error.is_some() && !is_public;
            changes.push(services.clean_later(&running.job(), gone, *id, unread).await?);
        }
        match running.conclude(services, changes, error.is_none()).await {
            Ok(true) => return error.map_or(Ok(Directive::Go), Err),
            Ok(false) => error = Some(cancelled()),
            // A name that only this step gives has been taken meanwhile, and no later runner would get it either.
            Err(e) if error.is_none() && e.state == SqlState::DUPLICATE_TABLE => error = Some(e),
            Err(e) if running.may_retry(&e).await? => {}
            Err(e) => return Err(e),
        }
    }
}

/// Builds the hidden indexes of new foreign keys, and then makes writers enforce the change.
async fn prepare(services: &DdlServices, running: &Running, transition: &Transition) -> Result<Directive> {
    let finders = transition.finders();
    let is_prepared = |table: &TableRef| {
        finders.iter().any(|id| table.index(*id).is_some_and(|index| index.state == IndexState::WriteOnly))
    };
    let Some(prepared) = services.current(running.table()).await?.filter(is_prepared) else {
        return Ok(Directive::Go);
    };
    let filled = index::fill(services, running, &finders).await?;
    if filled != Directive::Go {
        return Ok(filled);
    }
    // No later heartbeat may store the backfill's phase, from which an adopter would skip the validation.
    running.begin_phase(JobPhase::Waiting, None, Vec::new());
    running.confirm().await?;
    let planned_on = services.catalog.at(prepared.valid_from).await.map_err(catalog_error)?;
    loop {
        let catalog = services.catalog.acquire().await.map_err(sql_error)?.snapshot().clone();
        let Some(current) = catalog.table(prepared.id) else { return running.abandon().await };
        transition.new_keys().try_for_each(|key| foreign_key::check_parent(key, &planned_on, &catalog))?;
        let mut changes = foreign_key::parents(&catalog, transition.new_keys(), current.id)?;
        changes.push(CatalogChange::ReplaceTable(Box::new(transition.enforced_after(current))));
        changes.push(running.in_phase(JobPhase::Waiting));
        match running.conclude(services, changes, true).await {
            Ok(true) => return Ok(Directive::Go),
            Ok(false) => return Ok(Directive::Cancel),
            Err(e) if running.may_retry(&e).await? => {}
            Err(e) => return Err(e),
        }
    }
}

/// Validates the constraints, and then builds the new indexes that are not `built`, starting from the job's checkpoint.
/// Between the two the phase is `Waiting` again, so a node that adopts the job just then repeats the validation.
pub(crate) async fn validate(
    services: &DdlServices,
    running: &Running,
    transition: &Transition,
    built: &[IndexId],
) -> Result<Directive> {
    let mut new_indexes = transition.new_indexes();
    new_indexes.retain(|id| !built.contains(id));
    if matches!(running.job().phase, JobPhase::Waiting | JobPhase::Constraints) {
        let checked = check_rows(services, running, transition).await?;
        if checked != Directive::Go || new_indexes.is_empty() {
            return Ok(checked);
        }
        running.begin_phase(JobPhase::Waiting, None, Vec::new());
    }
    index::fill(services, running, &new_indexes).await
}

/// Checks the rows after the job's checkpoint.
async fn check_rows(services: &DdlServices, running: &Running, transition: &Transition) -> Result<Directive> {
    let planned = Arc::new(crate::placeholder());
    let mut statement = services.reading(&planned).await?;
    let Some(table) = services.current(running.table()).await? else { return running.abandon().await };
    let mut conditions = Conditions::new(services, &statement, &table, transition)?;
    let ids: Vec<_> = table.columns.iter().map(|column| column.id).collect();
    for (name, check) in std::mem::take(&mut conditions.checks) {
        if !null_columns::meet(&statement, (&transition.before, &*table), &ids, &check).await {
            conditions.checks.push((name, check));
        }
    }
    if conditions.is_empty() {
        return Ok(running.directive());
    }
    let total = statement.catalog.statistics(table.id).map(|known| known.rows as u64);
    if running.job().phase == JobPhase::Waiting {
        let spans = match conditions.index_spans(&statement)? {
            Some(spans) => spans,
            None => backfill::spans(services, &statement.catalog, &table).await?,
        };
        running.begin_phase(JobPhase::Constraints, total, spans);
    }
    let all: Vec<usize> = (0..table.columns.len()).collect();
    let reader = IndexReader::new(&statement.catalog, &table, &table.primary, &all)?;
    let mut since = tokio::time::Instant::now();
    let mut rest = running.job().rest;
    while !rest.is_empty() {
        if running.directive() != Directive::Go {
            return Ok(running.directive());
        }
        if SNAPSHOT_AGE.is_exceeded_by(since.elapsed()) {
            statement = services.reading(&planned).await?;
            since = tokio::time::Instant::now();
        }
        statement.checkpoint().await?;
        let (rows, left) = match conditions.parents.key_at(&statement.catalog, &rest[0])? {
            Some(key) => match key.check_entries(&statement, rest[0].clone(), PAGE_ROWS.get()).await {
                Err(error) if error.state == SqlState::FOREIGN_KEY_VIOLATION => {
                    rest = backfill::spans(services, &statement.catalog, &table).await?;
                    running.begin_phase(JobPhase::Constraints, total, rest.clone());
                    continue;
                }
                checked => checked?,
            },
            None => {
                let (batch, left) = read(&statement, &table, &reader, rest[0].clone()).await?;
                naming_row(&statement, &table, &batch, |rows| conditions.check(&statement, rows)).await?;
                conditions.parents.check(&statement, &batch).await?;
                (batch.len(), left)
            }
        };
        match left {
            Some(left) => rest[0] = left,
            None => drop(rest.remove(0)),
        }
        running.advance(rows as u64, rest.clone());
        services.pace.rest().await;
    }
    Ok(running.directive())
}

/// Reads one page. Returns its rows and the rest of the span.
async fn read(
    statement: &Statement,
    table: &TableRef,
    reader: &IndexReader,
    span: Span,
) -> Result<(Batch, Option<Span>)> {
    let request =
        ScanRequest { span: span.clone(), reverse: false, limit: PAGE_ROWS.get(), locking: Locking::SHARED };
    let page = statement.wait(statement.txn.scan(request)).await?;
    if page.rows.len() >= PAGE_ROWS.get() {
        PAGE_ROWS.note_crossing();
    }
    let page = meridian_exec::for_schema::inline_page(&*statement.txn, reader, &span, page).await?;
    let at = statement.txn.read_timestamp().expect("a snapshot that was read has a timestamp");
    assert!(at >= table.valid_from, "rows are looked at above the time from which on writers check theirs");
    let mut batch = reader.batch(page.rows.len());
    for (key, value) in page.rows.iter() {
        let _: Decoded = reader.read(key, value, &mut batch)?;
    }
    Ok((batch, page.resume))
}

/// The constraints to validate, with their expressions planned.
struct Conditions<'a> {
    table: &'a TableRef,
    /// Columns that must not be NULL.
    not_null: Vec<usize>,
    checks: Vec<(String, Expr)>,
    parents: Parents,
}

impl<'a> Conditions<'a> {
    fn new(
        services: &DdlServices,
        statement: &Statement,
        table: &'a TableRef,
        transition: &Transition,
    ) -> Result<Self> {
        let ctx = PlanContext {
            snapshot: &statement.catalog,
            database: &services.mandate.database,
            user: &services.mandate.user,
            is_unlisted: !services.mandate.is_listed,
            session_user: &meridian_datum::Observed::new(&*services.mandate.user),
            row_security: true,
            self_grant: Default::default(),
            rights_version: Default::default(),
            search_path: &services.session.search_path(),
            unquoted_body: None,
            is_built_in_body: false,
            param_types: &[],
            eval: &statement.eval,
            variables: &meridian_plan::NO_VARIABLES,
            random_serials: false,
            reverses_sequences: false,
            checks_bodies: false,
            body_rules: Default::default(),
            steering: Default::default(),
        };
        let refused = table.columns.iter().enumerate().filter(|(_, c)| c.refuses_null);
        let who = meridian_catalog::Authority::of(ctx.snapshot, ctx.user, ctx.database, ctx.is_unlisted);
        let check =
            |c: &meridian_catalog::CheckDesc| Ok((c.name.clone(), plan_check(&ctx, &who, table, &c.expr)?));
        let keys: Vec<u32> = transition
            .foreign_keys()
            .filter(|key| !null_columns::refers_to_nothing(&transition.before, table, key))
            .map(|key| key.oid)
            .collect();
        Ok(Conditions {
            table,
            not_null: refused.map(|(at, _)| at).collect(),
            checks: transition.checks().map(check).collect::<Result<_>>()?,
            parents: Parents::new(&statement.catalog, table.id, &keys)?,
        })
    }

    fn is_empty(&self) -> bool {
        self.not_null.is_empty() && self.checks.is_empty() && self.parents.is_empty()
    }

    /// The index entries that can be read instead of the rows. An older node would take such a checkpoint for rows.
    fn index_spans(&self, statement: &Statement) -> Result<Option<Vec<Span>>> {
        let has_only_keys = self.not_null.is_empty() && self.checks.is_empty();
        if has_only_keys && statement.catalog.has(Gate::Migrations4) {
            self.parents.index_spans(&statement.catalog)
        } else {
            Ok(None)
        }
    }

    async fn check(&self, statement: &Statement, rows: Batch) -> Result<()> {
        for &at in &self.not_null {
            let column = rows.column(at);
            if (0..rows.len()).any(|r| column.is_null(r)) {
                return Err(has_nulls(statement, self.table, &self.table.columns[at].name));
            }
        }
        for (name, condition) in &self.checks {
            let result = statement.ctx().column(condition, &rows).await?;
            if (0..rows.len()).any(|r| result.get(r).expect_bool() == Some(false)) {
                return Err(is_violated(statement, self.table, name));
            }
        }
        Ok(())
    }
}
