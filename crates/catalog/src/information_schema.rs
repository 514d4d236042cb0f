//! The rows of `information_schema`, after the view definitions of PostgreSQL's `information_schema.sql`.

use std::sync::Arc;

use meridian_datum::{DataType, Datum};

use crate::descriptor::{ColumnDesc, Identity};
use crate::foreign_key::{Matching, Timing};
use crate::functions::shown_text;
use crate::ids::ObjectId;
use crate::object::SequenceDesc;
use crate::pg_catalog::Context;
use crate::pg_catalog::Rows;
use crate::pg_catalog::constraints::{self, Kind};
use crate::pg_catalog::maker::{Maker, int, text, yes_no};
use crate::pg_catalog::relations::{columns, shown_default};
use crate::pg_catalog::{sequences, views};
use crate::privilege::views as privileges;
use crate::snapshot::VIRTUAL_SCHEMAS;
use crate::virtual_table::{VirtualTable, virtual_tables};

/// The rows of one table.
pub(crate) fn rows(ctx: Context<'_>, table: &VirtualTable) -> Rows {
    let rows = match table.name {
        "tables" => tables(ctx, table),
        "columns" => all_columns(ctx, table),
        "schemata" => schemata(ctx, table),
        "sequences" => sequences::standard_view(ctx, table),
        "table_constraints" => table_constraints(ctx, table),
        "check_constraints" => check_constraints(ctx, table),
        "key_column_usage" => key_column_usage(ctx, table),
        "constraint_column_usage" => constraint_column_usage(ctx, table),
        "constraint_table_usage" => constraint_table_usage(ctx, table),
        "referential_constraints" => referential_constraints(ctx, table),
        "table_privileges" | "role_table_grants" => privileges::tables(ctx, table),
        "column_privileges" | "role_column_grants" => privileges::of_columns(ctx, table),
        "views" => views::schema_views(ctx, table),
        "view_column_usage" => views::column_usage(ctx, table),
        "view_table_usage" => views::table_usage(ctx, table),
        "information_schema_catalog_name" => one(table, "catalog_name", [catalog(ctx)]),
        "usage_privileges" | "role_usage_grants" => privileges::usage(ctx, table),
        "enabled_roles" => privileges::enabled_roles(ctx, table),
        "applicable_roles" | "administrable_role_authorizations" => privileges::applicable_roles(ctx, table),
        "character_sets" => character_sets(ctx, table),
        // The rest lists objects that cannot exist here, and built-in functions, which PostgreSQL lists and nobody
        // looks for.
        _ => Vec::new(),
    };
    privileges::visible(ctx, table, rows)
}

fn one<const N: usize>(table: &VirtualTable, columns: &str, values: [Datum; N]) -> Rows {
    let mut rows = Maker::new(table, columns);
    rows.push(values);
    rows.finish()
}

fn catalog(ctx: Context<'_>) -> Datum {
    text(ctx.scope.session.database())
}

fn tables(ctx: Context<'_>, table: &VirtualTable) -> Rows {
    let mut rows =
        Maker::new(table, "table_catalog table_schema table_name table_type is_insertable_into is_typed");
    // This schema, which is the standard's, knows no materialized views.
    for (t, schema) in ctx.tables().filter(|(t, _)| t.materialized.is_none()) {
        let kind = text(if t.id.is_temporary() { "LOCAL TEMPORARY" } else { "BASE TABLE" });
        rows.push([catalog(ctx), text(&*schema.name), text(&*t.name), kind, yes_no(true), yes_no(false)]);
    }
    for (v, schema) in views::views(ctx) {
        let (schema, name) = (text(&*schema.name), text(&*v.head.name));
        let is_updatable = yes_no(views::is_updatable(ctx.scope.snapshot, v));
        rows.push([catalog(ctx), schema, name, text("VIEW"), is_updatable, yes_no(false)]);
    }
    for v in virtual_tables() {
        let kind = text(if v.is_view { "VIEW" } else { "BASE TABLE" });
        rows.push([catalog(ctx), text(v.schema), text(v.name), kind, yes_no(false), yes_no(false)]);
    }
    rows.finish()
}

/// What `information_schema.columns` says of a type.
struct Shape {
    name: Datum,
    length: Datum,
    octets: Datum,
    precision: Datum,
    radix: Datum,
    scale: Datum,
    fraction: Datum,
    /// The fields of an interval.
    fields: Datum,
}

