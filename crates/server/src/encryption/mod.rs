//! Encryption at rest, as far as a whole node goes: its master key, its weekly data keys, and `meridian key`.
//! `meridian-storage-rocksdb` encrypts the files (docs/decisions/0150).

mod commands;
mod data_keys;
mod master;
mod replaced;
mod unlock;

pub use commands::{key_new, key_rotate};
pub(crate) use data_keys::{Usage, in_background, list, maintain, rotate};
pub(crate) use master::Master;
pub use unlock::{KeyOptions, KeyRefusal};
pub(crate) use unlock::{Unlocked, unlock};
