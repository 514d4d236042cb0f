//! An external merge sort.
//!
//! Rows are gathered in memory. When that is full they are sorted and written as a *run*, and the memory is free for the next
//! rows. At the end the runs are merged, so many at a time as their blocks have room in memory; where there are more, whole
//! passes make fewer and longer runs of them first. Ties keep the order in which rows came: runs are merged with their
//! neighbours only, and of equal rows the one of the earlier run goes first.

use std::borrow::Cow;
use std::cmp::Ordering;

use meridian_datum::{Batch, Column, Result};
use meridian_plan::physical::SortKey;
use meridian_tuning::tunable;

use super::Spent;
use super::file::{SpillFile, Stretch};
use super::order::{compare, prefixes, sort_rows};
use crate::context::Statement;
use crate::memory::Share;
use crate::ops::BATCH_ROWS;

tunable! {
    /// The most runs that are merged at once: beyond it, comparisons cost more than another pass saves.
    const FAN_IN_MAX: usize = 64, small = 4;
}

/// What sorting a row needs besides the row, in bytes.
const ROW_BYTES: usize = 16;

/// Gathers rows to be sorted.
pub(crate) struct Sorter<'k> {
    keys: Cow<'k, [SortKey]>,
    held: Option<Batch>,
    share: Share,
    file: Option<SpillFile>,
    runs: Vec<Stretch>,
    /// The largest mean size of the rows of a batch. A block has one row at least.
    row_bytes: usize,
    spent: Spent,
}

/// Sorted rows, batch by batch.
pub(crate) struct SortedRows<'k> {
    rows: Rows<'k>,
    /// Held until the rows are gone.
    _share: Share,
    spent: Spent,
}

enum Rows<'k> {
    Held { batch: Batch, order: Vec<u32>, next: usize },
    Merged(Merge<'k>),
}

impl<'k> Sorter<'k> {
    pub(crate) fn new(stmt: &Statement, keys: impl Into<Cow<'k, [SortKey]>>) -> Self {
        let (keys, share) = (keys.into(), stmt.memory.share());
        Sorter {
            keys,
            held: None,
            share,
            file: None,
            runs: Vec::new(),
            row_bytes: 0,
            spent: Spent::default(),
        }
    }

    /// Adds rows.
    ///
    /// # Errors
    /// Those of the disk, and 57014.
    pub(crate) async fn push(&mut self, stmt: &Statement, batch: Batch) -> Result<()> {
        let size = batch.heap_size() + batch.len() * ROW_BYTES;
        self.row_bytes = self.row_bytes.max(size / batch.len().max(1));
        if self.share.is_full(size) {
            self.write_run(stmt).await?;
        }
        self.share.grow(size)?;
        match &mut self.held {
            None => self.held = Some(batch),
            Some(held) => held.append(&batch),
        }
        Ok(())
    }

    /// Sorts the rows in memory and moves them to the file.
    async fn write_run(&mut self, stmt: &Statement) -> Result<()> {
        let Some(batch) = self.held.take() else { return Ok(()) };
        let order = sort_rows(stmt, &self.keys, &batch).await?;
        let file = match &mut self.file {
            Some(file) => file,
            None => self.file.insert(SpillFile::create(stmt)?),
        };
        let mut run = Stretch::default();
        let block_rows = SpillFile::block_rows(&stmt.memory, &batch);
        for rows in order.chunks(block_rows) {
            stmt.checkpoint().await?;
            file.append(stmt, &mut run, &batch.gather(rows)).await?;
        }
        self.runs.push(run);
        self.share.empty();
        Ok(())
    }

    /// Sorts what was added.
    ///
    /// # Errors
    /// Those of the disk, and 57014.
    pub(crate) async fn finish(mut self, stmt: &Statement) -> Result<SortedRows<'k>> {
        let rows = if self.runs.is_empty() {
            let (batch, order) = match self.held.take() {
                None => Default::default(),
                Some(batch) => {
                    let order = sort_rows(stmt, &self.keys, &batch).await?;
                    (batch, order)
                }
            };
            Rows::Held { batch, order, next: 0 }
        } else {
            self.write_run(stmt).await?;
            Rows::Merged(self.merge(stmt).await?)
        };
        self.spent.memory = self.share.peak() as u64;
        Ok(SortedRows { rows, _share: self.share, spent: self.spent })
    }

    /// Merges the runs until so few are left that the last merge can hand out its rows.
    async fn merge(&mut self, stmt: &Statement) -> Result<Merge<'k>> {
        // A block is in memory twice while it is read.
        let room = stmt.memory.least_share() / (2 * SpillFile::block_bytes(&stmt.memory).max(self.row_bytes));
        let fan_in = room.clamp(2, FAN_IN_MAX.piece_of(self.runs.len()));
        self.share.grow(2 * fan_in * SpillFile::block_bytes(&stmt.memory))?;
        let mut file = self.file.take().expect("runs are in a file");
        self.spent.disk = file.bytes();
        while self.runs.len() > fan_in {
            let mut merged = SpillFile::create(stmt)?;
            let mut runs = Vec::with_capacity(self.runs.len().div_ceil(fan_in));
            file.flush(stmt).await?;
            for neighbours in self.runs.chunks(fan_in) {
                let mut merge = Merge::new(self.keys.clone(), neighbours);
                let mut run = Stretch::default();
                while let Some(batch) = merge.next(stmt, &file, usize::MAX).await? {
                    merged.append(stmt, &mut run, &batch).await?;
                }
                runs.push(run);
            }
            self.spent.disk = self.spent.disk.max(file.bytes() + merged.bytes());
            self.runs = runs;
            file = merged;
        }
        file.flush(stmt).await?;
        let mut merge = Merge::new(self.keys.clone(), &self.runs);
        merge.file = Some(file);
        Ok(merge)
    }
}

