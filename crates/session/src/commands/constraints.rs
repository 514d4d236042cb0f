//! Deferred constraints, which are checked at SET CONSTRAINTS or at the commit.

use std::sync::Arc;

use async_trait::boxed;
use meridian_datum::SqlError;
use meridian_services::unattended::write_placeholder;

use crate::api::{ResultSink, Severity};
use crate::commands::control::only_in_block;
use crate::session::Session;

impl Session {
    /// SET CONSTRAINTS for the given oids; `None` means ALL.
    pub(crate) async fn set_constraints(
        &mut self,
        constraints: Option<&[u32]>,
        is_deferred: bool,
        sink: &mut dyn ResultSink,
    ) -> Result<&'static str, SqlError> {
        let t = &self.txn;
        if !t.is_block() {
            self.client.notice(sink, Severity::Warning, &only_in_block("SET CONSTRAINTS"));
        }
        // Despite the warning, the mode holds for the rest of a pipeline, as in PostgreSQL.
        if t.is_block() || t.has_more {
            t.attempt.deferred.set(constraints, is_deferred);
            if !is_deferred {
                self.check_deferred(false).await?;
                self.client.send_warnings(sink);
            }
        }
        Ok("SET CONSTRAINTS")
    }

    /// Runs deferred checks: all of them if `is_end`, and otherwise those that have become immediate.
    ///
    /// # Errors
    /// A violation, such as 23503 for a row without a parent.
    #[boxed]
    pub(crate) async fn check_deferred(&mut self, is_end: bool) -> Result<(), SqlError> {
        let t = &self.txn;
        if t.attempt.deferred.is_empty() {
            return Ok(());
        }
        let statement = self.statement(&Arc::new(write_placeholder()), Vec::new())?;
        let checked = self.serve(std::pin::pin!(statement.look_at_deferred(is_end))).await;
        match checked {
            Err(e) => Err(self.client.confirm_error(&self.txn, e).await),
            done => done,
        }
    }
}
