//! The scopes that a client asks an issuer for, and those that its token must have.

use serde_json::Value;

/// The scopes of OpenID Connect. They choose claims and grant nothing, so issuers leave them out of access tokens.
const IDENTITY_SCOPES: [&str; 6] = ["openid", "profile", "email", "address", "phone", "offline_access"];

/// Blanks separate the scopes of both lists.
pub(super) struct Scopes {
    pub(super) asked: String,
    /// `None` requires those that are asked for.
    pub(super) required: Option<String>,
}

impl Scopes {
    /// The first required scope that a token lacks.
    pub(super) fn lacking(&self, claims: &Value) -> Option<&str> {
        match &self.required {
            Some(required) => required.split_whitespace().find(|scope| !grants(claims, scope)),
            None => self.asked.split_whitespace().find(|scope| {
                !(IDENTITY_SCOPES.contains(scope) || grants(claims, scope) || entra_grants(claims, scope))
            }),
        }
    }
}

/// Issuers list scopes in `scope` or `scp`, as a string or as an array.
fn grants(claims: &Value, scope: &str) -> bool {
    [&claims["scope"], &claims["scp"]].into_iter().any(|granted| match granted {
        Value::String(list) => list.split(' ').any(|one| one == scope),
        Value::Array(list) => list.iter().any(|one| one.as_str() == Some(scope)),
        _ => false,
    })
}

/// Entra ID is asked for `api://APP/NAME`. Its token has the application as the audience, and only NAME as the scope.
/// `.default` stands for whatever scopes or roles the client was granted.
fn entra_grants(claims: &Value, scope: &str) -> bool {
    match scope.strip_prefix("api://").and_then(|rest| rest.rsplit_once('/')) {
        Some((_, ".default")) => {
            claims["scp"].as_str().is_some_and(|list| !list.is_empty()) || claims["roles"][0].is_string()
        }
        Some((_, name)) => !name.is_empty() && grants(claims, name),
        None => false,
    }
}
