//! Merges one write's rows into one table.

use std::sync::Arc;

use bytes::Bytes;
use meridian_available::merge::{Action, ColumnChange, RowStamps, Rule, Step, Verdict};
use meridian_catalog::{CatalogSnapshot, MergeRule, Object, RoutineVolatility, TableDesc, TableRef};
use meridian_datum::{DataType, Datum, Result, SqlError, SqlState};
use meridian_kv_api::Locking;
use meridian_plan::modify::Modify;
use meridian_plan::{Expr, plan_default, plan_merge, same_value};
use meridian_types::Key;

use super::conflicts::{Conflict, DELETED, OVERWRITTEN, change_json, row_json, value_json};
use super::reconcile::{Turn, bounded};
use super::record::{
    RowRecord, TableRecord, Values, stamps_in, stamps_of, stamps_value, value_bytes, value_of,
};
use super::stamping::{MergedColumn, Stamping, exceeds, merge_sets};
use crate::context::Statement;
use crate::dml::{self, TableRow, Target};
use crate::eval::Row;
use crate::foreign_keys::{Watch, nested, with_context};
use crate::large;
use crate::table::{IndexReader, TableWriter};

pub(super) fn row_reader(catalog: &CatalogSnapshot, table: &TableDesc) -> Result<IndexReader> {
    let all: Vec<usize> = (0..table.columns.len()).collect();
    Ok(IndexReader::new(catalog, table, &table.primary, &all)?.with_stand_ins())
}

/// The rows at some keys, with their large values.
pub(super) async fn read_rows(
    stmt: &Statement,
    table: &TableDesc,
    reader: &IndexReader,
    keys: &[Key],
    locking: Locking,
) -> Result<Vec<Option<TableRow>>> {
    stmt.checkpoint().await?;
    let (values, mut rows) = (stmt.written(keys.to_vec(), locking).await?, Vec::with_capacity(keys.len()));
    let mut memory = stmt.memory.reservation();
    for (key, value) in keys.iter().zip(values) {
        let mut row = value.map(|value| reader.read_row(key.as_bytes(), &value)).transpose()?;
        if let Some(row) = row.as_mut().filter(|row| large::in_row(row)) {
            large::load_row(stmt, &table.columns, row).await?;
            memory.grow(row.iter().map(Datum::heap_size).sum())?;
        }
        rows.push(row);
    }
    Ok(rows)
}

/// All that is planned once for a table.
pub(super) struct TableMerger {
    plan: Modify,
    writer: Arc<TableWriter>,
    watch: Arc<Watch>,
    reader: IndexReader,
    layout: Arc<Stamping>,
    /// In the order of the layout's columns.
    columns: Vec<ColumnPlan>,
    /// The [domain checks](ColumnPlan::fit) of the key's columns, with their ordinals.
    key_fits: Vec<(usize, Expr)>,
}

/// An error rejects only the writes that need the expression.
struct ColumnPlan {
    combine: Result<Expr>,
    /// Checks a value against its domain, which may have become stricter.
    fit: Option<Expr>,
    default: Result<Expr>,
}

impl ColumnPlan {
    fn new(stmt: &Statement, table: &TableDesc, column: &MergedColumn) -> Result<ColumnPlan> {
        let desc = &table.columns[column.ordinal];
        let plan = |rule| with_context(stmt, |ctx| plan_merge(ctx, desc, rule));
        let is_immutable = |id| matches!(stmt.catalog.object(id), Some(Object::Routine(f)) if f.volatility == RoutineVolatility::Immutable);
        let combine = match column.rule {
            MergeRule::Using(function) if !is_immutable(function) => {
                let message =
                    format!("the merge function of column \"{}\" is no longer IMMUTABLE", desc.name);
                Err(SqlError::new(SqlState::INVALID_OBJECT_DEFINITION, message))
            }
            rule => plan(rule),
        };
        let fit = desc.ty.user_type().map(|_| plan(MergeRule::Last)).transpose()?;
        Ok(ColumnPlan { combine, fit, default: with_context(stmt, |ctx| plan_default(ctx, desc)) })
    }
}

