//! Definitions as SQL text, in the words of PostgreSQL's `ruleutils.c`: dumps, ORMs and psql parse them.

use std::fmt::Write;

use meridian_catalog::objects::RelationRef;
use meridian_catalog::{
    ColumnId, Direction, EXTENSIONS, Excluded, ExpressionDesc, ForeignKeyDesc, IndexColumn, IndexDesc,
    KeyAction, Matching, Object, Relation, TableDesc, TableRef, Timing, extension_of_type, objects,
    quote_ident,
};
use meridian_datum::{DataType, Datum, Result, SqlError, SqlState};

use super::reg::{schema_off_path, split_name};
use super::visible::{find_relation, is_visible};
use super::{CatalogFunction, Pretty, Scope, in_form};
use crate::pg_catalog::constraints;
use crate::pg_catalog::constraints::Kind;
use crate::pg_catalog::types::{opclass_name, opclass_of};
use crate::pg_catalog::user_types::domain_check;

pub(super) fn evaluate(
    function: CatalogFunction,
    args: &[Datum],
    scope: Scope<'_>,
    pretty: Pretty,
) -> Result<Datum> {
    use CatalogFunction as F;
    let oid = || args[0].expect_int().unwrap_or_default() as u32;
    let asked = |at: usize| args.get(at).and_then(Datum::expect_bool).unwrap_or(false).then_some(pretty);
    match function {
        F::GetIndexdef => {
            let Some(RelationRef::Index(table, index)) = objects::relation(scope.snapshot, oid()) else {
                return Ok(Datum::Null);
            };
            let column = args.get(1).and_then(Datum::expect_int).unwrap_or(0);
            let pretty = asked(2);
            if column != 0 {
                return Ok(Datum::from(index_column(table, index, column, pretty).unwrap_or_default()));
            }
            let qualify = pretty.is_none() || !is_visible(&RelationRef::Table(table), scope);
            let schema = qualify.then(|| scope.snapshot.schema_name(table));
            Ok(Datum::from(index_def(table, index, schema, pretty, scope)))
        }
        F::GetConstraintdef => {
            let pretty = asked(1);
            if let Some(text) = crate::pg_catalog::key_triggers::constraint_definition(scope, oid()) {
                return Ok(Datum::from(text));
            }
            if let Some(check) = domain_check(scope.snapshot, oid()) {
                return Ok(Datum::from(check_def(&check.expr, check.validated, pretty)));
            }
            if crate::pg_catalog::user_types::domain_not_null(scope.snapshot, oid()).is_some() {
                return Ok(Datum::from("NOT NULL".to_owned()));
            }
            if let Some((_, own)) = scope.snapshot.not_null_by_oid(oid()) {
                let inherit = if own.no_inherit { " NO INHERIT" } else { "" };
                let state = validity(own.column.is_never_null(), true);
                return Ok(Datum::from(format!(
                    "NOT NULL {}{inherit}{state}",
                    quote_ident(&own.column.name)
                )));
            }
            let found = constraints::by_oid(scope.snapshot, oid());
            Ok(found.map(|(table, kind)| constraint_def(table, &kind, pretty, scope)).into())
        }
        F::GetSerialSequence => serial_sequence(args, scope),
        other => panic!("{other:?} defines nothing"),
    }
}

/// A column's name, or an expression as it stands among the columns of an index.
fn column_name(table: &TableDesc, id: ColumnId, pretty: Option<Pretty>) -> String {
    match table.expressions().find(|e| e.id == id) {
        Some(e) => ExpressionDesc { text: in_form(&e.text, pretty), ..e.clone() }.definition(),
        None => quote_ident(&table.columns[table.ordinal(id)].name),
    }
}

/// One column of an index, counted from 1, included ones after the key's.
fn index_column(table: &TableDesc, index: &IndexDesc, number: i64, pretty: Option<Pretty>) -> Option<String> {
    let mut ids = index.columns.iter().map(|c| c.column).chain(index.storing.iter().copied());
    let at = usize::try_from(number.checked_sub(1)?).ok()?;
    Some(column_name(table, ids.nth(at)?, pretty))
}

