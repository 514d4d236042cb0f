//! Finds out whether the write-ahead log of an engine that is not open is whole, and where it ends.
//!
//! RocksDB replays the files that it finds, and takes a bad record for the tail that a crash has torn. It would forget
//! synced writes in silence. Here the sound records must form one chain of sequence numbers, from the oldest file that
//! the manifest needs. Where the chain breaks, it was a crash unless something beyond the break was durable:
//!
//! | proof of damage | engine |
//! |---|---|
//! | the file `reach` names a later change | both |
//! | a table file has a later change, or a flush has closed the file | both |
//! | a later record exists | one that syncs every write, and so begins a record only when the one before is durable |
//!
//! Invariant (I-12): RocksDB replays the chain and nothing else, because the files are cut to it first. Behind it may be the
//! earlier contents of a recycled file (module `seal`), or writes that a loss of power has spared after a gap.

use std::fs;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};

use meridian_storage::StorageError;

use crate::edits::Edits;
use crate::encryption::StoredFile;
use crate::failure::io_error;
use crate::fragments::{self, BLOCK, Fragment};
use crate::mend::REMAINS;
use crate::reach::Reach;
use crate::seal::{BATCH_HEADER, Seal};
use crate::{Keyring, Options, manifest};

/// The sequence numbers of a record's changes.
fn changes(record: &[u8]) -> Option<Range<u64>> {
    let (first, rest) = record.split_first_chunk::<8>()?;
    let first = u64::from_le_bytes(*first);
    Some(first..first.checked_add(u32::from_le_bytes(*rest.first_chunk()?).into())?)
}

/// The engine's own records at the start of one file.
#[derive(Default)]
struct Scan {
    seal: Option<Seal>,
    /// `None` if there are no records.
    changes: Option<Range<u64>>,
    /// The offset behind the last one.
    end: usize,
    /// Another record begins behind a bad one.
    goes_on: bool,
}

impl Scan {
    /// `last_ingested` bounds the sequence numbers that may be skipped between two records.
    fn of(bytes: &[u8], number: u64, last_ingested: u64) -> Scan {
        // Fragments carry the lower half of the number, unless the engine recycles no files.
        let log = Fragment::at(bytes, 0, None).is_none().then_some(number as u32);
        let mut scan = Scan::default();
        for (record, end) in fragments::records(bytes, 0, log) {
            let Some(found) = changes(&record) else { break };
            match scan.changes.clone() {
                // RocksDB's own mark of a recovery.
                None if scan.end == 0 && record.len() == BATCH_HEADER => {}
                None => (scan.seal, scan.changes) = (Seal::of(&record), Some(found)),
                Some(known) if scan.is_own(&record, known.end.max(last_ingested + 1)) => {
                    scan.changes = Some(known.start..found.end);
                }
                Some(_) => break,
            }
            scan.end = end;
        }
        scan.goes_on = scan.has_later_record(bytes, log);
        scan
    }

    /// A record without a seal must at least continue the sequence, at `latest` or before.
    fn is_own(&self, record: &[u8], latest: u64) -> bool {
        match (self.seal, &self.changes) {
            (Some(seal), _) => Seal::of(record) == Some(seal),
            (None, Some(known)) => {
                changes(record).is_some_and(|found| (known.end..=latest).contains(&found.start))
            }
            (None, None) => true,
        }
    }

