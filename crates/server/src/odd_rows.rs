//! `meridian salvage --odd-rows`: the rows that a stopped node keeps of replicas that a scrub has found odd.

use std::io::{BufWriter, Write};
use std::path::Path;

use chrono::{DateTime, SecondsFormat};
use futures::future::BoxFuture;
use meridian_datum::row::last_column;
use meridian_datum::{DataType, Datum, EvalContext, RowDecoder, to_text};
use meridian_keys::Pretty;
use meridian_node::odd_rows::{self, OddCopy, OddVersion};
use meridian_rpc::admin::AdminError;
use meridian_storage::Reader;
use meridian_types::Timestamp;
use serde_json::{Map, Value, json};

use crate::identity::Folder;
use crate::salvage::unlock_stopped;
use crate::{KeyOptions, ServerError};

/// Columns with greater identifiers are shown only among the row's bytes. A damaged row may claim any identifier.
const COLUMNS_MAX: u64 = 4_096;

/// An operator's decision about odd rows.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum OddRows {
    /// Prints the kept rows.
    Print,
    /// Deletes the kept rows.
    Drop,
    /// Lets the replicas that are not rebuilt yet serve their rows again.
    Trust,
}

/// Carries out `action` on the folder `path`. Asks on the terminal before it changes anything, unless `is_confirmed`.
///
/// # Errors
/// A node runs on the folder, the keys do not fit, some rows can't be read, or the answer is not yes.
pub fn salvage_odd_rows<'a>(
    path: &'a Path,
    keys: &'a KeyOptions,
    action: OddRows,
    is_confirmed: bool,
) -> BoxFuture<'a, Result<(), ServerError>> {
    Box::pin(async move {
        let failed = |error| ServerError::Storage { path: path.to_path_buf(), error };
        let folder = Folder::open(unlock_stopped(path, keys).await?)?;
        let copies = odd_rows::copies(&*folder.data).map_err(failed)?;
        for copy in &copies {
            let state = if copy.is_pending() {
                "not rebuilt yet"
            } else if copy.is_damaged() {
                "its rows are kept, but a bad block may have taken some"
            } else {
                "its rows are kept"
            };
            eprintln!("shard {}, found odd at {}: {state}", copy.group, date(copy.found));
        }
        let confirm = |warning: &str| {
            println!("{warning}");
            if is_confirmed || crate::recover::ask() { Ok(()) } else { Err(failure("nothing was changed")) }
        };
        match action {
            OddRows::Print => return print(&*folder.data, &copies),
            OddRows::Drop => {
                confirm("The kept rows are deleted. No other node has them.")?;
                odd_rows::drop_copies(&*folder.data).map_err(failed)?;
            }
            OddRows::Trust => {
                confirm(
                    "Replicas that are not rebuilt yet will serve rows that differed from the majority's.",
                )?;
                odd_rows::trust_replicas(&*folder.data).map_err(failed)?;
            }
        }
        println!("done: start the node");
        Ok(())
    })
}

pub(crate) fn failure(detail: impl ToString) -> ServerError {
    AdminError::Failed { detail: detail.to_string() }.into()
}

/// Prints a line for each version. It goes on behind a damaged chunk, and fails at the end.
fn print(data: &dyn Reader, copies: &[OddCopy]) -> Result<(), ServerError> {
    let (mut out, mut result) = (BufWriter::new(std::io::stdout().lock()), Ok(()));
    let context = EvalContext::default();
    for copy in copies {
        let mut last_key = None;
        for chunk in 0..copy.chunks {
            let versions = copy.read(data, chunk).unwrap_or_else(|error| {
                result = Err(failure(format!("some rows of shard {} can't be read: {error}", copy.group)));
                Vec::new()
            });
            for version in versions {
                let is_newest = last_key.replace(version.key.clone()).is_none_or(|last| last != version.key);
                writeln!(out, "{}", describe(&context, copy, &version, is_newest)).map_err(failure)?;
            }
        }
    }
    out.flush().map_err(failure).and(result)
}

fn describe(context: &EvalContext, copy: &OddCopy, version: &OddVersion, is_newest: bool) -> Value {
    json!({
        "shard": copy.group.get(),
        "found": date(copy.found),
        "key": Pretty(version.key.as_bytes()).to_string(),
        "written": date(version.at),
        "is_newest": is_newest,
        "is_deleted": version.value.is_none(),
        "is_of_load": version.is_of_load,
        "columns": version.value.as_deref().and_then(|row| columns(context, row)),
        "key_hex": hex(version.key.as_bytes()),
        "value_hex": version.value.as_deref().map(hex),
    })
}

/// The texts of a row's columns, by identifier. The catalog is not at hand, so each has the type that its tag suggests.
fn columns(context: &EvalContext, row: &[u8]) -> Option<Map<String, Value>> {
    let column = |id: u32| {
        let read = |data_type| {
            let (decoder, mut value) = (RowDecoder::new([(id, data_type, 0)]), [Datum::Null]);
            let large = |_, _| Ok(Datum::Text("(a large value, under keys of its own)".into()));
            decoder.decode_datums_with(row, &mut value, &large).ok().map(|()| value)
        };
        let text = match read(DataType::Text).or_else(|| read(DataType::Bytea)) {
            Some([Datum::Null]) => return None,
            Some([value]) => to_text(context, &value, &value.natural_type()),
            None => "(see value_hex)".to_owned(),
        };
        Some((id.to_string(), Value::String(text)))
    };
    Some((1..=last_column(row).ok()?.min(COLUMNS_MAX) as u32).filter_map(column).collect())
}

pub(crate) fn date(at: Timestamp) -> String {
    DateTime::from_timestamp_nanos(at.as_nanos() as i64).to_rfc3339_opts(SecondsFormat::Micros, true)
}

fn hex(bytes: &[u8]) -> String {
    let digit = |half: u8| char::from(b"0123456789abcdef"[usize::from(half)]);
    bytes.iter().flat_map(|byte| [digit(byte >> 4), digit(byte & 15)]).collect()
}
