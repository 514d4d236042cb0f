//! Starts the executor, and passes its rows on: all at once, as COPY data, or part by part from a portal.

use std::pin::pin;
use std::sync::Arc;

use async_trait::boxed;
use meridian_datum::{Batch, Datum, SqlError};
use meridian_exec::copy::{CopyIn, CopyOut};
use meridian_exec::routine::{Postponed, Wanted};
use meridian_exec::{CompiledPoint, CursorPlace, CursorScan, Source, Statement, contained};
use meridian_plan::PlannedStatement;
use meridian_plan::ddl::{Copy, CopyDirection, CopyKind};
use meridian_plan::planned::CommandTag as Tag;
use meridian_services::results::{Fill, Reason};

use super::answer::{command_tag, drain, send_values};
use super::begin::Begun;
use crate::api::{CommandTag, CopyHeader, Flow, ResultSink, RowDescription};
use crate::carry;
use crate::protocol::extended::{cannot_be_run, unknown_portal};
use crate::run::portal::{Portal, PortalState, Suspension};
use crate::run::running::Running;
use crate::session::Session;
use crate::txn::journal::Call;

/// Where rows come from.
pub(crate) enum Feed<'a> {
    /// A statement that runs to its end needs no tape.
    Whole(&'a mut Source),
    Portal {
        running: &'a mut Running,
        is_forward: bool,
    },
}

/// How the client gets rows.
pub(crate) enum Form<'a, 'c> {
    /// Their description comes first if it `describes`. `fill` gets them too.
    Data { rows: &'a RowDescription, describes: bool, fill: Option<&'a mut Fill> },
    /// `pending` has the bytes that share a message with the next row.
    Copy { writer: &'a mut CopyOut<'c>, pending: &'a mut Vec<u8> },
    /// They are only counted.
    Dropped,
}

impl Form<'_, '_> {
    /// Takes the next batch, or `None` at the end. Returns `false` while the sink must keep its bytes.
    fn take(
        &mut self,
        batch: Option<&Batch>,
        statement: &Statement,
        sink: &mut dyn ResultSink,
    ) -> Result<bool, SqlError> {
        // As in PostgreSQL, an error in the first rows arrives without a RowDescription.
        if let Form::Data { rows, describes, .. } = self
            && std::mem::take(describes)
        {
            sink.describe(rows);
        }
        match (self, batch) {
            (Form::Data { rows, fill, .. }, Some(batch)) => {
                let start = sink.position();
                let picked = rows.picked.as_ref().map(|columns| batch.project(columns));
                sink.batch(rows, picked.as_ref().unwrap_or(batch), statement.present_eval())?;
                Ok(!fill.as_mut().is_some_and(|fill| fill.collect(sink.appended(start))))
            }
            (Form::Copy { writer, pending }, Some(batch)) => {
                for row in 0..batch.len() {
                    statement
                        .eval
                        .interruptible(|| writer.row(statement.present_eval(), batch, row, pending))?;
                    sink.copy_data(pending);
                    pending.clear();
                }
                Ok(true)
            }
            _ => Ok(false),
        }
    }
}

impl Session {
    async fn start(
        &mut self,
        statement: &Arc<Statement>,
        point: Option<&CompiledPoint>,
        sink: Option<&mut dyn ResultSink>,
    ) -> Result<Source, SqlError> {
        self.serve_to(pin!(Source::start(statement, point, usize::MAX)), sink).await
    }

    /// Passes up to `limit` rows to the client, and returns their number.
    pub(crate) async fn advance(
        &mut self,
        statement: &Statement,
        mut feed: Feed<'_>,
        limit: u64,
        mut form: Form<'_, '_>,
        sink: &mut dyn ResultSink,
    ) -> Result<u64, SqlError> {
        // A portal that has all of its rows may be older than the transaction.
        let reads = !matches!(&feed, Feed::Portal { running, .. } if !running.is_reading());
        if matches!(feed, Feed::Portal { .. }) {
            // The client reads the rows under the formats that it has set since.
            statement.follow_settings();
        }
        let mut passed = 0;
        while passed < limit {
            let client: Option<&mut dyn ResultSink> =
                if let Form::Copy { .. } = form { None } else { Some(sink) };
            let batch = match &mut feed {
                Feed::Whole(Source::Point { rows, .. }) => rows.take(),
                Feed::Whole(Source::Tree(execution)) => self.serve_to(pin!(execution.next()), client).await?,
                Feed::Portal { running, is_forward } => {
                    self.client.cancel.check()?;
                    self.serve_to(Box::pin(running.next(*is_forward, limit - passed)).as_mut(), client)
                        .await?
                }
            };
            // The first batch has chosen the timestamp.
            if reads && passed == 0 {
                self.client.check_read(&self.txn, &self.past)?;
            }
            let may_flush = form.take(batch.as_ref(), statement, sink)?;
            let Some(batch) = batch else { break };
            passed += batch.len() as u64;
            match feed {
                Feed::Whole(Source::Point { .. }) => break,
                _ if !may_flush => {}
                _ if reads || !statement.planned.is_read_only => self.drain(sink).await?,
                _ => drain(sink).await?,
            }
        }
        Ok(passed)
    }

