//! Moves of replicas and decommissions that meet each other.

use std::sync::Arc;
use std::time::Duration;

use meridian_kv_api::{Cluster, KvError, ReplicaChange};
use meridian_paxos::MemberKind;
use meridian_shard::ShardError;
use meridian_types::{Key, Span};

use super::admin::admin_of;
use super::fake::*;
use crate::annotations::{self, Annotation};
use crate::{ClusterAdmin, Placing, ROOT_GROUP, Residence, Urgency};

/// The members of a group; one without a vote has a `+`.
fn members(fake: &Fake, g: u64) -> String {
    let state = fake.state.lock();
    let shard = state.shards.iter().find(|shard| shard.group == group(g)).unwrap();
    let word = |(node, kind): &(_, MemberKind)| format!("{node}{}", if kind.votes() { "" } else { "+" });
    shard.replicas.iter().map(word).collect::<Vec<_>>().join(" ")
}

/// Begins a move of group 3 whose author is gone before the new node has caught up.
async fn interrupt(fake: &Fake, admin: &ClusterAdmin, from: u32, to: u32) {
    fake.state.lock().lagging.push(node(to));
    let moving = admin.move_replica(3, node(from), node(to));
    assert!(tokio::time::timeout(Duration::from_secs(1), moving).await.is_err());
    fake.state.lock().lagging.clear();
}

#[tokio::test(start_paused = true)]
async fn of_two_moves_to_one_node_the_second_is_refused() {
    let (fake, _, _, admin) = admin_of(4).await;
    fake.state.lock().lagging.push(node(4));
    let catch_up = async {
        tokio::time::sleep(Duration::from_secs(1)).await;
        fake.state.lock().lagging.clear();
    };
    let (first, second, ()) = tokio::join!(
        biased;
        admin.move_replica(3, node(1), node(4)),
        admin.move_replica(3, node(3), node(4)),
        catch_up
    );
    assert_eq!(first, Ok(()));
    assert!(second.unwrap_err().to_string().contains("has a replica on node 4 already"));
    assert_eq!(members(&fake, 3), "2 3 4");
}

#[tokio::test(start_paused = true)]
async fn an_interrupted_move_is_finished_by_itself_or_by_the_next() {
    let (fake, _, _, admin) = admin_of(5).await;
    interrupt(&fake, &admin, 1, 4).await;
    assert_eq!(members(&fake, 3), "1 2 3 4+");
    admin.change_replica(3, node(4), ReplicaChange::Promote).await.unwrap();
    admin.move_replica(3, node(1), node(4)).await.unwrap();
    assert_eq!(members(&fake, 3), "2 3 4");
    interrupt(&fake, &admin, 3, 5).await;
    admin.move_replica(3, node(4), node(1)).await.unwrap();
    assert_eq!(members(&fake, 3), "1 2 5");
}

#[tokio::test(start_paused = true)]
async fn a_move_to_a_node_that_has_died_holds_up_no_other() {
    let (fake, _, _, admin) = admin_of(5).await;
    interrupt(&fake, &admin, 1, 4).await;
    fake.state.lock().lagging.push(node(4));
    fake.state.lock().dead.insert(node(4));
    admin.move_replica(3, node(3), node(5)).await.unwrap();
    assert_eq!(members(&fake, 3), "1 2 5");
}

#[tokio::test(start_paused = true)]
async fn a_move_for_load_waits_for_locks_that_cannot_move_and_is_then_undone() {
    for (refusals, leader, left) in [(3, 4, "1 3 4"), (1_000, 2, "1 2 3")] {
        let (fake, _, _, admin) = admin_of(4).await;
        for _ in 0..refusals {
            fake.answer("TransferLeader", Err(ShardError::WouldBlock));
        }
        let moved = admin.move_for_load(3, node(2), node(4)).await;
        assert_eq!(moved.is_ok(), leader == 4, "{moved:?}");
        assert_eq!(members(&fake, 3), left);
        assert_eq!(fake.state.lock().leaders[&group(3)], node(leader));
    }
}

#[tokio::test(start_paused = true)]
async fn a_change_waits_for_a_slow_copy_but_not_for_a_lost_majority() {
    let (fake, _, _, admin) = admin_of(4).await;
    let patience = Duration::from_secs(30);
    fake.state.lock().lagging.push(node(4));
    assert!(tokio::time::timeout(patience, admin.move_replica(4, node(2), node(4))).await.is_err());
    fake.state.lock().dead.extend([2, 3].map(node));
    let moved = tokio::time::timeout(patience, admin.move_replica(3, node(2), node(4))).await.unwrap();
    let removed = admin.change_replica(3, node(2), ReplicaChange::Remove);
    let removed = tokio::time::timeout(patience, removed).await.unwrap();
    for error in [moved, removed].map(Result::unwrap_err) {
        assert!(error.to_string().contains("group 3 can't be changed: a shard has no leader"), "{error}");
    }
    assert_eq!(members(&fake, 3), "1 2 3");
}

