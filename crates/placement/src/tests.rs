//! Clusters as tables of text, with the moves that they need.

use std::collections::BTreeSet;
use std::sync::Arc;

use meridian_paxos::MemberKind;
use meridian_types::{Duration, GroupId, NodeId, Timestamp};

use crate::{Away, Cluster, Move, NodeState, NodeView, Place, Policy, ShardView, Strain, Votes, trial};

const GIB: u64 = 1 << 30;

/// Members and a policy from words: `N` votes and the first one leads, `N+` serves reads only, `N-` is a witness, `home=R`,
/// `spread=R,R`, `read=R,R`, `votes=VOTERS+WITNESSES`, `work=ROWS` (several nodes ask for them if their number is round), `loading=on`,
/// `changing=on`, `copy=N`, `spare=N`.
fn shard(group: GroupId, bytes: u64, words: &[&str]) -> ShardView {
    let regions = |list: &str| list.split(',').map(str::to_owned).collect::<BTreeSet<_>>();
    let (mut members, mut policy, mut work, mut is_loading) = (Vec::new(), Policy::default(), 0, false);
    for word in words {
        match word.split_once('=') {
            Some(("home", region)) => policy.home = Some(region.to_owned()),
            Some(("work", rows)) => work = rows.parse().unwrap(),
            Some(("spread", list)) => policy.spread = regions(list),
            Some(("votes", sum)) => {
                let (voters, witnesses) = sum.split_once('+').unwrap();
                policy.votes =
                    Some(Votes { voters: voters.parse().unwrap(), witnesses: witnesses.parse().unwrap() });
            }
            Some(("copy", node)) => policy.copies.extend([NodeId::new(node.parse().unwrap())]),
            Some(("spare", node)) => policy.spare.extend([NodeId::new(node.parse().unwrap())]),
            Some(("loading", _)) => is_loading = true,
            Some(("changing", _)) => {}
            Some((_, list)) => policy.readers = regions(list),
            None => {
                let id = word.trim_end_matches(['+', '-']);
                let kind = match &word[id.len()..] {
                    "+" => MemberKind::ReadOnly,
                    "-" => MemberKind::Witness,
                    _ => MemberKind::Voter,
                };
                members.push((NodeId::new(id.parse().unwrap()), kind));
            }
        }
    }
    let (leader, policy) = (members.first().map(|(node, _)| *node), Arc::new(policy));
    let is_changing = words.contains(&"changing=on");
    let (rests_until, is_shared, is_steady) = (Timestamp::ZERO, work % 10 == 0, true);
    ShardView {
        group,
        members,
        leader,
        policy,
        work,
        is_shared,
        is_loading,
        is_steady,
        is_changing,
        bytes,
        rests_until,
    }
}

/// A cluster from lines `node ID REGION/ZONE/MACHINE live|away|lost FREE` and `shard ID GIB WORD...`, sizes in GiB; disks have 100.
fn cluster(text: &str) -> Cluster {
    let mut cluster = Cluster::new();
    for line in text.lines().map(str::trim).filter(|line| !line.is_empty()) {
        let words: Vec<&str> = line.split_whitespace().collect();
        let number = |at: usize| words[at].parse::<u64>().unwrap();
        if words[0] == "node" {
            let place: Vec<&str> = words[2].split('/').collect();
            let [region, zone, machine] = [0, 1, 2].map(|at| place[at].to_owned());
            let state = match words[3] {
                "live" => NodeState::Live,
                "away" => NodeState::Away,
                _ => NodeState::Lost,
            };
            let place = Place { region, zone, machine };
            let view = NodeView { place, state, takes: true, free: number(4) * GIB, total: 100 * GIB };
            cluster.note_node(NodeId::new(number(1) as u32), view);
        } else {
            cluster.note_shard(shard(GroupId::new(number(1)), number(2) * GIB, &words[3..]));
        }
    }
    cluster
}

