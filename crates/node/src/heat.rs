//! How much a leader is asked for, and for which keys.
//!
//! ```text
//!   sampled keys, in the order of their coming       shape      what helps
//!   k k k a k k                                      one key    no split
//!   m n o p q r s                                    rising     no split: what comes is behind all that was
//!   a x f m c t                                      spread     a split at the key that halves them
//! ```
//! Requests leave a key behind in proportion to their cost, and so seldom that a busy shard pays next to nothing.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::atomic::{AtomicU64, Ordering};

use meridian_keys::{IndexId, IndexKey, index_span, root_row};
use meridian_shard::{LoadShape, ReadOp, ReadResult, Request, ShardWork, Write};
use meridian_types::{Key, NodeId, Span, Timestamp};

/// The samples of a second, once the load is known.
const SAMPLES_A_SECOND: u64 = 100;
/// Until then one of so many small reads is sampled, and always one of so many commits.
const SAMPLE_EVERY: u64 = 16;

/// Samples that are kept, and without how many nothing is said of them.
const SAMPLES_MAX: usize = 256;
const SAMPLES_MIN: usize = 64;
/// Written keys of one index that tell whether they rise. The indexes of a table share the samples.
const WRITTEN_MIN: usize = 24;

/// So many looks in a row must find a shard's lock busy before it is split.
pub(crate) const LOOKS: u32 = 5;

/// Less in a second has no shape worth a look at the samples.
pub(crate) const BUSY: u64 = 100;

/// Microseconds of a leader's processor time, from profiles. Only their ratios matter. A clock around a step would miss
/// the larger part, which is spent in the kernel, the log and the engine for many shards at once.
const READ_MICROS: u64 = 15;
const READ_ROW_MICROS: u64 = 3;
const COMMIT_MICROS: u64 = 60;
const WRITTEN_ROW_MICROS: u64 = 8;
/// The further time at each side of a commit that a split has divided.
const DIVIDED_MICROS: u64 = 50;
/// So many rows of a scan cost as much as one that is read by key.
const SCANNED_PER_ROW: usize = 16;
/// The most that one page counts, so that a backup or an index build moves no shards.
const PAGE_ROWS_MAX: usize = 16;

/// The rows of a replica's scans, in rows that are read by key. They are known only outside of the replica's lock.
#[derive(Debug, Default)]
pub(crate) struct Scanned(AtomicU64);

impl Scanned {
    pub(crate) fn note(&self, results: &[ReadResult]) {
        for result in results {
            let ReadResult::Rows { rows, .. } = result else { return };
            if rows.len() >= SCANNED_PER_ROW {
                self.0.fetch_add((rows.len() / SCANNED_PER_ROW).min(PAGE_ROWS_MAX) as u64, Ordering::Relaxed);
            }
        }
    }

    pub(crate) fn take(&self) -> u64 {
        self.0.swap(0, Ordering::Relaxed)
    }
}

/// A way to ease a leader's load.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Remedy {
    /// The node of another voter sends nearly all requests.
    LeadFrom(NodeId),
    /// Threads have waited for the replica's lock for some seconds, and this key halves its load.
    Split(Key),
}

/// What a leader knows of its load.
#[derive(Debug, Default)]
pub(crate) struct Heat {
    /// Rows since the last look.
    reads: u64,
    writes: u64,
    looked_at: Timestamp,
    /// The same a second, as the last look has shown.
    rates: (u64, u64),
    /// The cost since the last look, and in a second.
    spent: Cost,
    cost: Cost,
    /// The first and last written keys of sampled commits.
    extents: VecDeque<(Key, Key)>,
    /// The last look has found the node overloaded.
    pub(crate) is_overloaded: bool,
    requests: u64,
    /// Microseconds of the requests since the last sample.
    unsampled: u64,
    samples: VecDeque<Key>,
    /// The same of the writes alone, among which reads cannot hide a rise.
    write_requests: u64,
    written: VecDeque<Key>,
    /// Looks in a row that found the replica's lock busy.
    pub(crate) contended: u32,
}

#[derive(Debug, Default)]
struct Cost {
    micros: u64,
    commits: u64,
}