fn shape(ty: &DataType) -> Shape {
    const TEXT_OCTETS: i64 = 1 << 30;
    const OCTETS_PER_CHARACTER: u32 = 4;
    let null = || Datum::Null;
    let (length, octets) = match ty {
        DataType::Varchar(Some(n)) | DataType::Char(Some(n)) => (int(*n), int(n * OCTETS_PER_CHARACTER)),
        DataType::Text | DataType::Varchar(None) | DataType::Char(None) => (null(), int(TEXT_OCTETS)),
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
        _ => null(),
    };
    let name = if matches!(ty, DataType::Array(_)) {
        text("ARRAY")
    } else if ty.user_type().is_some() {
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
fn type_schema(ctx: Context<'_>, ty: &DataType) -> String {
    let snapshot = ctx.scope.snapshot;
    let object = ty.user_type().and_then(|t| snapshot.object(ObjectId(t.oid)));
    let schema = object.and_then(|o| snapshot.schema_by_id(o.head().schema));
    schema.map_or_else(|| "pg_catalog".to_owned(), |s| s.name.clone())
}

/// A column of any relation, as this view sees it.
struct Column<'a> {
    schema: &'a str,
    table: &'a str,
    name: &'a str,
    number: i64,
    ty: &'a DataType,
    /// Of a table with storage.
    desc: Option<&'a ColumnDesc>,
    collation: Option<String>,
    /// Of a view: its default, and whether it can be written.
    of_view: Option<(Option<&'a str>, bool)>,
    /// An identity's.
    sequence: Option<&'a Arc<SequenceDesc>>,
}

fn all_columns(ctx: Context<'_>, table: &VirtualTable) -> Rows {
    let mut rows = Maker::new(
        table,
        "table_catalog table_schema table_name column_name ordinal_position column_default is_nullable data_type \
         character_maximum_length character_octet_length numeric_precision numeric_precision_radix numeric_scale \
         datetime_precision interval_type collation_catalog collation_schema collation_name udt_catalog udt_schema udt_name domain_catalog \
         domain_schema domain_name \
         dtd_identifier is_self_referencing is_identity identity_generation identity_start identity_increment \
         identity_maximum identity_minimum identity_cycle is_generated generation_expression is_updatable",
    );
    for (t, schema) in ctx.tables().filter(|(t, _)| t.materialized.is_none()) {
        for c in columns(t) {
            let number = i64::from(c.id.0);
            let column = Column {
                schema: &schema.name,
                table: &t.name,
                name: &c.name,
                number,
                ty: &c.ty,
                desc: Some(c),
                collation: t.collation(c.id),
                of_view: None,
                sequence: ctx.scope.snapshot.sequences_of(t.id, c.id).find(|_| c.identity.is_some()),
            };
            push_column(&mut rows, ctx, &column);
        }
    }
    for (v, schema) in views::views(ctx) {
        for (at, c) in v.columns.iter().enumerate() {
            let (number, table) = (at as i64 + 1, &*v.head.name);
            let of_view = Some((c.default.as_deref(), views::is_column_updatable(ctx.scope.snapshot, v, at)));
            let schema = &schema.name;
            let column = Column {
                schema,
                table,
                name: &c.name,
                number,
                ty: &c.ty,
                desc: None,
                collation: None,
                of_view,
                sequence: None,
            };
            push_column(&mut rows, ctx, &column);
        }
    }
    for v in virtual_tables() {
        for (at, c) in v.columns.iter().enumerate() {
            let number = at as i64 + 1;
            let (schema, table) = (v.schema, v.name);
            let column = Column {
                schema,
                table,
                name: c.name,
                number,
                ty: &c.ty,
                desc: None,
                collation: None,
                of_view: None,
                sequence: None,
            };
            push_column(&mut rows, ctx, &column);
        }
    }
    rows.finish()
}

fn push_column(rows: &mut Maker, ctx: Context<'_>, c: &Column<'_>) {
    let beneath = if let DataType::User(t) = c.ty { t.base().cloned() } else { None };
    let domain = beneath.is_some();
    let base = beneath.unwrap_or_else(|| c.ty.clone());
    let shape = shape(&base);
    let if_domain = |d: Datum| if domain { d } else { Datum::Null };
    // Only a collation that is not the default shows; `name` has one.
    let collated = *c.ty == DataType::Name || c.collation.is_some();
    let if_collated = |d: Datum| if collated { d } else { Datum::Null };
    let identity = c.desc.and_then(|d| d.identity);
    let default = c.desc.and_then(shown_default).or_else(|| c.of_view?.0);
    let if_identity = |s: String| if identity.is_some() { text(s) } else { Datum::Null };
    let is_generated = c.desc.is_some_and(|d| d.generated);
    let shown = |d: &str| text(&*shown_text(d, ctx.scope.snapshot, ctx.scope.session));
    // An identity without a sequence draws any positive number.
    let of_sequence = |read: fn(&SequenceDesc) -> i64, otherwise: i64| {
        c.sequence.map_or(otherwise, |s| read(s)).to_string()
    };
    rows.push([
        catalog(ctx),
        text(c.schema),
        text(c.table),
        text(c.name),
        int(c.number),
        default.filter(|_| !is_generated).map_or(Datum::Null, &shown),
        yes_no(c.desc.is_none_or(|d| d.nullable)),
        shape.name,
        shape.length,
        shape.octets,
        shape.precision,
        shape.radix,
        shape.scale,
        shape.fraction,
        shape.fields,
        if_collated(catalog(ctx)),
        if_collated(text("pg_catalog")),
        if_collated(text(c.collation.as_deref().unwrap_or("C"))),
        catalog(ctx),
        text(type_schema(ctx, &base)),
        text(&*base.pg_name()),
        if_domain(catalog(ctx)),
        if_domain(text(type_schema(ctx, c.ty))),
        if_domain(text(&*c.ty.pg_name())),
        text(c.number.to_string()),
        yes_no(false),
        yes_no(identity.is_some()),
        match identity {
            None => Datum::Null,
            Some(Identity::Always) => text("ALWAYS"),
            Some(Identity::ByDefault) => text("BY DEFAULT"),
        },
        if_identity(of_sequence(|s| s.start, 1)),
        if_identity(of_sequence(|s| s.increment, 1)),
        if_identity(of_sequence(|s| s.max, i64::MAX)),
        if_identity(of_sequence(|s| s.min, 1)),
        yes_no(c.sequence.is_some_and(|s| s.cycle)),
        text(if is_generated { "ALWAYS" } else { "NEVER" }),
        default.filter(|_| is_generated).map_or(Datum::Null, &shown),
        yes_no(c.desc.is_some() || c.of_view.is_some_and(|(_, is_updatable)| is_updatable)),
    ]);
}

fn schemata(ctx: Context<'_>, table: &VirtualTable) -> Rows {
    let mut rows = Maker::new(table, "catalog_name schema_name schema_owner");
    for (name, _) in VIRTUAL_SCHEMAS {
        rows.push([catalog(ctx), text(*name), text("root")]);
    }
    for s in ctx.schemas() {
        rows.push([catalog(ctx), text(&*s.name), text(&*s.owner)]);
    }
    rows.finish()
}

/// A constraint as these views see it; PostgreSQL 15 shows NOT NULL as a check without name of its own.
struct Shown<'a> {
    schema: &'a str,
    table: &'a str,
    name: String,
    word: &'static str,
    clause: Option<String>,
    timing: Timing,
}

fn shown(ctx: Context<'_>) -> Vec<Shown<'_>> {
    let mut out = Vec::new();
    for (t, schema) in ctx.tables() {
        for c in constraints::of(ctx.scope.snapshot, t) {
            let (word, clause) = match &c.kind {
                // The standard has no such constraints.
                Kind::Exclusion(..) => continue,
                Kind::Primary(_) => ("PRIMARY KEY", None),
                Kind::Unique(_) => ("UNIQUE", None),
                Kind::Check(check) => ("CHECK", Some(format!("(({}))", check.expr))),
                Kind::Foreign { .. } => ("FOREIGN KEY", None),
            };
            let timing = c.kind.timing();
            out.push(Shown { schema: &schema.name, table: &t.name, name: c.name, word, clause, timing });
        }
        for c in columns(t).filter(|c| !c.nullable) {
            let name = format!("{}_{}_{}_not_null", schema.id.oid(), t.id.oid(), c.id.0);
            let clause = Some(format!("{} IS NOT NULL", c.name));
            let (word, timing) = ("CHECK", Timing::Immediate);
            out.push(Shown { schema: &schema.name, table: &t.name, name, word, clause, timing });
        }
    }
    out
}

fn table_constraints(ctx: Context<'_>, table: &VirtualTable) -> Rows {
    let mut rows = Maker::new(
        table,
        "constraint_catalog constraint_schema constraint_name table_catalog table_schema table_name constraint_type \
         is_deferrable initially_deferred enforced nulls_distinct",
    );
    for s in shown(ctx) {
        let distinct = if s.word == "UNIQUE" { yes_no(true) } else { Datum::Null };
        rows.push([
            catalog(ctx),
            text(s.schema),
            text(s.name),
            catalog(ctx),
            text(s.schema),
            text(s.table),
            text(s.word),
            yes_no(s.timing != Timing::Immediate),
            yes_no(s.timing == Timing::Deferred),
            yes_no(true),
            distinct,
        ]);
    }
    rows.finish()
}

fn check_constraints(ctx: Context<'_>, table: &VirtualTable) -> Rows {
    let mut rows = Maker::new(table, "constraint_catalog constraint_schema constraint_name check_clause");
    for s in shown(ctx) {
        if let Some(clause) = s.clause {
            rows.push([catalog(ctx), text(s.schema), text(s.name), text(clause)]);
        }
    }
    rows.finish()
}

fn key_column_usage(ctx: Context<'_>, table: &VirtualTable) -> Rows {
    let mut rows = Maker::new(
        table,
        "constraint_catalog constraint_schema constraint_name table_catalog table_schema table_name column_name \
         ordinal_position position_in_unique_constraint",
    );
    for (t, schema) in ctx.tables() {
        for c in constraints::of(ctx.scope.snapshot, t) {
            if matches!(c.kind, Kind::Check(_)) {
                continue;
            }
            for (at, id) in c.kind.columns(t).into_iter().enumerate() {
                let in_parent = match &c.kind {
                    Kind::Foreign { parent, key } => {
                        let index = parent.unique_on(&key.referenced);
                        let key =
                            index.and_then(|i| i.columns.iter().position(|k| k.column == key.referenced[at]));
                        key.map_or(Datum::Null, |position| int(position + 1))
                    }
                    _ => Datum::Null,
                };
                rows.push([
                    catalog(ctx),
                    text(&*schema.name),
                    text(&*c.name),
                    catalog(ctx),
                    text(&*schema.name),
                    text(&*t.name),
                    text(&*t.columns[t.ordinal(id)].name),
                    int(at + 1),
                    in_parent,
                ]);
            }
        }
    }
    rows.finish()
}

/// The columns that a constraint needs to exist: its own, and of a foreign key the referenced ones.
fn constraint_column_usage(ctx: Context<'_>, table: &VirtualTable) -> Rows {
    let mut rows = Maker::new(
        table,
        "table_catalog table_schema table_name column_name constraint_catalog constraint_schema constraint_name",
    );
    for (t, schema) in ctx.tables() {
        for c in constraints::of(ctx.scope.snapshot, t) {
            let (target, ids) = match &c.kind {
                Kind::Foreign { parent, key } => (*parent, key.referenced.clone()),
                own => (t, own.columns(t)),
            };
            for id in ids {
                rows.push([
                    catalog(ctx),
                    text(ctx.scope.snapshot.schema_name(target)),
                    text(&*target.name),
                    text(&*target.columns[target.ordinal(id)].name),
                    catalog(ctx),
                    text(&*schema.name),
                    text(&*c.name),
                ]);
            }
        }
    }
    rows.finish()
}

fn constraint_table_usage(ctx: Context<'_>, table: &VirtualTable) -> Rows {
    let mut rows = Maker::new(
        table,
        "table_catalog table_schema table_name constraint_catalog constraint_schema constraint_name",
    );
    for (t, schema) in ctx.tables() {
        for c in constraints::of(ctx.scope.snapshot, t) {
            let target = match &c.kind {
                Kind::Foreign { parent, .. } => parent,
                Kind::Check(_) | Kind::Exclusion(..) => continue,
                Kind::Primary(_) | Kind::Unique(_) => t,
            };
            let target_schema = text(ctx.scope.snapshot.schema_name(target));
            let own_schema = text(&*schema.name);
            rows.push([
                catalog(ctx),
                target_schema,
                text(&*target.name),
                catalog(ctx),
                own_schema,
                text(c.name),
            ]);
        }
    }
    rows.finish()
}

fn referential_constraints(ctx: Context<'_>, table: &VirtualTable) -> Rows {
    let mut rows = Maker::new(
        table,
        "constraint_catalog constraint_schema constraint_name unique_constraint_catalog unique_constraint_schema \
         unique_constraint_name match_option update_rule delete_rule",
    );
    for (t, schema) in ctx.tables() {
        for c in constraints::of(ctx.scope.snapshot, t) {
            let Kind::Foreign { parent, key } = c.kind else { continue };
            let unique = parent.unique_on(&key.referenced).filter(|i| i.constraint_oid.is_some());
            rows.push([
                catalog(ctx),
                text(&*schema.name),
                text(&*c.name),
                catalog(ctx),
                unique.map_or(Datum::Null, |_| text(ctx.scope.snapshot.schema_name(parent))),
                unique.map_or(Datum::Null, |i| text(&*i.name)),
                text(if key.matching == Matching::Full { "FULL" } else { "NONE" }),
                text(key.on_update.words()),
                text(key.on_delete.words()),
            ]);
        }
    }
    rows.finish()
}

fn character_sets(ctx: Context<'_>, table: &VirtualTable) -> Rows {
    let columns = "character_set_name character_repertoire form_of_use default_collate_catalog \
                   default_collate_schema default_collate_name";
    one(
        table,
        columns,
        [text("UTF8"), text("UCS"), text("UTF8"), catalog(ctx), text("pg_catalog"), text("default")],
    )
}
