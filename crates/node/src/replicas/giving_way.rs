//! Tells replicas to give way while their disk is late and others are quick (docs/decisions/0115).
//!
//! A replica hears of it before its next step, so a new one cannot campaign first. Leaders are also told in each round
//! of housekeeping: one that rests takes no step, and beats would extend its lease for ever.

use meridian_shard::Input;
use meridian_types::Timestamp;

use crate::disk::Disk;
use crate::disk::health::can_elect;
use crate::host::Host;
use crate::planted::Planted;
use crate::replicas::cell::Core;
use crate::replicas::resting::Rest;

/// The input that a replica must get before its next step, if any.
pub(crate) fn before_step(host: &dyn Host, disk: &Disk, core: &mut Core, now: Timestamp) -> Option<Input> {
    let health = disk.health();
    if health.is_gate_open() {
        core.replica.extend_at_once();
    }
    if !(health.is_late() || core.replica.gives_way())
        || core.rest != Rest::Awake
        || host.has(Planted::IgnoreDisk)
    {
        return None;
    }
    let gives_way = can_elect(&health.quick_peers(now), &core.replica.descriptor().replicas);
    (gives_way != core.replica.gives_way()).then_some(Input::GiveWay(gives_way))
}

/// One round of housekeeping: judges the disk, tells the leaders, and refuses the reads that wait for it.
pub(crate) fn watch(host: &dyn Host, disk: &Disk, now: Timestamp) {
    let seen = disk.look(now);
    let quick = if host.has(Planted::IgnoreDisk) { Vec::new() } else { disk.health().quick_peers(now) };
    let is_wanted = |core: &Core| can_elect(&quick, &core.replica.descriptor().replicas);
    let is_unfit =
        !quick.is_empty() && host.cells().in_any_order().iter().any(|cell| is_wanted(&cell.core.lock()));
    let was_unfit = disk.health().set_unfit(is_unfit);
    if !is_unfit && !was_unfit {
        return;
    }
    for cell in host.cells().leading() {
        let core = cell.core.lock();
        let (gives_way, gave_way) = (is_wanted(&core), core.replica.gives_way());
        drop(core);
        if gives_way != gave_way {
            host.step(&cell, Input::GiveWay(gives_way));
        }
    }
    host.readers().refuse(host, |cell| is_wanted(&cell.core.lock()));
    let delay_ms = seen.delay.as_nanos() / 1_000_000;
    match (was_unfit, is_unfit) {
        (false, true) => tracing::warn!(delay_ms, "the disk is late: this node leaves the lead to others"),
        (true, false) => tracing::info!(delay_ms, "this node may lead again"),
        _ => {}
    }
}
