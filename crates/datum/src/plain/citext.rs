//! `citext` of the extension of that name: text that is compared by its lower case, and shown as it was written.

use super::signature::INET;
use super::{Cast, PlainType, comparisons, in_parentheses, keep, split_hidden};
use crate::cast::CastContext::{Assignment, Implicit};
use crate::characters::{lower, to_lower, to_upper};
use crate::context::EvalContext;
use crate::datum::Datum;
use crate::error::Result;
use crate::format::client_text;
use crate::func::{
    FunctionDef, LikePattern, ScalarFn, SetDef, SetRows, Ty, def, lookup_function, lookup_set_function,
    operator_regex, set_def,
};
use crate::types::{DataType, TypeCategory, TypeInfo};

const EXTENSION: &str = "citext";

pub(crate) static CITEXT: PlainType = PlainType {
    info: TypeInfo {
        oid: 16_201,
        array_oid: 16_202,
        name: "citext",
        array_name: "_citext",
        sql_name: "citext",
        len: -1,
        by_value: false,
        align: 'i',
        storage: 'x',
        category: TypeCategory::String,
        preferred: false,
    },
    default_modifier: -1,
    has_hidden: true,
    read: |_, text| Ok(bytes(text)),
    write: |_, bytes| written(bytes).to_owned(),
    receive: |sent| client_text(sent).map(bytes),
    send: |bytes| written(bytes).as_bytes().to_vec(),
    fit: keep,
    family: None,
    suffix: in_parentheses,
};

const C: Ty = Ty::Plain(&CITEXT);

/// The lower case, which is compared, and what was written if that is something else.
fn bytes(text: &str) -> Vec<u8> {
    let lower = to_lower(text);
    let hidden = if lower == text { "" } else { text };
    [lower.as_bytes(), hidden.as_bytes(), &(hidden.len() as u32).to_be_bytes()].concat()
}

fn written(bytes: &[u8]) -> &str {
    meridian_budget::tick(bytes.len());
    let (lower, hidden) = split_hidden(bytes);
    std::str::from_utf8(if hidden.is_empty() { lower } else { hidden }).expect("it was made of a text")
}

/// The text of an argument of either type.
fn text(datum: &Datum) -> &str {
    match datum {
        Datum::Plain(value) => written(value.bytes()),
        other => other.expect_str().expect("strict functions get no NULL"),
    }
}

fn value(datum: &Datum) -> Datum {
    of_text(text(datum))
}

pub(crate) fn of_text(text: &str) -> Datum {
    CITEXT.value(bytes(text))
}

/// The lower case of a `citext`, and its text as it was written. `None` for other values.
pub(crate) fn cases(datum: &Datum) -> Option<(&str, &str)> {
    let Datum::Plain(value) = datum else { return None };
    let bytes = value.is_of(&CITEXT).then(|| value.bytes())?;
    Some((std::str::from_utf8(split_hidden(bytes).0).ok()?, written(bytes)))
}

pub(super) const CASTS: &[Cast] = &[
    Cast { from: C, to: Ty::Text, context: Implicit, eval: |_, v, _| Ok(Datum::text(text(v))) },
    Cast { from: C, to: Ty::Varchar, context: Implicit, eval: |_, v, _| Ok(Datum::text(text(v))) },
    Cast { from: C, to: Ty::Char, context: Assignment, eval: |_, v, _| Ok(Datum::Char(text(v).into())) },
    Cast { from: Ty::Text, to: C, context: Assignment, eval: |_, v, _| Ok(value(v)) },
    Cast { from: Ty::Varchar, to: C, context: Assignment, eval: |_, v, _| Ok(value(v)) },
    Cast {
        from: Ty::Char,
        to: C,
        context: Assignment,
        eval: |_, v, _| Ok(CITEXT.value(bytes(text(v).trim_end_matches(' ')))),
    },
    Cast { from: INET, to: C, context: Assignment, eval: |_, v, _| Ok(value(&super::inet::whole(v))) },
];

const fn own(name: &'static str, args: &'static [Ty], result: Ty, eval: ScalarFn) -> FunctionDef {
    def(name, args, result, eval).of(EXTENSION)
}

fn like(a: &[Datum]) -> Result<bool> {
    LikePattern::match_once(text(&a[1]), text(&a[0]), true)
}

fn fits(a: &[Datum]) -> Result<bool> {
    operator_regex(text(&a[1]), true)?.is_match(text(&a[0]))
}

const LIKE: ScalarFn = |_, a| like(a).map(Datum::Bool);
const NOT_LIKE: ScalarFn = |_, a| like(a).map(|is| Datum::Bool(!is));
const FITS: ScalarFn = |_, a| fits(a).map(Datum::Bool);
const NOT_FITS: ScalarFn = |_, a| fits(a).map(|is| Datum::Bool(!is));

