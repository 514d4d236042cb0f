//! PostgreSQL's grammar where sqlparser's dialect of that name falls short.
//!
//! sqlparser asks the dialect first whenever an expression or an operator begins. What is read here:
//!
//! - how tightly operators bind, and that comparisons do not chain ([`Dialect::get_next_precedence`]);
//! - prefix operators. A sign binds tighter than `^`; the others have the precedence of ordinary operators. An
//!   operator that sqlparser lacks becomes a `Prefixed` node;
//! - `a BETWEEN SYMMETRIC b AND c`. The lower bound becomes a `Prefixed` node with [`SYMMETRIC`], which prints as it
//!   was written, so that a stored constraint can be parsed again;
//! - any operator, LIKE and ILIKE before ANY, SOME and ALL;
//! - `(VALUES ...)` and `((SELECT ...) UNION ...)` as subqueries; `VARIADIC x`; `type 'string'` for any type;
//! - the constructs of SQL/JSON and SQL/XML ([`super::constructs`]);
//! - which key words may be names and labels ([`super::keywords`]).
//!
//! All other methods delegate to [`PostgreSqlDialect`]. The wrapper also reports that dialect's type id, because
//! sqlparser tests for it.

use std::any::TypeId;

use sqlparser::ast::{BinaryOperator, Expr, Ident, TypedString, UnaryOperator};
use sqlparser::dialect::{Dialect, PostgreSqlDialect, Precedence};
use sqlparser::keywords::Keyword;
use sqlparser::parser::{Parser, ParserError};
use sqlparser::tokenizer::{Span, Token, TokenWithSpan, Word};

use super::cursor::is_word;
use super::keywords::{Category, KeyWord, key_word};
use super::operator_call::OperatorCall;
use super::rewrite::markers::{CUBE, ROLLUP};
use super::rewrite::opens_query;

/// The prefix of the lower bound in `BETWEEN SYMMETRIC`.
pub(crate) const SYMMETRIC: &str = "SYMMETRIC";

/// The prefix of an argument whose elements are the last arguments of a function.
pub(crate) const VARIADIC: &str = "VARIADIC";

/// How tightly a sign binds: more than COLLATE, less than a cast.
const SIGN: u8 = 125;
const POWER: u8 = 100;
const PRODUCT: u8 = 90;
const SUM: u8 = 80;
const OTHER: u8 = 70;
const LIKE: u8 = 60;
const COMPARISON: u8 = 50;
const IS: u8 = 40;
const AND: u8 = 20;
const OR: u8 = 10;
/// The precedence of a token that ends an expression.
const NONE: u8 = 0;

static BASE: PostgreSqlDialect = PostgreSqlDialect {};

/// The dialect that statements are read in.
#[derive(Debug)]
pub(crate) struct Postgres {
    /// `true` for stored expressions, which may use syntax that only earlier releases accepted.
    pub(super) is_lenient: bool,
    /// `true` to read parentheses with [`super::pretty::group`], which keeps their positions.
    pub(super) locates_groups: bool,
}

/// Methods without arguments whose answer is PostgreSqlDialect's.
macro_rules! as_in_base {
    ($($method:ident)*) => {
        $(fn $method(&self) -> bool {
            BASE.$method()
        })*
    };
}

impl Dialect for Postgres {
    fn dialect(&self) -> TypeId {
        TypeId::of::<PostgreSqlDialect>()
    }

    fn identifier_quote_style(&self, identifier: &str) -> Option<char> {
        BASE.identifier_quote_style(identifier)
    }

    fn is_delimited_identifier_start(&self, ch: char) -> bool {
        BASE.is_delimited_identifier_start(ch)
    }

    fn is_identifier_start(&self, ch: char) -> bool {
        BASE.is_identifier_start(ch)
    }

    fn is_identifier_part(&self, ch: char) -> bool {
        BASE.is_identifier_part(ch)
    }

    fn is_custom_operator_part(&self, ch: char) -> bool {
        BASE.is_custom_operator_part(ch)
    }

