//! Where the bytes of a chain lie among its keys, so that a restore can be divided evenly.

use std::collections::{BTreeMap, BTreeSet};

use async_trait::boxed;
use futures::{StreamExt, TryStreamExt, stream};
use meridian_tuning::tunable;
use meridian_types::Key;

use crate::chain::{READS, read_index};
use crate::{File, FileIndex, Folder, Manifest, Result};

tunable! {
    /// Neighbouring blocks are joined, so that a chain of any size has about so many samples, or one for each file.
    const SAMPLES: u64 = 1 << 16, small = 8;
}

/// For each of the storages: ascending keys, each with the uncompressed bytes of the blocks that begin there.
///
/// # Errors
/// The index of a file can't be read.
#[boxed]
pub async fn weights(
    folder: &dyn Folder,
    chain: &[Manifest],
    storages: &BTreeSet<u32>,
) -> Result<BTreeMap<u32, Vec<(Key, u64)>>> {
    let (mut reads, mut bytes) = (Vec::new(), 0);
    for manifest in chain {
        for file in
            manifest.files.iter().filter(|file| file.storages.iter().any(|own| storages.contains(own)))
        {
            reads.push(index_of(folder, manifest, file));
            bytes += file.bytes;
        }
    }
    let (mut indexes, mut all) =
        (stream::iter(reads).buffered(READS), BTreeMap::<u32, Vec<(Key, u64)>>::new());
    while let Some(index) = indexes.try_next().await? {
        let by_storage = index.blocks.chunk_by(|a, b| a.storage == b.storage);
        for blocks in by_storage.filter(|blocks| storages.contains(&blocks[0].storage)) {
            let joined = (bytes / SAMPLES.get() / u64::from(blocks[0].stored.max(1))).max(1);
            if joined > 1 {
                SAMPLES.note_crossing();
            }
            let samples = blocks.chunks(joined as usize).map(|blocks| {
                (Key::copy_from(&blocks[0].first), blocks.iter().map(|block| u64::from(block.raw)).sum())
            });
            all.entry(blocks[0].storage).or_default().extend(samples);
        }
    }
    all.values_mut().for_each(|samples| samples.sort());
    Ok(all)
}

async fn index_of(folder: &dyn Folder, manifest: &Manifest, file: &File) -> Result<FileIndex> {
    read_index(folder, &format!("{}/{}", manifest.folder(), file.name), file).await
}
