//! Finds parents that lie by region, and flags those that have children in other regions (docs/decisions/0134).
//!
//! ```text
//!   a child lies outside its parent's region    the parent's entry gets a flag, under a key-share lock on the entry
//!   a child has no parent                       the value's claim is flagged; the next parent copies that flag
//!   a parent moves and has children             its new entry gets a flag
//! ```
//! Writers never remove a flag. Its value is its entry's key, by which the sweep finds the parent.

use std::collections::BTreeMap;

use bytes::Bytes;
use meridian_catalog::{CatalogSnapshot, ForeignKeyDesc, TableDesc};
use meridian_datum::{Datum, Result};
use meridian_keys::regional::{self, Claim};
use meridian_kv_api::{KvWrite, Locking};
use meridian_types::Key;

use super::link::{Link, Side, keys_at_once};
use super::pick;
use crate::context::Statement;
use crate::dml::{TableRow, WRITE_ROWS};
use crate::table::{Homes, IndexWriter, Through, corrupted};

/// The flags of one foreign key.
#[derive(Debug)]
pub(super) struct Flags {
    /// The parent's index, beside whose entries they lie.
    pub(super) unique: IndexWriter,
    /// The ordinal of a parent's region.
    parent_region: usize,
    /// W-3 is known, so a search may rely on them.
    pub(super) hold: bool,
}

impl Flags {
    /// `None` if writers keep no flags for the key.
    pub(super) fn of(
        catalog: &CatalogSnapshot,
        child: &TableDesc,
        key: &ForeignKeyDesc,
        parent: &TableDesc,
    ) -> Result<Option<Flags>> {
        let (Some(index), Some(parent_region)) = (key.flagged_index(child, parent), parent.region_ordinal())
        else {
            return Ok(None);
        };
        let unique = IndexWriter::new(catalog, parent, index)?;
        Ok(Some(Flags { unique, parent_region, hold: key.flags == key.flagged_data(child, parent) }))
    }

    fn write(&self, entry: &Key) -> Result<KvWrite> {
        Ok(KvWrite { key: self.unique.flag_key(entry)?, value: Some(entry.clone().into_bytes()) })
    }
}

/// The rows of one region that refer to one parent.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Children {
    /// The values of the key's columns.
    pub(super) key: Vec<Datum>,
    /// `None` if the rows have no region, or may be in any.
    pub(super) region: Option<String>,
}

/// The outcome of a look at the parents of some [`Children`].
#[derive(Default)]
pub(super) struct Looked {
    /// Positions of those that have no parent.
    pub(super) orphans: Vec<usize>,
    /// The flags that W-3 lacks, each with the position of the children that need it.
    pub(super) lacking: Vec<(usize, KvWrite)>,
}

/// The region of an entry.
pub(super) fn region_of(entry: &Key) -> Result<String> {
    regional::split(entry).map(|(region, _)| region).map_err(corrupted)
}

impl Link {
    pub(super) fn keeps_flags(&self) -> bool {
        self.flags.is_some()
    }

    /// A row as one of the [`Children`] with this key.
    pub(super) fn children_of(&self, row: &[Datum], key: Vec<Datum>) -> Children {
        let region = self.child().region_ordinal().and_then(|at| row[at].expect_str());
        Children { key, region: region.map(str::to_owned) }
    }

    /// `true` if a changed child may need a flag although it keeps its parent.
    pub(super) fn moves_child(&self, old: &[Datum], new: &[Datum]) -> bool {
        self.keeps_flags() && self.child().region_ordinal().is_some_and(|at| old[at] != new[at])
    }

    /// The key of a parent. Its region follows if the search for its children may rely on flags.
    pub(super) fn key_with_region(&self, parent: &[Datum]) -> Vec<Datum> {
        let mut key = pick(parent, self.to());
        key.extend(
            self.flags.iter().filter(|flags| flags.hold).map(|flags| parent[flags.parent_region].clone()),
        );
        key
    }

    /// For each key of [`Link::key_with_region`], the only region in which committed rows can refer to it. The caller
    /// has locked the parents, so no other transaction can add a child.
    pub(super) async fn only_regions(
        &self,
        stmt: &Statement,
        keys: &[&[Datum]],
    ) -> Result<Vec<Option<String>>> {
        let mut regions = vec![None; keys.len()];
        let Some(flags) = self.flags.as_ref().filter(|flags| flags.hold) else { return Ok(regions) };
        let (mut asked, mut wanted) = (Vec::new(), Vec::new());
        for (at, key) in keys.iter().enumerate() {
            let Some(region) = key.get(self.to().len()).and_then(Datum::expect_str) else { continue };
            let Some(bare) = self.bare_parent_key(stmt, Side::Parent, key)? else { continue };
            wanted.push(flags.unique.flag_key(&regional::in_region(&bare, region).map_err(corrupted)?)?);
            asked.push((at, region));
        }
        for ((at, region), flag) in asked.into_iter().zip(read(stmt, wanted, Locking::SHARED).await?) {
            regions[at] = flag.is_none().then(|| region.to_owned());
        }
        Ok(regions)
    }

