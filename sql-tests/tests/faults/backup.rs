//! Backups of real clusters, under writes.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use meridian_sql_tests::{Cluster, ClusterKind, connect};
use tokio_postgres::{Client, SimpleQueryMessage};

const ACCOUNTS: i64 = 2_000;

/// The rows of a query as text.
pub(super) async fn rows(client: &Client, sql: &str) -> Vec<Vec<String>> {
    let found = client.simple_query(sql).await.unwrap_or_else(|e| panic!("{sql}: {e:?}"));
    let rows = found.iter().filter_map(|message| match message {
        SimpleQueryMessage::Row(row) => Some(row),
        _ => None,
    });
    rows.map(|row| (0..row.len()).map(|c| row.get(c).unwrap_or("NULL").to_owned()).collect()).collect()
}

/// The files of rows below a folder.
fn files(folder: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for path in std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()) {
        if path.is_dir() {
            found.extend(files(&path));
        } else if path.file_name().unwrap().to_str().unwrap().starts_with("rows-") {
            found.push(path);
        }
    }
    found.sort();
    found
}

/// Money moves between accounts while a chain of backups is written. Each of them has all of the money, and the rows of its moment.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn backups_have_the_rows_of_their_moment() {
    let cluster = Cluster::start(ClusterKind::Processes, "backup").await;
    let place = std::env::temp_dir().join(format!("meridian-backups-{}", std::process::id()));
    std::fs::create_dir_all(&place).unwrap();
    let url = format!("'file://{}'", place.display());
    let client = connect(&cluster.url(0)).await.unwrap();
    let create = format!(
        "CREATE TABLE accounts (id int PRIMARY KEY, balance int, note text);
         CREATE INDEX accounts_balance ON accounts (balance);
         INSERT INTO accounts SELECT g, 100, 'n' || g FROM generate_series(1, {ACCOUNTS}) g"
    );
    client.batch_execute(&create).await.unwrap();
    let stop = Arc::new(AtomicBool::new(false));
    let writers: Vec<_> = (0..2)
        .map(|writer| {
            let (stop, url) = (stop.clone(), cluster.url(0));
            tokio::spawn(async move {
                let (client, mut n) = (connect(&url).await.unwrap(), writer);
                while !stop.load(Ordering::Relaxed) && !client.is_closed() {
                    n += 2;
                    let (from, to) = (n * 7_919 % ACCOUNTS + 1, n * 104_729 % ACCOUNTS + 1);
                    let moved = format!(
                        "BEGIN; UPDATE accounts SET balance = balance - 1 WHERE id = {from};
                         UPDATE accounts SET balance = balance + 1, note = 'w{n}' WHERE id = {to}; COMMIT"
                    );
                    // While a leader is gone a statement may fail, and leaves the block to be ended.
                    if client.batch_execute(&moved).await.is_err() {
                        let _ = client.batch_execute("ROLLBACK").await;
                    }
                }
                n
            })
        })
        .collect();
    let sums = "count(*), sum(balance), sum(id * balance::bigint), count(DISTINCT note), max(note)";
    for kind in ["full", "incremental", "incremental"] {
        let made = rows(&client, &format!("BACKUP TABLE accounts INTO {url}")).await;
        assert_eq!(made[0][3], kind, "{made:?}");
    }
    let moments = rows(&client, &format!("SHOW BACKUPS IN {url}")).await;
    for (n, backup) in moments.iter().enumerate() {
        let then = format!("SELECT {sums} FROM accounts AS OF SYSTEM TIME '{}'", backup[1]);
        let expected = rows(&client, &then).await;
        assert_eq!(expected[0][..2], [ACCOUNTS.to_string(), (ACCOUNTS * 100).to_string()]);
        let restore =
            format!("RESTORE TABLE accounts FROM {url} AS OF SYSTEM TIME '{}' INTO copy{n}", backup[1]);
        client.batch_execute(&restore).await.unwrap();
        assert_eq!(rows(&client, &format!("SELECT {sums} FROM copy{n}")).await, expected);
        client.query(&format!("SELECT meridian.check_table('copy{n}')"), &[]).await.unwrap();
    }

    // A moment between two backups is restored from the later one's history.
    let (from, to) = (&moments[2][7], &moments[2][1]);
    assert_eq!(*from, moments[1][1]);
    let middle = format!("SELECT '{from}'::timestamptz + ('{to}'::timestamptz - '{from}') / 2");
    let middle = format!("AS OF SYSTEM TIME '{}'", rows(&client, &middle).await[0][0]);
    client.batch_execute(&format!("RESTORE TABLE accounts FROM {url} {middle} INTO halfway")).await.unwrap();
    let expected = rows(&client, &format!("SELECT {sums} FROM accounts {middle}")).await;
    assert_eq!(rows(&client, &format!("SELECT {sums} FROM halfway")).await, expected);

    stop.store(true, Ordering::Relaxed);
    for writer in writers {
        assert!(writer.await.unwrap() > 10, "money has moved");
    }

    // A damaged file is named, and nothing is made of it.
    let damaged = files(&place).pop().unwrap();
    let mut bytes = std::fs::read(&damaged).unwrap();
    bytes[10] ^= 1;
    std::fs::write(&damaged, bytes).unwrap();
    for sql in [format!("CHECK BACKUP IN {url}"), format!("RESTORE TABLE accounts FROM {url} INTO other")] {
        let refused = client.batch_execute(&sql).await.unwrap_err();
        let refused = refused.as_db_error().unwrap();
        assert_eq!(refused.code().code(), "XX001");
        assert_eq!(refused.message(), format!("\"{}\" is damaged", damaged.display()));
    }
    let missing = client.batch_execute("SELECT * FROM other").await.unwrap_err();
    assert_eq!(missing.code().unwrap().code(), "42P01");
    std::fs::remove_dir_all(&place).unwrap();
}
