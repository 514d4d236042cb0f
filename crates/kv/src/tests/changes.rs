//! Changes of several shards as one sequence.

use std::sync::Arc;

use meridian_kv_api::{ChangePosition, ChangesRequest, Kv, KvError, KvWrite};
use meridian_types::{Change, SeededRng, Span, Timestamp};

use super::fake::*;
use crate::{Gateway, GatewayConfig};

#[tokio::test(start_paused = true)]
async fn shards_tell_what_was_committed_while_they_split() {
    for seed in 0..20 {
        let mut rng = SeededRng::new(seed);
        let (fake, gateway) = warm_cluster().await;
        let config = GatewayConfig { bootstrap: vec![node(1)], seed };
        let elsewhere = Gateway::new(Arc::clone(&fake) as _, Arc::clone(&fake.clock) as _, &config);
        let mut expected: Vec<Change> = Vec::new();
        let names = ["a", "b", "f", "i", "k", "q", "z"];
        for _ in 0..30 {
            let txn = begin(&gateway);
            let mut writes = Vec::new();
            for name in names {
                if rng.below(3) == 0 {
                    let value = (rng.below(4) > 0).then(|| v(&format!("{}", rng.below(1_000))));
                    writes.push(KvWrite { key: k(name), value });
                }
            }
            if writes.is_empty() {
                continue;
            }
            txn.write(writes.clone()).await.unwrap();
            let at = txn.commit().await.unwrap().unwrap();
            settle().await;
            for KvWrite { key, value } in writes {
                let before = expected.iter().rev().find(|c| c.key == key).and_then(|c| c.value.clone());
                expected.push(Change { at, key, value, before });
            }
        }
        fake.clock.tick();
        let until = gateway.now().unwrap().earliest();
        let mut after = ChangePosition::end_of(Timestamp::ZERO);
        let mut found = Vec::new();
        let mut splits = ["c", "j", "r", "d"].into_iter().zip(5..);
        while after < ChangePosition::end_of(until) {
            if rng.below(3) == 0
                && let Some((at, new)) = splits.next()
            {
                elsewhere
                    .split_at(k(at), crate::Urgency::commanded(), async { Ok(group(new)) })
                    .await
                    .unwrap();
            }
            let request = ChangesRequest::new(Span::ALL, after, until, 200);
            let page = gateway.changes(request).await.unwrap();
            found.extend(page.changes.into_iter().filter(|c| names.iter().any(|name| k(name) == c.key)));
            after = page.seen;
        }
        expected.retain(|change| change.value.is_some() || change.before.is_some());
        assert_eq!(found, expected, "seed {seed}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_future_has_no_changes_yet() {
    let (_fake, gateway) = warm_cluster().await;
    let until = Timestamp::MAX;
    let after = ChangePosition::end_of(Timestamp::ZERO);
    let request = ChangesRequest::new(Span::ALL, after, until, 200);
    assert_eq!(gateway.changes(request).await, Err(KvError::InFuture { at: until }));
}
