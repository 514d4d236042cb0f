//! Cursors: a query whose rows are fetched by statements of their own.
//!
//! A cursor is a portal, as in PostgreSQL: it ends with its transaction, and the extended protocol can execute it by
//! name. Its rows are of the moment at which it was declared. They are read as they are fetched, but those that are left
//! are read when the transaction is about to write. The calls with effects in its select list still wait for the fetch.
//! A cursor that outlives its transaction is complete by the commit.
//!
//! A savepoint keeps the cursors that it has found. Those declared after it go with a return to it.

use std::sync::Arc;

use meridian_catalog::CatalogSnapshot;
use meridian_datum::{Datum, SqlError, SqlState};
use meridian_plan::session::{CursorOptions, FetchDirection};
use meridian_plan::{PlannedStatement, StatementPlan};
use meridian_services::activity::CursorInfo;

use crate::api::{CommandTag, Format, ResultSink, RowDescription};
use crate::cache::CachedPlan;
use crate::client::Client;
use crate::commands::control::only_in_block;
use crate::protocol::extended::{cannot_be_run, duplicate_portal};
use crate::protocol::statements::Prepared;
use crate::run::portal::{Hold, Portal, PortalState};
use crate::run::portals::Portals;
use crate::run::replan::changed_result_type;
use crate::run::rows::{Feed, Form};
use crate::run::running::Running;
use crate::session::Session;
use crate::txn::Txn;
use crate::txn::journal::{Call, Lost};

fn plan_of_cursor(query: &PlannedStatement) -> Arc<CachedPlan> {
    Arc::new(CachedPlan::new(query.clone(), None, None, &CatalogSnapshot::default(), None))
}

/// `34000`
fn unknown_cursor(name: &str) -> SqlError {
    SqlError::new(SqlState::INVALID_CURSOR_NAME, format!("cursor \"{name}\" does not exist"))
}

impl Session {
    /// DECLARE.
    pub(crate) async fn declare(
        &mut self,
        name: &str,
        CursorOptions { scroll, hold, is_binary }: CursorOptions,
        text: Arc<str>,
        query: &Arc<PlannedStatement>,
        params: Vec<Datum>,
    ) -> Result<(), SqlError> {
        if !hold && !self.txn.is_block() {
            return Err(only_in_block("DECLARE CURSOR"));
        }
        if self.portals.get(name).is_some() || self.txn.cursor_rows(&self.portals, name).is_some() {
            return Err(duplicate_portal(name));
        }
        let plan = plan_of_cursor(query);
        let locks = !query.is_read_only && !query.writes_by_calls;
        let scroll = if locks { Some(false) } else { scroll.or(hold.then_some(true)) };
        // Only effects show that a held cursor has computed its rows before the commit.
        let waits = (query.has_effects || query.calls_volatile) && self.txn.is_block();
        let running = self.start_taped(query, params, scroll, hold && !waits).await?;
        let prepared = Arc::new(Prepared::new(text, None, plan.clone(), true, self.client.now()));
        let hold = if hold { Hold::IfCommitted } else { Hold::Transaction };
        let mut portal = Portal::running(prepared, plan, running, hold);
        if is_binary {
            portal.rows = portal.plan.rows_as(&[Format::Binary]);
        }
        self.portals.insert(name, portal);
        self.client.note_cursors(&self.txn, &self.portals);
        Ok(())
    }

    /// Like [`Self::materialize_cursors`], except within a function, which may have another role or other settings than the
    /// client. The cursors' sights hide its writes.
    pub(crate) async fn read_cursors_ahead(&mut self) -> Result<(), SqlError> {
        if self.txn.calls.command.is_some() { Ok(()) } else { self.materialize_cursors().await }
    }

    /// Lets the open cursors read their remaining rows.
    pub(crate) async fn materialize_cursors(&mut self) -> Result<(), SqlError> {
        let mut outcome = Ok(());
        for (name, mut portal) in self.portals.split_off(|portal| !portal.has_pending_reads()) {
            if let PortalState::Running(running) = &mut portal.state
                && outcome.is_ok()
            {
                outcome = self.serve(std::pin::pin!(running.keep())).await;
            }
            self.portals.insert(&name, portal);
        }
        outcome
    }

    /// The transaction is about to commit. Its cursors WITH HOLD compute the rows that are left, oldest first.
    #[async_trait::boxed]
    pub(crate) async fn complete_held_cursors(&mut self) -> Result<(), SqlError> {
        loop {
            let due = self.portals.all().filter(|(_, portal)| portal.delays_commit());
            let name = due.min_by_key(|(_, portal)| portal.serial).map(|(name, _)| name.to_owned());
            let Some(name) = name else { break };
            let mut portal = self.portals.remove(&name).ok_or_else(|| unknown_cursor(&name))?;
            let mut outcome = Ok(());
            if let Some(running) = portal.as_running() {
                outcome = self.begin_calls(running).await;
                if outcome.is_ok() {
                    outcome = self.serve(std::pin::pin!(running.finish())).await;
                }
            }
            self.portals.put_back(&name, portal, &outcome);
            outcome?;
        }
        self.client.take_late_locks(&self.txn).await?;
        crate::carry::end_work(self).await;
        Ok(())
    }

