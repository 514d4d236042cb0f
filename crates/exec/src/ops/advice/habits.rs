//! What the application's statements rely on, as far as the cluster has seen them or stores them.

use std::collections::BTreeSet;

use meridian_catalog::{
    CatalogSnapshot, ColumnId, DatabaseId, Object, ObjectId, Part, Piece, Sql, TableDesc, TableId, objects,
    pieces,
};
use meridian_datum::Result;
use meridian_kv_api::LockWait;
use meridian_plan::{Accesses, PlannedStatement, without_literals};

use super::names;
use crate::context::Statement;
use crate::statements::plan_known_statements;

const GROUPS: &[&str] = &["group", "by"];
const ARBITERS: &[&str] = &["on", "constraint"];
const SKIPS: &[&str] = &["skip", "locked"];
const LOCKS: [&[&str]; 4] =
    [&["for", "update"], &["for", "share"], &["for", "no", "key"], &["for", "key", "share"]];
const ENDS_OF_ORDER: [&str; 5] = ["limit", "offset", "fetch", "for", "returning"];

#[derive(Default)]
pub(super) struct Habits {
    /// The tables whose primary keys stand for their other columns in a GROUP BY.
    grouped: BTreeSet<TableId>,
    /// The tables whose primary keys are named in an ON CONFLICT.
    upserted: BTreeSet<TableId>,
    /// The tables whose rows are locked by FOR UPDATE and its kin.
    locked: BTreeSet<TableId>,
    /// The tables that are read with SKIP LOCKED, and not within one value of their keys' first column.
    polled: BTreeSet<TableId>,
    /// The columns by which rows are sorted, or taken for earlier and later ones.
    ranked: BTreeSet<(TableId, ColumnId)>,
}

/// The words of a text, in lower case.
fn words(text: &str) -> Vec<String> {
    let all = text.split(|c: char| !c.is_alphanumeric() && c != '_');
    all.filter(|word| !word.is_empty()).map(str::to_lowercase).collect()
}

fn says(words: &[String], phrase: &[&str]) -> bool {
    words.windows(phrase.len()).any(|window| window == phrase)
}

/// The tokens within the parentheses with which `tokens` begin, or else the first one. A subquery has none.
fn operand<'t>(tokens: impl Iterator<Item = &'t str>, open: &str) -> Vec<&'t str> {
    let (mut found, mut depth) = (Vec::new(), 0);
    for token in tokens {
        match token {
            "select" => return Vec::new(),
            "(" | ")" => depth += if token == open { 1 } else { -1 },
            _ => found.push(token),
        }
        if depth <= 0 {
            break;
        }
    }
    found
}

/// The list of an ORDER BY, given the tokens behind these words.
fn sort_keys<'t>(tokens: &[&'t str]) -> Vec<&'t str> {
    let mut depth = 0;
    let is_in_list = |token: &&'t str| {
        depth += i32::from(*token == "(") - i32::from(*token == ")");
        depth >= 0 && !ENDS_OF_ORDER.contains(token)
    };
    tokens.iter().copied().take_while(is_in_list).collect()
}

/// The tokens between each SELECT and its FROM, to which a position in a GROUP BY or an ORDER BY may refer.
fn results<'t>(tokens: &[&'t str]) -> Vec<&'t str> {
    let queries = tokens.split(|token| *token == "select").skip(1);
    queries.flat_map(|query| query.iter().copied().take_while(|token| *token != "from")).collect()
}

/// A text without literals has `_` for a position.
fn is_position(token: &str) -> bool {
    token == "_" || token.parse::<u16>().is_ok()
}

/// The operands of `<` and its kin, BETWEEN, `min` and `max`, and the keys of each ORDER BY, also those behind an alias
/// or a position. They are in lower case, and keep their qualifiers.
fn ranked_names(text: &str) -> Vec<String> {
    let text = text.to_lowercase().replace('"', "").replace("<>", " ").replace(['<', '>'], " < ");
    let text = text.replace('(', " ( ").replace(')', " ) ");
    let all = text.split(|c: char| !c.is_alphanumeric() && !"_.$<()".contains(c));
    let tokens: Vec<&str> = all.filter(|token| !token.is_empty()).collect();
    let mut names: BTreeSet<&str> = BTreeSet::new();
    let mut has_position = false;
    for (at, token) in tokens.iter().copied().enumerate() {
        let (before, after) = (&tokens[..at], &tokens[at + 1..]);
        if matches!(token, "<" | "between") {
            names.extend(operand(before.iter().rev().copied().skip_while(|word| *word == "not"), ")"));
        }
        if matches!(token, "<" | "min" | "max") {
            names.extend(operand(after.iter().copied(), "("));
        }
        if token == "by" && before.ends_with(&["order"]) {
            let keys = sort_keys(after);
            has_position |= keys.iter().copied().any(is_position);
            names.extend(keys);
        }
    }
    if has_position {
        names.extend(results(&tokens));
    }
    let aliases = tokens.windows(3).filter(|words| words[1] == "as" && names.contains(&words[2]));
    aliases.map(|words| words[0]).chain(names.iter().copied()).map(str::to_owned).collect()
}

