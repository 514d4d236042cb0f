//! The queries of views, as people see them: under the names of the moment, with schemas where the search path does not find
//! what is named.

use meridian_catalog::objects::RelationRef;
use meridian_catalog::{
    ColumnList, Listed, Materialized, Object, ObjectId, Part, Piece, Side, Sql, TableDesc, TableId, ViewDesc,
    objects, pieces, quote_ident, rule_oid, unique_names,
};
use meridian_datum::{Datum, Result};

use super::join_aliases::JoinAliases;
use super::reg::stored_text;
use super::table_aliases::TableAliases;
use super::visible::{class, is_visible};
use super::{CatalogFunction, Scope};

pub(super) fn evaluate(function: CatalogFunction, args: &[Datum], scope: Scope<'_>) -> Result<Datum> {
    // Either whether to be pretty, or how long lines may be.
    let is_pretty = args.get(1).is_some_and(|a| !matches!(a, Datum::Bool(false)));
    if function == CatalogFunction::GetRuledef {
        let oid = args[0].expect_int().unwrap_or_default() as u32;
        return Ok(rule_def(oid, scope, is_pretty).into());
    }
    let Some(oid) = class(&args[0], scope)? else { return Ok(Datum::Null) };
    if let Some(table) = scope.snapshot.table(TableId(oid)) {
        let view = table.materialized.as_ref();
        return Ok(view.map(|m| materialized_def(table, m, scope, is_pretty)).into());
    }
    Ok(scope.snapshot.object(ObjectId(oid)).and_then(as_view).map(|v| view_def(v, scope, is_pretty)).into())
}

pub(crate) fn as_view(object: &Object) -> Option<&ViewDesc> {
    if let Object::View(view) = object { Some(view) } else { None }
}

/// `CREATE RULE`, as if it had made the view.
fn rule_def(oid: u32, scope: Scope<'_>, is_pretty: bool) -> Option<String> {
    let view = scope.snapshot.objects_with(oid).filter_map(as_view).find(|v| rule_oid(v.head.id) == oid);
    let (id, query) = match view {
        Some(view) => (view.head.id, view_def(view, scope, is_pretty)),
        None => {
            let table = scope.snapshot.tables_with(oid).find(|t| rule_oid(t.id.into()) == oid)?;
            (
                ObjectId::from(table.id),
                materialized_def(table, table.materialized.as_ref()?, scope, is_pretty),
            )
        }
    };
    let name = relation_name(id, scope, !is_pretty);
    Some(format!("CREATE RULE \"_RETURN\" AS\n    ON SELECT TO {name} DO INSTEAD {query}"))
}

/// The query of a view.
pub(crate) fn view_def(view: &ViewDesc, scope: Scope<'_>, is_pretty: bool) -> String {
    let columns: Vec<String> = view.columns.iter().map(|c| quote_ident(&c.name)).collect();
    query_def(&view.query, &columns, scope, is_pretty)
}

/// The query of a materialized view.
pub(crate) fn materialized_def(
    table: &TableDesc,
    view: &Materialized,
    scope: Scope<'_>,
    is_pretty: bool,
) -> String {
    let columns: Vec<String> = table.columns.iter().map(|c| quote_ident(&c.name)).collect();
    query_def(&view.query, &columns, scope, is_pretty)
}

fn query_def(query: &Sql, columns: &[String], scope: Scope<'_>, is_pretty: bool) -> String {
    let mut text = shown(query, columns, scope, is_pretty);
    // Where marks stand for the names of the results, a bare sort key is never one of these names.
    if query.text.contains(" USING (") && query.text.contains("\0:") {
        text = super::sort_keys::with_clear_keys(&text);
    }
    format!(
        "{};",
        if scope.session.postgres_version().is_18() { super::unqualified::unqualified(&text) } else { text }
    )
}

