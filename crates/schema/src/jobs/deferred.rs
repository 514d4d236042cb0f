//! Statements that are queued as jobs, by AT TIMESTAMP or `schema_change_mode = 'async'`.
//!
//! Such a job holds nothing until it starts. It is then planned and authorized again, and must find the same tables.

use std::collections::BTreeMap;

use futures::future::BoxFuture;
use meridian_catalog::{CatalogSnapshot, Job, JobWork};
use meridian_datum::{Result, SqlError, SqlState};
use meridian_keys::JobId;
use meridian_plan::ddl::Ddl;
use meridian_types::Timestamp;
use prost::Message;

use super::crew::decode;
use crate::DdlServices;

/// The plan of a deferred statement. That of an earlier release is empty. Tags are frozen.
#[derive(Message)]
struct Subjects {
    /// The names of the tables that the statement would have altered when it was queued, by id.
    #[prost(btree_map = "uint32, string", tag = "1")]
    tables: BTreeMap<u32, String>,
}

impl Subjects {
    fn of(ddl: &Ddl, catalog: &CatalogSnapshot) -> Subjects {
        let tables = ddl.altered_tables().into_iter().filter_map(|id| catalog.table(id));
        Subjects { tables: tables.map(|table| (table.id.0, table.name.clone())).collect() }
    }
}

impl DdlServices {
    /// Queues the current statement as a job, to run at `start_at` or as soon as a node adopts it.
    pub fn defer<'a>(&'a self, ddl: &'a Ddl, start_at: Option<Timestamp>) -> BoxFuture<'a, Result<JobId>> {
        Box::pin(async move {
            let table_name = match ddl {
                Ddl::AlterTable { table, .. } | Ddl::CreateIndex { table, .. } => table.name.as_str(),
                Ddl::DropIndex { indexes } => indexes.first().map_or("", |(table, _)| table.name.as_str()),
                _ => "",
            };
            let plan = Subjects::of(ddl, &self.catalog.latest()).encode_to_vec().into();
            let queued = self.queued(JobWork::Statement, None, table_name, &self.statement_text).await?;
            self.put_job(&Job { start_at, plan, ..queued }).await
        })
    }

    /// Refuses a deferred statement whose text has come to name another table.
    ///
    /// # Errors
    /// 55000 for such a statement.
    pub fn check_deferred(&self, ddl: &Ddl, catalog: &CatalogSnapshot) -> Result<()> {
        let Some(plan) = self.statement_job.as_ref().and_then(|job| Some(job.lock().as_ref()?.plan.clone()))
        else {
            return Ok(());
        };
        let (then, now) = (decode::<Subjects>(plan)?.tables, Subjects::of(ddl, catalog).tables);
        let is_lost = |name: &String| then.iter().any(|(id, old)| old == name && !now.contains_key(id));
        let Some((_, name)) = now.iter().find(|(id, name)| !then.contains_key(*id) && is_lost(name)) else {
            return Ok(());
        };
        let message = format!("table \"{name}\" is another one than when the statement was queued");
        Err(SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
            .with_hint("Run the statement again."))
    }
}

/// `true` for an asynchronous statement while an earlier one on its table has not begun its change. From then on the
/// earlier one's holds keep the order.
pub(super) fn has_predecessor(job: &Job, jobs: &[Job]) -> bool {
    let is_pending =
        |job: &Job| job.work == JobWork::Statement && job.start_at.is_none() && !job.state.is_over();
    let is_earlier = |other: &Job| is_pending(other) && (other.created, other.id) < (job.created, job.id);
    is_pending(job) && jobs.iter().any(|other| is_earlier(other) && share_a_table(job, other))
}

fn share_a_table(one: &Job, other: &Job) -> bool {
    let tables = |job: &Job| decode::<Subjects>(job.plan.clone()).map(|plan| plan.tables).unwrap_or_default();
    let (ones, others) = (tables(one), tables(other));
    if ones.is_empty() || others.is_empty() {
        // A job of an earlier release has only its table's name.
        return !one.table_name.is_empty()
            && (&one.session.database, &one.table_name) == (&other.session.database, &other.table_name);
    }
    ones.keys().any(|id| others.contains_key(id))
}
