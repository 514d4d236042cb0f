//! A session's use of the [result cache](meridian_services::results).

mod explain;
mod key;

use std::sync::Arc;

use meridian_datum::Result;
use meridian_exec::Statement;
use meridian_services::results::habits::Outcome;
use meridian_services::results::look::Look;
use meridian_services::results::planted::Bug;
use meridian_services::results::store::{Claim, Eagerness, Entry, Lease};
use meridian_services::results::{COSTLY, Fill, Habits, Reason, look};
use tokio::time::Instant;

use crate::api::{CommandTag, ResultSink, RowDescription};
use crate::catalog_access::PastCatalog;
use crate::client::Client;
use crate::run::begin::Begun;
use crate::session::Session;
use crate::txn::Txn;
use crate::txn::journal::Call;

/// Results that are replaced as fast as a reader can look at them do not hold it up for more rounds.
const ROUNDS_MAX: usize = 6;

/// A query that the cache may answer.
#[derive(Clone, Copy)]
struct Query<'a> {
    call: &'a Call,
    habits: &'a Habits,
    rows: &'a Arc<RowDescription>,
    eagerness: Eagerness,
}

/// The end of a search in the cache.
enum Found {
    Entry(Arc<Entry>, Outcome),
    /// The reader computes for all. The key has the values of so many of the settings that the statement reads.
    Lease(Lease, usize),
    /// The reader computes for itself.
    Nothing(Reason),
}

impl Session {
    /// Runs an operator tree or a point query, or sends its cached result.
    pub(crate) async fn run_through_cache(
        &mut self,
        call: &Call,
        statement: Begun,
        sink: &mut dyn ResultSink,
    ) -> Result<()> {
        let Call { plan, rows, .. } = call;
        let is_query = plan.planned.tag == meridian_plan::planned::CommandTag::Select;
        let mut timed = None;
        if let Some((shape, rows)) = plan
            .shape
            .as_ref()
            .zip(rows.as_ref())
            .filter(|(_, rows)| is_query && rows.picked.is_none() && sink.takes_encoded())
        {
            let habits = &shape.results;
            match self
                .cache_mode(plan, &plan.planned)
                .and_then(|mode| habits.eagerness(mode, plan.point.is_some()))
            {
                Ok(eagerness) => {
                    let query = Query { call, habits, rows, eagerness };
                    let statement = statement.map(|statement| self.txn.on_own_snapshot(statement));
                    return Box::pin(self.answer_query(query, statement, sink)).await;
                }
                Err(reason) => {
                    habits.set_reason(Some(reason));
                    timed = (reason == Reason::Cheap).then(|| (habits, Instant::now()));
                }
            }
        }
        self.run_query(call, statement, None, sink).await?;
        if let Some((habits, begun)) = timed {
            habits.note_cost(begun.elapsed());
        }
        Ok(())
    }

    async fn answer_query(
        &mut self,
        query: Query<'_>,
        mut statement: Begun,
        sink: &mut dyn ResultSink,
    ) -> Result<()> {
        let Query { call, habits, eagerness, .. } = query;
        let mut fill = match self.client.search_cache(&mut self.txn, &self.past, query, &statement).await? {
            Found::Entry(entry, outcome) => {
                self.client.check_read(&self.txn, &self.past)?;
                call.describe(sink);
                sink.encoded(&entry.rows);
                self.client.shared.results.count(habits, outcome);
                self.drain(sink).await?;
                self.client.complete(sink, CommandTag::Select(entry.count));
                return Ok(());
            }
            Found::Lease(lease, settings) => {
                if self.txn.may_move_snapshot() && statement.txn.read_timestamp().is_some() {
                    // A timestamp from after the lease serves all readers that came before it.
                    statement = self.begin(&call.plan.planned, call.params.clone()).await?;
                }
                let fill = Fill::new(lease, settings, &statement)?;
                statement = statement.map(|plain| fill.observe(plain));
                Some(fill)
            }
            Found::Nothing(reason) => {
                habits.set_reason(Some(reason));
                None
            }
        };
        self.client.shared.results.count(habits, Outcome::Miss);
        let begun = Instant::now();
        self.run_query(call, statement, fill.as_mut(), sink).await?;
        let took = begun.elapsed();
        habits.note_cost(took);
        if let Some(fill) = fill {
            let is_costly = eagerness == Eagerness::Always || COSTLY.is_reached_by(took);
            habits.set_reason(fill.finish(habits, self.client.clock.row_count, is_costly).err());
            self.drain(sink).await?;
        }
        Ok(())
    }
}

impl Client {
    async fn search_cache(
        &mut self,
        txn: &mut Txn,
        past: &PastCatalog,
        query: Query<'_>,
        statement: &Statement,
    ) -> Result<Found> {
        let freshness = self.freshness(txn, past)?;
        // A second execution lies above a snapshot that cannot move.
        let mut waits_left = if freshness.is_some() { 2 } else { 1 };
        for _ in 0..ROUNDS_MAX {
            let Some((key, settings)) =
                self.result_key(txn, &query.call.plan, statement, Some(query.rows), query.habits)
            else {
                return Ok(Found::Nothing(Reason::Parameters));
            };
            let (entry, outcome) = match self.shared.results.claim(&key, query.eagerness) {
                Claim::Entry(entry) => (entry, Outcome::Hit),
                Claim::Lease(lease) => return Ok(Found::Lease(lease, settings)),
                Claim::Alone(reason) => return Ok(Found::Nothing(reason)),
                Claim::Wait(_) if waits_left == 0 => break,
                Claim::Wait(flight) => {
                    waits_left -= 1;
                    let Some(entry) = self.cancel.guard(flight.result()).await? else { continue };
                    if self.shared.results.has(Bug::WaiterDoesNotLook) {
                        return Ok(Found::Entry(entry, Outcome::Shared));
                    }
                    (entry, Outcome::Shared)
                }
            };
            match look::look(&entry, statement, freshness).await? {
                Look::Holds(snapshot) => {
                    if txn.attempt.kv_read_only {
                        txn.attempt.kv = Some(snapshot);
                    }
                    self.shared.results.note_hit(&entry, freshness);
                    return Ok(Found::Entry(entry, outcome));
                }
                Look::Changed => self.shared.results.discard(&key, &entry),
                Look::Later => return Ok(Found::Nothing(Reason::OlderSnapshot)),
            }
        }
        Ok(Found::Nothing(Reason::Changing))
    }
}
