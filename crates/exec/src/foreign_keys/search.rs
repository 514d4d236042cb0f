//! Narrows a query's search by foreign key to the region of an unflagged parent (W-3).

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use meridian_catalog::{CatalogSnapshot, ColumnId, IndexId, TableId};
use meridian_datum::collation::Collator;
use meridian_datum::{Datum, Result};
use meridian_kv_api::Locking;
use meridian_types::Key;

use super::flags::Flags;
use super::link::{Link, Side};
use crate::context::Statement;
use crate::table::{Homes, in_region};

/// A search in an index whose first columns are fixed, and include those of a foreign key.
#[derive(Debug)]
struct ChildSearch {
    link: Link,
    /// The places of the key's columns among the index's.
    places: Vec<usize>,
}

/// A region's answer for one parent: `None` if it has none, else whether that is flagged.
type Answer = (usize, Option<bool>);

/// For each list of values that a search of an index fixes, the only region that can have rows. `None` if all can.
pub(crate) async fn child_regions(
    stmt: &Statement,
    (table, index): (TableId, IndexId),
    searches: &[&[Datum]],
) -> Result<Vec<Option<String>>> {
    let fixed = searches.iter().map(|values| values.len()).max().unwrap_or_default();
    match ChildSearch::of(&stmt.catalog, table, index, fixed) {
        Some(search) => search.regions(stmt, searches).await,
        None => Ok(vec![None; searches.len()]),
    }
}

impl ChildSearch {
    /// `None` unless the first `fixed` columns of the index include those of a key whose flags hold.
    fn of(catalog: &CatalogSnapshot, table: TableId, index: IndexId, fixed: usize) -> Option<Self> {
        let child = catalog.table(table)?;
        let index = child.index(index)?;
        child.foreign_keys.iter().filter(|key| catalog.flags_hold(child, key)).find_map(|key| {
            let place = |id: &ColumnId| {
                let equality = key.equality(*id).map(Collator::name);
                let mut parts = index.columns.iter().take(fixed);
                parts.position(|part| part.column == *id && part.equality().map(Collator::name) == equality)
            };
            let places = key.columns.iter().map(place).collect::<Option<Vec<usize>>>()?;
            Some(ChildSearch { link: Link::new(catalog, child, key).ok()?, places })
        })
    }

    /// The parents are read as the statement finds its rows, so they need no lock: at the same snapshot, W-3 holds.
    async fn regions(&self, stmt: &Statement, searches: &[&[Datum]]) -> Result<Vec<Option<String>>> {
        let mut regions = vec![None; searches.len()];
        let Some(flags) = &self.link.flags else { return Ok(regions) };
        let mut open = Vec::with_capacity(searches.len());
        for (at, values) in searches.iter().enumerate() {
            let key =
                self.places.iter().map(|place| values.get(*place).filter(|value| !value.is_null()).cloned());
            if let Some(key) = key.collect::<Option<Vec<Datum>>>()
                && let Some(bare) = self.link.bare_parent_key(stmt, Side::Child, &key)?
            {
                open.push((at, bare));
            }
        }
        stmt.txn.expect_several_reads().map_err(crate::sql_error)?;
        let homes = Homes::of(stmt, self.link.parent());
        let others: Vec<&str> = homes.all().into_iter().filter(|region| *region != homes.own()).collect();
        for asked in [vec![homes.own()], others] {
            if open.is_empty() {
                break;
            }
            let wanted = open.clone();
            let mut answers = FuturesUnordered::new();
            answers.extend(asked.into_iter().map(|region| ask(stmt, flags, region, &wanted)));
            // The first hit counts, so an absent region delays only the searches that need it.
            while !open.is_empty()
                && let Some(answer) = answers.next().await
            {
                let (region, parents) = answer?;
                let mut found = Vec::new();
                for (at, is_flagged) in parents {
                    let Some(is_flagged) = is_flagged else { continue };
                    regions[at] = (!is_flagged).then(|| region.to_owned());
                    found.push(at);
                }
                open.retain(|(at, _)| found.binary_search(at).is_err());
            }
        }
        Ok(regions)
    }
}

/// Reads the entries of parents in one region, together with their flags.
async fn ask<'r>(
    stmt: &Statement,
    flags: &Flags,
    region: &'r str,
    parents: &[(usize, Key)],
) -> Result<(&'r str, Vec<Answer>)> {
    let mut keys = Vec::with_capacity(2 * parents.len());
    for (_, bare) in parents {
        let entry = in_region(bare, region)?;
        keys.extend([flags.unique.flag_key(&entry)?, entry]);
    }
    let values = stmt.wait(stmt.txn.multi_get(keys, Locking::PLAIN)).await?;
    let pairs = parents.iter().zip(values.chunks(2));
    Ok((region, pairs.map(|((at, _), pair)| (*at, pair[1].is_some().then_some(pair[0].is_some()))).collect()))
}
