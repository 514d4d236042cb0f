//! The timestamp of a snapshot of bounded staleness in a cluster with several regions: the newest one that the near
//! replicas serve without their leaders. Any timestamp within the bound is correct, so this only avoids waits.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use meridian_kv_api::Geography;
use meridian_tuning::tunable;
use meridian_types::{NodeId, Span, Timestamp};

use super::Snapshot;
use crate::call::Tries;
use crate::limits::CLOSED_LAG;
use crate::meta::Wanted;
use crate::read::cut_by_shard;
use crate::router::Shard;
use crate::site::Keys;

tunable! {
    /// The most spans that are looked up, and the most shards that are asked.
    const ASKED_MAX: usize = 256, small = 2;
}

/// An answer may show that a shard has split, and the new shards are then asked.
const ROUNDS_MAX: usize = 4;

const LOOK_UP_WITHIN: Duration = Duration::from_secs(1);

impl Keys<'_> {
    fn first_spans(self) -> Vec<Span> {
        match self {
            Keys::Point(key) => vec![Span::point(key)],
            Keys::Points(keys) => keys.iter().take(ASKED_MAX.cap(keys.len())).map(Span::point).collect(),
            Keys::Span(span) => vec![span.clone()],
            Keys::Spans(spans) => spans.iter().take(ASKED_MAX.cap(spans.len())).cloned().collect(),
            Keys::Writes(_) => Vec::new(),
        }
    }
}

impl Snapshot {
    /// Names the keys that later reads are expected to ask for.
    pub(crate) fn expect_reads_in(&mut self, spans: Vec<Span>) {
        self.expected = spans;
    }

    /// The timestamp for a snapshot whose first read is of `keys`. `least` is its bound.
    pub(super) async fn negotiate(&self, keys: Keys<'_>, least: Timestamp) -> Option<Timestamp> {
        let core = &self.core;
        let is_degraded = core.client.known_nodes().into_iter().any(|node| !core.is_up(node));
        let mut spans = keys.first_spans();
        if is_degraded {
            // While all leaders are there, `closed_everywhere` suits later reads.
            spans.extend(self.expected.iter().cloned());
        }
        let mut answers = Vec::new();
        for _ in 0..ROUNDS_MAX {
            let mut shards =
                cut_by_shard(core, spans.clone(), &mut Tries::within(LOOK_UP_WITHIN)).await.ok()?;
            shards.truncate(ASKED_MAX.cap(shards.len()));
            answers = join_all(shards.iter().map(|(shard, _)| self.servable(shard, is_degraded))).await;
            let is_cached = |shard: &Arc<Shard>, part: &Span| {
                core.router.shard(&part.start).is_some_and(|cached| Arc::ptr_eq(&cached, shard))
            };
            if shards.iter().all(|(shard, parts)| parts.iter().all(|part| is_cached(shard, part))) {
                break;
            }
        }
        let now = core.now().ok()?;
        let usual = now.earliest().saturating_sub(CLOSED_LAG);
        let is_alone = self.options.single_operation && !answers.is_empty();
        let newest = if is_alone { now.earliest() } else { core.closed_everywhere(now) };
        // A replica that lags beyond the bound must ask its leader at any timestamp.
        let of_shards = answers.into_iter().map(|at| at.filter(|at| *at >= least).unwrap_or(usual));
        Some(of_shards.fold(newest, Timestamp::min))
    }

    /// The newest timestamp that all replicas which may get the read can serve. `None` if they need not be asked.
    async fn servable(&self, shard: &Arc<Shard>, is_degraded: bool) -> Option<Timestamp> {
        let core = &self.core;
        let is_current = !is_degraded || !core.is_due(shard);
        let leader = shard.leader().filter(|leader| is_current && core.is_up(*leader));
        let mut nodes: Vec<NodeId> = core.live_replicas(shard).collect();
        let has_near = nodes.iter().any(|node| !core.is_abroad(*node));
        if leader.is_some_and(|leader| !has_near || !core.is_distant(leader)) || !(has_near || is_degraded) {
            return None;
        }
        nodes.retain(|node| !has_near || !core.is_abroad(*node));
        let answers = join_all(nodes.iter().map(|node| core.describe(shard, *node))).await;
        let servable = answers.into_iter().flatten().map(|described| described.servable).min();
        if servable.is_none() {
            // The cached replicas may be those from before a move.
            core.read_map_nearby(Wanted::Key(&shard.descriptor.span.start)).await;
        }
        servable
    }
}
