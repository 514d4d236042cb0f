//! What the entries of a merge do to the replicated state; `merge.rs` has the protocol.
//!
//! ```text
//!   right replica   Seal: files are settled, and the state stays as it is
//!   left replica    Absorb is next --> Input::NeighbourSealed --> the right replica's state is read
//!                   --> the driver stops the right replica here --> Input::NeighbourStopped
//!                   --> one batch: outcomes, marks and abandoned keys move over, the right group's state goes
//!                   no sealed replica here for a second --> asks for a snapshot
//! ```
//! Rows need no move, since they are addressed by key. The entry reads the right shard's state from the local data engine.
//! That state is the same on every node, because nothing changes it under a seal (I-6).

use bytes::Bytes;
use meridian_keys::local;
use meridian_storage::{Family, Reader, StorageError, WriteBatch};
use meridian_types::{GroupId, NodeId, Slot, Timestamp};

use crate::codec::{CodecError, Decoder, Encoder};
use crate::fetch::{Purpose, Values, Wanted};
use crate::outcomes::{self, Moved};
use crate::replica::Replica;
use crate::state::{self, State};
use crate::{Recovered, ShardDescriptor};

/// The promise of a shard to change nothing until its left neighbour has decided.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Seal {
    /// Only a left neighbour of this generation may absorb the shard.
    pub(crate) left_generation: u64,
    /// At or above every timestamp that the shard has assigned, closed or read at.
    pub(crate) floor: Timestamp,
    /// The entry that made it.
    pub(crate) slot: Slot,
}

impl Seal {
    pub(crate) fn encode(self) -> Bytes {
        let mut e = Encoder::with_capacity(32);
        e.varint(self.left_generation).timestamp(self.floor).varint(self.slot.get());
        e.finish()
    }

    pub(crate) fn decode(bytes: Bytes) -> Result<Self, CodecError> {
        let mut d = Decoder::new(bytes)?;
        let seal = Seal { left_generation: d.varint()?, floor: d.timestamp()?, slot: Slot::new(d.varint()?) };
        d.finish(seal)
    }

    pub(crate) fn read(reader: &dyn Reader, group: GroupId) -> Result<Option<Self>, StorageError> {
        let stored = reader.get(Family::State, &local::seal(group))?;
        stored.map(Seal::decode).transpose().map_err(|error| state::corrupt("seal", error))
    }
}

/// A sealed right neighbour, as the local data engine has it.
pub(crate) struct Sealed {
    pub(crate) state: State,
    pub(crate) floor: Timestamp,
}

/// The stored state of a sealed right neighbour.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Neighbour {
    recovered: Recovered,
    floor: Timestamp,
    outcomes: Vec<Moved>,
}

impl Neighbour {
    /// Makes the read of [`Wanted::Neighbour`]. `None` unless the data engine has the seal.
    pub(crate) fn read(
        reader: &dyn Reader,
        right: GroupId,
        generation: u64,
        left: Option<(GroupId, Timestamp)>,
    ) -> Result<Option<Neighbour>, StorageError> {
        let Some(seal) = Seal::read(reader, right)?.filter(|seal| seal.left_generation == generation) else {
            return Ok(None);
        };
        let recovered = match state::recover(reader, right) {
            // A removal or a snapshot may erase the position during the read, which is no damage.
            Err(StorageError::Corruption { .. }) => {
                match reader.get(Family::State, &local::applied(right))? {
                    Some(_) => state::recover(reader, right)?,
                    None => None,
                }
            }
            other => other?,
        };
        let Some(recovered) = recovered.filter(|found| found.holds_data && found.seal == Some(seal)) else {
            return Ok(None);
        };
        let mut moved = Vec::new();
        if let Some(left) = left {
            for (place, record) in outcomes::records(reader, right, None)? {
                let record = outcomes::decode(record);
                moved.push(Moved {
                    place,
                    known: outcomes::stored_outcome(reader, left, &record.txn)?,
                    record,
                });
            }
        }
        Ok(Some(Neighbour { recovered, floor: seal.floor, outcomes: moved }))
    }

    pub(crate) fn into_sealed(self) -> Sealed {
        Sealed { state: State::new(self.recovered, NodeId::new(0)), floor: self.floor }
    }
}

/// How far a replica has come with the state of its [awaited neighbour](Replica::awaited_neighbour).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum NeighbourRead {
    /// It waits for [`crate::Input::NeighbourSealed`].
    NotBegun,
    /// It waits for a fetch.
    UnderWay,
    /// It waits for [`crate::Input::NeighbourStopped`].
    Done,
}

pub(crate) fn read_border(reader: &dyn Reader, group: GroupId) -> Result<Option<u64>, StorageError> {
    let stored = reader.get(Family::State, &local::border(group))?;
    let generation = stored.as_deref().map(|bytes| bytes.try_into().map(u64::from_be_bytes));
    generation.transpose().map_err(|_| state::corrupt("border", CodecError::Short))
}

fn write_border(group: GroupId, since: u64, batch: &mut WriteBatch) {
    batch.put(Family::State, local::border(group), since.to_be_bytes().to_vec());
}

impl State {
    pub(crate) fn apply_seal(&mut self, left_generation: u64, floor: Timestamp, batch: &mut WriteBatch) {
        assert!(
            self.prepared.values().all(|p| p.resolved.is_some()) && self.staged.is_empty(),
            "{:?} is sealed with undecided transactions",
            self.descriptor
        );
        if self.holds_data {
            batch.settle(local::group_span(self.group));
        }
        let seal = Seal { left_generation, floor, slot: self.emitted.next() };
        batch.put(Family::State, local::seal(self.group), seal.encode());
        self.seal = Some(seal);
    }