/// A stored text without marks. `own` are the quoted names of its view's columns, or of its routine's parameters.
pub(crate) fn shown(sql: &Sql, own: &[String], scope: Scope<'_>, is_pretty: bool) -> String {
    let mut out = String::new();
    let (mut column, mut alias) = (0, 0);
    // Where this form has left out a parenthesis.
    let mut left_out = None;
    // Whether the last reference stood for an item of FROM, and not for its relation.
    let mut is_qualifier = false;
    // Whether it was the target of an INSERT, whose alias needs AS.
    let mut is_inserted = false;
    let pieces = pieces(&sql.text);
    let aliases = JoinAliases::of(sql, &pieces, own, scope.snapshot);
    let tables = TableAliases::of(sql, &pieces, scope.snapshot);
    let object = |number: usize| sql.refs.get(number).copied();
    let own_name = |id, name: &str| aliases.name(id, name).to_owned();
    for (at, piece) in pieces.iter().enumerate() {
        match piece {
            Piece::Text(text) => {
                if text.starts_with('\n') && left_out == Some(out.len()) {
                    // The line that began with it has nothing else.
                    out.truncate(out.trim_end_matches([' ', '\n']).len());
                }
                let with_aliases = match at.checked_sub(1).map(|before| pieces[before]) {
                    Some(Piece::Reference(number)) if sql.refs[number].1 == Part::Whole && !is_qualifier => {
                        let id = sql.refs[number].0;
                        let named = tables.behind(id, text);
                        if named.is_some() && is_inserted {
                            out.push_str(" AS");
                        }
                        aliases
                            .at(at - 1)
                            .behind(id, named.as_deref().unwrap_or(text), scope.snapshot)
                            .or(named)
                    }
                    _ => None,
                };
                out.push_str(with_aliases.as_deref().unwrap_or(text));
            }
            Piece::Reference(number) => {
                is_inserted = out.ends_with("INSERT INTO ");
                // FOR UPDATE OF names an item of FROM, too.
                is_qualifier = out.ends_with(" OF ")
                    || matches!(pieces.get(at + 1), Some(Piece::Text(text)) if text.starts_with('.'));
                let (id, part) = sql.refs[*number];
                let table_alias = tables.get(id).filter(|_| part == Part::Whole);
                out.push_str(&match table_alias {
                    Some(name) if is_qualifier => name.to_owned(),
                    _ if part == Part::Whole && tables.needs_schema(id, is_qualifier) => {
                        relation_name(id, scope, true)
                    }
                    _ => reference(sql, *number, aliases.at(at), scope, is_qualifier),
                });
                // No text follows that could bring the alias.
                if let Some(name) = table_alias
                    && !is_qualifier
                    && !matches!(pieces.get(at + 1), Some(Piece::Text(_)))
                {
                    out.push_str(&format!(" {name}"));
                }
            }
            Piece::Constant(number) => {
                let name = relation_name(sql.refs[*number].0, scope, false);
                out.push_str(&format!("'{}'", name.replace('\'', "''")));
            }
            Piece::Own(number) => out.push_str(own.get(number - 1).map_or("\"?column?\"", String::as_str)),
            Piece::Columns(mark) => {
                let list = ColumnList::of(&mark.replace("\"\"", "\"")).unwrap_or_default();
                let entries = list.entries(scope.snapshot, &object, &own_name);
                let names = unique_names(&entries, |name| aliases.is_needed(name));
                let text = names.iter().map(|name| quote_ident(name)).collect::<Vec<_>>().join(", ");
                match list.0.first() {
                    Some(Listed::Padding) => {
                        for _ in &names {
                            out.insert_str(
                                out.len() - 1,
                                if out.ends_with("ROW()") { "NULL" } else { ", NULL" },
                            );
                        }
                    }
                    Some(Listed::IfRepeated) if names.iter().eq(entries.iter().map(|(name, ..)| name)) => {}
                    Some(Listed::IfRepeated) => out.push_str(&format!("({text})")),
                    _ => out.push_str(&text),
                }
            }
            Piece::Merged(Side::Reference(number), _) => {
                out.push_str(&reference(sql, *number, &aliases, scope, true))
            }
            Piece::Merged(Side::Name(name), _) => out.push_str(&quote_ident(&name.replace("\"\"", "\""))),
            Piece::Control(b'(') if !is_pretty => out.push('('),
            Piece::Control(b')') if !is_pretty => out.push(')'),
            Piece::Control(b'[') if is_pretty => out.push('('),
            Piece::Control(b']') if is_pretty => out.push(')'),
            Piece::Control(b'(' | b'[') => left_out = Some(out.len()),
            Piece::Control(b'~') => column = out.len(),
            Piece::Control(b'=') => alias = out.len(),
            Piece::Control(b';') => {
                let shown = out[alias..].strip_prefix(" AS ");
                if shown == Some(&out[column..alias]) {
                    out.truncate(alias);
                }
            }
            Piece::Control(_) => {}
        }
    }
    stored_text(&with_user_operators(out, sql, scope), scope)
}

