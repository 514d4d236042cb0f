//! The login of a client at the SQL port: from its start-up packet to the proof that the rules demand.

use std::future::ready;

use bytes::BytesMut;
use meridian_datum::{SqlError, SqlState};
use meridian_login::{AccessRules, Client, Demand, Examiner, bearer};
use meridian_session::{SessionFactory, SessionParams};
use tokio_util::either::Either;

use crate::attempt::{Attempt, password_outcome};
use crate::auth::{self, Stop};
use crate::errors::protocol_violation;
use crate::server::{SqlStream, Stream};
use crate::tls::{Keys, certified_user};

/// A client that has sent its start-up packet.
pub(crate) struct Login<'a> {
    sessions: &'a SessionFactory,
    rules: &'a AccessRules,
    params: &'a SessionParams,
    attempt: &'a mut Attempt,
}

impl<'a> Login<'a> {
    pub(crate) fn new(
        sessions: &'a SessionFactory,
        rules: &'a AccessRules,
        params: &'a SessionParams,
        attempt: &'a mut Attempt,
    ) -> Login<'a> {
        let application = params.settings.iter().find(|(name, _)| name == "application_name");
        attempt.describe(&params.user, &params.database, application.map_or("", |(_, value)| value.as_str()));
        Login { sessions, rules, params, attempt }
    }

    fn client<'c>(&self, is_encrypted: bool, certified: Option<&'c str>, roles: &'c [String]) -> Client<'c>
    where
        'a: 'c,
    {
        let params: &'a SessionParams = self.params;
        let address = self.attempt.peer().ip();
        Client { address, is_encrypted, certified, user: &params.user, database: &params.database, roles }
    }

    /// The roles by which rules match the client. Without rules the catalog is not read.
    async fn roles(&self) -> Result<Vec<String>, SqlError> {
        if self.rules.files().is_none() {
            return Ok(Vec::new());
        }
        self.sessions.roles_of(&self.params.user).await
    }

    /// On a node without certificates, where the rules can only admit or reject.
    pub(crate) async fn trust(self) -> Result<(), SqlError> {
        let roles = self.roles().await?;
        let client = self.client(false, None, &roles);
        self.attempt.demand(&client, true).await?;
        self.attempt.trust();
        Ok(())
    }

    /// On a node with certificates, for a client without TLS.
    pub(crate) async fn refuse_clear_text(self) -> SqlError {
        let message = "the server accepts encrypted connections only";
        let error = SqlError::new(SqlState::INVALID_AUTHORIZATION_SPECIFICATION, message)
            .with_hint("Connect with sslmode=verify-full and sslrootcert, or at least sslmode=require.");
        self.attempt.refuse(error).await
    }

    /// Has the client prove who it is. Without TLS it is never asked for a secret that a listener could use.
    pub(crate) async fn authenticate<S: SqlStream>(
        mut self,
        keys: &Keys,
        stream: &mut Stream<S>,
        input: &mut BytesMut,
    ) -> Result<(), Stop> {
        let (is_encrypted, certified) = match stream {
            Either::Left(_) => (false, None),
            Either::Right(stream) => (true, certified_user(stream)),
        };
        let roles = self.roles().await?;
        let client = self.client(is_encrypted, certified.as_deref(), &roles);
        let role = self.sessions.role(client.user).await?;
        let demand = self.attempt.demand(&client, role.is_some()).await?;
        match demand {
            Demand::Certificate { .. } => Ok(()),
            Demand::Password => {
                let verifier = role.as_ref().and_then(|role| role.verifier.as_deref());
                let proof = auth::scram(stream, input, keys, &client, verifier).await?;
                let outcome = password_outcome(client.user, proof.is_some(), verifier.is_some());
                self.attempt.examine(&client, ready(outcome)).await?;
                let proof = proof.expect("a login without a proof is refused");
                auth::finish_scram(stream, &proof).await
            }
            Demand::Secret(_) | Demand::Bearer(_) if !is_encrypted => {
                Err(self.refuse_clear_text().await.into())
            }
            Demand::Secret(examiner) => {
                let secret = auth::clear_password(stream, input).await?;
                Ok(self.examine(&client, &examiner, role.is_some(), secret.as_deref()).await?)
            }
            Demand::Bearer(examiner) => {
                let Some(message) = auth::bearer_message(stream, input).await? else {
                    return Ok(self.examine(&client, &examiner, role.is_some(), None).await?);
                };
                let token = bearer::token(&message).map_err(|detail| {
                    protocol_violation(format!("malformed OAUTHBEARER message: {detail}"))
                })?;
                let outcome = match token {
                    Some(token) => {
                        self.examine(&client, &examiner, role.is_some(), Some(token.as_bytes())).await
                    }
                    // libpq asks first where to get a token, and then connects again.
                    None => {
                        self.attempt.withdraw();
                        let message =
                            format!("OAuth bearer authentication failed for user \"{}\"", client.user);
                        Err(SqlError::new(SqlState::INVALID_AUTHORIZATION_SPECIFICATION, message))
                    }
                };
                if outcome.is_err() {
                    auth::challenge_bearer(stream, input, &examiner.challenge()).await?;
                }
                Ok(outcome?)
            }
        }
    }

    /// `secret` is `None` if it was too long to be read.
    async fn examine(
        &mut self,
        client: &Client<'_>,
        examiner: &Examiner,
        role_exists: bool,
        secret: Option<&[u8]>,
    ) -> Result<(), SqlError> {
        let check = async {
            match secret {
                Some(secret) => examiner.check(client, role_exists, secret).await,
                None => Err(examiner.too_long(client.user)),
            }
        };
        self.attempt.examine(client, check).await
    }
}
