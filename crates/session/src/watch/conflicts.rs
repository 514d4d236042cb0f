//! The conflicts that reach clients as 40001: their hint, and their record in `meridian.aborts`.

use meridian_datum::{Datum, SqlError, to_text};
use meridian_exec::is_retry;
use meridian_plan::session::Isolation;
use meridian_services::conflicts::{Entry, Source};
use meridian_services::statistics::shape_text;

use crate::client::Client;
use crate::txn::Txn;
use crate::txn::journal::Call;

/// The characters that an entry keeps of a statement, and of its parameters.
const TEXT_CHARS_MAX: usize = 1024;

/// A session's facts for explaining its next 40001.
#[derive(Default)]
pub(crate) struct Circumstances {
    /// A BEGIN or SET TRANSACTION of this session has named an isolation level.
    pub(crate) has_named_level: bool,
    /// The statement whose answer the last replay could not repeat.
    pub(crate) stale: Option<Call>,
}

impl Client {
    /// Completes an error for the client. A conflict gets its opponent and, where it helps, the way to avoid it.
    pub(crate) fn for_client(&self, error: SqlError) -> SqlError {
        if error.damaged_key.is_some() {
            return super::damage::with_table(error, &self.shared.catalog.latest());
        }
        if !is_retry(&error) {
            return error;
        }
        let error = self.with_wound(error);
        let Some(advice) = self.isolation_advice() else { return error };
        let hint = format!(
            "{} This session named no isolation level, so it runs at SERIALIZABLE. For PostgreSQL's default level, run \
             this and connect again: {advice}",
            error.hint.as_deref().unwrap_or("Run the transaction again."),
        );
        error.with_hint(hint)
    }

    /// The statement that gives this session's application READ COMMITTED; `None` if somebody has chosen its level.
    fn isolation_advice(&self) -> Option<String> {
        let has_named_level = self.clock.conflict.lock().has_named_level;
        if has_named_level || self.settings.lock().is_given("default_transaction_isolation") {
            return None;
        }
        let permission = match self.shared.server.cluster.weakest_isolation() {
            Isolation::ReadCommitted | Isolation::ReadUncommitted => "",
            _ => " SET CLUSTER SETTING isolation.weakest = 'read committed';",
        };
        let database = meridian_catalog::quote_ident(&self.database);
        Some(format!(
            "ALTER DATABASE {database} SET default_transaction_isolation = 'read committed';{permission}"
        ))
    }

    /// Records a conflict that goes to the client.
    pub(crate) fn note_conflict(&self, txn: &Txn, error: &SqlError) {
        let stale = self.clock.conflict.lock().stale.take();
        // Other statements than these may hold a password.
        let stale = stale.filter(|call| call.plan.rows.is_some() || !call.params.is_empty());
        let application =
            self.settings.lock().show("application_name").map(|(_, name)| name).unwrap_or_default();
        let statement = stale.as_ref().map(|call| shape_text(&call.plan.text()));
        let entry = Entry {
            failures: 1,
            last: self.clock.started,
            example: stale.as_ref().map(|call| self.example(txn, call)),
            cause: self.conflict_text(error, true),
            advice: self.isolation_advice(),
        };
        self.shared.conflicts.note(Source { application, database: self.database.clone(), statement }, entry);
    }

    /// The values that select a call's rows: its parameters, or else its text with the literals.
    fn example(&self, txn: &Txn, call: &Call) -> String {
        let context = self.context(txn).eval(0);
        let text = |(value, ty): (&Datum, _)| {
            if value.is_null() { "NULL".to_owned() } else { to_text(&context, value, ty) }
        };
        let values: Vec<String> = call.params.iter().zip(&call.plan.planned.param_types).map(text).collect();
        let text = if values.is_empty() { call.plan.text().to_string() } else { values.join(", ") };
        text.chars().take(TEXT_CHARS_MAX).collect()
    }
}
