//! Two-phase commit, driven by the gateway (Spanner, section 4.2.1).
//!
//! Most multi-shard transactions commit in one round of replication; see `one_round`. This module handles the rest: one
//! written shard with read-only participants, writes staged in chunks, commits with a minimum timestamp, and parts whose
//! names recovery could mistake.
//!
//! ```text
//!   (Stage*) Prepare --every participant at once--> votes --> window
//!        | any failure                                |  empty
//!        v                                            v
//!     Resolve(Aborted), Rollback  <-------------------+
//!                                                     |
//!     Decide(window) at the coordinator --------------+--> committed at s: the client is answered here
//!        | no answer                                                     |
//!        v                                                               v
//!     QueryOutcome until known, or Ambiguous                Resolve(s) to all, then Forget
//! ```
//! Invariants:
//! - `Decide` is sent only after all votes have arrived;
//! - an abort is announced only if no `Decide` can succeed: none was sent, it was refused, or the coordinator has
//!   logged an abort;
//! - if the outcome is unknown, the gateway sends nothing and leaves the transaction to the shards' recovery.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures::future::{join_all, try_join_all};
use meridian_kv_api::{KvError, RetryReason};
use meridian_shard::{Outcome, Request, Response, ShardError, Vote};
use meridian_tuning::shortcut;
use meridian_types::{Gate, Key, Timestamp, TxnId};
use smallvec::SmallVec;

use crate::call::{Failure, Resend, Tries, unexpected};
use crate::commit::{Bounds, Part};
use crate::gateway::Core;
use crate::limits::BACKGROUND_WITHIN;
use crate::planted::Planted;
use crate::round::{Attempt, Round};
use crate::wait_limits::WaitLimits;

shortcut! {
    /// Several written shards commit by their prepare records alone.
    const ONE_ROUND;
}

/// Builds a shard's `Prepare`. `participants` is empty except for the coordinator of a one-round commit.
pub(crate) fn prepare_request(
    id: TxnId,
    part: &Part,
    coordinator: &Key,
    bounds: Bounds,
    participants: &[Key],
) -> Request {
    Request::Prepare {
        txn: part.txn(id),
        writes: part.writes.clone(),
        staged_chunks: part.staged,
        coordinator: coordinator.clone(),
        max_ts: bounds.max,
        since: bounds.since,
        participants: participants.to_vec(),
        reads: part.reads.clone(),
        is_prompt: bounds.is_prompt,
        is_exact: bounds.is_exact,
    }
}

/// The gateway's state of one two-phase commit.
pub(crate) struct TwoPhase {
    pub(crate) core: Arc<Core>,
    pub(crate) id: TxnId,
    pub(crate) coordinator: Part,
    /// A written key of the coordinator's shard: where the outcome is found.
    pub(crate) outcome_key: Key,
    pub(crate) others: Vec<Part>,
    pub(crate) bounds: Bounds,
    pub(crate) wait_limits: WaitLimits,
    /// See [`overlap`].
    is_misrouted: bool,
}

/// True if a written part begins among the keys of another, so that one of their routes is stale. The name of the one
/// may then pass for the other's, and recovery would count one vote twice.
fn overlap(parts: &[Part]) -> bool {
    let mut reaches: SmallVec<[(&Key, &Key); 4]> = SmallVec::new();
    for part in parts {
        let Some(key) = &part.key else { continue };
        let last = part.writes.last().map_or(key, |write| key.max(&write.key));
        reaches.push((&part.shard.descriptor.span.start, last));
    }
    reaches.sort_unstable();
    !reaches.is_sorted_by(|(_, last), (start, _)| last < start)
}

impl TwoPhase {
    /// The coordinator is a written shard: one that this node leads, since that saves a round trip, else the one with
    /// the most bytes, which then travel only once.
    pub(crate) fn new(
        core: Arc<Core>,
        id: TxnId,
        mut parts: Vec<Part>,
        mut bounds: Bounds,
        wait_limits: WaitLimits,
    ) -> Self {
        bounds.is_prompt = bounds.min == Timestamp::ZERO
            && (bounds.is_prompt || !bounds.is_exact)
            && !parts.iter().any(Part::is_big)
            && core.latest().as_nanos() >= core.slow_until.load(Ordering::Relaxed);
        let is_misrouted = overlap(&parts);
        core.name_by_borders(&mut parts);
        let rank = |part: &Part| (part.key.is_some(), part.shard.leader() == Some(core.node), part.bytes);
        let best = (0..parts.len()).rev().max_by_key(|i| rank(&parts[*i])).expect("a transaction has parts");
        let coordinator = parts.remove(best);
        let outcome_key = coordinator.key.clone().expect("a transaction that wrote has a written part");
        TwoPhase { core, id, coordinator, outcome_key, others: parts, bounds, wait_limits, is_misrouted }
    }

