//! Decides whether a transaction is strict or available, and gives it the session's guarantees.
//!
//! The setting counts at the transaction's first query. Until then the transaction may change between the schema lease
//! and the catalog of a base. A strict session on a copy that is cut off borrows the latter for commands such as SET:
//! it could otherwise never ask for availability.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use meridian_available::Context;
use meridian_catalog::{CatalogGuard, CatalogSnapshot, DatabaseId};
use meridian_datum::{Result, SqlError, SqlState};
use meridian_exec::sql_error;
use meridian_kv_api::{KvTxn, Reads};
use meridian_plan::ParsedStatement;
use meridian_services::available::LocalCopy;
use meridian_services::available::state::State;
use meridian_services::available::txn::{Asked, CopyTxn, User};
use meridian_services::settings::Effective;
use meridian_types::Timestamp;
use parking_lot::Mutex;
use tokio::sync::OwnedMutexGuard;
use tokio::time::timeout;

use crate::catalog_access::Lease;
use crate::client::Client;
use crate::txn::Txn;
use crate::txn::redo::Effect;

/// A transaction's use of a copy.
#[derive(Default)]
pub(crate) struct Availability {
    pub(super) mode: Mode,
    /// `Some` once an attempt has been available.
    asked: Option<Arc<Mutex<Asked>>>,
    /// Its place in the queue of a key that it has lost a conflict over.
    pub(super) turn: Option<OwnedMutexGuard<()>>,
}

#[derive(Default)]
pub(super) enum Mode {
    #[default]
    Strict,
    /// Strict, but without a schema lease so far.
    CutOff(Arc<State>),
    /// Available, unless the setting changes before the first query.
    Chosen(Arc<LocalCopy>, Arc<State>),
    Begun(Arc<LocalCopy>, Arc<CopyTxn>),
}

impl Availability {
    /// True if the transaction plans on a catalog without a lease.
    pub(crate) fn is_at_base(&self) -> bool {
        !matches!(self.mode, Mode::Strict)
    }

    /// True if the transaction reads a tentative state.
    pub(crate) fn has_begun(&self) -> bool {
        matches!(self.mode, Mode::Begun(..))
    }

    /// Prepares the next attempt.
    pub(crate) fn reset(&mut self) {
        self.mode = Mode::Strict;
    }
}

impl Txn {
    /// Begins a transaction over the tentative state; `None` in a strict one with a lease.
    pub(crate) fn begin_at_base(&mut self, effective: &Effective) -> Option<Arc<dyn KvTxn>> {
        let (copy, state) = match &self.available.mode {
            Mode::Strict => return None,
            Mode::CutOff(state) => {
                (self.attempt.kv_read_only, self.attempt.kv_is_spent) = (true, true);
                return Some(Arc::new(CopyTxn::new(state.clone(), User::CutOff)));
            }
            Mode::Chosen(copy, state) => (copy.clone(), state.clone()),
            // ROLLBACK TO has undone all of it.
            Mode::Begun(copy, txn) => (copy.clone(), txn.state()),
        };
        let asked = self.available.asked.get_or_insert_default().clone();
        let user = User::Client { copy: copy.clone(), settings: effective.available, asked };
        let txn = Arc::new(CopyTxn::new(state, user));
        self.available.mode = Mode::Begun(copy, txn.clone());
        (self.attempt.kv_read_only, self.attempt.reads) = (false, Reads::Snapshot);
        self.attempt.deferred.set_tentative();
        Some(txn)
    }

    /// True if a query has run under the schema lease.
    fn stays_strict(&self) -> bool {
        self.attempt.has_run && !self.available.is_at_base()
    }
}

fn too_late(message: &'static str, hint: &'static str) -> SqlError {
    SqlError::new(SqlState::ACTIVE_SQL_TRANSACTION, message).with_hint(hint)
}

impl Client {
    fn wants_available(&self, txn: &Txn) -> bool {
        self.settings.effective().available.is_wanted
            && !self.is_replication
            && !txn.open().is_some_and(Txn::stays_strict)
    }

    /// The copy that serves the session's next query; `None` if that query is strict.
    async fn chosen_copy(&mut self, txn: &Txn) -> Result<Option<(Arc<LocalCopy>, Arc<State>)>> {
        if !self.wants_available(txn) {
            return Ok(None);
        }
        let copies = &self.shared.copies;
        if let Some(serving) = copies.serving(&self.database) {
            return Ok(Some(serving));
        }
        self.cancel.guard(copies.started()).await?;
        Ok(copies.serving(&self.database))
    }

    /// True if a copy would serve the session's next query.
    pub(crate) fn is_available(&self, txn: &Txn) -> bool {
        self.wants_available(txn) && self.shared.copies.serves(&self.database)
    }

