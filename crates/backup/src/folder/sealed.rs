//! The files of an encrypted chain.
//!
//! ```text
//! file  := "meridian backup, format 1-encrypted\n"  salt  piece*
//! piece := ciphertext of up to 64 KiB, tag
//! ```
//! Only the last piece is short, and it may be empty. So a piece's length tells whether it must have the last mark.
//!
//! Invariant (K-1): every byte that is returned was written under this name with this chain's key.

use std::collections::HashMap;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use async_trait::async_trait;
use bytes::Bytes;
use meridian_encryption::{Key, PieceCipher, random_bytes};

use super::{Folder, blocking};
use crate::{BackupError, Result};

/// Earlier releases read this line of a manifest, and refuse it as a later format.
const LINE: &[u8] = b"meridian backup, format 1-encrypted\n";
const HEADER: u64 = (LINE.len() + PieceCipher::SALT_BYTES) as u64;
/// The plaintext of every piece but the last.
const PIECE: u64 = 64 << 10;
const TAG: u64 = PieceCipher::TAG_BYTES as u64;
const SEALED_PIECE: u64 = PIECE + TAG;

type Salt = [u8; PieceCipher::SALT_BYTES];

/// `true` if these bytes begin like an encrypted file.
pub(crate) fn looks_sealed(bytes: &[u8]) -> bool {
    bytes.starts_with(LINE)
}

/// The size of a file's content, given its size in the store.
pub(crate) fn plain_size(stored: u64) -> u64 {
    let body = stored.saturating_sub(HEADER);
    body / SEALED_PIECE * PIECE + (body % SEALED_PIECE).saturating_sub(TAG)
}

/// A folder that encrypts the files of another one.
#[derive(Debug)]
pub(crate) struct SealedFolder {
    store: Arc<dyn Folder>,
    key: Key,
    /// The salts of files that were read in ranges, which saves a request for each further range.
    salts: Mutex<HashMap<String, Salt>>,
}

impl SealedFolder {
    pub(crate) fn new(store: Arc<dyn Folder>, key: Key) -> SealedFolder {
        SealedFolder { store, key, salts: Mutex::default() }
    }

    fn salts(&self) -> MutexGuard<'_, HashMap<String, Salt>> {
        self.salts.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn damaged(&self, name: &str, what: impl Into<String>) -> BackupError {
        BackupError::Damaged { name: self.full_name(name), what: what.into() }
    }

    fn salt_in(&self, name: &str, start: &[u8]) -> Result<Salt> {
        let salt: Option<&Salt> = start.strip_prefix(LINE).and_then(|rest| rest.first_chunk());
        salt.copied().ok_or_else(|| self.damaged(name, "it does not begin like an encrypted file"))
    }

    /// A range of the stored bytes. Object stores refuse a range behind a file's end, which here means a cut file.
    async fn stored(&self, name: &str, range: Range<u64>) -> Result<Bytes> {
        let start = range.start;
        let got = self.store.get_range(name, range).await;
        if matches!(got, Err(BackupError::Read { .. })) {
            let files = self.store.list(name.rsplit_once('/').map_or("", |(path, _)| path)).await?;
            if files.iter().any(|(found, size)| found == name && *size <= start) {
                return Ok(Bytes::new());
            }
        }
        got
    }

    /// Decrypts up to `count` pieces from number `first` on. Fewer are enough only if the file ends with them.
    fn open(&self, name: &str, salt: &Salt, first: u64, count: u64, sealed: &[u8]) -> Result<Bytes> {
        let cipher = PieceCipher::new(&self.key, salt, name.as_bytes());
        let mut plain = Vec::with_capacity(sealed.len());
        let mut pieces = sealed.chunks(SEALED_PIECE as usize);
        for number in first..first.saturating_add(count) {
            let piece = pieces.next().ok_or_else(|| self.damaged(name, "its end is missing"))?;
            let is_last = (piece.len() as u64) < SEALED_PIECE;
            if cipher.open(number, is_last, piece, &mut plain).is_err() {
                return Err(
                    self.damaged(name, format!("piece {number} was changed, or belongs to another file"))
                );
            }
            if is_last {
                break;
            }
        }
        Ok(plain.into())
    }
}