async fn evaluate(stmt: &Statement, e: &Expr, values: &[Datum]) -> Result<Datum> {
    let (ctx, row) = (stmt.ctx(), Row::Values(values));
    bounded(stmt, async {
        let resolved = ctx.resolve_row([e], row).await?;
        ctx.scope_with(&resolved).datum(e, row)
    })
    .await
}

/// The rows that a write comes to at its turn.
#[derive(Default)]
struct Outcome {
    removed: Vec<TableRow>,
    old: Vec<TableRow>,
    new: Vec<TableRow>,
    added: Vec<TableRow>,
}

impl TableMerger {
    pub(super) fn new(stmt: &Statement, table: &TableRef, is_tentative: bool) -> Result<TableMerger> {
        let catalog = &*stmt.catalog;
        // A copy goes on showing its writes while a schema change locks writers out.
        let writer = if is_tentative {
            TableWriter::ignoring_lock(catalog, table)?
        } else {
            TableWriter::new(catalog, table)?
        };
        let layout = Stamping::of(table).ok_or_else(|| SqlError::internal("an ordinary table is merged"))?;
        let fit = |at: &usize| {
            Ok((*at, with_context(stmt, |ctx| plan_merge(ctx, &table.columns[*at], MergeRule::Last))?))
        };
        let key_fits = layout
            .key
            .iter()
            .filter(|at| table.columns[**at].ty.is_domain())
            .map(fit)
            .collect::<Result<_>>()?;
        Ok(TableMerger {
            key_fits,
            plan: nested(stmt, table, true)?,
            writer: Arc::new(writer),
            watch: Arc::new(Watch::new(catalog, table)?),
            reader: row_reader(catalog, table)?,
            columns: layout.columns.iter().map(|c| ColumnPlan::new(stmt, table, c)).collect::<Result<_>>()?,
            layout,
        })
    }

    pub(super) fn table(&self) -> &TableDesc {
        &self.plan.table
    }

    /// Puts values into a row. Those of dropped columns are left out.
    fn fill(&self, mut row: TableRow, values: &Values) -> Result<TableRow> {
        row.resize(self.table().columns.len(), Datum::Null);
        for (column, value) in self.table().columns.iter().zip(&mut row) {
            if let Some(bytes) = values.get(&column.id.0) {
                *value = value_of(bytes, &column.ty)?;
            }
        }
        Ok(row)
    }

    pub(super) fn key(&self, row: &RowRecord) -> Result<Key> {
        self.writer.primary.key(&self.fill(Vec::new(), &row.key)?)
    }

    /// The unique keys and the parents that a row will probably need, given the row that is stored now.
    pub(super) fn related_keys(
        &self,
        stmt: &Statement,
        row: &RowRecord,
        key: &Key,
        stored: Option<&Bytes>,
    ) -> Result<[Vec<Key>; 2]> {
        let indexes = || self.writer.unique_indexes().skip(1);
        if row.action() == Action::Delete
            || indexes().next().is_none() && self.table().foreign_keys.is_empty()
        {
            return Ok(Default::default());
        }
        let old = stored.map(|value| self.reader.read_row(key.as_bytes(), value)).transpose()?;
        let mut new = self.fill(self.fill(old.clone().unwrap_or_default(), &row.key)?, &row.new)?;
        if old.as_deref().is_some_and(large::in_row) {
            return Ok(Default::default());
        }
        self.writer.complete(&mut new)?;
        let keys =
            indexes().map(|index| [old.as_ref(), Some(&new)].map(|row| index.existing_constrained_key(row?)));
        let unique = keys.filter(|[old, new]| old != new).flatten().flatten().collect();
        Ok([unique, self.watch.parent_keys(stmt, old.as_deref(), &new)?])
    }

