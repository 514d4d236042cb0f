//! Joins whose right input is kept: the common part of hash joins and nested loops.
//!
//! For a run of left rows the candidate pairs are listed (by hash of the keys, or all of them), the further condition
//! is evaluated on the pairs as one batch, and the join's kind decides what becomes of rows with and without match.
//!
//! A right input that does not fit into memory is joined in parts:
//! - By hash of the keys, both inputs are split into *partitions*, and each pair of them is a join of its own.
//! - What can't be split (there are no keys, one key has too many rows, or NOT IN has to compare all rows with each other) is
//!   read in *chunks* that fit. All left rows are read once for each of them, and it is remembered which have met a match.

use std::sync::Arc;

use meridian_datum::{Batch, Column, DataType, Datum, Result};
use meridian_plan::Expr;
use meridian_plan::physical::{JoinKind, NestedLoopJoin};
use meridian_tuning::tunable;

use super::groups::Link;
use super::hash_join::HashKeys;
use super::pairs::{Joined, PAIRS_MAX, Pairs, filter_pairs};
use super::{Ahead, BoxOperator, JoinFilter, Next, Nothing, Operator, Pieces, build, concat};
use crate::context::Ctx;
use crate::memory::Share;
use crate::spill::{LEVELS, Part, Partitions, RowStore, Spent, StoredRows};

/// What the hash table needs for a row besides the row, in bytes.
const ROW_BYTES: usize = 24;

tunable! {
    /// A semi or anti join tries so many right rows for a left row before it looks whether one has matched.
    const FIRST_CANDIDATES: usize = 128, small = 1;
}

/// A join.
pub(super) struct JoinOp<'a> {
    ctx: Ctx<'a>,
    kind: JoinKind,
    left: Ahead<'a>,
    left_types: &'a [DataType],
    /// What is not read yet of the right input; `None` when all of it is in `right`.
    right_input: Option<BoxOperator<'a>>,
    /// `right` has to be read before the next left row.
    begins: bool,
    right: Batch,
    right_types: &'a [DataType],
    on: Option<&'a Expr>,
    keys: Option<HashKeys<'a>>,
    /// Right rows that met a left row; of Right and Full joins.
    right_matched: Vec<bool>,
    probe: Option<Probe>,
    out: Pieces,
    left_done: bool,
    share: Share,
    /// How often the inputs were split, and whether that is worth another time.
    level: u32,
    splits: bool,
    chunks: Option<Chunks>,
    /// Partitions that are still to be joined.
    parts: Vec<Pair>,
    disk: u64,
    batches: u64,
}

/// Partitions that belong together. `None` has no rows.
struct Pair {
    left: Option<Part>,
    right: Option<Part>,
    level: u32,
    splits: bool,
}

/// A right input that is joined in chunks.
struct Chunks {
    left: Arc<StoredRows>,
    /// The left rows that have met a match in some chunk.
    matched: Vec<bool>,
    /// Where the left batch at hand begins.
    at: usize,
    /// A batch that had no room in the chunk before.
    first: Option<Batch>,
    /// All chunks were joined, and only left rows without a match are still to be given.
    is_last: bool,
}

/// The left batch at hand.
struct Probe {
    batch: Batch,
    keys: Vec<Column>,
    searches: Vec<Link>,
    row: usize,
    joined: Joined,
}

/// Rows with NULLs in the place of another input's columns.
fn beside_nulls(types: &[DataType], len: usize) -> impl Iterator<Item = Column> + '_ {
    types.iter().map(move |t| Column::constant(t, &Datum::Null, len))
}

