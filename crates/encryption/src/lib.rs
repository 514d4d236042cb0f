//! Keys and the ciphers that seal files with them. This crate reads no file and asks no service.

#![cfg_attr(test, allow(clippy::unwrap_used))]

mod counter;
mod key;
mod pieces;

pub use counter::Counter;
pub use key::{Key, random_bytes};
pub use pieces::{NotAuthentic, PieceCipher};
pub use zeroize::Zeroizing;
