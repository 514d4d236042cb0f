//! Clocks beyond the assumptions of I-1: sources that jump, are set back, or differ (docs/decisions/0122).
//!
//! A run has one, two, three or five nodes, of which two may have no replica. It goes through all episodes in a random
//! order. Throughout, no read misses an acknowledged commit, no node is sure of a time that it could know to be wrong,
//! and no right clock is stopped. After each episode all nodes must be sure again.

mod world;

use meridian_truetime::{ClockConfig, MasterId};
use meridian_types::Duration;

use self::world::{Duty, World};

/// The time in which a corrected source is steady, and its node has compared it.
const RECOVERY_MS: u64 = 20_000;

const HOUR_MS: i64 = 3_600_000;

type Episode = fn(&mut World) -> Result<(), String>;

const EPISODES: [(&str, Episode); 10] = [
    ("late beats and pauses", late_beats),
    ("all sources jump", all_jump),
    ("all machines sleep", all_sleep),
    ("the cluster is off for a month", off_for_a_month),
    ("one machine sleeps unnoticed", one_sleeps),
    ("one source is wrong", one_is_wrong),
    ("a start right below the last commit", set_back_a_little),
    ("a start below the past of an idle cluster", set_back_when_idle),
    ("restarts after commits in the future", restart_all_but_one),
    ("a start ahead, cut off", start_ahead_alone),
];

/// The configuration of the clocks in [`wrong_clocks`].
pub fn config() -> ClockConfig {
    ClockConfig::new(vec![MasterId(0)], Duration::from_secs(1))
}

/// Runs one seed.
///
/// # Errors
/// The episode, and what a checker has found in it.
pub fn wrong_clocks(seed: u64, config: ClockConfig) -> Result<(), String> {
    let mut world = World::new(seed, config);
    heal(&mut world)?;
    let mut left = EPISODES.to_vec();
    while !left.is_empty() {
        let (name, episode) = left.swap_remove(world.rng.below(left.len() as u64) as usize);
        let before = 2_000 + world.rng.below(2_000);
        let ended = world.run(before).and_then(|()| episode(&mut world)).and_then(|()| heal(&mut world));
        ended.map_err(|what| format!("seed {seed}, {name}: {what}"))?;
    }
    Ok(())
}

/// Corrects all sources and starts all nodes, which must then be sure by themselves.
fn heal(world: &mut World) -> Result<(), String> {
    (world.delay_ms, world.is_idle) = (100, false);
    for node in all(world) {
        (world.nodes[node].offset_ms, world.nodes[node].is_cut) = (0, false);
        if !world.is_up(node) {
            world.start(node)?;
        }
    }
    world.run(RECOVERY_MS)?;
    if let Some(node) = all(world).into_iter().find(|node| !world.is_sure(*node)) {
        return Err(format!("node {} does not come back", node + 1));
    }
    demand(world, Duty::Serves);
    Ok(())
}

fn all(world: &World) -> Vec<usize> {
    (0..world.nodes.len()).collect()
}

fn demand(world: &mut World, duty: Duty) {
    world.nodes.iter_mut().for_each(|node| node.duty = duty);
}

fn set_sources(world: &mut World, offset_ms: i64) {
    world.nodes.iter_mut().for_each(|node| node.offset_ms = offset_ms);
}

fn start_all(world: &mut World) -> Result<(), String> {
    all(world).into_iter().try_for_each(|node| world.start(node))
}

/// A node from which less is demanded.
fn victim(world: &mut World) -> usize {
    let node = world.rng.below(world.nodes.len() as u64) as usize;
    world.nodes[node].duty = Duty::IsRightOrUnsure;
    node
}

fn any_offset(world: &mut World, sizes_ms: &[i64]) -> i64 {
    let size = sizes_ms[world.rng.below(sizes_ms.len() as u64) as usize];
    if world.rng.chance(1, 2) { size } else { -size }
}

fn late_beats(world: &mut World) -> Result<(), String> {
    world.delay_ms = 4_000;
    for _ in 0..4 {
        let node = world.rng.below(world.nodes.len() as u64) as usize;
        world.nodes[node].paused_until = world.now + Duration::from_millis(world.rng.below(6_000));
        world.run(6_500)?;
    }
    Ok(())
}

