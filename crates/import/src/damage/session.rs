//! A read-only session on one database.

use std::pin::pin;
use std::time::{Duration, Instant};

use meridian_publisher::{Connection, PublisherError, Target};

use super::{INPUT, acting_as};
use crate::error::{ImportError, Result};

/// Overrides what the database or the role may have set. With an empty path, the catalog prints each name with its schema,
/// and no role's function can pass for a built-in one.
const SETTINGS: &str = "SET default_transaction_read_only = on; SET search_path = ''; SET row_security = off; \
    SET quote_all_identifiers = off; SET read_staleness = 'strong'; \
    SET statement_timeout = 0; SET transaction_timeout = 0; SET idle_session_timeout = 0";

/// The interval between signs of life during a long statement.
const PULSE: Duration = Duration::from_secs(10);

/// The server's error for a statement. The session goes on.
pub(super) struct Refusal {
    pub(super) state: String,
    pub(super) message: String,
}

pub(super) struct Session(Connection);

fn failed(error: PublisherError) -> ImportError {
    ImportError::Server { side: "cluster", error }
}

fn unexpected(what: &str) -> ImportError {
    failed(PublisherError::Protocol(what.to_owned()))
}

impl Session {
    pub(super) async fn open(address: &Target) -> Result<Session> {
        let address = Target { application: Some("meridian upgrade damage".to_owned()), ..address.clone() };
        let mut session = Session(Connection::open(&address, false).await.map_err(failed)?);
        session.list::<1>(&format!("{INPUT} {SETTINGS}")).await?;
        Ok(session)
    }

    /// The rows of statements with `N` columns. NULL is an empty string.
    pub(super) async fn list<const N: usize>(&mut self, sql: &str) -> Result<Vec<[String; N]>> {
        let started = Instant::now();
        let mut query = pin!(self.0.query(sql));
        let rows = loop {
            match tokio::time::timeout(PULSE, query.as_mut()).await {
                Ok(rows) => break rows.map_err(failed)?,
                Err(_) => eprintln!("  still reading, after {} s", started.elapsed().as_secs()),
            }
        };
        let mut arrays = Vec::with_capacity(rows.len());
        for row in rows {
            let texts: Vec<String> = row.into_iter().map(Option::unwrap_or_default).collect();
            arrays.push(<[String; N]>::try_from(texts).map_err(|_| unexpected("a row of another width"))?);
        }
        Ok(arrays)
    }

    /// The row of a query that always has one.
    pub(super) async fn row<const N: usize>(&mut self, sql: &str) -> Result<[String; N]> {
        self.list::<N>(sql).await?.pop().ok_or_else(|| unexpected("no row"))
    }

    /// Runs a count of a table's rows as its owner.
    pub(super) async fn count(
        &mut self,
        owner: &str,
        sql: &str,
    ) -> Result<std::result::Result<u64, Refusal>> {
        match self.row::<1>(&format!("{}{sql}", acting_as(owner))).await {
            Ok([count]) => count.parse::<u64>().map(Ok).map_err(|_| unexpected("a count that is no number")),
            Err(ImportError::Server { error: PublisherError::Server { state, message }, .. }) => {
                Ok(Err(Refusal { state, message }))
            }
            Err(error) => Err(error),
        }
    }
}