    /// Makes a new strict session on a copy that is cut off look like one on a standby. A driver that wants a writable
    /// node then tries its next host. The mark ends with the first transaction that the node can serve.
    pub(crate) fn note_cut_off(&self, txn: &Txn) {
        if !self.wants_available(txn) {
            let mut settings = self.settings.lock();
            settings.note_standby(true);
            // The client is told of all settings at start-up.
            settings.changed_reports();
        }
    }

    /// `SHOW transaction_read_only` under that mark. Some drivers ask so, instead of reading `in_hot_standby`.
    pub(crate) fn show_cut_off(&self, txn: &Txn, name: &str) -> Option<String> {
        let is_marked =
            || self.settings.lock().show("in_hot_standby").is_ok_and(|(_, value)| &*value == "on");
        (name.eq_ignore_ascii_case("transaction_read_only") && is_marked() && !self.is_available(txn))
            .then(|| "on".to_owned())
    }

    /// The catalog for planning before a transaction has leased one.
    pub(crate) fn unleased_catalog(&self, txn: &Txn) -> Arc<CatalogSnapshot> {
        let copies = &self.shared.copies;
        match (copies.is_used() && self.wants_available(txn))
            .then(|| copies.serving(&self.database))
            .flatten()
        {
            Some((_, state)) => state.base.catalog().clone(),
            None => self.shared.known_catalog(),
        }
    }

    /// Waits for the schema lease. A copy that is cut off returns its state instead.
    async fn state_if_cut_off(&mut self) -> Result<Option<Arc<State>>> {
        let shared = &self.shared;
        if self.origin.is_node() || matches!(shared.catalog.try_acquire_in(Some(&self.database)), Ok(Some(_)))
        {
            return Ok(None);
        }
        let lease = async { shared.catalog.acquire_in(Some(&self.database)).await.map_err(sql_error) };
        match Box::pin(self.cancel.guard(shared.unless_cut_off(Some(&*self.database), lease))).await? {
            Ok(leased) => leased.map(|_| None),
            Err(state) => Ok(Some(state)),
        }
    }

    /// True if the next statement can be parsed without the schema lease.
    pub(crate) async fn plans_at_base(&mut self, txn: &Txn) -> Result<bool> {
        Ok(self.chosen_copy(txn).await?.is_some() || self.state_if_cut_off().await?.is_some())
    }

    fn enter(&mut self, txn: &mut Txn, mode: Mode, guard: CatalogGuard) {
        // A role that an older catalog lacks would count as dropped.
        if guard.snapshot().version() >= self.shared.catalog.version() {
            self.identity.follow_roles(guard.snapshot().shared_roles(), &self.settings);
        }
        if matches!(mode, Mode::Chosen(..)) {
            self.settings.lock().note_standby(false);
        }
        if let Some(t) = txn.open_mut() {
            (t.available.mode, t.attempt.lease) = (mode, Some(Lease::new(guard)));
        }
    }

    /// Gives the open transaction the catalog of a base. Returns `false` if it needs the schema lease instead.
    pub(crate) async fn lease_at_base(&mut self, txn: &mut Txn) -> Result<bool> {
        let Some(t) = txn.open().filter(|t| !t.is_failed() && !t.stays_strict()) else {
            return Ok(false);
        };
        if t.available.has_begun() {
            return Ok(true);
        }
        let has_lease = t.attempt.lease.is_some() && !t.available.is_at_base();
        // A replay has no later chance to wait for the lease. It does without only on its way to SET LOCAL consistency.
        let may_borrow = !has_lease
            && (t.retries() == 0 || (t.available.asked.is_some() && !t.effects.has(Effect::Commit)));
        if let Some((copy, state)) = self.chosen_copy(txn).await? {
            let guard = state.base.schema.guard.clone();
            self.enter(txn, Mode::Chosen(copy, state), guard);
            return Ok(true);
        }
        if may_borrow && let Some(state) = self.state_if_cut_off().await? {
            let guard = CatalogGuard::unleased(self.shared.newer_catalog(&state));
            self.enter(txn, Mode::CutOff(state), guard);
            return Ok(true);
        }
        txn.leave_base();
        Ok(false)
    }

    /// Before a statement is planned, waits until it can see all that the session has seen or written.
    pub(crate) async fn heed_consistency(&mut self, txn: &mut Txn, parsed: &ParsedStatement) -> Result<()> {
        if txn.is_failed() || parsed.is_session_only() {
            return Ok(());
        }
        if txn.available.has_begun() {
            return self.continue_available(txn).await;
        }
        if let Some((copy, state)) = self.chosen_copy(txn).await?
            && let Some(state) = self.fitting_state(&copy, state).await?
        {
            self.shared.check_age(&copy, &state)?;
            let guard = state.base.schema.guard.clone();
            self.enter(txn, Mode::Chosen(copy, state), guard);
            return Ok(());
        }
        txn.leave_base();
        if txn.open().is_some_and(|t| t.attempt.lease.is_none()) {
            Box::pin(self.lease_strictly(txn)).await?;
        } else if txn.is_idle()
            && !matches!(self.shared.catalog.try_acquire_in(Some(&self.database)), Ok(Some(_)))
        {
            Box::pin(self.await_catalog()).await?;
        }
        let uncommitted = self.info.lock().causes.uncommitted();
        if let Some((database, context)) = uncommitted {
            let at = Box::pin(self.await_committed(database, &context)).await?;
            self.info.lock().causes.note_committed(at);
        }
        Ok(())
    }

