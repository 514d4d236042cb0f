//! Compares the healed cluster with the answers that its clients got.

use std::collections::BTreeSet;

use tokio_postgres::{Client, Error};

use super::PATIENCE;
use super::shopper::{Answer, connect_available};
use crate::{connect, eventually};

/// The fates of the writes that were answered, and the number of those that were not.
#[derive(Debug, Default)]
pub struct Counts {
    /// Writes in the committed tables.
    pub committed: u64,
    /// Writes that `meridian.conflicts` lists as rejected.
    pub rejected: u64,
    /// Writes whose node died before it answered.
    pub unanswered: u64,
}

const ALL_ROWS: &str = "SELECT concat((SELECT array_agg(l ORDER BY id) FROM ledger l),
    (SELECT array_agg(c ORDER BY item) FROM cart c), (SELECT array_agg(s ORDER BY id) FROM stock s))";

/// Each rule with a query for the keys that break it.
const RULES: [(&str, &str); 2] = [
    (
        "a counter is the sum of its committed changes",
        "SELECT id::bigint FROM stock s
         WHERE n <> (SELECT coalesce(sum(amount), 0) FROM ledger WHERE action = 'stock' AND subject = s.id)",
    ),
    (
        "the cart has all that was added and not removed, and nothing else",
        "SELECT coalesce(item, subject) FROM cart FULL JOIN (
             SELECT subject, sum(amount) FROM ledger WHERE action <> 'stock' GROUP BY 1 HAVING bool_and(action = 'add')
         ) kept ON subject = item WHERE quantity IS DISTINCT FROM sum",
    ),
];

/// Waits until no copy has a tentative write, and each shows the committed rows.
pub(super) async fn await_equal_copies(urls: &[String]) {
    for url in urls {
        eventually("a copy equals the committed rows", PATIENCE, || async {
            is_settled(url).await.unwrap_or(false)
        })
        .await;
    }
}

async fn is_settled(url: &str) -> Result<bool, Error> {
    let (strict, available) = (connect(url).await?, connect_available(url).await?);
    let waiting =
        strict.query("SELECT FROM meridian.copies WHERE tentative_writes IS DISTINCT FROM 0", &[]).await?;
    let committed: String = strict.query_one(ALL_ROWS, &[]).await?.get(0);
    Ok(waiting.is_empty() && committed == available.query_one(ALL_ROWS, &[]).await?.get::<_, &str>(0))
}

async fn keys(client: &Client, query: &str) -> BTreeSet<i64> {
    client.query(query, &[]).await.unwrap().iter().map(|row| row.get(0)).collect()
}

pub(super) async fn judge(urls: &[String], answers: Vec<(i64, Answer)>) -> Counts {
    await_equal_copies(urls).await;
    let client = connect(&urls[urls.len() - 1]).await.unwrap();
    for (rule, offenders) in RULES {
        assert_eq!(keys(&client, offenders).await, BTreeSet::new(), "{rule}");
    }
    let committed = keys(&client, "SELECT id FROM ledger").await;
    let listed = "SELECT (key::json ->> 'id')::bigint FROM meridian.conflicts WHERE kind = 'rejected' AND table_name = 'ledger'";
    let rejected = keys(&client, listed).await;
    assert_eq!(committed.intersection(&rejected).next(), None, "a write is both committed and rejected");
    let mut counts = Counts::default();
    for (id, answer) in answers {
        let (is_committed, is_rejected) = (committed.contains(&id), rejected.contains(&id));
        match answer {
            Answer::Unknown => counts.unanswered += 1,
            Answer::Refused => {
                assert!(!is_committed && !is_rejected, "write {id} had its turn, but was refused")
            }
            Answer::Done { receipt } => {
                assert!(is_committed || is_rejected, "write {id} was answered and is lost");
                counts.committed += u64::from(is_committed);
                counts.rejected += u64::from(is_rejected);
                if let Some(receipt) = receipt {
                    let outcome: String =
                        client.query_one("SELECT meridian.outcome($1)", &[&receipt]).await.unwrap().get(0);
                    assert_eq!(outcome, if is_committed { "committed" } else { "rejected" }, "write {id}");
                }
            }
        }
    }
    counts
}
