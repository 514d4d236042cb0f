//! Users' functions and procedures in words: their arguments, results and definitions.

use meridian_catalog::{
    Mode, Object, ObjectId, Parameter, Returns, RoutineDesc, RoutineVolatility, TriggerDesc, quote_ident,
};
use meridian_datum::{DataType, Datum};

use super::reg::{class_text, type_text_in};
use super::{CatalogFunction, Pretty, Scope};
use crate::built_in::procs;

/// The user's routine with this oid.
pub(crate) fn routine(scope: Scope<'_>, oid: u32) -> Option<&RoutineDesc> {
    match scope.snapshot.object(ObjectId(oid))? {
        Object::Routine(routine) => Some(routine),
        _ => None,
    }
}

/// The name of a trigger's function as the session has to write it, if it is a user's.
pub(crate) fn trigger_function_text(trigger: &TriggerDesc, scope: Scope<'_>) -> Option<String> {
    if let Some(extension) = meridian_catalog::extensions::needed_extension(trigger.function) {
        let schema = scope.snapshot.extension_schema(scope.session.database(), extension)?;
        let schema = &scope.snapshot.schema_by_id(schema)?.name;
        let name = meridian_catalog::trigger_function_name(trigger.function)?;
        return (!super::reg::search_schemas(scope).contains(schema))
            .then(|| format!("{}.{name}", quote_ident(schema)));
    }
    routine(scope, trigger.function.0).map(|r| super::reg::routine_text(r, scope))
}

fn type_name(ty: &DataType, scope: Scope<'_>) -> String {
    type_text_in(ty.oid(), scope).unwrap_or_else(|| ty.to_string())
}

fn parameter(p: &Parameter, scope: Scope<'_>, has_defaults: bool) -> String {
    let mut words = Vec::new();
    match p.mode {
        Mode::In | Mode::Table => {}
        Mode::Out => words.push("OUT".to_owned()),
        Mode::InOut => words.push("INOUT".to_owned()),
        Mode::Variadic => words.push("VARIADIC".to_owned()),
    }
    if !p.name.is_empty() {
        words.push(quote_ident(&p.name));
    }
    words.push(type_name(&p.ty, scope));
    if let Some(default) = p.default.as_ref().filter(|_| has_defaults) {
        words.push(format!("DEFAULT {}", super::reg::stored_text(default, scope)));
    }
    words.join(" ")
}

fn list<'p>(parameters: impl Iterator<Item = &'p Parameter>, scope: Scope<'_>, has_defaults: bool) -> String {
    parameters.map(|p| parameter(p, scope, has_defaults)).collect::<Vec<_>>().join(", ")
}

fn arguments(r: &RoutineDesc, scope: Scope<'_>, has_defaults: bool) -> String {
    // PostgreSQL spells out the modes of a procedure, which tells its list from the one of the SQL standard in a DROP.
    let mode = |p: &Parameter| if r.is_procedure && p.mode == Mode::In { "IN " } else { "" };
    let parameters = r.parameters.iter().filter(|p| p.mode != Mode::Table);
    parameters
        .map(|p| format!("{}{}", mode(p), parameter(p, scope, has_defaults)))
        .collect::<Vec<_>>()
        .join(", ")
}

/// What it returns; `None` of a procedure.
fn result(r: &RoutineDesc, scope: Scope<'_>) -> Option<String> {
    if r.is_procedure {
        return None;
    }
    let columns: Vec<&Parameter> = r.parameters.iter().filter(|p| p.mode == Mode::Table).collect();
    if !columns.is_empty() {
        return Some(format!("TABLE({})", list(columns.into_iter(), scope, false)));
    }
    let ty = match &r.returns {
        Returns::Value(ty) => type_name(ty, scope),
        Returns::RowOf(id) => type_text_in(id.0, scope)
            .or_else(|| class_text(id.0, scope))
            .unwrap_or_else(|| "record".to_owned()),
        Returns::EventTrigger => "event_trigger".to_owned(),
        Returns::Trigger => "trigger".to_owned(),
    };
    Some(if r.returns_set { format!("SETOF {ty}") } else { ty })
}

fn quoted(text: &str) -> String {
    format!("'{}'", text.replace('\'', "''"))
}

/// The value in a SET clause. SET takes each literal for one name of a list, so the names are quoted one by one.
fn setting_value(name: &str, value: &str) -> String {
    let is_list = matches!(name, "search_path" | "temp_tablespaces");
    match meridian_catalog::split_names(value).filter(|names| is_list && !names.is_empty()) {
        Some(names) => names.iter().map(|name| quoted(name)).collect::<Vec<_>>().join(", "),
        None => quoted(value),
    }
}

