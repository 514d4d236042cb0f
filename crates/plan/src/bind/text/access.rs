//! Fields and subscripts: `(value).name`, `array[1]`, `array[1:2]`.

use meridian_catalog::{ColumnList, Listed, ObjectId, Part, quote_ident};
use meridian_datum::{DataType, Result, SqlError};
use sqlparser::ast;

use super::Writer;
use super::node::{Node, Piece};
use crate::bind::expr::strip_nested;
use crate::bind::name_of;
use crate::parse::markers::is_whole_row;

impl<'q> Writer<'_, 'q> {
    /// The mark of a field of a row type or a composite type. A field of an anonymous row has its name.
    pub(super) fn field_name(&mut self, row: &DataType, name: &str) -> String {
        let id = ObjectId(row.base().oid());
        let columns = self.ctx.snapshot.row_columns(id);
        match columns.into_iter().find(|(_, own)| *own == name).filter(|_| self.numbers_fields()) {
            Some((column, _)) => self.mark(id, Part::Column(column)),
            None => quote_ident(name),
        }
    }

    /// Depends on all fields of a type, or of its elements, because a constant or a `ROW` gives them by position.
    pub(super) fn pin_fields(&mut self, ty: &DataType) {
        let Some(id) = ty.base().user_type().filter(|_| self.numbers_fields()).map(|ty| ObjectId(ty.oid))
        else {
            return;
        };
        for (column, _) in self.ctx.snapshot.row_columns(id) {
            self.reference(id, Part::Column(column));
        }
    }

    /// The mark behind a `ROW(...)` of this type, which shows a NULL for each field that the type gets later.
    pub(super) fn later_fields(&mut self, ty: &DataType) -> String {
        if !self.numbers_fields() || ty.is_system_row() {
            return String::new();
        }
        let id = ObjectId(ty.oid());
        let aliases =
            self.ctx.snapshot.row_columns(id).into_iter().map(|(column, _)| (column, None)).collect();
        ColumnList(vec![Listed::Padding, Listed::Row { reference: self.reference(id, Part::Whole), aliases }])
            .mark()
    }

    /// One of the fields that `(value).*` stands for.
    pub(super) fn field_at(&mut self, e: &'q ast::Expr, at: usize) -> Result<Node<'q>> {
        let ty = self.ty(e);
        let field = &ty.fields()[at].name;
        // The row of a view or a function is anonymous, but its columns have numbers.
        if let ast::Expr::CompoundFieldAccess { access_chain, .. } = e
            && let [ast::AccessExpr::Dot(star)] = access_chain.as_slice()
            && self.findings.expr(star).is_some()
            && let Some(column) = self.columns_of_star(star)?.into_iter().nth(at)
        {
            return Ok(column);
        }
        Ok(Node::Field { row: Box::new(self.expr(e)?), name: self.field_name(&ty, field) })
    }

    /// A field of a row of type `ty`, which was written as the call `name(row)`.
    pub(super) fn field_of(&mut self, row: &'q ast::Expr, ty: &DataType, name: &str) -> Result<Node<'q>> {
        if let Some(table) = self.row_named_by(strip_nested(row))
            && let Some(at) = ty.fields().iter().position(|field| field.name == name)
            && let Some(column) = self.columns_of_row(table)?.into_iter().nth(at)
        {
            return Ok(column);
        }
        Ok(Node::Field { row: Box::new(self.expr(row)?), name: self.field_name(ty, name) })
    }

    /// `row.name`: a field, or else a call of the user's function of this name.
    pub(super) fn selected(&mut self, row: Node<'q>, ty: &DataType, name: &str) -> Node<'q> {
        let is_field = ty.fields().iter().any(|field| field.name == name);
        match self.choices.routine(&crate::parse::dotted::join(&[name.to_owned()])).filter(|_| !is_field) {
            Some(routine) => {
                Node::Call { name: self.routine_name(routine), args: vec![row], variadic: false }
            }
            None => Node::Field { row: Box::new(row), name: self.field_name(ty, name) },
        }
    }

    pub(super) fn access(&mut self, root: &'q ast::Expr, chain: &'q [ast::AccessExpr]) -> Result<Node<'q>> {
        let (mut node, used) = self.accessed(root, chain)?;
        for (at, access) in chain.iter().enumerate().skip(used) {
            let container = self.findings.container(access).cloned().unwrap_or(DataType::Unknown);
            node = match access {
                ast::AccessExpr::Dot(ast::Expr::Identifier(field)) if is_whole_row(&field.value) => node,
                ast::AccessExpr::Dot(ast::Expr::Identifier(field)) => {
                    self.selected(node, &container, &name_of(field))
                }
                ast::AccessExpr::Dot(other) => return Err(SqlError::unsupported(format!("field {other}"))),
                ast::AccessExpr::Subscript(subscript) => {
                    let (array, mut subscripts) = match node {
                        // Behind parentheses, a subscript is no further dimension.
                        Node::Subscript { array, subscripts } if at > used => (array, subscripts),
                        array => (Box::new(array), Vec::new()),
                    };
                    subscripts.push(self.subscript(subscript)?);
                    Node::Subscript { array, subscripts }
                }
            };
        }
        Ok(node)
    }

    /// The value that a chain begins with, and how many of its steps are part of a column's name.
    fn accessed(&mut self, root: &'q ast::Expr, chain: &'q [ast::AccessExpr]) -> Result<(Node<'q>, usize)> {
        // `t.a[1]` and `(t).a` begin with a column, which the binder has noted at its last name.
        let names = chain.iter().map_while(|access| match access {
            ast::AccessExpr::Dot(e @ ast::Expr::Identifier(name)) => Some((e, name)),
            _ => None,
        });
        if let Some((at, (e, name))) = names.enumerate().find(|(_, (e, _))| self.findings.expr(e).is_some()) {
            let outer = std::mem::replace(&mut self.choices, self.findings.choices(e));
            let node = self.named(e, name);
            self.choices = outer;
            return Ok((node?, at + 1));
        }
        Ok((self.settled(root)?, 0))
    }

    /// The text between brackets.
    pub(super) fn subscript(&mut self, subscript: &'q ast::Subscript) -> Result<Node<'q>> {
        match subscript {
            ast::Subscript::Index { index } => self.index(index),
            ast::Subscript::Slice { lower_bound, upper_bound, .. } => {
                let mut pieces = Vec::new();
                for (before, bound) in [("", lower_bound), (":", upper_bound)] {
                    pieces.push(Piece::Text(before.to_owned()));
                    pieces.extend(bound.as_ref().map(|e| self.index(e)).transpose()?.map(Piece::Node));
                }
                Ok(Node::Syntax(pieces))
            }
        }
    }

    /// The number of an element, or the key of a document.
    fn index(&mut self, e: &'q ast::Expr) -> Result<Node<'q>> {
        match self.ty(e) {
            ty if ty.is_string() => self.expr(e),
            // An untyped literal is read as the value's type asks, each time that the text is bound.
            DataType::Unknown if !matches!(e, ast::Expr::Value(v) if v.value == ast::Value::Null) => {
                self.expr(e)
            }
            _ => self.coerced(e, &DataType::Int4),
        }
    }
}
