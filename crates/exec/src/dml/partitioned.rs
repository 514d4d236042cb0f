//! Writes to partitioned tables, and to tables together with those that inherit from them.
//!
//! ```text
//!   a row of the table --key--> partition --columns by name--> a row of the partition, written like any other
//! ```
//! What the statement asks of its rows (policies, RETURNING) sees them as rows of the table that it names; constraints and indexes
//! are the partitions'. A row of the partitioned table has the oid of its partition and that one's row id behind its columns.

use std::collections::BTreeMap;
use std::sync::OnceLock;

use meridian_catalog::{TableId, TriggerEvent};
use meridian_datum::{Datum, Result, SqlError, SqlState, to_text};
use meridian_plan::Expr;
use meridian_plan::modify::{ModifyAction, OnConflict};
use meridian_plan::partition::{Below, Leaf, Level, Routing};
use meridian_types::Key;

use super::insert::{FailedRow, insert_without_events};
use super::upsert::Touched;
use super::{Inserter, TableRow, Target, Triggers, Upserted, upsert};
use crate::context::Ctx;
use crate::eval::Row;
use crate::walk::Moves;

/// The partitions of a table that is written.
pub(crate) struct Parts<'a> {
    pub(super) ctx: Ctx<'a>,
    pub(super) routing: &'a Routing,
    /// The row triggers of each partition; empty where none has any.
    pub(super) triggers: Vec<Option<Triggers>>,
    /// Those that have been written to.
    targets: Vec<OnceLock<Box<Target<'a>>>>,
}

/// An error, and the row that it is about.
pub(super) type Failed = (Option<FailedRow>, SqlError);

impl<'a> Parts<'a> {
    pub(super) fn new(ctx: Ctx<'a>, routing: &'a Routing) -> Self {
        let leaves = routing.leaves.iter();
        // Triggers are among the reasons for `has_keys`, which the plan has worked out once.
        let of = |leaf: &Leaf| {
            leaf.write.has_keys.then(|| Triggers::of_rows(ctx.stmt, &leaf.write.table)).flatten()
        };
        let triggers =
            if leaves.clone().any(|leaf| of(leaf).is_some()) { leaves.map(of).collect() } else { Vec::new() };
        Parts { ctx, routing, triggers, targets: routing.leaves.iter().map(|_| OnceLock::new()).collect() }
    }

