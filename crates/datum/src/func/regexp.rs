//! Functions and operators on regular expressions, and SIMILAR TO.

use std::cell::RefCell;
use std::sync::Arc;

use meridian_tuning::tunable;

use crate::array::ArrayValue;
use crate::column::kernels::{Kernel, TextTest};
use crate::context::EvalContext;
use crate::datum::Datum;
use crate::error::{Result, SqlError};
use crate::func::SetRows;
use crate::func::access::{int, text};
use crate::func::registry::Ty::{Bool, Char, Int4, Name, Text, TextArray};
use crate::func::registry::{FunctionDef, Ty, def};
use crate::regex::{Regex, Spans, Syntax};
use crate::state::SqlState;
use crate::types::DataType;

tunable! {
    /// Compiled expressions that a thread keeps. A statement has few patterns, but calls them for every row.
    const CACHED_EXPRESSIONS: usize = 64, small = 2;
}

const fn regex_def(
    symbol: &'static str,
    args: &'static [Ty],
    negated: bool,
    insensitive: bool,
) -> FunctionDef {
    let eval = match (negated, insensitive) {
        (false, false) => |_: &EvalContext, a: &[Datum]| search(a, false).map(Datum::Bool),
        (true, false) => |_: &EvalContext, a: &[Datum]| search(a, false).map(|m| Datum::Bool(!m)),
        (false, true) => |_: &EvalContext, a: &[Datum]| search(a, true).map(Datum::Bool),
        (true, true) => |_: &EvalContext, a: &[Datum]| search(a, true).map(|m| Datum::Bool(!m)),
    };
    def(symbol, args, Bool, eval).kernel(Kernel::Text(TextTest::Regex { insensitive }, negated))
}

pub(super) const OPERATORS: &[FunctionDef] = &[
    regex_def("~", &[Text, Text], false, false),
    regex_def("~", &[Char, Text], false, false),
    regex_def("~", &[Name, Text], false, false),
    regex_def("!~", &[Text, Text], true, false),
    regex_def("!~", &[Char, Text], true, false),
    regex_def("!~", &[Name, Text], true, false),
    regex_def("~*", &[Text, Text], false, true),
    regex_def("~*", &[Char, Text], false, true),
    regex_def("~*", &[Name, Text], false, true),
    regex_def("!~*", &[Text, Text], true, true),
    regex_def("!~*", &[Char, Text], true, true),
    regex_def("!~*", &[Name, Text], true, true),
];

type Cached = (String, Syntax, Arc<Regex>);

thread_local! {
    /// The latest use first.
    static CACHE: RefCell<Vec<Cached>> = const { RefCell::new(Vec::new()) };
}

fn compiled(pattern: &str, syntax: Syntax) -> Result<Arc<Regex>> {
    CACHE.with_borrow_mut(|cache| {
        match cache.iter().position(|(p, s, _)| *s == syntax && p == pattern) {
            Some(0) => {}
            Some(at) => cache[..=at].rotate_right(1),
            None => {
                let regex = Arc::new(Regex::new(pattern, syntax)?);
                cache.truncate(CACHED_EXPRESSIONS.cap(cache.len() + 1) - 1);
                cache.insert(0, (pattern.to_owned(), syntax, regex));
            }
        }
        Ok(cache[0].2.clone())
    })
}

/// The compiled form of an operator's pattern, for kernels with a constant one.
pub(crate) fn operator_regex(pattern: &str, insensitive: bool) -> Result<Arc<Regex>> {
    compiled(pattern, Syntax { insensitive, ..Syntax::default() })
}

/// The compiled form of a pattern with the options that its letters stand for, which are valid.
pub(crate) fn regex_with(pattern: &str, letters: &str) -> Result<Arc<Regex>> {
    let mut syntax = Syntax::default();
    assert!(letters.chars().all(|letter| syntax.set(letter)), "{letters:?} are letters of options");
    compiled(pattern, syntax)
}

fn search(a: &[Datum], insensitive: bool) -> Result<bool> {
    operator_regex(text(&a[1]), insensitive)?.is_match(text(&a[0]))
}

