//! What the output plugins have in common.

use meridian_datum::{DataType, Datum, EvalContext, Result, SqlError, parse_text, to_text};
use meridian_types::Timestamp;
use std::sync::Arc;

use crate::details::ColumnDetails;
use crate::lsn::{Lsn, postgres_micros};
use crate::messages::{Relation, RelationColumn, rendered_form};

/// A step of a stream.
#[derive(Clone, Copy, Debug)]
pub enum Event<'a> {
    Begin,
    /// An insert, an update or a delete, by which of the old and the new row there are.
    Row {
        relation: &'a Arc<Relation>,
        old: Option<&'a [Datum]>,
        new: Option<&'a [Datum]>,
    },
    Truncate {
        relations: &'a [Arc<Relation>],
        restarts_identity: bool,
    },
    /// A message of `pg_logical_emit_message`. One that is not transactional may also come outside of transactions.
    Message {
        is_transactional: bool,
        prefix: &'a str,
        content: &'a [u8],
    },
    Commit,
}

/// Where an event stands.
#[derive(Clone, Copy, Debug)]
pub struct Position {
    /// The commit timestamp.
    pub at: Timestamp,
    /// The transaction's id; 0 outside of one.
    pub transaction: u32,
    /// The place of the messages that the event yields.
    pub place: Lsn,
}

/// Takes what a plugin makes of an event.
#[derive(Debug, Default)]
pub struct Sink {
    /// None is empty.
    pub(crate) bodies: Vec<Vec<u8>>,
    pub(crate) warnings: Vec<String>,
}

/// An output plugin with its options.
pub trait Plugin: std::fmt::Debug + Send + Sync {
    /// Encodes an event. A plugin may hold its bytes back until the commit.
    fn encode(&mut self, event: Event<'_>, position: Position, sink: &mut Sink);

    /// `false` if messages need not be text.
    fn is_textual(&self) -> bool;

    /// The size of the part of a transaction that it holds back.
    fn held_bytes(&self) -> usize {
        0
    }
}

/// The columns of a row, each with its details and its value.
pub(crate) fn cells<'a>(
    relation: &'a Relation,
    row: &'a [Datum],
) -> impl Iterator<Item = (&'a RelationColumn, &'a ColumnDetails, &'a Datum)> + Clone {
    assert_eq!(relation.details.columns.len(), row.len(), "a row has details for each column");
    let columns = relation.columns.iter().zip(&relation.details.columns);
    columns.zip(row).map(|((column, details), value)| (column, details, value))
}

/// The text of a value that is not NULL.
pub(crate) fn text_of(context: &EvalContext, column: &RelationColumn, value: &Datum) -> String {
    match &column.value_type {
        Some(ty) => to_text(context, value, ty),
        None => String::from_utf8_lossy(rendered_form(value, false)).into_owned(),
    }
}

/// A commit's time as text.
pub(crate) fn time_of(context: &EvalContext, at: Timestamp) -> String {
    to_text(context, &Datum::TimestampTz(postgres_micros(at)), &DataType::TimestampTz)
}

/// How the plugins write the values of a type.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Literal {
    Number,
    Boolean,
    Bytes,
    Bits,
    Other,
}

impl Literal {
    pub(crate) fn of(type_oid: u32) -> Literal {
        match type_oid {
            20 | 21 | 23 | 26 | 700 | 701 | 1700 => Literal::Number,
            16 => Literal::Boolean,
            17 => Literal::Bytes,
            1560 | 1562 => Literal::Bits,
            _ => Literal::Other,
        }
    }
}

/// Reads an option that is on or off.
pub(crate) fn flag(name: &str, value: &str) -> Result<bool> {
    let read = parse_text(&EvalContext::default(), value, &DataType::Bool);
    read.ok()
        .and_then(|flag| flag.expect_bool())
        .ok_or_else(|| SqlError::invalid_parameter(unreadable(name, value)))
}

pub(crate) fn unreadable(name: &str, value: &str) -> String {
    format!("could not parse value \"{value}\" for parameter \"{name}\"")
}

pub(crate) fn unknown_option(name: &str, value: &str) -> SqlError {
    SqlError::invalid_parameter(format!("option \"{name}\" = \"{value}\" is unknown"))
}

pub(crate) fn no_origins(name: &str) -> SqlError {
    SqlError::unsupported(format!("the option \"{name}\"")).with_hint("Changes do not record their origin.")
}