    /// Runs a query or a write to its end, and sends its rows. `fill` gets them too.
    pub(crate) async fn run_query(
        &mut self,
        call: &Call,
        begun: Begun,
        mut fill: Option<&mut Fill>,
        sink: &mut dyn ResultSink,
    ) -> Result<(), SqlError> {
        if call.plan.point.is_none() {
            self.client.note_cursors(&self.txn, &self.portals);
        }
        let statement = begun.share();
        let mut source = self.start(&statement, call.plan.point.as_ref(), Some(sink)).await?;
        let form = match &call.rows {
            Some(rows) => Form::Data { rows, describes: call.describes, fill: fill.as_deref_mut() },
            None => Form::Dropped,
        };
        let sent = self.advance(&statement, Feed::Whole(&mut source), u64::MAX, form, sink).await?;
        if let Some(fill) = fill.filter(|_| self.client.view.notices.has_warnings()) {
            fill.refuse(Reason::Notice);
        }
        self.client.complete(sink, command_tag(&call.plan.planned.tag, sent, source.affected()));
        Ok(())
    }

    pub(super) async fn run_copy(
        &mut self,
        call: &Call,
        copy: &Copy,
        sink: &mut dyn ResultSink,
    ) -> Result<Flow, SqlError> {
        let statement = self.begin(&call.plan.planned, call.params.clone()).await?.share();
        let CopyDirection::To { query, names } = &copy.direction else {
            let input = self.copy.insert(CopyIn::new(statement)?);
            sink.copy_in(CopyHeader { columns: input.columns() as u16, is_binary: input.is_binary() });
            return Ok(Flow::CopyIn);
        };
        let (writer, pending) = (&mut CopyOut::new(&copy.format, &query.types), &mut Vec::new());
        let mut source = self.start(&statement, None, None).await?;
        let is_binary = copy.format.kind == CopyKind::Binary;
        sink.copy_out(CopyHeader { columns: query.types.len() as u16, is_binary });
        writer.header(&statement.eval, names, pending)?;
        // The binary header shares a message with the first row, because some clients treat each message as a row.
        if !is_binary && !pending.is_empty() {
            sink.copy_data(&std::mem::take(pending));
        }
        let sent = self
            .advance(&statement, Feed::Whole(&mut source), u64::MAX, Form::Copy { writer, pending }, sink)
            .await?;
        writer.trailer(pending);
        if !pending.is_empty() {
            sink.copy_data(pending);
        }
        sink.copy_out_done();
        self.client.complete(sink, CommandTag::Copy(sent));
        Ok(Flow::Done)
    }

    /// Starts a statement whose rows go onto a tape. With `is_eager`, all of them are computed at once.
    #[boxed]
    pub(crate) async fn start_taped(
        &mut self,
        planned: &Arc<PlannedStatement>,
        params: Vec<Datum>,
        scroll: Option<bool>,
        is_eager: bool,
    ) -> Result<Running, SqlError> {
        // As in PostgreSQL, a write is complete before its first row is sent. Drivers may never fetch the others.
        let is_eager = is_eager || planned.tag != Tag::Select;
        // Postponed calls run on the session's thread, and in the transaction's present.
        let has_calls = !is_eager && (planned.has_effects || planned.calls_volatile);
        let postpones = has_calls && !planned.is_costly && planned.as_of.is_none();
        let split = postpones
            .then(|| Postponed::split(planned, &params, &self.snapshot(), Wanted::AsAsked))
            .flatten();
        let (rest, postponed) = split.map(|(rest, postponed)| (Arc::new(rest), postponed)).unzip();
        let statement = self.begin(rest.as_ref().unwrap_or(planned), params).await?.share();
        if has_calls && postponed.is_none() {
            // Calls that stay in the query are at least not made a batch ahead.
            statement.take_single_rows();
        }
        if !is_eager {
            statement.open_sight_early();
        }
        let reliance = carry::begin_portal(&mut self.txn, &statement.planned);
        let place = CursorPlace { scan: CursorScan::begin(&statement), key: None };
        let point = CompiledPoint::new(&statement.planned.plan, &statement.catalog)?;
        let source = self.start(&statement, point.as_ref(), None).await?;
        let mut running = Running::of(statement, source, place, scroll);
        if let Some(postponed) = postponed {
            running.postpone(postponed);
        }
        if is_eager {
            self.serve(pin!(running.finish())).await?;
        }
        running.reliance = reliance.filter(|_| running.is_reading());
        self.client.check_read(&self.txn, &self.past).map(|()| running)
    }