/// The next move, as `GROUP: FROM -> TO, WHY`.
fn next(text: &str) -> String {
    let step = cluster(text).next(Timestamp::from_nanos(1));
    let told = |step: Move| {
        let to = step.to.map_or("nowhere".to_owned(), |to| to.to_string());
        let from = step.from.map_or("new".to_owned(), |from| from.to_string());
        format!("{}: {from} -> {to}, {:?}", step.group, step.why)
    };
    step.map_or("nothing".to_owned(), told)
}

#[test]
fn what_is_lost_is_replaced_where_fewest_voters_live_first() {
    let nodes = "
        node 1 a/a1/m1 live 50
        node 2 a/a2/m2 live 50
        node 3 a/a3/m3 lost 50
        node 4 a/a3/m4 live 50
        node 5 a/a3/m5 live 60
        node 6 b/b1/m6 live 90
        node 7 a/a1/m7 live 90";
    assert_eq!(
        next(&format!("{nodes}\n shard 1 1 1 2 3")),
        "1: 3 -> 4, Lost",
        "a zone of its own, in the region"
    );
    assert_eq!(next(&format!("{nodes}\n shard 1 1 1 2 3 \n shard 2 1 4 1 2 3 5")), "1: 3 -> 4, Lost");
    let away = nodes.replace("node 1 a/a1/m1 live", "node 1 a/a1/m1 away");
    assert_eq!(
        next(&format!("{away}\n shard 1 1 2 3 4 \n shard 2 1 1 2 3 4 5")),
        "1: 3 -> 7, Lost",
        "two of three live, and three of five"
    );
    assert_eq!(next(&format!("{away}\n shard 1 1 1 2 3")), "nothing", "one of three can't move anything");
    assert_eq!(
        next("node 1 a/a/m live 50\n node 2 a/a/n live 50\n node 3 a/a/o lost 50\n shard 1 1 1 2 3"),
        "nothing"
    );
}

#[test]
fn a_repair_goes_to_a_tight_disk_where_there_is_no_other() {
    let nodes = "node 1 a//m live 50\n node 2 a//n live 50\n node 3 a//o lost 50\n node 4 a//p live 12";
    assert_eq!(next(&format!("{nodes}\n shard 1 1 1 2 3")), "1: 3 -> 4, Lost");
    assert_eq!(next(&format!("{nodes}\n node 5 a//q live 50\n shard 1 1 1 2 3")), "1: 3 -> 5, Lost");
    assert_eq!(next(&format!("{nodes}\n shard 1 7 1 2 3")), "nothing");
}

#[test]
fn a_read_only_replica_replaces_a_lost_voter_where_no_node_is_free() {
    let nodes = "node 1 a//m live 50\n node 2 a//n live 50\n node 3 a//o lost 50\n node 4 a//p live 50";
    assert_eq!(next(&format!("{nodes}\n shard 1 1 1 2 3 4+")), "1: 3 -> 4, Lost");
    assert_eq!(next(&format!("{nodes}\n node 5 a//q live 50\n shard 1 1 1 2 3 4+")), "1: 3 -> 5, Lost");
}

#[test]
fn a_fourth_voter_that_is_lost_just_goes() {
    let nodes = "node 1 a/a/m live 50\n node 2 a/b/n live 50\n node 3 a/c/o live 50\n node 4 a/c/p lost 50\n node 5 a/d/q live 50";
    assert_eq!(next(&format!("{nodes}\n shard 1 1 1 2 3 4")), "1: 4 -> nowhere, Lost");
}

#[test]
fn a_node_that_is_away_for_a_moment_keeps_what_it_has() {
    let nodes = "node 1 a/a/m live 50\n node 2 a/b/n live 50\n node 3 a/c/o away 50\n node 4 a/c/p live 50";
    assert_eq!(next(&format!("{nodes}\n shard 1 1 1 2 3")), "nothing");
}

