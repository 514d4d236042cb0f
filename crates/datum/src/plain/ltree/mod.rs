//! The extension `ltree`: paths of labels, and two kinds of queries over them.
//!
//! Values are stored as their text, with slashes for hyphens. The dot is then below every character of a label, so the
//! bytes of paths have the order of the type. All functions here work on that form.

mod pattern;

pub(crate) use pattern::Pattern;

use super::formula::Formula;
use super::textual::{present, received, sent, stored_text, text_of, textual};
use super::{PlainType, comparisons, expect_plain};
use crate::characters::to_lower;
use crate::datum::Datum;
use crate::error::{Result, SqlError};
use crate::func::Ty::{Bool, Bytea, Int4, Text};
use crate::func::{FunctionDef, ScalarFn, Ty};
use crate::state::SqlState;
use pattern::{Lower, Word};

const LEVELS_MAX: usize = 65_535;
const LABEL_CHARS_MAX: usize = 255;

pub(super) static LTREE: PlainType = PlainType {
    read: |_, text| read_path(&swapped(text)),
    receive: |wire| read_path(&swapped(&received(wire)?)),
    ..with_labels(16_231, "ltree", "_ltree")
};

pub(super) static LQUERY: PlainType = PlainType {
    read: |_, text| Ok(Pattern::read(&swapped(text))?.text().into()),
    receive: |wire| Ok(Pattern::read(&swapped(&received(wire)?))?.text().into()),
    ..with_labels(16_233, "lquery", "_lquery")
};

pub(super) static LTXTQUERY: PlainType = PlainType {
    read: |_, text| read_formula(&swapped(text)),
    receive: |wire| read_formula(&swapped(&received(wire)?)),
    ..with_labels(16_235, "ltxtquery", "_ltxtquery")
};

const L: Ty = Ty::Plain(&LTREE);
const LS: Ty = Ty::PlainArray(&LTREE);
const Q: Ty = Ty::Plain(&LQUERY);
const QS: Ty = Ty::PlainArray(&LQUERY);
const X: Ty = Ty::Plain(&LTXTQUERY);

const fn with_labels(oid: u32, name: &'static str, array_name: &'static str) -> PlainType {
    PlainType {
        write: |_, bytes| swapped(stored_text(bytes)),
        send: |bytes| sent(&swapped(stored_text(bytes))),
        ..textual(oid, name, array_name)
    }
}

/// The stored form of a text, and the reverse. A written slash becomes a hyphen, which no stored label may have.
fn swapped(text: &str) -> String {
    let swap = |c| match c {
        '-' => '/',
        '/' => '-',
        other => other,
    };
    text.chars().map(swap).collect()
}

/// `true` for a value of these types that has a hyphen in a label.
pub(crate) fn has_hyphen(value: &super::PlainValue) -> bool {
    (value.is_of(&LTREE) || value.is_of(&LQUERY) || value.is_of(&LTXTQUERY)) && value.bytes().contains(&b'/')
}

fn syntax_error(ty: &str) -> SqlError {
    SqlError::new(SqlState::SYNTAX_ERROR, format!("{ty} syntax error"))
}

fn is_in_label(c: char) -> bool {
    c.is_alphanumeric() || matches!(c, '_' | '/')
}

fn is_label(text: &str) -> bool {
    !text.is_empty() && text.chars().all(is_in_label)
}

fn check_label(label: &str) -> Result<()> {
    match label.chars().count() {
        ..=LABEL_CHARS_MAX => Ok(()),
        length => Err(SqlError::new(SqlState::NAME_TOO_LONG, "label string is too long")
            .with_detail(format!("Label length is {length}, must be at most {LABEL_CHARS_MAX}."))),
    }
}

fn check_levels(text: &str) -> Result<()> {
    match text.split('.').count() {
        ..=LEVELS_MAX => Ok(()),
        count => {
            let message =
                format!("number of ltree labels ({count}) exceeds the maximum allowed ({LEVELS_MAX})");
            Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message))
        }
    }
}

fn read_path(text: &str) -> Result<Vec<u8>> {
    check_levels(text)?;
    let mut before = '.';
    for (at, c) in text.chars().enumerate() {
        if !(is_in_label(c) || c == '.' && before != '.') {
            return Err(SqlError::new(
                SqlState::SYNTAX_ERROR,
                format!("ltree syntax error at character {}", at + 1),
            ));
        }
        before = c;
    }
    if text.ends_with('.') {
        return Err(syntax_error("ltree").with_detail("Unexpected end of input."));
    }
    text.split('.').try_for_each(check_label).map(|()| text.into())
}

fn read_formula(text: &str) -> Result<Vec<u8>> {
    Formula::read(text, Word::read)?.stored()
}

/// The labels of an `ltree`.
pub(crate) fn labels(path: &Datum) -> Vec<&str> {
    meridian_budget::tick(expect_plain(path).bytes().len());
    text_of(path).split_terminator('.').collect()
}

fn path(labels: &[&str]) -> Datum {
    LTREE.value(labels.join(".").into_bytes())
}

