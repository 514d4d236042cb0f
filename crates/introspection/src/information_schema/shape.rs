//! A type in the standard's words.

use meridian_catalog::{ObjectId, TableId, VirtualTable, extension_of_type};
use meridian_datum::commit_timestamp;
use meridian_datum::{DataType, Datum};

use super::catalog;
use crate::pg_catalog::Context;
use crate::pg_catalog::maker::{Maker, int, text};

/// What the views say of a type.
pub(super) struct Shape {
    pub(super) name: Datum,
    pub(super) length: Datum,
    pub(super) octets: Datum,
    pub(super) precision: Datum,
    pub(super) radix: Datum,
    pub(super) scale: Datum,
    pub(super) fraction: Datum,
    /// The fields of an interval.
    pub(super) fields: Datum,
}

pub(super) fn shape(ty: &DataType) -> Shape {
    const TEXT_OCTETS: i64 = 1 << 30;
    const OCTETS_PER_CHARACTER: u32 = 4;
    let null = || Datum::Null;
    let (length, octets) = match ty {
        DataType::Varchar(Some(n)) | DataType::Char(Some(n)) => (int(*n), int(n * OCTETS_PER_CHARACTER)),
        DataType::Text | DataType::Varchar(None) | DataType::Char(None) => (null(), int(TEXT_OCTETS)),
        DataType::Plain(_) if matches!(ty.info().name, "bit" | "varbit") && ty.type_modifier() > 0 => {
            (int(ty.type_modifier()), null())
        }
        _ => (null(), null()),
    };
    let (precision, radix, scale) = match ty {
        DataType::Int2 => (int(16), int(2), int(0)),
        DataType::Int4 => (int(32), int(2), int(0)),
        DataType::Int8 => (int(64), int(2), int(0)),
        DataType::Float4 => (int(24), int(2), null()),
        DataType::Float8 => (int(53), int(2), null()),
        DataType::Numeric(Some(m)) => (int(m.precision), int(10), int(m.scale)),
        DataType::Numeric(None) => (null(), int(10), null()),
        _ => (null(), null(), null()),
    };
    let fraction = match ty {
        DataType::Date => int(0),
        DataType::Rounded(_, digits) => int((*digits).min(6)),
        DataType::Time | DataType::Timestamp | DataType::TimestampTz | DataType::Interval => int(6),
        DataType::Plain(_) if ty.info().name == "timetz" => {
            int(u32::try_from(ty.type_modifier()).unwrap_or(6))
        }
        _ => null(),
    };
    let name = if matches!(ty, DataType::Array(_)) {
        text("ARRAY")
    } else if ty.polymorphic().is_some() {
        text(&*ty.pg_name())
    } else if ty.user_type().is_some() || extension_of_type(ty).is_some() {
        text("USER-DEFINED")
    } else {
        text(ty.without_modifier().to_string())
    };
    let fields = match ty {
        DataType::Rounded(meridian_datum::TimeType::IntervalOf(_), _) => {
            text(ty.to_string()["interval ".len()..].to_uppercase())
        }
        _ => null(),
    };
    Shape { name, length, octets, precision, radix, scale, fraction, fields }
}

/// Where a type lies.
pub(super) fn type_schema(ctx: Context<'_>, ty: &DataType) -> String {
    let snapshot = ctx.scope.snapshot;
    if commit_timestamp::type_with(ty.oid()).is_some() {
        return commit_timestamp::SCHEMA.to_owned();
    }
    let object = ty.user_type().and_then(|t| snapshot.object(ObjectId(t.oid)));
    let table = || snapshot.table(TableId(ty.user_type()?.oid)).map(|t| t.schema);
    let extension = || snapshot.extension_schema(ctx.scope.session.database(), extension_of_type(ty)?);
    let schema = object.map(|o| o.head().schema).or_else(table).or_else(extension);
    let schema = schema.and_then(|id| snapshot.schema_by_id(id));
    schema.map_or_else(|| "pg_catalog".to_owned(), |s| s.name.clone())
}

/// Names a type in the last row. `udt` is what the view's columns for PostgreSQL's own name begin with.
pub(super) fn name_type(rows: &mut Maker, ctx: Context<'_>, table: &VirtualTable, udt: &str, ty: &DataType) {
    let columns = format!("data_type {udt}_catalog {udt}_schema {udt}_name");
    rows.fill(
        table,
        &columns,
        [shape(ty).name, catalog(ctx), text(type_schema(ctx, ty)), text(&*ty.pg_name())],
    );
}

/// Gives the length or the precision of a type in the last row.
pub(super) fn measure_type(rows: &mut Maker, table: &VirtualTable, ty: &DataType) {
    let columns = "character_maximum_length character_octet_length numeric_precision numeric_precision_radix \
                   numeric_scale datetime_precision interval_type";
    let s = shape(ty);
    rows.fill(table, columns, [s.length, s.octets, s.precision, s.radix, s.scale, s.fraction, s.fields]);
}

/// Names a collation in the last row, unless it is the default or none.
pub(super) fn name_collation(rows: &mut Maker, ctx: Context<'_>, table: &VirtualTable, collation: u32) {
    let found = ctx.scope.snapshot.collation_name(collation);
    if let Some((schema, name)) = found.filter(|_| collation != meridian_catalog::collation::DEFAULT) {
        rows.fill(
            table,
            "collation_catalog collation_schema collation_name",
            [catalog(ctx), text(schema), text(name)],
        );
    }
}
