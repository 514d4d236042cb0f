//! A session on the source or on the target.

use std::collections::BTreeMap;
use std::time::Duration;

use meridian_publisher::{Connection, PublisherError, Target};

use crate::error::{ImportError, Result};
use crate::sql::literal;

/// Overrides what the server, the database or the role may have set. An empty path keeps users' functions and
/// operators out of the import's queries, and a policy must fail a query instead of hiding rows.
const SETTINGS: &str = "SET search_path = ''; SET standard_conforming_strings = on; SET row_security = off; \
    SET default_transaction_read_only = off; SET statement_timeout = 0; SET lock_timeout = 0; \
    SET idle_in_transaction_session_timeout = 0; SET idle_session_timeout = 0; SET quote_all_identifiers = off; \
    SET array_nulls = on";

/// With the formats that each connection starts with, these give a value the same text on both sides.
const FORMATS: &str =
    "SET timezone = 'UTC'; SET bytea_output = 'hex'; SET lc_monetary = 'C'; SET xmloption = 'content'";

/// The settings that an index records if its expressions read them (docs/decisions/0171).
const OF_VALUES: [&str; 6] = [
    "TimeZone",
    "DateStyle",
    "IntervalStyle",
    "extra_float_digits",
    "bytea_output",
    "default_text_search_config",
];

pub(crate) const BEGIN: &str = "BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY";

/// A copy fails if the source sends nothing for so long.
const ROW_PATIENCE: Duration = Duration::from_secs(600);

/// Rows go to the target in messages of about this size.
const BATCH_BYTES: usize = 256 << 10;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Side {
    Source,
    Target,
}

impl Side {
    fn failed(self, error: PublisherError) -> ImportError {
        ImportError::Server { side: if self == Side::Source { "source" } else { "target" }, error }
    }
}

pub(crate) struct Server {
    side: Side,
    connection: Connection,
    pub(crate) address: Target,
}

impl Server {
    pub(crate) async fn open(side: Side, mut address: Target) -> Result<Server> {
        address.application.get_or_insert_with(|| "meridian import".to_owned());
        let connection = Connection::open(&address, false).await.map_err(|error| side.failed(error))?;
        let mut server = Server { side, connection, address };
        server.run(SETTINGS).await?;
        if server.major() >= 17 || side == Side::Target {
            server.run("SET transaction_timeout = 0").await?;
        }
        Ok(server)
    }

    /// Another session on the same database.
    pub(crate) async fn open_another(&self) -> Result<Server> {
        Server::open(self.side, self.address.clone()).await
    }

    /// Another session, in which values have the same text on both sides.
    pub(crate) async fn open_for_rows(&self) -> Result<Server> {
        let mut server = self.open_another().await?;
        server.run(FORMATS).await?;
        Ok(server)
    }

    /// Another session, which computes values as the clients of `source` do.
    pub(crate) async fn open_for_schema(&self, source: &Server) -> Result<Server> {
        let (mut server, mut client) = (self.open_for_rows().await?, source.open_as_client().await?);
        for name in OF_VALUES {
            let value = literal(&client.value(&format!("SHOW {name}")).await?);
            // The copy of the settings reports a value that the cluster refuses.
            server.refusal(&format!("SET {name} = {value}")).await?;
        }
        Ok(server)
    }

    /// Another session, with the settings that the database gives to its clients.
    pub(crate) async fn open_as_client(&self) -> Result<Server> {
        let (side, address) = (self.side, Target { keeps_formats: true, ..self.address.clone() });
        let connection = Connection::open(&address, false).await.map_err(|error| side.failed(error))?;
        Ok(Server { side, connection, address })
    }

    /// Like [`Self::open_for_rows`], in a transaction that reads one snapshot.
    pub(crate) async fn open_snapshot(&self) -> Result<Server> {
        let mut server = self.open_for_rows().await?;
        server.run(BEGIN).await?;
        Ok(server)
    }

    /// The release of PostgreSQL, as 15.
    pub(crate) fn major(&self) -> u32 {
        self.connection.version() / 10_000
    }

