//! The meaning of a change that the difference of two rows does not show: an `ON CONFLICT` clause, or a change of key.
//!
//! An open available transaction keeps it in the row's hidden column, so savepoints and retries undo it with the row.

use meridian_catalog::{IndexDesc, MergeRule, StampsRecord, TableDesc};
use meridian_datum::{Datum, Result, SqlError};
use meridian_plan::modify::{ConflictAction, OnConflict};
use meridian_plan::{Expr, same_value};
use prost::Message;

use super::record::{Values, value_bytes};
use super::stamping::{MergedColumn, Stamping};
use super::table::zero;
use crate::dml::{TableRow, Target};
use crate::eval::Row;

#[derive(Clone, PartialEq, Message)]
pub(super) struct Intent {
    /// The key that the row has in the transaction's snapshot. Empty unless the transaction has changed it.
    #[prost(btree_map = "uint32, bytes", tag = "1")]
    pub(super) moved_from: Values,
    /// Only for a row that the transaction has inserted.
    #[prost(message, optional, tag = "2")]
    pub(super) upsert: Option<Upsert>,
}

/// The effect of an insertion that meets a row at its turn. Writes store it, so tags never change.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Upsert {
    /// The oids of the indexes whose conflicts it resolves. Empty for all.
    #[prost(uint32, repeated, tag = "1")]
    arbiters: Vec<u32>,
    /// DO UPDATE, and not DO NOTHING.
    #[prost(bool, tag = "2")]
    pub(super) updates: bool,
    /// Only a replay of the statement could resolve a conflict, so every conflict rejects the write.
    #[prost(bool, tag = "3")]
    refuses: bool,
    /// The values of SET. Empty bytes stand for the inserted value.
    #[prost(btree_map = "uint32, bytes", tag = "4")]
    sets: Values,
    /// The columns that later statements have assigned, with their inserted values if their rules combine values.
    #[prost(btree_map = "uint32, bytes", tag = "5")]
    pub(super) later: Values,
    /// A combining column gets the proposed value, since SET has none without the real row. Only in a guarded write.
    #[prost(bool, tag = "6")]
    pub(super) has_stand_in: bool,
}

/// Old and new values of columns.
#[derive(Default)]
pub(super) struct Assignments {
    pub(super) old: Values,
    pub(super) new: Values,
}

impl Upsert {
    pub(super) fn resolves(&self, index: &IndexDesc) -> bool {
        !self.refuses && (self.arbiters.is_empty() || self.arbiters.contains(&index.oid))
    }

    /// `true` if SET has a value that the proposed row lacks, and that no trigger has therefore seen.
    pub(super) fn has_own_values(&self) -> bool {
        self.sets.values().any(|value| !value.is_empty())
    }

    /// The changes of the row that is met: that of SET, and then that of the later statements. `last` has the values
    /// with which the transaction has left its own row.
    pub(super) fn changes(&self, last: &Values) -> [Assignments; 2] {
        let [mut set, mut later] = [Assignments::default(), Assignments::default()];
        for (id, value) in &self.sets {
            let inserted = self.later.get(id).or(last.get(id));
            // A later value that does not combine replaces this one.
            if let Some(value) = if value.is_empty() { inserted } else { Some(value) }
                && self.later.get(id).is_none_or(|inserted| !inserted.is_empty())
            {
                set.new.insert(*id, value.clone());
            }
        }
        for (id, inserted) in &self.later {
            later.new.extend(last.get(id).map(|value| (*id, value.clone())));
            later.old.extend((!inserted.is_empty()).then(|| (*id, inserted.clone())));
        }
        [set, later]
    }
}

impl Intent {
    /// Reads the hidden column of a row.
    pub(super) fn of(column: &Datum) -> Result<Intent> {
        Intent::decode(&StampsRecord::of(column)?.intent[..])
            .map_err(|e| SqlError::internal(format!("malformed intent of a row: {e}")))
    }

    /// Adds the intent to a hidden column that has none.
    pub(super) fn put(&self, column: &mut Datum) -> Result<()> {
        if *self != Intent::default() {
            let record = StampsRecord { intent: self.encode_to_vec(), ..StampsRecord::of(column)? };
            *column = Datum::bytea(record.encode_to_vec());
        }
        Ok(())
    }

    /// Notes that a statement assigns a column whose value is `old`.
    pub(super) fn assign(&mut self, column: &MergedColumn, old: &Datum) {
        if let Some(upsert) = &mut self.upsert {
            let inserted = || if column.combines() { value_bytes(old) } else { Vec::new() };
            upsert.later.entry(column.id).or_insert_with(inserted);
        }
    }

