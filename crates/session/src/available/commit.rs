//! The commit of an available transaction: its write is logged, and then awaits its quorum.

use std::sync::Arc;
use std::time::Duration;

use meridian_available::Write;
use meridian_catalog::WriteQuorum;
use meridian_datum::{Result, SqlError, SqlState};
use meridian_exec::available::{WriteForm, written_rows};
use meridian_exec::sql_error;
use meridian_kv_api::{KvError, KvTxn, RetryReason};
use meridian_plan::PlannedStatement;
use meridian_services::available::own::{Proposal, Verdict};
use meridian_services::available::txn::CopyTxn;
use meridian_services::available::{LocalCopy, merging};
use meridian_services::unattended::write_placeholder;
use meridian_types::{Gate, Key};
use tokio::sync::oneshot;
use tokio::time::timeout;

use crate::available::consistency::Mode;
use crate::client::Client;
use crate::session::Session;
use crate::txn::Txn;

/// The longest wait for a turn. Its holder may be waiting for its client.
const TURN_WAIT_MAX: Duration = Duration::from_secs(2);

impl Session {
    /// Commits an available transaction. `kv` may wrap its transaction for the sake of temporary tables.
    pub(crate) async fn commit_tentative(&mut self, kv: &dyn KvTxn) -> Result<()> {
        let Some(Mode::Begun(copy, txn)) = self.txn.open().map(|t| &t.available.mode) else {
            unreachable!("the transaction is available")
        };
        let (copy, txn) = (copy.clone(), txn.clone());
        let (keys, schema) = (txn.written_keys(), txn.state().base.schema.clone());
        let of_tables = keys.iter().filter_map(|key| Some(schema.quorums_of(key).ok()?.write)).max();
        if let Some(of_tables) = of_tables
            && let Some(write) = Box::pin(self.log_write(&copy, &txn, keys)).await?
        {
            self.client.info.lock().causes.trace_of(copy.database).note_own(&write);
            Box::pin(self.client.await_quorum(&copy, &write, of_tables)).await?;
            copy.host.wait_out(write.stamp.at).await;
        }
        txn.take_writes();
        kv.commit().await.map(drop).map_err(sql_error)
    }

    /// `None` if the transaction has left all rows as they were.
    async fn log_write(
        &mut self,
        copy: &LocalCopy,
        txn: &CopyTxn,
        keys: Vec<Key>,
    ) -> Result<Option<Arc<Write>>> {
        let is_first = self.txn.open().is_some_and(|t| t.retries() == 0);
        if let Some(key) = copy.contended(&keys).filter(|_| is_first) {
            return Err(self.client.queue_for(&mut self.txn, copy, key).await);
        }
        // The transaction may have become read-only after its writes.
        let planned = PlannedStatement { writes_by_calls: true, ..write_placeholder() };
        let (statement, snapshot) = (self.statement(&Arc::new(planned), Vec::new())?, txn.state());
        self.client.shared.check_age(copy, &snapshot)?;
        let before = Arc::new(CopyTxn::over(snapshot.clone()));
        let cluster = &self.client.shared.server.cluster;
        let form = match (cluster.has(Gate::Available4), cluster.has(Gate::Replication6)) {
            (_, true) => WriteForm::Guarded,
            (true, false) => WriteForm::Authored,
            (false, false) => WriteForm::Plain,
        };
        let rows = written_rows(&statement, before, keys.clone(), form);
        let Some(rows) = rows.await? else { return Ok(None) };
        self.client.cancel.check()?;
        let (reply, verdict) = oneshot::channel();
        let proposal = Proposal { snapshot, keys, payload: rows.bytes, seen: rows.seen.at, reply };
        copy.proposals.send(proposal).map_err(|_| meridian_exec::outdated_plan())?;
        match verdict.await.map_err(|_| sql_error(KvError::Ambiguous))?? {
            Verdict::Conflict(key) => Err(self.client.queue_for(&mut self.txn, copy, key).await),
            Verdict::Logged(write) => {
                self.txn.available.turn = None;
                Ok(Some(write))
            }
        }
    }
}

impl Client {
    /// Returns the conflict once it is the transaction's turn at the key. Without locks, a retry could lose for ever.
    async fn queue_for(&mut self, txn: &mut Txn, copy: &LocalCopy, key: Key) -> SqlError {
        let queue = copy.queue_of(key);
        let turn = &mut txn.available.turn;
        turn.take_if(|held| !Arc::ptr_eq(tokio::sync::OwnedMutexGuard::mutex(held), &queue));
        if turn.is_none() {
            match self.cancel.guard(timeout(TURN_WAIT_MAX, queue.lock_owned())).await {
                Ok(taken) => *turn = taken.ok(),
                Err(cancelled) => return cancelled,
            }
        }
        sql_error(KvError::Retry { reason: RetryReason::Changed })
    }

    async fn await_quorum(
        &mut self,
        copy: &LocalCopy,
        write: &Arc<Write>,
        of_tables: WriteQuorum,
    ) -> Result<()> {
        let (settings, shared) = (self.settings.effective().available, self.shared.clone());
        let quorum = settings.write_quorum.unwrap_or(of_tables);
        if quorum == WriteQuorum::Nodes(1) {
            return Ok(());
        }
        let rejection = async {
            if let WriteQuorum::Nodes(nodes) = quorum {
                copy.write_quorum(write, nodes, settings.is_sloppy).await;
                return Ok(None);
            }
            let at = shared.await_applied(copy.database, &[write.dot].into_iter().collect()).await?;
            shared.kv.await_answerable(at).await.map_err(sql_error)?;
            merging::rejection(&*shared.committed_rows(), copy.database, write.dot).await
        };
        if let Ok(Ok(Ok(rejection))) = self.cancel.guard(timeout(settings.timeout, rejection)).await {
            return rejection.map_or(Ok(()), Err);
        }
        let message =
            format!("the write has not reached write_quorum = {quorum}, but stays in this copy's log");
        Err(SqlError::new(SqlState::STATEMENT_COMPLETION_UNKNOWN, message)
            .with_detail(format!("Its receipt is {}", self.show_causes("receipt").unwrap_or_default()))
            .with_hint("Do not repeat it. Ask meridian.outcome with the receipt."))
    }
}