/// Turns a file's content into the stored file, in the same buffer. A new one would cost as much as the cipher.
fn seal(key: &Key, name: &str, mut bytes: Vec<u8>) -> Vec<u8> {
    let salt: Salt = random_bytes();
    let cipher = PieceCipher::new(key, &salt, name.as_bytes());
    let (header, piece, tag) = (HEADER as usize, PIECE as usize, TAG as usize);
    let (size, last) = (bytes.len(), bytes.len() / piece);
    let growth = header + (last + 1) * tag;
    bytes.reserve_exact(growth);
    bytes.resize(size + growth, 0);
    // Each piece moves towards the end, so the last one goes first.
    for number in (0..=last).rev() {
        let (from, to) = (number * piece, header + number * (piece + tag));
        let length = piece.min(size - from);
        bytes.copy_within(from..from + length, to);
        cipher.seal(number as u64, number == last, &mut bytes[to..to + length + tag]);
    }
    bytes[..LINE.len()].copy_from_slice(LINE);
    bytes[LINE.len()..header].copy_from_slice(&salt);
    bytes
}

#[async_trait]
impl Folder for SealedFolder {
    async fn put(&self, name: &str, bytes: Bytes) -> Result<()> {
        let (key, path) = (self.key.clone(), name.to_owned());
        // On a thread of its own, the cipher runs while the job reads the rows of the next file.
        let sealed = blocking(move || seal(&key, &path, Vec::from(bytes))).await;
        self.salts().remove(name);
        self.store.put(name, sealed.into()).await
    }

    async fn get(&self, name: &str) -> Result<Bytes> {
        let stored = self.store.get(name).await?;
        let salt = self.salt_in(name, &stored)?;
        self.open(name, &salt, 0, u64::MAX, &stored[HEADER as usize..])
    }

    /// A range that begins behind the file's last piece counts as damage, since nothing there proves the end.
    async fn get_range(&self, name: &str, range: Range<u64>) -> Result<Bytes> {
        if range.is_empty() {
            return Ok(Bytes::new());
        }
        let known = self.salts().get(name).copied();
        let salt = match known {
            Some(salt) => salt,
            None => {
                let header = self.stored(name, 0..HEADER).await?;
                self.salt_in(name, &header)?
            }
        };
        self.salts().insert(name.to_owned(), salt);
        let (first, end) = (range.start / PIECE, range.end.div_ceil(PIECE));
        let offset = |piece: u64| piece.saturating_mul(SEALED_PIECE).saturating_add(HEADER);
        let sealed = self.stored(name, offset(first)..offset(end)).await?;
        let plain = self.open(name, &salt, first, end - first, &sealed)?;
        let within = |at: u64| (at - first * PIECE).min(plain.len() as u64) as usize;
        Ok(plain.slice(within(range.start)..within(range.end)))
    }

    async fn list(&self, below: &str) -> Result<Vec<(String, u64)>> {
        let files = self.store.list(below).await?;
        Ok(files.into_iter().map(|(name, size)| (name, plain_size(size))).collect())
    }

    async fn delete(&self, name: &str) -> Result<()> {
        self.store.delete(name).await
    }

