//! The rows of `information_schema`, as PostgreSQL 15 has them.

mod built_in;
mod columns;
mod conformance;
mod constraints;
pub(crate) mod privileges;
mod routines;
mod shape;
mod triggers;
mod types;
mod usage;

use meridian_catalog::{
    Authority, Head, ObjectId, Part, Privileges, VIRTUAL_SCHEMAS, VirtualTable, virtual_tables,
};
use meridian_datum::Datum;
pub(crate) use routines::specific_name;

use crate::pg_catalog::maker::{Maker, position, text, yes_no};
use crate::pg_catalog::{Context, Rows, sequences, views};

/// The rows of one table.
pub(crate) fn rows(ctx: Context<'_>, table: &VirtualTable) -> Rows {
    let rows = of_all_relations(ctx, table);
    // The owner of a domain sees all its uses, whatever it may do with their tables.
    if table.name == "column_domain_usage" { rows } else { privileges::visible(ctx, table, rows) }
}

/// The rows of one table, also those about relations that the role may not know of.
fn of_all_relations(ctx: Context<'_>, table: &VirtualTable) -> Rows {
    match table.name {
        "tables" => tables(ctx, table),
        "columns" => columns::all_columns(ctx, table),
        "schemata" => schemata(ctx, table),
        "sequences" => sequences::standard_view(ctx, table),
        "table_constraints" => constraints::table_constraints(ctx, table),
        "check_constraints" => distinct(constraints::check_constraints(ctx, table)),
        "key_column_usage" => constraints::key_column_usage(ctx, table),
        "constraint_column_usage" => constraints::constraint_column_usage(ctx, table),
        "constraint_table_usage" => constraints::constraint_table_usage(ctx, table),
        "referential_constraints" => constraints::referential_constraints(ctx, table),
        "table_privileges" | "role_table_grants" => privileges::tables(ctx, table),
        "column_privileges" | "role_column_grants" => privileges::of_columns(ctx, table),
        "views" => views::schema_views(ctx, table),
        "view_column_usage" => views::column_usage(ctx, table),
        "view_table_usage" => views::table_usage(ctx, table),
        "information_schema_catalog_name" => one(table, "catalog_name", [catalog(ctx)]),
        "usage_privileges" | "role_usage_grants" => privileges::usage(ctx, table),
        "enabled_roles" => privileges::enabled_roles(ctx, table),
        "applicable_roles" | "administrable_role_authorizations" => privileges::applicable_roles(ctx, table),
        "collations" | "collation_character_set_applicability" => {
            crate::pg_catalog::collations::standard_view(ctx, table)
        }
        "character_sets" => character_sets(ctx, table),
        "column_udt_usage" => part_of(ctx, table, "columns"),
        "column_domain_usage" => types::of_owned_types(ctx, table, "domain", part_of(ctx, table, "columns")),
        "domains" => types::domains(ctx, table),
        "domain_udt_usage" => types::of_owned_types(ctx, table, "udt", part_of(ctx, table, "domains")),
        "domain_constraints" => types::domain_constraints(ctx, table),
        "user_defined_types" => types::composites(ctx, table),
        "attributes" => types::attributes(ctx, table),
        "element_types" => types::elements(ctx, table),
        "udt_privileges" | "role_udt_grants" => privileges::of_composites(ctx, table),
        "routines" => joined(routines::routines(ctx, table), built_in::routines(ctx, table)),
        "parameters" => joined(routines::parameters(ctx, table), built_in::parameters(ctx, table)),
        "routine_privileges" | "role_routine_grants" => privileges::of_routines(ctx, table),
        "triggers" => triggers::triggers(ctx, table),
        "triggered_update_columns" => triggers::update_columns(ctx, table),
        "check_constraint_routine_usage" => usage::routines_of_checks(ctx),
        "view_routine_usage" => usage::routines_of_views(ctx),
        "routine_routine_usage" => usage::routines_of_routines(ctx),
        "routine_table_usage" | "routine_column_usage" | "routine_sequence_usage" => {
            usage::relations_of_routines(ctx, table)
        }
        "column_column_usage" => usage::columns_of_columns(ctx),
        "data_type_privileges" => data_types(ctx),
        "sql_features" | "sql_implementation_info" | "sql_parts" | "sql_sizing" => {
            conformance::rows(ctx, table)
        }
        // The others are about foreign data and transforms.
        _ => Vec::new(),
    }
}

fn one<const N: usize>(table: &VirtualTable, columns: &str, values: [Datum; N]) -> Rows {
    let mut rows = Maker::new(table, columns);
    rows.push(values);
    rows.finish()
}

fn joined(mut rows: Rows, more: Rows) -> Rows {
    rows.extend(more);
    rows
}

/// Each row once, in the order of its first occurrence.
fn distinct(mut rows: Rows) -> Rows {
    let mut seen = std::collections::HashSet::new();
    rows.retain(|row| seen.insert(row.clone()));
    rows
}

