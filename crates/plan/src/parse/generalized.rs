//! Statements with parameters in place of their literals, for statistics that can be planned again.

use std::ops::Range;

use meridian_datum::DataType;
use sqlparser::tokenizer::Token;

use super::lexer;

/// Types that may stand before a string, as in `date '2024-01-01'`.
const TYPES_OF_STRINGS: [&str; 16] = [
    "date",
    "time",
    "timetz",
    "timestamp",
    "timestamptz",
    "interval",
    "json",
    "jsonb",
    "uuid",
    "numeric",
    "text",
    "varchar",
    "bool",
    "boolean",
    "inet",
    "bytea",
];

/// Types whose numbers in parentheses are modifiers.
const TYPES_WITH_MODIFIERS: [&str; 19] = [
    "varchar",
    "char",
    "character",
    "varying",
    "bpchar",
    "numeric",
    "decimal",
    "float",
    "bit",
    "varbit",
    "time",
    "timetz",
    "timestamp",
    "timestamptz",
    "interval",
    "vector",
    "halfvec",
    "sparsevec",
    "current_timestamp",
];

/// Words that end the list of a GROUP BY or an ORDER BY.
const ENDS_OF_LISTS: [&str; 10] =
    ["select", "having", "limit", "offset", "fetch", "for", "window", "union", "intersect", "except"];

fn is_literal(token: &Token) -> bool {
    matches!(
        token,
        Token::Number(..)
            | Token::SingleQuotedString(_)
            | Token::SingleQuotedByteStringLiteral(_)
            | Token::NationalStringLiteral(_)
            | Token::HexStringLiteral(_)
    )
}

/// The text with `_` for each literal and without comments, up to the first token that ends beyond `bytes_max`.
pub fn without_literals(sql: &str, bytes_max: usize) -> String {
    let (mut out, mut last) = (String::with_capacity(sql.len().min(bytes_max)), 0);
    for (token, place) in lexer::places_without_words(sql) {
        if place.start > last && !out.is_empty() {
            out.push(' ');
        }
        last = place.end;
        out.push_str(if is_literal(&token) { "_" } else { &sql[place] });
        if out.len() > bytes_max {
            break;
        }
    }
    out
}

/// A statement without comments, and with a parameter for each literal. Two kinds of number stay, since they are no
/// values: the modifiers of types, and the positions in GROUP BY and ORDER BY.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Generalized {
    /// The statement.
    pub text: String,
    /// The number of the statement's own parameters, which come first.
    pub own_parameters: usize,
    /// The types of the further parameters, as their literals had them: a string has none yet.
    pub literal_types: Vec<DataType>,
}

/// The clause that a level of parentheses is in.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Place {
    Values,
    Modifiers,
    /// The list of a GROUP BY, an ORDER BY or a DISTINCT ON.
    List,
}

