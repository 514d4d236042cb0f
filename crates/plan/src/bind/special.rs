//! CASE, arrays, and the functions that SQL spells with keywords.

use std::sync::Arc;

use meridian_datum::func::parts;
use meridian_datum::{
    CastContext, DataType, Datum, ResolvedFunction, Result, SqlError, SqlState, lookup_operator,
};
use sqlparser::ast::{self, DateTimeField, TrimWhereField};

use super::expr::{Clause, Cx, conjunction, position};
use super::hstore::is_hstore;
use super::scope::find_table;
use super::{At, Binder, name_of, pos};
use crate::expr::Expr;

impl Binder<'_> {
    pub(super) fn case(
        &mut self,
        operand: Option<&ast::Expr>,
        conditions: &[ast::CaseWhen],
        otherwise: Option<&ast::Expr>,
        cx: &mut Cx<'_, '_>,
    ) -> Result<Expr> {
        let operand = match operand {
            Some(o) => Some((self.typed_expr(o, cx).map(|o| self.shared(o))?, position(o))),
            None => None,
        };
        let mut tests = Vec::with_capacity(conditions.len());
        let mut values = Vec::with_capacity(conditions.len() + 1);
        for c in conditions {
            let test = self.expr(&c.condition, cx)?;
            tests.push(match &operand {
                Some((o, at)) => self.compare_fields("=", o.clone(), test, *at)?,
                None => self.coerce_bool(test, "CASE/WHEN", position(&c.condition))?,
            });
            values.push((self.expr(&c.result, cx)?, position(&c.result)));
        }
        let otherwise = match otherwise {
            Some(e) => (self.expr(e, cx)?, position(e)),
            None => (Expr::Const(Datum::Null, DataType::Unknown), 0),
        };
        // The ELSE branch comes first where types are weighed, as in PostgreSQL.
        values.insert(0, otherwise);
        let ty = self.unify("CASE", &mut values)?;
        let mut values = values.into_iter().map(|(v, _)| v);
        let otherwise = values.next().expect("put first above");
        let branches: Vec<(Expr, Expr)> = tests.into_iter().zip(values).collect();
        if branches.iter().all(|(t, _)| matches!(t, Expr::Const(Datum::Bool(false) | Datum::Null, _))) {
            return Ok(otherwise);
        }
        Ok(Expr::Case { branches, otherwise: Box::new(otherwise), ty })
    }

    /// An operand that may be copied without being evaluated again.
    pub(super) fn shared(&mut self, mut operand: Expr) -> Expr {
        if operand.may_copy() {
            return operand;
        }
        operand.share_subqueries();
        match operand {
            _ if operand.may_move() => operand,
            Expr::Row(items) => Expr::Row(items.into_iter().map(|item| self.shared(item)).collect()),
            _ => Expr::Shared { input: Box::new(operand), id: self.draft.new_col() },
        }
    }

    pub(super) fn array(&mut self, a: &ast::Array, cx: &mut Cx<'_, '_>) -> Result<Expr> {
        let mut items = Vec::with_capacity(a.elem.len());
        for e in &a.elem {
            items.push((self.expr(e, cx)?, position(e)));
        }
        if items.is_empty() {
            let message = "cannot determine type of empty array";
            return Err(SqlError::new(SqlState::INDETERMINATE_DATATYPE, message)
                .with_hint("Explicitly cast to the desired type, for example ARRAY[]::integer[]."));
        }
        let ty = self.unify("ARRAY", &mut items)?;
        let elements = items.into_iter().map(|(e, _)| e).collect();
        if matches!(ty, DataType::Array(_))
            && self.may_nest_arrays(cx.clause)
            && matches!(self.common_declared(&a.elem), Some(DataType::User(_)))
        {
            return Ok(Expr::Array { elements, ty: DataType::array(ty) });
        }
        Ok(Expr::Array { elements, ty: array_of(ty)? })
    }

    /// `true` if values of a domain over an array become the elements of a new array, and not its rows. Stored
    /// definitions keep the type that their columns and entries have.
    pub(super) fn may_nest_arrays(&self, clause: Clause) -> bool {
        self.resolver.stored.is_none()
            && self.findings.is_none()
            && !matches!(
                clause,
                Clause::Check
                    | Clause::Default
                    | Clause::IndexExpression
                    | Clause::IndexPredicate
                    | Clause::Generated
            )
    }

    /// `ARRAY[...]::t[]`: the elements are cast, not the array, so that it may be empty.
    pub(super) fn typed_array(
        &mut self,
        a: &ast::Array,
        element: &DataType,
        cx: &mut Cx<'_, '_>,
    ) -> Result<Expr> {
        let mut items = Vec::with_capacity(a.elem.len());
        for e in &a.elem {
            items.push(match e {
                ast::Expr::Array(inner) if !element.base().is_array() => {
                    (self.typed_array(inner, element, cx)?, position(e))
                }
                _ => (self.expr(e, cx)?, position(e)),
            });
        }
        // Where one of them is an array, all are, and the whole has a dimension more.
        let ty = DataType::array(element.clone());
        let is_level = |own: DataType| own.is_array() && !own.same_type(&element.of_values());
        let has_levels = items.iter().any(|(item, _)| is_level(item.ty()))
            && !(self.may_nest_arrays(cx.clause)
                && matches!(self.common_declared(&a.elem), Some(DataType::User(_))));
        let of = if has_levels { &ty } else { element };
        let elements = items.into_iter().map(|(item, at)| self.coerce(item, of, CastContext::Explicit, at));
        Ok(Expr::Array { elements: elements.collect::<Result<_>>()?, ty: ty.clone() })
    }

    /// `a[1]`, `t.a[1][2]`.
    pub(super) fn field_access(
        &mut self,
        root: &ast::Expr,
        chain: &[ast::AccessExpr],
        cx: &mut Cx<'_, '_>,
    ) -> Result<Expr> {
        // The names before the first subscript are a column's.
        let names = chain.iter().take_while(|a| matches!(a, ast::AccessExpr::Dot(_))).count();
        let column = qualified(root, &chain[..names]);
        let last_name = chain[..names].last();
        let (root, chain) = match &column {
            Some(column) => (column, &chain[names..]),
            None => (root, chain),
        };
        let is_subscript = matches!(chain.first(), Some(ast::AccessExpr::Subscript(_)));
        if is_subscript
            && !may_have_subscripts(root)
            && !matches!(
                cx.clause,
                Clause::Check | Clause::Default | Clause::IndexExpression | Clause::Generated
            )
        {
            let message = "syntax error at or near \"[\"";
            return Err(SqlError::new(SqlState::SYNTAX_ERROR, message).at(self.behind(root)));
        }
        let mut rest = chain;
        let since = self.findings.as_ref().map_or(0, |findings| findings.begin());
        let mut value = match self.column_of_row(root, chain, cx)? {
            Some(column) => {
                if let (Some(findings), ast::AccessExpr::Dot(name)) = (&mut self.findings, &rest[0]) {
                    let choices = findings.end(since);
                    findings.note_expr(name, &column, choices);
                }
                rest = &rest[1..];
                column
            }
            None => self.typed_expr(root, cx)?,
        };
        // The qualified name is no part of the tree, so its last name stands for it.
        if let (Some(findings), Some(column), Some(ast::AccessExpr::Dot(name))) =
            (&mut self.findings, &column, last_name)
        {
            findings.copy_expr(column, name);
        }
        if rest.len() == chain.len() {
            self.declare_result(&self.declared_of(root).unwrap_or(DataType::Unknown));
        }
        while let Some(access) = rest.first() {
            if let Some(findings) = &mut self.findings {
                findings.note_container(access, value.ty());
            }
            if let ast::AccessExpr::Dot(name) = access {
                let ast::Expr::Identifier(name) = name else {
                    return Err(SqlError::unsupported(format!("field {name}")).at(position(root)));
                };
                let field = self.resolver.unmarked(&name_of(name));
                value = self.field(value, &field, pos(name.span))?;
                rest = &rest[1..];
                continue;
            }
            let count = rest.iter().take_while(|a| matches!(a, ast::AccessExpr::Subscript(_))).count();
            let array = self.take_declared();
            value = self.element(value, &rest[..count], root, cx)?;
            self.declare_element(array, &value);
            rest = &rest[count..];
        }
        Ok(value)
    }

    /// `(t).a` and `(t.*).a`, where `t` is a table's name: its column.
    fn column_of_row(
        &mut self,
        root: &ast::Expr,
        chain: &[ast::AccessExpr],
        cx: &mut Cx<'_, '_>,
    ) -> Result<Option<Expr>> {
        let Some((row, is_starred)) = super::row::named_row(root) else { return Ok(None) };
        let Some(ast::AccessExpr::Dot(ast::Expr::Identifier(column))) = chain.first() else {
            return Ok(None);
        };
        let name = name_of(row);
        let is_table = find_table(cx.scope, None, &name).is_some();
        if !is_table || !is_starred && self.find_column(cx.scope, &name, pos(row.span))?.is_some() {
            return Ok(None);
        }
        self.qualified_column(cx.scope, &[name], &name_of(column), pos(row.span)).map(Some)
    }

    /// `array[i][j]`
    fn element(
        &mut self,
        array: Expr,
        chain: &[ast::AccessExpr],
        root: &ast::Expr,
        cx: &mut Cx<'_, '_>,
    ) -> Result<Expr> {
        if array.ty() == DataType::Jsonb {
            return self.json_part(array, chain, position(root), cx);
        }
        if is_hstore(&array.ty()) {
            let key = self.hstore_key(chain, position(root), cx)?;
            // Unlike the operand of `->`, a subscript gives the result no collation. On nodes of version 5 it does.
            let drops_key = self.has_collations() && self.ctx.snapshot.has(meridian_types::Gate::Sql6);
            let derived = drops_key.then(|| self.derive(&array)).transpose()?;
            let value = self.operator("->", array, key, position(root))?;
            return match derived {
                Some(derived) => self.labelled(value, derived),
                None => Ok(value),
            };
        }
        let is_slice =
            |a: &ast::AccessExpr| matches!(a, ast::AccessExpr::Subscript(ast::Subscript::Slice { .. }));
        if chain.iter().any(is_slice) && array.ty().element().is_some() {
            let (bounds, _) = self.array_subscripts(chain, cx)?;
            let result_type = match array.ty() {
                DataType::Int2Vector => DataType::array(DataType::Int2),
                DataType::OidVector => DataType::array(DataType::Oid),
                other => other,
            };
            let arg_types = vec![array.ty(), bounds.ty()];
            let function = ResolvedFunction { def: &parts::SLICE, arg_types, result_type };
            return Ok(Expr::Call { function: Arc::new(function), args: vec![array, bounds] });
        }
        if chain.iter().any(is_slice) && array.ty().part().is_some() {
            return Err(SqlError::unsupported(format!("a slice of a {}", array.ty())).at(position(root)));
        }
        let mut subscripts = Vec::with_capacity(chain.len());
        for access in chain {
            let ast::AccessExpr::Subscript(ast::Subscript::Index { index }) = access else {
                let message =
                    format!("cannot subscript type {} because it does not support subscripting", array.ty());
                return Err(SqlError::new(SqlState::DATATYPE_MISMATCH, message).at(position(root)));
            };
            let i = self.expr(index, cx)?;
            subscripts.push(self.coerce(i, &DataType::Int4, CastContext::Assignment, position(index))?);
        }
        if array.ty() == DataType::Name && subscripts.len() == 1 {
            return self.letter_of_name(array, subscripts.remove(0), position(root));
        }
        if let (Some(part), 1) = (array.ty().part(), subscripts.len()) {
            let args = vec![array, subscripts.remove(0)];
            let arg_types = args.iter().map(Expr::ty).collect();
            let function = ResolvedFunction { def: &parts::PART, arg_types, result_type: part };
            return Ok(Expr::Call { function: Arc::new(function), args });
        }
        let Some(element) = array.ty().element() else {
            let message =
                format!("cannot subscript type {} because it does not support subscripting", array.ty());
            return Err(SqlError::new(SqlState::DATATYPE_MISMATCH, message).at(position(root)));
        };
        meridian_datum::array::check_dimensions(subscripts.len())?;
        Ok(Expr::Subscript { array: Box::new(array), subscripts, ty: element })
    }

    /// `typname[0]`: a name is an array of letters, the only one whose first has the number 0.
    fn letter_of_name(&mut self, name: Expr, number: Expr, at: u32) -> Result<Expr> {
        let name = self.coerce(name, &DataType::Text, CastContext::Explicit, at)?;
        let one = || Expr::Const(Datum::Int(1), DataType::Int4);
        let place = self.operator("+", number, one(), at)?;
        let letter = self.call_named("substring", vec![name, place, one()], at)?;
        self.coerce(letter, &DataType::InternalChar, CastContext::Explicit, at)
    }

    /// EXTRACT, POSITION, SUBSTRING, TRIM, OVERLAY, CEIL, FLOOR.
    pub(super) fn keyword_function(&mut self, e: &ast::Expr, cx: &mut Cx<'_, '_>) -> Result<Expr> {
        use ast::Expr as A;
        let at = position(e);
        let optional = |b: &mut Self,
                        x: &Option<Box<ast::Expr>>,
                        cx: &mut Cx<'_, '_>|
         -> Result<Option<Expr>> { x.as_ref().map(|x| b.expr(x, cx)).transpose() };
        match e {
            A::Extract { field, expr, .. } => {
                let value = self.expr(expr, cx)?;
                let field = Expr::Const(Datum::from(field_name(field)), DataType::Text);
                self.call_named("extract", vec![field, value], at)
            }
            A::Position { expr, r#in } => {
                let needle = self.expr(expr, cx)?;
                let hay = self.expr(r#in, cx)?;
                self.call_named("position", vec![hay, needle], at)
            }
            A::Substring { expr, substring_from, substring_for, .. } => {
                let value = self.expr(expr, cx)?;
                let from = optional(self, substring_from, cx)?;
                let length = optional(self, substring_for, cx)?;
                let from = match (from, &length) {
                    (Some(f), _) => f,
                    // SUBSTRING(x FOR n) starts at 1.
                    (None, _) => Expr::Const(Datum::Int(1), DataType::Int4),
                };
                let mut args = vec![value, from];
                args.extend(length);
                self.call_named("substring", args, at)
            }
            A::IsNormalized { expr, form, negated } => {
                let form = form.map_or("NFC".to_owned(), |form| form.to_string());
                let args = vec![self.expr(expr, cx)?, Expr::Const(Datum::from(form), DataType::Text)];
                let test = self.call_named("is_normalized", args, at)?;
                Ok(if *negated { Expr::Not(Box::new(test)) } else { test })
            }
            A::Trim { trim_where, trim_what, expr, trim_characters } => {
                let value = self.expr(expr, cx)?;
                let mut args = vec![value];
                args.extend(optional(self, trim_what, cx)?);
                for c in trim_characters.iter().flatten() {
                    args.push(self.expr(c, cx)?);
                }
                let name = match trim_where {
                    Some(TrimWhereField::Leading) => "ltrim",
                    Some(TrimWhereField::Trailing) => "rtrim",
                    _ => "btrim",
                };
                self.call_named(name, args, at)
            }
            A::Overlay { expr, overlay_what, overlay_from, overlay_for } => {
                let mut args =
                    vec![self.expr(expr, cx)?, self.expr(overlay_what, cx)?, self.expr(overlay_from, cx)?];
                args.extend(optional(self, overlay_for, cx)?);
                self.call_named("overlay", args, at)
            }
            A::Ceil { expr, field } | A::Floor { expr, field } => {
                let name = if matches!(e, A::Ceil { .. }) { "ceil" } else { "floor" };
                match field {
                    ast::CeilFloorKind::DateTimeField(DateTimeField::NoDateTime) => {}
                    _ => return Err(SqlError::unsupported(format!("{name} to a field")).at(at)),
                }
                let value = self.expr(expr, cx)?;
                self.call_named(name, vec![value], at)
            }
            _ => Err(SqlError::internal("not a keyword function")),
        }
    }

    /// COALESCE, NULLIF, GREATEST, LEAST. `None`: some other function.
    pub(super) fn conditional(
        &mut self,
        name: &str,
        args: Vec<(Expr, u32)>,
        at: u32,
    ) -> Result<Option<Expr>> {
        let mut args = args;
        let needs =
            |n: usize, ok: bool| -> Result<()> { if ok { Ok(()) } else { Err(wrong_count(name, n).at(at)) } };
        Ok(Some(match name {
            "coalesce" => {
                needs(args.len(), !args.is_empty())?;
                let ty = self.unify("COALESCE", &mut args)?;
                Expr::Coalesce { args: args.into_iter().map(|(a, _)| a).collect(), ty }
            }
            "greatest" | "least" => {
                needs(args.len(), !args.is_empty())?;
                let greatest = name == "greatest";
                let ty = self.unify(if greatest { "GREATEST" } else { "LEAST" }, &mut args)?;
                if !ty.is_comparable() {
                    let message = format!("could not identify a comparison function for type {ty}");
                    return Err(SqlError::new(SqlState::UNDEFINED_FUNCTION, message).at(at));
                }
                Expr::Extremum { greatest, args: args.into_iter().map(|(a, _)| a).collect(), ty }
            }
            "nullif" => {
                needs(args.len(), args.len() == 2)?;
                let (right, _) = args.pop().expect("two");
                let (left, _) = args.pop().expect("two");
                let (left, right_type) = (self.shared(left), right.ty());
                // Both operands give the result its collation. Nodes of version 5 take the left one's.
                let takes_both = self.has_collations() && self.ctx.snapshot.has(meridian_types::Gate::Sql6);
                let derived =
                    takes_both.then(|| self.common_collation([&left, &right])).transpose().at(at)?;
                // Row constructors are values here, in which two NULLs are equal. Nodes of version 5 compare their fields.
                let equal = if self.ctx.snapshot.has(meridian_types::Gate::Sql6) {
                    self.compare_fields("=", left.clone(), right, at)?
                } else {
                    self.compare("=", left.clone(), right, at)?
                };
                // The result has the left side's type as the comparison sees it: that of a varchar is text.
                let value = match lookup_operator("=", Some(&left.ty()), &right_type) {
                    Ok(function) => self.coerce(
                        left,
                        &function.arg_types[0].without_modifier(),
                        CastContext::Implicit,
                        at,
                    )?,
                    Err(_) => self.settle(left)?,
                };
                let result = Expr::NullIf { value: Box::new(value), equal: Box::new(equal) };
                match derived {
                    Some(derived) => self.labelled(result, derived)?,
                    None => result,
                }
            }
            _ => return Ok(None),
        }))
    }

    /// `x IN (row, row)` and the like need a conjunction over pairs; this one is for USING and NATURAL.
    pub(super) fn equal_pairs(&mut self, pairs: Vec<(Expr, Expr)>, at: u32) -> Result<Expr> {
        let parts =
            pairs.into_iter().map(|(l, r)| self.operator("=", l, r, at)).collect::<Result<Vec<_>>>()?;
        Ok(conjunction(parts))
    }
}