#[test]
fn voters_part_where_there_is_another_machine_or_zone() {
    let nodes = "
        node 1 a/a1/m1 live 50
        node 2 a/a1/m1 live 50
        node 3 a/a2/m3 live 50";
    assert_eq!(next(&format!("{nodes}\n shard 1 1 1 2 3")), "nothing", "there is no other");
    assert_eq!(next(&format!("{nodes}\n node 4 a/a2/m4 live 50\n shard 1 1 1 2 3")), "1: 1 -> 4, Crowded");
    assert_eq!(next(&format!("{nodes}\n node 4 a/a3/m4 live 50\n shard 1 1 1 2 3")), "1: 1 -> 4, Crowded");
    assert_eq!(next(&format!("{nodes}\n node 4 a/a3/m4 live 50\n shard 1 1 1 3 4")), "nothing");
}

const WORLD: &str = "
        node 1 eu/e1/m1 live 50
        node 2 eu/e2/m2 live 60
        node 3 eu/e3/m3 live 70
        node 4 us/u1/m4 live 80
        node 5 us/u2/m5 live 90
        node 6 ap/a1/m6 live 90";

#[test]
fn voters_go_home_and_then_part() {
    let world = |shard: &str| next(&format!("{WORLD}\n shard 1 1 {shard}"));
    assert_eq!(world("1 2 4 home=eu"), "1: 4 -> 3, Astray");
    assert_eq!(world("1 2 3 home=eu"), "nothing");
    assert_eq!(world("1 2 3 home=us"), "1: 1 -> 4, Astray");
    assert_eq!(world("4 5 6 home=us"), "nothing", "there is no third node");
    assert_eq!(world("1 4 5 home=ap"), "1: 1 -> 6, Astray");
    let lost = WORLD.replace("eu/e3/m3 live", "eu/e3/m3 lost");
    assert_eq!(next(&format!("{lost}\n shard 1 1 4 2 3 home=eu")), "1: 3 -> 1, Lost", "repairs come first");
}

#[test]
fn a_region_can_be_lost_where_voters_are_spread() {
    let world = |shard: &str| next(&format!("{WORLD}\n shard 1 1 {shard} spread=eu,us,ap home=eu"));
    assert_eq!(world("1 2 3"), "1: 1 -> 4, Astray");
    assert_eq!(world("2 3 5"), "1: 2 -> 6, Astray");
    assert_eq!(world("3 5 6"), "nothing");
    let four = format!("{WORLD}\n node 7 af/f1/m7 live 99");
    let at = |shard: &str| next(&format!("{four}\n shard 1 1 {shard} spread=eu,us,ap,af home=eu"));
    assert_eq!(at("5 6 7"), "1: 5 -> 1, Astray", "one is at home");
}

#[test]
fn each_region_that_reads_has_one_replica() {
    let world = |shard: &str| next(&format!("{WORLD}\n shard 1 1 {shard}"));
    assert_eq!(world("1 2 3 home=eu read=ap,eu,us"), "1: new -> 6, Unread");
    assert_eq!(world("1 2 3 6+ home=eu read=ap,eu,us"), "1: new -> 4, Unread");
    assert_eq!(world("1 2 3 5+ 6+ home=eu read=ap,eu,us"), "nothing");
    assert_eq!(world("1 2 3 4+ 5+ 6+ home=eu read=ap,eu,us"), "1: 5 -> nowhere, Unwanted");
    assert_eq!(world("1 2 3 5+ home=eu"), "1: 5 -> nowhere, Unwanted");
    assert_eq!(world("1 2 3 5+"), "nothing", "without a policy an operator has added it");
    assert_eq!(world("1 2 3 5+ 6+ home=ap read=ap,eu,us"), "1: 1 -> 6, Astray", "it votes from now on");
}

