//! `host=a,b port=5432 dbname=shop user=ann`, and the same as a URL.

use std::str::FromStr;
use std::time::Duration;

use crate::error::PublisherError;

/// Whether a connection is encrypted (`sslmode`).
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum TlsMode {
    /// Never.
    Disable,
    /// Where the server can.
    #[default]
    Prefer,
    /// Always, whoever the server is.
    Require,
    /// Always, and an authority that is known vouches for the server.
    VerifyCa,
    /// The same, and for its name.
    VerifyFull,
}

/// Which of several servers is taken (`target_session_attrs`).
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum ServerKind {
    /// The first one that answers.
    #[default]
    Any,
    /// One whose sessions may write.
    ReadWrite,
    /// One whose sessions may not.
    ReadOnly,
    /// One that is no standby.
    Primary,
    /// A standby.
    Standby,
    /// A standby, or any where there is none.
    PreferStandby,
}

/// How the system finds out that the machine of a silent server is gone.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Keepalive {
    /// `keepalives_idle`: the silence before the first probe.
    pub idle: Duration,
    /// `keepalives_interval`: between two probes.
    pub interval: Duration,
    /// `keepalives_count`: how many may go without an answer.
    pub count: u32,
}

impl Default for Keepalive {
    /// A minute in all. The system's own two hours would hold a subscription up for as long.
    fn default() -> Self {
        Keepalive { idle: Duration::from_secs(30), interval: Duration::from_secs(10), count: 3 }
    }
}

/// Where a server is, and as whom to log in.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Target {
    /// Hosts with their ports: the first one that answers is taken.
    pub hosts: Vec<(String, u16)>,
    /// The role; `postgres` where none is given.
    pub user: String,
    /// Its password.
    pub password: Option<String>,
    /// A server that lets the client in without asking for the password is refused.
    pub needs_password: bool,
    /// The session keeps the server's formats of dates, intervals and floats, which may be ambiguous or inexact.
    pub keeps_formats: bool,
    /// The database; the user's name where none is given.
    pub database: String,
    /// `application_name`
    pub application: Option<String>,
    /// `options`
    pub options: Option<String>,
    /// `sslmode`
    pub tls: TlsMode,
    /// `sslrootcert`: the file of the authorities.
    pub authorities: Option<String>,
    /// `sslcert` and `sslkey`: the files of the certificate that the server is shown, and of its key.
    pub identity: Option<(String, String)>,
    /// `target_session_attrs`
    pub kind: ServerKind,
    /// `None` with `keepalives=0`.
    pub keepalive: Option<Keepalive>,
    /// `connect_timeout`
    pub patience: Duration,
}

fn invalid(message: impl Into<String>) -> PublisherError {
    PublisherError::Target(message.into())
}

impl FromStr for Target {
    type Err = PublisherError;

    fn from_str(text: &str) -> Result<Self, PublisherError> {
        Target::with_defaults(text, Vec::new())
    }
}

impl Target {
    /// Reads a connection string, and takes the parameters that it leaves out from `defaults`.
    ///
    /// # Errors
    /// The string or a default is invalid. The message may quote a part of the string.
    pub fn with_defaults(text: &str, mut defaults: Vec<(String, String)>) -> Result<Self, PublisherError> {
        let is_url =
            ["postgresql://", "postgres://"].into_iter().find_map(|scheme| text.strip_prefix(scheme));
        defaults.extend(match is_url {
            // A URL without a port leaves it to the defaults.
            Some(rest) => of_url(rest)?
                .into_iter()
                .filter(|(name, value)| name != "port" || !value.is_empty())
                .collect(),
            None => pairs(text)?,
        });
        Target::of(defaults)
    }