    /// True if recovery gets each participant's own vote by its name, on which a commit in one round depends. After a
    /// merge, a leader from before version 6 answers for its first key that the transaction is aborted.
    pub(crate) fn has_sure_names(&self) -> bool {
        let is_named_by_border = |part: &Part| {
            let start = &part.shard.descriptor.span.start;
            part.key.as_ref() == Some(start) && part.writes.first().is_none_or(|write| write.key != *start)
        };
        !self.is_misrouted
            && (self.core.is_open(Gate::Replication6) || !self.others.iter().any(is_named_by_border))
    }

    /// Runs until the decision. The participants are told in the background.
    pub(crate) async fn run(mut self) -> Result<Timestamp, KvError> {
        // A shard that was only written has not seen the snapshot's timestamp. Waiting until it has passed keeps the
        // commit above it.
        self.core.wait_past(self.bounds.above).await;
        if self.bounds.is_exact {
            // An exact commit has no second round to fall back on.
            if self.is_misrouted {
                self.parts().for_each(|part| self.core.router.forget(&part.shard));
                self.tell(Outcome::Aborted);
                return Err(Failure::Moved.into());
            }
            return Box::pin(self.run_exactly()).await;
        }
        if self.fits_one_round() && self.has_sure_names() && ONE_ROUND.is_allowed() {
            return self.run_in_one_round().await;
        }
        let decided = match self.prepare().await {
            Ok(window) => self.decide(window).await,
            Err(failure) => Err(failure),
        };
        match decided {
            Ok(commit_ts) => {
                self.tell(Outcome::Committed(commit_ts));
                Ok(commit_ts)
            }
            Err(failure) => {
                let error = KvError::from(failure);
                if error != KvError::Ambiguous {
                    self.tell(Outcome::Aborted);
                }
                Err(error)
            }
        }
    }

    /// First phase. The coordinator stages its writes meanwhile.
    async fn prepare(&mut self) -> Result<Vote, Failure> {
        let (core, id, wait_limits, bounds) = (&self.core, self.id, &self.wait_limits, self.bounds);
        let votes = async {
            try_join_all(
                self.others
                    .iter_mut()
                    .filter(|part| part.is_big())
                    .map(|part| core.stage(id, part, wait_limits)),
            )
            .await?;
            let make = |part: &Part| prepare_request(id, part, &self.outcome_key, bounds, &[]);
            core.prepare_all(id, &Vec::from_iter(&self.others), wait_limits, Resend::Always, &make).await
        };
        let (votes, ()) = futures::try_join!(votes, core.stage(id, &mut self.coordinator, wait_limits))?;
        let window = votes.and(Vote { prepare_ts: bounds.min, max_ts: bounds.max });
        if window.prepare_ts > window.max_ts {
            return Err(Failure::GaveUp(KvError::Retry { reason: RetryReason::NoTimestamp }));
        }
        Ok(window)
    }

    /// Second phase, up to the moment at which the transaction is committed.
    async fn decide(&self, window: Vote) -> Result<Timestamp, Failure> {
        let participants: Vec<Key> = self.others.iter().filter_map(|part| part.key.clone()).collect();
        let make = |part: &Part| Request::Decide {
            txn: part.txn(self.id),
            writes: part.writes.clone(),
            staged_chunks: part.staged,
            reads: part.reads.clone(),
            window,
            participants: participants.clone(),
        };
        let sent = self.core.about_to_send(self.id);
        let answer = self
            .core
            .ask_with_checks(self.id, (&self.coordinator, None), &self.wait_limits, Resend::IfRefused, &make)
            .await;
        if let Ok(Response::Committed { waited, .. }) = &answer {
            self.wait_limits.note_commit_wait(*waited);
        }
        let commit_ts = self.core.committed(sent, &self.coordinator.shard, &self.outcome_key, answer).await?;
        assert!(
            window.prepare_ts <= commit_ts && commit_ts <= window.max_ts,
            "the coordinator chose {commit_ts} outside of [{}, {}]",
            window.prepare_ts,
            window.max_ts
        );
        Ok(commit_ts)
    }