comparisons!(&[C, C]);

/// All of them ignore case, with and without the star.
pub(super) const OPERATORS: &[FunctionDef] = &[
    own("~<~", &[C, C], Ty::Bool, |_, a| Ok(Datum::Bool(a[0] < a[1]))),
    own("~<=~", &[C, C], Ty::Bool, |_, a| Ok(Datum::Bool(a[0] <= a[1]))),
    own("~>~", &[C, C], Ty::Bool, |_, a| Ok(Datum::Bool(a[0] > a[1]))),
    own("~>=~", &[C, C], Ty::Bool, |_, a| Ok(Datum::Bool(a[0] >= a[1]))),
    own("~~", &[C, C], Ty::Bool, LIKE),
    own("~~*", &[C, C], Ty::Bool, LIKE),
    own("!~~", &[C, C], Ty::Bool, NOT_LIKE),
    own("!~~*", &[C, C], Ty::Bool, NOT_LIKE),
    own("~", &[C, C], Ty::Bool, FITS),
    own("~*", &[C, C], Ty::Bool, FITS),
    own("!~", &[C, C], Ty::Bool, NOT_FITS),
    own("!~*", &[C, C], Ty::Bool, NOT_FITS),
    own("~~", &[C, Ty::Text], Ty::Bool, LIKE),
    own("~~*", &[C, Ty::Text], Ty::Bool, LIKE),
    own("!~~", &[C, Ty::Text], Ty::Bool, NOT_LIKE),
    own("!~~*", &[C, Ty::Text], Ty::Bool, NOT_LIKE),
    own("~", &[C, Ty::Text], Ty::Bool, FITS),
    own("~*", &[C, Ty::Text], Ty::Bool, FITS),
    own("!~", &[C, Ty::Text], Ty::Bool, NOT_FITS),
    own("!~*", &[C, Ty::Text], Ty::Bool, NOT_FITS),
];

/// The places in a text where another one begins, whatever their case: first and last byte, and the number of characters before.
fn places<'t>(text: &'t str, part: &str) -> impl Iterator<Item = (usize, usize, usize)> + use<'t> {
    let wanted: Vec<char> = part.chars().map(lower).collect();
    let starts = text.char_indices().map(|(at, _)| at).enumerate();
    starts.filter_map(move |(count, at)| {
        meridian_budget::tick(4 * wanted.len());
        let mut rest = text[at..].char_indices();
        if wanted.is_empty() || !wanted.iter().all(|w| rest.next().is_some_and(|(_, c)| lower(c) == *w)) {
            return None;
        }
        Some((at, rest.next().map_or(text.len(), |(end, _)| at + end), count))
    })
}

/// The parts of a text between the places where another one stands.
fn parts<'t>(text: &'t str, separator: &str) -> Vec<&'t str> {
    let mut parts = Vec::new();
    let mut from = 0;
    for (start, end, _) in places(text, separator) {
        if start >= from {
            parts.push(&text[from..start]);
            from = end;
        }
    }
    parts.push(&text[from..]);
    parts
}

/// Unlike that of texts, this `split_part` gives NULL where there is no such part, and does not count from the end. An
/// empty separator stands between all characters.
fn part(a: &[Datum]) -> Result<Datum> {
    let (whole, separator) = (text(&a[0]), text(&a[1]));
    let Ok(at) = usize::try_from(a[2].expect_int().unwrap_or_default() - 1) else { return Ok(Datum::Null) };
    let found = if separator.is_empty() && !whole.is_empty() {
        whole.split_inclusive(|_: char| true).nth(at)
    } else {
        parts(whole, separator).get(at).copied()
    };
    Ok(found.map_or(Datum::Null, Datum::from))
}

/// Before cluster version 6, these worked like those of texts, but for the case.
pub(super) const EARLIER: &[FunctionDef] = &[
    own("split_part", &[C, C, Ty::Int4], Ty::Text, |_, a| part_like_text(a)),
    own("translate", &[C, C, Ty::Text], Ty::Text, |_, a| {
        let (from, to): (Vec<char>, Vec<char>) =
            (text(&a[1]).chars().collect(), text(&a[2]).chars().collect());
        let changed = |c: char| match from.iter().position(|f| lower(*f) == lower(c)) {
            None => Some(c),
            Some(at) => to.get(at).copied(),
        };
        let letters = text(&a[0]).chars().inspect(|_| meridian_budget::tick(4 * from.len()));
        Ok(Datum::from(letters.filter_map(changed).collect::<String>()))
    }),
    own("replace", &[C, C, C], Ty::Text, |ctx, a| {
        let (parts, new) = (parts(text(&a[0]), text(&a[1])), text(&a[2]));
        ctx.allow((parts.len() - 1) * new.len())?;
        Ok(Datum::from(parts.join(new)))
    }),
];