#[test]
fn members_come_before_others_go() {
    let step = |nodes: &str, shard: &str| {
        let step = cluster(&format!("{nodes}\n shard 1 1 {shard}")).next(Timestamp::from_nanos(1));
        step.map_or("nothing".to_owned(), |step| match (step.from, step.to) {
            (None, Some(to)) => format!("{} on {to}", step.kind.name()),
            (Some(from), None) => format!("{from} goes"),
            (from, to) => format!("{from:?} -> {to:?}"),
        })
    };
    assert_eq!(step(WORLD, "1 2 3 votes=5+0"), "voter on 4");
    assert_eq!(step(WORLD, "1 2 3 votes=4+1"), "voter on 4", "data first");
    assert_eq!(step(WORLD, "1 2 3 votes=2+1"), "witness on 4");
    assert_eq!(step(WORLD, "1 2 3 4- votes=2+1"), "2 goes", "not the leader");
    assert_eq!(step(WORLD, "1 2 4- votes=2+1"), "nothing");
    assert_eq!(step(WORLD, "1 2 3 4 6 votes=3+0 home=eu"), "4 goes");
    assert_eq!(step(WORLD, "1 2 3 4 6"), "nothing", "without a policy an operator has added them");
    let away = WORLD.replace("eu/e3/m3 live", "eu/e3/m3 away");
    assert_eq!(step(&away, "1 2 3 4 6 votes=3+0"), "nothing", "none goes while one is away");
    let three = "node 1 a//m live 50\n node 2 a//n live 50\n node 3 a//o live 50";
    assert_eq!(step(three, "1 2 3 votes=2+1"), "2 goes", "there is no other node for the witness");
    assert_eq!(
        step(&three.replace("n live 50", "n live 1"), "1 2- 3 votes=3+0"),
        "nothing",
        "the rows would not fit"
    );
    assert_eq!(step(three, "1 3 votes=2+1"), "witness on 2");
    assert_eq!(step(three, "1 2- 3 votes=5+0"), "nothing", "that would only be fewer");
}

#[test]
fn a_witness_does_not_lead_at_home() {
    let world = |shard: &str| next(&format!("{WORLD}\n shard 1 1 {shard} spread=eu,us,ap home=eu"));
    assert_eq!(world("1 4 6-"), "nothing");
    assert_eq!(world("1- 4 6"), "1: 4 -> 2, Astray");
    assert_eq!(world("1- 2 6"), "1: 1 -> 4, Astray");
}

#[test]
fn only_repairs_disturb_a_load() {
    assert_eq!(next(&format!("{WORLD}\n shard 1 1 1 2 4 home=eu loading=on")), "nothing");
    let lost = WORLD.replace("eu/e3/m3 live", "eu/e3/m3 lost");
    assert_eq!(next(&format!("{lost}\n shard 1 1 1 2 3 loading=on")), "1: 3 -> 4, Lost");
    let abroad = format!("{WORLD}\n shard 1 1 4 5 3 home=eu loading=on");
    assert_eq!(cluster(&abroad).hand_overs(), []);
}

#[test]
fn leaders_go_home_to_a_voter() {
    let world = |shard: &str| {
        let steps = cluster(&format!("{WORLD}\n shard 1 1 {shard}")).hand_overs();
        steps.into_iter().map(|(group, to)| format!("{group}: {to}")).collect::<Vec<_>>().join(" ")
    };
    assert_eq!(world("4 5 3 home=eu"), "1: 3");
    assert_eq!(world("3 4 5 home=eu"), "");
    assert_eq!(world("4 5 6 home=eu"), "", "no voter is there yet");
    assert_eq!(world("4 5 3+ home=eu"), "", "and this one does not vote");
    assert_eq!(world("4 5 3"), "");
}

