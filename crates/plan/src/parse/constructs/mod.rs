//! The constructs of SQL/JSON and SQL/XML, which look like calls but have clauses among their arguments.
//!
//! sqlparser's tree has no place for most of these clauses. So a construct is read as a call of its name, and each clause
//! as a [`Phrase`]: a call of a marker name among the arguments. Walks over the tree thus find all expressions and types.
//!
//! ```text
//!   JSON_VALUE(j, '$.a' RETURNING int DEFAULT 0 ON EMPTY)
//!   JSON_VALUE(j, '$.a', #returning(CAST(NULL AS int)), #empty DEFAULT(0))
//! ```
//!
//! The names of SQL/JSON are no key words in PostgreSQL 15. A call without clauses stays an ordinary one, and the binder
//! decides whether it means a user's function.

mod json;
mod xml;

use sqlparser::ast::{self, Expr, FunctionArg, FunctionArgExpr, FunctionArguments, Ident};
use sqlparser::parser::{Parser, ParserError};
use sqlparser::tokenizer::{Span, Token, TokenWithSpan};

use super::cursor::is_word;
use super::dialect::Postgres;
use super::parser_of;

/// The start of a phrase's name, which goes on with its key, a blank and its word.
const PHRASE: &str = "\0:";

type Parsed<T> = Result<T, ParserError>;

/// A construct that is an expression.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Construct {
    Json,
    JsonScalar,
    JsonSerialize,
    JsonObject,
    JsonArray,
    JsonObjectAgg,
    JsonArrayAgg,
    JsonExists,
    JsonValue,
    JsonQuery,
    XmlConcat,
    XmlElement,
    XmlExists,
    XmlForest,
    XmlParse,
    XmlPi,
    XmlRoot,
    XmlSerialize,
    /// `value FORMAT JSON`, as an operand of another construct.
    Formatted,
    /// `value IS DOCUMENT`
    IsDocument,
}

const NAMES: [(&str, Construct); 18] = [
    ("JSON", Construct::Json),
    ("JSON_SCALAR", Construct::JsonScalar),
    ("JSON_SERIALIZE", Construct::JsonSerialize),
    ("JSON_OBJECT", Construct::JsonObject),
    ("JSON_ARRAY", Construct::JsonArray),
    ("JSON_OBJECTAGG", Construct::JsonObjectAgg),
    ("JSON_ARRAYAGG", Construct::JsonArrayAgg),
    ("JSON_EXISTS", Construct::JsonExists),
    ("JSON_VALUE", Construct::JsonValue),
    ("JSON_QUERY", Construct::JsonQuery),
    ("XMLCONCAT", Construct::XmlConcat),
    ("XMLELEMENT", Construct::XmlElement),
    ("XMLEXISTS", Construct::XmlExists),
    ("XMLFOREST", Construct::XmlForest),
    ("XMLPARSE", Construct::XmlParse),
    ("XMLPI", Construct::XmlPi),
    ("XMLROOT", Construct::XmlRoot),
    ("XMLSERIALIZE", Construct::XmlSerialize),
];

impl Construct {
    fn named(word: &str) -> Option<Construct> {
        NAMES.iter().find(|(name, _)| name.eq_ignore_ascii_case(word)).map(|(_, construct)| *construct)
    }

    /// The construct that a call has the name of.
    pub(crate) fn of(f: &ast::Function) -> Option<Construct> {
        let [name] = f.name.0.as_slice() else { return None };
        let name = name.as_ident()?;
        match split(name) {
            Some(("format", _)) => Some(Construct::Formatted),
            Some(("document", _)) => Some(Construct::IsDocument),
            _ => Construct::named(&name.value).filter(|_| name.quote_style.is_none()),
        }
    }

    /// Its name in messages.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Construct::Formatted => "FORMAT JSON",
            Construct::IsDocument => "IS DOCUMENT",
            _ => NAMES.iter().find(|(_, own)| *own == self).expect("the others have names").0,
        }
    }

    pub(crate) fn is_xml(self) -> bool {
        self == Construct::IsDocument || self.name().starts_with("XML")
    }

    pub(crate) fn is_aggregate(self) -> bool {
        matches!(self, Construct::JsonObjectAgg | Construct::JsonArrayAgg)
    }
}

