//! How a rule wants a client to prove who it is.

use std::path::Path;
use std::sync::Arc;

use crate::directory::Directory;
use crate::options::{Flaw, Options};
use crate::token::{Issuer, Tokens};

/// PostgreSQL's methods that Meridian lacks.
const LACKING: [&str; 7] = ["peer", "ident", "gss", "sspi", "pam", "bsd", "radius"];

/// The others.
const KNOWN: [&str; 9] =
    ["trust", "reject", "scram-sha-256", "md5", "password", "cert", "ldap", "jwt", "oauth"];

/// A service that vouches for clients.
#[derive(Clone)]
pub(crate) enum Service {
    Ldap(Arc<Directory>),
    /// The token is sent as the password.
    Jwt(Arc<Tokens>),
    /// The token is sent by SASL.
    OAuth(Arc<Tokens>),
}

pub(crate) enum Method {
    Reject,
    /// As without rules: nothing on a node without certificates, and otherwise a certificate or a password.
    Usual,
    Password,
    Certificate,
    Service(Service),
}

/// The option `clientcert`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum ClientCertificate {
    Optional,
    /// Any that the cluster's authority has signed.
    Signed,
    /// One of the user's name, or of a name that the map assigns to the user.
    Named,
}

/// The method of a rule, with its options.
pub(crate) struct Authentication {
    pub(crate) method: Method,
    pub(crate) certificate: ClientCertificate,
    pub(crate) map: Option<String>,
}

/// The state that the rules of one file share while it is read.
pub(crate) struct Reading {
    pub(crate) has_certificates: bool,
    /// Rules with the same issuer share its keys.
    pub(crate) issuers: Vec<Arc<Issuer>>,
    pub(crate) directories: Vec<Arc<Directory>>,
    /// About the present line.
    pub(crate) warnings: Vec<String>,
}

impl Reading {
    pub(crate) fn new(has_certificates: bool) -> Reading {
        Reading { has_certificates, issuers: Vec::new(), directories: Vec::new(), warnings: Vec::new() }
    }
}

/// `true` for a method of PostgreSQL or of Meridian.
pub(crate) fn is_method(name: &str) -> bool {
    KNOWN.contains(&name) || LACKING.contains(&name)
}

impl Authentication {
    pub(crate) const REJECT: Authentication =
        Authentication { method: Method::Reject, certificate: ClientCertificate::Optional, map: None };

    /// `file` holds the rule, and relative paths begin at its folder.
    pub(crate) fn parse(
        name: &str,
        mut options: Options,
        file: &Path,
        reading: &mut Reading,
    ) -> Result<Authentication, Flaw> {
        if LACKING.contains(&name) {
            return Err(Flaw::Unsupported(format!("method \"{name}\" is not supported")));
        }
        if !reading.has_certificates && !matches!(name, "trust" | "reject") {
            return Err(Flaw::Unsupported(format!("method \"{name}\" needs a node with --certs")));
        }
        // PostgreSQL before 14 wrote 0 and 1.
        let certificate = match options.take("clientcert").as_deref() {
            None | Some("0" | "no-verify") => ClientCertificate::Optional,
            Some("1" | "verify-ca") => ClientCertificate::Signed,
            Some("verify-full") => ClientCertificate::Named,
            Some(_) => return Err("option \"clientcert\" is verify-ca or verify-full".into()),
        };
        match options.take("clientname").as_deref() {
            None | Some("CN") => {}
            Some("DN") => return Err(Flaw::Unsupported("clientname=DN is not supported".to_owned())),
            Some(_) => return Err("option \"clientname\" is CN or DN".into()),
        }
        let map = if matches!(name, "cert" | "jwt" | "oauth") { options.take("map") } else { None };
        let method = match name {
            "trust" => Method::Usual,
            "scram-sha-256" | "md5" | "password" => Method::Password,
            "cert" => Method::Certificate,
            "ldap" => {
                let directory = Arc::new(Directory::parse(&mut options, file, &mut reading.warnings)?);
                reading.directories.push(directory.clone());
                Method::Service(Service::Ldap(directory))
            }
            "jwt" | "oauth" => {
                let tokens = Arc::new(Tokens::parse(name, &mut options, file, &mut reading.issuers)?);
                Method::Service(if name == "jwt" { Service::Jwt(tokens) } else { Service::OAuth(tokens) })
            }
            _ => Method::Reject,
        };
        options.finish(name)?;
        if name == "trust" && reading.has_certificates {
            let warning =
                "a node with --certs trusts no client: \"trust\" asks for a certificate or a password";
            reading.warnings.push(warning.to_owned());
        }
        Ok(Authentication { method, certificate, map })
    }
}
