//! Commit of several written shards in one round of replication (docs/decisions/0029).
//!
//! ```text
//!   Prepare --shards that were only read--> votes: a bound for the others
//!        |
//!   Prepare --every written shard at once; the coordinator's record names the others--> votes
//!        |                                 |                          |
//!        | refused, or no window           | a vote is missing        | all: committed at the greatest prepare_ts
//!        v                                 v                          v
//!   Resolve(Aborted) to all         Resolve(Aborted) at the     wait until it has passed: the client is answered here
//!                                   coordinator, then ask:      meanwhile all shards are told (see `conclude`)
//!                                   the first outcome stands
//! ```
//! Invariants:
//! - an abort is reported only if some shard will never prepare, the votes' windows do not intersect, or the
//!   coordinator has logged the abort;
//! - no participant gets `Resolve` for a commit before the coordinator has logged it, because recovery cannot collect
//!   the vote of a resolved participant (I-9).

use std::sync::Arc;

use futures::future::try_join_all;
use meridian_kv_api::{KvError, RetryReason};
use meridian_shard::{Outcome, ShardError};
use meridian_types::{Duration, Key, Timestamp};

use crate::call::{Failure, Resend};
use crate::commit::{Bounds, Part};
use crate::limits::{DATED_AHEAD_MAX, OUTCOME_WITHIN};
use crate::outcome::Sent;
use crate::two_phase::{TwoPhase, prepare_request};

/// A commit at an exact timestamp prepares no earlier than this before it, so that the leaders' leases reach it.
const PREPARED_AHEAD_MAX: Duration = Duration::from_millis(1_500);

/// True if the shard may log a prepare record although no vote arrived.
fn is_doubtful(failure: &Failure) -> bool {
    match failure {
        Failure::Unanswered
        | Failure::Refused(
            ShardError::OutcomeUnknown | ShardError::AlreadyDecided { outcome: Outcome::Committed(_) },
        ) => true,
        // `Prepare` is resent only after a refusal, so no other copy is in flight.
        Failure::Refused(_) | Failure::Moved | Failure::GaveUp(_) => false,
    }
}

impl TwoPhase {
    /// True if the one-round protocol applies. A single written shard needs only one round anyway. Staging chunks or
    /// waiting for a minimum timestamp would leave the other participants undecided for too long.
    pub(crate) fn fits_one_round(&self) -> bool {
        let is_small = |part: &Part| !part.is_big() && part.staged == 0;
        // After a merge, a load may have hidden the same keys at the merged shard, which would then vote for both
        // parts.
        let is_absorbed = |part: &Part| {
            let key = part.key.as_ref().filter(|_| part.writes.is_empty());
            key.and_then(|key| self.core.router.shard(key))
                .is_some_and(|now| now.group() != part.shard.group())
        };
        self.bounds.min == Timestamp::ZERO
            && !self.others.iter().chain([&self.coordinator]).any(is_absorbed)
            && self.others.iter().any(|part| part.key.is_some())
            && is_small(&self.coordinator)
            && self.others.iter().all(is_small)
    }

    /// Commits at `bounds.max`. `Decide` would raise its shard's floor to that future timestamp, so even big writes
    /// take this protocol. No shard prepares before all are staged.
    pub(crate) async fn run_exactly(mut self) -> Result<Timestamp, KvError> {
        let core = Arc::clone(&self.core);
        let parts = self.others.iter_mut().chain([&mut self.coordinator]);
        let staged = try_join_all(parts.map(|part| core.stage(self.id, part, &self.wait_limits))).await;
        if let Err(failure) = staged {
            core.roll_back(self.id, self.parts().map(Part::touched));
            return Err(failure.into());
        }
        core.wait_past(self.bounds.max.saturating_sub(PREPARED_AHEAD_MAX)).await;
        self.run_in_one_round().await
    }

    /// Runs until the outcome can be reported to the client.
    pub(crate) async fn run_in_one_round(self) -> Result<Timestamp, KvError> {
        let (core, wait_limits) = (Arc::clone(&self.core), self.wait_limits.clone());
        let ended = match self.ask_readers().await {
            Ok(bounds) => self.ask_writers(bounds).await,
            Err(failure) => Err(failure),
        };
        match ended {
            Ok(commit_ts) => {
                if self.bounds.is_exact {
                    // The outcome raises the shards' floors, and would make commits with a shorter lead miss.
                    core.wait_past(commit_ts).await;
                }
                core.start_in_background(self.settle(commit_ts));
                if let Ok(now) = core.now() {
                    wait_limits.note_commit_wait(commit_ts.since(now.earliest()));
                }
                core.wait_past(commit_ts).await;
                Ok(commit_ts)
            }
            Err(failure) => {
                let error = KvError::from(failure);
                if error != KvError::Ambiguous {
                    core.start_in_background(self.abort());
                }
                Err(error)
            }
        }
    }

