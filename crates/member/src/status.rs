//! The facts that a member reports about itself. [`crate::health`] judges them.

use meridian_node::{Damage, DiskHealth};
use meridian_rpc::admin::{DiskStatus, NodeStatus};
use meridian_storage::Space;
use meridian_types::Span;

use crate::Member;
use crate::countdown::{REPLICAS_LEFT, SECONDS_LEFT};

impl Member {
    /// Fills in the state of the store and the gateway, with the replicas that have keys in `within`.
    pub fn describe(&self, status: &mut NodeStatus, within: &Span) {
        let Member { node, gateway, .. } = self;
        status.clock = node.clock().status();
        status.replicas = node.status_within(within);
        status.mapped = self.shard_map.others(&status.replicas, within);
        status.misplaced = self.goals.misplaced();
        status.unserved = gateway.unserved();
        status.trusted_lag_ns = gateway.trusted_lag().as_nanos();
        status.autonomy = self.autonomy.describe();
        status.transactions = gateway.local_transactions(usize::MAX).len() as u64;
        status.page_bytes = node.page_bytes() as u64;
        status.uptime_ns = u64::try_from(self.started.elapsed().as_nanos()).unwrap_or(u64::MAX);
        status.draining = self.is_drained();
        status.survey_round = node.survey_round();
        status.disk_failed = node.is_disk_failed();
        let Space { free, total, room } = node.space();
        let DiskHealth { delay, is_late, is_unfit, .. } = node.disk_health();
        let Damage { holes: damaged_ranges, lost: lost_ranges, unloaded: damaged_replicas } = node.damage();
        status.disk = DiskStatus {
            free,
            total,
            room,
            delay_ns: delay.as_nanos(),
            is_late,
            is_unfit,
            damaged_ranges,
            lost_ranges,
            damaged_replicas,
        };
        status.round_trips = node.round_trips().into_iter().map(|(n, took)| (n, took.as_nanos())).collect();
        status.links = node.links_status();
        let (replicas, seconds) = self.mending.left().max(self.inheriting.left());
        status.gauges.extend([(REPLICAS_LEFT.to_owned(), replicas), (SECONDS_LEFT.to_owned(), seconds)]);
        status.gauges.push(("odd_copies".to_owned(), node.odd_copies()));
        status.gauges.push(("replicas_without_room".to_owned(), node.replicas_without_room()));
        status.counters = node.counters().list();
        status.counters.extend(gateway.counters().map(|(name, value)| (name.to_owned(), value)));
        if let Some(site) = &self.site {
            status
                .counters
                .extend(site.metrics().counters().map(|(name, _, value)| (name.to_owned(), value)));
        }
    }
}