    /// The parameters that name this target, with its password.
    pub fn parameters(&self) -> Vec<(String, String)> {
        let (hosts, ports): (Vec<&str>, Vec<String>) =
            self.hosts.iter().map(|(host, port)| (host.as_str(), port.to_string())).unzip();
        let tls = match self.tls {
            TlsMode::Disable => "disable",
            TlsMode::Prefer => "prefer",
            TlsMode::Require => "require",
            TlsMode::VerifyCa => "verify-ca",
            TlsMode::VerifyFull => "verify-full",
        };
        let kind = match self.kind {
            ServerKind::Any => "any",
            ServerKind::ReadWrite => "read-write",
            ServerKind::ReadOnly => "read-only",
            ServerKind::Primary => "primary",
            ServerKind::Standby => "standby",
            ServerKind::PreferStandby => "prefer-standby",
        };
        let (certificate, key) = self.identity.clone().unzip();
        let all = [
            ("host", Some(hosts.join(","))),
            ("port", Some(ports.join(","))),
            ("user", Some(self.user.clone())),
            ("password", self.password.clone()),
            ("dbname", Some(self.database.clone())),
            ("application_name", self.application.clone()),
            ("options", self.options.clone()),
            ("sslmode", Some(tls.to_owned())),
            ("sslrootcert", self.authorities.clone()),
            ("sslcert", certificate),
            ("sslkey", key),
            ("target_session_attrs", Some(kind.to_owned())),
            ("connect_timeout", Some(self.patience.as_secs().to_string())),
            ("keepalives", Some(u8::from(self.keepalive.is_some()).to_string())),
            ("keepalives_idle", self.keepalive.map(|probes| probes.idle.as_secs().to_string())),
            ("keepalives_interval", self.keepalive.map(|probes| probes.interval.as_secs().to_string())),
            ("keepalives_count", self.keepalive.map(|probes| probes.count.to_string())),
        ];
        all.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?))).collect()
    }

    /// A connection string for this target, with its password, which libpq reads too.
    pub fn connection_string(&self) -> String {
        let pair = |(name, value): (String, String)| {
            format!("{name}='{}'", value.replace('\\', "\\\\").replace('\'', "\\'"))
        };
        self.parameters().into_iter().map(pair).collect::<Vec<_>>().join(" ")
    }

    fn of(pairs: Vec<(String, String)>) -> Result<Self, PublisherError> {
        let (mut hosts, mut ports) = (vec!["localhost".to_owned()], vec![String::new()]);
        let (mut user, mut database, mut certificate, mut key) = (None, None, None, None);
        let (mut keepalive, mut keeps_alive) = (Keepalive::default(), true);
        let mut target = Target {
            hosts: Vec::new(),
            user: String::new(),
            password: None,
            needs_password: false,
            keeps_formats: false,
            database: String::new(),
            application: None,
            options: None,
            tls: TlsMode::default(),
            authorities: None,
            identity: None,
            kind: ServerKind::default(),
            keepalive: None,
            patience: Duration::from_secs(10),
        };
        let list = |text: &str| text.split(',').map(str::to_owned).collect::<Vec<_>>();
        for (name, value) in pairs {
            let number = || {
                value.parse::<u32>().map_err(|_| {
                    invalid(format!("invalid integer value \"{value}\" for connection option \"{name}\""))
                })
            };
            // To libpq 0 means that nothing is said.
            let seconds = |otherwise| {
                number()
                    .map(|seconds| if seconds == 0 { otherwise } else { Duration::from_secs(seconds.into()) })
            };
            let unknown = || invalid(format!("invalid {name} value: \"{value}\""));
            match name.as_str() {
                "host" | "hostaddr" => hosts = list(&value),
                "port" => ports = list(&value),
                "user" => user = Some(value),
                "password" => target.password = Some(value),
                "dbname" => database = Some(value),
                "application_name" => target.application = Some(value),
                "fallback_application_name" => target.application = target.application.take().or(Some(value)),
                "options" => target.options = Some(value),
                "sslrootcert" => target.authorities = Some(value).filter(|file| !file.is_empty()),
                "sslcert" => certificate = Some(value).filter(|file| !file.is_empty()),
                "sslkey" => key = Some(value).filter(|file| !file.is_empty()),
                // No limit means for ever to PostgreSQL, which no statement should wait.
                "connect_timeout" => target.patience = seconds(Duration::from_secs(60))?,
                "keepalives" => keeps_alive = number()? != 0,
                "keepalives_idle" => keepalive.idle = seconds(keepalive.idle)?,
                "keepalives_interval" => keepalive.interval = seconds(keepalive.interval)?,
                "keepalives_count" => {
                    keepalive.count = Some(number()?).filter(|n| *n > 0).unwrap_or(keepalive.count)
                }
                // A client that has neither goes without where they are only preferred.
                "channel_binding" | "gssencmode" => match value.as_str() {
                    "disable" | "prefer" => {}
                    "require" => return Err(invalid(format!("{name}=require is not supported"))),
                    _ => return Err(unknown()),
                },
                "target_session_attrs" => {
                    target.kind = match value.as_str() {
                        "any" => ServerKind::Any,
                        "read-write" => ServerKind::ReadWrite,
                        "read-only" => ServerKind::ReadOnly,
                        "primary" => ServerKind::Primary,
                        "standby" => ServerKind::Standby,
                        "prefer-standby" => ServerKind::PreferStandby,
                        _ => return Err(unknown()),
                    }
                }
                "sslmode" => {
                    target.tls = match value.as_str() {
                        "disable" => TlsMode::Disable,
                        "allow" | "prefer" => TlsMode::Prefer,
                        "require" => TlsMode::Require,
                        "verify-ca" => TlsMode::VerifyCa,
                        "verify-full" => TlsMode::VerifyFull,
                        _ => return Err(unknown()),
                    }
                }
                other => return Err(invalid(format!("invalid connection option \"{other}\""))),
            }
        }
        target.keepalive = keeps_alive.then_some(keepalive);
        if certificate.is_some() != key.is_some() {
            return Err(invalid("sslcert and sslkey have to be given together"));
        }
        target.identity = certificate.zip(key);
        if ports.len() != 1 && ports.len() != hosts.len() {
            return Err(invalid(format!(
                "could not match {} port numbers to {} hosts",
                ports.len(),
                hosts.len()
            )));
        }
        for (at, host) in hosts.into_iter().enumerate() {
            if host.starts_with('/') {
                return Err(invalid("a socket in the file system can't be connected to"));
            }
            let port = ports.get(at).unwrap_or(&ports[0]);
            let number =
                if port.is_empty() { Some(5432) } else { port.parse().ok().filter(|port| *port > 0) };
            target
                .hosts
                .push((host, number.ok_or_else(|| invalid(format!("invalid port number: \"{port}\"")))?));
        }
        target.user = user.unwrap_or_else(|| "postgres".to_owned());
        target.database = database.unwrap_or_else(|| target.user.clone());
        Ok(target)
    }
}