#[tokio::test(start_paused = true)]
async fn no_voter_goes_that_has_become_needed() {
    let (fake, _, _, admin) = admin_of(4).await;
    interrupt(&fake, &admin, 1, 4).await;
    admin.change_replica(3, node(4), ReplicaChange::Promote).await.unwrap();
    assert!(admin.remove_surplus(3, node(3), 3).await.is_err(), "the move has taken the fourth away");
    assert_eq!(members(&fake, 3), "2 3 4");
    interrupt(&fake, &admin, 4, 1).await;
    admin.change_replica(3, node(3), ReplicaChange::Remove).await.unwrap();
    assert!(admin.move_replica(3, node(4), node(1)).await.is_err());
    assert_eq!(members(&fake, 3), "1 2 4");
}

#[tokio::test(start_paused = true)]
async fn a_decommission_waits_for_a_move_that_takes_the_last_free_node() {
    let (fake, _, _, admin) = admin_of(4).await;
    interrupt(&fake, &admin, 1, 4).await;
    while admin.move_some_away(node(3)).await.unwrap() > 0 {}
    assert_eq!([1, 2, 3, 4].map(|g| members(&fake, g)), ["1 2 4"; 4]);
}

#[tokio::test(start_paused = true)]
async fn a_node_gets_nothing_while_it_leaves() {
    let (fake, _, _, admin) = admin_of(5).await;
    admin.move_replica(2, node(3), node(4)).await.unwrap();
    interrupt(&fake, &admin, 1, 4).await;
    while admin.move_some_away(node(4)).await.unwrap() > 0 {}
    assert_eq!(members(&fake, 3), "1 2 3", "the move that was under way is undone");
    let refused = admin.move_replica(3, node(1), node(4)).await.unwrap_err();
    assert!(refused.to_string().contains("node 4 is being decommissioned"), "{refused}");
    assert!(admin.change_replica(3, node(4), ReplicaChange::Add).await.is_err());
    assert_eq!(members(&fake, 3), "1 2 3");
    fake.clock.advance(Duration::from_secs(61));
    admin.move_replica(3, node(1), node(4)).await.expect("the decommission was broken off");
}

#[tokio::test(start_paused = true)]
async fn a_node_that_no_other_can_replace_is_not_leaving() {
    let (fake, _, _, admin) = admin_of(3).await;
    let refused = admin.move_some_away(node(3)).await.unwrap_err();
    assert!(refused.to_string().contains("start another node first"), "{refused}");
    assert!(admin.leaving().await.unwrap().is_empty());
    assert_eq!(members(&fake, 1), "1 2 3");
}

#[tokio::test(start_paused = true)]
async fn a_node_that_a_decommission_has_found_empty_stays_empty() {
    let (fake, _, _, admin) = admin_of(4).await;
    assert!(admin.is_vacated(node(4)).await.unwrap());
    let refused = admin.move_replica(3, node(1), node(4)).await.unwrap_err();
    assert!(refused.to_string().contains("node 4 is being decommissioned"), "{refused}");
    assert_eq!(members(&fake, 3), "1 2 3");
    assert!(!admin.is_vacated(node(3)).await.unwrap());
}

#[tokio::test(start_paused = true)]
async fn a_decommission_copies_two_shards_to_a_node_at_a_time() {
    let (fake, _, _, admin) = admin_of(4).await;
    fake.state.lock().lagging.push(node(4));
    let count_copies = async {
        tokio::time::sleep(Duration::from_secs(1)).await;
        fake.state.lock().lagging.clear();
        (1..=4).filter(|g| members(&fake, *g) == "1 2 3 4+").count()
    };
    assert_eq!(tokio::join!(biased; admin.move_some_away(node(3)), count_copies), (Ok(0), 2));
}

