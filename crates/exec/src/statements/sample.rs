//! The form of a statement that can be planned again.

use meridian_catalog::{CatalogSnapshot, IndexDesc, IndexId, TableDesc};
use meridian_datum::DataType;
use meridian_plan::{Accesses, Generalized, IndexRead, PlannedStatement, StatementPlan};
use prost::Message;

/// Bytes of the longest statement that is rehearsed.
pub const SAMPLE_BYTES_MAX: usize = 16 << 10;
/// Indexes that are noted for one statement.
const INDEXES_MAX: usize = 64;

/// A query or a write without its literals, and the indexes that it has used. The tags are frozen.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Sample {
    /// The statement, with parameters for its literals. Empty if it is too long.
    #[prost(string, tag = "1")]
    pub(super) text: String,
    /// The oids of the types that the client or a literal gave the parameters; 0 where the planner infers one.
    #[prost(uint32, repeated, tag = "2")]
    pub(super) declared: Vec<u32>,
    /// The types of the parameters, for people.
    #[prost(string, repeated, tag = "3")]
    pub(super) type_names: Vec<String>,
    /// `false` if the text means exactly what the client sent.
    #[prost(bool, tag = "4")]
    pub(super) had_literals: bool,
    #[prost(message, repeated, tag = "5")]
    pub(super) indexes: Vec<UsedIndex>,
}

/// An index by names, since a copy of the database has other numbers.
#[derive(Clone, PartialEq, Eq, Message)]
pub(super) struct UsedIndex {
    #[prost(string, tag = "1")]
    pub(super) schema: String,
    #[prost(string, tag = "2")]
    pub(super) table: String,
    #[prost(string, tag = "3")]
    pub(super) name: String,
    /// See [`definition`].
    #[prost(fixed32, tag = "4")]
    pub(super) definition: u32,
    /// `false` if the index only gave an order or a subset of the rows.
    #[prost(bool, tag = "5")]
    pub(super) is_narrowed: bool,
}

impl Sample {
    /// Returns `None` for a statement that is neither a query nor a write, or that uses what only its session has.
    /// `declared` are the types that the client gave its parameters.
    pub fn of(
        text: &str,
        declared: &[DataType],
        planned: &PlannedStatement,
        catalog: &CatalogSnapshot,
    ) -> Option<Sample> {
        let is_command = matches!(
            planned.plan,
            StatementPlan::Ddl(_) | StatementPlan::Session(_) | StatementPlan::Explain(_)
        );
        if is_command || planned.as_of.is_some() || planned.uses.iter().any(|id| id.is_temporary()) {
            return None;
        }
        let Some(general) = Generalized::of(text, SAMPLE_BYTES_MAX) else { return Some(Sample::default()) };
        let types = |own: &[DataType]| -> Vec<DataType> {
            let own = (0..general.own_parameters).map(|at| own.get(at).cloned().unwrap_or(DataType::Unknown));
            own.chain(general.literal_types.iter().cloned()).collect()
        };
        let oid = |ty: &DataType| if ty.user_type().is_some() { 0 } else { ty.oid() };
        let mut indexes = Vec::new();
        for used in Accesses::of(planned).reads.iter().filter_map(|read| UsedIndex::of(read, catalog)) {
            if indexes.len() < INDEXES_MAX && !indexes.contains(&used) {
                indexes.push(used);
            }
        }
        Some(Sample {
            declared: types(declared).iter().map(oid).collect(),
            type_names: types(&planned.param_types).iter().map(ToString::to_string).collect(),
            had_literals: !general.literal_types.is_empty(),
            indexes,
            text: general.text,
        })
    }

    /// About the bytes that it takes in memory.
    pub fn size(&self) -> usize {
        self.encoded_len()
            + self.type_names.len() * size_of::<String>()
            + self.indexes.len() * size_of::<UsedIndex>()
    }
}

impl UsedIndex {
    /// Returns `None` for a read of the whole table.
    fn of(read: &IndexRead<'_>, catalog: &CatalogSnapshot) -> Option<UsedIndex> {
        let index =
            read.table.index(read.index).filter(|_| read.is_narrowed || read.index != IndexId::PRIMARY)?;
        Some(UsedIndex {
            schema: catalog.schema_name(read.table).to_owned(),
            table: read.table.name.clone(),
            name: index.name.clone(),
            definition: definition(read.table, index, catalog),
            is_narrowed: read.is_narrowed,
        })
    }
}

/// A hash of an index's key and predicate. It survives a change of the index's name, and shows none of its literals.
pub(super) fn definition(table: &TableDesc, index: &IndexDesc, catalog: &CatalogSnapshot) -> u32 {
    let parts = index.columns.iter().map(|part| table.part_name(table.ordinal(part.column)));
    let texts = parts.chain(index.predicate.clone()).map(|text| meridian_catalog::readable(&text, catalog));
    let hash = texts.fold(u64::from(index.is_inverted()), |hash, text| stable_hash(hash, text.as_bytes()));
    (hash >> 32) as u32 ^ hash as u32
}

/// FNV-1a of some bytes and their length, continued from `hash`. Stored records depend on its values.
pub fn stable_hash(hash: u64, bytes: &[u8]) -> u64 {
    let all = (bytes.len() as u64).to_le_bytes().into_iter().chain(bytes.iter().copied());
    all.fold(hash ^ 0xcbf2_9ce4_8422_2325, |hash, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3)
    })
}