    /// The entries of the children's parents. Each is first looked for in its children's region.
    async fn locate(
        &self,
        stmt: &Statement,
        side: Side,
        children: &[Children],
        locking: Locking,
    ) -> Result<Vec<Option<Key>>> {
        let homes = Homes::of(stmt, self.parent());
        let places = children.iter().map(|children| self.parent_places(stmt, &homes, side, &children.key));
        let places = places.collect::<Result<Vec<Vec<Key>>>>()?;
        let mut likely = Vec::new();
        for (at, (children, places)) in children.iter().zip(&places).enumerate() {
            // The search below begins in the gateway's region anyway.
            if let Some(region) =
                children.region.as_deref().filter(|region| places.len() > 1 && *region != homes.own())
            {
                let is_there = |place: &&Key| region_of(place).is_ok_and(|own| own == region);
                likely.extend(places.iter().find(is_there).map(|place| (at, place.clone())));
            }
        }
        let mut found = vec![None; children.len()];
        let values = read(stmt, likely.iter().map(|(_, place)| place.clone()).collect(), locking).await?;
        for ((at, place), value) in likely.into_iter().zip(values) {
            found[at] = value.map(|_| place);
        }
        let rest =
            places.into_iter().enumerate().filter(|(at, places)| found[*at].is_none() && !places.is_empty());
        let (positions, places): (Vec<usize>, Vec<Vec<Key>>) = rest.unzip();
        if !places.is_empty() {
            for (at, hit) in
                positions.into_iter().zip(homes.find(stmt, Through::Written, &places, locking).await?)
            {
                found[at] = hit.map(|(entry, _)| entry);
            }
        }
        Ok(found)
    }

    /// Finds the parents of children, and the flags that these lack. `writes` says that the caller will write them.
    pub(super) async fn look(
        &self,
        stmt: &Statement,
        side: Side,
        children: &[Children],
        writes: bool,
    ) -> Result<Looked> {
        let (of_parents, of_claims) = if writes {
            (Locking::KEY_SHARE, Locking::EXCLUSIVE)
        } else {
            (Locking::SHARED, Locking::SHARED)
        };
        let (mut looked, mut flagged, mut claimed) = (Looked::default(), Vec::new(), Vec::new());
        for (at, entry) in self.locate(stmt, side, children, of_parents).await?.into_iter().enumerate() {
            looked.orphans.extend(entry.is_none().then_some(at));
            let Some(flags) = &self.flags else { continue };
            match entry {
                Some(entry) if children[at].region == Some(region_of(&entry)?) => {}
                Some(entry) => flagged.push((at, flags.write(&entry)?)),
                None => {
                    if let Some(bare) = self.bare_parent_key(stmt, side, &children[at].key)? {
                        claimed.push((at, flags.unique.claim_key(&bare)?));
                    }
                }
            }
        }
        // A flag that is there is not written again, so that the children of one parent need not take turns.
        let there =
            read(stmt, flagged.iter().map(|(_, flag)| flag.key.clone()).collect(), Locking::SHARED).await?;
        looked.lacking.extend(
            flagged.into_iter().zip(there).filter(|(_, there)| there.is_none()).map(|(flag, _)| flag),
        );
        let there = read(stmt, claimed.iter().map(|(_, key)| key.clone()).collect(), of_claims).await?;
        for ((at, key), value) in claimed.into_iter().zip(there) {
            let claim = value.map(|value| Claim::decode(&value)).transpose().map_err(corrupted)?;
            if claim.as_ref().is_some_and(|claim| claim.is_flagged) {
                continue;
            }
            let region =
                claim.map_or_else(|| Homes::of(stmt, self.parent()).own().to_owned(), |claim| claim.region);
            let value = Some(Claim { region, is_flagged: true }.encode().into());
            looked.lacking.push((at, KvWrite { key, value }));
        }
        Ok(looked)
    }

