//! Whatever plan is chosen, and whether or not its pages are in memory, the answer is the same.

use std::collections::BTreeSet;

use meridian_sql_tests::{Cluster, ClusterKind, connect};
use tokio_postgres::{Client, SimpleQueryMessage};

const TABLES: &str = "
    CREATE TABLE head (id int PRIMARY KEY, day int, state text, tag char(4));
    CREATE TABLE line (head int, n int, part bigint, amount numeric(8, 2), PRIMARY KEY (head, n));
    CREATE TABLE part (id int PRIMARY KEY, size int);
    CREATE INDEX ON head (day); CREATE INDEX head_state ON head (state); CREATE INDEX ON line (part);
    INSERT INTO head SELECT i, i * 37 % 5003, CASE WHEN i % 1000 = 0 THEN 'open' ELSE 'done' END, nullif(i % 5, 0)
        FROM generate_series(1, 9000) i WHERE i % 11 > 0;
    INSERT INTO line SELECT i / 3, i % 3, nullif(i * 13 % 700, 5), i % 997 / 7.0 FROM generate_series(1, 30000) i WHERE i % 17 > 1;
    INSERT INTO part SELECT i, i % 50 FROM generate_series(1, 600) i";

const QUERIES: [&str; 11] = [
    "SELECT count(*), sum(amount), sum(day) FROM head h JOIN line l ON l.head = h.id AND l.n < h.day",
    "SELECT h.id, count(l.n) FROM head h LEFT JOIN line l ON l.head = h.id AND amount > 70 GROUP BY h.id ORDER BY h.id",
    "SELECT head, n, h.tag FROM line LEFT JOIN head h ON h.id = head ORDER BY head, n",
    "SELECT count(*) FROM head h WHERE NOT EXISTS (SELECT FROM line WHERE head = h.id AND amount < 100)",
    "SELECT count(*) FROM head h WHERE tag IN ('1', '3') AND id IN (SELECT head FROM line WHERE n = 2)",
    "SELECT h.id FROM head h JOIN line l ON l.head = h.id ORDER BY h.id DESC LIMIT 1",
    "SELECT day FROM head h JOIN line l ON l.head = h.id WHERE amount > 10 ORDER BY day LIMIT 20",
    "SELECT tag, sum(amount) FROM line l JOIN part p ON p.id = l.part JOIN head h ON h.id = l.head WHERE size < 9 GROUP BY 1 ORDER BY 1",
    "SELECT count(*) FROM line l JOIN head h ON h.day = l.head WHERE h.day BETWEEN 3000 AND 4000",
    "SELECT p.id, count(amount) FROM part p LEFT JOIN line l ON l.part = p.id GROUP BY 1 ORDER BY 1",
    "SELECT count(*) FROM part p WHERE size < (SELECT avg(amount) FROM line WHERE part = p.id) - 40",
];

const SWITCHES: [&str; 13] = [
    "",
    "seqscan",
    "indexscan",
    "hashjoin",
    "mergejoin",
    "nestloop",
    "hashjoin nestloop",
    "mergejoin nestloop",
    "join_order",
    "semi_join",
    "scalar_join",
    "join_filter mergejoin nestloop",
    "early_rows",
];

async fn rows(client: &Client, sql: &str) -> Vec<String> {
    let text = |message| match message {
        SimpleQueryMessage::Row(row) => {
            Some((0..row.len()).map(|at| row.get(at).unwrap_or("NULL")).collect::<Vec<_>>().join(" "))
        }
        _ => None,
    };
    client
        .simple_query(sql)
        .await
        .unwrap_or_else(|e| panic!("{sql}: {e:?}"))
        .into_iter()
        .filter_map(text)
        .collect()
}

