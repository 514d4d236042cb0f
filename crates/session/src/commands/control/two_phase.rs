//! PREPARE TRANSACTION, COMMIT PREPARED and ROLLBACK PREPARED: what the session checks, and how its block ends.

use std::sync::Arc;

use async_trait::boxed;
use meridian_catalog::{CatalogSnapshot, DatabaseId, TableId};
use meridian_datum::{Result, SqlError, SqlState};
use meridian_exec::two_phase::Named;
use meridian_exec::{Deferred, Subscriptions, outdated_plan, sql_error, two_phase};
use meridian_kv_api::{KvTxn, ReadWriteOptions};
use meridian_types::Gate;

use super::not_in_block;
use crate::api::ResultSink;
use crate::client::Client;
use crate::session::Session;
use crate::txn::Txn;

/// The longest identifier, as in PostgreSQL.
const GID_BYTES_MAX: usize = 199;

impl Session {
    /// Ends the block like a COMMIT, with its deferred checks and its retries.
    pub(super) async fn prepare_block(
        &mut self,
        gid: &str,
        sink: &mut dyn ResultSink,
    ) -> Result<&'static str> {
        let t = &mut self.txn;
        if t.is_failed() || !t.is_block() {
            return self.roll_back_block(false, sink).await;
        }
        t.prepares_as = Some(gid.to_owned());
        let prepared = self.commit_block(false, sink).await;
        // A query string that starts again from scratch may have a COMMIT before this statement.
        self.txn.prepares_as = None;
        prepared.map(|_| "PREPARE TRANSACTION")
    }

    /// Makes one attempt to prepare. On success the session's transaction has nothing left to commit.
    #[boxed]
    pub(crate) async fn prepare_store(&mut self, gid: &str) -> Result<()> {
        if self.txn.open().is_some_and(|t| t.attempt.carry.is_on && t.attempt.kv.is_some()) {
            crate::carry::to_present(self).await?;
        }
        let mut named = self.client.named(&self.snapshot(), gid);
        let advisory = self.client.locks.of_transaction()?;
        // Older nodes would drop the owner's oid from the record, and never release its advisory locks.
        let is_upgraded = self.client.shared.server.cluster.has(Gate::Catalog4);
        if !is_upgraded {
            named.role_id = 0;
        }
        let t = &mut self.txn;
        let used = t.used();
        if gid.len() > GID_BYTES_MAX {
            return Err(SqlError::invalid_parameter(format!("transaction identifier \"{gid}\" is too long")));
        }
        if !self.client.shared.server.cluster.has(Gate::Transactions3) {
            let message = "PREPARE TRANSACTION needs version 3 of the cluster";
            return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message)
                .with_hint("Finish the upgrade with SET CLUSTER SETTING version = 3."));
        }
        let obstacles = [
            (used.iter().any(|id| id.is_temporary()), "operated on temporary objects"),
            (t.has_draft(), "changed the schema"),
            (
                t.attempt.kv.as_ref().is_some_and(|kv| Subscriptions::are_changed_in(&**kv)),
                "changed a subscription",
            ),
            (t.attempt.deferred.has_pending(), "written a pending commit timestamp"),
            (t.attempt.deferred.notifications().is_some(), "executed LISTEN, UNLISTEN, or NOTIFY"),
            (self.portals.any(|p| p.is_holdable() && !p.is_held_over()), "created a cursor WITH HOLD"),
            (!advisory.is_empty() && !is_upgraded, "taken a transaction-level advisory lock"),
        ];
        if let Some((_, what)) = obstacles.iter().find(|(has, _)| *has) {
            let message = format!("cannot PREPARE a transaction that has {what}");
            return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message));
        }
        let own = t.attempt.kv.clone().filter(|_| !t.attempt.kv_read_only);
        let txn: Arc<dyn KvTxn> =
            own.unwrap_or_else(|| self.client.shared.kv.begin(ReadWriteOptions::default()).into());
        txn.set_lock_timeout(self.client.settings.effective().lock_timeout);
        let used = crate::carry::lock_descriptors(self, &*txn).await?;
        let t = &self.txn;
        let (store, log, catalog) = (&*self.client.shared.kv, t.attempt.deferred.log(), self.snapshot());
        let held = self.client.cancel.guard(txn.lock_for_hold()).await?.map_err(sql_error)?;
        // A publication changes no descriptor of its tables, but subscribers would miss rows that were not logged for it.
        let latest = self.client.shared.catalog.acquire().await.map_err(sql_error)?;
        if !used.iter().all(|id| catalog.logs_the_same(latest.snapshot(), TableId(id.0))) {
            return Err(outdated_plan());
        }
        // Nor does a foreign key to a partitioned table change those of its partitions.
        if used
            .iter()
            .filter_map(|id| catalog.table(TableId(id.0)))
            .any(|table| !catalog.has_same_keys_above(latest.snapshot(), table))
        {
            return Err(outdated_plan());
        }
        if log.is_some() {
            self.client.draw_id().await?;
        }
        // No wait for a lock follows. A cancel from here on would leave the outcome unknown.
        let homes = match store.geography().spans_regions() {
            true => catalog.key_homes(meridian_catalog::DatabaseId(named.database)),
            false => Default::default(),
        };
        let id = self.client.shown_id();
        id.as_ref().map_or(Ok(()), |id| self.txn.begin_commit_as(id))?;
        let listing = match &id {
            _ if !self.client.shared.server.cluster.has(Gate::Sql5) => two_phase::Listing::Unknown,
            Some(id) => two_phase::Listing::As(id.shown_number(), id.time(), &*self.client.shared.cluster),
            None => two_phase::Listing::WithoutId,
        };
        two_phase::prepare(store, (&*txn, held), &named, log.as_deref(), &advisory, &homes, listing).await?;
        if let Some(id) = id {
            id.settle(None);
        }
        let t = &mut self.txn;
        (t.attempt.kv, t.attempt.deferred) = (None, Deferred::default());
        Ok(())
    }
}

impl Client {
    pub(super) async fn finish_prepared(
        &mut self,
        catalog: &Arc<CatalogSnapshot>,
        txn: &Txn,
        gid: &str,
        commits: bool,
    ) -> Result<&'static str> {
        let tag = if commits { "COMMIT PREPARED" } else { "ROLLBACK PREPARED" };
        if txn.open().is_some_and(|t| t.is_block() || t.attempt.has_run) {
            return Err(not_in_block(tag));
        }
        let named = self.named(catalog, gid);
        two_phase::finish(&*self.shared.kv, &named, commits).await.map(|()| tag)
    }

    /// Refuses to drop a database whose prepared transactions nobody could finish afterwards.
    pub(crate) async fn refuse_prepared_in(&mut self, database: DatabaseId) -> Result<()> {
        if self.cancel.guard(two_phase::count_in(&*self.shared.kv, database.0)).await?? == 0 {
            return Ok(());
        }
        Err(SqlError::new(SqlState::OBJECT_IN_USE, "database is being used by prepared transactions"))
    }

    fn named(&self, catalog: &Arc<CatalogSnapshot>, gid: &str) -> Named {
        let database = catalog.database(&self.database).map_or(0, |database| database.id.0);
        Named {
            gid: gid.to_owned(),
            role: self.role().to_string(),
            role_id: catalog.roles().named(&self.role()).map_or(0, |role| role.id.0),
            is_superuser: self.is_superuser(catalog),
            database,
        }
    }
}
