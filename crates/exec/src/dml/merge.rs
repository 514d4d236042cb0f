//! MERGE.
//!
//! Each row's fate is worked out before the first is written, so that no clause sees what another has done. Rows
//! are then written in the order in which they were read, or clause by clause where that gives the same result.

use std::collections::HashSet;

use meridian_catalog::TriggerEvent;
use meridian_datum::{Batch, DataType, Datum, Result, SqlError, SqlState};
use meridian_plan::modify::{InsertSource, MergeClause, Modify, ModifyAction};
use meridian_plan::{Expr, Plan};
use meridian_types::Key;

use super::deeds::{DeedStore, Deeds, StoredDeeds};
use super::{Changes, Pace, Pipeline, Returning, TableRow, Target, WRITE_ROWS};
use crate::context::Ctx;
use crate::ops;

/// The change that a clause makes to one row. An insertion has no old row, and a deletion no new one.
pub(super) struct Deed {
    /// The index of the clause.
    pub(super) clause: usize,
    pub(super) old: Option<TableRow>,
    pub(super) new: Option<TableRow>,
    /// The input's columns behind the table's. Empty without RETURNING.
    pub(super) rest: Vec<Datum>,
}

/// Runs a MERGE; returns how many rows were added, changed and removed.
pub(super) async fn run<'t>(
    target: &Target<'t>,
    input: &Plan,
    clauses: &'t [MergeClause],
    out: &mut Vec<Batch>,
) -> Result<u64> {
    let ctx = target.ctx;
    let mut targets = Vec::with_capacity(clauses.len());
    for clause in clauses {
        let own = clause.write.as_ref().map(|write| Target::new(ctx, write)).transpose()?;
        targets.push(own.map(|own| Target { merge: Some(target.plan), ..own }));
    }
    let mut merger =
        Merger { target, targets: &targets, input: &input.types, touched: HashSet::new(), affected: 0, out };
    let is_watched =
        target.triggers.is_some() || target.parts.as_ref().is_some_and(|parts| parts.have_triggers());
    let mut store = DeedStore::new(ctx.stmt, target.plan, &input.types);
    let mut op = target.input(input)?;
    while let Some(batch) = op.next().await? {
        ctx.stmt.checkpoint().await?;
        for deed in decide(ctx, target.plan, clauses, &batch).await? {
            if target.pace == Pace::Row {
                merger.one_by_one(vec![deed]).await?;
                continue;
            }
            if let Some(old) = deed.old.as_ref().filter(|_| !is_watched)
                && (!merger.touched.insert(target.key(old)?) || target.is_taken(old)?)
            {
                return Err(second_time());
            }
            store.push(ctx.stmt, deed).await?;
        }
    }
    drop(op);
    // A row may take the unique value that an earlier row has given up under another clause.
    let keeps_order = is_watched || targets.iter().flatten().filter(|own| may_vacate_values(own)).count() > 1;
    match store.finish(ctx.stmt).await? {
        Deeds::Few(deeds) if keeps_order => merger.in_order(deeds, is_watched).await?,
        Deeds::Few(deeds) => merger.by_clause(deeds).await?,
        Deeds::Many(stored) if keeps_order => {
            let mut at = 0;
            while let Some(deeds) = stored.get(ctx.stmt, at, None).await? {
                merger.in_order(deeds, is_watched).await?;
                at += 1;
            }
        }
        Deeds::Many(stored) => Box::pin(merger.in_passes(&stored)).await?,
    }
    Ok(merger.affected)
}

/// `true` for an UPDATE clause that may change a value of a unique or an exclusion constraint.
fn may_vacate_values(own: &Target<'_>) -> bool {
    if !matches!(own.plan.action, ModifyAction::Update { .. }) {
        return false;
    }
    let changed = Pipeline::of(own, TriggerEvent::Update).changed;
    // Partitions may have constraints of their own.
    own.parts.is_some()
        || !own.keeps_keys(&changed)
        || own.writer.exclusions.iter().any(|exclusion| exclusion.is_constrained_by(&changed))
}

/// Writes the deeds of a statement.
struct Merger<'a, 't> {
    target: &'a Target<'t>,
    /// By clause; `None` for DO NOTHING.
    targets: &'a [Option<Target<'t>>],
    input: &'a [DataType],
    touched: HashSet<Key>,
    affected: u64,
    out: &'a mut Vec<Batch>,
}

impl<'a, 't> Merger<'a, 't> {
    fn target_of(&self, deed: &Deed) -> &'a Target<'t> {
        self.targets[deed.clause].as_ref().expect("a clause with a deed writes")
    }

