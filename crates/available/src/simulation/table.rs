//! A table with a counter that may not be negative, a LAST column and a SIBLINGS column. The real rules merge it. Each
//! row also lists the writes that it came from, and is checked against that list.

use std::collections::BTreeMap;

use super::{Checked, Writes, ensure, members};
use crate::merge::{Action, ColumnChange, RowStamps, Rule, Step, Verdict};
use crate::{Stamp, VersionVector};

const RULES: [Rule; 3] = [Rule::Combined, Rule::Last, Rule::Siblings];

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct Row {
    pub(super) values: [i64; 3],
    stamps: RowStamps,
    insertions: Writes,
    changes: Writes,
}

/// A write of one row. It adds to the counter, and puts its own index into the other columns.
#[derive(Debug)]
pub(super) struct Change {
    pub(super) key: usize,
    pub(super) action: Action,
    pub(super) old: Row,
    /// The new key of an update. The write is rejected if that is taken.
    pub(super) moves_to: Option<usize>,
    pub(super) added: i64,
    pub(super) stamp: Stamp,
    /// All that its copy showed.
    pub(super) saw: Writes,
}

/// The committed rows, or those of a copy.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct Table {
    pub(super) rows: BTreeMap<usize, Row>,
    pub(super) writes: Writes,
    pub(super) vector: VersionVector,
}

impl Table {
    /// A table that has become available with two rows. They have the same stamp, and bits that no write has.
    pub(super) fn converted() -> Table {
        let stamps = RowStamps::inserted(Stamp::default(), []);
        let row = |key: usize| Row { stamps: stamps.clone(), insertions: 1 << (127 - key), ..Row::default() };
        Table { rows: (0..2).map(|key| (key, row(key))).collect(), ..Table::default() }
    }

    /// Applies a write or rejects it. `invariant` names the rule that a wrong order breaks.
    pub(super) fn apply(&mut self, all: &[Change], index: usize, invariant: &str) -> Checked {
        let (change, own) = (&all[index], 1 << index);
        ensure(self.writes & own == 0, invariant, "a write is applied twice")?;
        ensure(change.saw & !self.writes == 0, invariant, "a write comes before one that it saw")?;
        self.writes |= own;
        let current = self.rows.get(&change.key);
        let step = change.action.step(&change.old.stamps, current.map(|row| &row.stamps));
        let is_same = current.is_some_and(|row| row.insertions & change.old.insertions != 0);
        let inserts = matches!(change.action, Action::Insert | Action::Replace);
        ensure(inserts || is_same == (step != Step::Skip), "A-3", "a write touches another row than it saw")?;
        let mut row = match step {
            Step::Skip => return Ok(()),
            Step::Remove => {
                self.rows.remove(&change.key);
                return Ok(());
            }
            Step::Create => Row::default(),
            Step::Join | Step::Change => current.unwrap().clone(),
        };
        if inserts {
            row.stamps.born.insert(change.stamp);
            row.insertions |= own;
            row.merge(change, index, &Row::default());
        } else {
            row.merge(change, index, &change.old);
        }
        row.check(all)?;
        if row.values[0] >= 0 && change.moves_to.is_none_or(|key| !self.rows.contains_key(&key)) {
            let key = change.moves_to.unwrap_or(change.key);
            row.stamps.move_key(&[change.key as u8], &[key as u8]);
            self.rows.remove(&change.key);
            self.rows.insert(key, row);
        }
        Ok(())
    }
}

impl Row {
    fn merge(&mut self, change: &Change, index: usize, seen: &Row) {
        self.changes |= 1 << index;
        for (at, rule) in RULES.into_iter().enumerate() {
            let (old, current) = (seen.values[at], self.values[at]);
            let new = if rule == Rule::Combined { old + change.added } else { index as i64 };
            let column = ColumnChange {
                column: at as u32,
                rule,
                stamp: change.stamp,
                seen: &seen.stamps,
                is_as_seen: old == current,
            };
            self.values[at] = match self.stamps.merge(column, || [vec![current as u8], vec![new as u8]]) {
                Verdict::Take | Verdict::Overwrite => new,
                Verdict::Keep | Verdict::Lose => current,
                Verdict::Combine => current + new - old,
            };
        }
    }

    fn check(&self, all: &[Change]) -> Checked {
        let sum: i64 = members(self.changes).map(|at| all[at].added).sum();
        ensure(self.values[0] == sum, "COUNTER", "the value is not the sum of its changes")?;
        let last = members(self.changes).max_by_key(|at| all[*at].stamp).unwrap();
        ensure(self.values[1..] == [last as i64; 2], "LAST", "the greatest stamp has lost")?;
        let seen = members(self.changes).fold(0, |seen, at| seen | all[at].saw);
        let kept: Writes = self.stamps.siblings.values().fold(1 << last, |kept, value| kept | 1 << value[0]);
        ensure(self.changes & !seen & !kept == 0, "SIBLINGS", "a value is gone that no write saw")
    }
}
