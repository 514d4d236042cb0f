//! A table with inverted indexes beside one without: whatever is done to both, they answer alike.

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{Rng, SeedableRng};

use super::jobs::{table, versions};
use super::{World, run_block};
use meridian_session::Session;

fn pick<'t>(rng: &mut StdRng, of: &[&'t str]) -> &'t str {
    of.choose(rng).expect("there is a choice")
}

fn document(rng: &mut StdRng, depth: u32) -> String {
    let scalars = ["1", "2.0", "2", "-1e2", "\"a\"", "\"b c\"", "null", "true", "false", "{}", "[]"];
    match rng.random_range(0..if depth > 2 { 1 } else { 4 }) {
        0 => pick(rng, &scalars).to_owned(),
        1 => {
            let items: Vec<String> = (0..rng.random_range(0..4)).map(|_| document(rng, depth + 1)).collect();
            format!("[{}]", items.join(","))
        }
        _ => {
            let mut member =
                |_| format!("\"{}\":{}", pick(rng, &["a", "b", "k", "tag"]), document(rng, depth + 1));
            let members: Vec<String> = (0..3).map(&mut member).collect();
            format!("{{{}}}", members.join(","))
        }
    }
}

fn array(rng: &mut StdRng) -> String {
    let items: Vec<&str> =
        (0..rng.random_range(0..5)).map(|_| pick(rng, &["1", "2", "3", "4", "5", "NULL"])).collect();
    format!("'{{{}}}'", items.join(","))
}

/// Statements that change rows, `#` in the place of the table.
fn change(rng: &mut StdRng) -> String {
    let (id, doc, nums) = (rng.random_range(1..80), document(rng, 0), array(rng));
    match rng.random_range(0..10) {
        0..=3 => format!("INSERT INTO # VALUES ({id}, '{doc}', {nums})"),
        4 => format!(
            "INSERT INTO # VALUES ({id}, '{doc}', {nums}) ON CONFLICT (id) DO UPDATE SET doc = excluded.doc"
        ),
        5 => format!("UPDATE # SET doc = '{doc}' WHERE id = {id}"),
        6 => format!("UPDATE # SET nums = nums || 7 WHERE nums @> {nums} AND cardinality(nums) < 9"),
        7 => format!("UPDATE # SET id = id + 100, doc = NULL WHERE id = {id}"),
        8 => format!("DELETE FROM # WHERE doc @> '{doc}' AND id % 3 = 0"),
        _ => format!("DELETE FROM # WHERE id = {id}"),
    }
}

/// Questions that indexes may answer.
fn questions(rng: &mut StdRng) -> Vec<String> {
    let (doc, other, nums, n) = (document(rng, 1), document(rng, 1), array(rng), rng.random_range(1..6));
    let key = pick(rng, &["a", "b", "k", "tag"]);
    let conditions = [
        format!("doc @> '{doc}'"),
        format!("doc @> '{doc}' OR doc @> '{other}'"),
        format!("doc @> '{{\"{key}\": {n}}}' AND nums && {nums}"),
        format!("doc ? '{key}' AND NOT doc @> '{doc}'"),
        format!("doc ?| '{{{key},a}}'"),
        format!("doc ?& '{{{key},b}}'"),
        format!("doc @? '$.{key}.a'"),
        format!("doc @? 'strict $.{key}[*] ? (@ == {n})'"),
        format!("doc @@ '$.{key} == {n} || $.**.a == \"a\"'"),
        format!("doc @? '$.{key} ? (@ starts with \"b\")'"),
        format!("doc -> '{key}' @> '{other}'"),
        format!("nums @> {nums}"),
        format!("nums <@ {nums}"),
        format!("nums = {nums}"),
        format!("{n} = ANY (nums) AND id > 20"),
    ];
    let questions = conditions.iter().map(|c| format!("SELECT id FROM # WHERE {c} ORDER BY id"));
    let limited = format!("SELECT id, doc FROM # WHERE {} ORDER BY id LIMIT 2", conditions[0]);
    let joined =
        "SELECT x.id, count(*) FROM # x JOIN # y ON y.doc @> x.doc WHERE x.id < 20 GROUP BY x.id ORDER BY 1";
    questions.chain([limited, joined.to_owned()]).collect()
}

async fn run(session: &mut Session, sql: &str, table: &str) -> String {
    run_block(session, &sql.replace('#', table)).await
}

#[tokio::test]
async fn inverted_indexes_change_no_answer() {
    let indexes = [
        "CREATE INDEX r_doc ON # USING gin (doc)",
        "CREATE INDEX r_nums ON # USING gin (nums)",
        "CREATE INDEX r_path ON # USING gin (doc jsonb_path_ops)",
        "CREATE INDEX r_some ON # USING gin (nums, doc) WHERE id > 20",
        "CREATE INDEX r_in ON # USING gin ((doc -> 'a'))",
    ];
    let mut found = 0;
    for seed in 0..5 {
        let mut rng = StdRng::seed_from_u64(seed);
        let world = World::new().await;
        let mut session = world.session().await;
        for table in ["bare", "rich"] {
            let sql = "CREATE TABLE # (id int PRIMARY KEY, doc jsonb, nums int[])";
            assert_eq!(run(&mut session, sql, table).await, "CREATE TABLE\n");
        }
        for round in 0..300 {
            if round % 40 == 0 {
                let index = indexes[(seed as usize + round / 40) % indexes.len()];
                let made = run(&mut session, &index.replace("INDEX", "INDEX IF NOT EXISTS"), "rich").await;
                assert!(!made.contains("ERROR"), "seed {seed}: {index}: {made}");
            }
            let sql = change(&mut rng);
            let plain = run(&mut session, &sql, "bare").await;
            let indexed = run(&mut session, &sql, "rich").await;
            assert_eq!(plain.replace("bare", "rich"), indexed, "seed {seed}: {sql}");
            if round % 15 == 14 {
                for sql in questions(&mut rng) {
                    let plain = run(&mut session, &sql, "bare").await;
                    let indexed = run(&mut session, &sql, "rich").await;
                    assert_eq!(plain, indexed, "seed {seed}: {sql}");
                    found += plain.lines().count() - 2;
                }
            }
        }
        let checked = run(&mut session, "SELECT meridian.check_table('#')", "rich").await;
        assert!(checked.contains("\nt\n") && !checked.contains("ERROR"), "seed {seed}: {checked}");
    }
    assert!(found > 1_000, "the questions found {found} rows");
}

