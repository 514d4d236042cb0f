//! Users' aggregates, operators, casts and event triggers, and the row types of their relations.

use meridian_catalog::{Callee, Fold, Object, SchemaId, VirtualTable, row_type};
use meridian_datum::plain::{element_of, range_in};
use meridian_datum::{CastContext, DataType, Datum, can_cast};

use super::maker::{Maker, flag, int, oid, text};
use super::{Context, Rows};
use crate::built_in::{operators, procs};

/// `pg_operator` in `pg_class`.
pub(super) const OPERATOR: u32 = 2617;
/// `pg_cast` in `pg_class`.
pub(super) const CAST: u32 = 2605;
/// `pg_event_trigger` in `pg_class`.
pub(super) const EVENT_TRIGGER: u32 = 3466;

/// A function's oid in `pg_proc`, where it is called with arguments of these types; 0 for none.
fn function(callee: Option<&Callee>, args: &[&DataType]) -> Datum {
    oid(match callee {
        None => 0,
        Some(Callee::Routine(id)) => id.0,
        Some(Callee::BuiltIn(name)) => {
            procs::by_name(name).min_by_key(|p| distance(&p.args, args)).map_or(0, |p| p.oid)
        }
    })
}

/// Ranks an overload for arguments of these types: by its number of parameters, then by how each takes its argument.
fn distance(parameters: &[u32], args: &[&DataType]) -> (usize, u32) {
    const UNFIT: u32 = 1000;
    let of_one = |(parameter, given): (&u32, &&DataType)| {
        let base = given.base();
        if base.oid() == *parameter {
            return 0;
        }
        let is_array = base.is_array() || base.polymorphic().is_some_and(|kind| kind.is_array());
        match crate::pg_catalog::type_name(*parameter).unwrap_or_default().as_str() {
            "anyarray" | "anycompatiblearray" if is_array => 1,
            "anyrange" | "anycompatiblerange" if element_of(&base).is_some() && range_in(&base).is_none() => {
                1
            }
            "anymultirange" | "anycompatiblemultirange" if range_in(&base).is_some() => 1,
            "anyelement" | "anycompatible" | "\"any\"" => 4,
            "anynonarray" | "anycompatiblenonarray" | "anyenum" | "record" if !is_array => 5,
            _ => match DataType::from_oid(*parameter, -1) {
                Some(to) if can_cast(&base, &to, CastContext::Implicit) => 3 - u32::from(to.info().preferred),
                _ => UNFIT,
            },
        }
    };
    (parameters.len().abs_diff(args.len()), parameters.iter().zip(args).map(of_one).sum())
}

pub(super) fn pg_aggregate(ctx: Context<'_>, table: &VirtualTable) -> Rows {
    let mut rows = Maker::new(
        table,
        "aggfnoid aggkind aggtransfn aggfinalfn aggcombinefn aggmtransfn aggminvtransfn aggmfinalfn aggfinalextra \
         aggmfinalextra aggfinalmodify aggmfinalmodify aggtranstype aggmtranstype agginitval aggminitval",
    );
    for object in ctx.objects() {
        let Object::Routine(routine) = object else { continue };
        let Some(aggregate) = &routine.aggregate else { continue };
        let (forward, moving) = (&aggregate.forward, aggregate.moving.as_ref().map(|(fold, _)| fold));
        let with = |state| std::iter::once(state).chain(routine.inputs().map(|p| &p.ty)).collect::<Vec<_>>();
        let (stepped, moved) = (with(&forward.state), with(&moving.unwrap_or(forward).state));
        let finished = |fold: &Fold, all: &[&DataType]| {
            function(fold.finish.as_ref(), if fold.finish_takes_arguments { all } else { &all[..1] })
        };
        rows.push([
            oid(routine.head.id.0),
            text("n"),
            function(Some(&forward.step), &stepped),
            finished(forward, &stepped),
            function(aggregate.combine.as_ref(), &[stepped[0], stepped[0]]),
            function(moving.map(|fold| &fold.step), &moved),
            function(aggregate.moving.as_ref().map(|(_, inverse)| inverse), &moved),
            moving.map_or(oid(0), |fold| finished(fold, &moved)),
            flag(forward.finish_takes_arguments),
            flag(moving.is_some_and(|fold| fold.finish_takes_arguments)),
            text("r"),
            text("r"),
            oid(forward.state.oid()),
            oid(moving.map_or(0, |fold| fold.state.oid())),
            forward.initial.as_deref().map_or(Datum::Null, text),
            moving.and_then(|fold| fold.initial.as_deref()).map_or(Datum::Null, text),
        ]);
    }
    rows.finish()
}

