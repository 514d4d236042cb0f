//! Encodes the keys of a batch's rows.

use bytes::Bytes;
use meridian_datum::{Column, Datum, Result};
use meridian_types::Key;
use smallvec::SmallVec;

use super::IndexWriter;

fn values_of(columns: &[&Column], row: usize) -> SmallVec<[Datum; 4]> {
    columns.iter().map(|column| column.get(row)).collect()
}

impl IndexWriter {
    /// Like `key_of_values`, for one row of a batch.
    pub(crate) fn key_of_row(&self, columns: &[&Column], row: usize) -> Result<Key> {
        self.key_of_values(&values_of(columns, row))
    }

    /// The same for many rows. Their keys share one allocation.
    pub(crate) fn keys_of_rows(
        &self,
        columns: &[&Column],
        rows: impl ExactSizeIterator<Item = usize>,
    ) -> Result<Vec<Key>> {
        if rows.len() <= 2 || self.is_regional() {
            return rows.map(|row| self.key_of_row(columns, row)).collect();
        }
        self.prefix.check_collators(&self.name)?;
        let mut key = self.prefix.start();
        let start = key.as_bytes().len();
        let (mut packed, mut lengths) = (Vec::new(), Vec::with_capacity(rows.len()));
        for row in rows {
            key.truncate(start);
            self.prefix.push_columns(&mut key, self.directed(&values_of(columns, row)))?;
            packed.extend_from_slice(key.as_bytes());
            lengths.push(key.as_bytes().len());
        }
        let mut packed = Bytes::from(packed);
        Ok(lengths.into_iter().map(|length| Key::new(packed.split_to(length))).collect())
    }
}
