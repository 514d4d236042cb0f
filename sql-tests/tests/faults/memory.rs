//! Statements that would take a node's memory or its threads.

use std::time::Duration;

use meridian_sql_tests::{Cluster, connect, eventually};
use tokio_postgres::{Client, SimpleQueryMessage};

/// The first value of the last row, or the SQLSTATE.
async fn ask(client: &Client, sql: &str) -> String {
    let value = |message: &SimpleQueryMessage| match message {
        SimpleQueryMessage::Row(row) => row.get(0).map(str::to_owned),
        _ => None,
    };
    match client.simple_query(sql).await {
        Ok(messages) => messages.iter().rev().find_map(value).unwrap_or_default(),
        Err(error) => error.code().unwrap().code().to_owned(),
    }
}

/// Sources of 500 rows `(g, t)` of a megabyte each, and whether they stream. The others may end with 53200.
const SOURCES: &[(&str, bool)] = &[
    ("SELECT g, repeat(chr(65 + g % 20), 1000000) FROM numbers", true),
    ("SELECT g, (SELECT t FROM one) || g FROM numbers", true),
    ("SELECT g, CASE WHEN g > 0 THEN (SELECT t FROM one) END FROM numbers", true),
    ("SELECT g, concat(g::text::char(1000000)) FROM numbers", true),
    ("SELECT g, t FROM added", true),
    ("SELECT g, t FROM numbers, one", true),
    ("SELECT g, t FROM numbers LEFT JOIN one ON id = least(g, 1)", true),
    ("SELECT g, t FROM one FULL JOIN numbers ON id = least(g, 1)", true),
    ("SELECT g, t FROM one JOIN numbers ON t > g::text", true),
    ("SELECT g, t FROM one, generate_series(id, 500) g", true),
    ("SELECT g, wide(g) FROM numbers", false),
    ("SELECT g, (SELECT t || g FROM one) FROM numbers", false),
    ("SELECT g, first_value(t) OVER (ORDER BY g) FROM numbers LEFT JOIN one ON id = g", false),
];

const CONSUMERS: &[&str] = &[
    "SELECT count(nullif(octet_length(t), 0)) FROM ($) s (g, t)",
    "SELECT count(*) FROM ($ OFFSET 0) s (g, t) WHERE t > g::text OR g > 0",
];