/// The number of rows that a request is about, whether it writes them, and the key of one of them.
fn rows(request: &Request, any: u64) -> Option<(u64, bool, &Key)> {
    let one = |count: usize| any as usize % count.max(1);
    match request {
        Request::Read { ops, .. } => match ops.get(one(ops.len()))? {
            ReadOp::Get(key) => Some((ops.len() as u64, false, key)),
            ReadOp::Scan { span, .. }
            | ReadOp::Changed { span, .. }
            | ReadOp::Changes { span, .. }
            | ReadOp::Versions { span, .. }
            | ReadOp::Unchanged { span, .. }
            | ReadOp::Digest { span, .. } => Some((ops.len() as u64, false, &span.start)),
        },
        Request::Commit { writes, .. } | Request::Prepare { writes, .. } | Request::Decide { writes, .. } => {
            let write = writes.get(one(writes.len()))?;
            Some((writes.len() as u64, true, &write.key))
        }
        _ => None,
    }
}

fn keep(samples: &mut VecDeque<Key>, key: &Key) {
    if samples.len() == SAMPLES_MAX {
        samples.pop_front();
    }
    // The request's own bytes would keep all of its message in memory.
    samples.push_back(Key::copy_from(key.as_bytes()));
}

/// The highest of keys in the order of their coming, if most of the later half are above all of the earlier half.
fn rising(keys: &[&Key]) -> Option<LoadShape> {
    let (before, after) = keys.split_at(keys.len() / 2);
    let highest = before.iter().max()?;
    let above = after.iter().filter(|key| *key > highest).count();
    after.iter().max().filter(|_| 4 * above >= 3 * after.len()).map(|key| LoadShape::Rising((**key).clone()))
}

impl Heat {
    /// The load of a leadership that begins at `now` (monotonic).
    pub(crate) fn new(now: Timestamp) -> Self {
        Heat { looked_at: now, ..Heat::default() }
    }

    /// A request has come to the leader.
    pub(crate) fn note(&mut self, request: &Request) {
        self.requests += 1;
        let Some((count, is_write, key)) = rows(request, self.requests + self.requests / SAMPLE_EVERY) else {
            return;
        };
        *if is_write { &mut self.writes } else { &mut self.reads } += count;
        self.spent.commits += u64::from(is_write);
        let micros = if is_write {
            COMMIT_MICROS + count * WRITTEN_ROW_MICROS
        } else {
            READ_MICROS + count * READ_ROW_MICROS
        };
        self.spent.micros += micros;
        self.unsampled += micros;
        let step = match self.is_warm() {
            true => self.cost.micros / SAMPLES_A_SECOND,
            false => SAMPLE_EVERY * (READ_MICROS + READ_ROW_MICROS),
        };
        if self.unsampled >= step {
            self.unsampled %= step.max(1);
            keep(&mut self.samples, key);
        }
        if is_write {
            self.write_requests += 1;
            if self.write_requests.is_multiple_of(SAMPLE_EVERY)
                && let Some((.., key)) = rows(request, self.write_requests / SAMPLE_EVERY)
            {
                keep(&mut self.written, key);
                self.keep_extent(request);
            }
        }
    }

    fn keep_extent(&mut self, request: &Request) {
        let (Request::Commit { writes, .. }
        | Request::Prepare { writes, .. }
        | Request::Decide { writes, .. }) = request
        else {
            return;
        };
        if self.extents.len() == SAMPLES_MIN {
            self.extents.pop_front();
        }
        let copy = |write: &Write| Key::copy_from(write.key.as_bytes());
        self.extents.extend(writes.first().map(copy).zip(writes.last().map(copy)));
    }

    /// Adds the rows of [`Scanned`].
    pub(crate) fn note_scanned(&mut self, rows: u64) {
        self.reads += rows;
        self.spent.micros += rows * READ_ROW_MICROS;
    }

