//! What surrounds a client's statement with all of its attempts: the audit log, statistics and round trips.

use std::sync::Arc;
use std::time::Instant;

use meridian_datum::SqlError;
use meridian_plan::CommandTag;
use meridian_services::results::Reason;

use crate::api::{Flow, ResultSink};
use crate::cache::CachedPlan;
use crate::protocol::extended::unknown_portal;
use crate::session::Session;
use crate::txn::journal::{Call, Request};
use crate::{audit, trips};

/// A statement or a fetch under way.
pub(super) struct Meter {
    pub(super) plan: Arc<CachedPlan>,
    /// `None` for a later fetch from a portal.
    audited: Option<audit::Begun>,
    /// `None` for a command, which has no statistics.
    begun: Option<Instant>,
    is_of_portal: bool,
}

impl Session {
    /// # Errors
    /// The statement is audited, and the log is stalled.
    pub(super) fn start_meter(&mut self, request: &Request) -> Result<Option<Meter>, SqlError> {
        let (plan, audited, is_of_portal) = match request {
            Request::Run(Call { plan, suspends, .. }) => {
                let audited = audit::begin(self, &plan.planned, || plan.text())?;
                trips::begin_command(self, plan);
                (plan.clone(), Some(audited), suspends.is_some())
            }
            Request::Fetch { portal, .. } => {
                trips::begin_fetch(&self.client);
                (self.portals.get(portal).ok_or_else(|| unknown_portal(portal))?.plan.clone(), None, true)
            }
            _ => return Ok(None),
        };
        self.client.clock.last_shape = None;
        let begun = plan.shape.is_some().then(|| self.client.clock.begin_run());
        Ok(Some(Meter { plan, audited, begun, is_of_portal }))
    }

    /// Returns the statement's result, unless a round trip was forbidden. Its answer began at `start`.
    pub(super) fn stop_meter(
        &mut self,
        Meter { plan, audited, begun, is_of_portal }: Meter,
        result: Result<Flow, SqlError>,
        start: u64,
        sink: &mut dyn ResultSink,
    ) -> Result<Flow, SqlError> {
        let result = match self.copy {
            // A COPY is checked when its data has ended.
            Some(_) => result,
            None => trips::check_statement(&mut self.client, &self.txn, &plan, result, start, sink),
        };
        if let (Some(shape), Some(begun)) = (&plan.shape, begun) {
            let other =
                self.client.shared.statistics.of_other_application(shape, &self.client.clock.application);
            let (shape, is_call) = (other.as_ref().unwrap_or(shape), audited.is_some());
            let took = self.client.clock.end_run(begun, shape, self.txn.open());
            shape.note(&result, is_call, self.client.clock.row_count, took);
            shape.note_under(plan.counts.as_deref(), &result, is_call, took, self.client.clock.started);
            if is_of_portal {
                shape.results.set_reason(Some(Reason::Portal));
            }
        }
        if let Some(audited) = audited {
            audit::end(&self.client, audited, result.as_ref().err(), matches!(result, Ok(Flow::CopyIn)));
        }
        // Other changes of the name count from the next request on.
        if matches!(plan.planned.tag, CommandTag::Plain("SET" | "RESET"))
            && let Ok((_, name)) = self.client.settings.lock().show("application_name")
        {
            self.client.clock.application = name;
        }
        result
    }
}