/// `t.a`, where the parser has read `t` and an access of `a`.
fn qualified(root: &ast::Expr, names: &[ast::AccessExpr]) -> Option<ast::Expr> {
    let mut parts = match root {
        ast::Expr::Identifier(i) => vec![i.clone()],
        ast::Expr::CompoundIdentifier(parts) => parts.clone(),
        _ => return None,
    };
    for name in names {
        let ast::AccessExpr::Dot(ast::Expr::Identifier(i)) = name else { return None };
        parts.push(i.clone());
    }
    (!names.is_empty()).then_some(ast::Expr::CompoundIdentifier(parts))
}

/// Whether the grammar takes subscripts behind an expression. Others need parentheses around them.
fn may_have_subscripts(e: &ast::Expr) -> bool {
    use ast::Expr as A;
    match e {
        A::Identifier(_) | A::CompoundIdentifier(_) | A::Nested(_) | A::Subquery(_) => true,
        A::Value(v) => matches!(v.value, ast::Value::Placeholder(_)),
        _ => false,
    }
}

fn wrong_count(name: &str, _n: usize) -> SqlError {
    SqlError::new(SqlState::SYNTAX_ERROR, format!("wrong number of arguments for {}", name.to_uppercase()))
}

/// The name of a field as `extract` takes it.
pub(super) fn field_name(field: &DateTimeField) -> String {
    match field {
        DateTimeField::Custom(i) => i.value.to_lowercase(),
        DateTimeField::Week(None) => "week".to_owned(),
        other => other.to_string().to_lowercase(),
    }
}

/// The type of an array of such values. Arrays become one with a dimension more, which is of the same type.
pub(super) fn array_of(element: DataType) -> Result<DataType> {
    match element {
        // These are arrays themselves, but elements where they stand in one.
        DataType::Int2Vector | DataType::OidVector => {
            Err(SqlError::unsupported(format!("an array of {element}")))
        }
        array if array.is_array() => Ok(array),
        other => Ok(DataType::array(other)),
    }
}
