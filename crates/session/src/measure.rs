//! Where the session reads the clock to tell the parts of a statement's latency, and what it says that it waits for.

use std::sync::Arc;
use std::time::Instant;

use meridian_datum::SqlError;
use meridian_kv_api::{Awaited, KvTxn};
use meridian_types::Timestamp;

use crate::api::ResultSink;
use crate::session::Session;
use crate::statistics::{Shape, Took};

impl Session {
    /// A statement begins to run, or goes on.
    pub(crate) fn begin_measuring(&mut self) -> Instant {
        self.row_count = 0;
        self.last_shape = None;
        self.sending = std::time::Duration::ZERO;
        Instant::now()
    }

    /// It has run. Its commit, if that comes next, is counted with it.
    pub(crate) fn end_measuring(&mut self, begun: Instant, shape: &Arc<Shape>) -> Took {
        let transaction = self.transaction.as_ref();
        let waits = transaction.and_then(|t| t.kv.as_ref()).map(|kv| kv.take_waits()).unwrap_or_default();
        self.last_shape = Some(shape.clone());
        let took = Took { whole: begun.elapsed(), locks: waits.locks, send: self.sending };
        self.watch_run(took);
        took
    }

    /// Commits the store's transaction.
    pub(crate) async fn commit_measured(&mut self, kv: &dyn KvTxn) -> Result<Option<Timestamp>, SqlError> {
        let is_block = self.transaction.as_ref().is_some_and(|t| t.is_explicit);
        let begun = Instant::now();
        self.info.lock().awaits = Awaited::Commit;
        let committed = self.commit_planned(kv).await;
        self.info.lock().awaits = Awaited::Nothing;
        let (took, waits) = (begun.elapsed(), kv.take_waits());
        self.watch_commit(took, waits);
        if is_block {
            self.shared.statistics.commit().note_block(&committed, took, waits);
        } else if let Some(shape) = self.last_shape.take()
            && committed.is_ok()
        {
            shape.note_commit(took, waits);
        }
        committed
    }

    /// Sends the client what is buffered, when that is much.
    pub(crate) async fn drain(&mut self, sink: &mut dyn ResultSink) -> Result<(), SqlError> {
        if !sink.is_full() {
            return Ok(());
        }
        let begun = Instant::now();
        self.info.lock().awaits = Awaited::Client;
        let sent = crate::execute::drain(sink).await;
        self.info.lock().awaits = Awaited::Nothing;
        self.sending += begun.elapsed();
        sent
    }
}
