//! The constructs of SQL/JSON and SQL/XML in the text of a query.

use meridian_datum::{DataType, PostgresVersion, Result, SqlError};
use sqlparser::ast;

use super::node::{Key, Node, Piece};
use super::{Choice, Lookups, Writer};
use crate::bind::constructs::{Spelled, Spelling, predicate_words};
use crate::bind::func::call_syntax;
use crate::bind::name_of;
use crate::parse::constructs::{Construct, Phrase};

impl<'q> Writer<'_, 'q> {
    /// The text of a call if it is a construct.
    pub(super) fn construct(
        &mut self,
        whole: &'q ast::Expr,
        f: &'q ast::Function,
    ) -> Result<Option<Node<'q>>> {
        let is_chosen = self.choices.has(|choice| matches!(choice, Choice::Construct));
        let Some((construct, phrase)) = Construct::of(f).filter(|_| is_chosen).zip(Phrase::of_call(f)) else {
            return Ok(None);
        };
        if let (Construct::IsDocument, [operand]) = (construct, phrase.args.as_slice()) {
            let input = Box::new(self.coerced(operand, &meridian_datum::xml::data_type())?);
            return Ok(Some(Node::Test { input, words: "IS DOCUMENT" }));
        }
        let call = call_syntax(f)?;
        let order = call.order_by.iter().map(|key| self.order_key(key)).collect::<Result<_>>()?;
        let spelling =
            Spelling::of_construct(self.for_spelling(), construct, &phrase, Some(&self.ty(whole)))?;
        let mut pieces = self.filled(spelling, order)?;
        if let Some(filter) = call.filter {
            let condition = Piece::Node(self.coerced(filter, &DataType::Bool)?);
            pieces.extend([
                Piece::Text(" FILTER (WHERE ".to_owned()),
                condition,
                Piece::Text(")".to_owned()),
            ]);
        }
        match call.over {
            None => {}
            Some(ast::WindowType::NamedWindow(name)) => {
                pieces.push(Piece::Text(format!(" OVER {}", meridian_catalog::quote_ident(&name_of(name)))));
            }
            Some(ast::WindowType::WindowSpec(spec)) => {
                pieces.extend([
                    Piece::Text(" OVER ".to_owned()),
                    Piece::Window(Box::new(self.window_spec(spec)?)),
                ]);
            }
        }
        Ok(Some(Node::Syntax(pieces)))
    }

    /// `value IS [NOT] JSON`
    pub(super) fn is_json(&mut self, e: &'q ast::Expr) -> Result<Node<'q>> {
        let ast::Expr::IsJson { expr, kind, unique_keys, negated } = e else {
            return Err(SqlError::internal("IS JSON was expected"));
        };
        let test =
            Node::Test { input: Box::new(self.settled(expr)?), words: predicate_words(*kind, *unique_keys) };
        Ok(if *negated { Node::Not(Box::new(test)) } else { test })
    }

    /// `JSON_TABLE` or `XMLTABLE` as an item of FROM, without its alias.
    pub(super) fn table_construct(&mut self, table: &Phrase<'q>) -> Result<()> {
        self.text(if table.args.iter().any(|e| self.has_column(e)) { "LATERAL " } else { "" });
        let pieces = self.filled(Spelling::of_table(self.for_spelling(), table)?, Vec::new())?;
        self.node(&Node::Syntax(pieces), true)
    }

    fn for_spelling(&self) -> (&'q Lookups, PostgresVersion) {
        (&self.findings.lookups, self.ctx.postgres_version())
    }

    fn filled(&mut self, spelling: Spelling<'q>, mut order: Vec<Key<'q>>) -> Result<Vec<Piece<'q>>> {
        let mut pieces = Vec::with_capacity(spelling.pieces.len());
        for spelled in spelling.pieces {
            pieces.push(match spelled {
                Spelled::Text(text) => Piece::Text(text),
                Spelled::Type(ty) => Piece::Text(self.type_name(&ty)),
                Spelled::Operand(e, ty) if ty != DataType::Unknown && self.ty(e) == DataType::Unknown => {
                    Piece::Node(self.coerced(e, &ty)?)
                }
                Spelled::Operand(e, _) => Piece::Node(self.expr(e)?),
                Spelled::Line(words, before, after) => Piece::Line(words, before, after),
                Spelled::OrderBy if order.is_empty() => continue,
                Spelled::OrderBy => Piece::OrderBy(std::mem::take(&mut order)),
            });
        }
        Ok(pieces)
    }
}
