//! INSERT, UPDATE, DELETE and MERGE: constraints, index maintenance, triggers and RETURNING.
//!
//! A statement does not [see](crate::sight) its own writes, so it writes its rows batch by batch as it reads them, or
//! one by one if its [`pace`] demands that. It reads all of them first if they may trade unique values, or if
//! later reads could need locks.
//!
//! All rows take the same steps ([`pipeline`]). NOT NULL and CHECK are tested in memory. Uniqueness takes one
//! locking read per batch of rows.

mod constraints;
mod deeds;
mod delete;
mod fill;
mod insert;
mod instead;
mod key_locks;
mod load;
mod merge;
mod nested_writes;
mod pace;
mod partition_triggers;
mod partitioned;
mod pipeline;
mod regional;
mod returning;
mod span_pages;
mod triggers;
mod update;
mod upsert;

use std::sync::Arc;

use meridian_catalog::{TableDesc, TableRef, TriggerEvent};
use meridian_datum::{Batch, Datum, Result};
use meridian_plan::modify::{ConflictAction, Modify, ModifyAction};
use meridian_plan::{Expr, Operator as Op, Plan};
use meridian_tuning::tunable;
use meridian_types::Key;

use crate::changes::Written;
use crate::context::{Ctx, Statement};
use crate::exclusion::Exclusion;
use crate::foreign_keys::Watch;
use crate::ops::{Next, Operator, Pieces};
use crate::table::TableWriter;

pub use constraints::key_text;
pub(crate) use constraints::{Constraints, duplicate_key};
pub(crate) use delete::{Orphans, remove};
pub use fill::{fill_table, refill_table};
pub(crate) use insert::{FailedRow, Inserter, insert_new};
pub(crate) use instead::{call_view_triggers, insert_into_view};
pub(crate) use key_locks::{given_up, lock_rekeyed, lock_vacated, refuse_newer};
pub(crate) use load::{Loader, Lot};
pub(crate) use nested_writes::{NestedMark, NestedWrites};
pub(crate) use pace::Pace;
use partitioned::Parts;
pub(crate) use pipeline::Changes;
use pipeline::Pipeline;
pub(crate) use regional::check_regional;
pub(crate) use returning::Returning;
pub(crate) use span_pages::SpanPages;
pub use triggers::Triggers;
pub(crate) use triggers::{Fired, RowMap, Trigger, keeps_role};
pub(crate) use update::{assign, write};

tunable! {
    /// Rows written by one call of the store.
    pub(crate) const WRITE_ROWS: usize = 1024, small = 2;

    /// Rows that an UPDATE or a DELETE reads before it writes them.
    const ROWS_AT_ONCE: usize = 4 * WRITE_ROWS.usual(), small = 3;
}

/// A row: one datum per column of its table.
pub(crate) type TableRow = Vec<Datum>;

/// The rows that an INSERT has added, or changed by ON CONFLICT.
#[derive(Default)]
struct Upserted {
    new: Vec<TableRow>,
    /// The row that each has replaced. Empty unless RETURNING or a transition table asks for it.
    old: Vec<Option<TableRow>>,
}

/// Does all its writes at the first call of `next`, and then yields the rows of RETURNING.
pub(crate) struct ModifyOp<'a> {
    ctx: Ctx<'a>,
    plan: &'a Modify,
    /// `false` for a write in a WITH list, whose rows the command tag does not count.
    is_top: bool,
    is_done: bool,
    out: Vec<Batch>,
    pieces: Pieces,
}

/// The table that a statement writes to, with its encoders, constraints and triggers.
pub(crate) struct Target<'a> {
    pub(crate) ctx: Ctx<'a>,
    pub(crate) plan: &'a Modify,
    pub(crate) writer: Arc<TableWriter>,
    pub(crate) constraints: Constraints<'a>,
    /// The foreign keys that the write must check or cascade, if any.
    watch: Option<Arc<Watch>>,
    pub(crate) triggers: Option<Triggers>,
    /// Routes rows to partitions, if the table is partitioned.
    parts: Option<Parts<'a>>,
    pub(crate) pace: Pace,
    /// The MERGE that has this write as a clause.
    merge: Option<&'a Modify>,
}

impl<'a> Target<'a> {
    pub(crate) fn new(ctx: Ctx<'a>, plan: &'a Modify) -> Result<Self> {
        Self::with_writer(ctx, plan, Arc::new(TableWriter::new(&ctx.stmt.catalog, &plan.table)?))
    }

    /// Like `new`, for a referential action, which runs in a statement of its own.
    pub(crate) fn of_action(stmt: &'a Statement, plan: &'a Modify, defaults: &[Expr]) -> Result<Self> {
        stmt.open_sight();
        Ok(Target { pace: Pace::of_action(stmt, plan, defaults), ..Target::new(stmt.ctx(), plan)? })
    }

