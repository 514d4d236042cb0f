//! How full a node is, and what would ease its leaders (docs/decisions/0099).

use std::collections::{BTreeSet, VecDeque};

use meridian_paxos::MemberKind;
use meridian_types::{Duration, GroupId, Timestamp};

use crate::heat::{BUSY, LOOKS, Remedy};
use crate::node::Node;
use crate::planted::Planted;
use crate::replicas::cell::{Core, Phase};

/// A node is full above this share of its scarcest resource, in per cent.
const FULL: u64 = 85;
/// A disk is full when requests queue for it, or the log waits for its bytes, in this share of the time. Queues come and
/// go even at its limit.
const DISK_FULL: u64 = 60;
/// A smaller write of the log waits for its sync alone, which would serve many more commits in the same time.
const LARGE_WRITE_BYTES: usize = 32 << 10;
/// A share is the mean of so many looks, so that a burst moves no work.
const WINDOW: usize = 10;

/// The time in which the log waits for the disk to take its bytes.
///
/// Group commit keeps a sync under way at almost any load, so the time in writes says nothing. But a disk that falls
/// behind, also through compactions, makes the writes both large and long.
#[derive(Debug, Default)]
pub(crate) struct LogWaits {
    /// The time of the quickest write so far, which is the price of a sync at any load.
    quickest: Option<Duration>,
    /// The time that large writes have taken beyond the quickest, since the last look.
    waited: Duration,
    looked_at: Timestamp,
}

impl LogWaits {
    /// Records a synced write.
    pub(crate) fn note(&mut self, bytes: usize, took: Duration) {
        // An empty write may not reach the device.
        if bytes == 0 {
            return;
        }
        let quickest = self.quickest.map_or(took, |quickest| quickest.min(took));
        self.quickest = Some(quickest);
        if bytes >= LARGE_WRITE_BYTES {
            self.waited = self.waited + took.saturating_sub(quickest);
        }
    }

    /// The waits' share of the time since the last call, in per cent.
    fn share(&mut self, now: Timestamp) -> u64 {
        let elapsed = now.since(std::mem::replace(&mut self.looked_at, now));
        std::mem::take(&mut self.waited).as_nanos() * 100 / elapsed.as_nanos().max(1)
    }
}

/// A node's load at its last looks.
#[derive(Debug, Default)]
pub(crate) struct Load {
    /// The leaders' rows in a second, and the used share of the scarcest resource. The newest come first.
    looks: VecDeque<(u64, u64)>,
    share: u64,
    looked_at: Timestamp,
}

impl Load {
    /// The node's rows in a second, from those that a look at `now` has found. The leaders' own rates would add up to
    /// less, because a look visits only some of the cool ones.
    fn rate(&mut self, rows: u64, now: Timestamp) -> u64 {
        let elapsed = now.since(std::mem::replace(&mut self.looked_at, now));
        rows.saturating_mul(1_000_000_000) / elapsed.as_nanos().max(1)
    }

    /// Adds a look, and returns `true` if the node is overloaded. With `rows_max`, rows stand for all resources.
    fn look(&mut self, rows: u64, used: u64, rows_max: Option<u64>) -> bool {
        self.looks.push_front((rows, used.min(100)));
        self.looks.truncate(WINDOW);
        let rows = self.looks.iter().map(|look| look.0).sum::<u64>() / WINDOW as u64;
        let used = self.looks.iter().map(|look| look.1).sum::<u64>() / WINDOW as u64;
        self.share = rows_max.map_or(used, |most| (rows * FULL).div_ceil(most.max(1)).min(100));
        // A node that is busy with other things gains nothing by shedding idle leaders.
        self.share > FULL && (rows_max.is_some() || rows >= BUSY)
    }
}

impl Node {
    /// The used share of this node's scarcest resource over the last ten seconds, from 0 to 100.
    pub fn load_share(&self) -> u64 {
        self.inner.load.lock().share
    }

