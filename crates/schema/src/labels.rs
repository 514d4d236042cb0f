//! New labels of enums pass every hold, so a job may meet a row with a label that its catalog lacks.

use std::sync::Arc;

use meridian_datum::Result;
use meridian_exec::{contained, sql_error};

use crate::DdlServices;
use crate::jobs::Directive;

/// Runs a job's work on rows. If that fails at a value, and an enum has got labels since the work began, it goes on
/// from its checkpoint with those labels.
pub(crate) async fn with_new_labels<F>(
    services: &DdlServices,
    work: impl Fn(DdlServices) -> F,
) -> Result<Directive>
where
    F: Future<Output = Result<Directive>> + Send,
{
    let mut services = services.clone();
    loop {
        let subject = services.scaffolding.subject.clone();
        let known =
            subject.as_ref().map_or_else(|| services.catalog.latest(), |(catalog, _)| catalog.clone());
        let error = match contained(Box::pin(work(services.clone()))).await {
            Err(error) if ["22", "XX"].iter().any(|class| error.state.code().starts_with(class)) => error,
            ended => return ended,
        };
        let newer = services.catalog.acquire().await.map_err(sql_error)?.snapshot().clone();
        let Some(catalog) = known.with_labels_of(&newer).map(Arc::new) else { return Err(error) };
        services.scaffolding.subject =
            subject.map(|(_, table)| (catalog.clone(), catalog.with_own_types(&table)));
    }
}
