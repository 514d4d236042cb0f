//! `ALTER TABLE ... ALTER COLUMN ... TYPE`.

use meridian_catalog::{ROUTINE_MARK, TableRef};
use meridian_datum::{CastContext, DataType, Result, SqlError, SqlState};
use meridian_types::Gate;
use sqlparser::ast;

use super::DdlBinder;
use super::access_method::check_retyped;
use super::alter_rename::generated_over;
use super::stored::{plain_ident, reads_column};
use crate::PlanContext;
use crate::bind::Binder;
use crate::bind::collation::{below_mark, marked_like};
use crate::bind::commit_timestamp::refuse_commit_timestamps;
use crate::bind::definition::{Definition, definition_of};
use crate::bind::expr::{Clause, Cx};
use crate::bind::scope::Scope;
use crate::bind::text::Rows;
use crate::ddl::{AlterAction, NewColumn, RenamedText};
use crate::same::same_form;

impl DdlBinder<'_> {
    pub(super) fn set_type(
        &mut self,
        table: &TableRef,
        column: usize,
        (data_type, using): (&ast::DataType, Option<&ast::Expr>),
        d: &mut Definition,
        earlier: &[AlterAction],
    ) -> Result<AlterAction> {
        let ty = self.resolver.data_type(data_type)?;
        self.check_storable(&ty.to_string(), &ty)?;
        let Some(desc) = table.columns.get(column) else {
            let message = format!(
                "column \"{}\" of relation \"{}\" does not exist",
                d.columns[column].name, table.name
            );
            return Err(SqlError::new(SqlState::UNDEFINED_COLUMN, message));
        };
        if d.columns[column].ty != desc.ty {
            let message = format!("cannot alter type of column \"{}\" twice", desc.name);
            return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message));
        }
        let own = ast::Expr::Identifier(plain_ident(&desc.name));
        let uncut = self.uncut_key(table, desc, &ty)?;
        let value = using.or(uncut.as_ref()).unwrap_or(&own);
        let mut bound = self.with_binder(|b| b.transformed(table, value, &ty));
        let refuses_future = ty.is_commit_timestamp() && (using.is_some() || desc.ty != ty);
        if refuses_future {
            bound = bound.map(crate::bind::commit_timestamp::only_passed);
        }
        let is_relabel = bound.as_ref().is_ok_and(|bound| self.only_relabels(table, column, bound, &ty));
        self.keep_keys(table, desc, &ty, using.is_some() && !is_relabel, earlier)?;
        self.refuse_new_type(table, desc)?;
        let readers = generated_over(self.ctx.snapshot, table, &desc.name)?;
        if let Some((_, reader)) = readers.iter().find(|(ordinal, _)| !d.columns[*ordinal].hidden) {
            let message = "cannot alter type of a column used by a generated column";
            return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message)
                .with_detail(format!("Column \"{}\" is used by generated column \"{reader}\".", desc.name)));
        }
        if desc.generated && using.is_some() {
            let message = "cannot specify USING when altering type of generated column";
            return Err(SqlError::new(SqlState::INVALID_COLUMN_DEFINITION, message)
                .with_detail(format!("Column \"{}\" is a generated column.", desc.name)));
        }
        if desc.is_virtual {
            return self.retype_virtual(table, column, ty, d);
        }
        let bound = bound.map_err(|e| {
            if e.state != SqlState::CANNOT_COERCE {
                return e;
            }
            let what = if using.is_some() { "result of USING clause for column" } else { "column" };
            let message = format!("{what} \"{}\" cannot be cast automatically to type {ty}", desc.name);
            SqlError::new(SqlState::DATATYPE_MISMATCH, message)
                .with_hint(format!("You might need to specify \"USING {}::{ty}\".", desc.name))
        })?;
        self.check_default_as(&d.columns[column], &ty)?;
        (d.columns[column].ty, d.columns[column].collation) = (ty.clone(), None);
        // No text has the test for future times, so only the session can convert to commit timestamps.
        let text = if refuses_future { None } else { self.text_for_writers(table, value, &ty) };
        Ok(AlterAction::SetType { column, ty, using: bound, text, is_relabel })
    }

    /// A text of USING that means the same without a session, if there is one.
    fn text_for_writers(&mut self, table: &TableRef, value: &ast::Expr, ty: &DataType) -> Option<String> {
        let bind = |b: &mut Binder<'_>, e: &ast::Expr| b.transformed(table, e, ty);
        let text = self.with_binder(|b| b.define(value, (Rows::Columns, ty), bind)).ok()?;
        // The body of a function could be replaced while the job runs. Nodes of release 0.2 read no marks here.
        if text.contains(if self.ctx.snapshot.has(Gate::Catalog3) { ROUTINE_MARK } else { "\0" }) {
            return None;
        }
        let ctx = PlanContext::fixed(self.ctx.snapshot, self.ctx.eval);
        let fixed = Binder::new(&ctx, &text).load(&text, None, bind).ok()?;
        let here = self.with_binder(|b| b.load(&text, None, bind)).ok()?;
        same_form(&fixed, &here).then_some(text)
    }

    /// Rebinds the stored expressions that read a column whose type changes. Checks must hold for the new values,
    /// and index expressions may get new types.
    pub(super) fn read_again(
        &mut self,
        table: &TableRef,
        d: &Definition,
        out: &mut Vec<AlterAction>,
    ) -> Result<()> {
        let retyped: Vec<usize> = out
            .iter()
            .filter_map(|a| if let AlterAction::SetType { column, .. } = a { Some(*column) } else { None })
            .collect();
        if retyped.is_empty() {
            return Ok(());
        }
        let before = definition_of(self.ctx.snapshot, table);
        let (mut checks, mut indexes) = (Vec::new(), Vec::new());
        for check in &table.checks {
            if out.iter().any(|a| a.drops_check(&check.name)) {
                continue;
            }
            let (_, used) = self.with_binder(|b| b.stored_check(&check.expr, &before))?;
            if !used.iter().any(|o| retyped.contains(o)) {
                continue;
            }
            let marked = self.newly_marked(&check.expr, [&before, d], Clause::Check)?;
            let (condition, _) =
                self.with_binder(|b| b.stored_check(marked.as_ref().unwrap_or(&check.expr), d))?;
            checks.extend(marked.map(|text| (check.name.clone(), text)));
            refuse_commit_timestamps(&condition, d, "a check constraint")?;
            if check.validated {
                out.push(AlterAction::ValidateCheck { name: check.name.clone(), condition });
            }
        }
        for index in table.all_indexes() {
            if out.iter().any(|a| a.drops_index(index.id)) {
                continue;
            }
            for (at, key) in index.columns.iter().enumerate() {
                let column = table.columns.iter().position(|c| c.id == key.column);
                if let Some(column) = column.filter(|o| retyped.contains(o)) {
                    if index.is_inverted() {
                        self.check_class(index.method, key.class, &d.columns[column].ty)?;
                    }
                    check_retyped(index, at, &d.columns[column].ty)?;
                }
            }
            let mut is_read = false;
            for &column in &retyped {
                is_read |= reads_column(self.ctx.snapshot, table, index, column)?;
            }
            if !is_read {
                continue;
            }
            if let Some(text) = &index.predicate {
                self.load(text, |b, e| b.stored_text(e, d, Clause::IndexPredicate))?;
                let marked = self.newly_marked(text, [&before, d], Clause::IndexPredicate)?;
                indexes.extend(marked.map(|text| RenamedText::Predicate(index.id, text)));
            }
            for e in &index.expressions {
                let (_, ty) = self.load(&e.text, |b, e| b.stored_text(e, d, Clause::IndexExpression))?;
                let marked = self.newly_marked(&e.text, [&before, d], Clause::IndexExpression)?;
                indexes.extend(marked.map(|text| RenamedText::Expression(e.id, text)));
                let at = index.columns.iter().position(|c| c.column == e.id);
                let at = at.expect("expressions are of the key");
                if index.is_inverted() {
                    self.check_class(index.method, index.columns[at].class, &ty)?;
                }
                check_retyped(index, at, &ty)?;
                out.push(AlterAction::SetExpressionType { expression: e.id, ty });
            }
        }
        if let Some(column) = retyped.into_iter().min().filter(|_| !checks.is_empty() || !indexes.is_empty())
        {
            // The column keeps its name, and the definitions get their new texts.
            let (name, generated, triggers) = (d.columns[column].name.clone(), Vec::new(), Vec::new());
            out.push(AlterAction::RenameColumn { column, name, generated, checks, indexes, triggers });
        }
        self.collate_again(table, d, out)
    }

    /// A definition with the mark for ASCII's cases, if it needs that only with its columns' new collations.
    fn newly_marked(
        &mut self,
        text: &str,
        [before, after]: [&Definition; 2],
        clause: Clause,
    ) -> Result<Option<String>> {
        let mut marked = |d| self.load(text, |ddl, e| ddl.with_cases(e, |b| b.bind_stored(e, d, clause)));
        let old = marked(before)?;
        if below_mark(&old).is_some() {
            return Ok(None);
        }
        let new = marked(after)?;
        Ok(below_mark(&new).map(|_| marked_like(&new, text.to_owned())))
    }

    /// Fails if the column's default cannot be cast to the new type.
    fn check_default_as(&mut self, column: &NewColumn, ty: &DataType) -> Result<()> {
        let is_plain = column.identity.is_none() && !column.generated;
        let Some(text) = column.default.as_deref().filter(|_| is_plain) else {
            return Ok(());
        };
        // The cast to the old type is ignored, except that an untyped literal keeps that type.
        let own = self.with_binder(|b| {
            b.load(text, None, |b, e| b.expr(e, &mut Cx::new(&Scope::default(), Clause::Default)))
        })?;
        let bound = if own.ty() == DataType::Unknown {
            self.with_binder(|b| b.load(text, None, |b, e| b.default_bound(e, column)))?
        } else {
            own
        };
        self.with_binder(|b| b.coerce(bound, ty, CastContext::Assignment, 0)).map(drop).map_err(|e| {
            if e.state != SqlState::CANNOT_COERCE {
                return e;
            }
            let name = &column.name;
            let message = format!("default for column \"{name}\" cannot be cast automatically to type {ty}");
            SqlError::new(SqlState::DATATYPE_MISMATCH, message)
        })
    }
}
