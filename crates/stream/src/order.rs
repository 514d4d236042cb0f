//! An order in which a subscriber can apply rows that have changed at once: those of one UPDATE, or those of a transaction
//! that is known only by its versions.
//!
//! A subscriber checks unique values row by row, so a value has to be free before another row takes it:
//!
//! ```text
//!   deletes, updates, inserts
//! ```
//! Among the updates, the one that frees a value comes before the one that takes it. Where updates wait for each other in a circle,
//! as when two rows exchange their values, one of them is sent as a delete and an insert.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use meridian_datum::Datum;
use meridian_types::Key;

use crate::messages::Relation;

/// What a transaction has done to a row.
#[derive(Clone, Debug)]
pub struct RowChange {
    /// Its table.
    pub relation: Arc<Relation>,
    /// The row before; `None` for a new one.
    pub before: Option<Vec<Datum>>,
    /// The row after; `None` for one that is gone.
    pub after: Option<Vec<Datum>>,
    /// Empty but for updates.
    pub unique: UniqueValues,
}

/// The keys of unique indexes that an update gives up and takes. Keys of different indexes differ.
#[derive(Clone, Debug, Default)]
pub struct UniqueValues {
    frees: Vec<Key>,
    takes: Vec<Key>,
}

impl UniqueValues {
    /// From the keys of the old and the new row in each unique index.
    pub fn of(keys: impl IntoIterator<Item = [Option<Key>; 2]>) -> Self {
        let mut values = UniqueValues::default();
        for [old, new] in keys.into_iter().filter(|[old, new]| old != new) {
            values.frees.extend(old);
            values.takes.extend(new);
        }
        values
    }

    /// Notes that the update gives up a key.
    pub fn free(&mut self, key: Key) {
        self.frees.push(key);
    }

    /// Notes that the update must follow the one that gives up a key.
    pub fn take(&mut self, key: Key) {
        self.takes.push(key);
    }
}

impl RowChange {
    fn is_update(&self) -> bool {
        self.before.is_some() && self.after.is_some()
    }
}

/// The unique values that the updates of a transaction give up, where it is too large to be put in order at once.
///
/// Such a transaction is read three times: for its deletes, its updates and its inserts. An update that takes one of these values
/// is sent as a delete among the updates, and as an insert when all values are free. Only hashes are kept: where two are the same
/// by chance, an update is split that need not be.
#[derive(Debug, Default)]
pub struct Freed(HashSet<u64>);

fn hash(key: &Key) -> u64 {
    let mut hasher = DefaultHasher::new();
    key.hash(&mut hasher);
    hasher.finish()
}

impl Freed {
    /// Takes in a change of the first reading.
    pub fn note(&mut self, change: &RowChange) {
        self.0.extend(change.unique.frees.iter().map(hash));
    }

    fn splits(&self, change: &RowChange) -> bool {
        change.unique.takes.iter().any(|key| self.0.contains(&hash(key)))
    }

    /// The part of a change that is sent in the second reading.
    pub fn among_updates(&self, change: RowChange) -> Option<RowChange> {
        if self.splits(&change) {
            return Some(RowChange { after: None, ..change });
        }
        change.is_update().then_some(change)
    }

    /// The part of a change that is sent in the third reading.
    pub fn among_inserts(&self, change: RowChange) -> Option<RowChange> {
        (change.before.is_none() || self.splits(&change)).then(|| RowChange { before: None, ..change })
    }
}

/// Puts the rows of a transaction in an order in which no unique value is taken before it is free.
pub fn in_order(changes: Vec<RowChange>) -> Vec<RowChange> {
    let (mut updates, mut ordered, mut inserts) = (Vec::new(), Vec::with_capacity(changes.len()), Vec::new());
    for change in changes {
        if change.is_update() {
            updates.push(change);
        } else if change.before.is_some() {
            ordered.push(change);
        } else {
            inserts.push(change);
        }
    }
    let values: Vec<UniqueValues> =
        updates.iter_mut().map(|update| std::mem::take(&mut update.unique)).collect();
    let (sequence, split) = order_updates(&values);
    let mut updates: Vec<Option<RowChange>> = updates.into_iter().map(Some).collect();
    for at in split {
        let update = updates[at].take().expect("an update is split once");
        inserts.push(RowChange { before: None, ..update.clone() });
        ordered.push(RowChange { after: None, ..update });
    }
    ordered.extend(sequence.into_iter().map(|at| updates[at].take().expect("an update is sent once")));
    ordered.extend(inserts);
    ordered
}

