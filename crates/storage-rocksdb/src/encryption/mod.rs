//! Encryption at rest (docs/decisions/0150).
//!
//! ```text
//!   master key --wraps--> node key --seals--> data keys --with a file's salt--> the file's key, for AES-256-CTR
//!   elsewhere             the file `keys` (keyring)                             its first 4 KiB (header)
//! ```
//! Bytes reach an engine's folder in two ways: RocksDB writes through [`encrypted_env`], and this crate through
//! [`StoredFile`]. Both show a file without its header, so the code above them is the same for plain folders.
//!
//! The counter mode keeps offsets and turns a wrong bit into one wrong bit. RocksDB's checksums therefore find damage,
//! and mending works, as in a plain file. It does not detect deliberate changes.
//!
//! Invariant (K-2): no file has a byte of a row or a key in the clear. The files for which [`is_plain`] holds have
//! none.

mod census;
// The bindings take a file system only as an Env that C++ has made.
#[allow(unsafe_code)]
mod env;
mod header;
mod keyring;
mod rotation;
mod stored_file;

pub(crate) use census::Census;
pub use census::{EncryptedFile, has_encrypted_files};
pub(crate) use env::encrypted_env;
pub use keyring::{KEYS, Keyring, LockedKeys, NodeKey};
pub(crate) use stored_file::{StoredFile, is_damaged_header};

/// True for the files that RocksDB writes without rows or keys. `.dbtmp` is one of the first three before its rename.
fn is_plain(path: &[u8]) -> bool {
    let name = path.rsplit(|byte| *byte == b'/').next().unwrap_or(path);
    matches!(name, b"CURRENT" | b"IDENTITY") || name.starts_with(b"OPTIONS-") || name.ends_with(b".dbtmp")
}

#[cfg(test)]
pub(crate) mod tests;