    pub(super) fn target(&self, leaf: usize) -> Result<&Target<'a>> {
        if let Some(known) = self.targets[leaf].get() {
            return Ok(known);
        }
        let mut target = Box::new(Target::new(self.ctx, &self.routing.leaves[leaf].write)?);
        // Only ON CONFLICT leaves it to the partition to find out whether a row is added or changed.
        let upserts = conflict_of(&self.routing.leaves[leaf]).is_some();
        target.triggers = upserts.then(|| Triggers::of_rows(self.ctx.stmt, &target.plan.table)).flatten();
        Ok(self.targets[leaf].get_or_init(|| target))
    }

    /// The partition where a row that was read lies.
    pub(super) fn home(&self, row: &[Datum]) -> Result<usize> {
        let oid = row[self.routing.own_columns].expect_int();
        let found = oid.and_then(|oid| self.routing.leaf_of(TableId(u32::try_from(oid).ok()?)));
        found.ok_or_else(|| SqlError::internal("a row was read from a partition that is none"))
    }

    /// The partition where a row belongs.
    pub(super) fn place(&self, row: &[Datum]) -> Result<usize> {
        let Some(mut level) = self.routing.root.as_ref() else { return self.home(row) };
        loop {
            let scope = self.ctx.scope();
            let value = |e: &Expr| scope.datum(e, Row::Values(row));
            let key = level.keys.iter().map(value).collect::<Result<Vec<Datum>>>()?;
            let Some(at) = level.map.find(&key) else { return Err(self.homeless(level, &key)) };
            match level.below.get(&at) {
                Some(Below::Leaf(leaf)) => return Ok(*leaf),
                Some(Below::Level(next)) => level = next,
                None => {
                    return Err(SqlError::internal(
                        "a row belongs to a partition that its plan has left out",
                    ));
                }
            }
        }
    }

    /// 23514.
    #[cold]
    fn homeless(&self, level: &Level, key: &[Datum]) -> SqlError {
        let table = &level.table;
        let names = table.partitioning.as_ref().map(|p| p.texts(table)).unwrap_or_default();
        let types = table.partitioning.as_ref().map(|p| p.types(table)).unwrap_or_default();
        let stmt = self.ctx.stmt;
        let value = |(value, ty): (&Datum, _)| match value {
            Datum::Null => "null".to_owned(),
            value => to_text(&stmt.eval, value, ty),
        };
        let values: Vec<String> = key.iter().zip(&types).map(value).collect();
        let message = format!("no partition of relation \"{}\" found for row", table.name);
        let detail = || {
            format!(
                "Partition key of the failing row contains ({}) = ({}).",
                names.join(", "),
                values.join(", ")
            )
        };
        stmt.with_values(
            SqlError::new(SqlState::CHECK_VIOLATION, message),
            table,
            0..table.columns.len(),
            detail,
        )
        .with_table(stmt.catalog.schema_name(table), table.name.clone())
    }

    /// A row as one of a partition.
    pub(super) fn lower(&self, leaf: usize, row: &[Datum]) -> Result<TableRow> {
        let mut own = self.lower_unprepared(leaf, row);
        self.target(leaf)?.writer.complete(&mut own)?;
        Ok(own)
    }

    /// Like [`Self::lower`], but computes no generated columns, because triggers may still change their inputs.
    pub(super) fn lower_unprepared(&self, leaf: usize, row: &[Datum]) -> TableRow {
        let Leaf { write, columns } = &self.routing.leaves[leaf];
        let mut own: TableRow =
            columns.iter().map(|at| at.and_then(|at| row.get(at)).cloned().unwrap_or_default()).collect();
        if write.table.has_row_id() {
            let at = write.table.key_ordinals()[0];
            if own[at].is_null() {
                own[at] = Datum::Int(self.ctx.stmt.eval.next_row_id());
            }
        }
        own
    }

    /// Like [`Self::lower`], for a row as it was read. Its entries have the stored values of its generated columns, which a
    /// replaced function would not give again.
    pub(super) fn lower_old(&self, leaf: usize, row: &[Datum]) -> Result<TableRow> {
        let Leaf { write, columns } = &self.routing.leaves[leaf];
        let mut own = self.lower(leaf, row)?;
        for ((value, column), at) in own.iter_mut().zip(&write.table.columns).zip(columns) {
            let is_stored = column.generated && !column.is_virtual && !column.hidden;
            if let Some(stored) = at.filter(|_| is_stored).and_then(|at| row.get(at)) {
                value.clone_from(stored);
            }
        }
        Ok(own)
    }

    /// Like [`Self::lower`], for a row that is new to the partition. Each partition counts its own row ids.
    async fn lower_new(&self, leaf: usize, row: &[Datum]) -> Result<TableRow> {
        let (mut own, target) = (self.lower(leaf, row)?, self.target(leaf)?);
        if target.plan.table.has_row_id() {
            target.number(std::slice::from_mut(&mut own)).await?;
            target.writer.complete(&mut own)?;
        }
        target.writer.complete_by_writer(self.ctx.stmt, None, &mut own, [])?;
        Ok(own)
    }

    /// Gives a row the values that its partition generates, which may have other expressions than the table.
    pub(super) fn generate(&self, row: &mut [Datum]) -> Result<()> {
        // The write reports a row that has no partition.
        let Ok(leaf) = self.place(row) else { return Ok(()) };
        let Leaf { write, columns } = &self.routing.leaves[leaf];
        let is_generated = |at: usize| write.table.columns[at].generated && !write.table.columns[at].hidden;
        if !(0..columns.len()).any(is_generated) {
            return Ok(());
        }
        for (at, value) in self.lower(leaf, row)?.into_iter().enumerate() {
            if let Some(place) = columns[at].filter(|place| is_generated(at) && *place < row.len()) {
                row[place] = value;
            }
        }
        Ok(())
    }

    /// Puts values that the partition has given back into the row.
    pub(super) fn raise(&self, leaf: usize, own: &[Datum], row: &mut TableRow) {
        let Leaf { write, columns } = &self.routing.leaves[leaf];
        row.resize(self.routing.own_columns + 2 + self.routing.carried.len(), Datum::Null);
        for (value, at) in own.iter().zip(columns) {
            if let Some(at) = at {
                row[*at] = value.clone();
            }
        }
        row[self.routing.own_columns] = Datum::Int(i64::from(write.table.id.0));
    }

    /// What tells a row that was read from others.
    pub(super) fn key(&self, row: &[Datum]) -> Result<Key> {
        let leaf = self.home(row)?;
        self.target(leaf)?.writer.primary.key(&self.lower_old(leaf, row)?)
    }
}