    /// Looks only where a fragment is due: behind the bad one, and at the start of each block. A search byte by byte
    /// would find what users have stored.
    fn has_later_record(&self, bytes: &[u8], log: Option<u32>) -> bool {
        let next = self.changes.as_ref().map_or(0, |known| known.end);
        let begins_record = |fragment: Fragment<'_>| {
            // A change takes more than a byte.
            fragment.begins && self.is_own(fragment.payload, next + (fragment.end - self.end) as u64)
        };
        let is_followed = |at: usize| Fragment::at(bytes, at, log).is_some_and(begins_record);
        let mut bad = fragments::after_padding(self.end, log);
        while let Some(sound) = Fragment::at(bytes, bad, log) {
            bad = fragments::after_padding(sound.end, log);
        }
        let behind_bad = fragments::stated_end(bytes, bad).filter(|_| self.changes.is_some());
        let mut blocks = ((bad / BLOCK + 1) * BLOCK..bytes.len()).step_by(BLOCK);
        behind_bad.is_some_and(is_followed)
            || blocks.any(|at| {
                is_followed(at)
                    || Fragment::at(bytes, at, log).is_some_and(|last| !last.begins && is_followed(last.end))
            })
    }
}

/// The numbers and paths of the log's files, in ascending order.
fn files(folder: &Path) -> io::Result<Vec<(u64, PathBuf)>> {
    let number = |name: &str| name.strip_suffix(".log")?.parse::<u64>().ok();
    let names = manifest::names(folder)?;
    let mut files: Vec<_> =
        names.iter().filter_map(|name| Some((number(name)?, folder.join(name)))).collect();
    files.sort();
    Ok(files)
}

/// The files that RocksDB would replay.
#[derive(Default)]
pub(crate) struct Wal {
    files: Vec<(PathBuf, Scan)>,
    /// The place of the first file that does not continue the chain.
    gap: Option<usize>,
    /// How durable writes are lost.
    pub(crate) loss: Option<String>,
}

impl Wal {
    /// Reads the manifest and the log, and changes no file.
    pub(crate) fn read(folder: &Path, options: &Options) -> Result<Wal, StorageError> {
        let keys = options.keys.as_deref();
        let Some((manifest, bytes)) = manifest::read_checked(folder, keys)? else {
            return Ok(Wal::default());
        };
        let (edits, reach) = (Edits::of(&bytes), Reach::read(folder).map_err(io_error)?);
        let (mut wal, mut numbers, mut has_oldest) = (Wal::default(), Vec::new(), false);
        for (number, path) in files(folder).map_err(io_error)? {
            if number >= edits.oldest_log {
                // An opening notes a number that no file need have, and then makes a log and a manifest, in that order.
                has_oldest |= number == edits.oldest_log || number < manifest;
                let bytes = StoredFile::read(&path, keys).map_err(io_error)?;
                wal.files.push((path, Scan::of(&bytes, number, edits.last_sequence)));
                numbers.push(number);
            }
        }
        let oldest = wal.files.first().filter(|_| has_oldest).and_then(|(_, scan)| scan.changes.clone());
        // A flush that has written a table has closed a file with records.
        let lacks_closed = oldest.is_none() && edits.closed_below > edits.oldest_log.max(manifest);
        // A missing file may have had anything, since `reach` may lag. Only the very first manifest comes before its log.
        let lacks_unknown = !has_oldest && manifest > 1;

        let mut next = oldest.map_or(edits.flushed + 1, |oldest| oldest.start);
        let mut last = has_oldest.then_some(0);
        for (place, (_, scan)) in wal.files.iter().enumerate() {
            let Some(found) = &scan.changes else { continue };
            if edits.next_logged(next) < found.start {
                wal.gap = Some(place);
                break;
            }
            (next, last) = (found.end, Some(place));
        }
        let is_short = edits.next_logged(next) <= reach.sequence.max(edits.flushed);
        let goes_on = wal.gap.is_some() || wal.files.iter().any(|(_, scan)| scan.goes_on);
        // The numbers that a manifest begins with say nothing of syncs.
        let is_closed = |place: usize| edits.closed_below > manifest.max(numbers[place]);
        let breaks_closed =
            wal.gap.is_some_and(|gap| edits.closed_below > manifest && edits.closed_below >= numbers[gap])
                || wal.files.iter().enumerate().any(|(place, (_, scan))| scan.goes_on && is_closed(place));
        if lacks_closed || lacks_unknown || is_short || breaks_closed || (options.all_synced && goes_on) {
            wal.loss = Some(match last.filter(|_| has_oldest).map(|place| &wal.files[place]) {
                Some((path, scan)) if !lacks_closed => format!(
                    "write-ahead log {} is damaged at byte {}, or its next file is lost: synced writes followed",
                    path.file_name().unwrap_or_default().display(),
                    scan.end
                ),
                _ => "the oldest file of the write-ahead log is missing or damaged".to_owned(),
            });
        }
        Ok(wal)
    }