    /// Sends the outcome to all participants before the client hears it, so that its next NOWAIT finds the rows free.
    /// Their answers are awaited in the background.
    fn tell(self, outcome: Outcome) {
        let core = Arc::clone(&self.core);
        core.start_in_background(self.tell_all(outcome));
    }

    pub(crate) async fn tell_all(self, outcome: Outcome) {
        let (core, id) = (&self.core, self.id);
        let told = core.resolve_all(id, outcome, &Vec::from_iter(&self.others)).await;
        match outcome {
            Outcome::Aborted => core.roll_back(id, [self.coordinator.touched()]),
            Outcome::Committed(_) => {
                // The coordinator keeps the outcome until every written participant has applied it (I-9).
                let everyone =
                    self.others.iter().zip(told).all(|(part, was_told)| was_told || part.key.is_none());
                // Without such participants there is no record to forget.
                if everyone && self.others.iter().any(|part| part.key.is_some()) {
                    let mut tries = Tries::within(BACKGROUND_WITHIN);
                    let make = || Request::Forget { id, key: self.outcome_key.clone() };
                    // If this fails, the coordinator's recovery repeats it.
                    let _ = core.ask_key(&self.outcome_key, &mut tries, Resend::Always, &make).await;
                }
            }
        }
    }
}

impl Core {
    /// Sends the outcome to a participant. Returns `false` on failure; the participant's recovery then asks the
    /// coordinator.
    pub(crate) async fn resolve(&self, id: TxnId, outcome: Outcome, part: &Part) -> bool {
        self.resolve_all(id, outcome, &[part]).await == [true]
    }

    /// Like [`Core::resolve`], for each of the parts.
    pub(crate) async fn resolve_all(&self, id: TxnId, outcome: Outcome, parts: &[&Part]) -> Vec<bool> {
        self.tell_parts(parts, &|part| Request::Resolve { id, outcome, key: part.key.clone() }).await
    }

    /// Sends `Prepare` to all parts at once. Returns the intersection of their votes, or the first failure.
    pub(crate) async fn prepare_all(
        &self,
        id: TxnId,
        parts: &[&Part],
        wait_limits: &WaitLimits,
        resend: Resend,
        make: &(dyn Fn(&Part) -> Request + Sync),
    ) -> Result<Vote, Failure> {
        let responses = match self.begin_round(parts, wait_limits, make).await {
            Round::Answered(responses) => responses,
            Round::Open(attempts) => {
                let asks = attempts.into_iter().enumerate().map(|(at, mut first)| async move {
                    loop {
                        match self
                            .ask_with_checks(id, (parts[at], first.take()), wait_limits, resend, make)
                            .await
                        {
                            // The leader changed. If the record has reached the log, the new leader votes from it.
                            Err(Failure::Refused(ShardError::OutcomeUnknown)) if resend == Resend::Always => {
                            }
                            Err(Failure::Unanswered) if self.has(Planted::LostIsRefused) => {
                                return Err(Failure::Moved);
                            }
                            answer => return answer,
                        }
                    }
                });
                try_join_all(asks).await?
            }
        };
        responses.into_iter().try_fold(Vote::ANY, |window, response| match response {
            Response::Voted(vote) => Ok(window.and(vote)),
            other => Err(Failure::GaveUp(unexpected("Prepare", &other))),
        })
    }

    /// Sends an idempotent request to all parts at once. Returns for each whether it has succeeded.
    pub(crate) async fn tell_parts(
        &self,
        parts: &[&Part],
        make: &(dyn Fn(&Part) -> Request + Sync),
    ) -> Vec<bool> {
        let Round::Open(attempts) = self.begin_round(parts, &WaitLimits::default(), make).await else {
            return vec![true; parts.len()];
        };
        let tell = |(at, first): (usize, _)| async move {
            self.tell_part(parts[at], first, &|| make(parts[at])).await
        };
        join_all(attempts.into_iter().enumerate().map(tell)).await
    }

    /// Goes on with one part, wherever its key has moved.
    async fn tell_part(
        &self,
        part: &Part,
        first: Option<Attempt>,
        make: &(dyn Fn() -> Request + Sync),
    ) -> bool {
        let mut tries = Tries::within(BACKGROUND_WITHIN).after(first);
        match (self.ask(&part.shard, &mut tries, Resend::Always, make).await, &part.key) {
            (Ok(_), _) => true,
            (Err(Failure::Moved), Some(key)) => {
                self.ask_key(key, &mut tries, Resend::Always, make).await.is_ok()
            }
            (Err(_), _) => false,
        }
    }
}
