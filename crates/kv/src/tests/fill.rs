use std::time::Duration;

use meridian_kv_api::{Kv, KvError, LeaseEnd, RetryReason};
use meridian_shard::ShardError;
use meridian_types::{KeyValues, Span, Timestamp};

use super::fake::*;

const AT: Timestamp = Timestamp::from_nanos(500);

pub(super) fn endless() -> LeaseEnd {
    LeaseEnd::new(|| Timestamp::MAX)
}

pub(super) fn one(key: &str) -> Vec<KeyValues> {
    vec![[(key, "1")].into_iter().collect()]
}

/// Pairs that are many by their bytes, in two parts.
fn many(keys: &[&str]) -> Vec<KeyValues> {
    let value = vec![b'x'; crate::limits::FILL_FILES_FROM.get() / 2];
    keys.chunks(2).map(|keys| keys.iter().map(|key| (key, &value)).collect()).collect()
}

#[tokio::test(start_paused = true)]
async fn few_versions_go_as_they_are_and_many_as_files_that_are_settled() {
    let (fake, gateway) = warm_cluster().await;
    gateway.fill(AT, endless(), one("i")).await.unwrap();
    assert_eq!(fake.trace(), "n2 g3 Fill {i=1} at 500");
    // Two entries with one key, as where a unique index is about to be refused.
    gateway.fill(AT, endless(), many(&["q", "j", "b", "k", "i", "j"])).await.unwrap();
    let trace = fake.trace();
    let mut lines: Vec<&str> = trace.lines().collect();
    lines.sort_unstable();
    let expected = [
        "n1 g2 FillFile [b,b\\x00) at 500",
        "n2 g3 FillFile [i,j\\x00) at 500",
        "n2 g3 FillFile [k,k\\x00) at 500",
        "n3 g4 FillFile [q,q\\x00) at 500",
    ];
    assert_eq!(lines, expected);
    gateway.settle_fills(Span::new(k("c"), Some(k("j")))).await.unwrap();
    let trace = fake.trace();
    let mut lines: Vec<&str> = trace.lines().filter(|line| line.contains("Settle")).collect();
    lines.sort_unstable();
    assert_eq!(lines, ["n1 g2 Settle [c,h)", "n2 g3 Settle [h,j)"]);
    gateway.settle_fills(Span::new(k("b"), None)).await.unwrap();
    assert!(["b", "i", "j", "k", "q"].iter().all(|key| fake.value(key).is_some()));
}

#[tokio::test(start_paused = true)]
async fn what_lies_in_no_one_shard_any_more_is_made_into_files_again() {
    let (fake, gateway) = warm_cluster().await;
    let moved = || ShardError::WrongShard { descriptor: descriptor(3, 1, "h", Some("p")) };
    fake.answer("FillFile [i,l", Err(moved()));
    fake.answer("Settle", Err(moved()));
    gateway.fill(AT, endless(), many(&["i", "l", "m"])).await.unwrap();
    gateway.settle_fills(Span::new(k("i"), Some(k("n")))).await.unwrap();
    let trace = fake.trace();
    assert!(["i", "l", "m"].iter().all(|key| fake.value(key).is_some()), "{trace}");
    // As the leader hears it: the gateway has to find it anew, and may ask another node first.
    let at_leader = ["n2 g3 FillFile [i,l", "n2 g3 FillFile [m,m", "n2 g3 Settle"];
    let counts = at_leader.map(|word| trace.matches(word).count());
    assert_eq!(counts, [2, 1, 2], "{trace}");
}

/// Pairs whose files take a shard a tenth of a second each, and 20 seconds in all.
pub(super) fn slow(fake: &Fake) -> Vec<KeyValues> {
    fake.state.lock().file_time = Duration::from_millis(100);
    vec![(0..400).map(|n| (format!("i{n:03}"), [b'x'; 1_000])).collect()]
}

#[tokio::test(start_paused = true)]
async fn a_fill_outlasts_a_lease_only_if_that_is_renewed() {
    for is_renewed in [true, false] {
        let (fake, gateway) = warm_cluster().await;
        let (clock, begun) = (fake.clock.clone(), fake.clock.tick());
        let renewal = move || if is_renewed { clock.tick() } else { begun };
        let lease = LeaseEnd::new(move || renewal() + Duration::from_secs(8).into());
        let refusal = gateway.fill(AT, lease, slow(&fake)).await.err();
        assert_eq!(refusal, (!is_renewed).then_some(KvError::Retry { reason: RetryReason::NoTimestamp }));
        gateway.settle_fills(span("i", "j")).await.unwrap();
        assert_eq!(["i000", "i399"].map(|key| fake.value(key).is_some()), [true, is_renewed]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_file_whose_answer_was_lost_is_sent_again() {
    let (fake, gateway) = warm_cluster().await;
    fake.lose_answer("FillFile");
    fake.lose_answer("Settle");
    gateway.fill(AT, endless(), many(&["i", "j"])).await.unwrap();
    gateway.settle_fills(Span::new(k("i"), Some(k("k")))).await.unwrap();
    let trace = fake.trace();
    assert_eq!([trace.matches("FillFile").count(), trace.matches("Settle").count()], [2, 2], "{trace}");
    assert!(["i", "j"].iter().all(|key| fake.value(key).is_some()));
}

#[tokio::test(start_paused = true)]
async fn each_shard_of_a_span_is_asked_once_to_abandon_its_part() {
    let (fake, gateway) = warm_cluster().await;
    for key in ["b", "c", "i", "q", "r"] {
        gateway.fill(AT, endless(), one(key)).await.unwrap();
    }
    fake.trace();
    let moved = ShardError::WrongShard { descriptor: descriptor(3, 1, "h", Some("p")) };
    fake.answer("Abandon [h,", Err(moved));
    fake.lose_answer("Abandon [p,");
    gateway.abandon(Span::new(k("c"), Some(k("r"))), true).await.unwrap();
    let trace = fake.trace();
    let at_leader = ["n1 g2 Abandon [c,h)", "n2 g3 Abandon [h,p)", "n3 g4 Abandon [p,r)"];
    assert_eq!(at_leader.map(|ask| trace.matches(ask).count()), [1, 2, 2], "{trace}");
    let left = ["b", "c", "i", "q", "r"].map(|key| fake.value(key).is_some());
    assert_eq!(left, [true, false, false, false, true]);
}
