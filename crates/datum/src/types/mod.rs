//! SQL types: [`DataType`] and what PostgreSQL's `pg_type` says of each of them.

mod catalog;
mod data_type;
mod interval_fields;
mod names;
mod polymorphic;
mod user;

pub use catalog::{TypeCategory, TypeInfo};
pub use data_type::{DataType, NumericMod, TimeType, extension_with};
pub use interval_fields::{IntervalField, IntervalFields};
pub use polymorphic::Polymorphic;
pub use user::{EnumLabel, EnumValue, Field, UserKind, UserType, first_places, place_between};