    fn is_reserved_for_identifier(&self, kw: Keyword) -> bool {
        BASE.is_reserved_for_identifier(kw)
    }

    /// A label without AS.
    fn is_column_alias(&self, _: &Keyword, parser: &mut Parser) -> bool {
        current_key_word(parser).is_none_or(|k| k.is_bare_label) && !super::constructs::is_at_format(parser)
    }

    fn is_table_factor_alias(&self, is_explicit: bool, keyword: &Keyword, parser: &mut Parser) -> bool {
        // In `UPDATE t SET`, SET is not an alias.
        (is_explicit || *keyword != Keyword::SET && !super::constructs::is_at_format(parser))
            && current_key_word(parser).is_none_or(|k| names_columns(k.category))
    }

    fn get_next_precedence(&self, parser: &Parser) -> Option<Result<u8, ParserError>> {
        let [next, second, third] = parser.peek_tokens_ref();
        Some(Ok(match &next.token {
            // An operator without an operand is a label: `SELECT 1 like, 2 or FROM t`.
            Token::Word(w)
                if (is_matching(w.keyword)
                    || matches!(w.keyword, Keyword::AND | Keyword::OR | Keyword::IS))
                    && (second.token == Token::Comma || is_keyword(second, Keyword::FROM)) =>
            {
                NONE
            }
            Token::Word(w) if w.keyword == Keyword::OPERATOR && second.token != Token::LParen => NONE,
            Token::Word(w) if w.quote_style.is_none() => match w.keyword {
                Keyword::COLLATE => return BASE.get_next_precedence(parser).or(Some(Ok(NONE))),
                Keyword::AT
                    if is_keyword(second, Keyword::LOCAL)
                        || is_keyword(second, Keyword::TIME) && is_keyword(third, Keyword::ZONE) =>
                {
                    self.prec_value(Precedence::AtTz)
                }
                Keyword::NOT => match &second.token {
                    Token::Word(w) if is_matching(w.keyword) => LIKE,
                    _ => NONE,
                },
                Keyword::AS if super::definitions::begins([next, second, third]) => IS,
                Keyword::OVERLAPS => LIKE,
                keyword if is_matching(keyword) => LIKE,
                Keyword::IS | Keyword::NOTNULL => IS,
                Keyword::AND => AND,
                Keyword::OR => OR,
                Keyword::OPERATOR => OTHER,
                _ if is_word(&next.token, "ISNULL") => IS,
                _ => NONE,
            },
            Token::Eq | Token::Neq | Token::Lt | Token::LtEq | Token::Gt | Token::GtEq => COMPARISON,
            Token::Plus | Token::Minus => SUM,
            Token::Mul | Token::Div | Token::Mod => PRODUCT,
            Token::Caret => POWER,
            Token::DoubleColon => self.prec_value(Precedence::DoubleColon),
            Token::Period => self.prec_value(Precedence::Period),
            token if is_other_operator(token) => OTHER,
            _ => NONE,
        }))
    }

    fn prec_value(&self, precedence: Precedence) -> u8 {
        match precedence {
            // The bounds of a subscript are read with this one. They are whole expressions, which a colon ends.
            Precedence::Colon => NONE,
            other => BASE.prec_value(other),
        }
    }

    fn supports_named_fn_args_with_assignment_operator(&self) -> bool {
        true
    }

    as_in_base! {
        allow_extract_custom
        allow_extract_single_quotes
        supports_aliased_function_args
        supports_array_typedef_with_brackets
        supports_bitwise_shift_operators
        supports_comma_separated_trim
        supports_comment_on
        supports_comment_optimizer_hint
        supports_empty_projections
        supports_factorial_operator
        supports_filter_during_aggregation
        supports_group_by_expr
        supports_insert_table_alias
        supports_interval_options
        supports_left_associative_joins_without_parens
        supports_listen_notify
        supports_load_extension
        supports_named_fn_args_with_expr_name
        supports_nested_comments
        supports_notnull_operator
        supports_numeric_literal_underscores
        supports_order_by_using_operator
        supports_select_wildcard_with_alias
        supports_set_names
        supports_string_escape_constant
        supports_unicode_string_literal
        supports_xml_expressions
    }