#[test]
fn an_overloaded_node_hands_a_shard_to_a_voter_with_capacity_to_spare() {
    let nodes = "
        node 1 a//m1 live 50
        node 2 a//m2 live 50
        node 3 a//m1 live 50";
    let eased = |shares: [u64; 3], shards: &str| {
        let mut cluster = cluster(&format!("{nodes}\n{shards}"));
        let strain = |share: u64| Strain { share: Some(share), is_overloaded: share > 85 };
        let strains = (1..).map(NodeId::new).zip(shares.map(strain)).collect();
        cluster.survey(strains, BTreeSet::new(), Timestamp::from_nanos(1));
        let steps = cluster.ease().hand_overs;
        assert_eq!(cluster.ease().hand_overs, [], "the nodes measure again first");
        steps.first().map_or("nothing".to_owned(), |(group, to)| format!("{group}: {to}"))
    };
    let two = "shard 1 1 1 2 3 work=9001 \n shard 2 1 1 2 3 work=5000";
    assert_eq!(eased([90, 60, 0], two), "2: 2", "node 3 is no other machine");
    assert_eq!(eased([90, 61, 0], two), "nothing", "the gap is too small");
    assert_eq!(eased([85, 0, 0], two), "nothing", "no node is overloaded");
    assert_eq!(eased([90, 0, 0], &two.replace("5000", "5001")), "nothing", "its clients are here");
    assert_eq!(eased([90, 0, 0], "shard 1 1 1 2 3 work=9000"), "nothing", "it would only be the other one's");
    let three = "shard 1 1 1 2 3 work=9000 \n shard 2 1 2 1 3 work=4000 \n shard 3 1 2 1 3 work=4001";
    assert_eq!(
        eased([100, 90, 0], three),
        "2: 3",
        "the busiest node has nothing to give, and another one has"
    );
    let larger = "shard 1 1 1 2 3 work=1000 \n shard 2 1 1 2 3 work=3000 \n shard 3 1 2 1 3 work=9000";
    assert_eq!(eased([100, 20, 0], larger), "1: 2", "a larger machine does more, and has room all the same");
}

#[test]
fn a_disk_that_fills_up_is_relieved_before_nodes_are_made_even() {
    let nodes = "
        node 1 a//m1 live 5
        node 2 a//m2 live 70
        node 3 a//m3 live 70
        node 4 a//m4 live 99
        node 5 a//m5 live 16";
    let shards = "shard 1 9 1 2 3 \n shard 2 5 1 2 3 \n shard 3 1 1 2 3 \n shard 4 6 2 3 5";
    assert_eq!(
        next(&format!("{nodes}\n{shards}")),
        "2: 1 -> 4, Full",
        "more would leave the receiver with more"
    );
}

#[test]
fn a_full_disk_is_relieved_although_the_others_hold_more() {
    let nodes = "node 1 a//m live 5\n node 2 a//n live 70\n node 3 a//o live 70\n node 4 a//p live 70";
    let shards = "shard 1 1 1 2 3 \n shard 2 6 2 3 4";
    assert_eq!(next(&format!("{nodes}\n{shards}")), "1: 1 -> 4, Full");
    assert_eq!(next(&format!("{}\n{shards}", nodes.replace("p live 70", "p live 15"))), "nothing");
}

#[test]
fn a_new_node_gets_its_share_and_no_more() {
    let mut text = String::new();
    (1..=4).for_each(|n| text += &format!("node {n} a//m{n} live 90\n"));
    (1..=30).for_each(|s| text += &format!("shard {s} 1 1 2 3\n"));
    let mut cluster = cluster(&text);
    let mut moves = 0;
    while let Some(step) = cluster.next(Timestamp::from_nanos(1)) {
        let shard = cluster.shards[&step.group].clone();
        cluster.begin(step);
        assert_ne!(
            cluster.next(Timestamp::from_nanos(1)).map(|other| other.group),
            Some(step.group),
            "one at a time"
        );
        cluster.end(step.group, Timestamp::from_nanos(2));
        let members = shard
            .members
            .iter()
            .map(|(n, kind)| (if Some(*n) == step.from { step.to.unwrap() } else { *n }, *kind));
        cluster.note_shard(ShardView { members: members.collect(), ..shard });
        moves += 1;
    }
    let loads: Vec<u64> = cluster.nodes.values().map(|node| node.bytes / GIB).collect();
    assert_eq!(loads.iter().sum::<u64>(), 90);
    assert!(loads.iter().all(|load| (20..=25).contains(load)), "{loads:?}");
    assert!(moves <= 22, "{moves} moves bring 22 replicas");
}

