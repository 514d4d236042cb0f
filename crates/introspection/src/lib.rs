//! The system tables and functions that show the catalog to clients.
//!
//! - `pg_catalog`, `information_schema`: the rows of system tables. `meridian-catalog` declares their columns.
//! - `functions`: `pg_get_indexdef()`, `current_schema()`, casts to `regclass` and the like.
//! - `procs`, `operator_functions`: the built-in functions and operators, as `pg_proc` and `pg_operator` list them.
//!
//! Rows and results are pure functions of a catalog snapshot and a [`SessionInfo`]. Nothing here is stored, and the
//! descriptors know nothing of this crate.
#![cfg_attr(test, allow(clippy::unwrap_used))]

mod dumps;
#[cfg(test)]
#[allow(dead_code, reason = "the tests of `meridian-catalog` use the rest")]
#[path = "../../catalog/src/fixture.rs"]
mod fixture;
mod functions;
mod information_schema;
mod operator_functions;
mod pg_catalog;
mod procs;
#[cfg(test)]
mod test_session;

pub use dumps::{check_dump_of_catalog, check_dump_of_tables};
pub use functions::{
    AdvisoryAction, AdvisoryCall, CatalogFunction, CursorPlace, Pretty, SEQUENCE_PARAMETERS, SessionInfo,
    evaluate, lookup_catalog_function, parse_reg, reg_input, reg_output, reg_text, shows_regions,
};
pub use operator_functions::{OperatorFunction, fixed_type, operator_functions};
pub use pg_catalog::constraints::constraint_oid;
pub use pg_catalog::identity::{Identified, identified};
pub use pg_catalog::types::opclass_name;
pub use pg_catalog::{
    Rows, SEQUENCE_COLUMNS, operator_class, sequence_rows, users_rows, virtual_rows, virtual_rows_with,
};
pub use procs::callable;
