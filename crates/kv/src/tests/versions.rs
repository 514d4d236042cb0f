//! Copies between two clusters of real shards, whose bounds differ.

use std::sync::Arc;

use bytes::Bytes;
use meridian_keys::SystemKey;
use meridian_kv_api::{Kv, KvError, KvWrite, ReadWriteOptions};
use meridian_shard::{Request, Response};
use meridian_types::{ClusterVersion, Gate, KeyVersion, SeededRng, Span, Timestamp, VersionsRequest};

use super::fake::{group, k, node};
use super::replicas::start;
use crate::{Digest, Gateway, Rewind};

async fn site(version: Gate) -> Gateway {
    let ((one, gateway, _), known) = (start().await, ClusterVersion::default());
    known.learn(version.version()).unwrap();
    gateway.set_version(Arc::new(known));
    gateway.set_node_admin(one);
    gateway
}

async fn write_randomly(gateway: &Gateway, rng: &mut SeededRng) -> Timestamp {
    let txn = gateway.begin(ReadWriteOptions::default());
    for _ in 0..12 {
        let key = k(&char::from(b'a' + rng.below(26) as u8).to_string());
        let value = (rng.below(4) > 0).then(|| Bytes::from(rng.below(99_999).to_string()));
        txn.write(vec![KvWrite { key, value }]).await.unwrap();
    }
    txn.commit().await.unwrap().unwrap()
}

async fn copy(from: &Gateway, to: &Gateway, after: Option<Timestamp>, until: Timestamp) {
    for span in from.changed_spans(after.unwrap_or_default(), until).await.unwrap() {
        let mut request = VersionsRequest { span, after, until, resume: None, max_bytes: 50 };
        loop {
            let page = from.versions(request.clone()).await.unwrap();
            to.ingest(page.versions, Timestamp::MAX).await.unwrap();
            request.resume = page.resume;
            if request.resume.is_none() {
                break;
            }
        }
    }
}

async fn digest(gateway: &Gateway, at: Timestamp) -> Digest {
    gateway.digest(Span::ALL, at, usize::MAX).await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn a_copy_has_the_same_past_in_other_shards_and_rewinds_to_it() {
    let (primary, standby) = tokio::join!(site(Gate::Standby), site(Gate::Standby));
    // The gateway learns of this split only from a refusal.
    let split = Request::Split { at: k("t"), new_group: group(9), generation: None, is_lean: true };
    assert!(matches!(standby.core.client.call(node(1), group(3), split).await, Ok(Response::Split { .. })));
    let (mut rng, mut commits) = (SeededRng::new(1), Vec::new());
    for _ in 0..8 {
        commits.push(write_randomly(&primary, &mut rng).await);
    }
    let (first, cut, last) = (commits[2], commits[4], commits[7]);
    copy(&primary, &standby, None, first).await;
    copy(&primary, &standby, Some(first), last).await;
    for at in &commits[2..] {
        assert_eq!(digest(&standby, *at).await, digest(&primary, *at).await);
    }
    let head = primary.digest(Span::ALL, last, 30).await.unwrap();
    let same = standby.digest(Span::new(k(""), head.rest.clone()), last, usize::MAX).await.unwrap();
    assert!(head.rest.is_some());
    assert_eq!(same, Digest { rest: None, ..head });

    let at_cut = digest(&primary, cut).await;
    assert_ne!(digest(&primary, last).await, at_cut);
    for (site, is_full) in [(&standby, false), (&primary, true)] {
        let rewind = Rewind { span: Span::ALL, cut, upto: last, is_full };
        assert!(matches!(site.rewind(rewind.clone(), &|| cut).await, Err(KvError::Retry { .. })));
        assert!(site.rewind(rewind, &|| Timestamp::MAX).await.unwrap() > last);
        assert_eq!(digest(site, last).await, at_cut);
    }
    standby.clear(Span::ALL, &|| Timestamp::MAX).await.unwrap();
    assert_eq!(digest(&standby, last).await.rows, 0);
}

#[tokio::test(start_paused = true)]
async fn an_ingest_needs_the_gate_and_shared_keys() {
    let version = |key| vec![KeyVersion { key, at: Timestamp::from_nanos(1), value: None }];
    let (old, new) = (site(Gate::Versions).await, site(Gate::Standby).await);
    assert!(matches!(old.ingest(version(k("b")), Timestamp::MAX).await, Err(KvError::Unavailable { .. })));
    let refused = new.ingest(version(SystemKey::Site.encode()), Timestamp::MAX).await;
    assert!(matches!(refused, Err(KvError::Internal { .. })));
}
