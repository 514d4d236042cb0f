//! Subscriptions in statements about their owners and their databases. They are no descriptors, so the binder misses them.

use std::sync::Arc;

use meridian_catalog::{CatalogSnapshot, RoleDesc, RoleId, Subscription};
use meridian_datum::{Result, SqlError, SqlState};
use meridian_exec::Subscriptions;
use meridian_kv_api::KvTxn;
use meridian_plan::PlannedStatement;
use meridian_plan::ddl::Ddl;
use meridian_plan::role::RoleChange;
use meridian_types::Gate;

use super::rights::{check_new_owner, check_waiver};
use crate::session::Session;
use crate::txn::Txn;

impl Txn {
    /// The store's transaction, if a change of a subscription could have been written in it.
    pub(super) fn writing_kv(&self) -> Option<Arc<dyn KvTxn>> {
        self.attempt.kv.clone().filter(|_| !self.attempt.kv_read_only && !self.attempt.kv_is_spent)
    }
}

impl Session {
    /// Does for subscriptions what a statement about roles or a database does for descriptors.
    pub(crate) async fn include_subscriptions(
        &mut self,
        ddl: &Ddl,
        planned: &Arc<PlannedStatement>,
    ) -> Result<()> {
        match ddl {
            Ddl::ChangeOwner { from, owner, .. } if !from.is_empty() => {
                self.reassign_subscriptions(from, owner, planned).await
            }
            Ddl::Roles(changes) => {
                for change in changes {
                    match change {
                        RoleChange::Drop { name } => self.refuse_subscription_owner(name).await?,
                        RoleChange::Rename { role, .. } => self.pin_subscription_owner(role).await?,
                        RoleChange::Create { .. } | RoleChange::Replace { .. } => {}
                    }
                }
                Ok(())
            }
            Ddl::DropDatabase { database, .. } => {
                let catalog = self.snapshot();
                let all = self.subscriptions(&catalog).await?;
                let Some(first) = all.iter().find(|one| one.database == *database) else { return Ok(()) };
                // No statement could reach it afterwards, and its slot would keep the publisher's log for ever.
                let name = catalog.database_by_id(*database).map_or("", |database| database.name.as_str());
                let message =
                    format!("database \"{name}\" is being used by logical replication subscription");
                Err(SqlError::new(SqlState::OBJECT_IN_USE, message)
                    .with_hint(format!("Drop subscription \"{}\" first.", first.name)))
            }
            _ => Ok(()),
        }
    }

    /// The subscriptions of all databases, as the transaction sees them. Earlier releases have left those of dropped
    /// databases behind.
    async fn subscriptions(&mut self, catalog: &CatalogSnapshot) -> Result<Vec<Subscription>> {
        let store = Subscriptions::new(self.client.shared.kv.clone()).beside(self.txn.writing_kv());
        let mut all = self.client.cancel.guard(store.list()).await??;
        all.retain(|one| catalog.database_by_id(one.database).is_some());
        Ok(all)
    }

    /// As in PostgreSQL, REASSIGN OWNED reaches the subscriptions of all databases.
    async fn reassign_subscriptions(
        &mut self,
        from: &[RoleId],
        owner: &str,
        planned: &Arc<PlannedStatement>,
    ) -> Result<()> {
        let catalog = self.snapshot();
        let mut owned = self.subscriptions(&catalog).await?;
        let next = catalog.roles().id_of(owner);
        owned.retain(|one| from.contains(&one.owner_id(&catalog)) && one.owner_id(&catalog) != next);
        let (who, version) =
            (self.client.subscriber(&catalog), self.client.settings.effective().postgres_version);
        let store = Subscriptions::new(self.client.shared.kv.clone());
        for one in owned {
            check_waiver(&who, one.options.needs_no_password)?;
            check_new_owner(&who, &catalog, (&*self.client.database, version), &one, owner)?;
            let txn = self.statement(planned, Vec::new())?.txn.clone();
            let altered = store.alter_in(&*txn, &one, |stored| stored.give_to(&catalog, owner));
            self.client.cancel.guard(altered).await??;
        }
        Ok(())
    }

    async fn refuse_subscription_owner(&mut self, name: &str) -> Result<()> {
        let catalog = self.snapshot();
        let mut owned = self.subscriptions(&catalog).await?;
        owned.retain(|one| one.owner_id(&catalog) == catalog.roles().id_of(name));
        if owned.is_empty() {
            return Ok(());
        }
        let uses: Vec<String> =
            owned.iter().map(|one| format!("owner of subscription {}", one.name)).collect();
        let message = format!("role \"{name}\" cannot be dropped because some objects depend on it");
        Err(SqlError::new(SqlState::DEPENDENT_OBJECTS_STILL_EXIST, message).with_detail(uses.join("\n")))
    }

    /// Stores the id of a role in the records that have only its name. That is right whether or not its renaming commits.
    async fn pin_subscription_owner(&mut self, role: &RoleDesc) -> Result<()> {
        let catalog = self.snapshot();
        let is_named = |one: &Subscription| one.role.is_none() && one.owner == role.name;
        let mut owned = self.subscriptions(&catalog).await?;
        owned.retain(is_named);
        if !owned.is_empty() && !catalog.has(Gate::Sql6) {
            return Err(SqlError::unsupported(
                "renaming the owner of a subscription before the cluster's upgrade is complete",
            ));
        }
        let store = Subscriptions::new(self.client.shared.kv.clone()).beside(self.txn.writing_kv());
        let pin = |stored: &mut Subscription| {
            if is_named(stored) {
                stored.role = Some(role.id);
            }
            Ok(())
        };
        for one in owned {
            self.client.cancel.guard(store.alter(one.database, &one.name, pin)).await??;
        }
        Ok(())
    }
}
