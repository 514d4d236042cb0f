//! Protects the definitions that are not stored by number from changes that would give them another meaning.
//!
//! Before cluster version 4, views named the columns of a function's result by position, and bodies without quotes were
//! stored as text. Neither says which columns it needs, so the guesses here err on the side of refusing. Checks,
//! indexes, generated columns and those older views have the fields of rows by name.

use std::collections::BTreeSet;

use meridian_catalog::{
    CatalogSnapshot, ColumnId, ColumnList, Listed, Object, ObjectId, Part, Piece, Returns, RoutineDesc, Sql,
    TableId, pieces,
};
use meridian_datum::{Result, SqlError, SqlState};

use super::DdlBinder;
use crate::ddl::AlterAction;

fn is_letter(c: char) -> bool {
    c.is_alphanumeric() || c == '_'
}

/// `true` if the text has the word, in any case.
pub(super) fn mentions(text: &str, word: &str) -> bool {
    let (text, word) = (text.to_lowercase(), word.to_lowercase());
    text.match_indices(&word)
        .any(|(at, _)| !text[..at].ends_with(is_letter) && !text[at + word.len()..].starts_with(is_letter))
}

/// `true` if a stored expression selects a field of this name.
fn selects_field(text: &str, name: &str) -> bool {
    let field = format!(".{}", meridian_catalog::quote_ident(name));
    text.match_indices(&field).any(|(at, _)| {
        let (before, after) = (&text[..at], &text[at + field.len()..]);
        ends_with_value(before) && !after.starts_with(is_letter) && !ends_in_string(before)
    })
}

/// `true` if a text ends within a string constant. A JSON path or a pattern there may look like a field.
fn ends_in_string(text: &str) -> bool {
    let open = text.chars().fold(None, |open: Option<char>, c| match open {
        None => Some(c).filter(|c| matches!(c, '\'' | '"')),
        Some(quote) => Some(quote).filter(|quote| *quote != c),
    });
    open == Some('\'')
}

/// `true` if a text ends with `(x)`, `x[1]` or a field of these, and not with the name of a table or a schema.
fn ends_with_value(mut text: &str) -> bool {
    while !text.ends_with([')', ']']) {
        while let Some((before, _)) = text.strip_suffix('"').and_then(|quoted| quoted.rsplit_once('"')) {
            text = before;
        }
        let Some(before) = text.trim_end_matches(is_letter).strip_suffix('.') else { return false };
        text = before;
    }
    true
}

/// `true` if a stored expression may have a constant of a composite type, or a ROW.
fn has_row(text: &str) -> bool {
    ["ROW(", "'(", "'{\"(", "'{("].iter().any(|start| text.contains(*start))
}

/// `true` if a stored query has the whole row of an item with this alias, at a place that `counts` by the texts before
/// and behind it.
fn reads_whole_row(text: &str, alias: &str, counts: impl Fn(&str, &str) -> bool) -> bool {
    let row = crate::parse::markers::whole_row().to_string();
    text.match_indices(row.as_str()).any(|(at, _)| {
        // In a select list, a mark stands between a qualifier and its name.
        let qualifier = text[..at].trim_end_matches("\0~").strip_suffix('.');
        qualifier.and_then(|own| own.strip_suffix(alias)).is_some_and(|before| !before.ends_with(is_letter))
            && counts(&text[..at], &text[at + row.len()..])
    })
}

