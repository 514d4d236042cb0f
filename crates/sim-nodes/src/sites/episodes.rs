//! Random faults of whole sites. After each one the pair must become whole again.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use meridian_rpc::site::proto::role_request::Kind as Command;
use meridian_rpc::site::proto::{RolePromote, RoleSwitch, site_reply};
use meridian_standby::Step;
use meridian_truetime::{MasterFault, MasterModel};
use rand::rngs::SmallRng;
use rand::{Rng, SeedableRng};
use tokio::task::JoinHandle;

use super::pair::{Pair, rejoin};
use super::{EAST, NAMES, VIEWS, WEST};
use crate::faults::{Faults, UNCERTAINTY};
use crate::operator::{Done, operate};

/// A fault of a site, or a command.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Fault {
    PowerLoss,
    Standstill,
    LostClocks,
    Isolation,
    /// Each direction between any two sites is cut or not, by lot.
    Partition,
    Switch,
    /// The standby is promoted on command while the primary works.
    Promotion,
}

const FAULTS: [Fault; 7] = [
    Fault::PowerLoss,
    Fault::Standstill,
    Fault::LostClocks,
    Fault::Isolation,
    Fault::Partition,
    Fault::Switch,
    Fault::Promotion,
];

pub(super) fn play(pair: &mut Pair, count: u32) -> Result<(), String> {
    // Indexes of small tables would be built without fills.
    pair.execute(EAST, "SET CLUSTER SETTING schema_changes.small_table_rows = 0")?;
    let done = Arc::new(Done::default());
    let operators = [EAST, WEST].map(|site| {
        let rng = SmallRng::seed_from_u64(pair.rng.random());
        pair.spawn(operate(pair.places(site), rng, done.clone()))
    });
    (0..count).try_for_each(|_| episode(pair))?;
    done.stop.store(true, Ordering::Relaxed);
    operators.into_iter().try_for_each(|operator| pair.join("an operator", operator))
}

fn episode(pair: &mut Pair) -> Result<(), String> {
    let is_synchronous = pair.rng.random();
    pair.set_synchronous(is_synchronous)?;
    let (primary, view) = (pair.primary, pair.status(pair.primary).view);
    let fault = FAULTS[pair.rng.random_range(0..FAULTS.len())];
    let victim = [primary, primary, primary, 1 - primary, VIEWS][pair.rng.random_range(0..5)];
    // Single nodes fail at another site, so that their healing does not end the victim's fault.
    let shaken = (victim + pair.rng.random_range(1..NAMES.len())) % NAMES.len();
    let is_shaken: bool = pair.rng.random();
    // Most faults outlast the view lease, and some end while the standby takes over.
    let lasts = if fault == Fault::Switch { 3_000 } else { pair.rng.random_range(10_000..22_000) };
    pair.note(&format!(
        "view {view} at {}, synchronous: {is_synchronous}; {fault:?} of {} for {lasts} ms; nodes fail at {:?}",
        NAMES[primary],
        NAMES[victim],
        is_shaken.then_some(NAMES[shaken]),
    ));

    let command = inflict(pair, fault, victim);
    let mut faults = Faults::new(SmallRng::seed_from_u64(pair.rng.random()));
    let mut interrupts_promotion: bool = pair.rng.random();
    for ms in 0..lasts {
        if interrupts_promotion && ms % 10 == 0 && pair.step(1 - primary) == Some(Step::Promoting) {
            interrupts_promotion = false;
            interrupt(pair, 1 - primary, 150);
        }
        if is_shaken {
            let now = pair.now();
            faults.tick(&mut pair.worlds[shaken], now);
        }
        pair.wait(1);
    }
    faults.heal_all(&mut pair.worlds[shaken]);
    for master in &pair.worlds[victim].masters {
        *master.lock() = MasterModel::gps(UNCERTAINTY);
    }
    pair.wan.mend();
    pair.revive(victim);
    pair.wait(2_000);
    pair.until("the command's end", |_| command.as_ref().is_none_or(JoinHandle::is_finished))?;
    if pair.is_deposed(primary) && pair.rng.random() {
        pair.command(primary, rejoin());
        interrupt(pair, primary, 3_000);
    }
    pair.recover()?;

    // A switch-over loses nothing in either mode, unless further faults add up to a failover.
    if fault == Fault::Promotion || !is_synchronous && (fault != Fault::Switch || is_shaken) {
        pair.lossy.extend(view..pair.status(pair.primary).view);
    }
    Ok(())
}

/// Returns the command, if the fault is one.
fn inflict(pair: &mut Pair, fault: Fault, victim: usize) -> Option<JoinHandle<Option<site_reply::Kind>>> {
    let world = &mut pair.worlds[victim];
    match fault {
        Fault::PowerLoss => pair.kill(victim),
        Fault::Standstill => world.node_ids().into_iter().for_each(|node| world.host(node).freeze()),
        Fault::LostClocks => world.masters.iter().for_each(|master| master.lock().fault = MasterFault::Stop),
        Fault::Isolation => pair.wan.isolate(victim),
        Fault::Partition => {
            for link in (0..NAMES.len().pow(2)).filter(|_| pair.rng.random_ratio(1, 3)) {
                pair.wan.cut(link / NAMES.len(), link % NAMES.len());
            }
        }
        Fault::Switch => {
            let command = pair.command(pair.primary, Command::Switch(RoleSwitch {}));
            if pair.rng.random() {
                interrupt(pair, victim, 500);
            }
            return Some(command);
        }
        Fault::Promotion => {
            return Some(pair.command(1 - pair.primary, Command::Promote(RolePromote::default())));
        }
    }
    None
}

/// Restarts a whole site at a random moment of a change of roles.
fn interrupt(pair: &mut Pair, site: usize, within_ms: u64) {
    let ms = pair.rng.random_range(0..within_ms);
    pair.wait(ms);
    pair.note(&format!("{} restarts {ms} ms into a change of roles", NAMES[site]));
    pair.kill(site);
    pair.revive(site);
}