    /// Counts what has come since the last look, at `now` (monotonic), and returns its rows. To be called about every
    /// second.
    pub(crate) fn look(&mut self, now: Timestamp) -> u64 {
        let rows = self.reads + self.writes;
        let elapsed = u128::from(now.since(self.looked_at).as_nanos()).max(1);
        let rate =
            |count: u64| u64::try_from(u128::from(count) * 1_000_000_000 / elapsed).unwrap_or(u64::MAX);
        self.rates = (rate(self.reads), rate(self.writes));
        let Cost { micros, commits } = std::mem::take(&mut self.spent);
        self.cost = Cost { micros: rate(micros), commits: rate(commits) };
        (self.reads, self.writes, self.looked_at) = (0, 0, now);
        if self.rates == (0, 0) {
            self.samples.clear();
            self.written.clear();
            self.extents.clear();
        }
        rows
    }

    /// The work in a second, as the last look has shown it.
    pub(crate) const fn micros(&self) -> u64 {
        self.cost.micros
    }

    /// True if the last look has found a load worth watching.
    pub(crate) fn is_warm(&self) -> bool {
        self.rates.0 + self.rates.1 >= BUSY
    }

    /// The load, and how it lies in the index that has most of it. Rising writes come first, since no split eases them.
    pub(crate) fn work(&self, shard: &Span, is_shared: bool) -> ShardWork {
        let (reads, writes) = self.rates;
        let shape = || {
            self.rising_writes(shard)
                .or_else(|| self.shape(&self.busiest_index(shard)))
                .or_else(|| self.shape(shard))
        };
        let shape = if reads + writes >= BUSY { shape() } else { None };
        let split_at = if reads + writes >= BUSY { self.split_point(shard) } else { None };
        let (micros, is_overloaded) = (self.cost.micros, self.is_overloaded && reads + writes > 0);
        ShardWork { reads, writes, micros, is_overloaded, is_shared, shape, split_at, ..ShardWork::default() }
    }

    /// The first index whose written keys rise, as those of `uuidv7()` do, whatever is read and whatever other indexes get.
    fn rising_writes(&self, shard: &Span) -> Option<LoadShape> {
        if self.rates.1 < BUSY {
            return None;
        }
        let mut by_index: BTreeMap<_, Vec<&Key>> = BTreeMap::new();
        for key in self.written.iter().filter(|key| shard.contains(key.as_bytes())) {
            if let Ok(parsed) = IndexKey::parse(key.as_bytes()) {
                by_index.entry((parsed.table, parsed.index)).or_default().push(key);
            }
        }
        by_index.values().filter(|keys| keys.len() >= WRITTEN_MIN).find_map(|keys| rising(keys))
    }

    /// The part of the shard that is of the index, or the family, with most samples.
    fn busiest_index(&self, shard: &Span) -> Span {
        let mut counts = BTreeMap::new();
        for key in self.samples.iter().filter(|key| shard.contains(key.as_bytes())) {
            if let Ok(key) = IndexKey::parse(key.as_bytes()) {
                *counts.entry((key.table, key.index)).or_insert(0) += 1;
            }
        }
        let most = counts.into_iter().max_by_key(|(_, count)| *count);
        most.map_or_else(|| shard.clone(), |((table, index), _)| index_span(table, index).intersect(shard))
    }

    /// The key that halves the load, if one does: between tables, or within the busiest index. Between rows that rise and their
    /// index, it would only make each new row a transaction over two shards.
    pub(crate) fn split_point(&self, shard: &Span) -> Option<Key> {
        let samples: Vec<&Key> = self.samples.iter().filter(|key| shard.contains(key.as_bytes())).collect();
        if samples.len() < SAMPLES_MIN {
            return None;
        }
        let lesser_part = |at: &Key| {
            let left = samples.iter().filter(|key| **key < at).count();
            left.min(samples.len() - left)
        };
        let tables: BTreeSet<_> = samples
            .iter()
            .filter_map(|key| IndexKey::parse(key.as_bytes()).ok())
            // A family begins below the place of a table's primary index.
            .map(|key| (key.table, key.index.min(IndexId::PRIMARY)))
            .collect();
        let borders = tables.into_iter().map(|(table, first)| index_span(table, first).start);
        let border = borders.max_by_key(lesser_part)?;
        // The node sheds the lesser part, and pays more for each commit that the split divides.
        let pays = |at: &Key| {
            let divided = self.extents.iter().filter(|(first, last)| first < at && at <= last).count();
            let price =
                self.cost.commits * DIVIDED_MICROS * divided as u64 / self.extents.len().max(1) as u64;
            self.cost.micros * lesser_part(at) as u64 / samples.len() as u64 >= price
        };
        if 4 * lesser_part(&border) >= samples.len() && pays(&border) {
            return Some(border);
        }
        match self.shape(&self.busiest_index(shard))? {
            LoadShape::Spread(key) => Some(key).filter(pays),
            LoadShape::Key(_) | LoadShape::Rising(_) => None,
        }
    }

