//! Commit of several written shards in one round of replication (docs/decisions/0029).
//!
//! ```text
//!   Prepare --shards that were only read--> votes: a bound for the others
//!        |
//!   Prepare --every written shard at once; the coordinator's record names the others--> votes
//!        |                                 |                          |
//!        | refused, or no window           | somebody did not answer  | all: committed at the greatest prepare_ts
//!        v                                 v                          v
//!   Resolve(Aborted) to all         Resolve(Aborted) at the     wait until it has passed: the client is answered here
//!                                   coordinator, then ask:      meanwhile Resolve(s) at the coordinator, then at the
//!                                   the first outcome stands    others, then Forget
//! ```
//! Invariants: a transaction is reported as aborted only when some shard will never have a prepare record, when no timestamp
//! lies in all windows, or when the coordinator has that on record; no participant is told of a commit before the
//! coordinator has it on record, since from then on it can't be asked any more for what it has promised (I-9).

use std::sync::Arc;

use futures::future::{join_all, try_join_all};
use meridian_kv_api::{KvError, RetryReason};
use meridian_shard::{Outcome, Request, Response, ShardError, Vote};
use meridian_types::{Key, Timestamp};

use crate::call::{Failure, Resend, Tries, unexpected};
use crate::commit::{Bounds, Part};
use crate::limits::{DATED_AHEAD_MAX, OUTCOME_WITHIN};
use crate::two_phase::{TwoPhase, prepare_request};

/// True where a shard may have, or get, a prepare record although it has not voted.
fn is_doubtful(failure: &Failure) -> bool {
    match failure {
        Failure::Unanswered
        | Failure::Refused(
            ShardError::OutcomeUnknown | ShardError::AlreadyDecided { outcome: Outcome::Committed(_) },
        ) => true,
        // The only copy of the request that was not refused before.
        Failure::Refused(_) | Failure::Moved | Failure::GaveUp(_) => false,
    }
}

impl TwoPhase {
    /// One written shard commits in one round as it is; chunks are staged for too long, and a least timestamp may be too far
    /// away, for others to be left without a decision meanwhile.
    pub(crate) fn fits_one_round(&self) -> bool {
        let is_small = |part: &Part| !part.is_big() && part.staged == 0;
        // A load whose shard was absorbed may have hidden the same keys at the merged shard, which would vote for both parts.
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

    /// Runs to the moment at which the commit may be told.
    pub(crate) async fn run_in_one_round(self) -> Result<Timestamp, KvError> {
        let (core, patience) = (Arc::clone(&self.core), self.patience.clone());
        let ended = match self.ask_readers().await {
            Ok(bounds) => self.ask_writers(bounds).await,
            Err(failure) => Err(failure),
        };
        match ended {
            Ok(commit_ts) => {
                core.background(self.settle(commit_ts));
                if let Ok(now) = core.now() {
                    patience.note_commit_wait(commit_ts.since(now.earliest()));
                }
                core.wait_past(commit_ts).await;
                Ok(commit_ts)
            }
            Err(failure) => {
                let error = KvError::from(failure);
                if error != KvError::Ambiguous {
                    core.background(self.abort());
                }
                Err(error)
            }
        }
    }

    /// Shards that were only read log nothing, so that recovery could not ask them: what bounds their votes goes into the
    /// records of the others.
    async fn ask_readers(&self) -> Result<Bounds, Failure> {
        let readers = self.others.iter().filter(|part| part.key.is_none());
        let votes = readers.map(|part| async {
            let make = || prepare_request(self.id, part, &self.outcome_key, self.bounds, &[]);
            self.vote(part, Resend::Always, &make).await
        });
        let window = try_join_all(votes).await?.into_iter().fold(Vote::ANY, Vote::and);
        // What was read there may have been in flight then. It has been applied since, so that its time has passed.
        let since = self.bounds.since.max(window.prepare_ts);
        Ok(Bounds { max: self.bounds.max.min(window.max_ts), since, ..self.bounds })
    }

    async fn ask_writers(&self, bounds: Bounds) -> Result<Timestamp, Failure> {
        let participants: Vec<Key> = self.others.iter().filter_map(|part| part.key.clone()).collect();
        let coordinator = std::iter::once((&self.coordinator, &participants[..]));
        let writers = self.others.iter().filter(|part| part.key.is_some()).map(|part| (part, &[][..]));
        let votes = coordinator.chain(writers).map(|(part, participants)| async move {
            let make = || prepare_request(self.id, part, &self.outcome_key, bounds, participants);
            self.vote(part, Resend::IfRefused, &make).await
        });
        match try_join_all(votes).await {
            Ok(votes) => match votes.into_iter().fold(Vote::ANY, Vote::and).outcome() {
                Outcome::Committed(commit_ts) => Ok(commit_ts),
                Outcome::Aborted => Err(Failure::GaveUp(KvError::Retry { reason: RetryReason::NoTimestamp })),
            },
            Err(failure) if is_doubtful(&failure) => self.withdraw().await,
            Err(failure) => Err(failure),
        }
    }

    async fn vote(
        &self,
        part: &Part,
        resend: Resend,
        make: &(dyn Fn() -> Request + Sync),
    ) -> Result<Vote, Failure> {
        match self.core.ask(&part.shard, &mut Tries::with(&self.patience), resend, make).await? {
            Response::Voted(vote) => Ok(vote),
            other => Err(Failure::GaveUp(unexpected("Prepare", &other))),
        }
    }

    /// Has the coordinator log an abort, unless recovery was faster and has logged an outcome. That is allowed as long as
    /// this gateway has not heard all votes: nobody else would tell of a commit that is not on record.
    async fn withdraw(&self) -> Result<Timestamp, Failure> {
        let outcome = async {
            if self.core.resolve(self.id, Outcome::Aborted, &self.coordinator).await {
                self.core.learn_outcome(self.id, &self.outcome_key).await
            } else {
                Err(Failure::GaveUp(KvError::Ambiguous))
            }
        };
        // Telling the coordinator may take longer than a client waits.
        tokio::time::timeout(OUTCOME_WITHIN, outcome)
            .await
            .unwrap_or(Err(Failure::GaveUp(KvError::Ambiguous)))
    }

    /// The votes are worth nothing without their transaction's gateway until the coordinator has the outcome on record.
    async fn settle(self, commit_ts: Timestamp) {
        // An entry that is dated ahead holds up what follows it in its shard. One from a shard that closes ahead of its clock
        // comes when it is due.
        self.core.wait_past(commit_ts.saturating_sub(DATED_AHEAD_MAX)).await;
        let outcome = Outcome::Committed(commit_ts);
        // Should it not be reached, its recovery finds the same.
        if self.core.resolve(self.id, outcome, &self.coordinator).await {
            self.tell_all(outcome).await;
        }
    }

    async fn abort(self) {
        let parts = self.others.iter().chain([&self.coordinator]);
        join_all(parts.map(|part| self.core.resolve(self.id, Outcome::Aborted, part))).await;
    }
}
