//! The end of a process whose threads may never return.

/// Ends the process without running exit handlers. RocksDB's handlers join its threads, which may wait for a disk.
pub fn exit_at_once(status: u8) -> ! {
    // SAFETY: `_exit` has no preconditions.
    unsafe { libc::_exit(status.into()) }
}
