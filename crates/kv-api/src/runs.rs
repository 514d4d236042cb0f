//! The runs of a cluster's history (docs/decisions/0108). Nothing here waits, sends or reads a clock.
//!
//! ```text
//!   |---- run a ----|  gap  |-------- run b --------|  gap  |--- run c --->   time
//! ```
//! A cluster *vouches* before it tells a follower of its commits: it commits the present as the end of its last run.
//! Data directories that were set back have an earlier end, and go on in a new run. So a follower that knows more of a
//! run than the cluster does has seen another history.

use std::sync::Arc;

use bytes::{Buf, Bytes};
use meridian_types::{Duration, Timestamp};

/// An open site vouches at least this often.
pub const VOUCH_EVERY: Duration = Duration::from_secs(5);

/// A history that was not set back has no commit further into a gap: [`VOUCH_EVERY`], a site lease, and a margin.
const UNVOUCHED_MAX: Duration = Duration::from_secs(15);

/// Older runs are forgotten, and then count as those of another history.
const RUNS_MAX: usize = 1_024;

/// The size of a stored run.
const RUN_BYTES: usize = 32;

/// A stretch of time in which the cluster has lost no commit.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Run {
    /// A random number, never zero.
    pub id: u64,
    /// Zero for the first run, which covers all earlier time.
    pub begin: Timestamp,
    /// The cluster has vouched for its commits up to here.
    pub end: Timestamp,
    /// Set if the run began by a promotion or a recovery, which gave up the commits between this and `begin`.
    pub cut: Option<Timestamp>,
}

impl Run {
    fn words(&self) -> [u64; 4] {
        [self.id, self.begin.as_nanos(), self.end.as_nanos(), self.cut.unwrap_or(Timestamp::MAX).as_nanos()]
    }

    fn read(mut bytes: &[u8]) -> Run {
        let id = bytes.get_u64();
        let [begin, end, cut] = std::array::from_fn(|_| Timestamp::from_nanos(bytes.get_u64()));
        Run { id, begin, end, cut: Some(cut).filter(|cut| *cut < Timestamp::MAX) }
    }
}

/// The runs of one history. Invariant: there is at least one, and each begins after the one before has ended.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Runs(Arc<[Run]>);

fn is_ordered(runs: &[Run]) -> bool {
    !runs.is_empty()
        && runs.iter().all(|run| run.begin <= run.end)
        && runs.windows(2).all(|pair| pair[0].end < pair[1].begin)
}

impl Runs {
    fn of(runs: &[Run]) -> Runs {
        assert!(is_ordered(runs), "H-1: runs follow one another: {runs:?}");
        Runs(runs[runs.len().saturating_sub(RUNS_MAX)..].into())
    }

    /// The history of a cluster that vouches for the first time.
    pub fn first(id: u64, now: Timestamp) -> Runs {
        Runs::of(&[Run { id, begin: Timestamp::ZERO, end: now, cut: None }])
    }

    /// The present run.
    pub fn last(&self) -> Run {
        self.0[self.0.len() - 1]
    }

    /// The runs after a node has vouched for `now`. The node has been awake since `woke`. It cannot know what happened
    /// before, so it extends the last run only if that reaches its waking, and otherwise begins the run `id`.
    #[must_use]
    pub fn vouched(&self, woke: Timestamp, now: Timestamp, id: u64) -> Runs {
        let (mut runs, mut last) = (self.0.to_vec(), self.last());
        if last.end < woke {
            runs.push(Run { id, begin: woke, end: now.max(woke), cut: None });
            return Runs::of(&runs);
        }
        runs.pop();
        // This node may have woken, and committed, before the one that began the run.
        if last.cut.is_none() && runs.last().is_some_and(|before| before.end < woke) {
            last.begin = last.begin.min(woke);
        }
        runs.push(Run { end: last.end.max(now), ..last });
        Runs::of(&runs)
    }

    fn clipped(&self, cut: Timestamp) -> Vec<Run> {
        let kept = self.0.iter().filter(|run| run.begin <= cut);
        kept.map(|run| Run { end: run.end.min(cut), ..*run }).collect()
    }

