//! Foreign keys between regional tables (W-3), and the sweep of claims and flags.

use meridian_catalog::{CatalogStore, JobWish, JobWork, TableDesc};
use meridian_keys::regional::{claims_span, flags_span};
use meridian_kv_api::{Kv, KvWrite, Locking, ReadWriteOptions, ScanRequest};
use meridian_types::{Key, Span};

use super::backups::run;
use super::jobs::{left_behind, settle, table};
use super::unfinished::assert_waits;
use super::{World, run_block};
use meridian_session::Session;

/// A cluster whose database has the regions `local`, which is the primary one, `eu` and `us`.
pub(super) async fn three_regions() -> (World, Session) {
    let world = World::new().await;
    let mut session = world.session().await;
    run(&mut session, "alter database defaultdb set primary region \"local\"").await;
    // The store in memory has no nodes elsewhere, which ADD REGION asks for.
    let catalog = world.factory.services().catalog.latest();
    let database = catalog.database("defaultdb").unwrap();
    let mut notes = database.notes.clone();
    notes.regions.as_mut().unwrap().all.extend(["eu", "us"].map(str::to_owned));
    let txn = world.kv.begin(ReadWriteOptions::default());
    CatalogStore::apply(&*txn, Vec::from_iter(catalog.annotated(database.id.into(), notes))).await.unwrap();
    txn.commit().await.unwrap();
    world.factory.services().catalog.refresh().await.unwrap();
    (world, session)
}

/// The rows of a query, without its header and its tag.
pub(super) async fn rows(session: &mut Session, sql: &str) -> String {
    let out = run(session, sql).await;
    let lines: Vec<&str> =
        out.lines().filter(|line| !line.starts_with(['[', '(']) && !line.starts_with("SELECT")).collect();
    lines.join("; ")
}

pub(super) async fn fails(session: &mut Session, sql: &str, state: &str) {
    let out = run_block(session, sql).await;
    assert!(out.contains(&format!("ERROR {state}")), "{sql}: {out}");
}

/// The claims and the flags of a table's primary key.
pub(super) fn spans(table: &TableDesc) -> [Span; 2] {
    let storage = meridian_keys::TableId::new(table.storage.0.into());
    [claims_span, flags_span].map(|span| span(storage, meridian_keys::IndexId::PRIMARY))
}

async fn keys_in(world: &World, span: Span) -> Vec<Key> {
    let txn = world.kv.begin(ReadWriteOptions::default());
    let request = ScanRequest { span, reverse: false, limit: 10_000, locking: Locking::SHARED };
    let page = txn.scan(request).await.unwrap();
    txn.rollback().await;
    page.rows.into_iter().map(|(key, _)| key).collect()
}

/// Removes the keys of a span behind the back of SQL.
pub(super) async fn erase(world: &World, span: Span) {
    let removals = keys_in(world, span).await.into_iter().map(|key| KvWrite { key, value: None }).collect();
    let txn = world.kv.begin(ReadWriteOptions::default());
    txn.write(removals).await.unwrap();
    txn.commit().await.unwrap();
}

/// The numbers of claims and flags of table `p`.
async fn counts(world: &World) -> (usize, usize) {
    let [claims, flags] = spans(&table(world, "p").await);
    (keys_in(world, claims).await.len(), keys_in(world, flags).await.len())
}

/// Runs a job that the upkeep of regional tables would queue.
pub(super) async fn run_job(world: &World, work: JobWork, id: u64) {
    let any = table(world, "p").await;
    let job = left_behind(work, JobWish::Run, &any);
    let job = meridian_catalog::Job { id: meridian_keys::JobId::new(10_000 + id), table: None, ..job };
    let txn = world.kv.begin(ReadWriteOptions::default());
    job.put(&*txn).await.unwrap();
    txn.commit().await.unwrap();
    let ended = settle(world).await.into_iter().find(|ended| ended.id == job.id).unwrap();
    assert_eq!(ended.error, None);
}

