//! Runs a request of another node's client in a session of its own.
//!
//! Invariants: a visit commits at most one transaction, as its last step, and none after it has declined. A transaction
//! that has an effect stores its answer.

use std::panic::AssertUnwindSafe;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use meridian_datum::{Datum, SqlError, SqlState, parse_binary};
use meridian_exec::{CancelHandle, sql_error};
use meridian_kv_api::trips;
use meridian_kv_api::trips::Trips;
use meridian_plan::session::SessionStatement;
use meridian_plan::{PlannedStatement, StatementPlan};
use meridian_services::activity::VISITOR;
use meridian_services::peers::message::{Answer, Bound, Call, Ending, Errand, Error, Reply, State, Verdict};
use meridian_services::planted;
use meridian_services::planted::Bug;
use meridian_services::settings::Settings;
use meridian_types::{Key, Timestamp};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

use super::answers;
use super::outbox::{Outbox, VisitSink};
use super::send::{CALL_EVERY, state_of};
use crate::api::{BindParams, Format, ResultSink, SessionParams, TransactionStatus};
use crate::client::{Client, Origin};
use crate::factory::SessionFactory;
use crate::session::Session;
use crate::txn::Txn;

/// A visit ends if its sender is silent for so long, as the locks of a silent gateway do.
const SILENCE_MAX: Duration = Duration::from_secs(5);
/// More output is not stored with a commit.
const STORED_BYTES_MAX: usize = 256 << 10;

/// The services that the protocol's server lends to visits.
#[derive(Clone, Copy)]
pub struct VisitHost {
    /// Makes a sink that encodes as those of clients do, and that discards what it flushes.
    pub new_sink: fn() -> Box<dyn ResultSink>,
    /// Runs a task on a thread of sessions.
    pub spawn: fn(BoxFuture<'static, ()>),
}

/// The part of a visit that its session, its sink and the sender's calls share.
pub(crate) struct Visit {
    key: Key,
    may_write: bool,
    /// The state of the sender's session.
    given: State,
    cancel: CancelHandle,
    pub(super) progress: Mutex<Progress>,
    pub(super) outbox: watch::Sender<Outbox>,
}

pub(super) struct Progress {
    heard: Instant,
    max_ts: Timestamp,
    /// The position in the sink up to which the output has gone to the outbox.
    pub(super) flushed: u64,
    /// The position and the row count of each command tag.
    pub(super) tags: Vec<(u64, u64)>,
    /// The rest of the output at the start of the commit; `None` if it is too long to store.
    rest: Option<Bytes>,
    used: Vec<u32>,
    trips: Vec<String>,
    declined: Option<Verdict>,
    /// A transaction with the answer may have committed.
    has_stored: bool,
}

impl Visit {
    fn decline(&self, verdict: Verdict) -> SqlError {
        self.progress.lock().declined.get_or_insert(verdict);
        // No exception handler outlasts the end of its session.
        self.cancel.terminate();
        self.cancel.termination()
    }

    /// Ends the visit, because its statement needs the sender's session. The sender then runs it itself.
    pub(crate) fn needs_session(&self) -> SqlError {
        self.decline(Verdict::NeedsSession)
    }

    /// `false` at a tenant's leader, which is in its sender's region.
    pub(crate) fn is_from_abroad(&self) -> bool {
        meridian_keys::family::of(self.key.as_bytes()).is_none()
    }

    pub(super) fn has_declined(&self) -> bool {
        self.progress.lock().declined.is_some()
    }

    /// Declines a statement, also of a routine, whose effect on a session would not come back.
    pub(crate) fn admit(&self, planned: &PlannedStatement) -> Result<(), SqlError> {
        if is_portable(planned) { Ok(()) } else { Err(self.needs_session()) }
    }

    /// Declines a request that has called `setseed`, because the generator does not travel.
    fn heed_seed(&self, client: &Client) -> Result<(), SqlError> {
        if client.volatile.draws.is_seeded() { Err(self.needs_session()) } else { Ok(()) }
    }

    pub(crate) fn note_trips(&self, trips: &Trips) {
        let each = trips.counts().iter().flat_map(|(trip, count)| std::iter::repeat_n(trip, *count as usize));
        let further = each.filter(|trip| trip.cause != trips::Cause::Statement);
        self.progress
            .lock()
            .trips
            .extend(further.map(|trip| trip.region.as_deref().unwrap_or("").to_owned()));
    }

