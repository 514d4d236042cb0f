//! What servers answer, and whether two answers are the same.

use std::fmt;

use tokio_postgres::{Client, SimpleQueryMessage};

use super::reason::Reason;

/// Rows of an answer that are printed.
const ROWS_SHOWN: usize = 4;

/// What a server says to a statement.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Answer {
    /// The columns' names, and the rows in an order of their own.
    Rows(Vec<String>, Vec<Vec<Option<String>>>),
    /// The code and the text.
    Error(String, String),
}

impl fmt::Display for Answer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Answer::Error(code, message) => write!(f, "{code} {message}"),
            Answer::Rows(columns, rows) => {
                write!(f, "{} rows of {columns:?}", rows.len())?;
                rows.iter().take(ROWS_SHOWN).try_for_each(|row| {
                    let shown: Vec<&str> = row.iter().map(|v| v.as_deref().unwrap_or("NULL")).collect();
                    write!(f, " ({})", shown.join(" | "))
                })
            }
        }
    }
}

/// Moves the rows that only one answer has to the front, where they are printed.
pub(super) fn differing_rows_first(expected: &mut Answer, found: &mut Answer) {
    if let (Answer::Rows(_, expected), Answer::Rows(_, found)) = (expected, found) {
        expected.sort_by_cached_key(|row| found.contains(row));
        found.sort_by_cached_key(|row| expected.contains(row));
    }
}

pub(super) enum Verdict {
    Equal,
    RefusedByBoth(String),
    /// Meridian says that it does not have something.
    Missing(String),
    /// The answers differ for this legitimate reason.
    Explained(Reason),
    Differs,
}

pub(super) async fn ask(client: &Client, sql: &str) -> Answer {
    match client.simple_query(sql).await {
        Ok(messages) => {
            let (mut columns, mut rows) = (Vec::new(), Vec::new());
            for message in messages {
                match message {
                    SimpleQueryMessage::RowDescription(described) => {
                        columns.extend(described.iter().map(|column| column.name().to_owned()));
                    }
                    SimpleQueryMessage::Row(row) => {
                        // The two zeros are equal, and any of them may stand for both.
                        let value = |i| row.get(i).map(|v| if v == "-0" { "0" } else { v }.to_owned());
                        rows.push((0..row.len()).map(value).collect());
                    }
                    _ => {}
                }
            }
            rows.sort();
            Answer::Rows(columns, rows)
        }
        Err(error) => {
            // A block that failed is still open.
            let _ = client.simple_query("ROLLBACK").await;
            match error.as_db_error() {
                Some(db) => Answer::Error(db.code().code().to_owned(), db.message().to_owned()),
                None => Answer::Error("08006".to_owned(), error.to_string()),
            }
        }
    }
}

/// Which of several errors is met, and whether one is met at all, depends on the order in which a server computes: PostgreSQL
/// promises none. These are the classes of errors that data cause, and limits.
pub(super) fn depends_on_order(code: &str, message: &str) -> bool {
    ["22", "23", "54"].iter().any(|class| code.starts_with(class))
        || matches!(code, "21000" | "57014")
        || ["invalid range bound flags", "invalid Unicode escape"].contains(&message)
}

pub(super) fn judge(sql: &str, expected: &Answer, found: &Answer) -> Verdict {
    let refused = |message: &String| Verdict::RefusedByBoth(message.clone());
    match (expected, found) {
        (Answer::Rows(columns, rows), Answer::Rows(others, found)) => {
            let is_same = columns == others
                && rows.len() == found.len()
                && rows.iter().zip(found).all(|(a, b)| is_same_row(a, b, merges(sql)));
            if is_same { Verdict::Equal } else { Verdict::Differs }
        }
        (_, Answer::Error(code, _)) if is_fault(code) => Verdict::Differs,
        (Answer::Rows(..), Answer::Error(code, message)) if is_missing(code) => {
            Verdict::Missing(message.clone())
        }
        // More than PostgreSQL has.
        (Answer::Error(code, message), _) if code == "0A000" => refused(message),
        (Answer::Error(code, message), Answer::Error(other, _)) => {
            let is_like = code == other || depends_on_order(code, message) || is_missing(other);
            if is_like { refused(message) } else { Verdict::Differs }
        }
        _ => Verdict::Differs,
    }
}

/// Says that something is not there: a function, an operator, a cast, a feature.
fn is_missing(code: &str) -> bool {
    matches!(code, "0A000" | "42883" | "42846")
}

/// Whether two rows are the same; `merged` where each may stand for others that are equal.
fn is_same_row(a: &[Option<String>], b: &[Option<String>], merged: bool) -> bool {
    a.iter()
        .zip(b)
        .all(|(a, b)| a == b || a.as_deref().zip(b.as_deref()).is_some_and(|(a, b)| is_nearly(a, b, merged)))
}

/// Floats whose last digit differs: mathematical libraries do. Numerics with more zeros are equal.
fn is_nearly(a: &str, b: &str, merged: bool) -> bool {
    let is_long = |text: &str| text.len() >= 16 && text.contains('.');
    let (Ok(x), Ok(y)) = (a.parse::<f64>(), b.parse::<f64>()) else { return false };
    (merged && x == y) || (is_long(a) && is_long(b) && (x - y).abs() <= 1e-14 * x.abs())
}

/// True where one of several equal values stands for all.
fn merges(sql: &str) -> bool {
    ["DISTINCT", "GROUP", "UNION", "INTERSECT", "EXCEPT", "min(", "max("]
        .iter()
        .any(|word| sql.contains(word))
}

/// Errors that are never right.
fn is_fault(code: &str) -> bool {
    code.starts_with("XX") || code.starts_with("08")
}