fn named_in<'a>(words: &[String], tables: &[&'a TableDesc]) -> Vec<&'a TableDesc> {
    // A quoted name may have several words, or none.
    let is_named = |table: &&TableDesc| {
        let name = self::words(&table.name);
        name.is_empty() || words.windows(name.len()).any(|window| window == name)
    };
    tables.iter().copied().filter(is_named).collect()
}

/// A stored text with the present names of relations and columns in place of their marks.
fn spelled(sql: &Sql, catalog: &CatalogSnapshot) -> String {
    let name = |number: usize| match *sql.refs.get(number)? {
        (id, Part::Column(column)) => catalog.column_name(id, column),
        (id, _) => objects::relation_name(catalog, id.0),
    };
    let mut text = String::new();
    for piece in pieces(&sql.text) {
        text.push_str(match piece {
            Piece::Text(own) => own,
            Piece::Reference(number) => name(number).unwrap_or(""),
            _ => "",
        });
    }
    text
}

/// `false` for a change of the schema, whose checks and policies only look like habits.
fn runs_query(text: &str) -> bool {
    // A comment may precede the first word.
    let words = words(&without_literals(text, usize::MAX));
    let words: Vec<&str> = words.iter().map(String::as_str).collect();
    matches!(words[..], ["select" | "with" | "insert" | "update" | "delete" | "merge", ..])
        || matches!(
            words[..],
            ["create", "global" | "local" | "temp" | "temporary" | "unlogged" | "table", ..]
        ) && words.contains(&"select")
}

fn may_matter(text: &str) -> bool {
    let words = words(text);
    [GROUPS, ARBITERS].iter().chain(&LOCKS).any(|phrase| says(&words, phrase))
        || !ranked_names(text).is_empty()
}

impl Habits {
    pub(super) async fn of(stmt: &Statement, database: DatabaseId, tables: &[&TableDesc]) -> Result<Habits> {
        let mut habits = Habits::default();
        plan_known_statements(stmt, may_matter, &mut |text, planned| match planned {
            Some(planned) => habits.note_plan(text, planned, tables),
            None if runs_query(text) => habits.note_unplanned(text, tables),
            None => {}
        })
        .await?;
        let catalog = &*stmt.catalog;
        let policies = tables.iter().flat_map(|table| &table.notes.security.policies);
        let conditions = policies.flat_map(|policy| policy.using.iter().chain(&policy.check));
        let mut texts: Vec<String> = conditions.map(|sql| spelled(sql, catalog)).collect();
        let stored = catalog.database_tables(database).filter_map(|table| table.materialized.as_ref());
        let mut views: Vec<&Sql> = stored.map(|view| &view.query).collect();
        for object in catalog.database_objects(database) {
            match object {
                Object::View(view) => views.push(&view.query),
                Object::Routine(routine) => {
                    // A literal may hold a statement for EXECUTE. But a semicolon in it, or in a comment, ends none.
                    let bodies = [routine.body.clone(), without_literals(&routine.body, usize::MAX)];
                    texts.extend(bodies.iter().flat_map(|body| body.split(';')).map(str::to_owned));
                }
                _ => {}
            }
        }
        for view in views {
            stmt.cancel.check()?;
            habits.note_text(&spelled(view, catalog), tables);
        }
        for text in texts.iter().filter(|text| may_matter(text)) {
            stmt.cancel.check()?;
            habits.note_unplanned(text, tables);
        }
        Ok(habits)
    }

    fn note_plan(&mut self, text: &str, planned: &PlannedStatement, tables: &[&TableDesc]) {
        let used: Vec<&TableDesc> =
            tables.iter().copied().filter(|table| planned.uses.contains(&ObjectId::from(table.id))).collect();
        self.note_ranks(text, &used);
        self.note_upserts(text, &used);
        self.grouped.extend(&planned.grouping_keys);
        if planned.locks_rows {
            let accesses = Accesses::of(planned);
            for (table, locking) in &accesses.locks {
                // A statement may poll all tenants, and then change the rows that it has found by their keys.
                let mut reads = accesses.reads.iter().filter(|read| read.table.id == table.id);
                let is_of_one_owner = reads.all(|read| {
                    let index = table.all_indexes().find(|index| index.id == read.index);
                    let first = index.and_then(|index| index.columns.first()).map(|part| part.column);
                    read.is_narrowed && first.is_some() && first == owner_of(table)
                });
                self.locked.insert(table.id);
                self.polled
                    .extend((locking.wait == LockWait::SkipLocked && !is_of_one_owner).then_some(table.id));
            }
        }
    }

