//! The bound on the queries of a function that is inlined, or compiled for an index or a generated column.
//!
//! Every write of such a table compiles the function again, so this count is part of the stored format: if it became
//! stricter, tables would become unwritable, and if it became looser, older nodes could not write new ones. That is why
//! it is apart from the exact count in [`super::limits`], which decides how much stack a statement needs.

use meridian_datum::Result;
use sqlparser::keywords::Keyword;
use sqlparser::tokenizer::{Token, TokenWithSpan};

use super::{ParsedStatement, lexer, parse};
use crate::planner::DEEP_STACK;

const NESTING_MAX: usize = 20;
const CHAIN_MAX: usize = 60;
const CONDITIONS_MAX: usize = 300;

/// One statement within the bound.
pub(crate) struct BoundedQuery {
    statement: ParsedStatement,
    needs_stack: bool,
}

impl BoundedQuery {
    /// `None` if `sql` is beyond the bound, or is not exactly one statement.
    pub(crate) fn parse(sql: &str) -> Result<Option<Self>> {
        if is_exceeded(&lexer::tokens(sql)?) {
            return Ok(None);
        }
        let mut statements = parse(sql)?;
        let Some(mut statement) = statements.pop().filter(|_| statements.is_empty()) else { return Ok(None) };
        let needs_stack = std::mem::take(&mut statement.is_deep);
        Ok(Some(Self { statement, needs_stack }))
    }

    /// Runs `bind` on a stack that has room for the statement.
    pub(crate) fn bind<T>(&self, bind: impl FnOnce(&ParsedStatement) -> T) -> T {
        if self.needs_stack {
            stacker::maybe_grow(DEEP_STACK / 2, DEEP_STACK, || bind(&self.statement))
        } else {
            bind(&self.statement)
        }
    }
}

/// The operators since the last separator in one pair of parentheses, or in one CASE.
#[derive(Default)]
struct Run {
    conditions: usize,
    chain: usize,
}

fn is_exceeded(tokens: &[TokenWithSpan]) -> bool {
    let mut runs = vec![Run::default()];
    let (mut prefixes, mut set_operations) = (0, 0);
    tokens.iter().any(|t| {
        let keyword = match &t.token {
            Token::Word(word) if word.quote_style.is_none() => word.keyword,
            _ => Keyword::NoKeyword,
        };
        let is_nested = runs.len() > 1;
        let run = runs.last_mut().expect("the outermost run stays");
        match (&t.token, keyword) {
            (Token::LParen, _) | (_, Keyword::CASE) => runs.push(Run::default()),
            (Token::LBracket, _) => {
                run.chain += 1;
                runs.push(Run::default());
            }
            (Token::RParen | Token::RBracket, _) | (_, Keyword::END) => {
                runs.truncate(runs.len() - usize::from(is_nested));
            }
            (_, Keyword::AND | Keyword::OR) => *run = Run { conditions: run.conditions + 1, chain: 0 },
            (_, Keyword::UNION | Keyword::EXCEPT | Keyword::INTERSECT) => {
                set_operations += 1;
                *run = Run::default();
            }
            (token, _) if *token == Token::Comma || is_separator(keyword) => *run = Run::default(),
            (Token::Word(_), _) => run.chain += usize::from(is_operator(keyword)),
            (Token::SingleQuotedString(_) | Token::NationalStringLiteral(_), _) => {}
            (Token::Number(..) | Token::Placeholder(_) | Token::Period | Token::SemiColon, _) => {}
            _ => run.chain += 1,
        }
        let is_prefix =
            keyword == Keyword::NOT || matches!(t.token, Token::Minus | Token::Plus | Token::Tilde);
        prefixes = if is_prefix { prefixes + 1 } else { 0 };
        let run = runs.last().expect("the outermost run stays");
        runs.len().max(prefixes) > NESTING_MAX
            || run.chain.max(set_operations) > CHAIN_MAX
            || run.conditions > CONDITIONS_MAX
    })
}

fn is_operator(keyword: Keyword) -> bool {
    matches!(
        keyword,
        Keyword::NOT
            | Keyword::BETWEEN
            | Keyword::COLLATE
            | Keyword::IS
            | Keyword::NOTNULL
            | Keyword::IN
            | Keyword::LIKE
            | Keyword::ILIKE
            | Keyword::RLIKE
            | Keyword::REGEXP
            | Keyword::SIMILAR
            | Keyword::GLOB
            | Keyword::MEMBER
            | Keyword::MATCH
            | Keyword::OVERLAPS
            | Keyword::OPERATOR
            | Keyword::DIV
            | Keyword::XOR
            | Keyword::AT
    )
}

fn is_separator(keyword: Keyword) -> bool {
    matches!(
        keyword,
        Keyword::SELECT
            | Keyword::FROM
            | Keyword::WHERE
            | Keyword::ON
            | Keyword::HAVING
            | Keyword::BY
            | Keyword::VALUES
            | Keyword::SET
            | Keyword::WHEN
            | Keyword::THEN
            | Keyword::ELSE
    )
}