    /// Like `new`, on a catalog that includes the transaction's own schema changes.
    pub(crate) fn on(
        ctx: Ctx<'a>,
        plan: &'a Modify,
        catalog: &meridian_catalog::CatalogSnapshot,
    ) -> Result<Self> {
        Self::with_writer(ctx, plan, Arc::new(TableWriter::new(catalog, &plan.table)?))
    }

    /// Like `new`, with a writer that is already built.
    pub(crate) fn with_writer(ctx: Ctx<'a>, plan: &'a Modify, writer: Arc<TableWriter>) -> Result<Self> {
        let watch = Watch::of(&ctx.stmt.catalog, plan)?;
        Ok(Self::with_all(ctx, plan, writer, watch))
    }

    /// Like `with_writer`, with the foreign keys already looked up.
    pub(crate) fn with_all(
        ctx: Ctx<'a>,
        plan: &'a Modify,
        writer: Arc<TableWriter>,
        watch: Option<Arc<Watch>>,
    ) -> Self {
        let constraints = match &plan.routing {
            None => Constraints::new(&plan.table, &plan.checks),
            Some(_) => Constraints::of_statement(&plan.table, &plan.checks),
        };
        let parts = plan.routing.as_deref().map(|routing| Parts::new(ctx, routing));
        let triggers = Triggers::of(ctx.stmt, &plan.table);
        let watch = watch
            .and_then(|watch| if ctx.stmt.session.is_replica() { watch.for_replica() } else { Some(watch) });
        Target { ctx, plan, writer, constraints, watch, triggers, parts, pace: Pace::Batch, merge: None }
    }

    /// `true` if no unique key of a row can change, so that rows cannot trade theirs.
    fn keeps_keys(&self, changed: &[usize]) -> bool {
        !self.writer.primary.is_constrained_by(changed)
            && self.writer.unique_indexes().all(|index| !index.is_constrained_by(changed))
    }

    /// Refuses UPDATE and DELETE on a published table without a replica identity: subscribers could not find the rows.
    pub(crate) fn check_replica_identity(&self) -> Result<()> {
        let catalog = &self.ctx.stmt.catalog;
        if !catalog.has_publications() {
            return Ok(());
        }
        let (events, _) = self.events_and_columns();
        for event in events {
            let deletes = event == TriggerEvent::Delete;
            if !deletes && event != TriggerEvent::Update {
                continue;
            }
            let leaves = self.plan.routing.iter().flat_map(|routing| &routing.leaves);
            for table in leaves.map(|leaf| &leaf.write.table).chain([&self.plan.table]) {
                if table.partitioning.is_none() {
                    catalog.check_replica_identity_in(
                        self.ctx.stmt.eval.postgres_version(),
                        table,
                        deletes,
                    )?;
                }
            }
        }
        Ok(())
    }

    async fn note_rows(&self, rows: Written<'_>) -> Result<()> {
        self.ctx.stmt.note_rows(&self.plan.table, &self.writer, rows).await
    }

    /// The row's primary key, within its partition if the table is partitioned.
    fn key(&self, row: &[Datum]) -> Result<Key> {
        match &self.parts {
            None => self.writer.primary.key(row),
            Some(parts) => parts.key(row),
        }
    }

    /// `true` if another part of this statement, such as a write in its WITH list, has already written the row.
    fn is_taken(&self, row: &[Datum]) -> Result<bool> {
        let writes = &self.ctx.stmt.nested_writes;
        Ok(writes.has_parts() && writes.is_taken(&self.key(row)?))
    }

    /// Refuses rows that a function has changed since they were read.
    fn check_unchanged(&self, verb: &str, rows: &[TableRow]) -> Result<()> {
        self.ctx.stmt.nested_writes.check(verb, rows.iter().map(|row| self.writer.primary.key(row)))
    }

    /// Runs foreign key actions for rows that have moved to the partition `to`. `new` has this partition's layout.
    async fn moved_away(&self, old: &[TableRow], new: &[TableRow], to: &TableRef) -> Result<()> {
        match &self.watch {
            Some(watch) => Box::pin(watch.moved(self.ctx.stmt, old, new, to)).await,
            None => Ok(()),
        }
    }

    /// Checks written rows against the exclusion constraints that `concerns` selects.
    async fn check_excluded(&self, rows: &[TableRow], concerns: impl Fn(&Exclusion) -> bool) -> Result<()> {
        for exclusion in self.writer.exclusions.iter().filter(|e| concerns(e)) {
            Box::pin(exclusion.check(self.ctx.stmt, &self.plan.table, rows)).await?;
        }
        Ok(())
    }

