//! The rows in which a write has chosen the parent. The actions of its foreign keys must not move them once more.

use std::collections::{BTreeMap, BTreeSet};

use meridian_catalog::TableDesc;
use meridian_datum::Datum;
use meridian_plan::same_value;
use parking_lot::Mutex;

use super::record::{Values, value_bytes};
use super::table::TableMerger;

/// The rows that a write has written at its turn, in tables with foreign keys.
#[derive(Debug, Default)]
pub(crate) struct OwnRows {
    rows: BTreeMap<(u32, Values), OwnRow>,
    /// The unseen rows that actions have changed, in tables with several foreign keys.
    followers: Mutex<BTreeMap<(u32, Values), SetByActions>>,
    /// By foreign key, the rows that the action of another one has moved.
    departures: Mutex<BTreeMap<u32, Departures>>,
    /// See [`WriteRecord::handed_over`](super::record::WriteRecord::handed_over).
    pub(super) handed_over: Vec<u32>,
}

/// The ordinals of columns, each with the oid of a foreign key whose action has changed it.
type SetByActions = BTreeSet<(usize, u32)>;

/// A row's values in the columns of a foreign key.
type Reference = Vec<Datum>;

/// By old key, the new keys of rows.
type Departures = BTreeMap<Reference, BTreeSet<Reference>>;

#[derive(Debug, Default)]
struct OwnRow {
    /// The ordinals of the columns that have the write's values.
    assigned: Vec<usize>,
    /// The ordinals of the columns in which the write's values have lost.
    lost: Vec<usize>,
    /// The ordinals of the columns whose values an unseen change has a part in.
    unseen: Vec<usize>,
    /// The ordinals of the columns that an update has changed at this turn.
    changed: Vec<usize>,
    /// The ordinals of the primary key's other columns. A new key assigns them all, without choosing anything by them.
    kept: Vec<usize>,
    has_met: bool,
}

/// How a write has come by a row.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Arrival {
    Added,
    Updated,
    /// An insertion has merged into another row.
    Met,
}

fn name(table: &TableDesc, row: &[Datum]) -> (u32, Values) {
    let value = |at: usize| (table.columns[at].id.0, value_bytes(&row[at]));
    (table.id.0, table.key_ordinals().into_iter().map(value).collect())
}

impl OwnRows {
    /// Notes a row as the write leaves it.
    pub(super) fn note(&mut self, merger: &TableMerger, row: &[Datum], values: &[&Values], arrival: Arrival) {
        let table = merger.table();
        if table.foreign_keys.is_empty() {
            return;
        }
        let has_value = |at: &usize| {
            let mut given = values.iter().filter_map(|values| values.get(&table.columns[*at].id.0));
            given.any(|value| *value == value_bytes(&row[*at]))
        };
        let mut assigned: Vec<usize> = (0..row.len()).filter(has_value).collect();
        // A referring column may be generated from the assigned ones.
        let is_derived = |at: &usize| {
            arrival == Arrival::Added || merger.derives_from(*at, |source| assigned.contains(&source))
        };
        let derived: Vec<usize> =
            (0..row.len()).filter(|at| table.columns[*at].generated && is_derived(at)).collect();
        assigned.extend(derived);
        let has_met = arrival == Arrival::Met;
        let is_given = |at: usize| values.iter().any(|values| values.contains_key(&table.columns[at].id.0));
        let lost = (0..row.len()).filter(|at| is_given(*at) && !assigned.contains(at)).collect();
        self.rows.insert(name(table, row), OwnRow { assigned, lost, has_met, ..OwnRow::default() });
    }

    /// Adds to the [note](Self::note) of an updated row what the update has found. Unseen changes have set `unseen`.
    pub(super) fn note_found(
        &mut self,
        merger: &TableMerger,
        [old, new]: [&[Datum]; 2],
        mut unseen: Vec<usize>,
    ) {
        let table = merger.table();
        if let Some(own) = self.rows.get_mut(&name(table, new)) {
            unseen.retain(|at| !table.columns[*at].generated && !own.assigned.contains(at));
            // A generated column may have one source from the write, and another from an unseen change.
            let is_foreign = |at: usize| unseen.contains(&at) || own.lost.contains(&at);
            let derived: Vec<usize> =
                (0..new.len()).filter(|at| merger.derives_from(*at, is_foreign)).collect();
            unseen.extend(derived);
            own.unseen = unseen;
            own.changed = (0..new.len()).filter(|at| !same_value(&old[*at], &new[*at])).collect();
            own.kept = table.key_ordinals().into_iter().filter(|at| !own.changed.contains(at)).collect();
        }
    }