impl SortedRows<'_> {
    /// The next rows; `None` at the end.
    ///
    /// # Errors
    /// Those of the disk, and 57014.
    pub(crate) async fn next(&mut self, stmt: &Statement) -> Result<Option<Batch>> {
        match &mut self.rows {
            Rows::Held { batch, order, next } => {
                let rows = &order[*next..order.len().min(*next + BATCH_ROWS.get())];
                let rows =
                    &rows[..batch.rows_within(rows.iter().copied().map(Some), crate::ops::BATCH_BYTES.get())];
                *next += rows.len();
                Ok((!rows.is_empty()).then(|| batch.gather(rows)))
            }
            Rows::Merged(merge) => {
                let file = merge.file.take().expect("the last merge has the file");
                let rows = merge.next(stmt, &file, BATCH_ROWS.get()).await;
                merge.file = Some(file);
                rows
            }
        }
    }

    /// What sorting has needed.
    pub(crate) fn spent(&self) -> Spent {
        self.spent
    }
}

/// Runs that are merged.
///
/// Invariant: `heap` has the runs with rows at hand, and none of them comes before its parent, `(i - 1) / 2`.
struct Merge<'k> {
    keys: Cow<'k, [SortKey]>,
    runs: Vec<Run>,
    heap: Vec<usize>,
    /// Runs whose next block has to be read.
    ended: Vec<usize>,
    file: Option<SpillFile>,
}

struct Run {
    rows: Stretch,
    next_block: usize,
    batch: Batch,
    prefixes: Vec<u64>,
    /// The first row that is left of the batch.
    row: usize,
}

impl<'k> Merge<'k> {
    fn new(keys: Cow<'k, [SortKey]>, runs: &[Stretch]) -> Self {
        let run = |rows: &Stretch| Run {
            rows: rows.clone(),
            next_block: 0,
            batch: Batch::default(),
            prefixes: Vec::new(),
            row: 0,
        };
        let runs: Vec<Run> = runs.iter().map(run).collect();
        Merge {
            keys,
            heap: Vec::with_capacity(runs.len()),
            ended: (0..runs.len()).collect(),
            runs,
            file: None,
        }
    }

    /// Reads the next blocks of runs whose last one has ended.
    async fn read(&mut self, stmt: &Statement, file: &SpillFile) -> Result<()> {
        while let Some(at) = self.ended.pop() {
            let run = &mut self.runs[at];
            let Some(batch) = file.read(stmt, &run.rows, run.next_block).await? else {
                run.batch = Batch::default();
                continue;
            };
            run.next_block += 1;
            run.prefixes = prefixes(&self.keys, &batch, 0..batch.len());
            run.batch = batch;
            run.row = 0;
            self.heap.push(at);
            self.rise(self.heap.len() - 1);
        }
        Ok(())
    }

    /// The next rows, `rows_max` at most, and fewer where a block ends.
    async fn next(&mut self, stmt: &Statement, file: &SpillFile, rows_max: usize) -> Result<Option<Batch>> {
        stmt.checkpoint().await?;
        self.read(stmt, file).await?;
        let mut picks: Vec<(u32, u32)> = Vec::new();
        while let Some(&first) = self.heap.first()
            && picks.len() < rows_max
        {
            let run = &mut self.runs[first];
            picks.push((first as u32, run.row as u32));
            run.row += 1;
            if run.row == run.batch.len() {
                self.ended.push(first);
                self.heap.swap_remove(0);
            }
            self.sink();
            if !self.ended.is_empty() {
                break;
            }
        }
        Ok((!picks.is_empty()).then(|| self.pick(&picks)))
    }

    /// The rows of different runs as one batch.
    fn pick(&self, picks: &[(u32, u32)]) -> Batch {
        let width = self.runs[picks[0].0 as usize].batch.columns().len();
        let column = |c: usize| {
            let mut out: Column = self.runs[picks[0].0 as usize].batch.column(c).new_like(picks.len());
            for &(run, row) in picks {
                out.append_range(self.runs[run as usize].batch.column(c), row as usize..row as usize + 1);
            }
            out
        };
        Batch::new((0..width).map(column).collect(), picks.len())
    }

    /// Whether the next row of one run comes before that of another.
    fn is_before(&self, a: usize, b: usize) -> bool {
        let (run_a, run_b) = (&self.runs[a], &self.runs[b]);
        let order = run_a.prefixes[run_a.row].cmp(&run_b.prefixes[run_b.row]);
        let order = order.then_with(|| compare(&self.keys, &run_a.batch, run_a.row, &run_b.batch, run_b.row));
        order.then(a.cmp(&b)) == Ordering::Less
    }

    fn rise(&mut self, mut at: usize) {
        while at > 0 && self.is_before(self.heap[at], self.heap[(at - 1) / 2]) {
            self.heap.swap(at, (at - 1) / 2);
            at = (at - 1) / 2;
        }
    }

    /// Moves the first run to its place.
    fn sink(&mut self) {
        let mut at = 0;
        loop {
            let children = 2 * at + 1..self.heap.len().min(2 * at + 3);
            let least =
                children.reduce(|a, b| if self.is_before(self.heap[b], self.heap[a]) { b } else { a });
            let Some(least) = least.filter(|c| self.is_before(self.heap[*c], self.heap[at])) else { return };
            self.heap.swap(at, least);
            at = least;
        }
    }
}
