//! The session's side of the [retry loop](crate::txn::retry): runs recorded steps again, and then the work that met
//! the conflict.

use std::sync::Arc;

use futures::future::BoxFuture;
use meridian_datum::SqlError;
use meridian_exec::copy::CopyIn;

use crate::api::{CommandTag, Flow, ResultSink};
use crate::cache::CachedPlan;
use crate::copy::KeptCopy;
use crate::extended::unknown_portal;
use crate::portal::{Portal, Unopened};
use crate::recording::Tried;
use crate::session::Session;
use crate::several::QueryString;
use crate::simple::Simple;
use crate::txn::Txn;
use crate::txn::journal::{Action, Call, LoneStep, Step};
use crate::txn::retry::{Driver, Restart, RetryContext, retry};
use crate::volatile::Seed;

/// The work that met a conflict. Each attempt runs it after the journal's steps.
pub(crate) enum Work<'a> {
    /// The only statement of a query string outside a block, with its commit.
    Autocommit(&'a mut Simple),
    /// The only Execute of an implicit transaction. It `commits` too once Sync has arrived.
    Lone {
        step: &'a mut LoneStep,
        commits: bool,
    },
    /// The statements of a query string from index `first` to the end of their transaction.
    Several {
        query: &'a mut QueryString,
        first: usize,
    },
    /// A statement of a transaction that keeps a journal.
    Step(Call),
    /// A fetch from a portal. `opens` is set for the portal's first fetch.
    Fetch {
        name: &'a str,
        max_rows: u32,
        opens: Option<Unopened>,
        plan: Arc<CachedPlan>,
    },
    /// A COPY FROM STDIN that awaits more data. The retry replaces `input`.
    CopyData {
        kept: &'a KeptCopy,
        input: &'a mut CopyIn,
    },
    /// A COPY FROM STDIN whose data is complete. The retry sets `rows`.
    CopyDone {
        kept: &'a KeptCopy,
        rows: &'a mut u64,
    },
    Commit,
    /// The login triggers, with their commit.
    Login,
}

impl Work<'_> {
    fn restart(&self) -> Restart {
        match self {
            Work::Autocommit(_) | Work::Lone { .. } | Work::Several { .. } | Work::Login => {
                Restart::FromScratch
            }
            Work::Step(_)
            | Work::Fetch { .. }
            | Work::CopyData { .. }
            | Work::CopyDone { .. }
            | Work::Commit => Restart::Replay,
        }
    }

    fn plan(&self) -> Option<&CachedPlan> {
        match self {
            Work::Autocommit(statement) => Some(&statement.plan),
            Work::Lone { step, .. } => Some(step.request.plan()),
            Work::Step(Call { plan, .. }) | Work::Fetch { plan, .. } => Some(plan),
            Work::CopyData { kept, .. } | Work::CopyDone { kept, .. } => Some(&kept.call.plan),
            Work::Several { .. } | Work::Commit | Work::Login => None,
        }
    }

    /// Sequence values are tracked from the start of a statement. Work that spans several statements or messages draws
    /// new ones.
    fn reuses_sequence_values(&self) -> bool {
        matches!(self, Work::Autocommit(_) | Work::Lone { .. } | Work::Step(_) | Work::Fetch { .. })
    }
}

impl Session {
    /// Enters the retry loop after `work` has met `conflict`. `output` is the sink position at which its answer began.
    /// The future is boxed, so that it adds nothing to the futures of first attempts.
    #[cold]
    pub(crate) fn retry<'a>(
        &'a mut self,
        conflict: SqlError,
        work: Work<'a>,
        output: Option<u64>,
        sink: &'a mut dyn ResultSink,
    ) -> BoxFuture<'a, Result<Flow, SqlError>> {
        Box::pin(async move {
            let restart = work.restart();
            let mut driver = Rerun { session: self, work, portals: Vec::new(), last_tag: None };
            retry(&mut driver, conflict, restart, output, sink).await
        })
    }

    /// Runs a recorded call again, with a new plan if the catalog has changed.
    pub(crate) async fn replay_call(
        &mut self,
        call: &Call,
        seed: Seed,
        sink: &mut dyn ResultSink,
    ) -> Result<(), SqlError> {
        let mut call = call.clone();
        call.refresh(self)?;
        self.volatile.repeat(seed);
        let result = self.run_once(&call.plan, call.params, call.rows, call.describes, sink).await;
        self.volatile.pinned = None;
        result.map(drop)
    }

    /// The portal of a repeated fetch: a new one for its first fetch, and otherwise the one that the replay has opened.
    fn portal_to_fetch(&mut self, name: &str, opens: Option<&Unopened>) -> Result<Portal, SqlError> {
        opens.map(Unopened::open).or_else(|| self.portals.remove(name)).ok_or_else(|| unknown_portal(name))
    }
}

