//! A sight hides later writes, wherever they are by now.

use std::sync::Arc;

use meridian_kv_api::{KvError, Locking};
use meridian_types::{ClusterVersion, Gate};

use super::fake::{begin, k, put, v, warm_cluster};

#[tokio::test(start_paused = true)]
async fn a_sight_outlasts_the_buffer_if_all_leaders_heed_layers() {
    let (_fake, gateway) = warm_cluster().await;
    let txn = begin(&gateway);
    txn.write(put("b", "earlier")).await.unwrap();
    let sighted = Locking { sight: txn.open_sight(), ..Locking::SHARED };
    txn.write(put("b", "later")).await.unwrap();
    assert_eq!(txn.get(k("b"), sighted).await, Ok(Some(v("earlier"))));

    txn.send_buffer().await.unwrap();
    assert_eq!(txn.get(k("b"), sighted).await, Err(KvError::SightOvertaken));

    let known = ClusterVersion::default();
    known.learn(Gate::Replication6.version()).unwrap();
    gateway.set_version(Arc::new(known));
    assert_eq!(txn.get(k("b"), sighted).await, Ok(Some(v("earlier"))));
    assert_eq!(txn.get(k("b"), Locking::SHARED).await, Ok(Some(v("later"))));
}