    /// The query of a cursor with the columns that FETCH gives, for a routine.
    pub(crate) fn cursor_query(&mut self, name: &str) -> Result<Option<Arc<PlannedStatement>>, SqlError> {
        self.take_over(name)?;
        Ok(self.portals.get(name).map(|portal| {
            let shown = portal.plan.rows.as_ref().map_or(0, |rows| rows.fields.len());
            let columns = portal
                .plan
                .planned
                .columns
                .as_ref()
                .map(|columns| columns.iter().take(shown).cloned().collect());
            Arc::new(PlannedStatement { columns, ..meridian_services::unattended::write_placeholder() })
        }))
    }

    /// Makes a portal of the cursor that a function has opened under this name. Functions then ask the session for it.
    fn take_over(&mut self, name: &str) -> Result<(), SqlError> {
        let transaction = self.txn.open().filter(|_| self.portals.get(name).is_none());
        let Some(cursor) =
            transaction.and_then(|t| t.attempt.deferred.cursors(|cursors| cursors.hand_over(name)))
        else {
            return Ok(());
        };
        let (text, query) = cursor.query().clone();
        // OPEN has checked the privileges, perhaps those of a SECURITY DEFINER function's owner.
        let query = Arc::new(PlannedStatement { needs: Default::default(), ..(*query).clone() });
        let was_running = self.txn.attempt.carry.is_running;
        let (plan, statement) = (plan_of_cursor(&query), Arc::new(self.statement(&query, Vec::new())?));
        // OPEN has read the rows, so no schema change can overtake this statement.
        self.txn.attempt.carry.is_running = was_running;
        let running = Running::of_cursor(statement, cursor)?;
        let prepared = Arc::new(Prepared::new(text, None, plan.clone(), true, self.client.now()));
        self.portals.insert(name, Portal::running(prepared, plan, running, Hold::Transaction));
        Ok(())
    }

    /// FETCH and MOVE.
    pub(crate) async fn fetch_from(
        &mut self,
        (name, direction, is_move): (&str, FetchDirection, bool),
        call: &Call,
        sink: &mut dyn ResultSink,
    ) -> Result<(), SqlError> {
        let (describes, rows) = (call.describes, call.rows.as_ref());
        self.take_over(name)?;
        let mut portal = self.portals.remove(name).ok_or_else(|| unknown_cursor(name))?;
        if portal.has_failed() {
            self.portals.insert(name, portal);
            return Err(cannot_be_run(name));
        }
        // Another cursor may have taken the name since Bind.
        if !describes && rows.zip(portal.plan.rows.as_ref()).is_some_and(|(told, own)| !told.fits(own)) {
            self.portals.insert(name, portal);
            return Err(changed_result_type());
        }
        if self.txn.calls.is_nested() {
            portal.before_routine_moves();
        }
        // In the extended protocol, Bind chooses the formats.
        let rows = rows
            .filter(|_| !(describes && portal.is_binary()))
            .cloned()
            .or_else(|| portal.rows.clone())
            .unwrap_or_default();
        if describes && !is_move {
            sink.describe(&rows);
        }
        let can_be_late = crate::carry::fetch_can_be_late(&self.txn, &portal);
        let limit = call.suspends.as_ref().map_or(u64::MAX, |suspension| suspension.max_rows.into());
        let fetched = self.pull(&mut portal, direction, (!is_move).then_some(&*rows), limit, sink).await;
        let is_held_over = portal.is_held_over();
        self.txn.attempt.carry.is_running &= can_be_late;
        if let (PortalState::Running(running), Some(t)) = (&portal.state, self.txn.open()) {
            t.attempt.deferred.note_portal_moved(name, running.position() as usize);
        }
        self.portals.put_back(name, portal, &fetched);
        self.client.note_cursors(&self.txn, &self.portals);
        let (count, rest) = fetched?;
        self.client.send_warnings(sink);
        if let (Some(suspension), Some(rest)) = (&call.suspends, rest) {
            if is_held_over {
                // This FETCH is no step, so a replay would not make its portal again.
                self.txn.journal.lose(Lost::SessionState);
            }
            self.portals.insert(&suspension.name, suspension.portal(call, *rest));
            sink.suspended();
            return Ok(());
        }
        sink.complete(if is_move { CommandTag::Move(count) } else { CommandTag::Fetch(count) });
        Ok(())
    }