    /// Writes the merged rows. Foreign keys are settled once all tables of the write are done.
    pub(super) async fn apply(
        &self,
        stmt: &Statement,
        written: &TableRecord,
        turn: Turn,
    ) -> Result<Vec<Conflict>> {
        let (table, mut out, mut conflicts) = (self.table(), Outcome::default(), Vec::new());
        let keys: Vec<Key> = written.rows.iter().map(|row| self.key(row)).collect::<Result<_>>()?;
        let stored = read_rows(stmt, table, &self.reader, &keys, Locking::EXCLUSIVE).await?;
        for (row, current) in written.rows.iter().zip(stored) {
            stmt.checkpoint().await?;
            let seen = row.seen.clone().map(stamps_of).unwrap_or_default();
            let stamps =
                current.as_ref().map(|current| stamps_in(&current[self.layout.ordinal])).transpose()?;
            let step = row.action().step(&seen, stamps.as_ref());
            if let (Step::Create | Step::Remove, Some(current), Some(stamps)) = (step, &current, &stamps)
                && (stamps.has_news_for(&seen) || !same_rows(&self.fill(current.clone(), &row.old)?, current))
            {
                conflicts.push(Conflict::new(DELETED, table, row, row_json(table, current)));
            }
            match (step, current) {
                (Step::Create, None) => {
                    out.added.push(self.create(stmt, row, written.next_column, turn).await?)
                }
                (Step::Create, Some(current)) => {
                    out.new.push(self.create(stmt, row, written.next_column, turn).await?);
                    out.old.push(current);
                }
                (Step::Join | Step::Change, Some(current)) => {
                    let seen = (step == Step::Change).then_some(&seen);
                    let current_row = (current.clone(), stamps.unwrap_or_default());
                    out.new.push(self.merge(stmt, row, seen, current_row, turn, &mut conflicts).await?);
                    out.old.push(current);
                }
                (Step::Remove, Some(current)) => out.removed.push(current),
                _ if row.deletes => {}
                _ => conflicts.push(Conflict::new(DELETED, table, row, change_json(table, row))),
            }
        }
        self.write(stmt, out).await?;
        Ok(conflicts)
    }

    /// Removals come first and additions last, so that rows may pass unique values on.
    async fn write(&self, stmt: &Statement, out: Outcome) -> Result<()> {
        let target = Target::with_all(stmt.ctx(), &self.plan, self.writer.clone(), Some(self.watch.clone()));
        for rows in [&out.new, &out.added] {
            bounded(stmt, async { target.constraints.check(target.ctx, rows).await.map_err(|(_, e)| e) })
                .await?;
        }
        dml::remove(&target, &out.removed).await?;
        if !out.new.is_empty() {
            let differs =
                |at: &usize| out.old.iter().zip(&out.new).any(|(old, new)| !same_value(&old[*at], &new[*at]));
            let changed: Vec<usize> = (0..self.table().columns.len()).filter(differs).collect();
            dml::write(&target, &out.old, &out.new, &changed).await?;
        }
        dml::insert_new(&target, &out.added).await
    }

    /// The row of an insertion. Columns from `next_column` on are newer than the write, and get their defaults.
    async fn create(
        &self,
        stmt: &Statement,
        written: &RowRecord,
        next_column: u32,
        turn: Turn,
    ) -> Result<TableRow> {
        let mut row = self.fill(self.fill(Vec::new(), &written.key)?, &written.new)?;
        for (column, plan) in self.layout.columns.iter().zip(&self.columns) {
            if column.id >= next_column {
                let default = plan.default.as_ref().map_err(SqlError::clone)?;
                let draws = default
                    .any(&mut |e| matches!(e, Expr::Session { function, .. } if function.is_awaited()));
                if turn.is_tentative && draws {
                    return Err(SqlError::unsupported("a sequence in a tentative write"));
                }
                row[column.ordinal] = evaluate(stmt, default, &[]).await?;
            } else {
                plan.check(stmt, &row[column.ordinal]).await?;
            }
        }
        for (at, fit) in &self.key_fits {
            evaluate(stmt, fit, &[Datum::Null, row[*at].clone(), Datum::Null]).await?;
        }
        self.finish(row, RowStamps::inserted(turn.stamp, written.new.keys().copied()), turn)
    }

