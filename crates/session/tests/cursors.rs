//! Cursors and portals beside what their transaction does meanwhile.

use super::{TextSink, World, run_block};
use meridian_session::BindParams;
use meridian_session::Session;

/// Runs each part of a script as a message of its own; what the last one answered.
async fn last(session: &mut Session, script: &[&str]) -> String {
    let mut told = String::new();
    for sql in script {
        told = run_block(session, sql).await;
    }
    told
}

async fn world() -> (World, Session) {
    let world = World::new().await;
    let mut s = world.session().await;
    last(
        &mut s,
        &["create table t (x int primary key, y int)", "insert into t values (1, 1), (2, 2), (3, 3)"],
    )
    .await;
    (world, s)
}

#[tokio::test]
async fn a_cursor_shows_what_was_there_when_it_was_declared() {
    let (_world, mut s) = world().await;
    let declare = "declare c cursor for select x from t order by x";
    for change in [
        "delete from t where x > 1",
        "insert into t values (0, 0), (9, 9)",
        "update t set x = x + 10",
        "update t set y = 0 where x = 2; delete from t where x = 3",
    ] {
        let told = last(&mut s, &["begin", declare, "fetch 1 from c", change, "fetch all from c"]).await;
        assert_eq!(told, "[x]\n2\n3\nFETCH 2\n(T)\n", "{change}");
        last(&mut s, &["rollback"]).await;
    }
    // An error among the rows to come is met when they are.
    let script =
        ["begin", "declare c cursor for select 6 / (3 - x) from t order by x", "delete from t where x = 1"];
    assert_eq!(last(&mut s, &script).await, "DELETE 1\n(T)\n");
    assert!(last(&mut s, &["fetch all from c"]).await.contains("22012"));
    last(&mut s, &["rollback"]).await;
}

#[tokio::test]
async fn a_savepoint_keeps_the_cursors_that_it_has_found() {
    let (_world, mut s) = world().await;
    let declare = "declare c cursor for select x from t order by x";
    let told = last(
        &mut s,
        &["begin", declare, "savepoint s", "insert into t values (4, 4)", "rollback to s", "fetch all c"],
    )
    .await;
    assert_eq!(told, "[x]\n1\n2\n3\nFETCH 3\n(T)\n");
    let told = last(
        &mut s,
        &[
            "rollback",
            "begin",
            declare,
            "fetch 1 c",
            "savepoint s",
            "fetch 1 c",
            "select 1 / 0",
            "rollback to s",
            "fetch all c",
        ],
    )
    .await;
    assert_eq!(told, "[x]\n3\nFETCH 1\n(T)\n", "where it stands is not undone");
    let told =
        last(&mut s, &["rollback", "begin", "savepoint s", declare, "rollback to s", "fetch all c"]).await;
    assert!(told.contains("34000"), "{told}");
    let told = last(&mut s, &["rollback", "begin", "savepoint s", declare, "release s", "fetch 1 c"]).await;
    assert_eq!(told, "[x]\n1\nFETCH 1\n(T)\n");
    let failing = "declare c cursor for select 1 / (2 - x) from t order by x";
    let told = last(
        &mut s,
        &["rollback", "begin", failing, "savepoint s", "fetch all c", "rollback to s", "fetch all c"],
    )
    .await;
    assert!(told.contains("55000: portal \"c\" cannot be run"), "{told}");
    last(&mut s, &["rollback"]).await;
}

#[tokio::test]
async fn a_field_is_not_dropped_under_a_cursor() {
    let (_world, mut s) = world().await;
    let function = "create function pair() returns pair language plpgsql as 'begin return (1, 2); end'";
    let declare = "declare c cursor for select (pair()).b";
    last(&mut s, &["create type pair as (a int, b int)", function]).await;
    let told =
        last(&mut s, &["begin", declare, "alter type pair drop attribute a, add attribute z int"]).await;
    assert!(told.contains("55006: cannot ALTER TYPE \"pair\""), "{told}");
    let renamed = "alter type pair rename attribute a to z";
    let told = last(&mut s, &["rollback", "begin", declare, renamed, "fetch c"]).await;
    assert_eq!(told, "[b]\n2\nFETCH 1\n(T)\n");
}

