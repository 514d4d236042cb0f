//! Lets stand-ins pass through the triggers of an UPDATE, in the columns that these do not name.

use futures::future::BoxFuture;
use meridian_catalog::{Object, TableDesc, TriggerEvent, TriggerTime};
use meridian_datum::Result;
use meridian_datum::large::StandIn;
use meridian_plan::modify::{Modify, ModifyAction};
use meridian_plan::same_value;

use super::needs::mark;
use super::rows::wanted;
use super::{RowWrite, load_rows};
use crate::context::Statement;
use crate::dml::{TableRow, Target};
use crate::table::TableWriter;

fn is_of_name(c: char) -> bool {
    c.is_ascii_alphanumeric() || c == '_' || !c.is_ascii()
}

/// The fields of NEW and OLD that a function's body names. `None` if it may use a row otherwise than in `NEW.field` or
/// `RETURN NEW`.
fn named_fields(body: &str) -> Option<Vec<String>> {
    Some([named_fields_of("new", body)?, named_fields_of("old", body)?].concat())
}

/// The length of the string or the comment at the start of `text`, which is 0 if it starts with neither. `None` if its
/// end is in doubt.
fn prose_at(text: &str) -> Option<usize> {
    if text.starts_with("--") {
        return Some(text.find(['\n', '\r']).unwrap_or(text.len()));
    }
    if let Some(rest) = text.strip_prefix("/*") {
        return rest.find("*/").filter(|end| !rest[..=*end].contains("/*")).map(|end| end + 4);
    }
    if let Some(rest) = text.strip_prefix('\'') {
        // The meaning of a backslash depends on a prefix and on a setting.
        return rest.find('\'').filter(|end| !rest[..*end].ends_with('\\')).map(|end| end + 2);
    }
    let tag = text.strip_prefix('$').and_then(|rest| rest.split_once('$')).map(|(tag, _)| tag);
    match tag.filter(|tag| tag.chars().all(is_of_name) && !tag.starts_with(|c: char| c.is_ascii_digit())) {
        Some(tag) => {
            let (quote, rest) = text.split_at(tag.len() + 2);
            rest.find(quote).map(|end| end + 2 * quote.len())
        }
        None => Some(0),
    }
}

/// A body with a space for each string and comment, since those cannot name a variable. From a doubtful one on, all
/// counts as code.
fn code_of(body: &str) -> String {
    let (mut code, mut rest) = (String::with_capacity(body.len()), body);
    while let Some((first, prose)) = rest.chars().next().zip(prose_at(rest)) {
        let token = match first {
            _ if prose > 0 => prose,
            '"' => rest[1..].find('"').map_or(rest.len(), |end| end + 2),
            _ if is_of_name(first) => rest.find(|c: char| !is_of_name(c) && c != '$').unwrap_or(rest.len()),
            _ => 1,
        };
        code.push_str(if prose > 0 { " " } else { &rest[..token] });
        rest = &rest[token..];
    }
    code + rest
}

/// Like [`named_fields`], for one of the two rows.
pub(crate) fn named_fields_of(row: &str, body: &str) -> Option<Vec<String>> {
    let body = &code_of(body);
    let lower = body.to_ascii_lowercase();
    // Escapes can spell any name, and numbered variables are other names of the rows.
    if lower.contains("u&")
        || lower.split('$').skip(1).any(|rest| rest.starts_with(|c: char| c.is_ascii_digit()))
    {
        return None;
    }
    let mut fields = Vec::new();
    for (at, _) in lower.match_indices(row) {
        let (before, after) = (&lower[..at], &body[at + row.len()..]);
        let is_returned =
            after.trim_start().starts_with(';') && before.trim_end_matches(' ').ends_with("return");
        if before.ends_with(is_of_name) || after.starts_with(is_of_name) || is_returned {
            continue;
        }
        let field = after.strip_prefix('.')?;
        fields.push(match field.strip_prefix('"') {
            Some(quoted) => quoted.split_once('"').filter(|(_, rest)| !rest.starts_with('"'))?.0.to_owned(),
            None => field.split(|c: char| !is_of_name(c) && c != '$').next()?.to_ascii_lowercase(),
        });
    }
    Some(fields)
}