    fn parse_prefix(&self, parser: &mut Parser) -> Option<Result<Expr, ParserError>> {
        meridian_datum::tick(64);
        if let Some(construct) = super::constructs::prefix(self, parser) {
            return Some(construct);
        }
        if let Some(call) = OperatorCall::ahead(parser) {
            let span = parser.peek_token_ref().span;
            skip(parser, call.length - 1);
            let Some(schema) = call.schema.as_ref().filter(|_| call.has_own_schema()) else {
                return Some(prefix_operator(parser, &call.symbol, span));
            };
            let prefix = Ident::with_span(span, format!("OPERATOR({schema}.{})", call.symbol));
            return Some(prefixed(parser, OTHER, |value| Expr::Prefixed { prefix, value }));
        }
        let [first, second] = parser.peek_tokens_ref();
        match &first.token {
            // Behind a dot every word is a name: `queue.create(...)`.
            Token::Word(w)
                if second.token == Token::LParen
                    && parser.index() > 0
                    && parser.get_current_token().token == Token::Period
                    && key_word(&w.value).is_some() =>
            {
                Some(parser.parse_identifier().and_then(|name| parser.parse_function(vec![name].into())))
            }
            Token::Word(w)
                if matches!(second.token, Token::RArrow | Token::Assignment)
                    && key_word(&w.value).is_some_and(|k| k.category == Category::TypeOrFunction) =>
            {
                Some(parser.parse_identifier().map(Expr::Identifier))
            }
            Token::Plus | Token::Minus => {
                let op = if first.token == Token::Plus { UnaryOperator::Plus } else { UnaryOperator::Minus };
                Some(prefixed(parser, SIGN, |expr| Expr::UnaryOp { op, expr }))
            }
            Token::LParen if is_keyword(second, Keyword::VALUES) || opens_query(first) => {
                parser.advance_token();
                Some(parser.parse_query().and_then(|query| {
                    parser.expect_token(&Token::RParen)?;
                    Ok(Expr::Subquery(query))
                }))
            }
            Token::LParen if self.locates_groups => {
                let is_query = is_keyword(second, Keyword::SELECT) || is_keyword(second, Keyword::WITH);
                (!is_query).then(|| super::pretty::group(parser))
            }
            Token::Word(w)
                if w.keyword == Keyword::WITH
                    && is_keyword(parser.get_current_token(), Keyword::RETURNING) =>
            {
                Some(super::returning::read(parser))
            }
            Token::Word(w) if w.value == ROLLUP => Some(grouping_parts(parser).map(Expr::Rollup)),
            Token::Word(w) if w.value == CUBE => Some(grouping_parts(parser).map(Expr::Cube)),
            Token::Word(w) if w.keyword == Keyword::COLLATION && is_keyword(second, Keyword::FOR) => {
                let name = ["pg_catalog", "pg_collation_for"]
                    .map(|part| Ident::with_span(first.span, part))
                    .to_vec();
                parser.advance_token();
                parser.advance_token();
                Some(parser.parse_function(name.into()))
            }
            // sqlparser binds this NOT tighter than all operators.
            Token::Word(w) if w.keyword == Keyword::NOT && is_keyword(second, Keyword::EXISTS) => {
                Some(prefixed(parser, self.prec_value(Precedence::UnaryNot), |expr| match *expr {
                    Expr::Exists { subquery, negated } => Expr::Exists { subquery, negated: !negated },
                    _ => Expr::UnaryOp { op: UnaryOperator::Not, expr },
                }))
            }
            Token::Word(w) if w.quote_style.is_none() && is_word(&first.token, VARIADIC) => {
                let prefix = Ident::with_span(first.span, VARIADIC);
                Some(prefixed(parser, NONE, |value| Expr::Prefixed { prefix, value }))
            }
            // sqlparser drops the precision of `INTERVAL(3) '1.2345'`.
            Token::Word(w)
                if w.keyword == Keyword::INTERVAL
                    && second.token == Token::LParen
                    && matches!(parser.peek_nth_token_ref(4).token, Token::SingleQuotedString(_)) =>
            {
                Some(typed_string(parser))
            }
            // `timestamptz(0) '2020-01-01'`: sqlparser reads a modifier only behind a key word.
            Token::Word(w)
                if second.token == Token::LParen
                    && matches!(parser.peek_nth_token_ref(2).token, Token::Number(..))
                    && matches!(parser.peek_nth_token_ref(4).token, Token::SingleQuotedString(_))
                    && parser.peek_nth_token_ref(3).token == Token::RParen
                    && key_word(&w.value).is_none()
                    && meridian_datum::DataType::from_name(&w.value.to_ascii_lowercase()).is_some() =>
            {
                Some(typed_string(parser))
            }
            // `pg_catalog.date '2020-01-01'`
            Token::Word(_)
                if second.token == Token::Period
                    && matches!(parser.peek_nth_token_ref(2).token, Token::Word(_))
                    && matches!(parser.peek_nth_token_ref(3).token, Token::SingleQuotedString(_)) =>
            {
                Some(typed_string(parser))
            }
            Token::Word(w) => self.word(w, first, second).map(|found| match found {
                Begins::TypedString => typed_string(parser),
                Begins::Name => parser.parse_identifier().map(Expr::Identifier),
                Begins::Nothing => {
                    let found = parser.peek_token();
                    parser.expected("an expression", found)
                }
            }),
            token if is_other_operator(token) => {
                let (symbol, span) = (token.clone(), first.span);
                Some(prefix_operator(parser, &symbol, span))
            }
            _ => None,
        }
    }