    /// The clauses that write. Rows that go make room for those that change, and both for those that come.
    fn clauses(&self) -> Vec<(usize, &'a Target<'t>)> {
        let mut all: Vec<_> =
            self.targets.iter().enumerate().filter_map(|(at, own)| Some((at, own.as_ref()?))).collect();
        all.sort_by_key(|(_, own)| match own.plan.action {
            ModifyAction::Delete { .. } => 0,
            ModifyAction::Update { .. } => 1,
            _ => 2,
        });
        all
    }

    /// Unless triggers watch, neighbours under one clause are written together.
    async fn in_order(&mut self, mut deeds: Vec<Deed>, is_watched: bool) -> Result<()> {
        if is_watched {
            return self.one_by_one(deeds).await;
        }
        for run in deeds.chunk_by_mut(|a, b| a.clause == b.clause) {
            self.target.ctx.stmt.checkpoint().await?;
            self.affected += all(self.target_of(&run[0]), run.iter_mut().collect()).await?;
            give_back(self.target.ctx, self.target.plan, self.input, run, self.out).await?;
        }
        Ok(())
    }

    async fn one_by_one(&mut self, deeds: Vec<Deed>) -> Result<()> {
        for mut deed in deeds {
            self.target.ctx.stmt.checkpoint().await?;
            if one(self.target_of(&deed), &mut deed, &mut self.touched).await? {
                self.affected += 1;
                give_back(self.target.ctx, self.target.plan, self.input, &[deed], self.out).await?;
            }
        }
        Ok(())
    }

    async fn by_clause(&mut self, mut deeds: Vec<Deed>) -> Result<()> {
        for (clause, own) in self.clauses() {
            let of_clause: Vec<&mut Deed> = deeds.iter_mut().filter(|deed| deed.clause == clause).collect();
            self.affected += all(own, of_clause).await?;
        }
        for deeds in deeds.chunks(WRITE_ROWS.piece_of(deeds.len())) {
            self.target.ctx.stmt.checkpoint().await?;
            give_back(self.target.ctx, self.target.plan, self.input, deeds, self.out).await?;
        }
        Ok(())
    }

    /// Reads stored deeds once for each clause. Only rows that may trade unique keys are held together.
    async fn in_passes(&mut self, stored: &StoredDeeds) -> Result<()> {
        let stmt = self.target.ctx.stmt;
        for (clause, own) in self.clauses() {
            let may_trade = matches!(own.plan.action, ModifyAction::Update { .. })
                && !own.keeps_keys(&Pipeline::of(own, TriggerEvent::Update).changed);
            let (mut held, mut memory, mut at) = (Vec::new(), stmt.memory.reservation(), 0);
            while let Some(deeds) = stored.get(stmt, at, Some(clause)).await? {
                if may_trade {
                    memory.grow(deeds.iter().map(Deed::size).sum())?;
                    held.extend(deeds);
                } else {
                    self.by_clause(deeds).await?;
                }
                at += 1;
            }
            self.by_clause(held).await?;
        }
        Ok(())
    }
}

/// Evaluates RETURNING for rows that were written. `input` are the types of the statement's input.
pub(super) async fn give_back(
    ctx: Ctx<'_>,
    plan: &Modify,
    input: &[DataType],
    deeds: &[Deed],
    out: &mut Vec<Batch>,
) -> Result<()> {
    let Some(mut returning) = Returning::of(plan, input, deeds.len()) else { return Ok(()) };
    for deed in deeds {
        // A new row of a table with descendants goes to that table itself, and lacks the columns of routed rows.
        let padded = deed.new.as_ref().filter(|new| new.len() < plan.width()).map(|new| {
            let mut row = new.clone();
            row.push(Datum::Int(i64::from(plan.table.id.oid())));
            row.resize(plan.width(), Datum::Null);
            row
        });
        returning.push(deed.old.as_deref(), padded.as_deref().or(deed.new.as_deref()), &deed.rest);
    }
    out.extend(returning.finish(ctx).await?);
    Ok(())
}

/// The changes that the clauses make to the rows of a batch, in the order of the rows.
pub(super) async fn decide(
    ctx: Ctx<'_>,
    plan: &Modify,
    clauses: &[MergeClause],
    batch: &Batch,
) -> Result<Vec<Deed>> {
    let mut found: Vec<Option<Deed>> = (0..batch.len()).map(|_| None).collect();
    let mut is_open = vec![true; batch.len()];
    for (number, clause) in clauses.iter().enumerate() {
        let is_of_kind = truths(ctx, &clause.kind, batch).await?;
        let mut fitting: Vec<u32> =
            (0..batch.len()).filter(|row| is_open[*row] && is_of_kind[*row]).map(|row| row as u32).collect();
        if let Some(condition) = clause.condition.as_ref().filter(|_| !fitting.is_empty()) {
            let mut holds = truths(ctx, condition, &batch.gather(&fitting)).await?.into_iter();
            fitting.retain(|_| holds.next() == Some(true));
        }
        fitting.iter().for_each(|row| is_open[*row as usize] = false);
        let Some(write) = clause.write.as_ref().filter(|_| !fitting.is_empty()) else { continue };
        let rows = batch.gather(&fitting);
        if let Some(allowed) = &clause.allowed
            && truths(ctx, allowed, &rows).await?.contains(&false)
        {
            return Err(hidden(plan));
        }
        for (row, deed) in fitting.into_iter().zip(deeds_of(ctx, plan, (number, write), &rows).await?) {
            found[row as usize] = Some(deed);
        }
    }
    Ok(found.into_iter().flatten().collect())
}