    /// A text without a plan counts for all the tables that it names.
    fn note_unplanned(&mut self, text: &str, tables: &[&TableDesc]) {
        let words = words(text);
        // Positions, stars and aliases can all stand for a key, so any grouping counts.
        if says(&words, GROUPS) {
            self.grouped.extend(named_in(&words, tables).iter().map(|table| table.id));
        }
        self.note_text(text, tables);
    }

    /// Notes all habits but the grouping, which the catalog knows exactly for a view.
    fn note_text(&mut self, text: &str, tables: &[&TableDesc]) {
        let words = words(text);
        let named = named_in(&words, tables);
        self.note_ranks(text, &named);
        self.note_upserts(text, &named);
        let locks = LOCKS.iter().any(|lock| says(&words, lock));
        for table in named {
            self.locked.extend(locks.then_some(table.id));
            let owner = owner_of(table).map(|column| table.part_name(table.ordinal(column)).to_lowercase());
            let is_of_one_owner = owner.is_some_and(|name| condition_of_poll(&words).contains(&name));
            self.polled.extend((says(&words, SKIPS) && !is_of_one_owner).then_some(table.id));
        }
    }

    /// A name counts for each of a statement's tables that has such a column, unless its qualifier is one of them.
    fn note_ranks(&mut self, text: &str, tables: &[&TableDesc]) {
        for name in ranked_names(text) {
            let mut parts = name.rsplit('.');
            let (column, qualifier) = (parts.next().unwrap_or(""), parts.next().unwrap_or(""));
            let is_meant = |table: &TableDesc| table.name.to_lowercase() == qualifier;
            let means_any = !tables.iter().copied().any(is_meant);
            for table in tables.iter().copied().filter(|table| means_any || is_meant(table)) {
                let found = table.columns.iter().filter(|own| own.name.to_lowercase() == column);
                self.ranked.extend(found.map(|own| (table.id, own.id)));
            }
        }
    }

    /// A longer key under the same name would miss the conflict with a row of another tenant.
    fn note_upserts(&mut self, text: &str, tables: &[&TableDesc]) {
        let all = words(text);
        for table in tables {
            let name = words(&table.primary.name);
            let mut phrase: Vec<&str> = ARBITERS.to_vec();
            phrase.extend(name.iter().map(String::as_str));
            self.upserted.extend(says(&all, &phrase).then_some(table.id));
        }
    }

    /// `true` if a statement would answer otherwise once the column's values no longer ascend with time.
    pub(super) fn needs_order(&self, table: TableId, column: ColumnId) -> bool {
        self.ranked.contains(&(table, column))
    }

    /// `true` if a statement or a view would fail under a longer primary key.
    pub(super) fn needs_key(&self, catalog: &CatalogSnapshot, table: &TableDesc) -> bool {
        self.grouped.contains(&table.id)
            || self.upserted.contains(&table.id)
            || catalog.users(table.id.into()).iter().any(|user| user.to.1 == Sql::PRIMARY_KEY)
    }

    pub(super) fn locks(&self, table: &TableDesc) -> bool {
        self.locked.contains(&table.id)
    }

    /// `true` for a table that is polled across all tenants, in the order of its ids.
    pub(super) fn is_queue(&self, table: &TableDesc) -> bool {
        self.polled.contains(&table.id) || names::means_queue(&table.name)
    }
}

/// The words of the WHERE clause before a SKIP LOCKED.
fn condition_of_poll(words: &[String]) -> &[String] {
    let end = words.iter().position(|word| word == "skip").unwrap_or(0);
    let query = words[..end].rsplit(|word| word == "select").next().unwrap_or_default();
    let condition = query.split(|word| word == "where").nth(1).unwrap_or_default();
    condition.split(|word| word == "order").next().unwrap_or_default()
}

/// The first column of a key of several, which may be a tenant.
fn owner_of(table: &TableDesc) -> Option<ColumnId> {
    table.primary.columns.first().filter(|_| table.primary.columns.len() > 1).map(|part| part.column)
}

#[cfg(test)]
mod tests {
    use super::runs_query;

    #[test]
    fn a_comment_does_not_decide_whether_a_statement_is_a_query() {
        assert!(runs_query("/* app */ SELECT * FROM t FOR UPDATE"));
        assert!(runs_query("-- name: Poll\nselect * from t for update"));
        assert!(!runs_query("/* update */ ALTER TABLE t ADD CHECK (a < b)"));
    }
}