    /// The history up to `cut`; `None` if those runs are forgotten.
    pub fn until(&self, cut: Timestamp) -> Option<Runs> {
        Some(self.clipped(cut)).filter(|runs| !runs.is_empty()).map(|runs| Runs::of(&runs))
    }

    /// Gives up the commits above `cut`, and goes on in the run `id`, from `begin` or just above the cut.
    #[must_use]
    pub fn cut(&self, cut: Timestamp, begin: Timestamp, id: u64) -> Runs {
        // The runs that go take their own cuts with them.
        let lowest =
            self.0.iter().filter(|run| run.begin > cut).filter_map(|run| run.cut).fold(cut, Ord::min);
        let (mut runs, begin) = (self.clipped(cut), begin.max(cut.next()));
        runs.push(Run { id, begin, end: begin, cut: Some(lowest) });
        Runs::of(&runs)
    }

    /// True if this history contains the one that a follower was told of, in the run `id` and up to `at` (H-1).
    pub fn has(&self, id: u64, at: Timestamp) -> bool {
        self.0.iter().any(|run| run.id == id && at <= run.end)
    }

    /// The timestamp up to which two histories are known to agree; zero if they share no run.
    pub fn shared_until(&self, other: &Runs) -> Timestamp {
        let shared = |run: &Run| Some(other.0.iter().find(|theirs| theirs.id == run.id)?.end.min(run.end));
        self.0.iter().rev().find_map(shared).unwrap_or_default()
    }

    /// The end of the run before `at`, if `at` lies between two runs.
    fn gap_start(&self, at: Timestamp) -> Option<Timestamp> {
        self.0.windows(2).find(|pair| pair[0].end < at && at < pair[1].begin).map(|pair| pair[0].end)
    }

    /// True if a promotion or a recovery has given up the commits at `at`.
    pub fn is_cut_off(&self, at: Timestamp) -> bool {
        self.0.iter().any(|run| run.cut.is_some_and(|cut| cut < at) && at < run.begin)
    }

    /// When the last promotion or recovery took place. Work that was under way then may have lost some of its writes.
    pub fn last_loss(&self) -> Option<Timestamp> {
        self.0.iter().rfind(|run| run.cut.is_some()).map(|run| run.begin)
    }

    /// True if the cluster has not vouched for `at`, and never will. It may have all commits of that time, or not.
    pub fn is_in_gap(&self, at: Timestamp) -> bool {
        self.gap_start(at).is_some() || self.is_cut_off(at)
    }

    /// True if a commit at `at` was probably made in another history.
    pub fn doubts(&self, at: Timestamp) -> bool {
        self.gap_start(at).is_some_and(|start| start + UNVOUCHED_MAX < at) || self.is_cut_off(at)
    }

    /// The runs from `id` on, or all if it is not listed. A follower that has the earlier ones needs no more.
    #[must_use]
    pub fn since(&self, id: u64) -> Runs {
        Runs::of(&self.0[self.0.iter().position(|run| run.id == id).unwrap_or(0)..])
    }

    /// These runs, continued by a result of [`Runs::since`].
    #[must_use]
    pub fn continued(&self, later: &Runs) -> Runs {
        let earlier = self.0.iter().filter(|run| run.id != later.0[0].id && run.end < later.0[0].begin);
        Runs::of(&earlier.chain(later.0.iter()).copied().collect::<Vec<_>>())
    }

    /// The stored and sent form.
    pub fn encode(&self) -> Bytes {
        self.0.iter().flat_map(Run::words).flat_map(u64::to_be_bytes).collect()
    }

    /// [`Runs::encode`] in two parts: the earlier runs, which seldom change, and the last one.
    pub fn encode_apart(&self) -> [Bytes; 2] {
        let mut earlier = self.encode();
        let last = earlier.split_off(earlier.len() - RUN_BYTES);
        [earlier, last]
    }

    /// `None` if the bytes are no such record.
    pub fn decode(bytes: &[u8]) -> Option<Runs> {
        let runs: Vec<Run> = bytes.chunks_exact(RUN_BYTES).map(Run::read).collect();
        (runs.len() * RUN_BYTES == bytes.len() && is_ordered(&runs)).then(|| Runs::of(&runs))
    }
}

#[cfg(test)]
mod tests;
