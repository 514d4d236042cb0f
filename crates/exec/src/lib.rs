//! The vectorised executor: from physical plans to rows and writes.
//!
//! It is given a planned statement, its parameters and a transaction, and answers batches of rows. It knows tables,
//! indexes and expressions; it does not know sessions, transaction blocks, retries or the wire. It reads and writes
//! through `KvTxn` alone, so that it runs on the distributed store and on the one in memory alike.
//!
//! ```text
//!   session ── Statement { plan, params, txn, catalog, ... }
//!                 |
//!             Execution ── operators ── expressions
//!                 |            |             |
//!              batches      table codec   subqueries (operators again)
//!                              |
//!                            KvTxn
//! ```
//!
//! # Where things are
//! - [`Execution`]: an execution as a resumable future; [`CompiledPoint`]: statements on one row by primary key, without
//!   operators;
//! - `ops`: the operators; `eval`: expressions; `dml`: writes, constraints, RETURNING; `table`: rows as keys and values;
//! - [`ChangeStream`]: the changes of published tables, for subscribers;
//! - `check`: whether tables and indexes agree; `copy`: COPY in and out;
//! - `spill`: rows that do not fit into memory, in temporary files;
//! - [`sql_error`]: the one table from errors of the store to SQLSTATEs; [`CancelHandle`], [`MemoryAccount`].
//!
//! # Invariants
//! - A batch is never empty, and columns have the types that the plan states.
//! - A statement sees the database as it was before the statement: writes never feed its own reads.
//! - Every loop over rows passes a cancellation check at least once per batch.
//! - Memory that grows with the input is reserved from the statement's account.
//! - Expressions run in a scope of `meridian_budget`, where the [`Supervisor`] can stop them.

#![cfg_attr(test, allow(clippy::unwrap_used))]

mod cancel;
mod changes;
mod check;
mod context;
pub mod copy;
mod disclosure;
mod dml;
mod eval;
mod events;
mod exclusion;
pub mod for_schema;
mod foreign_keys;
mod fragment;
mod kv_error;
mod locking;
mod memory;
mod node_memory;
mod notifications;
mod ops;
mod panics;
mod point;
mod records;
pub mod routine;
mod run;
mod session_view;
mod slots;
mod spill;
mod subscriptions;
mod supervisor;
pub mod table;
mod usage;

pub use cancel::CancelHandle;
pub use changes::{ChangeStream, PendingLog, Wanted, trim_change_log};
pub use context::{Ctx, Environment, Statement};
pub use foreign_keys::{Deferred, DeferredMark};
pub use fragment::serve_fragment;
pub use kv_error::{is_ambiguous, is_retry, sql_error};
pub use locking::lock_table;
pub use memory::{MemoryAccount, MemoryLimits, Reservation};
pub use node_memory::{Holding, NodeMemory, ProcessMemory};
pub use notifications::{Notification, PendingNotifications, queue_is_full};
pub use ops::sessions::check_may_signal;
pub use panics::contained;
pub use point::CompiledPoint;
pub use run::Execution;
pub use session_view::{Rows, SequenceCall, SessionView};
pub use slots::{Slots, lsn_text};
pub use spill::TemporaryFiles;
pub use subscriptions::Subscriptions;
pub use supervisor::Supervisor;
pub use table::outdated_plan;