    /// Takes rows from a cursor, and sends them where they are described. Returns how many there were. If they reach the
    /// `limit` of an Execute message, the cursor still moves all the way, and the other rows are returned too.
    async fn pull(
        &mut self,
        portal: &mut Portal,
        direction: FetchDirection,
        rows: Option<&RowDescription>,
        limit: u64,
        sink: &mut dyn ResultSink,
    ) -> Result<(u64, Option<Box<Running>>), SqlError> {
        // One that Bind has made may not have begun.
        if let (PortalState::New, StatementPlan::Query(_) | StatementPlan::PointSelect(_)) =
            (&portal.state, &portal.plan.planned.plan)
        {
            crate::carry::before_portal(self, &portal.plan.planned).await?;
            self.check_bound_objects(&portal.plan)?;
            portal.plan = self.refresh(&portal.plan)?;
            self.client.note_commits_apart(&self.txn, &portal.plan.planned);
            let running =
                self.start_taped(&portal.plan.planned, portal.params.clone(), Some(false), false).await?;
            portal.state = PortalState::Running(Box::new(running));
        }
        if matches!(portal.state, PortalState::New) || !portal.unsent.is_empty() {
            return Err(SqlError::unsupported("FETCH or MOVE in a portal that is not a query")
                .with_hint("Run the portal with the Execute message."));
        }
        portal.check_reader()?;
        let Some(running) = portal.as_running() else { return Ok((0, None)) };
        if rows.is_none() && matches!(direction, FetchDirection::Forward(0) | FetchDirection::Relative(0)) {
            return Ok((running.is_on_row().into(), None));
        }
        // Even a NO SCROLL cursor may be rewound while it has not moved.
        if rows.is_none() && matches!(direction, FetchDirection::AllBackward) && running.is_at_start() {
            return Ok((0, None));
        }
        self.begin_calls(running).await?;
        let reads = running.is_reading();
        let (is_forward, wanted) = self.serve(std::pin::pin!(running.aim(direction))).await?;
        if reads {
            self.client.check_read(&self.txn, &self.past)?;
        }
        let (statement, form) = (
            running.statement.clone(),
            rows.map_or(Form::Dropped, |rows| Form::Data { rows, describes: false, fill: None }),
        );
        let feed = Feed::Portal { running: &mut *running, is_forward };
        let sent = self.advance(&statement, feed, wanted.min(limit), form, sink).await?;
        if sent < limit {
            return Ok((sent, None));
        }
        let rest = self.serve(Box::pin(running.set_aside(is_forward, wanted - sent)).as_mut()).await?;
        Ok((sent, Some(Box::new(rest))))
    }

    /// CLOSE.
    pub(crate) fn close_cursor(&mut self, name: Option<&str>) -> Result<&'static str, SqlError> {
        if let Some(name) = name {
            self.take_over(name)?;
        }
        if let Some(transaction) = self.txn.open() {
            transaction.attempt.deferred.cursors(|cursors| cursors.close(name));
        }
        match name {
            None => {
                self.portals.clear();
                self.client.note_cursors(&self.txn, &self.portals);
                Ok("CLOSE CURSOR ALL")
            }
            Some(name) => match self.portals.remove(name) {
                Some(_) => {
                    self.client.note_cursors(&self.txn, &self.portals);
                    Ok("CLOSE CURSOR")
                }
                None => Err(unknown_cursor(name)),
            },
        }
    }
}

impl Client {
    /// Shows the cursors in `pg_cursors`, and to routines, which must not take their names.
    pub(crate) fn note_cursors(&self, txn: &Txn, portals: &Portals) {
        let named = portals.all().filter(|(name, _)| !name.is_empty());
        let mut cursors: Vec<CursorInfo> = named
            .map(|(name, portal)| CursorInfo {
                name: name.to_owned(),
                statement: portal.prepared.text().clone(),
                is_holdable: portal.is_holdable(),
                is_binary: portal.is_binary(),
                is_scrollable: portal.is_scrollable(),
                created: portal.prepared.created,
                place: Some(portal.place()),
            })
            .collect();
        if let Some(t) = txn.open().filter(|t| t.attempt.deferred.has_cursors()) {
            let of_functions = t.attempt.deferred.cursors(|cursors| cursors.open.clone());
            cursors.extend(of_functions.into_iter().map(|(name, cursor)| CursorInfo {
                name,
                statement: cursor.query().0.clone(),
                is_holdable: false,
                is_binary: false,
                is_scrollable: cursor.scrolls,
                created: t.started,
                place: None,
            }));
        }
        let mut info = self.info.lock();
        if !(cursors.is_empty() && info.cursors.is_empty()) {
            info.cursors = cursors;
        }
    }

    /// A transaction ends: portals do, but for those that outlive it.
    pub(crate) fn close_portals(&mut self, txn: &Txn, portals: &mut Portals, committed: bool) {
        let has_cursors = portals.all().any(|(name, _)| !name.is_empty());
        portals.retain(|p| p.survives(committed));
        if has_cursors {
            self.note_cursors(txn, portals);
        }
    }
}

impl Txn {
    /// What FETCH from this cursor gives, where there is one.
    pub(crate) fn cursor_rows(&self, portals: &Portals, name: &str) -> Option<Arc<RowDescription>> {
        match portals.get(name) {
            Some(portal) => portal.plan.rows.clone(),
            None => {
                let cursor =
                    self.open()?.attempt.deferred.cursors(|cursors| cursors.open.get(name).cloned())?;
                plan_of_cursor(&cursor.query().1).rows.clone()
            }
        }
    }
}