/// Statements whose values outgrow any memory, with their outcomes.
const GROWING: &[(&str, &str)] = &[
    ("SELECT generate_series(1, 1000000000) LIMIT 2", "2"),
    ("SELECT count(*) FROM cells WHERE a = ANY (many()) AND b = ANY (many()) AND c = ANY (many())", "1"),
    ("SELECT length(replace(t, 'x', left(t, 900))) FROM one", "53200"),
    ("DO $$ DECLARE t text := 'x'; BEGIN FOR i IN 1..30 LOOP t := t || t; END LOOP; END $$", "53200"),
    ("DO $$ DECLARE a text[]; BEGIN FOR i IN 1..500 LOOP a := a || wide(i); END LOOP; END $$", "53200"),
    ("DO $$ DECLARE a int[] := '{1}'; BEGIN a[50000000] := 1; END $$", "53200"),
    ("SELECT deep(400)", "53200"),
    ("DO $$ BEGIN PERFORM deep(400); EXCEPTION WHEN out_of_memory THEN NULL; END $$", ""),
];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn wide_rows_stay_near_the_limit_of_their_statement() {
    let cluster = Cluster::start_with("wide-rows", &["--memory-mb", "4096"]).await;
    let client = connect(&cluster.url(0)).await.unwrap();
    let setup = "CREATE TABLE numbers AS SELECT g FROM generate_series(1, 500) g;
        CREATE TABLE added AS SELECT g FROM numbers;
        CREATE TABLE one (id int PRIMARY KEY, t text);
        INSERT INTO one VALUES (1, repeat('x', 1000000));
        CREATE TABLE cells (a int, b int, c int, PRIMARY KEY (a, b, c));
        INSERT INTO cells VALUES (1, 1, 1);
        CREATE FUNCTION many() RETURNS int[] IMMUTABLE RETURN 'MANY'::int[];
        CREATE FUNCTION wide(g int) RETURNS text LANGUAGE plpgsql AS $$ BEGIN RETURN repeat('x', 1000000 + g); END $$;
        CREATE FUNCTION deep(n int) RETURNS int LANGUAGE plpgsql AS $$ DECLARE t text := repeat('x', 3000000 + n);
            BEGIN IF n = 0 THEN RETURN 0; END IF; RETURN deep(n - 1); END $$;
        SET statement_memory_limit = '16MB'";
    let many: std::collections::BTreeSet<u32> = (0..400).collect();
    client.batch_execute(&setup.replace("MANY", &format!("{many:?}"))).await.unwrap();
    client.batch_execute("ALTER TABLE added ADD t text DEFAULT repeat('x', 1000000)").await.unwrap();
    let bounded = async |sql: &str| {
        cluster.take_peak_memory(0);
        let before = cluster.take_peak_memory(0);
        let found = ask(&client, sql).await;
        let grown = cluster.take_peak_memory(0).saturating_sub(before);
        assert!(grown < 300, "{sql} took {grown} MB");
        found
    };
    for (source, streams) in SOURCES {
        for sql in CONSUMERS.iter().map(|consumer| consumer.replace('$', source)) {
            let found = bounded(&sql).await;
            assert!(found == "500" || (found == "53200" && !streams), "{sql} gave {found}");
        }
    }
    for (sql, right) in GROWING {
        assert_eq!(bounded(sql).await, *right, "{sql}");
    }
    // Each level doubles the quotes of the text that is sent.
    assert_eq!(bounded(&format!("SELECT {}'a b'{}", "ROW(".repeat(30), ")".repeat(30))).await, "53200");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn memory_that_sessions_keep_is_counted_and_comes_back() {
    let cluster = Cluster::start_with("kept-memory", &["--memory-mb", "768"]).await;
    let accounted = || cluster.metric(0, "meridian_memory_accounted_bytes").unwrap() >> 20;
    let rows = "SELECT repeat(g::text, 1000000) FROM generate_series(1, 3) g";
    // Compressed, these rows would take next to nothing.
    let uncompressed =
        "CREATE TEMP TABLE IF NOT EXISTS own (t text); ALTER TABLE own ALTER t SET STORAGE EXTERNAL";
    let table = "CREATE TABLE t (t text); ALTER TABLE t ALTER t SET STORAGE EXTERNAL";
    assert_eq!(ask(&connect(&cluster.url(0)).await.unwrap(), table).await, "");
    // Each step keeps less than a short statement may have. Pending writes would go to the shards before they fill the node.
    for (step, fills) in [
        (format!("DECLARE c# CURSOR WITH HOLD FOR {rows}"), true),
        (format!("DECLARE c# CURSOR FOR {rows}; MOVE c#"), true),
        (format!("{uncompressed}; INSERT INTO own {rows}"), true),
        (format!("PREPARE p# AS SELECT '{}'", "x".repeat(200_000)), true),
        (format!("INSERT INTO t {rows}"), false),
    ] {
        let (client, shown) = (connect(&cluster.url(0)).await.unwrap(), &step[..30]);
        assert_eq!(ask(&client, &format!("BEGIN; {}", step.replace('#', ""))).await, "");
        assert!(accounted() > 0, "{shown}");
        if fills {
            let mut found = String::new();
            for number in 0..300 {
                found = ask(&client, &step.replace('#', &number.to_string())).await;
                if !found.is_empty() {
                    break;
                }
            }
            assert_eq!(found, "53200", "{shown}");
        }
        assert_eq!(ask(&client, "ROLLBACK; SELECT 1").await, "1");
        drop(client);
        eventually("the account is empty", Duration::from_secs(30), || async { accounted() == 0 }).await;
    }
    assert!(cluster.take_peak_memory(0) < 768);
}

/// Each statement would compute for hours, so the test ends only if other sessions are served and cancellations are heeded.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn endless_computations_leave_others_alone_and_can_be_stopped() {
    let cluster = Cluster::start_with("endless", &["--memory-mb", "2048"]).await;
    let (client, other) = (connect(&cluster.url(0)).await.unwrap(), connect(&cluster.url(0)).await.unwrap());
    let setup = "CREATE EXTENSION pgcrypto; CREATE TABLE t (id int PRIMARY KEY);
        CREATE FUNCTION tree(n int) RETURNS int LANGUAGE plpgsql
            AS $$ BEGIN IF n = 0 THEN RETURN 0; END IF; RETURN tree(n - 1) + tree(n - 1); END $$";
    client.batch_execute(setup).await.unwrap();
    let pid = ask(&client, "SELECT pg_backend_pid()").await;
    let cancel = format!(
        "SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE pid = {pid} AND state = 'active'
         AND query_start < now() - interval '100 ms'"
    );
    let endless = [
        "SELECT crypt('word', gen_salt('bf', 31))",
        "DO $$ DECLARE t text := crypt('word', gen_salt('bf', 31)); BEGIN END $$",
        "SELECT repeat('a', 1000000) LIKE '%_' || repeat('a', 500000) || 'b'",
        "INSERT INTO t VALUES (length(translate(repeat('a', 1000000), repeat('b', 1000000), '')))",
        "SELECT array_fill(0, '{500000}') || 1 @> array_fill(1, '{500000}')",
        "SELECT tree(60)",
    ];
    for sql in endless {
        let cancels =
            eventually(sql, Duration::from_secs(60), || async { ask(&other, &cancel).await == "t" });
        assert_eq!(tokio::join!(ask(&client, sql), cancels).0, "57014", "{sql}");
    }
    client.batch_execute("SET statement_timeout = 20").await.unwrap();
    for sql in endless {
        assert_eq!(ask(&client, sql).await, "57014", "{sql}");
    }
    // Parse plans and runs nothing, so only the planner can notice the timeout.
    let joins: String = (1..490).map(|n| format!(" JOIN t t{n} ON t{n}.id = t{}.id", n - 1)).collect();
    for sql in [format!("SELECT 1 FROM t t0{joins}"), ["SELECT id FROM t"; 1900].join(" UNION ")] {
        assert_eq!(client.prepare(&sql).await.unwrap_err().code().unwrap().code(), "57014");
    }
    // The parser searches the earlier tokens for each item. The timeout leaves the lexer time to finish.
    client.batch_execute("SET statement_timeout = '2s'").await.unwrap();
    for (start, item) in [("VALUES", "(t.*)"), ("SELECT", "t.*"), ("SELECT", "1 PRECEDING")] {
        let sql = format!("{start} {}", vec![item; 150_000].join(", "));
        let found = tokio::time::timeout(Duration::from_secs(30), ask(&client, &sql)).await;
        assert_eq!(found.expect(item), "57014", "{item}");
    }
}