/// A construct or one of its clauses.
#[derive(Clone, Debug)]
pub(crate) struct Phrase<'q> {
    /// The kind of clause. Empty for a construct that has a name of its own.
    pub(crate) key: &'q str,
    /// The choice or the name that the clause states. Choices are spelled as they are printed.
    pub(crate) word: &'q str,
    /// Operands and further phrases.
    pub(crate) args: Vec<&'q Expr>,
    pub(crate) at: u32,
}

/// The key and the word in the name of a phrase.
fn split(name: &Ident) -> Option<(&str, &str)> {
    name.value.strip_prefix(PHRASE)?.split_once(' ')
}

fn plain_argument(arg: &FunctionArg) -> Option<&Expr> {
    if let FunctionArg::Unnamed(FunctionArgExpr::Expr(e)) = arg { Some(e) } else { None }
}

impl<'q> Phrase<'q> {
    /// A call as a phrase. `None` if it has arguments that no construct has, such as named ones.
    pub(crate) fn of_call(f: &'q ast::Function) -> Option<Phrase<'q>> {
        let (FunctionArguments::List(list), name) = (&f.args, f.name.0.first()?.as_ident()?) else {
            return None;
        };
        let (key, word) = split(name).unwrap_or_default();
        let args = list.args.iter().map(plain_argument).collect::<Option<_>>()?;
        list.duplicate_treatment.is_none().then_some(Phrase {
            key,
            word,
            args,
            at: name.span.start.column as u32,
        })
    }

    /// The clause that an argument is.
    pub(crate) fn of(e: &'q Expr) -> Option<Phrase<'q>> {
        let Expr::Function(f) = e else { return None };
        split(f.name.0.first()?.as_ident()?)?;
        Phrase::of_call(f)
    }

    /// `JSON_TABLE` or `XMLTABLE`, if these are the arguments of one.
    pub(crate) fn of_table(args: &'q [FunctionArg]) -> Option<Phrase<'q>> {
        let [only] = args else { return None };
        Phrase::of(plain_argument(only)?).filter(|phrase| matches!(phrase.key, "json_table" | "xmltable"))
    }

    /// Its clauses of one kind.
    pub(crate) fn all(&self, key: &str) -> Vec<Phrase<'q>> {
        self.args.iter().copied().filter_map(Phrase::of).filter(|phrase| phrase.key == key).collect()
    }

    pub(crate) fn get(&self, key: &str) -> Option<Phrase<'q>> {
        self.all(key).into_iter().next()
    }

    /// The word of a clause; empty if the clause is left out.
    pub(crate) fn word_of(&self, key: &str) -> &'q str {
        self.get(key).map_or("", |phrase| phrase.word)
    }

    /// The arguments that are values.
    pub(crate) fn operands(&self) -> Vec<&'q Expr> {
        let is_value =
            |e: &&Expr| Phrase::of(e).is_none_or(|phrase| matches!(phrase.key, "format" | "document"));
        self.args.iter().copied().filter(is_value).collect()
    }

    /// `true` if an ordinary call could have been written like this.
    pub(crate) fn is_plain(&self) -> bool {
        self.args.iter().copied().filter_map(Phrase::of).all(|phrase| phrase.key == "document")
    }

    /// The type in a clause `returning`.
    pub(crate) fn data_type(&self) -> Option<&'q ast::DataType> {
        match self.args.first().copied() {
            Some(Expr::Cast { data_type, .. }) => Some(data_type),
            _ => None,
        }
    }
}

/// `true` for a phrase, and for a construct that can't be a call of a user's function.
pub(super) fn is_built_in(f: &ast::Function) -> bool {
    let is_xml = Construct::of(f).is_some_and(Construct::is_xml);
    Phrase::of_call(f).is_some_and(|phrase| is_xml || !phrase.key.is_empty() || !phrase.is_plain())
}