/// `CREATE INDEX` as PostgreSQL prints it.
pub(crate) fn index_def(
    table: &TableDesc,
    index: &IndexDesc,
    schema: Option<&str>,
    pretty: Option<Pretty>,
    scope: Scope<'_>,
) -> String {
    let unique = if index.is_shown_unique() { "UNIQUE " } else { "" };
    // Partitions have indexes of their own.
    let only = if table.partitioning.is_some() { "ONLY " } else { "" };
    let mut out = format!("CREATE {unique}INDEX {} ON {only}", quote_ident(&index.name));
    if let Some(schema) = schema {
        let _ = write!(out, "{}.", quote_ident(schema));
    }
    let key: Vec<String> = index
        .columns
        .iter()
        .enumerate()
        .map(|(at, c)| {
            let order = match (c.direction, c.nulls_apart) {
                (Direction::Ascending, false) => "",
                (Direction::Ascending, true) => " NULLS FIRST",
                (Direction::Descending, false) => " DESC",
                (Direction::Descending, true) => " DESC NULLS LAST",
            };
            let class = class_clause(table, index, at, scope);
            let collation = meridian_catalog::collation::KeyCollation::clause(c.collation);
            format!("{}{collation}{class}{order}", column_name(table, c.column, pretty))
        })
        .collect();
    let method = index.method.name();
    let _ = write!(out, "{} USING {method} ({})", quote_ident(&table.name), key.join(", "));
    out.push_str(&include(table, index));
    if index.nulls_equal {
        out.push_str(" NULLS NOT DISTINCT");
    }
    if let Some(lists) = index.near.as_ref().and_then(|near| near.said) {
        let _ = write!(out, " WITH (lists='{lists}')");
    }
    out.push_str(&parameters(table, index, None));
    if let Some(predicate) = &index.predicate {
        let predicate = in_form(predicate, pretty);
        let _ = write!(out, " WHERE {predicate}");
    }
    out
}

/// The parameters of an index, or of the operator class of one of its columns.
fn parameters(table: &TableDesc, index: &IndexDesc, column: Option<usize>) -> String {
    let shown = |(name, value): (String, String)| match quote_ident(&value) == value {
        true => format!("{name}={value}"),
        false => format!("{name}='{value}'"),
    };
    let all: Vec<String> = table.parameters_of(index.id, column).into_iter().map(shown).collect();
    let word = if column.is_none() { " WITH" } else { "" };
    if all.is_empty() { String::new() } else { format!("{word} ({})", all.join(", ")) }
}

/// The operator class of a key column, unless it is the usual one and has no parameters.
fn class_clause(table: &TableDesc, index: &IndexDesc, at: usize, scope: Scope<'_>) -> String {
    let (column, parameters) = (&index.columns[at], parameters(table, index, Some(at)));
    let usual = || opclass_of(index.method, table.part_type(table.ordinal(column.column)));
    let class = column.class.or_else(|| (!parameters.is_empty()).then(usual));
    class.map_or_else(String::new, |class| format!(" {}{parameters}", class_text(class, scope)))
}

/// The name of an operator class, with the schema of its extension where the search path does not have it.
fn class_text(class: u32, scope: Scope<'_>) -> String {
    // The objects of an extension are numbered from a multiple of ten on.
    let extension = meridian_catalog::extensions::needed_extension(meridian_catalog::ObjectId(class));
    match extension.and_then(|extension| schema_off_path(extension, scope)) {
        Some(schema) => format!("{schema}.{}", opclass_name(class)),
        None => opclass_name(class).to_owned(),
    }
}

fn include(table: &TableDesc, index: &IndexDesc) -> String {
    if index.storing.is_empty() {
        return String::new();
    }
    format!(" INCLUDE ({})", names(table, &index.storing))
}

fn names(table: &TableDesc, columns: &[ColumnId]) -> String {
    columns.iter().map(|c| column_name(table, *c, None)).collect::<Vec<_>>().join(", ")
}

/// The text within parentheses that stand around all of it.
fn without_parentheses(expr: &str) -> Option<&str> {
    let inner = expr.strip_prefix('(')?.strip_suffix(')')?;
    closes_at_end(inner).then_some(inner)
}

/// A name alone, a call, or CASE: PostgreSQL puts no parentheses around these.
fn is_call(expr: &str) -> bool {
    let name = expr.trim_start_matches(|c: char| c.is_alphanumeric() || matches!(c, '_' | '"'));
    let arguments = name.strip_prefix('(').and_then(|rest| rest.strip_suffix(')'));
    name.is_empty() || expr.starts_with("\nCASE") || arguments.is_some_and(closes_at_end)
}