impl<'a> JoinOp<'a> {
    #[allow(clippy::too_many_arguments)]
    pub(super) fn new(
        ctx: Ctx<'a>,
        kind: JoinKind,
        left: &'a meridian_plan::Plan,
        right: &'a meridian_plan::Plan,
        on: Option<&'a Expr>,
        keys: Option<HashKeys<'a>>,
    ) -> Result<Self> {
        Ok(JoinOp {
            ctx,
            kind,
            left: Ahead::of(build(ctx, left)?),
            left_types: &left.types,
            right_input: Some(build(ctx, right)?),
            begins: true,
            right: Batch::default(),
            right_types: &right.types,
            on,
            // A key that changes from one look to the next is in no partition.
            splits: keys.as_ref().is_some_and(|keys| !keys.is_volatile()) && kind != JoinKind::NullAwareAnti,
            keys,
            right_matched: Vec::new(),
            probe: None,
            out: Pieces::default(),
            left_done: false,
            share: ctx.stmt.memory.share(),
            level: 0,
            chunks: None,
            parts: Vec::new(),
            disk: 0,
            batches: 0,
        })
    }

    /// Reads right rows as long as they fit. Returns the batch that does not.
    async fn read_fitting(
        ctx: Ctx<'a>,
        share: &mut Share,
        input: &mut BoxOperator<'a>,
        held: &mut Vec<Batch>,
    ) -> Result<Option<Batch>> {
        while let Some(batch) = input.next().await? {
            ctx.stmt.checkpoint().await?;
            let size = batch.heap_size() + batch.len() * ROW_BYTES;
            if share.is_full(size) {
                return Ok(Some(batch));
            }
            share.grow(size)?;
            held.push(batch);
        }
        Ok(None)
    }

    /// Reads the right input, or what fits of it.
    async fn read_right(&mut self, mut input: BoxOperator<'a>) -> Result<()> {
        let mut held = Vec::new();
        if let Some(first) = self.chunks.as_mut().and_then(|chunks| chunks.first.take()) {
            self.share.grow(first.heap_size() + first.len() * ROW_BYTES)?;
            held.push(first);
        }
        let reading = Self::read_fitting(self.ctx, &mut self.share, &mut input, &mut held);
        let next = if self.keys.as_ref().is_some_and(|keys| keys.holds_back_left) {
            reading.await?
        } else {
            self.left.beside(self.ctx, reading).await?
        };
        if let Some(next) = next {
            if self.splits && self.level < LEVELS {
                held.push(next);
                return self.split(held, input).await;
            }
            self.right_input = Some(input);
            if self.chunks.is_none() {
                self.begin_chunks().await?;
            }
            self.chunks.as_mut().expect("they have begun").first = Some(next);
        }
        self.batches += 1;
        self.right = concat(held).unwrap_or_else(|| Batch::with_capacity(self.right_types, 0));
        if let Some(keys) = &mut self.keys {
            keys.read(self.ctx, &self.right).await?;
            if self.level == 0 && self.chunks.is_none() {
                keys.filters().for_each(|filter| self.left.narrow(filter));
            }
        }
        if matches!(self.kind, JoinKind::Right | JoinKind::Full) {
            self.right_matched = vec![false; self.right.len()];
        }
        Ok(())
    }

    /// Splits both inputs by hash of their keys.
    async fn split(&mut self, held: Vec<Batch>, mut input: BoxOperator<'a>) -> Result<()> {
        let (ctx, stmt) = (self.ctx, self.ctx.stmt);
        let keys = self.keys.as_ref().expect("rows are split by keys");
        let (mut left, mut right) = (Partitions::new(stmt, self.level)?, Partitions::new(stmt, self.level)?);
        for batch in held {
            stmt.checkpoint().await?;
            right.push(stmt, &batch, 0..batch.len() as u32, &keys.right_hashes(ctx, &batch).await?).await?;
        }
        self.share.empty();
        while let Some(batch) = input.next().await? {
            stmt.checkpoint().await?;
            right.push(stmt, &batch, 0..batch.len() as u32, &keys.right_hashes(ctx, &batch).await?).await?;
        }
        drop(input);
        self.disk += right.bytes();
        let right = right.finish(stmt).await?;
        while let Some(batch) = self.left.next().await? {
            stmt.checkpoint().await?;
            left.push(stmt, &batch, 0..batch.len() as u32, &keys.left_hashes(ctx, &batch).await?).await?;
        }
        self.disk += left.bytes();
        let left = left.finish(stmt).await?;
        let all: u64 = right.iter().flatten().map(Part::rows).sum();
        let wants_right = matches!(self.kind, JoinKind::Right | JoinKind::Full);
        for (left, right) in left.into_iter().zip(right) {
            if left.is_some() || wants_right {
                // Where most rows are in one partition, most have one key, which no hash takes apart.
                let splits = right.as_ref().is_some_and(|right| right.rows() < all / 4 * 3);
                self.parts.push(Pair { left, right, level: self.level + 1, splits });
            }
        }
        self.next_pair();
        Ok(())
    }

