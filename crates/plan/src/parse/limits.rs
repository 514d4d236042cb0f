//! Bounds of nesting, found from the tokens alone.
//!
//! Two shapes make a deep tree: nesting (parentheses, CASE, prefix operators) and chains of binary operators and of set
//! operations, which sqlparser reads in a loop but keeps as a left-deep tree. Dropping and walking either recurses. The
//! third, a chain of joins, is a list in the syntax tree; the binder counts it, with what it puts in place of names.

use meridian_datum::{Result, SqlError, SqlState};
use meridian_tuning::{Tunable, tunable};
use sqlparser::keywords::Keyword;
use sqlparser::tokenizer::{Token, TokenWithSpan};

use super::cursor::is_word;

/// Nested parentheses, subqueries and CASE expressions. Every level costs some kilobytes of stack.
pub(crate) const NESTING_MAX: usize = 250;

/// sqlparser's own count of recursions, of which a level of nesting takes several.
pub(crate) const RECURSION_MAX: usize = 10 * NESTING_MAX;

/// Operators in one chain (`1 + 2 + 3`), which are walked with a stack frame for each. A chain goes on through parentheses.
const CHAIN_MAX: usize = 4_000;

/// Set operations in the whole statement. Each is an operator of the plan above the one before it.
const SET_OPERATIONS_MAX: usize = 2_000;

/// Conditions joined by AND and OR. Chains of them are walked in a loop; only dropping the tree recurses.
const CONDITIONS_MAX: usize = 20_000;

/// Bounds of the operators on a path from the root of an expression to a leaf.
#[derive(Clone, Copy, Default)]
struct Depth {
    conditions: usize,
    chain: usize,
}

impl Depth {
    fn max(self, other: Depth) -> Depth {
        Depth { conditions: self.conditions.max(other.conditions), chain: self.chain.max(other.chain) }
    }
}

/// One open parenthesis, or CASE.
#[derive(Default)]
struct Level {
    is_case: bool,
    /// The operators of the current expression.
    own: Depth,
    /// The deepest of its closed groups. All of `own` may lie above it.
    inner: Depth,
    /// The deepest of the earlier expressions and conditions.
    earlier: Depth,
    /// The BETWEENs whose AND is still to come.
    betweens: usize,
}

impl Level {
    fn depth(&self) -> Depth {
        let conditions = self.own.conditions + self.inner.conditions;
        self.earlier.max(Depth { conditions, chain: self.own.chain + self.inner.chain })
    }

    fn begin_condition(&mut self) {
        self.earlier = self.depth();
        (self.own.chain, self.inner.chain) = (0, 0);
        self.own.conditions += 1;
    }

    fn begin_expression(&mut self) {
        *self = Level { is_case: self.is_case, earlier: self.depth(), ..Level::default() };
    }
}

/// Ends the innermost level, unless it is the statement's own.
fn close(levels: &mut Vec<Level>) {
    if let [.., outer, closed] = levels.as_mut_slice() {
        outer.inner = outer.inner.max(closed.depth());
        levels.pop();
    }
}

tunable! {
    /// From here on a statement is planned on a stack of its own.
    const DEEP_NESTING: usize = 20, small = 4;
    const DEEP_CHAIN: usize = 60, small = 6;
    const DEEP_CONDITIONS: usize = 300, small = 4;
}

/// Refuses a statement that would be too deep; says whether it is deep.
pub(super) fn check(tokens: &[TokenWithSpan]) -> Result<bool> {
    check_by(tokens, |threshold, amount| threshold.is_exceeded_by(amount))
}

/// Like [`check`], by the thresholds of a release. They decide which definitions are refused, so no variant lowers them.
pub(super) fn check_as_usual(tokens: &[TokenWithSpan]) -> Result<bool> {
    check_by(tokens, |threshold, amount| amount > threshold.usual())
}