pub(super) fn pg_operator(ctx: Context<'_>, table: &VirtualTable) -> Rows {
    let mut rows = Maker::new(
        table,
        "oid oprname oprnamespace oprowner oprkind oprcanmerge oprcanhash oprleft oprright oprresult oprcom oprnegate \
         oprcode oprrest oprjoin",
    );
    for object in ctx.objects() {
        let Object::Operator(o) = object else { continue };
        // An operator that an option names may come later, or never.
        let related = |option: &str| {
            let built_in = || {
                let [left, right] = match o.related_operands(option)[..] {
                    [left, right] => [left.oid(), right.oid()],
                    ref only => [0, only[0].oid()],
                };
                operators::oid_of(o.option(option)?, [left, right])
            };
            oid(ctx
                .scope
                .snapshot
                .related_operator(o, option)
                .map(|other| other.head.id.0)
                .or_else(built_in)
                .unwrap_or(0))
        };
        let estimator = |option: &str| {
            let name = o.option(option).map(|name| name.trim_start_matches("pg_catalog."));
            oid(name.and_then(|name| procs::by_name(name).next()).map_or(0, |p| p.oid))
        };
        let operands: Vec<&DataType> = o.operands.iter().collect();
        let (right, left) = operands.split_last().expect("an operator has an operand");
        rows.push([
            oid(o.head.id.0),
            text(&*o.head.name),
            oid(o.head.schema.0),
            ctx.role(&o.head.owner),
            text(if left.is_empty() { "l" } else { "b" }),
            flag(o.option("merges").is_some()),
            flag(o.option("hashes").is_some()),
            oid(left.first().map_or(0, |ty| ty.oid())),
            oid(right.oid()),
            oid(o.result.oid()),
            related("commutator"),
            related("negator"),
            function(Some(&o.function), &operands),
            estimator("restrict"),
            estimator("join"),
        ]);
    }
    rows.finish()
}

pub(super) fn pg_event_trigger(ctx: Context<'_>, table: &VirtualTable) -> Rows {
    let mut rows = Maker::new(table, "oid evtname evtevent evtowner evtfoid evtenabled evttags");
    for t in ctx.scope.snapshot.event_triggers(ctx.scope.session.database()) {
        rows.push([
            oid(t.head.id.0),
            text(t.head.name.as_str()),
            text(t.event.name()),
            ctx.role(&t.head.owner),
            oid(t.function.0),
            text(t.enabled.letter()),
            if t.tags.is_empty() { Datum::Null } else { super::maker::texts(t.tags.clone()) },
        ]);
    }
    rows.finish()
}

pub(super) fn pg_cast(ctx: Context<'_>, table: &VirtualTable) -> Rows {
    let mut rows = Maker::new(table, "oid castsource casttarget castfunc castcontext castmethod");
    for object in ctx.objects() {
        let Object::Cast(c) = object else { continue };
        rows.push([
            oid(c.head.id.0),
            oid(c.from.oid()),
            oid(c.to.oid()),
            function(c.function.as_ref(), &[&c.from]),
            text(c.letter()),
            text(if c.function.is_some() { "f" } else { "i" }),
        ]);
    }
    rows.finish()
}

/// The columns of `pg_type` that [`push_row_type`] fills.
pub(super) const ROW_TYPE: &str = "oid typname typnamespace typowner typlen typtype typcategory typisdefined typdelim \
    typrelid typelem typarray typinput typoutput typreceive typsend typanalyze typsubscript typalign typstorage typtypmod";

/// The row types of tables and views in `pg_type`, each with the array over it.
pub(super) fn row_types(ctx: Context<'_>, table: &VirtualTable) -> Rows {
    let mut rows = Maker::new(table, ROW_TYPE);
    let tables = ctx.tables().map(|(t, _)| (t.id.0, &t.name, t.schema, &t.owner));
    let views = ctx.objects().filter(|o| matches!(o, Object::View(_))).map(Object::head);
    let all = tables.chain(views.map(|head| (head.id.0, &head.name, head.schema, &head.owner)));
    for (id, name, SchemaId(schema), owner) in all {
        let array =
            ctx.scope.snapshot.array_type_name(SchemaId(schema), name, ctx.scope.session.postgres_version());
        push_row_type(
            &mut rows,
            [id, id, id | row_type::ARRAY],
            [name.as_str(), array.as_str()],
            schema,
            &ctx.role(owner),
        );
    }
    rows.finish()
}

/// Adds the row type of a relation, and the array over it.
pub(super) fn push_row_type(
    rows: &mut Maker,
    [relation, row, array]: [u32; 3],
    [name, array_name]: [&str; 2],
    schema: u32,
    owner: &Datum,
) {
    let own = (row, name.to_owned(), ["c", "C"], [relation, 0, array], super::user_types::OF_ROWS);
    let over = (array, array_name.to_owned(), ["b", "A"], [0, row, 0], super::user_types::OF_ARRAYS);
    for (id, name, [kind, category], [relation, element, array], functions) in [own, over] {
        let [input, output, receive, send, analyze, subscript] = functions.map(oid);
        rows.push([
            oid(id),
            text(name),
            oid(schema),
            owner.clone(),
            int(-1),
            text(kind),
            text(category),
            flag(true),
            text(","),
            oid(relation),
            oid(element),
            oid(array),
            input,
            output,
            receive,
            send,
            analyze,
            subscript,
            text("d"),
            text("x"),
            int(-1),
        ]);
    }
}
