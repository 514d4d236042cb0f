//! A cluster as one of two sites: how a standby follows, how roles change, and the view service.
//!
//! Every node runs a [`Site`]. The rules are in `meridian-standby`, and the gateway enforces their records. This crate
//! moves messages and writes those records. It has no socket, file or thread of its own, so it runs in the simulation
//! of whole nodes too.

#![cfg_attr(test, allow(clippy::unwrap_used))]

mod arbiter;
mod calls;
mod error;
mod follow;
mod host;
mod metrics;
mod roles;
mod site;

pub use error::SiteError;
pub use host::{Describe, LostFiles, NamedSpan, SqlLayer};
pub use metrics::SiteMetrics;
pub use roles::RoleHost;
pub use site::{Site, SiteConfig};
