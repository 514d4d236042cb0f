//! The faults of the simulation.

use meridian_types::Duration;

use super::world::{Failure, MS, Outcome, SECOND, US, World, id};
use crate::keepers::{Source, Stage};

pub(super) type Episode = fn(&mut World) -> Outcome;

pub(super) const EPISODES: [(&str, Episode); 14] = [
    ("anything", anything),
    ("a minority fails", minority_fails),
    ("a loss of power", loss_of_power),
    ("hanging disks", hanging_disks),
    ("a step behind a bad link", step_behind_a_bad_link),
    ("a step of an hour", step_of_an_hour),
    ("a long slew", long_slew),
    ("two old clocks", two_old_clocks),
    ("a lagging keeper", lagging_keeper),
    ("other keepers", other_keepers),
    ("distant newcomers", distant_newcomers),
    ("former keepers alone", former_keepers_alone),
    ("to UTC and back", to_utc_and_back),
    ("most keepers are lost", most_keepers_are_lost),
];

const HOUR: i64 = 3_600 * SECOND as i64;

fn demand(holds: bool, what: &str) -> Outcome {
    if holds { Ok(()) } else { Err(Failure::Liveness(what.to_owned())) }
}

/// Every node has a narrow time, every keeper answers, and no change is under way.
fn is_sound(world: &World) -> bool {
    let is_sound = |at: usize| {
        let Some(time) = &world.machines[at].time else { return false };
        let width = if world.machines[at].utc.is_some() { 150 } else { 2 };
        world.reading(at).is_some_and(|now| now.epsilon() <= Duration::from_millis(width))
            && *time.set() == world.decided
            && time.status(world.moment(at).mono).keepers.iter().all(|keeper| keeper.is_answering)
    };
    world.decided.current == world.wanted
        && world.decided.stage == Stage::Settled
        && world.all().into_iter().all(is_sound)
}

/// Ends all faults but those of the system clocks. The time must return by itself.
pub(super) fn heal(world: &mut World) -> Outcome {
    world.must_read.clear();
    world.links.iter_mut().flatten().for_each(|link| *link = Some(50 * US));
    for at in world.all() {
        world.machines[at].disk_hangs_until = 0;
        if world.machines[at].time.is_none() {
            world.start(at);
        }
    }
    // Slow messages are still under way, and a keeper that is 100 ms off slews until the others can spare it.
    world.run(3 * SECOND)?;
    let steadily = (0..3).try_fold(true, |so_far, _| {
        Ok(so_far && world.run_until(40 * SECOND, is_sound)? && world.run(400 * MS).map(|()| true)?)
    })?;
    let describe = |at: usize| {
        let status = world.machines[at].time.as_ref().map(|time| time.status(world.moment(at).mono));
        (world.reading(at).map(|now| now.epsilon()), status.and_then(|status| status.silence))
    };
    let states: Vec<_> = world.all().into_iter().map(describe).collect();
    demand(steadily, &format!("the time does not return: {states:?} in {:?}", world.decided))
}

fn keepers(world: &World) -> Vec<usize> {
    world.decided.current.keepers().iter().map(|node| node.get() as usize - 1).collect()
}

fn others(world: &World) -> Vec<usize> {
    world.all().into_iter().filter(|at| !keepers(world).contains(at)).collect()
}

fn pick(world: &mut World, among: &[usize]) -> usize {
    among[world.rng.below(among.len() as u64) as usize]
}

fn run_up_to(world: &mut World, time: u64) -> Outcome {
    let time = world.rng.below(time);
    world.run(time)
}

/// How far the cluster's time is ahead of the true time.
fn lead(world: &World) -> i64 {
    let now = world
        .all()
        .into_iter()
        .find_map(|at| world.reading(at))
        .map_or(world.true_time(), |now| now.midpoint());
    now.as_nanos() as i64 - world.true_time().as_nanos() as i64
}

/// Sets all system clocks this far from the cluster's time, with the operator's consent.
pub(super) fn set_systems(world: &mut World, offset: i64) {
    let offset = lead(world) + offset;
    for at in world.all() {
        world.machines[at].system_offset = offset;
        world.with_time(at, |time, moment| time.accept(moment));
    }
}

fn set_links(world: &mut World, from: &[usize], to: &[usize], delay: Option<u64>) {
    from.iter().for_each(|from| to.iter().for_each(|to| world.links[*from][*to] = delay));
}

fn cut_off(world: &mut World, some: &[usize]) {
    let rest: Vec<usize> = world.all().into_iter().filter(|at| !some.contains(at)).collect();
    set_links(world, some, &rest, None);
    set_links(world, &rest, some, None);
}

fn any_keepers(world: &mut World) -> Source {
    let all = world.all();
    let count = 1 + world.rng.below(4);
    Source::keepers_of((0..count).map(|_| id(pick(world, &all))).collect::<Vec<_>>())
}

