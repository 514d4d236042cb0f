//! Outcome records: how a transaction ended, for those who ask later (docs/decisions/0102).
//!
//! | record | who asks for it | after a lean split |
//! |---|---|---|
//! | a commit that participants have yet to acknowledge | their recovery, by key | in both halves |
//! | an abort | a late request of the transaction | in both halves |
//! | a finished commit | its gateway, after a lost answer | in the left half |
//!
//! A busy shard has millions of finished commits. The other two kinds are few, and are also listed in memory.
//!
//! Records expire, so two rules keep a missing one from being misread:
//! - a missing commit counts as an abort only if it was sent at or after [`State::outcome_horizon`];
//! - a vote ends after [`OUTCOME_KEPT`], before any record of an abort that has overruled it is dropped.

use bytes::Bytes;
use meridian_keys::local;
use meridian_storage::{Family, Reader, StorageError, WriteBatch};
use meridian_types::{Duration, GroupId, Key, NodeId, Span, Timestamp, TxnId};

use crate::Outcome;
use crate::command::OutcomeRecord;
use crate::fetch::{Missed, Values, Wanted};
use crate::state::{self, State};
use crate::timestamp::DONE_BEFORE_MAX;

/// Outcomes are dropped a whole epoch at a time, by one span deletion: they live for one to two epochs. A gateway asks
/// for a lost answer within seconds.
pub(crate) const OUTCOME_EPOCH: Duration = Duration::from_secs(600);

/// An outcome record lives at least this long. The rest of an epoch allows for timestamps that are backdated, or lie
/// ahead of the clock.
pub const OUTCOME_KEPT: Duration = Duration::from_secs(540);

const _: () = assert!(OUTCOME_KEPT.as_nanos() < OUTCOME_EPOCH.as_nanos());

fn epoch_start(t: Timestamp) -> Timestamp {
    let epoch = OUTCOME_EPOCH.as_nanos();
    Timestamp::from_nanos(t.as_nanos() / epoch * epoch)
}

/// The key of an outcome record. Gateway and sequence number identify the transaction, so `first_start` is free to hold
/// a *retention class*. The class is the epoch of the decision, which lets one span deletion drop old records. It is
/// [`Timestamp::MAX`] while the record waits for acknowledgements.
pub(crate) fn outcome_key(group: GroupId, txn: &TxnId, class: Timestamp) -> Bytes {
    local::outcome(group, &TxnId { first_start: class, ..*txn })
}

/// The classes in which a settled outcome can still be, given the greatest decision.
fn live_classes(decided: Timestamp) -> [Timestamp; 2] {
    let current = epoch_start(decided);
    [current, current.saturating_sub(OUTCOME_EPOCH)]
}

pub(crate) fn decode(bytes: Bytes) -> OutcomeRecord {
    OutcomeRecord::decode(bytes).expect("an outcome record is written whole")
}

/// The settled outcome of a transaction in a group whose greatest decision is `decided`.
pub(crate) fn stored_outcome(
    reader: &dyn Reader,
    (group, decided): (GroupId, Timestamp),
    txn: &TxnId,
) -> Result<Option<Outcome>, StorageError> {
    for class in live_classes(decided) {
        let record = reader.get(Family::State, &outcome_key(group, txn, class))?.map(decode);
        if let Some(record) = record.filter(|record| record.txn == *txn) {
            return Ok(Some(record.outcome));
        }
    }
    Ok(None)
}

/// The encoded records of a group by their places: those at `places`, or all.
pub(crate) fn records(
    reader: &dyn Reader,
    group: GroupId,
    places: Option<&[TxnId]>,
) -> Result<Vec<(TxnId, Bytes)>, StorageError> {
    let mut found = Vec::new();
    let Some(places) = places else {
        state::for_each(reader, Family::State, &local::all_outcomes(group), |key, value| {
            let (_, place) = local::decode_outcome(key).expect("only outcomes are in the span of outcomes");
            found.push((place, value));
            Ok(())
        })?;
        return Ok(found);
    };
    for place in places {
        found.extend(reader.get(Family::State, &local::outcome(group, place))?.map(|value| (*place, value)));
    }
    Ok(found)
}

/// A record of an absorbed shard, with the settled outcome that the absorbing shard has of the same transaction.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Moved {
    pub(crate) place: TxnId,
    pub(crate) record: OutcomeRecord,
    pub(crate) known: Option<Outcome>,
}