    pub(crate) async fn run(&mut self, sql: &str) -> Result<()> {
        self.texts(sql).await.map(drop)
    }

    /// Runs a statement, and returns the server's message if it refuses. Any other failure is an error.
    pub(crate) async fn refusal(&mut self, sql: &str) -> Result<Option<String>> {
        match self.run(sql).await {
            Ok(()) => Ok(None),
            Err(ImportError::Server { error: PublisherError::Server { state, message }, .. })
                if is_verdict(&state) =>
            {
                Ok(Some(message))
            }
            Err(error) => Err(error),
        }
    }

    /// Like [`Self::refusal`], but undoes the statement.
    pub(crate) async fn would_refuse(&mut self, sql: &str) -> Result<Option<String>> {
        self.run("BEGIN").await?;
        let refusal = self.refusal(sql).await?;
        self.run("ROLLBACK").await?;
        Ok(refusal)
    }

    /// The second column of a query by its first.
    pub(crate) async fn pairs(&mut self, sql: &str) -> Result<BTreeMap<String, String>> {
        Ok(self.rows::<2>(sql).await?.into_iter().map(|[key, value]| (key, value)).collect())
    }

    /// The rows of a query of `N` columns. NULL is an empty string.
    pub(crate) async fn rows<const N: usize>(&mut self, sql: &str) -> Result<Vec<[String; N]>> {
        let side = self.side;
        let array = |row: Vec<String>| {
            <[String; N]>::try_from(row)
                .map_err(|_| side.failed(PublisherError::Protocol("a row of another width".into())))
        };
        self.texts(sql).await?.into_iter().map(array).collect()
    }

    /// The row of a query that always has one.
    pub(crate) async fn row<const N: usize>(&mut self, sql: &str) -> Result<[String; N]> {
        let row = self.rows::<N>(sql).await?.pop();
        row.ok_or_else(|| self.side.failed(PublisherError::Protocol("no row".into())))
    }

    pub(crate) async fn column(&mut self, sql: &str) -> Result<Vec<String>> {
        Ok(self.texts(sql).await?.into_iter().flatten().collect())
    }

    pub(crate) async fn value(&mut self, sql: &str) -> Result<String> {
        let [value] = self.row::<1>(sql).await?;
        Ok(value)
    }

    pub(crate) async fn is_true(&mut self, condition: &str) -> Result<bool> {
        Ok(self.value(&format!("SELECT {condition}")).await? == "t")
    }

    async fn texts(&mut self, sql: &str) -> Result<Vec<Vec<String>>> {
        let side = self.side;
        let rows = self.connection.query(sql).await.map_err(|error| side.failed(error))?;
        Ok(rows.into_iter().map(|row| row.into_iter().map(Option::unwrap_or_default).collect()).collect())
    }

    /// Copies rows to the same table of another server, and counts them. `table` may have a list of columns.
    pub(crate) async fn copy_to(&mut self, other: &mut Server, table: &str) -> Result<u64> {
        let (here, there) = (self.side, other.side);
        other.connection.copy_in(&format!("COPY {table} FROM STDIN")).await.map_err(|e| there.failed(e))?;
        self.connection.copy_out(&format!("COPY {table} TO STDOUT")).await.map_err(|e| here.failed(e))?;
        let (mut batch, mut rows) = (Vec::<u8>::new(), 0);
        while let Some(row) = self.connection.copied(ROW_PATIENCE).await.map_err(|e| here.failed(e))? {
            batch.extend_from_slice(&row);
            rows += 1;
            if batch.len() >= BATCH_BYTES {
                other.connection.put_rows(&batch).await.map_err(|e| there.failed(e))?;
                batch.clear();
            }
        }
        other.connection.put_rows(&batch).await.map_err(|e| there.failed(e))?;
        other.connection.end_copy_in().await.map_err(|e| there.failed(e))?;
        Ok(rows)
    }
}

/// False for the classes of SQLSTATEs that tell of the server's state, and not of the statement.
fn is_verdict(state: &str) -> bool {
    !["08", "40", "53", "57", "58"].iter().any(|class| state.starts_with(*class))
}
