//! The source of a repair: reads the first sound piece of a span, as of one slot.
//!
//! Replicas collect garbage at their own pace, so they agree only on the versions above the horizon. Of a row's *base*,
//! its versions at or below the horizon, one replica may have a value under a tombstone, and another neither. A piece
//! that ended between the two would bring the value back. Invariant: a piece has the base of a row whole, or not at
//! all.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use meridian_keys::{local, version};
use meridian_rpc::peer::{PeerMessage, SnapshotRow};
use meridian_rpc::{Piece, PieceAnswer, PieceWanted, RepairMessage};
use meridian_shard::ShardDescriptor;
use meridian_storage::{Family, Holes, Reader, StorageError};
use meridian_types::{Key, NodeId, Span, Timestamp};

use super::Repairs;
use crate::background::Hurry;
use crate::host::Host;
use crate::planted::Planted;
use crate::replicas::cell::{Core, Phase};

/// Requests that a node answers at a time. Each peer has one under way.
const SERVING_MAX: usize = 8;

/// How long a source may take to apply the slot that is asked for.
pub(super) const CATCH_UP: Duration = Duration::from_millis(500);

/// The families that hold a replica's records.
pub(super) const FAMILIES: [Family; 4] = [Family::State, Family::Staged, Family::Files, Family::Data];

/// The keys of a replica in one of [`FAMILIES`].
pub(super) fn keys_of(shard: &ShardDescriptor, family: Family) -> Span {
    if family == Family::Data { version::versions_in(&shard.span) } else { local::group_span(shard.group) }
}

/// True if the replica's records are those that its log leads to.
pub(super) fn is_steady(core: &Core) -> bool {
    core.phase == Phase::Serving && !core.replica.is_distrusted()
}

impl Repairs {
    pub(super) fn serve(self: &Arc<Self>, host: &dyn Host, to: NodeId, id: u64, wanted: PieceWanted) {
        if self.serving.fetch_add(1, Ordering::AcqRel) >= SERVING_MAX {
            self.serving.fetch_sub(1, Ordering::AcqRel);
            return host
                .send(to, PeerMessage::Repair(RepairMessage::Answer { id, answer: PieceAnswer::Later }));
        }
        let repairs = self.clone();
        host.in_background("repair-source".to_owned(), Hurry::Some, move |host| async move {
            let answer = match repairs.piece(&*host, &wanted).await {
                Ok(answer) => answer,
                Err(error) => {
                    tracing::warn!(group = wanted.group.get(), %error, "a piece for a repair can't be read");
                    PieceAnswer::Later
                }
            };
            if answer == PieceAnswer::Damaged {
                // The read may have been the first to meet a bad block here.
                repairs.has_met_block.store(true, Ordering::Release);
            }
            repairs.serving.fetch_sub(1, Ordering::AcqRel);
            host.send(to, PeerMessage::Repair(RepairMessage::Answer { id, answer }));
        });
    }

    async fn piece(&self, host: &dyn Host, wanted: &PieceWanted) -> Result<PieceAnswer, StorageError> {
        let family = FAMILIES.into_iter().find(|family| *family as u32 == wanted.family);
        let (Some(family), Some(cell)) = (family, host.cells().get(wanted.group)) else {
            return Ok(PieceAnswer::Later);
        };
        let emitted = cell.core.lock().replica.emitted_slot();
        let least = if host.has(Planted::RepairFromBehind) { emitted } else { emitted.max(wanted.applied) };
        let has_applied = host.until(|| cell.core.lock().applied >= least);
        if tokio::time::timeout(CATCH_UP, has_applied).await != Ok(true) {
            return Ok(PieceAnswer::Later);
        }
        // A snapshot that is installed in between ends the epoch.
        let (epoch, was_steady) = (cell.rows_epoch(), is_steady(&cell.core.lock()));
        let view = self.disk.snapshot();
        if !was_steady || cell.rows_epoch() != epoch {
            return Ok(PieceAnswer::Later);
        }
        let Some(stored) = meridian_shard::stored_position(&*view, wanted.group)?.filter(|s| s.holds_data)
        else {
            return Ok(PieceAnswer::Later);
        };
        let span = wanted.span.intersect(&keys_of(&stored.descriptor, family));
        if span.is_empty() {
            return Ok(PieceAnswer::Later);
        }
        let horizon = (family == Family::Data).then_some(stored.gc_horizon);
        let reading = Reading { view: &*view, family, horizon, max_bytes: wanted.max_bytes as usize };
        Ok(match reading.first_piece(&span, &self.disk.fence().holes())? {
            Some((span, rows)) => PieceAnswer::Sound(Piece { applied: stored.applied, span, rows }),
            None => PieceAnswer::Damaged,
        })
    }
}

struct Reading<'a> {
    /// It fails at its holes.
    view: &'a dyn Reader,
    family: Family,
    /// `None` for a family without versions.
    horizon: Option<Timestamp>,
    max_bytes: usize,
}