fn all_jump(world: &mut World) -> Result<(), String> {
    demand(world, Duty::IsRightOrUnsure);
    let offset_ms = any_offset(world, &[20_000, HOUR_MS, 365 * 24 * HOUR_MS]);
    set_sources(world, offset_ms);
    for _ in 0..3 {
        world.run(15_000)?;
        let restarted: Vec<usize> = all(world).into_iter().filter(|_| world.rng.chance(2, 3)).collect();
        restarted.iter().for_each(|node| world.stop(*node));
        world.run(2_000)?;
        restarted.iter().try_for_each(|node| world.start(*node))?;
    }
    // The correction may also come while the nodes are down.
    world.run(2_000)?;
    if world.rng.chance(1, 2) {
        all(world).into_iter().for_each(|node| world.stop(node));
    }
    Ok(())
}

/// If the kernels tell of it, the nodes come back by themselves. Otherwise they wait for an operator.
fn all_sleep(world: &mut World) -> Result<(), String> {
    demand(world, Duty::IsRightOrUnsure);
    let (nodes, is_reported) = (all(world), world.rng.chance(1, 2));
    world.sleep(&nodes, Duration::from_secs(8 * 3_600), is_reported)?;
    if is_reported {
        return Ok(());
    }
    world.run(30_000)?;
    if nodes.iter().any(|node| world.is_sure(*node)) {
        return Err("a jump is followed without an operator".to_owned());
    }
    nodes.into_iter().try_for_each(|node| world.accept(node))
}

fn off_for_a_month(world: &mut World) -> Result<(), String> {
    demand(world, Duty::IsRightOrUnsure);
    all(world).into_iter().for_each(|node| world.stop(node));
    world.now += Duration::from_secs(30 * 86_400);
    Ok(())
}

fn one_sleeps(world: &mut World) -> Result<(), String> {
    if world.nodes.len() == 1 {
        return Ok(());
    }
    let node = victim(world);
    world.sleep(&[node], Duration::from_secs(60), false)
}

fn one_is_wrong(world: &mut World) -> Result<(), String> {
    if world.nodes.len() == 1 {
        return Ok(());
    }
    let node = victim(world);
    if world.nodes.len() > 2 && world.rng.chance(1, 2) {
        let dead = (node + 1) % world.members;
        world.nodes[dead].duty = Duty::IsRightOrUnsure;
        world.stop(dead);
        world.run(5_000)?;
    }
    world.nodes[node].offset_ms = any_offset(world, &[2_000, 5_000, HOUR_MS]);
    if world.rng.chance(1, 2) {
        world.start(node)?;
    }
    world.run(20_000)?;
    // Late beats do not contradict its time, and must not admit it again.
    world.nodes[node].paused_until = world.now + Duration::from_secs(7);
    world.run(15_000)
}

fn set_back_a_little(world: &mut World) -> Result<(), String> {
    demand(world, Duty::Reads);
    let offset_ms = -500 - world.rng.below(2_000) as i64;
    set_sources(world, offset_ms);
    start_all(world)?;
    world.run(8_000)
}

fn set_back_when_idle(world: &mut World) -> Result<(), String> {
    world.is_idle = true;
    world.run(60_000)?;
    demand(world, Duty::IsRightOrUnsure);
    set_sources(world, -30_000);
    start_all(world)?;
    world.run(15_000)
}

fn restart_all_but_one(world: &mut World) -> Result<(), String> {
    for node in 1..world.nodes.len() {
        world.nodes[node].duty = Duty::IsRightOrUnsure;
        world.start(node)?;
    }
    Ok(())
}

/// The node has no evidence until its links heal. Its time must reach neither its folder nor the others, also where
/// their sources show the same.
fn start_ahead_alone(world: &mut World) -> Result<(), String> {
    if world.nodes.len() < 3 {
        return Ok(());
    }
    let node = victim(world);
    world.stop(node);
    if world.rng.chance(1, 2) {
        demand(world, Duty::IsRightOrUnsure);
        set_sources(world, HOUR_MS);
    }
    let ahead = &mut world.nodes[node];
    (ahead.offset_ms, ahead.is_cut, ahead.duty) = (HOUR_MS, true, Duty::Reads);
    world.start(node)?;
    world.run(15_000)?;
    world.nodes[node].is_cut = false;
    world.run(1_000)?;
    world.nodes[node].duty = Duty::IsRightOrUnsure;
    world.run(15_000)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wrong_clocks_do_no_harm() {
        (0..60).try_for_each(|seed| wrong_clocks(seed, config())).unwrap_or_else(|found| panic!("{found}"));
    }
}
