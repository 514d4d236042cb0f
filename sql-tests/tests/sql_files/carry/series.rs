//! M-2 on seeded series of changes beside one open transaction. The rows must be those that the series gives after the
//! transaction's commit.

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{Rng, SeedableRng};

use super::{Cases, DROP, ask, run, seeds};

const WORK: [&str; 7] = [
    "UPDATE t SET a = 7 WHERE id = 5",
    "INSERT INTO t VALUES (6, 8)",
    "DELETE FROM t WHERE id = 2",
    "UPDATE t SET id = 9 WHERE id = 3",
    "DELETE FROM t WHERE id = 4; INSERT INTO t VALUES (4, 40)",
    "SELECT FROM t WHERE id = 1 FOR SHARE",
    "SAVEPOINT s; UPDATE t SET a = a + 100; ROLLBACK TO s",
];

/// These wait for no writer. They are valid in any order, each once, also among the others.
const HARMLESS: [&str; 6] = [
    "ALTER TABLE t ALTER a TYPE numeric",
    "ALTER TABLE t ALTER id TYPE bigint",
    "ALTER TABLE t ADD CHECK (a > 0)",
    "ALTER TABLE t ALTER a SET NOT NULL",
    "CREATE UNIQUE INDEX ON t (a)",
    "CREATE INDEX ON t ((a + id)) WHERE a > 4",
];

const WAITING: [&str; 6] = [
    "ALTER TABLE t ALTER a TYPE numeric USING a * 10",
    "ALTER TABLE t ALTER a TYPE bigint USING a + 1",
    "ALTER TABLE t ALTER id TYPE int USING 100 - id",
    "ALTER TABLE t DROP CONSTRAINT t_pkey, ADD PRIMARY KEY (a, id)",
    "ALTER TABLE t ADD more int NOT NULL DEFAULT 3",
    DROP,
];

const ROWS: &str = "SELECT string_agg(t::text, ' ' ORDER BY id) FROM t";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_transaction_outlives_random_series_of_changes() {
    let mut cases = Cases::start("carry-random-series").await;
    for seed in 0..20 * seeds() {
        let mut rng = StdRng::seed_from_u64(seed);
        let work = WORK.choose_multiple(&mut rng, 3).copied().collect::<Vec<_>>().join("; ");
        let changes: Vec<&str> = [HARMLESS, WAITING].concat().choose_multiple(&mut rng, 4).copied().collect();
        cases.begin("", &format!("{work}; COMMIT")).await;
        for change in &changes {
            run(&cases.tool, change).await;
        }
        let wanted = ask(&cases.other, ROWS).await;

        cases.begin("", &work).await;
        cases.case = format!("seed {seed}, {work} beside {changes:?}");
        let mut sent = Vec::new();
        for change in &changes {
            let (begin, end) = if rng.random() { ("BEGIN;", "; COMMIT") } else { ("", "") };
            sent.push(format!("{begin} {change} {end}"));
        }
        let harmless = changes.iter().take_while(|change| HARMLESS.contains(change)).count();
        for change in &sent[..harmless] {
            run(&cases.tool, change).await;
            // A statement carries the transaction over a part of the series.
            if rng.random_bool(0.25) {
                cases.app("SELECT FROM t", "").await;
            }
        }
        cases.end_beside(&sent[harmless..], "COMMIT", "").await;
        cases.commit(ROWS, &wanted).await;
    }
    cases.end();
}
