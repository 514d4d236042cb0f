//! The grammar of SQL/JSON.
//!
//! | key of the phrase | word | arguments |
//! |---|---|---|
//! | `format` | the encoding | the value |
//! | `member` | | the key and the value |
//! | `query` | | the subquery that aggregates the rows of `JSON_ARRAY(query)` |
//! | `nulls`, `unique`, `wrapper`, `quotes` | the choice | |
//! | `returning` | | a cast to the type, and `output` with the encoding of a format |
//! | `passing` | the name | the value |
//! | `empty`, `error` | the behaviour | the expression of DEFAULT |
//! | `level` | | `path` unless it is no constant, `name`, then `column` and `level` |
//! | `column` | the name | `ordinality`, or `returning`, `exists`, `path` and the clauses of a query |

use sqlparser::ast::{self, Expr, Ident, JsonKeyUniqueness, JsonPredicateType, SetExpr, TableFactor};
use sqlparser::parser::{Parser, ParserError};
use sqlparser::tokenizer::{Span, Token};

use super::{
    Construct, Parsed, call, choice, expect, here, is_next, label, one_of, operand, phrase, typed,
    unexpected, words,
};
use crate::parse::rewrite::opens_query;

/// Reads a construct behind its opening parenthesis. The binder checks the number of operands.
pub(super) fn read(parser: &mut Parser, construct: Construct, name: Ident) -> Parsed<Expr> {
    use Construct as C;
    let begins_query = ["SELECT", "WITH", "VALUES"].iter().any(|word| is_next(parser, word));
    if construct == C::JsonArray && (begins_query || opens_query(parser.get_current_token())) {
        return array_of_query(parser, name);
    }
    let mut args = Vec::new();
    if parser.peek_token_ref().token != Token::RParen && !is_next(parser, "RETURNING") {
        let has_members = matches!(construct, C::JsonObject | C::JsonObjectAgg);
        args = parser
            .parse_comma_separated(|parser| if has_members { member(parser) } else { value(parser) })?;
    }
    let mut clauses = Vec::new();
    if construct.is_aggregate() && words(parser, "ORDER BY") {
        let keys = parser.parse_comma_separated(Parser::parse_order_by_expr)?;
        clauses.push(ast::FunctionArgumentClause::OrderBy(keys));
    }
    if construct.is_aggregate() || matches!(construct, C::JsonObject | C::JsonArray) {
        args.extend(choice(parser, "nulls", &["NULL ON NULL", "ABSENT ON NULL"]));
    }
    if matches!(construct, C::Json | C::JsonObject | C::JsonObjectAgg) {
        args.extend(unique_keys(parser));
    }
    let has_path = matches!(construct, C::JsonExists | C::JsonValue | C::JsonQuery);
    if has_path {
        args.extend(passing(parser)?);
    }
    if !matches!(construct, C::Json | C::JsonScalar | C::JsonExists) && words(parser, "RETURNING") {
        args.push(returning(parser)?);
    }
    if construct == C::JsonQuery {
        args.extend(wrapper_and_quotes(parser)?);
    }
    if has_path {
        args.extend(behaviours(parser, construct != C::JsonExists)?);
    }
    parser.expect_token(&Token::RParen)?;
    let mut function = call(name, args, clauses);
    if is_next(parser, "FILTER") && parser.peek_nth_token_ref(1).token == Token::LParen {
        parser.advance_token();
        parser.advance_token();
        expect(parser, "WHERE")?;
        function.filter = Some(Box::new(parser.parse_expr()?));
        parser.expect_token(&Token::RParen)?;
    }
    if words(parser, "OVER") {
        function.over = Some(match parser.consume_token(&Token::LParen) {
            true => ast::WindowType::WindowSpec(parser.parse_window_spec()?),
            false => ast::WindowType::NamedWindow(parser.parse_identifier()?),
        });
    }
    Ok(Expr::Function(function))
}

/// Reads the rest of `IS [NOT] JSON`.
pub(super) fn predicate(parser: &mut Parser, operand: Expr, negated: bool) -> Expr {
    let kind = one_of(parser, &["VALUE", "SCALAR", "ARRAY", "OBJECT"]).map(|kind| match kind {
        "VALUE" => JsonPredicateType::Value,
        "SCALAR" => JsonPredicateType::Scalar,
        "ARRAY" => JsonPredicateType::Array,
        _ => JsonPredicateType::Object,
    });
    let is_unique = is_next(parser, "WITH UNIQUE");
    let unique_keys = unique_keys(parser).filter(|_| is_unique).map(|_| JsonKeyUniqueness::WithUniqueKeys);
    Expr::IsJson { expr: Box::new(operand), kind, unique_keys, negated }
}

