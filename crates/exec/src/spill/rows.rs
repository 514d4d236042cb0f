//! Rows that are kept to be read later: in their order ([`RowStore`]), or split by hash ([`Partitions`]).

use std::sync::Arc;

use meridian_datum::{Batch, Result};

use super::Spent;
use super::file::{SpillFile, Stretch};
use crate::context::{Ctx, Statement};
use crate::memory::Share;
use crate::ops::{BoxOperator, Next, Operator};

/// Into how many partitions rows are split at a time, as a power of two.
const PARTS_BITS: u32 = 4;
const PARTS: usize = 1 << PARTS_BITS;

/// How often partitions are split again. Each time uses other bits of the hash.
pub(crate) const LEVELS: u32 = 8;

/// Rows in a file, in the order in which they were written. Cheap to clone; the last one removes the file.
#[derive(Clone, Debug)]
pub(crate) struct Part {
    file: Arc<SpillFile>,
    rows: Stretch,
}

impl Part {
    pub(crate) fn rows(&self) -> u64 {
        self.rows.rows()
    }

    /// Reads all rows from the first one on.
    pub(crate) fn reader<'a>(&self, ctx: Ctx<'a>) -> BoxOperator<'a> {
        Box::new(PartReader { ctx, part: self.clone(), next: 0 })
    }
}

/// Reads rows that are stored, from the first one on.
struct StoredReader<'a> {
    ctx: Ctx<'a>,
    rows: Arc<StoredRows>,
    next: usize,
}

impl Operator for StoredReader<'_> {
    fn next(&mut self) -> Next<'_> {
        Box::pin(async move {
            self.next += 1;
            self.rows.get(self.ctx.stmt, self.next - 1).await
        })
    }
}

struct PartReader<'a> {
    ctx: Ctx<'a>,
    part: Part,
    next: usize,
}

impl Operator for PartReader<'_> {
    fn next(&mut self) -> Next<'_> {
        Box::pin(async move {
            self.next += 1;
            self.part.file.read(self.ctx.stmt, &self.part.rows, self.next - 1).await
        })
    }
}

/// Makes blocks of one size from batches of any.
#[derive(Debug, Default)]
struct Writer {
    gathered: Option<Batch>,
    written: Stretch,
}

impl Writer {
    async fn push(&mut self, stmt: &Statement, file: &mut SpillFile, batch: Batch) -> Result<()> {
        let gathered = match &mut self.gathered {
            Some(gathered) => {
                gathered.append(&batch);
                gathered
            }
            None => self.gathered.insert(batch),
        };
        if gathered.heap_size() >= SpillFile::block_bytes(&stmt.memory)
            || super::BLOCK_ROWS.is_reached_by(gathered.len())
        {
            self.end(stmt, file).await?;
        }
        Ok(())
    }

    /// Writes what is gathered.
    async fn end(&mut self, stmt: &Statement, file: &mut SpillFile) -> Result<()> {
        let Some(gathered) = self.gathered.take() else { return Ok(()) };
        let block_rows = SpillFile::block_rows(&stmt.memory, &gathered);
        for from in (0..gathered.len()).step_by(block_rows) {
            if gathered.len() <= block_rows {
                return file.append(stmt, &mut self.written, &gathered).await;
            }
            let to = gathered.len().min(from + block_rows);
            file.append(stmt, &mut self.written, &gathered.slice(from..to)).await?;
        }
        Ok(())
    }
}

/// Rows in their order, in memory as long as they fit.
#[derive(Debug)]
pub(crate) struct RowStore {
    share: Share,
    held: Vec<Batch>,
    file: Option<SpillFile>,
    written: Writer,
}

/// All rows of a [`RowStore`], to be read as often as one likes.
#[derive(Debug)]
pub(crate) struct StoredRows {
    /// All rows; `None` when they are held.
    written: Option<Part>,
    held: Vec<Batch>,
    share: Share,
}

impl RowStore {
    pub(crate) fn new(stmt: &Statement) -> Self {
        RowStore { share: stmt.memory.share(), held: Vec::new(), file: None, written: Writer::default() }
    }

    /// Adds rows.
    ///
    /// # Errors
    /// Those of the disk, and 57014.
    pub(crate) async fn push(&mut self, stmt: &Statement, batch: Batch) -> Result<()> {
        let size = batch.heap_size();
        if self.share.is_full(size) {
            if self.file.is_none() {
                self.file = Some(SpillFile::create(stmt)?);
            }
            self.write_held(stmt).await?;
        }
        self.share.grow(size)?;
        self.held.push(batch);
        Ok(())
    }

    /// Moves what is in memory to the file.
    async fn write_held(&mut self, stmt: &Statement) -> Result<()> {
        let file = self.file.as_mut().expect("it was made before");
        for batch in self.held.drain(..) {
            stmt.checkpoint().await?;
            self.written.push(stmt, file, batch).await?;
        }
        self.share.empty();
        Ok(())
    }