    /// Goes on with the next partitions: whether there are any.
    fn next_pair(&mut self) -> bool {
        self.chunks = None;
        self.share.empty();
        let Some(Pair { left, right, level, splits }) = self.parts.pop() else { return false };
        let reader = |part: Option<Part>| -> BoxOperator<'a> {
            match part {
                Some(part) => part.reader(self.ctx),
                None => Box::new(Nothing),
            }
        };
        (self.left, self.right_input) = (Ahead::of(reader(left)), Some(reader(right)));
        (self.left_done, self.begins, self.level, self.splits) = (false, true, level, splits);
        true
    }

    /// Keeps all left rows, since every chunk needs them.
    async fn begin_chunks(&mut self) -> Result<()> {
        let mut rows = RowStore::new(self.ctx.stmt);
        let mut count = 0;
        while let Some(batch) = self.left.next().await? {
            self.ctx.stmt.checkpoint().await?;
            count += batch.len();
            rows.push(self.ctx.stmt, batch).await?;
        }
        let left = Arc::new(rows.finish(self.ctx.stmt).await?);
        self.disk += left.spent().disk;
        let mut chunks = Chunks { left, matched: vec![false; count], at: 0, first: None, is_last: false };
        self.left = chunks.again(self.ctx);
        self.chunks = Some(chunks);
        Ok(())
    }

    /// Goes on behind the end of the left input: whether there is more to join.
    fn next_round(&mut self) -> bool {
        let Some(chunks) = &mut self.chunks else { return self.next_pair() };
        if self.right_input.is_some() {
            self.share.empty();
            self.left = chunks.again(self.ctx);
            (self.left_done, self.begins) = (false, true);
            return true;
        }
        let wants_unmatched =
            matches!(self.kind, JoinKind::Left | JoinKind::Full | JoinKind::Anti | JoinKind::NullAwareAnti);
        if wants_unmatched && !std::mem::replace(&mut chunks.is_last, true) {
            self.left = chunks.again(self.ctx);
            self.left_done = false;
            return true;
        }
        self.next_pair()
    }

    /// The candidate pairs of left rows from `probe.row` on, until there are enough; moves `probe.row`.
    fn candidates(&self, probe: &mut Probe) -> Pairs {
        let mut pairs = Pairs::default();
        while probe.row < probe.batch.len() && !PAIRS_MAX.is_reached_by(pairs.left.len()) {
            let row = probe.row;
            match &self.keys {
                Some(keys) => keys.candidates(&probe.keys, row, probe.searches[row], &mut pairs.right),
                None => pairs.right.extend(0..self.right.len() as u32),
            }
            pairs.left.resize(pairs.right.len(), row as u32);
            probe.row += 1;
        }
        pairs
    }

    /// The pairs that hold for the next left rows of a semi or anti join; moves `probe.row`. One pair decides a left
    /// row, so its candidates are tried in growing steps.
    async fn first_matches(&self, probe: &mut Probe) -> Result<Pairs> {
        let first = if self.on.is_some() { FIRST_CANDIDATES.get() } else { 1 };
        let (mut found, mut untried, mut listed) = (Pairs::default(), Pairs::default(), 0);
        while probe.row < probe.batch.len() && !PAIRS_MAX.is_reached_by(listed) {
            if self.chunks.as_ref().is_some_and(|chunks| chunks.matched[chunks.at + probe.row]) {
                probe.row += 1;
                continue;
            }
            let (mut passed, mut most) = (0, first);
            loop {
                let added = self.add_candidates(probe, &mut passed, most, &mut untried);
                listed += added;
                if added < most || self.on.is_none() {
                    break;
                }
                FIRST_CANDIDATES.note_crossing();
                let pairs = std::mem::take(&mut untried);
                found.append(filter_pairs(self.ctx, self.on, &probe.batch, &self.right, pairs).await?);
                if found.left.last() == Some(&(probe.row as u32)) {
                    break;
                }
                self.ctx.stmt.checkpoint().await?;
                most = PAIRS_MAX.cap(4 * most);
            }
            probe.row += 1;
        }
        found.append(filter_pairs(self.ctx, self.on, &probe.batch, &self.right, untried).await?);
        Ok(found)
    }

    /// Adds up to `most` further candidates of `probe.row`, and returns their number. `passed` counts the right rows
    /// that were looked at outside of the hash table.
    fn add_candidates(&self, probe: &mut Probe, passed: &mut usize, most: usize, pairs: &mut Pairs) -> usize {
        let (row, before) = (probe.row, pairs.right.len());
        if let Some(keys) = &self.keys {
            while pairs.right.len() < before + most {
                let next = match keys.next_equal(&probe.keys, row, &mut probe.searches[row]) {
                    // For NOT IN, a comparison that is NULL keeps a left row out as a match would.
                    None if self.kind == JoinKind::NullAwareAnti => {
                        keys.next_unknown(&probe.keys, row, passed)
                    }
                    next => next,
                };
                let Some(next) = next else { break };
                pairs.right.push(next);
            }
        } else {
            let end = self.right.len().min(*passed + most);
            pairs.right.extend(*passed as u32..end as u32);
            *passed = end;
        }
        pairs.left.resize(pairs.right.len(), row as u32);
        pairs.right.len() - before
    }

    /// What the left rows `from..to` yield, given the pairs that hold.
    fn emit(&mut self, from: usize, to: usize, pairs: Pairs) -> Joined {
        if !self.right_matched.is_empty() {
            for &r in &pairs.right {
                self.right_matched[r as usize] = true;
            }
        }
        if let Some(chunks) = &mut self.chunks {
            return chunks.emit(self.kind, pairs);
        }
        Joined::of(self.kind, from..to, pairs)
    }

    fn unmatched_right(&mut self) -> Option<Batch> {
        let rows: Vec<u32> =
            (0..self.right_matched.len()).filter(|&r| !self.right_matched[r]).map(|r| r as u32).collect();
        self.right_matched.clear();
        if rows.is_empty() {
            return None;
        }
        let mut columns: Vec<Column> = beside_nulls(self.left_types, rows.len()).collect();
        columns.extend(self.right.columns().iter().map(|c| c.gather(&rows)));
        Some(Batch::new(columns, rows.len()))
    }

    async fn next_left(&mut self) -> Result<bool> {
        let Some(batch) = self.left.next().await? else { return Ok(false) };
        if let Some(chunks) = &mut self.chunks
            && chunks.is_last
        {
            self.out = Pieces::of(chunks.unmatched(self.kind, batch, self.right_types));
            return Ok(true);
        }
        let (keys, searches) = match &self.keys {
            Some(keys) => keys.left_columns(self.ctx, &batch).await?,
            None => Default::default(),
        };
        self.probe = Some(Probe { batch, keys, searches, row: 0, joined: Joined::default() });
        Ok(true)
    }
}