    async fn continue_available(&mut self, txn: &Txn) -> Result<()> {
        let Some(Mode::Begun(copy, own)) = txn.open().map(|t| &t.available.mode) else {
            return Ok(());
        };
        let (copy, own) = (copy.clone(), own.clone());
        if !self.wants_available(txn) {
            let hint = "SET consistency before the transaction's first query.";
            return Err(too_late("an available transaction cannot become strict", hint));
        }
        let needed = self.info.lock().causes.context();
        if !own.state().covers(&needed)
            && !self.await_shown(&copy, &needed).await?.is_some_and(|s| own.move_to(s))
        {
            let hint = "SET after_receipt before the transaction's first query.";
            return Err(too_late("the transaction's snapshot is older than the receipt", hint));
        }
        self.shared.check_age(&copy, &own.state())
    }

    /// A state with the session's context and, unless the node is cut off, with the schema that the node knows.
    async fn fitting_state(&mut self, copy: &LocalCopy, state: Arc<State>) -> Result<Option<Arc<State>>> {
        let version = self.shared.catalog.version();
        if version > state.base.catalog().version().max(copy.unreached_version.load(Ordering::Relaxed)) {
            let reached =
                async { Ok(copy.await_state(|state| state.base.catalog().version() >= version).await) };
            if Box::pin(self.cancel.guard(self.shared.unless_cut_off(None, reached))).await?.is_err() {
                copy.unreached_version.fetch_max(version, Ordering::Relaxed);
            }
        } else if self.info.lock().causes.is_covered(|context| state.covers(context)) {
            return Ok(Some(state));
        }
        let needed = self.info.lock().causes.context();
        Box::pin(self.await_shown(copy, &needed)).await
    }

    /// Limits a wait for a context by `receipt_timeout`.
    async fn patiently<T>(&mut self, wait: impl Future<Output = T>, message: &'static str) -> Result<T> {
        let patience = self.settings.effective().available.timeout;
        self.cancel.guard(timeout(patience, wait)).await?.map_err(|_| {
            SqlError::new(SqlState::CANNOT_CONNECT_NOW, message).with_hint(
                "Try again, or raise receipt_timeout. DISCARD ALL gives up the session's guarantees.",
            )
        })
    }

    async fn await_shown(&mut self, copy: &LocalCopy, context: &Context) -> Result<Option<Arc<State>>> {
        self.patiently(copy.await_context(context), "this copy lacks writes that the session has seen").await
    }

    async fn await_committed(&mut self, database: DatabaseId, context: &Context) -> Result<Timestamp> {
        let shared = self.shared.clone();
        let applied = shared.await_applied(database, &context.seen);
        self.patiently(applied, "tentative writes that the session has seen are not committed yet").await?
    }

    /// Waits for the context of a receipt. A strict session gets the timestamp from which snapshots have it.
    pub(crate) async fn await_given(
        &mut self,
        txn: &Txn,
        database: DatabaseId,
        context: &Context,
    ) -> Result<Option<Timestamp>> {
        let writes = context.seen.dots().collect();
        if self.cancel.guard(self.shared.has_lost(database, writes, context.base)).await? {
            let message =
                "a tentative write of the receipt was lost in a failover, or with a decommissioned node";
            return Err(SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
                .with_hint("RESET after_receipt, and repeat the work that is missing."));
        }
        if let Some((copy, _)) = self.chosen_copy(txn).await?
            && self.await_shown(&copy, context).await?.is_some()
        {
            return Ok(None);
        }
        Ok(Some(self.await_committed(database, context).await?.max(context.base)))
    }

    /// Adds the state that an available transaction has read to the session's context. `false` for a strict one.
    pub(crate) fn note_tentative_reads(&self, txn: &Txn) -> bool {
        let Some(Mode::Begun(copy, txn)) = txn.open().map(|t| &t.available.mode) else {
            return false;
        };
        let state = txn.state();
        let causes = &mut self.info.lock().causes;
        let context = &mut causes.trace_of(copy.database).context;
        let unapplied = context.seen.dots().filter(|dot| !state.base.applied.contains(*dot));
        context.seen = unapplied.chain(state.shown.dots()).collect();
        context.base = context.base.max(state.base.at);
        true
    }
}

impl Txn {
    fn leave_base(&mut self) {
        if let Some(t) = self.open_mut().filter(|t| t.available.is_at_base()) {
            (t.available.mode, t.attempt.lease) = (Mode::Strict, None);
        }
    }
}
