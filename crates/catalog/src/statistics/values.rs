//! The common values and histograms of tables that have a home (docs/decisions/0139).
//!
//! The catalog is stored in every region, so its records have only numbers. Each value is stored in a region that has it
//! in a row. Every node fetches the values into memory in the background, and plans by the numbers until then.

use std::collections::BTreeMap;

use async_trait::boxed;
use bytes::Bytes;
use meridian_datum::{Datum, Result, decode_values, encode_values};
use meridian_keys::Direction::Ascending;
use meridian_keys::home::{self, Home, Kind};
use meridian_kv_api::{Kv, KvError, KvTxn, KvWrite, Locking, ReadBound, ReadOnlyOptions, ScanRequest};
use meridian_types::{Key, Span};
use prost::Message;

use super::{ColumnRecord, ColumnStatistics, Kept, TableStatistics, decode_column, encode_column};
use crate::descriptor::{ColumnDesc, TableDesc};
use crate::ids::{ColumnId, DatabaseId, TableId};
use crate::snapshot::CatalogSnapshot;

/// The part of a column's record that describes its absent values. The tags are frozen.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Withheld {
    /// Shares with another stamp belong to another ANALYZE.
    #[prost(fixed64, tag = "1")]
    stamp: u64,
    /// The regions that have a share.
    #[prost(string, repeated, tag = "2")]
    regions: Vec<String>,
    /// Of the common values, which precede the bounds.
    #[prost(double, repeated, tag = "3")]
    frequencies: Vec<f64>,
}

/// The values that one region stores. The tags are frozen.
#[derive(Clone, PartialEq, Message)]
struct Share {
    #[prost(fixed64, tag = "1")]
    stamp: u64,
    /// Their places among all values.
    #[prost(uint32, repeated, tag = "2")]
    places: Vec<u32>,
    #[prost(bytes = "bytes", tag = "3")]
    values: Bytes,
}

/// Tells for some values of the column with an ordinal a region whose rows have each.
type Locate<'a> = &'a mut dyn FnMut(usize, &[Datum]) -> Result<Option<Vec<String>>>;

/// `list` is 0 for a column's own values, and counts the lists of combinations from 1.
fn key(database: DatabaseId, region: &str, table: TableId, (list, column): (usize, ColumnId)) -> Key {
    let mut key = Home::of_database(database.0, region).key(Kind::Statistics);
    for number in [i64::from(table.0), i64::from(column.0), list as i64] {
        key.push_int(number, Ascending);
    }
    key.finish()
}

impl Kept {
    /// Puts the values back in, if the shares are the right ones. Returns `false` if they may yet come.
    fn restore(&self, column: &ColumnDesc, withheld: &Withheld, shares: &[Option<Bytes>]) -> bool {
        // The column has got another type.
        let Some(mut whole) = decode_column(&column.ty, &self.record) else { return true };
        let mut values = BTreeMap::new();
        for share in shares {
            let share = share.clone().and_then(|bytes| Share::decode(bytes).ok());
            let Some(share) = share.filter(|share| share.stamp == withheld.stamp) else { return false };
            let Ok(own) = decode_values(&share.values, &vec![column.ty.base(); share.places.len()]) else {
                return true;
            };
            values.extend(share.places.into_iter().zip(own));
        }
        let mut values = values.into_values();
        whole.common =
            withheld.frequencies.iter().zip(&mut values).map(|(share, value)| (value, *share)).collect();
        whole.bounds = values.collect();
        let _ = self.whole.set(encode_column(&column.ty, &whole));
        true
    }
}

impl TableStatistics {
    /// Takes all values out, and returns the writes that store them at home. Values that `locate` cannot place are lost.
    ///
    /// # Errors
    /// Those of `locate`.
    pub fn withhold_values(
        &mut self,
        database: DatabaseId,
        table: &TableDesc,
        stamp: u64,
        locate: Locate<'_>,
    ) -> Result<Vec<KvWrite>> {
        let own = self.columns.iter_mut().map(|(id, kept)| ((0, *id), kept));
        let lists = self.combinations.iter_mut().zip(1usize..);
        let combined =
            lists.flat_map(|(parts, list)| parts.iter_mut().map(move |(id, kept)| ((list, *id), kept)));
        let mut writes = Vec::new();
        for (slot, kept) in own.chain(combined).filter(|(_, kept)| !kept.record.is_empty()) {
            let ordinal = table.ordinal(slot.1);
            let ty = &table.columns[ordinal].ty;
            let ColumnStatistics { common, bounds, null_fraction, width, distinct, correlation } =
                decode_column(ty, &kept.record).unwrap_or_default();
            let (mut values, frequencies): (Vec<Datum>, Vec<f64>) = common.into_iter().unzip();
            values.extend(bounds);
            let numbers =
                ColumnStatistics { null_fraction, width, distinct, correlation, ..Default::default() };
            let mut record = encode_column(ty, &numbers).to_vec();
            let regions = if values.is_empty() { None } else { locate(ordinal, &values)? };
            let mut shares: BTreeMap<String, (Vec<u32>, Vec<Datum>)> = BTreeMap::new();
            for ((region, value), place) in regions.into_iter().flatten().zip(values).zip(0u32..) {
                let (places, own) = shares.entry(region).or_default();
                places.push(place);
                own.push(value);
            }
            if !shares.is_empty() {
                let withheld =
                    Some(Withheld { stamp, regions: shares.keys().cloned().collect(), frequencies });
                // A message that follows another one adds its fields to it.
                record.extend(ColumnRecord { withheld, ..Default::default() }.encode_to_vec());
            }
            for (region, (places, own)) in shares {
                let mut values = Vec::new();
                encode_values(&own, &mut values);
                let share = Share { stamp, places, values: values.into() }.encode_to_vec();
                writes
                    .push(KvWrite { key: key(database, &region, table.id, slot), value: Some(share.into()) });
            }
            *kept = Kept::from(Bytes::from(record));
        }
        Ok(writes)
    }

