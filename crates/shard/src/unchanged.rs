//! Answers [`ReadOp::Unchanged`] from memory, for the result cache (docs/decisions/0087).
//!
//! The read is admitted like any other at its timestamp (I-8), so this replica has applied every commit that matters.
//! A span is unchanged if the shard has no later commit at all, or if the keys of all later commits are known and lie
//! elsewhere. A replica lists the keys that it applies only while it is being asked. None of this is replicated state.
//!
//! A replica confirms no read from before its own start or its leader's. Such a read may have seen a commit that was
//! lost with a majority (docs/decisions/0057), which leaves no trace here.

use std::collections::VecDeque;

use meridian_tuning::tunable;
use meridian_types::{Duration, Key, Span, Timestamp};

use crate::apply::Content;
use crate::command::Command;
use crate::planted::Planted;
use crate::recent::Recent;
use crate::replica::Replica;
use crate::{Now, ReadOp, ReadResult, Response};

/// Keys are listed for this long after the last question.
const WATCH_FOR: Duration = Duration::from_secs(60);

tunable! {
    /// The newest writes are also kept in log order. A frequent question then need not pass all old keys of its span.
    const TAIL_MAX: usize = 1_024, small = 4;

    /// Up to so many new writes, going through them is cheaper than a search by key.
    const TAIL_SHORT: usize = 32, small = 1;
}

/// The keys that one request may examine under the replica's lock: some tenths of a millisecond.
const STEPS_MAX: usize = 32_768;

/// A replica's knowledge of its latest writes.
#[derive(Debug, Default)]
pub(crate) struct Watch {
    /// The oldest read that can be confirmed; `None` until the clock is read.
    from: Option<Timestamp>,
    listed: Option<Box<Listed>>,
}

#[derive(Debug)]
struct Listed {
    until: Timestamp,
    recent: Recent,
    /// Has all writes above `tail_since`.
    tail: VecDeque<Written>,
    tail_since: Timestamp,
}

#[derive(Debug)]
struct Written {
    key: Key,
    at: Timestamp,
    /// The greatest timestamp up to this place in the log, in which commits do not ascend.
    greatest: Timestamp,
}

impl Watch {
    /// Dates the start, or the last [`Watch::reset`].
    pub(crate) fn begin(&mut self, now: Now) {
        if self.from.is_none() {
            self.from = now.tt.map(|tt| tt.latest());
        }
    }

    /// Forgets everything, because the shard has another leader, other keys or another past.
    pub(crate) fn reset(&mut self) {
        *self = Watch::default();
    }

    /// True if a commit at `at` must be reported.
    pub(crate) fn is_listing(&mut self, at: Timestamp) -> bool {
        self.listed.take_if(|listed| listed.until < at);
        self.listed.is_some()
    }

    /// Records applied versions. The keys are copied, because each may keep a large message alive.
    pub(crate) fn wrote<'k>(&mut self, versions: impl Iterator<Item = (&'k Key, Timestamp)>) {
        let Some(listed) = &mut self.listed else { return };
        for (key, at) in versions {
            listed.recent.record(std::iter::once((key, at)));
            let key = Key::copy_from(key.as_bytes());
            let greatest = listed.tail.back().map_or(at, |last| last.greatest.max(at));
            if TAIL_MAX.is_reached_by(listed.tail.len())
                && let Some(oldest) = listed.tail.pop_front()
            {
                listed.tail_since = listed.tail_since.max(oldest.at);
            }
            listed.tail.push_back(Written { key, at, greatest });
        }
    }

    /// Records versions up to `at` of unknown keys in `spans`.
    pub(crate) fn wrote_in(&mut self, spans: &[Span], at: Timestamp) {
        if let Some(listed) = self.listed.as_mut().filter(|_| !spans.is_empty()) {
            listed.recent.wrote_in(spans, &[], at);
            listed.tail_since = listed.tail_since.max(at);
        }
    }
}

impl Listed {
    fn new(since: Timestamp) -> Box<Self> {
        Box::new(Listed {
            until: Timestamp::ZERO,
            recent: Recent::new(since),
            tail: VecDeque::new(),
            tail_since: since,
        })
    }