/// For each row whether a condition is true.
async fn truths(ctx: Ctx<'_>, condition: &Expr, rows: &Batch) -> Result<Vec<bool>> {
    let values = ops::project(ctx, std::slice::from_ref(condition), rows).await?;
    Ok((0..values.len()).map(|row| values.column(0).get(row).expect_bool() == Some(true)).collect())
}

/// The changes that one write makes to rows of the input. `clause` is its index among the clauses of `plan`.
pub(super) async fn deeds_of(
    ctx: Ctx<'_>,
    plan: &Modify,
    (clause, write): (usize, &Modify),
    rows: &Batch,
) -> Result<Vec<Deed>> {
    let exprs: Vec<Expr> = match &write.action {
        ModifyAction::Insert { source: InsertSource::Query { row, .. }, .. } => row.clone(),
        ModifyAction::Update { assignments, .. } => assignments.iter().map(|(_, e)| e.clone()).collect(),
        ModifyAction::Delete { .. } => Vec::new(),
        ModifyAction::Insert { .. } | ModifyAction::Merge { .. } => {
            return Err(SqlError::internal("a clause of MERGE does one thing to a row"));
        }
    };
    let values = ops::project(ctx, &exprs, rows).await?;
    let deed = |row: usize| {
        let mut old = rows.row(row);
        let rest = old.split_off(plan.width());
        let (old, new) = match &write.action {
            ModifyAction::Update { assignments, .. } => {
                let mut new = old.clone();
                assignments
                    .iter()
                    .enumerate()
                    .for_each(|(at, (ordinal, _))| new[*ordinal] = values.get(at, row));
                (Some(old), Some(new))
            }
            ModifyAction::Delete { .. } => (Some(old), None),
            _ => (None, Some(values.row(row))),
        };
        Deed { clause, old, new, rest: if plan.returning.is_some() { rest } else { Vec::new() } }
    };
    Ok((0..rows.len()).map(deed).collect())
}

/// Writes one row, with the triggers before it. Returns `false` if a trigger skips it.
async fn one(own: &Target<'_>, deed: &mut Deed, touched: &mut HashSet<Key>) -> Result<bool> {
    let key = deed.old.as_ref().map(|old| own.key(old)).transpose()?;
    if let (Some(key), Some(old)) = (&key, &deed.old)
        && (touched.contains(key) || own.is_taken(old)?)
    {
        return Err(second_time());
    }
    let is_written = all(own, vec![deed]).await? > 0;
    // A row that a trigger has left alone may be met again.
    touched.extend(key.filter(|_| is_written));
    Ok(is_written)
}

/// Writes the rows of one clause. With RETURNING, each deed then has its new row as it was stored.
async fn all(own: &Target<'_>, mut deeds: Vec<&mut Deed>) -> Result<u64> {
    let returns = own.plan.returning.is_some();
    let (mut changes, mut stored) = (Changes::default(), Vec::new());
    for deed in &mut deeds {
        changes.old.extend(if returns { deed.old.clone() } else { deed.old.take() });
        changes.new.extend(deed.new.take());
    }
    let affected = if deeds.is_empty() { 0 } else { own.apply(changes, &[], &mut stored).await? };
    if matches!(own.plan.action, ModifyAction::Delete { .. }) {
        return Ok(affected);
    }
    // Only triggers skip rows, and those get one row at a time.
    let rows = stored.iter().flat_map(|batch| (0..batch.len()).map(move |row| batch.row(row)));
    deeds.into_iter().zip(rows).for_each(|(deed, row)| deed.new = Some(row));
    Ok(affected)
}

#[cold]
fn second_time() -> SqlError {
    SqlError::new(SqlState::CARDINALITY_VIOLATION, "MERGE command cannot affect row a second time")
        .with_hint("Ensure that not more than one source row matches any one target row.")
}

#[cold]
fn hidden(plan: &Modify) -> SqlError {
    let table = &plan.table.name;
    let message =
        format!("target row violates row-level security policy (USING expression) for table \"{table}\"");
    SqlError::new(SqlState::INSUFFICIENT_PRIVILEGE, message)
}
