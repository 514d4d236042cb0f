//! Numbers the rows of a table for a new serial or identity column (docs/decisions/0166).
//!
//! A number is no function of its row, so a successor cannot compute it. The job stores it in the row itself, in a hidden
//! column. Each batch is a short transaction that locks its rows, and appends a field to their newest versions.
//!
//! Invariant: a batch that holds a lock waits for no other, so a writer waits for one commit at most.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use meridian_catalog::{CatalogSnapshot, JobPhase, Numbered, TableDesc};
use meridian_datum::row::append_column;
use meridian_datum::row::update_mark::Mark;
use meridian_datum::{Datum, Result, SqlError, SqlState};
use meridian_exec::table::lacks_numbers;
use meridian_exec::{SequenceCall, is_retry, sql_error};
use meridian_kv_api::{
    KvError, KvTxn, KvWrite, LockInfo, LockWait, Locking, ReadBound, ReadLock, ReadOnlyOptions,
    ReadWriteOptions, Reads, ScanRequest, WaitsFor,
};
use meridian_tuning::tunable;
use meridian_types::{Key, Span};
use tokio::time::Instant;

use crate::jobs::{Directive, Running, cancelled, is_outage};
use crate::{ATTEMPTS_MAX, DdlServices, rows};

tunable! {
    /// Rows of one transaction. Their writers wait for its commit.
    const BATCH_ROWS: usize = 1_024, small = 2;
}
/// How often a wait for a row looks for a cancel request, `lock_timeout` and a deadlock.
const LOOK: Duration = Duration::from_millis(500);
/// A longer wait for a row counts as a deadlock, because the holder's node may be too old to search for one.
const WAIT_MAX: Duration = Duration::from_secs(60);
/// The pause after a failed batch.
const PAUSE: Duration = Duration::from_millis(10);

/// The work of one stage.
pub(super) struct Numbering {
    /// In the order of their ids.
    pub(super) columns: Vec<Numbered>,
    /// Writers number their new rows in this stage, so the job can finish.
    pub(super) is_last: bool,
    /// The name of the block's transaction in the lock table.
    pub(super) block: Option<String>,
    pub(super) lock_timeout: Option<Duration>,
}

/// `true` if the job has given up a row whose holder may be waiting for the block. The job's transaction is younger than
/// that holder and cannot wound it, so the block's own transaction must wait for the row.
pub(super) fn is_held_up(error: &SqlError) -> bool {
    error.state == SqlState::DEADLOCK_DETECTED
}

/// `true` if a holder of one of the keys is the transaction `block`, or waits for it, directly or through others.
fn waits_for(locks: &[LockInfo], keys: &[Key], block: &str) -> bool {
    let mut edges = Vec::new();
    for wanted in locks.iter().filter(|lock| !lock.granted) {
        // Other waiters count too, because they may be ahead in the queue.
        let others = locks.iter().filter(|other| other.txn != wanted.txn && wanted.conflicts(other));
        edges.extend(others.map(|other| (wanted.txn.as_str(), other.txn.as_str())));
    }
    let behind = WaitsFor::new(edges).behind(block);
    // The key-share lock of a foreign key lets the job pass.
    let is_in_the_way = |held: &&LockInfo| {
        held.granted
            && (held.mode == "exclusive" || !held.keeps_key)
            && keys.iter().any(|key| held.span().contains(key.as_bytes()))
    };
    locks.iter().filter(is_in_the_way).any(|held| held.txn == block || behind.contains(held.txn.as_str()))
}

/// Numbers the rows of one snapshot. The last stage goes on until a snapshot has no row without a number: an UPDATE may
/// have moved one to another key.
pub(super) async fn run(
    services: &DdlServices,
    running: &Running,
    table: &TableDesc,
    numbering: &Numbering,
) -> Result<()> {
    let catalog = services.catalog.acquire().await.map_err(sql_error)?.snapshot().clone();
    let (span, total) =
        (rows::row_span(&catalog, table)?, catalog.statistics(table.id).map(|s| s.rows as u64));
    let drawn = vec![VecDeque::new(); numbering.columns.len()];
    let mut walk = Walk { services, running, numbering, catalog, drawn };
    loop {
        running.begin_phase(JobPhase::Rewrite, total, Vec::new());
        if !walk.pass(span.clone()).await? || !numbering.is_last {
            return Ok(());
        }
    }
}

struct Walk<'a> {
    services: &'a DdlServices,
    running: &'a Running,
    numbering: &'a Numbering,
    catalog: Arc<CatalogSnapshot>,
    /// For each column, values that no row has yet. A batch that is retried takes the same ones, and leaves no gap.
    drawn: Vec<VecDeque<i64>>,
}

