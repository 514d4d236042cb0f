//! CREATE VIEW and ALTER VIEW.

use std::collections::HashSet;
use std::sync::Arc;

use meridian_catalog::{Head, Notes, Object, ObjectId, Relation, ViewColumn, ViewDesc};
use meridian_datum::{DataType, Result, SqlError, SqlState};
use sqlparser::ast;

use super::DdlBinder;
use crate::bind::resolver::undefined_schema;
use crate::bind::{At, undefined_table};
use crate::ddl::{Ddl, NewColumn};
use crate::parse::{AlterView, CreateView, TableName, ViewAction};

impl DdlBinder<'_> {
    pub(super) fn create_view(&mut self, v: &CreateView) -> Result<Ddl> {
        for (name, value) in &v.options {
            check_option(name, Some(value))?;
        }
        let (mut columns, query, collations) = self.view_query(v)?;
        let (parts, at) = (&v.name.parts, v.name.position);
        let shows_temporary = query.refs.iter().any(|(id, _)| id.is_temporary());
        if shows_temporary && !v.is_temporary {
            self.effects.notices.push(format!("view \"{}\" will be a temporary view", v.name.last()));
        }
        let (schema, name) = if v.is_temporary || shows_temporary {
            self.temporary_relation(parts, at)?
        } else {
            self.place_of(parts).at(at)?
        };
        let known = match self.ctx.snapshot.relation_in(schema, &name) {
            None => None,
            Some(_) if !v.or_replace => return self.already_exists(schema, &name, false),
            Some(Relation::Object(Object::View(view))) => Some(view),
            Some(_) => return self.name_taken(schema, &name, Some(no_view(&name))),
        };
        let base = v.query.query().and_then(|query| self.resolver.base_of(query));
        if base.is_none() {
            columns.iter_mut().for_each(|c| c.source = None);
        }
        if v.check_option.is_some() && base.is_none() {
            return Err(not_updatable());
        }
        let mut head = match &known {
            Some(view) => view.head.clone(),
            None => Head { id: ObjectId(0), schema, name, owner: String::new(), notes: Notes::default() },
        };
        head.set_field_collations(collations);
        let (check_option, options) = (v.check_option, v.options.clone());
        let mut view = ViewDesc { head, columns, query, check_option, base, options };
        let Some(known) = known else { return Ok(Ddl::CreateObject(Object::View(Arc::new(view)))) };
        check_columns(&known.columns, &view.columns)?;
        for column in view.columns.iter().skip(known.columns.len()) {
            self.refuse_namesake_in_join(known.head.id, None, &column.name)?;
        }
        // Views of earlier releases may lack the collations of their columns, and get them in this way.
        let differs = |at: &usize| {
            known.head.field_collation(*at).is_some_and(|own| Some(own) != view.head.field_collation(*at))
        };
        if let Some(at) = (0..known.columns.len()).find(differs) {
            let message = format!("cannot change collation of view column \"{}\"", known.columns[at].name);
            return Err(SqlError::new(SqlState::INVALID_TABLE_DEFINITION, message));
        }
        for (column, known) in view.columns.iter_mut().zip(&known.columns) {
            column.default.clone_from(&known.default);
        }
        self.may_create(view.head.schema.into())?;
        Ok(Ddl::ReplaceObject(Object::View(Arc::new(view))))
    }

    /// The columns of a view to be, the text of its query, and the stored names of the columns' collations.
    pub(super) fn view_query(
        &mut self,
        v: &CreateView,
    ) -> Result<(Vec<ViewColumn>, meridian_catalog::Sql, Vec<Option<String>>)> {
        let query = v.query.query().ok_or_else(|| SqlError::internal("a view has a query"))?;
        let query = &crate::bind::stars::with_marked_rows(query);
        let (bound, findings) = self.with_binder(|b| b.defining().query_with_findings(query))?;
        let invalid = |state, message: String| Err(SqlError::new(state, message));
        if bound.rel.has_modify() || self.draft.ctes.iter().any(crate::logical::Rel::has_modify) {
            let message = "views must not contain data-modifying statements in WITH".to_owned();
            return invalid(SqlState::FEATURE_NOT_SUPPORTED, message);
        }
        // They are bound again with the text.
        self.draft.ctes.clear();
        self.params.refuse_any()?;
        if v.columns.len() > bound.columns.len() {
            let message = "CREATE VIEW specifies more column names than columns".to_owned();
            return invalid(SqlState::SYNTAX_ERROR, message);
        }
        let mut names: Vec<String> = bound.columns.iter().map(|c| c.name.clone()).collect();
        for (name, (given, _)) in names.iter_mut().zip(&v.columns) {
            name.clone_from(given);
        }
        let mut seen = HashSet::new();
        if let Some(name) = names.iter().find(|name| !seen.insert(name.as_str())) {
            let message = format!("column \"{name}\" specified more than once");
            return invalid(SqlState::DUPLICATE_COLUMN, message);
        }
        if let Some((c, name)) = bound.columns.iter().zip(&names).find(|(c, _)| is_pseudo_type(&c.ty)) {
            let message = format!("column \"{name}\" has pseudo-type {}", c.ty);
            return invalid(SqlState::INVALID_TABLE_DEFINITION, message);
        }
        let mut sql = self.with_binder(|b| b.view_text(query, &findings, &names))?;
        if self.ctx.snapshot.has(meridian_types::Gate::Sql4) {
            let origin = |c: &crate::bind::query::OutCol| {
                (ObjectId(c.origin.0), c.source().unwrap_or(meridian_catalog::ColumnId(0)))
            };
            sql.origins = bound.columns.iter().map(origin).collect();
        }
        // The text has to read back as the same query before anything depends on it.
        let again =
            self.with_binder(|b| b.defining().load_query(&sql, |b, query| b.query_with_findings(query)));
        let (again, its_findings) = again.map_err(SqlError::without_position)?;
        self.draft.size.view(&again.rel)?;
        findings.check_read_back(&its_findings)?;
        self.draft.ctes.clear();
        let same = |(a, b): (&crate::bind::query::OutCol, &crate::bind::query::OutCol)| a.ty == b.ty;
        if again.columns.len() != names.len() || !bound.columns.iter().zip(&again.columns).all(same) {
            return Err(crate::bind::text::departs().with_detail("Its columns would have other types."));
        }
        let types: Vec<_> = self.with_binder(|b| bound.columns.iter().map(|c| b.declared_type(c)).collect());
        let column = |(at, (c, name)): (usize, (crate::bind::query::OutCol, String))| ViewColumn {
            name,
            ty: types[at].clone(),
            source: c.source(),
            default: None,
        };
        let columns: Vec<ViewColumn> =
            bound.columns.iter().cloned().zip(names).enumerate().map(column).collect();
        let both = bound.columns.iter().zip(&columns);
        let collations: Result<_> =
            self.with_binder(|b| both.map(|(out, c)| b.output_collation(out, &c.ty)).collect());
        Ok((columns, sql, collations?))
    }

    /// The view that a statement is about. `None`: there is none, and IF EXISTS was said.
    fn altered_view(&mut self, name: &TableName, if_exists: bool) -> Result<Option<Arc<ViewDesc>>> {
        match self.resolver.find_relation(&name.parts)? {
            Some(Relation::Object(Object::View(view))) => Ok(Some(view)),
            Some(_) => Err(no_view(name.parts.last().map_or("", String::as_str))),
            None if if_exists => {
                let full = name.parts.join(".");
                self.effects.notices.push(format!("relation \"{full}\" does not exist, skipping"));
                Ok(None)
            }
            None => Err(undefined_table(&name.parts).at(name.position)),
        }
    }

    pub(super) fn alter_view(&mut self, v: &AlterView) -> Result<Ddl> {
        let Some(view) = self.altered_view(&v.name, v.if_exists)? else { return Ok(Ddl::Nothing) };
        let mut next = ViewDesc::clone(&view);
        let snapshot = self.ctx.snapshot;
        match &v.action {
            ViewAction::Rename(name) => {
                if snapshot.relation_in(view.head.schema, name).is_some() {
                    let message = format!("relation \"{name}\" already exists");
                    return Err(SqlError::new(SqlState::DUPLICATE_TABLE, message));
                }
                self.refuse_rename_in_text(view.head.id, &view.head.name)?;
                next.head.name.clone_from(name);
            }
            ViewAction::RenameColumn { from, to } => {
                let column = next.columns.iter().position(|c| c.name == *from);
                let Some(column) = column else {
                    let message = format!("column \"{from}\" does not exist");
                    return Err(SqlError::new(SqlState::UNDEFINED_COLUMN, message));
                };
                if next.columns.iter().any(|c| c.name == *to) {
                    let message =
                        format!("column \"{to}\" of relation \"{}\" already exists", view.head.name);
                    return Err(SqlError::new(SqlState::DUPLICATE_COLUMN, message));
                }
                self.refuse_field_rename(view.head.id, from)?;
                self.refuse_namesake_in_join(view.head.id, Some(from.as_str()), to)?;
                next.columns[column].name.clone_from(to);
            }
            ViewAction::SetSchema(name) => {
                let schema = snapshot.database(self.ctx.database).and_then(|d| snapshot.schema(d.id, name));
                let schema = schema.ok_or_else(|| undefined_schema(name))?;
                if schema.id != view.head.schema && snapshot.relation_in(schema.id, &view.head.name).is_some()
                {
                    let message =
                        format!("relation \"{}\" already exists in schema \"{name}\"", view.head.name);
                    return Err(SqlError::new(SqlState::DUPLICATE_TABLE, message));
                }
                next.head.schema = schema.id;
            }
            ViewAction::SetOptions(options) => {
                for (name, value) in options {
                    if name == "check_option" {
                        next.check_option =
                            value.as_deref().map(crate::parse::check_option_named).transpose()?;
                        if next.check_option.is_some() && next.base.is_none() {
                            return Err(not_updatable());
                        }
                        continue;
                    }
                    check_option(name, value.as_deref())?;
                    next.options.retain(|(known, _)| known != name);
                    next.options.extend(value.clone().map(|value| (name.clone(), value)));
                }
            }
            ViewAction::SetDefault { column, default } => {
                let found = next.columns.iter_mut().find(|c| c.name == *column);
                let Some(found) = found else {
                    let message =
                        format!("column \"{column}\" of relation \"{}\" does not exist", view.head.name);
                    return Err(SqlError::new(SqlState::UNDEFINED_COLUMN, message));
                };
                found.default = match default {
                    Some(e) => Some(self.view_default(e, found)?),
                    None => None,
                };
            }
        }
        Ok(Ddl::ReplaceObject(Object::View(Arc::new(next))))
    }

    /// The text of a column's default, which is of the column's type.
    fn view_default(&mut self, e: &ast::Expr, column: &ViewColumn) -> Result<String> {
        let text = self.default_text(e, &NewColumn::plain(column.name.clone(), column.ty.clone()))?;
        // NULL overrides the default of the table below.
        Ok(text.unwrap_or_else(|| "NULL".to_owned()))
    }
}

