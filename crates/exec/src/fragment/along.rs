//! A lookup of unique entries at a distant node that brings their rows along, and so saves a round trip
//! (docs/decisions/0133). Like every fragment, it is only an optimisation.

use std::collections::HashMap;
use std::time::Duration;

use bytes::Bytes;
use meridian_catalog::{CatalogSnapshot, Direction, IndexDesc, IndexId, TableDesc};
use meridian_datum::Result;
use meridian_keys::regional;
use meridian_kv_api::{FragmentPage, KvTxn, LockWait, Locking, ReadLock, ScanRequest};
use meridian_tuning::tunable;
use meridian_types::{Gate, Key, NodeId, Span, Timestamp};
use parking_lot::Mutex;
use prost::Message;

use super::{VERSION, encode_layout, malformed, wire};
use crate::context::Statement;
use crate::kv_error::sql_error;
use crate::table::{IndexReader, Prefix, corrupted, in_region};

tunable! {
    /// The most keys of one lookup. The answer has no limit in bytes.
    const KEYS_MAX: usize = 64, small = 2;
    /// A fragment takes more processor time than two calls, so it has to save a longer round trip than this.
    const ROUND_TRIP_MIN: Duration = Duration::from_micros(500), eager = Duration::ZERO;
}

/// The rows that lookups in one index have brought along, until the operator asks for them.
pub(crate) struct RowsAlong {
    /// Reads the primary key of an entry.
    entries: IndexReader,
    /// Without keys.
    lookup: wire::Lookup,
    rows: Mutex<HashMap<Key, Bytes>>,
}

fn is_distant(stmt: &Statement, leader: Option<NodeId>) -> bool {
    leader
        .and_then(|node| stmt.kv.geography().round_trip(node))
        .is_some_and(|trip| ROUND_TRIP_MIN.is_reached_by(trip))
}

impl RowsAlong {
    /// `None` unless the index is a unique, regional and secondary one.
    pub(crate) fn of(
        catalog: &CatalogSnapshot,
        table: &TableDesc,
        index: &IndexDesc,
    ) -> Result<Option<Self>> {
        if !index.unique || !table.is_regional(index) || index.id == IndexId::PRIMARY {
            return Ok(None);
        }
        Self::new(catalog, table, index).map(Some)
    }

    /// The same for a table that does not lie by region. `None` unless one distant node leads entries and rows.
    pub(crate) fn of_plain(stmt: &Statement, table: &TableDesc, index: &IndexDesc) -> Result<Option<Self>> {
        let is_fit = index.unique
            && index.id != IndexId::PRIMARY
            && table.interleave.is_none()
            && table.primary.buckets == 0;
        if !is_fit || !stmt.catalog.has(Gate::Replication5) {
            return Ok(None);
        }
        // A tenant's entries lie beside its rows, so its statement takes one trip at any distance.
        if index.family.is_some() {
            return Self::new(&stmt.catalog, table, index).map(Some);
        }
        let geography = stmt.kv.geography();
        let leader = |index| {
            Prefix::of(&stmt.catalog, table, index)
                .map(|prefix| geography.leader_of(&prefix.start().finish()))
        };
        let of_entries = leader(index)?;
        (is_distant(stmt, of_entries) && of_entries == leader(&table.primary)?)
            .then(|| Self::new(&stmt.catalog, table, index))
            .transpose()
    }

    fn new(catalog: &CatalogSnapshot, table: &TableDesc, index: &IndexDesc) -> Result<Self> {
        let lookup = wire::Lookup {
            keys: Vec::new(),
            prefix: Prefix::of(catalog, table, &table.primary)?.numbers(),
            descending: table.primary.columns.iter().map(|c| c.direction == Direction::Descending).collect(),
        };
        let entries = IndexReader::new(catalog, table, index, &table.key_ordinals())?;
        Ok(RowsAlong { entries, lookup, rows: Mutex::default() })
    }