/// The indexes of the updates that are sent whole, in order, and of those that become a delete before them and an insert
/// after them. An order that works already is kept.
pub fn order_updates(updates: &[UniqueValues]) -> (Vec<usize>, Vec<usize>) {
    if updates.iter().all(|update| update.takes.is_empty()) {
        return ((0..updates.len()).collect(), Vec::new());
    }
    let mut owners: HashMap<&Key, usize> = HashMap::new();
    for (at, update) in updates.iter().enumerate() {
        owners.extend(update.frees.iter().map(|key| (key, at)));
    }
    // Which updates free what each one takes, and the other direction.
    let mut needs: Vec<Vec<usize>> = vec![Vec::new(); updates.len()];
    let mut followers = needs.clone();
    for (at, update) in updates.iter().enumerate() {
        for owner in update.takes.iter().filter_map(|key| owners.get(key)).filter(|owner| **owner != at) {
            needs[at].push(*owner);
            followers[*owner].push(at);
        }
    }
    let mut waits: Vec<usize> = needs.iter().map(Vec::len).collect();
    let mut ready: BTreeSet<usize> = (0..updates.len()).filter(|at| waits[*at] == 0).collect();
    let (mut sequence, mut split) = (Vec::with_capacity(updates.len()), Vec::new());
    let mut is_done = vec![false; updates.len()];
    let mut is_passed = vec![false; updates.len()];
    let mut first = 0;
    loop {
        while let Some(at) = ready.pop_first() {
            if !std::mem::replace(&mut is_done[at], true) {
                sequence.push(at);
            }
            for follower in std::mem::take(&mut followers[at]) {
                waits[follower] -= 1;
                if waits[follower] == 0 && !is_done[follower] {
                    ready.insert(follower);
                }
            }
        }
        while first < updates.len() && is_done[first] {
            first += 1;
        }
        if first == updates.len() {
            return (sequence, split);
        }
        // All that are left wait. To follow what each waits for ends in a circle.
        let mut at = first;
        let mut path = Vec::new();
        while !std::mem::replace(&mut is_passed[at], true) {
            path.push(at);
            at = *needs[at].iter().find(|need| !is_done[**need]).expect("it waits for an update");
        }
        path.iter().for_each(|at| is_passed[*at] = false);
        is_done[at] = true;
        split.push(at);
        ready.insert(at);
    }
}

#[cfg(test)]
mod tests {
    use meridian_types::SeededRng;

    use super::*;
    use crate::messages::ReplicaIdentity;

    fn relation() -> Arc<Relation> {
        Arc::new(Relation {
            oid: 1,
            schema: "s".into(),
            name: "t".into(),
            identity: ReplicaIdentity::Default,
            columns: Vec::new(),
            types: Vec::new(),
            details: crate::details::TableDetails::default(),
        })
    }

    /// A change of the row `id`, whose unique value was `before` and is `after`.
    fn change(id: i64, before: Option<i64>, after: Option<i64>) -> RowChange {
        let row = |value: i64| vec![Datum::Int(id), Datum::Int(value)];
        let key = |value: i64| Key::copy_from(&value.to_be_bytes());
        let moves = before.is_some() && after.is_some() && before != after;
        RowChange {
            relation: relation(),
            before: before.map(row),
            after: after.map(row),
            unique: UniqueValues::of(moves.then(|| [before.map(key), after.map(key)])),
        }
    }

    /// Applies changes one by one, as a subscriber does that checks each row.
    fn apply(rows: &mut Vec<(i64, i64)>, changes: &[RowChange]) {
        let pair = |row: &[Datum]| match row {
            [Datum::Int(id), Datum::Int(value)] => (*id, *value),
            _ => panic!("rows have two integers"),
        };
        for change in changes {
            if let Some(before) = &change.before {
                let at = rows.iter().position(|row| *row == pair(before)).expect("the row is there");
                rows.remove(at);
            }
            if let Some(after) = &change.after {
                let (id, value) = pair(after);
                assert!(rows.iter().all(|row| row.0 != id && row.1 != value), "{value} is taken");
                rows.push((id, value));
            }
        }
    }

    #[test]
    fn values_are_free_before_they_are_taken() {
        let mut rows = vec![(1, 10), (2, 20), (3, 30), (4, 40)];
        let changes = vec![
            change(1, Some(10), Some(20)),
            change(2, Some(20), Some(30)),
            change(3, Some(30), Some(50)),
            change(5, None, Some(40)),
            change(4, Some(40), None),
        ];
        let ordered = in_order(changes);
        assert_eq!(ordered.len(), 5, "nothing has to be split");
        apply(&mut rows, &ordered);
        rows.sort_unstable();
        assert_eq!(rows, [(1, 20), (2, 30), (3, 50), (5, 40)]);
    }

    #[test]
    fn a_circle_is_cut_once() {
        let mut rows = vec![(1, 10), (2, 20), (3, 30)];
        let changes =
            vec![change(3, Some(30), Some(99)), change(1, Some(10), Some(20)), change(2, Some(20), Some(10))];
        let ordered = in_order(changes);
        assert_eq!(ordered.len(), 4);
        apply(&mut rows, &ordered);
        rows.sort_unstable();
        assert_eq!(rows, [(1, 20), (2, 10), (3, 99)]);
    }

    #[test]
    fn any_transaction_can_be_applied() {
        for seed in 0..300 {
            let mut rng = SeededRng::new(seed);
            let count = 1 + rng.below(12) as i64;
            let mut before: Vec<(i64, i64)> = (0..count).map(|id| (id, 100 + id)).collect();
            let mut after: Vec<(i64, i64)> = Vec::new();
            let mut used = HashSet::new();
            for id in 0..count + 4 {
                let value = 98 + rng.below(count as u64 + 6) as i64;
                if rng.below(5) > 0 && used.insert(value) {
                    after.push((id, value));
                }
            }
            let find = |rows: &[(i64, i64)], id| rows.iter().find(|row| row.0 == id).map(|row| row.1);
            let changes = (0..count + 4).map(|id| change(id, find(&before, id), find(&after, id)));
            let changes = changes.filter(|c| c.before.is_some() || c.after.is_some()).collect();
            apply(&mut before, &in_order(changes));
            before.sort_unstable();
            assert_eq!(before, after, "seed {seed}");
        }
    }
}
