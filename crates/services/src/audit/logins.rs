//! The class `connect`: logins, refusals and logouts.

use std::net::SocketAddr;

use async_trait::boxed;
use meridian_datum::{SqlError, SqlState};

use super::line::Line;
use super::{Class, classes_of_role};
use crate::node::Services;

/// The port of a login.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LoginPort {
    /// The PostgreSQL protocol.
    Sql,
    /// HTTP.
    Console,
}

/// The kind of a [`LoginEvent`].
#[derive(Clone, Copy, Debug)]
pub enum LoginOutcome<'a> {
    /// The client is admitted.
    Login,
    /// The client is refused. The log gets the error's SQLSTATE, message and detail, which must hold no secret.
    Refusal(&'a SqlError),
    /// The connection of an admitted client has ended.
    Logout,
}

/// A login, a refusal or a logout. Unknown strings are empty, and an unknown `pid` is 0.
#[derive(Clone, Copy, Debug)]
pub struct LoginEvent<'a> {
    /// Where the client has connected.
    pub port: LoginPort,
    /// What has happened.
    pub outcome: LoginOutcome<'a>,
    /// The role that the client has asked for.
    pub user: &'a str,
    /// The database that it has asked for.
    pub database: &'a str,
    /// The method of authentication, as `pg_hba.conf` spells it.
    pub method: &'a str,
    /// `SYSTEM_USER`: the method and the name that it has proven.
    pub system_user: &'a str,
    /// The client's address.
    pub client: SocketAddr,
    /// `application_name`
    pub application: &'a str,
    /// `pg_backend_pid()`, which links the login to the lines of its statements.
    pub pid: i32,
}

impl Services {
    /// Logs a login, a refusal or a logout. Await it before the client gets the answer (U-1). A logout never waits, so
    /// `now_or_never` completes it.
    ///
    /// # Errors
    /// 58030 if the event is audited and the log is stalled. The client must then get this error, whatever the outcome
    /// was, so that no password is tried without a line.
    #[boxed]
    pub async fn audit_login(&self, event: &LoginEvent<'_>) -> Result<(), SqlError> {
        let port = if event.port == LoginPort::Sql { "sql" } else { "console" };
        let LoginEvent { user, database, method, client, .. } = *event;
        let shared = self;
        let node = shared.cluster.local_node().get();
        let (name, error) = match event.outcome {
            LoginOutcome::Login => ("login", None),
            LoginOutcome::Refusal(error) => ("refusal", Some(error)),
            LoginOutcome::Logout => ("logout", None),
        };
        let is_logout = matches!(event.outcome, LoginOutcome::Logout);
        let of_role = shared.known_catalog().roles().named(user).map_or(0, |role| classes_of_role(role));
        let classes = shared.server.cluster.audited() | of_role;
        let is_denied = error.is_some_and(|error| error.state == SqlState::INSUFFICIENT_PRIVILEGE);
        // A closed site serves its console, but can't read `audit.log` after a restart.
        let is_blind = event.port == LoginPort::Console && !shared.server.cluster.is_complete();
        let is_audited = classes & Class::Connect as u8 != 0 || classes != 0 && is_denied || is_blind;
        let log = &shared.server.audit;
        if is_audited && !is_logout {
            log.check()?;
        }
        // An overloaded or starting node refuses many clients, and that is no news about any of them.
        if let Some(error) = error.filter(|e| e.state.class() == "28" || is_denied) {
            let (reason, detail) = (&*error.message, error.detail.as_deref());
            tracing::warn!(node, port, user, method, %client, reason, detail, "a login was refused");
        }
        if !is_audited {
            return Ok(());
        }
        let mut line = Line::new(Class::Connect.name(), name, node.into())
            .text("port", port)
            .text("user", user)
            .text("database", database)
            .text("client", &client.to_string())
            .text("application", event.application)
            .number("pid", event.pid)
            .text("method", method)
            .text("system_user", event.system_user)
            .text("state", error.map_or("00000", |error| error.state.code()));
        if let Some(error) = error {
            line = line
                .text("reason", &error.message)
                .text("detail", error.detail.as_deref().unwrap_or_default());
        }
        let ticket = log.push(line);
        if !is_logout {
            log.written(ticket).await;
        }
        Ok(())
    }
}
