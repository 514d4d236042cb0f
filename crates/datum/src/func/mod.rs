//! Scalar functions and operators: their registry, PostgreSQL's overload resolution, and their code.
//!
//! One function is one row of a table: name, argument types, result type, strictness, volatility, code. The planner
//! looks a call up once ([`lookup_function`], [`lookup_operator`]), casts the arguments to the types that the
//! resolution chose, and keeps the [`ResolvedFunction`]; the executor calls it for datums or for columns.
//!
//! Functions know nothing of catalogs and sessions: `current_user`, `pg_get_indexdef` and their kin belong to whoever
//! has those.

mod access;
mod array;
mod ascii;
mod bucket;
mod bytes;
mod cipher;
mod compare;
mod crypto;
mod date_part;
mod datetime;
mod degrees;
mod digest;
mod earlier;
mod encode;
mod float;
mod format;
mod fuzzy;
mod hash;
mod identifier;
mod inspect;
mod integer;
mod json;
mod json_access;
mod json_strings;
mod jsonb;
mod newer;
mod normal_form;
mod number_picture;
mod number_to_char;
mod numeric;
mod openpgp;
mod order;
mod partition;
pub mod parts;
mod pattern;
mod permute;
mod picture;
mod populate;
mod random;
mod recode;
mod record_image;
mod regexp;
mod registry;
mod resolve;
mod row_identity;
pub mod sample;
mod send;
mod sets;
mod string;
mod to_char;
mod to_date;
mod to_number;
mod transition;
mod trigrams;
mod unaccent;
mod unicode;
mod uuid;
mod zoned;

pub(crate) use date_part::of_timetz;
pub(crate) use datetime::{add_spans, check_finite_zone, divided, scaled_by, time_shift, zone_named};
pub use earlier::before_version_6;
pub(crate) use float::apply as float_op;
pub use json::built_of_array;
pub(crate) use json::to_json;
pub(crate) use json_access::json_texts;
pub(crate) use json_strings::{EachString, Leaves, changed_strings, each_string, flags};
pub use newer::is_newer_than_15;
pub(crate) use pattern::LikePattern;
pub(crate) use populate::populated;
pub use populate::{json_records, populating};
pub(crate) use regexp::{operator_regex, regex_with};
pub use registry::{Code, FunctionDef, Operand, ResolvedFunction, ScalarFn, Ty, TypedFn, Volatility};
pub(crate) use registry::{def, typed};
pub use resolve::{
    all_functions, all_operators, extension_of_function, is_function, lookup_function, lookup_operator,
    resolve_common_type,
};
pub(crate) use sets::def as set_def;
pub use sets::{SetDef, SetRows, all_set_functions, is_set_function, lookup_set_function};
pub(crate) use to_date::read_exactly;
pub(crate) use trigrams::trigram;
pub use trigrams::{Trigram, trigrams};
pub(crate) use unaccent::unaccented;

/// Every table of functions.
const FUNCTION_TABLES: &[&[FunctionDef]] = &[
    array::FUNCTIONS,
    ascii::FUNCTIONS,
    bucket::FUNCTIONS,
    bytes::FUNCTIONS,
    cipher::FUNCTIONS,
    openpgp::FUNCTIONS,
    crypto::FUNCTIONS,
    datetime::FUNCTIONS,
    date_part::FUNCTIONS,
    encode::FUNCTIONS,
    float::FUNCTIONS,
    format::FUNCTIONS,
    fuzzy::FUNCTIONS,
    hash::FUNCTIONS,
    hash::OF_STRUCTURES,
    identifier::FUNCTIONS,
    inspect::FUNCTIONS,
    integer::FUNCTIONS,
    json::FUNCTIONS,
    json_access::FUNCTIONS,
    jsonb::FUNCTIONS,
    jsonb::PATH_FUNCTIONS,
    normal_form::FUNCTIONS,
    number_to_char::FUNCTIONS,
    numeric::FUNCTIONS,
    order::COMPARISONS,
    order::EXTREMES,
    partition::FUNCTIONS,
    pattern::FUNCTIONS,
    permute::FUNCTIONS,
    random::FUNCTIONS,
    recode::FUNCTIONS,
    regexp::FUNCTIONS,
    row_identity::FUNCTIONS,
    send::FUNCTIONS,
    string::FUNCTIONS,
    to_char::FUNCTIONS,
    to_date::FUNCTIONS,
    to_number::FUNCTIONS,
    transition::FUNCTIONS,
    trigrams::FUNCTIONS,
    unaccent::FUNCTIONS,
    unicode::FUNCTIONS,
    uuid::FUNCTIONS,
    zoned::FUNCTIONS,
];

/// Every table of operators.
const OPERATOR_TABLES: &[&[FunctionDef]] = &[
    array::OPERATORS,
    bytes::OPERATORS,
    compare::OPERATORS,
    record_image::OPERATORS,
    datetime::OPERATORS,
    float::OPERATORS,
    integer::OPERATORS,
    json_access::OPERATORS,
    jsonb::OPERATORS,
    numeric::OPERATORS,
    pattern::OPERATORS,
    regexp::OPERATORS,
    string::OPERATORS,
    trigrams::OPERATORS,
];
