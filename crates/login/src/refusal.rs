//! Refused logins.

/// The kind of a refusal.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Cause {
    /// The rules keep the client out, or its certificate does not satisfy them.
    Rules,
    /// The password does not match the role's verifier.
    WrongPassword,
    /// A directory has refused the password, or a token is not valid for the role.
    WrongSecret,
    /// A directory or an issuer has failed, so the secret may have been right.
    Unverifiable,
    /// Too many logins of this role and address are waiting after wrong passwords.
    Crowded,
}

/// Why a client is refused.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Refusal {
    /// The kind.
    pub cause: Cause,
    /// The method of the rule that has refused; empty if none has.
    pub method: &'static str,
    /// For the client. It is the same for a role that does not exist.
    pub message: String,
    /// For the log alone.
    pub reason: String,
}

impl Refusal {
    /// The failure of a method, in PostgreSQL's words.
    pub fn failed(cause: Cause, method: &'static str, user: &str, reason: impl Into<String>) -> Refusal {
        let subject = match method {
            "cert" => "certificate",
            "ldap" => "LDAP",
            "jwt" => "JWT",
            "oauth" => "OAuth bearer",
            _ => "password",
        };
        let message = format!("{subject} authentication failed for user \"{user}\"");
        Refusal { cause, method, message, reason: reason.into() }
    }
}

/// Why a directory or an issuer does not vouch for a client.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Denial {
    /// The secret is wrong.
    Wrong(String),
    /// The service has failed.
    Unverifiable(String),
}

impl Denial {
    pub(crate) fn wrong(reason: impl Into<String>) -> Denial {
        Denial::Wrong(reason.into())
    }
}
