//! Expressions without the parentheses that precedence makes needless, as `pg_get_indexdef(..., true)` and its kin print them.
//!
//! Stored expressions have parentheses around every operator. Which of them go is PostgreSQL's choice (`isSimpleNode` of `ruleutils.c`),
//! since tools compare the texts.

/// A piece of an expression's text.
struct Token<'t> {
    text: &'t str,
    /// The blanks before it.
    space: &'t str,
    /// Of a parenthesis: the place of its partner.
    partner: Option<usize>,
}

/// What an expression is, as far as its surroundings ask.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind<'t> {
    /// A name, a constant, a call, or a cast of one.
    Simple,
    /// CASE, which is simple but under a cast.
    Case,
    /// Operands around an operator.
    Operator(&'t str),
    /// `IS NULL` and the like.
    Test,
    /// `= ANY (...)`
    Any,
    Not,
    And,
    Or,
}

/// The expression with only the parentheses that it needs.
pub(crate) fn pretty(text: &str) -> String {
    let Some(tokens) = tokens(text) else { return text.to_owned() };
    let mut is_dropped = vec![false; tokens.len()];
    for at in 0..tokens.len() {
        if let Some(end) = tokens[at].partner.filter(|end| *end > at)
            && tokens[at].text == "("
            && !opens_list(&tokens, at)
            && is_needless(&tokens, at, end)
        {
            is_dropped[at] = true;
            is_dropped[end] = true;
        }
    }
    let mut out = String::with_capacity(text.len());
    for (token, is_dropped) in tokens.iter().zip(is_dropped) {
        out.push_str(token.space);
        if !is_dropped {
            out.push_str(token.text);
        }
    }
    out
}

fn is_word(text: &str) -> bool {
    text.starts_with(|c: char| c.is_alphanumeric() || matches!(c, '_' | '"' | '$'))
}

fn is_operator(text: &str) -> bool {
    text != "::" && text.starts_with(|c| OPERATORS.contains(c))
}

const OPERATORS: &str = "+-*/<>=~!@#%^&|`?:";

/// The pieces; `None` where parentheses have no partner.
fn tokens(text: &str) -> Option<Vec<Token<'_>>> {
    let mut tokens: Vec<Token<'_>> = Vec::new();
    let mut open = Vec::new();
    let mut rest = text;
    while !rest.is_empty() {
        let word = rest.trim_start();
        let space = &rest[..rest.len() - word.len()];
        let Some(first) = word.chars().next() else { break };
        let length = match first {
            '\'' | '"' => quoted(word, first)?,
            c if c.is_alphanumeric() || c == '_' || c == '$' => {
                let is_part = |c: char| c.is_alphanumeric() || matches!(c, '_' | '$');
                let end = word.find(|c| !is_part(c)).unwrap_or(word.len());
                // `1.5`, but `a.b` is three.
                match word[end..].strip_prefix('.') {
                    Some(digits) if c.is_ascii_digit() => {
                        end + 1 + digits.find(|c| !is_part(c)).unwrap_or(digits.len())
                    }
                    _ => end,
                }
            }
            '/' if word.starts_with(crate::extensions::EXTENSION_MARK) => crate::extensions::mark_at(word)?.2,
            c if OPERATORS.contains(c) => word.find(|c| !OPERATORS.contains(c)).unwrap_or(word.len()),
            c => c.len_utf8(),
        };
        let at = tokens.len();
        let mut partner = None;
        match first {
            '(' | '[' => open.push(at),
            ')' | ']' => {
                let from = open.pop()?;
                tokens[from].partner = Some(at);
                partner = Some(from);
            }
            _ => {}
        }
        tokens.push(Token { text: &word[..length], space, partner });
        rest = &word[length..];
    }
    open.is_empty().then_some(tokens)
}

/// The length of a quoted text at the start.
fn quoted(text: &str, quote: char) -> Option<usize> {
    let mut at = 1;
    loop {
        at += text[at..].find(quote)? + 1;
        if !text[at..].starts_with(quote) {
            return Some(at);
        }
        at += 1;
    }
}

/// Whether a parenthesis holds arguments, a type's modifier or a list.
fn opens_list(tokens: &[Token<'_>], at: usize) -> bool {
    let Some(before) = at.checked_sub(1).map(|before| tokens[before].text) else { return false };
    if !is_word(before) {
        return false;
    }
    let words = ["AND", "OR", "NOT", "CASE", "WHEN", "THEN", "ELSE", "FROM", "FOR"];
    tokens[at].space.is_empty() || !words.contains(&before)
}

/// What the tokens from `from` on are, before `to`.
fn kind<'t>(tokens: &[Token<'t>], from: usize, to: usize) -> Kind<'t> {
    if tokens[from].text == "(" && tokens[from].partner.is_some_and(|end| end + 1 == to) {
        return kind(tokens, from + 1, to - 1);
    }
    let (mut at, mut cases) = (from, 0usize);
    let mut found = Kind::Simple;
    while at < to {
        let text = tokens[at].text;
        let here = match text {
            "CASE" => {
                cases += 1;
                Kind::Case
            }
            "END" => {
                cases = cases.saturating_sub(1);
                Kind::Simple
            }
            _ if cases > 0 => Kind::Simple,
            "OR" => Kind::Or,
            "AND" => Kind::And,
            "NOT" if at == from => Kind::Not,
            "IS" | "IN" | "COLLATE" | "AT" => Kind::Test,
            _ if is_operator(text) => match tokens.get(at + 1).map(|t| t.text) {
                Some("ANY" | "ALL") => Kind::Any,
                _ => Kind::Operator(text),
            },
            _ => Kind::Simple,
        };
        // What binds least tells.
        if rank(here) > rank(found) {
            found = here;
        }
        at = tokens[at].partner.filter(|end| *end > at).unwrap_or(at) + 1;
    }
    found
}

