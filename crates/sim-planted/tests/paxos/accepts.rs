//! Accepts that a gateway counts. Each script stops where a crash or another leader could still void the entry.

use meridian_paxos::{
    Accepts, Command, Config, HardState, Input, LogEntry, MemberKind, Membership, Message, Now, Outputs,
    Planted, Recovered, Replica,
};
use meridian_types::{Ballot, GroupId, NodeId, Slot, Timestamp, TtInterval};

const NODES: [NodeId; 3] = [NodeId::new(1), NodeId::new(2), NodeId::new(3)];
const LEADER: NodeId = NODES[0];
const BESIDE: NodeId = NODES[1];

fn now() -> Now {
    let time = Timestamp::from_nanos(1_000_000_000_000);
    Now { mono: time, tt: Some(TtInterval::exact(time)) }
}

fn replica(node: NodeId, planted: Option<Planted>) -> Replica {
    let mut config = Config::new(GroupId::new(7), node, 1);
    config.planted = planted;
    let recovered = Recovered {
        hard: HardState::default(),
        truncated: Slot::ZERO,
        entries: Vec::new(),
        membership: Membership::of_voters(NODES),
        applied: Slot::ZERO,
    };
    Replica::new(config, recovered, now())
}

fn step(replica: &mut Replica, input: Input) -> Outputs {
    let mut out = Outputs::default();
    replica.step(input, now(), &mut out);
    out
}

/// Node 1 after its election.
fn leader(planted: Option<Planted>) -> Replica {
    let mut replicas = NODES.map(|node| replica(node, planted));
    let mut inputs = std::collections::VecDeque::from([(LEADER, Input::Campaign)]);
    while let Some((node, input)) = inputs.pop_front() {
        let out = step(&mut replicas[node.get() as usize - 1], input);
        if !out.persist.is_empty() {
            inputs.push_back((node, Input::Persisted(out.token)));
        }
        for envelope in out.send.into_iter().chain(out.send_after_persist) {
            inputs
                .push_back((envelope.to, Input::Receive { from: envelope.from, message: envelope.message }));
        }
    }
    let [leader, ..] = replicas;
    assert!(leader.leadership(now()).is_some());
    leader
}

/// Lets a voter accept one slot. Returns the input that makes it durable.
fn accept(voter: &mut Replica, ballot: Ballot, slot: u64) -> Input {
    let entries = vec![LogEntry { slot: Slot::new(slot), ballot, command: Command::Noop }];
    let message = Message::Accept { ballot, entries, commit: Slot::ZERO, lease: None };
    Input::Persisted(step(voter, Input::Receive { from: ballot.node, message }).token)
}

fn up_to(slot: u64, ballot: Ballot) -> Accepts {
    Accepts { ballot, after: Slot::ZERO, through: Slot::new(slot) }
}

#[test]
fn a_leader_that_tells_of_its_accept_before_the_sync_is_found() {
    for planted in [None, Some(Planted::TellOwnBeforeDurable)] {
        let mut leader = leader(planted);
        let out = step(&mut leader, Input::Propose(vec![Command::Noop]));
        let slot = out.proposed[0];
        assert_eq!(leader.missing_accepts(slot, &[BESIDE]).is_some(), planted.is_some());
        step(&mut leader, Input::Persisted(out.token));
        assert_eq!(leader.missing_accepts(slot, &[BESIDE]).map(|(_, voters)| voters), Some(vec![BESIDE]));
        assert_eq!(leader.missing_accepts(slot, &[NodeId::new(9), LEADER]), None, "neither adds a vote");
    }
}

#[test]
fn no_quorum_is_named_during_a_change_of_members() {
    let mut leader = leader(None);
    let members = NODES.map(|node| (node, MemberKind::Voter)).into_iter();
    let next = Membership::new(members.chain([(NodeId::new(4), MemberKind::ReadOnly)]));
    let out = step(&mut leader, Input::Propose(vec![Command::Noop, Command::Membership(next)]));
    step(&mut leader, Input::Persisted(out.token));
    assert_eq!(out.proposed.len(), 2);
    assert_eq!(leader.missing_accepts(out.proposed[0], &[BESIDE]), None);
}

#[test]
fn a_voter_that_confirms_the_accept_of_another_ballot_is_found() {
    for planted in [None, Some(Planted::ConfirmAnyBallot)] {
        let (mut voter, successor) = (replica(BESIDE, planted), Ballot::new(2, NODES[2]));
        let synced = accept(&mut voter, successor, 1);
        assert!(!voter.has_accepted(up_to(1, successor)), "it is not durable yet");
        step(&mut voter, synced);
        assert!(voter.has_accepted(up_to(1, successor)));
        assert_eq!(voter.has_accepted(up_to(1, Ballot::new(1, LEADER))), planted.is_some());
    }
}

#[test]
fn a_voter_that_confirms_a_slot_behind_a_hole_is_found() {
    for planted in [None, Some(Planted::ConfirmLastSlotAlone)] {
        let (mut voter, ballot) = (replica(BESIDE, planted), Ballot::new(1, LEADER));
        let synced = accept(&mut voter, ballot, 2);
        step(&mut voter, synced);
        assert_eq!(voter.has_accepted(up_to(2, ballot)), planted.is_some());
        let synced = accept(&mut voter, ballot, 1);
        step(&mut voter, synced);
        assert!(voter.has_accepted(up_to(2, ballot)));
    }
}
