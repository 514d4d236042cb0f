//! The end of an attempt, and the start of the next.

use std::sync::Arc;
use std::time::Duration;

use meridian_datum::{SqlError, SqlState};
use meridian_kv_api::{KvTxn, Reads};
use meridian_plan::session::{Isolation, SessionStatement};
use meridian_plan::{CommandTag, PlannedStatement, StatementPlan};
use meridian_services::settings::SettingsMark;
use meridian_types::TxnId;
use rand::Rng;
use rand::rngs::StdRng;

use super::Attempt;
use crate::api::Flow;
use crate::measure::StatementClock;
use crate::run::portal::Portal;
use crate::run::portals::Portals;
use crate::txn::Txn;
use crate::txn::journal::{Ending, Journal, Lost, Request, Step};
use crate::txn::redo::Effect;
use crate::txn::store::Outlook;

/// A retry keeps its age, so under wound-wait it wins eventually. This limit only ends retries on a store that does not
/// recover.
const ATTEMPTS_MAX: u32 = 1000;

impl Txn {
    pub(crate) fn has_attempts_left(&self) -> bool {
        self.retries + 1 < ATTEMPTS_MAX
    }

    /// `true` if a conflict would reach the client, because the journal is lost and no restart can replace the replay.
    /// Only a lone statement and a query string restart: the session has no other record of a pipeline's statements.
    pub(crate) fn is_beyond_retry(&self) -> bool {
        match self.journal.lost() {
            None => false,
            Some(_) if self.is_explicit() => true,
            Some(_) if self.is_implicit_block => self.effects.has(Effect::Session),
            Some(why) => why != Lost::NoBlock,
        }
    }

    /// Brings `written_locks` up to date after a step. A failed commit no longer knows its writes.
    pub(crate) fn count_written_locks(&mut self) {
        let Some(kv) = &self.attempt.kv else { return };
        self.attempt.deferred.footprint(|footprint| {
            let open = footprint.held().iter().skip(self.writes.written_locks);
            let written = open.take_while(|(key, lock)| {
                *lock == meridian_kv_api::ReadLock::KeyShare
                    || kv.may_have_written(&meridian_types::Span::point(key))
            });
            self.writes.written_locks += written.count();
        });
    }

    /// Called when a prepared statement comes or goes. The replay of a routine's EXECUTE might find another one, or none.
    pub(crate) fn note_changed_statements(&mut self) {
        if self.attempt.has_nested_execute {
            self.journal.lose(Lost::Prepared);
        }
    }

    /// Follows an error in a block. A replay skips an interrupted step, but ROLLBACK TO takes back neither `setval` nor
    /// the positions of cursors and large objects. Later steps would silently write other rows.
    pub(crate) fn heed_interruption(&mut self, portals: &Portals) {
        let last = self.journal.steps().last();
        let Some(step) = last.filter(|step| step.ending == Ending::Interrupted) else { return };
        let deferred = &self.attempt.deferred;
        let has_cursors = deferred.has_cursors() || portals.any(Portal::is_suspended);
        let calls_nothing = matches!(&step.request, Request::Run(call) if runs_no_code(&call.plan.planned));
        // A replay would leave the failed portal running. It does not start that of the interrupted step itself.
        let own = match &step.request {
            Request::Run(call) => call.suspends.as_ref().map(|suspension| suspension.serial),
            _ => None,
        };
        let has_failed =
            |portal: &Portal| portal.has_failed() && !portal.is_held_over() && Some(portal.serial) != own;
        if (has_cursors && !calls_nothing)
            || portals.any(has_failed)
            || portals.any(Portal::is_moved_by_routine)
            || deferred.has_descriptors()
            || step.drawn.iter().any(|drawn| drawn.is_set())
        {
            self.journal.lose(Lost::Unfinished);
        }
    }

    /// Exempts the next retry from the limit of attempts.
    pub(crate) fn excuse_retry(&mut self) {
        self.retries = self.retries.min(ATTEMPTS_MAX / 2);
    }

    /// Undoes the writes and the deferred work of a statement that runs again. Its locks stay.
    pub(crate) async fn undo_statement(&mut self) -> Result<(), SqlError> {
        self.attempt.deferred.undo_statement();
        match &self.attempt.kv {
            Some(kv) => kv.undo_statement().await.map_err(meridian_exec::sql_error),
            None => Ok(()),
        }
    }

    /// Rolls the attempt back, and begins the next one with its age and its table locks.
    pub(crate) async fn next_attempt(&mut self) {
        self.retries += 1;
        self.was_large |= self.attempt.kv.as_ref().is_some_and(|kv| kv.is_large());
        self.roll_back_kv().await;
        self.reset_guards();
        self.available.reset();
        self.attempt = Attempt::default();
    }

    /// Empties the journal for a restart from scratch of the request that arrived at `started`.
    pub(crate) fn forget_statements(&mut self, started: i64) {
        (self.started, self.writes) = (started, Default::default());
        if self.is_implicit_block {
            self.keep_journal();
            // The forecast that all statements only read may have caused the conflict.
            self.outlook = Outlook::MayWrite;
        } else {
            self.journal = Journal::none(Lost::NoBlock);
        }
    }

