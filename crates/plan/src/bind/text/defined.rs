//! Users' functions and operators in stored SQL. The text refers to them, so that they can't be dropped from under it.

use meridian_catalog::{Callee, Mode, Part, quote_ident};
use meridian_datum::{DataType, Result};
use sqlparser::ast;

use super::Writer;
use super::node::{By, Node, Piece};

impl<'q> Writer<'_, 'q> {
    /// The name and the arguments of a call as they are stored, if it is one of a user's function.
    pub(super) fn user_call(
        &mut self,
        name: &str,
        args: &[&'q ast::Expr],
        names: &[Option<String>],
        is_variadic: bool,
    ) -> Result<Option<(String, Vec<Node<'q>>)>> {
        let declared = |e: &ast::Expr| self.b.domain_of(e).unwrap_or_else(|| self.ty(e));
        let given: Vec<_> =
            args.iter().enumerate().map(|(at, a)| (names.get(at).cloned().flatten(), declared(a))).collect();
        let Some(routine) = self.b.resolver.chosen_routine(name, &given, is_variadic)? else {
            return Ok(None);
        };
        self.reference(routine.head.id, Part::Whole);
        let mut nodes = Vec::with_capacity(args.len());
        for (at, (arg, (name, _))) in args.iter().zip(given).enumerate() {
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
                Some(name) => {
                    Node::Syntax(vec![Piece::Text(format!("{} => ", quote_ident(&name))), Piece::Node(node)])
                }
                None => node,
            });
        }
        Ok(Some((Callee::Routine(routine.head.id).name(), nodes)))
    }

    /// A use of a user's operator, if it is one. It has its schema, so that a dump finds it without a search path.
    pub(super) fn user_operator(
        &mut self,
        schema: Option<&str>,
        symbol: &str,
        operands: &[&'q ast::Expr],
    ) -> Result<Option<Node<'q>>> {
        let types: Vec<DataType> = operands.iter().map(|e| self.ty(e)).collect();
        let domains: Vec<_> = operands.iter().map(|e| self.b.domain_of(e)).collect();
        let Some(operator) = self.b.operator_over_domains(schema, symbol, &types, &domains)? else {
            return Ok(None);
        };
        self.reference(operator.head.id, Part::Whole);
        let typed = operands.iter().zip(&operator.operands).map(|(e, ty)| self.argument(e, Some(ty.clone())));
        let args = typed.collect::<Result<Vec<_>>>()?;
        // A default has no references by which to find the operator again, and a prefix operator takes no schema.
        if !self.keeps_references || args.len() == 1 {
            return Ok(Some(Node::Call { name: operator.function.name(), args, variadic: false }));
        }
        let schema = self.b.ctx.snapshot.schema_by_id(operator.head.schema);
        let symbol = schema
            .map_or_else(|| symbol.to_owned(), |s| format!("OPERATOR({}.{symbol})", quote_ident(&s.name)));
        Ok(Some(Node::Operator { symbol, args }))
    }

    /// `ROW(...)` whose items are cast to the fields of a composite type; `None` for other expressions and types.
    pub(super) fn typed_row(&mut self, e: &'q ast::Expr, ty: &DataType) -> Result<Option<Node<'q>>> {
        let is_named_row = ty.is_composite() && !ty.is_domain() && !crate::bind::row::is_record(ty);
        let Some(items) =
            super::expr::row_items(e).filter(|items| is_named_row && items.len() == ty.fields().len())
        else {
            return Ok(None);
        };
        self.pin_fields(ty);
        let mut fields = Vec::with_capacity(items.len());
        for (item, field) in items.into_iter().zip(ty.fields()) {
            let node = self.coerced(item, &field.ty.of_values())?;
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
        match ty.filter(|ty| ty.polymorphic().is_none() && !self.ty(e).is_composite()) {
            // A cast to the base type would choose another overload when the text is read from a dump.
            Some(ty) if self.b.domain_of(e).is_some_and(|own| own.oid() == ty.oid()) => self.expr(e),
            Some(ty) => self.coerced(e, &ty),
            None => self.settled(e),
        }
    }
}