impl State {
    /// No record was dropped of a commit that was sent at or after this time. Splits, merges and snapshots pass
    /// `decided` on with the records.
    pub(crate) fn outcome_horizon(&self) -> Timestamp {
        match live_classes(self.decided) {
            [_, Timestamp::ZERO] => Timestamp::ZERO,
            [_, oldest] => oldest + DONE_BEFORE_MAX,
        }
    }

    /// How a transaction ended, as far as the data engine knows.
    pub(crate) fn known_outcome(&self, reader: &dyn Reader, txn: &TxnId) -> Result<Option<Outcome>, Missed> {
        if let Some(record) = self.awaiting.get(txn) {
            return Ok(Some(record.outcome));
        }
        let (group, decided) = (self.group, self.decided);
        stored_outcome(reader, (group, decided), txn)
            .map_err(|_| Wanted::Outcome { group, txn: *txn, decided }.into())
    }

    pub(crate) fn record_outcome(
        &mut self,
        record: OutcomeRecord,
        decided: Timestamp,
        batch: &mut WriteBatch,
    ) {
        self.decided = self.decided.max(decided);
        let class = if record.participants.is_empty() { epoch_start(decided) } else { Timestamp::MAX };
        self.put_outcome(TxnId { first_start: class, ..record.txn }, record, batch);
    }

    /// A record's *place* is its transaction with the retention class, as in [`outcome_key`].
    fn put_outcome(&mut self, place: TxnId, record: OutcomeRecord, batch: &mut WriteBatch) {
        batch.put(Family::State, local::outcome(self.group, &place), record.encode());
        if !record.participants.is_empty() {
            self.awaiting.insert(record.txn, record);
        } else if record.outcome == Outcome::Aborted {
            self.aborts.insert(place);
        }
    }

    /// Drops old records if the greatest decision has left the epoch of `before`.
    pub(crate) fn expire_outcomes(&mut self, before: Timestamp, batch: &mut WriteBatch) {
        if epoch_start(before) == epoch_start(self.decided) {
            return;
        }
        let [_, oldest] = live_classes(self.decided);
        let first = |class| {
            Key::new(local::outcome(self.group, &TxnId { first_start: class, node: NodeId::new(0), seq: 0 }))
        };
        batch.delete_span(Family::State, Span::new(first(Timestamp::ZERO), Some(first(oldest))));
        self.aborts.retain(|place| place.first_start >= oldest);
    }

    /// The stored records that a split looks at.
    pub(crate) fn outcomes_to_split(&self, is_lean: bool) -> Wanted {
        Wanted::Outcomes { group: self.group, places: is_lean.then(|| self.aborts.iter().copied().collect()) }
    }

    /// Copies records to the right half of a split: all, or with `is_lean` all but finished commits.
    pub(crate) fn split_outcomes(&self, right: GroupId, is_lean: bool, read: Values, batch: &mut WriteBatch) {
        let Values::Outcomes(stored) = read else { unreachable!("a split has read its records") };
        for (txn, record) in self.awaiting.iter().filter(|_| is_lean) {
            batch.put(Family::State, outcome_key(right, txn, Timestamp::MAX), record.encode());
        }
        for (place, record) in stored {
            // The stored record decides, because a replica that has restarted lists no replaced aborts (I-6).
            if !is_lean || decode(record.clone()).outcome == Outcome::Aborted {
                batch.put(Family::State, local::outcome(right, &place), record);
            }
        }
    }

    /// Both shards may have a record of one transaction. A commit wins over an abort: a participant that has applied a
    /// commit keeps no record, and logs an abort when a late question comes.
    pub(crate) fn absorb_outcomes(&mut self, moved: Vec<Moved>, batch: &mut WriteBatch) {
        for Moved { place, record, known } in moved {
            match (self.awaiting.get(&record.txn).map(|own| own.outcome).or(known), record.outcome) {
                (Some(Outcome::Committed(_)), Outcome::Aborted) => continue,
                (Some(Outcome::Aborted), Outcome::Committed(_)) => {
                    for class in live_classes(self.decided) {
                        batch.delete(Family::State, outcome_key(self.group, &record.txn, class));
                    }
                }
                _ => {}
            }
            self.put_outcome(place, record, batch);
        }
    }
}
