//! A cluster's own certificate authority, as a folder of PEM files.
//!
//! | file | what |
//! |---|---|
//! | `ca.crt`, `ca.key` | the authority; during a rotation `ca.crt` has two, and `ca.key` tells which one signs |
//! | `ca.crl` | the revocation lists; the authority's own is the only record of what it has revoked |
//! | `node.crt`, `client.USER.crt`, `standby.crt` | certificates, each beside its key |
//! | `HOST/` | all that one machine needs: `ca.crt`, `node.crt` and `node.key` |
//! | `replaced/` | pairs that were issued again, which stay valid until they are revoked |
//!
//! Invariants: an authority is never replaced; each file changes at once and as a whole; a revoked certificate is not
//! renewed.
#![cfg_attr(test, allow(clippy::unwrap_used))]

mod authority;
mod certificate;
mod files;
mod lists;
mod renewal;
#[cfg(test)]
mod tests;

use std::path::{Path, PathBuf};

pub use authority::Authority;
pub use certificate::{Holder, hosts_of};

/// The validity of a certificate. Apple's clients refuse a longer one.
pub const CERTIFICATE_DAYS: u32 = 825;

/// The validity of an authority and of its revocation list.
pub const AUTHORITY_DAYS: u32 = 3_650;

/// Why a command on the folder has failed.
#[derive(Debug, thiserror::Error)]
pub enum AuthorityError {
    /// A file can't be read, written or used.
    #[error("{}: {detail}", .path.display())]
    File { path: PathBuf, detail: String },
    /// No certificate can have this name.
    #[error("'{name}' {why}")]
    Name { name: String, why: &'static str },
    /// The library refuses to sign.
    #[error("cannot sign: {0}")]
    Signing(#[from] rcgen::Error),
}

type Result<T> = std::result::Result<T, AuthorityError>;

fn unusable(path: &Path, detail: impl ToString) -> AuthorityError {
    AuthorityError::File { path: path.to_owned(), detail: detail.to_string() }
}
