//! The work that a node does beside its clients: jobs, partitioned DML, schedules and subscriptions.
//!
//! It runs statements as any client does, in sessions that it opens [on someone's behalf](meridian_session::OnBehalf).

#![cfg_attr(test, allow(clippy::unwrap_used))]

mod jobs;
mod schedules;
mod sink;
mod subscription;
mod undrop;
mod walk;
mod workers;

pub use jobs::{Jobs, run_adopted};
pub use schedules::Scheduler;
pub use workers::start;

#[cfg(test)]
mod tests;