/// `name = 'value'`, where a backslash takes the next character as it is.
fn pairs(text: &str) -> Result<Vec<(String, String)>, PublisherError> {
    let mut found = Vec::new();
    let mut rest = text.trim_start();
    while !rest.is_empty() {
        let end = rest.find(|c: char| c == '=' || c.is_whitespace()).unwrap_or(rest.len());
        let name = &rest[..end];
        let missing = || invalid(format!("missing \"=\" after \"{name}\" in connection info string"));
        rest = rest[end..].trim_start().strip_prefix('=').ok_or_else(missing)?.trim_start();
        let quoted = rest.strip_prefix('\'');
        let mut value = String::new();
        let mut chars = quoted.unwrap_or(rest).char_indices();
        let end = loop {
            match chars.next() {
                Some((_, '\\')) => value.extend(chars.next().map(|(_, c)| c)),
                Some((at, '\'')) if quoted.is_some() => break at + 2,
                Some((at, c)) if quoted.is_none() && c.is_whitespace() => break at,
                Some((_, c)) => value.push(c),
                None if quoted.is_some() => {
                    return Err(invalid("unterminated quoted string in connection info string"));
                }
                None => break rest.len(),
            }
        };
        found.push((name.to_owned(), value));
        rest = rest[end..].trim_start();
    }
    Ok(found)
}

/// `user:password@host:port,host/database?option=value`
fn of_url(rest: &str) -> Result<Vec<(String, String)>, PublisherError> {
    let mut found = Vec::new();
    let mut push = |name: &str, value: &str| {
        let value = decoded(value)?;
        found.push((name.to_owned(), value));
        Ok::<_, PublisherError>(())
    };
    let (rest, options) = rest.split_once('?').unwrap_or((rest, ""));
    let (rest, database) = rest.split_once('/').unwrap_or((rest, ""));
    let (login, hosts) = rest.rsplit_once('@').unwrap_or(("", rest));
    let (user, password) =
        login.split_once(':').map_or((login, None), |(user, password)| (user, Some(password)));
    if !user.is_empty() {
        push("user", user)?;
    }
    if let Some(password) = password {
        push("password", password)?;
    }
    if !hosts.is_empty() {
        let parts = hosts.split(',').map(|host| match host.rsplit_once(':') {
            Some((name, port)) if !port.contains(']') => (name, port),
            _ => (host, ""),
        });
        let (names, ports): (Vec<&str>, Vec<&str>) =
            parts.map(|(name, port)| (name.trim_start_matches('[').trim_end_matches(']'), port)).unzip();
        push("host", &names.join(","))?;
        push("port", &ports.join(","))?;
    }
    if !database.is_empty() {
        push("dbname", database)?;
    }
    for option in options.split('&').filter(|option| !option.is_empty()) {
        let missing =
            || invalid(format!("missing key/value separator \"=\" in URI query parameter: \"{option}\""));
        let (name, value) = option.split_once('=').ok_or_else(missing)?;
        push(name, value)?;
    }
    Ok(found)
}

