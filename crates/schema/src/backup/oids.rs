//! Gives stored rows the new oids of a restored database.

use std::collections::BTreeMap;
use std::sync::Arc;

use meridian_catalog::{CatalogSnapshot, Oids, TableRef};
use meridian_datum::large::StandIn;
use meridian_datum::{Datum, Result};
use meridian_exec::table::{Decoded, IndexReader, IndexWriter, corrupted};
use meridian_keys as keys;
use meridian_types::KeyValues;
use parking_lot::Mutex;

/// A table with columns that name objects.
struct Naming {
    table: TableRef,
    ordinals: Vec<usize>,
    reader: IndexReader,
    writer: IndexWriter,
}

/// Gives the rows of one storage the new oids.
pub(super) struct Renumbering {
    oids: Arc<Oids>,
    tables: Vec<Naming>,
    /// For the large values of rows whose key has changed: the new prefix of their pieces, by the old one.
    prefixes: Mutex<BTreeMap<Vec<u8>, Vec<u8>>>,
}

impl Renumbering {
    /// `None` if no column of the tables names objects.
    pub(super) fn new(catalog: &CatalogSnapshot, all: &[TableRef], oids: &Arc<Oids>) -> Result<Option<Self>> {
        let mut tables = Vec::new();
        for table in all {
            let every: Vec<usize> = (0..table.columns.len()).collect();
            let ordinals: Vec<usize> = every
                .iter()
                .copied()
                .filter(|at| oids.changes(catalog, table, &table.columns[*at]))
                .collect();
            if !ordinals.is_empty() {
                let reader = IndexReader::new(catalog, table, &table.primary, &every)?.with_stand_ins();
                let writer = IndexWriter::new(catalog, table, &table.primary)?;
                tables.push(Naming { table: table.clone(), ordinals, reader, writer });
            }
        }
        Ok((!tables.is_empty()).then(|| Renumbering {
            oids: oids.clone(),
            tables,
            prefixes: Mutex::default(),
        }))
    }

    /// Pages must come in the order of their keys, in which a row precedes its pieces.
    pub(super) fn page(&self, page: &KeyValues) -> Result<KeyValues> {
        let entry = |(key, value): (&[u8], &[u8])| match keys::pieces::contains(key) {
            true => Ok((self.piece(key), value.to_vec())),
            false => self.row(key, value),
        };
        page.iter().map(entry).collect()
    }

    fn row(&self, key: &[u8], value: &[u8]) -> Result<(Vec<u8>, Vec<u8>)> {
        for Naming { table, ordinals, reader, writer } in &self.tables {
            let mut row = vec![Datum::Null; table.columns.len()];
            if reader.read_datums(key, value, &mut row)? == Decoded::Foreign {
                continue;
            }
            for at in ordinals {
                row[*at] = self.oids.value(&row[*at], &table.columns[*at].ty);
            }
            let (new_key, new_value) = writer.row_without_pieces(&row)?;
            let storage = keys::TableId::new(u64::from(table.storage.0));
            for (column, value) in table.columns.iter().zip(&row).filter(|_| new_key.as_bytes() != key) {
                if let Some(large) = StandIn::of(value) {
                    let prefix =
                        keys::pieces::prefix(storage, new_key.as_bytes(), column.id.0).map_err(corrupted)?;
                    self.prefixes.lock().insert(large.prefix, prefix.as_bytes().to_vec());
                }
            }
            return Ok((new_key.as_bytes().to_vec(), new_value));
        }
        Ok((key.to_vec(), value.to_vec()))
    }

    fn piece(&self, key: &[u8]) -> Vec<u8> {
        let prefixes = self.prefixes.lock();
        let before = prefixes.range(..=key.to_vec()).next_back();
        let moved = before.and_then(|(old, new)| keys::pieces::moved(key, old, new));
        moved.map_or_else(|| key.to_vec(), |key| key.as_bytes().to_vec())
    }
}
