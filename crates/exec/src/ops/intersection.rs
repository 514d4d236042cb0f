//! Drops the entries of an index that other indexes lack, before their rows are fetched (docs/decisions/0158).
//!
//! Some entries of the first index are read ahead. Their number decides whether another index is worth reading, and how
//! far: a scan that turns out too long or too large is abandoned. All other scans end before the first entry leaves, so
//! the writes of an UPDATE cannot change them.

use std::time::Instant;

use meridian_datum::{Batch, Result};
use meridian_plan::physical::{IndexJoin, Intersection};
use meridian_plan::{Operator as Op, OperatorStats, Plan};
use meridian_tuning::tunable;
use meridian_types::limits::SCAN_PAGE_ROWS;

use super::groups::{GroupTable, columns_of, hash_rows};
use super::{BoxOperator, Next, Operator, Pieces, build, concat};
use crate::context::Ctx;
use crate::memory::Share;

tunable! {
    /// The most entries that are read ahead. With more, the other scans are read to their ends if they fit into memory.
    const AHEAD_ROWS_MAX: usize = 1 << 16, small = 2;
}

/// A scan is abandoned once it has this many times the entries that would pay.
const PATIENCE: f64 = 2.0;

/// The input of an index join, in its order. If the plan is [covered](Intersection::covered) and no scan was left out,
/// each entry is followed by the columns of all scans.
pub(super) struct IntersectionOp<'a> {
    ctx: Ctx<'a>,
    join: &'a IndexJoin,
    plan: &'a Intersection,
    /// `None` at its end.
    input: Option<BoxOperator<'a>>,
    ahead: Pieces,
    /// Accounts for `ahead`.
    share: Share,
    has_begun: bool,
    /// One for each scan that was read to its end.
    sets: Vec<KeySet>,
}

/// The entries of a scan, by their keys.
struct KeySet {
    keys: GroupTable,
    /// The entry of each key.
    entries: Batch,
    share: Share,
}

/// Takes memory; `false` if it is short.
fn reserve(share: &mut Share, bytes: usize) -> bool {
    !share.is_full(bytes) && share.grow(bytes).is_ok()
}

/// The rows whose first `width` columns are in the table, and their numbers there.
fn matches(table: &GroupTable, batch: &Batch, width: usize) -> (Vec<u32>, Vec<u32>) {
    let columns = &columns_of(batch)[..width];
    let hashes = (0_u32..).zip(hash_rows(columns, batch.len()));
    hashes.filter_map(|(row, hash)| Some((row, table.find_hashed(columns, row as usize, hash)?))).unzip()
}

impl<'a> IntersectionOp<'a> {
    pub(super) fn new(
        ctx: Ctx<'a>,
        join: &'a IndexJoin,
        plan: &'a Intersection,
        input: BoxOperator<'a>,
    ) -> Self {
        let (ahead, share) = (Pieces::default(), ctx.stmt.memory.share());
        IntersectionOp {
            ctx,
            join,
            plan,
            input: Some(input),
            ahead,
            share,
            has_begun: false,
            sets: Vec::new(),
        }
    }

    /// Reads ahead, and then the scans that pay.
    async fn begin(&mut self) -> Result<()> {
        let (plan, width) = (self.plan, self.join.key.len());
        let likely = if let Op::Scan(scan) = &self.join.input.op { scan.likely } else { None };
        let enough = likely.map_or(AHEAD_ROWS_MAX.get(), |rows| rows.clamp(1, SCAN_PAGE_ROWS));
        let Some(mut entries) = self.read_ahead(enough).await? else { return Ok(()) };
        if likely.is_none() && entries.len() >= enough {
            AHEAD_ROWS_MAX.note_crossing();
        }
        let first = entries.len() as f64;
        for scan in &plan.scans {
            // The rows that would be fetched without this scan.
            let rows = match (&self.input, likely) {
                (None, _) => entries.len() as f64,
                (Some(_), Some(likely)) => likely as f64 * entries.len() as f64 / first,
                (Some(_), None) => f64::INFINITY,
            };
            let worth = rows * Intersection::ENTRIES_PER_ROW;
            if scan.rows > worth {
                continue;
            }
            // If all entries are known, the scan's other ones need no memory.
            let known = self.input.is_none().then(|| {
                let mut known = GroupTable::new(&scan.types[..width]);
                known.insert_all(&columns_of(&entries)[..width], entries.len());
                known
            });
            if let Some(set) = self.read_set(scan, PATIENCE * worth, known.as_ref()).await? {
                entries = entries.gather(&matches(&set.keys, &entries, width).0);
                if set.entries.is_empty() {
                    self.input = None;
                }
                self.sets.push(set);
            }
        }
        self.ahead = Pieces::of(entries);
        Ok(())
    }

