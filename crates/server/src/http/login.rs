//! Who may see what the console shows.
//!
//! A node without certificates admits every client. With certificates, pages about statements and sessions are for
//! superusers and members of `pg_monitor`. They log in as at the SQL port and by the same rules: with a certificate, or
//! with a password or a token by HTTP Basic. Every request is checked, and a connection's first one is logged.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use meridian_datum::{SqlError, SqlState};
use meridian_login::{AccessRules, Client, Demand, Examiner, Refusal};
use meridian_pgwire_server::{Attempt, PgSecurity, password_outcome};
use meridian_session::{LoginPort, SessionFactory};
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use super::connections::Peer;

/// The console belongs to no database. Rules match its clients as those of this one.
const DATABASE: &str = "defaultdb";

/// A password that was right is not checked at length again for so long, unless the role gets another one.
const REMEMBERED_FOR: Duration = Duration::from_secs(3_600);

/// The same for the password of a directory, which does not tell of changes. Pages poll every second.
const DIRECTORY_REMEMBERED_FOR: Duration = Duration::from_secs(60);

/// Users whose passwords are remembered.
const REMEMBERED_MAX: usize = 100;

/// Passwords that are checked at once: each takes a processor for milliseconds.
const CHECKS_MAX: usize = 1;

/// Logins that are carried to their end although their client may hang up.
const DETACHED_MAX: usize = 256;

/// No start-up packet of the SQL port holds a longer name.
const USER_BYTES_MAX: usize = 10_000;

/// The source that has accepted a password.
enum Witness {
    Verifier(String),
    Directory(Examiner),
}

/// A password that was right.
struct Remembered {
    fingerprint: Arc<[u8]>,
    witness: Witness,
    system_user: String,
    at: Instant,
}

/// How much an admitted client may see.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Viewer {
    Superuser,
    /// A member of `pg_monitor` sees statements and keys, but no other value of a row.
    Monitor,
}

/// The logins of a node.
pub(crate) struct Logins {
    /// `None` where anybody is let in.
    security: Option<Arc<PgSecurity>>,
    rules: Arc<AccessRules>,
    /// What was open to everybody before there were logins asks for one, too.
    asks_always: bool,
    remembered: Mutex<HashMap<String, Remembered>>,
    checks: Semaphore,
    detached: Arc<Semaphore>,
}

fn refuse(status: StatusCode, why: &str) -> Response {
    (status, format!("{why}\n")).into_response()
}

fn ask_for_password(why: &str) -> Response {
    let realm = "Basic realm=\"Meridian: SQL user and password\", charset=\"UTF-8\"";
    (StatusCode::UNAUTHORIZED, [(header::WWW_AUTHENTICATE, realm)], format!("{why}\n")).into_response()
}

/// The answer to a refused login. With `asks_again`, a browser offers to enter another name and password.
fn answer(error: &SqlError, asks_again: bool) -> Response {
    if error.state == SqlState::TOO_MANY_CONNECTIONS {
        refuse(StatusCode::TOO_MANY_REQUESTS, &error.message)
    } else if error.state == SqlState::IO_ERROR {
        refuse(StatusCode::SERVICE_UNAVAILABLE, &error.message)
    } else if asks_again {
        ask_for_password(&error.message)
    } else {
        refuse(StatusCode::FORBIDDEN, &error.message)
    }
}

async fn forbid(attempt: &mut Attempt, state: SqlState, why: String) -> Response {
    answer(&attempt.refuse(SqlError::new(state, why)).await, false)
}

/// The user and the password of a request.
fn credentials(headers: &HeaderMap) -> Option<(String, String)> {
    let value = headers.get(header::AUTHORIZATION)?.to_str().ok()?;
    let (scheme, encoded) = value.split_once(' ')?;
    let text = String::from_utf8(decode_base64(encoded.trim())?).ok()?;
    let (user, password) = text.split_once(':')?;
    (scheme.eq_ignore_ascii_case("basic") && user.len() <= USER_BYTES_MAX)
        .then(|| (user.to_owned(), password.to_owned()))
}

fn decode_base64(text: &str) -> Option<Vec<u8>> {
    let digits = text.trim_end_matches('=');
    let mut bytes = Vec::with_capacity(digits.len() * 3 / 4);
    let (mut bits, mut count) = (0u32, 0);
    for digit in digits.bytes() {
        let value = match digit {
            b'A'..=b'Z' => digit - b'A',
            b'a'..=b'z' => digit - b'a' + 26,
            b'0'..=b'9' => digit - b'0' + 52,
            b'+' => 62,
            b'/' => 63,
            _ => return None,
        };
        bits = bits << 6 | u32::from(value);
        count += 6;
        if count >= 8 {
            count -= 8;
            bytes.push((bits >> count) as u8);
        }
    }
    Some(bytes)
}