/// The elements of an array, or a single value.
fn each(value: &Datum) -> Result<&[Datum]> {
    let Datum::Array(array) = value else { return Ok(std::slice::from_ref(value)) };
    match array.dimensions().len() {
        ..=1 => present(value),
        _ => Err(SqlError::new(SqlState::ARRAY_SUBSCRIPT_ERROR, "array must be one-dimensional")),
    }
}

/// A condition on the labels of a path.
type Test = fn(&[&str], &Datum) -> Result<bool>;

const ABOVE: Test = |own, other| Ok(labels(other).starts_with(own));
const BELOW: Test = |own, other| Ok(own.starts_with(&labels(other)));
const MATCHES: Test = |own, query| Ok(Pattern::read(text_of(query))?.matches(own, to_lower));
const HAS_WORDS: Test = |own, query| has_words(own, query, to_lower);

fn has_words(own: &[&str], query: &Datum, lower: Lower) -> Result<bool> {
    let formula = Formula::read(text_of(query), Word::read)?;
    Ok(formula.holds(&|word| own.iter().any(|label| word.matches(label, lower))))
}

/// The first of the paths that passes the test with one of the queries, or NULL.
fn first(paths: &Datum, queries: &Datum, test: Test) -> Result<Datum> {
    let queries = each(queries)?;
    for path in each(paths)? {
        let own = labels(path);
        for query in queries {
            if test(&own, query)? {
                return Ok(path.clone());
            }
        }
    }
    Ok(Datum::Null)
}

fn any(paths: &Datum, queries: &Datum, test: Test) -> Result<Datum> {
    Ok(Datum::Bool(!first(paths, queries, test)?.is_null()))
}

fn int(a: &[Datum], at: usize) -> i64 {
    a.get(at).and_then(Datum::expect_int).unwrap_or(0)
}

fn between(labels: &[&str], start: i64, end: i64) -> Result<Datum> {
    if !(0..labels.len() as i64).contains(&start) || end < start {
        return Err(SqlError::invalid_parameter("invalid positions"));
    }
    Ok(path(&labels[start as usize..labels.len().min(end as usize)]))
}

const SUBPATH: ScalarFn = |_, a| {
    let labels = labels(&a[0]);
    let count = labels.len() as i64;
    let from_end = |n: i64| if n < 0 { count + n } else { n };
    // PostgreSQL counts from the end a second time if the offset lies before the path.
    let start = from_end(from_end(int(a, 1)));
    between(&labels, start, if a.len() == 2 || int(a, 2) < 0 { count + int(a, 2) } else { start + int(a, 2) })
};

const INDEX: ScalarFn = |_, a| {
    let (own, sought) = (labels(&a[0]), labels(&a[1]));
    let start = if int(a, 2) < 0 { (own.len() as i64 + int(a, 2)).max(0) } else { int(a, 2) };
    let found = (start as usize..own.len()).find(|at| {
        meridian_budget::tick(sought.len());
        !sought.is_empty() && own[*at..].starts_with(&sought)
    });
    Ok(Datum::Int(found.map_or(-1, |at| at as i64)))
};

const JOIN: ScalarFn = |_, a| {
    let texts = a.iter().map(|part| match part {
        Datum::Plain(_) => text_of(part).to_owned(),
        text => swapped(text.expect_str().unwrap_or_default()),
    });
    Ok(LTREE.value(read_path(&texts.filter(|text| !text.is_empty()).collect::<Vec<_>>().join("."))?))
};

/// The longest path that is a proper ancestor of all.
const ANCESTOR: ScalarFn = |_, a| {
    let mut common: Option<Vec<&str>> = None;
    for path in if a.len() == 1 { each(&a[0])? } else { a } {
        let mut own = labels(path);
        if own.pop().is_none() {
            return Ok(Datum::Null);
        }
        if let Some(common) = &common {
            own.truncate(own.iter().zip(common).take_while(|(x, y)| x == y).count());
        }
        common = Some(own);
    }
    Ok(common.map_or(Datum::Null, |labels| path(&labels)))
};

const SEND: ScalarFn = |_, a| Ok(Datum::bytea(expect_plain(&a[0]).send()));

const fn def(name: &'static str, args: &'static [Ty], result: Ty, eval: ScalarFn) -> FunctionDef {
    crate::func::def(name, args, result, eval).of("ltree")
}

comparisons!(&[L, L]);

