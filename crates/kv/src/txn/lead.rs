//! Estimates the rounds that precede the decision of a commit with a lower bound (docs/decisions/0137).

use std::time::Duration;

use meridian_kv_api::Geography;
use meridian_types::{Key, Span};

use super::Txn;
use crate::router::Shard;

impl Txn {
    /// See [`meridian_kv_api::KvTxn::lead_beside`]. An unknown leader counts as the farthest node.
    pub(super) fn estimate_lead(&self, key: &Key) -> Option<Duration> {
        let (core, farthest) = (&self.core, self.core.farthest_round_trip());
        let trip =
            |shard: &Shard| shard.leader().and_then(|leader| core.round_trip(leader)).unwrap_or(farthest);
        let trip_for_key = |key: &Key| core.router.shard(key).map_or(farthest, |shard| trip(&shard));
        let trip_for_span = |span: Span| {
            let shard =
                core.router.shard(&span.start).filter(|shard| shard.descriptor.span.contains_span(&span));
            shard.map_or(farthest, |shard| trip(&shard))
        };
        let own = core.router.shard(key).map(|shard| shard.group());
        let state = self.live.state.lock();
        let read = state.view.read_set().iter().map(trip_for_span).max();
        let locked = state.shards().filter(|shard| Some(shard.group()) != own).map(|shard| trip(shard)).max();
        let written = state.buffer.iter().map(|(key, _)| trip_for_key(key)).max();
        // Each prepare record is replicated, perhaps to the farthest node. Then the decision goes to either shard.
        let of_writes = written.map(|trip| trip.max(trip_for_key(key)) + farthest + trip / 2);
        let votes = read.max(locked).max(of_writes)?;
        Some(read.unwrap_or_default() + votes)
    }
}
