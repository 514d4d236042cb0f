//! The views that tell which objects an object uses. They are parts of `pg_depend`.

use meridian_catalog::objects::{self, RelationRef};
use meridian_catalog::{Head, Object, ObjectId, RoutineDesc, VirtualTable, default_oid};
use meridian_datum::Datum;

use super::routines::specific_name;
use super::{catalog, schema_of, types, viewer};
use crate::pg_catalog::constraints::{self, Kind};
use crate::pg_catalog::depend::{self, Dependency};
use crate::pg_catalog::dependencies::{CONSTRAINT, DEFAULT, REWRITE};
use crate::pg_catalog::descriptions::PROC;
use crate::pg_catalog::relations::columns;
use crate::pg_catalog::{CLASS_OID, Context, Rows};

fn named(ctx: Context<'_>, schema: Datum, name: &str) -> Vec<Datum> {
    vec![catalog(ctx), schema, Datum::from(name)]
}

fn specific(ctx: Context<'_>, head: &Head) -> Vec<Datum> {
    named(ctx, schema_of(ctx, head), &specific_name(head))
}

/// The routines of the current role that a dependent object of a catalog calls, each with the object's oid.
fn calls<'a>(ctx: Context<'a>, dependencies: &[Dependency], catalog: u32) -> Vec<(u32, &'a RoutineDesc)> {
    let who = viewer(ctx);
    let called = |(from, to, _): &Dependency| match ctx.scope.snapshot.object(ObjectId(to.1))? {
        Object::Routine(routine) if (from.0, to.0) == (catalog, PROC) && who.is(&routine.head.owner) => {
            Some((from.1, &**routine))
        }
        _ => None,
    };
    dependencies.iter().filter_map(called).collect()
}

/// `check_constraint_routine_usage`
pub(super) fn routines_of_checks(ctx: Context<'_>) -> Rows {
    let mut rows = Vec::new();
    for (t, schema) in ctx.tables().filter(|(t, _)| !t.checks.is_empty()) {
        let all = constraints::of(ctx.scope.snapshot, t);
        for (check, routine) in calls(ctx, &depend::of_table(ctx, t), CONSTRAINT) {
            for c in all.iter().filter(|c| c.oid == check && matches!(c.kind, Kind::Check(_))) {
                rows.push(
                    [named(ctx, Datum::from(&*schema.name), &c.name), specific(ctx, &routine.head)].concat(),
                );
            }
        }
    }
    for (head, domain) in types::all_domains(ctx) {
        let Some(object @ Object::Type(ty)) = ctx.scope.snapshot.object(head.id) else { continue };
        for (check, routine) in calls(ctx, &depend::of_object(ctx, object), CONSTRAINT) {
            for c in domain.checks.iter().filter(|c| ty.check_oid(&c.name) == check) {
                rows.push([named(ctx, schema_of(ctx, head), &c.name), specific(ctx, &routine.head)].concat());
            }
        }
    }
    rows
}

/// `view_routine_usage`
pub(super) fn routines_of_views(ctx: Context<'_>) -> Rows {
    let mut rows = Vec::new();
    for view in ctx.objects().filter(|object| matches!(object, Object::View(_))) {
        for (_, routine) in calls(ctx, &depend::of_object(ctx, view), REWRITE) {
            rows.push(
                [named(ctx, schema_of(ctx, view.head()), &view.head().name), specific(ctx, &routine.head)]
                    .concat(),
            );
        }
    }
    rows
}

/// `routine_routine_usage`
pub(super) fn routines_of_routines(ctx: Context<'_>) -> Rows {
    let mut rows = Vec::new();
    for caller in ctx.objects().filter(|object| matches!(object, Object::Routine(r) if r.aggregate.is_none()))
    {
        for (_, called) in calls(ctx, &depend::of_object(ctx, caller), PROC) {
            if called.aggregate.is_none() {
                rows.push([specific(ctx, caller.head()), specific(ctx, &called.head)].concat());
            }
        }
    }
    rows
}

/// `routine_table_usage`, `routine_column_usage` and `routine_sequence_usage`
pub(super) fn relations_of_routines(ctx: Context<'_>, table: &VirtualTable) -> Rows {
    let (snapshot, who, mut rows) = (ctx.scope.snapshot, viewer(ctx), Vec::new());
    for routine in ctx.objects().filter(|object| matches!(object, Object::Routine(_))) {
        let head = routine.head();
        for (_, (class, id, number), _) in depend::of_object(ctx, routine) {
            let relation = objects::relation(snapshot, id).filter(|_| class == CLASS_OID);
            let Some(relation) = relation.filter(|_| who.owns(snapshot, ObjectId(id))) else { continue };
            let is_wanted = match relation {
                RelationRef::Object(Object::Sequence(_)) => table.name == "routine_sequence_usage",
                RelationRef::Table(t) if t.materialized.is_some() => false,
                _ => {
                    table.name == "routine_table_usage" || table.name == "routine_column_usage" && number > 0
                }
            };
            if is_wanted {
                let used = named(ctx, Datum::from(relation.schema_name(snapshot)), relation.name());
                let mut row =
                    [specific(ctx, head), named(ctx, schema_of(ctx, head), &head.name), used].concat();
                if table.name == "routine_column_usage" {
                    row.push(snapshot.column_name(ObjectId(id), snapshot.numbered(id, number)).into());
                }
                rows.push(row);
            }
        }
    }
    super::distinct(rows)
}

/// `column_column_usage`: the columns that generated columns read.
pub(super) fn columns_of_columns(ctx: Context<'_>) -> Rows {
    let (who, mut rows) = (viewer(ctx), Vec::new());
    for (t, schema) in ctx.tables().filter(|(t, _)| who.is(&t.owner) && columns(t).any(|c| c.generated)) {
        for (from, to, _) in depend::of_table(ctx, t) {
            let generated = columns(t).find(|c| from == (DEFAULT, default_oid(t.id.into(), c.id), 0));
            let read = columns(t).find(|c| to == (CLASS_OID, t.id.0, t.attnum(c.id)));
            if let Some((generated, read)) =
                generated.zip(read).filter(|(generated, read)| generated.id != read.id)
            {
                let names = vec![Datum::from(&*read.name), Datum::from(&*generated.name)];
                rows.push([named(ctx, Datum::from(&*schema.name), &t.name), names].concat());
            }
        }
    }
    rows
}
