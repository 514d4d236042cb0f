//! Statements that change the owners, privileges and comments of large objects.

use std::sync::Arc;

use meridian_datum::SqlError;
use meridian_exec::large_object::{alter, check_unused, drop_owned, reassign};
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

    /// Does for large objects what a statement about roles does for descriptors.
    pub(crate) async fn include_large_objects(
        &mut self,
        ddl: &Ddl,
        planned: &Arc<PlannedStatement>,
    ) -> Result<(), SqlError> {
        match ddl {
            Ddl::DropOwned { roles, .. } => drop_owned(&self.statement(planned, Vec::new())?, roles).await,
            Ddl::ChangeOwner { from, owner, .. } if !from.is_empty() => {
                reassign(&self.statement(planned, Vec::new())?, from, owner).await
            }
            Ddl::Roles(changes) => {
                for change in changes {
                    let RoleChange::Drop { name } = change else { continue };
                    let had_run = self.txn.attempt.has_run;
                    let txn = self.statement(planned, Vec::new())?.txn.clone();
                    // The check is no earlier statement, after which the change could not wait for a job.
                    self.txn.attempt.has_run = had_run;
                    check_unused(&*txn, &self.client.cancel, &self.snapshot(), name).await?;
                }
                Ok(())
            }
            _ => Ok(()),
        }
    }
}