/// Parents 1 and 2 in Europe. The first has a child there, and the second one there and one in America.
async fn family(key: &str) -> (World, Session) {
    let (world, mut s) = three_regions().await;
    run(&mut s, "create table p (id int primary key) locality regional by row").await;
    run(
        &mut s,
        &format!("create table c (id int primary key, p int references p {key}) locality regional by row"),
    )
    .await;
    run(&mut s, "insert into p (id, meridian_region) values (1, 'eu'), (2, 'eu')").await;
    run(&mut s, "insert into c (id, p, meridian_region) values (1, 1, 'eu'), (2, 2, 'eu'), (3, 2, 'us')")
        .await;
    (world, s)
}

#[tokio::test]
async fn only_a_parent_with_children_elsewhere_is_flagged() {
    let (world, mut s) = family("on delete cascade").await;
    assert_eq!(counts(&world).await, (2, 1));
    assert_eq!(rows(&mut s, "select id from c where p = 2 order by 1").await, "2; 3");
    run(&mut s, "update c set meridian_region = 'us' where id = 1").await;
    assert_eq!(counts(&world).await, (2, 2));
    run(&mut s, "delete from p").await;
    assert_eq!(rows(&mut s, "select count(*) from c").await, "0");
    assert_eq!(counts(&world).await, (2, 2), "a delete leaves both");
    run_job(&world, JobWork::Sweep, 0).await;
    assert_eq!(counts(&world).await, (0, 0));
}

/// The planted fault: a flag is left out.
#[tokio::test]
async fn a_flag_that_is_left_out_loses_children_and_is_found() {
    let (world, mut s) = family("on delete cascade").await;
    let [_, flags] = spans(&table(&world, "p").await);
    erase(&world, flags).await;
    for name in ["p", "c"] {
        fails(&mut s, &format!("select meridian.check_table('{name}')"), "XX002").await;
    }
    run(&mut s, "delete from p where id = 2").await;
    assert_eq!(rows(&mut s, "select id from c order by 1").await, "1; 3", "the cascade has stayed in Europe");
}

#[tokio::test]
async fn a_parent_that_arrives_later_or_elsewhere_is_flagged() {
    for writes in [
        "update p set meridian_region = 'us' where id = 1",
        "begin; delete from p where id = 1; insert into p (id, meridian_region) values (1, 'us'); commit",
        "insert into p (id, meridian_region) values (3, 'us'); update p set id = 4 - id where id <> 2",
        "set session_replication_role = replica; delete from p where id = 1; reset session_replication_role",
        "alter table p disable trigger all; delete from p where id = 1; alter table p enable trigger all",
    ] {
        let (world, mut s) = family("deferrable initially deferred").await;
        run(&mut s, writes).await;
        run_job(&world, JobWork::Sweep, 0).await;
        run(&mut s, "insert into p (id, meridian_region) values (1, 'local') on conflict do nothing").await;
        run(&mut s, "select meridian.check_table('c')").await;
        assert_eq!(rows(&mut s, "select id from c where p = 1").await, "1", "{writes}");
        fails(&mut s, "delete from p where id = 1", "23503").await;
    }
}

#[tokio::test]
async fn a_locked_parent_keeps_the_children_of_all_regions_away() {
    for level in ["read committed", "repeatable read", "serializable"] {
        for lock in
            ["select from p where id = 1 for update", "update p set meridian_region = 'us' where id = 1"]
        {
            let (world, mut s) = family("").await;
            let mut other = world.session().await;
            run(&mut s, &format!("begin isolation level {level}; {lock}")).await;
            for region in ["eu", "us"] {
                assert_waits(
                    &mut other,
                    &format!("insert into c (id, p, meridian_region) values (9, 1, '{region}')"),
                )
                .await;
            }
        }
    }
}

