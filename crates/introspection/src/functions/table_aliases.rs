//! Table aliases in the text of a view, a policy or a routine. A rename can give a table the name of another item of
//! FROM, whose columns the text would then confuse with its own. Such a table is shown with an alias, or with its schema
//! where an alias does not help.

use std::collections::{BTreeMap, BTreeSet};

use meridian_catalog::{CatalogSnapshot, ObjectId, Part, Piece, Sql, objects, quote_ident};

/// Stands for a name that is not a part of the stored text.
pub(super) const NAME: char = '\u{1}';

/// The relations of a stored text that their names alone would not find.
#[derive(Default)]
pub(super) struct TableAliases {
    /// The aliases of those that need one where the stored text gives them none.
    names: BTreeMap<ObjectId, String>,
    /// Those that have the name of a WITH query.
    like_query: BTreeSet<ObjectId>,
    /// A policy's table, if the stored text has an alias of its name. It is in no FROM, so it cannot get one itself.
    hidden_subject: Option<ObjectId>,
}

impl TableAliases {
    pub(super) fn of(sql: &Sql, pieces: &[Piece<'_>], snapshot: &CatalogSnapshot) -> Self {
        let mut text = String::new();
        // The relations that stand in FROM without an alias, each with its place in `text`.
        let mut items: Vec<(usize, ObjectId, &str)> = Vec::new();
        // The relations that qualify columns, and those that stand in FROM with or without an alias.
        let (mut qualifiers, mut sources) = (BTreeMap::new(), BTreeMap::new());
        for (at, piece) in pieces.iter().enumerate() {
            match piece {
                Piece::Text(own) => text.push_str(own),
                Piece::Control(_) => {}
                Piece::Reference(number) if sql.refs[*number].1 == Part::Whole => {
                    let behind =
                        if let Some(Piece::Text(behind)) = pieces.get(at + 1) { *behind } else { "" };
                    let id = sql.refs[*number].0;
                    if let Some(relation) = objects::relation(snapshot, id.0) {
                        if behind.starts_with('.') || text.ends_with(" OF ") {
                            qualifiers.insert(id, relation.name());
                        } else {
                            sources.insert(id, relation.name());
                            if !has_alias(behind) {
                                items.push((text.len(), id, relation.name()));
                            }
                        }
                    }
                    text.push(NAME);
                }
                _ => text.push(NAME),
            }
        }
        let (mut aliases, queries) = (TableAliases::default(), Queries::of(&text));
        // Without a place, all queries count.
        let is_used_as = |name: &str, place: Option<usize>, is_it: fn(&str, &str) -> bool| {
            let quoted = quote_ident(name);
            text.match_indices(quoted.as_str()).any(|(other, _)| {
                place.map_or(queries.at[other].is_some(), |place| queries.is_within(other, place))
                    && is_it(&text[..other], &text[other + quoted.len()..])
            })
        };
        let subject = qualifiers.into_iter().find(|(id, _)| items.iter().all(|(_, other, _)| other != id));
        aliases.hidden_subject =
            subject.filter(|&(_, name)| is_used_as(name, None, names_item)).map(|(id, _)| id);
        let like_query = sources.into_iter().filter(|&(_, name)| is_used_as(name, None, names_query));
        aliases.like_query = like_query.map(|(id, _)| id).collect();
        for (number, (at, id, name)) in items.iter().enumerate() {
            let is_fixed =
                is_used_as(name, Some(*at), names_item) || subject.is_some_and(|(_, own)| own == *name);
            // Of two tables of one name, the first keeps it.
            let is_taken = items[..number].iter().any(|(other, other_id, other_name)| {
                other_name == name
                    && other_id != id
                    && (queries.is_within(*at, *other) || queries.is_within(*other, *at))
            });
            if (is_fixed || is_taken) && !aliases.names.contains_key(id) {
                let is_free = |alias: &String| {
                    !text.contains(alias.as_str())
                        && items.iter().all(|(.., other)| quote_ident(other) != *alias)
                        && aliases.names.values().all(|other| other != alias)
                };
                let alias = (1u32..).map(|n| quote_ident(&format!("{name}_{n}"))).find(is_free);
                aliases.names.extend(alias.map(|alias| (*id, alias)));
            }
        }
        aliases
    }

    /// The quoted alias that qualifies the relation's columns.
    pub(super) fn get(&self, relation: ObjectId) -> Option<&str> {
        self.names.get(&relation).map(String::as_str)
    }

    /// `true` if the relation needs its schema where it qualifies a column, or else where it stands in FROM.
    pub(super) fn needs_schema(&self, relation: ObjectId, is_qualifier: bool) -> bool {
        if is_qualifier { self.hidden_subject == Some(relation) } else { self.like_query.contains(&relation) }
    }

    /// The text that follows a relation in FROM, with the alias before it; `None` where it needs none.
    pub(super) fn behind(&self, relation: ObjectId, text: &str) -> Option<String> {
        self.get(relation).filter(|_| !has_alias(text)).map(|alias| format!(" {alias}{text}"))
    }
}

/// `true` if the text behind a relation begins with an alias. Key words are in upper case.
fn has_alias(behind: &str) -> bool {
    let alias = behind.strip_prefix(" AS ").or_else(|| behind.strip_prefix(' '));
    alias.is_some_and(|rest| rest.starts_with(|c: char| c.is_ascii_lowercase() || "_\"".contains(c)))
}

/// `true` if the name between these texts is that of a WITH query, where it is defined.
fn names_query(before: &str, behind: &str) -> bool {
    let is_listed = before.ends_with("), ") && before.contains("WITH ");
    let columns = behind.strip_prefix('(').and_then(|rest| rest.split_once(')'));
    let rest = columns.map_or(behind, |(_, rest)| rest);
    (is_listed || before.ends_with("WITH ") || before.ends_with("WITH RECURSIVE "))
        && [" AS (", " AS MATERIALIZED", " AS NOT MATERIALIZED"]
            .into_iter()
            .any(|words| rest.starts_with(words))
}

/// `true` if the name between these texts is the alias of an item of FROM, or qualifies a column.
fn names_item(before: &str, behind: &str) -> bool {
    let is_part = |c: char| c.is_alphanumeric() || c == '_';
    if before.ends_with(|c: char| is_part(c) || ".:".contains(c)) || behind.starts_with(is_part) {
        return false;
    }
    match behind.strip_prefix('.') {
        // The schema of a function is no item.
        Some(rest) => !rest.trim_start_matches(is_part).starts_with('('),
        None => before
            .strip_suffix(' ')
            .is_some_and(|rest| rest.ends_with([NAME, ')']) || rest.ends_with(" ORDINALITY")),
    }
}

/// The nesting of the queries of a text.
pub(super) struct Queries {
    /// The number of the innermost query at each byte; `None` within quotes.
    pub(super) at: Vec<Option<usize>>,
    /// The query around each query.
    outer: Vec<Option<usize>>,
}

impl Queries {
    pub(super) fn of(text: &str) -> Self {
        let mut queries = Queries { at: vec![Some(0); text.len()], outer: vec![None] };
        for range in meridian_catalog::stored_oids::quoted(text) {
            // A quoted name begins at its quote.
            queries.at[range.start + 1..range.end].fill(None);
        }
        let (mut current, mut open) = (0, Vec::new());
        for (at, c) in text.char_indices() {
            if queries.at[at].is_none() {
                continue;
            }
            let begins = |rest: &str, words: &[&str]| words.iter().any(|word| rest.starts_with(word));
            if c == '(' {
                open.push(current);
                if begins(text[at + 1..].trim_start(), &["SELECT", "WITH", "VALUES"]) {
                    queries.outer.push(Some(current));
                    current = queries.outer.len() - 1;
                }
            } else if c == ')' {
                current = open.pop().unwrap_or(0);
            } else if begins(&text[at..], &["UNION", "INTERSECT", "EXCEPT", ";"]) {
                queries.outer.push(queries.outer[current]);
                current = queries.outer.len() - 1;
            }
            queries.at[at] = Some(current);
        }
        queries
    }

    /// `true` if the first place lies in the query of the second, or in one of its subqueries.
    pub(super) fn is_within(&self, place: usize, other: usize) -> bool {
        std::iter::successors(self.at[place], |query| self.outer[*query])
            .any(|query| Some(query) == self.at[other])
    }
}