    /// Precedes the commit: keeps the output that is to be stored with it.
    pub(crate) fn note_output(&self, sink: &dyn ResultSink) {
        let mut progress = self.progress.lock();
        let rest = sink.appended(progress.flushed).filter(|rest| rest.len() <= STORED_BYTES_MAX);
        progress.rest = rest.map(Bytes::copy_from_slice);
    }

    pub(super) fn take_unflushed(&self, sink: &dyn ResultSink) -> Bytes {
        let from = std::mem::replace(&mut self.progress.lock().flushed, sink.position());
        Bytes::copy_from_slice(sink.appended(from).expect("only the visit flushes its sink"))
    }

    /// Precedes each attempt to commit: bounds its timestamp, and adds the answer to a transaction that has effects.
    pub(crate) fn before_commit<'a>(
        &'a self,
        client: &'a mut Client,
        txn: &'a mut Txn,
    ) -> BoxFuture<'a, Result<(), SqlError>> {
        Box::pin(async move {
            client.cancel.check()?;
            self.heed_seed(client)?;
            txn.gather_used();
            let used =
                txn.attempt.lease.iter().flat_map(|lease| lease.used_objects()).map(|id| id.0).collect();
            self.progress.lock().used = used;
            let kv = txn.attempt.kv.clone().filter(|_| !txn.attempt.kv_read_only);
            let has_written = kv.as_ref().is_some_and(|kv| kv.written_bytes() > 0 || kv.is_large());
            if !has_written
                && txn.attempt.deferred.notifications().is_none()
                && txn.attempt.deferred.log().is_none()
            {
                return Ok(());
            }
            // Without a read-write transaction, notifications and messages would commit apart from the answer.
            let Some(kv) = kv.filter(|_| self.may_write) else { return Err(self.needs_session()) };
            let now = client.shared.kv.now().map_err(sql_error)?.latest();
            let ending = self.ending(client);
            let (max_ts, from, output) = {
                let progress = self.progress.lock();
                let max_ts =
                    if planted::has(Bug::VisitHasNoBound) { now + answers::KEEP } else { progress.max_ts };
                (max_ts, progress.flushed, progress.rest.clone())
            };
            let answer = Answer {
                keep_until: (max_ts + answers::KEEP).as_nanos(),
                ending: Some(ending),
                from,
                output,
            };
            let insert = answers::insert(&*kv, &self.key, &answer);
            if now >= max_ts || !self.cancel.guard(insert).await?.map_err(sql_error)? {
                return Err(self.decline(Verdict::Declined));
            }
            kv.limit_commit_timestamp(max_ts);
            self.progress.lock().has_stored = true;
            Ok(())
        })
    }

    /// The ending of a request that has succeeded.
    fn ending(&self, client: &Client) -> Ending {
        let state =
            Some(state_of(client)).filter(|state| *state != self.given || !state.spare_values.is_empty());
        let progress = self.progress.lock();
        Ending {
            state,
            commit_ts: client.last_timestamps.commit.map(Timestamp::as_nanos),
            read_ts: client.last_timestamps.read.map(Timestamp::as_nanos),
            rows: progress.tags.iter().map(|(_, rows)| *rows).collect(),
            used: progress.used.clone(),
            trips: progress.trips.clone(),
            ..Ending::of(Verdict::Ran)
        }
    }

    fn ending_after(&self, result: &Result<(), SqlError>, client: &Client, txn: &Txn) -> Ending {
        let (declined, has_stored) = {
            let progress = self.progress.lock();
            (progress.declined, progress.has_stored)
        };
        let is_unknown = |error: &SqlError| error.state == SqlState::STATEMENT_COMPLETION_UNKNOWN;
        let is_cut_short = declined.is_some() || self.cancel.is_terminated();
        match result {
            Ok(()) if declined.is_none() => self.ending(client),
            Err(error) if !is_cut_short && !is_unknown(error) => {
                let is_in_block = txn.status() != TransactionStatus::Idle;
                Ending { error: Some(Error::of(error)), is_in_block, ..self.ending(client) }
            }
            _ if has_stored => Ending::of(Verdict::Unknown),
            _ => Ending::of(declined.unwrap_or(Verdict::Declined)),
        }
    }

    fn close(&self) {
        self.cancel.terminate();
        self.outbox.send_modify(|outbox| outbox.is_closed = true);
    }

    /// Resolves when the sender has fetched the ending, has cancelled, or is silent.
    async fn deserted(&self) {
        let mut outbox = self.outbox.subscribe();
        loop {
            let until = self.progress.lock().heard + SILENCE_MAX;
            if Instant::now() >= until {
                return self.close();
            }
            if tokio::time::timeout_at(until, outbox.wait_for(|outbox| outbox.is_closed)).await.is_ok() {
                return;
            }
        }
    }
}

