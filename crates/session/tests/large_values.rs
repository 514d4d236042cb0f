//! The keys that large values leave in the store, and their way through jobs and backups.

use meridian_catalog::TableId;

use super::backups::{Place, in_database, run};
use super::{World, jobs, run_block};
use meridian_session::Session;

/// Two rows with three pieces each.
const TABLE: &str = "create table t (id int primary key, n int, body text);
    insert into t select g, 0, repeat(g::text, 300000) from generate_series(1, 2) g";

async fn storage(session: &mut Session) -> TableId {
    let out = run(session, "select pg_relation_filenode('t')").await;
    TableId(out.lines().nth(1).unwrap().parse().unwrap())
}

#[tokio::test(start_paused = true)]
async fn only_changed_pieces_are_written() {
    let world = World::new().await;
    let mut session = world.session().await;
    run(&mut session, TABLE).await;
    let table = storage(&mut session).await;
    for (sql, written) in [
        ("update t set n = 1 where id = 1", 1),
        ("update t set n = 2", 2),
        ("update t set n = length(body)", 2),
        ("insert into t values (1) on conflict (id) do update set n = 3", 1),
        ("update t set body = body || 'x' where id = 1", 2),
        ("delete from t where id = 1", 4),
    ] {
        let before = jobs::versions(&world, table);
        run(&mut session, sql).await;
        assert_eq!(jobs::versions(&world, table) - before, written, "{sql}");
    }
    assert_eq!(jobs::keys(&world, table).await, 4);
    run(&mut session, "alter table t drop body").await;
    jobs::settle(&world).await;
    assert_eq!(jobs::keys(&world, table).await, 1);
}

#[tokio::test(start_paused = true)]
async fn a_value_is_read_only_where_it_is_looked_at() {
    use meridian_kv_api::{Kv, KvWrite, Locking, ScanRequest};
    let world = World::new().await;
    let mut session = world.session().await;
    run(&mut session, TABLE).await;
    // Without its first piece, reading the value of row 1 is an error.
    let table = meridian_keys::TableId::new(storage(&mut session).await.0.into());
    let (txn, span) = (world.kv.begin(Default::default()), meridian_keys::pieces::span(table));
    let page =
        txn.scan(ScanRequest { span, reverse: false, limit: 1, locking: Locking::SHARED }).await.unwrap();
    txn.write(page.rows.into_iter().map(|(key, _)| KvWrite { key, value: None }).collect()).await.unwrap();
    txn.commit().await.unwrap();
    for sql in ["select body from t where id = 1", "select meridian.check_table('t')"] {
        assert!(run_block(&mut session, sql).await.contains("ERROR XX001"), "{sql}");
    }
    for sql in [
        "select count(body), sum(octet_length(body)) from t where body is not null",
        "select left(body, 0) from t",
        "update t set n = id",
        "select md5(body) from t where n = 2",
        "select * from t order by n desc limit 1",
        "update t set n = 5 where id = 1",
        "select pg_column_size(body) from t",
        "create function f() returns trigger language plpgsql as 'begin new.n := old.id; return new; end'",
        "create trigger f before update on t for each row execute function f()",
        "update t set n = 6",
        "drop trigger f on t",
        "delete from t",
    ] {
        run(&mut session, sql).await;
    }
}

#[tokio::test(start_paused = true)]
async fn values_stay_in_their_rows_until_the_upgrade() {
    let world = World::before_upgrade().await;
    let mut session = world.session().await;
    run(&mut session, TABLE).await;
    let table = storage(&mut session).await;
    assert_eq!(jobs::keys(&world, table).await, 2);
    world.factory.services().begin_change_log().await.unwrap();
    run(&mut session, "update t set n = length(body) where id = 1").await;
    assert_eq!(jobs::keys(&world, table).await, 5);
    run(&mut session, "select meridian.check_table('t')").await;
}

#[tokio::test]
async fn backups_and_copies_have_the_values_and_their_entries() {
    let (world, place) = (World::new().await, Place::new("large-values"));
    world.kv.set_page_rows(2);
    let mut session = world.session().await;
    let backup = format!("backup database defaultdb into {}", place.url());
    for sql in [
        TABLE,
        "create index on t (md5(body))",
        "alter table t alter n type text",
        "create table kid (id int, k int, body text, primary key (id, k)) interleave in parent t on delete cascade",
        "insert into kid select id, 1, body from t",
        &backup,
        "delete from t where id = 1; update kid set body = left(body, 9000)",
        &backup,
        &format!("restore database defaultdb from {} into restored", place.url()),
        "create database copied template defaultdb",
    ] {
        run(&mut session, sql).await;
    }
    let look = "select md5(t.body), md5(kid.body), meridian.check_table('t'), meridian.check_table('kid')
        from t join kid using (id)";
    let expected = run(&mut session, look).await;
    for database in ["restored", "copied"] {
        assert_eq!(run(&mut in_database(&world, database).await, look).await, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn no_schema_change_stores_a_key_that_a_write_would_refuse() {
    let world = World::new().await;
    let mut session = world.session().await;
    let table = "create table t (id int primary key, code text unique, body text not null);
        insert into t select g, g, repeat(g::text, case g when 7 then 17000 else 1 end) from generate_series(1, 200) g;
        create table keyless as select body from t; create index on t (length(body))";
    run(&mut session, table).await;
    for change in [
        "create index on t (body)",
        "create index concurrently on t (lower(body))",
        "create index on t using hash (body)",
        "alter table t add unique (body)",
        "alter table keyless add primary key (body)",
        "alter table t alter code type text using body",
        "alter table t alter id type text using body",
        "alter table t add copy text generated always as (body) stored unique",
    ] {
        for (begin, end) in
            [("", ""), ("begin; ", "; commit"), ("begin; update t set code = code; ", "; commit")]
        {
            if change.contains("concurrently") && !begin.is_empty() {
                continue;
            }
            let told = run_block(&mut session, &format!("{begin}{change}{end}")).await;
            assert!(told.contains("ERROR 54000"), "{begin}{change}: {told}");
            run(&mut session, "rollback").await;
            jobs::settle(&world).await;
        }
    }
    run(&mut session, "delete from t where id = 7; select meridian.check_table('t')").await;
    run(&mut session, "create index on t (body)").await;
}