impl Target<'_> {
    /// A row of a partition as one of this partitioned table.
    pub(crate) fn row_of_partition(
        &self,
        partition: &meridian_catalog::TableDesc,
        own: &[Datum],
    ) -> Result<TableRow> {
        let parts = self.parts.as_ref().ok_or_else(|| SqlError::internal("the table has no partitions"))?;
        let mut row = TableRow::new();
        let leaf = parts.routing.leaf_of(partition.id);
        parts.raise(leaf.ok_or_else(|| SqlError::internal("the table lacks this partition"))?, own, &mut row);
        Ok(row)
    }
}

/// Adds rows, each to its partition; returns them, or with ON CONFLICT those that were added or changed.
pub(super) async fn insert(
    target: &Target<'_>,
    parts: &Parts<'_>,
    rows: Vec<TableRow>,
    touched: &mut Touched,
) -> Result<Upserted, Failed> {
    let other = |e: SqlError| (None, e);
    let at = |row: usize, e: SqlError| (Some(FailedRow { row, is_constraint: true }), e);
    target.constraints.check(target.ctx, &rows).await.map_err(|(row, e)| at(row, e))?;
    let mut places = Vec::with_capacity(rows.len());
    for (row, values) in rows.iter().enumerate() {
        places.push(parts.place(values).map_err(|e| at(row, e))?);
    }
    let conflicts = parts.routing.leaves.first().is_some_and(|leaf| conflict_of(leaf).is_some());
    if conflicts {
        return upsert_all(target, parts, rows, &places, touched).await.map_err(other);
    }
    let mut by_leaf: BTreeMap<usize, Vec<usize>> = BTreeMap::new();
    for (row, leaf) in places.iter().enumerate() {
        by_leaf.entry(*leaf).or_default().push(row);
    }
    let mut rows = rows;
    for (leaf, own) in by_leaf {
        let mut inserter = Inserter::new(parts.target(leaf).map_err(other)?, None);
        let mut none = Vec::new();
        let mut outcome = Ok(());
        for &row in &own {
            let lowered = parts.lower_new(leaf, &rows[row]).await.map_err(other)?;
            parts.raise(leaf, &lowered, &mut rows[row]);
            outcome = inserter.push_numbered(lowered, &mut none).await;
            if outcome.is_err() {
                break;
            }
        }
        let outcome = match outcome {
            Ok(()) => inserter.finish(&mut none).await.map(drop),
            failed => failed,
        };
        if let Err(e) = outcome {
            let failed = inserter.failed();
            return Err((failed.map(|failed| FailedRow { row: own[failed.row], ..failed }), e));
        }
    }
    Ok(Upserted { new: rows, old: Vec::new() })
}

pub(super) fn conflict_of(leaf: &Leaf) -> Option<&OnConflict> {
    match &leaf.write.action {
        ModifyAction::Insert { on_conflict, .. } => on_conflict.as_ref(),
        _ => None,
    }
}

/// Rows meet conflicts in their order, so that only neighbours in one partition go together.
async fn upsert_all(
    whole: &Target<'_>,
    parts: &Parts<'_>,
    rows: Vec<TableRow>,
    places: &[usize],
    touched: &mut Touched,
) -> Result<Upserted> {
    let mut written = Upserted::default();
    let mut rows = rows.into_iter();
    for run in places.chunk_by(|a, b| a == b) {
        let leaf = run[0];
        let mut own = Vec::with_capacity(run.len());
        for row in rows.by_ref().take(run.len()) {
            own.push(parts.lower_new(leaf, &row).await?);
        }
        let target = parts.target(leaf)?;
        target.constraints.check(target.ctx, &own).await.map_err(|(_, e)| e)?;
        let conflict = conflict_of(&parts.routing.leaves[leaf]);
        let conflict =
            conflict.ok_or_else(|| SqlError::internal("all partitions have the same conflicts"))?;
        // The table's transition tables tell changed rows from new ones.
        let keeps_old = conflict.keeps_old() || whole.triggers.is_some();
        let own = upsert::run(target, conflict, own, touched, keeps_old).await?;
        let raised = |own: &TableRow| {
            let mut row = TableRow::new();
            parts.raise(leaf, own, &mut row);
            row
        };
        written.new.extend(own.new.iter().map(raised));
        written.old.extend(own.old.iter().map(|old| old.as_ref().map(raised)));
    }
    Ok(written)
}

