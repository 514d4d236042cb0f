//! Outcome records: how a transaction ended, for those who ask later (docs/decisions/0102).
//!
//! | record | who asks for it | after a lean split |
//! |---|---|---|
//! | a commit that participants have yet to acknowledge | their recovery, by key | in both halves |
//! | an abort | a late request of the transaction | in both halves |
//! | a finished commit | its gateway, after a lost answer | in the left half |
//!
//! A busy shard has millions of finished commits. The other two kinds are few, and are also listed in memory.

use bytes::Bytes;
use meridian_keys::local;
use meridian_storage::{Family, Reader, WriteBatch};
use meridian_types::{Duration, GroupId, Key, NodeId, Span, Timestamp, TxnId};

use crate::Outcome;
use crate::command::OutcomeRecord;
use crate::state::{self, State};

/// Outcomes are dropped a whole epoch at a time, by one span deletion: they live for one to two epochs. A gateway asks
/// for a lost answer within seconds.
const OUTCOME_EPOCH: Duration = Duration::from_secs(600);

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

fn stored(reader: &dyn Reader, key: &[u8]) -> Option<OutcomeRecord> {
    let bytes = reader.get(Family::State, key).expect("the data engine can be read")?;
    Some(OutcomeRecord::decode(bytes).expect("an outcome record is written whole"))
}

impl State {
    /// How a transaction ended, as far as the data engine knows.
    pub(crate) fn known_outcome(&self, reader: &dyn Reader, txn: &TxnId) -> Option<Outcome> {
        if let Some(record) = self.awaiting.get(txn) {
            return Some(record.outcome);
        }
        live_classes(self.decided).into_iter().find_map(|class| {
            let record = stored(reader, &outcome_key(self.group, txn, class))?;
            (record.txn == *txn).then_some(record.outcome)
        })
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

    /// Copies records to the right half of a split: all, or with `is_lean` all but finished commits.
    pub(crate) fn split_outcomes(
        &self,
        right: GroupId,
        is_lean: bool,
        reader: &dyn Reader,
        batch: &mut WriteBatch,
    ) {
        if !is_lean {
            let copied =
                state::for_each(reader, Family::State, &local::all_outcomes(self.group), |key, value| {
                    let (_, place) =
                        local::decode_outcome(key).expect("only outcomes are in the span of outcomes");
                    batch.put(Family::State, local::outcome(right, &place), value);
                    Ok(())
                });
            return copied.expect("the data engine can be read");
        }
        for (txn, record) in &self.awaiting {
            batch.put(Family::State, outcome_key(right, txn, Timestamp::MAX), record.encode());
        }
        // The stored record decides, because a replica that has restarted lists no replaced aborts (I-6).
        for place in &self.aborts {
            let record = stored(reader, &local::outcome(self.group, place));
            if let Some(abort) = record.filter(|record| record.outcome == Outcome::Aborted) {
                batch.put(Family::State, local::outcome(right, place), abort.encode());
            }
        }
    }

    /// Both shards may have a record of one transaction. A commit wins over an abort: a participant that has applied a
    /// commit keeps no record, and logs an abort when a late question comes.
    pub(crate) fn absorb_outcomes(&mut self, right: &State, reader: &dyn Reader, batch: &mut WriteBatch) {
        let moved =
            state::for_each(reader, Family::State, &local::all_outcomes(right.group), |key, value| {
                let (_, place) =
                    local::decode_outcome(key).expect("only outcomes are in the span of outcomes");
                let record = OutcomeRecord::decode(value).expect("an outcome record is written whole");
                match (self.known_outcome(reader, &record.txn), record.outcome) {
                    (Some(Outcome::Committed(_)), Outcome::Aborted) => return Ok(()),
                    (Some(Outcome::Aborted), Outcome::Committed(_)) => {
                        for class in live_classes(self.decided) {
                            batch.delete(Family::State, outcome_key(self.group, &record.txn, class));
                        }
                    }
                    _ => {}
                }
                self.put_outcome(place, record, batch);
                Ok(())
            });
        moved.expect("the data engine can be read");
    }
}
