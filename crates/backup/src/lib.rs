//! Backups as files. This crate knows keys, values and timestamps, and neither tables nor SQL.
//!
//! ```text
//!   PLACE/<chain>/keys                    only in an encrypted chain: its key, wrapped (`keys`); written first
//!   PLACE/<chain>/<backup>/rows-000001    rows in the order of their keys, in blocks (`rows`)
//!   PLACE/<chain>/<backup>/manifest       what the backup consists of (`manifest`); written last
//! ```
//! The first backup of a chain has all rows. Each later one has the rows that differ from the one before it, deleted ones
//! included. The rows at a backup's moment are therefore the newest ones of all backups up to it (`layers`). A later backup also
//! has a [`History`]: every version since the one before it, so that the moments in between can be restored.
//!
//! Invariants: a folder without a manifest is no backup, whatever else is in it. A file is complete once it has its name.
//! Each byte that is read back is covered by a checksum. A [`Location`] encrypts and decrypts beneath all of this.
//!
//! docs/internals/backup-format.md describes the format for readers in other languages.

#![cfg_attr(test, allow(clippy::unwrap_used))]

mod chain;
mod contents;
mod error;
mod folder;
mod keys;
mod layers;
mod location;
mod manifest;
mod parts;
mod pins;
mod plan;
mod provenance;
mod rows;
mod survey;
mod weights;
mod written;

pub use chain::{
    BASE_EVERY, Found, Step, backups, chain_of, check, check_begun, check_sizes, expired, mark, next_step,
    remove,
};
pub use contents::{Contents, Entries, Removed};
pub use error::BackupError;
pub use folder::{Folder, LocalFolder, is_same_place, open};
pub use keys::ChainKeys;
pub use layers::{Layers, Page};
pub use location::{KeyChange, KeyUse, Location, Rekeyed};
pub use manifest::{
    Counter, Epoch, FORMAT, File, History, Manifest, Omission, Omissions, Record, Scope, Sharing, Table,
    backup_name,
};
pub use meridian_master_key::{KeyError, MasterKey};
pub use parts::{Count, Layout, Part, Pass, Position, Receipt, receipts, uncovered};
pub use pins::{Pin, PinLimits, Pins};
pub use plan::{Attempt, BackupPlan, Checkpoint, LostPart, PlanError, RestorePlan, SchedulePlan};
pub use provenance::Provenance;
pub use rows::{FileIndex, RowsWriter};
pub use survey::Survey;
pub use weights::weights;
pub use written::{check_written, remove_unfinished};

/// Results of this crate.
pub type Result<T, E = BackupError> = std::result::Result<T, E>;
