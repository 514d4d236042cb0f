//! Functions, operators, languages and access methods.

use meridian_catalog::{
    AccessMethod, Language, Mode, Object, Parameter, Returns, RoutineVolatility, Timing, VirtualTable,
};
use meridian_datum::{ArrayValue, DataType, Datum};

use super::maker::{Maker, flag, int, oid, text, vector};
use super::{Context, ROOT_OID, Rows, databases};
use crate::built_in::{operators, procs};

/// `internal` in `pg_language`.
const INTERNAL: u32 = 12;

/// Functions of an extension, or Meridian's own, in a schema.
pub(super) fn pg_proc(
    table: &VirtualTable,
    functions: impl Iterator<Item = &'static procs::Proc>,
    schema: u32,
) -> Rows {
    let mut rows = Maker::new(
        table,
        "oid proname pronamespace proowner prolang procost provariadic prokind proisstrict provolatile proparallel \
         pronargs prorettype proargtypes prosrc",
    );
    for p in functions {
        rows.push([
            oid(p.oid),
            text(p.name),
            oid(schema),
            oid(ROOT_OID),
            oid(INTERNAL),
            Datum::Float4(1.0),
            oid(p.variadic),
            text("f"),
            flag(p.strict),
            text(p.volatility),
            text("s"),
            int(p.args.len()),
            oid(p.result),
            vector(DataType::Oid, p.args.iter().map(|a| i64::from(*a))),
            text(p.name),
        ]);
    }
    rows.finish()
}

/// `sql` and `plpgsql` in `pg_language`.
const SQL: u32 = 14;
pub(super) const PL_PG_SQL: u32 = 13_594;
/// `trigger`
const TRIGGER: u32 = 2279;

/// Users' functions and procedures.
pub(super) fn of_users(ctx: Context<'_>, table: &VirtualTable) -> Rows {
    let mut rows = Maker::new(
        table,
        "oid proname pronamespace proowner prolang procost prorows provariadic prokind prosecdef proleakproof \
         proisstrict proretset provolatile proparallel pronargs pronargdefaults prorettype proargtypes \
         proallargtypes proargmodes proargnames proargdefaults prosrc probin prosqlbody proconfig",
    );
    let array = |ty: DataType, all: Vec<Datum>| Datum::Array(std::sync::Arc::new(ArrayValue::new(ty, all)));
    for object in ctx.objects() {
        let Object::Routine(r) = object else { continue };
        let variadic = r.parameters.iter().find(|p| p.mode == Mode::Variadic);
        let variadic = variadic.map_or(0, |p| match p.ty.oid() {
            // `anyarray` and `anycompatiblearray`
            2277 => 2283,
            5078 => 5077,
            _ => p.ty.element().map_or(0, |element| element.oid()),
        });
        let only_in = r.parameters.iter().all(|p| p.mode == Mode::In);
        let defaults: Vec<&str> = r.parameters.iter().filter_map(|p| p.default.as_deref()).collect();
        let result = match &r.returns {
            Returns::Value(ty) => ty.oid(),
            Returns::RowOf(id) => id.0,
            Returns::EventTrigger => Returns::EVENT_TRIGGER,
            Returns::Trigger => TRIGGER,
        };
        let each = |of: &dyn Fn(&Parameter) -> Datum| r.parameters.iter().map(of).collect::<Vec<_>>();
        let cost = r
            .planning
            .cost
            .as_deref()
            .and_then(|c| c.parse().ok())
            .unwrap_or(if r.aggregate.is_some() { 1.0 } else { 100.0 });
        let count = r.planning.rows.as_deref().and_then(|n| n.parse().ok());
        rows.push([
            oid(r.head.id.0),
            text(&*r.head.name),
            oid(r.head.schema.0),
            oid(ctx.scope.snapshot.roles().id_of(&r.head.owner).0),
            oid(match r.language {
                _ if r.aggregate.is_some() => INTERNAL,
                Language::Sql => SQL,
                Language::PlPgSql => PL_PG_SQL,
                Language::C => 13,
            }),
            Datum::Float4(cost),
            Datum::Float4(count.unwrap_or(if r.returns_set { 1000.0 } else { 0.0 })),
            oid(variadic),
            text(match r.aggregate {
                Some(_) => "a",
                None if r.is_procedure => "p",
                None => "f",
            }),
            flag(r.is_definer),
            flag(r.planning.is_leakproof),
            flag(r.is_strict),
            flag(r.returns_set),
            text(match r.volatility {
                RoutineVolatility::Immutable => "i",
                RoutineVolatility::Stable => "s",
                RoutineVolatility::Volatile => "v",
            }),
            text(r.planning.parallel.to_string()),
            int(r.inputs().count()),
            int(defaults.len()),
            oid(result),
            vector(DataType::Oid, r.inputs().map(|p| i64::from(p.ty.oid()))),
            if only_in { Datum::Null } else { array(DataType::Oid, each(&|p| oid(p.ty.oid()))) },
            if only_in {
                Datum::Null
            } else {
                array(DataType::InternalChar, each(&|p| text(p.mode.letter())))
            },
            match r.parameters.iter().any(|p| !p.name.is_empty()) {
                true => array(DataType::Text, each(&|p| text(&*p.name))),
                false => Datum::Null,
            },
            if defaults.is_empty() { Datum::Null } else { text(defaults.join(", ")) },
            text(if r.aggregate.is_some() { "aggregate_dummy" } else { r.source() }),
            r.symbol().map_or(Datum::Null, |(_, library)| text(format!("$libdir/{library}"))),
            crate::functions::routine::sql_body(r, ctx.scope).map_or(Datum::Null, text),
            match r.settings.is_empty() {
                true => Datum::Null,
                false => {
                    let settings = r.settings.iter().map(|(name, value)| text(format!("{name}={value}")));
                    array(DataType::Text, settings.collect())
                }
            },
        ]);
    }
    rows.finish()
}