    /// Passes inserted rows to the foreign key checks and the AFTER triggers.
    async fn added(&self, rows: &[TableRow]) -> Result<()> {
        if let Some(watch) = &self.watch {
            Box::pin(watch.added(self.ctx.stmt, rows)).await?;
        }
        match &self.triggers {
            Some(triggers) => {
                Box::pin(triggers.after(self.ctx.stmt, TriggerEvent::Insert, &[], rows, &[])).await
            }
            None => Ok(()),
        }
    }

    /// Passes rows written through a partitioned table to its transition tables and to the partitions' AFTER triggers.
    async fn wrote_parts(&self, event: TriggerEvent, old: &[TableRow], new: &[TableRow]) -> Result<()> {
        if let Some(triggers) = &self.triggers {
            triggers.keep(self.ctx.stmt, event, old, new)?;
        }
        match self.parts.as_ref().filter(|parts| parts.have_triggers()) {
            Some(parts) => Box::pin(parts.after(event, old, new, &self.trigger_columns())).await,
            None => Ok(()),
        }
    }

    /// Like [`Self::wrote_parts`], for the rows of an INSERT. ON CONFLICT may have changed some instead.
    async fn inserted_into_parts(&self, Upserted { old, new }: &Upserted) -> Result<()> {
        if self.triggers.is_none() || old.iter().all(Option::is_none) {
            return self.wrote_parts(TriggerEvent::Insert, &[], new).await;
        }
        for (old, new) in old.iter().zip(new) {
            let event = if old.is_some() { TriggerEvent::Update } else { TriggerEvent::Insert };
            self.wrote_parts(event, old.as_slice(), std::slice::from_ref(new)).await?;
        }
        Ok(())
    }

    /// The trigger events that the statement can cause, and the ordinals of the columns that it assigns.
    fn events_and_columns(&self) -> (Vec<TriggerEvent>, Vec<usize>) {
        events_and_columns(self.plan)
    }

    /// The ordinals that `UPDATE OF` triggers go by. In a MERGE, these are the assigned columns of all clauses.
    fn trigger_columns(&self) -> Vec<usize> {
        events_and_columns(self.merge.unwrap_or(self.plan)).1
    }

    /// Runs the BEFORE STATEMENT triggers or, if `has_written`, queues the AFTER STATEMENT ones.
    pub(crate) async fn call_statement_triggers(&self, has_written: bool) -> Result<()> {
        let Some(triggers) = &self.triggers else { return Ok(()) };
        let (events, columns) = self.events_and_columns();
        if has_written {
            // Reverse order, as in PostgreSQL: for ON CONFLICT DO UPDATE and MERGE, the INSERT triggers come last.
            for event in events.into_iter().rev() {
                triggers.after_statement(self.ctx.stmt, event, &columns).await?;
            }
            return Ok(());
        }
        for event in events {
            triggers.before_statement(self.ctx.stmt, event, &columns).await?;
        }
        Ok(())
    }

    /// Evaluates RETURNING for the rows of an INSERT.
    async fn returning(&self, rows: &Upserted, out: &mut Vec<Batch>) -> Result<()> {
        let Some(mut returning) = Returning::of(self.plan, &[], rows.new.len()) else { return Ok(()) };
        for (at, new) in rows.new.iter().enumerate() {
            returning.push(rows.old.get(at).and_then(Option::as_deref), Some(new.as_slice()), &[]);
        }
        out.extend(returning.finish(self.ctx).await?);
        Ok(())
    }
}

/// See [`Target::events_and_columns`].
fn events_and_columns(plan: &Modify) -> (Vec<TriggerEvent>, Vec<usize>) {
    let ordinals = |assignments: &[(usize, Expr)]| assignments.iter().map(|(o, _)| *o).collect();
    match &plan.action {
        ModifyAction::Insert { on_conflict: Some(c), .. } => match &c.action {
            ConflictAction::Update { assignments, .. } => {
                (vec![TriggerEvent::Insert, TriggerEvent::Update], ordinals(assignments))
            }
            ConflictAction::Nothing => (vec![TriggerEvent::Insert], Vec::new()),
        },
        ModifyAction::Insert { .. } => (vec![TriggerEvent::Insert], Vec::new()),
        ModifyAction::Update { assignments, .. } => (vec![TriggerEvent::Update], ordinals(assignments)),
        ModifyAction::Delete { .. } => (vec![TriggerEvent::Delete], Vec::new()),
        ModifyAction::Merge { clauses, .. } => {
            let (mut events, mut columns) = (Vec::new(), Vec::new());
            for write in clauses.iter().filter_map(|clause| clause.write.as_ref()) {
                let (own, assigned) = events_and_columns(write);
                events.extend(own);
                columns.extend(assigned);
            }
            // Statement triggers fire in this order, whatever the order of the WHEN clauses.
            let order = [TriggerEvent::Insert, TriggerEvent::Update, TriggerEvent::Delete];
            (order.into_iter().filter(|event| events.contains(event)).collect(), columns)
        }
    }
}

