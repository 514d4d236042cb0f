//! A trigger as the system catalogs show it.

use std::fmt::Write;

use meridian_catalog::{
    ColumnId, TableDesc, Timing, TriggerDesc, TriggerEvent, quote_ident, trigger_function_name,
};
use meridian_datum::Datum;

use super::reg::class_text;
use super::{Pretty, Scope, in_form};

/// The statement that makes a trigger. `function` is the name of a user's function, as the session has to write it.
pub(crate) fn definition(
    trigger: &TriggerDesc,
    table: &TableDesc,
    scope: Scope<'_>,
    function: Option<String>,
    pretty: Option<Pretty>,
) -> String {
    let time = trigger.time.words();
    let mut events = Vec::new();
    for (event, word) in [
        (TriggerEvent::Insert, "INSERT"),
        (TriggerEvent::Delete, "DELETE"),
        (TriggerEvent::Update, "UPDATE"),
        (TriggerEvent::Truncate, "TRUNCATE"),
    ] {
        if !trigger.is_about(event) {
            continue;
        }
        let name = |id: &ColumnId| {
            let column = table.columns.iter().find(|c| c.id == *id);
            quote_ident(column.map_or("", |c| &c.name))
        };
        let columns: Vec<String> = trigger.columns.iter().map(name).collect();
        events.push(match event {
            TriggerEvent::Update if !columns.is_empty() => format!("UPDATE OF {}", columns.join(", ")),
            _ => word.to_owned(),
        });
    }
    let qualified =
        || format!("{}.{}", quote_ident(scope.snapshot.schema_name(table)), quote_ident(&table.name));
    let of = pretty.and_then(|_| class_text(table.id.0, scope)).unwrap_or_else(qualified);
    let kind = if trigger.constraint.is_some() { "CONSTRAINT TRIGGER" } else { "TRIGGER" };
    let each = if trigger.is_of_rows { "ROW" } else { "STATEMENT" };
    let mut out =
        format!("CREATE {kind} {} {time} {} ON {of} ", quote_ident(&trigger.name), events.join(" OR "));
    out.push_str(match trigger.constraint {
        None => "",
        Some(Timing::Immediate) => "NOT DEFERRABLE INITIALLY IMMEDIATE ",
        Some(Timing::Deferrable) => "DEFERRABLE INITIALLY IMMEDIATE ",
        Some(Timing::Deferred) => "DEFERRABLE INITIALLY DEFERRED ",
    });
    if trigger.old_table.is_some() || trigger.new_table.is_some() {
        out.push_str("REFERENCING ");
    }
    for (word, name) in [("OLD", &trigger.old_table), ("NEW", &trigger.new_table)] {
        if let Some(name) = name {
            let _ = write!(out, "{word} TABLE AS {} ", quote_ident(name));
        }
    }
    let _ = write!(out, "FOR EACH {each} ");
    if let Some(condition) = &trigger.condition {
        let condition = in_form(condition, pretty);
        let _ = write!(out, "WHEN ({condition}) ");
    }
    out + &action(trigger, function)
}

/// The end of that statement.
pub(crate) fn action(trigger: &TriggerDesc, function: Option<String>) -> String {
    let function = function.as_deref().or(trigger_function_name(trigger.function)).unwrap_or("-");
    let arguments: Vec<String> =
        trigger.arguments.iter().map(|a| format!("'{}'", a.replace('\'', "''"))).collect();
    format!("EXECUTE FUNCTION {function}({})", arguments.join(", "))
}

/// `pg_trigger.tgargs`: each of them with a zero behind it.
pub(crate) fn argument_bytes(trigger: &TriggerDesc) -> Datum {
    let mut bytes = Vec::new();
    for argument in &trigger.arguments {
        bytes.extend(argument.as_bytes());
        bytes.push(0);
    }
    Datum::bytea(bytes.as_slice())
}