/// Reads `FORMAT JSON`, and gives its encoding, which may be empty.
fn format(parser: &mut Parser) -> Parsed<Option<String>> {
    if !words(parser, "FORMAT JSON") {
        return Ok(None);
    }
    if words(parser, "ENCODING") { label(parser).map(Some) } else { Ok(Some(String::new())) }
}

/// Gives a value the format that follows, if one does.
fn formatted(parser: &mut Parser, value: Expr) -> Parsed<Expr> {
    let span = here(parser);
    Ok(match format(parser)? {
        Some(encoding) => phrase(span, "format", &encoding, vec![value]),
        None => value,
    })
}

fn value(parser: &mut Parser) -> Parsed<Expr> {
    let value = operand(parser)?;
    formatted(parser, value)
}

/// Reads `key : value` or `key VALUE value`, or else an argument of the function `json_object`.
fn member(parser: &mut Parser) -> Parsed<Expr> {
    let span = here(parser);
    let key = operand(parser)?;
    if !parser.consume_token(&Token::Colon) && !words(parser, "VALUE") {
        return Ok(key);
    }
    Ok(phrase(span, "member", "", vec![key, value(parser)?]))
}

fn unique_keys(parser: &mut Parser) -> Option<Expr> {
    let clause = choice(parser, "unique", &["WITH UNIQUE", "WITHOUT UNIQUE"])?;
    words(parser, "KEYS");
    Some(clause)
}

/// Reads a type and its format.
fn returning(parser: &mut Parser) -> Parsed<Expr> {
    let span = here(parser);
    let mut args = typed(parser)?;
    let at = here(parser);
    args.extend(format(parser)?.map(|encoding| phrase(at, "output", &encoding, Vec::new())));
    Ok(phrase(span, "returning", "", args))
}

fn passing(parser: &mut Parser) -> Parsed<Vec<Expr>> {
    if !words(parser, "PASSING") {
        return Ok(Vec::new());
    }
    parser.parse_comma_separated(|parser| {
        let (span, value) = (here(parser), value(parser)?);
        expect(parser, "AS")?;
        Ok(phrase(span, "passing", &label(parser)?, vec![value]))
    })
}

fn wrapper_and_quotes(parser: &mut Parser) -> Parsed<Vec<Expr>> {
    let (span, mut clauses) = (here(parser), Vec::new());
    if let Some(kind) = one_of(parser, &["WITHOUT", "WITH CONDITIONAL", "WITH UNCONDITIONAL", "WITH"]) {
        words(parser, "ARRAY");
        expect(parser, "WRAPPER")?;
        clauses.push(phrase(
            span,
            "wrapper",
            if kind == "WITH" { "WITH UNCONDITIONAL" } else { kind },
            Vec::new(),
        ));
    }
    if let Some(quotes) = choice(parser, "quotes", &["KEEP QUOTES", "OMIT QUOTES"]) {
        words(parser, "ON SCALAR STRING");
        clauses.push(quotes);
    }
    Ok(clauses)
}

/// Reads ON EMPTY, if `allows_empty`, and ON ERROR.
fn behaviours(parser: &mut Parser, allows_empty: bool) -> Parsed<Vec<Expr>> {
    const KINDS: [&str; 9] =
        ["ERROR", "NULL", "TRUE", "FALSE", "UNKNOWN", "EMPTY ARRAY", "EMPTY OBJECT", "EMPTY", "DEFAULT"];
    let mut clauses = Vec::new();
    loop {
        let span = here(parser);
        let Some(kind) = one_of(parser, &KINDS) else { return Ok(clauses) };
        let value = if kind == "DEFAULT" { vec![parser.parse_expr()?] } else { Vec::new() };
        let kind = if kind == "EMPTY" { "EMPTY ARRAY" } else { kind };
        expect(parser, "ON")?;
        if allows_empty && clauses.is_empty() && words(parser, "EMPTY") {
            clauses.push(phrase(span, "empty", kind, value));
        } else {
            expect(parser, "ERROR")?;
            clauses.push(phrase(span, "error", kind, value));
            return Ok(clauses);
        }
    }
}

