//! What writers notice of others in their table, and what clients see of conflicts; for Meridian and PostgreSQL alike.
//!
//! ```text
//! neighbours URL [SECONDS]     so long for each line
//! ```
//! Writers change one row each by its key. Beside them there is nobody, a client that has read the whole table and leaves its
//! transaction open, one that updates rows of its own by a column without an index, or one that reads the whole table again
//! and again in one transaction. Then eight clients read one of ten rows each and write it, and do not try again.

#![allow(clippy::unwrap_used, reason = "a developer's tool")]

use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use meridian_sql_tests::connect;
use rand::rngs::SmallRng;
use rand::{Rng, SeedableRng};
use tokio::task::JoinHandle;
use tokio_postgres::Client;

const ROWS: i32 = 100_000;

/// One row in so many is the neighbour's.
const PARTS: i32 = 100;

const WRITERS: u64 = 4;

/// Clients that read and then write, and the rows that they do it to.
const CLIENTS: u64 = 8;
const HOT_ROWS: i32 = 10;

const LEVELS: [&str; 3] = ["SERIALIZABLE", "REPEATABLE READ", "READ COMMITTED"];

/// Who is there beside the writers.
#[derive(Clone, Copy)]
enum Neighbour {
    Nobody,
    OpenReader,
    Update,
    Report,
}

const NEIGHBOURS: [(Neighbour, &str); 4] = [
    (Neighbour::Nobody, "nobody"),
    (Neighbour::OpenReader, "a transaction that has read the table, and stays open"),
    (Neighbour::Update, "UPDATE of other rows by a column without an index, again and again"),
    (Neighbour::Report, "a report over the table, again and again in one transaction"),
];

#[tokio::main(flavor = "multi_thread", worker_threads = 2)]
async fn main() -> ExitCode {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let seconds = args.get(1).map_or(Some(10), |seconds| seconds.parse().ok());
    let (Some(url), Some(seconds)) = (args.first(), seconds) else {
        eprintln!("usage: neighbours URL [SECONDS]");
        return ExitCode::from(2);
    };
    let time = Duration::from_secs(seconds);
    make_table(&connect(url).await.unwrap()).await;
    println!("| beside the writers | writes a second | median, ms | p99, ms |\n|---|---|---|---|");
    for (neighbour, name) in NEIGHBOURS {
        let (stop, there) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicBool::new(false)));
        let other = tokio::spawn(live(connect(url).await.unwrap(), neighbour, there.clone(), stop.clone()));
        while !there.load(Ordering::Relaxed) {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        let mut writers = Vec::new();
        for number in 0..WRITERS {
            writers.push(tokio::spawn(write(connect(url).await.unwrap(), number, time)));
        }
        let mut times = joined(writers).await.concat();
        stop.store(true, Ordering::Relaxed);
        other.await.unwrap();
        times.sort_unstable();
        let at =
            |percent: usize| times[(times.len() * percent / 100).min(times.len() - 1)].as_secs_f64() * 1e3;
        println!("| {name} | {} | {:.2} | {:.2} |", times.len() as u64 / seconds, at(50), at(99));
    }
    println!(
        "\n| SELECT, then UPDATE of the same row | committed a second | of 1,000, ended with 40001 |\n|---|---|---|"
    );
    for level in LEVELS {
        let mut clients = Vec::new();
        for number in 0..CLIENTS {
            clients.push(tokio::spawn(read_and_write(connect(url).await.unwrap(), level, number, time)));
        }
        let (committed, refused): (Vec<u64>, Vec<u64>) = joined(clients).await.into_iter().unzip();
        let (committed, refused) = (committed.iter().sum::<u64>(), refused.iter().sum::<u64>());
        println!(
            "| {level} | {} | {} |",
            committed / seconds,
            refused * 1_000 / (committed + refused).max(1)
        );
    }
    ExitCode::SUCCESS
}

async fn joined<T>(tasks: Vec<JoinHandle<T>>) -> Vec<T> {
    let mut all = Vec::with_capacity(tasks.len());
    for task in tasks {
        all.push(task.await.unwrap());
    }
    all
}

async fn make_table(client: &Client) {
    let sql = format!(
        "DROP TABLE IF EXISTS neighbours;
         CREATE TABLE neighbours (k int PRIMARY KEY, part int NOT NULL, v int NOT NULL);
         INSERT INTO neighbours SELECT k, k % {PARTS}, 0 FROM generate_series(0, {ROWS} - 1) k"
    );
    client.batch_execute(&sql).await.unwrap();
    client.batch_execute("ANALYZE neighbours").await.unwrap();
}

/// Is there from when it has begun to do what it is there for, until it is told to stop.
async fn live(client: Client, neighbour: Neighbour, there: Arc<AtomicBool>, stop: Arc<AtomicBool>) {
    let statement = match neighbour {
        Neighbour::Nobody => return there.store(true, Ordering::Relaxed),
        Neighbour::Update => "UPDATE neighbours SET v = v + 1 WHERE part = 0",
        Neighbour::OpenReader | Neighbour::Report => {
            "SELECT part, sum(v), avg(v) FROM neighbours GROUP BY part ORDER BY 2"
        }
    };
    let in_one = !matches!(neighbour, Neighbour::Update);
    if in_one {
        client.batch_execute("BEGIN").await.unwrap();
    }
    while !stop.load(Ordering::Relaxed) {
        if matches!(neighbour, Neighbour::OpenReader) && there.load(Ordering::Relaxed) {
            tokio::time::sleep(Duration::from_millis(10)).await;
            continue;
        }
        client.batch_execute(statement).await.unwrap();
        there.store(true, Ordering::Relaxed);
    }
    if in_one {
        client.batch_execute("COMMIT").await.unwrap();
    }
}

/// How long each write took.
async fn write(client: Client, number: u64, time: Duration) -> Vec<Duration> {
    let mut rng = SmallRng::seed_from_u64(number);
    let update = client.prepare("UPDATE neighbours SET v = v + 1 WHERE k = $1").await.unwrap();
    let (begun, mut times) = (Instant::now(), Vec::new());
    while begun.elapsed() < time {
        let key = rng.random_range(0..ROWS / PARTS) * PARTS + rng.random_range(1..PARTS);
        let start = Instant::now();
        client.execute(&update, &[&key]).await.unwrap();
        times.push(start.elapsed());
    }
    times
}

/// How many transactions committed, and how many were refused for a conflict.
async fn read_and_write(client: Client, level: &'static str, number: u64, time: Duration) -> (u64, u64) {
    let mut rng = SmallRng::seed_from_u64(number);
    let select = client.prepare("SELECT v FROM neighbours WHERE k = $1").await.unwrap();
    let update = client.prepare("UPDATE neighbours SET v = $2 WHERE k = $1").await.unwrap();
    let (begun, mut committed, mut refused) = (Instant::now(), 0, 0);
    while begun.elapsed() < time {
        let key = rng.random_range(0..HOT_ROWS);
        let transaction = async {
            client.batch_execute(&format!("BEGIN ISOLATION LEVEL {level}")).await?;
            let v: i32 = client.query_one(&select, &[&key]).await?.get(0);
            client.execute(&update, &[&key, &(v + 1)]).await?;
            client.batch_execute("COMMIT").await
        };
        match transaction.await {
            Ok(()) => committed += 1,
            Err(error) => {
                assert_eq!(error.code().map(|code| code.code()), Some("40001"), "{error}");
                refused += 1;
                client.batch_execute("ROLLBACK").await.unwrap();
            }
        }
    }
    (committed, refused)
}
