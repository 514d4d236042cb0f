//! Legitimate reasons for different answers.
//!
//! A reason rests on further queries to both servers. Words in the statement are not enough: nearly every statement
//! has a WHERE or a NULL, and would be excused for any error.

use super::compare::{Answer, Verdict, depends_on_order, judge};
use super::probe::probes;
use super::tree::Tree;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Reason {
    Unevaluated,
    DerivedColumn,
    Timeout,
    InfiniteAge,
    IntervalOverflow,
    BucketRounding,
    SubstringEscape,
    TrailingEscape,
    EquivalentOperand,
}

impl Reason {
    pub(super) fn text(self) -> &'static str {
        match self {
            Reason::Unevaluated => "an expression fails on both servers, but only one evaluates it",
            Reason::DerivedColumn => {
                "one server fails, and expressions over a derived table cannot be probed"
            }
            Reason::Timeout => "one server reached the statement timeout",
            Reason::InfiniteAge => "PostgreSQL 15 computes a finite age() of an infinite timestamp",
            Reason::IntervalOverflow => "PostgreSQL 15 overflows silently in make_interval()",
            Reason::BucketRounding => "PostgreSQL 15 rounds a value out of the last bucket in width_bucket()",
            Reason::SubstringEscape => "PostgreSQL checks the escape of substring() even for a NULL string",
            Reason::TrailingEscape => {
                "PostgreSQL refuses a LIKE pattern's last backslash only on reaching it"
            }
            Reason::EquivalentOperand => {
                "an operand differs in a float's last digit, or is another of equal values"
            }
        }
    }
}

/// Defines `pg_temp.width_bucket`, which keeps a value between the bounds out of the overflow bucket.
pub(super) fn clamped_width_bucket() -> String {
    let by_bounds = ["float8", "numeric"].map(|ty| {
        format!(
            "CREATE FUNCTION pg_temp.width_bucket(x {ty}, a {ty}, b {ty}, n int4) RETURNS int4 STRICT
             RETURN least(width_bucket(x, a, b, n), CASE WHEN x BETWEEN SYMMETRIC a AND b AND x <> b THEN n END);"
        )
    });
    by_bounds.concat()
        + "CREATE FUNCTION pg_temp.width_bucket(x int4, a int4[]) RETURNS int4 RETURN width_bucket(x, a)"
}

/// Finds the reason why PostgreSQL answered `expected` and Meridian `found`. `ask` sends its first query to
/// PostgreSQL and its second to Meridian.
pub(super) async fn explain(
    tree: &Tree,
    expected: &Answer,
    found: &Answer,
    ask: impl AsyncFn(&str, &str) -> (Answer, Answer),
) -> Option<Reason> {
    match (expected, found) {
        (Answer::Rows(..), Answer::Rows(..)) => explain_rows(tree, ask).await,
        (error, Answer::Rows(..)) | (Answer::Rows(..), error) if is_data_error(error) => {
            explain_error(tree, error, ask).await
        }
        _ => None,
    }
}

fn is_data_error(answer: &Answer) -> bool {
    matches!(answer, Answer::Error(code, message) if depends_on_order(code, message))
}

fn has_code(answer: &Answer, wanted: &str) -> bool {
    matches!(answer, Answer::Error(code, _) if code == wanted)
}

fn is_null(answer: &Answer) -> bool {
    matches!(answer, Answer::Rows(_, rows) if rows.iter().flatten().all(Option::is_none))
}

