//! Sizes batches of reads by key. The store limits the bytes of a scan page, but not those of a `multi_get`.

use bytes::Bytes;
use meridian_datum::Result;
use meridian_kv_api::Locking;
use meridian_types::Key;

use super::BATCH_BYTES;
use crate::context::Statement;

/// Most keys in one request.
pub(super) const POINTS_MAX: usize = 1024;

/// Keys in the first request, when the row size is still unknown.
const FIRST_POINTS: usize = 64;

/// Reads rows by key, and sizes each request by the rows of the previous one.
pub(super) struct PointReader {
    at_once: usize,
}

impl PointReader {
    pub(super) fn new() -> Self {
        PointReader { at_once: FIRST_POINTS }
    }

    /// How many keys the next message should have.
    pub(super) fn at_once(&self) -> usize {
        self.at_once
    }

    /// Adjusts the request size after `keys` keys have returned `bytes` bytes.
    pub(super) fn learn(&mut self, keys: usize, bytes: usize) {
        self.at_once =
            (keys * BATCH_BYTES).checked_div(bytes).map_or(POINTS_MAX, |keys| keys.clamp(1, POINTS_MAX));
    }

    /// The values in the order of the keys; `None` where there is no row.
    pub(super) async fn read(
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
