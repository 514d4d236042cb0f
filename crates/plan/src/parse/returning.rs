//! `RETURNING WITH (OLD AS o, NEW AS n) ...`.
//!
//! sqlparser asks the dialect for the first expression of the list. [`read`] answers with the aliases and that expression
//! in one node, and [`separate`] then makes two items of it.

use sqlparser::ast::{self, Expr, Ident, SelectItem, SetExpr, Statement};
use sqlparser::keywords::Keyword;
use sqlparser::parser::{Parser, ParserError};
use sqlparser::tokenizer::Token;

use super::cursor::is_word;

/// The prefix of the node. SQL text cannot contain a zero byte.
const ALIASES: &str = "\0returning with";

/// `OLD AS name` or `NEW AS name`.
pub(crate) struct RowAlias<'a> {
    /// The word OLD or NEW.
    pub(crate) row: &'a Ident,
    pub(crate) name: &'a Ident,
}

/// Reads the list of aliases, from the word WITH on, and the expression or star after it.
pub(super) fn read(parser: &mut Parser) -> Result<Expr, ParserError> {
    let prefix = Ident::with_span(parser.next_token().span, ALIASES);
    parser.expect_token(&Token::LParen)?;
    let mut parts = parser.parse_comma_separated(|parser| {
        if !["OLD", "NEW"].iter().any(|word| is_word(&parser.peek_token_ref().token, word)) {
            return parser.expected("OLD or NEW", parser.peek_token());
        }
        let row = parser.parse_identifier()?;
        parser.expect_keyword_is(Keyword::AS)?;
        Ok(Expr::CompoundIdentifier(vec![row, parser.parse_identifier()?]))
    })?;
    parser.expect_token(&Token::RParen)?;
    if is_word(&parser.peek_token_ref().token, "WITH") {
        return parser.expected("an expression", parser.peek_token());
    }
    parts.push(parser.parse_wildcard_expr()?);
    Ok(Expr::Prefixed { prefix, value: Box::new(Expr::Tuple(parts)) })
}

/// Makes the aliases an item of their own, in the statement and in the writes of its WITH list.
pub(super) fn separate(statement: &mut Statement) {
    let list = match statement {
        Statement::Query(query) => return separate_in(query),
        Statement::Insert(insert) => insert.returning.as_mut(),
        Statement::Update(update) => update.returning.as_mut(),
        Statement::Delete(delete) => delete.returning.as_mut(),
        Statement::Merge(merge) => match &mut merge.output {
            Some(ast::OutputClause::Returning { select_items, .. }) => Some(select_items),
            _ => None,
        },
        _ => None,
    };
    let Some(list) = list else { return };
    let Some(SelectItem::UnnamedExpr(slot) | SelectItem::ExprWithAlias { expr: slot, .. }) = list.first_mut()
    else {
        return;
    };
    let Expr::Prefixed { prefix, value } = &mut *slot else { return };
    let (Expr::Tuple(parts), true) = (&mut **value, prefix.value == ALIASES) else { return };
    let Some(first) = parts.pop() else { return };
    let aliases = std::mem::replace(slot, first);
    let options = |wildcard_token| ast::WildcardAdditionalOptions { wildcard_token, ..Default::default() };
    match slot.clone() {
        Expr::Wildcard(star) => list[0] = SelectItem::Wildcard(options(star)),
        Expr::QualifiedWildcard(name, star) => {
            let table = ast::SelectItemQualifiedWildcardKind::ObjectName(name);
            list[0] = SelectItem::QualifiedWildcard(table, options(star));
        }
        _ => {}
    }
    list.insert(0, SelectItem::UnnamedExpr(aliases));
}

/// The same for a query that is no statement of its own.
pub(super) fn separate_in(query: &mut ast::Query) {
    for cte in query.with.iter_mut().flat_map(|with| &mut with.cte_tables) {
        separate_in(&mut cte.query);
    }
    match &mut *query.body {
        SetExpr::Insert(s) | SetExpr::Update(s) | SetExpr::Delete(s) | SetExpr::Merge(s) => separate(s),
        SetExpr::Query(inner) => separate_in(inner),
        _ => {}
    }
}

/// The aliases of a RETURNING list, and its real items.
pub(crate) fn split(list: &[SelectItem]) -> (Vec<RowAlias<'_>>, &[SelectItem]) {
    if let [SelectItem::UnnamedExpr(Expr::Prefixed { prefix, value }), items @ ..] = list
        && prefix.value == ALIASES
        && let Expr::Tuple(parts) = &**value
    {
        return (parts.iter().filter_map(alias).collect(), items);
    }
    (Vec::new(), list)
}

fn alias(part: &Expr) -> Option<RowAlias<'_>> {
    let Expr::CompoundIdentifier(words) = part else { return None };
    Some(RowAlias { row: words.first()?, name: words.last()? })
}

/// The RETURNING list of a MERGE.
pub(crate) fn of_merge(merge: &ast::Merge) -> Option<&[SelectItem]> {
    match &merge.output {
        Some(ast::OutputClause::Returning { select_items, .. }) => Some(select_items.as_slice()),
        _ => None,
    }
}