/// True if all effects of the statement lie in its transaction or in the [`State`].
pub(super) fn is_portable(planned: &PlannedStatement) -> bool {
    use SessionStatement as S;
    match &planned.plan {
        StatementPlan::Ddl(_) => false,
        StatementPlan::Explain(explain) => is_portable(&explain.statement),
        StatementPlan::Session(statement) => matches!(
            **statement,
            S::Do { .. }
                | S::Call { .. }
                | S::Set { .. }
                | S::Reset(_)
                | S::SetConstraints { .. }
                | S::SetTransaction(_)
                | S::Notify { .. }
                | S::LockTable { .. }
                | S::Begin(_)
                | S::Commit { chain: false }
        ),
        _ => !planned.changes_cluster(),
    }
}

/// Answers a sender's call, within a second.
pub(crate) async fn serve(factory: &SessionFactory, host: VisitHost, call: Call) -> Reply {
    let Call { key, max_ts, errand, pauses, cancels } = call;
    let (key, max_ts) = (Key::new(key), Timestamp::from_nanos(max_ts));
    let known = factory.sent.visits.lock().get(&key).cloned();
    let ended = |verdict| Reply { ending: Some(Ending::of(verdict)), ..Reply::default() };
    let visit = match (known, errand) {
        (Some(visit), None) => visit,
        // Roles, rights and types must mean the same as to the sender.
        (None, Some(errand)) if factory.shared.known_catalog().version() != errand.catalog_version => {
            return ended(Verdict::Declined);
        }
        (None, Some(errand)) => begin(factory, host, (key, max_ts), errand),
        _ => return ended(Verdict::Unknown),
    };
    {
        let mut progress = visit.progress.lock();
        (progress.heard, progress.max_ts) = (Instant::now(), progress.max_ts.max(max_ts));
    }
    let mut reply = Reply::default();
    if cancels {
        visit.close();
    } else if !pauses {
        let mut outbox = visit.outbox.subscribe();
        let has_news = tokio::time::timeout(CALL_EVERY, outbox.wait_for(Outbox::has_news)).await.is_ok();
        if has_news {
            visit.outbox.send_modify(|outbox| reply = outbox.take_reply());
        }
    }
    reply
}

fn begin(
    factory: &SessionFactory,
    host: VisitHost,
    (key, max_ts): (Key, Timestamp),
    mut errand: Errand,
) -> Arc<Visit> {
    let given = errand.state.take().unwrap_or_default();
    let params = SessionParams {
        user: errand.user.clone(),
        database: errand.database.clone(),
        client_address: errand.client.parse().ok(),
        backend_pid: errand.pid,
        ..SessionParams::default()
    };
    let unlisted = errand.is_unlisted.then(|| errand.user.as_str().into());
    let settings = Settings::of_layers(&given.defaults, &given.settings, unlisted);
    let (id, seed) = factory.shared.next_session();
    let mut session =
        Session::new(factory.clone(), (id | VISITOR, seed), params, settings, errand.is_unlisted);
    // The sender counts and logs the statement.
    session.client.origin = Origin::Node;
    session.client.sequences.adopt(&given.current_values, given.last_sequence);
    session.client.sequences.set_spare_values(given.spare_values.clone(), errand.draws_only_spare);
    {
        let mut info = session.client.info.lock();
        info.tally.reset_at = Some(info.started);
        info.started = errand.started;
    }
    let progress = Progress {
        heard: Instant::now(),
        max_ts,
        flushed: 0,
        tags: Vec::new(),
        rest: None,
        used: Vec::new(),
        trips: Vec::new(),
        declined: None,
        has_stored: false,
    };
    let visit = Arc::new(Visit {
        key: key.clone(),
        may_write: errand.may_write,
        given,
        cancel: session.client.cancel.clone(),
        progress: Mutex::new(progress),
        outbox: watch::Sender::new(Outbox::default()),
    });
    let own_threads = session.supervisor().account().own_threads().cloned();
    let declining = session.client.visit.insert(visit.clone()).clone();
    session.client.view.send_home.get_or_init(|| Box::new(move || declining.needs_session()));
    factory.sent.visits.lock().insert(key, visit.clone());
    let (factory, sink) = (factory.clone(), VisitSink { inner: (host.new_sink)(), visit: visit.clone() });
    let task: BoxFuture<'static, ()> = Box::pin(async move {
        let visit = sink.visit.clone();
        let work = async {
            if AssertUnwindSafe(attend(session, errand, sink)).catch_unwind().await.is_err() {
                visit.outbox.send_modify(|outbox| outbox.ending = Some(Ending::of(Verdict::Unknown)));
            }
        };
        futures::future::join(work, visit.deserted()).await;
        factory.sent.visits.lock().remove(&visit.key);
    });
    let task: BoxFuture<'static, ()> = Box::pin(trips::metered(task));
    match own_threads {
        Some(threads) => drop(threads.spawn(task)),
        None => (host.spawn)(task),
    }
    visit
}