    /// Collects the votes of shards that were only read. They log nothing, so recovery cannot ask them. Their bounds
    /// therefore go into the written shards' prepare records.
    async fn ask_readers(&self) -> Result<Bounds, Failure> {
        let readers: Vec<&Part> = self.others.iter().filter(|part| part.key.is_none()).collect();
        let make = |part: &Part| prepare_request(self.id, part, &self.outcome_key, self.bounds, &[]);
        let window =
            self.core.prepare_all(self.id, &readers, &self.wait_limits, Resend::Always, &make).await?;
        if self.bounds.is_exact && !(window.prepare_ts..=window.max_ts).contains(&self.bounds.max) {
            return Err(Failure::GaveUp(KvError::Retry { reason: RetryReason::NoTimestamp }));
        }
        // The transaction may have read commits that were in flight, and must follow them. They are applied by now, so
        // their timestamps have passed.
        let since = self.bounds.since.max(window.prepare_ts);
        Ok(Bounds { max: self.bounds.max.min(window.max_ts), since, ..self.bounds })
    }

    async fn ask_writers(&self, bounds: Bounds) -> Result<Timestamp, Failure> {
        let mut participants: Vec<Key> = self.others.iter().filter_map(|part| part.key.clone()).collect();
        if participants.is_empty() {
            // Only a record with participants is a staged decision.
            participants.push(self.outcome_key.clone());
        }
        let writers: Vec<&Part> =
            [&self.coordinator].into_iter().chain(&self.others).filter(|part| part.key.is_some()).collect();
        let make = |part: &Part| {
            let named =
                if part.shard.group() == self.coordinator.shard.group() { &participants[..] } else { &[] };
            prepare_request(self.id, part, &self.outcome_key, bounds, named)
        };
        let sent = self.core.about_to_send(self.id);
        match self.core.prepare_all(self.id, &writers, &self.wait_limits, Resend::IfRefused, &make).await {
            Ok(window) => match window.outcome() {
                Outcome::Committed(commit_ts) => Ok(commit_ts),
                Outcome::Aborted => Err(Failure::GaveUp(KvError::Retry { reason: RetryReason::NoTimestamp })),
            },
            Err(failure) if is_doubtful(&failure) => self.withdraw(sent).await,
            Err(failure) => Err(failure),
        }
    }

    /// Asks the coordinator to log an abort, and returns the outcome on record, since recovery may have been first.
    /// This is safe while a vote is missing: only this gateway could report a commit that is not on record.
    async fn withdraw(&self, sent: Sent) -> Result<Timestamp, Failure> {
        let outcome = async {
            if self.core.resolve(self.id, Outcome::Aborted, &self.coordinator).await {
                self.core.learn_outcome(sent, &self.coordinator.shard, &self.outcome_key).await
            } else {
                Err(Failure::GaveUp(KvError::Ambiguous))
            }
        };
        // Reaching the coordinator can take longer than a client should wait.
        tokio::time::timeout(OUTCOME_WITHIN, outcome)
            .await
            .unwrap_or(Err(Failure::GaveUp(KvError::Ambiguous)))
    }

    /// Tells the shards of the commit. Without `Conclude` the coordinator comes first: until it has logged the commit,
    /// recovery needs all votes.
    async fn settle(self, commit_ts: Timestamp) {
        // An entry with a future timestamp blocks later entries of its shard. A participant that closes timestamps
        // ahead votes for such a timestamp, so wait until it is nearly due.
        self.core.wait_past(commit_ts.saturating_sub(DATED_AHEAD_MAX)).await;
        if self.may_conclude() {
            return self.conclude(commit_ts).await;
        }
        let outcome = Outcome::Committed(commit_ts);
        // If the coordinator is unreachable, its recovery derives the same outcome from the votes.
        if self.core.resolve(self.id, outcome, &self.coordinator).await {
            self.tell_all(outcome).await;
        }
    }

    async fn abort(self) {
        self.core.resolve_all(self.id, Outcome::Aborted, &Vec::from_iter(self.parts())).await;
    }
}
