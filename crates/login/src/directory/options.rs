//! The options of the method `ldap`.

use std::net::{IpAddr, Ipv6Addr};
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicUsize};

use ldap3::Scope;
use meridian_tls::Trust;
use tokio::sync::Semaphore;

use super::{CONNECTIONS_MAX, Directory, Entry, Search, USER};
use crate::address::{is_host_name, is_loopback};
use crate::file::beside;
use crate::options::{Flaw, Options};

/// The parts of `ldap[s]://HOSTS/BASE?ATTRIBUTE?SCOPE?FILTER` (RFC 4516). An empty part is `None`.
#[derive(Default)]
struct Url {
    scheme: Option<String>,
    hosts: Option<String>,
    base: Option<String>,
    attribute: Option<String>,
    scope: Option<Scope>,
    filter: Option<String>,
}

impl Url {
    /// Errors quote nothing, since a URL may hold a password.
    fn parse(text: &str) -> Result<Url, String> {
        let bad = || "option \"ldapurl\" is not ldap[s]://HOST[:PORT]/BASE?ATTRIBUTE?SCOPE?FILTER".to_owned();
        let (scheme, rest) = text.split_once("://").ok_or_else(bad)?;
        let (hosts, rest) = rest.split_once('/').unwrap_or((rest, ""));
        let mut parts = Vec::new();
        for part in std::iter::once(hosts).chain(rest.split('?')) {
            let part = meridian_http::percent_decoded(part).ok_or_else(bad)?;
            parts.push((!part.is_empty()).then_some(part));
        }
        if hosts.contains(['@', '?']) || parts.iter().skip(5).any(Option::is_some) {
            return Err(bad());
        }
        let mut part = |at: usize| parts.get_mut(at).and_then(Option::take);
        let scope = match part(3).map(|scope| scope.to_ascii_lowercase()).as_deref() {
            None | Some("base") => Scope::Base,
            Some("one" | "onelevel") => Scope::OneLevel,
            Some("sub" | "subtree") => Scope::Subtree,
            Some(_) => return Err("the scope in \"ldapurl\" is base, one or sub".to_owned()),
        };
        Ok(Url {
            scheme: Some(scheme.to_ascii_lowercase()),
            hosts: part(0),
            base: part(1),
            // As in PostgreSQL, the first attribute counts.
            attribute: part(2).and_then(|list| list.split(',').next().map(str::to_owned)),
            scope: Some(scope),
            filter: part(4),
        })
    }
}

impl Directory {
    pub(crate) fn parse(
        options: &mut Options,
        file: &Path,
        warnings: &mut Vec<String>,
    ) -> Result<Directory, Flaw> {
        let mut url = options.take("ldapurl").map(|url| Url::parse(&url)).transpose()?.unwrap_or_default();
        let starts_tls = options.take_flag("ldaptls")?;
        let scheme = options.take("ldapscheme").or(url.scheme.take()).unwrap_or_else(|| "ldap".to_owned());
        let usual_port: u16 = match scheme.as_str() {
            "ldap" => 389,
            "ldaps" if starts_tls => return Err("ldaps and ldaptls=1 exclude each other".into()),
            "ldaps" => 636,
            _ => return Err("the scheme of a directory is ldap or ldaps".into()),
        };
        let port = options.take("ldapport").map_or(Some(usual_port), |port| port.parse::<u16>().ok());
        let port = port.filter(|port| *port > 0).ok_or("option \"ldapport\" is no port")?;
        let hosts = options.take("ldapserver").or(url.hosts.take()).unwrap_or_default();
        let entry = entry(options, url)?;
        let mut servers = Vec::new();
        for host in hosts.split([' ', '\t', ',']).filter(|host| !host.is_empty()) {
            let (host, port) = server(host, port).ok_or("a directory's server is HOST or HOST:PORT")?;
            if scheme == "ldap" && !starts_tls && !is_loopback(&host) {
                warnings.push(format!("passwords travel to {host} in clear text; use ldaps or ldaptls=1"));
            }
            servers.push(format!("{scheme}://{host}:{port}"));
        }
        if servers.is_empty() {
            return Err(Flaw::Unsupported("it names no server, and none is looked up in DNS".to_owned()));
        }
        let is_encrypted = scheme == "ldaps" || starts_tls;
        let trust = match options.take("cafile").map(|named| beside(file, &named)) {
            Some(_) if !is_encrypted => return Err("option \"cafile\" needs ldaps or ldaptls=1".into()),
            Some(path) => Some(
                Trust::of_file(&path).map_err(|error| format!("cafile \"{}\": {error}", path.display()))?,
            ),
            None => is_encrypted.then(Trust::of_system),
        };
        Ok(Directory {
            servers,
            starts_tls,
            tls: trust.map(Trust::client),
            entry,
            connections: Semaphore::new(CONNECTIONS_MAX),
            preferred: AtomicUsize::new(0),
            has_failed: AtomicBool::new(false),
        })
    }
}

/// The host, as a URL has it, and the port.
fn server(text: &str, usual_port: u16) -> Option<(String, u16)> {
    if let Ok(address) = text.trim_matches(['[', ']']).parse::<Ipv6Addr>() {
        return Some((format!("[{address}]"), usual_port));
    }
    let (host, port) = match text.rsplit_once(':') {
        Some((host, port)) => (host, port.parse::<u16>().ok()?),
        None => (text, usual_port),
    };
    let is_valid = is_host_name(host) || host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok();
    is_valid.then(|| (host.to_owned(), port))
}

fn entry(options: &mut Options, url: Url) -> Result<Entry, String> {
    let (prefix, suffix) = (options.take("ldapprefix"), options.take("ldapsuffix"));
    let base = options.take("ldapbasedn").or(url.base);
    let attribute = options.take("ldapsearchattribute").or(url.attribute);
    let filter = options.take("ldapsearchfilter").or(url.filter);
    let (name, password) = (options.take("ldapbinddn"), options.take("ldapbindpasswd"));
    if prefix.is_some() || suffix.is_some() {
        if [&base, &attribute, &filter, &name, &password].iter().any(|option| option.is_some()) {
            return Err("ldapprefix and ldapsuffix exclude the options of a search".to_owned());
        }
        return Ok(Entry::Built { prefix: prefix.unwrap_or_default(), suffix: suffix.unwrap_or_default() });
    }
    // A global catalog of Active Directory is searched from the root, whose name is empty.
    let root = matches!(url.scope, Some(Scope::OneLevel | Scope::Subtree)).then(String::new);
    let base = base.or(root).ok_or("method \"ldap\" needs ldapbasedn, ldapprefix or ldapsuffix")?;
    let filter = match (attribute, filter) {
        (Some(_), Some(_)) => return Err("a search has an attribute or a filter, but not both".to_owned()),
        (attribute, None) => format!("({}={USER})", attribute.as_deref().unwrap_or("uid")),
        (None, Some(filter)) if filter.starts_with('(') => filter,
        (None, Some(filter)) => format!("({filter})"),
    };
    if !filter.contains(USER) {
        return Err(format!("the filter lacks {USER}, so one entry's password would open every role"));
    }
    if ldap3::parse_filter(filter.replace(USER, "x")).is_err() {
        return Err("the search's filter or attribute is malformed".to_owned());
    }
    let account = match (name, password) {
        (Some(name), password) => Some((name, password.unwrap_or_default())),
        (None, None) => None,
        (None, Some(_)) => return Err("option \"ldapbindpasswd\" needs ldapbinddn".to_owned()),
    };
    Ok(Entry::Searched(Search { base, scope: url.scope.unwrap_or(Scope::Subtree), filter, account }))
}
