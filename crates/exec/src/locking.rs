//! Locks of whole tables: those of writers, and those of LOCK TABLE and schema changes.

use async_trait::boxed;
use meridian_catalog::{ObjectId, TableDesc};
use meridian_datum::Result;
use meridian_kv_api::{KvError, KvTxn, Locking, ReadLock, ScanRequest};
use meridian_types::Span;

use crate::context::Statement;
use crate::ops::PAGE_ROWS;
use crate::table::Prefix;

impl Statement {
    /// Locks the statement's targets for writing. It must precede the snapshot, the defaults and the triggers.
    ///
    /// # Errors
    /// 55P03 after `lock_timeout`; a cancellation.
    pub async fn lock_targets(&self) -> Result<()> {
        for table in self.planned.targets() {
            self.lock_for_writing(table.into()).await?;
        }
        Ok(())
    }

    /// Waits while another transaction has locked a table or a sequence, and makes later ones wait for this one.
    ///
    /// # Errors
    /// 55P03 after `lock_timeout`; a cancellation.
    pub async fn lock_for_writing(&self, object: ObjectId) -> Result<()> {
        if object.is_temporary() || self.deferred.is_tentative() || self.session.try_lock_for_writing(object)
        {
            return Ok(());
        }
        self.session.lock_for_writing(object, self).await
    }
}

/// Locks all rows of a table and every place between them: the store locks what a scan has passed over.
#[boxed]
pub async fn lock_table(statement: &Statement, table: &TableDesc, locking: Locking) -> Result<()> {
    let prefix = Prefix::of(&statement.catalog, table, &table.primary)?;
    if statement.txn.id().is_none() {
        // A snapshot takes no locks. One read fixes its timestamp, which keeps the table as it is for `pg_dump`.
        return statement.wait(statement.txn.get(prefix.start().finish(), locking)).await.map(drop);
    }
    statement.wait(lock_span(&*statement.txn, prefix.span(), locking)).await?;
    if locking.lock == ReadLock::Exclusive {
        // New children lock these entries instead of the rows.
        for index in statement.catalog.referenced_indexes(table) {
            let entries = Prefix::of(&statement.catalog, table, index)?.span();
            statement.wait(lock_span(&*statement.txn, entries, locking)).await?;
        }
        crate::foreign_keys::lock_all_children(statement, table, locking.wait).await?;
    }
    Ok(())
}

/// Locks the place before a table's first row. This conflicts with [`lock_table`], but with no lock of a row.
#[boxed]
pub async fn lock_table_start(statement: &Statement, table: &TableDesc, locking: Locking) -> Result<()> {
    if statement.txn.id().is_none() {
        return lock_table(statement, table, locking).await;
    }
    let mut span = Prefix::of(&statement.catalog, table, &table.primary)?.span();
    span.end = Span::point(&span.start).end;
    statement.wait(lock_span(&*statement.txn, span, locking)).await.map(drop)
}

/// Locks all keys of a span and the gaps between them. Returns the number of keys.
#[boxed]
pub async fn lock_span(txn: &dyn KvTxn, span: Span, locking: Locking) -> Result<usize, KvError> {
    // Under `read_staleness`, a write's locking reads would otherwise take no locks.
    txn.leave_locks(false);
    let (mut rest, mut keys) = (Some(span), 0);
    while let Some(span) = rest {
        let page = txn.scan(ScanRequest { span, reverse: false, limit: PAGE_ROWS.get(), locking }).await?;
        (rest, keys) = (page.resume, keys + page.rows.len());
        if rest.is_some() {
            tokio::task::yield_now().await;
        }
    }
    Ok(keys)
}
