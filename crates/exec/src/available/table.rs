//! Merges values into the rows of one table, and writes these rows.

use std::sync::Arc;

use bytes::Bytes;
use meridian_available::merge::{Action, ColumnChange, RowStamps, Rule, Verdict};
use meridian_catalog::{CatalogSnapshot, MergeRule, Object, RoutineVolatility, TableDesc, TableRef};
use meridian_datum::{DataType, Datum, Result, SqlError, SqlState};
use meridian_kv_api::Locking;
use meridian_plan::modify::Modify;
use meridian_plan::{Expr, generated_columns, plan_default, plan_merge, same_value};
use meridian_types::Key;

use super::conflicts::{Conflict, OVERWRITTEN};
use super::legend::value_json;
use super::reconcile::bounded;
use super::record::{RowRecord, Values, stamps_value, value_bytes, value_of};
use super::stamping::{MergedColumn, Stamping, exceeds, merge_sets};
use super::turn::Turn;
use crate::changes::Written;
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
    pub(super) writer: Arc<TableWriter>,
    watch: Arc<Watch>,
    reader: IndexReader,
    pub(super) layout: Arc<Stamping>,
    /// In the order of the layout's columns.
    columns: Vec<ColumnPlan>,
    /// The [domain checks](ColumnPlan::fit) of the key's columns, with their ordinals.
    key_fits: Vec<(usize, Expr)>,
    /// The expressions of the generated columns, with their ordinals.
    generated: Vec<(usize, Expr)>,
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
        // No statement has checked the functions that a turn calls, and the table may have changed its owner.
        let owner = stmt.owner_of(table);
        let plan = |rule| with_context(stmt, |ctx| plan_merge(ctx, &owner, desc, rule));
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
        let default = with_context(stmt, |ctx| plan_default(ctx, &owner, table, desc));
        Ok(ColumnPlan { combine, fit, default })
    }
}

pub(super) async fn evaluate(stmt: &Statement, e: &Expr, values: &[Datum]) -> Result<Datum> {
    let (ctx, row) = (stmt.ctx(), Row::Values(values));
    bounded(stmt, async {
        let resolved = ctx.resolve_row([e], row).await?;
        ctx.scope_with(&resolved).datum(e, row)
    })
    .await
}

/// Checks sets against their domains. The statement has checked them before they were sorted and lost their duplicates.
pub(crate) async fn check_sets(
    stmt: &Statement,
    table: &TableDesc,
    layout: &Stamping,
    rows: Written<'_>,
) -> Result<()> {
    let (old, new): (&[TableRow], &[TableRow]) = match rows {
        Written::Inserted(new) => (&[], new),
        Written::Updated(old, new) => (old, new),
        Written::Deleted(_) => return Ok(()),
    };
    for &at in &layout.sets_of_domains {
        let changed: Vec<usize> = (0..new.len())
            .filter(|n| old.get(*n).is_none_or(|old| !same_value(&old[at], &new[*n][at])))
            .collect();
        if changed.is_empty() {
            continue;
        }
        let fit = with_context(stmt, |ctx| {
            plan_merge(ctx, &stmt.authority(), &table.columns[at], MergeRule::Last)
        })?;
        for number in changed {
            let (ctx, values) = (stmt.ctx(), [Datum::Null, new[number][at].clone(), Datum::Null]);
            let resolved = ctx.resolve_row([&fit], Row::Values(&values)).await?;
            ctx.scope_with(&resolved).datum(&fit, Row::Values(&values))?;
        }
    }
    Ok(())
}

/// The rows that a write comes to at its turn.
#[derive(Default)]
pub(super) struct Outcome {
    pub(super) removed: Vec<TableRow>,
    pub(super) old: Vec<TableRow>,
    pub(super) new: Vec<TableRow>,
    pub(super) added: Vec<TableRow>,
}

/// Those rows, by whether foreign keys apply to them.
#[derive(Default)]
pub(super) struct Outcomes {
    checked: Outcome,
    /// Written under `session_replication_role = replica`.
    replicated: Outcome,
}

impl Outcomes {
    pub(super) fn of(&mut self, is_replicated: bool) -> &mut Outcome {
        if is_replicated { &mut self.replicated } else { &mut self.checked }
    }
}

/// The ordinals of the columns in which some new row differs from its old one.
pub(super) fn differing(table: &TableDesc, old: &[TableRow], new: &[TableRow]) -> Vec<usize> {
    let differs = |at: &usize| old.iter().zip(new).any(|(old, new)| !same_value(&old[*at], &new[*at]));
    (0..table.columns.len()).filter(differs).collect()
}

/// A row under a merge, with its decoded stamps.
pub(super) struct Current {
    pub(super) row: TableRow,
    pub(super) stamps: RowStamps,
}