/// `true` if a query may use all fields in the whole row of a join that has the columns of `relation`.
fn reads_all_of_join(sql: &Sql, relation: ObjectId) -> bool {
    let is_relation = |listed: &Listed| match listed {
        Listed::Row { reference, .. } => sql.refs.get(*reference).is_some_and(|(id, _)| *id == relation),
        _ => false,
    };
    // A select list may only hand the row to a query that selects a field of it.
    let selects_fields = sql.text.contains(").");
    let uses_all = |before: &str, behind: &str| {
        if before.ends_with("\0~") { !selects_fields } else { !behind.starts_with(").") }
    };
    let is_read = |pair: &[Piece<'_>]| {
        let [Piece::Text(before), Piece::Columns(mark)] = pair else { return false };
        let Some((_, alias)) = before.rsplit_once(") ") else { return false };
        let list = ColumnList::of(&mark.replace("\"\"", "\"")).unwrap_or_default();
        // The other lists belong to a function or to a ROW.
        let is_of_join = !list.0.iter().any(|listed| matches!(listed, Listed::End | Listed::Padding));
        is_of_join
            && list.0.iter().any(is_relation)
            && reads_whole_row(&sql.text, alias.trim_end_matches('('), uses_all)
    };
    pieces(&sql.text).windows(2).any(is_read)
}

/// `true` if a query may look for a field of this name in the whole row of a join that has the columns of `relation`.
/// A join with a list of aliases does not count, because the list keeps its names apart from later ones.
/// Nor does one that has merged the column `renamed` into another, or shows it under an alias.
fn reads_field_of_join(
    sql: &Sql,
    relation: ObjectId,
    renamed: Option<&str>,
    name: &str,
    snapshot: &CatalogSnapshot,
) -> bool {
    let object = |number: usize| sql.refs.get(number).copied();
    let is_relation = |listed: &Listed| match listed {
        Listed::Row { reference, .. } => object(*reference).is_some_and(|(id, _)| id == relation),
        _ => false,
    };
    let has_field = |pair: &[Piece<'_>]| {
        let [Piece::Text(before), Piece::Columns(mark)] = pair else { return false };
        let Some((_, alias)) = before.rsplit_once(") ") else { return false };
        let list = ColumnList::of(&mark.replace("\"\"", "\"")).unwrap_or_default();
        let entries = list.entries(snapshot, &object, &|_, own| own.to_owned());
        let is_shown = |column: &str| {
            entries
                .iter()
                .any(|(own, stored, _)| own == column && stored.is_some_and(|(id, _)| id == relation))
        };
        list.0.first() == Some(&Listed::IfRepeated)
            && list.0.iter().any(is_relation)
            && reads_whole_row(&sql.text, alias, |_, _| true)
            && entries.iter().any(|(own, ..)| own == name)
            && renamed.is_none_or(is_shown)
    };
    let reads_names =
        sql.text.contains("json") || sql.text.contains("hstore") || selects_field(&sql.text, name);
    reads_names && pieces(&sql.text).windows(2).any(has_field)
}

