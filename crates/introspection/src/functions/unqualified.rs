//! Since PostgreSQL 16, a view of one relation shows its columns without the relation's name. Subqueries keep theirs.
//!
//! The input is the printed query of a view, in which key words are in upper case and unquoted names in lower case.

use std::ops::Range;

/// A word, a quoted name, a string or one other character, outside of all subqueries.
struct Lexeme<'t> {
    text: &'t str,
    start: usize,
    /// The number of parentheses and brackets around it.
    depth: usize,
    begins_line: bool,
}

impl Lexeme<'_> {
    fn is_name(&self) -> bool {
        self.text.starts_with(|c: char| c == '"' || c == '_' || c.is_ascii_lowercase())
    }
}

/// The length of the lexeme with which `rest` begins.
pub(crate) fn lexeme_length(rest: &str) -> usize {
    let is_word = |c: char| c.is_alphanumeric() || c == '_';
    match rest.chars().next() {
        Some(quote @ ('\'' | '"')) => {
            let mut end = 0usize;
            // A doubled quote continues the text.
            while rest[end..].starts_with(quote) {
                end = rest[end + 1..].find(quote).map_or(rest.len(), |at| end + at + 2);
            }
            end
        }
        Some(c) if is_word(c) => rest.find(|c: char| !is_word(c)).unwrap_or(rest.len()),
        other => other.map_or(0, char::len_utf8),
    }
}

fn outer_lexemes(query: &str) -> Vec<Lexeme<'_>> {
    let (mut lexemes, mut at, mut depth, mut begins_line) = (Vec::new(), 0usize, 0usize, true);
    // The depth inside the outermost subquery that is open.
    let mut subquery: Option<usize> = None;
    while at < query.len() {
        let (start, text) = (at, &query[at..at + lexeme_length(&query[at..])]);
        at += text.len();
        if text.trim().is_empty() {
            begins_line |= text == "\n";
            continue;
        }
        depth = depth.saturating_sub(usize::from(matches!(text, ")" | "]")));
        subquery = subquery.filter(|inside| depth >= *inside);
        let is_query =
            text == "SELECT" || matches!(text, "WITH" | "VALUES") && query[..start].trim_end().ends_with('(');
        if depth > 0 && is_query {
            subquery = subquery.or(Some(depth));
        }
        if subquery.is_none() {
            lexemes.push(Lexeme { text, start, depth, begins_line });
        }
        depth += usize::from(matches!(text, "(" | "["));
        begins_line = false;
    }
    lexemes
}

/// The indexes of the FROM clause, and the name of its item. `None` unless the query has exactly one.
fn only_item<'t>(lexemes: &[Lexeme<'t>]) -> Option<(Range<usize>, &'t str)> {
    const LATER: [&str; 9] =
        ["WHERE", "GROUP", "HAVING", "WINDOW", "ORDER", "LIMIT", "OFFSET", "FETCH", "FOR"];
    if lexemes.iter().any(|l| matches!(l.text, "UNION" | "INTERSECT" | "EXCEPT" | "JOIN")) {
        return None;
    }
    let from = lexemes.iter().position(|l| l.text == "FROM" && l.begins_line && l.depth == 0)?;
    let end = lexemes[from..].iter().position(|l| l.depth == 0 && LATER.contains(&l.text));
    let clause = from..end.map_or(lexemes.len(), |end| from + end);
    let item: Vec<&Lexeme<'t>> = lexemes[clause.clone()]
        .iter()
        .filter(|l| l.depth == 0)
        .take_while(|l| l.text != "TABLESAMPLE")
        .collect();
    let name = item.iter().rfind(|l| l.is_name())?.text;
    lexemes[clause.clone()].iter().all(|l| l.depth > 0 || l.text != ",").then_some((clause, name))
}

/// The query without the qualifiers that PostgreSQL 16 and later leave out.
pub(super) fn unqualified(query: &str) -> String {
    let lexemes = outer_lexemes(query);
    let Some((from, relation)) = only_item(&lexemes) else { return query.to_owned() };
    let text = |at: usize| lexemes.get(at).map_or("", |l| l.text);
    let is_label = |name: &str| (0..from.start).any(|at| text(at) == "AS" && text(at + 1) == name);
    let (mut out, mut copied) = (String::with_capacity(query.len()), 0usize);
    // Within ORDER BY and DISTINCT ON, a name alone means the output column that has it.
    let mut is_sort_key = false;
    for (at, lexeme) in lexemes.iter().enumerate().skip(1) {
        if lexeme.depth == 0 {
            is_sort_key = match lexeme.text {
                "ORDER" | "ON" => true,
                ")" if at < from.start => false,
                _ => is_sort_key,
            };
        }
        // A schema may have the relation's name too: that of a type, a collation or a function.
        let is_qualifier = lexeme.text == relation
            && !from.contains(&at)
            && !matches!(text(at - 1), "." | "COLLATE" | "RETURNING")
            && !query[..lexeme.start].ends_with("::")
            && text(at + 1) == "."
            && lexemes.get(at + 2).is_some_and(Lexeme::is_name)
            && text(at + 3) != "(";
        if is_qualifier && !(is_sort_key && is_label(text(at + 2))) {
            out.push_str(&query[copied..lexeme.start]);
            copied = lexemes[at + 2].start;
        }
    }
    out + &query[copied..]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_outer_query_of_one_relation_loses_its_qualifiers() {
        let cases = [
            (
                " SELECT t.a, 't.a' AS b, t.f(t.\"A\")\n FROM t.t\n WHERE t.a",
                " SELECT a, 't.a' AS b, t.f(\"A\")\n FROM t.t\n WHERE a",
            ),
            (
                " SELECT s.a, ( SELECT s.a)\n FROM ( SELECT u.a\n FROM u, v) s(a)",
                " SELECT a, ( SELECT s.a)\n FROM ( SELECT u.a\n FROM u, v) s(a)",
            ),
            (
                " SELECT t.b AS a, t.*::t\n FROM t\n ORDER BY t.a, t.b",
                " SELECT b AS a, t.*::t\n FROM t\n ORDER BY t.a, b",
            ),
        ];
        for (query, expected) in cases {
            assert_eq!(unqualified(query), expected);
        }
        for query in [
            " SELECT t.a\n FROM u,\n t",
            " SELECT t.a\n FROM (u JOIN t ON true)",
            " SELECT t.a\n FROM t\nUNION\n SELECT 1",
        ] {
            assert_eq!(unqualified(query), query);
        }
    }
}