/// Marks the columns that the triggers of an UPDATE name. `None` if they may look at all.
fn mark_named(stmt: &Statement, table: &TableDesc, needed: &mut [bool]) -> Option<()> {
    let triggers = stmt.catalog.triggers(table);
    for trigger in triggers.iter().filter(|trigger| trigger.is_about(TriggerEvent::Update)) {
        let Some(Object::Routine(function)) = stmt.catalog.object(trigger.function) else { return None };
        if trigger.time == TriggerTime::Instead || trigger.old_table.is_some() || trigger.new_table.is_some()
        {
            return None;
        }
        let condition = trigger.condition.as_ref().map(ToString::to_string).unwrap_or_default();
        for name in named_fields(&function.body)?.into_iter().chain(named_fields(&condition)?) {
            // A name that is no column may be a function of the whole row.
            needed[table.columns.iter().position(|column| !column.hidden && column.name == name)?] = true;
        }
    }
    Some(())
}

/// The input columns that an UPDATE of one table with triggers looks at. `None` for any other write.
pub(super) fn needs_of_update(stmt: &Statement, write: &Modify) -> Option<Vec<bool>> {
    let ModifyAction::Update { input, assignments, .. } = &write.action else { return None };
    if write.routing.is_some() || stmt.catalog.triggers(&write.table).is_empty() {
        return None;
    }
    let mut needed = vec![false; input.types.len().max(write.table.columns.len())];
    mark_named(stmt, &write.table, &mut needed)?;
    let assigned: Vec<usize> = assignments.iter().map(|(at, _)| *at).collect();
    let writer = &TableWriter::prepared(&stmt.catalog, &write.table).ok()?;
    let of_table =
        RowWrite { table: &write.table, writer, assigned: Some(&assigned) }.needs_besides_triggers();
    needed.iter_mut().zip(of_table).for_each(|(needed, more)| *needed |= more);
    mark(&mut needed, assignments.iter().map(|(_, e)| e).chain(write.returning.iter().flatten()));
    write.returns_old.iter().flatten().for_each(|at| needed[*at] = true);
    mark(&mut needed, write.checks.iter().map(|check| &check.condition));
    Some(needed)
}

/// Finds the columns that differ after the BEFORE triggers, and reads the values that a write of these looks at.
pub(crate) fn load_changed<'a>(
    target: &'a Target<'_>,
    old: &'a mut TableRow,
    new: &'a mut TableRow,
) -> BoxFuture<'a, Result<Vec<usize>>> {
    let (stmt, table) = (target.ctx.stmt, &target.plan.table);
    let differing = (0..table.columns.len()).filter(|at| !same_value(&old[*at], &new[*at]));
    let changed = target.writer.changed(differing.collect());
    let needed =
        RowWrite { table, writer: &target.writer, assigned: Some(&changed) }.needs_besides_triggers();
    let columns = wanted(table, &needed);
    Box::pin(async move {
        load_rows(stmt, columns, std::slice::from_mut(&mut *old)).await?;
        for (old, new) in old.iter().zip(new.iter_mut()) {
            if StandIn::of(new).is_some() {
                new.clone_from(old);
            }
        }
        Ok(changed)
    })
}

#[cfg(test)]
mod tests {
    use super::named_fields;

    #[test]
    fn strings_and_comments_name_no_row() {
        let body = "NEW.a := 'it''s new' || $x$ old $1 $x$; -- a new one\n /* old */ RETURN NEW;";
        assert_eq!(named_fields(body).unwrap(), ["a"]);
        for body in ["x := E'\\'' || new || '';", "/* /* */ ' */ r := new; -- '", "a$b$ := new; a$b$ := 1;"] {
            assert_eq!(named_fields(body), None, "{body}");
        }
    }

    #[test]
    fn any_use_of_a_whole_row_is_noticed() {
        assert_eq!(named_fields("NEW.A := old.\"B\" + renewed; RETURN NEW;").unwrap(), ["a", "B"]);
        for body in ["to_jsonb(NEW)", "r := -- return\n new;", "r ALIAS FOR $1;", "\"new\".a", "new . a"] {
            assert_eq!(named_fields(body), None, "{body}");
        }
    }
}
