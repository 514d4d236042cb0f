//! `CREATE DATABASE ... TEMPLATE`: a restore of the template's present under another name.

use std::collections::BTreeMap;

use futures::future::BoxFuture;
use meridian_backup::{RestorePlan, Scope};
use meridian_catalog::{CatalogChange, DatabaseId, Hint, JobPhase, JobWork, Notes, Part};
use meridian_datum::{Result, SqlError, SqlState};

use crate::DdlServices;

/// The hints that a copy does not take from its template. Jobs store their values in this order, so new ones go last.
const OWN_HINTS: [Hint; 6] =
    [Hint::Closed, Hint::Connections, Hint::Settings, Hint::Template, Hint::WholeLog, Hint::DenseIds];

impl DdlServices {
    /// Copies a database as it is now. Its sessions may go on.
    pub(crate) fn copy_database(
        &self,
        template: DatabaseId,
        name: &str,
        owner: Option<&str>,
        hints: &BTreeMap<(Part, Hint), String>,
    ) -> BoxFuture<'_, Result<()>> {
        let mut plan = RestorePlan {
            kind: Scope::DATABASES,
            objects: vec![template.0],
            name: Some(name.to_owned()),
            owner: owner.map_or_else(|| self.owner.to_string(), str::to_owned),
            of_copy: OWN_HINTS
                .map(|hint| hints.get(&(Part::Whole, hint)).cloned().unwrap_or_default())
                .into(),
            ..RestorePlan::default()
        };
        Box::pin(async move {
            self.session.settle_sequences(Some(template)).await;
            let now = self.timestamp()?;
            self.wait_until(now).await?;
            if self.catalog.at(now).await.map_err(crate::catalog_error)?.database_by_id(template).is_none() {
                return Err(meridian_exec::outdated_plan());
            }
            plan.moment = now.as_nanos();
            let queued = self.queued(JobWork::Restore, None, "", &self.statement_text).await?;
            self.run_apart(queued, JobPhase::Restore, plan.to_bytes()).await.map(drop)
        })
    }
}

/// Gives the copy its own owner and hints, and none of the template's privileges or comment.
pub(super) fn make_own(changes: &mut [CatalogChange], plan: &RestorePlan) -> Result<()> {
    for change in changes {
        match change {
            CatalogChange::CreateDatabase(copy) => {
                copy.owner.clone_from(&plan.owner);
                let Notes { comments, grants, hints, .. } = &mut copy.notes;
                comments.clear();
                grants.clear();
                hints.retain(|(_, hint), _| !OWN_HINTS.contains(hint));
                let own = OWN_HINTS.into_iter().zip(&plan.of_copy).filter(|(_, value)| !value.is_empty());
                hints.extend(own.map(|(hint, value)| ((Part::Whole, hint), value.clone())));
            }
            CatalogChange::ReplaceDatabase(other) => {
                let message = format!("database \"{}\" already exists", other.name);
                return Err(SqlError::new(SqlState::DUPLICATE_DATABASE, message));
            }
            _ => {}
        }
    }
    Ok(())
}