fn part_like_text(a: &[Datum]) -> Result<Datum> {
    let number = a[2].expect_int().unwrap_or_default();
    if number == 0 {
        return Err(crate::SqlError::invalid_parameter("field position must not be zero"));
    }
    let parts = parts(text(&a[0]), text(&a[1]));
    let at = if number > 0 { number - 1 } else { parts.len() as i64 + number };
    let found = usize::try_from(at).ok().and_then(|at| parts.get(at).copied());
    Ok(Datum::from(found.unwrap_or_default()))
}

/// The arguments of a function of texts with regular expressions, told to ignore case unless its options say otherwise. These
/// stand at `options`, if anywhere.
fn ignoring_case(a: &[Datum], options: usize) -> Vec<Datum> {
    let mut args: Vec<Datum> = a.iter().map(|argument| Datum::text(text(argument))).collect();
    let letters = args.get(options).map_or("", text);
    if !letters.contains('c') {
        let letters = Datum::from(format!("{letters}i"));
        args.truncate(options);
        args.push(letters);
    }
    args
}

fn of_texts(ctx: &EvalContext, function: &str, args: &[Datum]) -> Result<Datum> {
    lookup_function(function, &vec![DataType::Text; args.len()])?.call(ctx, args)
}

/// The lower case is translated first. The upper case follows, also in what the first pass has put in.
fn translated(ctx: &EvalContext, a: &[Datum]) -> Result<Datum> {
    let pass = |whole: Datum, from: String| {
        of_texts(ctx, "translate", &[whole, Datum::from(from), Datum::text(text(&a[2]))])
    };
    let once = pass(Datum::text(text(&a[0])), to_lower(text(&a[1])))?;
    pass(once, to_upper(text(&a[1])))
}

/// The replacement is that of a regular expression, so backslashes have a meaning in it.
fn replaced(ctx: &EvalContext, a: &[Datum]) -> Result<Datum> {
    let mut pattern = String::new();
    for c in text(&a[1]).chars() {
        if c.is_ascii_punctuation() {
            pattern.push('\\');
        }
        pattern.push(c);
    }
    let args = [text(&a[0]), pattern.as_str(), text(&a[2]), "gi"].map(Datum::from);
    of_texts(ctx, "regexp_replace", &args)
}

const MATCH: ScalarFn = |ctx, a| of_texts(ctx, "regexp_match", &ignoring_case(a, 2));
const REPLACE: ScalarFn = |ctx, a| of_texts(ctx, "regexp_replace", &ignoring_case(a, 3));
const SPLIT: ScalarFn = |ctx, a| of_texts(ctx, "regexp_split_to_array", &ignoring_case(a, 2));

fn matches(ctx: &EvalContext, a: &[Datum]) -> Result<SetRows> {
    let function = lookup_set_function("regexp_matches", &[DataType::Text, DataType::Text, DataType::Text]);
    function.expect("there is one for texts").call(ctx, &ignoring_case(a, 2))
}

const MATCHES: &[(&str, Ty)] = &[("regexp_matches", Ty::TextArray)];

pub(super) const SETS: &[SetDef] = &[
    set_def("regexp_matches", &[C, C], MATCHES, matches),
    set_def("regexp_matches", &[C, C, Ty::Text], MATCHES, matches),
];

pub(super) const FUNCTIONS: &[FunctionDef] = &[
    own("regexp_match", &[C, C], Ty::TextArray, MATCH),
    own("regexp_match", &[C, C, Ty::Text], Ty::TextArray, MATCH),
    own("regexp_replace", &[C, C, Ty::Text], Ty::Text, REPLACE),
    own("regexp_replace", &[C, C, Ty::Text, Ty::Text], Ty::Text, REPLACE),
    own("regexp_split_to_array", &[C, C], Ty::TextArray, SPLIT),
    own("regexp_split_to_array", &[C, C, Ty::Text], Ty::TextArray, SPLIT),
    own("translate", &[C, C, Ty::Text], Ty::Text, translated),
    own("replace", &[C, C, C], Ty::Text, replaced),
    own("split_part", &[C, C, Ty::Int4], Ty::Text, |_, a| part(a)),
    own("strpos", &[C, C], Ty::Int4, |_, a| {
        if text(&a[1]).is_empty() {
            return Ok(Datum::Int(1));
        }
        let first = places(text(&a[0]), text(&a[1])).next();
        Ok(Datum::Int(first.map_or(0, |(_, _, before)| before as i64 + 1)))
    }),
];