    /// Measures the load of the leaders here, and says what would ease it. To be called about once a second.
    /// If `rows_max` is given, the node is full when its leaders serve more rows a second, whatever its resources.
    pub fn look_at_load(&self, rows_max: Option<u64>) -> Vec<(GroupId, Remedy)> {
        let (inner, now) = (&self.inner, self.inner.clock.mono());
        let leaders = inner.replicas.cells().leaders_in_turn(&inner.load_looks);
        let (mut warm, mut rows) = (BTreeSet::new(), 0);
        for cell in &leaders {
            let heat = &mut cell.core.lock().heat;
            heat.note_scanned(cell.scanned.take());
            rows += heat.look(now);
            warm.extend(heat.is_warm().then_some(cell.group));
        }
        inner.replicas.cells().set_warm(warm);
        let disk = inner.disk.saturation().max(inner.log_waits.lock().share(now));
        let used = inner.driver.processor_share().max(disk * FULL / DISK_FULL);
        let rows_max = if inner.planted.has(Planted::AlwaysOverloaded) { Some(BUSY) } else { rows_max };
        let rows = inner.load.lock().rate(rows, now);
        let is_overloaded = inner.load.lock().look(rows, used, rows_max);
        let remedies = leaders.iter().filter_map(|cell| {
            let core = &mut *cell.core.lock();
            core.heat.is_overloaded = is_overloaded;
            Some((cell.group, self.remedy(core, now)?))
        });
        remedies.collect()
    }

    fn remedy(&self, core: &mut Core, now: Timestamp) -> Option<Remedy> {
        let is_busy = core.traffic.look(self.inner.options.window_reads_min);
        core.heat.contended = if is_busy { core.heat.contended % LOOKS + 1 } else { 0 };
        let is_contended = core.heat.contended == LOOKS;
        let wanted = core.demand.look(self.inner.node, now);
        // A load would not outlive a split or a hand-over.
        if !(is_contended || wanted.is_some()) || core.phase != Phase::Serving || core.replica.has_loads() {
            return None;
        }
        let shard = core.replica.descriptor();
        let at = if is_contended { core.heat.split_point(&shard.span) } else { None };
        let voter = wanted.filter(|to| shard.replicas.contains(&(*to, MemberKind::Voter)));
        at.map(Remedy::Split).or(voter.map(Remedy::LeadFrom))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::heat::Heat;

    /// The share and the verdict after so many equal looks.
    fn after(looks: usize, rows: u64, used: u64, rows_max: Option<u64>) -> (u64, bool) {
        let (mut load, mut is_overloaded) = (Load::default(), false);
        for _ in 0..looks {
            is_overloaded = load.look(rows, used, rows_max);
        }
        (load.share, is_overloaded)
    }

    #[test]
    fn a_full_resource_overloads_a_node_if_it_lasts_and_leaders_have_work() {
        assert_eq!(after(20, 200, 86, None), (86, true));
        assert_eq!(after(20, 90_000, 85, None), (85, false));
        assert_eq!(after(5, 200, 100, None), (50, false));
        assert_eq!(after(20, 5, 100, None), (100, false));
    }

    #[test]
    fn leaders_that_take_turns_count_with_all_their_rows() {
        let (mut load, mut heats) = (Load::default(), [(); 4].map(|()| Heat::default()));
        for second in 1..=8_u64 {
            let now = Timestamp::from_nanos(second * 1_000_000_000);
            heats.iter_mut().for_each(|heat| heat.note_scanned(10));
            let rate = load.rate(heats[second as usize % 4].look(now), now);
            assert_eq!(rate, 10 * second.min(4));
        }
    }

    #[test]
    fn the_log_counts_by_what_its_large_writes_take_beyond_a_sync() {
        let (mut waits, mut now) = (LogWaits::default(), Timestamp::ZERO);
        // The share of a second that is filled with equal writes.
        let mut share = |bytes: usize, millis: u64| {
            (0..1_000 / millis).for_each(|_| waits.note(bytes, Duration::from_millis(millis)));
            now += Duration::from_secs(1);
            waits.share(now)
        };
        assert_eq!([share(0, 1), share(2_000, 10), share(2_000, 50)], [0; 3], "a light load");
        assert_eq!(share(100_000, 10), 0, "the bytes cost nothing");
        assert_eq!([share(100_000, 20), share(100_000, 50), share(2_000, 10)], [50, 80, 0]);
    }

    #[test]
    fn a_limit_of_rows_replaces_the_resources() {
        assert_eq!(after(20, 20, 100, Some(20)), (85, false));
        assert_eq!(after(20, 5_001, 0, Some(5_000)), (86, true));
        assert_eq!(after(20, 5_000, 0, Some(20)), (100, true));
    }
}
