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
    use meridian_storage::Family;
    use rocksdb::{ColumnFamilyDescriptor, DB, WaitForCompactOptions};

    use crate::SharedCache;
    use crate::tests::Folder;

    /// True if the release of a snapshot makes RocksDB rewrite a new bottommost file.
    fn rewrites(family: Family, changes: &[(&str, &str)]) -> bool {
        let folder = Folder::new();
        let mut options = crate::Options::data(SharedCache::new(1 << 20)).family(family);
        options.create_if_missing(true);
        options.create_missing_column_families(true);
        let families = [ColumnFamilyDescriptor::new("rows", options.clone())];
        let db = DB::open_cf_descriptors(&options, &folder.0, families).unwrap();
        let rows = db.cf_handle("rows").unwrap();
        changes.iter().for_each(|change| db.set_options_cf(rows, &[*change]).unwrap());
        let files = || {
            db.wait_for_compact(&WaitForCompactOptions::default()).unwrap();
            db.live_files().unwrap().into_iter().map(|file| file.name).collect::<Vec<_>>()
        };

        let snapshot = db.snapshot();
        db.put_cf(rows, "a", "").unwrap();
        db.compact_range_cf(rows, None::<&[u8]>, None::<&[u8]>);
        let before = files();
        db.put_cf(rows, "b", "").unwrap();
        drop(snapshot);
        files() != before
    }

    #[test]
    fn a_new_bottommost_file_is_not_rewritten() {
        for family in [Family::Data, Family::State] {
            assert!(!rewrites(family, &[]), "{family:?}");
            assert!(rewrites(family, &[("bottommost_file_compaction_delay", "0")]), "{family:?}");
        }
    }
}
