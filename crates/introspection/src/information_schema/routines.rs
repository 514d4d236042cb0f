//! Users' functions, procedures and aggregates.

use meridian_catalog::{Head, Language, Mode, Object, Returns, RoutineDesc, RoutineVolatility, VirtualTable};
use meridian_datum::Datum;

use super::shape::name_type;
use super::{catalog, concerns, schema_of, viewer};
use crate::functions::shown_text;
use crate::pg_catalog::maker::{Maker, int, text, yes_no};
use crate::pg_catalog::{Context, Rows};

/// What tells routines of one name apart.
pub(crate) fn specific_name(head: &Head) -> String {
    format!("{}_{}", head.name, head.id.oid())
}

pub(super) fn all_routines(ctx: Context<'_>) -> impl Iterator<Item = &RoutineDesc> {
    let who = viewer(ctx);
    ctx.objects().filter_map(move |object| match object {
        Object::Routine(routine) if concerns(ctx, &who, routine.head.id) => Some(&**routine),
        _ => None,
    })
}

/// The columns of `routines` that every routine has values in.
pub(super) const ROUTINE_COLUMNS: &str = "specific_catalog specific_schema specific_name routine_catalog routine_schema \
    routine_name routine_type routine_body routine_definition external_language parameter_style is_deterministic \
    sql_data_access schema_level_routine max_dynamic_result_sets security_type as_locator is_udt_dependent";

pub(super) fn routines(ctx: Context<'_>, table: &VirtualTable) -> Rows {
    let mut rows = Maker::new(table, ROUTINE_COLUMNS);
    let who = viewer(ctx);
    for r in all_routines(ctx) {
        let (kind, language, body) = match r.aggregate {
            Some(_) => (Datum::Null, "internal", "aggregate_dummy"),
            None => {
                (text(if r.is_procedure { "PROCEDURE" } else { "FUNCTION" }), r.language.name(), r.source())
            }
        };
        rows.push([
            catalog(ctx),
            schema_of(ctx, &r.head),
            text(specific_name(&r.head)),
            catalog(ctx),
            schema_of(ctx, &r.head),
            text(&*r.head.name),
            kind,
            text(if language == Language::Sql.name() { "SQL" } else { "EXTERNAL" }),
            if who.is(&r.head.owner) { text(body) } else { Datum::Null },
            text(language.to_uppercase()),
            text("GENERAL"),
            yes_no(r.volatility == RoutineVolatility::Immutable),
            text("MODIFIES"),
            yes_no(true),
            int(0),
            text(if r.is_definer { "DEFINER" } else { "INVOKER" }),
            yes_no(false),
            yes_no(false),
        ]);
        if r.is_procedure {
            continue;
        }
        rows.fill(table, "dtd_identifier is_null_call", [text("0"), yes_no(r.is_strict)]);
        let result = match &r.returns {
            Returns::Value(ty) => Some(ty.clone()),
            Returns::RowOf(relation) => ctx.scope.snapshot.user_type(relation.oid()),
            Returns::Trigger | Returns::EventTrigger => None,
        };
        match result {
            Some(ty) => name_type(&mut rows, ctx, table, "type_udt", &ty),
            None => {
                let name = if r.returns == Returns::Trigger { "trigger" } else { "event_trigger" };
                let trigger = [text(name), catalog(ctx), text("pg_catalog"), text(name)];
                rows.fill(table, "data_type type_udt_catalog type_udt_schema type_udt_name", trigger);
            }
        }
    }
    rows.finish()
}

pub(super) fn parameters(ctx: Context<'_>, table: &VirtualTable) -> Rows {
    let mut rows = Maker::new(
        table,
        "specific_catalog specific_schema specific_name ordinal_position parameter_mode is_result as_locator \
         parameter_name dtd_identifier parameter_default",
    );
    let who = viewer(ctx);
    for r in all_routines(ctx) {
        for (parameter, number) in r.parameters.iter().zip(1..) {
            let default = parameter.default.as_deref().filter(|_| who.is(&r.head.owner));
            rows.push([
                catalog(ctx),
                schema_of(ctx, &r.head),
                text(specific_name(&r.head)),
                int(number),
                text(match parameter.mode {
                    Mode::In | Mode::Variadic => "IN",
                    Mode::Out | Mode::Table => "OUT",
                    Mode::InOut => "INOUT",
                }),
                yes_no(false),
                yes_no(false),
                if parameter.name.is_empty() { Datum::Null } else { text(&*parameter.name) },
                text(number.to_string()),
                default.map_or(Datum::Null, |stored| {
                    text(&*shown_text(stored, ctx.scope.snapshot, ctx.scope.session))
                }),
            ]);
            name_type(&mut rows, ctx, table, "udt", &parameter.ty);
        }
    }
    rows.finish()
}
