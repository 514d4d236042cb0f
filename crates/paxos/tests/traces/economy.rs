//! Delayed messages and short leases. These runs are too long for golden traces, so the tests count lines.

use crate::world::World;

/// Runs commands that are separated by semicolons, and returns their trace.
fn run(world: &mut World, commands: &str) -> String {
    commands.split("; ").flat_map(|command| world.execute(command)).collect::<Vec<_>>().join("\n")
}

/// A group whose leader has proposed steadily for longer than a full lease.
fn busy() -> World {
    let mut world = World::default();
    run(&mut world, "economize; cluster n1 n2 n3; campaign n1; deliver");
    for _ in 0..81 {
        run(&mut world, "propose n1 x; advance 50ms");
    }
    world
}

fn accepts(trace: &str) -> [usize; 2] {
    ["n1 -> n2 Accept", "n1 -> n3 Accept"].map(|line| trace.matches(line).count())
}

#[test]
fn the_second_follower_gets_one_batch() {
    let mut world = busy();
    let trace = run(&mut world, "propose n1 a; deliver; propose n1 b; deliver; propose n1 c; deliver");
    assert_eq!((accepts(&trace), trace.matches("n1 chosen").count()), ([3, 0], 3), "{trace}");
    let trace = run(&mut world, "advance 5ms");
    assert_eq!(
        accepts(&trace),
        [0, 0],
        "the quorum has answered, so the batch waits for the slow pulse: {trace}"
    );
    let trace = run(&mut world, "advance 5ms");
    assert_eq!((accepts(&trace), trace.matches("n3 chosen").count()), ([1, 1], 3), "{trace}");
}

#[test]
fn a_late_follower_costs_one_pulse_once() {
    let mut world = busy();
    assert!(run(&mut world, "disk n2 slow; propose n1 a; advance 5ms").contains("n1 chosen"));
    assert!(run(&mut world, "propose n1 b; deliver").contains("n1 chosen"));
}

#[test]
fn an_entry_that_is_not_chosen_for_a_pulse_goes_to_the_second_follower() {
    let mut world = busy();
    run(&mut world, "advance 10ms");
    assert_eq!(accepts(&run(&mut world, "disk n1 slow; propose n1 a; advance 5ms")), [1, 0]);
    assert_eq!(accepts(&run(&mut world, "advance 5ms")), [0, 1]);
    assert!(run(&mut world, "advance 10ms").contains("n3 chosen 82 = a"), "the followers are a quorum");
}

#[test]
fn a_held_entry_leaves_with_the_next_one_or_by_itself() {
    let mut world = busy();
    assert_eq!(run(&mut world, "later n1 a; deliver"), "n1 proposed at 82");
    assert!(run(&mut world, "propose n1 b; deliver").contains("n1 writes [82=a@1.1 83=b@1.1]"));
    assert!(run(&mut world, "later n1 c; advance 20ms").contains("n1 chosen 84 = c"));
}

#[test]
fn a_suspected_leader_is_replaced_when_its_short_lease_ends() {
    let mut world = busy();
    assert!(!run(&mut world, "crash n1; suspect n2 n1; suspect n3 n1; advance 850ms").contains("LEADS"));
    assert_eq!(run(&mut world, "advance 400ms").matches("LEADS").count(), 1);
}

#[test]
fn neither_a_wrong_suspicion_nor_a_silence_of_two_seconds_changes_the_leader() {
    for trouble in ["suspect n2 n1; suspect n3 n1", "isolate n1; advance 2000ms; heal"] {
        let trace = run(&mut busy(), &format!("{trouble}; advance 5000ms; propose n1 a; deliver"));
        assert!(!trace.contains("FOLLOWS") && trace.contains("n1 chosen 82 = a"), "{trace}");
    }
}

#[test]
fn a_replaced_leader_does_not_disturb_its_successor() {
    let mut world = busy();
    assert!(run(&mut world, "isolate n1; suspect n2 n1; suspect n3 n1; advance 1300ms").contains("LEADS"));
    let trace = run(&mut world, "heal; advance 5000ms");
    assert!(trace.contains("n1 FOLLOWS") && !trace.contains("LEADS"), "{trace}");
}

/// A group whose leader has been in demand for longer than a full lease, and has proposed nothing.
fn in_demand() -> World {
    let mut world = World::default();
    run(&mut world, "economize; cluster n1 n2 n3; campaign n1; deliver; demand n1; advance 6000ms");
    world
}

#[test]
fn a_leader_in_demand_has_a_short_lease_without_proposals() {
    let trace = run(&mut in_demand(), "crash n1; suspect n2 n1; suspect n3 n1; advance 1300ms");
    assert_eq!(trace.matches("LEADS").count(), 1, "{trace}");
}

#[test]
fn a_leader_in_demand_outlasts_a_silence_of_two_seconds() {
    let trace = run(&mut in_demand(), "isolate n1; advance 2000ms; heal; advance 5000ms");
    assert!(!trace.contains("FOLLOWS") && !trace.contains("LEADS"), "{trace}");
}

#[test]
fn a_leader_that_gives_up_a_new_ballot_frees_no_vote_of_its_lease() {
    let mut world = World::default();
    // n3 promises a ballot above the leader's in a campaign that fails.
    run(&mut world, "cluster n1 n2 n3; isolate n3; campaign n3; campaign n1; deliver; advance 1600ms");
    let trace = run(&mut world, "disk n2 slow; disk n3 slow; heal; propose n1 a; deliver");
    assert!(trace.contains("n1 -> n2 Prepare 2.1") && !trace.contains("LEADS"), "{trace}");
    let trace =
        run(&mut world, "give-way n1 on; deliver; disk n2 fast; disk n3 fast; campaign n2; advance 1400ms");
    assert!(!trace.contains("LEADS"), "{trace}");
    assert!(run(&mut world, "advance 6000ms").contains("LEADS"));
}

#[test]
fn a_leader_has_no_vote_of_a_voter_that_abstains() {
    let mut world = in_demand();
    run(&mut world, "crash n3; restart n3; advance 2000ms");
    assert!(world.has_vote_of("n1", "n2") && !world.has_vote_of("n1", "n3"));
    run(&mut world, "advance 3000ms");
    assert!(world.has_vote_of("n1", "n3"));
}
