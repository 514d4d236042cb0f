//! SQL values and types in PostgreSQL 15's semantics.
#![cfg_attr(test, allow(clippy::unwrap_used))]

pub mod absent;
pub mod agg;
pub mod array;
pub mod calendar;
pub mod cast;
pub mod collation;
pub mod column;
pub mod commit_timestamp;
pub mod compare;
mod conformance;
mod context;
mod date_style;
mod datum;
pub mod decimal;
mod draws;
mod encoding;
mod error;
pub mod format;
mod formats;
pub mod func;
mod interrupt;
pub mod interval;
pub mod inverted;
mod jsonb;
pub mod key;
mod observed;
mod partition_hash;
pub mod plain;
mod postgres_version;
mod record;
mod regex;
pub mod row;
pub mod row_id;
pub mod sql_json;
mod state;
mod timezone;
mod types;
mod value_setting;
pub mod xml;

pub(crate) use meridian_text::characters;
pub use meridian_text::{Config as SearchLanguage, Kind as TokenKind};

pub use agg::{AggState, AggregateFn, is_aggregate, is_ordered_set, lookup_aggregate, lookup_ordered_set};
pub use array::{ArrayValue, Dimension};
pub use cast::{CastContext, can_cast, cast, cast_column};
pub use column::{Batch, Column, IntKind, Nulls, TextVector, TypeTable, Vector};
pub use context::Budget;
pub use context::{Clock, EvalContext, Input, ObjectNames, Observer, SecretKey};
pub use date_style::{DateFormat, DateOrder, DateStyle};
pub use datum::Datum;
pub use decimal::Decimal;
pub use draws::{DrawState, Draws};
pub use encoding::{CodePage, Encoding};
pub use error::{Result, SqlError, SqlErrorFields, Wounder};
pub use format::{client_text, parse_binary, parse_text, to_text, write_binary, write_text};
pub use formats::{Formats, IntervalStyle, Thresholds};
pub use func::{
    Code, FunctionDef, Operand, ResolvedFunction, ScalarFn, SetDef, Ty, Volatility, is_function,
    is_set_function, json_records, lookup_function, lookup_operator, lookup_set_function,
    resolve_common_type,
};
pub use interrupt::{attempt, fold, interruptible};
pub use interval::Interval;
pub use jsonb::{JSONB_DEPTH_MAX, Jsonb};
pub use key::{is_key_type, key_is_exact, push_key, read_key};
pub use meridian_budget::{reserve, tick};
pub use observed::Observed;
pub use partition_hash::{has_partition_hash, partition_hash};
pub use plain::{Plain, PlainValue};
pub use postgres_version::PostgresVersion;
pub use record::{RecordValue, changed_fields};
pub use row::large;
pub use row::{RowDecoder, decode_values, encode_row, encode_row_with_nulls, encode_values};
pub use state::SqlState;
pub use timezone::{Abbreviations, TimeZone, zone_release};
pub use types::{
    DataType, EnumLabel, EnumValue, Field, IntervalField, IntervalFields, NumericMod, Polymorphic, TimeType,
    TypeCategory, TypeInfo, UserKind, UserType, extension_with, first_places, place_between,
};
pub use value_setting::ValueSetting;
