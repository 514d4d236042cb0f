//! The keys of an index that begins with the row's region, and the claims of its unique values (docs/decisions/0133).

use std::sync::Arc;

use meridian_catalog::{CatalogSnapshot, IndexDesc, IndexState, SchemaId, TableDesc};
use meridian_datum::{Datum, Result, SqlError, SqlState};
use meridian_keys::regional::{self, Claim};
use meridian_keys::{self as keys, IndexKey, KeyBuilder};
use meridian_kv_api::KvWrite;
use meridian_plan::{Expr, generated_columns};
use meridian_types::Key;
use sha2::{Digest, Sha256};

use super::{IndexWriter, TableWriter};
use crate::context::Statement;
use crate::eval::{Row, Scope};
use crate::table::{Homes, corrupted, in_region, key_direction};

/// The region column, as the writer of a regional index needs it.
#[derive(Clone, Debug)]
pub(super) struct Regional {
    schema: SchemaId,
    ordinal: usize,
    name: String,
    /// The position of the region among `TableDesc::locator_ordinals`, and their number.
    locator: (usize, usize),
    /// The ordinals from which `generated` computes the region. Empty if it cannot be computed from equal values.
    inputs: Vec<usize>,
    generated: Option<Arc<Expr>>,
    has_claims: bool,
    /// Foreign keys refer to the table.
    is_parent: bool,
}

impl Regional {
    pub(super) fn of(
        catalog: &CatalogSnapshot,
        table: &TableDesc,
        index: &IndexDesc,
    ) -> Result<Option<Box<Regional>>> {
        let Some(region) = table.row_region.as_ref().filter(|_| !index.is_global) else { return Ok(None) };
        let (ordinal, locator) = (table.ordinal(region.column), table.locator_ordinals());
        let inputs: Vec<usize> = table.region_inputs().iter().map(|id| table.ordinal(*id)).collect();
        let bind = || -> Result<Option<Arc<Expr>>> {
            let own = generated_columns(catalog, table)?.into_iter().find(|(at, _)| *at == ordinal);
            Ok(own.map(|(_, e)| Arc::new(e)))
        };
        let has_claims = table.has_claims(index);
        Ok(Some(Box::new(Regional {
            schema: table.schema,
            ordinal,
            name: table.columns[ordinal].name.clone(),
            locator: (locator.iter().position(|at| *at == ordinal).unwrap_or_default(), locator.len()),
            generated: if inputs.is_empty() { None } else { region.memo.get_or_make(bind)? },
            inputs,
            has_claims,
            is_parent: has_claims && !catalog.keys_to_rows(table).is_empty(),
        })))
    }

    fn of_row<'r>(&self, row: &'r [Datum]) -> Result<&'r str> {
        row[self.ordinal].expect_str().ok_or_else(|| {
            let message = format!("null value in column \"{}\" violates not-null constraint", self.name);
            SqlError::new(SqlState::NOT_NULL_VIOLATION, message).with_column(self.name.clone())
        })
    }

    /// Appends a row's region to a key without columns.
    pub(super) fn push(&self, key: &mut KeyBuilder, row: &[Datum]) -> Result<()> {
        key.push_bytes(self.of_row(row)?.as_bytes(), keys::Direction::Ascending);
        Ok(())
    }

    /// The ordinal of a generated region, if an update of these ordinals leaves it as it is.
    pub(super) fn spared_by(&self, assigned: &[usize]) -> Option<usize> {
        let is_spared = !self.inputs.is_empty() && !self.inputs.iter().any(|at| assigned.contains(at));
        is_spared.then_some(self.ordinal)
    }

    /// The region of all rows with these values, if the values tell it.
    fn told_by(&self, known: &[(usize, &Datum)]) -> Option<Datum> {
        let value = |ordinal: usize| known.iter().find(|(at, _)| *at == ordinal).map(|(_, value)| *value);
        if let Some(region) = value(self.ordinal) {
            return Some(region.clone());
        }
        let mut row = vec![Datum::Null; self.inputs.iter().max()? + 1];
        for at in &self.inputs {
            row[*at] = value(*at)?.clone();
        }
        // The search must not fail for values that no row has.
        Scope::of_row().datum(self.generated.as_ref()?, Row::Values(&row)).ok()
    }
}

impl IndexWriter {
    /// Whether the keys begin with the row's region.
    pub fn is_regional(&self) -> bool {
        self.regional.is_some()
    }

    /// Whether each unique value has a claim (W-2).
    pub fn has_claims(&self) -> bool {
        self.regional.as_ref().is_some_and(|regional| regional.has_claims)
    }

    /// Whether foreign keys may refer to its claimed values.
    pub(crate) fn has_flags(&self) -> bool {
        self.regional.as_ref().is_some_and(|regional| regional.is_parent)
    }

    pub(crate) fn region_ordinal(&self) -> Option<usize> {
        self.regional.as_ref().map(|regional| regional.ordinal)
    }

    /// Whether the value of a column helps to tell the region.
    pub(crate) fn tells_region(&self, ordinal: usize) -> bool {
        self.regional.as_ref().is_some_and(|own| own.ordinal == ordinal || own.inputs.contains(&ordinal))
    }

