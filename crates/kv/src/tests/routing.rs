use meridian_kv_api::{Kv, KvError, Locking, ReadBound, ReadOnlyOptions, ScanRequest};
use meridian_shard::{ReadResult, Response, ShardError};
use meridian_types::{KeyValues, Span, Timestamp};

use super::fake::*;
use crate::call::Tries;

#[track_caller]
fn expect(trace: &str, lines: &[&str]) {
    assert_eq!(trace.lines().map(str::to_owned).collect::<Vec<_>>(), lines);
}

#[tokio::test(start_paused = true)]
async fn the_map_is_read_once_and_leaders_are_learned() {
    let (fake, gateway) = cluster();
    let txn = begin(&gateway);
    txn.get(k("i"), Locking::SHARED).await.unwrap();
    txn.get(k("j"), Locking::SHARED).await.unwrap();
    expect(
        &fake.trace(),
        &[
            "n1 g1 Read strong: [\\x08\\x01\\x01i\\x00,\\x08\\x02)x64",
            "n1 g3 Read t1 S Wait: i",
            "n2 g3 Read t1 S Wait: i",
            "n2 g3 Read t1 r3 S Wait: j",
        ],
    );
    txn.get(k("q"), Locking::SHARED).await.unwrap();
    let trace = fake.trace();
    assert!(!trace.contains("g1 Read"), "the page held the neighbour too: {trace}");
}

#[tokio::test(start_paused = true)]
async fn a_new_leader_is_found_as_soon_as_there_is_one() {
    let (fake, gateway) = warm_cluster().await;
    fake.state.lock().dead.insert(node(2));
    fake.state.lock().leaders.remove(&group(3));
    let txn = begin(&gateway);
    let read = tokio::spawn(async move { txn.get(k("i"), Locking::SHARED).await });
    tokio::time::sleep(std::time::Duration::from_millis(2_000)).await;
    assert!(!read.is_finished());
    fake.trace();
    fake.state.lock().leaders.insert(group(3), node(3));
    let elected = tokio::time::Instant::now();
    assert_eq!(read.await.unwrap(), Ok(None));
    assert!(elected.elapsed() <= crate::limits::PAUSE_MAX, "virtual time between election and answer");
    let trace = fake.trace();
    assert!(trace.contains("n3 g3 Read t4 S Wait: i"), "{trace}");
}

#[tokio::test(start_paused = true)]
async fn many_transactions_share_one_search() {
    let (fake, gateway) = warm_cluster().await;
    fake.state.lock().leaders.remove(&group(3));
    let reads: Vec<_> = (0..100)
        .map(|_| {
            let txn = begin(&gateway);
            tokio::spawn(async move { txn.get(k("i"), Locking::SHARED).await })
        })
        .collect();
    tokio::time::sleep(std::time::Duration::from_millis(200)).await;
    let probes = fake.trace().matches("Heartbeat []").count();
    assert!(probes < 200, "{probes} probes for one shard");
    fake.state.lock().leaders.insert(group(3), node(1));
    for read in reads {
        assert_eq!(read.await.unwrap(), Ok(None));
    }
}

#[tokio::test(start_paused = true)]
async fn a_shard_without_a_leader_is_given_up_after_a_while() {
    let (fake, gateway) = warm_cluster().await;
    fake.state.lock().leaders.remove(&group(3));
    let txn = begin(&gateway);
    let began = tokio::time::Instant::now();
    assert!(matches!(txn.get(k("i"), Locking::SHARED).await, Err(KvError::Unavailable { .. })));
    let took = began.elapsed();
    assert!(
        took >= crate::limits::GIVE_UP_AFTER && took < 2 * crate::limits::GIVE_UP_AFTER,
        "{took:?} of virtual time"
    );
}

#[tokio::test(start_paused = true)]
async fn a_lock_wait_takes_no_time_from_the_wait_for_another_search() {
    let mut tries = Tries::new();
    for _ in 0..2 {
        let search = tokio::time::sleep(crate::limits::PAUSE_MAX);
        assert_eq!(tries.wait_for(search, "no leader").await, Ok(()));
        tokio::time::sleep(2 * crate::limits::GIVE_UP_AFTER).await;
    }
    let endless = tries.wait_for(std::future::pending::<()>(), "no leader").await;
    assert!(matches!(endless, Err(KvError::Unavailable { .. })));
}

