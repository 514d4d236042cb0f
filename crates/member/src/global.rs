//! Leaders of GLOBAL tables close timestamps ahead of their clocks, so that each region's replica can answer strong reads
//! by itself (docs/decisions/0051).

use std::collections::BTreeSet;

use meridian_catalog::CatalogCache;
use meridian_node::Node;
use meridian_types::{Duration, GroupId, Span};

use crate::policy::{Found, Policies};

/// The groups on this node that were told to.
#[derive(Debug, Default)]
pub(crate) struct Global {
    ahead: BTreeSet<GroupId>,
}

impl Global {
    /// Tells the leaders here how far ahead they are to close timestamps. To be called every second.
    pub(crate) fn look(&mut self, node: &Node, catalog: &CatalogCache, by: Duration) {
        let policies = Policies::new(&catalog.latest());
        let mut wanted = BTreeSet::new();
        if !policies.is_empty() {
            let led: BTreeSet<GroupId> = node.led_groups().into_iter().collect();
            let here = node.descriptors().into_iter().filter(|shard| led.contains(&shard.group));
            let is_global =
                |span: &Span| matches!(policies.look(span), Found::One(policy) if policy.is_global);
            wanted.extend(here.filter(|shard| is_global(&shard.span)).map(|shard| shard.group));
        }
        for group in self.ahead.difference(&wanted) {
            node.close_ahead(*group, Duration::ZERO);
        }
        for group in &wanted {
            node.close_ahead(*group, by);
        }
        self.ahead = wanted;
    }
}
