//! Views in `pg_catalog` and `information_schema`.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use meridian_catalog::objects::RelationRef;
use meridian_catalog::{
    CatalogSnapshot, CheckOption, Part, SchemaDesc, TriggerEvent, TriggerTime, ViewDesc, VirtualTable,
    objects,
};
use meridian_datum::Datum;

use super::maker::{Maker, flag, int, oid, text, texts, yes_no};
use super::relations::{Attribute, listed, push_attribute};
use super::{Context, Rows};
use crate::functions::{as_view, materialized_def, view_def};

/// The views of the session's database with their schemas.
pub(crate) fn views(ctx: Context<'_>) -> impl Iterator<Item = (&ViewDesc, &Arc<SchemaDesc>)> {
    let snapshot = ctx.scope.snapshot;
    ctx.candidate_objects().filter_map(as_view).filter_map(move |view| {
        let schema = snapshot.schema_by_id(view.head.schema)?;
        (Some(schema.database) == ctx.database).then_some((view, schema))
    })
}

/// The bits of `pg_relation_is_updatable`.
pub(crate) const UPDATE: i64 = 4;
pub(crate) const INSERT: i64 = 8;
pub(crate) const DELETE: i64 = 16;

/// The commands that can write some of these columns of a view, by PostgreSQL's rules. DELETE needs no column.
pub(crate) fn commands(
    snapshot: &CatalogSnapshot,
    view: &ViewDesc,
    columns: Range<usize>,
    counts_triggers: bool,
) -> i64 {
    const EVENTS: [(TriggerEvent, i64); 3] =
        [(TriggerEvent::Update, UPDATE), (TriggerEvent::Insert, INSERT), (TriggerEvent::Delete, DELETE)];
    let mut columns: Vec<usize> = columns.collect();
    let (mut view, mut above) = (view, Vec::new());
    // `passed` are the commands that the views above hand down.
    let (mut found, mut passed) = (0, UPDATE | INSERT | DELETE);
    // CREATE OR REPLACE can make views select from each other.
    while !above.contains(&view.head.id) {
        for (event, bit) in EVENTS {
            if counts_triggers
                && view
                    .head
                    .notes
                    .triggers
                    .iter()
                    .any(|t| t.time == TriggerTime::Instead && t.is_about(event))
            {
                found |= passed & bit;
            }
        }
        let Some(base) = view.base else { break };
        let sources = columns.iter().filter_map(|at| view.columns.get(*at)?.source);
        columns = sources.map(|source| (source.0 as usize).wrapping_sub(1)).collect();
        if columns.is_empty() {
            passed = DELETE;
        }
        let Some(below) = snapshot.object(base).and_then(as_view) else { return found | passed };
        above.push(view.head.id);
        view = below;
    }
    found
}

/// Whether rows can be written through a view without triggers.
pub(crate) fn is_updatable(snapshot: &CatalogSnapshot, view: &ViewDesc) -> bool {
    commands(snapshot, view, 0..view.columns.len(), false) & UPDATE != 0
}

/// Whether a column of such a view can be written.
pub(crate) fn is_column_updatable(snapshot: &CatalogSnapshot, view: &ViewDesc, column: usize) -> bool {
    commands(snapshot, view, column..column + 1, false) & UPDATE != 0
}

/// `WITH (...)` as `pg_class.reloptions` has it.
fn options(view: &ViewDesc) -> Datum {
    let mut options: Vec<String> =
        view.options.iter().map(|(name, value)| format!("{name}={value}")).collect();
    options.extend(view.check_option.map(|option| match option {
        CheckOption::Local => "check_option=local".to_owned(),
        CheckOption::Cascaded => "check_option=cascaded".to_owned(),
    }));
    if options.is_empty() { Datum::Null } else { texts(options) }
}

/// The rows of `pg_class`.
pub(super) fn classes(ctx: Context<'_>, table: &VirtualTable) -> Rows {
    let mut rows = Maker::new(
        table,
        "oid relname relnamespace relowner reltuples relpersistence relkind relnatts relhasrules relhastriggers relispopulated \
         relreplident reloptions",
    );
    for (v, schema) in views(ctx) {
        rows.push([
            oid(v.head.id.0),
            text(&*v.head.name),
            oid(schema.id.oid()),
            ctx.role(&v.head.owner),
            Datum::Float4(-1.0),
            text(if v.head.id.is_temporary() { "t" } else { "p" }),
            text("v"),
            int(v.columns.len()),
            flag(true),
            flag(!v.head.notes.triggers.is_empty()),
            flag(true),
            text("n"),
            options(v),
        ]);
    }
    rows.finish()
}

/// The rows of `pg_attribute`.
pub(super) fn attributes(ctx: Context<'_>, rows: &mut Maker) {
    for (v, _) in views(ctx) {
        for (at, c) in v.columns.iter().enumerate() {
            let attribute = Attribute {
                name: &c.name,
                ty: &c.ty,
                number: at as i64 + 1,
                not_null: false,
                has_default: c.default.is_some(),
                missing: None,
                identity: None,
                generated: false,
            };
            push_attribute(rows, v.head.id.0, &attribute);
        }
    }
}