impl Chunks {
    /// The left rows from the first one on.
    fn again<'a>(&mut self, ctx: Ctx<'a>) -> Ahead<'a> {
        self.at = 0;
        Ahead::of(StoredRows::reader(&self.left, ctx))
    }

    /// What pairs with the right rows of one chunk yield at once. Left rows without a match come when all chunks are joined.
    fn emit(&mut self, kind: JoinKind, pairs: Pairs) -> Joined {
        let mut fresh = Vec::new();
        for &l in &pairs.left {
            if !std::mem::replace(&mut self.matched[self.at + l as usize], true) {
                fresh.push(l);
            }
        }
        match kind {
            JoinKind::Semi => Joined::of_left(fresh),
            JoinKind::Anti | JoinKind::NullAwareAnti => Joined::default(),
            JoinKind::Inner | JoinKind::Right | JoinKind::Left | JoinKind::Full => Joined::of_pairs(pairs),
        }
    }

    /// The rows of a left batch that have met no match in any chunk.
    fn unmatched(&mut self, kind: JoinKind, left: Batch, right_types: &[DataType]) -> Batch {
        let is_alone = |row: &u32| !self.matched[self.at + *row as usize];
        let rows: Vec<u32> = (0..left.len() as u32).filter(is_alone).collect();
        self.at += left.len();
        let mut columns = left.gather(&rows).into_columns();
        if matches!(kind, JoinKind::Left | JoinKind::Full) {
            columns.extend(beside_nulls(right_types, rows.len()));
        }
        Batch::new(columns, rows.len())
    }
}