#[tokio::test]
async fn a_table_is_not_changed_under_a_cursor() {
    let (_world, mut s) = world().await;
    let declare = "declare c cursor for select * from t";
    for (change, what) in [
        ("truncate t", "TRUNCATE"),
        ("drop table t", "DROP TABLE"),
        ("alter table t add column z int", "ALTER TABLE"),
        ("create index on t (y)", "CREATE INDEX"),
    ] {
        for fetched in ["fetch 1 c", "fetch all c"] {
            let told = last(&mut s, &["begin", declare, fetched, change]).await;
            let says = format!("55006: cannot {what} \"t\" because it is being used by active queries");
            assert!(told.contains(&says), "{told}");
            last(&mut s, &["rollback"]).await;
        }
        let told = last(&mut s, &["begin", declare, "close c", change]).await;
        assert!(!told.contains("ERROR"), "{change}: {told}");
        last(&mut s, &["rollback"]).await;
    }
    let told = last(&mut s, &["begin", declare, "alter table t rename to u", "fetch 1 c"]).await;
    assert_eq!(told, "[x | y]\n1 | 1\nFETCH 1\n(T)\n");
    last(&mut s, &["rollback"]).await;
}

#[tokio::test]
async fn several_statements_have_a_cursor_between_them() {
    let (_world, mut s) = world().await;
    let told =
        last(&mut s, &["declare c cursor for select x from t order by x; fetch 2 c; move 1 c; fetch 1 c"])
            .await;
    assert_eq!(told, "DECLARE CURSOR\n[x]\n1\n2\nFETCH 2\nMOVE 1\n[x]\nFETCH 0\n");
    assert!(last(&mut s, &["declare c cursor for select 1"]).await.contains("25P01"));
    let told = last(
        &mut s,
        &[
            "begin",
            "declare c cursor with hold for select x from t",
            "commit",
            "select name, is_holdable, is_scrollable from pg_cursors",
        ],
    )
    .await;
    assert_eq!(told, "[name | is_holdable | is_scrollable]\nc | t | t\nSELECT 1\n");
    let told = last(&mut s, &["close c; select count(*) from pg_cursors"]).await;
    assert_eq!(told, "CLOSE CURSOR\n[count]\n0\nSELECT 1\n");
}

fn no_params() -> BindParams<'static> {
    BindParams { parameter_formats: &[], parameters: &[], result_formats: &[] }
}

#[tokio::test]
async fn a_portal_shows_no_write_from_after_its_bind() {
    let (world, mut s) = world().await;
    let update = "update t set y = 9 where x = 2";
    last(&mut s, &[&format!("prepare change as {update}")]).await;
    for level in ["serializable", "read committed"] {
        for query in ["select y from t where x = 2", "select max(y) from t where x < 3"] {
            for change in [update, "delete from t", "execute change", &format!("do 'begin {update}; end'")] {
                last(&mut s, &[&format!("begin isolation level {level}")]).await;
                s.parse("", query, &[]).await.unwrap();
                s.bind("p", "", no_params()).await.unwrap();
                assert!(last(&mut s, &[change]).await.ends_with("(T)\n"), "{change}");
                // The replay must start the portal before the write too.
                assert!(world.kv.wound(s.attempt_id().unwrap()));
                assert_eq!(last(&mut s, &["insert into t values (7, 7)"]).await, "INSERT 0 1\n(T)\n");
                let mut sink = TextSink::default();
                s.execute("p", 0, &mut sink).await.unwrap();
                assert_eq!(sink.out, "2\nSELECT 1\n", "{level}: {query}: {change}");
                last(&mut s, &["rollback"]).await;
            }
        }
    }
}