    /// The regions in which the index has entries; none unless it is regional.
    pub fn homes<'s>(&self, stmt: &'s Statement) -> Homes<'s> {
        self.regional.as_ref().map_or(Homes::NONE, |regional| Homes::in_schema(stmt, regional.schema))
    }

    /// The key of a row from its primary key and its region.
    pub(super) fn located_key(&self, values: &[Datum]) -> Result<Key> {
        let regional = self.regional.as_ref().filter(|own| self.is_primary && values.len() == own.locator.1);
        let region = regional.and_then(|regional| values[regional.locator.0].expect_str());
        let lacks = || SqlError::internal(format!("a key of index \"{}\" lacks its region", self.name));
        in_region(&self.bare_key(&values[..self.own])?, region.ok_or_else(lacks)?)
    }

    /// The regions that can have entries which begin with `values`, the gateway's first. `named` are the values of
    /// further columns, by ordinal.
    pub(crate) fn regions<'s>(
        &self,
        homes: &Homes<'s>,
        values: &[Datum],
        named: &[(usize, Datum)],
    ) -> Result<Vec<&'s str>> {
        let mut regions = homes.needed()?;
        // Texts that a nondeterministic collation finds equal may be in different regions.
        let of_key =
            self.key.iter().zip(values).enumerate().filter(|(at, _)| self.prefix.is_deterministic(*at));
        let of_key = of_key.map(|(_, ((ordinal, _), value))| (*ordinal, value));
        let known: Vec<(usize, &Datum)> =
            of_key.chain(named.iter().map(|(at, value)| (*at, value))).collect();
        if let Some(told) = self.regional.as_ref().and_then(|regional| regional.told_by(&known)) {
            regions.retain(|region| told.expect_str() == Some(*region));
        }
        Ok(regions)
    }

    /// The keys, or key prefixes, at which entries with these values may lie. An index that is not regional has one.
    pub fn places(&self, homes: &Homes<'_>, values: &[Datum]) -> Result<Vec<Key>> {
        let bare = self.bare_key(values)?;
        if self.regional.is_none() {
            return Ok(vec![bare]);
        }
        self.regions(homes, values, &[])?.into_iter().map(|region| in_region(&bare, region)).collect()
    }

    /// An entry's key without its region. Rows with the same unique value agree in it.
    pub fn identity(&self, entry: &Key) -> Result<Key> {
        if self.regional.is_none() {
            return Ok(entry.clone());
        }
        Ok(regional::split(entry).map_err(corrupted)?.1)
    }

    /// The key that an entry would have in the region of another key.
    pub(crate) fn beside(&self, entry: &Key, other: &Key) -> Result<Key> {
        if self.regional.is_none() {
            return Ok(entry.clone());
        }
        in_region(&self.identity(entry)?, &regional::split(other).map_err(corrupted)?.0)
    }

    /// The key of the claim of a unique value, by its bare key.
    pub fn claim_key(&self, bare: &Key) -> Result<Key> {
        let mut columns = IndexKey::parse(bare.as_bytes()).map_err(corrupted)?.columns;
        let digest = Sha256::digest(columns.rest());
        if self.prefix.buckets() > 0 {
            columns.skip_value(keys::Direction::Ascending).map_err(corrupted)?;
        }
        let direction = key_direction(self.key[0].1).0;
        let bucket = match columns.clone().read_int(direction) {
            Ok(number) => regional::bucket_of_number(number),
            Err(_) => columns.read_uuid(direction).map_or(0, regional::bucket_of_uuid),
        };
        Ok(regional::claim_key(self.prefix.storage(), self.prefix.index(), bucket, &digest[..]))
    }

    /// The key of the flag beside a unique entry.
    pub fn flag_key(&self, entry: &Key) -> Result<Key> {
        let (region, bare) = regional::split(entry).map_err(corrupted)?;
        let digest = Sha256::digest(IndexKey::parse(bare.as_bytes()).map_err(corrupted)?.columns.rest());
        Ok(regional::flag_key(self.prefix.storage(), self.prefix.index(), &region, &digest[..]))
    }

    /// The claim that goes with a [constrained key](Self::constrained_key), if the index has claims.
    pub fn claim_of(&self, entry: &Key) -> Result<Option<KvWrite>> {
        if !self.has_claims() {
            return Ok(None);
        }
        let (region, bare) = regional::split(entry).map_err(corrupted)?;
        let value = Claim { region, is_flagged: false }.encode();
        Ok(Some(KvWrite { key: self.claim_key(&bare)?, value: Some(value.into()) }))
    }

    /// The claim of a row whose entry is new or has moved.
    pub fn new_claim(&self, old: Option<&[Datum]>, new: &[Datum]) -> Result<Option<KvWrite>> {
        if !self.has_claims() || self.state == IndexState::DeleteOnly {
            return Ok(None);
        }
        let before = old.and_then(|old| self.existing_constrained_key(old));
        match self.constrained_key(new)? {
            Some(entry) if Some(&entry) != before.as_ref() => self.claim_of(&entry),
            _ => Ok(None),
        }
    }
}

impl TableWriter {
    /// Whether the table or its successor has regional indexes.
    pub(crate) fn is_regional(&self) -> bool {
        self.primary.is_regional() || self.secondary.iter().any(IndexWriter::is_regional)
    }

    /// Refuses rows that come into a region which takes none. `old` is empty for new rows.
    pub(crate) fn check_regions(
        &self,
        stmt: &Statement,
        old: &[Vec<Datum>],
        new: &[Vec<Datum>],
    ) -> Result<()> {
        for index in std::iter::once(&self.primary).chain(self.successor_primary()) {
            let Some(regional) = &index.regional else { continue };
            let homes = index.homes(stmt);
            for (at, row) in new.iter().enumerate() {
                let row = index.convert(row)?;
                let before = old.get(at).and_then(|old| index.convert(old).ok());
                if before.is_none_or(|before| before[regional.ordinal] != row[regional.ordinal]) {
                    regional
                        .of_row(&row)
                        .and_then(|region| homes.check(region))
                        .map_err(|e| index.refusal(e))?;
                }
            }
        }
        Ok(())
    }
}