    /// How the sampled keys lie in a span.
    fn shape(&self, shard: &Span) -> Option<LoadShape> {
        let samples: Vec<&Key> = self.samples.iter().filter(|key| shard.contains(key.as_bytes())).collect();
        if samples.len() < SAMPLES_MIN {
            return None;
        }
        if let Some(shape) = rising(&samples) {
            return Some(shape);
        }
        let mut sorted = samples;
        sorted.sort_unstable();
        let runs = sorted.chunk_by(|a, b| a == b);
        let most = runs.max_by_key(|run| run.len())?;
        if 2 * most.len() >= sorted.len() {
            return Some(LoadShape::Key(most[0].clone()));
        }
        // A directory stays whole, and nested rows stay with their parent.
        let middle = root_row(sorted[sorted.len() / 2].as_bytes()).ok()?;
        let next = middle.prefix_end().and_then(|end| sorted.iter().find(|key| ***key >= end).copied());
        let next = next.and_then(|key| root_row(key.as_bytes()).ok());
        let parts_evenly = |at: &Key| {
            let left = sorted.partition_point(|key| *key < at);
            4 * left.min(sorted.len() - left) >= sorted.len()
        };
        let at = [Some(middle.clone()), next].into_iter().flatten().find(parts_evenly);
        Some(at.map_or(LoadShape::Key(middle), LoadShape::Spread))
    }
}

#[cfg(test)]
mod tests {
    use meridian_keys::{Direction, IndexId, KeyBuilder, TableId, user_span};
    use meridian_shard::ReadMode;

    use super::*;

    fn row(id: i64) -> Key {
        let mut key = KeyBuilder::index(TableId::new(100), IndexId::PRIMARY);
        key.push_int(id, Direction::Ascending);
        key.finish()
    }

    fn heat(ids: impl Iterator<Item = i64>) -> Heat {
        let mut heat = Heat::default();
        for id in ids {
            for _ in 0..SAMPLE_EVERY {
                heat.note(&Request::Read { mode: ReadMode::Strong, ops: vec![ReadOp::Get(row(id))] });
            }
        }
        heat
    }

    /// Numbers below a limit in no order.
    fn mixed(count: i64, below: i64) -> impl Iterator<Item = i64> {
        (0..count).map(move |i| i * 7_919 % below)
    }

    #[test]
    fn a_load_that_is_spread_parts_in_the_middle() {
        let Some(LoadShape::Spread(at)) = heat(mixed(500, 1_000)).shape(&user_span()) else {
            panic!("it is spread")
        };
        assert!(row(400) < at && at < row(600), "{at:?}");
    }

    #[test]
    fn one_key_and_a_peak_that_rises_do_not_part() {
        let one = heat(mixed(500, 1_000).map(|id| if id % 3 == 0 { id } else { 77 }));
        assert_eq!(one.shape(&user_span()), Some(LoadShape::Key(row(77))));
        assert_eq!(heat(0..500).shape(&user_span()), Some(LoadShape::Rising(row(499))));
        assert_eq!(heat(0..10).shape(&user_span()), None, "too little is known");
        let left = Span::new(row(0), Some(row(10)));
        assert_eq!(heat(mixed(500, 1_000)).shape(&left), None, "all else has been split off");
    }