    /// Cuts the files to the chain. The folder `remains` gets those beyond a gap.
    pub(crate) fn cut(&self, folder: &Path, keys: Option<&Keyring>) -> Result<(), StorageError> {
        if let Some(detail) = self.loss.clone() {
            return Err(StorageError::Corruption { detail });
        }
        let (chain, beyond) = self.files.split_at(self.gap.unwrap_or(self.files.len()));
        for (path, _) in beyond.iter().rev() {
            tracing::warn!(file = %path.display(), "unsynced writes follow a gap: they are applied again");
            kept(folder, path).and_then(|kept| fs::rename(path, kept)).map_err(io_error)?;
        }
        chain
            .iter()
            .try_for_each(|(path, scan)| StoredFile::cut(path, keys, scan.end as u64))
            .map_err(io_error)
    }

    /// Cuts each file to its sound records, whatever is lost between them. The folder `remains` gets copies.
    pub(crate) fn cut_despite_loss(&self, folder: &Path, keys: Option<&Keyring>) -> io::Result<()> {
        for (path, scan) in &self.files {
            let kept = kept(folder, path)?;
            // After a crash the first copy is the better one.
            if !kept.exists() {
                let unfinished = kept.with_extension("new");
                fs::copy(path, &unfinished)?;
                fs::File::open(&unfinished)?.sync_all()?;
                fs::rename(unfinished, kept)?;
                meridian_kernel::sync_with_parents(&folder.join(REMAINS))?;
            }
            StoredFile::cut(path, keys, scan.end as u64)?;
        }
        Ok(())
    }
}