/// A dollar quote that the text does not have in it.
fn dollars(r: &RoutineDesc) -> String {
    let mut tag = if r.is_procedure { "$procedure".to_owned() } else { "$function".to_owned() };
    // A body that ends with the tag would borrow the dollar sign of the closing quote.
    while r.body.contains(&tag) {
        tag.push('x');
    }
    format!("{tag}$")
}

fn definition(r: &RoutineDesc, scope: Scope<'_>) -> String {
    let kind = if r.is_procedure { "PROCEDURE" } else { "FUNCTION" };
    let schema = scope.snapshot.schema_by_id(r.head.schema).map_or("public", |s| s.name.as_str());
    let mut out = format!(
        "CREATE OR REPLACE {kind} {}.{}({})\n",
        quote_ident(schema),
        quote_ident(&r.head.name),
        arguments(r, scope, true)
    );
    if let Some(result) = result(r, scope) {
        out.push_str(&format!(" RETURNS {result}\n"));
    }
    out.push_str(&format!(" LANGUAGE {}\n", r.language.name()));
    let mut options = Vec::new();
    match r.volatility {
        RoutineVolatility::Immutable => options.push("IMMUTABLE".to_owned()),
        RoutineVolatility::Stable => options.push("STABLE".to_owned()),
        RoutineVolatility::Volatile => {}
    }
    match r.planning.parallel {
        's' => options.push("PARALLEL SAFE".to_owned()),
        'r' => options.push("PARALLEL RESTRICTED".to_owned()),
        _ => {}
    }
    if r.is_strict {
        options.push("STRICT".to_owned());
    }
    if r.is_definer {
        options.push("SECURITY DEFINER".to_owned());
    }
    if r.planning.is_leakproof {
        options.push("LEAKPROOF".to_owned());
    }
    options.extend(r.planning.cost.as_ref().filter(|c| *c != "100").map(|cost| format!("COST {cost}")));
    options.extend(r.planning.rows.as_ref().filter(|n| *n != "1000").map(|rows| format!("ROWS {rows}")));
    if !options.is_empty() {
        out.push_str(&format!(" {}\n", options.join(" ")));
    }
    for (name, value) in &r.settings {
        out.push_str(&format!(" SET {name} TO {}\n", setting_value(name, value)));
    }
    let quote = dollars(r);
    let library = r.symbol().map(|(_, library)| format!("'$libdir/{library}', ")).unwrap_or_default();
    out + &sql_body(r, scope).unwrap_or_else(|| format!("AS {library}{quote}{}{quote}", r.body)) + "\n"
}

/// A body that is stored by number, under the names of the moment.
pub(crate) fn sql_body(r: &RoutineDesc, scope: Scope<'_>) -> Option<String> {
    let sql = r.bound_body()?;
    // Each parameter has two names, in the order of `Sql::parameter`.
    let names = r.inputs().zip(1..).flat_map(|(p, number): (&Parameter, usize)| match p.name.as_str() {
        "" => [format!("${number}"), format!("${number}")],
        name => [quote_ident(name), format!("{}.{}", quote_ident(&r.head.name), quote_ident(name))],
    });
    Some(super::shown(sql, &names.collect::<Vec<_>>(), scope, false))
}

/// Whether an expression is one call of a function, which needs no parentheses around it.
fn is_call(text: &str) -> bool {
    let arguments = text.trim_start_matches(|c: char| c.is_alphanumeric() || c == '_' || c == '.');
    let (mut depth, mut quote) = (0, None::<char>);
    let end = arguments.find(|c: char| {
        match (quote, c) {
            (Some(open), _) => quote = Some(open).filter(|open| *open != c),
            (None, '\'' | '"') => quote = Some(c),
            (None, '(') => depth += 1,
            (None, ')') => depth -= 1,
            _ => {}
        }
        depth == 0
    });
    arguments.len() < text.len() && end.is_some_and(|end| end > 0 && end + 1 == arguments.len())
}

