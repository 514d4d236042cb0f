//! The four tables that describe the implementation in the standard's terms.

use meridian_catalog::VirtualTable;
use meridian_datum::{DataType, Datum};

use crate::pg_catalog::{Context, Rows};

pub(super) fn rows(ctx: Context<'_>, table: &VirtualTable) -> Rows {
    let version = ctx.scope.session.postgres_version().release();
    let value = |ty: &DataType, text: &str| match text {
        "-" => Datum::Null,
        "VERSION" => Datum::from(version),
        _ if ty.is_integer() => Datum::Int(text.parse().expect("the file has a number there")),
        _ => Datum::from(text),
    };
    let lines = include_str!("conformance.txt").lines().skip_while(|line| *line != table.name).skip(1);
    let row = |line: &str| {
        let texts = line.split('|').chain(std::iter::repeat("-"));
        table.columns.iter().zip(texts).map(|(column, text)| value(&column.ty, text)).collect()
    };
    lines.take_while(|line| !line.is_empty()).map(row).collect()
}
