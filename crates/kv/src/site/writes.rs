//! The gate for writes: their bound, the wait for the standby, and the drain before a switch-over.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use meridian_kv_api::KvError;
use meridian_standby::planted::{Bug, is_planted};
use meridian_types::Timestamp;
use tokio::time::{Instant, sleep, timeout};

use super::{SiteGate, wait_until};
use crate::gateway::{Core, Gateway};
use crate::limits::PAUSE_MIN;

/// A write that finds less of the lease left asks for more first.
const LEASE_WANTED: meridian_types::Duration = meridian_types::Duration::from_secs(2);

/// How long a commit waits to become answerable: for the standby, and then for an election in the view service.
const ANSWER_WITHIN: Duration = Duration::from_secs(20);

/// The same, once the view lease has ended. The client should then turn to the other site.
const ANSWER_WITHIN_CLOSED: Duration = Duration::from_secs(1);

/// How often a wait looks at the clock.
pub(super) const LOOK_EVERY: Duration = Duration::from_millis(250);

/// The writes of this node that are under way, by ascending tickets.
#[derive(Default)]
pub(super) struct Ledger {
    tickets: u64,
    /// The bounds of writes without an outcome.
    flights: BTreeMap<u64, Timestamp>,
    /// A write whose outcome was never learned may take effect up to here.
    doubtful_until: Timestamp,
    /// The timestamps of the commits that wait for the standby.
    waits: BTreeMap<u64, Timestamp>,
    /// The newest timestamp that anybody has wanted the standby to reach.
    wanted: Timestamp,
}

impl Ledger {
    fn ticket(&mut self) -> u64 {
        self.tickets += 1;
        self.tickets
    }
}

/// Leave for one write. Unless it is [ended](Flight::end), a drain waits until its limit has passed.
pub(crate) struct Flight<'a> {
    gate: &'a SiteGate,
    ticket: u64,
    /// The write must not take effect above this timestamp.
    pub(crate) limit: Timestamp,
    pub(crate) view: u64,
}

impl Flight<'_> {
    /// Notes that the write has taken effect, or never will.
    pub(crate) fn end(mut self) {
        self.limit = Timestamp::ZERO;
    }
}

impl Drop for Flight<'_> {
    fn drop(&mut self) {
        let mut ledger = self.gate.ledger.lock();
        ledger.flights.remove(&self.ticket);
        ledger.doubtful_until = ledger.doubtful_until.max(self.limit);
    }
}

impl SiteGate {
    /// Asks for a round that reaches `at`.
    pub(super) fn want(&self, at: Timestamp) {
        let mut ledger = self.ledger.lock();
        ledger.wanted = ledger.wanted.max(at);
        drop(ledger);
        self.began_waiting.notify_waiters();
    }
}

/// Lists a wait for the standby until it is dropped.
struct Waiting<'a>(&'a SiteGate, u64);

impl<'a> Waiting<'a> {
    fn begin(gate: &'a SiteGate, since: Timestamp) -> Self {
        let mut ledger = gate.ledger.lock();
        let ticket = ledger.ticket();
        ledger.waits.insert(ticket, since);
        drop(ledger);
        gate.want(since);
        Waiting(gate, ticket)
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.ledger.lock().waits.remove(&self.1);
    }
}

impl Core {
    /// Checks that a read-write transaction of `epoch` may use shared keys.
    pub(crate) async fn check_writable(self: &Arc<Self>, epoch: u64) -> Result<(), KvError> {
        self.pass(move |known, now| known.writable(now, epoch)).await
    }

