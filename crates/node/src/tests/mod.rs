//! Whole nodes in one process, over the in-memory engine and the transport between threads.

mod abandoned;
mod backlog;
pub(crate) mod cluster;
mod cold;
mod commits;
mod dead_rows;
mod faults;
mod files;
mod log;
mod lossy;
mod marks;
mod membership;
mod odd;
mod resting;
mod room;
mod snapshots;
mod standby;
mod streams;
mod troubled;
mod turns;
mod warming;
mod windows;
