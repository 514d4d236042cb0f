//! Clean-up jobs, and the records that UNDROP needs.

use meridian_catalog::{DroppedTable, Job};
use meridian_kv_api::Kv;
use meridian_types::{Duration, Gate};

use super::add_tenants;
use crate::jobs::{all, forget_past, keys, settle, table};
use crate::walks::{run, value};
use crate::{World, run_block};

#[tokio::test]
async fn a_drop_is_one_job_and_one_version_once_the_gate_is_open() {
    for (world, jobs) in [(World::new().await, 1), (World::at(Gate::Migrations4).await, 3)] {
        let mut session = world.session().await;
        add_tenants(&mut session, 3).await;
        run(&mut session, "insert into s1.t values (7)").await;
        run(&mut session, "drop table s0.t, s1.t, s2.t").await;
        let catalog = &world.factory.services().catalog;
        catalog.refresh().await.unwrap();
        let version = catalog.acquire().await.unwrap().snapshot().version();
        assert_eq!(settle(&world).await.len() as u64, jobs);
        assert_eq!(
            (catalog.latest().version() - version, catalog.latest().dropped_tables().count()),
            (jobs, 0)
        );
        run(&mut session, "undrop table s1.t").await;
        assert_eq!(value(&mut session, "select k from s1.t").await, "7");
    }
}

#[tokio::test]
async fn a_backlog_becomes_one_job_but_for_the_paused() {
    let world = World::new().await;
    let (mut session, mut storages) = (world.session().await, Vec::new());
    for _ in 0..10 {
        run(&mut session, "create table t as select 1 as k").await;
        storages.push(table(&world, "t").await.storage);
        run(&mut session, "drop table t").await;
    }
    run(&mut session, &format!("pause job {}", all(&world).await[3].id)).await;
    let services = world.factory.services().job_services().unwrap();
    let [job] = <[Job; 1]>::try_from(services.adopt_jobs(4).await.unwrap()).unwrap();
    services.run_job(job).await.unwrap();
    forget_past(&world);
    for (at, storage) in storages.into_iter().enumerate() {
        assert_eq!(keys(&world, storage).await, usize::from(at == 3));
    }
}

#[tokio::test]
async fn undrop_needs_no_job_and_lasts_as_long_as_the_rows() {
    let world = World::new().await;
    let mut session = world.session().await;
    for n in [1, 2] {
        run(&mut session, &format!("create table t as select {n} as k")).await;
        run(&mut session, "alter table t rename to old; drop table old").await;
    }
    let txn = world.kv.begin(Default::default());
    for job in settle(&world).await {
        Job::delete(&*txn, job.id).await.unwrap();
    }
    txn.commit().await.unwrap();
    meridian_schema::trim_drops(&world.kv, Duration::from_secs(10)).await.unwrap();
    run(&mut session, "undrop table t").await;
    run(&mut session, "undrop table old").await;
    assert_eq!(value(&mut session, "select * from t, old").await, "2 | 2");
    forget_past(&world);
    assert!(run_block(&mut session, "undrop table t into late").await.contains("ERROR 72000"));
    let (txn, now) = (world.kv.begin(Default::default()), world.kv.now().unwrap().latest());
    assert_eq!(DroppedTable::expired(&*txn, now).await.unwrap().len(), 4);
}