    fn full_name(&self, name: &str) -> String {
        self.store.full_name(name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::chain::tests::Memory;

    const NAME: &str = "chain/backup/rows";

    /// Numbers below a bound, which a seed determines.
    struct Draw(u64);

    impl Draw {
        fn below(&mut self, bound: usize) -> usize {
            self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            (self.0 >> 33) as usize % bound
        }

        /// Up to four pieces. Half of all sizes are at the border of a piece.
        fn content(&mut self) -> Bytes {
            let pieces = self.below(4) * PIECE as usize;
            let size = match self.below(2) {
                0 => (pieces + self.below(3)).saturating_sub(1),
                _ => pieces + self.below(PIECE as usize),
            };
            let pattern: Vec<u8> = (0..251).map(|_| self.below(256) as u8).collect();
            Bytes::from(pattern.repeat(size / 251 + 1)).slice(..size)
        }
    }

    fn folders() -> (Arc<Memory>, SealedFolder) {
        let store = Arc::new(Memory::default());
        (store.clone(), SealedFolder::new(store, Key::random()))
    }

    #[tokio::test]
    async fn files_come_back_whole_in_ranges_and_with_their_sizes() {
        for seed in 0..100 {
            let (mut draw, (store, folder)) = (Draw(seed), folders());
            let content = draw.content();
            let size = content.len();
            folder.put(NAME, content.clone()).await.unwrap();
            assert!(folder.get(NAME).await.unwrap() == content, "seed {seed}");
            assert_eq!(folder.list("chain").await.unwrap(), [(NAME.to_owned(), size as u64)]);
            for start in [0, size, draw.below(size + 1), size / PIECE as usize * PIECE as usize] {
                for end in [size, size + 1, start + draw.below(2 * PIECE as usize)] {
                    let part = folder.get_range(NAME, start as u64..end as u64).await.unwrap();
                    assert!(part == content.slice(start..end.min(size)), "seed {seed}: {start}..{end}");
                }
            }
            let before = store.get(NAME).await.unwrap();
            folder.put(NAME, content.clone()).await.unwrap();
            assert!(store.get(NAME).await.unwrap() != before, "each put has its own salt");
            assert!(folder.get_range(NAME, 0..size as u64).await.unwrap() == content);
        }
    }

    #[tokio::test]
    async fn every_change_of_a_file_is_damage_with_its_name() {
        let (header, piece) = (HEADER as usize, SEALED_PIECE as usize);
        for seed in 0..60 {
            let (mut draw, (store, folder)) = (Draw(seed), folders());
            let content = draw.content();
            folder.put(NAME, content.clone()).await.unwrap();
            let good = store.get(NAME).await.unwrap().to_vec();
            let flipped = |at: usize| {
                let mut bytes = good.clone();
                bytes[at] ^= 1 << (at % 8);
                bytes
            };
            let whole_pieces = content.len() / PIECE as usize;
            let mut wrong = vec![
                ("a changed header", flipped(draw.below(header))),
                ("a changed bit", flipped(draw.below(good.len()))),
                ("cut anywhere", good[..draw.below(good.len())].to_vec()),
                ("cut between pieces", good[..header + draw.below(whole_pieces + 1) * piece].to_vec()),
                ("grown", [good.clone(), vec![0; 1 + draw.below(2 * piece)]].concat()),
                ("unsealed", content.to_vec()),
                ("of another name", seal(&folder.key, "chain/backup/other", content.to_vec())),
                ("of another chain", seal(&folder.key, "other/backup/rows", content.to_vec())),
                ("of another key", seal(&Key::random(), NAME, content.to_vec())),
            ];
            if whole_pieces >= 1 {
                let again = seal(&folder.key, NAME, content.to_vec());
                wrong.push((
                    "mixed from two puts",
                    [&good[..header + piece], &again[header + piece..]].concat(),
                ));
                wrong.push(("without a piece", [&good[..header], &good[header + piece..]].concat()));
            }
            if whole_pieces >= 2 {
                let mut swapped = good.clone();
                swapped[header..header + 2 * piece].rotate_left(piece);
                wrong.push(("with swapped pieces", swapped));
            }
            for (how, bytes) in wrong {
                store.put(NAME, bytes.into()).await.unwrap();
                let reader = SealedFolder::new(store.clone(), folder.key.clone());
                for got in [reader.get(NAME).await, reader.get_range(NAME, 0..content.len() as u64 + 1).await]
                {
                    let is_named = matches!(&got, Err(BackupError::Damaged { name, .. }) if name == NAME);
                    assert!(is_named, "seed {seed}: {how}");
                }
            }
        }
    }
}
