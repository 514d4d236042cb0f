//! The decisions of merging that need no SQL type. The executor computes the values.

use std::collections::{BTreeMap, BTreeSet};

use crate::planted::{Bug, is_planted};
use crate::vector::Stamp;

/// The kinds of merge rule.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Rule {
    /// The greater stamp wins.
    Last,
    /// The greater stamp is shown, and concurrent values are kept.
    Siblings,
    /// Every change is combined with the current value: counters, extremes and sets.
    Combined,
    /// A change is combined with a value that it has not seen.
    Function,
}

/// A write's effect on one key, at its origin.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Action {
    Insert,
    Update,
    Delete,
    /// The transaction deleted the row and inserted another.
    Replace,
}

/// A write's effect on one key, at its turn.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Step {
    /// The write's row takes the key, in the place of any row that is there.
    Create,
    /// The write's row merges with another one, as a change of an empty row.
    Join,
    /// The changed columns merge into the row.
    Change,
    Remove,
    /// The row that the write saw is gone.
    Skip,
}

impl Action {
    /// Only an insertion makes a row, and other actions touch only the row that they saw.
    pub fn step(self, seen: &RowStamps, current: Option<&RowStamps>) -> Step {
        let is_same = current.is_some_and(|current| current.is_same_row(seen));
        match (self, current) {
            (Action::Insert | Action::Replace, None) => Step::Create,
            (Action::Replace, _) if is_same => Step::Create,
            (Action::Insert | Action::Replace, Some(_)) => Step::Join,
            (Action::Update, _) if is_same => Step::Change,
            (Action::Update, None) if is_planted(Bug::UpdateInserts) => Step::Create,
            (Action::Delete, Some(_)) if is_same || is_planted(Bug::DeletesUnseenRow) => Step::Remove,
            (Action::Update | Action::Delete, _) => Step::Skip,
        }
    }
}

/// The value that a column gets.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Verdict {
    /// The new one, and nothing is lost.
    Take,
    /// The current one, and the new one is its sibling.
    Keep,
    /// The new one, over a value that the write has not seen.
    Overwrite,
    /// The current one, and the new one is lost.
    Lose,
    /// The rule's result for the old, the new and the current one.
    Combine,
}

/// One column of a write at its turn.
#[derive(Clone, Copy, Debug)]
pub struct ColumnChange<'a> {
    pub column: u32,
    pub rule: Rule,
    pub stamp: Stamp,
    /// The stamps of the row that the write saw.
    pub seen: &'a RowStamps,
    /// The column still has the old value. Equal stamps do not prove that: the origin's previous write may have been
    /// combined with one that this write has not seen.
    pub is_as_seen: bool,
}

/// The history that merging needs of one row. The default is that of no row.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct RowStamps {
    /// The insertions that have merged into this row. Each of them names it, together with the key that it had then:
    /// the rows of one write share their stamp.
    pub born: BTreeSet<Stamp>,
    /// Those keys, where they differ from the row's present one.
    pub first_keys: BTreeMap<Stamp, Vec<u8>>,
    /// The greatest stamp of the changes of each column.
    pub columns: BTreeMap<u32, Stamp>,
    /// The encoded concurrent values that columns do not show.
    pub siblings: BTreeMap<(u32, Stamp), Vec<u8>>,
}

impl RowStamps {
    /// The stamps of a new row that has values in these columns.
    pub fn inserted(stamp: Stamp, columns: impl IntoIterator<Item = u32>) -> RowStamps {
        let columns = columns.into_iter().map(|column| (column, stamp)).collect();
        RowStamps { born: [stamp].into(), columns, ..RowStamps::default() }
    }

    /// `true` if two rows at the same key have an insertion in common.
    fn is_same_row(&self, other: &RowStamps) -> bool {
        self.born.intersection(&other.born).any(|stamp| {
            self.first_keys.get(stamp) == other.first_keys.get(stamp) || is_planted(Bug::KnownByStampAlone)
        })
    }

    /// Notes that the row gets another key.
    pub fn move_key(&mut self, from: &[u8], to: &[u8]) {
        for stamp in &self.born {
            self.first_keys.entry(*stamp).or_insert_with(|| from.to_vec());
        }
        self.first_keys.retain(|_, first| first != to);
    }

    /// The greatest stamp in the row.
    pub fn newest(&self) -> Stamp {
        self.born.iter().chain(self.columns.values()).copied().max().unwrap_or_default()
    }

    /// Notes the change of a writer that has seen the whole row.
    pub fn assign(&mut self, column: u32, stamp: Stamp) {
        self.columns.insert(column, stamp);
        self.siblings.retain(|(of, _), _| *of != column);
    }

    /// `true` if the row has an insertion or a change that `seen` lacks.
    pub fn has_news_for(&self, seen: &RowStamps) -> bool {
        !self.born.is_subset(&seen.born)
            || self.columns.iter().any(|(column, stamp)| !seen.has(*column, *stamp))
            || self.siblings.keys().any(|(column, stamp)| !seen.has(*column, *stamp))
    }

    fn has(&self, column: u32, stamp: Stamp) -> bool {
        self.columns.get(&column) == Some(&stamp) || self.siblings.contains_key(&(column, stamp))
    }

    /// Decides on one column, and notes the change. `values` encodes the current and the new value.
    pub fn merge(&mut self, change: ColumnChange<'_>, values: impl FnOnce() -> [Vec<u8>; 2]) -> Verdict {
        let ColumnChange { column, rule, stamp, seen, is_as_seen } = change;
        // A write follows the earlier ones of its origin. That bounds the siblings by the number of origins.
        let is_seen = |other: Stamp| other.origin == stamp.origin || seen.has(column, other);
        let current = self.columns.get(&column).copied();
        let rival = current.filter(|current| !is_seen(*current));
        self.columns.insert(column, stamp.max(current.unwrap_or_default()));
        self.siblings.retain(|(of, other), _| *of != column || !is_seen(*other));
        match (rule, rival) {
            (Rule::Combined, _) if is_planted(Bug::CounterAsValue) => Verdict::Take,
            (Rule::Function, None) if is_as_seen => Verdict::Take,
            (Rule::Combined | Rule::Function, _) => Verdict::Combine,
            (Rule::Last | Rule::Siblings, None) => Verdict::Take,
            (Rule::Last, Some(rival)) if rival < stamp => Verdict::Overwrite,
            (Rule::Last, Some(_)) => Verdict::Lose,
            (Rule::Siblings, Some(rival)) => {
                let [current, new] = values();
                let (hidden, verdict) =
                    if rival < stamp { (current, Verdict::Take) } else { (new, Verdict::Keep) };
                self.siblings.insert((column, rival.min(stamp)), hidden);
                verdict
            }
        }
    }
}
