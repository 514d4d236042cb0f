//! Checks that travel with `Commit` or `Prepare` instead of a request before it (docs/decisions/0096).

use std::sync::Arc;

use meridian_kv_api::KvError;
use meridian_shard::{ReadSet, Request, Response, ShardError, WaitPolicy};
use meridian_tuning::{shortcut, tunable};
use meridian_types::{Duration, Gate, Timestamp, TxnId};

use crate::call::{Failure, Resend, Tries};
use crate::commit::Part;
use crate::gateway::Core;
use crate::limits::CHUNK_BYTES;
use crate::round::Attempt;
use crate::router::Shard;
use crate::txn::Txn;
use crate::wait_limits::WaitLimits;

shortcut! {
    /// The commit's own messages prove the reads.
    const CHECKS_IN_COMMIT;
}

tunable! {
    /// Larger or older read sets are validated before the commit. Comparing them may take long, and other shards would stay
    /// prepared meanwhile.
    const SPANS_MAX: usize = 256, small = 2;
    const SNAPSHOT_AGE_MAX: Duration = Duration::from_millis(500), small = Duration::from_millis(20);
}

impl Txn {
    /// Takes the reads and the assumptions that the commit's own messages can check.
    pub(crate) fn checks_for_commit(&self) -> Option<ReadSet> {
        if !self.core().is_open(Gate::Replication3) {
            return None;
        }
        let mut state = self.live().state.lock();
        let is_small =
            !state.buffer.is_empty() && !state.load.is_begun() && state.buffer.bytes() <= CHUNK_BYTES.get();
        if state.check_open().is_err()
            || !is_small
            || state.bounds.min > Timestamp::ZERO
            || !CHECKS_IN_COMMIT.is_allowed()
        {
            return None;
        }
        let mut reads = ReadSet::default();
        if state.view.has_read_set() {
            let is_young = !SNAPSHOT_AGE_MAX.is_exceeded_by(self.core().latest().since(state.view.at()));
            if !is_young || SPANS_MAX.is_exceeded_by(state.view.read_set().len()) {
                return None;
            }
            let (since, spans) = state.view.take()?;
            (reads.since, reads.spans) = (since, spans.iter().collect());
            // A shard that is only written knows nothing of the snapshot.
            state.bounds.since = state.bounds.since.max(since.next());
        }
        reads.expected = state.late.take_assumptions();
        Some(reads)
    }
}

/// The checks of a shard's part, which is added if the shard has none.
fn reads_at<'a>(parts: &'a mut Vec<Part>, shard: &Arc<Shard>) -> &'a mut ReadSet {
    let at = parts.iter().position(|part| part.shard.group() == shard.group()).unwrap_or_else(|| {
        parts.push(Part::new(Arc::clone(shard), None));
        parts.len() - 1
    });
    &mut parts[at].reads
}

impl Core {
    /// Gives each check to the part of its shard.
    pub(crate) async fn spread_checks(
        &self,
        reads: &ReadSet,
        parts: &mut Vec<Part>,
        tries: &mut Tries,
    ) -> Result<(), KvError> {
        for span in &reads.spans {
            let mut rest = Some(span.clone());
            while let Some(span) = rest.filter(|span| !span.is_empty()) {
                let route = self.route(&span.start, tries).await?;
                let there = reads_at(parts, &route.shard);
                there.since = reads.since;
                there.spans.push(span.intersect(&route.span));
                rest = route
                    .span
                    .end
                    .clone()
                    .filter(|end| span.encloses(end.as_bytes()))
                    .map(|end| span.starting_at(end));
            }
        }
        for expectation in &reads.expected {
            let route = self.route(&expectation.key, tries).await?;
            reads_at(parts, &route.shard).expected.push(expectation.clone());
        }
        Ok(())
    }

    /// Sends `Prepare` or `Decide`. If the leader cannot prove the reads from memory, they are compared with the
    /// stored versions first. That must not wait for a lock, because other parts may be prepared.
    pub(crate) async fn ask_with_checks(
        &self,
        id: TxnId,
        (part, first): (&Part, Option<Attempt>),
        wait_limits: &WaitLimits,
        resend: Resend,
        make: &(dyn Fn(&Part) -> Request + Sync),
    ) -> Result<Response, Failure> {
        let answer = self
            .ask_to_log(&part.shard, &mut Tries::with(wait_limits).after(first), resend, &|| make(part))
            .await;
        if !matches!(answer, Err(Failure::Refused(ShardError::Unproven))) {
            return answer;
        }
        Box::pin(async {
            let mut part = part.clone();
            self.compare_reads(id, &mut part, WaitPolicy::NoWait, wait_limits).await?;
            self.ask(&part.shard, &mut Tries::with(wait_limits), resend, &|| make(&part)).await
        })
        .await
    }
}
