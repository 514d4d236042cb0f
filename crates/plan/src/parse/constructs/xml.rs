//! The grammar of SQL/XML.
//!
//! | key of the phrase | word | arguments |
//! |---|---|---|
//! | `name` | the name | |
//! | `item` | the name, if one is given | the value of an attribute or of an element of a forest |
//! | `mode`, `whitespace`, `standalone`, `indent`, `nullable` | the choice | |
//! | `returning` | | a cast to the type |
//! | `namespace` | the prefix; empty for DEFAULT | the URI |
//! | `column` | the name | `ordinality`, or `returning`, `xpath`, `default` and `nullable` |

use sqlparser::ast::{Expr, Ident};
use sqlparser::parser::Parser;
use sqlparser::tokenizer::{Span, Token};

use super::{
    Construct, Parsed, call, choice, expect, here, is_next, label, one_of, operand, phrase, typed,
    unexpected, words,
};

/// Reads a construct behind its opening parenthesis.
pub(super) fn read(parser: &mut Parser, construct: Construct, name: Ident) -> Parsed<Expr> {
    let args = match construct {
        Construct::XmlElement => element(parser)?,
        Construct::XmlExists => path_and_document(parser)?,
        Construct::XmlForest => parser.parse_comma_separated(item)?,
        Construct::XmlParse => {
            let mut args = vec![mode(parser)?, operand(parser)?];
            args.extend(choice(parser, "whitespace", &["PRESERVE WHITESPACE", "STRIP WHITESPACE"]));
            args
        }
        Construct::XmlPi => {
            let mut args = vec![named(parser)?];
            if parser.consume_token(&Token::Comma) {
                args.push(operand(parser)?);
            }
            args
        }
        Construct::XmlRoot => root(parser)?,
        Construct::XmlSerialize => {
            let mut args = vec![mode(parser)?, operand(parser)?];
            expect(parser, "AS")?;
            args.push(returning(parser)?);
            args.extend(choice(parser, "indent", &["INDENT", "NO INDENT"]));
            args
        }
        _ => parser.parse_comma_separated(operand)?,
    };
    parser.expect_token(&Token::RParen)?;
    Ok(Expr::Function(call(name, args, Vec::new())))
}

fn mode(parser: &mut Parser) -> Parsed<Expr> {
    match choice(parser, "mode", &["DOCUMENT", "CONTENT"]) {
        Some(mode) => Ok(mode),
        None => unexpected(parser),
    }
}

fn named(parser: &mut Parser) -> Parsed<Expr> {
    expect(parser, "NAME")?;
    let span = here(parser);
    Ok(phrase(span, "name", &label(parser)?, Vec::new()))
}

fn returning(parser: &mut Parser) -> Parsed<Expr> {
    let span = here(parser);
    Ok(phrase(span, "returning", "", typed(parser)?))
}

fn item(parser: &mut Parser) -> Parsed<Expr> {
    let (span, value) = (here(parser), operand(parser)?);
    let name = if words(parser, "AS") { label(parser)? } else { String::new() };
    Ok(phrase(span, "item", &name, vec![value]))
}

/// Reads a word with a list in parentheses, if that comes next.
fn list(parser: &mut Parser, word: &str, read: fn(&mut Parser) -> Parsed<Expr>) -> Parsed<Vec<Expr>> {
    if !is_next(parser, word) || parser.peek_nth_token_ref(1).token != Token::LParen {
        return Ok(Vec::new());
    }
    parser.advance_token();
    parser.advance_token();
    let items = parser.parse_comma_separated(read)?;
    parser.expect_token(&Token::RParen)?;
    Ok(items)
}

fn element(parser: &mut Parser) -> Parsed<Vec<Expr>> {
    let mut args = vec![named(parser)?];
    if !parser.consume_token(&Token::Comma) {
        return Ok(args);
    }
    args.extend(list(parser, "XMLATTRIBUTES", item)?);
    if args.len() == 1 || parser.consume_token(&Token::Comma) {
        args.extend(parser.parse_comma_separated(operand)?);
    }
    Ok(args)
}

/// The value, the version unless it is NO VALUE, and `standalone`.
fn root(parser: &mut Parser) -> Parsed<Vec<Expr>> {
    let mut args = vec![operand(parser)?];
    parser.expect_token(&Token::Comma)?;
    expect(parser, "VERSION")?;
    if !words(parser, "NO VALUE") {
        args.push(operand(parser)?);
    }
    if parser.consume_token(&Token::Comma) {
        expect(parser, "STANDALONE")?;
        let Some(standalone) = choice(parser, "standalone", &["YES", "NO VALUE", "NO"]) else {
            return unexpected(parser);
        };
        args.push(standalone);
    }
    Ok(args)
}

/// Reads `path PASSING document`. As in PostgreSQL, BY REF and BY VALUE mean the same.
fn path_and_document(parser: &mut Parser) -> Parsed<Vec<Expr>> {
    const MECHANISMS: [&str; 2] = ["BY REF", "BY VALUE"];
    let path = operand(parser)?;
    expect(parser, "PASSING")?;
    one_of(parser, &MECHANISMS);
    let document = operand(parser)?;
    one_of(parser, &MECHANISMS);
    Ok(vec![path, document])
}

/// Reads the arguments of `XMLTABLE` as a phrase with `namespace`, the path of the rows, the document and `column`.
pub(super) fn table(parser: &mut Parser, span: Span) -> Parsed<Expr> {
    let mut args = list(parser, "XMLNAMESPACES", namespace)?;
    if !args.is_empty() {
        parser.expect_token(&Token::Comma)?;
    }
    args.extend(path_and_document(parser)?);
    expect(parser, "COLUMNS")?;
    args.extend(parser.parse_comma_separated(column)?);
    Ok(phrase(span, "xmltable", "", args))
}

fn namespace(parser: &mut Parser) -> Parsed<Expr> {
    let span = here(parser);
    let (is_default, uri) = (words(parser, "DEFAULT"), operand(parser)?);
    if is_default {
        return Ok(phrase(span, "namespace", "", vec![uri]));
    }
    expect(parser, "AS")?;
    Ok(phrase(span, "namespace", &label(parser)?, vec![uri]))
}

fn column(parser: &mut Parser) -> Parsed<Expr> {
    let (span, name) = (here(parser), label(parser)?);
    if let Some(ordinality) = choice(parser, "ordinality", &["FOR ORDINALITY"]) {
        return Ok(phrase(span, "column", &name, vec![ordinality]));
    }
    let (mut args, mut seen) = (vec![returning(parser)?], Vec::new());
    loop {
        let options =
            [("PATH", "xpath"), ("DEFAULT", "default"), ("NOT NULL", "nullable"), ("NULL", "nullable")];
        // An option that comes twice ends the column, and so is a syntax error.
        let next = options.into_iter().find(|(word, key)| !seen.contains(key) && is_next(parser, word));
        let Some((word, key)) = next else { return Ok(phrase(span, "column", &name, args)) };
        let at = here(parser);
        expect(parser, word)?;
        let value = if key == "nullable" { Vec::new() } else { vec![operand(parser)?] };
        args.push(phrase(at, key, word, value));
        seen.push(key);
    }
}
