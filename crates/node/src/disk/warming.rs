//! Reads indexes that are probed often into the page cache (docs/decisions/0062).
//!
//! A *probe* is a read of one key, or a scan of one page. In the engine it costs about as much as scanning 30 rows, and in
//! a cached page a tenth of that. So a node samples the probes that find no page, and reads an index once they have paid
//! for a part of that work. The cache's own invariants keep the pages right; nothing here affects an answer.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use meridian_keys::{IndexId, IndexKey, TableId, change_log, index_span, pieces, version};
use meridian_mvcc::{KeptRows, Marks, Warmed};
use meridian_shard::{ReadOp, Serve};
use meridian_tuning::tunable;
use meridian_types::{FamilyMember, GroupId, Span, Striped, Timestamp, limits};
use parking_lot::Mutex;

use super::Disk;
use super::timed_reader::TimedReader;
use crate::replicas::cell::Cell;

/// One in so many probes is looked at.
const SAMPLED: u64 = 8;

tunable! {
    /// The fewest probes before an index is read.
    const PROBES_MIN: u64 = 32, eager = 1;
}

/// An index needs one probe for so many bytes of its files. Reading them costs about sixteen probes.
const BYTES_PER_PROBE: u64 = 16 << 10;

/// Each pass over an index doubles the probes that the next one needs, up to so many times. Passes over rows that keep
/// changing then cost a quarter of their probes.
const DOUBLINGS_MAX: u32 = 6;

/// So many probes cost as much as the scan of a page, and so they age the cached pages as much.
const PROBES_PER_PAGE: u64 = 128;

tunable! {
    /// Indexes whose probes are counted. At one more, all counts begin anew.
    const INDEXES_MAX: usize = 16_384, small = 8;
}

/// The part of an index in one shard.
type Part = (GroupId, TableId, IndexId, Option<FamilyMember>);

struct Demand {
    /// The estimated probes that have found no page since the last pass.
    probes: u64,
    /// So many start a pass.
    due: u64,
    passes: u32,
}

#[derive(Default)]
struct State {
    demand: BTreeMap<Part, Demand>,
    /// The probes of all indexes that have not aged the cached pages yet.
    probes: u64,
    /// A node makes one pass at a time, so that they take at most one core.
    is_passing: bool,
}

/// A node's count of probes.
#[derive(Default)]
pub(super) struct Warming {
    reads: Striped<AtomicU64>,
    state: Mutex<State>,
}

/// The reading of one index, as of the admitted read that has started it.
pub(super) struct Pass {
    part: Part,
    cell: Arc<Cell>,
    epoch: u64,
    at: Timestamp,
    marks: Option<Arc<Marks>>,
    /// The keys that are still to be read; `None` before the first step.
    rest: Option<Span>,
    /// The index shares its files with a family that does not fit. It is read only while the cache is half empty.
    may_overflow: bool,
}

impl Warming {
    /// Counts the probes of a read. The caller must [step](Warming::step) a pass that this returns to its end.
    pub(super) fn note(&self, disk: &Disk, cell: &Arc<Cell>, read: &Serve, epoch: u64) -> Option<Pass> {
        let pages = disk.pages().filter(|pages| pages.bytes_max() > 0 && read.at < Timestamp::MAX)?;
        let (key, member, probes) = self.sample(&read.ops)?;
        let IndexKey { table, index, .. } = IndexKey::parse(key).ok()?;
        let mut row = Vec::new();
        version::push_row_prefix(&mut row, key);
        if pieces::contains(key) || change_log::contains(key) || pages.find(member, &row).is_some() {
            return None;
        }
        let part = (cell.group, table, index, member);
        let (is_due, pages_read) = self.state.lock().count(part, probes);
        (0..pages_read).for_each(|_| pages.note_read(limits::SCAN_PAGE_ROWS));
        let (at, marks) = (read.at, read.marks.clone());
        is_due.then(|| Pass { part, cell: cell.clone(), epoch, at, marks, rest: None, may_overflow: false })
    }