    /// `true` if the write and another one have each given a part of this key, so that neither has chosen the parent.
    pub(crate) fn is_mixed(&self, table: &TableDesc, row: &[Datum], ordinals: &[usize]) -> bool {
        let Some(own) = self.rows.get(&name(table, row)) else { return false };
        let has = |of: &[usize]| ordinals.iter().any(|at| of.contains(at));
        let has_chosen = ordinals.iter().any(|at| own.assigned.contains(at) && !own.kept.contains(at));
        has_chosen && if has(&own.lost) { has(&own.changed) } else { has(&own.unseen) }
    }

    /// `true` if one of these columns of the row has a value from the write, and none has one from an unseen change.
    pub(crate) fn has_assigned(&self, table: &TableDesc, row: &[Datum], ordinals: &[usize]) -> bool {
        self.rows
            .get(&name(table, row))
            .filter(|own| !ordinals.iter().any(|at| own.lost.contains(at) || own.unseen.contains(at)))
            .is_some_and(|own| ordinals.iter().any(|at| own.assigned.contains(at)))
    }

    /// `true` if an insertion of the write has merged into the row.
    pub(crate) fn has_met(&self, table: &TableDesc, row: &[Datum]) -> bool {
        self.rows.get(&name(table, row)).is_some_and(|own| own.has_met)
    }

    /// Notes that the action of the foreign key `oid` has set these columns of a row.
    pub(crate) fn note_follower(
        &self,
        table: &TableDesc,
        [old, new]: [&[Datum]; 2],
        oid: u32,
        ordinals: &[usize],
    ) {
        if table.foreign_keys.len() < 2 {
            return;
        }
        let mut followers = self.followers.lock();
        // The action may change the primary key, which names the row.
        let mut set = followers.get(&name(table, old)).cloned().unwrap_or_default();
        // A column that keeps its value, such as a tenant's, brings the row under no other parent.
        set.extend(ordinals.iter().filter(|at| old[**at] != new[**at]).map(|at| (*at, oid)));
        followers.entry(name(table, new)).or_default().extend(set);
        for key in &table.foreign_keys {
            let columns: Vec<usize> = key.columns.iter().map(|id| table.ordinal(*id)).collect();
            // An action that sets all columns of a key chooses that parent too, as when a project changes its tenant.
            let is_set = |at: &usize| ordinals.contains(at);
            if columns.iter().all(is_set) || !columns.iter().any(is_set) {
                continue;
            }
            let [from, to] =
                [old, new].map(|row| columns.iter().map(|at| row[*at].clone()).collect::<Reference>());
            if from != to && !to.iter().any(Datum::is_null) {
                self.departures.lock().entry(key.oid).or_default().entry(from).or_default().insert(to);
            }
        }
    }

    /// By old key, the new keys to which other actions have taken rows of the foreign key `oid`.
    /// `compared` gives a child's values the form in which that foreign key compares them.
    pub(crate) fn departures(
        &self,
        oid: u32,
        compared: impl Fn(&[Datum]) -> Vec<Datum>,
    ) -> BTreeMap<Vec<Datum>, BTreeSet<Vec<Datum>>> {
        let mut found = Departures::new();
        let departures = self.departures.lock();
        for (from, keys) in departures.get(&oid).into_iter().flatten() {
            let from = compared(from.as_slice());
            for to in keys {
                let to = compared(to.as_slice());
                if to != from {
                    found.entry(from.clone()).or_default().insert(to);
                }
            }
        }
        found
    }

    /// `true` if the action of another foreign key than `oid` has changed one of these columns of the row.
    pub(crate) fn has_followed_other(
        &self,
        table: &TableDesc,
        row: &[Datum],
        oid: u32,
        ordinals: &[usize],
    ) -> bool {
        let followers = self.followers.lock();
        let set = followers.get(&name(table, row));
        set.is_some_and(|set| set.iter().any(|(at, by)| *by != oid && ordinals.contains(at)))
    }

    /// `true` if the write's transaction has left children of this constraint to another parent.
    pub(crate) fn hands_over(&self, oid: u32) -> bool {
        self.handed_over.contains(&oid)
    }
}
