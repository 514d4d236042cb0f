//! LOCK TABLE.

use std::sync::Arc;

use meridian_catalog::{Impact, ObjectId, TableRef};
use meridian_datum::SqlError;
use meridian_exec::{Statement, lock_table, lock_table_start, sql_error};
use meridian_kv_api::{KvError, LockWait, Locking, ReadLock, ReadWriteOptions, Reads};
use meridian_services::reliances::registry::Courtesy;
use meridian_services::unattended::write_placeholder;

use super::only_in_block;
use crate::session::Session;

impl Session {
    pub(super) async fn lock_tables(
        &mut self,
        tables: &[TableRef],
        exclusive: bool,
        awaits_writers: bool,
        is_writer: bool,
        nowait: bool,
    ) -> Result<&'static str, SqlError> {
        if !self.txn.is_block() {
            return Err(only_in_block("LOCK TABLE"));
        }
        let locking = Locking {
            lock: if exclusive { ReadLock::Exclusive } else { ReadLock::Shared },
            wait: if nowait { LockWait::NoWait } else { LockWait::Wait },
            ..Locking::PLAIN
        };
        let statement = self.statement(&Arc::new(write_placeholder()), Vec::new())?;
        self.validate_unlocked_reads().await?;
        meridian_introspection::check_dump_of_tables(tables, &*self.client.view)?;
        if is_writer {
            let ids: Vec<ObjectId> =
                tables.iter().map(|table| ObjectId::from(table.id)).filter(|id| !id.is_temporary()).collect();
            for id in ids {
                if !nowait {
                    statement.lock_for_writing(id).await?;
                } else if self.client.view.write_locks.try_lock(id, Courtesy::Closures).is_err() {
                    return Err(sql_error(KvError::LockNotAvailable));
                }
            }
        }
        let holder = if awaits_writers { self.lock_holder()? } else { None };
        let (services, locker) = (self.ddl_services(), holder.as_ref().unwrap_or(&statement));
        let awaited = tables.iter().filter(|_| awaits_writers).map(|table| table.id).collect();
        let drained = self.txn.guards.share_with(services).drain(awaited, &*locker.txn, locking.wait).await?;
        if let Some(holder) = &holder {
            for table in tables {
                if !table.id.is_temporary() {
                    lock_table(holder, table, locking).await?;
                }
            }
        }
        for table in tables {
            if awaits_writers {
                lock_table(&statement, table, locking).await?;
            } else if !self.txn.modes.read_only || self.txn.attempt.kv_read_only {
                // This lock stops only writers that lock ranges. A transaction that only reads must not stop even those.
                lock_table_start(&statement, table, locking).await?;
            }
        }
        drained.locked();
        if awaits_writers && !exclusive {
            self.client.view.write_locks.note_shared(tables.iter().map(|table| ObjectId::from(table.id)));
        }
        let locked = tables.iter().map(|table| table.id.into()).collect();
        // DROP TABLE and RENAME spoil no read, and wait only for writers.
        let impact = Impact::READS | Impact::WRITES;
        crate::carry::keep_in_place(&mut self.client, &mut self.txn, locked, impact).await?;
        // Every mode counts: a scaffold's job could wait for the lock, and no lock follows a rewrite.
        self.txn.guards.note_lock_table(tables);
        statement.deferred.footprint(|footprint| footprint.table_locks += tables.len() as u64);
        Ok("LOCK TABLE")
    }

    /// A statement that can lock rows for a transaction on a snapshot of the present. `None` for other transactions.
    fn lock_holder(&mut self) -> Result<Option<Statement>, SqlError> {
        let t = &mut self.txn;
        if !t.attempt.kv_read_only
            || t.modes.as_of.is_some()
            || t.frontier().is_some()
            || t.available.is_at_base()
        {
            return Ok(None);
        }
        let options = ReadWriteOptions { reads: Reads::Statement, has_session: true, ..Default::default() };
        let holder =
            t.guards.lock_holder.get_or_insert_with(|| self.client.shared.kv.begin(options).into()).clone();
        holder.set_lock_timeout(self.client.settings.effective().lock_timeout);
        self.client.info.lock().txn = holder.id();
        Ok(Some(self.statement(&Arc::new(write_placeholder()), Vec::new())?.observed(holder, None)))
    }
}