#[test]
fn a_whole_zone_gets_more_time_than_a_node() {
    let place = |zone: &str| Place { region: "r".into(), zone: zone.into(), machine: String::new() };
    let (a, b) = (place("a"), place("b"));
    let nodes = |first, second, third| {
        [(NodeId::new(1), &a, first), (NodeId::new(2), &a, second), (NodeId::new(3), &b, third)]
    };
    let (minute, at) = (Duration::from_secs(60), |s: u64| Timestamp::from_nanos(s * 1_000_000_000));
    let mut away = Away::default();
    use NodeState::{Away as Gone, Live, Lost};
    assert_eq!(away.judge(&nodes(true, false, false), minute, at(100)), [Live, Gone, Gone]);
    assert_eq!(away.judge(&nodes(true, false, true), minute, at(160)), [Live, Lost, Live]);
    assert_eq!(
        away.judge(&nodes(false, false, false), minute, at(170)),
        [Gone, Gone, Gone],
        "the zone, and node 3 anew"
    );
    assert_eq!(
        away.judge(&nodes(false, false, false), minute, at(230)),
        [Gone, Gone, Lost],
        "alone in its zone"
    );
    assert_eq!(away.judge(&nodes(false, false, false), minute, at(460)), [Gone, Lost, Lost]);
}

#[test]
fn whatever_happens_moves_mend_it_and_end() {
    let moves: usize = (0..80)
        .map(|seed| trial::run(seed, Cluster::new()).unwrap_or_else(|e| panic!("seed {seed}: {e}")))
        .sum();
    assert!(moves > 2_000, "{moves} moves in 80 clusters");
}

#[test]
fn a_shard_gets_three_voters_where_no_policy_names_a_number() {
    let two = "node 1 a/a1/m1 live 50\n node 2 a/a2/m2 live 50";
    let three = format!("{two}\n node 3 a/a3/m3 live 50");
    let of = |nodes: &str, members: &str| next(&format!("{nodes}\n shard 1 1 {members}"));
    assert_eq!(of(&three, "1 2"), "1: new -> 3, TooFew");
    assert_eq!(of(&three, "1 2 3+"), "1: new -> 3, TooFew", "one that lacks only its vote");
    assert_eq!(of(&three, "1"), "1: new -> 2, TooFew");
    assert_eq!(of(&three, "1 2 3-"), "nothing", "a witness votes");
    assert_eq!(of(&three, "1 2 changing=on"), "nothing", "whoever has removed one may add the next");
    assert_eq!(of(two, "1"), "nothing", "two voters stop more often than one");
    assert_eq!(of(&format!("{three}\n node 4 a/a4/m4 live 50"), "1 2 3 4"), "nothing");
}

#[test]
fn a_copy_gets_its_replica_and_keeps_it_while_it_is_lost() {
    let nodes = "
        node 1 a/a1/m1 live 50
        node 2 a/a2/m2 live 50
        node 3 a/a3/m3 live 50
        node 4 b/b1/m4 live 50
        node 5 b/b2/m5 lost 50
        shard 1 0";
    assert_eq!(next(&format!("{nodes} 1 2 3 copy=4")), "1: new -> 4, Copy");
    assert_eq!(next(&format!("{nodes} 1 2 3- copy=3")), "1: 3 -> 4, Copy");
    assert_eq!(next(&format!("{nodes} 1 2 3 5+ copy=5")), "nothing");
    assert_eq!(next(&format!("{nodes} 1 2 3 4+ copy=1")), "1: 4 -> nowhere, Unwanted");
    assert_eq!(next(&format!("{nodes} 1 2 3 4+ spare=4")), "1: 4 -> nowhere, Unwanted");
    let voting = cluster(&format!("{nodes} 1 2 5 copy=5"));
    assert!(voting.leaves_replica(&voting.next(Timestamp::from_nanos(1)).unwrap()));
}

