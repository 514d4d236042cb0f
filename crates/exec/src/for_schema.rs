//! The parts of the executor that `meridian-schema` uses besides [`table`](crate::table). Sessions need none of them.
//!
//! A schema change must treat existing rows exactly as a statement treats new ones, so it calls the same code.
//! Operators and the rest of INSERT, UPDATE and DELETE stay private.

// Validation of existing rows: indexes, exclusion constraints, foreign keys, and conditions evaluated on a row.
pub use crate::check::{Check, Disagreement, Unclaimed};
pub use crate::eval::Row;
pub use crate::exclusion::Exclusion;
pub use crate::foreign_keys::{Children, FlagCheck, KeyValidation, needed_flags};

// Statements that change rows: TRUNCATE logs its changes and fires triggers, CREATE TABLE AS fills a table.
pub use crate::changes::TableLog;
pub use crate::dml::{Triggers, fill_table, refill_table};

// Values in error messages and result rows.
pub use crate::dml::key_text;
pub use crate::ops::timestamptz;

// Expressions in the tasks of a job.
pub use crate::supervisor::job_step;

// Large values of existing rows.
pub use crate::large::{inline_page, load_row};
