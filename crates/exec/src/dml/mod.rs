//! INSERT, UPDATE, DELETE, MERGE: constraints, index maintenance, RETURNING.
//!
//! A statement sees the table as it was before it: UPDATE and DELETE read all their rows before they write the first, unless all
//! writes fall behind the reading ([`along`]), and so does an INSERT whose query reads the table that it fills. Constraints of the rows are checked in memory,
//! uniqueness by one read per batch of rows that locks what it looks at.

mod along;
mod apart;
mod constraints;
mod delete;
mod fill;
mod insert;
mod instead;
mod load;
mod merge;
mod nested_writes;
mod partition_triggers;
mod partitioned;
mod triggers;
mod update;
mod upsert;

use std::sync::Arc;

use meridian_catalog::{TableDesc, TriggerEvent};
use meridian_datum::{Batch, Column, DataType, Datum, Result};
use meridian_plan::modify::{ConflictAction, Modify, ModifyAction};
use meridian_plan::{Expr, Operator as Op, Plan};
use meridian_types::Key;

use crate::changes::Written;
use crate::context::Ctx;
use crate::exclusion::Exclusion;
use crate::foreign_keys::Watch;
use crate::ops::{Next, Operator, Pieces, project};
use crate::table::TableWriter;

pub(crate) use apart::WritesApart;
pub use constraints::key_text;
pub(crate) use constraints::{Constraints, duplicate_key};
pub(crate) use delete::remove;
pub use fill::fill_table;
pub(crate) use insert::{FailedRow, Inserter};
pub(crate) use load::{Loader, Lot};
pub(crate) use nested_writes::NestedWrites;
use partitioned::Parts;
pub use triggers::Triggers;
pub(crate) use triggers::{Fired, Trigger};
pub(crate) use update::{assign, write};

/// Rows written by one call of the store.
pub(crate) const WRITE_ROWS: usize = 1024;

/// Rows that an UPDATE or a DELETE holds at a time, where it need not hold all.
const ROWS_AT_ONCE: usize = 4 * WRITE_ROWS;

/// A row: one datum per column of its table.
pub(crate) type TableRow = Vec<Datum>;

/// Writes, and yields the rows of RETURNING.
pub(crate) struct ModifyOp<'a> {
    ctx: Ctx<'a>,
    plan: &'a Modify,
    /// The statement's own write, whose rows its command tag counts.
    is_top: bool,
    is_done: bool,
    out: Vec<Batch>,
    pieces: Pieces,
}

/// What a write works with.
pub(crate) struct Target<'a> {
    pub(crate) ctx: Ctx<'a>,
    pub(crate) plan: &'a Modify,
    pub(crate) writer: Arc<TableWriter>,
    pub(crate) constraints: Constraints<'a>,
    /// Where foreign keys ask something of the write.
    watch: Option<Arc<Watch>>,
    /// What is called when rows are written.
    pub(crate) triggers: Option<Triggers>,
    /// The partitions of a partitioned table, which have its rows.
    parts: Option<Parts<'a>>,
}

impl<'a> Target<'a> {
    pub(crate) fn new(ctx: Ctx<'a>, plan: &'a Modify) -> Result<Self> {
        Self::with_writer(ctx, plan, Arc::new(TableWriter::new(&ctx.stmt.catalog, &plan.table)?))
    }

    /// A target on a catalog that has changes of the statement's own transaction.
    pub(crate) fn on(
        ctx: Ctx<'a>,
        plan: &'a Modify,
        catalog: &meridian_catalog::CatalogSnapshot,
    ) -> Result<Self> {
        Self::with_writer(ctx, plan, Arc::new(TableWriter::new(catalog, &plan.table)?))
    }

    /// A target whose codecs were made before.
    pub(crate) fn with_writer(ctx: Ctx<'a>, plan: &'a Modify, writer: Arc<TableWriter>) -> Result<Self> {
        let watch = Watch::of(&ctx.stmt.catalog, plan)?;
        Ok(Self::with_all(ctx, plan, writer, watch))
    }