    /// The records whose values are stored elsewhere, and are not in memory.
    fn absent(&self) -> Vec<((usize, ColumnId), &Kept, Withheld)> {
        let mut all: Vec<((usize, ColumnId), &Kept)> =
            self.columns.iter().map(|(id, kept)| ((0, *id), kept)).collect();
        for (parts, list) in self.combinations.iter().zip(1usize..) {
            all.extend(parts.iter().map(|(id, kept)| ((list, *id), kept)));
        }
        all.retain(|(_, kept)| kept.whole.get().is_none());
        let withheld = |kept: &Kept| ColumnRecord::decode(kept.record.clone()).ok()?.withheld;
        all.into_iter().filter_map(|(slot, kept)| Some((slot, kept, withheld(kept)?))).collect()
    }
}

impl CatalogSnapshot {
    /// Fetches the values of a table's statistics that this node lacks. Returns whether it has all now.
    ///
    /// # Errors
    /// A region cannot be reached.
    #[boxed]
    pub async fn fetch_statistics(
        &self,
        kv: &dyn Kv,
        table: &TableDesc,
    ) -> std::result::Result<bool, KvError> {
        let (Some(known), Some(schema)) = (self.stored_statistics(table.id), self.schema_by_id(table.schema))
        else {
            return Ok(true);
        };
        let (absent, mut keys) = (known.absent(), Vec::new());
        for (slot, _, withheld) in &absent {
            keys.extend(withheld.regions.iter().map(|region| key(schema.database, region, table.id, *slot)));
        }
        if keys.is_empty() {
            return Ok(true);
        }
        let txn = kv.begin_read_only(ReadOnlyOptions { bound: ReadBound::Strong, single_operation: true });
        let stored = txn.multi_get(keys, Locking::PLAIN).await?;
        let (mut rest, mut is_whole) = (&stored[..], true);
        for ((_, id), kept, withheld) in &absent {
            let (shares, after) = rest.split_at(withheld.regions.len());
            rest = after;
            let column = table.columns.iter().find(|column| column.id == *id);
            is_whole &= column.is_none_or(|column| kept.restore(column, withheld, shares));
        }
        Ok(is_whole)
    }

    /// Removes the homes of dropped databases, and the values of dropped tables. `txn` has read this snapshot, and so
    /// sees no keys of later databases and tables.
    ///
    /// # Errors
    /// A region cannot be reached.
    #[boxed]
    pub async fn sweep_homes(&self, kv: &dyn Kv, txn: &dyn KvTxn) -> std::result::Result<(), KvError> {
        let mut rest = Some(home::span());
        while let Some(span) = rest {
            let end = span.end.clone();
            let page =
                txn.scan(ScanRequest { span, reverse: false, limit: 1, locking: Locking::PLAIN }).await?;
            let first = page.rows.iter().next().and_then(|(key, _)| home::parse(key));
            let Some(home::Parsed { database, region, kind, first }) = first else {
                rest = page.resume;
                continue;
            };
            let (own, known) =
                (Home::of_database(database, &region), self.database_by_id(DatabaseId(database)));
            let passed = match (known, first.and_then(|id| u32::try_from(id).ok())) {
                (None, _) if database != 0 => {
                    kv.abandon(home::database_span(database), false).await?;
                    home::database_span(database)
                }
                (_, Some(id)) if kind == Kind::Statistics as i64 => {
                    let mut table = own.key(Kind::Statistics);
                    table.push_int(id.into(), Ascending);
                    let table = Span::prefix(&table.finish());
                    if self.table(TableId(id)).or(self.dropped_table(TableId(id))).is_none() {
                        kv.abandon(table.clone(), false).await?;
                    }
                    table
                }
                _ => own.span(),
            };
            rest = passed.end.map(|start| Span::new(start, end));
        }
        Ok(())
    }
}