fn kept(folder: &Path, log: &Path) -> io::Result<PathBuf> {
    let remains = folder.join(REMAINS);
    fs::create_dir_all(&remains)?;
    Ok(remains.join(log.file_name().unwrap_or_default()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fragments::{RECYCLABLE_HEADER as HEADER, masked};

    const LOG: u32 = 7;

    const FULL: u8 = 5;
    const FIRST: u8 = 6;
    const MIDDLE: u8 = 7;
    const LAST: u8 = 8;

    /// A log file as release 0.5 writes it, made of records with one change each.
    #[derive(Default)]
    struct File {
        bytes: Vec<u8>,
        starts: Vec<usize>,
        sequence: u64,
    }

    impl File {
        fn with(records: &[usize]) -> File {
            let mut file = File { sequence: 1, ..File::default() };
            records.iter().for_each(|len| file.record(*len));
            file
        }

        fn record(&mut self, len: usize) {
            let mut payload = self.sequence.to_le_bytes().to_vec();
            payload.extend_from_slice(&1u32.to_le_bytes());
            payload.resize(len, 0x40 + self.sequence as u8);
            self.sequence += 1;
            let (mut rest, mut is_first) = (&payload[..], true);
            loop {
                let room = BLOCK - self.bytes.len() % BLOCK;
                if room < HEADER {
                    self.bytes.resize(self.bytes.len() + room, 0);
                    continue;
                }
                if is_first {
                    self.starts.push(self.bytes.len());
                }
                let (part, left) = rest.split_at(rest.len().min(room - HEADER));
                let kind = match (is_first, left.is_empty()) {
                    (true, true) => FULL,
                    (true, false) => FIRST,
                    (false, false) => MIDDLE,
                    (false, true) => LAST,
                };
                let mut covered = vec![kind];
                covered.extend_from_slice(&LOG.to_le_bytes());
                covered.extend_from_slice(part);
                self.bytes.extend_from_slice(&masked(crc32c::crc32c(&covered)).to_le_bytes());
                self.bytes.extend_from_slice(&(part.len() as u16).to_le_bytes());
                self.bytes.extend_from_slice(&covered);
                (rest, is_first) = (left, false);
                if rest.is_empty() {
                    return;
                }
            }
        }

        fn is_damaged(&self) -> bool {
            Scan::of(&self.bytes, LOG.into(), 0).goes_on
        }
    }

    #[test]
    fn a_sound_log_and_every_torn_tail_are_not_damage() {
        let file = File::with(&[100, 50_000, 20, 70_000]);
        let scan = Scan::of(&file.bytes, LOG.into(), 0);
        assert_eq!((scan.changes, scan.end, scan.goes_on), (Some(1..5), file.bytes.len(), false));
        let last = file.starts[3];
        for cut in (last..file.bytes.len()).step_by(997).chain([last, last + 1, last + HEADER]) {
            // Cut off, zeroed and overwritten with the remains of an earlier log.
            let torn = |fill: &[u8]| {
                let mut bytes = file.bytes[..cut].to_vec();
                bytes.extend(fill.iter().cycle().take(file.bytes.len() - cut));
                File { bytes, ..File::default() }
            };
            for fill in [&b""[..], b"\0", b"\x05\x06\0\0\0"] {
                assert!(!torn(fill).is_damaged(), "cut at {cut}");
            }
        }
        // The pages of the last record came to the disk in another order.
        let mut reordered = file.bytes.clone();
        reordered[last..last + 100].fill(0);
        assert!(!File { bytes: reordered, ..File::default() }.is_damaged());
    }

    #[test]
    fn a_torn_record_that_begins_a_block_is_not_damage() {
        for padding in 0..=HEADER {
            let mut file = File::with(&[BLOCK - HEADER - padding, 50_000]);
            file.bytes.truncate(2 * BLOCK + 100);
            assert!(!file.is_damaged(), "{padding} bytes of padding");
        }
    }

    #[test]
    fn a_flipped_bit_anywhere_before_the_last_record_is_damage() {
        let file = File::with(&[100, 50_000, 20, 20, 70_000, 30]);
        let last = file.starts[5];
        let near = file.starts.iter().flat_map(|start| (0..HEADER + 3).map(move |i| start + i));
        for at in near.chain((0..last).step_by(1_009)).filter(|at| *at < last) {
            let mut bytes = file.bytes.clone();
            bytes[at] ^= 0x10;
            if bytes == file.bytes || is_padding(&file, at) {
                continue;
            }
            assert!(File { bytes, ..File::default() }.is_damaged(), "byte {at} of {last}");
        }
    }

    #[test]
    fn records_among_the_earlier_contents_of_a_file_neither_count_nor_prove_damage() {
        let file = File::with(&[100, 200]);
        for (sequence, distance) in [0, 1, 100].into_iter().flat_map(|s| [0, 1, 40].map(|d| (s, d))) {
            let mut recycled = File { bytes: file.bytes.clone(), ..File::default() };
            recycled.bytes.resize(file.bytes.len() + distance, 0xff);
            for _ in 0..50 {
                recycled.sequence = sequence;
                recycled.record(20);
            }
            let scan = Scan::of(&recycled.bytes, LOG.into(), 0);
            assert_eq!((scan.end, scan.goes_on), (file.bytes.len(), false), "{sequence} at {distance}");
        }
    }

    /// True for the bytes at a block's end that hold no fragment.
    fn is_padding(file: &File, at: usize) -> bool {
        let end = (at / BLOCK + 1) * BLOCK;
        let start = file.starts.iter().find(|start| **start > at);
        start.is_some_and(|start| *start >= end)
            && end - at < HEADER
            && file.bytes[at..end.min(file.bytes.len())].iter().all(|b| *b == 0)
    }
}
