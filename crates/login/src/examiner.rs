//! The check of a secret that only a directory or an issuer can vouch for.

use std::sync::Arc;

use async_trait::boxed;
use tokio::runtime::Handle;

use crate::client::Client;
use crate::ident::Mapping;
use crate::method::Service;
use crate::refusal::{Cause, Denial, Refusal};
use crate::{SECRET_BYTES_MAX, ident};

/// Checks passwords or tokens as one rule demands.
#[derive(Clone)]
pub struct Examiner {
    pub(crate) service: Service,
    pub(crate) map: Option<String>,
    pub(crate) mappings: Arc<Vec<Mapping>>,
    pub(crate) runtime: Handle,
}

impl Examiner {
    /// The method, as `pg_hba.conf` spells it.
    pub fn method(&self) -> &'static str {
        match self.service {
            Service::Ldap(_) => "ldap",
            Service::Jwt(_) => "jwt",
            Service::OAuth(_) => "oauth",
        }
    }

    /// `true` if both ask a directory, by the same rule and without a reload in between.
    pub fn has_directory_of(&self, other: &Examiner) -> bool {
        matches!((&self.service, &other.service), (Service::Ldap(a), Service::Ldap(b)) if Arc::ptr_eq(a, b))
    }

    /// The message that tells an OAUTHBEARER client where to get a token (RFC 7628, 3.2.2). Empty for a directory.
    pub fn challenge(&self) -> String {
        match &self.service {
            Service::Ldap(_) => String::new(),
            Service::Jwt(tokens) | Service::OAuth(tokens) => tokens.challenge(),
        }
    }

    /// The refusal of a secret above [`SECRET_BYTES_MAX`], which a port need not read.
    pub fn too_long(&self, user: &str) -> Refusal {
        Refusal::failed(Cause::WrongSecret, self.method(), user, "the password or token is longer than 64 KB")
    }

    /// Returns `SYSTEM_USER`. A role that does not exist is refused after the same work, so time does not tell.
    ///
    /// # Errors
    /// The secret is wrong, is not one for the role, or cannot be verified.
    #[boxed]
    pub async fn check(
        &self,
        client: &Client<'_>,
        role_exists: bool,
        secret: &[u8],
    ) -> Result<String, Refusal> {
        if secret.len() > SECRET_BYTES_MAX {
            return Err(self.too_long(client.user));
        }
        let method = self.method();
        let (cause, reason) = match self.proven_name(client, secret).await {
            Ok(name) if role_exists => return Ok(format!("{method}:{name}")),
            Ok(_) => (Cause::WrongSecret, "there is no such role".to_owned()),
            Err(Denial::Wrong(reason)) => (Cause::WrongSecret, reason),
            Err(Denial::Unverifiable(reason)) => (Cause::Unverifiable, reason),
        };
        Err(Refusal::failed(cause, method, client.user, reason))
    }

    async fn proven_name(&self, client: &Client<'_>, secret: &[u8]) -> Result<String, Denial> {
        // A directory takes a bind with an empty password for an anonymous one, and reports success.
        if secret.is_empty() {
            return Err(Denial::wrong("the password or token is empty"));
        }
        let secret = String::from_utf8(secret.to_vec());
        let secret = secret.map_err(|_| Denial::wrong("the password or token is not valid UTF-8"))?;
        let (service, user) = (self.service.clone(), client.user.to_owned());
        // The task also contains the panics by which the LDAP library meets a malformed answer.
        let checking = self.runtime.spawn(async move {
            match service {
                Service::Ldap(directory) => directory.check(&user, &secret).await,
                Service::Jwt(tokens) | Service::OAuth(tokens) => tokens.check(secret.trim()).await,
            }
        });
        let name =
            checking.await.map_err(|_| Denial::Unverifiable("the check has ended abruptly".to_owned()))??;
        if !matches!(self.service, Service::Ldap(_)) {
            ident::check(&self.mappings, self.map.as_deref(), &name, client).map_err(Denial::Wrong)?;
        }
        Ok(name)
    }
}