/// Explains an error that only one server raised, by the innermost expression that fails.
async fn explain_error(
    tree: &Tree,
    error: &Answer,
    ask: impl AsyncFn(&str, &str) -> (Answer, Answer),
) -> Option<Reason> {
    if has_code(error, "57014") {
        return Some(Reason::Timeout);
    }
    // Some functions refuse certain arguments with 0A000, such as date_bin() a stride of months.
    let fails = |answer: &Answer| is_data_error(answer) || has_code(answer, "0A000");
    let mut reason = None;
    for probe in probes(tree) {
        let (expected, found) = ask(&probe.query, &probe.query).await;
        if fails(&expected) && fails(&found) {
            return Some(Reason::Unevaluated);
        }
        if is_data_error(&expected) || is_data_error(&found) {
            return match probe.expression.split_once('(') {
                _ if has_code(&expected, "57014") || has_code(&found, "57014") => Some(Reason::Timeout),
                Some(("age", _)) if has_code(&found, "22008") => Some(Reason::InfiniteAge),
                Some(("make_interval", _)) if has_code(&found, "22008") => Some(Reason::IntervalOverflow),
                Some(("\"substring\"", _)) if has_code(&expected, "22025") && is_null(&found) => {
                    Some(Reason::SubstringEscape)
                }
                _ if matches!(&found, Answer::Error(_, text) if text.starts_with("LIKE pattern must not end")) => {
                    Some(Reason::TrailingEscape)
                }
                _ => None,
            };
        }
        if has_code(&expected, "42P01") && probe.has_derived_column() {
            reason = Some(Reason::DerivedColumn);
        }
    }
    reason
}

async fn explain_rows(tree: &Tree, ask: impl AsyncFn(&str, &str) -> (Answer, Answer)) -> Option<Reason> {
    let sql = tree.to_string();
    if sql.contains("width_bucket(") {
        let (expected, found) = ask(&sql.replace("width_bucket(", "pg_temp.width_bucket("), &sql).await;
        if matches!(judge(&sql, &expected, &found), Verdict::Equal) {
            return Some(Reason::BucketRounding);
        }
    }
    // An outer expression may magnify a difference that is tolerated in its operand.
    for probe in probes(tree) {
        if let (expected @ Answer::Rows(..), found @ Answer::Rows(..)) = ask(&probe.query, &probe.query).await
            && expected != found
        {
            let is_tolerated = matches!(judge(&probe.expression, &expected, &found), Verdict::Equal);
            return is_tolerated.then_some(Reason::EquivalentOperand);
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::super::tree::{all, value};
    use super::*;

    /// An error for a SQLSTATE, else one row.
    fn answer(text: &str) -> Answer {
        match text.len() {
            5 => Answer::Error(text.into(), String::new()),
            _ => Answer::Rows(Vec::new(), vec![vec![Some(text.into())]]),
        }
    }

    #[tokio::test]
    async fn a_reason_needs_the_evidence_of_a_probe() {
        let nearly = ["0.881373587019543", "0.8813735870195429"];
        for (expression, statement, probe, reason) in [
            ("f(a.c1)", ["1", "22012"], ["22012", "22012"], Some(Reason::Unevaluated)),
            ("f(a.c1)", ["1", "22012"], ["1", "22012"], None),
            ("f(a.c1)", ["22012", "1"], ["22012", "1"], None),
            ("f(a.c1)", ["1", "22012"], ["1", "1"], None),
            ("f(a.c1)", ["1", "XX000"], ["22012", "22012"], None),
            ("f(a.c1)", ["1", "22012"], ["42P01", "42P01"], None),
            ("f(d.d0)", ["1", "22012"], ["42P01", "42P01"], Some(Reason::DerivedColumn)),
            ("age(a.c1)", ["1", "22008"], ["1", "22008"], Some(Reason::InfiniteAge)),
            ("age(a.c1)", ["1", "2"], ["1", "2"], None),
            ("width_bucket(a.c1)", ["6", "5"], ["5", "5"], Some(Reason::BucketRounding)),
            ("width_bucket(a.c1)", ["6", "4"], ["5", "4"], None),
            ("f(a.c1)", ["1", "2"], nearly, Some(Reason::EquivalentOperand)),
            ("f(a.c1)", ["1", "2"], ["1", "1"], None),
            ("f(a.c1)", ["1", "1.0"], ["1", "1.0"], None),
        ] {
            let tree = all!["SELECT ", value("int4", all![expression]), " FROM t1 AS a WHERE NULL"];
            let ask = async |_: &str, _: &str| probe.map(answer).into();
            let [expected, found] = statement.map(answer);
            assert_eq!(
                explain(&tree, &expected, &found, ask).await,
                reason,
                "{expression} {statement:?} {probe:?}"
            );
        }
    }
}
