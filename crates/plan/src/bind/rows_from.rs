//! `ROWS FROM`, and the column definition lists of functions in FROM.

use std::sync::Arc;

use meridian_datum::{DataType, Result, SqlError, SqlState};
use sqlparser::ast;

use super::collation::without_collations;
use super::expr::{Cx, position};
use super::json::JsonRows;
use super::table_function::Rows;
use super::{At, Binder, name_of};
use crate::expr::Expr;
use crate::parse::definitions::split;
use crate::physical::SetFunction;

/// The parts of [`Rows`], borrowed.
type Call<'c> = (&'c SetFunction, &'c [Expr], &'c [(Arc<str>, DataType)]);

fn has_definitions(alias: Option<&ast::TableAlias>) -> bool {
    alias.is_some_and(|alias| alias.columns.iter().any(|column| column.data_type.is_some()))
}

/// The name of ROWS FROM without an alias, which is that of the function in its first item.
pub(super) fn first_name(item: &ast::Expr) -> Option<String> {
    let ast::Expr::Function(call) = split(item).0 else { return None };
    call.name.0.last()?.as_ident().map(name_of)
}

fn refused(message: &'static str, at: u32) -> SqlError {
    SqlError::new(SqlState::SYNTAX_ERROR, message).at(at)
}

impl Binder<'_> {
    /// `ROWS FROM (f(), g())`: the functions step together, and one that has ended gives NULLs. `collations` gets the
    /// names of the collations in their definition lists, by column.
    pub(super) fn side_by_side(
        &mut self,
        calls: &[&ast::Expr],
        alias: Option<&ast::TableAlias>,
        collations: &mut Vec<Vec<String>>,
        cx: &mut Cx<'_, '_>,
    ) -> Result<Rows> {
        let shared = alias.filter(|_| has_definitions(alias));
        let (mut each, mut all_args, mut all_outputs) = (Vec::new(), Vec::new(), Vec::new());
        for item in calls {
            let (call, own) = split(item);
            let ast::Expr::Function(call) = call else {
                return Err(refused("ROWS FROM takes calls of functions", position(call)));
            };
            let call = super::func::call_syntax(call)?;
            if shared.is_some() && calls.len() > 1 {
                let message = "ROWS FROM() with multiple functions cannot have a column definition list";
                return Err(refused(message, call.position).with_hint(
                    "Put a separate column definition list for each function inside ROWS FROM().",
                ));
            }
            if shared.is_some() && own.is_some() {
                let message = "multiple column definition lists are not allowed for the same function";
                return Err(refused(message, call.position));
            }
            let (plain, names) = without_collations(own.as_ref());
            if own.is_some() {
                self.check_stored_syntax("a column definition list in ROWS FROM")?;
                collations.resize(all_outputs.len(), Vec::new());
                collations.extend(names);
            }
            if call.variadic {
                self.check_stored_call("VARIADIC in ROWS FROM", call.position)?;
            }
            let list = plain.as_ref().or(own.as_ref()).or(shared);
            let (function, args, outputs) = self.function_columns(
                &call.written,
                (&call.args, &call.names, call.variadic),
                list,
                cx,
                call.position,
            )?;
            let (function, args) = match function {
                SetFunction::Scalar(value) => {
                    self.check_stored_syntax("a function that yields no rows in ROWS FROM")?;
                    (SetFunction::Given(Arc::from([value.ty()])), vec![Expr::Row(vec![value])])
                }
                other => (other, args),
            };
            if let SetFunction::Routine(routine) = &function {
                self.note_unseen_reads(routine);
            }
            match function {
                SetFunction::Lockstep(several) => each.extend(several),
                function => each.push((function, args.len())),
            }
            all_args.extend(args);
            all_outputs.extend(outputs);
        }
        Ok((SetFunction::Lockstep(each), all_args, all_outputs))
    }

    /// Whether `unnest` of arrays of these types stands for one call each, so that composite elements give their fields.
    /// A definition is stored with the calls apart. One that has them together is of a release that kept the elements
    /// whole, and keeps that meaning.
    pub(super) fn unnests_apart(&self, mut arrays: impl ExactSizeIterator<Item = DataType>) -> bool {
        arrays.len() > 1
            && self.resolver.stored.is_none()
            && arrays.any(|array| array.element().is_some_and(|element| element.is_composite()))
    }

    /// One `unnest` for each array. `elements` has the name and the type of each array's elements.
    pub(super) fn unnested_apart(&mut self, arrays: Vec<Expr>, elements: Vec<(Arc<str>, DataType)>) -> Rows {
        let (mut each, mut outputs) = (Vec::new(), Vec::new());
        for (name, ty) in elements {
            if let Some(findings) = &mut self.findings {
                findings.note_result(ty.is_composite().then(|| ty.clone()), 1);
            }
            if ty.is_composite() {
                let fields = ty.fields();
                each.push((SetFunction::Given(fields.iter().map(|f| f.ty.of_values()).collect()), 1));
                outputs.extend(fields.iter().map(|f| (Arc::from(f.name.as_str()), f.ty.of_values())));
            } else {
                each.push((SetFunction::Unnest, 1));
                outputs.push((name, ty));
            }
        }
        (SetFunction::Lockstep(each), arrays, outputs)
    }

    /// Checks that a call has a column definition list exactly if it may. Returns the call anew if the list takes the
    /// untyped records of a built-in function apart.
    pub(super) fn defined_rows(
        &mut self,
        name: &str,
        (function, args, outputs): Call<'_>,
        alias: Option<&ast::TableAlias>,
        at: u32,
    ) -> Result<Option<Rows>> {
        if let SetFunction::Routine(routine) = function
            && routine.columns.is_empty()
            && routine.result == DataType::Record
        {
            return Err(refused(
                "a column definition list is required for functions returning \"record\"",
                at,
            ));
        }
        let has_read_list = matches!(function, SetFunction::Routine(r) if r.desc.returns.is_untyped_record())
            || JsonRows::named(name.trim_start_matches("pg_catalog.")).is_some();
        let Some(list) = alias.filter(|_| has_definitions(alias) && !has_read_list) else { return Ok(None) };
        let is_typed_row = |ty: &DataType| ty.base().is_composite() && !super::row::is_record(ty);
        let mut records = match (function, outputs) {
            (SetFunction::Unnest, [(_, ty)]) if super::row::is_record(ty) => args.to_vec(),
            (SetFunction::Scalar(row), [(_, ty)]) if super::row::is_record(ty) && !ty.is_array() => {
                vec![Expr::Array { ty: DataType::array(ty.clone()), elements: vec![row.clone()] }]
            }
            (SetFunction::Unnest, [_, _, ..]) => {
                let message = "UNNEST() with multiple arguments cannot have a column definition list";
                return Err(refused(message, at).with_hint(
                    "Use separate UNNEST() calls inside ROWS FROM(), and attach a column definition list to each one.",
                ));
            }
            _ => {
                let is_named = matches!(function, SetFunction::Routine(r) if is_typed_row(&r.result))
                    || matches!(outputs, [(_, ty)] if is_typed_row(ty));
                let message = match outputs.len() {
                    _ if is_named => {
                        "a column definition list is redundant for a function returning a named composite type"
                    }
                    1 => "a column definition list is only allowed for functions returning \"record\"",
                    _ => "a column definition list is redundant for a function with OUT parameters",
                };
                return Err(refused(message, at));
            }
        };
        self.check_stored_syntax("a column definition list for this function")?;
        records.push(Expr::bool(true));
        let mut columns = Vec::with_capacity(list.columns.len());
        for column in &list.columns {
            let ty =
                column.data_type.as_ref().ok_or_else(|| refused("a column definition needs a type", at))?;
            columns.push((Arc::<str>::from(name_of(&column.name)), self.resolver.data_type(ty)?.of_values()));
        }
        Ok(Some((SetFunction::Given(columns.iter().map(|(_, ty)| ty.clone()).collect()), records, columns)))
    }
}