/// Reads a construct, or the arguments of a table construct, if one begins here.
pub(super) fn prefix(dialect: &Postgres, parser: &mut Parser) -> Option<Parsed<Expr>> {
    if parser.get_current_token().token == Token::LParen
        && let Some(table) = table_arguments(dialect, parser)
    {
        return Some(table);
    }
    let [first, second] = parser.peek_tokens_ref();
    let (Token::Word(word), Token::LParen) = (&first.token, &second.token) else { return None };
    let construct = Construct::named(&word.value).filter(|_| word.quote_style.is_none())?;
    // A name behind a schema is that of a function.
    if parser.index() > 0 && parser.get_current_token().token == Token::Period {
        return None;
    }
    let name = Ident::with_span(first.span, word.value.as_str());
    if !construct.is_xml() && has_other_notation(parser) {
        return None;
    }
    parser.advance_token();
    parser.advance_token();
    Some(if construct.is_xml() {
        xml::read(parser, construct, name)
    } else {
        json::read(parser, construct, name)
    })
}

/// Reads `IS [NOT] JSON` or `IS [NOT] DOCUMENT`, if one begins here.
pub(super) fn predicate(parser: &mut Parser, left: &Expr) -> Option<Parsed<Expr>> {
    let forms = ["IS JSON", "IS NOT JSON", "IS DOCUMENT", "IS NOT DOCUMENT"];
    let span = parser.peek_token_ref().span;
    let form = one_of(parser, &forms)?;
    let (operand, negated) = (left.clone(), form.contains("NOT"));
    if form.ends_with("JSON") {
        return Some(Ok(json::predicate(parser, operand, negated)));
    }
    let test = phrase(span, "document", "", vec![operand]);
    Some(Ok(if negated { Expr::UnaryOp { op: ast::UnaryOperator::Not, expr: Box::new(test) } } else { test }))
}

/// `true` if the word that has just been read begins `FORMAT JSON`, and so is no alias.
pub(super) fn is_at_format(parser: &Parser) -> bool {
    is_word(&parser.get_current_token().token, "FORMAT") && is_word(&parser.peek_token_ref().token, "JSON")
}

/// The indexes of the tokens of a list that begins at `start`, without those in inner parentheses. The last is that of the
/// closing parenthesis, or of the end.
fn outer_tokens(parser: &Parser, start: usize) -> Vec<usize> {
    let (mut outer, mut depth) = (Vec::new(), 0usize);
    for at in start.. {
        meridian_datum::tick(4);
        let token = &parser.token_at(at).token;
        if depth == 0 || *token == Token::EOF {
            outer.push(at);
        }
        match token {
            Token::LParen => depth += 1,
            Token::RParen if depth > 0 => depth -= 1,
            Token::RParen | Token::EOF => break,
            _ => {}
        }
    }
    outer
}

/// `true` if the call that begins here has arguments that only functions take: named ones, `*` or DISTINCT.
fn has_other_notation(parser: &Parser) -> bool {
    let first = &parser.peek_nth_token_ref(2).token;
    let is_naming = |at: usize| matches!(parser.token_at(at).token, Token::RArrow | Token::Assignment);
    *first == Token::Mul
        || ["DISTINCT", "ALL"].iter().any(|word| is_word(first, word))
        || outer_tokens(parser, parser.index() + 2).into_iter().any(is_naming)
}

/// Reads all that stands between the parentheses of `JSON_TABLE` or `XMLTABLE` as one argument. sqlparser has no hook for
/// items of FROM, but it asks the dialect for the first argument of a function there.
fn table_arguments(dialect: &Postgres, parser: &mut Parser) -> Option<Parsed<Expr>> {
    let (name, start) = (parser.get_previous_token(), parser.index());
    let (is_json, span) = (is_word(&name.token, "JSON_TABLE"), name.span);
    if !is_json && !is_word(&name.token, "XMLTABLE") {
        return None;
    }
    let outer = outer_tokens(parser, start);
    let begins_columns = |at: &usize| {
        is_word(&parser.token_at(*at).token, "COLUMNS")
            && !matches!(parser.token_at(*at - 1).token, Token::Comma | Token::LParen | Token::Period)
    };
    if is_json && !outer.iter().any(begins_columns) {
        return None;
    }
    // A parser of its own does not see the name, so the first operand does not lead here again.
    let end = *outer.last()?;
    let tokens: Vec<TokenWithSpan> = (start..=end).map(|at| parser.token_at(at).clone()).collect();
    let mut inner = parser_of(dialect, tokens);
    let table = if is_json { json::table(&mut inner, span) } else { xml::table(&mut inner, span) };
    (start..end).for_each(|_| parser.advance_token());
    Some(table.and_then(|table| inner.expect_token(&Token::RParen).map(|_| table)))
}

