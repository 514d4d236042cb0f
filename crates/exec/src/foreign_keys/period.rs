//! Foreign keys with a PERIOD: the parents that agree with a row on the other columns must cover its period together.
//!
//! Both indexes have the period last, so the entries of one *entity*, which are the other columns, lie together.
//!
//! ```text
//!   a row is written           the entity's parents are read under a shared lock
//!   a parent loses its period  the entity's parents are locked exclusively; then its children are read
//! ```
//! The locks cover gaps. The exclusive one comes first, so that writers of one entity wait and do not deadlock.

use std::collections::BTreeMap;

use meridian_datum::plain::{ranges_cover, ranges_overlap};
use meridian_datum::{Datum, Result};
use meridian_kv_api::Locking;

use super::link::{Link, Side, broken, keys_at_once};
use crate::context::Statement;
use crate::exclusion::reservation::entries_at;
use crate::ops::PAGE_ROWS;
use crate::table::{IndexReader, IndexWriter};

/// Where the periods of one entity lie: an index, its reader, and the entity's values in the order of the index.
type Place<'a> = Option<(&'a IndexWriter, &'a IndexReader, Vec<Datum>)>;

/// Groups keys by their entities.
fn by_entity(keys: Vec<Vec<Datum>>, columns: usize) -> Vec<Vec<Vec<Datum>>> {
    let mut groups: BTreeMap<Vec<Datum>, Vec<Vec<Datum>>> = BTreeMap::new();
    for key in keys {
        groups.entry(key[..columns - 1].to_vec()).or_default().push(key);
    }
    groups.into_values().collect()
}

/// Reads and locks the periods at each place. `columns` is the width of the foreign key. `has_reservations` is `true`
/// for the index of an exclusion constraint, whose open writers must not hold up the check.
async fn periods(
    stmt: &Statement,
    places: &[Place<'_>],
    (columns, has_reservations): (usize, bool),
    locking: Locking,
) -> Result<Vec<Vec<Datum>>> {
    let (mut spans, mut owners) = (Vec::new(), Vec::new());
    for (at, place) in places.iter().enumerate() {
        let Some((index, reader, values)) = place else { continue };
        for start in index.places(&index.homes(stmt), &values[..columns - 1])? {
            spans.push(if has_reservations { entries_at(index, &start) } else { index.span_of(&start) });
            owners.push((at, *reader));
        }
    }
    let (mut found, mut bytes) = (vec![Vec::new(); places.len()], 0);
    let mut look = |span: usize, key: &[u8], value: &[u8]| -> Result<bool> {
        let (at, reader) = owners[span];
        if reader.is_row(key)? {
            let period = reader.read_row(key, value)?.swap_remove(0);
            bytes += size_of::<Datum>() + period.heap_size();
            stmt.memory.check(bytes)?;
            found[at].extend(Some(period).filter(|period| !period.is_null()));
        }
        Ok(false)
    };
    let done = vec![false; spans.len()];
    stmt.search_each(spans, done, (false, PAGE_ROWS.get(), locking), &mut look).await?;
    Ok(found)
}

impl Link {
    /// Those of the keys whose periods the parents do not cover.
    pub(super) async fn uncovered(
        &self,
        stmt: &Statement,
        side: Side,
        keys: Vec<Vec<Datum>>,
    ) -> Result<Vec<Vec<Datum>>> {
        let (columns, mut left) = (self.from().len(), Vec::new());
        let groups = by_entity(keys, columns);
        for groups in groups.chunks(keys_at_once(stmt, groups.len())) {
            let places: Vec<Place<'_>> =
                groups.iter().map(|keys| self.parent_periods(stmt, side, &keys[0])).collect();
            for (keys, parents) in
                groups.iter().zip(periods(stmt, &places, (columns, true), Locking::SHARED).await?)
            {
                for key in keys {
                    stmt.checkpoint().await?;
                    left.extend((!ranges_cover(&parents, &key[columns - 1])).then(|| key.clone()));
                }
            }
        }
        Ok(left)
    }

    /// Those of the keys that parents have lost, and in whose periods a row is no longer covered.
    pub(super) async fn still_needed(
        &self,
        stmt: &Statement,
        keys: Vec<Vec<Datum>>,
    ) -> Result<Vec<Vec<Datum>>> {
        let (child, columns, mut needed) = (self.child(), self.from().len(), Vec::new());
        // The finder makes the checks that precede every search for children.
        self.finder(stmt)?;
        let desc = child.finder(self.key()).ok_or_else(|| broken(self.key(), "its index"))?;
        let index = IndexWriter::new(&stmt.catalog, child, desc)?;
        let reader = IndexReader::new(&stmt.catalog, child, desc, &self.from()[columns - 1..])?;
        let order: Vec<usize> = desc.columns[..columns]
            .iter()
            .filter_map(|part| self.key().columns.iter().position(|id| *id == part.column))
            .collect();
        let groups = by_entity(keys, columns);
        for groups in groups.chunks(keys_at_once(stmt, groups.len())) {
            let places: Vec<Place<'_>> =
                groups.iter().map(|keys| self.parent_periods(stmt, Side::Parent, &keys[0])).collect();
            let parents = periods(stmt, &places, (columns, true), Locking::EXCLUSIVE).await?;
            let mut places: Vec<Place<'_>> = Vec::with_capacity(groups.len());
            for keys in groups {
                let own = self.of_child(stmt, &keys[0]);
                places.push(
                    own.map(|own| (&index, &reader, order.iter().map(|at| own[*at].clone()).collect())),
                );
            }
            let children =
                periods(stmt, &places, (columns, desc.excluded.is_some()), Locking::SHARED).await?;
            for ((keys, parents), children) in groups.iter().zip(parents).zip(children) {
                for period in children {
                    stmt.checkpoint().await?;
                    let lost = keys.iter().find(|key| ranges_overlap(&key[columns - 1], &period));
                    needed.extend(lost.filter(|_| !ranges_cover(&parents, &period)).cloned());
                }
            }
        }
        Ok(needed)
    }
}
