//! Finds out how a commit has ended whose answer was lost (docs/decisions/0102).
//!
//! Invariant: an abort is reported only if one is on record under the commit's key, and the group that got the commit
//! has no record of a commit, and has dropped none since the commit was sent.

use meridian_kv_api::KvError;
use meridian_shard::{AbortReason, OUTCOME_KEPT, Outcome, Request, Response, ShardError};
use meridian_types::{Gate, GroupId, Key, Timestamp, TxnId};

use crate::call::{Failure, Resend, Tries, unexpected};
use crate::gateway::Core;
use crate::limits::OUTCOME_WITHIN;
use crate::router::Shard;

/// A commit that is about to be sent. A pause of any length may follow, so its time is taken first.
#[derive(Clone, Copy)]
pub(crate) struct Sent {
    id: TxnId,
    /// Zero if the clock was unsure.
    at: Timestamp,
}

impl Core {
    /// Precedes the first request that may commit a transaction.
    pub(crate) fn about_to_send(&self, id: TxnId) -> Sent {
        Sent { id, at: self.now().map_or(Timestamp::ZERO, |now| now.earliest()) }
    }

    /// Extracts the commit timestamp from the reply to `Commit` or `Decide`. Queries the outcome if the reply is lost
    /// or inconclusive.
    pub(crate) async fn committed(
        &self,
        sent: Sent,
        asked: &Shard,
        key: &Key,
        answer: Result<Response, Failure>,
    ) -> Result<Timestamp, Failure> {
        match answer {
            Ok(Response::Committed { commit_ts, .. }) => Ok(commit_ts),
            Ok(other) => Err(Failure::GaveUp(unexpected("a commit", &other))),
            Err(Failure::Refused(ShardError::AlreadyDecided { outcome: Outcome::Committed(commit_ts) })) => {
                self.wait_past(commit_ts).await;
                Ok(commit_ts)
            }
            Err(Failure::Unanswered | Failure::Refused(ShardError::OutcomeUnknown)) => {
                let outcome =
                    tokio::time::timeout(OUTCOME_WITHIN, self.learn_outcome(sent, asked, key)).await;
                outcome.unwrap_or(Err(Failure::GaveUp(KvError::Ambiguous)))
            }
            Err(failure) => Err(failure),
        }
    }

    /// The outcome of a commit that was sent to the shard `asked`. A shard without a record logs an abort, so the
    /// answer is final.
    pub(crate) async fn learn_outcome(
        &self,
        sent: Sent,
        asked: &Shard,
        key: &Key,
    ) -> Result<Timestamp, Failure> {
        let mut tries = Tries::within(OUTCOME_WITHIN);
        let (mut group, mut outcome) = self.query_outcome(sent, key, true, &mut tries).await?;
        if outcome == Some(Outcome::Aborted) && group != asked.group() {
            // A split may have left the record behind. A group keeps its first key for as long as it exists.
            (group, outcome) =
                self.query_outcome(sent, &asked.descriptor.span.start, false, &mut tries).await?;
        }
        match outcome {
            Some(Outcome::Committed(commit_ts)) => {
                // The leader that logged the commit may have died during commit wait.
                self.wait_past(commit_ts).await;
                Ok(commit_ts)
            }
            // A leader of an earlier release does not say that the record may have expired.
            _ if !self.is_open(Gate::Replication6) && self.latest() > sent.at + OUTCOME_KEPT => {
                Err(Failure::GaveUp(KvError::Ambiguous))
            }
            _ if group == asked.group() => {
                Err(Failure::Refused(ShardError::Aborted { reason: AbortReason::ByRecovery }))
            }
            // The group was merged away, and a later split may have parted its records from all of its keys.
            _ => Err(Failure::GaveUp(KvError::Ambiguous)),
        }
    }

    /// Asks the shard of a key, and returns its group with the answer. With `abort_unknown` it asks until there is an
    /// outcome.
    async fn query_outcome(
        &self,
        sent: Sent,
        key: &Key,
        abort_unknown: bool,
        tries: &mut Tries,
    ) -> Result<(GroupId, Option<Outcome>), Failure> {
        let ambiguous = |_| Failure::GaveUp(KvError::Ambiguous);
        let make =
            || Request::QueryOutcome { id: sent.id, key: key.clone(), abort_unknown, sent: Some(sent.at) };
        loop {
            let shard = self.route(key, tries).await.map_err(ambiguous)?.shard;
            match self.ask(&shard, tries, Resend::Always, &make).await {
                Ok(Response::Outcome(None)) if abort_unknown => {}
                Ok(Response::Outcome(outcome)) => return Ok((shard.group(), outcome)),
                Ok(other) => return Err(Failure::GaveUp(unexpected("QueryOutcome", &other))),
                Err(Failure::Refused(ShardError::BelowHorizon { .. })) => {
                    return Err(Failure::GaveUp(KvError::Ambiguous));
                }
                Err(Failure::Refused(_) | Failure::Moved | Failure::Unanswered) => {}
                Err(Failure::GaveUp(error)) => return Err(ambiguous(error)),
            }
            tries.pause(self, "the outcome of a commit is not known").await.map_err(ambiguous)?;
        }
    }
}