/// Lists of lexemes that begin alike are put together, long and short ones.
#[tokio::test]
async fn an_index_of_words_changes_no_answer() {
    let mut rng = StdRng::seed_from_u64(1);
    let world = World::new().await;
    let mut session = world.session().await;
    for table in ["bare", "rich"] {
        let sql = "CREATE TABLE # (id int PRIMARY KEY, words tsvector); INSERT INTO # \
                   SELECT g, to_tsvector('simple', 'all w' || g % 7 || ' w' || g % 300 || ' x' || g % 2 || ' end') \
                   FROM generate_series(1, 3000) g";
        assert!(!run(&mut session, sql, table).await.contains("ERROR"));
    }
    let made = run(&mut session, "CREATE INDEX ON # USING gin (words)", "rich").await;
    assert!(!made.contains("ERROR"), "{made}");
    let plan = run(&mut session, "EXPLAIN SELECT id FROM # WHERE words @@ 'w1'", "rich").await;
    assert!(plan.contains("Inverted Index Scan"), "{plan}");
    for _ in 0..40 {
        let mut word = || pick(&mut rng, &["w1", "w22", "w2:*", "x0", "x:*", "all", "!w3", "none", "end:B"]);
        let query = format!("{} & ({} | {}) | {} <-> {}", word(), word(), word(), word(), word());
        let sql = format!("SELECT count(*), min(id), sum(id) FROM # WHERE words @@ '{query}'");
        let (plain, indexed) = (run(&mut session, &sql, "bare").await, run(&mut session, &sql, "rich").await);
        assert_eq!(plain, indexed, "{sql}");
    }
}

#[tokio::test]
async fn an_update_writes_the_tokens_that_differ() {
    let world = World::new().await;
    let mut session = world.session().await;
    let made = run_block(
        &mut session,
        "CREATE TABLE t (id int PRIMARY KEY, doc jsonb); CREATE INDEX ON t USING gin (doc); \
         INSERT INTO t VALUES (1, '{\"a\": 1, \"b\": 2, \"c\": [3, 4, 5]}')",
    )
    .await;
    assert!(!made.contains("ERROR"), "{made}");
    let storage = table(&world, "t").await.storage;
    let before = versions(&world, storage);
    let changed = run_block(&mut session, "UPDATE t SET doc = jsonb_set(doc, '{a}', '9')").await;
    assert!(changed.contains("UPDATE 1"), "{changed}");
    assert_eq!(versions(&world, storage), before + 3, "the row, one entry that goes, and one that comes");
}

/// A row that comes to have what a transaction has looked for makes it fail, whether it is new or was changed.
#[tokio::test]
async fn what_was_not_found_is_proved_at_the_commit() {
    for write in [
        "INSERT INTO t VALUES (3, '{\"tag\": \"red\"}')",
        "UPDATE t SET doc = '{\"tag\": \"red\"}' WHERE id = 1",
        // The same tokens, put together in another way.
        "UPDATE t SET doc = '{\"tag\": \"red\", \"name\": \"old\"}' WHERE id = 2",
    ] {
        let world = World::new().await;
        let (mut a, mut b) = (world.session().await, world.session().await);
        let made = run_block(
            &mut a,
            "CREATE TABLE t (id int PRIMARY KEY, doc jsonb); CREATE INDEX t_doc ON t USING gin (doc); \
             INSERT INTO t VALUES (1, '{}'), (2, '{\"tag\": \"old\", \"name\": \"red\"}')",
        )
        .await;
        assert!(!made.contains("ERROR"), "{made}");
        let search = "SELECT id FROM t WHERE doc @> '{\"tag\": \"red\"}'";
        let plan = run_block(&mut a, &format!("EXPLAIN {search}")).await;
        assert!(plan.contains("Inverted Index Scan on t using t_doc"), "{plan}");
        let begun = run_block(&mut a, "BEGIN ISOLATION LEVEL SERIALIZABLE").await;
        assert!(!begun.contains("ERROR"), "{begun}");
        let found = run_block(&mut a, search).await;
        assert!(found.starts_with("[id]\nSELECT 0\n"), "{found}");
        let written = run_block(&mut b, write).await;
        assert!(!written.contains("ERROR"), "{written}");
        let ended = run_block(&mut a, "INSERT INTO t VALUES (4, '{}'); COMMIT").await;
        assert!(ended.contains("ERROR 40001"), "{write}: {ended}");
    }
}
