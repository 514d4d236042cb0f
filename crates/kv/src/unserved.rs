//! The shards that do not answer this gateway's calls (docs/decisions/0126).
//!
//! A failed attempt makes its shard a *suspect*, and any answer clears it. A suspect that has failed for
//! [`UNSERVED_AFTER`] is *unserved*. Once calls stop, probes take their place: a node that left the balancer has no
//! clients, and must still learn that the shard is back. A sound cluster has no suspects, and sends no probes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::StreamExt;
use futures::future::BoxFuture;
use meridian_rpc::CallError;
use meridian_rpc::admin::UnservedShard;
use meridian_shard::{Request, Response, ShardError};
use meridian_types::limits::LEASE;
use meridian_types::{GroupId, Key};
use parking_lot::RwLock;
use tokio::time::Instant;

use crate::call::{Resend, Tries, is_final};
use crate::gateway::{Core, Gateway};
use crate::planted::Planted;
use crate::router::Shard;

/// Longer than a lease and an election, so that the loss of a node raises no alert for each of its shards.
const UNSERVED_AFTER: Duration = Duration::from_secs(7);

/// An older failure is no evidence any more.
const EVIDENCE_LASTS: Duration = Duration::from_secs(10);

/// A suspect is probed after this time without a failed call. A probe is small, and must not clear a shard that still
/// fails real calls.
const PROBE_AFTER: Duration = Duration::from_secs(2);

/// The time limit of one probe.
const PROBE_WITHIN: Duration = Duration::from_secs(1);

const PROBES_AT_ONCE: usize = 16;

/// The pause between two rounds of probes.
const LOOK_EVERY: Duration = Duration::from_millis(250);

const _: () = assert!(UNSERVED_AFTER.as_nanos() as u64 > 2 * LEASE.as_nanos());

struct Suspect {
    /// The shard's first key. A probe follows it through splits and merges.
    start: Key,
    first_failure: Instant,
    last_failure: Instant,
    is_refused: bool,
}

#[derive(Default)]
pub(crate) struct Suspects {
    shards: RwLock<BTreeMap<GroupId, Suspect>>,
    /// Spares answered calls the lock. Written under it.
    has_any: AtomicBool,
}

impl Suspects {
    /// Notes the outcome of one attempt at the presumed leader.
    pub(crate) fn note(&self, shard: &Shard, answer: &Result<Response, CallError>) {
        match answer {
            Ok(_) => self.clear(shard.group()),
            Err(CallError::Shard(ShardError::WrongShard { .. })) => {}
            Err(CallError::Shard(error)) if is_final(error) => self.clear(shard.group()),
            Err(CallError::Shard(ShardError::Overloaded | ShardError::Unfit { .. })) => {
                self.fail(shard, true)
            }
            Err(_) => self.fail(shard, false),
        }
    }

    /// Notes a round of a search that found no leader.
    pub(crate) fn note_no_leader(&self, shard: &Shard) {
        self.fail(shard, false);
    }

    fn fail(&self, shard: &Shard, is_refused: bool) {
        let now = Instant::now();
        let mut shards = self.shards.write();
        let suspect = shards.entry(shard.group()).or_insert_with(|| Suspect {
            start: shard.descriptor.span.start.clone(),
            first_failure: now,
            last_failure: now,
            is_refused,
        });
        // The shard may have served unnoticed during a long gap, as when this process stood still.
        if now - suspect.last_failure > EVIDENCE_LASTS {
            suspect.first_failure = now;
        }
        (suspect.last_failure, suspect.is_refused) = (now, is_refused);
        self.has_any.store(true, Ordering::Relaxed);
    }

    fn clear(&self, group: GroupId) {
        if self.has_any.load(Ordering::Relaxed) && self.shards.read().contains_key(&group) {
            let mut shards = self.shards.write();
            shards.remove(&group);
            self.has_any.store(!shards.is_empty(), Ordering::Relaxed);
        }
    }

    fn due(&self) -> Vec<(GroupId, Key)> {
        let shards = self.shards.read();
        let quiet = shards.iter().filter(|(_, suspect)| suspect.last_failure.elapsed() >= PROBE_AFTER);
        quiet.map(|(group, suspect)| (*group, suspect.start.clone())).collect()
    }
}

impl Core {
    async fn probe_suspect(&self, group: GroupId, start: Key) {
        let (make, mut tries) = (|| Request::Heartbeat { ids: Vec::new() }, Tries::within(PROBE_WITHIN));
        let asked = self.ask_key(&start, &mut tries, Resend::Always, &make);
        if let Ok(Ok(_)) = tokio::time::timeout(PROBE_WITHIN, asked).await {
            self.suspects.clear(group);
        } else if let Some(suspect) = self.suspects.shards.write().get_mut(&group) {
            // A probe that hangs, or finds no route, has noted nothing itself.
            suspect.last_failure = Instant::now();
        }
    }
}

impl Gateway {
    /// The shards whose calls from this node have failed for longer than an election takes.
    pub fn unserved(&self) -> Vec<UnservedShard> {
        if self.core.has(Planted::FailInSilence) {
            return Vec::new();
        }
        let unserved = |(group, suspect): (&GroupId, &Suspect)| {
            let lasted = suspect.last_failure - suspect.first_failure;
            let shard =
                UnservedShard { group: *group, seconds: lasted.as_secs(), is_refused: suspect.is_refused };
            (lasted >= UNSERVED_AFTER && suspect.last_failure.elapsed() <= EVIDENCE_LASTS).then_some(shard)
        };
        self.core.suspects.shards.read().iter().filter_map(unserved).collect()
    }

    /// Probes the suspects for ever, and logs when shards become unserved and when all serve again.
    pub fn probe_suspects(self) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let mut logged = BTreeSet::new();
            loop {
                tokio::time::sleep(LOOK_EVERY).await;
                let probe = |(group, start)| self.core.probe_suspect(group, start);
                futures::stream::iter(self.core.suspects.due())
                    .for_each_concurrent(PROBES_AT_ONCE, probe)
                    .await;
                let unserved: BTreeSet<u64> = self.unserved().iter().map(|shard| shard.group.get()).collect();
                if let Some(shard) = unserved.difference(&logged).next() {
                    tracing::warn!(shard, in_all = unserved.len(), "calls to a shard fail through this node");
                } else if unserved.is_empty() && !logged.is_empty() {
                    tracing::info!("all shards answer this node again");
                }
                logged = unserved;
            }
        })
    }
}
