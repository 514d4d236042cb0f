//! Links that lose packets or are cut.

use meridian_sim_nodes::{LinkTrial, Options, Planted, run, sick_links};

use super::{listen, more_seeds};

fn seeds(usual: u64) -> std::ops::RangeInclusive<u64> {
    match std::env::var("SEED") {
        Ok(seed) => seed.parse().map(|seed| seed..=seed).expect("SEED is a number"),
        Err(_) => 1..=if more_seeds() { 30 } else { usual },
    }
}

fn hold(trial: LinkTrial, usual: u64) {
    listen();
    let ended = seeds(usual).try_for_each(|seed| sick_links(seed, trial, Planted::default()));
    ended.unwrap_or_else(|found| panic!("{found}"));
}

#[test]
fn a_leader_on_lossy_links_gives_way_and_does_not_flap() {
    hold(LinkTrial::SickLeader, 3);
}

#[test]
fn links_that_are_bad_everywhere_move_nothing() {
    hold(LinkTrial::SickEverywhere, 2);
}

#[test]
fn far_and_busy_links_are_sound() {
    hold(LinkTrial::FarAndBusy, 1);
}

#[test]
fn a_node_that_is_cut_from_one_leader_calls_it_by_way_of_a_third() {
    hold(LinkTrial::SingleCut, 4);
}

#[test]
fn histories_are_valid_while_detours_come_and_go() {
    listen();
    for seed in seeds(1) {
        // Other faults heal the network too often for a detour to last, so half of the seeds have none.
        let options = Options { sick_links: true, faults: seed.is_multiple_of(2), ..Options::default() };
        println!("{}", run(seed, &options).unwrap_or_else(|found| panic!("{found}")));
    }
}
