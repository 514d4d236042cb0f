//! Slots when the cluster's history forks.

use meridian_exec::Slots;
use meridian_kv_api::Kv;
use meridian_types::Duration;

use super::*;
use crate::forks::{alerts, set_back, vouch};

async fn status(client: &mut Session) -> String {
    run(client, "SELECT wal_status FROM pg_replication_slots").await.lines().nth(1).unwrap().to_owned()
}

/// Reads one new row without confirming it, and returns the subscriber's place.
async fn read_a_row(client: &mut Session, replica: &mut Session) -> Lsn {
    let mut subscriber = start(replica, Lsn(0), "p").await.unwrap();
    run(client, "INSERT INTO t VALUES (1, 1)").await;
    assert_eq!(read(replica, &mut subscriber).await.len(), 4);
    replica.end_changes(None).await.unwrap();
    Lsn(subscriber.place)
}

#[tokio::test]
async fn a_place_in_a_gap_passes_only_if_the_slot_has_sent_it() {
    let (world, mut client, mut replica) = world(&[TABLE, PUBLICATION]).await;
    let before = vouch(&world).await;
    let place = read_a_row(&mut client, &mut replica).await;
    let slots = Slots::new(world.factory.services().kv.clone(), Duration::from_secs(3_600));
    assert!(slots.find("s").await.unwrap().unwrap().sent >= place.seen());
    world.kv.advance(Duration::from_secs(1));
    let never_sent = Lsn::after(world.kv.now().unwrap().latest());
    world.kv.advance(Duration::from_secs(1));
    set_back(&world, &before);

    start(&mut replica, place, "p").await.expect("a restart loses nothing");
    replica.end_changes(None).await.unwrap();
    assert_eq!(status(&mut client).await, "reserved");
    for from in [never_sent, Lsn(0)] {
        let refused = start(&mut replica, from, "p").await.map(drop).unwrap_err();
        assert_eq!(refused.state, SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE);
    }
    assert_eq!(status(&mut client).await, "lost");
    assert_eq!(alerts(&world).await, ["slot"]);
}

#[tokio::test]
async fn a_recovery_loses_the_slots_that_were_read_beyond_its_cut() {
    for (is_read_beyond, expected) in [(false, "reserved"), (true, "lost")] {
        let (world, mut client, mut replica) = world(&[TABLE, PUBLICATION]).await;
        let before = vouch(&world).await.last().end;
        read_a_row(&mut client, &mut replica).await;
        let runs = vouch(&world).await;
        let cut = if is_read_beyond { before } else { runs.last().end };
        world.kv.change_site(|site| site.runs = Some(runs.cut(cut, runs.last().end.next(), 2)));
        assert_eq!(status(&mut client).await, expected);
        assert_eq!(start(&mut replica, Lsn(0), "p").await.is_err(), is_read_beyond);
    }
}
