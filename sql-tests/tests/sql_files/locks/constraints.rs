//! The waits between two writers under a deferred key or an exclusion constraint.

use std::sync::Arc;

use meridian_sql_tests::Cluster;
use tokio_postgres::{Client, Error};

use super::{cluster, send, session, waits_for};

const BEGIN: &str = "BEGIN ISOLATION LEVEL READ COMMITTED";

/// Two sessions at one node, so that their ages are of one clock. No retry hides a lost lock.
struct Pair {
    _cluster: Cluster,
    admin: Client,
    first: (Arc<Client>, i32),
    second: (Arc<Client>, i32),
}

fn state(outcome: Result<(), Error>) -> String {
    outcome.err().map(|error| error.code().unwrap().code().to_owned()).unwrap_or_default()
}

impl Pair {
    async fn start(name: &str) -> Pair {
        let (cluster, admin) = cluster(name).await;
        let (first, second) = (session(&cluster, 1).await, session(&cluster, 1).await);
        for (client, _) in [&first, &second] {
            client.batch_execute("SET lock_timeout = '60s'; SET transparent_retries = off").await.unwrap();
        }
        Pair { _cluster: cluster, admin, first, second }
    }

    async fn create(&self, columns: &str) {
        self.admin.batch_execute("DROP TABLE IF EXISTS x").await.unwrap();
        self.admin.batch_execute(&format!("CREATE TABLE x ({columns})")).await.unwrap();
    }

    /// Empties the table. The first session then writes `held`, and the second begins.
    async fn begin(&self, held: &str) {
        self.admin.batch_execute("DELETE FROM x").await.unwrap();
        self.first.0.batch_execute(&format!("{BEGIN}; {held}")).await.unwrap();
        self.second.0.batch_execute(BEGIN).await.unwrap();
    }

    /// The SQLSTATE of the second session's `sql`, which must wait until the first ends by `end`.
    async fn after_wait(&self, sql: &'static str, end: &str) -> String {
        let waiting = send(&self.second.0, sql);
        waits_for(&self.admin, self.second.1, self.first.1).await;
        self.first.0.batch_execute(end).await.unwrap();
        let outcome = state(waiting.await.unwrap());
        self.second.0.batch_execute("COMMIT").await.unwrap();
        outcome
    }

