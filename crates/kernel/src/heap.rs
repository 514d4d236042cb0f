//! The allocator of the server: mimalloc, with each allocation counted.

use std::alloc::{GlobalAlloc, Layout};

use meridian_budget::{note_allocated, note_freed};
use mimalloc::MiMalloc;

/// Small allocations dominate a database's request path; mimalloc makes them cheaper than the system allocator does.
#[derive(Debug)]
pub struct CountingAllocator;

// SAFETY: every call goes to mimalloc, and counting neither allocates nor unwinds.
unsafe impl GlobalAlloc for CountingAllocator {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        note_allocated(layout.size());
        // Every block is aligned to a word, and mimalloc's path for other alignments is longer.
        if layout.align() <= align_of::<usize>() {
            return mi_malloc(layout.size());
        }
        // SAFETY: the caller keeps the contract of the same method.
        unsafe { MiMalloc.alloc(layout) }
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        note_allocated(layout.size());
        // SAFETY: the caller keeps the contract of the same method.
        unsafe { MiMalloc.alloc_zeroed(layout) }
    }

    #[inline]
    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        note_freed(layout.size());
        note_allocated(size);
        // SAFETY: the caller keeps the contract of the same method.
        unsafe { MiMalloc.realloc(block, layout, size) }
    }

    #[inline]
    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        note_freed(layout.size());
        // SAFETY: the caller keeps the contract of the same method.
        unsafe { MiMalloc.dealloc(block, layout) }
    }
}

// SAFETY: these are the signatures in mimalloc.h, and any thread may call the functions at any time.
unsafe extern "C" {
    safe fn mi_malloc(size: usize) -> *mut u8;
    safe fn mi_collect(force: bool);
}

/// Keeps the process off transparent huge pages from now on. mimalloc asks for them, and in time the kernel fills the
/// holes between a few live blocks up to whole pages of 2 MB. That can triple the memory of a small heap.
pub fn use_small_pages() {
    let (disable, unused): (libc::c_ulong, libc::c_ulong) = (1, 0);
    // SAFETY: this option takes integers alone, and changes no mapping's contents.
    if unsafe { libc::prctl(libc::PR_SET_THP_DISABLE, disable, unused, unused, unused) } != 0 {
        tracing::debug!(error = %std::io::Error::last_os_error(), "the process keeps its huge pages");
    }
}

/// Returns freed memory to the kernel now. By itself mimalloc keeps it for a second or longer.
pub fn release_freed_memory() {
    mi_collect(true);
}
