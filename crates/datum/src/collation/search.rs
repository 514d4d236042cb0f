//! LIKE and substring searches under a nondeterministic collation.
//!
//! Equal texts may differ in length there, so each part of the text is compared with what is sought, as in
//! PostgreSQL 18. Each function takes the name of the collator behind the arguments of the function that it stands for.

use std::ops::Range;
use std::sync::Arc;

use super::Collator;
use super::functions::collator;
use crate::func::Ty::{Bool, Int4, Text, TextArray};
use crate::func::{FunctionDef, def};
use crate::{ArrayValue, DataType, Datum, Result, SqlError, SqlState};

// Their names differ from those in SQL, so that the planner draws no bounds of an index from them.
static LIKE: FunctionDef = def("collated_like", &[], Bool, |_, a| like(a).map(Datum::Bool));
static NOT_LIKE: FunctionDef = def("collated_notlike", &[], Bool, |_, a| like(a).map(|is| Datum::Bool(!is)));
static POSITION: FunctionDef = def("collated_strpos", &[], Int4, |_, a| position(a));
static REPLACE: FunctionDef =
    def("collated_replace", &[], Text, |_, a| Ok(Datum::from(parts(a)?.join(text(&a[2])))));
static SPLIT_PART: FunctionDef = def("collated_split_part", &[], Text, |_, a| split_part(a));
static TO_ARRAY: FunctionDef = def("collated_string_to_array", &[], TextArray, |_, a| to_array(a)).on_null();

/// The function that stands for a search under a nondeterministic collation, if PostgreSQL allows that search.
pub fn collated_search(name: &str) -> Option<&'static FunctionDef> {
    Some(match name {
        "~~" | "like" => &LIKE,
        "!~~" | "notlike" => &NOT_LIKE,
        "strpos" | "position" => &POSITION,
        "replace" => &REPLACE,
        "split_part" => &SPLIT_PART,
        "string_to_array" => &TO_ARRAY,
        _ => return None,
    })
}

fn text(value: &Datum) -> &str {
    value.expect_str().unwrap_or_default()
}

fn collator_of(args: &[Datum]) -> Result<Collator> {
    collator(&args[args.len() - 1])
}

/// The ends of the characters from `start` on.
fn ends(text: &str, start: usize) -> impl DoubleEndedIterator<Item = usize> + '_ {
    text[start..].char_indices().map(move |(at, c)| start + at + c.len_utf8())
}

/// The first part from `from` on that equals `sought`, and of those that begin there the longest.
fn find(rules: Collator, text: &str, from: usize, sought: &str) -> Option<Range<usize>> {
    text[from..].char_indices().find_map(|(at, _)| {
        let start = from + at;
        ends(text, start).rev().find(|end| rules.are_equal(&text[start..*end], sought)).map(|end| start..end)
    })
}

fn position(a: &[Datum]) -> Result<Datum> {
    let (whole, sought) = (text(&a[0]), text(&a[1]));
    let start =
        if sought.is_empty() { Some(0) } else { find(collator_of(a)?, whole, 0, sought).map(|r| r.start) };
    Ok(Datum::Int(start.map_or(0, |start| whole[..start].chars().count() as i64 + 1)))
}

/// The parts of the first argument between the occurrences of the second.
fn parts(a: &[Datum]) -> Result<Vec<&str>> {
    let (rules, whole, sought) = (collator_of(a)?, text(&a[0]), text(&a[1]));
    let (mut all, mut from) = (Vec::new(), 0);
    while !sought.is_empty()
        && let Some(found) = find(rules, whole, from, sought)
    {
        all.push(&whole[from..found.start]);
        from = found.end;
    }
    all.push(&whole[from..]);
    Ok(all)
}

fn split_part(a: &[Datum]) -> Result<Datum> {
    let (all, number) = (parts(a)?, a[2].expect_int().unwrap_or_default());
    let at = match number {
        0 => return Err(SqlError::invalid_parameter("field position must not be zero")),
        1.. => number - 1,
        _ => all.len() as i64 + number,
    };
    Ok(Datum::from(usize::try_from(at).ok().and_then(|at| all.get(at).copied()).unwrap_or_default()))
}

fn to_array(a: &[Datum]) -> Result<Datum> {
    let (rules, Some(whole)) = (collator_of(a)?, a[0].expect_str()) else { return Ok(Datum::Null) };
    let all = match &a[1] {
        _ if whole.is_empty() => Vec::new(),
        Datum::Null => whole.split_inclusive(|_: char| true).collect(),
        _ => parts(a)?,
    };
    let null = a[2].expect_str().filter(|_| a.len() == 4);
    let element = |part: &str| {
        if null.is_some_and(|null| rules.are_equal(part, null)) { Datum::Null } else { Datum::from(part) }
    };
    Ok(Datum::Array(Arc::new(ArrayValue::new(DataType::Text, all.into_iter().map(element).collect()))))
}

/// The pattern is cut at its wildcards. Each piece takes the places that the pieces before it can reach to later ones.
fn like(a: &[Datum]) -> Result<bool> {
    let (rules, whole) = (collator_of(a)?, text(&a[0]));
    let (mut pattern, mut reached) = (text(&a[1]).chars().peekable(), vec![0]);
    while let Some(&next) = pattern.peek() {
        let Some(&first) = reached.first() else { return Ok(false) };
        if pattern.next_if(|c| matches!(c, '%' | '_')).is_some() {
            meridian_budget::tick(whole.len());
            reached = match next {
                '%' => std::iter::once(first).chain(ends(whole, first)).collect(),
                _ => reached.iter().filter_map(|at| ends(whole, *at).next()).collect(),
            };
            continue;
        }
        let mut piece = String::new();
        while let Some(c) = pattern.next_if(|c| !matches!(c, '%' | '_')) {
            piece.push(if c == '\\' { pattern.next().ok_or_else(lone_escape)? } else { c });
        }
        let is_last = pattern.peek().is_none();
        let mut after = Vec::new();
        for start in reached.into_iter().filter(|start| *start < whole.len()) {
            let tried = std::iter::once(start)
                .chain(ends(whole, start))
                .filter(|end| !is_last || *end == whole.len());
            after.extend(tried.filter(|end| rules.are_equal(&whole[start..*end], &piece)));
        }
        after.sort_unstable();
        after.dedup();
        reached = after;
    }
    Ok(reached.last() == Some(&whole.len()))
}

fn lone_escape() -> SqlError {
    SqlError::new(SqlState::INVALID_ESCAPE_SEQUENCE, "LIKE pattern must not end with escape character")
}
