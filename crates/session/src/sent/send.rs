//! The sender's side: passes a visit's output to the client, and adopts its ending.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::BoxFuture;
use meridian_catalog::ObjectId;
use meridian_datum::{SqlError, SqlState};
use meridian_exec::sql_error;
use meridian_kv_api::trips::{Cause, Trip};
use meridian_kv_api::{Cluster, KvError, trips};
use meridian_plan::session::SessionStatement;
use meridian_services::Services;
use meridian_services::advisory::SessionLocks;
use meridian_services::peers::message::{Bound, Call, Ending, Errand, Error, Reply, State, Verdict};
use meridian_services::statistics::{Event, Took};
use meridian_types::{Key, NodeId, Timestamp};
use prost::Message;

use super::answers;
use super::route::command;
use crate::api::{CommandTag, ResultSink};
use crate::cache::CachedPlan;
use crate::client::Client;
use crate::run::portals::Portals;
use crate::session::Session;
use crate::temporary::Temporaries;
use crate::txn::Txn;

/// A visit replies at least so often, and hears of its sender so often.
pub(super) const CALL_EVERY: Duration = Duration::from_secs(1);
/// A reply that takes longer counts as lost.
const REPLY_WITHIN: Duration = Duration::from_secs(4);
/// A visit may commit until so long after the sender's last call.
const COMMIT_WITHIN: meridian_types::Duration = meridian_types::Duration::from_secs(60);
/// How long the sender tries to learn the outcome of a write, and how long after the client has cancelled it.
const OUTCOME_WITHIN: Duration = Duration::from_secs(10);
const CANCELLED_OUTCOME_WITHIN: Duration = Duration::from_secs(3);

/// A client's request, and the node that is to run it.
pub(crate) struct Request {
    pub(super) node: NodeId,
    pub(super) shelf: answers::Shelf,
    pub(super) catalog_version: u64,
    /// The key of its habit.
    pub(super) kind: u64,
    pub(super) text: Arc<str>,
    pub(super) portal: Option<Bound>,
    pub(super) may_write: bool,
    /// It begins with BEGIN and ends with COMMIT.
    pub(super) is_block: bool,
    pub(super) plans: Vec<Arc<CachedPlan>>,
    /// The sequences that it may draw from. With `None`, the visit may draw from its own node's batches.
    pub(super) sequences: Option<Arc<[ObjectId]>>,
}

pub(super) fn state_of(client: &Client) -> State {
    let (defaults, settings) = client.settings.lock().layers();
    let (current_values, last_sequence) = client.sequences.current_values();
    State { defaults, settings, current_values, last_sequence, spare_values: client.sequences.spare_values() }
}

/// The calls of one visit.
struct Line {
    shared: Arc<Services>,
    locks: Arc<SessionLocks>,
    node: NodeId,
    key: Key,
    sent: Timestamp,
    /// The latest bound that the visit was given.
    max_ts: Timestamp,
    /// Bytes of output that the sink has got.
    passed: u64,
}

async fn exchange(cluster: &dyn Cluster, node: NodeId, call: Call) -> Option<Reply> {
    let reply =
        cluster.call_session(node, meridian_services::peers::Request::Call(Box::new(call)).into_bytes());
    Reply::decode(tokio::time::timeout(REPLY_WITHIN, reply).await.ok()?.ok()?).ok()
}

impl Line {
    /// The next call. A commit must precede the expiry of the session's advisory locks.
    fn call(&mut self) -> Result<Call, SqlError> {
        let within = self.shared.kv.now().map_err(sql_error)?.latest() + COMMIT_WITHIN;
        self.max_ts = self.max_ts.max(self.locks.bound()?.map_or(within, |until| until.min(within)));
        Ok(Call { key: self.key.clone().into_bytes(), max_ts: self.max_ts.as_nanos(), ..Call::default() })
    }

    /// Ends the visit without waiting, so that its locks are free before it notices the silence.
    fn cancel(&self) {
        let (cluster, node) = (self.shared.cluster.clone(), self.node);
        let call = Call { key: self.key.clone().into_bytes(), cancels: true, ..Call::default() };
        tokio::spawn(async move { exchange(&*cluster, node, call).await });
    }

    /// Tells the visit that the sender is alive, until the caller stops waiting.
    async fn pause(&mut self) -> std::convert::Infallible {
        loop {
            tokio::time::sleep(CALL_EVERY).await;
            if let Ok(call) = self.call() {
                trips::unmetered(exchange(&*self.shared.cluster, self.node, Call { pauses: true, ..call }))
                    .await;
            }
        }
    }