    /// The values of entries of one region. `None` if the caller has to read them itself.
    pub(crate) async fn look_up(
        &self,
        stmt: &Statement,
        keys: &[Key],
        locking: Locking,
    ) -> Option<Vec<Option<Bytes>>> {
        let span = Span::point(keys.first()?);
        let is_plain = locking.lock == ReadLock::None && locking.wait == LockWait::Wait;
        let is_remote = stmt.txn.stretches(span.clone()).iter().any(|stretch| stretch.is_remote);
        if !is_plain || !is_remote || KEYS_MAX.is_exceeded_by(keys.len()) {
            return None;
        }
        let wanted = keys.iter().map(|key| key.as_bytes().to_vec()).collect();
        let fragment = wire::Fragment {
            version: VERSION,
            layout: Some(encode_layout(self.entries.layout())?),
            lookup: Some(wire::Lookup { keys: wanted, ..self.lookup.clone() }),
            role: stmt.memory.role().sent_id(),
            ..wire::Fragment::default()
        };
        let request = ScanRequest { span, reverse: false, limit: 1, locking };
        let page = stmt.rows().run_fragment(request, fragment.encode_to_vec().into()).await?;
        let found = wire::Found::decode(page.output).ok()?;
        let mut rows: HashMap<Key, Bytes> = found
            .pairs
            .into_iter()
            .map(|pair| (Key::copy_from(&pair.key), Bytes::from(pair.value)))
            .collect();
        let values: Vec<Option<Bytes>> = keys.iter().map(|key| rows.remove(key)).collect();
        // The keys count as read from here on, provided that the transaction has not written them.
        let read: Vec<Span> = keys.iter().chain(rows.keys()).map(Span::point).collect();
        if stmt.rows().share_snapshot(&read).await?.as_nanos() != found.at {
            return None;
        }
        self.rows.lock().extend(rows);
        Some(values)
    }

    /// Hands out a row once.
    pub(crate) fn take(&self, key: &Key) -> Option<Bytes> {
        self.rows.lock().remove(key)
    }

    /// Drops the rows that were not asked for.
    pub(crate) fn clear(&self) {
        self.rows.lock().clear();
    }
}

/// Reads the entries and their rows. The key of a row with collated columns comes out wrong, and finds nothing that
/// the gateway would use.
pub(super) async fn serve(
    txn: &dyn KvTxn,
    at: Timestamp,
    reader: &IndexReader,
    lookup: &wire::Lookup,
) -> Result<FragmentPage> {
    let prefix = Prefix::of_numbers(&lookup.prefix).ok_or_else(malformed)?;
    let direction =
        |is_descending: &bool| if *is_descending { Direction::Descending } else { Direction::Ascending };
    let directions: Vec<Direction> = lookup.descending.iter().map(direction).collect();
    let mut pairs = stored(txn, lookup.keys.iter().map(|key| Key::copy_from(key)).collect()).await?;
    let mut rows = Vec::with_capacity(pairs.len());
    for wire::Pair { key, value } in &pairs {
        let values = reader.read_row(key, value)?;
        let bare = prefix.bare_key(values.iter().zip(directions.iter().copied()))?;
        rows.push(match prefix.is_regional() {
            true => in_region(&bare, &regional::split(&Key::copy_from(key)).map_err(corrupted)?.0)?,
            false => bare,
        });
    }
    if !rows.is_empty() {
        pairs.extend(stored(txn, rows).await?);
    }
    let (rows_read, found) = (pairs.len() as u64, wire::Found { at: at.as_nanos(), pairs });
    Ok(FragmentPage { output: found.encode_to_vec().into(), rows_read, resume: None })
}

async fn stored(txn: &dyn KvTxn, keys: Vec<Key>) -> Result<Vec<wire::Pair>> {
    let values = txn.multi_get(keys.clone(), Locking::PLAIN).await.map_err(sql_error)?;
    let pair = |(key, value): (Key, Option<Bytes>)| {
        Some(wire::Pair { key: key.as_bytes().to_vec(), value: value?.to_vec() })
    };
    Ok(keys.into_iter().zip(values).filter_map(pair).collect())
}
