//! Whether a node is overloaded, and what would ease its leaders (docs/decisions/0099).

use std::collections::BTreeSet;

use meridian_paxos::MemberKind;
use meridian_types::{GroupId, Timestamp};

use crate::heat::{LOOKS, Remedy};
use crate::node::Node;
use crate::planted::Planted;
use crate::replicas::cell::{Core, Phase};

/// Per cent of the scarcest resource. Queues grow quickly above this, and moving a shard takes resources too.
const SHARE_MAX: u64 = 60;

/// The load above which a node is overloaded.
#[derive(Clone, Copy, Debug)]
pub struct LoadLimit {
    /// The rows that its leaders read and write in a second. A shard is hot above the same number.
    pub rows: u64,
    /// The node must also be short of a resource: its processors, one of its threads, or its disk.
    pub heeds_resources: bool,
}

impl Node {
    /// Measures the load of the leaders here, and says what would ease it. To be called about once a second.
    pub fn look_at_load(&self, limit: LoadLimit) -> Vec<(GroupId, Remedy)> {
        let (inner, now) = (&self.inner, self.inner.clock.mono());
        let leaders = inner.replicas.cells().leaders_in_turn(&inner.load_looks);
        let (mut warm, mut rows) = (BTreeSet::new(), 0);
        for cell in &leaders {
            let heat = &mut cell.core.lock().heat;
            heat.note_scanned(cell.scanned.take());
            heat.look(now);
            warm.extend(heat.is_warm().then_some(cell.group));
            rows += heat.rows();
        }
        inner.replicas.cells().set_warm(warm);
        let disk_share = inner.disk.saturation();
        let is_short = || inner.driver.processor_share().max(disk_share) > SHARE_MAX;
        let is_overloaded = (rows > limit.rows && (!limit.heeds_resources || is_short()))
            || inner.planted.has(Planted::AlwaysOverloaded);
        let remedies = leaders.iter().filter_map(|cell| {
            let core = &mut *cell.core.lock();
            core.heat.is_overloaded = is_overloaded;
            Some((cell.group, self.remedy(core, if is_overloaded { limit.rows } else { u64::MAX }, now)?))
        });
        remedies.collect()
    }

    fn remedy(&self, core: &mut Core, rows_max: u64, now: Timestamp) -> Option<Remedy> {
        let is_busy = core.traffic.look(self.inner.options.window_reads_min);
        core.heat.contended = if is_busy { core.heat.contended % LOOKS + 1 } else { 0 };
        let (is_hot, is_contended) = (core.heat.is_hot(rows_max), core.heat.contended == LOOKS);
        let wanted = core.demand.look(self.inner.node, now);
        // A load would not outlive a split or a hand-over.
        if !(is_hot || is_contended || wanted.is_some())
            || core.phase != Phase::Serving
            || core.replica.has_loads()
        {
            return None;
        }
        let shard = core.replica.descriptor();
        let at = if is_hot || is_contended { core.heat.split_point(&shard.span) } else { None };
        let voter = wanted.filter(|to| shard.replicas.contains(&(*to, MemberKind::Voter)));
        at.map(|at| Remedy::Split { at, is_contended }).or(voter.map(Remedy::LeadFrom))
    }
}
