//! Merging the small files of loads and index builds.
//!
//! A sorted file that overlaps no other goes straight to the last level, where no compaction comes for it. That is why loads are
//! cheap, and it would leave a terabyte in a million files. So rows of small files are written once more, when there are many
//! side by side.

use meridian_storage::Family;
use meridian_tuning::tunable;
use rocksdb::{BottommostLevelCompaction, ColumnFamily, CompactOptions, DB, LiveFile};

/// RocksDB has seven.
const LAST_LEVEL: i32 = 6;

tunable! {
    /// A file is small below this part of its level, and below this size: compactions of the last level make larger
    /// ones, so what was merged is not merged again.
    const SMALL_PART: usize = 1_024, small = 2;
    const SMALL_BYTES_MAX: usize = 8 << 20, small = 4 << 10;

    /// Files that are merged at a time. The most take some seconds, which a node that stops has to wait for.
    const RUN_MIN: usize = 32, small = 2;
    const RUN_MAX: usize = 128, small = 4;
}

/// Merges one run of small files, if there is one. Returns `true` if the last level has fewer files afterwards.
pub(crate) fn merge(db: &DB, data: &ColumnFamily) -> bool {
    let mut files = last_level(db);
    files.sort_by(|a, b| a.start_key.cmp(&b.start_key));
    let Some([first, .., last]) = run_of_small(&files, |file: &LiveFile| file.size) else { return false };
    let mut options = CompactOptions::default();
    options.set_exclusive_manual_compaction(false);
    options.set_bottommost_level_compaction(BottommostLevelCompaction::ForceOptimized);
    db.compact_range_cf_opt(data, first.start_key.as_ref(), last.end_key.as_ref(), &options);
    last_level(db).len() < files.len()
}

fn last_level(db: &DB) -> Vec<LiveFile> {
    let mut files = db.live_files().unwrap_or_default();
    files.retain(|file| file.level == LAST_LEVEL && file.column_family_name == Family::Data.name());
    files
}

/// The neighbours that are to be merged next.
fn run_of_small<F>(files: &[F], size: impl Fn(&F) -> usize) -> Option<&[F]> {
    let small = SMALL_BYTES_MAX.cap(files.iter().map(&size).sum::<usize>() / SMALL_PART.get());
    let longest = files.split(|file| size(file) >= small).max_by_key(|run| run.len())?;
    if !longest.is_empty() {
        SMALL_PART.note_crossing();
    }
    RUN_MIN.is_reached_by(longest.len()).then(|| &longest[..RUN_MAX.cap(longest.len())])
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Of so many files of so many megabytes each, one kind after the other.
    fn merged(kinds: &[(usize, usize)]) -> Vec<usize> {
        let sizes: Vec<usize> = kinds.iter().flat_map(|&(count, mb)| vec![mb << 20; count]).collect();
        run_of_small(&sizes, |size| *size).unwrap_or_default().iter().map(|size| size >> 20).collect()
    }

    #[test]
    fn small_files_are_merged_where_they_are_many_and_side_by_side() {
        assert_eq!(merged(&[(1_000, 1)]), [], "few in all");
        assert_eq!(merged(&[(2_000, 1)]), [1; RUN_MAX.usual()]);
        assert_eq!(merged(&[(40, 1), (500, 32), (50, 4)]), [4; 50]);
        assert_eq!(merged(&[(20, 1), (500, 32), (20, 1)]), [], "they lie apart");
        assert_eq!(merged(&[(50_000, 16)]), [], "compactions make no larger ones");
    }
}