/// A text in which `%2F` stands for a slash.
fn decoded(text: &str) -> Result<String, PublisherError> {
    let bad = || invalid(format!("invalid percent-encoded token: \"{text}\""));
    let mut bytes = Vec::with_capacity(text.len());
    let mut rest = text.as_bytes();
    while let Some((byte, behind)) = rest.split_first() {
        rest = behind;
        if *byte != b'%' {
            bytes.push(*byte);
            continue;
        }
        let (digits, behind) = rest.split_at_checked(2).ok_or_else(bad)?;
        let digits = std::str::from_utf8(digits).map_err(|_| bad())?;
        bytes.push(u8::from_str_radix(digits, 16).map_err(|_| bad())?);
        rest = behind;
    }
    String::from_utf8(bytes).map_err(|_| bad())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_forms_say_the_same() {
        let words = r"host=a,b port=1,2 user = ann password='p w\'d' dbname=shop sslmode=require";
        let url = "postgresql://ann:p%20w'd@a:1,b:2/shop?sslmode=require";
        let target: Target = words.parse().unwrap();
        assert_eq!(target, url.parse().unwrap());
        assert_eq!(target.hosts, [("a".to_owned(), 1), ("b".to_owned(), 2)]);
        assert_eq!((target.password.as_deref(), target.tls), (Some("p w'd"), TlsMode::Require));
        let short: Target = "user=ann host=a,b".parse().unwrap();
        assert_eq!(short.hosts, [("a".to_owned(), 5432), ("b".to_owned(), 5432)]);
        assert_eq!(short.database, "ann");
        let v6: Target = "postgres://ann@[::1]:7/x".parse().unwrap();
        assert_eq!(v6.hosts, [("::1".to_owned(), 7)]);
    }

    #[test]
    fn options_of_libpq_are_taken() {
        let text = "channel_binding=prefer gssencmode=disable target_session_attrs=read-write keepalives_idle=5 \
                    keepalives_count=0 sslcert=c sslkey=k";
        let target: Target = text.parse().unwrap();
        assert_eq!(target.kind, ServerKind::ReadWrite);
        assert_eq!(
            target.keepalive,
            Some(Keepalive { idle: Duration::from_secs(5), ..Keepalive::default() })
        );
        assert_eq!(target.identity, Some(("c".to_owned(), "k".to_owned())));
        assert_eq!("keepalives=0".parse::<Target>().unwrap().keepalive, None);
        let named: Target = "application_name=a fallback_application_name=b".parse().unwrap();
        assert_eq!(named.application.as_deref(), Some("a"));
    }

    #[test]
    fn a_target_is_written_as_it_is_read() {
        let text =
            r"host=a,b port=1,2 user=ann password='p\\ w\'d' sslmode=verify-ca sslrootcert=r keepalives=0";
        let target: Target = text.parse().unwrap();
        assert_eq!(target.connection_string().parse::<Target>().unwrap(), target);
        let moved =
            Target::with_defaults("postgresql://c", vec![("port".to_owned(), "7".to_owned())]).unwrap();
        assert_eq!(moved.hosts, [("c".to_owned(), 7)]);
    }

    #[test]
    fn mistakes_are_named() {
        for (text, message) in [
            ("user", "missing \"=\" after \"user\" in connection info string"),
            ("user='ann", "unterminated quoted string in connection info string"),
            ("user=ann colour=red", "invalid connection option \"colour\""),
            ("channel_binding=require", "channel_binding=require is not supported"),
            ("target_session_attrs=best", "invalid target_session_attrs value: \"best\""),
            ("sslcert=c", "sslcert and sslkey have to be given together"),
            ("user=ann port=0", "invalid port number: \"0\""),
            ("user=ann host=a,b,c port=1,2", "could not match 2 port numbers to 3 hosts"),
            ("postgres://a%2@b", "invalid percent-encoded token: \"a%2\""),
        ] {
            assert_eq!(text.parse::<Target>().unwrap_err().to_string(), message, "{text}");
        }
    }
}