fn anything(world: &mut World) -> Outcome {
    let all = world.all();
    for _ in 0..12 {
        let (at, other) = (pick(world, &all), pick(world, &all));
        match world.rng.below(12) {
            0 => world.crash(at),
            1 => world.stop_cleanly(at),
            2 | 3 => world.start(at),
            4 => cut_off(world, &[at, other]),
            5 => world.links[at][other] = Some(world.rng.below(2_800 * MS)),
            6 => world.machines[at].disk_hangs_until = world.now + world.rng.below(12 * SECOND),
            7 => world.machines[at].paused_until = world.now + world.rng.below(5 * SECOND),
            8 => {
                let time = world.rng.below(8 * SECOND);
                world.suspend(at, time);
            }
            9 => {
                let offset = world.rng.below(18 * SECOND) as i64 - 9 * SECOND as i64;
                set_systems(world, offset);
            }
            10 => (world.wanted, world.leader) = (any_keepers(world), at),
            _ => world.links.iter_mut().flatten().for_each(|link| *link = Some(50 * US)),
        }
        run_up_to(world, 3 * SECOND)?;
    }
    Ok(())
}

/// No other node misses the time for a moment.
fn minority_fails(world: &mut World) -> Outcome {
    let keepers = keepers(world);
    if keepers.len() < 3 {
        return Ok(());
    }
    // A jump of the system clocks' median is a fault of its own.
    set_systems(world, 0);
    heal(world)?;
    let victim = pick(world, &keepers);
    world.must_read = world.all().into_iter().filter(|at| *at != victim).collect();
    match world.rng.below(5) {
        0 => world.crash(victim),
        1 => cut_off(world, &[victim]),
        2 => world.machines[victim].disk_hangs_until = u64::MAX,
        3 => world.machines[victim].system_offset += HOUR,
        _ => world.suspend(victim, 4 * SECOND),
    }
    world.run(11 * SECOND)?;
    world.start(victim);
    world.run(5 * SECOND)?;
    set_systems(world, 0);
    Ok(())
}

fn loss_of_power(world: &mut World) -> Outcome {
    set_systems(world, -HOUR);
    let is_clean = world.rng.chance(1, 3);
    for at in keepers(world) {
        if is_clean {
            world.stop_cleanly(at);
        }
        world.start(at);
    }
    world.run(8 * SECOND)
}

fn hanging_disks(world: &mut World) -> Outcome {
    set_systems(world, -HOUR);
    keepers(world).into_iter().for_each(|at| world.machines[at].disk_hangs_until = u64::MAX);
    world.run(6 * SECOND)?;
    run_up_to(world, 6 * SECOND)?;
    keepers(world).into_iter().for_each(|at| world.crash(at));
    world.run(3 * SECOND)
}

fn step_behind_a_bad_link(world: &mut World) -> Outcome {
    let (all, keepers) = (world.all(), keepers(world));
    let victim = pick(world, &all);
    set_links(world, &keepers, &[victim], Some(2 * SECOND));
    world.run(4 * SECOND)?;
    set_systems(world, 5 * SECOND as i64);
    set_links(world, &[victim], &keepers, None);
    world.run(8 * SECOND)
}

/// The time stops, until the clocks are corrected or an operator accepts them.
fn step_of_an_hour(world: &mut World) -> Outcome {
    set_systems(world, 0);
    heal(world)?;
    let before = lead(world);
    world.machines.iter_mut().for_each(|machine| machine.system_offset += HOUR);
    world.run(2 * SECOND)?;
    if world.rng.chance(1, 2) {
        world.all().into_iter().for_each(|at| world.start(at));
    }
    world.run(12 * SECOND)?;
    demand(world.all().into_iter().all(|at| world.reading(at).is_none()), "a step is followed")?;
    let is_right = world.rng.chance(1, 2);
    for at in world.all() {
        match is_right {
            true => world.with_time(at, |time, moment| time.accept(moment)),
            false => world.machines[at].system_offset -= HOUR,
        }
    }
    heal(world)?;
    let moved = lead(world) - before - if is_right { HOUR } else { 0 };
    demand(moved.unsigned_abs() < SECOND, "the time has not followed the system clocks")
}

fn long_slew(world: &mut World) -> Outcome {
    let offset = if world.rng.chance(1, 2) { 60 * MS as i64 } else { -HOUR };
    set_systems(world, offset);
    world.run(3 * SECOND)?;
    let all = world.all();
    let victim = pick(world, &all);
    cut_off(world, &[victim]);
    world.run(4 * SECOND)
}

/// Two keepers start with their stored clocks, and are the majority against one that has run on.
fn two_old_clocks(world: &mut World) -> Outcome {
    let [first, second, ..] = keepers(world)[..] else { return Ok(()) };
    set_systems(world, -HOUR);
    world.crash(first);
    world.run(12 * SECOND)?;
    run_up_to(world, SECOND)?;
    world.start(second);
    world.start(first);
    world.run(8 * SECOND)
}