/// Rows of a table as a batch of all its columns.
pub(crate) fn table_batch(table: &TableDesc, rows: &[TableRow]) -> Batch {
    let mut batch = Batch::with_capacity(table.columns.iter().map(|c| &c.ty), rows.len());
    for row in rows {
        // A row of a partitioned table has system columns after its own.
        batch.push_row(&row[..table.columns.len()]);
    }
    batch
}

/// The write that a statement or a WITH query is, if any.
pub(crate) fn write_of(plan: &Plan) -> Option<&Modify> {
    match &plan.op {
        Op::Modify(write) => Some(write),
        Op::Filter { input, .. } | Op::Project { input, .. } | Op::Limit { input, .. } => write_of(input),
        _ => None,
    }
}

/// `true` if the input may yield a target row twice, as a join can.
fn may_repeat(plan: &Plan) -> bool {
    match &plan.op {
        Op::Scan(_) | Op::InvertedScan(_) => false,
        Op::Filter { input, .. } | Op::Project { input, .. } | Op::Sort { input, .. } => may_repeat(input),
        Op::IndexJoin(join) => may_repeat(&join.input),
        _ => true,
    }
}

/// Evaluates a row of expressions that see no input.
pub(crate) async fn literal_row(ctx: Ctx<'_>, exprs: &[Expr]) -> Result<TableRow> {
    let resolved = ctx.resolve_row(exprs, crate::eval::Row::None).await?;
    let scope = ctx.scope_with(&resolved);
    exprs.iter().map(|e| scope.datum(e, crate::eval::Row::None)).collect()
}

impl<'a> ModifyOp<'a> {
    pub(crate) fn new(ctx: Ctx<'a>, plan: &'a Modify, is_top: bool) -> Result<Self> {
        Ok(ModifyOp { ctx, plan, is_top, is_done: false, out: Vec::new(), pieces: Pieces::default() })
    }

    async fn run(&mut self) -> Result<()> {
        self.ctx.stmt.find_cursor_rows().await?;
        let pace = Pace::of(self.ctx.stmt, self.plan);
        if self.plan.is_instead() {
            let affected = Box::pin(instead::run(self.ctx, self.plan, pace, &mut self.out)).await?;
            return self.end(affected).await;
        }
        let target = Target { pace, ..Target::new(self.ctx, self.plan)? };
        target.check_replica_identity()?;
        // The statement does not see what its BEFORE STATEMENT triggers write, so it must not overwrite that.
        if !matches!(self.plan.action, ModifyAction::Insert { .. }) {
            self.ctx.stmt.nested_writes.hold_rows();
        }
        target.call_statement_triggers(false).await?;
        if matches!(self.plan.action, ModifyAction::Insert { on_conflict: Some(_), .. }) {
            self.ctx.stmt.nested_writes.hold_rows();
        }
        let affected = match &self.plan.action {
            ModifyAction::Insert { source, on_conflict } => {
                insert::run(&target, source, on_conflict.as_ref(), &mut self.out).await?
            }
            ModifyAction::Update { input, assignments } => {
                update::run(&target, input, assignments, &mut self.out).await?
            }
            ModifyAction::Delete { input } => delete::run(&target, input, &mut self.out).await?,
            ModifyAction::Merge { input, clauses } => {
                Box::pin(merge::run(&target, input, clauses, &mut self.out)).await?
            }
        };
        target.call_statement_triggers(true).await?;
        self.end(affected).await
    }

    async fn end(&mut self, affected: u64) -> Result<()> {
        if self.is_top {
            self.ctx.stmt.add_affected(affected);
        }
        // Beside a write in WITH, other parts may still run, so `write_then_answer` runs the queued events.
        let has_more = self.plan.has_keys
            || !self.plan.children.is_empty()
            || self.is_top && !self.ctx.stmt.deferred.is_empty();
        if has_more && !self.ctx.stmt.planned.writes_in_with {
            self.ctx.stmt.settle().await?;
        }
        self.out.reverse();
        Ok(())
    }
}

impl Operator for ModifyOp<'_> {
    fn next(&mut self) -> Next<'_> {
        Box::pin(async move {
            if !std::mem::replace(&mut self.is_done, true) {
                self.run().await?;
            }
            loop {
                if let Some(piece) = self.pieces.next() {
                    return Ok(Some(piece));
                }
                match self.out.pop() {
                    Some(batch) => self.pieces = Pieces::of(batch),
                    None => return Ok(None),
                }
            }
        })
    }
}