impl Generalized {
    /// Returns `None` if the text would be longer than `bytes_max`.
    pub fn of(sql: &str, bytes_max: usize) -> Option<Generalized> {
        let tokens: Vec<(Token, Range<usize>)> = lexer::places(sql).take(bytes_max + 1).collect();
        let own = |(token, _): &(Token, Range<usize>)| match token {
            Token::Placeholder(name) => name.get(1..)?.parse::<usize>().ok(),
            _ => None,
        };
        let own_parameters = tokens.iter().filter_map(own).max().unwrap_or(0);
        let spelled = |at: usize, back: usize| {
            at.checked_sub(back).and_then(|at| tokens.get(at)).map_or("", |(_, place)| &sql[place.clone()])
        };
        let is = |word: &str, any: &[&str]| any.iter().any(|one| one.eq_ignore_ascii_case(word));
        let (mut text, mut starts) = (String::new(), Vec::with_capacity(tokens.len()));
        // Each literal with its type, and whether it stood in a list.
        let mut literals: Vec<(&str, DataType, bool)> = Vec::new();
        let mut places = vec![Place::Values];
        for (at, (token, range)) in tokens.iter().enumerate() {
            if at > 0 && range.start > tokens[at - 1].1.end {
                text.push(' ');
            }
            starts.push(text.len());
            let (word, before, after) = (spelled(at, 0), spelled(at, 1), spelled(at + 1, 0));
            let place = *places.last()?;
            match token {
                Token::LParen if is(before, &TYPES_WITH_MODIFIERS) => places.push(Place::Modifiers),
                Token::LParen if is(before, &["on"]) && is(spelled(at, 2), &["distinct"]) => {
                    places.push(Place::List)
                }
                Token::LParen | Token::LBracket => places.push(Place::Values),
                Token::RParen | Token::RBracket if places.len() > 1 => _ = places.pop(),
                _ if is(word, &["by"]) && is(before, &["group", "order"]) => {
                    *places.last_mut()? = Place::List
                }
                _ if is(word, &ENDS_OF_LISTS) => *places.last_mut()? = Place::Values,
                _ => {}
            }
            let is_item = is(before, &["by", ",", "("])
                && (is(after, &["", ",", ")", "asc", "desc", "nulls", "order"]) || is(after, &ENDS_OF_LISTS));
            let is_small = matches!(token, Token::Number(..)) && word.parse::<u16>().is_ok();
            if !is_literal(token) || is_small && is_item && place != Place::Values {
                text.push_str(word);
            } else {
                // An expression of a list must stay equal to its copy among the results.
                let is_listed = places.contains(&Place::List);
                let copy = literals.iter().position(|(other, _, was)| (is_listed || *was) && *other == word);
                let number = copy.unwrap_or_else(|| {
                    literals.push((word, type_of(token), is_listed));
                    literals.len() - 1
                });
                let type_words = match token {
                    Token::Number(..) => 0,
                    _ if is(before, &["zone"]) && is(spelled(at, 3), &["with", "without"]) => 4,
                    _ => usize::from(is(before, &TYPES_OF_STRINGS)),
                };
                let ty = text.split_off(starts[at.saturating_sub(type_words)]);
                if text.ends_with(|c: char| c.is_alphanumeric() || c == '_') {
                    text.push(' ');
                }
                text.push_str(&format!("${}", own_parameters + number + 1));
                if !ty.is_empty() {
                    text.push_str(&format!("::{}", ty.trim_end()));
                }
            }
            if text.len() > bytes_max {
                return None;
            }
        }
        Some(Generalized { text, own_parameters, literal_types: literals.into_iter().map(|l| l.1).collect() })
    }
}

fn type_of(literal: &Token) -> DataType {
    match literal {
        Token::Number(digits, _) if digits.parse::<i32>().is_ok() => DataType::Int4,
        Token::Number(digits, _) if digits.parse::<i64>().is_ok() => DataType::Int8,
        Token::Number(..) => DataType::Numeric(None),
        _ => DataType::Unknown,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_become_parameters_and_structure_stays() {
        let all = [
            (
                "select a /* 'c' */ from t where b = $1 and c = E'x' limit 5",
                "select a from t where b = $1 and c = $2 limit $3",
            ),
            (
                "select a::varchar(10), 7 from t order by 1, a + 2 desc",
                "select a::varchar(10), $1 from t order by 1, a + $2 desc",
            ),
            (
                "select f('d', a), 1 from t group by f('d', a), 2",
                "select f($1, a), $2 from t group by f($1, a), 2",
            ),
            (
                "select now() - interval '1 day', a at time zone 'UTC'",
                "select now() - $1::interval, a at time zone $2",
            ),
            ("select timestamp with time zone '2024-01-01'", "select $1::timestamp with time zone"),
            ("insert into t values (1, 1), ($$x$$, 2.5)", "insert into t values ($1, $2), ($3, $4)"),
        ];
        for (sql, right) in all {
            assert_eq!(Generalized::of(sql, 100).unwrap().text, right);
        }
        let typed = Generalized::of("select $2, 1, 5000000000, 1.5, 'x'", 100).unwrap();
        assert_eq!(typed.own_parameters, 2);
        assert_eq!(
            typed.literal_types,
            [DataType::Int4, DataType::Int8, DataType::Numeric(None), DataType::Unknown]
        );
        assert_eq!(Generalized::of("select a, b, c from t", 10), None);
    }

    #[test]
    fn a_long_text_is_cut_between_tokens() {
        assert_eq!(
            without_literals("select  'a secret', 12.5 -- 'more'\n from t", 100),
            "select _, _ from t"
        );
        assert_eq!(without_literals("select 'a secret', b, c", 8), "select _,");
    }
}