impl Operator for JoinOp<'_> {
    fn next(&mut self) -> Next<'_> {
        Box::pin(async move {
            loop {
                if let Some(piece) = self.out.next() {
                    return Ok(Some(piece));
                }
                self.ctx.stmt.checkpoint().await?;
                if std::mem::take(&mut self.begins) {
                    let input = self.right_input.take().expect("a join begins with its right input");
                    self.read_right(input).await?;
                    continue;
                }
                let Some(mut probe) = self.probe.take() else {
                    if self.left_done || !self.next_left().await? {
                        self.left_done = true;
                        match self.unmatched_right() {
                            Some(rest) => self.out = Pieces::of(rest),
                            None if self.next_round() => {}
                            None => return Ok(None),
                        }
                    }
                    continue;
                };
                if let Some(rows) = probe.joined.next(&probe.batch, &self.right) {
                    self.probe = Some(probe);
                    return Ok(Some(rows));
                }
                if probe.row == probe.batch.len() {
                    if let Some(chunks) = &mut self.chunks {
                        chunks.at += probe.batch.len();
                    }
                    continue;
                }
                let from = probe.row;
                let pairs = if self.kind.emits_right() {
                    let pairs = self.candidates(&mut probe);
                    filter_pairs(self.ctx, self.on, &probe.batch, &self.right, pairs).await?
                } else {
                    self.first_matches(&mut probe).await?
                };
                probe.joined = self.emit(from, probe.row, pairs);
                self.probe = Some(probe);
            }
        })
    }

    fn narrow(&mut self, filter: JoinFilter) {
        // A left row that is missing would leave a right one without its match.
        if filter.column < self.left_types.len() && !matches!(self.kind, JoinKind::Right | JoinKind::Full) {
            self.left.narrow(filter);
        }
    }

    fn spent(&self) -> Spent {
        Spent { memory: self.share.peak() as u64, disk: self.disk, batches: self.batches }
    }
}

/// A join on any condition.
pub(super) struct NestedLoopOp;

impl NestedLoopOp {
    #[allow(clippy::new_ret_no_self)]
    pub(super) fn new<'a>(ctx: Ctx<'a>, join: &'a NestedLoopJoin) -> Result<JoinOp<'a>> {
        JoinOp::new(ctx, join.kind, &join.left, &join.right, join.on.as_ref(), None)
    }
}