/// Gives each `OPERATOR(schema.symbol)` the schema that its operator has now.
fn with_user_operators(mut text: String, sql: &Sql, scope: Scope<'_>) -> String {
    const WORD: &str = "OPERATOR(";
    let quoted = meridian_catalog::stored_oids::quoted(&text);
    let is_code = |at: &usize| !quoted.iter().any(|range| range.contains(at));
    let starts: Vec<usize> = text.rmatch_indices(WORD).map(|(at, _)| at).filter(is_code).collect();
    for start in starts {
        let Some(end) = text[start..].match_indices(')').map(|(at, _)| start + at).find(is_code) else {
            continue;
        };
        let Some((written, symbol)) = text[start + WORD.len()..end].rsplit_once('.') else { continue };
        let schemas = sql.refs.iter().filter_map(|(id, _)| match scope.snapshot.object(*id)? {
            Object::Operator(o) if o.head.name == symbol => scope.snapshot.schema_by_id(o.head.schema),
            _ => None,
        });
        let Some(schema) = schemas.max_by_key(|schema| quote_ident(&schema.name) == written) else {
            continue;
        };
        let shown = format!("{WORD}{}.{symbol})", quote_ident(&schema.name));
        text.replace_range(start..=end, &shown);
    }
    text
}

fn reference(
    sql: &Sql,
    number: usize,
    aliases: &JoinAliases,
    scope: Scope<'_>,
    is_qualifier: bool,
) -> String {
    let (id, part) = sql.refs[number];
    if part == Sql::PRIMARY_KEY || matches!(part, Part::Constraint(_)) {
        let Some(table) = scope.snapshot.table(TableId(id.0)) else { return String::new() };
        let key = table.all_indexes().find(|index| match part {
            Part::Constraint(oid) => index.constraint_oid == Some(oid),
            _ => table.is_key(index) && index.constraint_oid.is_some(),
        });
        return key.map_or_else(String::new, |index| quote_ident(&index.name));
    }
    let Part::Column(column) = part else {
        if !is_qualifier {
            return relation_name(id, scope, false);
        }
        return objects::relation(scope.snapshot, id.0).map_or_else(String::new, |r| quote_ident(r.name()));
    };
    scope
        .snapshot
        .column_name(id, column)
        .map_or_else(String::new, |name| quote_ident(aliases.name(id, name)))
}

/// A relation's name, with its schema where the search path does not find it, or always.
fn relation_name(id: ObjectId, scope: Scope<'_>, always: bool) -> String {
    let Some(relation) = objects::relation(scope.snapshot, id.0) else { return String::new() };
    let name = quote_ident(relation.name());
    if !always && is_visible(&relation, scope) {
        return name;
    }
    let schema = match relation {
        RelationRef::Virtual(v) => v.schema,
        other => other.schema_name(scope.snapshot),
    };
    format!("{}.{name}", quote_ident(schema))
}
