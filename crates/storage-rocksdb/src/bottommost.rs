//! Keeps RocksDB from rewriting the same files without end.
//!
//! When a snapshot is released, RocksDB rewrites each *bottommost* file, one with nothing beneath it, to clear its
//! sequence numbers. A range deletion can tie such a file to a neighbour that does overlap a lower level. The compaction
//! then takes both, clears nothing, and its output qualifies again at once. With a minimum age it has to wait.

use std::ffi::c_void;

use rocksdb::Options;

use crate::handles;

/// Longer than such a compaction takes. The space that a shorter snapshot has held is freed by a later compaction.
const AGE_SECONDS: u32 = 30;

unsafe extern "C" {
    fn meridian_delay_bottommost_compactions(options: *mut c_void, seconds: u32);
}

/// Makes a family rewrite only those bottommost files that have the minimum age.
pub(crate) fn spare_young_files(options: &mut Options) {
    // SAFETY: the options are borrowed exclusively.
    unsafe { meridian_delay_bottommost_compactions(handles::of_options(options), AGE_SECONDS) }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use meridian_storage::Family;
    use rocksdb::{ColumnFamilyDescriptor, CompactOptions, DB, WaitForCompactOptions};

    use crate::SharedCache;
    use crate::tests::Folder;

    const FAMILY: &str = "tied";

    /// Level 1 has many files, which one range deletion ties together. Only the last overlaps level 6.
    fn tied_files(folder: &Folder, family: Family) -> DB {
        let mut options = crate::Options::data(SharedCache::new(1 << 20)).family(family);
        options.create_if_missing(true);
        options.create_missing_column_families(true);
        options.set_level_compaction_dynamic_level_bytes(false);
        options.set_level_zero_file_num_compaction_trigger(2);
        options.set_target_file_size_base(1 << 10);
        let families = [ColumnFamilyDescriptor::new(FAMILY, options.clone())];
        let db = DB::open_cf_descriptors(&options, &folder.0, families).unwrap();
        let tied = db.cf_handle(FAMILY).unwrap();

        db.put_cf(tied, "y", "").unwrap();
        let mut to_last_level = CompactOptions::default();
        to_last_level.set_change_level(true);
        to_last_level.set_target_level(6);
        db.compact_range_cf_opt(tied, None::<&[u8]>, None::<&[u8]>, &to_last_level);
        for _ in 0..2 {
            db.delete_range_cf(tied, "a", "z").unwrap();
            (0..2_000).for_each(|row| db.put_cf(tied, format!("b{row:04}"), [7; 40]).unwrap());
            db.flush_cf(tied).unwrap();
        }
        assert!(comes_to_rest(&db, Duration::from_secs(20)));
        db.put_cf(tied, "z", "").unwrap();
        db
    }

    fn comes_to_rest(db: &DB, patience: Duration) -> bool {
        let mut options = WaitForCompactOptions::default();
        options.set_timeout(patience.as_micros() as u64);
        db.wait_for_compact(&options).is_ok()
    }

    #[test]
    fn files_that_a_range_deletion_ties_together_come_to_rest() {
        for family in [Family::Data, Family::State] {
            let folder = Folder::new();
            let db = tied_files(&folder, family);
            drop(db.snapshot());
            assert!(comes_to_rest(&db, Duration::from_secs(20)), "{family:?}");

            let no_delay = [("bottommost_file_compaction_delay", "0")];
            db.set_options_cf(db.cf_handle(FAMILY).unwrap(), &no_delay).unwrap();
            db.put("a", "").unwrap();
            drop(db.snapshot());
            assert!(!comes_to_rest(&db, Duration::from_millis(300)), "RocksDB no longer needs the delay");
        }
    }
}
