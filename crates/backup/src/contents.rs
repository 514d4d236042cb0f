//! The catalog of a manifest, and how two of them differ.
//!
//! A *difference* is a manifest with [`Manifest::removed`]. Its descriptors, roles, counters and tables are only those
//! that the catalog before it lacks, or has otherwise.

use std::collections::BTreeMap;

use prost::Message;

use crate::{Counter, Manifest, Record, Table};

/// The entries of the catalog before that a difference takes away. Tags are frozen.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Removed {
    #[prost(uint32, repeated, tag = "1")]
    pub descriptors: Vec<u32>,
    #[prost(string, repeated, tag = "2")]
    pub roles: Vec<String>,
    #[prost(uint32, repeated, tag = "3")]
    pub counters: Vec<u32>,
    #[prost(uint32, repeated, tag = "4")]
    pub tables: Vec<u32>,
}

/// A map that notes its changes.
#[derive(Clone, Debug, Default)]
pub struct Entries<K, V> {
    all: BTreeMap<K, V>,
    changed: BTreeMap<K, Option<V>>,
}

impl<K: Ord + Clone, V: PartialEq + Clone> Entries<K, V> {
    pub fn keys(&self) -> impl Iterator<Item = &K> {
        self.all.keys()
    }

    /// Sets an entry, or removes it.
    pub fn set(&mut self, key: K, value: Option<V>) {
        if self.all.get(&key) != value.as_ref() {
            match &value {
                Some(value) => self.all.insert(key.clone(), value.clone()),
                None => self.all.remove(&key),
            };
            self.changed.insert(key, value);
        }
    }

    /// Sets all entries, and removes the others.
    fn set_all(&mut self, next: BTreeMap<K, V>) {
        let gone: Vec<K> = self.keys().filter(|key| !next.contains_key(key)).cloned().collect();
        gone.into_iter().for_each(|key| self.set(key, None));
        next.into_iter().for_each(|(key, value)| self.set(key, Some(value)));
    }

    fn apply(&mut self, values: &[V], removed: &[K], key: impl Fn(&V) -> K) {
        for key in removed {
            self.all.remove(key);
        }
        self.all.extend(values.iter().map(|value| (key(value), value.clone())));
    }

    fn take_changes(&mut self, removed: &mut Vec<K>) -> Vec<V> {
        removed.extend(self.changed.iter().filter(|(_, value)| value.is_none()).map(|(key, _)| key.clone()));
        std::mem::take(&mut self.changed).into_values().flatten().collect()
    }
}

/// A manifest's catalog by ids and names.
#[derive(Clone, Debug, Default)]
pub struct Contents {
    pub descriptors: Entries<u32, Record>,
    pub roles: Entries<String, Record>,
    pub counters: Entries<u32, Counter>,
    pub tables: Entries<u32, Table>,
}

impl Contents {
    /// The catalog that the differences of the next backup start from. It is empty after a backup whose records have no
    /// ids, as those of release 0.4.
    pub fn after(previous: &Manifest) -> Contents {
        assert!(!previous.is_difference(), "a difference follows a whole catalog");
        let mut contents = Contents::default();
        if previous.descriptors.iter().all(|record| record.rank > 0) {
            contents.apply(previous);
            contents.tables.all.values_mut().for_each(|table| table.is_whole = false);
        }
        contents
    }

    /// Like [`Contents::after`], for the epochs of a history, in which rows are not counted.
    pub fn before_epochs(previous: &Manifest) -> Contents {
        let mut contents = Contents::after(previous);
        for table in contents.tables.all.values_mut() {
            (table.is_whole, table.rows, table.sharing) = (true, None, None);
        }
        contents
    }

    /// Applies a difference.
    pub fn apply(&mut self, difference: &Manifest) {
        let removed = difference.removed.clone().unwrap_or_default();
        self.descriptors.apply(&difference.descriptors, &removed.descriptors, |record| record.id);
        self.roles.apply(&difference.roles, &removed.roles, |record| record.name.clone());
        self.counters.apply(&difference.counters, &removed.counters, |counter| counter.sequence);
        self.tables.apply(&difference.tables, &removed.tables, |table| table.id);
    }

    /// `true` if an entry was set since the last difference.
    pub fn has_changed(&self) -> bool {
        let Contents { descriptors, roles, counters, tables } = self;
        descriptors.changed.len() + roles.changed.len() + counters.changed.len() + tables.changed.len() > 0
    }