#[tokio::test(start_paused = true)]
async fn overload_is_waited_out() {
    let (fake, gateway) = warm_cluster().await;
    fake.answer("Read", Err(ShardError::Overloaded));
    fake.answer("Read", Err(ShardError::Overloaded));
    let txn = begin(&gateway);
    assert_eq!(txn.get(k("b"), Locking::SHARED).await, Ok(None));
    assert_eq!(fake.trace().lines().count(), 3);
}

#[tokio::test(start_paused = true)]
async fn a_scan_crosses_shards_page_by_page() {
    let (fake, gateway) = warm_cluster().await;
    let txn = begin(&gateway);
    for key in ["b", "c", "i", "q"] {
        txn.write(put(key, "1")).await.unwrap();
    }
    txn.commit().await.unwrap();
    settle().await;
    for (reverse, expected) in [(false, ["b", "c", "i", "q"]), (true, ["q", "i", "c", "b"])] {
        fake.trace();
        let txn = begin(&gateway);
        let mut rest = Some(Span::new(k("b"), None));
        let mut keys = Vec::new();
        while let Some(span) = rest {
            let request = ScanRequest { span, reverse, limit: 10, locking: Locking::SHARED };
            let page = txn.scan(request).await.unwrap();
            keys.extend(page.rows.into_iter().map(|(key, _)| key));
            rest = page.resume;
        }
        assert_eq!(keys, expected.map(k));
        let mut lines = vec![
            "n1 g2 Read t5 S Wait: [b,h)x10",
            "n2 g3 Read t5 S Wait: [h,p)x10",
            "n3 g4 Read t5 S Wait: [p,~)x10",
        ];
        let trace = fake.trace().replace("t6", "t5").replace("reverse ", "");
        if reverse {
            lines.reverse();
        }
        expect(&trace, &lines);
    }
}

#[tokio::test(start_paused = true)]
async fn keys_that_moved_are_grouped_again() {
    let (fake, gateway) = warm_cluster().await;
    fake.split(3, "m", 9);
    let records: Vec<_> = fake.state.lock().shards.iter().cloned().map(Into::into).collect();
    gateway.publish(&records).await.unwrap();
    let (fake2, stale) = (fake.clone(), gateway);
    stale.core.router.forget(&stale.core.router.shard(&k("n")).unwrap());
    let txn = begin(&stale);
    fake2.trace();
    txn.multi_get(vec![k("i"), k("n"), k("j")], Locking::SHARED).await.unwrap();
    let trace = fake2.trace();
    assert!(trace.contains("g3 Read") && trace.contains("g9 Read"), "{trace}");
}