    /// Passes the visit's output to the sink, and returns its ending. An error means that the client has cancelled or
    /// left, and the visit may still run.
    async fn follow(
        &mut self,
        session: &mut Session,
        errand: Errand,
        sink: &mut dyn ResultSink,
    ) -> Result<Ending, SqlError> {
        let (mut errand, mut partial, mut is_idle) = (Some(errand), Vec::new(), false);
        let (cancel, cluster) = (session.client.cancel.clone(), self.shared.cluster.clone());
        loop {
            let call = Call { errand: errand.take(), ..self.call()? };
            let reply = exchange(&*cluster, self.node, call);
            // A call that only waits for the statement's end is no further trip.
            let reply =
                if is_idle { cancel.guard(trips::unmetered(reply)).await } else { cancel.guard(reply).await };
            let Some(Reply { output, is_partial, ending }) = reply? else {
                return Ok(Ending::of(Verdict::Unknown));
            };
            is_idle = output.is_empty();
            partial.extend_from_slice(&output);
            if !is_partial {
                sink.encoded(&partial);
                self.passed += std::mem::take(&mut partial).len() as u64;
            }
            if let Some(ending) = ending {
                return Ok(ending);
            }
            let drained = pin!(session.drain(sink));
            tokio::select! {
                biased;
                drained = drained => drained?,
                never = self.pause() => match never {},
            }
        }
    }

    /// Returns the ending of a visit that has committed, after it has passed the rest of its output on. After `None`
    /// the visit never will.
    async fn settle(
        &self,
        request: &Request,
        within: Duration,
        sink: &mut dyn ResultSink,
    ) -> Result<Option<Ending>, SqlError> {
        let settled = answers::settle(&*self.shared.kv, &self.key, self.sent, self.max_ts);
        let Ok(Ok(answer)) = tokio::time::timeout(within, settled).await else {
            let detail = format!("The statement was sent to {}, which does not answer.", request.place());
            return Err(sql_error(KvError::Ambiguous).with_detail(detail));
        };
        let Some(answer) = answer else { return Ok(None) };
        let Some(output) = answer.output.filter(|_| answer.from == self.passed) else {
            let message = "the statement has committed, but a part of its long answer is lost";
            return Err(SqlError::new(SqlState::STATEMENT_COMPLETION_UNKNOWN, message)
                .with_hint("Do not run it again."));
        };
        sink.encoded(&output);
        if request.is_block {
            sink.complete(CommandTag::Plain("COMMIT"));
        }
        Ok(answer.ending)
    }
}

impl Request {
    fn place(&self) -> String {
        match &self.shelf {
            answers::Shelf::Home { region, .. } => format!("region {region}"),
            answers::Shelf::Directory(_) => format!("node {}", self.node.get()),
        }
    }

    pub(super) fn errand(&self, client: &Client) -> Errand {
        let (pid, address, started) = {
            let info = client.info.lock();
            (info.pid, info.client, info.started)
        };
        Errand {
            text: self.text.to_string(),
            portal: self.portal.clone(),
            user: client.identity.user.to_string(),
            is_unlisted: client.identity.is_unlisted,
            database: client.database.to_string(),
            pid,
            client: address.map(|client| client.to_string()).unwrap_or_default(),
            started,
            catalog_version: self.catalog_version,
            may_write: self.may_write,
            state: Some(state_of(client)),
            draws_only_spare: self.sequences.is_some(),
        }
    }

