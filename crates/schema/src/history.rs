//! Adds each schema change to the history that `meridian.schema_changes` shows, and trims that history.

use futures::future::BoxFuture;
use meridian_catalog::{CatalogChange, JobState, JobWork, SchemaChange};
use meridian_datum::Result;
use meridian_exec::sql_error;
use meridian_kv_api::{Kv, KvTxn, ReadBound, ReadOnlyOptions, write_blindly};
use meridian_tuning::tunable;
use meridian_types::Gate;

use crate::{DdlServices, catalog_error};

/// Bytes of a statement that are kept.
const STATEMENT_BYTES_MAX: usize = 1024;
tunable! {
    /// Rows that one transaction deletes.
    pub(crate) const TRIMMED_ROWS: usize = 1_000, small = 2;
}

impl DdlServices {
    /// Adds their record to changes that complete a statement or its job. The other steps of a job get none.
    pub(crate) async fn recorded(&self, mut changes: Vec<CatalogChange>) -> Result<Vec<CatalogChange>> {
        if !self.keeps_history() || !changes.iter().any(changes_schema) {
            return Ok(changes);
        }
        let job = changes.iter().find_map(|change| match change {
            CatalogChange::SetJob(job) if !matches!(job.work, JobWork::Clean { .. }) => Some(job),
            _ => None,
        });
        let now = self.timestamp()?;
        let (id, text, started, session) = match job {
            // Partitioned DML only marks its table.
            Some(job)
                if job.state == JobState::Succeeded
                    && !matches!(job.work, JobWork::PartitionedDml { .. }) =>
            {
                (job.id.get(), job.statement.as_str().into(), job.started.unwrap_or(now), &job.session)
            }
            None if self.planned_on.is_some() => {
                // A statement in a routine has no text of its own.
                let of_client = || self.block.as_ref().and_then(|_| self.session.current_query());
                let own = Some(self.statement_text.clone()).filter(|text| !text.is_empty());
                let Some(text) = own.or_else(of_client) else { return Ok(changes) };
                let id = self.cluster.allocate_id("job").await.map_err(sql_error)?;
                (id, text, self.kv.now().map_err(sql_error)?.earliest(), &self.mandate)
            }
            _ => return Ok(changes),
        };
        let text: std::sync::Arc<str> = text;
        let statement = meridian_plan::without_passwords(&text);
        // A table that is made or dropped is the subject, rather than those that its foreign keys connect it with.
        let tables = changes.iter().filter_map(|change| match change {
            CatalogChange::CreateTable(table) => Some((false, &table.name)),
            CatalogChange::ReplaceTable(table) => Some((table.dropped_at.is_none(), &table.name)),
            _ => None,
        });
        let subject = tables.min_by_key(|(is_altered, _)| *is_altered);
        let record = SchemaChange {
            id,
            statement: statement[..statement.floor_char_boundary(STATEMENT_BYTES_MAX)].to_owned(),
            table_name: subject.map(|(_, name)| name.clone()).unwrap_or_default(),
            user: session.user.clone(),
            database: session.database.clone(),
            started: started.as_nanos(),
            finished: now.as_nanos(),
        };
        changes.push(CatalogChange::Record(Box::new(record)));
        Ok(changes)
    }

    /// The services for a step that only prepares a statement's change, or takes it back.
    pub(crate) fn unrecorded(&self) -> DdlServices {
        DdlServices { statement_text: "".into(), ..self.clone() }
    }

    /// Dates the records of a block that needs no activation, and so takes effect with its commit.
    pub(crate) async fn date_records(&self, txn: &dyn KvTxn, version: u64) -> Result<()> {
        if !self.keeps_history() {
            return Ok(());
        }
        SchemaChange::set_time(txn, version, self.timestamp()?).await.map_err(catalog_error)
    }

    fn keeps_history(&self) -> bool {
        self.catalog.latest().has(Gate::Migrations4)
    }
}

fn changes_schema(change: &CatalogChange) -> bool {
    !matches!(
        change,
        CatalogChange::RemoveTable(_)
            | CatalogChange::SetStatistics(..)
            | CatalogChange::SetJob(_)
            | CatalogChange::BeginChangeLog
            | CatalogChange::Upgrade(_)
    )
}

/// Deletes the changes that are beyond the retention.
///
/// # Errors
/// Those of the store.
pub fn trim_history(kv: &dyn Kv) -> BoxFuture<'_, Result<()>> {
    Box::pin(async move {
        let now = kv.trusted_time().map_err(sql_error)?;
        let snapshot =
            kv.begin_read_only(ReadOnlyOptions { bound: ReadBound::Strong, single_operation: false });
        let expired = SchemaChange::expired(&*snapshot, now).await.map_err(catalog_error)?;
        for some in expired.chunks(TRIMMED_ROWS.piece_of(expired.len())) {
            write_blindly(kv, some).await.map_err(sql_error)?;
        }
        Ok(())
    })
}
