//! Lets GRANT, REVOKE, OWNER TO and COMMENT pass a lone statement that builds on scaffolds.
//!
//! Such a statement keeps its claims for hours, as a block does. So its job lists the tables that it has claimed, and an
//! annotation of these takes no lock. The statement then runs again, with the scaffolds that it has built.

use std::collections::BTreeSet;

use bytes::Bytes;
use meridian_catalog::{CatalogChange, CatalogSnapshot, Hold, JobWork, TableId};
use meridian_datum::Result;
use meridian_exec::table::held_by_job;
use prost::Message;

use crate::DdlServices;
use crate::jobs::POLL_INTERVAL;
use crate::jobs::crew::decode;

/// The tables that a change only annotates.
#[derive(Clone, Default)]
pub struct Passage {
    /// A lone statement has claimed them, so the change does not lock their claims.
    pub(crate) passed: Vec<TableId>,
    /// No job has listed them so far.
    pub(crate) pending: Vec<TableId>,
}

/// The plan of a lone statement's job. That of a block's job is empty. Tags are frozen.
#[derive(Message)]
struct Claimed {
    #[prost(uint32, repeated, tag = "1")]
    tables: Vec<u32>,
}

pub(super) fn plan(claimed: &BTreeSet<TableId>) -> Bytes {
    Claimed { tables: claimed.iter().map(|id| id.0).collect() }.encode_to_vec().into()
}

impl DdlServices {
    /// `true` if the statement is the only one of its transaction.
    pub(super) fn is_lone(&self) -> bool {
        self.is_last && self.scaffolding.may_wait
    }

    /// Notes tables that a statement claims, if it is the only one of its transaction.
    pub(crate) fn note_claimed(&self, tables: impl IntoIterator<Item = TableId>) {
        if let Some(scaffolds) = self.scaffolding.block.as_ref().filter(|_| self.is_lone()) {
            scaffolds.0.lock().claimed.extend(tables);
        }
    }

    /// The services for a statement's changes to `catalog`. They know which claims these changes pass.
    pub(crate) async fn passing(
        &self,
        changes: &[CatalogChange],
        catalog: &CatalogSnapshot,
    ) -> Result<Box<DdlServices>> {
        let mut services = Box::new(self.clone());
        // A job's own steps change their tables without an annotation, and must wait.
        if self.planned_on.is_none() {
            return Ok(services);
        }
        let mut annotated = Vec::new();
        for change in changes {
            if let CatalogChange::ReplaceTable(new) = change
                && catalog.table(new.id).is_some_and(|old| new.is_annotation_of(old))
                && self.block.as_ref().is_none_or(|draft| !draft.lock().has_claimed(new.id))
            {
                annotated.push(new.id);
            }
        }
        if !annotated.is_empty() {
            let claimed = self.claimed_by_others(catalog).await?;
            let (passed, pending): (Vec<TableId>, Vec<TableId>) =
                annotated.into_iter().partition(|id| claimed.contains(id));
            services.scaffolding.passage = Passage { passed, pending };
        }
        Ok(services)
    }

    /// Runs beside a wait for claims. A lone statement takes its claims a little before its job lists them.
    ///
    /// # Errors
    /// A conflict once a job lists a pending table. The annotation is then planned again, and passes. It never succeeds.
    pub(crate) async fn watch_pending_tables(&self) -> Result<()> {
        let pending = &self.scaffolding.passage.pending;
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            let catalog = self.catalog.latest();
            let claimed = self.claimed_by_others(&catalog).await?;
            if let Some(id) = pending.iter().find(|id| claimed.contains(*id)) {
                self.cancel.guard(self.await_newest_catalog()).await??;
                return Err(held_by_job(&catalog.describe_held(Hold::Extends(*id))));
            }
        }
    }

    /// The tables that the lone statements of other sessions have claimed.
    async fn claimed_by_others(&self, catalog: &CatalogSnapshot) -> Result<BTreeSet<TableId>> {
        let mut claimed = BTreeSet::new();
        if catalog.scaffolded().next().is_none() {
            return Ok(claimed);
        }
        let own = self.scaffolding.block.as_ref().and_then(|scaffolds| scaffolds.job());
        let jobs = self.cancel.guard(self.jobs()).await??;
        for job in jobs {
            if job.work == JobWork::Scaffold && !job.state.is_over() && Some(job.id) != own {
                claimed.extend(decode::<Claimed>(job.plan)?.tables.into_iter().map(TableId));
            }
        }
        Ok(claimed)
    }
}
