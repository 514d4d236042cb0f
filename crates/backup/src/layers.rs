//! The rows of a storage at the moment of a backup: for each key the newest entry of the chain's backups up to it.
//!
//! For a moment between two backups, the history of the later one is the newest layer, without its versions after that moment.

use std::cmp::Reverse;
use std::collections::{BinaryHeap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use meridian_tuning::tunable;
use meridian_types::{Key, KeyValues, Span, Timestamp};

use crate::chain::read_index;
use crate::folder::Folder;
use crate::manifest::{File, History, Manifest};
use crate::rows::{Block, BlockRef, version_of};
use crate::{BackupError, Result};

tunable! {
    /// Bytes that are read at once. A request to an object store takes some 50 ms, however little it asks for.
    const READ_BYTES: u64 = 8 << 20, small = 256;
}

/// Rows in the order of their keys.
pub type Page = KeyValues;

/// The rows of one storage.
#[derive(Debug)]
pub struct Layers {
    /// The backups that have rows of it, oldest first.
    layers: Vec<Layer>,
    /// The next entry of each layer: by key, the newest layer first.
    heads: BinaryHeap<Reverse<(Bytes, Reverse<usize>)>>,
    values: Vec<Option<Bytes>>,
    has_begun: bool,
}

impl Layers {
    /// The rows of a storage at a moment: that of the last backup of `chain`, or one that its history covers. `chain` begins
    /// with the first backup.
    ///
    /// # Errors
    /// No backup of the chain has all of its rows.
    pub fn new(folder: &Arc<dyn Folder>, chain: &[Manifest], storage: u32, at: Timestamp) -> Result<Layers> {
        let (last, before) = chain.split_last().expect("a chain has a backup");
        let Some(history) = last.history.as_ref().filter(|_| at < last.moment()) else {
            return Ok(Layers::of(Layers::of_backups(folder, chain, storage)?));
        };
        let layer = |files| Layer::new(folder, last, files, storage);
        let mut layers = match storage == History::COUNTERS || history.new_storages.contains(&storage) {
            true => vec![layer(&history.first_rows)],
            false => Layers::of_backups(folder, before, storage)?,
        };
        layers.push(Layer { until: Some(at), ..layer(&history.versions) });
        Ok(Layers::of(layers))
    }

    /// Only the rows in a span.
    #[must_use]
    pub fn within(mut self, span: Span) -> Layers {
        self.layers.iter_mut().for_each(|layer| layer.span = span.clone());
        self
    }

    fn of(layers: Vec<Layer>) -> Layers {
        let values = vec![None; layers.len()];
        Layers { layers, heads: BinaryHeap::new(), values, has_begun: false }
    }

    fn of_backups(folder: &Arc<dyn Folder>, chain: &[Manifest], storage: u32) -> Result<Vec<Layer>> {
        let is_whole = |m: &Manifest| m.tables.iter().any(|t| t.storage == storage && t.is_whole);
        let Some(first) = chain.iter().rposition(is_whole) else {
            let name = chain.last().map(|m| folder.full_name(&m.folder())).unwrap_or_default();
            return Err(BackupError::Damaged {
                name,
                what: format!("nothing has all rows of storage {storage}"),
            });
        };
        Ok(chain[first..].iter().map(|m| Layer::new(folder, m, &m.files, storage)).collect())
    }

    async fn advance(&mut self, layer: usize) -> Result<()> {
        if let Some((key, value)) = self.layers[layer].next().await? {
            self.heads.push(Reverse((key, Reverse(layer))));
            self.values[layer] = value;
        }
        Ok(())
    }

    /// The next rows, up to so many and some `bytes`; `None` at the end.
    pub async fn next_page(&mut self, rows: usize, bytes: usize) -> Result<Option<Page>> {
        if !self.has_begun {
            self.has_begun = true;
            for layer in 0..self.layers.len() {
                self.layers[layer].skip_early_files().await?;
                self.advance(layer).await?;
            }
        }
        let (mut keys, mut values, mut ends) = (Vec::new(), Vec::new(), Vec::new());
        while ends.len() < rows && keys.len() + values.len() < bytes {
            let Some(Reverse((key, Reverse(newest)))) = self.heads.pop() else { break };
            let value = self.values[newest].take();
            self.advance(newest).await?;
            // What older backups have of the key counts no more.
            while let Some(Reverse((_, Reverse(older)))) = self.heads.peek().filter(|head| head.0.0 == key) {
                let older = *older;
                self.heads.pop();
                self.advance(older).await?;
            }
            if let Some(value) = value {
                keys.extend_from_slice(&key);
                values.extend_from_slice(&value);
                ends.push((keys.len(), values.len()));
            }
        }
        Ok((!ends.is_empty()).then(|| KeyValues::new(keys, values, ends)))
    }
}

/// What one backup has of a storage.
#[derive(Debug)]
struct Layer {
    folder: Arc<dyn Folder>,
    path: String,
    storage: u32,
    files: VecDeque<File>,
    span: Span,
    /// The file that is read, and its blocks that are not read yet.
    name: String,
    blocks: VecDeque<BlockRef>,
    /// Blocks that were read together.
    read: VecDeque<Block>,
    /// Set where the files have versions: later ones than this do not count.
    until: Option<Timestamp>,
    /// The newest version that counts of the key that was read last. The next entry may replace it.
    newest: Option<Entry>,
}

/// A key with its row, or without one where the row is gone.
type Entry = (Bytes, Option<Bytes>);

impl Layer {
    fn new(folder: &Arc<dyn Folder>, manifest: &Manifest, files: &[File], storage: u32) -> Layer {
        let has_rows = |file: &&File| file.storages.contains(&storage);
        Layer {
            folder: Arc::clone(folder),
            path: manifest.folder(),
            storage,
            files: files.iter().filter(has_rows).cloned().collect(),
            name: String::new(),
            span: Span::ALL,
            blocks: VecDeque::new(),
            read: VecDeque::new(),
            until: None,
            newest: None,
        }
    }

    async fn next(&mut self) -> Result<Option<Entry>> {
        let Some(until) = self.until else { return self.next_stored().await };
        while let Some((key, value)) = self.next_stored().await? {
            let (at, row) = value.as_ref().and_then(version_of).ok_or_else(|| BackupError::Damaged {
                name: self.folder.full_name(&self.name),
                what: "an entry is no version".to_owned(),
            })?;
            if at <= until
                && let Some(before) = self.newest.replace((key.clone(), row))
                && before.0 != key
            {
                return Ok(Some(before));
            }
        }
        Ok(self.newest.take())
    }

    async fn next_stored(&mut self) -> Result<Option<Entry>> {
        loop {
            if let Some(block) = self.read.front_mut() {
                match block.next() {
                    Some(entry) if self.span.contains(&entry.0) => return Ok(Some(entry)),
                    Some(_) => {}
                    None => drop(self.read.pop_front()),
                }
            } else if self.blocks.is_empty() {
                let Some(file) = self.files.pop_front() else { return Ok(None) };
                self.name = format!("{}/{}", self.path, file.name);
                let mut blocks = self.blocks_of(&file).await?;
                let below = |key: &Key| blocks.partition_point(|block| block.first[..] < *key.as_bytes());
                let (start, end) =
                    (below(&self.span.start), self.span.end.as_ref().map_or(blocks.len(), below));
                if end < blocks.len() {
                    self.files.clear();
                }
                self.blocks = blocks.drain(start.saturating_sub(1).min(end)..end).collect();
            } else {
                self.read_blocks().await?;
            }
        }
    }

    async fn blocks_of(&self, file: &File) -> Result<Vec<BlockRef>> {
        let index = read_index(&*self.folder, &format!("{}/{}", self.path, file.name), file).await?;
        Ok(index.blocks.into_iter().filter(|block| block.storage == self.storage).collect())
    }

    /// Finds the last file that begins below the span, by bisection. Versions of one key may lie in several files.
    async fn skip_early_files(&mut self) -> Result<()> {
        let (mut low, mut high) = (0, self.files.len());
        while high - low > 1 && self.span.start != Key::MIN {
            let middle = usize::midpoint(low, high);
            let blocks = self.blocks_of(&self.files[middle]).await?;
            match blocks.first().is_some_and(|block| block.first[..] < *self.span.start.as_bytes()) {
                true => low = middle,
                false => high = middle,
            }
        }
        self.files.drain(..low);
        Ok(())
    }

    async fn read_blocks(&mut self) -> Result<()> {
        let Some(start) = self.blocks.front().map(|b| b.offset) else { return Ok(()) };
        let end = |b: &BlockRef| b.offset + u64::from(b.stored);
        // The blocks of a storage lie side by side.
        let count =
            self.blocks.iter().take_while(|b| !READ_BYTES.is_exceeded_by(end(b) - start)).count().max(1);
        let blocks: Vec<BlockRef> = self.blocks.drain(..count).collect();
        let stop = blocks.last().map_or(start, end);
        let bytes = self.folder.get_range(&self.name, start..stop).await?;
        let full_name = self.folder.full_name(&self.name);
        for block in &blocks {
            let from = (block.offset - start) as usize;
            let stored = bytes.get(from..(from + block.stored as usize).min(bytes.len())).unwrap_or_default();
            self.read.push_back(Block::read(&full_name, block, stored)?);
        }
        Ok(())
    }
}
