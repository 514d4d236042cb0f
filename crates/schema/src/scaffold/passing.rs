//! Lets GRANT, REVOKE, OWNER TO and COMMENT pass a lone statement that builds on scaffolds.
//!
//! Such a statement keeps its claims for hours, as a block does. So its job lists the tables that it has claimed, and an
//! annotation of these takes no lock. The statement then runs again, with the scaffolds that it has built.

use std::collections::BTreeSet;

use bytes::Bytes;
use meridian_catalog::{CatalogChange, CatalogSnapshot, JobWork, TableId};
use meridian_datum::Result;
use prost::Message;

use crate::DdlServices;
use crate::jobs::crew::decode;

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
    /// Notes tables that a statement claims, if it is the only one of its transaction.
    pub(crate) fn note_claimed(&self, tables: impl IntoIterator<Item = TableId>) {
        if let Some(scaffolds) =
            self.scaffolding.block.as_ref().filter(|_| self.is_last && self.scaffolding.may_wait)
        {
            scaffolds.0.lock().claimed.extend(tables);
        }
    }

    /// The tables that the changes only annotate, and that a lone statement has claimed.
    pub(crate) async fn passed_tables(
        &self,
        changes: &[CatalogChange],
        catalog: &CatalogSnapshot,
    ) -> Result<Vec<TableId>> {
        // A job's own steps change their tables without an annotation, and must wait.
        if self.planned_on.is_none() || catalog.scaffolded().next().is_none() {
            return Ok(Vec::new());
        }
        let annotated = changes.iter().filter_map(|change| match change {
            CatalogChange::ReplaceTable(new) => catalog.table(new.id).filter(|old| new.is_annotation_of(old)),
            _ => None,
        });
        let (mut tables, mut claimed): (Vec<TableId>, _) =
            (annotated.map(|table| table.id).collect(), BTreeSet::new());
        if !tables.is_empty() {
            let jobs = self.cancel.guard(self.jobs()).await??;
            for job in jobs.into_iter().filter(|job| job.work == JobWork::Scaffold && !job.state.is_over()) {
                claimed.extend(decode::<Claimed>(job.plan)?.tables);
            }
        }
        tables.retain(|id| claimed.contains(&id.0));
        Ok(tables)
    }
}
