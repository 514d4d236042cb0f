//! Sort keys in the text of a view that a result of the same name would take over.
//!
//! A column that a join merges has no qualifier, and ORDER BY and DISTINCT ON prefer a result to a column. The stored text
//! has no such clash, since it has marks for the names of the view's columns. Where a side of the join is a subquery or
//! has a list of aliases, [`super::join_aliases`] cannot give the merged column another name either.

use super::unqualified::lexeme_length;

/// A lexeme, or a pair of parentheses or brackets with all that it encloses.
#[derive(Clone, Copy)]
struct Term<'a> {
    at: usize,
    text: &'a str,
}

/// The terms of a text that begins at `offset` of the whole.
fn terms_of(text: &str, offset: usize) -> Vec<Term<'_>> {
    let (mut terms, mut start, mut end, mut depth) = (Vec::new(), 0usize, 0usize, 0usize);
    while end < text.len() {
        let lexeme = &text[end..end + lexeme_length(&text[end..])];
        end += lexeme.len();
        match lexeme {
            "(" | "[" => depth += 1,
            ")" | "]" => depth = depth.saturating_sub(1),
            _ => {}
        }
        if depth == 0 {
            if !lexeme.trim().is_empty() {
                terms.push(Term { at: offset + start, text: &text[start..end] });
            }
            start = end;
        }
    }
    terms
}

/// The terms within a pair of parentheses. Other terms have none.
fn terms_within(term: Term<'_>) -> Vec<Term<'_>> {
    match term.text.strip_prefix('(').and_then(|rest| rest.strip_suffix(')')) {
        Some(inner) => terms_of(inner, term.at + 1),
        None => Vec::new(),
    }
}

fn is(terms: &[Term<'_>], at: usize, text: &str) -> bool {
    terms.get(at).is_some_and(|term| term.text == text)
}

/// The query of a view, with a position or an expression for each key that has the name of another result.
pub(super) fn with_clear_keys(query: &str) -> String {
    let mut changes = Vec::new();
    note_query(&terms_of(query, 0), &mut changes);
    let mut text = query.to_owned();
    for (key, clear) in changes.into_iter().rev() {
        text.replace_range(key.at..key.at + key.text.len(), &clear);
    }
    text
}

/// Notes the keys to replace, from left to right. Each operand of a set operation has the view's names.
fn note_query<'a>(terms: &[Term<'a>], changes: &mut Vec<(Term<'a>, String)>) {
    for operand in terms.split(|term| matches!(term.text, "UNION" | "INTERSECT" | "EXCEPT")) {
        if let Some(select) = operand.iter().position(|term| term.text == "SELECT") {
            note_select(&operand[select + 1..], changes);
            continue;
        }
        for (at, term) in operand.iter().enumerate() {
            // The parentheses of an operand may follow those of a WITH query.
            if at == 0 || is(operand, at - 1, "ALL") || operand[at - 1].text.starts_with('(') {
                note_query(&terms_within(*term), changes);
            }
        }
    }
}

/// The same for the terms behind the word SELECT.
fn note_select<'a>(terms: &[Term<'a>], changes: &mut Vec<(Term<'a>, String)>) {
    let (start, distinct) = match terms.get(2) {
        Some(keys) if is(terms, 0, "DISTINCT") && is(terms, 1, "ON") => (3, terms_within(*keys)),
        _ => (usize::from(is(terms, 0, "DISTINCT")), Vec::new()),
    };
    let terms = &terms[start..];
    let is_from = |at: &usize| is(terms, *at, "FROM") && !is(terms, at.saturating_sub(1), "DISTINCT");
    let Some(from) = (0..terms.len()).find(is_from) else { return };
    let results: Vec<&[Term<'a>]> = terms[..from].split(|term| term.text == ",").collect();
    let order = terms.iter().position(|term| term.text == "ORDER").and_then(|at| terms.get(at + 2..));
    for key in distinct.split(|term| term.text == ",").chain(order.unwrap_or(&[]).split(|t| t.text == ",")) {
        let Some(name) = bare_name(key) else { continue };
        let is_key =
            |result: &[Term<'a>]| is(result, 0, name.text) && (result.len() == 1 || is(result, 1, "AS"));
        let has_name = |result: &[Term<'a>]| result.last().is_some_and(|last| last.text == name.text);
        if !results.iter().copied().any(|result| has_name(result) && !is_key(result)) {
            continue;
        }
        // SELECT DISTINCT sorts by results alone. Within an expression, a name means a column.
        let clear = match results.iter().copied().position(is_key) {
            Some(place) => (place + 1).to_string(),
            None => format!("COALESCE({})", name.text),
        };
        changes.push((name, clear));
    }
}

/// The identifier that is all of a key but for its direction. Key words are in upper case.
fn bare_name<'a>(key: &[Term<'a>]) -> Option<Term<'a>> {
    let first = *key.first()?;
    let is_name = first.text.starts_with(|c: char| c == '"' || c == '_' || c.is_ascii_lowercase());
    let is_whole = key
        .get(1)
        .is_none_or(|next| matches!(next.text, "DESC" | "NULLS" | "USING" | "OFFSET" | "LIMIT" | "FETCH"));
    (is_name && is_whole).then_some(first)
}
