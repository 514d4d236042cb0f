//! The handles of RocksDB's options, for the settings that the bindings lack.
//!
//! The bindings keep a handle in a private field. Rust fixes no order of fields, so the field is found once: it is the
//! only word in which two otherwise equal values differ.

use std::ffi::c_void;
use std::sync::LazyLock;

use rocksdb::{BlockBasedOptions, Cache, Options, ReadOptions};

const WORD: usize = size_of::<*mut c_void>();

// A release of the bindings with other fields must not compile before this module is checked against it.
const _: () = assert!(size_of::<Options>() == 7 * WORD && size_of::<ReadOptions>() == 13 * WORD);

static OPTIONS_HANDLE: LazyLock<usize> = LazyLock::new(|| {
    let (mut options, mut table) = (Options::default(), BlockBasedOptions::default());
    table.set_block_cache(&Cache::new_lru_cache(0));
    options.set_block_based_table_factory(&table);
    // SAFETY: beside the handle there are four nullable pointers, and the optional table, which is set.
    unsafe { differing_word(&options, &options.clone()) }
});

static READ_HANDLE: LazyLock<usize> = LazyLock::new(|| {
    let [one, other] = [(); 2].map(|()| {
        let mut options = ReadOptions::default();
        options.set_timestamp(Vec::new());
        options.set_iter_start_ts(Vec::new());
        options.set_iterate_lower_bound(Vec::new());
        options.set_iterate_upper_bound(Vec::new());
        options
    });
    // SAFETY: beside the handle there are four optional vectors, which are all set.
    unsafe { differing_word(&one, &other) }
});

/// # Safety
/// Word number `at` lies within the value, and is initialised.
unsafe fn word<T>(value: &T, at: usize) -> *mut c_void {
    // SAFETY: the caller's promise.
    unsafe { std::ptr::from_ref(value).cast::<*mut c_void>().add(at).read_unaligned() }
}

/// # Safety
/// All bytes of both values are initialised.
unsafe fn differing_word<T>(one: &T, other: &T) -> usize {
    // SAFETY: the caller's promise.
    let differs = |at: &usize| unsafe { word(one, *at) != word(other, *at) };
    let found: Vec<usize> = (0..size_of::<T>() / WORD).filter(differs).collect();
    assert!(found.len() == 1, "equal options differ only in their handles, not in the words {found:?}");
    found[0]
}

/// The handle stays valid as long as the options.
pub(crate) fn of_options(options: &mut Options) -> *mut c_void {
    // SAFETY: the word is the handle, which is always set.
    unsafe { word::<Options>(options, *OPTIONS_HANDLE) }
}

/// The handle stays valid as long as the options.
pub(crate) fn of_read_options(options: &mut ReadOptions) -> *mut c_void {
    // SAFETY: the word is the handle, which is always set.
    unsafe { word::<ReadOptions>(options, *READ_HANDLE) }
}
