//! The constructs of SQL/JSON at run time.
//!
//! Their clauses are no ordinary arguments, so these functions are not in the registry. The planner calls them with
//! operands of the right types, and with the clauses encoded as a constant.

mod build;
mod query;
mod table;

pub use build::{ARRAY, BuildOptions, DECODED, ENCODED, IS_JSON, JsonKind, OBJECT, SCALAR, UNIQUE_KEYS};
pub(crate) use build::{check_distinct, key_text, null_key};
pub use query::{
    CONVERTED, FITS_ROW, PathFunction, PathQuery, REFUSED, Status, Wrapper, normal_path, path_needs_zone,
};
pub use table::{TABLE_ROWS, TableLevel};