fn check_by(tokens: &[TokenWithSpan], exceeds: impl Fn(Tunable<usize>, usize) -> bool) -> Result<bool> {
    let mut is_deep = false;
    let mut levels: Vec<Level> = vec![Level::default()];
    let mut prefixes = 0usize;
    let mut set_operations = 0usize;
    // The token stands where even a reserved word is a name.
    let mut is_name = false;
    for (at, t) in tokens.iter().enumerate() {
        let mut is_prefix = false;
        let previous = tokens[..at].last().map(|before| &before.token);
        let follows = |word: &str| previous.is_some_and(|before| is_word(before, word));
        let level = levels.last_mut().expect("the outermost level stays");
        match &t.token {
            Token::LParen => levels.push(Level::default()),
            // `int[][]`, `a[1][2]`
            Token::LBracket => {
                level.own.chain += 1;
                levels.push(Level::default());
            }
            Token::RParen | Token::RBracket => {
                // A CASE that is still open was a label.
                while levels.last().is_some_and(|open| open.is_case) {
                    close(&mut levels);
                }
                close(&mut levels);
            }
            Token::Comma | Token::SemiColon => level.begin_expression(),
            Token::Word(w) if w.quote_style.is_none() && !is_name => match w.keyword {
                Keyword::CASE => levels.push(Level { is_case: true, ..Level::default() }),
                Keyword::END if level.is_case => close(&mut levels),
                // Also `a NOT NULL`, behind its operand.
                Keyword::NOT => {
                    is_prefix = true;
                    level.own.chain += 1;
                }
                Keyword::BETWEEN => {
                    level.betweens += 1;
                    level.own.chain += 1;
                }
                Keyword::AND if level.betweens > 0 => level.betweens -= 1,
                Keyword::AND | Keyword::OR => level.begin_condition(),
                Keyword::UNION | Keyword::EXCEPT | Keyword::INTERSECT => {
                    set_operations += 1;
                    level.begin_expression();
                }
                // Only a reserved word is sure to begin another expression: a column may be called `set` or `by`.
                Keyword::FROM if !follows("DISTINCT") => level.begin_expression(),
                Keyword::BY if follows("GROUP") || follows("ORDER") => level.begin_expression(),
                Keyword::SELECT
                | Keyword::WHERE
                | Keyword::ON
                | Keyword::HAVING
                | Keyword::WHEN
                | Keyword::THEN
                | Keyword::ELSE => level.begin_expression(),
                // The dialect reads a column definition list as a postfix operator.
                Keyword::AS if previous == Some(&Token::RParen) => level.own.chain += 1,
                keyword if is_operator(keyword) || is_word(&t.token, "ISNULL") => level.own.chain += 1,
                _ => {}
            },
            Token::Minus | Token::Plus | Token::Tilde => {
                is_prefix = true;
                level.own.chain += 1;
            }
            Token::Number(..)
            | Token::SingleQuotedString(_)
            | Token::Placeholder(_)
            | Token::Period
            | Token::Word(_) => {}
            _ => level.own.chain += 1,
        }
        is_name = matches!(t.token, Token::Period | Token::DoubleColon)
            || !is_name && (is_word(&t.token, "AS") || is_word(&t.token, "COLLATE"));
        prefixes = if is_prefix { prefixes + 1 } else { 0 };
        let depth = levels.last().expect("the outermost level stays").depth();
        let too_deep = levels.len() > NESTING_MAX
            || prefixes > NESTING_MAX
            || set_operations > SET_OPERATIONS_MAX
            || depth.conditions > CONDITIONS_MAX
            || depth.chain > CHAIN_MAX;
        if too_deep {
            return Err(too_complex());
        }
        is_deep |= exceeds(DEEP_NESTING, levels.len())
            || exceeds(DEEP_NESTING, prefixes)
            || exceeds(DEEP_CHAIN, set_operations)
            || exceeds(DEEP_CONDITIONS, depth.conditions)
            || exceeds(DEEP_CHAIN, depth.chain);
    }
    Ok(is_deep)
}

/// `true` for the words that stand between or behind operands, other than NOT, BETWEEN, AND and OR.
fn is_operator(keyword: Keyword) -> bool {
    matches!(
        keyword,
        Keyword::COLLATE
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

/// `54001`
pub(crate) fn too_complex() -> SqlError {
    SqlError::new(SqlState::STATEMENT_TOO_COMPLEX, "stack depth limit exceeded").with_hint(
        "Write the statement with less nesting, or long chains of operators as IN lists or arrays.",
    )
}