    /// Runs the request on its node. Returns `false` if it has had no effect, and the session must run it itself.
    ///
    /// # Errors
    /// Those of the request, and 40003 if the outcome of a write cannot be learned.
    pub(crate) fn send<'a>(
        self,
        session: &'a mut Session,
        sink: &'a mut dyn ResultSink,
    ) -> BoxFuture<'a, Result<bool, SqlError>> {
        Box::pin(async move {
            let shared = session.client.shared.clone();
            if let Some(sequences) = &self.sequences {
                let (catalog, client) = (session.snapshot(), &session.client);
                client.cancel.guard(client.sequences.draw_ahead(&catalog, sequences)).await?;
            }
            let (Ok(now), Ok(_)) = (shared.kv.now(), session.client.locks.bound()) else { return Ok(false) };
            let (sent, number) =
                (now.earliest(), session.client.factory.sent.requests.fetch_add(1, Ordering::Relaxed));
            let key = self.shelf.key(sent, shared.cluster.local_node(), number);
            let locks = session.client.locks.clone();
            let mut line =
                Line { shared, locks, node: self.node, key, sent, max_ts: Timestamp::ZERO, passed: 0 };
            // The visit enforces the timeout of each statement. This one ends a wait for a visit that is silent.
            // One of several statements may raise the timeout of the next, so only `REPLY_WITHIN` ends their wait.
            let timeout = session.client.settings.effective().statement_timeout;
            session.client.cancel.set_timeout(timeout.filter(|_| self.plans.len() == 1));
            let (begun, start, errand) =
                (session.client.clock.begin_run(), sink.position(), self.errand(&session.client));
            // Only the visit's ending tells which of the values are left.
            session.client.sequences.set_spare_values(Default::default(), false);
            let followed = line.follow(session, errand, sink).await;
            let ending = self.conclude(&mut session.client, &line, followed, sink).await;
            let ending = ending.unwrap_or_else(|error| Ending {
                error: Some(Error::of(&error)),
                ..Ending::of(Verdict::Ran)
            });
            let used: Vec<ObjectId> = ending.used.iter().copied().map(ObjectId).collect();
            session.client.factory.sent.habits.note(
                self.kind,
                &used,
                ending.verdict() == Verdict::NeedsSession,
            );
            if ending.verdict() == Verdict::Ran {
                return self
                    .adopt(
                        &mut session.client,
                        &mut session.txn,
                        &session.temporary,
                        &session.portals,
                        ending,
                        begun,
                    )
                    .map(|()| true);
            }
            if sink.rewind(start) {
                return Ok(false);
            }
            let message = format!("the statement has stopped in {} after a part of its answer", self.place());
            Err(SqlError::conflict(message).with_hint("It has had no effect. Run it again."))
        })
    }

    /// Turns an unknown outcome into a known one.
    async fn conclude(
        &self,
        client: &mut Client,
        line: &Line,
        followed: Result<Ending, SqlError>,
        sink: &mut dyn ResultSink,
    ) -> Result<Ending, SqlError> {
        let stopped = match followed {
            Ok(ending) if ending.verdict() != Verdict::Unknown => return Ok(ending),
            Ok(_) => None,
            Err(error) => Some(error),
        };
        line.cancel();
        let within = if stopped.is_some() { CANCELLED_OUTCOME_WITHIN } else { OUTCOME_WITHIN };
        if self.may_write
            && let Some(ending) = line.settle(self, within, sink).await?
        {
            // The commit timestamp is not stored, but it has passed.
            client.last_timestamps.commit = None;
            note_present(client);
            return Ok(ending);
        }
        let Some(error) = stopped else { return Ok(Ending::of(Verdict::Declined)) };
        Ok(Ending { error: Some(Error::of(&error)), is_in_block: self.is_block, ..Ending::of(Verdict::Ran) })
    }

    /// Makes the session what it would be if it had run the request.
    pub(super) fn adopt(
        &self,
        client: &mut Client,
        txn: &mut Txn,
        temporary: &Option<Temporaries>,
        portals: &Portals,
        ending: Ending,
        begun: std::time::Instant,
    ) -> Result<(), SqlError> {
        // The caller fails the block. It opens before the visit's settings are adopted, so that ROLLBACK undoes them.
        if ending.is_in_block {
            client.open_txn(txn, temporary, portals);
            if let Some(SessionStatement::Begin(modes)) =
                self.plans.first().and_then(|plan| command(&plan.planned))
            {
                txn.modes.apply(modes);
            }
            client.open_block(txn, temporary, portals);
        }
        if let Some(state) = &ending.state {
            client.settings.lock().adopt_layers(&state.defaults, &state.settings);
            client.sequences.adopt(&state.current_values, state.last_sequence);
            client.sequences.set_spare_values(state.spare_values.clone(), false);
        }
        let last = &mut client.last_timestamps;
        last.read = ending.read_ts.map(Timestamp::from_nanos).or(last.read);
        last.commit = ending.commit_ts.map(Timestamp::from_nanos).or(last.commit);
        let is_monotonic = client.settings.effective().receipts.is_monotonic;
        match ending.commit_ts {
            Some(at) => {
                client.info.lock().causes.note(client.shared.kv.site().view, Timestamp::from_nanos(at))
            }
            None if is_monotonic => note_present(client),
            None => client.info.lock().causes.note_read(Timestamp::from_nanos(ending.read_ts.unwrap_or(0))),
        }
        for region in &ending.trips {
            trips::note(Trip::new(Cause::Call, (!region.is_empty()).then(|| region.as_str().into())));
        }
        let result = ending.error.map_or(Ok(()), |error| Err(error.into_sql()));
        self.count(client, &ending.rows, &result, begun);
        // The visit's session counts nothing. A failed block is counted when the client ends it.
        if !ending.is_in_block {
            let event = if result.is_ok() { Event::Commit } else { Event::Rollback };
            client.origin.count(&client.shared, event);
        }
        result
    }

    /// Adds the statements that have run to their statistics. They share the time evenly.
    fn count(
        &self,
        client: &mut Client,
        rows: &[u64],
        result: &Result<(), SqlError>,
        begun: std::time::Instant,
    ) {
        let ran = &self.plans[..self.plans.len().min(rows.len() + 1)];
        let counted = ran.iter().filter(|plan| plan.shape.is_some()).count() as u32;
        let mut whole = None;
        for (at, plan) in ran.iter().enumerate() {
            let Some(shape) = &plan.shape else { continue };
            let other = client.shared.statistics.of_other_application(shape, &client.clock.application);
            let shape = other.as_ref().unwrap_or(shape);
            let done = rows.get(at).copied();
            client.clock.row_count = done.unwrap_or(0);
            let all: Took = *whole.get_or_insert_with(|| client.clock.end_run(begun, shape, None));
            let took = Took { whole: all.whole / counted, send: all.send / counted, ..all };
            let outcome = if done.is_some() { Ok(()) } else { result.clone() };
            shape.note(&outcome, true, done.unwrap_or(0), took);
            shape.note_under(plan.counts.as_deref(), &outcome, true, took, client.clock.started);
        }
        client.clock.last_shape = None;
    }
}

/// Makes the session's receipt cover all that has committed so far.
fn note_present(client: &Client) {
    if let Ok(now) = client.shared.kv.now() {
        client.info.lock().causes.note(client.shared.kv.site().view, now.latest());
    }
}
