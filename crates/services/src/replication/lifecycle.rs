//! Makes and drops replication slots, for the commands and for the functions.
//!
//! A slot of `wal2json` or `test_decoding` needs all tables of its database logged (docs/decisions/0197):
//!
//! ```text
//!   store it as a temporary slot -> list it in the database's descriptor -> give it its first place, and keep it
//! ```
//! So a creation that is cut short leaves no slot, and at most an entry that [`Services::unlist_slots`] removes.

use std::sync::Arc;

use async_trait::boxed;
use meridian_catalog::{CatalogSnapshot, LoggedSlot, PGOUTPUT, Slot, check_slot_name, check_slot_plugin};
use meridian_datum::{Result, SqlError};
use meridian_exec::{CancelHandle, Slots, passed_present, sql_error};
use meridian_types::{Gate, Timestamp};

use super::keeper::SlotKeeper;
use super::plugin::slot_reader;
use crate::node::Services;
use crate::view::View;

/// The slot that a client asks for.
#[derive(Clone, Copy)]
pub struct NewSlot<'a> {
    pub name: &'a str,
    pub plugin: &'a str,
    pub is_temporary: bool,
}

impl NewSlot<'_> {
    pub(super) fn logs_all_tables(&self) -> bool {
        self.plugin != PGOUTPUT
    }
}

impl Services {
    /// The replication slots of the cluster.
    pub fn slots(&self) -> Slots {
        Slots::new(self.kv.clone(), self.server.cluster.gc_ttl())
    }

    /// Removes the entries of slots that are gone, so that their databases stop logging all tables.
    ///
    /// # Errors
    /// The store's. A later call does the rest.
    #[boxed]
    pub async fn unlist_slots(self: &Arc<Self>) -> Result<()> {
        // The catalog is read first, because a slot is stored before it is listed.
        let catalog = self.catalog.latest();
        if !catalog.databases().any(|database| database.logs_all_tables()) || !self.kv.site_role().writes() {
            return Ok(());
        }
        let slots = self.slots().list().await?;
        let logging: Vec<_> = catalog.databases().filter(|database| database.logs_all_tables()).collect();
        for database in logging {
            let exists =
                |entry: &LoggedSlot| slots.iter().any(|s| s.database == database.id && s.entry() == *entry);
            let gone: Vec<LoggedSlot> =
                database.logged_slots().into_iter().filter(|entry| !exists(entry)).collect();
            if !gone.is_empty() {
                self.job_services()?.list_slots(database.id, &[], &gone).await?;
            }
        }
        Ok(())
    }
}

impl View {
    /// Makes a slot in the session's database. Returns the timestamp after which it has all commits.
    ///
    /// # Errors
    /// PostgreSQL's for the name and the plugin; 0A000 for `wal2json` and `test_decoding` below cluster version 6.
    #[boxed]
    pub async fn create_slot(
        &self,
        catalog: &CatalogSnapshot,
        new: NewSlot<'_>,
        cancel: &CancelHandle,
    ) -> Result<Timestamp> {
        check_slot_name(new.name)?;
        check_slot_plugin(new.plugin)?;
        let (shared, slots) = (&self.shared, self.shared.slots());
        if new.logs_all_tables() && !catalog.has(Gate::Sql6) {
            return Err(SqlError::unsupported(format!("the output plugin {} during an upgrade", new.plugin))
                .with_hint("Upgrade all nodes, then run SET CLUSTER SETTING version = 6."));
        }
        let database = catalog.database(&self.database).map(|d| d.id).unwrap_or_default();
        // Commits that were answered before the result are in the client's copy; all others come as changes.
        let beginning = || async {
            slots.await_prepared(database).await?;
            passed_present(&*shared.kv).await
        };
        let created = match new.logs_all_tables() {
            true => shared.kv.now().map_err(sql_error)?.earliest(),
            false => cancel.guard(beginning()).await??,
        };
        let reader = slot_reader(shared, &self.info.lock());
        let mut slot = Slot {
            name: new.name.to_owned(),
            plugin: new.plugin.to_owned(),
            database,
            is_temporary: new.is_temporary || new.logs_all_tables(),
            created,
            confirmed: created,
            hold: None,
            sent: Timestamp::ZERO,
            is_forked: false,
        };
        if !slot.is_temporary {
            return slots.create_unless_cancelled(&slot, cancel).await.map(|()| created);
        }
        slot.take(reader, shared.kv.now().map_err(sql_error)?, shared.server.cluster.gc_ttl())?;
        slots.create_unless_cancelled(&slot, cancel).await?;
        let mut keeper = SlotKeeper::new(slots.clone(), &slot, reader);
        if new.logs_all_tables() {
            let listed = async {
                let mut services = shared.job_services()?;
                services.cancel = cancel.clone();
                services.list_slots(database, &[slot.entry()], &[]).await?;
                cancel.guard(beginning()).await?
            };
            let at = match listed.await {
                Ok(at) => at,
                Err(error) => return keeper.release().await.and(Err(error)),
            };
            // A later renewal would hold a slot that is no longer temporary.
            drop(keeper);
            slot = cancel.guard_write(slots.begin(new.name, reader, at, new.is_temporary)).await?;
            if !new.is_temporary {
                return Ok(at);
            }
            keeper = SlotKeeper::new(slots.clone(), &slot, reader);
        }
        self.temporary_slots.lock().push(keeper);
        Ok(slot.confirmed)
    }

    /// Takes the keeper of one of the session's temporary slots.
    pub fn take_temporary_slot(&self, name: &str) -> Option<SlotKeeper> {
        self.temporary_slots.lock().extract_if(.., |keeper| keeper.name == name).next()
    }

    /// Drops a slot, which may be one of the session's temporary ones.
    ///
    /// # Errors
    /// 42704 where there is none, 55006 while another session has it.
    #[boxed]
    pub async fn drop_slot(&self, name: &str, cancel: &CancelHandle) -> Result<()> {
        match self.take_temporary_slot(name) {
            Some(keeper) => keeper.release().await?,
            None => cancel.guard_write(self.shared.slots().drop(name, None)).await?,
        }
        self.unlist_soon();
        Ok(())
    }

    /// Drops the temporary slots of a session that ends. Those that can't be reached end with their leases.
    pub async fn drop_temporary_slots(&self) {
        let keepers = std::mem::take(&mut *self.temporary_slots.lock());
        if keepers.is_empty() {
            return;
        }
        for keeper in keepers {
            let _released = keeper.release().await;
        }
        self.unlist_soon();
    }

    /// The change may wait for the session's own transaction, so the node makes it.
    fn unlist_soon(&self) {
        self.shared.dropped_slot.notify_one();
    }
}
