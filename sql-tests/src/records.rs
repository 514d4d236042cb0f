//! Expected answers in the project's sqllogictest files: recording them, and requiring a SQLSTATE of each error.
//!
//! A record that accepts any error also passes on a typo or a panic. So it is written `statement error (22012)`, or
//! `statement error 22012: PATTERN` to check the message too.
//!
//! XX000 reports a bug of the server, so it fails a record that expects it, too. A routine may raise that code on
//! purpose, as those of pg_cron do. Its record then has the second form.

use std::error::Error;
use std::fmt::Write;
use std::path::Path;

use sqllogictest::{
    DefaultColumnType, ExpectedError, Location, MakeConnection, QueryExpect, RecordOutput, Runner,
    StatementExpect,
};

use crate::{SltClient, SltError};

type Record = sqllogictest::Record<DefaultColumnType>;

pub(crate) const INTERNAL_ERROR: &str = "XX000";

fn expected_error(record: &Record) -> Option<(&Location, &ExpectedError)> {
    match record {
        Record::Statement { loc, expected: StatementExpect::Error(error), .. }
        | Record::Query { loc, expected: QueryExpect::Error(error), .. } => Some((loc, error)),
        _ => None,
    }
}

/// Runs a record. The text of a failure ends with the record's place.
pub(crate) async fn run_record<M: MakeConnection<Conn = SltClient>>(
    runner: &mut Runner<SltClient, M>,
    record: Record,
) -> Result<RecordOutput<DefaultColumnType>, String> {
    let place = expected_error(&record)
        .filter(|(_, expected)| !names_a_raised_error(expected))
        .map(|(place, _)| place.to_string());
    let output = runner.run_async(record).await.map_err(|error| error.display(false).to_string())?;
    if let Some(place) = place
        && let RecordOutput::Statement { error: Some(error), .. }
        | RecordOutput::Query { error: Some(error), .. } = &output
        && error.downcast_ref::<SltError>().is_some_and(|error| error.code == INTERNAL_ERROR)
    {
        return Err(format!("an internal error is never expected: {error}\nat {place}\n"));
    }
    Ok(output)
}

fn names_a_raised_error(expected: &ExpectedError) -> bool {
    matches!(expected, ExpectedError::Inline(pattern) if pattern.as_str().starts_with("XX000: "))
}

fn has_sqlstate(expected: &ExpectedError) -> bool {
    let text = match expected {
        ExpectedError::Empty => return false,
        ExpectedError::SqlState(text) | ExpectedError::Multiline(text) => text,
        ExpectedError::Inline(pattern) => pattern.as_str(),
    };
    let code = text.split_once(':').map_or(text, |(code, _)| code);
    code.len() == 5
        && code.bytes().all(|b| b.is_ascii_digit() || b.is_ascii_uppercase())
        && code.bytes().any(|b| b.is_ascii_digit())
}

/// Fails with the location of each record that expects an error and names no SQLSTATE.
pub(crate) fn require_sqlstates(records: &[Record]) -> Result<(), String> {
    let complaint = |record: &Record| {
        let (place, _) = expected_error(record).filter(|(_, error)| !has_sqlstate(error))?;
        Some(format!("{place}: the expected error has no SQLSTATE; `slt record` writes it"))
    };
    let complaints: Vec<String> = records.iter().filter_map(complaint).collect();
    if complaints.is_empty() { Ok(()) } else { Err(complaints.join("\n")) }
}

/// Runs a file and replaces its expected answers with the server's.
///
/// # Errors
/// The file cannot be read, parsed or written, has an `include`, or the connection fails. No answer is written then.
pub async fn record_file(url: &str, path: &Path) -> Result<(), Box<dyn Error>> {
    let mut runner = Runner::new(|| SltClient::connect(url));
    let mut text = String::new();
    let mut is_halted = false;
    for mut record in sqllogictest::parse_file(path)? {
        if matches!(record, Record::Include { .. }) {
            return Err("a file with `include` cannot be recorded".into());
        }
        is_halted |= matches!(record, Record::Halt { .. });
        if !is_halted {
            let output = runner.apply_record(record.clone()).await;
            record = with_output(record, &output)?;
        }
        writeln!(text, "{record}")?;
    }
    Ok(std::fs::write(path, format!("{}\n", text.trim_end_matches('\n')))?)
}

fn with_output(mut record: Record, output: &RecordOutput<DefaultColumnType>) -> Result<Record, String> {
    let (RecordOutput::Statement { error: Some(error), .. } | RecordOutput::Query { error: Some(error), .. }) =
        output
    else {
        let updated = sqllogictest::update_record_with_output(
            &record,
            output,
            " ",
            sqllogictest::default_validator,
            sqllogictest::default_normalizer,
            sqllogictest::default_column_validator,
        );
        return Ok(updated.unwrap_or(record));
    };
    let message = error.to_string();
    let code = error.downcast_ref::<SltError>().map_or("", |error| &error.code);
    let new = ExpectedError::SqlState(code.to_owned());
    if !has_sqlstate(&new) {
        return Err(message);
    }
    match &mut record {
        Record::Statement { expected: StatementExpect::Error(old), .. }
        | Record::Query { expected: QueryExpect::Error(old), .. }
            if has_sqlstate(old) && old.is_match(&message, Some(code)) => {}
        Record::Statement { expected, .. } => *expected = StatementExpect::Error(new),
        Record::Query { expected, .. } => *expected = QueryExpect::Error(new),
        _ => return Err(message),
    }
    Ok(record)
}