    /// Merges the changed columns into the current row. An insertion has `seen` no row.
    async fn merge(
        &self,
        stmt: &Statement,
        written: &RowRecord,
        seen: Option<&RowStamps>,
        (mut row, mut stamps): (TableRow, RowStamps),
        turn: Turn,
        conflicts: &mut Vec<Conflict>,
    ) -> Result<TableRow> {
        let empty = RowStamps::default();
        stamps.born.extend(seen.is_none().then_some(turn.stamp));
        for (column, plan) in self.layout.columns.iter().zip(&self.columns) {
            let Some(new) = written.new.get(&column.id) else { continue };
            let (desc, current) = (&self.table().columns[column.ordinal], row[column.ordinal].clone());
            let new = value_of(new, &desc.ty)?;
            let old = match seen.and(written.old.get(&column.id)) {
                Some(old) => value_of(old, &desc.ty)?,
                None if column.rule == MergeRule::Counter => zero(stmt, &desc.ty)?,
                None => Datum::Null,
            };
            let change = ColumnChange {
                column: column.id,
                rule: kind_of(column.rule),
                stamp: turn.stamp,
                seen: seen.unwrap_or(&empty),
                is_as_seen: same_value(&old, &current),
            };
            let verdict = stamps.merge(change, || [&current, &new].map(value_bytes));
            let (kept, lost) = match verdict {
                Verdict::Take => (new, None),
                Verdict::Keep => (current, None),
                Verdict::Overwrite => (new, Some(current)),
                Verdict::Lose => (current, Some(new)),
                Verdict::Combine => (plan.combine(stmt, column.rule, [old, new, current]).await?, None),
            };
            plan.check(stmt, &kept).await?;
            if let Some(lost) = lost.filter(|lost| !same_value(lost, &kept)) {
                let conflict = Conflict::new(OVERWRITTEN, self.table(), written, value_json(desc, &lost));
                conflicts.push(Conflict {
                    column: desc.name.clone(),
                    kept: value_json(desc, &kept),
                    ..conflict
                });
            }
            row[column.ordinal] = kept;
        }
        self.finish(row, stamps, turn)
    }

    fn finish(&self, mut row: TableRow, mut stamps: RowStamps, turn: Turn) -> Result<TableRow> {
        self.layout.forget_dropped(&mut stamps);
        row[self.layout.ordinal] = stamps_value(stamps, turn.is_tentative);
        self.writer.complete(&mut row)?;
        Ok(row)
    }
}

impl ColumnPlan {
    async fn check(&self, stmt: &Statement, value: &Datum) -> Result<()> {
        let Some(fit) = &self.fit else { return Ok(()) };
        evaluate(stmt, fit, &[Datum::Null, value.clone(), Datum::Null]).await.map(drop)
    }

    async fn combine(&self, stmt: &Statement, rule: MergeRule, values: [Datum; 3]) -> Result<Datum> {
        let [old, new, current] = &values;
        match rule {
            MergeRule::Max | MergeRule::Min => {
                Ok(if exceeds(rule, new, current) { new } else { current }.clone())
            }
            MergeRule::Set => Ok(merge_sets(old, new, current)),
            _ => evaluate(stmt, self.combine.as_ref().map_err(SqlError::clone)?, &values).await,
        }
    }
}

fn kind_of(rule: MergeRule) -> Rule {
    match rule {
        MergeRule::Last => Rule::Last,
        MergeRule::Siblings => Rule::Siblings,
        MergeRule::Using(_) => Rule::Function,
        MergeRule::Counter | MergeRule::Max | MergeRule::Min | MergeRule::Set => Rule::Combined,
    }
}

fn zero(stmt: &Statement, ty: &DataType) -> Result<Datum> {
    meridian_datum::parse_text(&stmt.eval, "0", &ty.base())
}

fn same_rows(one: &[Datum], other: &[Datum]) -> bool {
    one.iter().zip(other).all(|(one, other)| same_value(one, other))
}
