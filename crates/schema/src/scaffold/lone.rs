//! Runs CREATE INDEX or ALTER TABLE without a transaction, by the method that [`Site::choose`] picks.

use std::sync::Arc;

use meridian_catalog::TableRef;
use meridian_datum::{Result, SqlError};
use meridian_exec::table::check_writable;
use meridian_plan::PlannedStatement;
use meridian_plan::ddl::{Ddl, needs_transaction};

use super::Chosen;
use super::method::{JobKind, Method, Site, actions_of};
use crate::{DdlServices, constrain, foreign_key, index, replace, rewrite};

impl DdlServices {
    /// Returns when the change is in force, or undone.
    pub(crate) async fn change_table_alone(
        &self,
        ddl: &Ddl,
        table: &TableRef,
        planned: &Arc<PlannedStatement>,
    ) -> Result<()> {
        check_writable(table)?;
        if needs_transaction(table, actions_of(ddl)) {
            return Err(SqlError::internal("this statement runs in the session's transaction"));
        }
        let Chosen { alteration, method, .. } = self.choose_alone(ddl, table, planned).await?;
        if let Some(indexed) = foreign_key::make_finders(self, table, &alteration).await? {
            return Box::pin(self.change_table_alone(ddl, &indexed, planned)).await;
        }
        match method {
            Method::Direct => self.change(alteration.changes(self, table).await?).await.map(drop),
            Method::Job(JobKind::Indexes) => index::build(self, table, alteration).await,
            Method::Job(JobKind::Constraints) => constrain::online(self, table, alteration, planned).await,
            Method::Job(JobKind::Successor) => replace::online(self, table, &alteration, planned).await,
            Method::Locking(obstacle) => {
                self.refuse_locking(table, &obstacle)?;
                self.announce_locking(table, &obstacle).await?;
                rewrite::online(self, table, alteration, planned).await
            }
            Method::Scaffold(_) => unreachable!("only a block has scaffolds"),
        }
    }

    /// Drafts the change on a snapshot of its own, which ends before a job begins.
    async fn choose_alone(
        &self,
        ddl: &Ddl,
        table: &TableRef,
        planned: &Arc<PlannedStatement>,
    ) -> Result<Chosen> {
        let statement = self.reading(planned).await?;
        let site = Site {
            services: self,
            statement: &statement,
            committed: &statement.catalog,
            scaffolded: Vec::new(),
            host: table.clone(),
            is_locked: false,
        };
        site.choose(ddl, table.clone()).await
    }
}