/// Triggers.
pub(super) fn pg_trigger(ctx: Context<'_>, table: &VirtualTable) -> Rows {
    let mut rows = Maker::new(
        table,
        "oid tgparentid tgrelid tgname tgfoid tgtype tgenabled tgnargs tgattr tgargs tgqual tgoldtable tgnewtable tgconstraint \
         tgdeferrable tginitdeferred",
    );
    let tables = ctx.tables().map(|(t, _)| t.clone());
    let views = super::views::views(ctx).filter(|(view, _)| !view.head.notes.triggers.is_empty());
    for t in tables.chain(views.map(|(view, _)| view.as_table().into())) {
        for (trigger, parent) in ctx.scope.snapshot.listed_triggers(&t) {
            rows.push([
                oid(trigger.oid),
                oid(parent),
                oid(t.id.oid()),
                text(&*trigger.name),
                oid(trigger.function.0),
                int(trigger.kind()),
                text(trigger.enabled.letter()),
                int(trigger.arguments.len()),
                vector(DataType::Int2, trigger.columns.iter().map(|c| i64::from(t.attnum(*c)))),
                crate::functions::trigger::argument_bytes(&trigger),
                trigger.condition.as_deref().map_or(Datum::Null, text),
                trigger.old_table.as_deref().map_or(Datum::Null, text),
                trigger.new_table.as_deref().map_or(Datum::Null, text),
                oid(if trigger.constraint.is_some() { trigger.oid } else { 0 }),
                flag(trigger.constraint.is_some_and(|timing| timing != Timing::Immediate)),
                flag(trigger.constraint == Some(Timing::Deferred)),
            ]);
        }
    }
    rows.finish()
}

/// The operators of the extension with this number. They name no function, which keeps them out of dumps.
pub(super) fn pg_operator(table: &VirtualTable, extension: u32, schema: u32) -> Rows {
    let mut rows =
        Maker::new(table, "oid oprname oprnamespace oprowner oprkind oprleft oprright oprresult oprcanhash");
    for o in operators::all().iter().filter(|o| o.extension == Some(extension)) {
        let [left, right] = o.operands;
        rows.push([
            oid(o.oid),
            text(o.name),
            oid(schema),
            oid(ROOT_OID),
            text(if left == 0 { "l" } else { "b" }),
            oid(left),
            oid(right),
            oid(o.result),
            flag(o.name == "="),
        ]);
    }
    rows.finish()
}

pub(super) fn pg_am(ctx: Context<'_>, table: &VirtualTable) -> Rows {
    let mut rows = Maker::new(table, "oid amname amtype");
    let has_vectors = databases::extensions(ctx).any(|(extension, ..)| extension.name == "vector");
    let of_vectors = [AccessMethod::Hnsw, AccessMethod::Ivfflat].into_iter().filter(|_| has_vectors);
    let bloom = databases::extensions(ctx).any(|(e, ..)| e.name == "bloom").then_some(AccessMethod::Bloom);
    for method in of_vectors.chain(bloom) {
        rows.push([oid(method.oid()), text(method.name()), text("i")]);
    }
    [super::listed::rows(ctx, table), rows.finish()].concat()
}
