//! The cost of a node's absence, on the server's own stores (docs/decisions/0016, 0181 and 0182).
//!
//! The other simulations compute in no time, so no queue ever grows there. Here a step takes processor time, and
//! messages wait for it. Each run calls `prepare` for a node that starts, which may plant a bug.

mod timers;
mod world;

use meridian_keys::local;
use meridian_node::Node;
use meridian_paxos::MemberKind::{ReadOnly, Voter};
use meridian_storage::{Family, Reader};
use meridian_types::{Duration, GroupId, Slot};

pub use self::timers::{cut_one_way, lose_read_leader, lose_system_leader, read_many, stall_followers};
use self::world::World;

const GROUP: GroupId = GroupId::new(1);
const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_secs(60);

/// The longest pause of a client whose leader has died.
const PAUSE_MAX: Duration = Duration::from_secs(6);

/// The most leaders that a returning node may keep awake at a time.
const AWAKE_MAX: u64 = 1_000;

/// The times of one failover.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Failover {
    /// From the kill to a client's first commit.
    pub pause: Duration,
    /// From the kill until all groups have leaders.
    pub led: Duration,
    /// From the restart until all replicas rest again.
    pub rejoined: Duration,
}

fn require(holds: bool, complaint: &str) -> Result<(), String> {
    if holds { Ok(()) } else { Err(complaint.to_owned()) }
}

/// Kills the one of three nodes that leads all groups, and starts it again. One step of every group takes a node half a
/// second, so fewer groups stand for 10,000 at 50 µs a step.
///
/// # Errors
/// A client waits too long, elections do not end, or idle groups cost work.
pub fn lose_leader(seed: u64, groups: u64, prepare: impl Fn(&Node)) -> Result<Failover, String> {
    let mut world = World::new(seed, &[Voter; 3], groups, &prepare);
    let led = |world: &World| world.sum(|node| node.led_groups().len() as u64);
    let following = |world: &World| world.sum(|node| node.resting_groups().1 as u64);
    let steps = |world: &World| world.sum(|node| node.counters().steps.get());
    require(following(&world) == 2 * groups, "new groups do not rest")?;
    world.step_cost = Duration::from_nanos(SECOND.as_nanos() / 2 / groups);

    let killed = world.now();
    world.kill(0);
    world.commit(&[1, 2], GroupId::new(groups), killed + PAUSE_MAX)?;
    let pause = world.now().since(killed);
    // These clients come when the queue is full.
    for group in (groups - 3..groups).map(GroupId::new) {
        world.commit(&[1, 2], group, world.now() + SECOND + SECOND)?;
    }
    world.until(killed + MINUTE, "elections do not end", |world| led(world) == groups)?;
    let all_led = world.now().since(killed);

    world.pass(PAUSE_MAX);
    let before = steps(&world);
    world.pass(PAUSE_MAX);
    require(steps(&world) == before && led(&world) == groups, "groups do not rest while a node is away")?;

    let (started, mut awake) = (world.now(), 0);
    world.start(0);
    world.until(started + MINUTE + MINUTE, "the node does not rejoin", |world| {
        awake = awake.max(groups.saturating_sub(world.sum(|node| node.resting_groups().0 as u64)));
        awake > AWAKE_MAX || following(world) == 2 * groups
    })?;
    require(awake <= AWAKE_MAX, "the return wakes too many groups")?;
    Ok(Failover { pause, led: all_led, rejoined: world.now().since(started) })
}

/// Cuts a resting leader off, together with a read-only replica that goes on answering its beats.
///
/// # Errors
/// I-4 or I-8 is broken.
pub fn lose_quorum(seed: u64, prepare: impl Fn(&Node)) -> Result<(), String> {
    let mut world = World::new(seed, &[Voter, Voter, Voter, ReadOnly], 1, &prepare);
    world.set_apart(0);
    world.set_apart(3);
    let committed = world.commit(&[1, 2], GROUP, world.now() + PAUSE_MAX)?;
    let status = |world: &World, host| world.node(host).replica_status(GROUP).expect("it is a member");
    require(!status(&world, 0).is_leader, "I-4: the old leader still has a lease")?;
    world.pass(SECOND);
    require(
        status(&world, 3).safe_time < committed,
        "I-8: a replica's safe time passes a commit that it lacks",
    )
}

/// A follower misses more entries than the logs keep in memory, while the other nodes restart. Later it dies for good.
///
/// # Errors
/// It does not catch up from the log, or archives outlast their use.
pub fn miss_entries(seed: u64, prepare: impl Fn(&Node)) -> Result<(), String> {
    let prepare = |node: &Node| {
        node.archive_logs_for(MINUTE);
        prepare(node);
    };
    let mut world = World::new(seed, &[Voter; 3], 1, &prepare);
    let applied =
        |world: &World, host| world.node(host).replica_status(GROUP).expect("it is a member").applied;
    let keepers = |world: &World, slot| {
        let key = local::log_entry(GROUP, slot);
        world.disks[..2].iter().filter(|[_, log]| matches!(log.get(Family::Log, &key), Ok(Some(_)))).count()
    };
    // Returns the first slot that the follower has missed.
    let miss = |world: &mut World| -> Result<Slot, String> {
        let first = applied(world, 2).next();
        world.kill(2);
        for _ in 0..2 {
            for _ in 0..50 {
                world.commit(&[0, 1], GROUP, world.now() + PAUSE_MAX)?;
            }
            world.pass(SECOND);
            (0..2).for_each(|host| world.node(host).truncate_logs());
            world.pass(SECOND);
        }
        Ok(first)
    };

    let first = miss(&mut world)?;
    for host in 0..2 {
        let memory = world.node(host).log_memory_bytes();
        world.kill(host);
        world.start(host);
        require(world.node(host).log_memory_bytes() <= memory, "a start loads the archive")?;
    }
    world.pass(Duration::from_secs(15));
    world.start(2);
    world.until(world.now() + PAUSE_MAX, "the follower needs a snapshot", |world| {
        applied(world, 2) == applied(world, 0)
    })?;
    world.until(world.now() + MINUTE + MINUTE, "an archive outlasts the repair", |world| {
        keepers(world, first) == 0
    })?;

    let first = miss(&mut world)?;
    require(keepers(&world, first) == 2, "a voter keeps no archive")?;
    world.until(world.now() + MINUTE + MINUTE, "an archive waits for a dead node", |world| {
        keepers(world, first) == 0
    })
}
