//! The columns of pages that a node keeps in memory: decoded once, and left with the page (docs/decisions/0062).

use std::sync::Arc;

use meridian_datum::{Batch, Column, DataType, Datum, encode_values};
use meridian_keys::family::index_around;
use meridian_tuning::shortcut;
use meridian_types::KeyValues;

shortcut! {
    /// Decoded columns stay with their cached page.
    const KEPT_COLUMNS;
}

/// Less than one part of so many of a page is decoded by itself, since the page may be gone before the rest is asked for.
const PART_MIN: usize = 8;

/// All that a column's values depend on besides the bytes of the rows.
#[derive(Clone, Debug)]
pub(super) struct Source {
    id: u32,
    ty: DataType,
    /// What rows without it have, encoded: 1.0 and 1.00 are equal datums.
    missing: Vec<u8>,
}

pub(crate) struct KeptColumn {
    source: Source,
    pub(crate) values: Column,
}

impl Source {
    pub(super) fn new(id: u32, ty: &DataType, missing: Option<Datum>) -> Self {
        let mut encoded = Vec::new();
        if let Some(missing) = missing {
            encode_values(&[missing], &mut encoded);
        }
        Source { id, ty: ty.base(), missing: encoded }
    }

    fn is(&self, other: &Source) -> bool {
        self.id == other.id && self.missing == other.missing && reads_alike(&self.ty, &other.ty)
    }
}

/// A user's type stays equal to itself when a label is renamed or a field is added, but its values do not.
fn reads_alike(a: &DataType, b: &DataType) -> bool {
    match (a, b) {
        (DataType::User(a), DataType::User(b)) => Arc::ptr_eq(a, b),
        (DataType::Array(a), DataType::Array(b)) => reads_alike(a, b),
        _ => a == b,
    }
}

/// A [`Source`] names no index, so a page that a scan of the store has kept across a border must have no columns.
fn is_of_one_index(page: &KeyValues) -> bool {
    page.last().is_none_or(|(last, _)| index_around(page.get(0).0) == index_around(last))
}

/// The kept columns themselves, if the rows are a whole page and all of these are decoded.
pub(super) fn of_whole(rows: &KeyValues, sources: &[Source]) -> Option<Vec<Arc<KeptColumn>>> {
    let (_, _, derived) = rows.derived().filter(|(page, some, _)| some.len() == page.len())?;
    sources.iter().map(|source| derived.find(|kept: &KeptColumn| kept.source.is(source))).collect()
}

/// The columns of some rows, if these are much of a page that is kept. `decode` makes one row of each pair.
pub(super) fn of_kept(
    rows: &KeyValues,
    sources: &[Source],
    decode: impl FnOnce(&KeyValues) -> Option<Batch>,
) -> Option<Batch> {
    let (page, some, derived) = rows.derived().filter(|_| KEPT_COLUMNS.is_allowed())?;
    let find = |source: &Source| derived.find(|kept: &KeptColumn| kept.source.is(source));
    let found: Option<Vec<Column>> =
        sources.iter().map(|source| Some(find(source)?.values.slice(some.clone()))).collect();
    if let Some(columns) = found {
        return Some(Batch::new(columns, some.len()));
    }
    if some.len() * PART_MIN < page.len() || !is_of_one_index(&page) {
        return None;
    }
    // An error counts only if it is in the rows that are asked for.
    let all = decode(&page)?;
    for (source, column) in sources.iter().zip(all.columns()).filter(|(source, _)| find(source).is_none()) {
        let kept = KeptColumn { source: source.clone(), values: column.clone() };
        let bytes = kept.values.heap_size();
        derived.add(kept, bytes, |old| old.source.id == source.id);
    }
    Some(if some.len() == all.len() { all } else { all.slice(some) })
}
