//! The connections of `dblink` to other servers.

use std::collections::BTreeMap;

use meridian_datum::{Result, SqlError, SqlState};
use meridian_exec::MemoryAccount;
use meridian_exec::routine::{LinkAnswer, LinkRequest};
use meridian_publisher::{Completion, Connection, PublisherError, Target};
use parking_lot::Mutex;

/// Open connections of one session.
const LINKS_MAX: usize = 64;

/// A session's connections by name. One that runs a statement is taken out, so a cancellation closes it.
#[derive(Default)]
pub(crate) struct Links(Mutex<BTreeMap<String, Connection>>);

fn not_available(name: &str) -> SqlError {
    let name = if name.is_empty() { String::new() } else { format!(" \"{name}\"") };
    SqlError::new(SqlState::CONNECTION_DOES_NOT_EXIST, format!("connection{name} not available"))
}

async fn connect(written: &str) -> Result<Connection> {
    let failed = |error: PublisherError| {
        SqlError::new(SqlState::of_user("08001"), "could not establish connection")
            .with_detail(error.to_string())
    };
    let target: Target = written.parse().map_err(failed)?;
    // PostgreSQL would take its own socket. The default address may belong to any other server.
    if target.hosts.iter().any(|(host, _)| !written.contains(host.as_str())) {
        return Err(SqlError::unsupported("dblink without a host").with_hint("Name the host and the port."));
    }
    // The other server reads the statements' literals under its own formats.
    let target = Target { keeps_formats: true, ..target };
    Connection::open(&target, false).await.map_err(failed)
}

impl Links {
    pub(crate) async fn serve(&self, request: LinkRequest, memory: &MemoryAccount) -> Result<LinkAnswer> {
        let mut answer = LinkAnswer::default();
        match request {
            LinkRequest::Connect(name, target) => {
                if !name.is_empty() && self.0.lock().contains_key(&name) {
                    return Err(SqlError::new(SqlState::DUPLICATE_OBJECT, "duplicate connection name"));
                }
                if self.0.lock().len() >= LINKS_MAX {
                    let message = format!("a session can have {LINKS_MAX} connections of dblink");
                    return Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message));
                }
                let connection = connect(&target).await?;
                self.0.lock().insert(name, connection);
            }
            LinkRequest::Disconnect(name) => {
                self.0.lock().remove(&name).ok_or_else(|| not_available(&name))?;
            }
            LinkRequest::Names => {
                let links = self.0.lock();
                answer.rows.extend(
                    links.keys().filter(|name| !name.is_empty()).map(|name| vec![Some(name.clone())]),
                );
            }
            LinkRequest::Run(name, sql) => return self.run(name, &sql, memory).await,
        }
        Ok(answer)
    }

    async fn run(&self, name: String, sql: &str, memory: &MemoryAccount) -> Result<LinkAnswer> {
        let known = self.0.lock().remove(&name);
        let is_kept = known.is_some();
        let mut connection = match known {
            Some(connection) => connection,
            None if name.is_empty() => return Err(not_available("")),
            None => connect(&name).await?,
        };
        let (mut answer, mut held, mut room) = (LinkAnswer::default(), memory.reservation(), Ok(()));
        let take = |row: Option<Vec<Option<String>>>| {
            let Some(row) = row else {
                // Only the last statement's rows are the answer.
                answer.rows.clear();
                return true;
            };
            room = held
                .grow(row.iter().map(|text| size_of_val(text) + text.as_ref().map_or(0, String::len)).sum());
            answer.rows.push(row);
            room.is_ok()
        };
        let done = connection.execute(sql, take).await;
        room?;
        match done {
            Ok(end) => {
                let Completion { tag, width } = end.unwrap_or_default();
                (answer.tag, answer.width) = (tag, width);
                let format =
                    |name: &str| connection.parameter(name).map(|value| (name.to_owned(), value.to_owned()));
                answer.formats = ["DateStyle", "IntervalStyle"].into_iter().filter_map(format).collect();
            }
            Err(PublisherError::Server { state, message }) => {
                // The other server's conflict is no conflict of this transaction.
                let is_own = state.len() == 5 && state.is_ascii() && !state.starts_with("40");
                let state = if is_own {
                    SqlState::of_user(&state)
                } else {
                    SqlState::EXTERNAL_ROUTINE_INVOCATION_EXCEPTION
                };
                answer.error = Some(SqlError::new(state, message));
            }
            Err(error) => {
                return Err(SqlError::new(
                    SqlState::CONNECTION_FAILURE,
                    format!("the connection has failed: {error}"),
                ));
            }
        }
        if is_kept {
            self.0.lock().insert(name, connection);
        }
        Ok(answer)
    }
}
