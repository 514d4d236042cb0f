//! Fills the holes of this node's replicas.
//!
//! ```text
//!   probe a source --> hold the applies at slot a --> ask for a piece --> it is of slot b >= a
//!                  --> apply up to b --> one batch: delete the span, put the piece --> apply on
//! ```
//! Invariant (I-6): a piece is written between the slot that it is of and the next one. The replica is then as if it
//! had never had the hole, so a crash needs no recovery: the hole is there with the old contents, or is filled a second
//! time.
//!
//! The applies wait for one round trip. A probe comes first, so that they do not wait for a source that is damaged
//! or behind.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use meridian_keys::local;
use meridian_rpc::peer::{PeerMessage, SnapshotRow};
use meridian_rpc::{Piece, PieceAnswer, PieceWanted, RepairMessage};
use meridian_shard::Input;
use meridian_storage::{Durability, Family, Hole, Holes, StorageError, WriteBatch};
use meridian_tuning::tunable;
use meridian_types::{Duration, NodeId, Slot, Span};
use tokio::sync::oneshot;

use super::source::{CATCH_UP, FAMILIES, is_steady, keys_of};
use super::{Repairs, rebuild};
use crate::host::Host;
use crate::planted::Planted;
use crate::replicas::cell::Cell;

tunable! {
    /// The size of a piece, about.
    const PIECE_BYTES: u32 = 512 << 10, small = 256;
}

/// How long an answer may take, and how long the replica may take to reach the slot of its piece.
const PATIENCE: std::time::Duration = CATCH_UP.saturating_mul(3);

/// A hole is lost once every source has been damaged in it for so long. Their own repairs may still change that.
const LOST_AFTER: Duration = Duration::from_secs(2);

/// The same where a source is down or behind. A gateway gives up after ten seconds, with an error that says less.
const UNREACHED_AFTER: Duration = Duration::from_secs(6);

/// The result of an attempt to fill a piece of a hole.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Attempt {
    Filled,
    /// No other replica holds data.
    NoSource,
    /// All sources are damaged in the same keys.
    Damaged,
    Failed,
}

/// Keeps a replica from applying beyond a slot, until it is dropped.
struct Held<'a> {
    host: &'a dyn Host,
    cell: &'a Arc<Cell>,
    slot: Slot,
    epoch: u64,
}

impl<'a> Held<'a> {
    /// Holds the replica where it is.
    fn begin(host: &'a dyn Host, cell: &'a Arc<Cell>) -> Option<Held<'a>> {
        let mut core = cell.core.lock();
        // A merge that has begun stops its neighbour, and must not wait then.
        if !is_steady(&core) || core.replica.awaited_neighbour().is_some() {
            return None;
        }
        let slot = core.replica.emitted_slot();
        core.replica.hold_applies(Some(slot));
        Some(Held { host, cell, slot, epoch: cell.rows_epoch() })
    }

    fn move_to(&self, limit: Option<Slot>) {
        self.cell.core.lock().replica.hold_applies(limit);
        self.host.step(self.cell, Input::Tick);
    }

    /// Lets the replica apply up to `slot`, and waits for it. Returns `false` if it does not get there.
    async fn reach(&mut self, slot: Slot) -> bool {
        self.slot = slot;
        self.move_to(Some(slot));
        let is_there = || {
            let core = self.cell.core.lock();
            core.applied >= slot && core.applies_queued == 0
        };
        tokio::time::timeout(PATIENCE, self.host.until(is_there)).await == Ok(true)
    }

    /// Runs `write` unless a snapshot, a split, a merge or a removal has come between. It counts as a queued batch, so
    /// that later ones wait for it.
    fn write<T>(&self, write: impl FnOnce() -> T) -> Option<T> {
        let mut core = self.cell.core.lock();
        if !is_steady(&core) || self.cell.rows_epoch() != self.epoch {
            return None;
        }
        assert!(core.replica.emitted_slot() == self.slot, "a held replica has applied beyond {}", self.slot);
        core.applies_queued += 1;
        drop(core);
        let written = write();
        self.cell.core.lock().applies_queued -= 1;
        Some(written)
    }
}

impl Drop for Held<'_> {
    fn drop(&mut self) {
        // A task that is dropped with its stopped node must not step a replica.
        if !self.host.is_stopped() {
            self.move_to(None);
        }
    }
}

impl Repairs {
    /// The holes of one replica.
    fn holes_of(&self, cell: &Cell) -> Vec<Hole> {
        let (shard, holds_data) = {
            let core = cell.core.lock();
            (core.replica.descriptor().clone(), core.replica.holds_data())
        };
        let holes = self.disk.fence().holes();
        let of = |family| {
            holes.within(family, &keys_of(&shard, family)).into_iter().map(move |span| Hole { family, span })
        };
        FAMILIES.into_iter().filter(|family| holds_data || *family != Family::Data).flat_map(of).collect()
    }