fn call(name: Ident, args: Vec<Expr>, clauses: Vec<ast::FunctionArgumentClause>) -> ast::Function {
    let args = args.into_iter().map(|e| FunctionArg::Unnamed(FunctionArgExpr::Expr(e))).collect();
    ast::Function {
        name: vec![name].into(),
        uses_odbc_syntax: false,
        parameters: FunctionArguments::None,
        args: FunctionArguments::List(ast::FunctionArgumentList { duplicate_treatment: None, args, clauses }),
        within_group: Vec::new(),
        filter: None,
        null_treatment: None,
        over: None,
    }
}

fn phrase(span: Span, key: &str, word: &str, args: Vec<Expr>) -> Expr {
    Expr::Function(call(
        Ident::with_quote_and_span('"', span, format!("{PHRASE}{key} {word}")),
        args,
        Vec::new(),
    ))
}

fn here(parser: &Parser) -> Span {
    parser.peek_token_ref().span
}

/// `true` if these words, which have one blank between them, come next.
fn is_next(parser: &Parser, wanted: &str) -> bool {
    wanted.split(' ').enumerate().all(|(n, word)| is_word(&parser.peek_nth_token_ref(n).token, word))
}

/// Reads these words if they come next.
fn words(parser: &mut Parser, wanted: &str) -> bool {
    let is_there = is_next(parser, wanted);
    if is_there {
        wanted.split(' ').for_each(|_| parser.advance_token());
    }
    is_there
}

fn one_of<'w>(parser: &mut Parser, choices: &[&'w str]) -> Option<&'w str> {
    choices.iter().copied().find(|choice| words(parser, choice))
}

fn unexpected<T>(parser: &Parser) -> Parsed<T> {
    parser.expected_ref("another clause", parser.peek_token_ref())
}

fn expect(parser: &mut Parser, wanted: &str) -> Parsed<()> {
    wanted.split(' ').try_for_each(|word| if words(parser, word) { Ok(()) } else { unexpected(parser) })
}

/// A clause that is one of some choices, if it is there.
fn choice(parser: &mut Parser, key: &str, choices: &[&str]) -> Option<Expr> {
    let span = here(parser);
    one_of(parser, choices).map(|word| phrase(span, key, word, Vec::new()))
}

/// Reads a name, which may be any key word.
fn label(parser: &mut Parser) -> Parsed<String> {
    if !matches!(parser.peek_token_ref().token, Token::Word(_)) {
        return unexpected(parser);
    }
    parser.parse_identifier().map(|name| crate::bind::name_of(&name))
}

/// Reads an expression, in which `t.*` is the whole row.
fn operand(parser: &mut Parser) -> Parsed<Expr> {
    Ok(match parser.parse_expr()? {
        Expr::QualifiedWildcard(name, _) => {
            let parts = name.0.iter().filter_map(|part| part.as_ident()).cloned();
            Expr::CompoundIdentifier(parts.chain([super::markers::whole_row()]).collect())
        }
        other => other,
    })
}

/// Reads a type as the arguments of a phrase `returning`.
fn typed(parser: &mut Parser) -> Parsed<Vec<Expr>> {
    let is_set = choice(parser, "set", &["SETOF"]);
    let expr = Box::new(Expr::Value(ast::Value::Null.with_span(here(parser))));
    let cast =
        Expr::Cast { kind: ast::CastKind::Cast, expr, data_type: parser.parse_data_type()?, format: None };
    Ok([cast].into_iter().chain(is_set).collect())
}
