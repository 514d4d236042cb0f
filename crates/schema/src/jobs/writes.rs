//! A runner's row writes. They commit within its lease, and thus before all that a later runner reads or writes.

use meridian_datum::Result;
use meridian_exec::{is_retry, sql_error};
use meridian_kv_api::{KvTxn, KvWrite, ReadWriteOptions};

use super::Running;
use crate::ATTEMPTS_MAX;

/// A transaction of a runner, with the state of its retries.
pub(crate) struct Step<'a> {
    running: &'a Running,
    txn: Box<dyn KvTxn>,
    attempt: u32,
}

impl Step<'_> {
    /// The current attempt's transaction, for the reads that decide what to write.
    pub(crate) fn txn(&self) -> &dyn KvTxn {
        &*self.txn
    }

    /// Commits the writes. Returns `false` after a conflict, when the next attempt has begun.
    pub(crate) async fn commit(&mut self, writes: Result<Vec<KvWrite>>) -> Result<bool> {
        let (txn, lease_end) = (self.txn(), self.running.lease_end());
        let committed = async move {
            txn.write(writes?).await.map_err(sql_error)?;
            txn.limit_commit_timestamp(lease_end);
            txn.commit().await.map_err(sql_error)
        };
        let Err(error) = committed.await else { return Ok(true) };
        let retry_of = self.txn.id();
        self.txn.rollback().await;
        if !is_retry(&error) || self.attempt >= ATTEMPTS_MAX {
            return Err(error);
        }
        if self.running.services.timestamp()? > lease_end {
            self.running.confirm().await?;
        }
        self.txn = self.running.services.kv.begin(ReadWriteOptions { retry_of, ..Default::default() });
        self.attempt += 1;
        Ok(false)
    }
}

impl Running {
    /// Begins a transaction.
    pub(crate) fn step(&self) -> Step<'_> {
        Step { running: self, txn: self.services.kv.begin(ReadWriteOptions::default()), attempt: 1 }
    }

    /// Commits blind writes.
    pub(crate) async fn commit(&self, writes: Vec<KvWrite>) -> Result<()> {
        let mut step = self.step();
        while !step.commit(Ok(writes.clone())).await? {}
        Ok(())
    }
}