/// `data_type_privileges`: the descriptors of types in the other views.
fn data_types(ctx: Context<'_>) -> Rows {
    let mut all = Vec::new();
    for (view, prefix, kind) in [
        ("attributes", "udt", "USER-DEFINED TYPE"),
        ("columns", "table", "TABLE"),
        ("domains", "domain", "DOMAIN"),
        ("parameters", "specific", "ROUTINE"),
        ("routines", "specific", "ROUTINE"),
    ] {
        let view = meridian_catalog::virtual_table("information_schema", view).expect("the view is declared");
        let [schema, name] = ["schema", "name"].map(|part| position(&view, &format!("{prefix}_{part}")));
        let descriptor = position(&view, "dtd_identifier");
        for row in rows(ctx, &view) {
            all.push(vec![
                catalog(ctx),
                row[schema].clone(),
                row[name].clone(),
                text(kind),
                row[descriptor].clone(),
            ]);
        }
    }
    all
}

fn catalog(ctx: Context<'_>) -> Datum {
    text(ctx.scope.session.database())
}

fn schema_of(ctx: Context<'_>, head: &Head) -> Datum {
    ctx.scope.snapshot.schema_by_id(head.schema).map_or(Datum::Null, |schema| text(&*schema.name))
}

fn viewer(ctx: Context<'_>) -> Authority {
    ctx.scope.authority()
}

/// The standard shows a role only what it has to do with.
fn concerns(ctx: Context<'_>, who: &Authority, id: ObjectId) -> bool {
    who.owns(ctx.scope.snapshot, id)
        || !who.may(ctx.scope.snapshot, id, Part::Whole).without(Privileges::MAINTAIN).is_empty()
}

/// `true` if the role owns a relation, or may do more than read it or one of its columns.
fn may_change(ctx: Context<'_>, who: &Authority, id: ObjectId) -> bool {
    let snapshot = ctx.scope.snapshot;
    let of_columns = [Privileges::INSERT, Privileges::UPDATE, Privileges::REFERENCES];
    who.owns(snapshot, id)
        || !who
            .may(snapshot, id, Part::Whole)
            .without(Privileges::SELECT)
            .without(Privileges::MAINTAIN)
            .is_empty()
        || of_columns.into_iter().any(|privilege| who.may_with_a_column(snapshot, id, privilege))
}

/// A view that has some columns of another one, and those of its rows that have values in all of them.
fn part_of(ctx: Context<'_>, table: &VirtualTable, whole: &str) -> Rows {
    let whole = virtual_tables().find(|v| (v.schema, v.name) == (table.schema, whole));
    let whole = whole.expect("the view is declared");
    let place = |name| whole.columns.iter().position(|c| c.name == name).expect("it has the column");
    let places: Vec<usize> = table.columns.iter().map(|c| place(c.name)).collect();
    let part = |row: Vec<Datum>| places.iter().map(|at| row[*at].clone()).collect::<Vec<_>>();
    of_all_relations(ctx, whole).into_iter().map(part).filter(|row| !row.iter().any(Datum::is_null)).collect()
}

fn tables(ctx: Context<'_>, table: &VirtualTable) -> Rows {
    let mut rows =
        Maker::new(table, "table_catalog table_schema table_name table_type is_insertable_into is_typed");
    // This schema, which is the standard's, knows no materialized views.
    for (t, schema) in ctx.tables().filter(|(t, _)| t.materialized.is_none()) {
        let kind = text(if t.id.is_temporary() { "LOCAL TEMPORARY" } else { "BASE TABLE" });
        rows.push([
            catalog(ctx),
            text(&*schema.name),
            text(&*t.name),
            kind,
            yes_no(true),
            yes_no(t.notes.lineage.of_type.is_some()),
        ]);
        if let Some(ty) = t.notes.lineage.of_type.and_then(|id| ctx.scope.snapshot.object(id)) {
            let columns = "user_defined_type_catalog user_defined_type_schema user_defined_type_name";
            rows.fill(table, columns, [catalog(ctx), schema_of(ctx, ty.head()), text(&*ty.head().name)]);
        }
    }
    for (v, schema) in views::views(ctx) {
        let (schema, name) = (text(&*schema.name), text(&*v.head.name));
        let is_updatable = yes_no(views::is_updatable(ctx.scope.snapshot, v));
        rows.push([catalog(ctx), schema, name, text("VIEW"), is_updatable, yes_no(false)]);
    }
    for v in ctx.virtual_tables() {
        let kind = text(if v.is_view { "VIEW" } else { "BASE TABLE" });
        rows.push([catalog(ctx), text(v.schema), text(v.name), kind, yes_no(false), yes_no(false)]);
    }
    rows.finish()
}

fn schemata(ctx: Context<'_>, table: &VirtualTable) -> Rows {
    let mut rows = Maker::new(table, "catalog_name schema_name schema_owner");
    for (name, _) in VIRTUAL_SCHEMAS {
        rows.push([catalog(ctx), text(*name), text("root")]);
    }
    let who = viewer(ctx);
    for s in ctx.schemas().filter(|s| concerns(ctx, &who, s.id.into())) {
        rows.push([catalog(ctx), text(&*s.name), text(&*s.owner)]);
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