/// Reads `JSON_ARRAY(query)` as `(SELECT JSON_ARRAYAGG(q.a) FROM (query) q(a))`, which is how PostgreSQL prints it.
fn array_of_query(parser: &mut Parser, name: Ident) -> Parsed<Expr> {
    let (span, rows) = (name.span, parser.parse_query()?);
    let column = Expr::CompoundIdentifier(["q", "a"].map(|part| Ident::with_span(span, part)).into());
    let mut args = vec![formatted(parser, column)?];
    // With a clause, the name can't mean a user's aggregate.
    args.push(phrase(span, "nulls", "ABSENT ON NULL", Vec::new()));
    if words(parser, "RETURNING") {
        args.push(returning(parser)?);
    }
    parser.expect_token(&Token::RParen)?;
    let tokens = crate::parse::lexer::tokens("SELECT 1 FROM (SELECT 1) q(a)");
    let mut outer =
        crate::parse::parser(tokens.map_err(|e| ParserError::ParserError(e.to_string()))?).parse_query()?;
    let SetExpr::Select(select) = &mut *outer.body else { unreachable!("the text is a SELECT") };
    let aggregate = call(Ident::with_span(span, "JSON_ARRAYAGG"), args, Vec::new());
    select.projection = vec![ast::SelectItem::UnnamedExpr(Expr::Function(aggregate))];
    let TableFactor::Derived { subquery, .. } = &mut select.from[0].relation else {
        unreachable!("the text has a subquery in FROM")
    };
    *subquery = rows;
    Ok(Expr::Function(call(name, vec![phrase(span, "query", "", vec![Expr::Subquery(outer)])], Vec::new())))
}

/// Reads the arguments of `JSON_TABLE` as a phrase with the document, `passing`, `level` and `error`.
pub(super) fn table(parser: &mut Parser, span: Span) -> Parsed<Expr> {
    let mut args = vec![value(parser)?];
    parser.expect_token(&Token::Comma)?;
    let at = here(parser);
    let mut level = Vec::new();
    if let Expr::Value(ast::ValueWithSpan { value: ast::Value::SingleQuotedString(path), .. }) =
        &parser.parse_expr()?
    {
        level.push(phrase(at, "path", path, Vec::new()));
    }
    level.extend(path_name(parser)?);
    args.extend(passing(parser)?);
    level.extend(columns(parser)?);
    args.push(phrase(at, "level", "", level));
    args.extend(behaviours(parser, false)?);
    Ok(phrase(span, "json_table", "", args))
}

fn path(parser: &mut Parser) -> Parsed<Expr> {
    let Token::SingleQuotedString(text) = &parser.peek_token_ref().token else { return unexpected(parser) };
    let path = phrase(here(parser), "path", text, Vec::new());
    parser.advance_token();
    Ok(path)
}

fn path_name(parser: &mut Parser) -> Parsed<Option<Expr>> {
    if !words(parser, "AS") {
        return Ok(None);
    }
    let span = here(parser);
    Ok(Some(phrase(span, "name", &label(parser)?, Vec::new())))
}

fn columns(parser: &mut Parser) -> Parsed<Vec<Expr>> {
    expect(parser, "COLUMNS")?;
    parser.expect_token(&Token::LParen)?;
    let columns = parser.parse_comma_separated(column)?;
    parser.expect_token(&Token::RParen)?;
    Ok(columns)
}

fn column(parser: &mut Parser) -> Parsed<Expr> {
    let span = here(parser);
    // A column may be called `nested`, and its type `path`.
    let is_string = |n: usize| matches!(parser.peek_nth_token_ref(n).token, Token::SingleQuotedString(_));
    if is_next(parser, "NESTED") && is_string(1) || is_next(parser, "NESTED PATH") && is_string(2) {
        parser.advance_token();
        words(parser, "PATH");
        let mut level = vec![path(parser)?];
        level.extend(path_name(parser)?);
        level.extend(columns(parser)?);
        return Ok(phrase(span, "level", "", level));
    }
    let name = label(parser)?;
    if let Some(ordinality) = choice(parser, "ordinality", &["FOR ORDINALITY"]) {
        return Ok(phrase(span, "column", &name, vec![ordinality]));
    }
    let mut args = vec![returning(parser)?];
    let exists = choice(parser, "exists", &["EXISTS"]);
    let is_test = exists.is_some();
    args.extend(exists);
    if words(parser, "PATH") {
        args.push(path(parser)?);
    }
    if !is_test {
        args.extend(wrapper_and_quotes(parser)?);
    }
    args.extend(behaviours(parser, !is_test)?);
    Ok(phrase(span, "column", &name, args))
}