pub(super) fn pg_views(ctx: Context<'_>, table: &VirtualTable) -> Rows {
    let mut rows = Maker::new(table, "schemaname viewname viewowner definition");
    for (v, schema) in views(ctx) {
        let definition = text(view_def(v, ctx.scope, false));
        rows.push([text(&*schema.name), text(&*v.head.name), text(&*v.head.owner), definition]);
    }
    for v in ctx.virtual_tables().filter(|v| v.is_view) {
        rows.push([text(v.schema), text(v.name), text("root"), Datum::Null]);
    }
    rows.finish()
}

pub(super) fn pg_matviews(ctx: Context<'_>, table: &VirtualTable) -> Rows {
    let columns = "schemaname matviewname matviewowner hasindexes ispopulated definition";
    let mut rows = Maker::new(table, columns);
    for (t, schema) in ctx.tables() {
        let Some(view) = &t.materialized else { continue };
        rows.push([
            text(&*schema.name),
            text(&*t.name),
            text(&*t.owner),
            flag(listed(t).next().is_some()),
            flag(view.is_populated),
            text(materialized_def(t, view, ctx.scope, false)),
        ]);
    }
    rows.finish()
}

/// `information_schema.views`
pub(crate) fn schema_views(ctx: Context<'_>, table: &VirtualTable) -> Rows {
    let mut rows = Maker::new(
        table,
        "table_catalog table_schema table_name view_definition check_option is_updatable is_insertable_into \
         is_trigger_updatable is_trigger_deletable is_trigger_insertable_into",
    );
    let no = || yes_no(false);
    let catalog = || text(ctx.scope.session.database());
    let who = ctx.scope.authority();
    for (v, schema) in views(ctx) {
        let by_trigger = |event| {
            yes_no(v.head.notes.triggers.iter().any(|t| t.time == TriggerTime::Instead && t.is_about(event)))
        };
        let check_option = match v.check_option {
            None => "NONE",
            Some(CheckOption::Local) => "LOCAL",
            Some(CheckOption::Cascaded) => "CASCADED",
        };
        rows.push([
            catalog(),
            text(&*schema.name),
            text(&*v.head.name),
            if who.is(&v.head.owner) { text(view_def(v, ctx.scope, false)) } else { Datum::Null },
            text(check_option),
            yes_no(is_updatable(ctx.scope.snapshot, v)),
            yes_no(is_updatable(ctx.scope.snapshot, v)),
            by_trigger(TriggerEvent::Update),
            by_trigger(TriggerEvent::Delete),
            by_trigger(TriggerEvent::Insert),
        ]);
    }
    for v in ctx.virtual_tables().filter(|v| v.is_view) {
        let name = text(v.name);
        rows.push([catalog(), text(v.schema), name, Datum::Null, text("NONE"), no(), no(), no(), no(), no()]);
    }
    rows.finish()
}

/// What a view names: relations, and their columns. Names of schema, relation and column.
fn used<'a>(ctx: Context<'a>, view: &'a ViewDesc) -> BTreeSet<(&'a str, &'a str, Option<&'a str>)> {
    let snapshot = ctx.scope.snapshot;
    let named = view.query.refs.iter().filter_map(|(id, part)| {
        let relation = objects::relation(snapshot, id.0)?;
        // The standard knows no materialized views, and its sequences are no tables.
        let is_listed = match &relation {
            RelationRef::Table(table) => table.materialized.is_none(),
            RelationRef::Object(object) => as_view(object).is_some(),
            RelationRef::Index(..) | RelationRef::Virtual(_) => false,
        };
        let column = match part {
            Part::Column(column) => Some(snapshot.column_name(*id, *column)?),
            _ => None,
        };
        is_listed.then(|| (relation.schema_name(snapshot), relation.name(), column))
    });
    named.collect()
}

/// `information_schema.view_column_usage`
pub(crate) fn column_usage(ctx: Context<'_>, table: &VirtualTable) -> Rows {
    let columns = "view_catalog view_schema view_name table_catalog table_schema table_name column_name";
    let mut rows = Maker::new(table, columns);
    let catalog = || text(ctx.scope.session.database());
    for (v, schema) in views(ctx) {
        for (table_schema, name, column) in used(ctx, v) {
            let Some(column) = column else { continue };
            let (view_schema, view) = (text(&*schema.name), text(&*v.head.name));
            rows.push([
                catalog(),
                view_schema,
                view,
                catalog(),
                text(table_schema),
                text(name),
                text(column),
            ]);
        }
    }
    rows.finish()
}

/// `information_schema.view_table_usage`
pub(crate) fn table_usage(ctx: Context<'_>, table: &VirtualTable) -> Rows {
    let mut rows =
        Maker::new(table, "view_catalog view_schema view_name table_catalog table_schema table_name");
    let catalog = || text(ctx.scope.session.database());
    for (v, schema) in views(ctx) {
        for (table_schema, name, column) in used(ctx, v) {
            if column.is_none() {
                let (view_schema, view) = (text(&*schema.name), text(&*v.head.name));
                rows.push([catalog(), view_schema, view, catalog(), text(table_schema), text(name)]);
            }
        }
    }
    rows.finish()
}
