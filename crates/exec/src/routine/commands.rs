//! Statements of functions that only the session can run: schema changes, SET, CALL and the like.
//!
//! A query cannot borrow its session, and may run on another thread. So the function posts a [`Request`] and waits. The
//! session is waiting for the query at that time. It takes the request, runs it in the open transaction, and replies.
//!
//! The calling query keeps its plan and its catalog. Statements that functions plan afterwards use the [`Present`].
//! A stable function uses it without the new indexes and storages, whose entries its caller's sight hides.

use std::any::Any;
use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::Context;

use futures::task::AtomicWaker;
use meridian_catalog::CatalogSnapshot;
use meridian_datum::{Result, SqlError};
use meridian_kv_api::KvTxn;
use meridian_plan::PlannedStatement;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::Outcome;
use crate::context::{Environment, Statement};
use crate::run_context::RunProfile;

/// State of the session that an exception handler brings back. Only the session knows its type.
pub type SessionMark = Box<dyn Any + Send + Sync>;

/// The session's schema before a command. It stays empty until a command runs, so most handlers cost the session
/// nothing.
pub type SchemaBefore = Arc<OnceLock<SessionMark>>;

/// A function's command to the session.
pub enum Command {
    /// Runs a statement, which has this text and was prepared as a nested statement of the function.
    Run(Arc<str>, Arc<Statement>),
    /// Takes back the schema changes of a block whose exception was caught.
    Undo(SchemaBefore),
    /// Says that the statement is about to act outside its transaction, and cannot run again afterwards.
    LastingEffect,
}

/// A command, and the way back to its function.
pub struct Request {
    /// The command to run.
    pub command: Command,
    /// The session fills this before it runs the command.
    pub before: Option<SchemaBefore>,
    /// Takes the result.
    pub reply: oneshot::Sender<Result<Outcome>>,
}

/// The session's state after the last command.
pub struct Present {
    /// The transaction, which the first temporary table replaces by a wrapper.
    pub txn: Arc<dyn KvTxn>,
    /// The catalog with the changes so far.
    pub catalog: Arc<CatalogSnapshot>,
}

/// The mailbox between the functions of one transaction and its session.
#[derive(Default)]
pub struct Commands {
    is_served: AtomicBool,
    /// The number of commands that have run.
    count: AtomicU64,
    session: AtomicWaker,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    requests: VecDeque<Request>,
    before: Option<SchemaBefore>,
    present: Option<Arc<Present>>,
    /// The last answer of [`Commands::catalog_at_sight`]. A function's plans hold only while their catalog is the same.
    at_sight: Option<AtSight>,
}

struct AtSight {
    callers: Arc<CatalogSnapshot>,
    present: Arc<CatalogSnapshot>,
    catalog: Arc<CatalogSnapshot>,
}

/// `true` if a table of the `old` catalog has another storage or a further index in the `new` one.
fn has_new_entries(old: &Arc<CatalogSnapshot>, new: &Arc<CatalogSnapshot>) -> bool {
    !Arc::ptr_eq(old, new)
        && old.tables().any(|before| {
            new.table(before.id).is_some_and(|after| {
                !Arc::ptr_eq(before, after) && after.indexes_lost_in(before).next().is_some()
            })
        })
}

impl std::fmt::Debug for Commands {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Commands").field("count", &self.count()).finish_non_exhaustive()
    }
}

/// Ends a call of [`Commands::set_served`] when dropped.
pub struct Served<'c> {
    commands: &'c Commands,
    was_served: bool,
}

impl Drop for Served<'_> {
    fn drop(&mut self) {
        self.commands.is_served.store(self.was_served, Ordering::Release);
        if !self.was_served {
            // A request of an abandoned query must not run as a part of the next one.
            self.commands.state.lock().requests.clear();
        }
    }
}