    /// At least `enough` entries, unless the input ends or memory is short; `None` if there are none.
    async fn read_ahead(&mut self, enough: usize) -> Result<Option<Batch>> {
        let (mut batches, mut rows) = (Vec::new(), 0);
        while rows < enough
            && let Some(batch) = self.read_input().await?
        {
            rows += batch.len();
            let fits = reserve(&mut self.share, batch.heap_size());
            batches.push(batch);
            if !fits {
                break;
            }
        }
        Ok(concat(batches))
    }

    async fn read_input(&mut self) -> Result<Option<Batch>> {
        let Some(input) = &mut self.input else { return Ok(None) };
        self.ctx.stmt.checkpoint().await?;
        let batch = input.next().await?;
        if batch.is_none() {
            self.input = None;
        }
        Ok(batch)
    }

    /// The entries of a scan, as far as their keys are `known`; `None` if it has more than `most`, or they do not fit.
    async fn read_set(
        &self,
        scan: &'a Plan,
        most: f64,
        known: Option<&GroupTable>,
    ) -> Result<Option<KeySet>> {
        let (width, mut input, mut seen) = (self.join.key.len(), build(self.ctx, scan)?, 0);
        let mut set = KeySet {
            keys: GroupTable::new(&scan.types[..width]),
            entries: Batch::with_capacity(&scan.types[..], 0),
            share: self.ctx.stmt.memory.share(),
        };
        while let Some(mut batch) = input.next().await? {
            self.ctx.stmt.checkpoint().await?;
            if seen as f64 > most {
                return Ok(None);
            }
            seen += batch.len();
            if let Some(known) = known {
                batch = batch.gather(&matches(known, &batch, width).0);
            }
            let before = set.keys.heap_size();
            let fresh = batch.gather(&set.keys.insert_new(&columns_of(&batch)[..width], batch.len()));
            if !reserve(&mut set.share, set.keys.heap_size().saturating_sub(before) + fresh.heap_size()) {
                return Ok(None);
            }
            set.entries.append(&fresh);
        }
        Ok(Some(set))
    }

    async fn intersect(&mut self) -> Result<Option<Batch>> {
        if !std::mem::replace(&mut self.has_begun, true) {
            self.begin().await?;
        }
        let covers = self.plan.covered.is_some() && self.sets.len() == self.plan.scans.len();
        loop {
            let batch = match self.ahead.take(SCAN_PAGE_ROWS) {
                Some(batch) => Some(batch),
                None => self.read_input().await?,
            };
            let Some(mut batch) = batch else { return Ok(None) };
            for set in &self.sets {
                let (rows, found) = matches(&set.keys, &batch, self.join.key.len());
                batch = batch.gather(&rows);
                if covers {
                    set.entries.columns().iter().for_each(|column| batch.push_column(column.gather(&found)));
                }
            }
            if !batch.is_empty() {
                return Ok(Some(batch));
            }
        }
    }
}

impl Operator for IntersectionOp<'_> {
    fn next(&mut self) -> Next<'_> {
        Box::pin(async move {
            let (is_first, begun) = (!self.has_begun, Instant::now());
            let batch = self.intersect().await?;
            if let Some(stats) = &self.ctx.stmt.stats {
                let (rows, total) = (batch.as_ref().map_or(0, Batch::len) as u64, begun.elapsed());
                let (loops, first) = if is_first { (1, total) } else { Default::default() };
                let more = OperatorStats { loops, rows, first, total, ..OperatorStats::default() };
                stats.lock().add_intersection(self.plan, more);
            }
            Ok(batch)
        })
    }
}
