//! The session's part in O-4: it commits no transaction that a snapshot has called finished, and ends its id last.

use std::sync::Arc;

use meridian_datum::SqlError;
use meridian_exec::SessionView;
use meridian_services::transaction_ids::TransactionId;

use crate::client::Client;
use crate::txn::Txn;
use crate::txn::journal::Lost;

impl Client {
    /// The open transaction's id, if SQL has seen it.
    pub(crate) fn shown_id(&self) -> Option<Arc<TransactionId>> {
        self.info.lock().transaction_id.clone().filter(|id| id.is_shown())
    }

    /// Precedes the commit of a transaction that has logged changes. With dense ids, subscribers need it to have one.
    pub(crate) async fn draw_id(&self) -> Result<(), SqlError> {
        if self.shared.transaction_ids.are_dense(&self.database) {
            self.cancel.guard(self.view.draw_transaction_id(true)).await??;
        }
        Ok(())
    }

    /// Ends the id, and waits until the snapshots of all nodes agree. The audit log can still read its number.
    pub(crate) async fn end_id(&self) {
        let wait = self.info.lock().transaction_id.as_ref().map(|id| id.end());
        if let Some(wait) = wait.filter(|wait| !wait.is_zero()) {
            Box::pin(tokio::time::sleep(wait)).await;
        }
    }

    /// Lets a transaction that starts from nothing take a new id, if it could not commit under the old one.
    pub(crate) fn forget_lapsed_id(&self) {
        self.info.lock().transaction_id.take_if(|id| id.is_shown() && id.has_lapsed());
    }
}

impl Txn {
    /// Precedes a commit that a lease or a lock already keeps below any later lapse of the node.
    pub(crate) fn begin_commit_as(&mut self, id: &TransactionId) -> Result<(), SqlError> {
        if id.has_lapsed() {
            self.journal.lose(Lost::LapsedId);
            return Err(SqlError::conflict("this node was cut off after the transaction had taken its id")
                .with_detail("A change of the database's \"transaction_ids\" has the same effect.")
                .with_hint("Run the transaction again from its beginning."));
        }
        id.begin_commit();
        Ok(())
    }
}