/// Removes rows from their partitions.
pub(super) async fn remove(parts: &Parts<'_>, rows: &[TableRow]) -> Result<()> {
    let mut by_leaf: BTreeMap<usize, Vec<TableRow>> = BTreeMap::new();
    for row in rows {
        let leaf = parts.home(row)?;
        by_leaf.entry(leaf).or_default().push(parts.lower_old(leaf, row)?);
    }
    for (leaf, rows) in by_leaf {
        super::remove(parts.target(leaf)?, &rows).await?;
    }
    Ok(())
}

/// Rows before and after.
type Changed = (Vec<TableRow>, Vec<TableRow>);

/// Rows that move: as they were, as they are to be, and the same as rows of the partition that they leave.
type Moved = (Vec<TableRow>, Vec<TableRow>, Vec<TableRow>);

/// Changes rows, which move where their new key belongs to another partition. The new rows get its oid.
pub(super) async fn change(
    target: &Target<'_>,
    parts: &Parts<'_>,
    old: &[TableRow],
    new: &mut [TableRow],
    changed: &[usize],
) -> Result<()> {
    target.constraints.check(target.ctx, new).await.map_err(|(_, e)| e)?;
    let mut stay: BTreeMap<usize, Changed> = BTreeMap::new();
    let mut moving: BTreeMap<(usize, usize), Moved> = BTreeMap::new();
    for (old, new) in old.iter().zip(new) {
        let (from, to) = (parts.home(old)?, parts.place(new)?);
        if from != to {
            // Its row id is the other partition's to give.
            let last = new.len() - 1;
            new[last] = Datum::Null;
        }
        let mut lowered = if from == to { parts.lower(to, new)? } else { parts.lower_new(to, new).await? };
        let before = parts.lower_old(from, old)?;
        if from == to {
            let assigned = std::iter::once_with(|| parts.lower_columns(to, changed)).flatten();
            parts.target(to)?.writer.complete_by_writer(
                target.ctx.stmt,
                Some(&before),
                &mut lowered,
                assigned,
            )?;
        }
        parts.raise(to, &lowered, new);
        if from == to {
            let (old, new) = stay.entry(from).or_default();
            old.push(before);
            new.push(lowered);
        } else {
            let (old, there, here) = moving.entry((from, to)).or_default();
            old.push(before);
            there.push(lowered);
            here.push(parts.lower(from, new)?);
        }
    }
    // Who leaves makes room for who stays, and both for who comes.
    let mut moves = Vec::with_capacity(moving.len());
    for (&(from, _), (old, ..)) in &moving {
        let target = parts.target(from)?;
        // Otherwise `Parts::before` has removed the rows, between their triggers.
        if !parts.have_before_triggers(TriggerEvent::Update) {
            super::delete::remove_quietly(target, old).await?;
        }
        moves.push(Moves::leave(target.ctx.stmt, target.plan.table.id, &target.writer.primary, old).await?);
    }
    for (leaf, (old, new)) in &stay {
        let target = parts.target(*leaf)?;
        target.constraints.check(target.ctx, new).await.map_err(|(_, e)| e)?;
        super::write(target, old, new, &target.writer.changed(parts.lower_columns(*leaf, changed))).await?;
    }
    for ((&(_, to), (_, new, _)), moves) in moving.iter().zip(moves) {
        let target = parts.target(to)?;
        target.constraints.check(target.ctx, new).await.map_err(|(_, e)| e)?;
        insert_without_events(target, new, true).await?;
        moves.arrive(target.ctx.stmt, &target.writer.primary, new).await?;
    }
    for (&(from, to), (old, there, here)) in &moving {
        parts.target(from)?.moved_away(old, here, &parts.routing.leaves[to].write.table).await?;
        parts.target(to)?.added(there).await?;
    }
    Ok(())
}