#[tokio::test]
async fn a_portal_of_a_pipeline_shows_no_write_from_after_its_bind() {
    let (_world, mut s) = world().await;
    for (name, sql) in [("read", "select sum(y) from t"), ("write", "update t set y = 0")] {
        s.parse("", sql, &[]).await.unwrap();
        s.bind(name, "", no_params()).await.unwrap();
    }
    let mut sink = TextSink::default();
    s.expect_sync(false);
    for name in ["write", "read"] {
        s.execute(name, 0, &mut sink).await.unwrap();
    }
    s.sync(&mut sink).await.unwrap();
    assert_eq!(sink.out, "UPDATE 3\n6\nSELECT 1\n");
}

#[tokio::test]
async fn a_portal_is_moved_before_it_is_executed() {
    let (_world, mut s) = world().await;
    last(&mut s, &["begin"]).await;
    s.parse("q", "select x from t order by x", &[]).await.unwrap();
    s.bind("p", "q", no_params()).await.unwrap();
    assert_eq!(last(&mut s, &["move 2 p"]).await, "MOVE 2\n(T)\n");
    let mut sink = TextSink::default();
    s.execute("p", 5, &mut sink).await.unwrap();
    assert_eq!(sink.out, "3\nSELECT 1\n");
    last(&mut s, &["rollback"]).await;
}

#[tokio::test]
async fn where_current_of_sees_where_the_protocol_has_moved_a_cursor() {
    let (_world, mut s) = world().await;
    last(&mut s, &["begin", "declare c cursor for select x from t order by x", "fetch c"]).await;
    s.execute("c", 1, &mut TextSink::default()).await.unwrap();
    let told = last(&mut s, &["delete from t where current of c returning x"]).await;
    assert_eq!(told, "[x]\n2\nDELETE 1\n(T)\n");
}

#[tokio::test]
async fn execute_has_the_result_of_what_it_names() {
    let (_world, mut s) = world().await;
    last(&mut s, &["prepare z as select x from t where x = 2"]).await;
    s.parse("", "execute z", &[]).await.unwrap();
    let rows = s.describe_statement("").unwrap().rows.expect("rows follow");
    assert_eq!(&*rows.fields[0].name, "x");
    s.bind("", "", no_params()).await.unwrap();
    let mut sink = TextSink::default();
    s.execute("", 0, &mut sink).await.unwrap();
    s.sync(&mut sink).await.unwrap();
    assert_eq!(sink.out, "2\nSELECT 1\n");
    let told = last(&mut s, &["prepare p (int) as select $1", "execute p (true)"]).await;
    assert!(
        told.contains("42804: parameter $1 of type boolean cannot be coerced to the expected type integer"),
        "{told}"
    );
}

#[tokio::test]
async fn what_a_batch_makes_it_may_name_later() {
    let (_world, mut s) = world().await;
    let batch = [
        "create table u (i int)",
        "alter table u add column j int",
        "create index on u (j)",
        "truncate u",
        "drop table u",
    ];
    for (at, sql) in batch.iter().enumerate() {
        s.parse(&at.to_string(), sql, &[]).await.unwrap();
        assert!(s.describe_statement(&at.to_string()).unwrap().rows.is_none());
    }
    let mut sink = TextSink::default();
    for at in 0..batch.len() {
        s.expect_sync(at + 1 == batch.len());
        s.bind("", &at.to_string(), no_params()).await.unwrap();
        s.execute("", 0, &mut sink).await.unwrap_or_else(|e| panic!("{}: {e}", batch[at]));
    }
    s.sync(&mut sink).await.unwrap();
    assert_eq!(sink.out, "CREATE TABLE\nALTER TABLE\nCREATE INDEX\nTRUNCATE TABLE\nDROP TABLE\n");
    // Together they are one transaction.
    for (at, sql) in ["create table u (i int)", "select 1 / 0"].iter().enumerate() {
        s.expect_sync(at == 1);
        let done = async {
            s.parse("", sql, &[]).await?;
            s.bind("", "", no_params()).await?;
            s.execute("", 0, &mut sink).await
        };
        assert_eq!(done.await.is_ok(), at == 0);
    }
    s.sync(&mut sink).await.unwrap();
    assert!(last(&mut s, &["select * from u"]).await.contains("42P01"));
}
