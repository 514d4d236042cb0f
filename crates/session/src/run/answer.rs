//! The parts of an answer beside its rows: the tag and the notices.

use std::sync::Arc;

use meridian_datum::{Batch, Datum, EvalContext, SqlError, SqlState};
use meridian_plan::PlannedStatement;
use meridian_plan::planned::CommandTag as Tag;

use crate::api::{CommandTag, ResultSink, RowDescription, Severity};
use crate::client::Client;
use crate::txn::journal::Call;

/// The tag of a statement that sent `rows` and wrote `affected` rows.
pub(crate) fn command_tag(tag: &Tag, rows: u64, affected: u64) -> CommandTag {
    match tag {
        Tag::Select => CommandTag::Select(rows),
        Tag::Insert => CommandTag::Insert(affected),
        Tag::Update => CommandTag::Update(affected),
        Tag::Delete => CommandTag::Delete(affected),
        Tag::Merge => CommandTag::Merge(affected),
        Tag::Copy => CommandTag::Copy(rows.max(affected)),
        Tag::Plain("FETCH") => CommandTag::Fetch(rows),
        Tag::Plain(s) => CommandTag::Plain(s),
    }
}

/// Flushes the sink if it is full.
pub(crate) async fn drain(sink: &mut dyn ResultSink) -> Result<(), SqlError> {
    if sink.is_full() {
        sink.flush().await.map_err(|e| SqlError::new(SqlState::CONNECTION_FAILURE, e.to_string()))?;
    }
    Ok(())
}

impl Client {
    /// Sends a command tag, and remembers its position in case the implicit commit fails.
    pub(crate) fn complete(&mut self, sink: &mut dyn ResultSink, tag: CommandTag) {
        self.send_warnings(sink);
        self.clock.row_count = tag.rows();
        let start = sink.position();
        sink.complete(tag);
        self.last_tag = Some((start, sink.position()));
    }

    /// Sends the notices and warnings of planning.
    pub(crate) fn send_notices(&self, planned: &PlannedStatement, sink: &mut dyn ResultSink) {
        for notice in &planned.notices {
            self.send_notice_of_planning(notice.state, &notice.message, sink);
        }
    }

    /// Sends all that a statement has raised before it failed.
    pub(crate) fn send_notices_before(&self, error: &SqlError, sink: &mut dyn ResultSink) {
        self.send_warnings(sink);
        for (state, message) in &error.notices {
            self.send_notice_of_planning(*state, message, sink);
        }
    }

    fn send_notice_of_planning(&self, state: SqlState, message: &str, sink: &mut dyn ResultSink) {
        // Class 42 has the warnings of a shadowed variable and of an unknown attribute.
        let warns =
            state.class() == "01" || [SqlState::DUPLICATE_ALIAS, SqlState::SYNTAX_ERROR].contains(&state);
        let severity = if warns { Severity::Warning } else { Severity::Notice };
        self.notice(sink, severity, &SqlError::new(state, message.to_owned()));
    }

    /// Sends the warnings and notices that the statement has raised.
    pub(crate) fn send_warnings(&self, sink: &mut dyn ResultSink) {
        for (severity, message) in self.view.notices.take_warnings() {
            self.notice(sink, severity, &message);
        }
    }

    /// Removes the last command tag from the sink after its commit has failed.
    pub(crate) fn withdraw_tag(&mut self, sink: &mut dyn ResultSink) {
        if let Some((start, end)) = self.last_tag.take()
            && sink.position() == end
        {
            sink.rewind(start);
        }
    }
}

impl Call {
    /// Sends RowDescription, if the client expects it.
    pub(crate) fn describe(&self, sink: &mut dyn ResultSink) {
        if let (true, Some(rows)) = (self.describes, &self.rows) {
            sink.describe(rows);
        }
    }

    /// Sends the rows of a command, with their description.
    pub(crate) fn send(
        &self,
        values: impl IntoIterator<Item = Vec<Datum>>,
        eval: &EvalContext,
        sink: &mut dyn ResultSink,
    ) -> Result<(), SqlError> {
        let Some(rows) = &self.rows else { return Ok(()) };
        self.describe(sink);
        send_values(rows, values, eval, sink)
    }

    /// Sends the output parameters of a procedure, which may have changed the fields of their types.
    pub(crate) fn send_outputs(
        &self,
        values: Vec<Datum>,
        eval: &EvalContext,
        sink: &mut dyn ResultSink,
    ) -> Result<(), SqlError> {
        let Some(mut rows) = self.rows.clone() else { return Ok(()) };
        for (at, value) in values.iter().enumerate() {
            if let Some(own) = rows.fields.get(at).and_then(|field| value.version_of(&field.data_type)) {
                Arc::make_mut(&mut rows).fields[at].data_type = own;
            }
        }
        self.describe(sink);
        send_values(&rows, [values], eval, sink)
    }
}

/// Sends rows of a command. Missing values at the end of a row are NULL.
pub(super) fn send_values(
    rows: &RowDescription,
    values: impl IntoIterator<Item = Vec<Datum>>,
    eval: &EvalContext,
    sink: &mut dyn ResultSink,
) -> Result<(), SqlError> {
    let mut batch = Batch::with_capacity(rows.fields.iter().map(|field| &field.data_type), 1);
    for mut row in values {
        row.resize(rows.fields.len(), Datum::Null);
        batch.push_row(&row);
    }
    sink.batch(rows, &batch, eval)
}
