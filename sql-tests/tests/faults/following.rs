//! A standby gets every kind of write: by its first copy, by rounds, and after it was away.

use std::time::Duration;

use meridian_sql_tests::{Sites, connect, eventually};

const EAST: usize = Sites::EAST;
const WEST: usize = Sites::WEST;

/// Every statement here can be repeated, since an overloaded machine may leave its outcome open.
async fn run(sites: &Sites, site: usize, statements: &[&str]) {
    for statement in statements {
        sites.execute(site, statement).await;
    }
}

async fn await_true(sites: &Sites, site: usize, query: &str) {
    eventually(query, Duration::from_secs(120), || async {
        let Ok(client) = connect(&sites.url(site, 0)).await else { return false };
        client.query_one(query, &[]).await.is_ok_and(|row| row.get::<_, Option<bool>>(0) == Some(true))
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_standby_equals_its_primary_and_a_rejoin_saves_the_lost_rows() {
    let sites = Sites::start("following", 1).await;
    let before = [
        "SET CLUSTER SETTING schema_changes.small_table_rows = 0",
        "CREATE TABLE IF NOT EXISTS t (id int PRIMARY KEY, n int, pad text)",
        "CREATE TABLE IF NOT EXISTS gone AS SELECT 1 AS one",
        // More than one page.
        "INSERT INTO t SELECT i, i, repeat(md5(i::text), 30) FROM generate_series(1, 3000) i ON CONFLICT DO NOTHING",
    ];
    run(&sites, EAST, &before).await;
    sites.pair().await;
    let followed = [
        "UPDATE t SET n = -id WHERE id <= 1000",
        "DELETE FROM t WHERE id > 2500",
        "CREATE INDEX IF NOT EXISTS by_n ON t (n)",
        "DROP TABLE IF EXISTS gone",
    ];
    run(&sites, EAST, &followed).await;
    await_true(&sites, WEST, "SELECT to_regclass('gone') IS NULL AND count(*) = 1000 FROM t WHERE n < 0")
        .await;
    sites.insist(EAST, &["standby", "check"]).await;

    sites.kill(WEST);
    run(&sites, EAST, &["CREATE INDEX IF NOT EXISTS by_sum ON t ((id + n))", "DELETE FROM t WHERE id = 1"])
        .await;
    sites.restart(WEST);
    await_true(&sites, WEST, "SELECT count(*) = 999 FROM t WHERE id + n = 0").await;
    sites.insist(WEST, &["standby", "check"]).await;

    sites.kill(WEST);
    let lost =
        ["INSERT INTO t VALUES (0, NULL, 'lost') ON CONFLICT DO NOTHING", "DELETE FROM t WHERE id = 2"];
    run(&sites, EAST, &lost).await;
    sites.kill(EAST);
    sites.restart(WEST);
    sites.insist(WEST, &["standby", "promote", "--yes"]).await;
    sites.restart(EAST);
    let folder = sites.data().join("lost");
    std::fs::create_dir(&folder).unwrap();
    sites.insist(EAST, &["standby", "rejoin", "--lost-into", &format!("file://{}", folder.display())]).await;
    let files = std::fs::read_dir(folder).unwrap();
    let text: String = files.map(|file| std::fs::read_to_string(file.unwrap().path()).unwrap()).collect();
    let lines = text.lines().map(|line| serde_json::from_str::<serde_json::Value>(line).unwrap());
    let rows: Vec<String> = lines
        .filter(|line| line["table"] == "defaultdb.public.t")
        .map(|line| format!("{} {} {}", line["change"], line["row"]["id"], line["row"]["n"]))
        .collect();
    assert_eq!(rows, [r#""write" "0" null"#, r#""delete" "2" "-2""#], "{text}");
    await_true(&sites, EAST, "SELECT min(id) = 2 FROM t").await;
    sites.insist(EAST, &["standby", "check"]).await;
}
