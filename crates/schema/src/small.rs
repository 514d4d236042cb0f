//! Changes a small table in one step (docs/decisions/0022).
//!
//! A job takes two to four activations, so that writers need not wait while it reads the rows. But reading a few rows
//! is quicker than one activation. So a small table is changed as in a transaction block: under shared locks, with one
//! commit just below one activation. An attempt that misses it is repeated twice. After any other failure a job
//! does the change.

use std::sync::Arc;
use std::time::Duration;

use meridian_catalog::{Draft, TableDesc};
use meridian_datum::Result;
use meridian_exec::{outdated_plan, sql_error};
use meridian_kv_api::{KvTxn, Locking, ReadBound, ReadOnlyOptions, ReadWriteOptions, ScanRequest};
use meridian_plan::PlannedStatement;
use meridian_plan::ddl::Ddl;
use meridian_tuning::{shortcut, tunable};

use crate::closing::Manner;
use crate::commit::{Commit, Committer, Failure};
use crate::{BlockChange, DdlServices, rows};

tunable! {
    /// Bounds the setting `schema_changes.small_table_rows`. A release follows the setting alone.
    const SMALL_TABLE_ROWS: usize = usize::MAX, small = 2;
}

shortcut! {
    /// A small table is changed without a job.
    const ONE_STEP;
}

/// How long an attempt may work and wait for locks. Writers of the table and other schema changes queue behind it.
const ATTEMPT_TIMEOUT: Duration = Duration::from_millis(50);
/// Between far regions it also has so many round trips.
const ATTEMPT_TRIPS: u32 = 8;

impl DdlServices {
    /// Tries the change in one step. Returns `true` if it is in force now, and `false` if nothing has changed.
    pub(crate) async fn change_small_table(
        &self,
        ddl: &Ddl,
        planned: &Arc<PlannedStatement>,
    ) -> Result<bool> {
        let table = match ddl {
            Ddl::CreateIndex { table, .. } => table,
            Ddl::AlterTable { table, actions } if actions.iter().any(|action| action.reads_rows()) => table,
            _ => return Ok(false),
        };
        // A deferred statement already has a job, which its client is watching.
        if self.statement_job.is_some() || self.activate_at.is_some() || !self.is_small(table).await? {
            return Ok(false);
        }
        for attempt in
            [(0, self.pace.usually_ahead()), (2, self.block_lead_time(1)), (3, self.block_lead_time(2))]
        {
            if let Some(is_made) = self.try_small(ddl, planned, attempt).await? {
                return Ok(is_made);
            }
        }
        Ok(false)
    }

    /// One attempt, which announces its activation `ahead`, or by distances and `caution`. Returns `None` if more time
    /// might help.
    async fn try_small(
        &self,
        ddl: &Ddl,
        planned: &Arc<PlannedStatement>,
        (caution, ahead): (u32, meridian_types::Duration),
    ) -> Result<Option<bool>> {
        let guard = self.catalog.acquire().await.map_err(sql_error)?;
        let txn: Arc<dyn KvTxn> = Arc::from(self.kv.begin(ReadWriteOptions::default()));
        // It must wait for a younger transaction's rows, and not wound it.
        txn.take_precedence();
        let statement = self.statement(txn.clone(), guard.snapshot().clone(), planned);
        let block = BlockChange::new(Draft::new(guard.snapshot().clone()).into());
        let services = DdlServices { block: Some(block.clone()), ..self.clone() };
        let drafted = async {
            services.run_in_transaction(ddl, &statement, guard.snapshot()).await?;
            // A function in a column default may have written to a published table.
            if let Some(log) = statement.deferred.log() {
                let log = log.with_transaction(self.session.draw_transaction_id(true).await?);
                log.seal(&*self.kv, &*txn, self.session.retention(), None).await?;
            }
            let draft = block.lock().clone();
            if draft.concerns_plans { Ok(draft) } else { Err(outdated_plan()) }
        };
        let afar = self.distances().map(|distances| ATTEMPT_TIMEOUT + distances.farthest * ATTEMPT_TRIPS);
        txn.set_lock_timeout(afar);
        let deadline = tokio::time::Instant::now() + afar.unwrap_or(ATTEMPT_TIMEOUT);
        let outcome = match &tokio::time::timeout_at(deadline, drafted).await {
            Ok(Ok(draft)) => {
                let closing = &self.closing_of_draft(draft, &[], Manner::GivesUp);
                let committer = Committer::Small { used: &planned.uses, ahead, deadline };
                Commit { services: self, txn: &*txn, draft, base: &guard, closing, committer, caution }
                    .run()
                    .await
            }
            _ => Err(Failure::Refused(outdated_plan())),
        };
        txn.rollback().await;
        match outcome {
            Ok(_) => Ok(Some(true)),
            Err(Failure::Unconfirmed(error)) => Err(error),
            Err(Failure::Missed(_)) => self.cancel.check().map(|()| None),
            Err(Failure::Refused(_)) => self.cancel.check().map(|()| Some(false)),
        }
    }

    /// `true` if the table has fewer rows than the setting allows. Counts them in a snapshot, without locks.
    async fn is_small(&self, table: &TableDesc) -> Result<bool> {
        let is_small =
            self.has_fewer_rows(table, self.pace.small_table_rows().min(SMALL_TABLE_ROWS.get())).await?;
        if !is_small {
            SMALL_TABLE_ROWS.note_crossing();
        }
        Ok(is_small && ONE_STEP.is_allowed())
    }

    /// `true` if the table is known to have fewer rows than `limit`.
    pub(crate) async fn has_fewer_rows(&self, table: &TableDesc, limit: usize) -> Result<bool> {
        // These have no span of their own to count: their rows are in the parent's span or in the partitions.
        if limit == 0 || table.interleave.is_some() || table.partitioning.is_some() {
            return Ok(false);
        }
        let span = rows::row_span(self.catalog.acquire().await.map_err(sql_error)?.snapshot(), table)?;
        let txn =
            self.kv.begin_read_only(ReadOnlyOptions { bound: ReadBound::Strong, single_operation: false });
        let mut request = Some(ScanRequest { span, reverse: false, limit, locking: Locking::SHARED });
        // A short page does not prove that the table is small, because pages also end at shard boundaries.
        while let Some(asked) = request.take() {
            let left = asked.limit;
            let page = self.cancel.guard(txn.scan(asked)).await?.map_err(sql_error)?;
            let Some(limit) = left.checked_sub(page.rows.len()).filter(|left| *left > 0) else {
                return Ok(false);
            };
            request =
                page.resume.map(|span| ScanRequest { span, reverse: false, limit, locking: Locking::SHARED });
        }
        Ok(true)
    }
}
