//! Collations in the keys of indexes and of partitioned tables.

use meridian_datum::Result;
use meridian_datum::collation::{Collator, VERSION, outdated_index};
use prost::Message;

use crate::store::CodecError;
use crate::{ColumnId, IndexColumn, IndexDesc, TableDesc, quote_ident};

/// The collation of a part of a key. A part without one has its column's collation, and the order of its bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct KeyCollation {
    /// The collation.
    pub oid: u32,
    /// It is not that of the column or expression, so definitions name it.
    pub is_named: bool,
    /// Keys hold this collator's sort keys. `None`: they hold the text.
    pub collator: Option<Collator>,
}

impl KeyCollation {
    /// The COLLATE clause of a key part in a definition.
    pub fn clause(collation: Option<KeyCollation>) -> String {
        let named = collation.filter(|c| c.is_named);
        named.map_or_else(String::new, |c| format!(" COLLATE {}", quote_ident(&super::stored_name(c.oid))))
    }
}

impl IndexColumn {
    /// The collator whose sort keys the entries hold.
    pub fn collator(&self) -> Option<Collator> {
        self.collation?.collator
    }

    /// The same, if it makes different texts equal.
    pub fn equality(&self) -> Option<Collator> {
        self.collator().filter(|collator| !collator.is_deterministic())
    }
}

impl IndexDesc {
    /// A collator of its key whose version is not this release's. Its entries cannot be searched then.
    pub fn outdated_collator(&self) -> Option<Collator> {
        self.columns.iter().filter_map(IndexColumn::collator).find(|collator| !collator.is_current())
    }
}

impl TableDesc {
    /// The parts of all indexes that hold sort keys: the ordinal of the column or expression, and the collator.
    pub fn collated_parts(&self) -> impl Iterator<Item = (usize, Collator)> + '_ {
        let parts = self.all_indexes().flat_map(|index| &index.columns);
        parts.filter_map(|c| c.collator().map(|collator| (self.ordinal(c.column), collator)))
    }

    /// Fails if an index has to be rebuilt before rows can be written.
    pub fn check_collators(&self) -> Result<()> {
        let outdated = self.all_indexes().find_map(|i| Some(outdated_index(&i.name, i.outdated_collator()?)));
        outdated.map_or(Ok(()), Err)
    }

    /// Notes that this release makes all keys anew.
    pub fn renew_collators(&mut self) -> Result<()> {
        let parts = std::iter::once(&mut self.primary).chain(&mut self.indexes).flat_map(|i| &mut i.columns);
        for collator in parts.filter_map(|c| c.collation.as_mut()?.collator.as_mut()) {
            *collator = Collator::stored(collator.name(), VERSION)?;
        }
        Ok(())
    }

    /// [`crate::ForeignKeyDesc::equalities`] of a foreign key to these columns.
    pub fn equalities(&self, referenced: &[ColumnId]) -> Vec<Option<Collator>> {
        let key = self.unique_on(referenced).filter(|key| key.columns.iter().any(|c| c.equality().is_some()));
        let of = |key: &IndexDesc, id: &ColumnId| key.columns.iter().find(|c| c.column == *id)?.equality();
        key.map_or_else(Vec::new, |key| referenced.iter().map(|id| of(key, id)).collect())
    }
}

/// An empty name stands for no collator.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct CollatorRecord {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(string, tag = "2")]
    version: String,
}

impl CollatorRecord {
    pub(crate) fn of(collator: Option<Collator>) -> Self {
        collator.map_or_else(Self::default, |c| CollatorRecord {
            name: c.name().to_owned(),
            version: c.version().to_owned(),
        })
    }

    pub(crate) fn collator(self) -> Result<Option<Collator>, CodecError> {
        Ok((!self.name.is_empty()).then(|| Collator::stored(&self.name, &self.version)).transpose()?)
    }
}

/// The oid 0 stands for no collation.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct KeyCollationRecord {
    #[prost(uint32, tag = "1")]
    oid: u32,
    #[prost(bool, tag = "2")]
    is_named: bool,
    #[prost(message, optional, tag = "3")]
    collator: Option<CollatorRecord>,
}

impl KeyCollationRecord {
    pub(crate) fn of(c: KeyCollation) -> Self {
        KeyCollationRecord {
            oid: c.oid,
            is_named: c.is_named,
            collator: Some(CollatorRecord::of(c.collator)),
        }
    }

    pub(crate) fn collation(self) -> Result<Option<KeyCollation>, CodecError> {
        let collator = self.collator.unwrap_or_default().collator()?;
        Ok((self.oid != 0).then_some(KeyCollation { oid: self.oid, is_named: self.is_named, collator }))
    }
}
