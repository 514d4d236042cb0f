//! Seeded runs of the keepers. T-1 is checked at every event, and after each episode the time has to return.

mod episodes;
mod world;

use meridian_types::Duration;

use self::episodes::{EPISODES, Episode, by_way_of_utc, heal, set_systems};
use self::world::{Failure, MS, Outcome, SECOND, World};
use super::planted::Bug;

/// A cluster whose system clocks are minutes apart, once it has a time.
fn founded(seed: u64, planted: Option<Bug>) -> Result<World, Failure> {
    let (count, keepers) = [(4, 3), (6, 3), (3, 1), (4, 3), (6, 5), (4, 2)][(seed % 6) as usize];
    let mut world = World::new(seed, count, keepers, planted);
    for at in world.all() {
        world.machines[at].system_offset = (world.rng.below(300 * SECOND)) as i64 - 150 * SECOND as i64;
        world.start(at);
    }
    heal(&mut world)?;
    Ok(world)
}

fn run(seed: u64, episodes: &[(&str, Episode)], planted: Option<Bug>) -> Outcome {
    let mut world = founded(seed, planted)?;
    for _ in 0..episodes.len().min(4) {
        let (name, episode) = episodes[world.rng.below(episodes.len() as u64) as usize];
        let pause = world.rng.below(SECOND);
        let ended = world.run(pause).and_then(|()| episode(&mut world)).and_then(|()| heal(&mut world));
        ended.map_err(|failure| match failure {
            Failure::Order(what) => Failure::Order(format!("seed {seed}, {name}: {what}")),
            Failure::Liveness(what) => Failure::Liveness(format!("seed {seed}, {name}: {what}")),
        })?;
    }
    Ok(())
}

#[test]
fn time_is_ordered_and_returns() {
    (0..18).for_each(|seed| run(seed, &EPISODES, None).unwrap());
}

#[test]
#[ignore = "takes minutes"]
fn time_is_ordered_and_returns_with_many_seeds() {
    let failures: Vec<Failure> = (0..1_000).filter_map(|seed| run(seed, &EPISODES, None).err()).collect();
    assert!(failures.is_empty(), "{failures:#?}");
}

#[test]
fn each_planted_bug_breaks_the_order() {
    let plants = [
        (Bug::NoSilence, "a step behind a bad link"),
        (Bug::NoCeiling, "a loss of power"),
        (Bug::CeilingWithoutPromise, "hanging disks"),
        (Bug::PromiseFromReceipt, "a step behind a bad link"),
        (Bug::NoRoundTrip, "a step behind a bad link"),
        (Bug::NoSlew, "a long slew"),
        (Bug::Minority, "anything"),
        (Bug::NoWaitForPromises, "distant newcomers"),
        (Bug::NoWaitForTime, "distant newcomers"),
        (Bug::SetForgotten, "former keepers alone"),
        (Bug::FloorReadEarly, "two old clocks"),
        (Bug::FloorFromEarliest, "a lagging keeper"),
    ];
    let is_missed = |(bug, name): &(Bug, &str)| {
        let episode = [*EPISODES.iter().find(|episode| episode.0 == *name).unwrap()];
        let found = (0..30).find(|seed| matches!(run(*seed, &episode, Some(*bug)), Err(Failure::Order(_))));
        found.inspect(|seed| run(*seed, &episode, None).unwrap()).is_none()
    };
    let missed: Vec<_> = plants.into_iter().filter(is_missed).collect();
    assert!(missed.is_empty(), "{missed:?}");
}

#[test]
fn a_new_cluster_begins_at_the_median_of_its_system_clocks_without_a_wait() {
    let mut world = World::new(1, 3, 3, None);
    for (at, seconds) in [(0, -90), (2, 200), (1, 7)] {
        world.machines[at].system_offset = seconds * SECOND as i64;
        world.start(at);
        world.run(500 * MS).unwrap();
    }
    world.run(SECOND).unwrap();
    let ahead = world.reading(0).unwrap().midpoint().since(world.true_time());
    assert!((6_999..=7_000).contains(&ahead.as_millis()), "{ahead:?}");
}

#[test]
fn a_reading_is_a_round_trip_and_at_most_a_millisecond_wide() {
    let mut world = founded(0, None).unwrap();
    world.run(10 * SECOND).unwrap();
    for _ in 0..100 {
        world.run(37 * MS).unwrap();
        let widest = world.all().into_iter().map(|at| world.reading(at).unwrap().epsilon()).max().unwrap();
        assert!(widest <= Duration::from_micros(500), "{widest:?}");
    }
}

#[test]
fn late_answers_do_not_widen_a_reading() {
    let mut world = founded(0, None).unwrap();
    world.run(10 * SECOND).unwrap();
    let links = world.links.clone();
    world.links[0].fill(Some(1_200 * MS));
    for _ in 0..20 {
        world.run(100 * MS).unwrap();
        let epsilon = world.reading(0).unwrap().epsilon();
        assert!(epsilon <= Duration::from_millis(5), "{epsilon:?}");
    }
    world.links = links;
    heal(&mut world).unwrap();
}

#[test]
fn time_returns_within_eleven_seconds_of_a_loss_of_power() {
    let mut world = founded(0, None).unwrap();
    set_systems(&mut world, -(3_600 * SECOND as i64));
    world.all().into_iter().for_each(|at| world.start(at));
    assert!(world.run_until(11 * SECOND, |world| world.reading(0).is_some()).unwrap());
}

/// An oscillator that is fast by 50 ppm gains over 4 s in a day.
#[test]
fn former_keepers_take_over_again_after_a_day_on_utc() {
    for seed in 0..3 {
        by_way_of_utc(&mut founded(seed, None).unwrap(), 4 * SECOND).unwrap();
    }
}

#[test]
fn keepers_that_read_utc_stay_near_it_while_its_source_fails() {
    for restarts in [false, true] {
        let mut world = World::new(1, 3, 3, None);
        for at in world.all() {
            world.machines[at].system_offset = 5 * SECOND as i64;
            world.machines[at].utc = Some((MS, 0));
            world.start(at);
        }
        heal(&mut world).unwrap();
        if restarts {
            world.all().into_iter().for_each(|at| world.start(at));
        }
        world.machines.iter_mut().for_each(|machine| machine.utc = None);
        world.run(15 * SECOND).unwrap();
        world.machines.iter_mut().for_each(|machine| machine.utc = Some((MS, 0)));
        heal(&mut world).unwrap();
    }
}

#[test]
fn a_lone_node_has_its_time_soon_after_a_clean_stop() {
    let mut world = World::new(1, 1, 1, None);
    world.start(0);
    heal(&mut world).unwrap();
    set_systems(&mut world, -(3_600 * SECOND as i64));
    world.stop_cleanly(0);
    world.start(0);
    assert!(world.run_until(SECOND, |world| world.reading(0).is_some()).unwrap());
}
