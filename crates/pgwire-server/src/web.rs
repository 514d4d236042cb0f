//! Browsers of operators: the certificates, users and passwords of the SQL port, for HTTP.

use std::sync::Arc;

use futures::future::BoxFuture;
use meridian_revocation::Revocable;
use pgwire::api::auth::sasl::scram::{ScramSecret, gen_salted_password};
use tokio::net::TcpStream;
use tokio_rustls::server::TlsStream;

use crate::auth::{decoy, parse_verifier};
use crate::tls::{PgSecurity, certified_user};

/// An encrypted connection of a browser.
pub type EncryptedStream = Revocable<TlsStream<TcpStream>>;

impl PgSecurity {
    /// Shakes hands with a browser. Returns the user that its certificate names, if it has shown one.
    ///
    /// # Errors
    /// It does not speak TLS, or does not accept this node's certificate.
    pub fn accept_browser(
        &self,
        stream: TcpStream,
    ) -> BoxFuture<'_, std::io::Result<(EncryptedStream, Option<String>)>> {
        Box::pin(async move {
            let keys = self.keys();
            let stream = keys.browsers.accept(stream).await?;
            let user = certified_user(&stream);
            let watch = keys.revocations.watch(stream.get_ref().1.peer_certificates());
            Ok((Revocable::new(stream, watch), user))
        })
    }

    /// Whether `password` is what a role's verifier is made of. Takes the same time for a role that there is not, and some
    /// milliseconds in any case.
    pub fn is_password(&self, user: &str, password: &str, verifier: Option<&str>) -> bool {
        let known = verifier.and_then(parse_verifier);
        let is_known = known.is_some();
        let secret = known.unwrap_or_else(|| decoy(&self.keys(), user));
        let ScramSecret::Verifier { salt, iterations, stored_key, .. } = secret else { return false };
        let salted = gen_salted_password(password, &salt, iterations);
        let given = ScramSecret::verifier_from_salted_password(salt, salted, iterations);
        let ScramSecret::Verifier { stored_key: given, .. } = given else { return false };
        is_known && is_same(&given, &stored_key)
    }

    /// What a password is remembered by, so that it need not be checked at length again. It means nothing to other processes.
    pub fn fingerprint(&self, user: &str, password: &str) -> Arc<[u8]> {
        let salt = [&self.keys().decoy[..], user.as_bytes()].concat();
        gen_salted_password(password, &salt, 1).into()
    }
}

/// Compares all bytes, so that time does not tell how many are right.
fn is_same(a: &[u8], b: &[u8]) -> bool {
    a.len() == b.len() && a.iter().zip(b).fold(0, |differs, (a, b)| differs | (a ^ b)) == 0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn passwords_are_checked_against_verifiers() {
        let (certificate, key) = (include_bytes!("fixture/ecdsa.crt"), include_bytes!("fixture/ecdsa.key"));
        let security = PgSecurity::new(certificate, certificate, key).unwrap();
        let verifier = postgres_protocol::password::scram_sha_256(b"secret");
        assert!(security.is_password("ann", "secret", Some(&verifier)));
        assert!(!security.is_password("ann", "Secret", Some(&verifier)));
        assert!(!security.is_password("ann", "", Some(&verifier)));
        assert!(!security.is_password("ann", "secret", None), "there is no password");
        assert_eq!(security.fingerprint("ann", "a"), security.fingerprint("ann", "a"));
        assert_ne!(security.fingerprint("ann", "a"), security.fingerprint("bob", "a"));
    }
}
