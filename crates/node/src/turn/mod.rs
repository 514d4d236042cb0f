//! What a turn does next: log writes, applies and timers.

pub(crate) mod applies;
pub(crate) mod backlog;
pub(crate) mod log_thread;
pub(crate) mod log_writer;
pub(crate) mod stalled;
pub(crate) mod timer;