/// Whether a text closes all parentheses that it opens, and no other.
fn closes_at_end(text: &str) -> bool {
    let mut depth = 0i32;
    let mut quote = None;
    text.chars().all(|c| {
        match c {
            _ if quote.is_some() => quote = quote.filter(|open| *open != c),
            '\'' | '"' => quote = Some(c),
            '(' => depth += 1,
            ')' => depth -= 1,
            _ => {}
        }
        depth >= 0
    }) && depth == 0
}

pub(crate) fn check_def(expr: &str, validated: bool, pretty: Option<Pretty>) -> String {
    let valid = if validated { "" } else { " NOT VALID" };
    let expr = &*meridian_catalog::collation::without_cases(expr);
    match (
        without_parentheses(expr),
        is_call(expr) || expr.starts_with("\"\0") || expr.ends_with(" IS DOCUMENT"),
    ) {
        _ if pretty.is_some() => format!("CHECK ({}){valid}", in_form(expr, pretty)),
        (None, false) => format!("CHECK (({expr})){valid}"),
        _ => format!("CHECK ({expr}){valid}"),
    }
}

fn constraint_def(table: &TableRef, kind: &Kind<'_>, pretty: Option<Pretty>, scope: Scope<'_>) -> String {
    match kind {
        Kind::Primary(index) | Kind::Unique(index) => {
            let word = if matches!(kind, Kind::Primary(_)) { "PRIMARY KEY" } else { "UNIQUE" };
            let key: Vec<ColumnId> = index.columns.iter().map(|c| c.column).collect();
            let nulls = if index.nulls_equal { " NULLS NOT DISTINCT" } else { "" };
            let period = if index.is_temporal() { " WITHOUT OVERLAPS" } else { "" };
            format!(
                "{word}{nulls} ({}{period}){}{}",
                names(table, &key),
                include(table, index),
                deferral(index)
            )
        }
        Kind::Exclusion(index, excluded) => {
            exclusion_def(table, index, *excluded, pretty, scope) + deferral(index)
        }
        Kind::Check(check) => {
            let is_inherited = table.inheritable_checks().any(|other| other.oid == check.oid);
            let inherit = if is_inherited { "" } else { " NO INHERIT" };
            check_def(&check.expr, true, pretty) + inherit + validity(check.validated, check.enforced)
        }
        Kind::Foreign { parent, key } => foreign_key_def(table, parent, key, scope),
    }
}

/// The last clause of a constraint. NOT ENFORCED implies NOT VALID.
fn validity(validated: bool, enforced: bool) -> &'static str {
    match (validated, enforced) {
        (_, false) => " NOT ENFORCED",
        (false, true) => " NOT VALID",
        (true, true) => "",
    }
}

fn deferral(index: &IndexDesc) -> &'static str {
    match index.timing() {
        meridian_catalog::Timing::Immediate => "",
        meridian_catalog::Timing::Deferrable => " DEFERRABLE",
        meridian_catalog::Timing::Deferred => " DEFERRABLE INITIALLY DEFERRED",
    }
}

/// An operator of an exclusion constraint, with the schema of its extension where the search path does not have it.
fn exclusion_operator(symbol: &str, ty: &DataType, scope: Scope<'_>) -> String {
    let ty = ty.base();
    let extension = match ty.element() {
        // In PostgreSQL, the operator classes of intarray take only that extension's own `&&`.
        Some(DataType::Int4) if symbol == "&&" => EXTENSIONS.iter().find(|e| e.name == "intarray"),
        Some(_) => None,
        None => extension_of_type(&ty),
    };
    match extension.and_then(|extension| schema_off_path(extension, scope)) {
        Some(schema) => format!("OPERATOR({schema}.{symbol})"),
        None => symbol.to_owned(),
    }
}