/// Runs the request, and puts its ending into the outbox.
fn attend(mut session: Session, errand: Errand, mut sink: VisitSink) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let (visit, supervisor) = (sink.visit.clone(), session.supervisor());
        let result = {
            let work = pin!(run(&mut session, &errand, &visit, &mut sink));
            supervisor.request(work).await
        };
        // A seed outlasts an error too.
        let result = result.or_else(|error| visit.heed_seed(&session.client).and(Err(error)));
        let ending = visit.ending_after(&result, &session.client, &session.txn);
        session.terminate().await;
        drop(session);
        let rest = (ending.verdict() == Verdict::Ran).then(|| visit.take_unflushed(&sink));
        visit.outbox.send_modify(|outbox| {
            match rest {
                Some(rest) => outbox.pages.push_back(rest),
                None => outbox.pages.clear(),
            }
            outbox.ending = Some(ending);
        });
    })
}

async fn run(
    session: &mut Session,
    errand: &Errand,
    visit: &Visit,
    sink: &mut dyn ResultSink,
) -> Result<(), SqlError> {
    if session.fresh_catalog().await.is_err() || session.snapshot().version() != errand.catalog_version {
        return Err(visit.decline(Verdict::Declined));
    }
    let Some(bound) = &errand.portal else { return session.simple_query(&errand.text, sink).await.map(drop) };
    if !bind(session, &errand.text, bound).await.unwrap_or(false) {
        return Err(visit.needs_session());
    }
    session.execute("", 0, sink).await?;
    session.sync(sink).await
}

/// Opens the unnamed portal. Returns `false` if its types differ from those of the sender's.
async fn bind(session: &mut Session, text: &str, bound: &Bound) -> Result<bool, SqlError> {
    session.parse("", text, &bound.declared).await?;
    let formats: Vec<Format> = bound
        .columns
        .iter()
        .map(|column| if column.is_binary { Format::Binary } else { Format::Text })
        .collect();
    // The values are not in the client's encoding any more, so they pass Bind by.
    let nulls: Vec<Option<&[u8]>> = vec![None; bound.parameters.len()];
    session
        .bind("", "", BindParams { parameter_formats: &[], parameters: &nulls, result_formats: &formats })
        .await?;
    let Some(mut portal) = session.portals.remove("") else { return Ok(false) };
    let types = portal.plan.planned.param_types.clone();
    let fields = portal.rows.iter().flat_map(|rows| &rows.fields);
    let is_same = fields.map(|field| field.data_type.oid()).eq(bound.columns.iter().map(|column| column.oid))
        && types.iter().map(|ty| ty.oid()).eq(bound.parameters.iter().map(|parameter| parameter.oid));
    if !is_same {
        return Ok(false);
    }
    let values = bound.parameters.iter().zip(&types);
    portal.params = values
        .map(|(parameter, ty)| {
            parameter.value.as_ref().map_or(Ok(Datum::Null), |bytes| parse_binary(bytes, ty))
        })
        .collect::<Result<_, SqlError>>()?;
    session.portals.insert("", portal);
    Ok(true)
}
