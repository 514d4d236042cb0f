//! Validates the reads that precede a pipeline's first write, if no replay can repeat them under locks.
//!
//! The read-write transaction first counts their tables as its own reads, which protects them until the commit. The
//! store then confirms that the tables have not changed since the pipeline's snapshot.

use async_trait::boxed;
use meridian_datum::SqlError;
use meridian_exec::sql_error;
use meridian_kv_api::{EarlierRead, Kv, KvError, KvTxn, Locking, ReadBound, ReadOnlyOptions, ScanRequest};
use meridian_types::{Span, Timestamp};

use crate::session::Session;
use crate::txn::store::reads_without_locks;
use crate::txn::unlocked_reads::UnlockedReads;

/// The rows in a page of a scan that only protects its span.
const PAGE_ROWS: usize = 4096;

impl Session {
    /// `false` if [`Self::validate_unlocked_reads`] has nothing to do. Frequent callers save its allocation.
    pub(crate) fn has_unlocked_reads(&self) -> bool {
        self.txn.attempt.unlocked_reads.since.is_some() && !self.txn.attempt.kv_read_only
    }

    /// Follows the start of the read-write transaction, and must precede its locks on whole tables.
    ///
    /// # Errors
    /// 40001 if a table that the pipeline has read may have changed since.
    #[boxed]
    pub(crate) async fn validate_unlocked_reads(&mut self) -> Result<(), SqlError> {
        let attempt = &self.txn.attempt;
        let writer = attempt.kv.clone().filter(|_| !attempt.kv_read_only);
        let (Some(since), Some(kv)) = (attempt.unlocked_reads.since, writer) else {
            return Ok(());
        };
        let spans = attempt.unlocked_reads.spans(&self.snapshot(), &self.client.database);
        let store = self.client.shared.kv.clone();
        let comparison = protect_and_compare(&*store, &*kv, spans, since);
        if !self.client.cancel.guard(comparison).await?.map_err(sql_error)? {
            return Err(reads_without_locks());
        }
        self.txn.attempt.unlocked_reads = UnlockedReads::default();
        Ok(())
    }
}

/// Makes the spans reads of `txn`. Returns `true` if all are certainly unchanged after `since`.
async fn protect_and_compare(
    store: &dyn Kv,
    txn: &dyn KvTxn,
    spans: Vec<Span>,
    since: Timestamp,
) -> Result<bool, KvError> {
    if spans.is_empty() {
        return Ok(true);
    }
    for span in &spans {
        // A transaction that reads under locks shares no snapshot, and has to scan the span.
        let is_protected = txn.share_snapshot(std::slice::from_ref(span)).await.is_some();
        let mut rest = (!is_protected).then(|| span.clone());
        while let Some(span) = rest {
            let request = ScanRequest { span, reverse: false, limit: PAGE_ROWS, locking: Locking::PLAIN };
            rest = txn.scan(request).await?.resume;
        }
    }
    let present =
        store.begin_read_only(ReadOnlyOptions { bound: ReadBound::Strong, single_operation: false });
    let reads: Vec<_> = spans.into_iter().map(|span| EarlierRead { spans: [span].into(), since }).collect();
    Ok(present.knows_changes() && !present.are_unchanged(&reads).await?.contains(&false))
}
