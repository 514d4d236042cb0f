//! The rows of available tables (docs/decisions/0089).
//!
//! ```text
//!   any writer ── stamping ──> rows with stamps
//!                                │  an available transaction, at its commit
//!                           written_rows ──> bytes ──> Reconciler ──> merged rows, or a rejection; conflicts
//! ```
//! Copies and the committer run the same [`Reconciler`]: over a tentative state, and over a strict transaction.

mod capture;
mod conflicts;
mod listing;
mod locked;
mod reconcile;
mod record;
mod rights;
mod stamping;
mod table;

pub use capture::{WrittenRows, written_rows};
pub use conflicts::{CONFLICTS_KEPT, Conflict, describe};
pub(crate) use listing::{conflict_rows, table_rows};
pub use reconcile::{Merged, Reconciler, Turn};
pub(crate) use rights::UsedRights;
pub(crate) use stamping::Stamping;