    fn parse_infix(
        &self,
        parser: &mut Parser,
        left: &Expr,
        precedence: u8,
    ) -> Option<Result<Expr, ParserError>> {
        if precedence == IS
            && let Some(test) = super::constructs::predicate(parser, left)
        {
            return Some(test);
        }
        let [a, b, c, d] = parser.peek_tokens_ref();
        if !self.is_lenient && !may_follow(left, precedence) {
            let found = a.clone();
            return Some(parser.expected("the end of the comparison", found));
        }
        // sqlparser knows `@` as a prefix operator only.
        if a.token == Token::AtSign {
            parser.advance_token();
            return Some(parser.parse_subexpr(precedence).map(|right| Expr::BinaryOp {
                left: Box::new(left.clone()),
                op: sqlparser::ast::BinaryOperator::Custom("@".into()),
                right: Box::new(right),
            }));
        }
        if is_keyword(a, Keyword::AS) && super::definitions::begins([a, b, c]) {
            return Some(super::definitions::read(parser, left));
        }
        if is_keyword(a, Keyword::COLLATE) {
            parser.advance_token();
            let expr = Box::new(left.clone());
            return Some(parser.parse_object_name(false).map(|collation| Expr::Collate { expr, collation }));
        }
        if is_keyword(a, Keyword::AT) && is_keyword(b, Keyword::LOCAL) {
            parser.advance_token();
            parser.advance_token();
            return Some(Ok(super::at_local::call(left.clone())));
        }
        if is_word(&a.token, "ISNULL") {
            parser.advance_token();
            return Some(Ok(Expr::IsNull(Box::new(left.clone()))));
        }
        // sqlparser takes no `OPERATOR(schema.=)` before ANY and ALL, as dumps have it for the types of extensions.
        if let Some(call) = OperatorCall::ahead(parser)
            && let Token::Word(word) = &parser.peek_nth_token_ref(call.length).token
            && matches!(word.keyword, Keyword::ANY | Keyword::SOME | Keyword::ALL)
        {
            let (quantifier, symbol) = (word.keyword, call.symbol.to_string());
            let op = match call.schema.as_ref().filter(|_| call.has_own_schema()) {
                Some(schema) => BinaryOperator::PGCustomBinaryOperator(vec![schema.to_string(), symbol]),
                None => comparison(&call.symbol).unwrap_or(BinaryOperator::Custom(symbol)),
            };
            skip(parser, call.length + 1);
            return Some(quantified(parser, left, op, quantifier));
        }
        let (negated, operator, next, behind) =
            if is_keyword(a, Keyword::NOT) { (true, b, c, d) } else { (false, a, b, c) };
        if is_keyword(operator, Keyword::BETWEEN) {
            let symmetric = is_word(&next.token, SYMMETRIC);
            if !symmetric && !is_word(&next.token, "ASYMMETRIC") {
                return None;
            }
            skip(parser, if negated { 3 } else { 2 });
            return Some(self.between(parser, left, negated, symmetric));
        }
        // sqlparser assumes a query after `IN ((`, but it may be the first value of a list.
        if is_keyword(operator, Keyword::IN) && next.token == Token::LParen && behind.token == Token::LParen {
            skip(parser, if negated { 3 } else { 2 });
            return Some(self.one_of(parser, left, negated));
        }
        let quantifier = match &next.token {
            Token::Word(w) if matches!(w.keyword, Keyword::ANY | Keyword::SOME | Keyword::ALL) => w.keyword,
            _ => return None,
        };
        if behind.token != Token::LParen {
            return None;
        }
        let compare_op = match (&operator.token, negated) {
            (Token::Word(w), false) if w.keyword == Keyword::LIKE => BinaryOperator::PGLikeMatch,
            (Token::Word(w), true) if w.keyword == Keyword::LIKE => BinaryOperator::PGNotLikeMatch,
            (Token::Word(w), false) if w.keyword == Keyword::ILIKE => BinaryOperator::PGILikeMatch,
            (Token::Word(w), true) if w.keyword == Keyword::ILIKE => BinaryOperator::PGNotILikeMatch,
            (token, false) => match comparison(token) {
                Some(comparison) => comparison,
                None if is_other_operator(token)
                    || matches!(
                        token,
                        Token::Plus | Token::Minus | Token::Mul | Token::Div | Token::Mod | Token::Caret
                    ) =>
                {
                    BinaryOperator::Custom(token.to_string())
                }
                None => return None,
            },
            _ => return None,
        };
        skip(parser, if negated { 3 } else { 2 });
        Some(quantified(parser, left, compare_op, quantifier))
    }
}

