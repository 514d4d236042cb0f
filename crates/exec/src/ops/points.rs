//! Sizes batches of reads by key. The store limits the bytes of a scan page, but not those of a `multi_get`.

use std::sync::Arc;

use bytes::Bytes;
use meridian_datum::Result;
use meridian_kv_api::Locking;
use meridian_tuning::tunable;
use meridian_types::Key;

use super::BATCH_BYTES;
use crate::context::Statement;
use crate::fragment::RowsAlong;
use crate::table::{Hit, Homes, Prefix, Search, Through};

tunable! {
    /// Most keys in one request.
    pub(super) const POINTS_MAX: usize = 1024, small = 3;
}

/// Keys in the first request, when the row size is still unknown.
const FIRST_POINTS: usize = 64;

/// Reads rows by key, and sizes each request by the rows of the previous one.
pub(super) struct PointReader {
    at_once: usize,
    /// Filled by [`PointReader::find`], and emptied by [`PointReader::read`].
    pub(super) along: Option<Arc<RowsAlong>>,
}

impl PointReader {
    pub(super) fn new() -> Self {
        PointReader { at_once: FIRST_POINTS.min(POINTS_MAX.get()), along: None }
    }

    /// How many keys the next message should have.
    pub(super) fn at_once(&self) -> usize {
        self.at_once
    }

    /// Adjusts the request size after `keys` keys have returned `bytes` bytes.
    pub(super) fn learn(&mut self, keys: usize, bytes: usize) {
        self.at_once = (keys * BATCH_BYTES.get())
            .checked_div(bytes)
            .map_or(POINTS_MAX.get(), |keys| keys.clamp(1, POINTS_MAX.get()));
    }

    /// Looks up unique values of a regional index, each by the keys that it may have.
    pub(super) async fn find(
        &mut self,
        stmt: &Statement,
        homes: &Homes<'_>,
        places: &[Vec<Key>],
        locking: Locking,
    ) -> Result<Vec<Hit>> {
        let along = self.along.clone();
        along.iter().for_each(|along| along.clear());
        let search = Search { stmt, through: Through::Rows, locking, along: along.as_deref() };
        let (mut out, mut held) = (Vec::with_capacity(places.len()), 0);
        while out.len() < places.len() {
            let chunk = &places[out.len()..places.len().min(out.len() + self.at_once)];
            let hits = Box::pin(homes.find_rows(search, chunk)).await?;
            let bytes = hits.iter().flatten().map(|(_, value)| value.len()).sum();
            self.learn(chunk.len(), bytes);
            held += bytes;
            stmt.memory.node().check(0, held)?;
            out.extend(hits);
        }
        Ok(out)
    }

    /// Like [`PointReader::read`], for entries that may bring their rows along.
    pub(super) async fn look_up(
        &mut self,
        stmt: &Statement,
        keys: &[Key],
        locking: Locking,
    ) -> Result<Vec<Option<Bytes>>> {
        if let Some(along) = &self.along {
            along.clear();
            if let Some(values) = Box::pin(stmt.cancel.guard(along.look_up(stmt, keys, locking))).await? {
                return Ok(values);
            }
        }
        self.read_stored(stmt, keys, locking).await
    }

    /// The values in the order of the keys; `None` where there is no row.
    pub(super) async fn read(
        &mut self,
        stmt: &Statement,
        keys: &[Key],
        locking: Locking,
    ) -> Result<Vec<Option<Bytes>>> {
        let Some(along) = self.along.clone() else { return self.read_stored(stmt, keys, locking).await };
        let brought: Vec<Option<Bytes>> = keys.iter().map(|key| along.take(key)).collect();
        let rest = keys.iter().zip(&brought).filter(|(_, row)| row.is_none()).map(|(key, _)| key.clone());
        let rest: Vec<Key> = rest.collect();
        let mut read = self.read_stored(stmt, &rest, locking).await?.into_iter();
        Ok(brought.into_iter().map(|row| row.or_else(|| read.next().flatten())).collect())
    }

    async fn read_stored(
        &mut self,
        stmt: &Statement,
        keys: &[Key],
        locking: Locking,
    ) -> Result<Vec<Option<Bytes>>> {
        let (mut out, mut held) = (Vec::with_capacity(keys.len()), 0);
        while out.len() < keys.len() {
            let chunk = &keys[out.len()..keys.len().min(out.len() + self.at_once)];
            let values = stmt.wait(stmt.rows().multi_get(chunk.to_vec(), locking)).await?;
            assert_eq!(values.len(), chunk.len(), "the store answers each key");
            let bytes = values.iter().flatten().map(Bytes::len).sum();
            self.learn(chunk.len(), bytes);
            held += bytes;
            // Decoding the rows will take about as much memory again.
            stmt.memory.node().check(0, held)?;
            out.extend(values);
        }
        Ok(out)
    }
}

/// Groups whole keys by their columns, in the order of a scan. A group has the regions of one value.
pub(super) fn by_value(prefix: &Prefix, keys: Vec<Key>, reverse: bool) -> Result<Vec<Vec<Key>>> {
    let mut groups = std::collections::BTreeMap::<Vec<u8>, Vec<Key>>::new();
    for key in keys {
        groups.entry(prefix.behind_bucket(key.as_bytes())?.to_vec()).or_default().push(key);
    }
    Ok(if reverse { groups.into_values().rev().collect() } else { groups.into_values().collect() })
}