    /// Precedes a fetch that may make postponed calls. Once the query has read its rows, other statements may have run, so
    /// the calls get a statement of their own. That needs nothing of an earlier catalog or snapshot.
    pub(crate) async fn begin_calls(&mut self, running: &mut Running) -> Result<(), SqlError> {
        let is_due = running.has_calls_left() && !running.is_reading();
        let Some(waiting) = &mut running.waiting else { return Ok(()) };
        let planned = waiting.planned.clone();
        if is_due {
            Box::pin(carry::before_portal(self, &planned)).await?;
            self.client.note_commits_apart(&self.txn, &planned);
            waiting.statement = Box::pin(self.begin(&planned, Vec::new())).await?.share();
        }
        Ok(())
    }

    /// Sends the first rows of a statement, and leaves a portal for the others.
    pub(super) async fn suspend(
        &mut self,
        call: &Call,
        suspension: &Suspension,
        params: Vec<Datum>,
        sink: &mut dyn ResultSink,
    ) -> Result<(), SqlError> {
        self.client.note_cursors(&self.txn, &self.portals);
        let running = self.start_taped(&call.plan.planned, params, Some(false), false).await?;
        let mut portal = suspension.portal(call, running);
        if suspension.max_rows > 0 {
            self.send_part(&suspension.name, &mut portal, suspension.max_rows, sink).await?;
        }
        self.portals.insert(&suspension.name, portal);
        Ok(())
    }

    /// Sends the first `lines` of a command such as EXPLAIN, and leaves a portal for the others.
    #[boxed]
    pub(crate) async fn suspend_listing(
        &mut self,
        call: &Call,
        suspension: &Suspension,
        lines: Vec<Vec<Datum>>,
        sink: &mut dyn ResultSink,
    ) -> Result<(), SqlError> {
        let mut portal = suspension.listing(call, lines);
        self.send_part(&suspension.name, &mut portal, suspension.max_rows, sink).await?;
        self.portals.insert(&suspension.name, portal);
        Ok(())
    }

    /// Sends further rows of a portal.
    #[boxed]
    pub(super) async fn fetch(
        &mut self,
        name: &str,
        max_rows: u32,
        sink: &mut dyn ResultSink,
    ) -> Result<Flow, SqlError> {
        let mut portal = self.portals.remove(name).ok_or_else(|| unknown_portal(name))?;
        let can_be_late = carry::fetch_can_be_late(&self.txn, &portal);
        let mut result = contained(self.send_part(name, &mut portal, max_rows, sink)).await;
        self.txn.attempt.carry.is_running &= can_be_late;
        carry::end_work(self).await;
        if let Err(error) = result {
            result = Err(self.client.confirm_error(&self.txn, error).await);
        }
        self.portals.put_back(name, portal, &result);
        result.map(|()| Flow::Done)
    }

    async fn send_part(
        &mut self,
        name: &str,
        portal: &mut Portal,
        max_rows: u32,
        sink: &mut dyn ResultSink,
    ) -> Result<(), SqlError> {
        portal.check_reader()?;
        let limit = if max_rows == 0 { u64::MAX } else { max_rows.into() };
        let running = match &mut portal.state {
            PortalState::Running(running) => running,
            PortalState::Done(tag) => {
                let count = (portal.unsent.len() as u64).min(limit);
                if let Some(rows) = portal.rows.as_ref().filter(|_| count > 0) {
                    let eval = self.client.eval_context(&self.txn);
                    send_values(rows, portal.unsent.drain(..count as usize), &eval, sink)?;
                }
                if count == limit {
                    sink.suspended()
                } else {
                    sink.complete(*tag)
                }
                return Ok(());
            }
            PortalState::New | PortalState::Failed => return Err(cannot_be_run(name)),
        };
        self.begin_calls(running).await?;
        let (statement, is_first) = (running.statement.clone(), running.is_at_start());
        let form = portal.rows.as_ref().map_or(Form::Dropped, |rows| Form::Data {
            rows,
            describes: false,
            fill: None,
        });
        let sent =
            self.advance(&statement, Feed::Portal { running, is_forward: true }, limit, form, sink).await?;
        // PostgreSQL does not look ahead: the portal is suspended even when no row is left.
        if sent == limit {
            if is_first {
                self.serve(pin!(running.end_reliance_if_done())).await?;
            }
            self.client.clock.row_count = sent;
            self.client.send_warnings(sink);
            sink.suspended();
            return Ok(());
        }
        // As in PostgreSQL, the tag of a write counts the rows of this last part too.
        self.client.complete(sink, command_tag(&portal.plan.planned.tag, sent, sent));
        // A cursor may still go back.
        if !portal.is_scrollable() {
            portal.state = PortalState::Done(command_tag(&portal.plan.planned.tag, 0, 0));
        }
        Ok(())
    }
}