    /// Notes that a statement takes the row away from `key`. The new key must be free at the write's turn.
    pub(super) fn leave(&mut self, key: Values, is_inserted: bool) {
        if is_inserted {
            self.upsert = Some(Upsert { refuses: true, ..Upsert::default() });
        } else if self.moved_from.is_empty() {
            self.moved_from = key;
        }
    }
}

/// Marks the proposed rows of `INSERT ... ON CONFLICT` in an available transaction.
pub(crate) async fn mark_upserts(
    target: &Target<'_>,
    clause: &OnConflict,
    rows: &mut [TableRow],
) -> Result<()> {
    let (Some(layout), table) = (&target.writer.stamping, &*target.plan.table) else { return Ok(()) };
    let named = clause.arbiters.iter().flatten();
    let arbiters: Vec<u32> = named.filter_map(|id| Some(table.index(*id)?.oid)).collect();
    for row in rows {
        let mut upsert = Upsert { arbiters: arbiters.clone(), ..Upsert::default() };
        if let ConflictAction::Update { assignments, filter, .. } = &clause.action {
            let sets =
                if filter.is_some() { None } else { set_values(target, layout, assignments, row).await? };
            (upsert.updates, upsert.refuses) = (true, sets.is_none());
            (upsert.sets, upsert.has_stand_in) = sets.unwrap_or_default();
        }
        Intent { upsert: Some(upsert), ..Intent::default() }.put(&mut row[layout.ordinal])?;
    }
    Ok(())
}

/// Evaluates SET over a row of NULLs whose counters are 0. A value that needs the real row is replaced by the proposed
/// one. `None` if SET fails, or changes the key. The flag is [`Upsert::has_stand_in`].
async fn set_values(
    target: &Target<'_>,
    layout: &Stamping,
    assignments: &[(usize, Expr)],
    proposed: &[Datum],
) -> Result<Option<(Values, bool)>> {
    let table: &TableDesc = &target.plan.table;
    let mut both = vec![Datum::Null; proposed.len()];
    for column in layout.columns.iter().filter(|column| column.rule == MergeRule::Counter) {
        both[column.ordinal] = zero(target.ctx.stmt, &table.columns[column.ordinal].ty)?;
    }
    layout.key.iter().for_each(|at| both[*at] = proposed[*at].clone());
    both.extend_from_slice(proposed);
    let (mut sets, mut has_stand_in) = (Values::new(), false);
    for (at, e) in assignments {
        // `SET v = t.v` keeps the value of any row that it meets.
        if matches!(e, Expr::Column { index, .. } if index == at) {
            continue;
        }
        let column = layout.columns.iter().find(|column| column.ordinal == *at);
        let is_known = |read: usize| {
            read >= proposed.len()
                || layout.key.contains(&read)
                || read == *at && column.is_some_and(MergedColumn::combines)
        };
        let needs_row = e.any(&mut |e| matches!(e, Expr::Column { index, .. } if !is_known(*index)));
        // The statement has inserted its row, so SET must have no effects.
        let needs_replay = needs_row || e.is_volatile() || e.has_subquery();
        let value = if needs_replay {
            None
        } else {
            match evaluate(target, e, &both).await {
                Err(error) if is_of_values(&error) => return Ok(None),
                // NULL would add nothing to a combined value, although SET computes one for a real row.
                value => Some(value?)
                    .filter(|value| !value.is_null() || !column.is_some_and(MergedColumn::combines)),
            }
        };
        let is_proposed = value.as_ref().is_some_and(|value| same_value(value, &proposed[*at]));
        match (column, value) {
            (None, _) if layout.key.contains(at) && !is_proposed => return Ok(None),
            (Some(column), Some(value)) if !is_proposed || value.is_null() => {
                sets.insert(column.id, value_bytes(&value));
            }
            (Some(column), value) if !proposed[*at].is_null() => {
                has_stand_in |= value.is_none() && column.combines();
                sets.insert(column.id, Vec::new());
            }
            // SET has a value that only a replay could compute, and the proposed row has none in its place.
            (Some(_), None) if needs_replay && !reads(e, proposed.len() + at) => return Ok(None),
            _ => {}
        }
    }
    Ok(Some((sets, has_stand_in)))
}

/// `true` for an error that other values need not cause. A function can raise any SQLSTATE.
fn is_of_values(error: &SqlError) -> bool {
    match error.state.class() {
        "22" | "23" | "P0" => true,
        "08" | "40" | "53" | "57" => false,
        _ => error.context.is_some() && !error.is_conflict,
    }
}

fn reads(e: &Expr, column: usize) -> bool {
    e.any(&mut |e| matches!(e, Expr::Column { index, .. } if *index == column))
}

async fn evaluate(target: &Target<'_>, e: &Expr, values: &[Datum]) -> Result<Datum> {
    let resolved = target.ctx.resolve_row([e], Row::Values(values)).await?;
    target.ctx.scope_with(&resolved).datum(e, Row::Values(values))
}