fn exclusion_def(
    table: &TableRef,
    index: &IndexDesc,
    excluded: Excluded,
    pretty: Option<Pretty>,
    scope: Scope<'_>,
) -> String {
    let count = index.columns.len();
    let part = |(at, c): (usize, &IndexColumn)| {
        let class = class_clause(table, index, at, scope);
        let ty = table.part_type(table.ordinal(c.column));
        let operator = exclusion_operator(excluded.operator(at, count), ty, scope);
        format!("{}{class} WITH {operator}", column_name(table, c.column, pretty))
    };
    let key: Vec<String> = index.columns.iter().enumerate().map(part).collect();
    let mut out = format!("EXCLUDE USING {} ({})", index.method.name(), key.join(", "));
    out.push_str(&include(table, index));
    out.push_str(&parameters(table, index, None));
    if let Some(predicate) = &index.predicate {
        let predicate = in_form(predicate, pretty);
        let _ = write!(out, " WHERE ({predicate})");
    }
    out
}

fn foreign_key_def(table: &TableRef, parent: &TableRef, key: &ForeignKeyDesc, scope: Scope<'_>) -> String {
    let mut target = quote_ident(&parent.name);
    if !is_visible(&RelationRef::Table(parent), scope) {
        target = format!("{}.{target}", quote_ident(scope.snapshot.schema_name(parent)));
    }
    let list = |table: &TableDesc, columns: &[ColumnId]| match columns.split_last().filter(|_| key.has_period)
    {
        Some((period, others)) => format!("{}, PERIOD {}", names(table, others), names(table, &[*period])),
        None => names(table, columns),
    };
    let (from, to) = (list(table, &key.columns), list(parent, &key.referenced));
    let mut out = format!("FOREIGN KEY ({from}) REFERENCES {target}({to})");
    if key.matching == Matching::Full {
        out.push_str(" MATCH FULL");
    }
    for (event, action) in [("UPDATE", key.on_update), ("DELETE", key.on_delete)] {
        if action != KeyAction::NoAction {
            let _ = write!(out, " ON {event} {}", action.words());
        }
    }
    if !key.set_columns.is_empty() {
        let _ = write!(out, " ({})", names(table, &key.set_columns));
    }
    out.push_str(match key.timing {
        Timing::Immediate => "",
        Timing::Deferrable => " DEFERRABLE",
        Timing::Deferred => " DEFERRABLE INITIALLY DEFERRED",
    });
    out + validity(key.validated, key.enforced)
}

/// The sequence that goes with a column: that of `serial`, of an identity, or one that says OWNED BY.
fn serial_sequence(args: &[Datum], scope: Scope<'_>) -> Result<Datum> {
    let text = args[0].expect_str().unwrap_or_default();
    let mut parts = split_name(text)?;
    let name = parts.pop().unwrap_or_default();
    let schema = parts.pop();
    if let Some(schema) = &schema {
        scope.authority().check_schema(scope.snapshot, scope.session.database(), schema)?;
    }
    let missing = || SqlError::new(SqlState::UNDEFINED_TABLE, format!("relation \"{text}\" does not exist"));
    let relation = find_relation(scope, schema.as_deref(), &name).ok_or_else(missing)?;
    let column = args[1].expect_str().unwrap_or_default();
    if let Relation::Table(t) = &relation
        && let Some((_, c)) = t.column_by_name(column)
        && let Some(sequence) = scope.snapshot.sequences_of(t.id, c.id).next()
    {
        let schema = scope.snapshot.schema_by_id(sequence.head.schema).map_or("", |s| &s.name);
        return Ok(Datum::from(format!("{}.{}", quote_ident(schema), quote_ident(&sequence.head.name))));
    }
    if let Relation::Table(t) = &relation
        && let Some(s) = objects::identity_sequences(t).find(|s| s.column.name == column)
    {
        let schema = quote_ident(scope.snapshot.schema_name(t));
        return Ok(Datum::from(format!("{schema}.{}", quote_ident(&s.name))));
    }
    let exists = match &relation {
        Relation::Table(t) => t.column_by_name(column).is_some(),
        Relation::Virtual(v) => v.shape(scope.session.postgres_version()).iter().any(|c| c.name == column),
        Relation::Object(Object::View(v)) => v.columns.iter().any(|c| c.name == column),
        Relation::Object(_) | Relation::Index(..) => false,
    };
    if exists {
        return Ok(Datum::Null);
    }
    let message = format!("column \"{column}\" of relation \"{name}\" does not exist");
    Err(SqlError::new(SqlState::UNDEFINED_COLUMN, message))
}