/// Reads `type 'text'`.
fn typed_string(parser: &mut Parser) -> Result<Expr, ParserError> {
    let data_type = parser.parse_data_type()?;
    let value = parser.parse_value()?;
    Ok(Expr::TypedString(TypedString { data_type, value, uses_odbc_syntax: false }))
}

/// Reads ROLLUP or CUBE with its list.
fn grouping_parts(parser: &mut Parser) -> Result<Vec<Vec<Expr>>, ParserError> {
    skip(parser, 2);
    let parts = parser.parse_comma_separated(Parser::parse_expr)?;
    parser.expect_token(&Token::RParen)?;
    Ok(parts.into_iter().map(|part| if let Expr::Tuple(keys) = part { keys } else { vec![part] }).collect())
}

/// Reads the operand after ANY, SOME or ALL.
fn quantified(
    parser: &mut Parser,
    left: &Expr,
    compare_op: BinaryOperator,
    quantifier: Keyword,
) -> Result<Expr, ParserError> {
    // `parse_prefix` reads both a subquery and an array in parentheses.
    let (left, right) = (Box::new(left.clone()), Box::new(parser.parse_prefix()?));
    Ok(match quantifier {
        Keyword::ALL => Expr::AllOp { left, compare_op, right },
        k => Expr::AnyOp { left, compare_op, right, is_some: k == Keyword::SOME },
    })
}

