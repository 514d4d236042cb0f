//! The messages of COPY FROM STDIN, from the first CopyData to CopyDone or CopyFail.

use async_trait::boxed;
use meridian_datum::{SqlError, SqlState};

use crate::api::{Flow, ResultSink};
use crate::session::Session;
use crate::txn::journal::{Ending, Request};

fn not_copying() -> SqlError {
    SqlError::new(SqlState::PROTOCOL_VIOLATION, "COPY data was sent without COPY")
}

impl Session {
    /// Handles CopyData.
    ///
    /// # Errors
    /// An invalid row or a failed write. In a simple query the caller then sends ReadyForQuery and drops the remaining
    /// data. In the extended protocol it skips to Sync.
    #[boxed]
    pub async fn copy_data(&mut self, data: &[u8], sink: &mut dyn ResultSink) -> Result<(), SqlError> {
        self.copy.as_ref().ok_or_else(not_copying)?;
        let result = self.submit(Request::CopyData(data.to_vec()), sink).await;
        if let Err(e) = &result {
            crate::audit::end_copy(&self.client, Some(e));
            self.note_error(e);
            self.fail().await;
            self.note_idle();
        }
        result.map(drop)
    }

    /// Handles CopyDone: completes the COPY and continues the query string.
    ///
    /// # Errors
    /// An error of the last rows or of a following statement.
    #[boxed]
    pub async fn copy_done(&mut self, sink: &mut dyn ResultSink) -> Result<Flow, SqlError> {
        self.copy.as_ref().ok_or_else(not_copying)?;
        let mut result = self.submit(Request::CopyDone, sink).await;
        crate::audit::end_copy(&self.client, result.as_ref().err());
        if self.script.is_some() {
            if result.is_ok() {
                result = self.run_script(sink).await;
            }
            return self.end_request(result, sink).await;
        }
        if let Err(e) = &result {
            self.note_error(e);
            self.fail().await;
        }
        result
    }

    /// Handles CopyFail.
    ///
    /// # Errors
    /// Always 57014, with the client's message.
    #[boxed]
    pub async fn copy_fail(&mut self, message: &str) -> Result<Flow, SqlError> {
        let error = SqlError::new(SqlState::QUERY_CANCELED, format!("COPY from stdin failed: {message}"));
        self.copy = None;
        crate::audit::end_copy(&self.client, Some(&error));
        self.txn.journal.end_copy(None, Ending::Interrupted);
        self.fail().await;
        self.note_idle();
        Err(error)
    }
}
