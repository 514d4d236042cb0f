//! Who may log in, and how that is checked (docs/decisions/0151). The SQL port and the console share all of it.
//!
//! ```text
//!  pg_hba.conf, pg_ident.conf --> AccessRules::demand(client) --> Demand
//!                                   Certificate          nothing more to ask
//!                                   Password             the port checks the role's verifier  --+
//!                                   Secret, Bearer       an Examiner asks a directory, or     --+--> AccessRules::judge
//!                                                        checks a token's signature                  slows guesses
//! ```
//! **L-1. A login that cannot be verified is refused.** The client learns only that it has failed. The reason is for the
//! log, and never holds a password or a token.
//!
//! The crate knows neither the catalog nor a wire protocol. The caller names the client's roles and fetches its proof.
#![cfg_attr(test, allow(clippy::unwrap_used))]

mod address;
pub mod bearer;
mod client;
mod directory;
mod examiner;
mod file;
mod guesses;
mod ident;
mod interfaces;
mod method;
mod name;
mod network;
mod options;
mod refusal;
mod rule;
mod rules;
#[cfg(test)]
mod tests;
mod token;

use std::time::Duration;

pub use client::Client;
pub use examiner::Examiner;
pub use file::{Listed, Place, RuleError};
pub use ident::ListedMapping;
pub use network::Network;
pub use refusal::{Cause, Refusal};
pub use rule::ListedRule;
pub use rules::{AccessRules, Demand, RuleFiles, Verdict};

/// The longest password or token, in bytes.
pub const SECRET_BYTES_MAX: usize = 64 << 10;

/// A directory, an issuer or a name server has this long to answer.
const SILENCE: Duration = Duration::from_secs(5);
