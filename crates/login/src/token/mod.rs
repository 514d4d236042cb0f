//! Signed tokens (JWT, RFC 7519), for the methods `jwt` and `oauth`.
//!
//! A stolen token works until it expires, so no reason of a refusal quotes a part of one that was not verified.

mod issuer;
mod keys;
mod scopes;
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
use scopes::Scopes;

/// The issuer's clock and this machine's may differ by so many seconds.
const LEEWAY: u64 = 5;

/// The tokens that one rule accepts.
pub(crate) struct Tokens {
    issuer: Arc<Issuer>,
    audience: String,
    /// The claim that names the client.
    claim: String,
    scopes: Scopes,
    /// An address counts as verified unless the token denies that.
    trusts_email: bool,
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
        let mut issuer = Issuer::new(&url, options.take("cafile").map(|named| beside(file, &named)))?;
        if let Some(named) = options.take("jwks_file") {
            issuer = issuer.with_keys_of(&beside(file, &named))?;
        }
        let issuer = issuers.iter().find(|known| known.is_same(&issuer)).cloned().unwrap_or_else(|| {
            let issuer = Arc::new(issuer);
            issuers.push(issuer.clone());
            issuer
        });
        let claim = options.take("claim").unwrap_or_else(|| "sub".to_owned());
        let scopes = Scopes {
            asked: options.take("scope").unwrap_or_default(),
            required: options.take("required_scope"),
        };
        Ok(Tokens { issuer, audience, claim, scopes, trusts_email: options.take_flag("trust_email")? })
    }

    pub(crate) fn challenge(&self) -> String {
        json!({"status": "invalid_token", "openid-configuration": self.issuer.discovery, "scope": self.scopes.asked})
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

    /// Many issuers let a user enter any address. OpenID Connect and Entra ID each have a claim for a verified one.
    fn check_email(&self, claims: &Value) -> Result<(), Denial> {
        let flags: Vec<&Value> =
            ["email_verified", "xms_edov"].iter().filter_map(|name| claims.get(name)).collect();
        if !flags
            .iter()
            .all(|flag| flag.as_bool() == Some(true) || matches!(flag.as_str(), Some("true" | "1")))
        {
            return Err(Denial::wrong("the issuer has not verified the token's email address"));
        }
        if flags.is_empty() && !self.trusts_email {
            return Err(Denial::wrong("the token has no email_verified, and the rule no trust_email=1"));
        }
        Ok(())
    }

    fn name_in(&self, claims: &Value) -> Result<String, Denial> {
        // The library also accepts a list of issuers.
        if !claims["iss"].is_string() {
            return Err(Denial::Wrong(reason(&ErrorKind::InvalidIssuer)));
        }
        if let Some(scope) = self.scopes.lacking(claims) {
            return Err(Denial::Wrong(format!("the token lacks the scope \"{scope}\"")));
        }
        if self.claim == "email" {
            self.check_email(claims)?;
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
