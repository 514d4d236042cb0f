//! A keeper's file (docs/decisions/0201). It lies outside of the engines and is overwritten in place, so a full disk
//! does not stop the time.
//!
//! Writes alternate between two blocks, so a torn one leaves the record before it. A record has big-endian words: a
//! checksum, a sequence number, the folder's id, the total of its time shifts, the clock, the ceiling, a refused step
//! with the time that it showed, and 1 after a stop that left no promise.

use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use meridian_truetime::{KeeperMemory, RefusedStep};
use meridian_types::{Duration, FolderId, Timestamp};

const NAME: &str = "clock";
const BLOCK: usize = 4_096;
const WORDS: usize = 10;

/// The place of a keeper's record. Simulations have one in memory.
pub trait CeilingStore: Send {
    /// The newest record, moved back by the shifts since. `shift` is the folder's total now.
    fn load(&mut self, shift: Duration) -> Option<KeeperMemory>;

    /// Returns when the record is durable.
    fn store(&mut self, memory: KeeperMemory) -> io::Result<()>;
}

/// The file is created at the first write.
#[derive(Debug)]
pub struct CeilingFile {
    path: PathBuf,
    /// A record of another folder is left from one that was set aside.
    folder: FolderId,
    shift: Duration,
    sequence: u64,
    file: Option<File>,
}

fn checksum(words: &[u64]) -> u64 {
    words.iter().fold(0, |sum, word| crc32c::crc32c_append(sum, &word.to_be_bytes())).into()
}

impl CeilingFile {
    /// The file in the data directory `directory`.
    pub fn new(directory: &Path, folder: FolderId) -> CeilingFile {
        CeilingFile { path: directory.join(NAME), folder, shift: Duration::ZERO, sequence: 0, file: None }
    }

    fn folder_words(&self) -> [u64; 2] {
        [(self.folder.get() >> 64) as u64, self.folder.get() as u64]
    }

    /// Opens the file, with both blocks allocated.
    fn open(&self) -> io::Result<File> {
        let mut file = OpenOptions::new().append(true).create(true).mode(0o600).open(&self.path)?;
        let missing = (2 * BLOCK).saturating_sub(file.metadata()?.len() as usize);
        file.write_all(&vec![0; missing])?;
        file.sync_all()?;
        self.path.parent().map_or(Ok(()), |directory| File::open(directory)?.sync_all())?;
        OpenOptions::new().write(true).open(&self.path)
    }
}

impl CeilingStore for CeilingFile {
    fn load(&mut self, shift: Duration) -> Option<KeeperMemory> {
        self.shift = shift;
        let bytes = std::fs::read(&self.path).ok()?;
        let record = |block: &[u8]| {
            let (words, _) = block.as_chunks::<8>();
            let words = words.first_chunk::<WORDS>()?.map(u64::from_be_bytes);
            (words[0] == checksum(&words[1..]) && words[2..4] == self.folder_words()).then_some(words)
        };
        let [_, sequence, _, _, made, clock, ceiling, by, shown, quiet] =
            bytes.chunks(BLOCK).filter_map(record).max_by_key(|words| words[1])?;
        self.sequence = sequence;
        let since = shift.saturating_sub(Duration::from_nanos(made));
        let time = |nanos| Timestamp::from_nanos(nanos).saturating_sub(since);
        let refused = RefusedStep { by: Duration::from_nanos(by), shown: time(shown) };
        let refused = (by > 0 && since == Duration::ZERO).then_some(refused);
        Some(KeeperMemory { clock: time(clock), ceiling: time(ceiling), refused, is_quiet: quiet == 1 })
    }

    fn store(&mut self, memory: KeeperMemory) -> io::Result<()> {
        let file = self.file.take().map_or_else(|| self.open(), Ok)?;
        let (sequence, [high, low]) = (self.sequence + 1, self.folder_words());
        let (by, shown) = memory.refused.map_or((0, 0), |step| (step.by.as_nanos(), step.shown.as_nanos()));
        let (clock, ceiling) = (memory.clock.as_nanos(), memory.ceiling.as_nanos());
        let (shift, quiet) = (self.shift.as_nanos(), u64::from(memory.is_quiet));
        let mut words = [0, sequence, high, low, shift, clock, ceiling, by, shown, quiet];
        words[0] = checksum(&words[1..]);
        file.write_all_at(words.map(u64::to_be_bytes).as_flattened(), sequence % 2 * BLOCK as u64)?;
        file.sync_data()?;
        (self.sequence, self.file) = (sequence, Some(file));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_whole_record_of_this_folder_is_read_back() {
        let directory = std::env::temp_dir().join(format!("meridian-ceiling-{}", std::process::id()));
        std::fs::create_dir_all(&directory).unwrap();
        let open = |folder| CeilingFile::new(&directory, FolderId::new(folder));
        let memory = |clock: u64| KeeperMemory {
            clock: Timestamp::from_nanos(clock),
            ceiling: Timestamp::from_nanos(clock + 10),
            refused: None,
            is_quiet: clock == 300,
        };
        let mut file = open(7);
        assert_eq!(file.load(Duration::ZERO), None);
        [100, 200, 300].into_iter().for_each(|clock| file.store(memory(clock)).unwrap());
        assert_eq!(open(7).load(Duration::ZERO), Some(memory(300)));
        assert_eq!(
            open(7).load(Duration::from_nanos(40)),
            Some(KeeperMemory { is_quiet: true, ..memory(260) }),
            "after a time shift"
        );
        assert_eq!(open(8).load(Duration::ZERO), None);
        file.open().unwrap().write_all_at(&[0xff], BLOCK as u64 + 40).unwrap();
        assert_eq!(open(7).load(Duration::ZERO), Some(memory(200)), "after a torn write");
        std::fs::remove_dir_all(&directory).unwrap();
    }
}