#[test]
fn a_copy_votes_where_no_node_is_free_for_a_witness() {
    let three = "node 1 a//m live 50\n node 2 a//n live 50\n node 3 a//o live 50";
    let of = |nodes: &str, shard: &str| next(&format!("{nodes}\n shard 1 1 {shard} votes=2+1 copy=1 copy=2"));
    assert_eq!(of(three, "1 2 3 copy=3"), "nothing");
    assert_eq!(of(three, "1 2 3"), "1: 3 -> nowhere, TooMany");
    assert_eq!(of(three, "1 2+ 3 copy=3"), "1: new -> 2, TooFew");
    let four = format!("{three}\n node 4 a//p lost 50");
    assert_eq!(of(&four, "1 2+ 3 4- copy=3"), "1: new -> 2, TooFew");
    assert_eq!(of(&four, "1 2 3 4- copy=3"), "1: 4 -> nowhere, Lost");
}

#[test]
fn voters_spread_over_regions_without_a_home() {
    let nodes = "
        node 1 a/a1/m1 live 50
        node 2 a/a2/m2 live 50
        node 3 a/a3/m3 live 50
        node 4 b/b1/m4 live 50
        node 5 c/c1/m5 live 50";
    let of = |members: &str| next(&format!("{nodes}\n shard 1 1 {members} spread=a,b,c"));
    assert_eq!(of("1 2 3"), "1: 1 -> 4, Astray");
    assert_eq!(of("2 3 4"), "1: 2 -> 5, Astray");
    assert_eq!(of("5 3 4"), "nothing");
}

fn with_shards(nodes: &str, count: u64, words: &str) -> Cluster {
    let shards: Vec<String> = (1..=count).map(|group| format!("shard {group} {words}")).collect();
    cluster(&format!("{nodes}\n{}", shards.join("\n")))
}

#[test]
fn many_idle_leaders_spread_in_their_region_unless_an_operator_chose_them() {
    let nodes = "node 1 a/a1/m1 live 50\n node 2 b/b1/m2 live 50\n node 3 a/a2/m3 live 50";
    let chosen = [(GroupId::new(260), NodeId::new(1))].into();
    assert_eq!(with_shards(nodes, 256, "0 1 2 3").even_idle_leaders(&chosen), []);
    assert_eq!(with_shards(nodes, 260, "0 1 2 3 work=5").even_idle_leaders(&chosen), []);
    let (mut many, taker) = (with_shards(nodes, 260, "0 1 2 3"), NodeId::new(3));
    assert_eq!(many.even_idle_leaders(&chosen), [259, 258].map(|group| (GroupId::new(group), taker)));
    many.note_node(taker, NodeView { takes: false, ..many.nodes[&taker].view.clone() });
    assert_eq!(many.even_idle_leaders(&chosen), [], "it is drained");
}

#[test]
fn small_lost_replicas_are_replaced_many_at_a_time() {
    let nodes =
        "node 1 a/a1/m1 live 50\n node 2 a/a2/m2 live 50\n node 3 a/a3/m3 lost 50\n node 4 a/a3/m4 live 50";
    for (words, expected) in [("1 1 2 3", 2), ("0 1 2 3", 16)] {
        let mut cluster = with_shards(nodes, 30, words);
        while let Some(step) = cluster.next(Timestamp::from_nanos(1)) {
            cluster.begin(step);
        }
        assert_eq!(cluster.moving(), expected);
    }
}