/// The columns of a statistics object, alone or within the statement that makes it.
fn statistics(oid: u32, is_whole: bool, scope: Scope<'_>) -> Option<String> {
    let Object::Statistics(s) = scope.snapshot.object(ObjectId(oid))? else { return None };
    let names = s.columns.iter().filter_map(|c| scope.snapshot.column_name(s.table.into(), *c));
    let expressions = s.expressions.iter().map(|sql| {
        let text = super::shown(sql, &[], scope, true);
        if is_call(&text) { text } else { format!("({text})") }
    });
    let columns = names.map(quote_ident).chain(expressions).collect::<Vec<_>>().join(", ");
    if !is_whole {
        return Some(columns);
    }
    let kinds: Vec<&str> = meridian_catalog::STATISTICS_KINDS
        .iter()
        .filter(|(_, letter)| s.kinds.contains(*letter))
        .map(|(name, _)| *name)
        .collect();
    let kinds = if (1..meridian_catalog::STATISTICS_KINDS.len()).contains(&kinds.len()) {
        format!(" ({})", kinds.join(", "))
    } else {
        String::new()
    };
    let (schema, name) =
        (quote_ident(&scope.snapshot.schema_by_id(s.head.schema)?.name), quote_ident(&s.head.name));
    Some(format!(
        "CREATE STATISTICS {schema}.{name}{kinds} ON {columns} FROM {}",
        class_text(s.table.0, scope)?
    ))
}

pub(super) fn evaluate(function: CatalogFunction, args: &[Datum], scope: Scope<'_>, pretty: Pretty) -> Datum {
    use CatalogFunction as F;
    let oid = args[0].expect_int().unwrap_or_default() as u32;
    if function == F::GetStatisticsExpressions {
        return match scope.snapshot.object(ObjectId(oid)) {
            Some(Object::Statistics(s)) if !s.expressions.is_empty() => {
                crate::pg_catalog::maker::texts(crate::pg_catalog::statistics::expressions(s, scope))
            }
            _ => Datum::Null,
        };
    }
    if matches!(function, F::GetStatisticsDef | F::GetStatisticsColumns) {
        return statistics(oid, function == F::GetStatisticsDef, scope).into();
    }
    if function == F::GetTriggerDef {
        let pretty = args.get(1).and_then(Datum::expect_bool).unwrap_or(false).then_some(pretty);
        let find = |t: &meridian_catalog::TableRef| {
            let (trigger, _) = scope.snapshot.listed_triggers(t).into_iter().find(|(t, _)| t.oid == oid)?;
            Some(super::trigger::definition(
                &trigger,
                t,
                scope,
                trigger_function_text(&trigger, scope),
                pretty,
            ))
        };
        let views = || {
            let object = |object: &Object| match object {
                Object::View(view) if !view.head.notes.triggers.is_empty() => find(&view.as_table().into()),
                _ => None,
            };
            scope.snapshot.objects_with(oid).find_map(object)
        };
        // A partition's copy of its parent's trigger is in no descriptor.
        let copies = || scope.snapshot.tables().filter(|t| t.partition.is_some()).find_map(find);
        let of_keys = || crate::pg_catalog::key_triggers::definition(scope, oid);
        return scope
            .snapshot
            .tables_with(oid)
            .find_map(find)
            .or_else(views)
            .or_else(of_keys)
            .or_else(copies)
            .into();
    }
    let Some(r) = routine(scope, oid) else {
        let known = procs::by_oid(oid, scope.session.postgres_version());
        return match function {
            F::GetFunctionResult => known.map(procs::Proc::result_text).into(),
            F::GetFunctionArguments => known.map(|p| p.arguments(true)).into(),
            F::GetFunctionIdentity => {
                known.map(|p| crate::built_in::earlier::identity(p, scope.session.postgres_version())).into()
            }
            F::GetFunctionDef => known.map(procs::Proc::definition).into(),
            F::GetArgumentDefault => {
                let at = args[1].expect_int().and_then(|number| usize::try_from(number - 1).ok());
                known.zip(at).and_then(|(p, at)| p.parameters().get(at)?.default).into()
            }
            _ => Datum::Null,
        };
    };
    match function {
        F::GetFunctionResult => result(r, scope).into(),
        F::GetFunctionArguments => Datum::from(arguments(r, scope, true)),
        F::GetFunctionIdentity => Datum::from(arguments(r, scope, false)),
        F::GetFunctionDef => Datum::from(definition(r, scope)),
        F::GetFunctionBody => sql_body(r, scope).into(),
        F::GetArgumentDefault => {
            let at = args[1].expect_int().and_then(|number| usize::try_from(number - 1).ok());
            at.and_then(|at| r.parameters.get(at)?.default.clone()).into()
        }
        other => panic!("{other:?} is not about routines"),
    }
}