    /// `head` with the entries that were set since the last difference.
    pub fn take_difference(&mut self, head: Manifest) -> Manifest {
        let mut removed = Removed::default();
        Manifest {
            descriptors: self.descriptors.take_changes(&mut removed.descriptors),
            roles: self.roles.take_changes(&mut removed.roles),
            counters: self.counters.take_changes(&mut removed.counters),
            tables: self.tables.take_changes(&mut removed.tables),
            removed: Some(removed),
            ..head
        }
    }

    /// `head` with all entries.
    pub fn whole(&self, head: Manifest) -> Manifest {
        let mut descriptors: Vec<Record> = self.descriptors.all.values().cloned().collect();
        descriptors.sort_by_key(|record| record.rank);
        let mut tables: Vec<Table> = self.tables.all.values().cloned().collect();
        tables.sort_by_key(|table| table.storage);
        let (roles, counters) =
            (self.roles.all.values().cloned().collect(), self.counters.all.values().cloned().collect());
        Manifest { descriptors, roles, counters, tables, removed: None, ..head }
    }
}

impl Manifest {
    /// `true` if its catalog needs that of the backup before it.
    pub fn is_difference(&self) -> bool {
        self.removed.is_some()
    }

    /// The form in which it is stored after `previous`. It keeps all databases, so that it alone tells what its chain has.
    pub fn as_difference(&self, previous: &Manifest) -> Manifest {
        let (mut contents, mut own) = (Contents::after(previous), Contents::default());
        own.apply(self);
        for database in self.descriptors.iter().filter(|record| record.rank == Record::DATABASE) {
            contents.descriptors.all.remove(&database.id);
        }
        contents.descriptors.set_all(own.descriptors.all);
        contents.roles.set_all(own.roles.all);
        contents.counters.set_all(own.counters.all);
        contents.tables.set_all(own.tables.all);
        contents.take_difference(self.clone())
    }

    /// The inverse of [`Manifest::as_difference`].
    pub fn as_whole(&self, previous: &Manifest) -> Manifest {
        let mut contents = Contents::after(previous);
        contents.apply(self);
        contents.whole(self.clone())
    }

    /// The last manifest of a chain with its whole catalog. `None` unless it is a difference that a whole one precedes.
    pub(crate) fn folded(chain: &[Manifest]) -> Option<Manifest> {
        let start = chain.iter().rposition(|manifest| !manifest.is_difference())?;
        let (last, between) = chain[start + 1..].split_last()?;
        let mut contents = Contents::after(&chain[start]);
        between.iter().for_each(|difference| contents.apply(difference));
        contents.tables.all.values_mut().for_each(|table| table.is_whole = false);
        contents.apply(last);
        Some(contents.whole(last.clone()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn manifest(rank: u32, records: &[(u32, &'static str)], is_whole: bool) -> Manifest {
        let record =
            |&(id, text): &(u32, &'static str)| Record { id, rank, bytes: text.into(), ..Record::default() };
        let table = |&(id, _): &(u32, &str)| Table { id, storage: id, is_whole, ..Table::default() };
        let (descriptors, tables) =
            (records.iter().map(record).collect(), records.iter().map(table).collect());
        Manifest { descriptors, tables, ..Manifest::default() }
    }

    #[test]
    fn a_difference_has_what_has_changed_and_gives_the_whole_back() {
        let next = manifest(3, &[(1, "same"), (2, "altered"), (4, "new")], false);
        for (rank, stored) in [(3, (2, 1)), (0, (3, 3))] {
            let previous = manifest(rank, &[(1, "same"), (2, "old"), (3, "dropped")], true);
            let difference = next.as_difference(&previous);
            assert_eq!((difference.descriptors.len(), difference.tables.len()), stored);
            assert!(difference.to_bytes().starts_with(b"meridian backup, format 2\n"));
            assert_eq!(difference.as_whole(&previous), next);
        }
    }

    #[test]
    fn the_differences_of_a_chain_fold_into_its_last_catalog() {
        let first = manifest(3, &[(1, "same"), (2, "old"), (3, "dropped")], true);
        let second = manifest(3, &[(1, "same"), (2, "altered"), (4, "new")], true);
        let third = manifest(3, &[(2, "altered"), (4, "new"), (5, "newer")], false);
        let chain = [first.clone(), second.as_difference(&first), third.as_difference(&second)];
        assert_eq!([1, 2, 3].map(|end| Manifest::folded(&chain[..end])), [None, Some(second), Some(third)]);
    }
}
