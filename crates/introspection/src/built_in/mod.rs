//! PostgreSQL's built-in objects: what the catalogs list of them, and the functions that are defined in SQL.
//!
//! The `pg_*.tsv` files are generated from the catalogs of PostgreSQL 15 and 18. Each is read when it is first needed, which a
//! statement that only calls functions with code in Rust never does (docs/decisions/0142).

mod definitions;
pub(crate) mod earlier;
pub(crate) mod listing;
pub(crate) mod operators;
mod others;
pub(crate) mod procs;
pub(crate) mod types;

pub use definitions::{
    built_in_routines, has_definition, is_defined_set, is_defined_with, refuse_absent_function,
};
pub use operators::{OperatorFunction, operator_functions};
pub use others::is_built_in_object;
pub use procs::{callable, named_parameters};
pub(crate) use types::listed_row_type;
pub use types::{fixed_type, listed_type_named, refuse_absent_type};