/// Group 3 has gone to nodes 4 to 6, which the gateway does not know.
fn move_away(fake: &Fake) -> meridian_shard::ShardDescriptor {
    let replicas = [4, 5, 6].map(|n| (node(n), meridian_paxos::MemberKind::Voter)).to_vec();
    let moved = meridian_shard::ShardDescriptor { replicas, ..descriptor(3, 7, "h", Some("p")) };
    let mut state = fake.state.lock();
    *state.shards.iter_mut().find(|d| d.group == group(3)).unwrap() = moved.clone();
    state.leaders.insert(group(3), node(4));
    state.dead.insert(node(2));
    moved
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_an_old_member_names_is_followed() {
    let (fake, gateway) = warm_cluster().await;
    move_away(&fake);
    let began = tokio::time::Instant::now();
    assert_eq!(begin(&gateway).get(k("i"), Locking::SHARED).await, Ok(None));
    assert!(began.elapsed() < std::time::Duration::from_secs(1), "{:?} of virtual time", began.elapsed());
}

#[tokio::test(start_paused = true)]
async fn the_map_is_read_again_when_no_member_knows_the_leader() {
    let (fake, gateway) = warm_cluster().await;
    let moved = move_away(&fake);
    fake.map(&moved);
    for _ in 0..2 {
        fake.answer("g3 Heartbeat", Err(ShardError::NotLeader { group: group(3), leader: None }));
    }
    assert_eq!(begin(&gateway).get(k("i"), Locking::SHARED).await, Ok(None));
    let trace = fake.trace();
    assert!(trace.contains("g1 Read strong") && trace.contains("n4 g3 Read"), "{trace}");
}

#[tokio::test(start_paused = true)]
async fn what_a_cluster_began_with_is_written_into_an_empty_map_only() {
    let (fake, gateway) = warm_cluster().await;
    let moved = move_away(&fake);
    fake.map(&moved);
    gateway.begin_map(&[descriptor(3, 9, "h", Some("p"))]).await.unwrap();
    gateway.core.router.forget(&gateway.core.router.shard(&k("i")).unwrap());
    begin(&gateway).get(k("i"), Locking::SHARED).await.unwrap();
    assert_eq!(gateway.core.router.shard(&k("i")).unwrap().descriptor, moved);
}

#[tokio::test(start_paused = true)]
async fn the_rest_of_a_shortened_answer_is_asked_for() {
    let (fake, gateway) = warm_cluster().await;
    let names = ["i1", "i2", "i3", "i4", "i5"];
    let writer = begin(&gateway);
    writer.write(names.iter().flat_map(|name| put(name, name)).collect()).await.unwrap();
    writer.commit().await.unwrap();
    fake.state.lock().results_max = Some(2);

    let lone = ReadOnlyOptions { bound: ReadBound::Strong, single_operation: true };
    for txn in [gateway.begin_read_only(lone), begin(&gateway)] {
        let values = txn.multi_get(names.map(k).to_vec(), Locking::SHARED).await.unwrap();
        assert_eq!(values, names.map(|name| Some(v(name))));
        let pages =
            txn.scan_many(names.map(|name| Span::point(&k(name))).to_vec(), Locking::SHARED).await.unwrap();
        let rows: Vec<_> = pages.into_iter().flat_map(|page| page.rows).collect();
        assert_eq!(rows, names.map(|name| (k(name), v(name))));
    }

    fake.trace();
    begin(&gateway).lock_free(names.map(k).to_vec(), Locking::EXCLUSIVE, 3).await.unwrap();
    let trace = fake.trace();
    assert!(trace.lines().any(|line| line.contains("most: 1,") && line.ends_with("i3 i4")), "{trace}");
}

#[tokio::test(start_paused = true)]
async fn a_request_that_always_breaks_its_connection_is_given_up() {
    let (fake, gateway) = warm_cluster().await;
    for _ in 0..2_000 {
        fake.lose_request("g3 Read");
    }
    let read = begin(&gateway).get(k("i"), Locking::SHARED).await;
    assert!(matches!(read, Err(KvError::Unavailable { .. })), "{read:?}");
}

#[tokio::test(start_paused = true)]
async fn the_wait_for_another_search_counts_against_the_time_limit() {
    let (fake, gateway) = warm_cluster().await;
    fake.state.lock().dead.extend([1, 2, 3].map(node));
    let (first, second) = (begin(&gateway), begin(&gateway));
    let limit = crate::limits::GIVE_UP_AFTER;
    let later = async {
        tokio::time::sleep(limit / 4).await;
        tokio::time::timeout(limit + limit / 4, second.get(k("i"), Locking::SHARED)).await
    };
    let (_, read) = tokio::join!(first.get(k("i"), Locking::SHARED), later);
    assert!(matches!(read, Ok(Err(KvError::Unavailable { .. }))), "{read:?}");
}

#[tokio::test(start_paused = true)]
async fn a_lookup_reads_on_behind_an_empty_page_of_the_map() {
    let (fake, gateway) = warm_cluster().await;
    let resume = Some(meridian_keys::meta_lookup_span(&k("j")));
    let results = vec![ReadResult::Rows { rows: KeyValues::default(), resume }];
    let empty = Response::Read { results, read_ts: Timestamp::ZERO, registration: None, was_queued: false };
    fake.answer("g1 Read", Ok(empty));
    let mapped = gateway.core.mapped(&k("i"), &mut Tries::new()).await.unwrap();
    assert_eq!(mapped.map(|shard| shard.descriptor().group), Some(group(3)));
}