pub(super) const FUNCTIONS: &[FunctionDef] = &[
    def("subltree", &[L, Int4, Int4], L, |_, a| between(&labels(&a[0]), int(a, 1), int(a, 2))),
    def("subpath", &[L, Int4], L, SUBPATH),
    def("subpath", &[L, Int4, Int4], L, SUBPATH),
    def("index", &[L, L], Int4, INDEX),
    def("index", &[L, L, Int4], Int4, INDEX),
    def("nlevel", &[L], Int4, |_, a| Ok(Datum::Int(labels(&a[0]).len() as i64))),
    def("ltree2text", &[L], Text, |_, a| Ok(Datum::from(swapped(text_of(&a[0]))))),
    def("text2ltree", &[Text], L, JOIN),
    def("lca", &[LS], L, ANCESTOR),
    def("lca", &[L, L], L, ANCESTOR).variadic(),
    def("ltree_cmp", &[L, L], Int4, |_, a| Ok(Datum::Int(super::compare(a) as i64))),
    def("ltree_eq", &[L, L], Bool, super::EQ),
    def("ltree_ne", &[L, L], Bool, super::NE),
    def("ltree_lt", &[L, L], Bool, super::LT),
    def("ltree_le", &[L, L], Bool, super::LE),
    def("ltree_gt", &[L, L], Bool, super::GT),
    def("ltree_ge", &[L, L], Bool, super::GE),
    def("ltree_send", &[L], Bytea, SEND),
    def("lquery_send", &[Q], Bytea, SEND),
    def("ltxtq_send", &[X], Bytea, SEND),
];

/// Operators, each with its function. Those with `^` are the same, but never use an index.
macro_rules! operators {
    ($($($symbol:literal)|+, $name:literal, $args:expr, $result:expr, $eval:expr;)+) => {
        pub(super) const OPERATORS: &[FunctionDef] = &[$($(def($symbol, &$args, $result, $eval),)+)+];
        pub(super) const OPERATOR_FUNCTIONS: &[FunctionDef] = &[$(def($name, &$args, $result, $eval),)+];
        /// Before cluster version 6, `@` took the full lower case, which differs for `İ` and a final `Σ`.
        pub(super) const EARLIER: &[FunctionDef] = {
            const MATCHES: Test = |own, query| Ok(Pattern::read(text_of(query))?.matches(own, str::to_lowercase));
            const HAS_WORDS: Test = |own, query| has_words(own, query, str::to_lowercase);
            &[$($(def($symbol, &$args, $result, $eval),)+ def($name, &$args, $result, $eval),)+]
        };
    };
}

operators! {
    "||", "ltree_addltree", [L, L], L, JOIN;
    "||", "ltree_addtext", [L, Text], L, JOIN;
    "||", "ltree_textadd", [Text, L], L, JOIN;
    "@>" | "^@>", "ltree_isparent", [L, L], Bool, |_, a| any(&a[0], &a[1], ABOVE);
    "@>" | "^@>", "_ltree_isparent", [LS, L], Bool, |_, a| any(&a[0], &a[1], ABOVE);
    "@>" | "^@>", "_ltree_r_risparent", [L, LS], Bool, |_, a| any(&a[0], &a[1], ABOVE);
    "<@" | "^<@", "ltree_risparent", [L, L], Bool, |_, a| any(&a[0], &a[1], BELOW);
    "<@" | "^<@", "_ltree_risparent", [LS, L], Bool, |_, a| any(&a[0], &a[1], BELOW);
    "<@" | "^<@", "_ltree_r_isparent", [L, LS], Bool, |_, a| any(&a[0], &a[1], BELOW);
    "~" | "^~", "ltq_regex", [L, Q], Bool, |_, a| any(&a[0], &a[1], MATCHES);
    "~" | "^~", "ltq_rregex", [Q, L], Bool, |_, a| any(&a[1], &a[0], MATCHES);
    "~" | "^~", "_ltq_regex", [LS, Q], Bool, |_, a| any(&a[0], &a[1], MATCHES);
    "~" | "^~", "_ltq_rregex", [Q, LS], Bool, |_, a| any(&a[1], &a[0], MATCHES);
    "?" | "^?", "lt_q_regex", [L, QS], Bool, |_, a| any(&a[0], &a[1], MATCHES);
    "?" | "^?", "lt_q_rregex", [QS, L], Bool, |_, a| any(&a[1], &a[0], MATCHES);
    "?" | "^?", "_lt_q_regex", [LS, QS], Bool, |_, a| any(&a[0], &a[1], MATCHES);
    "?" | "^?", "_lt_q_rregex", [QS, LS], Bool, |_, a| any(&a[1], &a[0], MATCHES);
    "@" | "^@", "ltxtq_exec", [L, X], Bool, |_, a| any(&a[0], &a[1], HAS_WORDS);
    "@" | "^@", "ltxtq_rexec", [X, L], Bool, |_, a| any(&a[1], &a[0], HAS_WORDS);
    "@" | "^@", "_ltxtq_exec", [LS, X], Bool, |_, a| any(&a[0], &a[1], HAS_WORDS);
    "@" | "^@", "_ltxtq_rexec", [X, LS], Bool, |_, a| any(&a[1], &a[0], HAS_WORDS);
    "?@>", "_ltree_extract_isparent", [LS, L], L, |_, a| first(&a[0], &a[1], ABOVE);
    "?<@", "_ltree_extract_risparent", [LS, L], L, |_, a| first(&a[0], &a[1], BELOW);
    "?~", "_ltq_extract_regex", [LS, Q], L, |_, a| first(&a[0], &a[1], MATCHES);
    "?@", "_ltxtq_extract_exec", [LS, X], L, |_, a| first(&a[0], &a[1], HAS_WORDS);
}
