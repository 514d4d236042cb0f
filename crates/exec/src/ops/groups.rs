//! A hash table of distinct rows: grouping, DISTINCT, set operations and the build side of joins.

use std::hash::Hasher;

use meridian_datum::{Batch, Column, DataType};
use meridian_tuning::tunable;
use meridian_types::QuickHasher;

/// The hash of a row over some columns.
pub(super) fn hash_row(columns: &[&Column], row: usize) -> u64 {
    let mut hasher = QuickHasher::default();
    for c in columns {
        c.hash_row(row, &mut hasher);
    }
    hasher.finish()
}

/// Hashes of all rows, column after column. Nodes exchange rows by them, so a change needs a new version of fragments.
pub(crate) fn hash_rows(columns: &[&Column], len: usize) -> Vec<u64> {
    let mut hashers = vec![QuickHasher::default(); len];
    for c in columns {
        c.hash_rows(&mut hashers);
    }
    hashers.into_iter().map(|hasher| hasher.finish()).collect()
}

const EMPTY: u32 = u32::MAX;

tunable! {
    /// A table with fewer rows is in the processor's cache.
    const CACHED_ROWS: usize = 1 << 13, eager = 2;
}

/// Chains of row numbers by hash.
#[derive(Debug)]
pub(super) struct Chains {
    heads: Vec<u32>,
    /// For each row its hash, and the next row of its chain.
    links: Vec<Link>,
}

/// A row of a chain, and the low half of a hash. It also is the state of a search for that hash.
#[derive(Clone, Copy, Debug)]
pub(super) struct Link {
    next: u32,
    hash: u32,
}

impl Chains {
    /// For about `rows` rows.
    pub(super) fn with_capacity(rows: usize) -> Self {
        let heads = (rows * 2).next_power_of_two().max(16);
        Chains { heads: vec![EMPTY; heads], links: Vec::with_capacity(rows) }
    }

    /// How many rows.
    pub(super) fn len(&self) -> usize {
        self.links.len()
    }

    /// Appends the next row.
    pub(super) fn push(&mut self, hash: u64) {
        if self.links.len() * 2 >= self.heads.len() {
            self.grow();
        }
        let (row, hash, mask) = (self.links.len() as u32, hash as u32, self.heads.len() - 1);
        let next = std::mem::replace(&mut self.heads[hash as usize & mask], row);
        self.links.push(Link { next, hash });
    }

    /// Appends a row that no lookup finds. Such a row links to itself.
    pub(super) fn push_unreachable(&mut self) {
        self.links.push(Link { next: self.links.len() as u32, hash: 0 });
    }

    fn grow(&mut self) {
        let size = self.heads.len() * 4;
        self.heads = vec![EMPTY; size];
        for (row, link) in (0_u32..).zip(&mut self.links).filter(|(row, link)| link.next != *row) {
            link.next = std::mem::replace(&mut self.heads[link.hash as usize & (size - 1)], row);
        }
    }

    /// Begins a search for one hash.
    #[inline]
    pub(super) fn search(&self, hash: u64) -> Link {
        Link { next: self.heads[hash as u32 as usize & (self.heads.len() - 1)], hash: hash as u32 }
    }

    /// Begins a search for each hash. In a large table, most of them then stand at their first match: the steps are taken
    /// for all together and without branches, so that their cache misses overlap.
    pub(super) fn searches(&self, hashes: &[u64]) -> Vec<Link> {
        let mut searches: Vec<Link> = hashes.iter().map(|hash| self.search(*hash)).collect();
        for _ in 0..if CACHED_ROWS.is_reached_by(self.len()) { 2 } else { 0 } {
            for search in &mut searches {
                let link = self.links[(search.next as usize).min(self.len() - 1)];
                let moves = (search.next != EMPTY) & (link.hash != search.hash);
                search.next = std::hint::select_unpredictable(moves, link.next, search.next);
            }
        }
        searches
    }

    /// The rows with the hash of a search, latest first.
    #[inline]
    pub(super) fn matches(&self, mut search: Link) -> impl Iterator<Item = u32> + '_ {
        std::iter::from_fn(move || self.advance(&mut search))
    }

    /// The next of those rows.
    #[inline]
    pub(super) fn advance(&self, search: &mut Link) -> Option<u32> {
        while search.next != EMPTY {
            let (row, link) = (search.next, self.links[search.next as usize]);
            search.next = link.next;
            if link.hash == search.hash {
                return Some(row);
            }
        }
        None
    }
}

/// Distinct rows in order of their first appearance. NULL equals NULL.
#[derive(Debug)]
pub(super) struct GroupTable {
    keys: Vec<Column>,
    chains: Chains,
    /// The heap bytes of the keys that are datums, which would take a walk to measure.
    datum_bytes: usize,
}

