//! PEM files, and the verifier of servers outside the cluster: directories, issuers, key services, object stores and
//! publishers (docs/decisions/0169).

#![cfg_attr(test, allow(clippy::unwrap_used))]

mod names;
pub mod pem;
mod signatures;
#[cfg(test)]
mod tests;
mod trust;

pub use names::{common_name, text_of};
pub use signatures::has_signed;
pub use trust::{Trust, not_after};
