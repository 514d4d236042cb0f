//! Keeps a session's writes from the portals that were bound before them.
//!
//! PostgreSQL starts a query at Bind. Here it starts at Execute, which nearly always follows at once. If a write comes
//! in between, the query starts before that write, and is an open cursor from then on.

use std::collections::BTreeSet;

use async_trait::boxed;
use meridian_datum::SqlError;
use meridian_plan::session::SessionStatement;
use meridian_plan::{PlannedStatement, StatementPlan};

use crate::api::ResultSink;
use crate::cache::CachedPlan;
use crate::run::portal::{Portal, PortalState, Suspension};
use crate::run::replan::plan_again;
use crate::session::Session;
use crate::txn::journal::{Call, Request};

fn may_write(planned: &PlannedStatement) -> bool {
    match &planned.plan {
        _ if planned.is_read_only => false,
        StatementPlan::Session(command) => matches!(
            **command,
            SessionStatement::Do { .. }
                | SessionStatement::Call { .. }
                | SessionStatement::Execute { .. }
                | SessionStatement::Declare { .. }
                | SessionStatement::Copy(_)
                | SessionStatement::SetConstraints { .. }
                | SessionStatement::LargeObjects { .. }
        ),
        _ => true,
    }
}

impl Portal {
    /// `true` for a query of present rows that has not started. One with effects or locks does not count, because the
    /// client may never execute it.
    fn awaits_start(&self) -> bool {
        let planned = &self.plan.planned;
        matches!(self.state, PortalState::New)
            && matches!(planned.plan, StatementPlan::Query(_) | StatementPlan::PointSelect(_))
            && planned.is_read_only
            && !planned.has_effects
            && (!planned.uses.is_empty() || planned.runs_routines)
            && planned.as_of.is_none()
            && !self.prepared.parsed.as_ref().is_some_and(|parsed| parsed.has_past_queries())
    }
}

impl Session {
    /// Refuses to start a portal whose text no longer means the objects that it was bound to. A plan is made again for
    /// another `search_path` or role, and would silently read or write namesakes.
    pub(crate) fn check_bound_objects(&self, bound: &CachedPlan) -> Result<(), SqlError> {
        if bound.is_late
            || self.txn.is_failed()
            || bound.is_on_path(&self.client.settings.effective().profile)
        {
            return Ok(());
        }
        let Some(fresh) = plan_again(self, bound)? else { return Ok(()) };
        let objects = |plan: &CachedPlan| plan.planned.uses.iter().copied().collect::<BTreeSet<_>>();
        if objects(&fresh) == objects(bound) {
            return Ok(());
        }
        Err(SqlError::unsupported(
            "starting a portal under a search_path or role that gives it other objects",
        )
        .with_hint("Bind the statement again after the change."))
    }

    /// `true` if a portal that is executed later could show this statement's writes.
    #[inline]
    pub(super) fn overtakes_portal(&self, planned: &PlannedStatement) -> bool {
        self.portals.any(Portal::awaits_start)
            && (self.txn.is_explicit() || self.txn.has_more)
            && !self.txn.is_failed()
            && may_write(planned)
    }

    /// Starts the bound queries without sending a row. Each start is a step, so a replay repeats it before the `write`.
    #[boxed]
    pub(super) async fn start_portals(
        &mut self,
        write: &mut Call,
        sink: &mut dyn ResultSink,
    ) -> Result<(), SqlError> {
        let bound = self.portals.all().filter(|(_, portal)| portal.awaits_start());
        let mut names: Vec<String> = bound.map(|(name, _)| name.to_owned()).collect();
        names.sort_unstable();
        for name in names {
            let Some(portal) = self.portals.remove(&name) else { continue };
            let mut call = Call::new(portal.plan.clone(), portal.params.clone(), portal.rows.clone());
            let (prepared, serial) = (portal.prepared.clone(), portal.serial);
            call.suspends = Some(Box::new(Suspension { name: name.clone(), max_rows: 0, prepared, serial }));
            if let Err(error) = self.start_portal(call, sink).await {
                // The write does not run, so the portal can still start after a ROLLBACK TO.
                self.portals.insert(&name, portal);
                return Err(error);
            }
        }
        // A retry among those steps may have leased a newer catalog.
        write.refresh(self)
    }

    async fn start_portal(&mut self, mut call: Call, sink: &mut dyn ResultSink) -> Result<(), SqlError> {
        self.check_bound_objects(&call.plan)?;
        call.refresh(self)?;
        call.plan = self.plan_for(call.plan.clone(), &call.params)?;
        Box::pin(self.submit(Request::Run(call), sink)).await.map(drop)
    }
}
