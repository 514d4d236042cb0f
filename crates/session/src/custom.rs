//! Custom plans: plans of a prepared statement for particular values of parameters, or of custom settings.
//!
//! A statement keeps one plan for each order of magnitude of rows that its [conditions](meridian_plan::Probe) select.
//! Most statements have no such condition, and use only their generic plan. One whose values rule out many
//! partitions is planned for each execution.

use std::sync::Arc;

use meridian_catalog::{CatalogSnapshot, TableId};
use meridian_datum::{Datum, SqlError};
use meridian_plan::{CustomSetting, StatementPlan};
use meridian_services::settings::profile::Choice;
use meridian_tuning::{shortcut, tunable};

use crate::cache::CachedPlan;
use crate::session::Session;

shortcut! {
    /// A prepared statement has other plans than its generic one, unless a setting decides.
    const CUSTOM_PLANS;
}

tunable! {
    /// Custom plans per statement. Further values get the generic plan.
    const PLANS_MAX: usize = 8, small = 1;

    /// Tables that the values must rule out, so that planning each execution costs less than running the generic plan.
    const PRUNED_MIN: usize = 32, eager = 1;
    /// Executions in a row whose values rule out fewer, after which a statement is no longer planned for them.
    const FUTILE_MAX: u8 = 5, small = 1;
}

/// The values of parameters that a plan is made for.
#[derive(Clone, Copy)]
pub(crate) enum Values<'a> {
    /// They guide the estimates, and the plan is right for all others too.
    Expected(&'a [Datum]),
    /// The plan runs with no others.
    Final(&'a [Datum]),
}

/// The custom plans of a statement.
#[derive(Debug, Default)]
pub(crate) struct CustomPlans {
    /// By the magnitudes of their probes.
    plans: Vec<(Vec<Option<u8>>, Arc<CachedPlan>)>,
    /// The latest executions whose values ruled out too few partitions.
    futile: u8,
}

/// The magnitude of each probe of a plan.
pub(crate) fn magnitudes(
    plan: &CachedPlan,
    snapshot: &CatalogSnapshot,
    values: &[Datum],
    settings: &[CustomSetting],
) -> Vec<Option<u8>> {
    plan.planned.probes.iter().map(|probe| probe.magnitude(snapshot, values, settings)).collect()
}

/// `true` if a plan uses a table with so many partitions that pruning them pays. It counts dependents, which
/// reads no descriptor, and goes down a level only where those are few.
pub(crate) fn has_many_partitions(plan: &CachedPlan, snapshot: &CatalogSnapshot) -> bool {
    let mut tables = plan.planned.uses.iter().filter_map(|id| snapshot.table(TableId(id.0)));
    tables.any(|table| {
        table.partitioning.is_some() && PRUNED_MIN.is_exceeded_by(dependents(snapshot, table.id))
    })
}

/// The dependents of a table and of its partitioned partitions, or any number above [`PRUNED_MIN`] if they are more.
fn dependents(snapshot: &CatalogSnapshot, table: TableId) -> usize {
    let own = snapshot.users(table.into()).len();
    if own > PRUNED_MIN.get() {
        return own;
    }
    let below = snapshot.partitions(table).into_iter().filter(|partition| partition.partitioning.is_some());
    own + below.map(|partition| dependents(snapshot, partition.id)).sum::<usize>()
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
        // A custom plan reads the text again, but a prepared statement keeps its literals as they were first read.
        let keeps_literals = !generic.has_read_clock
            && generic.keeps_literals_under(&self.client.settings.effective().profile);
        if choice == Choice::Generic || self.txn.is_failed() || !keeps_literals {
            return Ok(generic);
        }
        if choice == Choice::Custom {
            return self.plan_with(parsed, types, Values::Final(values)).map(Arc::new);
        }
        if !CUSTOM_PLANS.is_allowed() {
            return Ok(generic);
        }
        let tables = generic.planned.uses.len();
        if !values.is_empty()
            && PRUNED_MIN.is_exceeded_by(tables)
            && !FUTILE_MAX.is_reached_by(generic.custom.lock().futile)
            && generic.is_planned_under(&self.client.settings.effective().profile)
        {
            let plan = self.plan_with(parsed, types, Values::Final(values))?;
            let pays = plan.planned.uses.len() + PRUNED_MIN.get().max(tables / 2) <= tables;
            let mut custom = generic.custom.lock();
            custom.futile = if pays { 0 } else { custom.futile + 1 };
            if plan.has_same_result(&generic) {
                return Ok(Arc::new(plan));
            }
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
        let plans = &mut generic.custom.lock().plans;
        // A custom plan may have read a descriptor or a setting that the generic one has not.
        let private = self.private_catalog();
        plans.retain(|(_, plan)| plan.is_current(&catalog, private.as_ref()));
        if generic.is_planned_under(&profile) {
            plans.retain(|(_, plan)| plan.is_planned_under(&profile));
        }
        if let Some((_, plan)) = plans.iter().find(|(known, _)| *known == magnitudes) {
            return Ok(plan.clone());
        }
        if PLANS_MAX.is_reached_by(plans.len()) {
            return Ok(generic.clone());
        }
        let plan = Arc::new(self.plan_with(parsed, types, Values::Expected(values))?);
        // Settings may have changed what the text means since it was prepared.
        if !plan.has_same_result(&generic) {
            return Ok(generic.clone());
        }
        plans.push((magnitudes, plan.clone()));
        Ok(plan)
    }
}