/// Cases in which sqlparser would misread the first word of an expression.
enum Begins {
    /// `date '2020-01-01'`
    TypedString,
    /// A column named `exists`.
    Name,
    /// No expression.
    Nothing,
}

impl Postgres {
    fn word(&self, w: &Word, first: &TokenWithSpan, second: &TokenWithSpan) -> Option<Begins> {
        let known = if w.quote_style.is_none() { key_word(&w.value) } else { None };
        if matches!(second.token, Token::SingleQuotedString(_)) {
            // Types that are key words have a grammar of their own.
            let is_type = known.is_none_or(|k| k.category == Category::Unreserved);
            return is_type.then_some(Begins::TypedString);
        }
        if BASE.is_reserved_for_identifier(w.keyword) && second.token != Token::LParen {
            return Some(Begins::Name);
        }
        if w.keyword == Keyword::INTERVAL
            && !matches!(second.token, Token::LParen | Token::Number(..) | Token::Placeholder(_))
        {
            return Some(Begins::Name);
        }
        let is_misplaced = match known?.category {
            Category::Reserved => !begins_expression(first),
            Category::TypeOrFunction => {
                second.token != Token::LParen && !is_word(&first.token, "current_schema")
            }
            Category::Unreserved | Category::ColumnName => false,
        };
        (is_misplaced && !self.is_lenient).then_some(Begins::Nothing)
    }

    /// Reads the subquery or list after `IN (`.
    fn one_of(&self, parser: &mut Parser, left: &Expr, negated: bool) -> Result<Expr, ParserError> {
        let expr = Box::new(left.clone());
        let query = parser.maybe_parse(|parser| {
            let query = parser.parse_query()?;
            parser.expect_token(&Token::RParen)?;
            Ok(query)
        })?;
        if let Some(subquery) = query {
            return Ok(Expr::InSubquery { expr, subquery, negated });
        }
        let list = parser.parse_comma_separated(Parser::parse_expr)?;
        parser.expect_token(&Token::RParen)?;
        Ok(Expr::InList { expr, list, negated })
    }

    fn between(
        &self,
        parser: &mut Parser,
        left: &Expr,
        negated: bool,
        symmetric: bool,
    ) -> Result<Expr, ParserError> {
        let precedence = self.prec_value(Precedence::Between);
        let mut low = Box::new(parser.parse_subexpr(precedence)?);
        if symmetric {
            low = Box::new(Expr::Prefixed { prefix: Ident::new(SYMMETRIC), value: low });
        }
        parser.expect_keyword_is(Keyword::AND)?;
        let high = Box::new(parser.parse_subexpr(precedence)?);
        Ok(Expr::Between { expr: Box::new(left.clone()), negated, low, high })
    }
}

/// The key word that the parser has just read.
fn current_key_word(parser: &Parser) -> Option<&'static KeyWord> {
    match &parser.get_current_token().token {
        Token::Word(w) if w.quote_style.is_none() => key_word(&w.value),
        _ => None,
    }
}

/// Whether key words of a category can name columns and tables.
pub(super) fn names_columns(category: Category) -> bool {
    matches!(category, Category::Unreserved | Category::ColumnName)
}

/// Reserved words with which an expression can begin.
fn begins_expression(token: &TokenWithSpan) -> bool {
    const WORDS: [&str; 19] = [
        "array",
        "case",
        "cast",
        "current_catalog",
        "current_date",
        "current_role",
        "current_time",
        "current_timestamp",
        "current_user",
        "default",
        "false",
        "localtime",
        "localtimestamp",
        "not",
        "null",
        "session_user",
        "true",
        "user",
        "variadic",
    ];
    WORDS.iter().any(|w| is_word(&token.token, w))
}

/// Whether an expression can be the left side of an operator of this precedence. `a < b = c` has no meaning, unlike
/// `(a < b) = c`.
fn may_follow(left: &Expr, precedence: u8) -> bool {
    match left {
        Expr::BinaryOp { op, .. } => precedence != COMPARISON || !is_comparison(op),
        Expr::Like { .. } | Expr::ILike { .. } | Expr::SimilarTo { .. } | Expr::Between { .. } => {
            precedence != LIKE
        }
        Expr::IsDistinctFrom(..) | Expr::IsNotDistinctFrom(..) => precedence != IS,
        _ => true,
    }
}