    pub(crate) fn apply_unseal(&mut self, batch: &mut WriteBatch) {
        assert!(self.seal.take().is_some(), "{:?} is unsealed without a seal", self.descriptor);
        batch.delete(Family::State, local::seal(self.group));
        // A late copy of the request for the seal names the old generation, and is refused.
        self.apply_outrank(self.descriptor.generation + 1, batch);
    }

    pub(crate) fn apply_outrank(&mut self, generation: u64, batch: &mut WriteBatch) {
        self.descriptor.generation = self.descriptor.generation.max(generation);
        batch.put(Family::State, local::descriptor(self.group), self.descriptor.encode());
    }

    /// The read of the right neighbour under a seal for this generation.
    pub(crate) fn neighbour_to_read(&self, right: GroupId, with_outcomes: bool) -> Wanted {
        let left = with_outcomes.then_some((self.group, self.decided));
        Wanted::Neighbour { right, generation: self.descriptor.generation, left }
    }

    /// False where the two shards can't have one horizon and one table of marks.
    pub(crate) fn fits(&self, right: &Sealed) -> bool {
        self.marks.fits(&right.state.marks, self.gc_horizon.max(right.state.gc_horizon))
    }

    pub(crate) fn apply_absorb(&mut self, right: GroupId, batch: &mut WriteBatch) {
        let Some(Values::Neighbour(Some(mut neighbour))) = self.neighbour.take() else {
            panic!("the driver has stopped group {right}, whose sealed state was not read")
        };
        let moved = std::mem::take(&mut neighbour.outcomes);
        let sealed = neighbour.into_sealed();
        assert!(self.fits(&sealed), "the marks of group {right} do not fit those of {}", self.group);
        let Sealed { state: right, floor } = sealed;
        assert!(
            self.descriptor.span.end.as_ref() == Some(&right.descriptor.span.start),
            "{:?} absorbs {:?}",
            self.descriptor,
            right.descriptor
        );
        self.absorb_outcomes(moved, batch);
        self.descriptor.span.end.clone_from(&right.descriptor.span.end);
        self.apply_outrank(self.descriptor.generation.max(right.descriptor.generation) + 1, batch);
        let border_since = right.border_since.unwrap_or_default();
        write_border(self.group, border_since, batch);
        self.border_since = Some(border_since);
        self.floor = self.floor.max(floor);
        self.decided = self.decided.max(right.decided);
        self.last_commit = self.last_commit.max(right.last_commit);
        self.watch.reset();
        // Strong reads find the new keys from here on, and the data engine has their versions already.
        self.shown = self.shown.max(right.last_commit);
        self.gc_horizon = self.gc_horizon.max(right.gc_horizon);
        self.write_horizon(self.group, batch);
        self.absorb_abandoned(right.abandoned, batch);
        self.absorb_holds(right.holds, batch);
        self.absorb_marks(right.marks, batch);
        for family in [Family::State, Family::Staged, Family::Files] {
            batch.delete_span(family, local::group_span(right.group));
        }
    }

    /// The new border of a split is younger than every group that was absorbed here. `self` is the left half already.
    pub(crate) fn split_border(&mut self, right: &ShardDescriptor, batch: &mut WriteBatch) {
        let Some(since) = &mut self.border_since else { return };
        write_border(right.group, *since, batch);
        *since = self.descriptor.generation;
        write_border(self.group, *since, batch);
    }
}

impl Replica {
    /// The group that the next entry absorbs. Once its replica on this node [is sealed](Replica::is_sealed_for) for
    /// this one, the driver feeds what [`Replica::neighbour_read`] waits for.
    pub fn awaited_neighbour(&self) -> Option<GroupId> {
        self.state.awaits.filter(|_| !self.is_distrusted)
    }

    /// The next step towards the merge with the awaited neighbour.
    pub fn neighbour_read(&self) -> NeighbourRead {
        match self.state.neighbour {
            None => NeighbourRead::NotBegun,
            Some(Values::None) => NeighbourRead::UnderWay,
            Some(_) => NeighbourRead::Done,
        }
    }

    /// Handles [`crate::Input::NeighbourSealed`]. An earlier read may have seen a snapshot half installed.
    pub(crate) fn read_neighbour(&mut self) {
        assert!(self.state.awaits.is_some(), "a neighbour is sealed that no entry waits for");
        self.state.neighbour = Some(Values::None);
        self.fetches.forget(Purpose::Apply);
    }

    /// True when the data engine has this replica under a seal that lets `left` absorb it.
    pub fn is_sealed_for(&self, left: &Replica) -> bool {
        let is_meant = |seal: Seal| {
            seal.left_generation == left.state.descriptor.generation && seal.slot <= self.state.confirmed
        };
        self.state.seal.is_some_and(is_meant) && self.holds_data() && left.holds_data() && !self.is_distrusted
    }

    /// True when `other` proves that this replica's group was absorbed. A group holds its first key for as long as it lives.
    pub fn is_outlived_by(&self, other: &ShardDescriptor) -> bool {
        let own = &self.state.descriptor;
        other.group != own.group
            && other.generation > own.generation
            && other.span.contains(own.span.start.as_bytes())
    }
}