impl Walk<'_> {
    /// Returns `true` if the snapshot had a row without numbers.
    async fn pass(&mut self, span: Span) -> Result<bool> {
        let options = ReadOnlyOptions { bound: ReadBound::Strong, single_operation: false };
        let snapshot = self.services.kv.begin_read_only(options);
        let (mut rest, mut has_found) = (Some(span), false);
        while let Some(span) = rest {
            self.check_directive()?;
            let request =
                ScanRequest { span, reverse: false, limit: BATCH_ROWS.get(), locking: Locking::SHARED };
            let page = snapshot.scan(request).await.map_err(sql_error)?;
            if page.rows.len() >= BATCH_ROWS.get() {
                BATCH_ROWS.note_crossing();
            }
            let mut keys = Vec::new();
            for (key, row) in page.rows.iter() {
                if lacks_numbers(row, &self.numbering.columns)? {
                    keys.push(Key::copy_from(key));
                }
            }
            if !keys.is_empty() {
                has_found = true;
                for key in self.number(&keys, LockWait::SkipLocked).await? {
                    self.number(&[key], LockWait::Wait).await?;
                }
            }
            self.running.progress(page.rows.len() as u64).await;
            rest = page.resume;
        }
        Ok(has_found)
    }

    fn check_directive(&self) -> Result<()> {
        if self.running.directive() == Directive::Go { Ok(()) } else { Err(cancelled()) }
    }

    /// Numbers these rows in one transaction. Returns the keys of those that were locked or are gone.
    async fn number(&mut self, keys: &[Key], wait: LockWait) -> Result<Vec<Key>> {
        let (begun, mut attempt) = (Instant::now(), 1);
        loop {
            self.check_directive()?;
            self.draw(keys.len()).await?;
            // At this level a locking read wounds no writer (docs/decisions/0068).
            let txn =
                self.services.kv.begin(ReadWriteOptions { reads: Reads::Statement, ..Default::default() });
            txn.set_lock_timeout(Some(LOOK));
            let error = match self.commit(&*txn, keys, wait).await {
                Ok((used, missed)) => {
                    self.drawn.iter_mut().for_each(|values| drop(values.drain(..used)));
                    return Ok(missed);
                }
                Err(error) => error,
            };
            txn.rollback().await;
            if error.state == SqlState::LOCK_NOT_AVAILABLE {
                self.check_wait(keys, begun.elapsed()).await?;
                continue;
            }
            if !is_outage(&error) || attempt == ATTEMPTS_MAX {
                return Err(error);
            }
            if !is_retry(&error) {
                // The commit may have stored the values.
                self.drawn.iter_mut().for_each(VecDeque::clear);
            }
            if self.services.timestamp()? > self.running.lease_end() {
                self.running.confirm().await?;
            }
            attempt += 1;
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Makes sure of so many unused values. They are drawn before any row is locked.
    async fn draw(&mut self, count: usize) -> Result<()> {
        for (numbered, values) in self.numbering.columns.iter().zip(&mut self.drawn) {
            while values.len() < count {
                let more = (count - values.len() - 1) as u64;
                let call = SequenceCall::Hidden { of: numbered.sequence.clone(), more };
                values.push_back(
                    self.services.session.sequence(call, &self.catalog, &self.services.cancel).await?,
                );
            }
        }
        Ok(())
    }

    /// One attempt. Returns how many rows it has numbered, and the keys at which it has read none.
    async fn commit(&self, txn: &dyn KvTxn, keys: &[Key], wait: LockWait) -> Result<(usize, Vec<Key>)> {
        // The rows keep their keys, so new children of them do not wait.
        let locking = Locking { lock: ReadLock::NoKeyExclusive, wait, ..Locking::PLAIN };
        let stored = txn.multi_get(keys.to_vec(), locking).await.map_err(sql_error)?;
        let (mut writes, mut missed) = (Vec::new(), Vec::new());
        for (key, row) in keys.iter().zip(stored) {
            match row {
                None => missed.push(key.clone()),
                Some(row) if lacks_numbers(&row, &self.numbering.columns)? => {
                    // The mark tells open cursors that this is still their row.
                    let mut row = Mark::of(&row)?.unwrap_or_default().for_newcomer(false).put_on(&row)?;
                    for (numbered, values) in self.numbering.columns.iter().zip(&self.drawn) {
                        append_column(&mut row, numbered.column.0, &Datum::Int(values[writes.len()]))?;
                    }
                    writes.push(KvWrite { key: key.clone(), value: Some(row.into()) });
                }
                Some(_) => {}
            }
        }
        let used = writes.len();
        if used == 0 {
            txn.rollback().await;
        } else {
            txn.write(writes).await.map_err(sql_error)?;
            txn.limit_commit_timestamp(self.running.lease_end());
            txn.commit().await.map_err(sql_error)?;
        }
        Ok((used, missed))
    }

    /// Ends a wait for these rows that has lasted too long, or that the block itself may be causing.
    async fn check_wait(&self, keys: &[Key], waited: Duration) -> Result<()> {
        if self.numbering.lock_timeout.is_some_and(|timeout| waited >= timeout) {
            return Err(sql_error(KvError::LockTimeout));
        }
        let locks = self.services.cluster.locks().await.unwrap_or_default();
        if waited >= WAIT_MAX
            || self.numbering.block.as_ref().is_some_and(|block| waits_for(&locks, keys, block))
        {
            return Err(SqlError::new(SqlState::DEADLOCK_DETECTED, "deadlock detected"));
        }
        Ok(())
    }
}
