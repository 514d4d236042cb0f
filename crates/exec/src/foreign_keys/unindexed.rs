//! Finds the children of a foreign key that has no index, by one scan of their table for all keys
//! (docs/decisions/0193).
//!
//! Invariant: a key counts as childless only under a lock on all of the table's rows and gaps.

use std::collections::HashMap;

use bytes::Bytes;
use meridian_catalog::{CatalogSnapshot, Direction, IndexDesc};
use meridian_datum::{Datum, Result};
use meridian_kv_api::{Locking, ScanRequest};
use meridian_types::{Key, Span};

use super::link::{Link, Side};
use crate::context::Statement;
use crate::dml::WRITE_ROWS;
use crate::table::{IndexReader, Prefix, push_datum};

/// Stored rows, and for each the position of the key that it refers to.
type Matches = (Vec<usize>, Vec<(Key, Bytes)>);

pub(super) struct ChildScan<'a> {
    link: &'a Link,
    prefix: Prefix,
    /// The key's distinct columns in ascending order, which `reader` gives.
    ordinals: Vec<usize>,
    reader: IndexReader,
}

/// The state of one scan.
pub(super) struct Search {
    /// The positions of the wanted keys, by their [images](ChildScan::image).
    wanted: HashMap<Key, Vec<usize>>,
    rest: Option<Span>,
}

impl<'a> ChildScan<'a> {
    /// `index` is the child's index whose entries it is shown.
    pub(super) fn new(catalog: &CatalogSnapshot, link: &'a Link, index: &IndexDesc) -> Result<Self> {
        let (table, mut ordinals) = (link.child(), link.from().to_vec());
        ordinals.sort_unstable();
        ordinals.dedup();
        let reader = IndexReader::new(catalog, table, index, &ordinals)?.with_stand_ins();
        Ok(ChildScan { link, prefix: Prefix::of(catalog, table, index)?, ordinals, reader })
    }

    /// Encodes a child's values so that those of one parent are equal, with and without an index.
    fn image(&self, values: &[Datum]) -> Key {
        let (key, mut image) = (self.link.key(), self.prefix.start());
        for (at, (column, value)) in key.columns.iter().zip(values).enumerate() {
            let padded = if self.link.ignores_blanks(at) { value.expect_str() } else { None };
            let trimmed = padded.map(|text| Datum::from(text.trim_end_matches(' ')));
            let compared = trimmed.or_else(|| self.link.spelling(at, value));
            let value = compared.as_ref().unwrap_or(value);
            match key.equality(*column) {
                Some(collator) => push_datum(&mut image, &collator.key(value), Direction::Ascending),
                None => push_datum(&mut image, value, Direction::Ascending),
            }
        }
        image.finish()
    }

    pub(super) fn search(&self, stmt: &Statement, side: Side, keys: &[&[Datum]]) -> Search {
        let mut wanted: HashMap<Key, Vec<usize>> = HashMap::new();
        for (at, values) in keys.iter().enumerate() {
            let image = match side {
                Side::Child => Some(self.image(values)),
                Side::Parent => self.link.of_child(stmt, values).map(|own| self.image(&own)),
            };
            if let Some(image) = image {
                wanted.entry(image).or_default().push(at);
            }
        }
        Search { wanted, rest: Some(self.prefix.span()) }
    }

    /// The image of a stored row's reference; `None` for the row of a nested relative.
    async fn reference(&self, stmt: &Statement, key: &Key, value: &[u8]) -> Result<Option<Key>> {
        if !self.reader.is_row(key.as_bytes())? {
            return Ok(None);
        }
        let mut row = self.reader.read_row(key.as_bytes(), value)?;
        if crate::large::in_row(&row) {
            let types: Vec<_> =
                self.ordinals.iter().map(|at| self.link.child().part_type(*at).clone()).enumerate().collect();
            crate::large::load_rows(stmt, types, std::slice::from_mut(&mut row)).await?;
        }
        let value = |ordinal: &usize| row[self.ordinals.partition_point(|other| other < ordinal)].clone();
        let values: Vec<Datum> = self.link.from().iter().map(value).collect();
        Ok(Some(self.image(&values)))
    }

    /// `true` if an entry refers to the parent with these values.
    pub(super) async fn refers_to(
        &self,
        stmt: &Statement,
        (key, value): (&Key, &[u8]),
        parent: &[Datum],
    ) -> Result<bool> {
        let Some(own) = self.link.of_child(stmt, parent) else { return Ok(false) };
        Ok(self.reference(stmt, key, value).await? == Some(self.image(&own)))
    }

    /// Locks the next page. `None` at the table's end, and once no key is wanted.
    async fn next_page(stmt: &Statement, search: &mut Search) -> Result<Option<Vec<(Key, Bytes)>>> {
        let Some(span) = search.rest.take().filter(|_| !search.wanted.is_empty()) else { return Ok(None) };
        stmt.checkpoint().await?;
        let is_unlocked = stmt.session.has_planted(crate::Planted::ChildScanTakesNoLock);
        let locking = if is_unlocked { Locking::PLAIN } else { Locking::SHARED };
        let request = ScanRequest { span, reverse: false, limit: WRITE_ROWS.get(), locking };
        let page = stmt.wait(stmt.txn.scan(request)).await?;
        search.rest = page.resume;
        Ok(Some(page.rows.into_iter().collect()))
    }

    /// For each key, whether any row refers to it.
    pub(super) async fn are_referred_to(
        &self,
        stmt: &Statement,
        side: Side,
        keys: &[&[Datum]],
    ) -> Result<Vec<bool>> {
        let (mut search, mut found) = (self.search(stmt, side, keys), vec![false; keys.len()]);
        // A new row without a parent is in the buffer, so its error needs no lock on the table.
        let own = if side == Side::Child { stmt.txn.buffered(&self.prefix.span()) } else { None };
        let mut rows: Vec<(Key, Bytes)> =
            own.into_iter().flatten().filter_map(|write| Some((write.key, write.value?))).collect();
        loop {
            for (key, value) in rows {
                let image = self.reference(stmt, &key, &value).await?;
                for at in image.and_then(|image| search.wanted.remove(&image)).unwrap_or_default() {
                    found[at] = true;
                }
            }
            let Some(next) = Self::next_page(stmt, &mut search).await? else { return Ok(found) };
            rows = next;
        }
    }

    /// The rows of the next page that refer to a wanted key, locked exclusively.
    pub(super) async fn next_to_change(
        &self,
        stmt: &Statement,
        search: &mut Search,
    ) -> Result<Option<Matches>> {
        let Some(rows) = Self::next_page(stmt, search).await? else { return Ok(None) };
        let (mut parents, mut children) = (Vec::new(), Vec::new());
        for (key, value) in rows {
            let image = self.reference(stmt, &key, &value).await?;
            for at in image.and_then(|image| search.wanted.get(&image)).into_iter().flatten() {
                parents.push(*at);
                children.push((key.clone(), value.clone()));
            }
        }
        if !children.is_empty() {
            let keys: Vec<Key> = children.iter().map(|(key, _)| key.clone()).collect();
            stmt.written(keys, Locking::EXCLUSIVE).await?;
        }
        Ok(Some((parents, children)))
    }
}
