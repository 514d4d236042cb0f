//! The system tables and functions that show the catalog to clients.
//!
//! - `pg_catalog`, `information_schema`: the rows of system tables. `meridian-catalog` declares their columns.
//! - `functions`: `pg_get_indexdef()`, `current_schema()`, casts to `regclass` and the like.
//! - `built_in`: the listings of built-in functions, operators and types, and the functions that are defined in SQL.
//!
//! Rows and results are pure functions of a catalog snapshot and a [`SessionInfo`]. Nothing here is stored, and the
//! descriptors know nothing of this crate.
#![cfg_attr(test, allow(clippy::unwrap_used))]

mod built_in;
mod dumps;
#[cfg(test)]
#[allow(dead_code, reason = "the tests of `meridian-catalog` use the rest")]
#[path = "../../catalog/src/fixture.rs"]
mod fixture;
mod functions;
mod information_schema;
mod pg_catalog;
#[cfg(test)]
mod test_session;

pub use built_in::procs::is_built_in_function;
pub use built_in::{
    OperatorFunction, built_in_routines, callable, fixed_type, has_definition, is_built_in_object,
    is_defined_set, is_defined_with, listed_type_named, named_parameters, operator_functions,
    refuse_absent_function, refuse_absent_type,
};
pub use dumps::{check_dump_of_catalog, check_dump_of_subscriptions, check_dump_of_tables, warnings_of_dump};
pub use functions::{
    AdvisoryAction, AdvisoryCall, CatalogFunction, PAGE_BYTES, Pretty, SYSTEM_USER, SessionInfo, Speller,
    access_items, access_list_of, bytes_per_row, evaluate, has_large_object_privilege, in_pages, in_version,
    lookup_catalog_function, open_path, parse_reg, reg_input, reg_output, reg_text, shows_regions,
    split_name, within_database,
};
pub use pg_catalog::constraints::constraint_oid;
pub use pg_catalog::identity::{Identified, identified};
pub use pg_catalog::types::opclass_name;
pub use pg_catalog::{
    Rows, SEQUENCE_COLUMNS, has_permanent_rows, operator_class, permanent_rows, sequence_rows, users_rows,
    virtual_rows, virtual_rows_with,
};
