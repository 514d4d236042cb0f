//! The vectorised executor: from physical plans to rows and writes.
//!
//! It takes a planned statement, its parameters and a transaction, and returns batches of rows. Transaction blocks and
//! retries belong to `meridian-session`, and schema changes to `meridian-schema`. All reads and writes go through
//! `KvTxn`, so the executor runs on both the distributed store and the in-memory one.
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
//! - [`Execution`] runs an operator tree. [`CompiledPoint`] runs a statement on one primary key without operators.
//! - `ops`: operators. `eval`: expressions. `dml`: writes, constraints and RETURNING. [`copy`]: COPY.
//! - [`table`]: the encoding of rows as keys and values. `check`: compares tables with their indexes.
//! - [`routine`]: user-defined functions and procedures. `current_of`: finds the row of a cursor.
//! - [`RunContext`]: the role, the settings and the clock of running code. `restricted`: limits on an owner's code.
//! - `fragment`: filters, joins and aggregates that run on the nodes that have the rows.
//! - [`ChangeStream`]: the changes of published tables, for subscribers.
//! - [`available`]: stamps and merges the rows of available tables.
//! - `spill`: temporary files for rows that do not fit into memory.
//! - [`sql_error`] maps the store's errors to SQLSTATEs.
//!
//! The items at the root, [`copy`] and [`routine`] are the interface for sessions. [`table`] and [`for_schema`] are
//! public only for `meridian-schema`.
//!
//! # Invariants
//! - A batch is never empty, and columns have the types that the plan states.
//! - A statement sees the database as it was before the statement: it never reads its own writes.
//! - Every loop over rows checks for cancellation at least once per batch.
//! - Memory that grows with the input is reserved from the statement's [`MemoryAccount`].
//! - Expressions run in a scope of `meridian_budget`, where the [`Supervisor`] can stop them.

#![cfg_attr(test, allow(clippy::unwrap_used))]

pub mod admission;
pub mod available;
mod cancel;
mod carry;
mod changes;
mod check;
mod checked;
mod commit_timestamp;
mod context;
pub mod copy;
mod current_of;
mod ddl_event;
mod disclosure;
mod dml;
mod draws;
mod eval;
mod events;
mod exclusion;
mod explain;
pub mod for_schema;
mod foreign_keys;
mod fragment;
mod kv_error;
mod large;
pub mod large_object;
mod later_formats;
mod lent;
mod locking;
mod majority;
mod memory;
mod moment;
mod monitors;
mod node_memory;
mod notifications;
mod ops;
mod panics;
pub mod parts;
mod planted;
mod point;
mod records;
mod restricted;
pub mod routine;
mod run;
mod run_context;
mod session_view;
mod sight;
mod slots;
mod spill;
pub mod statements;
mod subscriptions;
mod supervisor;
pub mod table;
pub mod two_phase;
mod usage;
pub mod walk;

pub use cancel::CancelHandle;
pub use carry::{Carry, Closure, Departure, Footprint, Heeded, Rewrites};
pub use changes::{ChangeStream, PendingLog, Wanted, record_logging_families, trim_change_log};
pub use commit_timestamp::pending_with_schema_change;
pub use context::{Ctx, Environment, Statement};
pub use current_of::{CursorPlace, CursorScan, statement_snapshot};
pub use ddl_event::Firing;
pub use draws::{Basis, Series};
pub use explain::{Analyzed, plan_statement};
pub use foreign_keys::{Deferred, DeferredMark};
pub use fragment::{TaskHost, TaskServices, role_of_work, serve_fragment};
pub use kv_error::{is_ambiguous, is_retry, sql_error, transact_sql};
pub use lent::CatalogNames;
pub use locking::{lock_span, lock_table, lock_table_start};
pub use majority::needs_majority;
pub use memory::{MemoryAccount, MemoryLimits, Reservation};
pub use node_memory::{Holding, NodeMemory, ProcessMemory};
pub use notifications::{Notification, PendingNotifications, queue_is_full};
pub use ops::Merged;
pub use ops::sessions::check_may_signal;
pub use ops::standby::refuse_on_standby;
pub use ops::waits::{is_victim, sessions_behind};
pub use panics::contained;
pub use planted::Planted;
pub use point::CompiledPoint;
pub use run::{Execution, Source};
pub use run_context::{NO_LOGIN, Owner, PlanInputs, RunClock, RunContext, RunProfile};
pub use session_view::{Rows, SequenceCall, SessionView, SlotCall, SlotRead};
pub use slots::{Slots, lsn_text, passed_present, system_identifier};
pub use spill::{Tape, TemporaryFiles};
pub use subscriptions::Subscriptions;
pub use supervisor::Supervisor;
pub use table::outdated_plan;
