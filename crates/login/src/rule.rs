//! One line of `pg_hba.conf`.
//!
//! ```text
//! # TYPE   DATABASE   USER             ADDRESS         METHOD          OPTIONS
//! host     all        root             10.0.0.0/24     cert
//! host     shop,stock +clerks          10.1.0.0/16     scram-sha-256   clientcert=verify-ca
//! host     all        all              all             reject
//! ```
//! A line is skipped only if it can match no client of Meridian. Any other line that cannot be obeyed rejects its
//! clients, and a mistake makes the file invalid. So no client reaches a laxer line than it would in PostgreSQL.

use std::net::IpAddr;

use crate::address::Address;
use crate::client::Client;
use crate::file::{Field, Place, Word, single};
use crate::method::{Authentication, Method, Reading, is_method};
use crate::name::Name;
use crate::options::{Flaw, Options};

/// A row of `pg_hba_file_rules`.
#[derive(Clone, Debug)]
pub struct ListedRule {
    /// `host`, `hostssl` and so on.
    pub kind: String,
    /// With the words of each `@file` in its place.
    pub databases: Vec<String>,
    /// Likewise.
    pub users: Vec<String>,
    /// `None` in a `local` line.
    pub address: Option<String>,
    /// `None` unless the address is a network.
    pub netmask: Option<String>,
    /// As written, unless the rule acts as another method.
    pub method: String,
    /// `name=value`, without passwords.
    pub options: Vec<String>,
}

pub(crate) struct Rule {
    pub(crate) place: Place,
    /// `None` for connections with and without TLS.
    is_encrypted: Option<bool>,
    databases: Vec<Name>,
    users: Vec<Name>,
    address: Address,
    pub(crate) authentication: Authentication,
}

impl Rule {
    /// The rule is `None` if the line can match no client.
    pub(crate) fn parse(
        place: &Place,
        fields: &[Field],
        reading: &mut Reading,
    ) -> Result<(Option<Rule>, ListedRule), String> {
        let mut fields = fields.iter();
        let kind = single(fields.next(), "type")?;
        let is_encrypted = match kind.text.as_str() {
            "host" | "hostnogssenc" | "hostgssenc" | "local" => None,
            "hostssl" => Some(true),
            "hostnossl" => Some(false),
            _ => return Err(format!("type {} is not host, hostssl, hostnossl or local", kind.shown())),
        };
        let databases = fields.next().ok_or("the line ends before the database")?;
        let users = fields.next().ok_or("the line ends before the user")?;
        let (address, written) = if kind.text == "local" {
            (Address::All, None)
        } else {
            let word = single(fields.next(), "address")?;
            let mask = single(fields.as_slice().first(), "netmask").ok();
            let mask = mask.and_then(|mask| mask.text.parse::<IpAddr>().ok());
            if mask.is_some() {
                fields.next();
            }
            (Address::parse(word, mask)?, Some(word.text.clone()))
        };
        let method = single(fields.next(), "method")?;
        if !is_method(&method.text) {
            let known = "scram-sha-256, md5, cert, ldap, jwt, oauth, trust or reject";
            return Err(format!("method {} is not {known}", method.shown()));
        }
        let options = Options::parse(fields.as_slice())?;
        let (shown, netmask) = match &address {
            Address::Network(network) => (Some(network.address.to_string()), Some(network.mask.to_string())),
            _ => (written, None),
        };
        let texts = |words: &[Word]| words.iter().map(|word| word.text.clone()).collect::<Vec<_>>();
        let mut listed = ListedRule {
            kind: kind.text.clone(),
            databases: texts(databases),
            users: texts(users),
            address: shown,
            netmask,
            method: method.text.clone(),
            options: options.listed(),
        };
        if let Some(lacking) = unreachable_by(kind, databases) {
            reading.warnings.push(format!("the line is skipped, since there are no {lacking}"));
            return Ok((None, listed));
        }
        let named = databases.iter().filter(|word| !word.is("replication"));
        let databases = named.map(Name::of_database).collect::<Result<Vec<_>, _>>()?;
        let users = users.iter().map(Name::of_role).collect::<Result<Vec<_>, _>>()?;
        let parsed = match address {
            Address::Domain => Err(Flaw::Unsupported("no address is matched against a domain".to_owned())),
            _ => Authentication::parse(&method.text, options, &place.file, reading),
        };
        let authentication = match parsed {
            Ok(authentication) => authentication,
            Err(Flaw::Invalid(detail)) => return Err(detail),
            Err(Flaw::Unsupported(detail)) => {
                reading.warnings.push(format!("the line acts as \"reject\": {detail}"));
                Authentication::REJECT
            }
        };
        match authentication.method {
            Method::Reject => listed.method = "reject".to_owned(),
            Method::Usual if reading.has_certificates => listed.method = "cert,scram-sha-256".to_owned(),
            _ => {}
        }
        let rule = Rule { place: place.clone(), is_encrypted, databases, users, address, authentication };
        Ok((Some(rule), listed))
    }

    /// # Errors
    /// It is unknown whether the rule covers the client's address, and so the client must be refused.
    pub(crate) async fn fits(&self, client: &Client<'_>) -> Result<bool, String> {
        let fits = self.is_encrypted.is_none_or(|is_encrypted| is_encrypted == client.is_encrypted)
            && self.databases.iter().any(|name| name.covers(client.database, client))
            && self.users.iter().any(|name| name.covers(client.user, client));
        if !fits {
            return Ok(false);
        }
        match self.address.covers(client.address.to_canonical()).await {
            // As in PostgreSQL, the name of a machine that is gone does not lock out the clients of later lines.
            Err(error)
                if matches!(self.address, Address::Host(_))
                    && !matches!(self.authentication.method, Method::Reject) =>
            {
                tracing::warn!("{}: {error}", self.place);
                Ok(false)
            }
            covers => covers,
        }
    }
}

/// The connections that a line is for, if Meridian has none of them. Logical replication matches a database's name.
fn unreachable_by(kind: &Word, databases: &[Word]) -> Option<&'static str> {
    match kind.text.as_str() {
        "local" => Some("Unix sockets"),
        "hostgssenc" => Some("connections with GSSAPI encryption"),
        _ if !databases.is_empty() && databases.iter().all(|word| word.is("replication")) => {
            Some("connections for physical replication")
        }
        _ => None,
    }
}