/// A keeper sets its clock by slow answers, and then another one restarts.
fn lagging_keeper(world: &mut World) -> Outcome {
    let keepers = keepers(world);
    let [first, second, ..] = keepers[..] else { return Ok(()) };
    set_systems(world, -HOUR);
    world.crash(first);
    world.run(12 * SECOND)?;
    world.start(first);
    set_links(world, &keepers, &[first], Some(2_600 * MS));
    world.run(9 * SECOND)?;
    run_up_to(world, SECOND)?;
    world.start(second);
    // It hears the lagging keeper first, and so takes its own old clock for the target.
    set_links(world, &keepers, &[second], None);
    world.links[first][second] = Some(50 * US);
    world.links[second][first] = Some(50 * US);
    world.run(SECOND)?;
    set_links(world, &keepers, &[second], Some(50 * US));
    world.run(8 * SECOND)
}

/// No node misses the time for a moment.
fn other_keepers(world: &mut World) -> Outcome {
    set_systems(world, 0);
    heal(world)?;
    (world.wanted, world.must_read) = (any_keepers(world), world.all());
    let is_changed = world.run_until(20 * SECOND, is_sound)?;
    world.run(4 * SECOND)?;
    demand(is_changed, "the keepers do not change")
}

/// The newcomer's clock is off by half of a slow way, and a node that is cut off misses the joint set.
fn distant_newcomers(world: &mut World) -> Outcome {
    let keepers = keepers(world);
    let [newcomer, bystander, ..] = others(world)[..] else { return Ok(()) };
    set_systems(world, -HOUR);
    match world.rng.chance(1, 2) {
        true => set_links(world, &keepers, &[newcomer], Some(2_400 * MS)),
        false => set_links(world, &[newcomer], &keepers, Some(2_400 * MS)),
    }
    world.run(4 * SECOND)?;
    (world.wanted, world.leader) = (Source::keepers_of([id(newcomer)]), bystander);
    world.run_until(20 * SECOND, |world| matches!(world.decided.stage, Stage::Joint(_)))?;
    let victim = others(world).into_iter().rfind(|at| *at != newcomer && *at != bystander);
    if let Some(victim) = victim {
        cut_off(world, &[victim]);
    }
    world.run(10 * SECOND)
}

fn former_keepers_alone(world: &mut World) -> Outcome {
    let (former, others) = (keepers(world), others(world));
    let Some(leader) = others.first() else { return Ok(()) };
    (world.wanted, world.leader) = (Source::keepers_of(others.iter().copied().map(id)), *leader);
    heal(world)?;
    set_systems(world, -HOUR);
    cut_off(world, &former);
    former.iter().for_each(|at| world.crash(*at));
    world.run(5 * SECOND)?;
    former.iter().for_each(|at| world.start(*at));
    world.run(12 * SECOND)
}

fn to_utc_and_back(world: &mut World) -> Outcome {
    by_way_of_utc(world, 0)
}

/// All oscillators gain so much while the cluster is on UTC.
pub(super) fn by_way_of_utc(world: &mut World, gain: u64) -> Outcome {
    set_systems(world, 0);
    // The cluster's time is 30 ms from UTC, and each node's source is off by its own amount.
    let (keepers, utc) = (world.wanted.clone(), lead(world) + 30 * MS as i64);
    for at in world.all() {
        let off = utc + world.rng.below(8 * MS) as i64 - 4 * MS as i64;
        world.machines[at].utc = Some((5 * MS, off));
        world.start(at);
        heal(world)?;
    }
    for source in [Source::Utc, keepers] {
        (world.wanted, world.must_read) = (source, world.all());
        let is_changed = world.run_until(30 * SECOND, is_sound)?;
        world.run(5 * SECOND)?;
        demand(is_changed, "the source does not change")?;
        if world.wanted == Source::Utc {
            world.machines.iter_mut().for_each(|machine| machine.mono_offset += gain as i64);
        }
    }
    world.must_read.clear();
    for at in world.all() {
        world.machines[at].utc = None;
        world.start(at);
    }
    Ok(())
}

fn most_keepers_are_lost(world: &mut World) -> Outcome {
    let keepers = keepers(world);
    let (lost, _) = keepers.split_at(keepers.len().div_ceil(2));
    if lost.len() == world.all().len() {
        return Ok(());
    }
    set_systems(world, -HOUR);
    for at in lost {
        world.crash(*at);
        world.is_lost[*at] = true;
    }
    world.run(2 * SECOND)?;
    run_up_to(world, 5 * SECOND)?;
    let survivors = world.all();
    let past = survivors.iter().map(|at| world.machines[*at].past).max().unwrap_or_default();
    world.leader = pick(world, &survivors);
    world.decided = world.decided.recovered([id(world.leader)], past);
    world.wanted = Source::keepers_of(survivors.into_iter().take(3).map(id));
    let set = world.decided.clone();
    world.with_time(world.leader, |time, moment| time.adopt(set, moment));
    Ok(())
}