    /// Tries each hole, and fills all that a source has.
    pub(super) async fn fill_holes(&self, host: &dyn Host) -> Result<(), StorageError> {
        let (mut stalled, mut lost) = (BTreeMap::new(), Holes::default());
        for cell in host.cells().all() {
            while let Some(hole) = self.holes_of(&cell).into_iter().find(|hole| !stalled.contains_key(hole)) {
                if host.is_stopped() {
                    return Ok(());
                }
                let patience = match self.fill(host, &cell, &hole).await? {
                    Attempt::Filled => continue,
                    Attempt::NoSource => Duration::ZERO,
                    Attempt::Damaged => LOST_AFTER,
                    Attempt::Failed => UNREACHED_AFTER,
                };
                let now = self.clock.mono();
                let since = self.stalled.lock().get(&hole).copied().unwrap_or(now);
                if now.since(since) >= patience {
                    if !self.lost.lock().overlaps(hole.family, &hole.span) {
                        let (group, family) = (cell.group.get(), hole.family.name());
                        tracing::error!(
                            group,
                            family,
                            "no replica that answers has a sound copy of damaged keys"
                        );
                    }
                    lost.insert(hole.clone());
                }
                stalled.insert(hole, since);
            }
        }
        (*self.stalled.lock(), *self.lost.lock()) = (stalled, lost);
        Ok(())
    }

    async fn fill(&self, host: &dyn Host, cell: &Arc<Cell>, hole: &Hole) -> Result<Attempt, StorageError> {
        let members = cell.core.lock().replica.descriptor().replicas.clone();
        let others = members.into_iter().filter(|(node, kind)| *node != self.node && kind.holds_data());
        let sources: Vec<NodeId> = others.map(|(node, _)| node).collect();
        if sources.is_empty() {
            return Ok(Attempt::NoSource);
        }
        if !self.is_gate_open() {
            if sources.iter().any(|node| host.is_live(*node)) && is_steady(&cell.core.lock()) {
                tracing::warn!(
                    group = cell.group.get(),
                    "older nodes can't repair keys: the replica is rebuilt"
                );
                rebuild(host, cell);
            }
            return Ok(Attempt::Failed);
        }
        let (family, span) = (hole.family as u32, hole.span.clone());
        let applied = cell.core.lock().replica.emitted_slot();
        let probe = PieceWanted { group: cell.group, family, span, applied, max_bytes: 0 };
        let mut result = Attempt::Damaged;
        for source in sources {
            match self.ask(host, source, probe.clone()).await {
                PieceAnswer::Damaged => continue,
                PieceAnswer::Sound(_) if self.fill_from(host, cell, source, hole, &probe).await? => {
                    return Ok(Attempt::Filled);
                }
                PieceAnswer::Sound(_) | PieceAnswer::Later => result = Attempt::Failed,
            }
        }
        Ok(result)
    }

    /// Returns `true` if a piece was written.
    async fn fill_from(
        &self,
        host: &dyn Host,
        cell: &Arc<Cell>,
        source: NodeId,
        hole: &Hole,
        probe: &PieceWanted,
    ) -> Result<bool, StorageError> {
        let Some(mut held) = Held::begin(host, cell) else { return Ok(false) };
        let mut batch = WriteBatch::new();
        if host.has(Planted::EraseBeforeRepair) {
            batch.delete_span(hole.family, hole.span.clone());
            self.disk.write_data(&batch, Durability::Buffered)?;
        }
        let wanted = PieceWanted { applied: held.slot, max_bytes: PIECE_BYTES.get(), ..probe.clone() };
        let PieceAnswer::Sound(mut piece) = self.ask(host, source, wanted).await else { return Ok(false) };
        if piece.applied < held.slot && !host.has(Planted::RepairFromBehind) {
            return Ok(false);
        }
        if !held.reach(piece.applied.max(held.slot)).await {
            // The next entry may need the very records of the hole. No entry needs damaged versions.
            if hole.family != Family::Data && self.stalled.lock().contains_key(hole) {
                rebuild(host, cell);
            }
            return Ok(false);
        }
        let own = keys_of(cell.core.lock().replica.descriptor(), hole.family);
        if !fits(&piece, hole, &own) {
            return Ok(false);
        }
        if !cell.core.lock().replica.holds_data() {
            piece.rows.retain(|row| meridian_shard::is_kept_by_witness(cell.group, hole.family, &row.key));
            if hole.family == Family::State {
                let (family, key) = (Family::State as u32, local::dataless(cell.group));
                piece.rows.push(SnapshotRow { family, key, value: Default::default() });
            }
        }
        if !piece.span.contains_span(&hole.span) {
            PIECE_BYTES.note_crossing();
        }
        let count = piece.rows.len();
        batch.delete_span(hole.family, piece.span);
        piece.rows.into_iter().for_each(|row| batch.put(hole.family, row.key, row.value));
        batch.may_replace_rows();
        let written = held.write(|| self.disk.write_data(&batch, Durability::Buffered)).transpose()?;
        if written.is_some() {
            self.counters.pieces_repaired.add(1);
            tracing::info!(
                group = cell.group.get(),
                from = source.get(),
                records = count,
                "damaged keys are repaired"
            );
        }
        Ok(written.is_some())
    }

    async fn ask(&self, host: &dyn Host, source: NodeId, wanted: PieceWanted) -> PieceAnswer {
        if !host.is_live(source) {
            return PieceAnswer::Later;
        }
        let (id, (waiter, answer)) = (self.next_id.fetch_add(1, Ordering::Relaxed), oneshot::channel());
        *self.asked.lock() = Some((id, source, waiter));
        host.send(source, PeerMessage::Repair(RepairMessage::Ask { id, wanted }));
        tokio::time::timeout(PATIENCE, answer).await.ok().and_then(Result::ok).unwrap_or(PieceAnswer::Later)
    }
}

/// True if a piece shrinks the hole, and touches only the replica's `own` keys.
fn fits(piece: &Piece, hole: &Hole, own: &Span) -> bool {
    own.contains_span(&piece.span)
        && !piece.span.intersect(&hole.span).is_empty()
        && piece.rows.iter().all(|row| piece.span.contains(&row.key))
}
