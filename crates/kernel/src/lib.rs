//! System calls that the workspace's libraries do not wrap, and the allocator.
//!
//! This crate is the named exception to the workspace's ban on unsafe code.

mod alarm;
pub mod cgroups;
pub mod clock;
mod counters;
mod exit;
mod folders;
mod heap;
mod pipes;
mod poller;
mod processors;
pub mod tcp;
mod threads;

pub use alarm::alarm;
pub use counters::{Counter, DisruptionMarker};
pub use exit::exit_at_once;
pub use folders::sync_with_parents;
pub use heap::{CountingAllocator, release_freed_memory, use_small_pages};
pub use pipes::end_with_the_reader;
pub use poller::{Poller, wake_on_time};
pub use processors::{ProcessorTimes, ThreadClock, cores_of_quota};
pub use threads::{give_way, give_way_as, give_way_to_jobs, is_low_thread, thread_time};