async fn plan(client: &Client, sql: &str) -> String {
    rows(client, &format!("EXPLAIN {sql}")).await.join("\n")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn plans_change_no_answer() {
    let cluster = Cluster::start(ClusterKind::Demo, "plans").await;
    let client = connect(&cluster.url(1)).await.unwrap();
    client.batch_execute(TABLES).await.unwrap();
    client.batch_execute("ANALYZE").await.unwrap();
    let mut plans = BTreeSet::new();
    for query in QUERIES {
        let mut first = None;
        for switches in SWITCHES {
            let off: String =
                switches.split_whitespace().map(|way| format!("SET enable_{way} = off;")).collect();
            client.batch_execute(&format!("RESET ALL; SET result_cache = off; {off}")).await.unwrap();
            let (found, plan) = (rows(&client, query).await, plan(&client, query).await);
            assert!(
                *first.get_or_insert_with(|| found.clone()) == found,
                "{query}, without {switches}:\n{plan}"
            );
            plans.insert(plan);
        }
    }
    for operator in [
        "Merge Join",
        "Merge Left Join",
        "Merge Anti Join",
        "Hash Right Join",
        "Lookup Join",
        "GroupAggregate",
    ] {
        assert!(plans.iter().any(|plan| plan.contains(operator)), "no plan has a {operator}");
    }
    client.batch_execute("RESET ALL; SET result_cache = off").await.unwrap();
    assert!(!plan(&client, QUERIES[6]).await.contains("Sort"), "the first rows come by the index");

    let join = "SELECT count(*) FROM head h JOIN line l ON l.head = h.id";
    for (hint, operator) in
        [("HashJoin(h l)", "Hash Join"), ("NestLoop(l h)", "Lookup Join"), ("MergeJoin(h l)", "Merge Join")]
    {
        assert!(plan(&client, &format!("/*+ {hint} */ {join}")).await.contains(operator), "{hint}");
    }

    let by_state = "EXPLAIN SELECT day FROM head WHERE state = $1";
    let uses_index = async |state: &str| {
        let lines = client.query(by_state, &[&state]).await.unwrap();
        lines.iter().any(|line| line.get::<_, &str>(0).contains("head_state"))
    };
    assert!(uses_index("open").await && !uses_index("done").await, "each value has its plan");
    client.batch_execute("PREPARE days (text) AS SELECT day FROM head WHERE state = $1").await.unwrap();
    assert!(plan(&client, "EXECUTE days ('open')").await.contains("head_state"));
    assert!(!plan(&client, "(COSTS off) EXECUTE days ('done')").await.contains("head_state"));
    client.batch_execute("SET plan_cache_mode = force_generic_plan").await.unwrap();
    assert_eq!(uses_index("open").await, uses_index("done").await);

    // Scans keep a table's pages and their columns, which have to follow what happens to it.
    rows(&client, "SELECT sum(size) FROM part").await;
    let buffers = rows(&client, "EXPLAIN (ANALYZE, BUFFERS) SELECT sum(size) FROM part").await.join("\n");
    assert!(buffers.contains(" read=0"), "{buffers}");
    client
        .batch_execute("CREATE TYPE mood AS ENUM ('sad'); ALTER TABLE part ADD mood mood DEFAULT 'sad'")
        .await
        .unwrap();
    let all = "SELECT sum(size), min(mood::text) FROM part";
    for (change, answer) in [
        ("SELECT", "14700 sad"),
        ("UPDATE part SET size = size + 1 WHERE id = 300", "14701 sad"),
        ("ALTER TYPE mood RENAME VALUE 'sad' TO 'glad'", "14701 glad"),
        ("BEGIN; DELETE FROM part WHERE id = 49", "14652 glad"),
        ("ROLLBACK", "14701 glad"),
        ("TRUNCATE part", "NULL NULL"),
    ] {
        client.batch_execute(change).await.unwrap();
        for _ in 0..3 {
            assert_eq!(rows(&client, all).await, [answer], "after {change}");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn explain_tells_where_reads_have_gone() {
    let cluster = Cluster::start(ClusterKind::Demo, "traffic").await;
    let client = connect(&cluster.url(0)).await.unwrap();
    for statement in [
        "SET CLUSTER SETTING leaders.follow_clients = off",
        "CREATE TABLE t (id int PRIMARY KEY, body text, more text)",
        "INSERT INTO t SELECT n, repeat('x', 5000), repeat('x', 5000) FROM generate_series(1, 4) n",
        "SELECT meridian.split_at('t', 3)",
        "SELECT meridian.transfer_leader(shard, CASE table_name WHEN 't' THEN 2 ELSE 1 END) FROM meridian.shards",
    ] {
        client.batch_execute(statement).await.unwrap();
    }
    for (statement, traffic) in [
        ("SELECT body FROM t WHERE id = 1", "Shards: 1  From Other Nodes: 0kB"),
        ("SELECT body FROM t WHERE id = 4", "Shards: 1  From Other Nodes: 10kB"),
        ("UPDATE t SET body = body WHERE id IN (1, 3, 4)", "Shards: 2  From Other Nodes: 20kB"),
    ] {
        // A leader that has answered slowly counts as far away for a while, and the local replica reads instead.
        meridian_sql_tests::eventually(traffic, std::time::Duration::from_secs(120), || async {
            let told = plan(&client, &format!("(ANALYZE, BUFFERS) {statement}")).await;
            told.contains(traffic) && told.contains("Lock Time")
        })
        .await;
    }
}

/// TPC-H query 20 compares a few rows of one table with a correlated sum over a much larger one.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tpch_query_20_aggregates_once_and_only_the_joined_keys() {
    let cluster = Cluster::start(ClusterKind::Demo, "query-20").await;
    let client = connect(&cluster.url(0)).await.unwrap();
    let tables = "
        CREATE TABLE part (id int PRIMARY KEY, name text);
        CREATE TABLE stock (part int, supplier int, available int, PRIMARY KEY (part, supplier));
        CREATE TABLE line (id int PRIMARY KEY, part int, supplier int, quantity int);
        CREATE INDEX ON line (part, supplier);
        INSERT INTO part SELECT i, CASE i % 100 WHEN 0 THEN 'forest' ELSE 'navy' END FROM generate_series(1, 4000) i;
        INSERT INTO stock SELECT p, s, p * s % 17 FROM generate_series(1, 4000) p, generate_series(1, 4) s;
        INSERT INTO line SELECT i, i % 4000 + 1, i / 4000 % 4 + 1, i % 23 FROM generate_series(1, 28000) i";
    client.batch_execute(tables).await.unwrap();
    client.batch_execute("ANALYZE").await.unwrap();
    let query = "
        SELECT count(*) FROM stock s
        WHERE part IN (SELECT id FROM part WHERE name LIKE 'forest%')
          AND available > (SELECT 0.5 * sum(quantity) FROM line l WHERE l.part = s.part AND l.supplier = s.supplier)";
    let groups = async || -> u32 {
        assert_eq!(rows(&client, query).await, ["65"]);
        let plan = plan(&client, &format!("(ANALYZE, COSTS off) {query}")).await;
        assert!(!plan.contains("SubPlan"), "the subquery runs once per row:\n{plan}");
        let aggregate = plan.lines().find(|line| line.contains("HashAggregate")).expect(&plan);
        aggregate.split(' ').find_map(|word| word.strip_prefix("rows=")).expect(&plan).parse().unwrap()
    };
    // The join needs 160 groups. Its filter may let a few other keys through.
    let filtered = groups().await;
    assert!((160..800).contains(&filtered), "{filtered} groups were computed");
    client.batch_execute("SET enable_join_filter = off").await.unwrap();
    assert_eq!(groups().await, 16_000);

    let one_part = plan(&client, &format!("{query} AND part = 100")).await;
    assert!(one_part.contains("SubPlan"), "four lookups cost less than a scan:\n{one_part}");
}
