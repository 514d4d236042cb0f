//! Routes that splits and merges have made stale, and borders that lie among the keys of rows.

use std::sync::Arc;

use meridian_kv_api::{Kv, KvError, Locking, ReadBound, ReadOnlyOptions, ScanRequest, SpansRequest};
use meridian_shard::{AbortReason, ShardError, Write};
use meridian_types::{ClusterVersion, Gate, Key, Timestamp};

use super::admin::admin_of;
use super::fake::*;
use super::fill::{endless, one};
use crate::commit::{Bounds, Part};
use crate::two_phase::TwoPhase;
use crate::wait_limits::WaitLimits;
use crate::{Gateway, Urgency};

async fn write(gateway: &Gateway, keys: &[&str]) -> Result<(), KvError> {
    let txn = begin(gateway);
    txn.write(keys.iter().flat_map(|key| put(key, "1")).collect()).await?;
    let committed = txn.commit().await.map(drop);
    settle().await;
    committed
}

/// Group 3 has split at k and merged again. The gateway has heard of the left half only.
fn miss_a_merge(fake: &Fake, gateway: &Gateway) {
    gateway.core.router.learn(&descriptor(3, 2, "h", Some("k")).into());
    let merged = descriptor(3, 3, "h", Some("p"));
    fake.map(&merged);
    fake.state.lock().shards[2] = merged;
}

#[tokio::test(start_paused = true)]
async fn spans_on_both_sides_of_a_merged_border_have_only_their_own_rows() {
    for (reverse, is_locking) in [(false, false), (false, true), (true, false), (true, true)] {
        let (fake, gateway) = warm_cluster().await;
        write(&gateway, &["i", "j", "l", "m", "n"]).await.unwrap();
        miss_a_merge(&fake, &gateway);
        let txn = match is_locking {
            true => begin(&gateway),
            false => {
                gateway.begin_read_only(ReadOnlyOptions { bound: ReadBound::Strong, single_operation: false })
            }
        };
        let (spans, locking) = (vec![span("i", "j"), span("n", "o")], Locking::SHARED);
        let mut found = Vec::new();
        for mut page in txn.scan_spans(SpansRequest { spans, reverse, limit: 10, locking }).await.unwrap() {
            loop {
                found.extend(page.rows.iter().map(|(key, _)| Key::copy_from(key)));
                let Some(span) = page.resume else { break };
                page = txn.scan(ScanRequest { span, reverse, limit: 10, locking }).await.unwrap();
            }
        }
        assert_eq!(found, [k("i"), k("n")], "reverse: {reverse}, locking: {is_locking}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_hold_reaches_the_locks_beyond_a_merged_border() {
    let (fake, gateway) = warm_cluster().await;
    miss_a_merge(&fake, &gateway);
    let txn = begin(&gateway);
    for key in ["i", "n"] {
        txn.get(k(key), Locking::EXCLUSIVE).await.unwrap();
    }
    assert_eq!(txn.lock_for_hold().await.unwrap().spans, [span("h", "p")]);
}

#[tokio::test(start_paused = true)]
async fn a_cached_border_that_was_merged_away_is_made_again() {
    let (fake, gateway, _, admin) = admin_of(3).await;
    gateway.core.router.learn(&descriptor(9, 2, "k", Some("p")).into());
    miss_a_merge(&fake, &gateway);
    admin.split_all(vec![k("k")], Urgency::Optional).await.unwrap();
    assert!(fake.state.lock().shards.iter().any(|shard| shard.span == span("k", "p")));
}

#[tokio::test(start_paused = true)]
async fn a_refused_split_leaves_no_note() {
    let (fake, _, _, admin) = admin_of(3).await;
    fake.answer("Split", Err(ShardError::WouldBlock));
    assert!(admin.split_by_itself(k("m"), Urgency::Optional).await.is_err());
    assert_eq!(admin.is_automatic(group(100)).await, Ok(false));
    admin.split_by_itself(k("m"), Urgency::Optional).await.unwrap();
    assert_eq!(admin.is_automatic(group(101)).await, Ok(true));
}

/// Recovery would ask group 2 by the name h, which it writes, for the vote of group 3.
#[tokio::test(start_paused = true)]
async fn parts_that_overlap_make_no_staged_decision() {
    let (fake, gateway) = warm_cluster().await;
    let grown = descriptor(2, 5, "a", Some("k"));
    gateway.core.router.learn(&grown.clone().into());
    fake.state.lock().shards[1] = grown;
    write(&gateway, &["h", "n", "q"]).await.unwrap();
    let trace = fake.trace();
    assert!(trace.contains("Decide") && !trace.contains(" with ["), "{trace}");
}

#[tokio::test(start_paused = true)]
async fn a_participant_that_is_named_by_its_border_takes_two_rounds_among_older_nodes() {
    for (name, gate, is_sure) in
        [("i", Gate::Replication5, true), ("h", Gate::Replication5, false), ("h", Gate::Replication6, true)]
    {
        let (_fake, gateway) = warm_cluster().await;
        let known = ClusterVersion::default();
        known.learn(gate.version()).unwrap();
        gateway.set_version(Arc::new(known));
        let core = &gateway.core;
        let part = |name: &str, key: &str| Part {
            key: Some(k(name)),
            writes: vec![Write { key: k(key), value: None }],
            ..Part::new(core.router.shard(&k(key)).unwrap(), None)
        };
        let (id, parts) = (core.next_id(None).unwrap(), vec![part("a", "b"), part(name, "i")]);
        let commit = TwoPhase::new(Arc::clone(core), id, parts, Bounds::NONE, WaitLimits::default());
        assert_eq!(commit.has_sure_names(), is_sure, "{name} at {gate:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn settled_fills_get_a_commit_that_spares_the_rows_at_a_border() {
    let (fake, gateway) = warm_cluster().await;
    let keys = ["h", "h\0", "p", "p\0"];
    for key in keys {
        gateway.fill(Timestamp::from_nanos(500), endless(), one(key)).await.unwrap();
    }
    fake.answer("g4 Commit", Err(ShardError::Aborted { reason: AbortReason::LocksLost }));
    gateway.settle_fills(span("h", "z")).await.unwrap();
    let trace = fake.trace();
    assert_eq!(["g3 Commit", "g4 Commit"].map(|word| trace.matches(word).count()), [1, 2], "{trace}");
    assert_eq!(keys.map(|key| fake.value(key)), keys.map(|_| Some(v("1"))));
}

#[tokio::test(start_paused = true)]
async fn a_half_that_was_split_off_after_the_settling_gets_its_commit() {
    let (fake, gateway) = warm_cluster().await;
    fake.split(3, "m", 9);
    let shards = fake.state.lock().shards.clone();
    shards.iter().for_each(|shard| fake.map(shard));
    gateway.core.show_fills(span("i", "o")).await.unwrap();
    let trace = fake.trace();
    assert!(trace.contains("n2 g3 Commit") && trace.contains("n2 g9 Commit"), "{trace}");
}
