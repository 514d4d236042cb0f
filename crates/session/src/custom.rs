//! Custom plans: plans of a prepared statement for particular values of parameters, or of custom settings.
//!
//! A statement keeps one plan for each order of magnitude of rows that its [conditions](meridian_plan::Probe) select.
//! Most statements have no such condition, and use only their generic plan.

use std::sync::Arc;

use meridian_catalog::CatalogSnapshot;
use meridian_datum::{Datum, SqlError};
use meridian_plan::{CustomSetting, StatementPlan};
use meridian_services::settings::profile::Choice;

use crate::cache::CachedPlan;
use crate::session::Session;

/// Custom plans per statement. Further values get the generic plan.
const PLANS_MAX: usize = 8;

/// Plans by the magnitudes of their probes.
pub(crate) type CustomPlans = Vec<(Vec<Option<u8>>, Arc<CachedPlan>)>;

/// The magnitude of each probe of a plan.
pub(crate) fn magnitudes(
    plan: &CachedPlan,
    snapshot: &CatalogSnapshot,
    values: &[Datum],
    settings: &[CustomSetting],
) -> Vec<Option<u8>> {
    plan.planned.probes.iter().map(|probe| probe.magnitude(snapshot, values, settings)).collect()
}

impl Session {
    /// Chooses the plan for these values. `generic` must be current.
    pub(crate) fn plan_for(
        &self,
        generic: Arc<CachedPlan>,
        values: &[Datum],
    ) -> Result<Arc<CachedPlan>, SqlError> {
        let is_query = matches!(generic.planned.plan, StatementPlan::Query(_) | StatementPlan::Explain(_));
        let varies = is_query && (!values.is_empty() || generic.magnitudes.is_some());
        let Some((parsed, types)) = generic.source.as_ref().filter(|_| varies) else {
            return Ok(generic);
        };
        let choice = self.client.settings.effective().plan_choice;
        if choice == Choice::Generic || self.txn.is_failed() {
            return Ok(generic);
        }
        if choice == Choice::Custom {
            return self.plan_with(parsed, types, values).map(Arc::new);
        }
        let settings = if generic.magnitudes.is_some() {
            self.client.settings.lock().for_estimates()
        } else {
            Vec::new()
        };
        let catalog = self.snapshot();
        let magnitudes = magnitudes(&generic, &catalog, values, &settings);
        if magnitudes.iter().all(Option::is_none) || generic.magnitudes.as_ref() == Some(&magnitudes) {
            return Ok(generic);
        }
        let profile = self.client.settings.effective().profile.clone();
        let mut plans = generic.custom.lock();
        // A custom plan may have read a descriptor or a setting that the generic one has not.
        let private = self.private_catalog();
        plans.retain(|(_, plan)| plan.is_current(&catalog, private.as_ref()));
        if generic.is_planned_under(&profile) {
            plans.retain(|(_, plan)| plan.is_planned_under(&profile));
        }
        if let Some((_, plan)) = plans.iter().find(|(known, _)| *known == magnitudes) {
            return Ok(plan.clone());
        }
        if plans.len() == PLANS_MAX {
            return Ok(generic.clone());
        }
        let plan = Arc::new(self.plan_with(parsed, types, values)?);
        // Settings may have changed what the text means since it was prepared.
        if !plan.has_same_types(&generic) {
            return Ok(generic.clone());
        }
        plans.push((magnitudes, plan.clone()));
        Ok(plan)
    }
}
