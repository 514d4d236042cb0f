//! The rows of available tables (docs/decisions/0089).
//!
//! ```text
//!   any writer ── stamping, intent ──> rows with stamps
//!                                        │  an available transaction, at its commit
//!                                   written_rows ──> bytes ──> Reconciler ──> rows or a rejection; conflicts
//! ```
//! Copies and the committer run the same [`Reconciler`]: over a tentative state, and over a strict transaction.

mod authors;
mod capture;
mod children;
mod conflicts;
mod guards;
mod intent;
mod legend;
mod listing;
mod locked;
mod reconcile;
mod record;
mod rehearsal;
mod rights;
mod rows;
mod stamping;
mod steps;
mod sums;
mod table;
mod transfer;
mod triggers;
mod turn;

pub use capture::{WriteForm, WrittenRows, written_rows};
pub(crate) use children::OwnRows;
pub use conflicts::{CONFLICTS_KEPT, Conflict, describe};
pub use guards::NewSession;
pub(crate) use intent::mark_upserts;
pub(crate) use listing::{conflict_rows, table_rows};
pub(crate) use reconcile::with_settings_of;
pub use reconcile::{Merged, Reconciler};
pub(crate) use rights::UsedRights;
pub(crate) use stamping::Stamping;
pub(crate) use table::check_sets;
pub use turn::Turn;