impl Logins {
    pub(crate) fn new(security: Option<Arc<PgSecurity>>, rules: Arc<AccessRules>, asks_always: bool) -> Self {
        let (checks, detached) = (Semaphore::new(CHECKS_MAX), Arc::new(Semaphore::new(DETACHED_MAX)));
        Logins { security, rules, asks_always, remembered: Mutex::default(), checks, detached }
    }

    /// What browsers are spoken to with.
    pub(super) fn security(&self) -> Option<Arc<PgSecurity>> {
        self.security.clone()
    }

    /// Whether `/api/v1/cluster` and `/api/v1/node` ask who it is.
    pub(super) fn asks_always(&self) -> bool {
        self.asks_always && self.security.is_some()
    }

    /// Lets somebody see what all sessions do.
    ///
    /// # Errors
    /// The answer to give instead.
    pub(super) async fn admit(
        self: &Arc<Self>,
        peer: &Peer,
        headers: &HeaderMap,
        sessions: Option<&SessionFactory>,
    ) -> Result<Viewer, Response> {
        let Some(security) = &self.security else { return Ok(Viewer::Superuser) };
        let Some(sessions) = sessions else {
            let why = "SQL is not served yet, and so nobody can log in";
            return Err(refuse(StatusCode::SERVICE_UNAVAILABLE, why));
        };
        // A rule may want a password beside the certificate, or map the certificate to another role.
        let given = credentials(headers).filter(|_| peer.user.is_none() || self.rules.files().is_some());
        let (logins, security, sessions, peer) =
            (self.clone(), security.clone(), sessions.clone(), peer.clone());
        let login = async move { logins.log_in(&security, &sessions, &peer, given).await };
        // HTTP drops the request of a client that hangs up. Its guess must still be counted and logged.
        let Ok(place) = self.detached.clone().try_acquire_owned() else { return login.await };
        let detached = tokio::spawn(async move {
            let _place = place;
            login.await
        });
        match detached.await {
            Ok(outcome) => outcome,
            Err(_) => Err(refuse(StatusCode::INTERNAL_SERVER_ERROR, "the login has failed")),
        }
    }

    /// `given` are the user and the password of the request.
    async fn log_in(
        &self,
        security: &Arc<PgSecurity>,
        sessions: &SessionFactory,
        peer: &Peer,
        given: Option<(String, String)>,
    ) -> Result<Viewer, Response> {
        let (use_https, ask) = (
            "use https:// to log in: others could listen here",
            "log in with the name and password of a SQL user",
        );
        let (user, password) = match (given, &peer.user) {
            (Some((user, password)), _) => (user, Some(password)),
            (None, Some(user)) => (user.clone(), None),
            (None, None) if peer.is_private() => return Err(ask_for_password(ask)),
            (None, None) => return Err(refuse(StatusCode::FORBIDDEN, use_https)),
        };
        let mut attempt =
            Attempt::new(sessions.clone(), self.rules.clone(), LoginPort::Console, peer.address);
        attempt.describe(&user, DATABASE, "");
        let unauthorized = SqlState::INVALID_AUTHORIZATION_SPECIFICATION;
        if !peer.is_private() {
            return Err(forbid(&mut attempt, unauthorized, use_https.to_owned()).await);
        }
        let roles = sessions.services().known_roles_of(&user);
        let client = Client {
            address: peer.address.ip(),
            is_encrypted: peer.is_encrypted,
            certified: peer.user.as_deref(),
            user: &user,
            database: DATABASE,
            roles: &roles,
        };
        let demand = attempt.demand(&client, !roles.is_empty()).await;
        let demand = demand.map_err(|error| answer(&error, password.is_none()))?;
        let examined = match (demand, &password) {
            (Demand::Certificate { .. }, _) => Ok(()),
            (_, None) => return Err(ask_for_password(ask)),
            (Demand::Password, Some(password)) => {
                attempt.examine(&client, self.by_verifier(security, sessions, &user, password)).await
            }
            _ if !peer.is_encrypted => {
                let why = "use https:// to log in by a directory or with a token".to_owned();
                return Err(forbid(&mut attempt, unauthorized, why).await);
            }
            (Demand::Secret(examiner) | Demand::Bearer(examiner), Some(secret)) => {
                attempt.examine(&client, self.by_service(security, examiner, &client, secret)).await
            }
        };
        examined.map_err(|error| answer(&error, true))?;
        if !sessions.may_watch(&user) {
            let why = format!("\"{user}\" is neither a superuser nor a member of pg_monitor");
            return Err(forbid(&mut attempt, SqlState::INSUFFICIENT_PRIVILEGE, why).await);
        }
        let is_logged = peer.login.lock().as_ref().is_some_and(|last| last.is_like(&attempt));
        if !is_logged {
            attempt.log_in(0).await.map_err(|error| answer(&error, false))?;
            *peer.login.lock() = Some(attempt);
        }
        Ok(if sessions.is_superuser(&user) { Viewer::Superuser } else { Viewer::Monitor })
    }