struct Rerun<'a> {
    session: &'a mut Session,
    work: Work<'a>,
    /// The client's portals, set aside during a replay.
    portals: Vec<(String, Portal)>,
    /// The last command tag that the client gets, set aside likewise.
    last_tag: Option<(u64, u64)>,
}

impl Driver for Rerun<'_> {
    fn txn(&mut self) -> Option<(&mut Txn, RetryContext<'_>)> {
        let session = &mut *self.session;
        if session.view.has_outside_effects() {
            session.lose_journal(crate::txn::journal::Lost::Outside);
        }
        let context = RetryContext {
            is_enabled: session.settings.effective().transparent_retries
                && !session.view.has_outside_effects(),
            weakest_isolation: session.shared.server.cluster.weakest_isolation(),
            plan: self.work.plan(),
            counters: &session.shared.retries,
            clock: &mut session.clock,
            cancel: &session.cancel,
            locks: &session.locks,
            sequences: &session.sequences,
            rng: &session.volatile.rng,
        };
        Some((session.transaction.as_mut()?, context))
    }

    fn reset(&mut self, restart: Restart) {
        let session = &mut *self.session;
        let t = session.transaction.as_ref().expect("a retried transaction is open");
        if let Some(temporary) = &mut session.temporary {
            temporary.restore(t.temporary.clone());
        }
        session.settings.lock().restore(&t.beginning.settings);
        session.note_modes();
        match restart {
            Restart::Replay => {
                self.portals = session.portals.split_off(Portal::is_held_over);
                // The retry may wait for the very change that they hold off. The replay opens them again.
                let running = self.portals.iter_mut().filter_map(|(_, portal)| portal.as_running());
                running.for_each(|running| running.reliance = None);
                self.last_tag = session.last_tag.take();
            }
            Restart::FromScratch => {
                session.close_portals(false);
                session.note_superuser();
                session.stop_listening();
            }
        }
    }

    async fn lease(&mut self) -> Result<(), SqlError> {
        self.session.lease().await
    }

    async fn replay_step(&mut self, step: &Step, sink: &mut dyn ResultSink) -> Result<(), SqlError> {
        let session = &mut *self.session;
        (session.past.current, session.past.dated) = (None, None);
        session.sequences.begin(step.drawn.clone());
        match &step.action {
            Action::Run(call) => session.replay_call(call, step.seed, sink).await,
            Action::Copy { call, data } => {
                let input = session.replay_copy(call, step.seed, data, sink).await?;
                let rows = session.serve(std::pin::pin!(input.finish())).await?;
                session.complete(sink, CommandTag::Copy(rows));
                Ok(())
            }
            Action::Fetch { portal: name, max_rows, opens } => {
                let mut portal = session.portal_to_fetch(name, opens.as_ref())?;
                session.volatile.repeat(step.seed);
                let fetched = session.fetch(name, &mut portal, *max_rows, sink).await;
                session.volatile.pinned = None;
                session.put_back(name, portal, &fetched);
                fetched
            }
        }
    }

    fn end_replay(&mut self) -> bool {
        self.session.last_tag = self.last_tag.take();
        self.session.portals.restore(std::mem::take(&mut self.portals))
    }

    async fn resume(&mut self, sink: &mut dyn ResultSink) -> Result<Flow, SqlError> {
        let session = &mut *self.session;
        if !self.work.reuses_sequence_values() {
            session.sequences.begin(Vec::new());
        }
        match &mut self.work {
            Work::Autocommit(statement) => return session.try_autocommit(statement, sink).await,
            Work::Lone { step, commits } => session.rerun_lone(step, *commits, sink).await?,
            Work::Several { query, first } => return session.try_statements(query, *first, sink).await,
            Work::Step(call) => {
                call.refresh(session)?;
                return match session.try_step(call.clone(), sink).await {
                    Tried::Ended(result) => result,
                    Tried::Conflict(conflict, _) => Err(conflict),
                };
            }
            Work::Fetch { name, max_rows, opens, .. } => {
                let portal = session.portal_to_fetch(name, opens.as_ref())?;
                session.try_fetch(name, portal, *max_rows, sink).await?;
            }
            Work::CopyData { kept, input } => **input = session.resume_copy(kept, sink).await?,
            Work::CopyDone { kept, rows } => {
                let input = session.resume_copy(kept, sink).await?;
                **rows = session.finish_copy(input).await?;
            }
            Work::Commit => session.commit().await?,
            Work::Login => crate::event_triggers::try_login(session, sink).await?,
        }
        Ok(Flow::Done)
    }
}