#[tokio::test]
async fn a_new_key_is_trusted_only_once_its_rows_are_flagged() {
    for (add, needs_job) in [
        ("alter table c add foreign key (p) references p not valid", false),
        ("begin; alter table c add foreign key (p) references p not valid; commit", true),
    ] {
        let (world, mut s) = family("").await;
        run(&mut s, "alter table c drop constraint c_p_fkey").await;
        run(&mut s, "insert into c (id, p, meridian_region) values (4, 1, 'us'), (5, 7, 'us')").await;
        run(&mut s, add).await;
        assert_eq!(table(&world, "c").await.foreign_keys[0].flags.is_none(), needs_job, "{add}");
        assert_eq!(rows(&mut s, "select id from c where p = 1 order by 1").await, "1; 4");
        run_job(&world, JobWork::Flag, 0).await;
        assert!(table(&world, "c").await.foreign_keys[0].flags.is_some());
        run(&mut s, "insert into p (id, meridian_region) values (7, 'eu')").await;
        assert_eq!(
            rows(&mut s, "select c.id from p join c on c.p = p.id where p.id in (1, 7) order by 1").await,
            "1; 4; 5"
        );
        run(&mut s, "select meridian.check_table('c')").await;
    }
}

/// The same statements on regional tables and on plain ones, whose column of that name means nothing.
#[tokio::test]
async fn regional_tables_answer_like_plain_ones() {
    let keys = [
        "on delete cascade on update cascade",
        "on delete set null on update restrict",
        "deferrable initially deferred",
    ];
    for (seed, key) in keys.into_iter().enumerate() {
        let (world, mut regional) = three_regions().await;
        let other = World::new().await;
        let mut plain = other.session().await;
        for (session, column, locality) in
            [(&mut regional, "", "locality regional by row"), (&mut plain, ", meridian_region text", "")]
        {
            run(session, &format!("create table p (id int primary key{column}) {locality}")).await;
            run(
                session,
                &format!("create table c (id int primary key, p int references p {key}{column}) {locality}"),
            )
            .await;
        }
        let mut state = seed as u64;
        let mut draw = |most: u64| {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            (state >> 33) % most
        };
        for step in 0..150 {
            let mut block = vec!["begin".to_owned()];
            if draw(8) == 0 {
                block.push("set local session_replication_role = replica".to_owned());
            }
            for _ in 0..=draw(3) {
                let (p, c, region) = (draw(4), draw(8), ["local", "eu", "us"][draw(3) as usize]);
                block.push(match draw(9) {
                    0 | 1 => format!("insert into p (id, meridian_region) values ({p}, '{region}') on conflict do nothing"),
                    2 | 3 => format!("insert into c (id, p, meridian_region) values ({c}, {p}, '{region}') on conflict do nothing"),
                    4 => format!("update p set meridian_region = '{region}' where id = {p}"),
                    5 => format!("update c set meridian_region = '{region}' where id = {c}"),
                    6 => format!("update p set id = {} where id = {p}", c % 4),
                    7 => format!("delete from p where id = {p}"),
                    _ => format!("delete from c where id = {c}"),
                });
                block.push(format!("select id, meridian_region from c where p = {p} order by 1"));
            }
            for sql in block
                .iter()
                .map(String::as_str)
                .chain(["commit", "select * from (select id, p from c) c order by 1"])
            {
                let state = |out: String| {
                    out.lines().filter(|line| !line.starts_with("DETAIL")).collect::<Vec<_>>().join("\n")
                };
                let expected = state(run_block(&mut plain, sql).await);
                assert_eq!(
                    state(run_block(&mut regional, sql).await),
                    expected,
                    "{key}, step {step}: {block:?}"
                );
            }
            if step % 30 == 29 {
                run_job(&world, JobWork::Sweep, step).await;
            }
            run(&mut regional, "select meridian.check_table('p'), meridian.check_table('c')").await;
        }
    }
}
