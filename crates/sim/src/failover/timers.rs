//! How long clients wait for a leader, with a server's timers (docs/decisions/0097).

use meridian_node::Node;
use meridian_types::{Duration, GroupId};

use super::world::{SYSTEM, World};
use super::{GROUP, MINUTE, SECOND, require};

/// A short lease and an election fit in here. The rest of a full lease does not.
const QUICK: Duration = Duration::from_millis(1_700);

/// More groups than may be in demand at a node.
const MANY: u64 = 100;

/// The most leaders of a node that are in demand.
const IN_DEMAND_MAX: u64 = 64;

/// Reads the first so many groups at their leader, ten times a second for eight seconds.
fn read_steadily(world: &mut World<'_>, groups: u64) -> Result<(), String> {
    for _ in 0..80 {
        require(world.read(0, (1..=groups).map(GroupId::new)), "a leader refuses a read")?;
        world.pass(Duration::from_millis(95));
    }
    Ok(())
}

/// Kills the node that leads all groups, and waits until a survivor serves a read of `group`.
fn fail_over(world: &mut World<'_>, group: GroupId) -> Result<(), String> {
    let deadline = world.now() + QUICK;
    world.kill_process(0);
    while !world.read(1, [group]) && !world.read(2, [group]) {
        require(world.now() <= deadline, "a client waits for a full lease")?;
    }
    Ok(())
}

/// Kills the leader of a system shard that has had no request.
///
/// # Errors
/// The shard has no leader for much more than a second.
pub fn lose_system_leader(seed: u64, prepare: impl Fn(&Node)) -> Result<(), String> {
    let mut world = World::of_servers(seed, MANY, &prepare);
    world.pass(Duration::from_secs(4));
    fail_over(&mut world, SYSTEM)
}

/// Kills the leader of a shard that is read and never written, among many idle ones.
///
/// # Errors
/// The shard has no leader for much more than a second.
pub fn lose_read_leader(seed: u64, prepare: impl Fn(&Node)) -> Result<(), String> {
    let mut world = World::of_servers(seed, MANY, &prepare);
    read_steadily(&mut world, 1)?;
    fail_over(&mut world, GROUP)
}

/// Reads many shards for a while, and then none.
///
/// # Errors
/// Too many leaders are awake, or they stay awake.
pub fn read_many(seed: u64, prepare: impl Fn(&Node)) -> Result<(), String> {
    let mut world = World::of_servers(seed, MANY, &prepare);
    let awake = |world: &World| MANY + 1 - world.node(0).resting_groups().0 as u64;
    read_steadily(&mut world, MANY)?;
    require(awake(&world) <= IN_DEMAND_MAX, "reads wake too many leaders")?;
    require(awake(&world) == IN_DEMAND_MAX, "reads wake too few leaders")?;
    world.until(world.now() + MINUTE, "leaders stay awake without reads", |world| awake(world) == 1)?;
    world.pass(SECOND);
    require(awake(&world) == 1, "the system shard rests")
}

/// Both followers stand still for a little longer than a lease, and then grant the votes that were asked meanwhile.
///
/// # Errors
/// Writes do not return with the quorum.
pub fn stall_followers(seed: u64, prepare: impl Fn(&Node)) -> Result<(), String> {
    let mut world = World::of_servers(seed, 1, &prepare);
    for _ in 0..200 {
        world.commit(&[0], GROUP, world.now() + SECOND)?;
        world.pass(Duration::from_millis(20));
    }
    world.stall(&[1, 2], Duration::from_millis(3_300));
    world.commit(&[0, 1, 2], GROUP, world.now() + SECOND).map(drop)
}

/// Cuts the links of a leader in one direction, first inwards and then outwards, and heals them once it is replaced.
///
/// # Errors
/// The old leader's canvasses hold up the election of a successor, or unseat it.
pub fn cut_one_way(seed: u64, prepare: impl Fn(&Node)) -> Result<(), String> {
    for directions in [[(1, 0), (2, 0)], [(0, 1), (0, 2)]] {
        let mut world = World::of_servers(seed, 1, &prepare);
        let ballot = |world: &World| world.node(1).replica_status(GROUP).expect("it is a member").ballot;
        world.commit(&[0], GROUP, world.now() + SECOND)?;
        world.cut(&directions);
        // A deaf leader collects votes until its office ends, and these last for another lease.
        world.commit(&[1, 2], GROUP, world.now() + Duration::from_secs(8))?;
        world.pass(SECOND);
        let successor = ballot(&world);
        for directions in [directions.as_slice(), &[]] {
            world.cut(directions);
            for _ in 0..50 {
                world.commit(&[1, 2], GROUP, world.now() + SECOND)?;
                world.pass(Duration::from_millis(100));
            }
        }
        require(ballot(&world) == successor, "the old leader unseats its successor")?;
    }
    Ok(())
}