fn is_comparison(op: &BinaryOperator) -> bool {
    use BinaryOperator as B;
    matches!(op, B::Eq | B::NotEq | B::Lt | B::LtEq | B::Gt | B::GtEq)
}

/// Words that compare as LIKE does.
fn is_matching(keyword: Keyword) -> bool {
    use Keyword as K;
    matches!(keyword, K::IN | K::BETWEEN | K::LIKE | K::ILIKE | K::SIMILAR)
}

/// Whether a token is an operator to which the grammar gives no precedence of its own.
fn is_other_operator(token: &Token) -> bool {
    use Token as T;
    matches!(
        token,
        T::CustomBinaryOperator(_)
            | T::StringConcat
            | T::Tilde
            | T::TildeAsterisk
            | T::ExclamationMarkTilde
            | T::ExclamationMarkTildeAsterisk
            | T::DoubleTilde
            | T::DoubleTildeAsterisk
            | T::ExclamationMarkDoubleTilde
            | T::ExclamationMarkDoubleTildeAsterisk
            | T::Ampersand
            | T::Pipe
            | T::Sharp
            | T::ShiftLeft
            | T::ShiftRight
            | T::Overlap
            | T::AtSign
            | T::AtArrow
            | T::ArrowAt
            | T::AtAt
            | T::AtQuestion
            | T::Arrow
            | T::LongArrow
            | T::HashArrow
            | T::HashLongArrow
            | T::HashMinus
            | T::Question
            | T::QuestionAnd
            | T::QuestionPipe
            | T::PGSquareRoot
            | T::PGCubeRoot
            | T::CaretAt
    )
}

/// Reads the last token of a prefix operator that has the precedence of ordinary operators, and its operand.
fn prefix_operator(parser: &mut Parser, symbol: &Token, span: Span) -> Result<Expr, ParserError> {
    let op = match symbol {
        Token::Plus => Some(UnaryOperator::Plus),
        Token::Minus => Some(UnaryOperator::Minus),
        Token::Tilde => Some(UnaryOperator::BitwiseNot),
        Token::AtSign => Some(UnaryOperator::PGAbs),
        Token::PGSquareRoot => Some(UnaryOperator::PGSquareRoot),
        Token::PGCubeRoot => Some(UnaryOperator::PGCubeRoot),
        _ => None,
    };
    let prefix = Ident::with_span(span, symbol.to_string());
    prefixed(parser, OTHER, |expr| match op {
        Some(op) => Expr::UnaryOp { op, expr },
        None => Expr::Prefixed { prefix, value: expr },
    })
}

/// Reads a prefix operator and its operand.
fn prefixed(
    parser: &mut Parser,
    precedence: u8,
    make: impl FnOnce(Box<Expr>) -> Expr,
) -> Result<Expr, ParserError> {
    parser.advance_token();
    parser.parse_subexpr(precedence).map(|operand| make(Box::new(operand)))
}

fn is_keyword(token: &TokenWithSpan, keyword: Keyword) -> bool {
    matches!(&token.token, Token::Word(w) if w.keyword == keyword)
}

fn skip(parser: &mut Parser, tokens: usize) {
    for _ in 0..tokens {
        parser.advance_token();
    }
}

fn comparison(token: &Token) -> Option<BinaryOperator> {
    Some(match token {
        Token::Eq => BinaryOperator::Eq,
        Token::Neq => BinaryOperator::NotEq,
        Token::Lt => BinaryOperator::Lt,
        Token::LtEq => BinaryOperator::LtEq,
        Token::Gt => BinaryOperator::Gt,
        Token::GtEq => BinaryOperator::GtEq,
        _ => return None,
    })
}