fn not_updatable() -> SqlError {
    let message = "WITH CHECK OPTION is supported only on automatically updatable views";
    SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message)
}

fn no_view(name: &str) -> SqlError {
    SqlError::new(SqlState::WRONG_OBJECT_TYPE, format!("\"{name}\" is not a view"))
}

fn is_pseudo_type(ty: &DataType) -> bool {
    *ty == DataType::Void || crate::bind::row::is_record(ty)
}

/// Refuses options that views do not have, and values that these do not take.
fn check_option(name: &str, value: Option<&str>) -> Result<()> {
    if !matches!(name, "security_barrier" | "security_invoker") {
        return Err(SqlError::invalid_parameter(format!("unrecognized parameter \"{name}\"")));
    }
    const BOOLEANS: [&str; 8] = ["true", "false", "on", "off", "yes", "no", "1", "0"];
    match value.filter(|value| !BOOLEANS.contains(value)) {
        Some(value) => {
            let message = format!("invalid value for boolean option \"{name}\": {value}");
            Err(SqlError::invalid_parameter(message))
        }
        None => Ok(()),
    }
}

/// A new query of a view may add columns behind those that there are.
pub(super) fn check_columns(known: &[ViewColumn], next: &[ViewColumn]) -> Result<()> {
    let invalid = |message: String| SqlError::new(SqlState::INVALID_TABLE_DEFINITION, message);
    if next.len() < known.len() {
        return Err(invalid("cannot drop columns from view".to_owned()));
    }
    for (old, new) in known.iter().zip(next) {
        if old.name != new.name {
            let message = format!("cannot change name of view column \"{}\" to \"{}\"", old.name, new.name);
            return Err(invalid(message)
                .with_hint("Use ALTER VIEW ... RENAME COLUMN ... to change name of view column instead."));
        }
        // Views of earlier releases have the type beneath a domain.
        let shape = |ty: &DataType| (ty.oid(), ty.type_modifier());
        if shape(&old.ty.of_values()) != shape(&new.ty.of_values()) {
            return Err(invalid(format!(
                "cannot change data type of view column \"{}\" from {} to {}",
                old.name, old.ty, new.ty
            )));
        }
    }
    Ok(())
}