    /// Adds all rows of an input.
    ///
    /// # Errors
    /// Those of the input, and of [`Self::push`].
    pub(crate) async fn fill(mut self, ctx: Ctx<'_>, mut input: BoxOperator<'_>) -> Result<StoredRows> {
        while let Some(batch) = input.next().await? {
            ctx.stmt.checkpoint().await?;
            self.push(ctx.stmt, batch).await?;
        }
        self.finish(ctx.stmt).await
    }

    /// All rows.
    ///
    /// # Errors
    /// Those of the disk, and 57014.
    pub(crate) async fn finish(mut self, stmt: &Statement) -> Result<StoredRows> {
        if self.file.is_some() {
            // The operator that reads the rows needs the memory more.
            self.write_held(stmt).await?;
        }
        let written = match self.file {
            None => None,
            Some(mut file) => {
                self.written.end(stmt, &mut file).await?;
                file.flush(stmt).await?;
                Some(Part { file: Arc::new(file), rows: self.written.written })
            }
        };
        Ok(StoredRows { written, held: self.held, share: self.share })
    }
}

impl StoredRows {
    /// Reads all rows from the first one on.
    pub(crate) fn reader<'a>(rows: &Arc<Self>, ctx: Ctx<'a>) -> BoxOperator<'a> {
        Box::new(StoredReader { ctx, rows: rows.clone(), next: 0 })
    }

    /// A batch by its number; `None` behind the last one.
    ///
    /// # Errors
    /// Those of the disk, and 57014.
    pub(crate) async fn get(&self, stmt: &Statement, at: usize) -> Result<Option<Batch>> {
        match &self.written {
            Some(part) => part.file.read(stmt, &part.rows, at).await,
            None => Ok(self.held.get(at).cloned()),
        }
    }

    /// The same for rows that are read once.
    ///
    /// # Errors
    /// Those of the disk, and 57014.
    pub(crate) async fn take(&mut self, stmt: &Statement, at: usize) -> Result<Option<Batch>> {
        match self.written {
            Some(_) => self.get(stmt, at).await,
            None => Ok(self.held.get_mut(at).map(std::mem::take)),
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.held.is_empty() && self.written.is_none()
    }

    /// What keeping them has needed.
    pub(crate) fn spent(&self) -> Spent {
        let disk = self.written.as_ref().map_or(0, |part| part.file.bytes());
        Spent { memory: self.share.peak() as u64, disk, batches: 1 }
    }
}

/// Rows that are split by their hashes. Equal keys are in the same partition.
#[derive(Debug)]
pub(crate) struct Partitions {
    file: SpillFile,
    writers: [Writer; PARTS],
    /// How often the rows were split before.
    level: u32,
    /// Of the blocks that are being filled.
    share: Share,
}

impl Partitions {
    /// # Errors
    /// Those of [`SpillFile::create`].
    pub(crate) fn new(stmt: &Statement, level: u32) -> Result<Self> {
        assert!(level < LEVELS, "rows are not split for ever");
        let mut share = stmt.memory.share();
        share.grow(PARTS * SpillFile::block_bytes(&stmt.memory))?;
        Ok(Partitions { file: SpillFile::create(stmt)?, writers: Default::default(), level, share })
    }

    /// Adds the rows picked from a batch; `hashes` are theirs.
    ///
    /// # Errors
    /// Those of the disk, and 57014.
    pub(crate) async fn push(
        &mut self,
        stmt: &Statement,
        batch: &Batch,
        picked: impl IntoIterator<Item = u32>,
        hashes: &[u64],
    ) -> Result<()> {
        // The first bits: hash tables use the last ones.
        let shift = u64::BITS - PARTS_BITS * (self.level + 1);
        let mut rows: [Vec<u32>; PARTS] = Default::default();
        for (row, hash) in picked.into_iter().zip(hashes) {
            rows[(hash >> shift) as usize % PARTS].push(row);
        }
        for (writer, rows) in self.writers.iter_mut().zip(&rows) {
            if !rows.is_empty() {
                writer.push(stmt, &mut self.file, batch.gather(rows)).await?;
            }
        }
        Ok(())
    }

    /// The partitions; `None` for those without rows. Those of two inputs that were split at the same level belong together.
    ///
    /// # Errors
    /// Those of the disk, and 57014.
    pub(crate) async fn finish(mut self, stmt: &Statement) -> Result<[Option<Part>; PARTS]> {
        for writer in &mut self.writers {
            writer.end(stmt, &mut self.file).await?;
        }
        self.file.flush(stmt).await?;
        let file = Arc::new(self.file);
        drop(self.share);
        Ok(self.writers.map(|writer| {
            let rows = writer.written;
            (!rows.is_empty()).then(|| Part { file: file.clone(), rows })
        }))
    }

    /// Bytes written so far.
    pub(crate) fn bytes(&self) -> u64 {
        self.file.bytes()
    }
}