impl DdlBinder<'_> {
    fn routines_using(&self, id: ObjectId) -> impl Iterator<Item = &RoutineDesc> {
        let snapshot = self.ctx.snapshot;
        snapshot.users(id).iter().filter_map(move |user| match snapshot.object(user.from.0)? {
            Object::Routine(routine) => Some(&**routine),
            _ => None,
        })
    }

    /// The routines whose bodies are stored as text and use a relation or a type.
    fn text_bodies(&self, id: ObjectId) -> impl Iterator<Item = &RoutineDesc> {
        self.routines_using(id).filter(move |routine| routine.named_in_text().contains(&id))
    }

    /// The definitions that may need a column of a relation or a composite type without saying so.
    pub(super) fn unnumbered_users(&self, id: ObjectId, column: ColumnId) -> Vec<(ObjectId, Part)> {
        let snapshot = self.ctx.snapshot;
        let name = snapshot.column_name(id, column).unwrap_or_default();
        let bodies = self.text_bodies(id).filter(|r| mentions(&r.body, name) || inserts_by_position(&r.body));
        let mut users: Vec<_> = bodies.map(|routine| (routine.head.id, Part::Whole)).collect();
        let gives_rows = |routine: &&RoutineDesc| match &routine.returns {
            Returns::RowOf(relation) => *relation == id,
            Returns::Value(ty) => ty.oid() == id.0,
            Returns::Trigger | Returns::EventTrigger => false,
        };
        let callers = self.routines_using(id).filter(gives_rows).flat_map(|r| snapshot.users(r.head.id));
        users.extend(callers.map(|caller| caller.from).filter(|caller| self.is_positional(*caller)));
        users.sort_unstable();
        users.dedup();
        users
    }

    /// `true` for a view or a policy that may name the columns of a function's result by position.
    fn is_positional(&self, (id, part): (ObjectId, Part)) -> bool {
        let is_old = |sql: &Sql| sql.text.contains(meridian_catalog::ROUTINE_MARK) && !sql.states_columns();
        match (self.ctx.snapshot.object(id), self.ctx.snapshot.table(TableId(id.0)), part) {
            (Some(Object::View(view)), _, Part::Whole) => is_old(&view.query),
            (_, Some(table), Part::Whole) => table.materialized.as_ref().is_some_and(|m| is_old(&m.query)),
            (_, Some(table), Part::Policy(oid)) => {
                let policies = table.notes.security.policies.iter().filter(|policy| policy.oid == oid);
                policies.flat_map(|policy| policy.using.iter().chain(&policy.check)).any(is_old)
            }
            _ => false,
        }
    }

    /// Refuses to rename an object, or a column of it, while a body that is stored as text has that name in it.
    pub(super) fn refuse_rename_in_text(&self, id: ObjectId, name: &str) -> Result<()> {
        let Some(routine) = self.text_bodies(id).find(|routine| mentions(&routine.body, name)) else {
            return Ok(());
        };
        let routine = self.describe((routine.head.id, Part::Whole));
        let message = format!("cannot rename \"{name}\" because the body of {routine} is stored as text");
        Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message).with_hint(
            "Repeat its CREATE OR REPLACE after the cluster's upgrade, or drop it and create it again after the rename.",
        ))
    }

    /// Refuses to rename a field of a row type or a composite type that a definition may have by name.
    pub(super) fn refuse_field_rename(&self, id: ObjectId, name: &str) -> Result<()> {
        self.refuse_rename_in_text(id, name)?;
        let snapshot = self.ctx.snapshot;
        let has_values = |object: Option<&Object>, part| match object {
            Some(object) => matches!(object, Object::Type(_) | Object::Routine(_) | Object::View(_)),
            None => matches!(part, Part::Column(_)),
        };
        let sources = self.with_dependents(id, has_values);
        let users = sources.iter().flat_map(|id| snapshot.users(*id)).map(|user| user.from.0);
        let selects = |text: &&str| selects_field(text, name);
        let mut users = users.filter(|user| *user != id);
        let Some(user) = users.find(|user| self.expressions_of(*user).iter().any(selects)) else {
            return Ok(());
        };
        let user = self.describe((user, Part::Whole));
        let message =
            format!("cannot rename field \"{name}\" because an expression of {user} has it by name");
        Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message)
            .with_hint("Drop the definition that has the expression, and create it again after the rename."))
    }

    /// Refuses a name for a column of a relation if it would hide a field in the whole row of a join.
    /// `renamed` is the column's present name, unless the column is new. A new one must not widen such a row either.
    pub(super) fn refuse_namesake_in_join(
        &self,
        id: ObjectId,
        renamed: Option<&str>,
        name: &str,
    ) -> Result<()> {
        let snapshot = self.ctx.snapshot;
        // A view is listed once for each column that it uses.
        let users: BTreeSet<ObjectId> = snapshot.users(id).iter().map(|user| user.from.0).collect();
        let is_widened = |user: &ObjectId| {
            renamed.is_none() && self.queries_of(*user).into_iter().any(|sql| reads_all_of_join(sql, id))
        };
        if let Some(user) = users.iter().copied().find(is_widened) {
            let user = self.describe((user, Part::Whole));
            let message = format!(
                "cannot add column \"{name}\" because {user} reads the whole row of a join that would gain it"
            );
            return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message)
                .with_hint("Use a subquery in place of the join: (SELECT * FROM a JOIN b ...) AS j."));
        }
        let reads_field = |user: &ObjectId| {
            self.queries_of(*user)
                .into_iter()
                .any(|sql| reads_field_of_join(sql, id, renamed, name, snapshot))
        };
        let Some(user) = users.into_iter().find(reads_field) else { return Ok(()) };
        let user = self.describe((user, Part::Whole));
        let message = format!(
            "cannot name a column \"{name}\" because {user} reads the whole row of a join that has that name"
        );
        Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message)
            .with_hint("Give the join a list of column aliases, or use a subquery in its place."))
    }

    /// The stored queries of a view, a routine, a materialized view or a table's policies.
    fn queries_of(&self, id: ObjectId) -> Vec<&Sql> {
        let mut queries: Vec<&Sql> = Vec::new();
        match self.ctx.snapshot.object(id) {
            Some(Object::Routine(routine)) => queries.extend(routine.bound_body()),
            Some(Object::View(view)) => queries.push(&view.query),
            _ => {}
        }
        if let Some(table) = self.ctx.snapshot.table(TableId(id.0)) {
            queries.extend(table.materialized.iter().map(|m| &m.query));
            queries.extend(table.notes.security.policies.iter().flat_map(|p| p.using.iter().chain(&p.check)));
        }
        queries
    }

    /// Refuses to drop a field while a default, a check, an index or a trigger may have a constant or a ROW of one of
    /// the `types`. Their texts have the fields by position, so the later fields would get other values.
    /// A domain's check may also have the field by name.
    pub(super) fn refuse_field_drop(&self, types: &[ObjectId], name: &str) -> Result<()> {
        let snapshot = self.ctx.snapshot;
        let needs_field = |(id, part): &(ObjectId, Part)| match (snapshot.object(*id), part) {
            (Some(Object::Routine(routine)), _) => {
                routine.parameters.iter().filter_map(|p| p.default.as_deref()).any(has_row)
            }
            (Some(Object::Type(ty)), _) => ty.domain().is_some_and(|domain| {
                domain.default.as_deref().is_some_and(has_row)
                    || domain.checks.iter().any(|c| has_row(&c.expr) || selects_field(&c.expr, name))
            }),
            (None, Part::Default(_) | Part::Constraint(_) | Part::Index(_) | Part::Trigger(_)) => {
                self.expressions_of(*id).into_iter().any(has_row)
            }
            _ => false,
        };
        // The list also has the tables with columns of these types.
        let types = types.iter().filter(|id| snapshot.object(**id).is_some());
        let mut users = types.flat_map(|id| snapshot.users(*id)).map(|user| user.from);
        let Some(user) = users.find(needs_field) else { return Ok(()) };
        let what =
            format!("dropping a field while {} has it, or a constant of its type,", self.describe(user));
        Err(SqlError::unsupported(what).with_hint("Drop that definition, and create it again afterwards."))
    }

    /// Like [`Self::refuse_field_drop`], for a column of a table. Most of its users never name its row type.
    pub(super) fn refuse_row_constants(&self, table: ObjectId) -> Result<()> {
        let snapshot = self.ctx.snapshot;
        let Some(row) = snapshot.user_type(table.0).map(|row| row.stored_name()) else { return Ok(()) };
        let has_own_row = |text: &str| text.contains(row.as_str()) && has_row(text);
        let needs_columns = |(id, part): &(ObjectId, Part)| match (snapshot.object(*id), part) {
            (Some(Object::Routine(routine)), _) => routine.parameters.iter().any(|p| {
                let is_row = p.ty.user_type().is_some_and(|ty| ty.oid == table.0);
                p.default.as_deref().is_some_and(|text| is_row && has_row(text) || has_own_row(text))
            }),
            (_, Part::Default(_) | Part::Constraint(_) | Part::Index(_) | Part::Trigger(_)) => {
                self.expressions_of(*id).into_iter().any(has_own_row)
            }
            _ => false,
        };
        let mut users = snapshot.users(table).iter().map(|user| user.from);
        let Some(user) = users.find(needs_columns) else { return Ok(()) };
        let what = format!(
            "dropping a column while {} has a constant or a ROW of its table's type",
            self.describe(user)
        );
        Err(SqlError::unsupported(what).with_hint("Drop that definition, and create it again afterwards."))
    }

    /// The stored expressions of a table, a view, a domain or a routine.
    fn expressions_of(&self, id: ObjectId) -> Vec<&str> {
        let mut texts: Vec<&str> = Vec::new();
        if let Some(Object::Type(ty)) = self.ctx.snapshot.object(id) {
            texts.extend(ty.domain().into_iter().flat_map(|domain| &domain.checks).map(|check| &*check.expr));
        }
        // Queries have fields by name if an earlier release stored them, or if the row is that of a view or a join.
        if let Some(Object::Routine(routine)) = self.ctx.snapshot.object(id) {
            let row = crate::parse::markers::whole_row().value;
            texts.extend(routine.bound_body().map(|sql| &*sql.text).filter(|text| text.contains(&row)));
        }
        if let Some(Object::View(view)) = self.ctx.snapshot.object(id) {
            texts.push(&view.query.text);
        }
        if let Some(table) = self.ctx.snapshot.table(TableId(id.0)) {
            texts.extend(table.materialized.iter().map(|m| &*m.query.text));
            let policies = table.notes.security.policies.iter();
            texts.extend(policies.flat_map(|p| p.using.iter().chain(&p.check)).map(|sql| &*sql.text));
            texts.extend(table.checks.iter().map(|check| &*check.expr));
            texts.extend(table.columns.iter().filter_map(|column| column.default.as_deref()));
            texts.extend(table.expressions().map(|e| &*e.text));
            texts.extend(table.indexes.iter().filter_map(|index| index.predicate.as_deref()));
            texts.extend(table.notes.triggers.iter().filter_map(|trigger| trigger.condition.as_deref()));
            texts.extend(table.partitioning.iter().flat_map(|p| &p.keys).filter_map(|key| match key {
                meridian_catalog::PartitionKey::Expression { text, .. } => Some(text.as_str()),
                meridian_catalog::PartitionKey::Column(_) => None,
            }));
        }
        texts
    }

    /// [`Self::refuse_rename_in_text`] and [`Self::refuse_namesake_in_join`] for the actions of ALTER TABLE.
    pub(super) fn refuse_renames_in_text(
        &self,
        table: &meridian_catalog::TableDesc,
        actions: &[AlterAction],
    ) -> Result<()> {
        actions.iter().try_for_each(|action| match action {
            AlterAction::RenameTable { .. } => self.refuse_rename_in_text(table.id.into(), &table.name),
            AlterAction::RenameColumn { column, name, .. } if *name != table.columns[*column].name => {
                let from: &str = &table.columns[*column].name;
                self.refuse_namesake_in_join(table.id.into(), Some(from), name)?;
                self.refuse_field_rename(table.id.into(), from)
            }
            AlterAction::AddColumn { column, .. } => {
                self.refuse_namesake_in_join(table.id.into(), None, &column.name)
            }
            _ => Ok(()),
        })
    }
}

/// `true` if a statement of the body is an INSERT without a list of columns, or a MERGE that inserts.
fn inserts_by_position(body: &str) -> bool {
    use sqlparser::ast::Statement;
    let by_position = |statement: &crate::parse::ParsedStatement| match &*statement.syntax {
        crate::parse::Syntax::Ast(Statement::Insert(insert)) => insert.columns.is_empty(),
        _ => mentions(&statement.text, "insert"),
    };
    crate::parse::parse(body).is_ok_and(|statements| statements.iter().any(by_position))
}
