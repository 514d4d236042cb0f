//! Each table file of versions records its newest timestamp, so a search for changes passes over older files
//! (docs/decisions/0050). `build/newest.cc` has the collector and the filter.

use std::ffi::c_void;

use meridian_types::Timestamp;
use rocksdb::{Options, ReadOptions};

use crate::handles;

unsafe extern "C" {
    fn meridian_record_newest(options: *mut c_void);
    fn meridian_skip_files_up_to(options: *mut c_void, floor: u64);
}

/// Makes the files that are written with these options record their newest version.
pub(crate) fn record(options: &mut Options) {
    // SAFETY: the options are borrowed exclusively.
    unsafe { meridian_record_newest(handles::of_options(options)) }
}

/// Makes an iterator pass over the files that have no version above `floor`.
pub(crate) fn skip_files_up_to(options: &mut ReadOptions, floor: Timestamp) {
    // SAFETY: the options are borrowed exclusively.
    unsafe { meridian_skip_files_up_to(handles::of_read_options(options), floor.as_nanos()) }
}