/// The options of a function's last argument, and whether `g` is among them.
fn options(a: &[Datum], at: usize) -> Result<(Syntax, bool)> {
    let (mut syntax, mut global) = (Syntax::default(), false);
    for c in a.get(at).map_or("", text).chars() {
        // What PostgreSQL's manual calls extended expressions are basic ones when a function is told so.
        let c = if c == 'e' { 'b' } else { c };
        if c == 'g' {
            global = true;
        } else if !syntax.set(c) {
            let message = format!("invalid regular expression option: \"{c}\"");
            return Err(SqlError::invalid_parameter(message));
        }
    }
    Ok((syntax, global))
}

/// The same for functions that look for one match, or for all in any case.
fn options_without_global(function: &str, a: &[Datum], at: usize) -> Result<Syntax> {
    let (syntax, global) = options(a, at)?;
    if !global {
        return Ok(syntax);
    }
    let message = format!("{function}() does not support the \"global\" option");
    let error = SqlError::invalid_parameter(message);
    Err(if function == "regexp_match" {
        error.with_hint("Use the regexp_matches function instead.")
    } else {
        error
    })
}

/// An argument that counts from one, or from `least`.
fn counted(a: &[Datum], at: usize, name: &str, least: i64) -> Result<Option<usize>> {
    match a.get(at).map(int) {
        None => Ok(None),
        Some(n) if n >= least => Ok(Some(n as usize)),
        Some(n) => Err(SqlError::invalid_parameter(format!("invalid value for parameter \"{name}\": {n}"))),
    }
}

/// Where the character of this number begins; `None` beyond the end.
fn place(s: &str, start: Option<usize>) -> Option<usize> {
    let skip = start.unwrap_or(1) - 1;
    s.char_indices().map(|(i, _)| i).chain([s.len()]).nth(skip)
}

/// Calls a function with every match from a place on, until it answers false.
fn each_match(regex: &Regex, s: &str, from: Option<usize>, mut f: impl FnMut(Spans) -> bool) -> Result<()> {
    let Some(mut from) = from else { return Ok(()) };
    let mut matches = regex.matches(s);
    while let Some(spans) = matches.next(from)? {
        let (begin, end) = spans[0].expect("a match has limits");
        if !f(spans) {
            break;
        }
        // After an empty match the search goes on behind the next character.
        from = if begin < end { end } else { end + s[end..].chars().next().map_or(1, char::len_utf8) };
    }
    Ok(())
}

/// The match of this number.
fn nth_match(regex: &Regex, s: &str, from: Option<usize>, n: usize) -> Result<Option<Spans>> {
    let (mut count, mut wanted) = (0, None);
    each_match(regex, s, from, |spans| {
        count += 1;
        if count == n {
            wanted = Some(spans);
        }
        count < n
    })?;
    Ok(wanted)
}

/// What a replacement text says: `\1` to `\9`, `\&`, `\\`.
fn expand(replacement: &str, s: &str, spans: &Spans, out: &mut String) {
    let group = |n: usize| spans.get(n).copied().flatten().map_or("", |(begin, end)| &s[begin..end]);
    let mut rest = replacement;
    while let Some(at) = rest.find('\\') {
        meridian_budget::tick(16);
        out.push_str(&rest[..at]);
        rest = &rest[at + 1..];
        match rest.bytes().next() {
            Some(b'&') => out.push_str(group(0)),
            Some(d @ b'1'..=b'9') => out.push_str(group(usize::from(d - b'0'))),
            Some(b'\\') => out.push('\\'),
            _ => {
                out.push('\\');
                continue;
            }
        }
        rest = &rest[1..];
    }
    out.push_str(rest);
}

/// Replaces the match of this number, or all where there is none.
fn replace(
    ctx: &EvalContext,
    a: &[Datum],
    syntax: Syntax,
    start: Option<usize>,
    n: Option<usize>,
) -> Result<Datum> {
    let (s, replacement) = (text(&a[0]), text(&a[2]));
    let regex = compiled(text(&a[1]), syntax)?;
    let (mut out, mut copied, mut count) = (String::new(), 0, 0);
    let mut allowed = Ok(());
    each_match(&regex, s, place(s, start), |spans| {
        count += 1;
        if n.is_none_or(|n| n == count) {
            let (begin, end) = spans[0].expect("a match has limits");
            out.push_str(&s[copied..begin]);
            expand(replacement, s, &spans, &mut out);
            copied = end;
        }
        allowed = ctx.allow(out.len());
        allowed.is_ok() && n.is_none_or(|n| count < n)
    })?;
    allowed?;
    if copied == 0 && out.is_empty() {
        return Ok(Datum::from(s));
    }
    out.push_str(&s[copied..]);
    Ok(Datum::from(out))
}

