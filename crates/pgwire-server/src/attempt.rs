//! One login at the SQL port or the console, as the audit log sees it.

use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;

use futures::FutureExt;
use futures::future::BoxFuture;
use meridian_datum::{SqlError, SqlState};
use meridian_login::{AccessRules, Cause, Client, Demand, Refusal};
use meridian_session::{LoginEvent, LoginOutcome, LoginPort, SessionFactory};
use tokio::time::Instant;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum State {
    Open,
    LoggedIn,
    /// The log needs no further line.
    Closed,
}

/// A client's attempt to log in. Each method that yields an answer for the client has logged it before (U-1). A refusal
/// is logged once, and a login is followed by its logout when this is dropped.
pub struct Attempt {
    sessions: SessionFactory,
    rules: Arc<AccessRules>,
    port: LoginPort,
    peer: SocketAddr,
    user: String,
    database: String,
    application: String,
    method: &'static str,
    system_user: Option<String>,
    pid: i32,
    state: State,
}

impl Attempt {
    /// A client that has not said yet who it is.
    pub fn new(
        sessions: SessionFactory,
        rules: Arc<AccessRules>,
        port: LoginPort,
        peer: SocketAddr,
    ) -> Attempt {
        Attempt {
            sessions,
            rules,
            port,
            peer,
            user: String::new(),
            database: String::new(),
            application: String::new(),
            method: "",
            system_user: None,
            pid: 0,
            state: State::Open,
        }
    }

    /// Notes what the client asks for.
    pub fn describe(&mut self, user: &str, database: &str, application: &str) {
        self.user = user.to_owned();
        self.database = database.to_owned();
        self.application = application.to_owned();
    }

    /// `true` if both are of one role and have proven the same name by the same method.
    pub fn is_like(&self, other: &Attempt) -> bool {
        self.user == other.user && self.system_user == other.system_user
    }

    pub(crate) fn peer(&self) -> SocketAddr {
        self.peer
    }

    pub(crate) fn system_user(&self) -> Option<String> {
        self.system_user.clone()
    }

    /// Notes that a node without certificates takes the client's word.
    pub(crate) fn trust(&mut self) {
        self.method = "trust";
    }

    /// Ends without a line, for a connection that was not meant to log in.
    pub(crate) fn withdraw(&mut self) {
        self.state = State::Closed;
    }

    /// The proof that the rules demand of the client. A certificate that suffices is accepted here.
    ///
    /// # Errors
    /// The rules refuse the client, or the role of its certificate does not exist.
    pub fn demand<'a>(
        &'a mut self,
        client: &'a Client<'_>,
        role_exists: bool,
    ) -> BoxFuture<'a, Result<Demand, SqlError>> {
        Box::pin(async move {
            let demand = self.rules.demand(client).await;
            let demand = match demand {
                Ok(demand) => demand,
                Err(refusal) => return Err(self.turn_down(refusal).await),
            };
            self.method = demand.method();
            if let Demand::Certificate { system_user } = &demand {
                self.system_user = Some(system_user.clone());
                if !role_exists {
                    let message = format!("role \"{}\" does not exist", client.user);
                    let error = SqlError::new(SqlState::INVALID_AUTHORIZATION_SPECIFICATION, message);
                    return Err(self.refuse(error).await);
                }
            }
            Ok(demand)
        })
    }

    /// Runs the check of a password or a token, which yields `SYSTEM_USER`, and then waits as recent wrong passwords
    /// demand. The caller must have the client's whole proof by now, and must have told it nothing of the outcome.
    ///
    /// # Errors
    /// The check has failed, or too many logins of this role and address are waiting.
    pub async fn examine(
        &mut self,
        client: &Client<'_>,
        check: impl Future<Output = Result<String, Refusal>>,
    ) -> Result<(), SqlError> {
        if let Err(refusal) = self.rules.check_room(client) {
            return Err(self.turn_down(refusal).await);
        }
        let outcome = check.await;
        let verdict = self.rules.judge(client, outcome);
        // The line comes before the wait, which a client can cut short by hanging up.
        let answer = match verdict.outcome {
            Ok(system_user) => {
                self.system_user = Some(system_user);
                Ok(())
            }
            Err(refusal) => Err(self.turn_down(refusal).await),
        };
        if verdict.not_before > Instant::now() {
            tokio::time::sleep_until(verdict.not_before).await;
        }
        answer
    }

    /// Logs the login. `pid` is 0 without a session.
    ///
    /// # Errors
    /// The audit log is stalled, and the client must be refused.
    pub fn log_in(&mut self, pid: i32) -> BoxFuture<'_, Result<(), SqlError>> {
        Box::pin(async move {
            self.pid = pid;
            self.log(LoginOutcome::Login).await?;
            self.state = State::LoggedIn;
            Ok(())
        })
    }

    /// Logs a refusal, and returns the error that the client gets.
    pub fn refuse(&mut self, error: SqlError) -> BoxFuture<'_, SqlError> {
        Box::pin(async move { self.log_refusal(&error).await.err().unwrap_or(error) })
    }

    /// The same, with a reason that only the log gets.
    async fn turn_down(&mut self, refusal: Refusal) -> SqlError {
        let state = match refusal.cause {
            Cause::WrongPassword => SqlState::INVALID_PASSWORD,
            Cause::Crowded => SqlState::TOO_MANY_CONNECTIONS,
            Cause::Rules | Cause::WrongSecret | Cause::Unverifiable => {
                SqlState::INVALID_AUTHORIZATION_SPECIFICATION
            }
        };
        if !refusal.method.is_empty() {
            self.method = refusal.method;
        }
        let error = SqlError::new(state, refusal.message);
        let logged = error.clone().with_detail(refusal.reason);
        self.log_refusal(&logged).await.err().unwrap_or(error)
    }

    async fn log_refusal(&mut self, error: &SqlError) -> Result<(), SqlError> {
        if std::mem::replace(&mut self.state, State::Closed) == State::Closed {
            return Ok(());
        }
        self.rules.count_refusal();
        self.log(LoginOutcome::Refusal(error)).await
    }

    async fn log(&self, outcome: LoginOutcome<'_>) -> Result<(), SqlError> {
        let event = LoginEvent {
            port: self.port,
            outcome,
            user: &self.user,
            database: &self.database,
            method: self.method,
            system_user: self.system_user.as_deref().unwrap_or_default(),
            client: self.peer,
            application: &self.application,
            pid: self.pid,
        };
        self.sessions.services().audit_login(&event).await
    }
}

impl Drop for Attempt {
    fn drop(&mut self) {
        if self.state == State::LoggedIn {
            let _never_waits = self.log(LoginOutcome::Logout).now_or_never();
        }
    }
}

impl fmt::Debug for Attempt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Attempt")
            .field("user", &self.user)
            .field("state", &self.state)
            .finish_non_exhaustive()
    }
}

/// The outcome of a check against a role's verifier.
///
/// # Errors
/// The password is wrong. The client cannot tell that from a role that has none, or does not exist.
pub fn password_outcome(user: &str, is_right: bool, has_verifier: bool) -> Result<String, Refusal> {
    const METHOD: &str = "scram-sha-256";
    let reason = match (is_right, has_verifier) {
        (true, true) => return Ok(format!("{METHOD}:{user}")),
        (false, true) => "the password is wrong",
        (_, false) => "there is no such role, or it has no valid password",
    };
    Err(Refusal::failed(Cause::WrongPassword, METHOD, user, reason))
}