/// A write's change of some columns. An insertion has neither old values nor stamps.
#[derive(Clone, Copy)]
pub(super) struct Change<'a> {
    pub(super) key: &'a Values,
    pub(super) old: &'a Values,
    pub(super) new: &'a Values,
    pub(super) seen: &'a RowStamps,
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
            Ok((
                *at,
                with_context(stmt, |ctx| {
                    plan_merge(ctx, &stmt.owner_of(table), &table.columns[*at], MergeRule::Last)
                })?,
            ))
        };
        let key_fits = layout
            .key
            .iter()
            .filter(|at| table.columns[**at].ty.is_domain())
            .map(fit)
            .collect::<Result<_>>()?;
        Ok(TableMerger {
            key_fits,
            generated: generated_columns(catalog, table)?,
            plan: nested(stmt, table, true)?,
            writer: Arc::new(writer),
            watch: Arc::new(Watch::new(catalog, table)?),
            reader: row_reader(catalog, table)?,
            columns: layout.columns.iter().map(|c| ColumnPlan::new(stmt, table, c)).collect::<Result<_>>()?,
            layout,
        })
    }

    /// `true` if the column is generated from one that `counts`.
    pub(super) fn derives_from(&self, ordinal: usize, counts: impl Fn(usize) -> bool) -> bool {
        let reads = |e: &Expr| e.any(&mut |e| matches!(e, Expr::Column { index, .. } if counts(*index)));
        self.generated.iter().any(|(own, e)| *own == ordinal && reads(e))
    }

    pub(super) fn table(&self) -> &TableRef {
        &self.plan.table
    }

    /// Puts values into a row. Those of dropped columns are left out.
    pub(super) fn fill(&self, mut row: TableRow, values: &Values) -> Result<TableRow> {
        row.resize(self.table().columns.len(), Datum::Null);
        for (column, value) in self.table().columns.iter().zip(&mut row) {
            if let Some(bytes) = values.get(&column.id.0) {
                *value = value_of(bytes, &column.ty)?;
            }
        }
        Ok(row)
    }

    pub(super) fn key(&self, values: &Values) -> Result<Key> {
        self.writer.primary.key(&self.fill(Vec::new(), values)?)
    }

    /// Gives a row another key. With `keeps_first`, its stamps remember the key of its insertion.
    ///
    /// `from` has the write's spelling. The row's own may differ between a copy and the committer.
    pub(super) fn move_row(
        &self,
        current: &mut Current,
        from: &Values,
        to: &Values,
        keeps_first: bool,
    ) -> Result<()> {
        // Another spelling of the same key is no move.
        if keeps_first && self.key(from)? != self.key(to)? {
            let [from, to] = [from, to].map(|key| key.values().flatten().copied().collect::<Vec<u8>>());
            current.stamps.move_key(&from, &to);
        }
        current.row = self.fill(std::mem::take(&mut current.row), to)?;
        Ok(())
    }

    /// The unique keys and the parents that a row will probably need, given the row that is stored now.
    pub(super) fn related_keys(
        &self,
        stmt: &Statement,
        row: &RowRecord,
        key: &Key,
        stored: Option<&Bytes>,
    ) -> Result<[Vec<Key>; 2]> {
        let indexes = || self.writer.unique_indexes().skip(usize::from(row.moves_to.is_empty()));
        if row.action() == Action::Delete
            || indexes().next().is_none() && self.table().foreign_keys.is_empty()
        {
            return Ok(Default::default());
        }
        let old = stored.map(|value| self.reader.read_row(key.as_bytes(), value)).transpose()?;
        let key = if row.moves_to.is_empty() { &row.key } else { &row.moves_to };
        let mut new = self.fill(self.fill(old.clone().unwrap_or_default(), key)?, &row.new)?;
        if old.as_deref().is_some_and(large::in_row) {
            return Ok(Default::default());
        }
        self.writer.complete(&mut new)?;
        let keys =
            indexes().map(|index| [old.as_ref(), Some(&new)].map(|row| index.existing_constrained_key(row?)));
        let unique = keys.filter(|[old, new]| old != new).flatten().flatten().collect();
        Ok([unique, self.watch.parent_keys(stmt, old.as_deref(), &new)?])
    }

    /// The present rows at the keys of records.
    pub(super) async fn read(&self, stmt: &Statement, rows: &[&RowRecord]) -> Result<Vec<Option<TableRow>>> {
        if rows.is_empty() {
            return Ok(Vec::new());
        }
        let keys: Vec<Key> = rows.iter().map(|row| self.key(&row.key)).collect::<Result<_>>()?;
        read_rows(stmt, self.table(), &self.reader, &keys, Locking::EXCLUSIVE).await
    }

    /// Removals come first and additions last, so that rows may pass unique values on.
    pub(super) async fn write(&self, stmt: &Statement, outcomes: Outcomes) -> Result<()> {
        let mut parts = Vec::with_capacity(2);
        for (out, watch) in [(outcomes.checked, Some(self.watch.clone())), (outcomes.replicated, None)] {
            if !out.removed.is_empty() || !out.new.is_empty() || !out.added.is_empty() {
                parts.push((out, Target::with_all(stmt.ctx(), &self.plan, self.writer.clone(), watch)));
            }
        }
        for (out, target) in &parts {
            for rows in [&out.new, &out.added] {
                bounded(stmt, async { target.constraints.check(target.ctx, rows).await.map_err(|(_, e)| e) })
                    .await?;
            }
            for (rows, deletes) in [(&out.removed, true), (&out.new, false)] {
                if !rows.is_empty() {
                    stmt.catalog.check_replica_identity(self.table(), deletes)?;
                }
            }
            dml::remove(target, &out.removed).await?;
        }
        for (out, target) in &parts {
            if !out.new.is_empty() {
                let changed = differing(self.table(), &out.old, &out.new);
                dml::write(target, &out.old, &out.new, &changed).await?;
            }
        }
        for (out, target) in &parts {
            dml::insert_new(target, &out.added).await?;
        }
        Ok(())
    }

    /// Like [`Self::write`], for a rehearsal: only unique keys are checked.
    pub(super) async fn put(&self, stmt: &Statement, out: &Outcome) -> Result<()> {
        let target = Target::with_all(stmt.ctx(), &self.plan, self.writer.clone(), None);
        dml::remove(&target, &out.removed).await?;
        if !out.new.is_empty() {
            dml::write(&target, &out.old, &out.new, &differing(self.table(), &out.old, &out.new)).await?;
        }
        dml::insert_new(&target, &out.added).await
    }

    /// The row of an insertion. Columns from `next_column` on are newer than the write, and get their defaults.
    pub(super) async fn create(
        &self,
        stmt: &Statement,
        written: &RowRecord,
        next_column: u32,
        turn: &Turn,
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
        self.check_key(stmt, &row).await?;
        self.finish(
            Current { row, stamps: RowStamps::inserted(turn.stamp, written.new.keys().copied()) },
            turn,
        )
    }

    /// Checks the key of a row against its domains.
    pub(super) async fn check_key(&self, stmt: &Statement, row: &[Datum]) -> Result<()> {
        for (at, fit) in &self.key_fits {
            evaluate(stmt, fit, &[Datum::Null, row[*at].clone(), Datum::Null]).await?;
        }
        Ok(())
    }

    /// Merges the changed columns into the current row.
    pub(super) async fn merge(
        &self,
        stmt: &Statement,
        written: Change<'_>,
        Current { row, stamps }: &mut Current,
        turn: &Turn,
        conflicts: &mut Vec<Conflict>,
    ) -> Result<()> {
        for (column, plan) in self.layout.columns.iter().zip(&self.columns) {
            let Some(new) = written.new.get(&column.id) else { continue };
            let (desc, current) = (&self.table().columns[column.ordinal], row[column.ordinal].clone());
            let new = value_of(new, &desc.ty)?;
            let old = match written.old.get(&column.id) {
                Some(old) => value_of(old, &desc.ty)?,
                None if column.rule == MergeRule::Counter => zero(stmt, &desc.ty)?,
                None => Datum::Null,
            };
            let change = ColumnChange {
                column: column.id,
                rule: kind_of(column.rule),
                stamp: turn.stamp,
                seen: written.seen,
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
                let conflict =
                    Conflict::new(OVERWRITTEN, self.table(), written.key, value_json(&desc.ty, &lost));
                conflicts.push(Conflict {
                    column: desc.name.clone(),
                    kept: value_json(&desc.ty, &kept),
                    ..conflict
                });
            }
            row[column.ordinal] = kept;
        }
        Ok(())
    }

    pub(super) fn finish(&self, Current { mut row, mut stamps }: Current, turn: &Turn) -> Result<TableRow> {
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
            // A difference from NaN or an infinity is no number.
            MergeRule::Counter if matches!(old, Datum::Numeric(old) if !old.is_finite()) => {
                if same_value(old, current) {
                    Ok(new.clone())
                } else if same_value(old, new) {
                    Ok(current.clone())
                } else {
                    let message = "the write has seen no finite value of a counter that has changed since";
                    Err(SqlError::new(SqlState::NUMERIC_VALUE_OUT_OF_RANGE, message))
                }
            }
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

pub(super) fn zero(stmt: &Statement, ty: &DataType) -> Result<Datum> {
    meridian_datum::parse_text(&stmt.eval, "0", &ty.base())
}
