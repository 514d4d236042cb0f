//! Statements that change the owners, privileges and comments of large objects.

use std::sync::Arc;

use meridian_datum::SqlError;
use meridian_exec::large_object::{alter, check_unused, drop_owned, reassign};
use meridian_kv_api::{Locking, ReadBound, ReadOnlyOptions};
use meridian_plan::PlannedStatement;
use meridian_plan::ddl::Ddl;
use meridian_plan::role::RoleChange;
use meridian_plan::session::LargeObjectChange;
use meridian_services::modes::read_only_violation;
use meridian_services::unattended::write_placeholder;

use crate::session::Session;

impl Session {
    /// Runs ALTER, COMMENT, GRANT or REVOKE.
    pub(crate) async fn alter_large_objects(
        &mut self,
        oids: &[u32],
        change: &LargeObjectChange,
        tag: &'static str,
    ) -> Result<(), SqlError> {
        self.client.adopt_read_only(&mut self.txn);
        if self.txn.open().is_some_and(|t| t.modes.read_only) {
            return Err(read_only_violation(tag));
        }
        let statement = self.statement(&Arc::new(write_placeholder()), Vec::new())?;
        for oid in oids {
            alter(&statement, *oid, change).await?;
        }
        Ok(())
    }

    /// Does for large objects what a statement about roles does for descriptors. `is_part`: it runs in the transaction.
    pub(crate) async fn include_large_objects(
        &mut self,
        ddl: &Ddl,
        planned: &Arc<PlannedStatement>,
        is_part: bool,
    ) -> Result<(), SqlError> {
        match ddl {
            Ddl::DropOwned { roles, .. } => drop_owned(&self.statement(planned, Vec::new())?, roles).await,
            Ddl::ChangeOwner { from, owner, .. } if !from.is_empty() => {
                reassign(&self.statement(planned, Vec::new())?, from, owner).await
            }
            Ddl::Roles(changes) => {
                for change in changes {
                    let RoleChange::Drop { name } = change else { continue };
                    let txn = if is_part {
                        self.statement(planned, Vec::new())?.txn.clone()
                    } else {
                        self.client
                            .shared
                            .kv
                            .begin_read_only(ReadOnlyOptions {
                                bound: ReadBound::Strong,
                                single_operation: false,
                            })
                            .into()
                    };
                    // A block's snapshot may be old, and its commit far off.
                    let locking = if is_part { Locking::SHARED } else { Locking::PLAIN };
                    check_unused(&*txn, &self.client.cancel, &self.snapshot(), name, locking).await?;
                }
                Ok(())
            }
            _ => Ok(()),
        }
    }
}