impl Commands {
    /// Says whether the session takes requests. While it does not, they fail instead of waiting forever.
    pub fn set_served(&self, is_served: bool) -> Served<'_> {
        Served { commands: self, was_served: self.is_served.swap(is_served, Ordering::AcqRel) }
    }

    /// The next request. Without one, the task is woken when one arrives.
    pub fn take(&self, cx: &Context<'_>) -> Option<Request> {
        self.session.register(cx.waker());
        self.state.lock().requests.pop_front()
    }

    /// Records the state that a command has left.
    pub fn publish(&self, present: Present) {
        self.state.lock().present = Some(Arc::new(present));
        self.count.fetch_add(1, Ordering::Release);
    }

    pub(crate) fn count(&self) -> u64 {
        self.count.load(Ordering::Acquire)
    }

    /// The catalog of a stable function, whose caller has begun on `callers`; `None` if `present` serves as it is.
    pub(super) fn catalog_at_sight(
        &self,
        callers: &Arc<CatalogSnapshot>,
        present: &Arc<CatalogSnapshot>,
    ) -> Option<Arc<CatalogSnapshot>> {
        if let Some(known) = &self.state.lock().at_sight
            && Arc::ptr_eq(&known.present, present)
            && (Arc::ptr_eq(&known.callers, callers) || Arc::ptr_eq(&known.catalog, callers))
        {
            return Some(known.catalog.clone());
        }
        if !has_new_entries(callers, present) {
            return None;
        }
        let catalog = present.with_entries_of(callers).map_or_else(|| callers.clone(), Arc::new);
        let known = AtSight { callers: callers.clone(), present: present.clone(), catalog: catalog.clone() };
        self.state.lock().at_sight = Some(known);
        Some(catalog)
    }

    pub(super) fn before_next(&self) -> SchemaBefore {
        self.state.lock().before.get_or_insert_default().clone()
    }

    pub(super) async fn ask(&self, name: &str, command: Command) -> Result<Outcome> {
        let refused = || {
            SqlError::unsupported(format!(
                "{name} in a function that an online schema change or a merge of rows calls"
            ))
        };
        let (reply, answer) = oneshot::channel();
        {
            let mut state = self.state.lock();
            if !self.is_served.load(Ordering::Acquire) {
                return Err(refused());
            }
            let before = state.before.take();
            state.requests.push_back(Request { command, before, reply });
        }
        self.session.wake();
        answer.await.map_err(|_| refused())?
    }
}

/// The plans of the statements around a nested one, innermost first.
pub(crate) struct Enclosing {
    pub(crate) planned: Arc<PlannedStatement>,
    pub(crate) outer: Option<Arc<Enclosing>>,
}

impl Statement {
    /// Sends [`Command::LastingEffect`], if a session waits for this statement.
    pub(crate) async fn announce_lasting_effect(&self) -> Result<()> {
        let commands = self.deferred.commands();
        if commands.is_served.load(Ordering::Acquire) {
            commands.ask("an effect outside the transaction", Command::LastingEffect).await?;
        }
        Ok(())
    }

    /// `true` if a command has run since this statement was made.
    #[inline]
    pub(super) fn is_behind(&self) -> bool {
        self.deferred.commands().count() != self.commands_seen
    }

    /// The session's state, if a command has run since this statement was made.
    pub(crate) fn present(&self) -> Option<Arc<Present>> {
        if self.is_behind() { self.deferred.commands().state.lock().present.clone() } else { None }
    }

    /// A copy of this statement on the session's present state; `None` if no command has run since it was made.
    pub fn caught_up(&self) -> Option<Statement> {
        let (count, present) = (self.deferred.commands().count(), self.present()?);
        let mut environment = self.within(Vec::new());
        (environment.txn, environment.catalog) = (present.txn.clone(), present.catalog.clone());
        environment.eval = self.session.profile().govern(environment.eval);
        let mut next = self.nested(self.planned.clone(), environment, self.depth);
        next.commands_seen = count;
        Some(next)
    }

    /// A copy of this statement that evaluates under `profile`; `None` if this one does.
    pub(super) fn under(&self, profile: &RunProfile) -> Option<Statement> {
        if profile.governs(&self.eval) && !self.later_formats.are_in_force() {
            return None;
        }
        let environment = self.within(Vec::new());
        let environment = Environment { eval: profile.govern(environment.eval), ..environment };
        Some(self.nested(self.planned.clone(), environment, self.depth))
    }

    /// The plans of the running statements that have called this one.
    pub fn enclosing_plans(&self) -> impl Iterator<Item = &PlannedStatement> {
        std::iter::successors(self.enclosing.as_deref(), |e| e.outer.as_deref()).map(|e| &*e.planned)
    }
}
