//! Built-in functions and those of extensions, as `pg_proc` lists them, and the domains of the standard.

use meridian_catalog::{ObjectId, VirtualTable, virtual_table};
use meridian_datum::{DataType, Datum};

use super::catalog;
use super::routines::ROUTINE_COLUMNS;
use super::shape::name_type;
use crate::pg_catalog::maker::{Maker, int, position, text, yes_no};
use crate::pg_catalog::{Context, Rows, schema_name, type_text};

/// `sql` in `pg_language`.
const SQL: i64 = 14;

/// A row of `pg_proc`.
pub(super) struct Function {
    pub(super) schema: Datum,
    pub(super) name: Datum,
    pub(super) specific_name: String,
    pub(super) result: u32,
    pub(super) parameters: Vec<Parameter>,
    /// It is no aggregate and no window function.
    is_plain: bool,
    is_sql: bool,
    is_immutable: bool,
    is_strict: bool,
    source: Datum,
}

pub(super) struct Parameter {
    pub(super) ty: u32,
    name: Datum,
    mode: &'static str,
}

/// The names, base types and defaults of the schema's own domains.
pub(super) fn domains() -> [(&'static str, DataType, Option<&'static str>); 5] {
    [
        ("cardinal_number", DataType::Int4, None),
        ("character_data", DataType::Varchar(None), None),
        ("sql_identifier", DataType::Name, None),
        ("time_stamp", DataType::TimestampTz.with_type_modifier(2), Some("CURRENT_TIMESTAMP(2)")),
        ("yes_or_no", DataType::Varchar(Some(3)), None),
    ]
}

fn elements(array: &Datum) -> &[Datum] {
    array.expect_array().map_or(&[], |array| array.elements())
}

fn number(value: &Datum) -> u32 {
    value.expect_int().unwrap_or_default() as u32
}

/// The functions that have no descriptor.
pub(super) fn functions(ctx: Context<'_>) -> Vec<Function> {
    let (snapshot, pg_proc) =
        (ctx.scope.snapshot, virtual_table("pg_catalog", "pg_proc").expect("it is declared"));
    let at = |column: &str| position(&pg_proc, column);
    let [id, name, schema, kind, language] = ["oid", "proname", "pronamespace", "prokind", "prolang"].map(at);
    let [volatility, strict, source, result] = ["provolatile", "proisstrict", "prosrc", "prorettype"].map(at);
    let [inputs, all, names, modes] = ["proargtypes", "proallargtypes", "proargnames", "proargmodes"].map(at);
    let function = |row: &Vec<Datum>| {
        let parameter = |(at, ty): (usize, &Datum)| Parameter {
            ty: number(ty),
            name: elements(&row[names])
                .get(at)
                .filter(|name| name.expect_str() != Some(""))
                .cloned()
                .unwrap_or_default(),
            mode: match elements(&row[modes]).get(at).and_then(Datum::expect_str) {
                Some("o" | "t") => "OUT",
                Some("b") => "INOUT",
                _ => "IN",
            },
        };
        let types = elements(&row[if row[all].is_null() { inputs } else { all }]);
        Function {
            schema: schema_name(snapshot, number(&row[schema])).into(),
            name: row[name].clone(),
            specific_name: format!("{}_{}", row[name].expect_str().unwrap_or_default(), number(&row[id])),
            result: number(&row[result]),
            parameters: types.iter().enumerate().map(parameter).collect(),
            is_plain: row[kind].expect_str() == Some("f"),
            is_sql: row[language].expect_int() == Some(SQL),
            is_immutable: row[volatility].expect_str() == Some("i"),
            is_strict: row[strict].expect_bool() == Some(true),
            source: row[source].clone(),
        }
    };
    let rows = ctx.functions(&pg_proc);
    rows.iter().filter(|row| snapshot.object(ObjectId(number(&row[id]))).is_none()).map(function).collect()
}

/// Like [`name_type`], also for the pseudo-types that only signatures have.
fn name_type_oid(rows: &mut Maker, ctx: Context<'_>, table: &VirtualTable, udt: &str, ty: u32) {
    if let Some(ty) = DataType::from_oid(ty, -1) {
        return name_type(rows, ctx, table, udt, &ty);
    }
    let name = type_text(ty);
    let values = [text(&*name), catalog(ctx), text("pg_catalog"), text(name.trim_matches('"'))];
    rows.fill(table, &format!("data_type {udt}_catalog {udt}_schema {udt}_name"), values);
}

pub(super) fn routines(ctx: Context<'_>, table: &VirtualTable) -> Rows {
    let mut rows = Maker::new(table, &format!("{ROUTINE_COLUMNS} dtd_identifier is_null_call"));
    let shows_source = super::viewer(ctx).is_superuser();
    for f in functions(ctx) {
        rows.push([
            catalog(ctx),
            f.schema.clone(),
            text(f.specific_name),
            catalog(ctx),
            f.schema,
            f.name,
            f.is_plain.then_some("FUNCTION").into(),
            text(if f.is_sql { "SQL" } else { "EXTERNAL" }),
            if shows_source { f.source } else { Datum::Null },
            text(if f.is_sql { "SQL" } else { "INTERNAL" }),
            text("GENERAL"),
            yes_no(f.is_immutable),
            text("MODIFIES"),
            yes_no(true),
            int(0),
            text("INVOKER"),
            yes_no(false),
            yes_no(false),
            text("0"),
            yes_no(f.is_strict),
        ]);
        name_type_oid(&mut rows, ctx, table, "type_udt", f.result);
    }
    rows.finish()
}

pub(super) fn parameters(ctx: Context<'_>, table: &VirtualTable) -> Rows {
    let mut rows = Maker::new(
        table,
        "specific_catalog specific_schema specific_name ordinal_position parameter_mode is_result as_locator \
         parameter_name dtd_identifier",
    );
    for f in functions(ctx) {
        for (p, number) in f.parameters.into_iter().zip(1u32..) {
            rows.push([
                catalog(ctx),
                f.schema.clone(),
                text(&*f.specific_name),
                int(number),
                text(p.mode),
                yes_no(false),
                yes_no(false),
                p.name,
                text(number.to_string()),
            ]);
            name_type_oid(&mut rows, ctx, table, "udt", p.ty);
        }
    }
    rows.finish()
}
