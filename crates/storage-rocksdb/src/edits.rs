//! Reads from a manifest's records what the check of the write-ahead log needs (`db/version_edit.cc`).

use std::collections::BTreeSet;

use crate::fragments;

const COMPARATOR: u64 = 1;
const LOG_NUMBER: u64 = 2;
const NEXT_FILE_NUMBER: u64 = 3;
const LAST_SEQUENCE: u64 = 4;
const COMPACT_CURSOR: u64 = 5;
const DELETED_FILE: u64 = 6;
const PREVIOUS_LOG_NUMBER: u64 = 9;
const MIN_LOG_NUMBER_TO_KEEP: u64 = 10;
const NEW_FILE: u64 = 103;
const MAX_COLUMN_FAMILY: u64 = 203;
const DATABASE_ID: u64 = (1 << 13) + 1;

/// Ends the optional fields of a new file.
const TERMINATE: u64 = 1;

/// The sum of a manifest's edits.
#[derive(Debug, Default)]
pub(crate) struct Edits {
    /// Logs below this number are obsolete.
    pub(crate) oldest_log: u64,
    /// Logs below this number were complete and synced, since a flush does that first.
    pub(crate) closed_below: u64,
    /// The last change that a flush has written.
    pub(crate) flushed: u64,
    /// The last change that a flush or an ingestion has written.
    pub(crate) last_sequence: u64,
    /// The same, when the manifest was begun.
    inherited: Option<u64>,
    /// The changes that fill a table file each. An ingestion takes such a number, and leaves no record in the log.
    ingested: BTreeSet<u64>,
}

fn number(rest: &mut &[u8]) -> Option<u64> {
    let length = rest.iter().take(10).position(|byte| *byte < 0x80)? + 1;
    let (bytes, after) = rest.split_at(length);
    *rest = after;
    Some(bytes.iter().rev().fold(0, |sum, byte| (sum << 7) | u64::from(byte & 0x7f)))
}

fn skip_numbers(rest: &mut &[u8], count: usize) -> Option<()> {
    (0..count).try_for_each(|_| number(rest).map(drop))
}

fn skip_string(rest: &mut &[u8]) -> Option<()> {
    let length = usize::try_from(number(rest)?).ok()?;
    *rest = rest.get(length..)?;
    Some(())
}

impl Edits {
    pub(crate) fn of(manifest: &[u8]) -> Edits {
        let mut edits = Edits::default();
        for (record, _) in fragments::records(manifest, 0, None) {
            edits.add(&record);
        }
        edits
    }

    /// The first change from `next` on that only the log can have.
    pub(crate) fn next_logged(&self, next: u64) -> u64 {
        let mut next = next.max(self.inherited.unwrap_or(0) + 1);
        while self.ingested.contains(&next) {
            next += 1;
        }
        next
    }

    /// Reads up to the record's end, or the first field of another kind: RocksDB writes those last.
    fn add(&mut self, mut record: &[u8]) -> Option<()> {
        let (rest, mut closes) = (&mut record, None);
        loop {
            match number(rest)? {
                DATABASE_ID | COMPARATOR => skip_string(rest)?,
                NEXT_FILE_NUMBER | PREVIOUS_LOG_NUMBER | MAX_COLUMN_FAMILY => skip_numbers(rest, 1)?,
                DELETED_FILE => skip_numbers(rest, 2)?,
                COMPACT_CURSOR => {
                    skip_numbers(rest, 1)?;
                    skip_string(rest)?;
                }
                MIN_LOG_NUMBER_TO_KEEP => self.oldest_log = self.oldest_log.max(number(rest)?),
                LOG_NUMBER => closes = Some(number(rest)?),
                LAST_SEQUENCE => {
                    self.last_sequence = self.last_sequence.max(number(rest)?);
                    self.inherited.get_or_insert(self.last_sequence);
                }
                NEW_FILE => {
                    // Its level, number and size, and its first and last key.
                    skip_numbers(rest, 3)?;
                    skip_string(rest)?;
                    skip_string(rest)?;
                    let (first, last) = (number(rest)?, number(rest)?);
                    // A flush without a table does not count: after a full disk it may close an empty log.
                    if let Some(log) = closes {
                        self.closed_below = self.closed_below.max(log);
                        self.flushed = self.flushed.max(last);
                    } else if first == last {
                        self.ingested.insert(last);
                    }
                    while number(rest)? != TERMINATE {
                        skip_string(rest)?;
                    }
                }
                _ => return Some(()),
            }
        }
    }
}
