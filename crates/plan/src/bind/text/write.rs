//! Prints INSERT, UPDATE, DELETE and MERGE, which the body of a routine can have.

use meridian_catalog::{ObjectId, Part, Relation, Sql, TableId, quote_ident};
use meridian_datum::{DataType, Result, SqlError};
use sqlparser::ast::{self, SetExpr, Statement, TableFactor};

use super::expr::{row_items, type_of_assigned};
use super::node::{Node, STEP};
use super::{Names, Writer};
use crate::bind::expr::strip_nested;
use crate::bind::insert::is_default;
use crate::bind::part::assigned_part;
use crate::bind::returning::VERSIONS;
use crate::bind::{name_of, names_of, pos, position_of};
use crate::parse::Overriding;
use crate::parse::markers::{current_of, inserts_defaults};
use crate::parse::returning::{of_merge, split};

/// The relation that a statement writes to.
struct Target {
    id: ObjectId,
    row: DataType,
}

/// A column that is assigned, or a part of one: its text, and the type that it takes.
type Place = (String, DataType);

fn unsupported() -> SqlError {
    SqlError::unsupported("this form of a write in stored SQL")
}

impl<'q> Writer<'_, 'q> {
    /// `names` says who sees the names in RETURNING.
    pub(super) fn write(&mut self, statement: &'q Statement, names: Names) -> Result<()> {
        let (depth, indent) = (self.levels.len(), self.indent);
        self.indent += STEP;
        let (target, returning) = match statement {
            Statement::Insert(insert) => (self.insert(insert)?, insert.returning.as_deref()),
            Statement::Update(update) => (self.update(update)?, update.returning.as_deref()),
            Statement::Delete(delete) => (self.delete(delete)?, delete.returning.as_deref()),
            Statement::Merge(merge) => (self.merge(merge)?, of_merge(merge)),
            _ => return Err(unsupported()),
        };
        if let Some((_, list @ [first, ..])) = returning.map(split) {
            self.key_word(" RETURNING", -STEP, STEP, 1);
            self.enter_versions(&target, first, depth)?;
            let outputs = self.outputs_of(list, self.findings.from(first), &[])?;
            self.output_list(&outputs, names, &[])?;
        }
        self.levels.truncate(depth);
        self.indent = indent;
        Ok(())
    }

    /// Makes the old and the new row visible, and prints their aliases. They go below the statement's own tables at
    /// `depth`, so that only qualified names find them.
    fn enter_versions(&mut self, target: &Target, first: &ast::SelectItem, depth: usize) -> Result<()> {
        let mut aliases = Vec::new();
        for (name, default) in self.findings.versions(first).into_iter().zip(VERSIONS) {
            let Some(name) = name else { continue };
            let (level, shown) = self.level_of_target(target.id, &name, true)?;
            self.levels.insert(depth, level);
            let alias = shown.filter(|shown| shown != default);
            aliases.extend(alias.map(|alias| format!("{} AS {alias}", default.to_uppercase())));
        }
        if !aliases.is_empty() {
            self.texts(&[" WITH (", &aliases.join(", "), ")"]);
        }
        Ok(())
    }

    /// Prints the target and makes its columns visible. `before_alias` is AS or nothing, between blanks.
    fn target(
        &mut self,
        name: &ast::ObjectName,
        alias: Option<&ast::Ident>,
        before_alias: &str,
    ) -> Result<Target> {
        let (id, own) = match self.findings.lookups.relation(name)? {
            Relation::Table(table) => (ObjectId::from(table.id), table.name.clone()),
            Relation::Object(view) => (view.id(), view.head().name.clone()),
            _ => return Err(unsupported()),
        };
        let (level, shown) = self.level_of_target(id, &alias.map_or(own, name_of), alias.is_some())?;
        self.levels.push(level);
        let mark = self.mark(id, Part::Whole);
        self.texts(&[if self.clauses.is_only(position_of(name)) { "ONLY " } else { "" }, &mark]);
        if let Some(alias) = shown {
            self.texts(&[before_alias, &alias]);
        }
        Ok(Target { id, row: self.ctx.snapshot.user_type(id.0).ok_or_else(unsupported)? })
    }

    fn target_item(&mut self, item: &TableFactor) -> Result<Target> {
        let TableFactor::Table { name, alias, .. } = item else { return Err(unsupported()) };
        self.target(name, alias.as_ref().map(|alias| &alias.name), " ")
    }

    /// Makes the other tables of an UPDATE or a DELETE visible.
    fn enter_items(&mut self, items: &'q [ast::TableWithJoins]) -> Result<()> {
        let level = self.level(items)?;
        self.levels.push(level);
        items.iter().try_for_each(|item| self.note_merged(item))
    }

    fn selection(&mut self, condition: Option<&'q ast::Expr>) -> Result<()> {
        if condition.and_then(current_of).is_some() {
            return Err(unsupported());
        }
        self.condition(" WHERE ", 1, condition)
    }

    /// The field of a row by its name.
    fn field_place(&mut self, row: &DataType, name: &str) -> Result<Place> {
        let row = row.base();
        let field = row.fields().iter().find(|field| field.name == name).ok_or_else(unsupported)?;
        Ok((self.field_name(&row, name), field.ty.clone()))
    }

    fn place(&mut self, target: &Target, name: &'q ast::ObjectName) -> Result<Place> {
        let (column, chain) = assigned_part(self.clauses, name)?;
        let (mut text, mut ty) = self.field_place(&target.row, &name_of(column))?;
        let mut container = None;
        for (at, access) in chain.iter().enumerate() {
            if let ast::AccessExpr::Dot(ast::Expr::Identifier(field)) = access {
                let (name, own) = self.field_place(&ty, &name_of(field))?;
                text.extend([".", &name]);
                (ty, container) = (own, None);
                continue;
            }
            // Only a chain that the statement's clauses hold has subscripts.
            let std::borrow::Cow::Borrowed(chain) = &chain else { return Err(unsupported()) };
            let chain: &'q [ast::AccessExpr] = chain;
            let ast::AccessExpr::Subscript(subscript) = &chain[at] else { return Err(unsupported()) };
            // Adjacent subscripts select from one value, and one slice among them makes the part an array.
            let (whole, is_slice) = container.get_or_insert((ty.base(), false));
            *is_slice |= matches!(subscript, ast::Subscript::Slice { .. });
            ty = match whole.element() {
                _ if *is_slice || *whole == DataType::Jsonb => whole.clone(),
                element => element.unwrap_or(DataType::Text),
            };
            let (node, before) = (self.subscript(subscript)?, std::mem::take(&mut self.out));
            self.node(&node, false)?;
            text.extend(["[", &std::mem::replace(&mut self.out, before), "]"]);
        }
        Ok((text, ty))
    }

    fn places(&mut self, target: &Target, names: &'q [ast::ObjectName]) -> Result<Vec<Place>> {
        names.iter().map(|name| self.place(target, name)).collect()
    }

    fn place_list(&mut self, places: &[Place]) {
        let texts: Vec<&str> = places.iter().map(|(text, _)| text.as_str()).collect();
        self.texts(&["(", &texts.join(", "), ")"]);
    }

    /// Prints the columns of an INSERT of `width` values. They are always listed, since the table may change.
    fn inserted_places(
        &mut self,
        target: &Target,
        names: &'q [ast::ObjectName],
        width: usize,
    ) -> Result<Vec<DataType>> {
        let mut places = self.places(target, names)?;
        if names.is_empty() {
            for field in target.row.fields().iter().take(width) {
                places.push(self.field_place(&target.row, &field.name)?);
            }
        }
        self.text(" ");
        self.place_list(&places);
        Ok(places.into_iter().map(|(_, ty)| type_of_assigned(&ty)).collect())
    }

    fn overriding(&mut self, position: u32) -> Result<()> {
        self.text(match self.clauses.overriding(position) {
            None => "",
            Some(Overriding::System) => " OVERRIDING SYSTEM VALUE",
            Some(Overriding::User) => " OVERRIDING USER VALUE",
        });
        Ok(())
    }

    /// A value that is assigned to a column of this type.
    fn assigned(&mut self, e: &'q ast::Expr, ty: &DataType) -> Result<()> {
        if is_default(e) {
            self.text("DEFAULT");
            return Ok(());
        }
        // The binder has bound a copy of a list with a star or a set-returning function.
        self.findings.expr(e).ok_or_else(unsupported)?;
        let node = self.typed_row(e, ty)?.map_or_else(|| self.coerced(e, &type_of_assigned(ty)), Ok)?;
        match &node {
            Node::Cast { input, implicit: true, .. } => self.node(input, true),
            _ => self.node(&node, true),
        }
    }

    fn values_row(&mut self, row: &'q [ast::Expr], types: &[DataType]) -> Result<()> {
        self.text("(");
        for (i, (e, ty)) in row.iter().zip(types).enumerate() {
            self.text(if i > 0 { ", " } else { "" });
            self.assigned(e, ty)?;
        }
        self.text(")");
        Ok(())
    }

    fn assignments(&mut self, target: &Target, list: &'q [ast::Assignment]) -> Result<()> {
        self.text(" SET ");
        for (i, assignment) in list.iter().enumerate() {
            self.text(if i > 0 { ", " } else { "" });
            let (names, values) = match (&assignment.target, strip_nested(&assignment.value)) {
                (ast::AssignmentTarget::ColumnName(name), _) => {
                    (std::slice::from_ref(name), vec![&assignment.value])
                }
                (ast::AssignmentTarget::Tuple(names), ast::Expr::Subquery(query)) => {
                    let places = self.places(target, names)?;
                    self.place_list(&places);
                    self.text(" = (");
                    self.nested(query, false)?;
                    self.text(")");
                    continue;
                }
                (ast::AssignmentTarget::Tuple(names), row) => {
                    (&names[..], row_items(row).ok_or_else(unsupported)?)
                }
            };
            for (i, (name, value)) in names.iter().zip(values).enumerate() {
                let (text, ty) = self.place(target, name)?;
                self.texts(&[if i > 0 { ", " } else { "" }, &text, " = "]);
                self.assigned(value, &ty)?;
            }
        }
        Ok(())
    }

    fn insert(&mut self, insert: &'q ast::Insert) -> Result<Target> {
        let ast::TableObject::TableName(name) = &insert.table else { return Err(unsupported()) };
        self.text(" INSERT INTO ");
        let target = self.target(name, insert.table_alias.as_ref().map(|alias| &alias.alias), " AS ")?;
        match insert.source.as_deref() {
            None => self.text(" DEFAULT VALUES"),
            Some(query) => {
                // The binder has noted the columns of every source but a plain VALUES.
                let width = self.findings.types(query).len();
                let rows = match &*query.body {
                    SetExpr::Values(values) if width == 0 => self.findings.expanded(values).rows.as_slice(),
                    _ => &[],
                };
                let width = rows.first().map_or(width, |row| row.content.len());
                let types = self.inserted_places(&target, &insert.columns, width)?;
                self.overriding(position_of(name))?;
                match rows.len() {
                    0 => {
                        self.text(" ");
                        self.inserted_query(query, &types)?;
                    }
                    1 => self.key_word("VALUES ", -STEP, STEP, 2),
                    _ => self.text(" VALUES "),
                }
                for (i, row) in rows.iter().enumerate() {
                    self.text(if i > 0 { ", " } else { "" });
                    self.values_row(&row.content, &types)?;
                }
            }
        }
        match &insert.on {
            None => Ok(target),
            Some(ast::OnInsert::OnConflict(conflict)) => self.on_conflict(&target, conflict).map(|()| target),
            Some(_) => Err(unsupported()),
        }
    }

    fn on_conflict(&mut self, target: &Target, conflict: &'q ast::OnConflict) -> Result<()> {
        self.text(" ON CONFLICT");
        match &conflict.conflict_target {
            None => {}
            Some(ast::ConflictTarget::OnConstraint(name)) => {
                let name = names_of(name)?.pop().unwrap_or_default();
                let name = self.constraint_name(target, &name)?;
                self.texts(&[" ON CONSTRAINT ", &name]);
            }
            Some(ast::ConflictTarget::Columns(names)) => match self.clauses.conflict_target(names) {
                Some(inference) => {
                    for (i, element) in inference.elements.iter().enumerate() {
                        self.text(if i > 0 { ", " } else { "(" });
                        self.index_element(target, element)?;
                    }
                    self.text(")");
                    self.condition(" WHERE ", 1, inference.predicate.as_ref())?;
                }
                None => {
                    let places = names.iter().map(|name| self.field_place(&target.row, &name_of(name)));
                    let places = places.collect::<Result<Vec<_>>>()?;
                    self.place_list(&places);
                }
            },
        }
        let ast::OnConflictAction::DoUpdate(update) = &conflict.action else {
            self.text(" DO NOTHING");
            return Ok(());
        };
        let (excluded, _) = self.level_of_target(target.id, "excluded", true)?;
        self.levels.push(excluded);
        self.text(" DO UPDATE");
        self.assignments(target, &update.assignments)?;
        self.condition(" WHERE ", 1, update.selection.as_ref())?;
        self.levels.pop();
        Ok(())
    }

    /// The mark of a constraint. The routine depends on it, so that a dump creates it first.
    fn constraint_name(&mut self, target: &Target, name: &str) -> Result<String> {
        let table = self.ctx.snapshot.table(TableId(target.id.0)).ok_or_else(unsupported)?;
        let index = table.all_indexes().find(|index| index.name == name).ok_or_else(unsupported)?;
        let part = if table.is_key(index) {
            Some(Sql::PRIMARY_KEY)
        } else {
            index.constraint_oid.map(Part::Constraint)
        };
        let number = self.reference(target.id, part.ok_or_else(unsupported)?);
        // Older nodes find the constraint by its name.
        let is_marked = self.ctx.snapshot.has(meridian_types::Gate::Sql6);
        Ok(if is_marked { format!("\"\0 {number}\"") } else { quote_ident(name) })
    }

    /// A column or an expression by which ON CONFLICT finds its index.
    fn index_element(&mut self, target: &Target, element: &'q ast::Expr) -> Result<()> {
        match strip_nested(element) {
            ast::Expr::Collate { expr, collation } => {
                self.index_element(target, expr)?;
                let collation = self.findings.lookups.collation(&names_of(collation)?)?;
                self.texts(&[" COLLATE ", &quote_ident(&collation)]);
            }
            ast::Expr::Identifier(name) => {
                let (text, _) = self.field_place(&target.row, &name_of(name))?;
                self.text(&text);
            }
            e => {
                let node = self.settled(e)?;
                self.text("(");
                self.node(&node, true)?;
                self.text(")");
            }
        }
        Ok(())
    }

    fn update(&mut self, update: &'q ast::Update) -> Result<Target> {
        use ast::UpdateTableFromKind::{AfterSet, BeforeSet};
        let from = match &update.from {
            None => &[][..],
            Some(BeforeSet(from) | AfterSet(from)) => from,
        };
        self.text(" UPDATE ");
        let target = self.target_item(&update.table.relation)?;
        self.enter_items(from)?;
        self.assignments(&target, &update.assignments)?;
        self.items(" FROM ", from)?;
        self.selection(update.selection.as_ref()).map(|()| target)
    }

    fn delete(&mut self, delete: &'q ast::Delete) -> Result<Target> {
        let (ast::FromTable::WithFromKeyword(tables) | ast::FromTable::WithoutKeyword(tables)) = &delete.from;
        let using = delete.using.as_deref().unwrap_or_default();
        self.text(" DELETE FROM ");
        let target = self.target_item(&tables.first().ok_or_else(unsupported)?.relation)?;
        self.enter_items(using)?;
        self.items(" USING ", using)?;
        self.selection(delete.selection.as_ref()).map(|()| target)
    }

    fn merge(&mut self, merge: &'q ast::Merge) -> Result<Target> {
        self.text(" MERGE INTO ");
        let target = self.target_item(&merge.table)?;
        let mut level = self.level(&[])?;
        self.add_item(&merge.source, &mut level)?;
        self.levels.push(level);
        if let TableFactor::NestedJoin { table_with_joins, .. } = &merge.source {
            self.note_merged(table_with_joins)?;
        }
        self.key_word(" USING ", -STEP, STEP, 2);
        self.factor(&merge.source)?;
        self.condition(" ON ", 2, Some(&merge.on))?;
        let by_source =
            merge.clauses.iter().any(|c| c.clause_kind == ast::MergeClauseKind::NotMatchedBySource);
        for clause in &merge.clauses {
            let words = match clause.clause_kind {
                ast::MergeClauseKind::Matched => " WHEN MATCHED",
                ast::MergeClauseKind::NotMatchedBySource => " WHEN NOT MATCHED BY SOURCE",
                _ if by_source => " WHEN NOT MATCHED BY TARGET",
                _ => " WHEN NOT MATCHED",
            };
            self.key_word(words, -STEP, STEP, 2);
            self.condition(" AND ", 3, clause.predicate.as_ref())?;
            self.key_word(" THEN ", -STEP, STEP, 3);
            self.merge_action(&target, &clause.action)?;
        }
        Ok(target)
    }

    fn merge_action(&mut self, target: &Target, action: &'q ast::MergeAction) -> Result<()> {
        match action {
            ast::MergeAction::DoNothing { .. } => self.text("DO NOTHING"),
            ast::MergeAction::Delete { .. } => self.text("DELETE"),
            ast::MergeAction::Update(update) => {
                let ast::MergeUpdateKind::Set(list) = &update.kind else { return Err(unsupported()) };
                self.text("UPDATE");
                self.assignments(target, list)?;
            }
            ast::MergeAction::Insert(insert) if inserts_defaults(insert) => {
                self.text("INSERT DEFAULT VALUES")
            }
            ast::MergeAction::Insert(insert) => {
                let ast::MergeInsertKind::Values(values) = &insert.kind else { return Err(unsupported()) };
                let row = &self.findings.expanded(values).rows.first().ok_or_else(unsupported)?.content;
                self.text("INSERT");
                let types = self.inserted_places(target, &insert.columns, row.len())?;
                self.overriding(pos(insert.insert_token.0.span))?;
                self.key_word(" VALUES ", -STEP, STEP, 4);
                self.values_row(row, &types)?;
            }
        }
        Ok(())
    }
}