    /// The same, whose foreign keys were found before.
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
        let watch = watch.filter(|_| !ctx.stmt.session.is_replica());
        Target { ctx, plan, writer, constraints, watch, triggers, parts }
    }

    /// Refuses to change rows that subscribers would look for in vain.
    fn check_replica_identity(&self) -> Result<()> {
        let catalog = &self.ctx.stmt.catalog;
        if !catalog.has_publications() {
            return Ok(());
        }
        let (events, _) = self.deeds();
        for event in events {
            let deletes = event == TriggerEvent::Delete;
            if !deletes && event != TriggerEvent::Update {
                continue;
            }
            for table in catalog.partition_tree(self.plan.table.id).into_iter().chain([&self.plan.table]) {
                if table.partitioning.is_none() {
                    catalog.check_replica_identity(table, deletes)?;
                }
            }
        }
        Ok(())
    }

    async fn note_rows(&self, rows: Written<'_>) -> Result<()> {
        self.ctx.stmt.note_rows(&self.plan.table, &self.writer, rows).await
    }

    /// What tells a row that was read from others.
    fn key(&self, row: &[Datum]) -> Result<Key> {
        match &self.parts {
            None => self.writer.primary.key(row),
            Some(parts) => parts.key(row),
        }
    }

    /// Whether a write in the statement's WITH list has had this row already.
    fn is_taken(&self, row: &[Datum]) -> Result<bool> {
        Ok(self.ctx.stmt.writes_apart() && self.ctx.stmt.has_written(&self.key(row)?))
    }

    /// Refuses rows that a function has changed since they were read.
    fn check_unchanged(&self, verb: &str, rows: &[TableRow]) -> Result<()> {
        self.ctx.stmt.nested_writes.check(verb, rows.iter().map(|row| self.writer.primary.key(row)))
    }

    /// Rows have moved to another partition and have other keys there; `new` are as they would be here.
    async fn moved_away(&self, old: &[TableRow], new: &[TableRow]) -> Result<()> {
        match &self.watch {
            Some(watch) => Box::pin(watch.rekeyed(self.ctx.stmt, old, new, |_| true)).await,
            None => Ok(()),
        }
    }

    /// Compares rows that were written with those that may not be beside them.
    async fn check_excluded(&self, rows: &[TableRow], concerns: impl Fn(&Exclusion) -> bool) -> Result<()> {
        for exclusion in self.writer.exclusions.iter().filter(|e| concerns(e)) {
            Box::pin(exclusion.check(self.ctx.stmt, &self.plan.table, rows)).await?;
        }
        Ok(())
    }

    /// Rows were added.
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

    /// Rows of partitions were written, as rows of the table.
    async fn wrote_parts(&self, event: TriggerEvent, old: &[TableRow], new: &[TableRow]) -> Result<()> {
        if let Some(triggers) = &self.triggers {
            triggers.keep(self.ctx.stmt, event, old, new)?;
        }
        match self.parts.as_ref().filter(|parts| parts.have_triggers()) {
            Some(parts) => Box::pin(parts.after(event, old, new, &self.deeds().1)).await,
            None => Ok(()),
        }
    }

    /// Whether rows are looked at by triggers before they are written.
    pub(crate) fn is_looked_at(&self, event: TriggerEvent) -> bool {
        match &self.parts {
            Some(parts) => parts.are_looked_at(event),
            None => self.triggers.as_ref().is_some_and(|triggers| triggers.come_before(event)),
        }
    }

    /// A row as its triggers want it written; `None` where they do not.
    pub(crate) async fn looked_at(
        &self,
        event: TriggerEvent,
        old: Option<&TableRow>,
        new: Option<TableRow>,
        changed: &[usize],
    ) -> Result<Option<TableRow>> {
        if let Some(parts) = &self.parts {
            return Box::pin(parts.before(event, old, new, changed)).await;
        }
        let Some(triggers) = &self.triggers else { return Ok(new.or_else(|| old.cloned())) };
        let mut row = triggers.before(self.ctx.stmt, event, old, new, changed).await?;
        if event != TriggerEvent::Delete
            && let Some(row) = &mut row
        {
            self.writer.complete(row)?;
        }
        Ok(row)
    }

    /// What the statement does to rows, and to which columns.
    fn deeds(&self) -> (Vec<TriggerEvent>, Vec<usize>) {
        let ordinals = |assignments: &[(usize, Expr)]| assignments.iter().map(|(o, _)| *o).collect();
        match &self.plan.action {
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
                    match &write.action {
                        ModifyAction::Update { assignments, .. } => {
                            events.push(TriggerEvent::Update);
                            columns.extend(assignments.iter().map(|(o, _)| *o));
                        }
                        ModifyAction::Delete { .. } => events.push(TriggerEvent::Delete),
                        _ => events.push(TriggerEvent::Insert),
                    }
                }
                // Whatever the order of the clauses.
                let order = [TriggerEvent::Insert, TriggerEvent::Update, TriggerEvent::Delete];
                (order.into_iter().filter(|event| events.contains(event)).collect(), columns)
            }
        }
    }

    /// Calls the statement's own triggers, before it writes or when it has written.
    pub(crate) async fn call_statement_triggers(&self, has_written: bool) -> Result<()> {
        let Some(triggers) = &self.triggers else { return Ok(()) };
        let (events, columns) = self.deeds();
        if has_written {
            // Of ON CONFLICT DO UPDATE and of MERGE, the INSERT is what ends last.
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

    /// The rows of RETURNING over rows of the table.
    pub(crate) async fn returning(&self, rows: &[TableRow], out: &mut Vec<Batch>) -> Result<()> {
        let Some(exprs) = &self.plan.returning else { return Ok(()) };
        if rows.is_empty() {
            return Ok(());
        }
        let batch = match &self.parts {
            None => {
                let mut batch = table_batch(&self.plan.table, rows);
                if let ModifyAction::Insert { on_conflict: Some(c), .. } = &self.plan.action
                    && c.tells_met()
                {
                    let met = rows.iter().map(|row| row[self.plan.table.columns.len()].clone());
                    batch.push_column(Column::from_datums(&DataType::Oid, met));
                }
                batch
            }
            Some(_) => {
                let types: Vec<DataType> = self.plan.table.columns.iter().map(|c| c.ty.clone()).collect();
                let types = types.iter().chain([&DataType::Oid, &DataType::Int8]);
                let mut batch = Batch::with_capacity(types, rows.len());
                rows.iter().for_each(|row| batch.push_row(row));
                batch
            }
        };
        out.push(project(self.ctx, exprs, &batch).await?);
        Ok(())
    }

    /// The rows of RETURNING over a batch.
    pub(crate) async fn returning_batch(&self, batch: &Batch, out: &mut Vec<Batch>) -> Result<()> {
        let Some(exprs) = &self.plan.returning else { return Ok(()) };
        if !batch.is_empty() {
            out.push(project(self.ctx, exprs, batch).await?);
        }
        Ok(())
    }
}

/// Rows of a table as a batch of all its columns.
pub(crate) fn table_batch(table: &TableDesc, rows: &[TableRow]) -> Batch {
    let mut batch = Batch::with_capacity(table.columns.iter().map(|c| &c.ty), rows.len());
    for row in rows {
        // Rows of partitions know more than their table's columns.
        batch.push_row(&row[..table.columns.len()]);
    }
    batch
}

/// Whether the rows to be changed may hold one twice: only a join can bring that about.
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
        if self.plan.is_instead() {
            let affected = Box::pin(instead::run(self.ctx, self.plan, &mut self.out)).await?;
            return self.end(affected).await;
        }
        let target = Target::new(self.ctx, self.plan)?;
        target.check_replica_identity()?;
        target.call_statement_triggers(false).await?;
        if !matches!(self.plan.action, ModifyAction::Insert { on_conflict: None, .. }) {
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
            ModifyAction::Merge { input, clauses } => Box::pin(merge::run(&target, input, clauses)).await?,
        };
        if !matches!(self.plan.action, ModifyAction::Insert { .. }) {
            self.ctx.stmt.session.note_written(self.plan.table.id, affected);
        }
        target.call_statement_triggers(true).await?;
        self.end(affected).await
    }

    async fn end(&mut self, affected: u64) -> Result<()> {
        if self.is_top {
            self.ctx.stmt.add_affected(affected);
        }
        // Where others write or read beside it, the statement is not at its end.
        let has_more = self.plan.has_keys || self.is_top && !self.ctx.stmt.deferred.is_empty();
        if has_more && !self.ctx.stmt.planned.writes_apart {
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