    async fn by_verifier(
        &self,
        security: &Arc<PgSecurity>,
        sessions: &SessionFactory,
        user: &str,
        password: &str,
    ) -> Result<String, Refusal> {
        let verifier = sessions.verifier(user).await;
        let fingerprint = security.fingerprint(user, password);
        let is_same =
            |known: &Witness| matches!(known, Witness::Verifier(known) if Some(known) == verifier.as_ref());
        if let Some(system_user) = self.recall(user, &fingerprint, REMEMBERED_FOR, is_same) {
            return Ok(system_user);
        }
        let _turn = self.checks.acquire().await.expect("the semaphore is never closed");
        let (security, given) = (security.clone(), (user.to_owned(), password.to_owned(), verifier.clone()));
        let checked = tokio::task::spawn_blocking(move || {
            let (user, password, verifier) = given;
            security.is_password(&user, &password, verifier.as_deref())
        });
        let system_user = password_outcome(user, checked.await.unwrap_or(false), verifier.is_some())?;
        if let Some(verifier) = verifier {
            self.remember(user, fingerprint, Witness::Verifier(verifier), &system_user);
        }
        Ok(system_user)
    }

    /// A token is checked at each request, which calls no service and notices its end.
    async fn by_service(
        &self,
        security: &PgSecurity,
        examiner: Examiner,
        client: &Client<'_>,
        secret: &str,
    ) -> Result<String, Refusal> {
        let role_exists = !client.roles.is_empty();
        let fingerprint = security.fingerprint(client.user, secret);
        let is_same = |known: &Witness| {
            role_exists && matches!(known, Witness::Directory(known) if known.has_directory_of(&examiner))
        };
        if let Some(system_user) = self.recall(client.user, &fingerprint, DIRECTORY_REMEMBERED_FOR, is_same) {
            return Ok(system_user);
        }
        let system_user = examiner.check(client, role_exists, secret.as_bytes()).await?;
        if examiner.method() == "ldap" {
            self.remember(client.user, fingerprint, Witness::Directory(examiner), &system_user);
        }
        Ok(system_user)
    }

    /// `SYSTEM_USER`, if the same witness has accepted this password within the time.
    fn recall(
        &self,
        user: &str,
        fingerprint: &[u8],
        within: Duration,
        is_same: impl Fn(&Witness) -> bool,
    ) -> Option<String> {
        let remembered = self.remembered.lock();
        let known = remembered.get(user)?;
        (*known.fingerprint == *fingerprint && known.at.elapsed() < within && is_same(&known.witness))
            .then(|| known.system_user.clone())
    }

    fn remember(&self, user: &str, fingerprint: Arc<[u8]>, witness: Witness, system_user: &str) {
        let mut remembered = self.remembered.lock();
        if remembered.len() >= REMEMBERED_MAX {
            remembered.clear();
        }
        let system_user = system_user.to_owned();
        remembered
            .insert(user.to_owned(), Remembered { fingerprint, witness, system_user, at: Instant::now() });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_are_taken_out_of_their_header() {
        let of = |value: &str| {
            let headers = HeaderMap::from_iter([(header::AUTHORIZATION, value.parse().unwrap())]);
            credentials(&headers)
        };
        // RFC 7617, section 2.
        let known = ("Aladdin".to_owned(), "open sesame".to_owned());
        assert_eq!(of("Basic QWxhZGRpbjpvcGVuIHNlc2FtZQ=="), Some(known.clone()));
        assert_eq!(of("basic QWxhZGRpbjpvcGVuIHNlc2FtZQ"), Some(known));
        assert_eq!(
            of("Basic dTpwOnE="),
            Some(("u".to_owned(), "p:q".to_owned())),
            "a password has any colon"
        );
        for bad in ["", "Basic", "Basic !", "Basic QWxhZGRpbg==", "Bearer QWxhZGRpbjpvcGVuIHNlc2FtZQ=="] {
            assert_eq!(of(bad), None, "{bad}");
        }
    }
}