#[tokio::test(start_paused = true)]
async fn no_change_leaves_a_shard_without_a_live_majority() {
    let (fake, _, _, admin) = admin_of(4).await;
    admin.change_replica(3, node(4), ReplicaChange::Add).await.unwrap();
    fake.state.lock().dead.extend([node(3), node(4)]);
    for (at, change) in [
        (1, ReplicaChange::Remove),
        (1, ReplicaChange::Demote),
        (2, ReplicaChange::Remove),
        (4, ReplicaChange::Promote),
    ] {
        let refused = admin.change_replica(3, node(at), change).await.unwrap_err();
        assert!(refused.to_string().contains("would have no majority"), "{refused}");
    }
    let start = admin.shard_of(3).await.unwrap().descriptor.span.start.clone();
    let without_second =
        |_: &meridian_shard::ShardDescriptor| Some([1, 3].map(|at| (node(at), MemberKind::Voter)).to_vec());
    let refused = admin.resettle(&start, &without_second).await.unwrap_err();
    assert!(refused.to_string().contains("would have no majority"), "{refused}");
    assert_eq!(members(&fake, 3), "1 2 3 4+");
    for dead in [4, 3] {
        admin.change_replica(3, node(dead), ReplicaChange::Remove).await.unwrap();
    }
    assert_eq!(members(&fake, 3), "1 2");
}

#[tokio::test(start_paused = true)]
async fn a_refused_witness_leaves_no_member() {
    let (fake, _, _, admin) = admin_of(4).await;
    fake.answer("to Some(Witness)", Err(ShardError::UnsoundChange));
    let added = admin.change_replica(3, node(4), ReplicaChange::AddWitness).await;
    assert!(matches!(added, Err(KvError::Refused { .. })), "{added:?}");
    assert_eq!(members(&fake, 3), "1 2 3");
}

#[tokio::test(start_paused = true)]
async fn a_witness_is_waited_for_only_while_its_node_answers() {
    let (fake, _, _, admin) = admin_of(4).await;
    fake.state.lock().lagging.push(node(4));
    let patience = Duration::from_secs(60);
    let mut adding = admin.change_replica(3, node(4), ReplicaChange::AddWitness);
    assert!(tokio::time::timeout(patience, &mut adding).await.is_err());
    fake.state.lock().dead.insert(node(4));
    let error = tokio::time::timeout(patience, adding).await.unwrap().unwrap_err();
    assert!(error.to_string().contains("node 4 does not answer"), "{error}");
    assert_eq!(members(&fake, 3), "1 2 3");
}

#[tokio::test(start_paused = true)]
async fn a_client_is_told_not_to_retry_what_the_voters_rule_out() {
    let (fake, _, _, admin) = admin_of(3).await;
    for other in [1, 3] {
        admin.change_replica(3, node(other), ReplicaChange::Remove).await.unwrap();
    }
    for answer in [
        admin.change_replica(3, node(2), ReplicaChange::Remove).await,
        admin.change_replica(3, node(2), ReplicaChange::Demote).await,
        admin.transfer_leader(3, node(1)).await,
        admin.transfer_leader(99, node(1)).await,
    ] {
        assert!(matches!(answer, Err(KvError::Refused { .. })), "{answer:?}");
    }
    assert_eq!(members(&fake, 3), "2");
}

#[tokio::test(start_paused = true)]
async fn a_client_is_told_not_to_retry_what_witnesses_rule_out() {
    let (fake, _, _, admin) = admin_of(4).await;
    admin.change_replica(3, node(4), ReplicaChange::AddWitness).await.unwrap();
    admin.change_replica(3, node(3), ReplicaChange::Remove).await.unwrap();
    admin.change_replica(3, node(3), ReplicaChange::AddWitness).await.unwrap();
    for (voter, change) in [(1, ReplicaChange::Remove), (2, ReplicaChange::Demote)] {
        let answer = admin.change_replica(3, node(voter), change).await;
        assert!(matches!(answer, Err(KvError::Refused { .. })), "{answer:?}");
    }
    assert_eq!(members(&fake, 3), "1 2 3 4");
    let merged = admin.merge_at(k("h")).await;
    assert!(matches!(merged, Err(KvError::Refused { .. })), "{merged:?}");
}

#[tokio::test(start_paused = true)]
async fn a_merge_goes_on_if_another_change_has_added_a_voter_that_it_needs() {
    let (fake, _, _, admin) = admin_of(5).await;
    let add_voter = async |shard, at| {
        admin.change_replica(shard, node(at), ReplicaChange::Add).await.unwrap();
        admin.change_replica(shard, node(at), ReplicaChange::Promote).await.unwrap();
    };
    add_voter(2, 4).await;
    add_voter(2, 5).await;
    fake.state.lock().lagging.push(node(4));
    let overtake = async {
        tokio::time::sleep(Duration::from_secs(1)).await;
        add_voter(3, 5).await;
        fake.state.lock().lagging.clear();
    };
    // The fake cannot merge, so this answer shows that the merge has come to its seal.
    fake.answer("Seal", Err(ShardError::WouldBlock));
    let border = k("h");
    let (merged, ()) = tokio::join!(biased; admin.merge(&border, Urgency::Optional), overtake);
    assert_eq!(merged, Err(KvError::LockNotAvailable));
    assert_eq!(members(&fake, 3), "1 2 3 4 5");
}