    /// The key and member of one probe of a read, and how many probes it stands for. `None` for most small reads.
    fn sample<'a>(&self, ops: &'a [ReadOp]) -> Option<(&'a [u8], Option<FamilyMember>, u64)> {
        // Multiples of the golden ratio fall evenly, so no rhythm of a client's reads escapes the sample.
        let draw = self.reads.own().fetch_add(1, Ordering::Relaxed).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let probes = (ops.len() as u64).max(SAMPLED);
        match ops.get(usize::try_from((u128::from(draw) * u128::from(probes)) >> 64).ok()?)? {
            ReadOp::Get(key) => Some((key.as_bytes(), FamilyMember::of(key.as_bytes()), probes)),
            ReadOp::Scan { span, .. } => Some((span.start.as_bytes(), span.sole_member(), probes)),
            _ => None,
        }
    }

    /// Takes one step of a pass, and may wait for the disk. `None` if the pass has ended.
    pub(super) fn step(&self, disk: &Disk, mut pass: Pass) -> Option<Pass> {
        pass.rest = match pass.rest.take() {
            _ if pass.cell.rows_epoch() != pass.epoch => None,
            None => self.plan(disk, &mut pass),
            Some(_) if pass.may_overflow && disk.pages().is_some_and(|p| p.bytes() > p.bytes_max() / 2) => {
                None
            }
            Some(rest) => warm_page(disk, &pass, &rest),
        };
        if pass.rest.is_none() {
            self.state.lock().is_passing = false;
            return None;
        }
        Some(pass)
    }

    /// The keys of the pass, if its index has had enough probes for its size, and may fit.
    fn plan(&self, disk: &Disk, pass: &mut Pass) -> Option<Span> {
        let (_, table, index, member) = pass.part;
        let span = index_span(table, index)
            .of_member(member)
            .intersect(&pass.cell.core.lock().replica.descriptor().span);
        let bytes = disk.bytes_in(&version::versions_in(&span));
        let needed =
            |passes: u32| (bytes / BYTES_PER_PROBE).max(PROBES_MIN.get()) << passes.min(DOUBLINGS_MAX);
        let mut state = self.state.lock();
        let demand = state.demand.get_mut(&pass.part)?;
        if demand.probes < needed(demand.passes) {
            demand.due = needed(demand.passes);
            return None;
        }
        PROBES_MIN.note_crossing();
        let passes = demand.passes.saturating_add(1);
        *demand = Demand { probes: 0, due: needed(passes), passes };
        // Files are compressed, so rows take more than that in memory.
        let fits = bytes <= disk.pages()?.bytes_max() as u64 / 2;
        pass.may_overflow = !fits;
        ((fits || member.is_some()) && !span.is_empty()).then_some(span)
    }
}

impl State {
    /// Returns whether a pass is to begin, and the number of pages whose scan would have cost as much as the probes.
    fn count(&mut self, part: Part, probes: u64) -> (bool, u64) {
        if INDEXES_MAX.is_reached_by(self.demand.len()) {
            self.demand.clear();
        }
        let demand =
            self.demand.entry(part).or_insert(Demand { probes: 0, due: PROBES_MIN.get(), passes: 0 });
        demand.probes += probes;
        let is_due = demand.probes >= demand.due && !self.is_passing;
        self.is_passing |= is_due;
        let all = self.probes + probes;
        self.probes = all % PROBES_PER_PAGE;
        (is_due, all / PROBES_PER_PAGE)
    }
}

/// Returns the keys after the page. An error ends the pass: a read that needs those rows meets it again, and reports it.
fn warm_page(disk: &Disk, pass: &Pass, span: &Span) -> Option<Span> {
    let reader = TimedReader(disk);
    match KeptRows::new(&reader, pass.at, pass.marks.as_deref(), None)?.warm(span).ok()? {
        Warmed::Kept(rest) => {
            disk.counters.pages_warmed.add(1);
            rest
        }
        Warmed::Passed(rest) => rest,
        Warmed::Refused => None,
    }
}