fn regexp_replace(ctx: &EvalContext, a: &[Datum]) -> Result<Datum> {
    if let Some(first) = a.get(3).and_then(|f| text(f).chars().next()).filter(char::is_ascii_digit) {
        return Err(SqlError::invalid_parameter(format!("invalid regular expression option: \"{first}\""))
            .with_hint(
                "If you meant to use regexp_replace() with a start parameter, cast the fourth argument to integer \
                 explicitly.",
            ));
    }
    let (syntax, global) = options(a, 3)?;
    replace(ctx, a, syntax, None, (!global).then_some(1))
}

/// `regexp_replace` with a place to start from, and perhaps the number of the match, where 0 is all of them.
fn regexp_replace_from(ctx: &EvalContext, a: &[Datum]) -> Result<Datum> {
    let start = counted(a, 3, "start", 1)?;
    let n = counted(a, 4, "n", 0)?;
    let (syntax, global) = options(a, 5)?;
    let n = match n {
        Some(0) => None,
        None if global => None,
        n => n.or(Some(1)),
    };
    replace(ctx, a, syntax, start, n)
}

fn text_array(elements: Vec<Datum>) -> Datum {
    Datum::Array(Arc::new(ArrayValue::new(DataType::Text, elements)))
}

fn group(s: &str, spans: &Spans, n: usize) -> Datum {
    spans.get(n).copied().flatten().map_or(Datum::Null, |(begin, end)| Datum::from(&s[begin..end]))
}

/// The groups of a match, or the whole of it when there are none.
fn groups(s: &str, spans: &Spans) -> Vec<Datum> {
    let first = usize::from(spans.len() > 1);
    (first..spans.len()).map(|n| group(s, spans, n)).collect()
}

fn regexp_match(_: &EvalContext, a: &[Datum]) -> Result<Datum> {
    let regex = compiled(text(&a[1]), options_without_global("regexp_match", a, 2)?)?;
    let s = text(&a[0]);
    Ok(regex.matches(s).next(0)?.map_or(Datum::Null, |spans| text_array(groups(s, &spans))))
}

/// `regexp_matches`: the groups of the first match, or with `g` of all.
pub(super) fn regexp_matches(_: &EvalContext, a: &[Datum]) -> Result<SetRows> {
    let (syntax, global) = options(a, 2)?;
    let regex = compiled(text(&a[1]), syntax)?;
    let s = text(&a[0]);
    let mut rows = Vec::new();
    each_match(&regex, s, Some(0), |spans| {
        rows.push(vec![text_array(groups(s, &spans))]);
        global
    })?;
    Ok(rows)
}

fn regexp_like(_: &EvalContext, a: &[Datum]) -> Result<Datum> {
    let regex = compiled(text(&a[1]), options_without_global("regexp_like", a, 2)?)?;
    regex.is_match(text(&a[0])).map(Datum::Bool)
}

/// `substring(text from pattern)`: the first group, or the whole match when there is none.
fn substring(_: &EvalContext, a: &[Datum]) -> Result<Datum> {
    let regex = compiled(text(&a[1]), Syntax::default())?;
    let s = text(&a[0]);
    let wanted = usize::from(regex.groups() > 0);
    Ok(regex.matches(s).next(0)?.map_or(Datum::Null, |spans| group(s, &spans, wanted)))
}

fn regexp_split(_: &EvalContext, a: &[Datum]) -> Result<Datum> {
    let regex = compiled(text(&a[1]), options_without_global("regexp_split_to_array", a, 2)?)?;
    let s = text(&a[0]);
    let (mut parts, mut from, mut last_end) = (Vec::new(), 0, 0);
    each_match(&regex, s, Some(0), |spans| {
        let (begin, end) = spans[0].expect("a match has limits");
        // An empty match at the text's limits or right behind another match splits nothing.
        if begin < s.len() && end > last_end {
            parts.push(Datum::from(&s[from..begin]));
            from = end;
        }
        last_end = end;
        true
    })?;
    parts.push(Datum::from(&s[from..]));
    Ok(text_array(parts))
}

