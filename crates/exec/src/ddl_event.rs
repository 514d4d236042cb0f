//! The context of a call of an event trigger's function.

use meridian_catalog::{DdlEvent, TableId};
use meridian_datum::{Datum, Result, SqlError, SqlState};
use meridian_plan::ddl::events::Report;

use crate::context::Statement;

/// An event whose triggers are running.
#[derive(Clone, Debug)]
pub struct Firing {
    /// `TG_EVENT`
    pub event: DdlEvent,
    /// `TG_TAG`
    pub tag: &'static str,
    /// How many events it lies within: triggers may change schemas too.
    pub depth: u32,
    /// The rows of [`Report::Commands`].
    pub commands: Vec<Vec<Datum>>,
    /// The rows of [`Report::Dropped`].
    pub dropped: Vec<Vec<Datum>>,
    /// The table that is about to be rewritten, and the reason.
    pub rewrite: Option<(TableId, i64)>,
}

impl Firing {
    /// An event without reports.
    pub fn new(event: DdlEvent, tag: &'static str, depth: u32) -> Firing {
        Firing { event, tag, depth, commands: Vec::new(), dropped: Vec::new(), rewrite: None }
    }
}

pub(crate) fn rows(stmt: &Statement, report: Report) -> Result<Vec<Vec<Datum>>> {
    match (report, stmt.deferred.firing()) {
        (Report::Commands, Some(firing)) => Ok(firing.commands.clone()),
        (Report::Commands, None) => Err(misplaced(report.name(), "an")),
        (Report::Dropped, Some(firing)) if firing.event == DdlEvent::Drop => Ok(firing.dropped.clone()),
        (Report::Dropped, _) => Err(misplaced(report.name(), "a sql_drop")),
    }
}

/// [`Firing::rewrite`], for the function whose name ends with `asked`.
pub(crate) fn rewrite(stmt: &Statement, asked: &str) -> Result<(TableId, i64)> {
    let rewrite = stmt.deferred.firing().and_then(|firing| firing.rewrite);
    rewrite.ok_or_else(|| misplaced(&format!("pg_event_trigger_table_rewrite_{asked}"), "a table_rewrite"))
}

fn misplaced(function: &str, kind: &str) -> SqlError {
    let message = format!("{function}() can only be called in {kind} event trigger function");
    SqlError::new(SqlState::EVENT_TRIGGER_PROTOCOL_VIOLATED, message)
}
