//! Passwords that an LDAP directory checks.
//!
//! Each check has a connection of its own. It binds as the user's entry, whose name is either built from the role's or
//! found by a search. Referrals are not followed.

mod options;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use ldap3::{
    Ldap, LdapConnAsync, LdapConnSettings, LdapError, Scope, SearchEntry, SearchOptions, SearchResult,
    dn_escape, ldap_escape,
};
use tokio::sync::Semaphore;
use tokio::time::timeout;
use tokio_rustls::rustls::ClientConfig;

use crate::SILENCE;
use crate::refusal::Denial;

/// Connections of one rule at a time. A silent directory must not use up the node's files.
const CONNECTIONS_MAX: usize = 32;

/// In a filter, the role's name.
const USER: &str = "$username";

/// Result codes (RFC 4511, 4.1.9).
const SUCCESS: u32 = 0;
const SIZE_LIMIT_EXCEEDED: u32 = 4;
/// The server demands encryption, is busy, or is unavailable. These say nothing about the password.
const SERVER_FAULTS: [u32; 4] = [8, 13, 51, 52];

/// How the user's entry is found.
enum Entry {
    Built { prefix: String, suffix: String },
    Searched(Search),
}

struct Search {
    base: String,
    scope: Scope,
    /// Contains [`USER`].
    filter: String,
    /// The name and the password for the search; `None` for an anonymous one.
    account: Option<(String, String)>,
}

/// The directory of one rule.
pub(crate) struct Directory {
    /// URLs without a path; at least one.
    servers: Vec<String>,
    starts_tls: bool,
    /// `None` in clear text.
    tls: Option<Arc<ClientConfig>>,
    entry: Entry,
    connections: Semaphore,
    /// The server that has answered last. Checks begin there, so a dead one delays only the first of them.
    preferred: AtomicUsize,
    has_failed: AtomicBool,
}

impl From<LdapError> for Denial {
    fn from(error: LdapError) -> Denial {
        Denial::Unverifiable(error.to_string())
    }
}

impl Directory {
    /// `true` if no server has answered the last check.
    pub(crate) fn has_failed(&self) -> bool {
        self.has_failed.load(Ordering::Relaxed)
    }

    /// Returns the name of the user's entry. The next server is asked only if one gives no verdict.
    pub(crate) async fn check(&self, user: &str, password: &str) -> Result<String, Denial> {
        assert!(!password.is_empty(), "a bind without a password would succeed as an anonymous one");
        let Ok(_connection) = timeout(SILENCE, self.connections.acquire()).await else {
            return Err(Denial::Unverifiable("too many logins are waiting for the directory".to_owned()));
        };
        let (first, mut failures) = (self.preferred.load(Ordering::Relaxed), Vec::new());
        for step in 0..self.servers.len() {
            let at = (first + step) % self.servers.len();
            let server = &self.servers[at];
            match timeout(SILENCE, self.ask(server, user, password)).await {
                Err(_) => failures.push(format!("{server}: no answer within {} s", SILENCE.as_secs())),
                Ok(Err(Denial::Unverifiable(error))) => failures.push(format!("{server}: {error}")),
                Ok(verdict) => {
                    self.preferred.store(at, Ordering::Relaxed);
                    self.has_failed.store(false, Ordering::Relaxed);
                    return verdict;
                }
            }
        }
        self.has_failed.store(true, Ordering::Relaxed);
        Err(Denial::Unverifiable(failures.join("; ")))
    }

    async fn ask(&self, server: &str, user: &str, password: &str) -> Result<String, Denial> {
        let mut settings = LdapConnSettings::new().set_starttls(self.starts_tls);
        if let Some(tls) = &self.tls {
            settings = settings.set_config(tls.clone());
        }
        let (connection, mut ldap) = LdapConnAsync::with_settings(settings, server).await?;
        // The block owns the handle, and the connection ends when that is dropped.
        let exchange = async move {
            let verdict = self.bind(&mut ldap, user, password).await;
            let _closed = ldap.unbind().await;
            verdict
        };
        let (verdict, _ended) = tokio::join!(exchange, connection.drive());
        verdict
    }

    async fn bind(&self, ldap: &mut Ldap, user: &str, password: &str) -> Result<String, Denial> {
        let name = match &self.entry {
            Entry::Built { prefix, suffix } => format!("{prefix}{}{suffix}", dn_escape(user)),
            Entry::Searched(search) => search.find(ldap, user).await?,
        };
        if name.is_empty() {
            return Err(Denial::wrong("the entry has no name"));
        }
        let result = ldap.simple_bind(&name, password).await?;
        match result.rc {
            SUCCESS => Ok(name),
            code if SERVER_FAULTS.contains(&code) => Err(Denial::Unverifiable(result.to_string())),
            _ => Err(Denial::Wrong(format!("the directory refuses the bind as \"{name}\": {result}"))),
        }
    }
}

impl Search {
    async fn find(&self, ldap: &mut Ldap, user: &str) -> Result<String, Denial> {
        if let Some((name, password)) = &self.account {
            let result = ldap.simple_bind(name, password).await?;
            if result.rc != SUCCESS {
                return Err(Denial::Unverifiable(format!("the bind as ldapbinddn has failed: {result}")));
            }
        }
        let filter = self.filter.replace(USER, &ldap_escape(user));
        ldap.with_search_options(SearchOptions::new().sizelimit(2));
        // The attribute 1.1 asks for none.
        let SearchResult(mut entries, result) =
            ldap.search(&self.base, self.scope, &filter, vec!["1.1"]).await?;
        if entries.len() > 1 || result.rc == SIZE_LIMIT_EXCEEDED {
            return Err(Denial::Wrong(format!("several entries match {filter}")));
        }
        if result.rc != SUCCESS {
            return Err(Denial::Unverifiable(format!("the search has failed: {result}")));
        }
        let entry = entries.pop().ok_or_else(|| Denial::Wrong(format!("no entry matches {filter}")))?;
        Ok(SearchEntry::construct(entry).dn)
    }
}
