//! Every writer of an available table fills its hidden column, like a generated one.

use std::sync::Arc;

use meridian_available::merge::RowStamps;
use meridian_available::{Origin, Stamp};
use meridian_catalog::{MergeRule, TableDesc, TableId};
use meridian_datum::{ArrayValue, DataType, Datum, Result, SqlError};
use meridian_plan::same_value;
use meridian_types::Timestamp;

use super::intent::Intent;
use super::record::{Values, stamps_in, stamps_value, value_bytes};
use crate::context::Statement;
use crate::kv_error::sql_error;

/// Marks the changes of an open available transaction, which gets its stamp at its commit.
pub(super) const OPEN: Stamp = Stamp { at: Timestamp::ZERO, origin: Origin(u64::MAX) };

/// A column that is neither generated nor in the primary key.
#[derive(Debug)]
pub(super) struct MergedColumn {
    pub(super) ordinal: usize,
    pub(super) id: u32,
    pub(super) rule: MergeRule,
    name: String,
}

impl MergedColumn {
    /// `true` if a merge computes with the old, the new and the current value, instead of choosing one.
    pub(super) fn combines(&self) -> bool {
        !matches!(self.rule, MergeRule::Last | MergeRule::Siblings)
    }

    /// An assignment counts even if the value stays, because it must win over earlier writes and replace siblings.
    fn is_written(&self, old: Option<&[Datum]>, new: &[Datum], assigned: &[usize]) -> bool {
        let at = self.ordinal;
        old.map_or(!new[at].is_null(), |old| assigned.contains(&at) || !same_value(&old[at], &new[at]))
    }
}

/// The layout of an available table.
#[derive(Debug)]
pub(crate) struct Stamping {
    table: TableId,
    /// The ordinal of the hidden column.
    pub(crate) ordinal: usize,
    pub(super) key: Vec<usize>,
    key_ids: Vec<u32>,
    pub(super) columns: Vec<MergedColumn>,
    /// The ordinals of the columns that have MERGE SET and a domain over an array.
    pub(crate) sets_of_domains: Vec<usize>,
}

impl Stamping {
    /// `None` for an ordinary table.
    pub(crate) fn of(table: &TableDesc) -> Option<Arc<Stamping>> {
        let (ordinal, key) = (table.stamps_ordinal()?, table.key_ordinals());
        let all = table.columns.iter().enumerate();
        let merged =
            all.filter(|(at, c)| *at != ordinal && !c.generated && !key.contains(at)).map(|(ordinal, c)| {
                let rule = table.merge_rule(c.id).unwrap_or_default();
                MergedColumn { ordinal, id: c.id.0, rule, name: c.name.clone() }
            });
        let columns: Vec<MergedColumn> = merged.collect();
        let sets = columns.iter().filter(|column| column.rule == MergeRule::Set).map(|column| column.ordinal);
        let sets_of_domains = sets.filter(|at| matches!(table.columns[*at].ty, DataType::User(_))).collect();
        let key_ids = key.iter().map(|at| table.columns[*at].id.0).collect();
        Some(Arc::new(Stamping { table: table.id, ordinal, key, key_ids, columns, sets_of_domains }))
    }

    pub(super) fn key_values(&self, row: &[Datum]) -> Values {
        self.key_ids.iter().zip(&self.key).map(|(id, at)| (*id, value_bytes(&row[*at]))).collect()
    }

    /// A checksum of the values whose rules combine; `None` without such columns. Their stamps are only the greatest
    /// ones, and so hide an earlier change that commits first.
    pub(super) fn combined_sum(&self, row: &[Datum]) -> Option<u32> {
        self.columns.iter().filter(|column| column.combines()).fold(None, |sum: Option<u32>, column| {
            Some(crc32c::crc32c_append(sum.unwrap_or_default(), &value_bytes(&row[column.ordinal])))
        })
    }

    /// Sorts the sets that a statement gives a new or changed row.
    pub(crate) fn sort_sets(&self, old: Option<&[Datum]>, new: &mut [Datum], assigned: &[usize]) {
        for column in self.columns.iter().filter(|column| column.rule == MergeRule::Set) {
            if column.is_written(old, new, assigned) {
                new[column.ordinal] = merge_sets(&Datum::Null, &new[column.ordinal], &Datum::Null);
            }
        }
    }