fn regexp_count(_: &EvalContext, a: &[Datum]) -> Result<Datum> {
    let s = text(&a[0]);
    let start = counted(a, 2, "start", 1)?;
    let regex = compiled(text(&a[1]), options_without_global("regexp_count", a, 3)?)?;
    let mut count = 0;
    each_match(&regex, s, place(s, start), |_| {
        count += 1;
        true
    })?;
    Ok(Datum::Int(count))
}

/// The group that is asked for. The whole match is the first group of a pattern that has none.
fn subexpression(spans: &Spans, wanted: Option<usize>) -> usize {
    wanted.filter(|n| *n > 1 || spans.len() > 1).unwrap_or(0)
}

fn regexp_substr(_: &EvalContext, a: &[Datum]) -> Result<Datum> {
    let s = text(&a[0]);
    let (start, n) = (counted(a, 2, "start", 1)?, counted(a, 3, "n", 1)?);
    let wanted = counted(a, 5, "subexpr", 0)?;
    let regex = compiled(text(&a[1]), options_without_global("regexp_substr", a, 4)?)?;
    let found = nth_match(&regex, s, place(s, start), n.unwrap_or(1))?;
    Ok(found.map_or(Datum::Null, |spans| group(s, &spans, subexpression(&spans, wanted))))
}

fn regexp_instr(_: &EvalContext, a: &[Datum]) -> Result<Datum> {
    let s = text(&a[0]);
    let (start, n) = (counted(a, 2, "start", 1)?, counted(a, 3, "n", 1)?);
    let after = match a.get(4).map_or(0, int) {
        0 => false,
        1 => true,
        other => {
            let message = format!("invalid value for parameter \"endoption\": {other}");
            return Err(SqlError::invalid_parameter(message));
        }
    };
    let wanted = counted(a, 6, "subexpr", 0)?;
    let regex = compiled(text(&a[1]), options_without_global("regexp_instr", a, 5)?)?;
    let found = nth_match(&regex, s, place(s, start), n.unwrap_or(1))?;
    let span = found.and_then(|spans| spans.get(subexpression(&spans, wanted)).copied().flatten());
    let place =
        |(begin, end): (usize, usize)| s[..if after { end } else { begin }].chars().count() as i64 + 1;
    Ok(Datum::Int(span.map_or(0, place)))
}

/// Which `]` ends a bracket expression of a `SIMILAR TO` pattern.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Brackets {
    /// As in a regular expression: not a leading one, nor that of a class such as `[:alpha:]`.
    Nested,
    /// The first one, as before cluster version 6.
    Flat,
}

/// `SIMILAR TO`: the SQL pattern as an anchored regular expression. Two marks of an escape character and `"` set apart
/// what `SUBSTRING` answers: what stands before them is matched as shortly as it can be.
pub(super) fn similar_to_escape(a: &[Datum], brackets: Brackets) -> Result<Datum> {
    let pattern = text(&a[0]);
    let escape = a.get(1).map_or("\\", text);
    if escape.chars().nth(1).is_some() {
        return Err(SqlError::new(SqlState::INVALID_ESCAPE_SEQUENCE, "invalid escape string")
            .with_hint("Escape string must be empty or one character."));
    }
    let escape = escape.chars().next();
    let mut out = String::from("^(?:");
    let (mut escaped, mut in_class, mut marks) = (false, false, 0);
    // Where in `out` the members of the open bracket expression begin, and what has been read of an inner `[:name:]`.
    let (mut members, mut after_bracket, mut in_name) = (0, false, false);
    for c in pattern.chars() {
        let may_begin_name = std::mem::take(&mut after_bracket);
        if escaped {
            escaped = false;
            if c == '"' && !in_class {
                marks += 1;
                out.push_str(match marks {
                    1 => "){1,1}?(",
                    2 => "){1,1}(?:",
                    _ => {
                        return Err(SqlError::new(
                            SqlState::INVALID_USE_OF_ESCAPE_CHARACTER,
                            "SQL regular expression may not contain more than two escape-double-quote separators",
                        ));
                    }
                });
                continue;
            }
            out.push('\\');
            out.push(c);
        } else if Some(c) == escape {
            escaped = true;
        } else if in_class {
            if c == '\\' {
                out.push('\\');
            }
            let is_inner = in_name || matches!(&out[members..], "" | "^");
            in_class = c != ']' || brackets == Brackets::Nested && is_inner;
            in_name = c != ']' && (in_name || may_begin_name && matches!(c, ':' | '.' | '='));
            after_bracket = c == '[';
            out.push(c);
        } else {
            match c {
                '[' => {
                    out.push(c);
                    (in_class, members) = (true, out.len());
                }
                '%' => out.push_str(".*"),
                '_' => out.push('.'),
                '(' => out.push_str("(?:"),
                '\\' | '.' | '^' | '$' => {
                    out.push('\\');
                    out.push(c);
                }
                c => out.push(c),
            }
        }
    }
    out.push_str(")$");
    Ok(Datum::from(out))
}

