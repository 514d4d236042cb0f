//! Signed tokens (JWT, RFC 7519), for the methods `jwt` and `oauth`.
//!
//! A stolen token works until it expires, so no reason of a refusal quotes a part of one that was not verified.

mod issuer;
mod keys;
mod signatures;
#[cfg(test)]
mod tests;

use std::path::Path;
use std::sync::Arc;

use jsonwebtoken::errors::ErrorKind;
use jsonwebtoken::{AlgorithmFamily, Header, Validation};
use serde_json::{Value, json};

use crate::file::beside;
use crate::options::{Flaw, Options};
use crate::refusal::Denial;
pub(crate) use issuer::Issuer;
use keys::SigningKey;

/// The issuer's clock and this machine's may differ by so many seconds.
const LEEWAY: u64 = 5;

/// The scopes of OpenID Connect. They choose claims and grant nothing, so issuers leave them out of access tokens.
const IDENTITY_SCOPES: [&str; 6] = ["openid", "profile", "email", "address", "phone", "offline_access"];

/// The tokens that one rule accepts.
pub(crate) struct Tokens {
    issuer: Arc<Issuer>,
    audience: String,
    /// The claim that names the client.
    claim: String,
    /// Separated by blanks.
    scope: String,
}

impl Tokens {
    /// `issuers` are those of the earlier rules. A new one is added.
    pub(crate) fn parse(
        method: &str,
        options: &mut Options,
        file: &Path,
        issuers: &mut Vec<Arc<Issuer>>,
    ) -> Result<Tokens, Flaw> {
        let needs = |option: &str| format!("method \"{method}\" needs the option \"{option}\"");
        let url = options.take("issuer").ok_or_else(|| needs("issuer"))?;
        if options.take("validator").is_some() || options.take_flag("delegate_ident_mapping")? {
            return Err(Flaw::Unsupported("validator modules are not supported".to_owned()));
        }
        let audience = match options.take("audience").filter(|audience| !audience.is_empty()) {
            Some(audience) => audience,
            // The line is valid in PostgreSQL, which leaves the audience to a module.
            None if method == "oauth" => return Err(Flaw::Unsupported(needs("audience"))),
            None => return Err(needs("audience").into()),
        };
        let issuer = Issuer::new(&url, options.take("cafile").map(|named| beside(file, &named)))?;
        let issuer = issuers.iter().find(|known| known.is_same(&issuer)).cloned().unwrap_or_else(|| {
            let issuer = Arc::new(issuer);
            issuers.push(issuer.clone());
            issuer
        });
        let claim = options.take("claim").unwrap_or_else(|| "sub".to_owned());
        Ok(Tokens { issuer, audience, claim, scope: options.take("scope").unwrap_or_default() })
    }

    pub(crate) fn challenge(&self) -> String {
        json!({"status": "invalid_token", "openid-configuration": self.issuer.discovery, "scope": self.scope})
            .to_string()
    }

    /// Returns the name that a token proves.
    pub(crate) async fn check(&self, token: &str) -> Result<String, Denial> {
        let header = header_of(token)?;
        if let Some(keys) = self.issuer.keys.fresh()
            && let Some(name) = self.verify(token, &header, &keys)?
        {
            return Ok(name);
        }
        // The issuer may have a new key.
        let keys = self.issuer.keys.renew(self.issuer.fetch()).await.map_err(Denial::Unverifiable)?;
        self.verify(token, &header, &keys)?
            .ok_or_else(|| Denial::wrong("no key of the issuer has signed the token"))
    }

    /// `None` if none of the keys has signed the token. The header only chooses among them: its `jwk`, `jku`, `x5c` and
    /// `x5u` are never used.
    fn verify(&self, token: &str, header: &Header, keys: &[SigningKey]) -> Result<Option<String>, Denial> {
        signatures::install();
        let mut validation = Validation::new(header.alg);
        // The library would accept a token without `iss` or `aud`.
        validation.set_required_spec_claims(&["iss", "aud", "exp"]);
        validation.set_issuer(&[&self.issuer.name]);
        validation.set_audience(&[&self.audience]);
        validation.validate_nbf = true;
        validation.leeway = LEEWAY;
        for key in keys.iter().filter(|key| key.fits(header)) {
            match jsonwebtoken::decode::<Value>(token, &key.key, &validation) {
                Ok(verified) => return self.name_in(&verified.claims).map(Some),
                Err(error) if matches!(error.kind(), ErrorKind::InvalidSignature) => {}
                Err(error) => return Err(Denial::Wrong(reason(error.kind()))),
            }
        }
        Ok(None)
    }

    fn name_in(&self, claims: &Value) -> Result<String, Denial> {
        // The library also accepts a list of issuers.
        if !claims["iss"].is_string() {
            return Err(Denial::Wrong(reason(&ErrorKind::InvalidIssuer)));
        }
        let mut needed = self.scope.split_whitespace().filter(|scope| !IDENTITY_SCOPES.contains(scope));
        if let Some(scope) = needed.find(|scope| !grants(claims, scope)) {
            return Err(Denial::Wrong(format!("the token lacks the scope \"{scope}\"")));
        }
        let is_verified = |flag: &Value| flag.as_bool() == Some(true) || flag.as_str() == Some("true");
        if self.claim == "email" && !claims.get("email_verified").is_none_or(is_verified) {
            return Err(Denial::wrong("the issuer has not verified the token's email address"));
        }
        match claims.get(self.claim.as_str()).and_then(Value::as_str) {
            Some(name) if !name.is_empty() && !name.contains('\0') => Ok(name.to_owned()),
            _ => Err(Denial::Wrong(format!("the token has no name in the claim \"{}\"", self.claim))),
        }
    }
}

fn header_of(token: &str) -> Result<Header, Denial> {
    let header = jsonwebtoken::decode_header(token);
    let header = header.map_err(|_| Denial::wrong("it is no token that is signed by a known algorithm"))?;
    if header.alg.family() == AlgorithmFamily::Hmac {
        return Err(Denial::wrong("the token is signed with a shared secret"));
    }
    if header.crit.is_some() {
        return Err(Denial::wrong("the token has critical extensions"));
    }
    Ok(header)
}

/// Issuers list scopes in `scope` or `scp`, as a string or as an array.
fn grants(claims: &Value, scope: &str) -> bool {
    [&claims["scope"], &claims["scp"]].into_iter().any(|granted| match granted {
        Value::String(list) => list.split(' ').any(|one| one == scope),
        Value::Array(list) => list.iter().any(|one| one.as_str() == Some(scope)),
        _ => false,
    })
}

fn reason(error: &ErrorKind) -> String {
    match error {
        ErrorKind::MissingRequiredClaim(claim) | ErrorKind::InvalidClaimFormat(claim) => {
            format!("the token has no valid claim \"{claim}\"")
        }
        ErrorKind::ExpiredSignature => "the token has expired".to_owned(),
        ErrorKind::ImmatureSignature => "the token is not valid yet".to_owned(),
        ErrorKind::InvalidIssuer => "the token names another issuer".to_owned(),
        ErrorKind::InvalidAudience => "the token is for another audience".to_owned(),
        _ => "the token is malformed".to_owned(),
    }
}
