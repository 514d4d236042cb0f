//! Where the rows of a span are, for scans that send a fragment there (docs/decisions/0064).

use meridian_kv_api::{Holders, KvError, Stretch};
use meridian_tuning::tunable;
use meridian_types::{NodeId, Span};
use tokio::time::Instant;

use crate::call::Tries;
use crate::gateway::Core;

tunable! {
    /// A scan may end early, and asks again for what lies behind so many shards.
    const SHARDS_MAX: usize = 64, small = 2;
}

impl Core {
    /// See [`meridian_kv_api::Cluster::holders`].
    pub(crate) async fn holders(&self, mut span: Span, anew: bool) -> Result<Vec<Holders>, KvError> {
        let mut all = Vec::new();
        loop {
            let mut tries = Tries::new();
            if anew && let Some(mapped) = self.mapped(&span.start, &mut tries).await? {
                self.router.learn(&mapped);
            }
            let route = self.route(&span.start, &mut tries).await?;
            self.keep_fresh(&route.shard);
            let is_far = |node| self.is_distant(node) || self.hedging.is_far(node, Instant::now());
            let is_near = |node| !is_far(node) && !self.client.is_lossy(node);
            let (near, mut far): (Vec<NodeId>, Vec<NodeId>) = route
                .shard
                .nodes_with_data()
                .filter(|node| *node == self.node || self.client.is_live(*node))
                .partition(|node| *node == self.node || is_near(*node));
            // A slow neighbour still comes before a replica abroad.
            if far.iter().any(|node| !self.is_distant(*node)) {
                far.retain(|node| !self.is_distant(*node));
            }
            let part = span.intersect(&route.span);
            let beyond = part.end.clone().filter(|_| part.end != span.end);
            all.push(Holders { span: part, nodes: if near.is_empty() { far } else { near } });
            match beyond {
                Some(start) => span.start = start,
                None => return Ok(all),
            }
        }
    }

    /// See [`meridian_kv_api::KvTxn::stretches`].
    pub(crate) fn stretches(&self, mut span: Span) -> Vec<Stretch> {
        let mut stretches = Vec::new();
        while !SHARDS_MAX.is_reached_by(stretches.len())
            && let Some(route) = self.router.route(&span.start)
        {
            let part = span.intersect(&route.span);
            let beyond = part.end.clone().filter(|_| part.end != span.end);
            stretches.push(Stretch { span: part, is_remote: !route.shard.has_data_on(self.node) });
            match beyond {
                Some(start) => span.start = start,
                None => return stretches,
            }
        }
        stretches.push(Stretch { span, is_remote: false });
        stretches
    }
}