    /// Stamps a new or changed row, which has its generated columns already.
    pub(crate) fn stamp(
        &self,
        stmt: &Statement,
        old: Option<&[Datum]>,
        new: &mut [Datum],
        assigned: &[usize],
    ) -> Result<()> {
        let moves = old.is_some_and(|old| !self.key.iter().all(|at| same_value(&old[*at], &new[*at])));
        let is_open = stmt.deferred.is_tentative();
        if let Some(used) = stmt.deferred.used_rights().filter(|_| old.is_some()) {
            used.steps.lock().note_assigned(self.table, assigned);
        }
        // A row with another key is another row, unless a tentative write takes it there.
        let (old, moved) = if is_open || !moves { (old, None) } else { (None, old) };
        let before = old.map(|old| stamps_in(&old[self.ordinal])).transpose()?;
        let (stamp, is_tentative) =
            next_stamp(stmt, before.as_ref().map(RowStamps::newest).unwrap_or_default())?;
        let mut stamps = before.unwrap_or_else(|| RowStamps::inserted(stamp, []));
        self.forget_dropped(&mut stamps);
        let mut intent = Intent::default();
        if let Some(old) = old.filter(|_| is_open) {
            intent = Intent::of(&old[self.ordinal])?;
            if moves {
                intent.leave(self.key_values(old), stamps.born.contains(&OPEN));
            }
        }
        for column in self.columns.iter().filter(|column| column.is_written(old, new, assigned)) {
            stamps.assign(column.id, stamp);
            if let Some(old) = old {
                intent.assign(column, &old[column.ordinal]);
            }
        }
        if let Some(moved) = moved {
            // Only an assignment settles siblings, so they follow their row to its new key.
            stamps.siblings = stamps_in(&moved[self.ordinal])?.siblings;
            stamps.siblings.retain(|(id, _), _| {
                let at = self.columns.iter().find(|column| column.id == *id).map(|column| column.ordinal);
                at.is_some_and(|at| !assigned.contains(&at) && same_value(&moved[at], &new[at]))
            });
        }
        new[self.ordinal] = stamps_value(stamps, is_tentative);
        intent.put(&mut new[self.ordinal])
    }

    pub(super) fn forget_dropped(&self, stamps: &mut RowStamps) {
        let exists = |id: &u32| self.columns.binary_search_by_key(id, |column| column.id).is_ok();
        stamps.columns.retain(|id, _| exists(id));
        stamps.siblings.retain(|(id, _), _| exists(id));
    }

    /// Refuses a change against the direction of MAX or MIN, which merging would undo.
    pub(crate) fn check_directions(&self, old: &[Datum], new: &[Datum]) -> Result<()> {
        for MergedColumn { ordinal, rule, name, .. } in &self.columns {
            if matches!(rule, MergeRule::Max | MergeRule::Min)
                && exceeds(*rule, &old[*ordinal], &new[*ordinal])
            {
                let way = if *rule == MergeRule::Max { "grow" } else { "fall" };
                let message = format!("column \"{name}\" has MERGE {}, and can only {way}", rule.word());
                return Err(SqlError::invalid_parameter(message).with_column(name.clone()));
            }
        }
        Ok(())
    }
}

/// The stamp of a change to a row whose greatest stamp is `newest`, and whether the change is tentative.
fn next_stamp(stmt: &Statement, newest: Stamp) -> Result<(Stamp, bool)> {
    if let Some(turn) = &stmt.turn {
        return Ok((Stamp { at: turn.stamp.at.max(newest.at.next()), ..turn.stamp }, turn.is_tentative));
    }
    if stmt.deferred.is_tentative() {
        return Ok((OPEN, true));
    }
    let now = stmt.kv.now().map_err(sql_error)?.latest();
    let at = now.max(newest.at.next());
    // Commit wait then covers the stamp, so every later write has a greater one.
    stmt.txn.raise_commit_timestamp(Stamp::commit_floor(at, now));
    Ok((Stamp { at, origin: Origin::default() }, false))
}

/// `true` if `value` wins over `other` under MAX or MIN. NULL loses to every value.
pub(super) fn exceeds(rule: MergeRule, value: &Datum, other: &Datum) -> bool {
    !value.is_null()
        && (other.is_null() || if rule == MergeRule::Max { value > other } else { value < other })
}

/// `current` with the elements that `new` adds to `old`, and without those that it removes; sorted and distinct.
pub(super) fn merge_sets(old: &Datum, new: &Datum, current: &Datum) -> Datum {
    let sorted = |value: &Datum| {
        let mut elements =
            if let Datum::Array(array) = value { array.elements().to_vec() } else { Vec::new() };
        elements.sort();
        elements
    };
    let (before, after, mut merged) = (sorted(old), sorted(new), sorted(current));
    merged.retain(|element| before.binary_search(element).is_err() || after.binary_search(element).is_ok());
    merged.extend(after.into_iter().filter(|element| before.binary_search(element).is_err()));
    merged.sort();
    merged.dedup();
    match (new, current) {
        (Datum::Null, _) if merged.is_empty() => Datum::Null,
        (Datum::Array(array), _) | (_, Datum::Array(array)) => {
            Datum::Array(Arc::new(ArrayValue::new(array.element_type().clone(), merged)))
        }
        _ => Datum::Null,
    }
}
