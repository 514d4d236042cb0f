//! Asks the holder of a sequence, and ends leases under the lock of their record.

use std::time::Duration;

use async_trait::async_trait;
use meridian_catalog::{Counter, CounterSite, ObjectId};
use meridian_kv_api::KvError;
use meridian_kv_api::trips::{self, Cause, Hop, Trip, Wait};
use meridian_types::{NodeId, Timestamp};
use prost::Message;

use super::lease::LEASE;
use super::message::{Answer, Question, Request};
use super::pool::Pools;
use super::store::{Recall, Record};
use crate::planted::{self, Bug};
use crate::wall_clock::wait_past;

/// No lease is so long, whatever the clocks' uncertainty. A later end in a record is older than a time shift.
const LEASE_MAX: meridian_types::Duration = meridian_types::Duration::from_secs(15);
/// A recall waits so long for its answer, beyond the round trip.
const RECALL_WITHIN: Duration = Duration::from_millis(250);
/// The pause before a holder is asked again.
pub(super) const ASK_AGAIN: Duration = Duration::from_millis(20);

impl Pools {
    /// The answer of another node; `None` if none comes in time.
    pub(super) async fn ask(&self, node: NodeId, counter: ObjectId, question: Question) -> Option<Answer> {
        let geography = self.kv.geography();
        let patience = if matches!(question, Question::Recall(_)) { RECALL_WITHIN } else { LEASE };
        let within = patience + geography.round_trip(node).unwrap_or_default();
        let is_draw = matches!(question, Question::Draw(_));
        let request =
            crate::peers::Request::Sequence(Request { counter: counter.0, question: Some(question) });
        // The cluster would count the trip as that of a sent statement.
        let (wait, hop) = (geography.is_abroad(node).then(Wait::begin).flatten(), Hop::begin_if(true));
        let message = request.into_bytes();
        let call = trips::unmetered(async {
            match is_draw {
                true => self.cluster.draw(node, message).await,
                false => self.cluster.call_session(node, message).await,
            }
        });
        let answer = tokio::time::timeout(within, call).await;
        hop.end();
        if let Some(wait) = wait {
            wait.end(&[Trip::new(Cause::Sequence, geography.region_of(node))]);
        }
        Answer::decode(answer.ok()?.ok()?).ok()
    }

    /// `true` if a lease with this end may still give values.
    pub(super) fn is_in_force(&self, until: Timestamp) -> Result<bool, KvError> {
        let now = self.kv.now()?;
        Ok(now.earliest() <= until && until <= now.latest() + LEASE_MAX)
    }

    /// Returns when no lease with this end gives values any more.
    pub(super) async fn outwait(&self, until: Timestamp) -> Result<(), KvError> {
        if self.is_in_force(until)? { wait_past(&*self.kv, until).await } else { Ok(()) }
    }

    /// `true` if this node lies in the home region of the record's table, and `other` does not.
    pub(super) fn outranks(&self, other: NodeId, record: &Record) -> bool {
        let geography = self.kv.geography();
        record.stored.site != CounterSite::System
            && geography.is_abroad(other)
            && !geography.is_led_abroad(&record.key)
    }
}

#[async_trait]
impl Recall for Pools {
    async fn recall(&self, id: ObjectId, record: Record) -> Result<Record, KvError> {
        if let Some(pool) = self.known(id)
            && let Some(lease) = pool.state.lock().lease.as_mut().filter(|lease| lease.left == record)
        {
            return Ok(lease.stop());
        }
        let (Some(holder), found) = (record.stored.holder, record.stored.counter) else { return Ok(record) };
        // A holder is asked even after its lease, to spare a gap. It answers only once it knows of its last commit, and
        // the lock keeps it from making another.
        let last = loop {
            let answer = self.ask(holder, id, Question::Recall(record.stored.encode())).await;
            match answer.and_then(|answer| answer.value) {
                Some(last) => break last,
                None if planted::has(Bug::LeaseIsNotOutwaited) => break found.last,
                None if self.is_in_force(found.until)? => tokio::time::sleep(ASK_AGAIN).await,
                None => break found.last,
            }
        };
        Ok(record.with(Counter { last, until: Timestamp::ZERO, ..found }))
    }
}
