//! Fields and subscripts: `(value).name`, `array[1]`, `array[1:2]`.

use meridian_catalog::{ColumnList, Listed, ObjectId, Part, quote_ident};
use meridian_datum::{DataType, Result, SqlError};
use sqlparser::ast;

use super::Writer;
use super::node::{Node, Piece};
use crate::bind::name_of;
use crate::bind::row::named_row;
use crate::parse::markers::is_whole_row;

impl<'q> Writer<'_, 'q> {
    /// The mark of a field of a row type or a composite type. A field of an anonymous row has its name.
    pub(super) fn field_name(&mut self, row: &DataType, name: &str) -> String {
        let id = ObjectId(row.base().oid());
        let columns = self.b.ctx.snapshot.row_columns(id);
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
        for (column, _) in self.b.ctx.snapshot.row_columns(id) {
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
            self.b.ctx.snapshot.row_columns(id).into_iter().map(|(column, _)| (column, None)).collect();
        ColumnList(vec![Listed::Padding, Listed::Row { reference: self.reference(id, Part::Whole), aliases }])
            .mark()
    }

    /// One of the fields that `(value).*` stands for.
    pub(super) fn field_at(&mut self, e: &'q ast::Expr, at: usize) -> Result<Node<'q>> {
        let ty = self.ty(e);
        let field = &ty.fields()[at].name;
        // The row of a view or a function is anonymous, but its columns have numbers.
        if let ast::Expr::CompoundFieldAccess { root, access_chain } = e
            && let [ast::AccessExpr::Dot(star)] = access_chain.as_slice()
            && self.findings.expr(star).is_some()
            && let Some((table, _)) = named_row(root)
            && let Some(column) = self.columns_of_star(&[table.clone(), table.clone()])?.into_iter().nth(at)
        {
            return Ok(column);
        }
        Ok(Node::Field { row: Box::new(self.expr(e)?), name: self.field_name(&ty, field) })
    }

    pub(super) fn access(&mut self, root: &'q ast::Expr, chain: &'q [ast::AccessExpr]) -> Result<Node<'q>> {
        let (mut node, used) = self.accessed(root, chain)?;
        for access in &chain[used..] {
            let container = self.findings.container(access).cloned().unwrap_or(DataType::Unknown);
            node = match access {
                ast::AccessExpr::Dot(ast::Expr::Identifier(field)) if is_whole_row(&field.value) => node,
                ast::AccessExpr::Dot(ast::Expr::Identifier(field)) => {
                    Node::Field { row: Box::new(node), name: self.field_name(&container, &name_of(field)) }
                }
                ast::AccessExpr::Dot(other) => return Err(SqlError::unsupported(format!("field {other}"))),
                ast::AccessExpr::Subscript(subscript) => {
                    let (array, mut subscripts) = match node {
                        Node::Subscript { array, subscripts } => (array, subscripts),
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
        // `t.a[1]` begins with the name of a column, and `(t.a).b` with a value.
        let mut parts = match root {
            ast::Expr::Identifier(i) => vec![i.clone()],
            ast::Expr::CompoundIdentifier(parts) => parts.clone(),
            _ => Vec::new(),
        };
        let own = parts.len();
        if own > 0 {
            parts.extend(chain.iter().map_while(|access| match access {
                ast::AccessExpr::Dot(ast::Expr::Identifier(name)) => Some(name.clone()),
                _ => None,
            }));
        }
        if parts.len() > own {
            let column = self.column_by_name(&parts).or_else(|| self.parameter_named(&parts));
            return Ok((column.map_or_else(|| self.settled(root), Ok)?, parts.len() - own));
        }
        // The binder has noted the `a` of `(t).a` if it is a column of `t`.
        if let Some(ast::AccessExpr::Dot(e @ ast::Expr::Identifier(column))) = chain.first()
            && self.findings.expr(e).is_some()
            && let Some((table, _)) = named_row(root)
        {
            return Ok((self.column(e, &[table.clone(), column.clone()])?, 1));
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