#[tokio::test(start_paused = true)]
async fn a_dead_node_is_not_made_the_leader() {
    let (fake, _, _, admin) = admin_of(3).await;
    fake.state.lock().dead.insert(node(3));
    let refused = admin.transfer_leader(3, node(3)).await.unwrap_err();
    assert!(refused.to_string().contains("node 3 does not answer"), "{refused}");
    assert_eq!(fake.state.lock().leaders[&group(3)], node(2));
}

#[tokio::test(start_paused = true)]
async fn a_restarted_node_is_made_the_leader_once_it_votes() {
    let (fake, _, nodes, admin) = admin_of(3).await;
    *nodes.settling.lock() = Some(node(3));
    let settles = async {
        tokio::time::sleep(Duration::from_secs(6)).await;
        assert_eq!(fake.state.lock().leaders[&group(3)], node(2));
        *nodes.settling.lock() = None;
    };
    let (transferred, ()) = tokio::join!(admin.transfer_leader(3, node(3)), settles);
    transferred.unwrap();
    assert_eq!(fake.state.lock().leaders[&group(3)], node(3));
}

/// Keeps the keys of group 3 in the region `home`, and wants five voters for them.
struct AtHome;

impl Residence for AtHome {
    fn unplaced(&self, _: &mut dyn Iterator<Item = &[u8]>) -> Vec<Key> {
        Vec::new()
    }

    fn unplaced_in(&self, _: &Span) -> Vec<Key> {
        Vec::new()
    }

    fn place(self: Arc<Self>, _: Vec<Key>) -> Placing {
        Box::pin(async { Ok(()) })
    }

    fn has_home(&self, _: &Key) -> bool {
        false
    }

    fn tolerates(&self, shard: &Span, region: &str) -> bool {
        region == "home" || !shard.overlaps(&span("h", "p"))
    }

    fn votes_named(&self, shard: &Span) -> usize {
        if shard.overlaps(&span("h", "p")) { 5 } else { 0 }
    }
}

#[tokio::test(start_paused = true)]
async fn a_decommission_drops_a_fifth_voter_unless_a_placement_wants_it() {
    let (fake, gateway, _, admin) = admin_of(5).await;
    let residence: Arc<dyn Residence> = Arc::new(AtHome);
    gateway.set_residence(Arc::downgrade(&residence));
    for (shard, new) in [(2, 4), (2, 5), (3, 4), (3, 5)] {
        admin.change_replica(shard, node(new), ReplicaChange::Add).await.unwrap();
        admin.change_replica(shard, node(new), ReplicaChange::Promote).await.unwrap();
    }
    let refused = admin.move_some_away(node(5)).await.unwrap_err();
    assert!(refused.to_string().contains("a replica of group 3 already"), "{refused}");
    admin.change_replica(3, node(5), ReplicaChange::Remove).await.unwrap();
    assert_eq!(admin.move_some_away(node(5)).await, Ok(0));
    assert_eq!(members(&fake, 2), "1 2 3 4");
}

#[tokio::test(start_paused = true)]
async fn neither_a_recovery_nor_a_merge_copies_rows_out_of_their_super_region() {
    let (fake, gateway, _, admin) = admin_of(4).await;
    let residence: Arc<dyn Residence> = Arc::new(AtHome);
    gateway.set_residence(Arc::downgrade(&residence));
    fake.state.lock().regions = (1..=4).map(|n| (node(n), if n < 3 { "home" } else { "away" })).collect();
    admin.change_replica(3, node(3), ReplicaChange::Remove).await.unwrap();
    annotations::put(&gateway, Annotation::Recovered, ROOT_GROUP, &true.into()).await.unwrap();

    admin.restore_voters().await.unwrap();
    let refused = admin.merge_at(k("h")).await.unwrap_err();
    assert!(matches!(refused, KvError::Refused { .. }), "{refused:?}");
    assert!(refused.to_string().contains("outside the super region"), "{refused}");
    assert_eq!((members(&fake, 3), admin.is_recovering().await), ("1 2".to_owned(), Ok(true)));

    fake.state.lock().regions.insert(node(4), "home");
    admin.restore_voters().await.unwrap();
    assert_eq!((members(&fake, 3), admin.is_recovering().await), ("1 2 4".to_owned(), Ok(false)));
}
