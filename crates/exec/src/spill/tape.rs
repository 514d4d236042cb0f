//! The rows of a cursor, which are read in any order while more are added.

use std::ops::Range;

use meridian_datum::{Batch, Result, SqlError};

use super::file::{SpillFile, Stretch};
use crate::context::Statement;
use crate::memory::Share;

#[derive(Debug)]
enum Block {
    Held(Batch),
    Written(Stretch),
}

/// Numbered rows: in memory as long as they fit, then in a file.
#[derive(Debug)]
pub struct Tape {
    /// Each block with the numbers of its rows, which count from 0.
    blocks: Vec<(Range<u64>, Block)>,
    share: Share,
    bytes: usize,
    file: Option<SpillFile>,
    /// The block that was last read from the file, with its place in `blocks`.
    read: Option<(usize, Batch)>,
}

impl Tape {
    /// An empty tape on the statement's account.
    pub fn new(stmt: &Statement) -> Self {
        Tape { blocks: Vec::new(), share: stmt.memory.share(), bytes: 0, file: None, read: None }
    }

    /// How many rows were added, forgotten ones included.
    pub fn count(&self) -> u64 {
        self.blocks.last().map_or(0, |(rows, _)| rows.end)
    }

    /// The size of all rows that [`Self::push`] has added.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    fn add(&mut self, rows: usize, block: Block) {
        let first = self.count();
        self.blocks.push((first..first + rows as u64, block));
    }

    /// Adds rows and forgets all earlier ones. One batch is not charged, as in an operator.
    pub fn replace(&mut self, batch: Batch) {
        self.add(batch.len(), Block::Held(batch));
        self.blocks.drain(..self.blocks.len() - 1);
        self.share.empty();
        (self.file, self.read) = (None, None);
    }

    /// Adds rows.
    ///
    /// # Errors
    /// Errors of the disk; 53200 if the statement may not use files.
    pub async fn push(&mut self, stmt: &Statement, batch: Batch) -> Result<()> {
        let size = batch.heap_size();
        self.bytes += size;
        if self.file.is_none() && !self.share.is_full(size) {
            self.share.grow(size)?;
            self.add(batch.len(), Block::Held(batch));
            return Ok(());
        }
        // The first time, all blocks move to the file, because the cursor's operators need the memory more.
        let from = if self.file.is_some() { self.blocks.len() } else { 0 };
        self.add(batch.len(), Block::Held(batch));
        let file = match &mut self.file {
            Some(file) => file,
            None => self.file.insert(SpillFile::create(stmt)?),
        };
        for (_, block) in &mut self.blocks[from..] {
            if let Block::Held(batch) = block {
                let mut written = Stretch::default();
                file.append(stmt, &mut written, batch).await?;
                *block = Block::Written(written);
            }
        }
        self.share.empty();
        Ok(())
    }

    /// The batch that has a row, and the row's place in it.
    ///
    /// # Errors
    /// Errors of the disk, and 57014.
    pub async fn find(&mut self, stmt: &Statement, row: u64) -> Result<(&Batch, usize)> {
        let missing = || SqlError::internal("a cursor has lost a row");
        let at = self.blocks.partition_point(|(rows, _)| rows.end <= row);
        let (rows, block) =
            self.blocks.get(at).filter(|(rows, _)| rows.contains(&row)).ok_or_else(missing)?;
        let batch = match block {
            Block::Held(batch) => batch,
            Block::Written(written) => {
                if self.read.as_ref().is_none_or(|(known, _)| *known != at) {
                    let file = self.file.as_mut().ok_or_else(missing)?;
                    file.flush(stmt).await?;
                    self.read = file.read(stmt, written, 0).await?.map(|batch| (at, batch));
                }
                &self.read.as_ref().ok_or_else(missing)?.1
            }
        };
        Ok((batch, (row - rows.start) as usize))
    }
}