    /// Gives up an attempt that does not match what the client has seen. Without savepoints, only ROLLBACK remains.
    pub(crate) async fn abandon(&mut self, why: Lost) {
        self.journal.lose(why);
        self.attempt.savepoints.clear();
        self.roll_back_kv().await;
    }

    /// Rolls the store's transaction back. The next one inherits its age.
    pub(crate) async fn roll_back_kv(&mut self) {
        if let Some(kv) = self.attempt.kv.take() {
            self.retry_of = kv.id().filter(|_| !self.available.is_at_base()).or(self.retry_of);
            kv.rollback().await;
        }
    }

    /// `true` if a replayed step has told the client the same as before. `answer` is the digest of its `result`.
    ///
    /// # Errors
    /// An error of the replay that is no changed answer.
    pub(crate) fn is_repeated(
        &mut self,
        step: &Step,
        result: Result<Flow, SqlError>,
        answer: u64,
        weakest: Isolation,
        settings: &SettingsMark,
        clock: &StatementClock,
    ) -> Result<bool, SqlError> {
        let ending = Ending::of(&result);
        match result {
            Err(e) if step.ending == Ending::Done && self.has_lost_global_parent(&e) => return Err(e),
            // A NOWAIT that now fails is a changed answer, not an error of the client's current statement.
            Err(e) if e.state == SqlState::LOCK_NOT_AVAILABLE && self.attempt.lock_timeout.is_none() => {
                return Ok(false);
            }
            Err(e) if ending == Ending::Interrupted => return Err(e),
            _ => {}
        }
        // An earlier step may have copied rows into a setting. That outlasts the read, so the client may rely on it.
        let may_differ = step.loose_under.as_ref() == Some(settings)
            && self.modes.reads(weakest) == Reads::Statement
            && !self.writes.binds_reads;
        let is_same = ending == step.ending && (step.answer == Some(answer) || may_differ);
        if let (false, Request::Run(call)) = (is_same, &step.request) {
            self.note_stale(call, clock.started);
            clock.conflict.lock().stale = Some(call.clone());
        }
        Ok(is_same)
    }

    /// `true` if a replayed step violates a foreign key whose parents are checked at the commit. The violation is then
    /// the commit's error, as for a deferred constraint.
    fn has_lost_global_parent(&self, error: &SqlError) -> bool {
        let Some(lease) =
            self.attempt.lease.as_ref().filter(|_| error.state == SqlState::FOREIGN_KEY_VIOLATION)
        else {
            return false;
        };
        let catalog = lease.base();
        let name = meridian_catalog::directory::of_name(error.table.as_deref().unwrap_or_default());
        catalog.tables_with(name).filter(|table| error.table.as_deref() == Some(&*table.name)).any(|table| {
            let mut named =
                table.foreign_keys.iter().filter(|key| error.constraint.as_deref() == Some(&*key.name));
            named.any(|key| catalog.is_checked_by_vote(table, key))
        })
    }

    /// `true` if a step that has just answered is a plain read from before the transaction's first write or lock. At
    /// READ COMMITTED it promises nothing about later times, so a replay need not repeat its answer.
    ///
    /// The client may rely on any later read: it may show the transaction's own rows, or rows that a lock protects. It
    /// may also rely on the result of an effect such as `nextval`, which any routine may hide. Later fetches from a
    /// portal go on where its first rows have ended, and a routine's cursor may give the row of a WHERE CURRENT OF.
    pub(crate) fn is_loose_read(&self, request: &Request) -> bool {
        let Request::Run(call) = request else { return false };
        let planned = &call.plan.planned;
        let has_written = |kv: &Arc<dyn KvTxn>| kv.written_bytes() > 0 || kv.is_large();
        let is_binding = !planned.is_read_only
            || planned.has_effects
            || planned.runs_routines
            || call.suspends.is_some()
            || self.attempt.deferred.has_cursors()
            || self.attempt.deferred.footprint(|footprint| footprint.may_hold_locks)
            || self.guards.has_table_locks
            || self.attempt.kv.as_ref().is_some_and(has_written)
            || self.has_draft();
        !is_binding
    }

    /// Continues a routine after its COMMIT or ROLLBACK, with the id and the retries of the transaction before. A
    /// routine that has committed cannot be retried, so it avoids conflicts as a retry does: by its age and by read
    /// locks.
    pub(crate) fn continue_routine(&mut self, previous: Option<TxnId>, retries: u32) {
        self.retry_of = previous;
        self.retries = retries.max(1);
    }
}

/// `true` if the statement calls no routine and fires no trigger.
fn runs_no_code(planned: &PlannedStatement) -> bool {
    match &planned.plan {
        StatementPlan::Session(command) => matches!(**command, SessionStatement::LockTable { .. }),
        StatementPlan::Query(_) | StatementPlan::PointSelect(_) => {
            planned.tag == CommandTag::Select && !planned.runs_routines && !planned.writes_in_with
        }
        _ => false,
    }
}

/// The pause before a retry: none for the first two, then random up to a limit that doubles until it is about 100 ms.
pub(crate) fn backoff(retries: u32, rng: &mut StdRng) -> Duration {
    if retries <= 2 {
        return Duration::ZERO;
    }
    Duration::from_micros(rng.random_range(0..=100u64 << retries.min(10)))
}
