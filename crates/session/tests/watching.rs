//! What a node tells of its sessions: to its console, and about the parts of latencies.

use super::{World, run_block};

#[tokio::test]
async fn the_node_asks_unseen() {
    let world = World::new().await;
    let mut root = world.session().await;
    run_block(&mut root, "create table t (x int primary key); insert into t values (1), (2)").await;
    let ask = async |sql: &str| world.factory.ask(sql).await;
    let json = ask("SELECT x, array[x] AS list, '<b>' AS \"<i>\", null AS none FROM public.t ORDER BY x")
        .await
        .unwrap();
    let row = |x| format!("{{\"x\":{x},\"list\":[{x}],\"\\u003ci>\":\"\\u003cb>\",\"none\":null}}");
    let columns = "\"x\",\"list\",\"\\u003ci>\",\"none\"";
    assert_eq!(json, format!("{{\"columns\":[{columns}],\"rows\":[{},\n{}]}}", row(1), row(2)));
    let none = ask("SELECT x FROM public.t WHERE x = 3").await.unwrap();
    assert_eq!(none, "{\"columns\":[\"x\"],\"rows\":[]}");
    assert!(ask("SELECT x FROM t").await.is_err(), "no user's schema is on the node's search path");
    let sessions = ask("SELECT count(*) AS n FROM meridian.sessions").await.unwrap();
    assert!(sessions.contains("{\"n\":1}"), "{sessions}");
    let own = ask("SELECT count(*) AS n FROM meridian.statements WHERE statement LIKE '%sessions%'").await;
    assert!(own.unwrap().contains("{\"n\":0}"), "what the node asks is not counted");
}

#[tokio::test]
async fn superusers_and_members_of_pg_monitor_may_watch() {
    let world = World::new().await;
    let mut root = world.session().await;
    for sql in ["create user ann password 'x'", "create user bob", "grant pg_monitor to ann"] {
        run_block(&mut root, sql).await;
    }
    run_block(&mut root, "create role nobody nologin password 'x'").await;
    let may = ["root", "ann", "bob", "carl"].map(|user| world.factory.may_watch(user));
    assert_eq!(may, [true, true, false, false]);
    assert!(world.factory.verifier("ann").await.is_some_and(|v| v.starts_with("SCRAM-SHA-256$")));
    for user in ["bob", "carl", "nobody"] {
        assert_eq!(world.factory.verifier(user).await, None, "{user}");
    }
}

#[tokio::test]
async fn a_commit_is_a_part_of_its_statement_or_of_commit() {
    let world = World::new().await;
    let mut root = world.session().await;
    run_block(&mut root, "create table t (x int primary key)").await;
    for sql in ["insert into t values (1)", "begin", "delete from t where x = 1", "commit", "select x from t"]
    {
        run_block(&mut root, sql).await;
    }
    let parts =
        "SELECT statement, executions, replication_seconds > 0 AS commits, plan_seconds > 0 AS planned
                 FROM meridian.statements WHERE statement ~* '^(insert|delete|commit|select x)' ORDER BY 1";
    let json = world.factory.ask(parts).await.unwrap();
    let row = |statement: &str, commits: bool, planned: bool| {
        format!(
            "{{\"statement\":\"{statement}\",\"executions\":1,\"commits\":{commits},\"planned\":{planned}}}"
        )
    };
    let rows = [
        row("COMMIT", true, false),
        row("delete from t where x = _", false, true),
        row("insert into t values (_)", true, true),
        row("select x from t", false, true),
    ];
    assert!(json.ends_with(&format!("[{}]}}", rows.join(",\n"))), "{json}");
    let view = "SELECT query, calls, plans FROM pg_stat_statements WHERE query ~ '^delete'";
    let json = world.factory.ask(view).await.unwrap();
    assert!(json.contains("\"calls\":1,"), "{json}");
}