impl GroupTable {
    /// For rows of these types.
    pub(super) fn new<'t>(types: impl IntoIterator<Item = &'t DataType>) -> Self {
        GroupTable {
            keys: types.into_iter().map(Column::new).collect(),
            chains: Chains::with_capacity(8),
            datum_bytes: 0,
        }
    }

    /// How many distinct rows.
    pub(super) fn len(&self) -> usize {
        self.chains.len()
    }

    /// The number of a row with this hash, if it is there.
    #[inline]
    pub(super) fn find_hashed(&self, columns: &[&Column], row: usize, hash: u64) -> Option<u32> {
        self.chains.matches(self.chains.search(hash)).find(|group| self.is_in(*group, columns, row))
    }

    #[inline]
    fn is_in(&self, group: u32, columns: &[&Column], row: usize) -> bool {
        self.keys.iter().zip(columns).all(|(k, c)| k.eq_rows(group as usize, c, row))
    }

    /// The number of a row, and whether it was not there before.
    pub(super) fn insert(&mut self, columns: &[&Column], row: usize) -> (u32, bool) {
        self.insert_hashed(columns, row, hash_row(columns, row))
    }

    /// The numbers of all rows. Those that were not there get the next ones, in their order.
    pub(super) fn insert_all(&mut self, columns: &[&Column], len: usize) -> Vec<u32> {
        let hashes = hash_rows(columns, len);
        let searches =
            if CACHED_ROWS.is_reached_by(self.len()) { self.chains.searches(&hashes) } else { Vec::new() };
        let number = |(row, hash): (usize, u64)| match searches.get(row) {
            Some(found) if found.next != EMPTY && self.is_in(found.next, columns, row) => found.next,
            _ => self.insert_hashed(columns, row, hash).0,
        };
        hashes.into_iter().enumerate().map(number).collect()
    }

    /// The rows that were not there.
    pub(super) fn insert_new(&mut self, columns: &[&Column], len: usize) -> Vec<u32> {
        let (known, mut fresh) = (self.len(), Vec::new());
        for (row, group) in (0..).zip(self.insert_all(columns, len)) {
            if group as usize == known + fresh.len() {
                fresh.push(row);
            }
        }
        fresh
    }

    #[inline]
    fn insert_hashed(&mut self, columns: &[&Column], row: usize, hash: u64) -> (u32, bool) {
        if let Some(g) = self.find_hashed(columns, row, hash) {
            return (g, false);
        }
        let group = self.chains.len() as u32;
        self.chains.push(hash);
        for (k, c) in self.keys.iter_mut().zip(columns) {
            k.append_range(c, row..row + 1);
            if let Column::Datum(values) = k {
                self.datum_bytes += values[group as usize].heap_size();
            }
        }
        (group, true)
    }

    /// The rows, numbered as they were inserted.
    pub(super) fn into_keys(self) -> Vec<Column> {
        self.keys
    }

    /// Bytes held, approximately.
    pub(super) fn heap_size(&self) -> usize {
        let size = |column: &Column| match column {
            Column::Datum(values) => size_of_val(values.as_slice()),
            other => other.heap_size(),
        };
        self.keys.iter().map(size).sum::<usize>() + self.datum_bytes + self.chains.len() * 20
    }
}

/// All columns of a batch.
pub(super) fn columns_of(batch: &Batch) -> Vec<&Column> {
    batch.columns().iter().collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use meridian_datum::Datum;

    #[test]
    fn searches_of_a_large_table_find_all_rows_of_their_hash() {
        let (mut chains, rows) = (Chains::with_capacity(0), 2 * CACHED_ROWS.get() as u32);
        // Four hashes share each chain.
        let hash = |row: u32| u64::from(((row / 2 % 4) << 30) | (row / 8));
        (0..rows)
            .for_each(|row| if row % 7 == 1 { chains.push_unreachable() } else { chains.push(hash(row)) });
        let hashes: Vec<u64> = (0..rows + 64).map(hash).collect();
        for (row, search) in (0_u32..).zip(chains.searches(&hashes)) {
            let wanted = [row | 1, row & !1].into_iter().filter(|row| *row < rows && row % 7 != 1);
            assert!(chains.matches(search).eq(wanted), "{row}");
        }
    }

    #[test]
    fn rows_are_found_again_through_growth() {
        let mut table = GroupTable::new([&DataType::Int8, &DataType::Text]);
        let ints = Column::from_datums(
            &DataType::Int8,
            (0..5000).map(|i| if i % 10 == 0 { Datum::Null } else { Datum::Int(i % 2500) }),
        );
        let texts = Column::from_datums(
            &DataType::Text,
            (0..5000).map(|i| Datum::from(if i % 2 == 0 { "a" } else { "b" })),
        );
        let columns = [&ints, &texts];
        let first = table.insert_all(&columns, 5000);
        assert_eq!(table.len(), 2250 + 1);
        for (r, group) in first.into_iter().enumerate() {
            assert_eq!(table.find_hashed(&columns, r, hash_row(&columns, r)), Some(group));
            assert_eq!(table.insert(&columns, r), (group, false));
        }
    }
}