impl Reading<'_> {
    /// The first key of the base of the row around `key`, and the key behind the row.
    fn base_around(&self, key: &[u8]) -> Option<(Key, Key)> {
        let (horizon, row) = (self.horizon?, version::row_around(key)?);
        let (mut start, mut end) = (row.to_vec(), row.to_vec());
        version::push_timestamp(&mut start, horizon);
        version::make_row_end(&mut end);
        Some((Key::new(start), Key::new(end)))
    }

    /// The last border at or below `key` that cuts no base.
    fn floor(&self, key: Key) -> Key {
        self.base_around(key.as_bytes()).map(|(start, _)| start).filter(|start| *start < key).unwrap_or(key)
    }

    /// The first such border at or above `key`.
    fn ceiling(&self, key: Key) -> Key {
        self.base_around(key.as_bytes()).filter(|(start, _)| *start < key).map_or(key, |(_, end)| end)
    }

    /// `holes` tell where to go on behind unsound keys.
    fn first_piece(
        &self,
        wanted: &Span,
        holes: &Holes,
    ) -> Result<Option<(Span, Vec<SnapshotRow>)>, StorageError> {
        let mut rest =
            Span::new(self.floor(wanted.start.clone()), wanted.end.clone().map(|end| self.ceiling(end)));
        while !rest.intersect(wanted).is_empty() {
            let (end, rows) = self.read(&rest)?;
            let piece = Span::new(rest.start.clone(), end);
            if !piece.intersect(wanted).is_empty() {
                return Ok(Some((piece, rows)));
            }
            let behind = holes.within(self.family, &rest).into_iter().next().and_then(|hole| hole.end);
            let Some(behind) = behind else { break };
            rest.start = self.ceiling(behind);
        }
        Ok(None)
    }

    /// The records from the start of `span` up to the first unsound key or the size limit, and where they end.
    fn read(&self, span: &Span) -> Result<(Option<Key>, Vec<SnapshotRow>), StorageError> {
        let mut cursor = self.view.cursor(self.family, span);
        let (mut reached, mut rows, mut bytes) = (span.start.clone(), Vec::new(), 0);
        let mut moved = cursor.first();
        loop {
            let key = match moved {
                Ok(true) => Key::copy_from(cursor.key()),
                Ok(false) => return Ok((span.end.clone(), rows)),
                Err(StorageError::Damaged { key, .. }) => {
                    return Ok((Some(reached.max(self.floor(key))), rows));
                }
                Err(error) => return Err(error),
            };
            if !rows.is_empty() && bytes >= self.max_bytes {
                return Ok((Some(self.floor(key)), rows));
            }
            let value = Bytes::copy_from_slice(cursor.value());
            bytes += key.as_bytes().len() + value.len();
            (reached, moved) = match self.base_around(key.as_bytes()).filter(|(start, _)| *start <= key) {
                // The older versions of a base are garbage, and may as well be damaged.
                Some((_, end)) => (end.clone(), cursor.seek(end.as_bytes())),
                None => (key.next(), cursor.next()),
            };
            rows.push(SnapshotRow { family: self.family as u32, key: key.into_bytes(), value });
        }
    }
}

#[cfg(test)]
mod tests {
    use meridian_mvcc::put_version;
    use meridian_storage::{Durability, Engine, Hole, MemoryEngine, WriteBatch};

    use super::*;

    fn at(row: &str, nanos: u64) -> Key {
        Key::new(version::encode(row.as_bytes(), Timestamp::from_nanos(nanos)))
    }

    fn between(start: Key, end: Key) -> Span {
        Span::new(start, Some(end))
    }

    /// The piece of an engine whose rows have versions at 10 to 40, with the horizon at 25.
    fn piece(wanted: &Span, bad: Option<Span>) -> Option<(Span, Vec<Key>)> {
        let (engine, mut batch) = (MemoryEngine::new(), WriteBatch::new());
        for (row, nanos) in ["a", "b"].into_iter().flat_map(|row| [10, 20, 30, 40].map(|nanos| (row, nanos)))
        {
            put_version(&mut batch, row.as_bytes(), Timestamp::from_nanos(nanos), b"v");
        }
        engine.write(batch, Durability::Synced).unwrap();
        bad.into_iter().for_each(|span| engine.spoil(Hole { family: Family::Data, span }, Vec::new(), false));
        let horizon = Some(Timestamp::from_nanos(25));
        let reading = Reading { view: &engine, family: Family::Data, horizon, max_bytes: 1 << 10 };
        let (span, rows) = reading.first_piece(wanted, &engine.bad_blocks()).unwrap()?;
        Some((span, rows.into_iter().map(|row| Key::new(row.key)).collect()))
    }

    #[test]
    fn a_piece_has_a_base_whole_or_not_at_all() {
        let end_of_a = version::versions_from(b"a", Timestamp::MAX).end.unwrap();
        let (recent, old) = (between(at("a", 40), at("a", 30)), between(at("a", 15), at("a", 5)));
        assert_eq!(piece(&recent, None), Some((recent.clone(), vec![at("a", 40)])));
        let base = Some((between(at("a", 25), end_of_a.clone()), vec![at("a", 20)]));
        assert_eq!(piece(&old, None), base);
        assert_eq!(piece(&old, Some(old.clone())), base, "only garbage is damaged");
        let newest = between(at("a", 22), at("a", 15));
        assert_eq!(piece(&old, Some(newest.clone())), None);
        let across = between(at("a", 30), at("b", 30));
        assert_eq!(
            piece(&across, Some(newest.clone())),
            Some((between(at("a", 30), at("a", 25)), vec![at("a", 30)]))
        );
        let behind = between(at("a", 20), at("b", 30));
        assert_eq!(piece(&behind, Some(newest)), Some((between(end_of_a, at("b", 30)), vec![at("b", 40)])));
    }
}