    /// Admits a write that is to take effect within `min..=max`.
    pub(crate) async fn admit(
        self: &Arc<Self>,
        epoch: u64,
        min: Timestamp,
        max: Timestamp,
    ) -> Result<Flight<'_>, KvError> {
        let limit = self.pass(move |known, now| known.commit_limit(now, epoch)).await?;
        let left = limit.since(self.now()?.latest());
        if min > limit {
            self.wait_past(min.saturating_sub(LEASE_WANTED)).await;
            self.refresh_site().await?;
        } else if left < LEASE_WANTED && limit < max {
            // Half of the time stays for the write, in case the record cannot be read.
            let _failed = timeout(left.half_up().into(), self.refresh_site()).await;
        }
        // The flight is listed under the lock of the record, so a drain finds it or has closed the gate before.
        let gate = &self.site;
        self.pass(move |known, now| {
            let limit = known.commit_limit(now, epoch)?.min(max);
            let mut ledger = gate.ledger.lock();
            let ticket = ledger.ticket();
            ledger.flights.insert(ticket, limit);
            Ok(Flight { gate, ticket, limit, view: known.state.view })
        })
        .await
    }

    /// Waits until a commit of `view` at `at` may be answered. Returns `false` if that does not come about.
    pub(crate) async fn await_answer(&self, view: u64, at: Timestamp) -> bool {
        let mut waiting = None;
        loop {
            let changed = self.site.changed.notified();
            let (verdict, lease_end) = {
                let known = self.site.known.read();
                (known.is_answerable(view, at), known.state.lease_end)
            };
            if let Some(verdict) = verdict {
                return verdict;
            }
            let now = self.latest();
            let begin = || (Instant::now(), Waiting::begin(&self.site, now.min(at)));
            let waited = waiting.get_or_insert_with(begin).0.elapsed();
            let is_careless = is_planted(Bug::AnswerAfterTimeout);
            let within = if now > lease_end || is_careless { ANSWER_WITHIN_CLOSED } else { ANSWER_WITHIN };
            if waited >= within {
                return is_careless;
            }
            let _quiet = timeout(LOOK_EVERY, changed).await;
        }
    }

    /// See [`meridian_kv_api::Kv::await_answerable`].
    pub(crate) async fn await_answerable(&self, at: Timestamp) -> Result<(), KvError> {
        if self.site.is_plain() || self.await_answer(self.site.status().view, at).await {
            return Ok(());
        }
        Err(KvError::Unavailable { detail: "the standby has not confirmed the latest commits".into() })
    }
}

impl Gateway {
    /// Refreshes the site's record, and waits out the writes that this node admitted under earlier ones. None of them
    /// takes effect above the returned timestamp.
    ///
    /// # Errors
    /// The system shard or the clock cannot be read.
    pub fn drain(&self) -> BoxFuture<'_, Result<Timestamp, KvError>> {
        Box::pin(async move {
            self.core.refresh_site().await?;
            let gate = &self.core.site;
            let unlisted = gate.known.read().unlisted_until;
            let (last, doubtful) = {
                let ledger = gate.ledger.lock();
                (ledger.flights.clone(), ledger.doubtful_until)
            };
            let worst = last.values().copied().fold(doubtful, Timestamp::max);
            loop {
                let open = {
                    let ledger = gate.ledger.lock();
                    let flying = last.keys().filter_map(|ticket| ledger.flights.get(ticket).copied());
                    flying.fold(ledger.doubtful_until.min(worst), Timestamp::max)
                };
                let now = self.core.now()?;
                if now.after(open.max(unlisted)) {
                    return Ok(now.latest());
                }
                sleep(PAUSE_MIN).await;
            }
        })
    }

    /// The timestamp of the commit on this node that has waited longest for the standby.
    pub fn waiting_since(&self) -> Option<Timestamp> {
        self.core.site.ledger.lock().waits.values().next().copied()
    }

    /// The newest timestamp for which this node has waited on the standby, once that is above `after`.
    pub fn commit_waits_above(&self, after: Timestamp) -> BoxFuture<'_, Timestamp> {
        Box::pin(async move {
            let wanted = || self.core.site.ledger.lock().wanted;
            wait_until(&self.core.site.began_waiting, || wanted() > after).await;
            wanted()
        })
    }
}