    #[test]
    fn what_rises_is_parted_from_other_tables_and_not_from_its_index() {
        let entry = |table: u64, index: u32, id: i64| {
            let mut key = KeyBuilder::index(TableId::new(table), IndexId::new(index));
            key.push_int(id, Direction::Ascending);
            key.finish()
        };
        let mut heat = Heat { rates: (0, BUSY), ..Heat::default() };
        heat.samples.extend((0..250).map(|id| entry(100, if id % 5 < 2 { 2 } else { 1 }, id)));
        assert_eq!(heat.split_point(&user_span()), None);
        assert_eq!(heat.work(&user_span(), false).shape, Some(LoadShape::Rising(row(249))));
        heat.samples.extend((0..150).map(|id| entry(101, 1, id)));
        assert_eq!(
            heat.split_point(&user_span()),
            Some(index_span(TableId::new(101), IndexId::PRIMARY).start)
        );
    }

    #[test]
    fn a_family_is_split_between_its_tenants() {
        let family = meridian_keys::family::bounds(TableId::new(200));
        let key = |tenant: i64, id: i64| {
            let mut key = KeyBuilder::from_prefix(family.start.as_bytes());
            key.push_int(tenant, Direction::Ascending);
            key.push_child(TableId::new(101 + id as u64 % 3), IndexId::PRIMARY);
            key.push_int(id, Direction::Ascending);
            key.finish()
        };
        let split = |sample: &dyn Fn(i64) -> Key| {
            Heat { samples: (0..200).map(sample).collect(), ..Heat::default() }.split_point(&user_span())
        };
        assert_eq!(split(&|id| key(id % 10, id)), root_row(key(5, 0).as_bytes()).ok());
        assert_eq!(split(&|id| key(7, id)), None, "load never splits a tenant");
        assert_eq!(split(&|id| if id % 2 == 0 { row(id) } else { key(7, id) }), Some(family.start.clone()));
    }

    #[test]
    fn keys_of_version_7_rise_beside_reads_and_other_indexes() {
        let entry = |index: u32, uuid: u128| {
            let mut key = KeyBuilder::index(TableId::new(100), IndexId::new(index));
            key.push_uuid(uuid, Direction::Ascending);
            key.finish()
        };
        let random = |n: u128| n.wrapping_mul(0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835);
        // The time leads, and the clocks of the gateways are some milliseconds apart.
        let of_version_7 = |n: u128| ((1_000 + 4 * n + n * 7 % 5) << 80) | (random(n) >> 48);
        let shape = |primary: &dyn Fn(u128) -> u128| {
            let mut heat = Heat { rates: (10 * BUSY, BUSY), ..heat(mixed(500, 1_000)) };
            for n in 0..64 {
                heat.written.extend([entry(1, primary(n)), entry(2, random(n)), entry(3, random(n + 64))]);
            }
            heat.work(&user_span(), false).shape
        };
        assert_eq!(shape(&of_version_7), Some(LoadShape::Rising(entry(1, of_version_7(63)))));
        assert!(matches!(shape(&random), Some(LoadShape::Spread(_))));
    }

    #[test]
    fn rates_are_those_of_the_last_second() {
        let mut heat = heat(mixed(100, 1_000));
        heat.look(Timestamp::from_nanos(500_000_000));
        let work = heat.work(&user_span(), true);
        assert_eq!((work.reads, work.writes), (3_200, 0));
        assert!(matches!(work.shape, Some(LoadShape::Spread(_))));
        heat.look(Timestamp::from_nanos(1_500_000_000));
        assert_eq!(heat.work(&user_span(), true), ShardWork { is_shared: true, ..ShardWork::default() });
    }

    #[test]
    fn a_split_is_weighed_against_the_commits_that_it_divides() {
        for (distance, splits) in [(1, true), (500, false)] {
            let mut heat = Heat::default();
            for n in 0..4_000 {
                let id = n * 337 % 499;
                let txn =
                    meridian_types::TxnId { first_start: Timestamp::ZERO, node: NodeId::new(1), seq: 0 };
                heat.note(&Request::Commit {
                    txn: meridian_shard::TxnRef { id: txn, registration: None },
                    writes: [id, id + distance].map(|id| Write { key: row(id), value: None }).to_vec(),
                    staged_chunks: 0,
                    max_ts: Timestamp::MAX,
                    since: Timestamp::MAX,
                    reads: Default::default(),
                });
            }
            heat.look(Timestamp::from_nanos(1_000_000_000));
            assert_eq!(heat.split_point(&user_span()).is_some(), splits, "{distance}");
        }
    }
}
