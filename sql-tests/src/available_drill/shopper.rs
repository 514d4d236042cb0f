//! The drill's clients, which fill and empty a cart and sell from a scarce stock.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::time::Duration;

use rand::rngs::SmallRng;
use rand::seq::IndexedRandom;
use rand::{Rng, SeedableRng};
use tokio_postgres::error::SqlState;
use tokio_postgres::{Client, Error};

use super::REGIONS;
use crate::connect;

/// The end of a write, as its client saw it.
pub(super) enum Answer {
    /// The receipt is missing if the node died right after its answer.
    Done {
        receipt: Option<String>,
    },
    Refused,
    Unknown,
}

#[derive(Default)]
pub(super) struct Shop {
    pub(super) answered: [AtomicU64; REGIONS],
    pub(super) is_closed: AtomicBool,
    next_id: AtomicI64,
}

pub(super) async fn connect_available(url: &str) -> Result<Client, Error> {
    let client = connect(url).await?;
    client.batch_execute("SET consistency = available").await.map(|()| client)
}

impl Shop {
    /// Writes at one node until the shop closes. Returns the answers by the ids of their rows in the ledger.
    pub(super) async fn visit(
        self: Arc<Self>,
        region: usize,
        url: String,
        pause: Duration,
        seed: u64,
    ) -> Vec<(i64, Answer)> {
        let mut shopper =
            Shopper { rng: SmallRng::seed_from_u64(seed), seen: Vec::new(), gone: BTreeSet::new() };
        let (mut answers, mut connection) = (Vec::new(), None);
        while !self.is_closed.load(Ordering::Relaxed) {
            tokio::time::sleep(pause).await;
            if connection.as_ref().is_none_or(Client::is_closed) {
                connection = connect_available(&url).await.ok();
            }
            let Some(client) = &connection else { continue };
            if let Err(error) = shopper.look(client).await {
                answer_of(&error);
                continue;
            }
            let id = self.next_id.fetch_add(1, Ordering::Relaxed);
            let answer = match client.execute(&shopper.next_write(id), &[]).await {
                // Another client has removed the item.
                Ok(0) => Answer::Refused,
                Ok(_) => {
                    self.answered[region].fetch_add(1, Ordering::Relaxed);
                    Answer::Done {
                        receipt: client.query_one("SHOW receipt", &[]).await.ok().map(|row| row.get(0)),
                    }
                }
                Err(error) => answer_of(&error),
            };
            answers.push((id, answer));
        }
        answers
    }
}

/// Only an empty stock or the node's death may fail a statement.
fn answer_of(error: &Error) -> Answer {
    match error.code() {
        None => Answer::Unknown,
        Some(&SqlState::CHECK_VIOLATION) => Answer::Refused,
        Some(_) => panic!("an available statement has failed: {error:?}"),
    }
}

struct Shopper {
    rng: SmallRng,
    /// The cart at the last look.
    seen: Vec<i64>,
    /// Items that were in the cart and have left it. None is inserted twice.
    gone: BTreeSet<i64>,
}

impl Shopper {
    async fn look(&mut self, client: &Client) -> Result<(), Error> {
        let items: Vec<i64> =
            client.query("SELECT item FROM cart", &[]).await?.iter().map(|row| row.get(0)).collect();
        assert_eq!(items.iter().find(|item| self.gone.contains(item)), None, "a deleted row has returned");
        self.gone.extend(self.seen.iter().filter(|item| !items.contains(item)));
        self.seen = items;
        Ok(())
    }

    fn next_write(&mut self, id: i64) -> String {
        let (action, amount, change) = match (self.rng.random_range(0..6), self.seen.choose(&mut self.rng)) {
            (0, Some(item)) => ("remove", 0, format!("DELETE FROM cart WHERE item = {item} RETURNING item")),
            (1, Some(item)) => (
                "add",
                2,
                format!("UPDATE cart SET quantity = quantity + 2 WHERE item = {item} RETURNING item"),
            ),
            (0..=2, _) => ("add", 1, format!("INSERT INTO cart VALUES ({id}, 1) RETURNING item")),
            _ => {
                // Sales outweigh deliveries, so two regions often sell the last piece.
                let (amount, article) =
                    (if self.rng.random_bool(0.2) { 3 } else { -1 }, self.rng.random_range(1..=3));
                (
                    "stock",
                    amount,
                    format!("UPDATE stock SET n = n + {amount} WHERE id = {article} RETURNING id"),
                )
            }
        };
        format!(
            "WITH changed (key) AS ({change}) INSERT INTO ledger SELECT {id}, '{action}', key, {amount} FROM changed"
        )
    }
}