    /// Whether the span has no version in `(since, at]`; `None` if the lists cannot tell.
    fn is_unwritten(&self, span: &Span, since: Timestamp, at: Timestamp, steps: &mut usize) -> Option<bool> {
        let mut newer = self.tail.range(self.tail.partition_point(|written| written.greatest <= since)..);
        let has_all = since >= self.tail_since;
        if !has_all || TAIL_SHORT.is_exceeded_by(newer.len()) {
            let known = self.recent.is_unwritten(span, since, steps);
            if known.is_some() || !has_all {
                return known;
            }
        }
        *steps = steps.checked_sub(newer.len())?;
        Some(
            !newer.any(|written| {
                since < written.at && written.at <= at && span.contains(written.key.as_bytes())
            }),
        )
    }
}

/// True for a request of nothing but [`ReadOp::Unchanged`].
pub(crate) fn asks_for_changes(ops: &[ReadOp]) -> bool {
    !ops.is_empty() && ops.iter().all(|op| matches!(op, ReadOp::Unchanged { .. }))
}

impl Replica {
    /// Answers a read of [`ReadOp::Unchanged`] that was admitted at `at`.
    pub(crate) fn answer_unchanged(&mut self, ops: &[ReadOp], at: Timestamp, now: Now) -> Response {
        let leads = self.paxos.leadership(now).is_some();
        let (state, config) = (&mut self.state, &self.config);
        let is_lead = |content: &Content| matches!(content, Content::Command { command: Command::Lead, .. });
        let from = state.watch.from.filter(|_| !state.queue.iter().any(|entry| is_lead(&entry.content)));
        let last_commit = state.last_commit;
        let looks_unwritten = config.has(Planted::SplitResetsLastCommit) && last_commit <= state.floor;
        let listed = state.watch.listed.get_or_insert_with(|| Listed::new(last_commit));
        listed.until = listed.until.max(at + WATCH_FOR);
        let of_leader = self.leader.as_ref().filter(|_| leads).map(|leader| &leader.recent);
        let mut steps = STEPS_MAX;
        let mut is_unchanged = |op: &ReadOp| {
            let ReadOp::Unchanged { ref span, since } = *op else { return false };
            let known = match from {
                Some(from) if since >= from && last_commit <= since => Some(true),
                Some(from) if since >= from => (listed.is_unwritten(span, since, at, &mut steps))
                    .or_else(|| of_leader?.is_unwritten(span, since, &mut steps)),
                _ => None,
            };
            looks_unwritten || known.unwrap_or(config.has(Planted::ForgottenIsUnchanged))
        };
        let results = ops.iter().map(|op| ReadResult::Changed(!is_unchanged(op))).collect();
        Response::Read { results, read_ts: at, registration: None, was_queued: false }
    }
}

#[cfg(test)]
mod tests {
    use meridian_types::SeededRng;

    use super::*;

    #[test]
    fn no_written_span_passes_for_unwritten() {
        let (key, ts) = (|n: u64| Key::new(n.to_be_bytes().to_vec()), Timestamp::from_nanos);
        let mut watch = Watch { from: None, listed: Some(Listed::new(ts(0))) };
        let (mut rng, mut all, mut confirmed) = (SeededRng::new(1), Vec::new(), 0);
        for now in 100..40_000 {
            let (n, at) = (rng.below(1 << 20), now - rng.below(20));
            all.push((n, at));
            if now % 25_000 == 0 {
                watch.wrote_in(&[Span::point(&key(n))], ts(at));
            } else {
                watch.wrote([(&key(n), ts(at))].into_iter());
            }
            if now % 40 == 0 {
                let (since, start) = (now.saturating_sub(1 << rng.below(16)), rng.below(1 << 20));
                let keys = start..start + (1 << rng.below(18));
                let (span, mut steps) = (Span::new(key(keys.start), Some(key(keys.end))), STEPS_MAX);
                if watch.listed.as_ref().unwrap().is_unwritten(&span, ts(since), ts(now), &mut steps)
                    == Some(true)
                {
                    assert!(!all.iter().any(|(n, at)| *at > since && keys.contains(n)), "at {now}");
                    confirmed += 1;
                }
            }
        }
        assert!(confirmed > 500, "{confirmed}");
    }
}
