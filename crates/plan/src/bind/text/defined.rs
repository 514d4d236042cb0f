//! Users' functions and operators in stored SQL. The text refers to them, so that they can't be dropped from under it.

use meridian_catalog::{Callee, CastDesc, Mode, Object, OperatorDesc, Part, RoutineDesc, quote_ident};
use meridian_datum::{CastContext, DataType, Datum, Field, Result};
use meridian_types::Gate;
use sqlparser::ast;

use super::expr::{row_items, type_of_assigned};
use super::node::{By, Node, Piece};
use super::{Rows, Writer};
use crate::bind::routine::is_plain_list;

impl<'q> Writer<'_, 'q> {
    /// The name and the arguments of a call as they are stored, if it is one of a user's function.
    pub(super) fn user_call(
        &mut self,
        name: &str,
        args: &[&'q ast::Expr],
        names: &[Option<String>],
        is_variadic: bool,
    ) -> Result<Option<(String, Vec<Node<'q>>)>> {
        let Some(routine) = self.choices.routine(name) else { return Ok(None) };
        let called = self.routine_name(routine);
        let mut nodes = Vec::with_capacity(args.len());
        for (at, arg) in args.iter().enumerate() {
            let name = names.get(at).cloned().flatten();
            let parameter = match &name {
                Some(name) => routine.inputs().find(|p| p.name == *name),
                None => routine.inputs().take(at + 1).last(),
            };
            let ty = parameter.and_then(|p| match p.mode {
                Mode::Variadic if !is_variadic => p.ty.element(),
                _ => Some(p.ty.clone()),
            });
            let node = self.argument(arg, ty)?;
            nodes.push(match name {
                Some(name) => Node::Syntax(vec![
                    Piece::Text(format!("{} => ", quote_ident(&name))),
                    Piece::Argument(node),
                ]),
                None => node,
            });
        }
        Ok(Some((called, nodes)))
    }

    /// Gathers the `nodes` of a call's variadic arguments into one array, and tells whether it has. Written apart, they
    /// could choose a later overload when the text is read from a dump.
    pub(super) fn gather(
        &self,
        name: &str,
        args: &[&'q ast::Expr],
        names: &[Option<String>],
        nodes: &mut Vec<Node<'q>>,
    ) -> bool {
        let last = self.choices.routine(name).and_then(|routine| routine.inputs().enumerate().last());
        let Some((first, list)) = last else { return false };
        let is_spread =
            list.mode == Mode::Variadic && first < args.len() && names.iter().all(Option::is_none);
        // Older nodes ignore VARIADIC in ROWS FROM, and would not match the call with a statement's.
        if !is_spread || !self.ctx.snapshot.has(Gate::Sql6) || !is_plain_list(self.ctx.snapshot, &list.ty) {
            return false;
        }
        // Rows of other types are printed without a cast, and would not make one array.
        let row = list.ty.base().element().filter(DataType::is_composite);
        if row.is_some_and(|row| args[first..].iter().any(|e| self.ty(e).oid() != row.oid())) {
            return false;
        }
        let elements = nodes.split_off(first);
        nodes.push(Node::Array { elements, ty: list.ty.clone() });
        true
    }

    /// The mark of a user's function.
    pub(super) fn routine_name(&mut self, routine: &RoutineDesc) -> String {
        self.reference(routine.head.id, Part::Whole);
        Callee::Routine(routine.head.id).name()
    }

    /// A use of a user's operator, if it is one.
    pub(super) fn user_operator(
        &mut self,
        symbol: &str,
        operands: &[&'q ast::Expr],
    ) -> Result<Option<Node<'q>>> {
        let types: Vec<DataType> = operands.iter().map(|e| self.ty(e)).collect();
        let Some(operator) = self.choices.operator(symbol, &types) else { return Ok(None) };
        self.reference(operator.head.id, Part::Whole);
        let typed = operands.iter().zip(&operator.operands).map(|(e, ty)| self.argument(e, Some(ty.clone())));
        let args = typed.collect::<Result<Vec<_>>>()?;
        Ok(Some(self.applied(operator, args)))
    }

    /// The operator has its schema, so that a dump finds it without a search path.
    pub(super) fn applied(&self, operator: &OperatorDesc, args: Vec<Node<'q>>) -> Node<'q> {
        // A text alone has no references by which to find the operator again, and a prefix operator takes no schema.
        if self.rows.is_some() || args.len() == 1 {
            return Node::Call { name: operator.function.name(), args, variadic: false };
        }
        let (symbol, schema) = (&operator.head.name, self.ctx.snapshot.schema_by_id(operator.head.schema));
        let symbol =
            schema.map_or_else(|| symbol.clone(), |s| format!("OPERATOR({}.{symbol})", quote_ident(&s.name)));
        Node::Operator { symbol, args }
    }

    /// The steps of a user's cast in an expression over rows, and their result's type. Writers of rows bind such an
    /// expression outside of any database, where they would not find the cast.
    pub(super) fn user_cast(
        &self,
        value: Node<'q>,
        from: &DataType,
        to: &DataType,
    ) -> (Node<'q>, Option<DataType>) {
        let applies =
            |cast: &&CastDesc| cast.from.same_type(from) && cast.to.same_type(to) && !from.same_type(to);
        let cast = self.findings.casts.iter().find(applies);
        let Some(cast) = cast.filter(|_| self.rows.is_some_and(|rows| rows != Rows::None)) else {
            return (value, None);
        };
        let written = |input, to| Node::Cast { input: Box::new(input), to, implicit: false, by: By::Text };
        let Some(function) = &cast.function else {
            return (written(written(value, DataType::Text), cast.to.clone()), Some(cast.to.clone()));
        };
        let count = match function.routine().and_then(|id| self.ctx.snapshot.object(id)) {
            Some(Object::Routine(routine)) => routine.inputs().count(),
            _ => 1,
        };
        let modifier = Node::Const { value: Datum::Int(to.type_modifier().into()), ty: DataType::Int4 };
        let is_written =
            Node::Const { value: Datum::Bool(cast.context == CastContext::Explicit), ty: DataType::Bool };
        let args = [value, modifier, is_written].into_iter().take(count).collect();
        (Node::Call { name: function.name(), args, variadic: false }, Some(cast.to.clone()))
    }

    /// `ROW(...)` whose items are cast to the fields of a composite type; `None` for other expressions and types.
    pub(super) fn typed_row(&mut self, e: &'q ast::Expr, ty: &DataType) -> Result<Option<Node<'q>>> {
        let is_named_row = ty.is_composite() && !ty.is_domain() && !crate::bind::row::is_record(ty);
        let Some(items) = row_items(e).filter(|items| is_named_row && items.len() == ty.fields().len())
        else {
            return Ok(None);
        };
        self.pin_fields(ty);
        let mut fields = Vec::with_capacity(items.len());
        for (item, field) in items.into_iter().zip(ty.fields()) {
            let node = self.coerced(item, &type_of_assigned(&field.ty))?;
            let node = match self.unexpanded(item, node) {
                Node::Cast { input, implicit: true, .. } if field.ty.is_domain() => *input,
                other => other,
            };
            let is_cast = matches!(&node, Node::Cast { to, .. } if *to == field.ty);
            fields.push(match field.ty.is_domain() && !is_cast {
                true => Node::Cast {
                    input: Box::new(node),
                    to: field.ty.clone(),
                    implicit: true,
                    by: By::Function,
                },
                false => node,
            });
        }
        Ok(Some(Node::Row(fields)))
    }

    fn argument(&mut self, e: &'q ast::Expr, ty: Option<DataType>) -> Result<Node<'q>> {
        if let Some(to) = ty.clone().filter(DataType::is_composite)
            && let Some(row) = self.listed_row(e)?
        {
            return Ok(Node::Cast { input: Box::new(row), to, implicit: false, by: By::Text });
        }
        // A written cast would cut a text that is too long for its field, which the call refuses.
        let has_length =
            |field: &Field| matches!(field.ty, DataType::Char(Some(_)) | DataType::Varchar(Some(_)));
        if let Some(to) = ty.as_ref().filter(|ty| !ty.is_domain() && ty.fields().iter().any(has_length))
            && row_items(e).is_some_and(|items| {
                items.len() == to.fields().len() && items.iter().all(|item| row_items(item).is_none())
            })
        {
            return self.beside_row(e, to);
        }
        match ty.filter(|ty| ty.polymorphic().is_none() && !self.ty(e).is_composite()) {
            // A cast to the base type would choose another overload when the text is read from a dump.
            Some(ty) if self.findings.domain(e).is_some_and(|own| own.oid() == ty.oid()) => self.expr(e),
            Some(ty) => self.coerced(e, &ty),
            None => self.settled(e),
        }
    }
}