    /// Locks the parents of children and sets the flags that W-3 needs. Returns the keys that no parent has.
    pub(super) async fn adopt(
        &self,
        stmt: &Statement,
        side: Side,
        mut children: Vec<Children>,
    ) -> Result<Vec<Vec<Datum>>> {
        children.sort_unstable();
        children.dedup_by(|a, b| a.region == b.region && self.is_same_key(&a.key, &b.key));
        // A trigger may have changed columns for which the plan names no parent.
        stmt.deferred.note_used(&[self.parent().id.into()]);
        let mut orphans = Vec::new();
        for children in children.chunks(keys_at_once(stmt, children.len())) {
            let looked = self.look(stmt, side, children, true).await?;
            orphans.extend(looked.orphans.into_iter().map(|at| children[at].key.clone()));
            if !looked.lacking.is_empty() {
                stmt.write(looked.lacking.into_iter().map(|(_, write)| write).collect()).await?;
            }
        }
        Ok(orphans)
    }

    /// Those of the keys that no parent has, for a parent that lies by region.
    pub(super) async fn without_regional_parent(
        &self,
        stmt: &Statement,
        side: Side,
        keys: Vec<Vec<Datum>>,
    ) -> Result<Vec<Vec<Datum>>> {
        let children: Vec<Children> = keys.into_iter().map(|key| Children { key, region: None }).collect();
        let mut left = Vec::new();
        for children in children.chunks(keys_at_once(stmt, children.len())) {
            let found = self.locate(stmt, side, children, Locking::KEY_SHARE).await?;
            let missing = children.iter().zip(found).filter(|(_, entry)| entry.is_none());
            left.extend(missing.map(|(children, _)| children.key.clone()));
        }
        Ok(left)
    }

    /// Flags the parents' keys to which rows still refer, where no check or action has seen to these rows.
    pub(super) async fn flag_referred(&self, stmt: &Statement, mut keys: Vec<Vec<Datum>>) -> Result<()> {
        keys.retain(|key| !key.iter().any(Datum::is_null));
        if keys.is_empty() || !self.keeps_flags() {
            return Ok(());
        }
        let values: Vec<&[Datum]> = keys.iter().map(Vec::as_slice).collect();
        let found = self.finder(stmt)?.are_referred_to(stmt, Side::Parent, &values, Locking::SHARED).await?;
        let referred = keys.into_iter().zip(found).filter(|(_, is)| *is);
        let children = referred.map(|(key, _)| Children { key, region: None }).collect();
        self.adopt(stmt, Side::Parent, children).await.map(drop)
    }

    /// Flags the changed parents whose keys come from another region and have children.
    pub(super) async fn flag_moved(
        &self,
        stmt: &Statement,
        old: &[TableRow],
        new: &[TableRow],
    ) -> Result<()> {
        let Some(flags) = &self.flags else { return Ok(()) };
        let differs = |(old, new): &(&TableRow, &TableRow)| {
            self.to().iter().chain([&flags.parent_region]).any(|at| old[*at] != new[*at])
        };
        let changed: Vec<(&TableRow, &TableRow)> = old.iter().zip(new).filter(differs).collect();
        // Rows may also trade their keys.
        let mut left = BTreeMap::new();
        for (old, _) in &changed {
            if let Some(entry) = flags.unique.existing_constrained_key(old) {
                let (region, bare) = regional::split(&entry).map_err(corrupted)?;
                left.insert(bare, (region, *old));
            }
        }
        let (mut keys, mut entries) = (Vec::new(), Vec::new());
        for (_, new) in &changed {
            let Some(entry) = flags.unique.constrained_key(new)? else { continue };
            let (region, bare) = regional::split(&entry).map_err(corrupted)?;
            if let Some((_, old)) = left.get(&bare).filter(|(before, _)| *before != region) {
                keys.push(self.key_with_region(old));
                entries.push(entry);
            }
        }
        if entries.is_empty() {
            return Ok(());
        }
        let mut has_children = vec![true; keys.len()];
        if flags.hold {
            let values: Vec<&[Datum]> = keys.iter().map(Vec::as_slice).collect();
            has_children =
                self.finder(stmt)?.are_referred_to(stmt, Side::Parent, &values, Locking::SHARED).await?;
        }
        let referred = entries.iter().zip(has_children).filter(|(_, has)| *has);
        let writes = referred.map(|(entry, _)| flags.write(entry)).collect::<Result<Vec<_>>>()?;
        if writes.is_empty() { Ok(()) } else { stmt.write(writes).await }
    }
}

/// The values at some keys, with the statement's own writes. Sends nothing for no keys.
pub(super) async fn read(stmt: &Statement, keys: Vec<Key>, locking: Locking) -> Result<Vec<Option<Bytes>>> {
    let mut values = Vec::with_capacity(keys.len());
    for keys in keys.chunks(WRITE_ROWS.piece_of(keys.len())) {
        values.extend(stmt.written(keys.to_vec(), locking).await?);
    }
    Ok(values)
}
