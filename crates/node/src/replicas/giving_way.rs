//! Tells replicas to give way while other voters would lead better: because this node's disk is late and theirs are
//! quick (docs/decisions/0115), or because its links lose packets and theirs do not (docs/decisions/0125). On a full
//! disk they do not campaign at all.
//!
//! A replica hears of it before its next step, so a new one cannot campaign first. Leaders are also told in each round
//! of housekeeping: one that rests takes no step, and beats would extend its lease for ever.

use std::sync::Arc;

use meridian_paxos::Now;
use meridian_shard::Input;
use meridian_storage::Room;
use meridian_types::{NodeId, Timestamp};

use crate::disk::Disk;
use crate::disk::health::can_elect;
use crate::host::Host;
use crate::peers::link_health::{LinkHealth, Mesh};
use crate::planted::Planted;
use crate::replicas::cell::Core;
use crate::replicas::resting::Rest;

/// The reasons for which this node's replicas may have to give way at one moment. A sound node has none.
struct Causes {
    /// The peers whose disks are far quicker than this node's.
    quick: Vec<NodeId>,
    mesh: Option<Arc<Mesh>>,
    is_full: bool,
}

impl Causes {
    fn find(host: &dyn Host, disk: &Disk, links: &LinkHealth, now: Timestamp) -> Causes {
        Causes {
            quick: if host.has(Planted::IgnoreDisk) { Vec::new() } else { disk.health().quick_peers(now) },
            mesh: links.mesh().filter(|_| !host.has(Planted::IgnoreLinks)),
            is_full: !disk.rooms().takes_entries(),
        }
    }

    fn is_disk(&self, core: &Core) -> bool {
        !self.quick.is_empty() && can_elect(&self.quick, &core.replica.descriptor().replicas)
    }

    fn is_links(&self, core: &Core) -> bool {
        self.mesh.as_ref().is_some_and(|mesh| mesh.gives_way(&core.replica.descriptor().replicas))
    }

    /// A new leader serves once it has applied its first entry, which a full disk refuses. So a campaign could only take
    /// the votes from other voters, and for ever if the candidate lags. A leader hands over instead (`upkeep::relief`).
    fn lacks_room(&self, core: &Core) -> bool {
        self.is_full && !core.is_leading
    }

    /// The input for a replica that does not do what these causes ask.
    fn input_for(&self, core: &Core) -> Option<Input> {
        let gives_way = self.is_disk(core) || self.is_links(core) || self.lacks_room(core);
        (gives_way != core.replica.gives_way()).then_some(Input::GiveWay(gives_way))
    }
}

/// True if replicas on lossy links may give way to this node.
pub(crate) fn can_lead(disk: &Disk, now: Now) -> bool {
    now.tt.is_some() && !disk.has_failed() && disk.rooms().room() < Room::Full && !disk.health().is_unfit()
}

/// The input that a replica must get before its next step, if any.
pub(crate) fn before_step(
    host: &dyn Host,
    disk: &Disk,
    links: &LinkHealth,
    core: &mut Core,
    now: Timestamp,
) -> Option<Input> {
    if disk.health().is_gate_open() {
        core.replica.extend_at_once();
    }
    if core.rest != Rest::Awake {
        return None;
    }
    Causes::find(host, disk, links, now).input_for(core)
}

/// One round of housekeeping: judges the disk, tells the leaders, and refuses the reads that wait for a late disk.
pub(crate) fn watch(host: &dyn Host, disk: &Disk, links: &LinkHealth, now: Timestamp) {
    let seen = disk.look(now);
    let causes = Causes::find(host, disk, links, now);
    let is_any = |holds: fn(&Causes, &Core) -> bool| {
        host.cells().in_any_order().iter().any(|cell| holds(&causes, &cell.core.lock()))
    };
    let is_late = !causes.quick.is_empty() && is_any(Causes::is_disk);
    let was_late = disk.health().set_unfit(is_late);
    let (was_lossy, is_lossy) = links.set_giving_way(causes.mesh.is_some() && is_any(Causes::is_links));
    if !(is_late || was_late || is_lossy || was_lossy) {
        return;
    }
    for cell in host.cells().leading() {
        let input = causes.input_for(&cell.core.lock());
        if let Some(input) = input {
            host.step(&cell, input);
        }
    }
    host.readers().refuse(host, |cell| causes.is_disk(&cell.core.lock()));
    if is_late && !was_late {
        let delay_ms = seen.delay.as_millis();
        tracing::warn!(delay_ms, "the disk is late: this node leaves the lead to others");
    }
    if is_lossy && !was_lossy {
        tracing::warn!("its links lose packets: this node leaves the lead to others");
    }
    if !is_late && !is_lossy {
        tracing::info!("this node may lead again");
    }
}