    /// The second session's `rival` waits for `held`, and fails only if that commits. `free` waits for nothing.
    async fn assert_excludes(&self, held: &str, rival: &'static str, free: &str) {
        for (end, wanted) in [("COMMIT", "23P01"), ("ROLLBACK", "")] {
            self.begin(held).await;
            self.second.0.batch_execute(&format!("{free}; ROLLBACK; {BEGIN}")).await.unwrap();
            assert_eq!(self.after_wait(rival, end).await, wanted, "{rival}; {end}");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deferred_constraint_waits_at_its_check_and_not_at_the_write() {
    let pair = Pair::start("deferred-waits").await;
    for (constraint, violation) in [
        ("UNIQUE (r)", "23505"),
        ("EXCLUDE USING gist (r WITH &&)", "23P01"),
        ("EXCLUDE USING gist (r WITH &&, id WITH <>)", "23P01"),
    ] {
        pair.create(&format!("id int PRIMARY KEY, r int4range, {constraint} INITIALLY DEFERRED")).await;
        for check in ["COMMIT", "SET CONSTRAINTS ALL IMMEDIATE"] {
            for (end, wanted) in [("COMMIT", violation), ("ROLLBACK", "")] {
                pair.begin("INSERT INTO x VALUES (1, '[1,5)')").await;
                pair.second.0.batch_execute("INSERT INTO x VALUES (2, '[1,5)')").await.unwrap();
                assert_eq!(pair.after_wait(check, end).await, wanted, "{constraint}; {check}; {end}");
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_row_passes_through_the_deferred_value_of_an_open_transaction() {
    let pair = Pair::start("deferred-passing").await;
    pair.create("id int PRIMARY KEY, v int UNIQUE INITIALLY DEFERRED").await;
    pair.begin("INSERT INTO x VALUES (1, 7)").await;
    pair.second
        .0
        .batch_execute("INSERT INTO x VALUES (2, 7); UPDATE x SET v = 8 WHERE id = 2")
        .await
        .unwrap();
    for (client, _) in [&pair.first, &pair.second] {
        client.batch_execute("COMMIT").await.unwrap();
    }
    assert_eq!(pair.admin.query_one("SELECT sum(v) FROM x", &[]).await.unwrap().get::<_, i64>(0), 15);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rival_waits_under_each_kind_of_exclusion() {
    let pair = Pair::start("exclusion-waits").await;
    for (columns, held, rival, free) in [
        (
            "a int, b int, EXCLUDE USING gist (a WITH =, b WITH <>)",
            "(1, 1)",
            "INSERT INTO x VALUES (1, 2)",
            "(2, 2)",
        ),
        (
            "r int4range, EXCLUDE USING gist (r WITH -|-)",
            "('[1,5)')",
            "INSERT INTO x VALUES ('[5,7)')",
            "('[2,4)')",
        ),
        (
            "r int4range, s int4range, EXCLUDE USING gist (r WITH &&, s WITH &&)",
            "('[1,5)', '[1,5)')",
            "INSERT INTO x VALUES ('[3,7)', '[3,7)')",
            "('[3,7)', '[5,7)')",
        ),
        (
            "r int4multirange, EXCLUDE USING gist (r WITH &&)",
            "('{[1,2), [3,5)}')",
            "INSERT INTO x VALUES ('{[4,7)}')",
            "('{[5,7)}')",
        ),
        (
            "a int, r int4range, PRIMARY KEY (a, r WITHOUT OVERLAPS)",
            "(1, '[1,5)')",
            "INSERT INTO x VALUES (1, '[3,7)')",
            "(1, '[5,7)')",
        ),
    ] {
        pair.create(columns).await;
        let [held, free] = [held, free].map(|row| format!("INSERT INTO x VALUES {row}"));
        pair.assert_excludes(&held, rival, &free).await;
    }
}

/// The bulk write has more ranges than are reserved one by one.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_bulk_write_and_a_rival_wait_for_each_other() {
    let pair = Pair::start("exclusion-bulk").await;
    pair.create("room int, r int4range, EXCLUDE USING gist (room WITH =, r WITH &&)").await;
    let bulk =
        "INSERT INTO x SELECT 1 + g % 2 * 2, int4range(2 * g, 2 * g + 1) FROM generate_series(1, 70) g";
    let one = "INSERT INTO x VALUES (1, '[40,41)')";
    let free = "INSERT INTO x VALUES (2, '[40,41)'); INSERT INTO x VALUES (1, '[500,501)')";
    pair.assert_excludes(bulk, one, free).await;
    pair.assert_excludes(one, bulk, free).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_child_does_not_wait_for_a_new_period_of_its_parent() {
    let pair = Pair::start("period-waits").await;
    pair.create("a int, r int4range, PRIMARY KEY (a, r WITHOUT OVERLAPS)").await;
    let child = "CREATE TABLE c (a int, r int4range, FOREIGN KEY (a, PERIOD r) REFERENCES x (a, PERIOD r))";
    pair.admin.batch_execute(child).await.unwrap();
    pair.admin.batch_execute("INSERT INTO x VALUES (1, '[1,5)')").await.unwrap();
    pair.first.0.batch_execute(&format!("{BEGIN}; INSERT INTO x VALUES (1, '[5,9)')")).await.unwrap();
    pair.second
        .0
        .batch_execute(&format!("{BEGIN}; INSERT INTO c VALUES (1, '[2,3)'); COMMIT"))
        .await
        .unwrap();
}