/// `substring(text similar pattern escape character)`.
pub(super) fn substring_similar(ctx: &EvalContext, a: &[Datum], brackets: Brackets) -> Result<Datum> {
    let pattern = similar_to_escape(&a[1..], brackets)?;
    substring(ctx, &[a[0].clone(), pattern])
}

pub(super) const FUNCTIONS: &[FunctionDef] = &[
    def("similar_to_escape", &[Text], Text, |_, a| similar_to_escape(a, Brackets::Nested)),
    def("similar_to_escape", &[Text, Text], Text, |_, a| similar_to_escape(a, Brackets::Nested)),
    def("regexp_replace", &[Text, Text, Text], Text, regexp_replace),
    def("regexp_replace", &[Text, Text, Text, Text], Text, regexp_replace),
    def("regexp_replace", &[Text, Text, Text, Int4], Text, regexp_replace_from),
    def("regexp_replace", &[Text, Text, Text, Int4, Int4], Text, regexp_replace_from),
    def("regexp_replace", &[Text, Text, Text, Int4, Int4, Text], Text, regexp_replace_from),
    def("regexp_match", &[Text, Text], TextArray, regexp_match),
    def("regexp_match", &[Text, Text, Text], TextArray, regexp_match),
    def("regexp_like", &[Text, Text], Bool, regexp_like),
    def("regexp_like", &[Text, Text, Text], Bool, regexp_like),
    def("regexp_substr", &[Text, Text], Text, regexp_substr),
    def("regexp_substr", &[Text, Text, Int4], Text, regexp_substr),
    def("regexp_substr", &[Text, Text, Int4, Int4], Text, regexp_substr),
    def("regexp_substr", &[Text, Text, Int4, Int4, Text], Text, regexp_substr),
    def("regexp_substr", &[Text, Text, Int4, Int4, Text, Int4], Text, regexp_substr),
    def("regexp_instr", &[Text, Text], Int4, regexp_instr),
    def("regexp_instr", &[Text, Text, Int4], Int4, regexp_instr),
    def("regexp_instr", &[Text, Text, Int4, Int4], Int4, regexp_instr),
    def("regexp_instr", &[Text, Text, Int4, Int4, Int4], Int4, regexp_instr),
    def("regexp_instr", &[Text, Text, Int4, Int4, Int4, Text], Int4, regexp_instr),
    def("regexp_instr", &[Text, Text, Int4, Int4, Int4, Text, Int4], Int4, regexp_instr),
    def("regexp_count", &[Text, Text], Int4, regexp_count),
    def("regexp_count", &[Text, Text, Int4], Int4, regexp_count),
    def("regexp_count", &[Text, Text, Int4, Text], Int4, regexp_count),
    def("regexp_split_to_array", &[Text, Text], TextArray, regexp_split),
    def("regexp_split_to_array", &[Text, Text, Text], TextArray, regexp_split),
    def("substring", &[Text, Text], Text, substring),
    def("substring", &[Text, Text, Text], Text, |ctx, a| substring_similar(ctx, a, Brackets::Nested)),
];