fn rank(kind: Kind<'_>) -> u8 {
    match kind {
        Kind::Simple => 0,
        Kind::Case => 1,
        Kind::Operator(_) => 2,
        Kind::Test | Kind::Any => 3,
        Kind::Not => 4,
        Kind::And => 5,
        Kind::Or => 6,
    }
}

/// How strongly an operator of arithmetic binds.
fn precedence(operator: &str) -> Option<u8> {
    match operator {
        "+" | "-" => Some(1),
        "*" | "/" | "%" => Some(2),
        _ => None,
    }
}

fn is_needless(tokens: &[Token<'_>], at: usize, end: usize) -> bool {
    if end == at + 1 || is_list(tokens, at, end) {
        return false;
    }
    let inner = kind(tokens, at + 1, end);
    let is_simple = matches!(inner, Kind::Simple | Kind::Case);
    let before = at.checked_sub(1).map_or("", |before| tokens[before].text);
    let after = tokens.get(end + 1).map_or("", |t| t.text);
    match (before, after) {
        (_, "::") => inner == Kind::Simple,
        (_, "." | "[") => false,
        (_, "IS" | "IN" | "COLLATE" | "AT") => is_simple,
        ("NOT", _) => !matches!(inner, Kind::And | Kind::Or | Kind::Not | Kind::Any),
        ("AND" | "OR", _) | (_, "AND" | "OR") if inner == Kind::Any => false,
        (_, operator) if is_operator(operator) => match inner {
            Kind::Operator(own) => match (precedence(own), precedence(operator)) {
                (Some(own), Some(around)) => own >= around,
                _ => false,
            },
            _ => is_simple,
        },
        (operator, _) if is_operator(operator) => match inner {
            Kind::Operator(own) => match (precedence(own), precedence(operator)) {
                (Some(own), Some(around)) => own > around,
                _ => false,
            },
            _ => is_simple,
        },
        ("AND", _) | (_, "AND") => inner != Kind::Or,
        _ => true,
    }
}

/// Whether there are commas that no parenthesis further in has.
fn is_list(tokens: &[Token<'_>], at: usize, end: usize) -> bool {
    let mut i = at + 1;
    while i < end {
        if tokens[i].text == "," {
            return true;
        }
        i = tokens[i].partner.filter(|end| *end > i).unwrap_or(i) + 1;
    }
    false
}

#[cfg(test)]
mod tests {
    use super::pretty;

    /// The texts are PostgreSQL's.
    #[test]
    fn only_needed_parentheses_stay() {
        for (stored, expected) in [
            ("lower((email)::text)", "lower(email::text)"),
            ("(b + 1)", "b + 1"),
            ("((b > 0) AND (d IS NOT NULL))", "b > 0 AND d IS NOT NULL"),
            ("((a OR b) AND (c = 'x) ('::text))", "(a OR b) AND c = 'x) ('::text"),
            ("((a AND b) OR (NOT c))", "a AND b OR NOT c"),
            ("(NOT (a AND b))", "NOT (a AND b)"),
            ("((a + (b * c)) - d)", "a + b * c - d"),
            ("(a - (b + c))", "a - (b + c)"),
            ("((a + b) * 2)", "(a + b) * 2"),
            ("((a || b) || c)", "(a || b) || c"),
            ("((a + b))::text", "(a + b)::text"),
            ("((a + b) IS NULL)", "(a + b) IS NULL"),
            ("(x = ANY (ARRAY[1, 2]))", "x = ANY (ARRAY[1, 2])"),
            ("((i = ANY (ARRAY[1, 2])) AND (NOT (i = j)))", "(i = ANY (ARRAY[1, 2])) AND NOT i = j"),
            ("(((i > 0) = a) AND ((i + 1) > (j * 2)))", "(i > 0) = a AND (i + 1) > (j * 2)"),
            ("(((i * j) / k) - (i / (j * k)))", "i * j / k - i / (j * k)"),
            ("(a = ARRAY[(b + 1), 2])", "a = ARRAY[b + 1, 2]"),
            ("(v)::numeric(10,2)", "v::numeric(10,2)"),
            ("((price > (0)::numeric) AND (name <> ''::text))", "price > 0::numeric AND name <> ''::text"),
            ("(", "("),
        ] {
            assert_eq!(pretty(stored), expected, "{stored}");
        }
    }
}
