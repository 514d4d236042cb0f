//! The folder of `--certs`.
//!
//! | file | what |
//! |---|---|
//! | `ca.crt` | the authorities whose signatures count, for nodes, operators and SQL users |
//! | `ca.crl` | the revocation lists of any authorities of this folder; without it nothing is revoked |
//! | `node.crt`, `node.key` | this node's certificate (subject `CN=node`, valid for the host that peers and clients dial) and its key |
//! | `client.root.crt`, `client.root.key` | the operator's (`CN=root`), for commands; without it they speak as the node |
//! | `standby.crt`, `standby.key` | shown to other clusters (`CN=standby`); without it they see the node's |
//! | `standby-ca.crt`, `arbiter-ca.crt` | the authorities of the clusters that may call this one, and of the view service |
//!
//! All are PEM. A key that others than its owner can read is refused, as PostgreSQL does.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime};

use chrono::{DateTime, Utc};
use meridian_pgwire_server::PgSecurity;
use meridian_revocation::{Lists, Revocations};
use meridian_rpc::security::{
    NODE, OPERATOR, STANDBY, SiteCredentials, check_authorities, common_name, first_certificate,
    unsupported_kind,
};
use meridian_rpc::{Credentials, Security};

use crate::ServerError;

const AUTHORITIES: &str = "ca.crt";
const STANDBY_AUTHORITIES: &str = "standby-ca.crt";
const ARBITER_AUTHORITIES: &str = "arbiter-ca.crt";
const LISTS: &str = "ca.crl";

/// How often a node looks whether its certificates or its rules for clients have changed.
pub(crate) const WATCH_EVERY: Duration = Duration::from_secs(3);

/// The last reload has failed. A process has one folder of certificates.
pub(crate) static IS_STALE: AtomicBool = AtomicBool::new(false);

fn unusable(path: &Path, detail: impl ToString) -> ServerError {
    ServerError::Certificate { path: path.to_owned(), detail: detail.to_string() }
}

/// The ports' libraries get PEM only from here, so none of them passes over a section.
fn read(dir: &Path, name: &str) -> Result<Vec<u8>, ServerError> {
    let path = dir.join(name);
    meridian_tls::pem::read(&path).map_err(|error| unusable(&path, error))
}

/// A key that root owns may be readable by a group, such as one of services that share certificates.
fn read_key(dir: &Path, name: &str) -> Result<Vec<u8>, ServerError> {
    let path = dir.join(name);
    let metadata = fs::metadata(&path).map_err(|error| unusable(&path, error))?;
    let forbidden = if metadata.uid() == 0 { 0o037 } else { 0o077 };
    if metadata.permissions().mode() & forbidden != 0 {
        return Err(unusable(&path, "others can read this key: chmod 600 it"));
    }
    read(dir, name)
}

fn load(dir: &Path, stem: &str) -> Result<Credentials, ServerError> {
    let credentials = Credentials {
        authorities: read(dir, AUTHORITIES)?,
        chain: read(dir, &format!("{stem}.crt"))?,
        key: read_key(dir, &format!("{stem}.key"))?,
        sites: SiteCredentials::default(),
    };
    // Finds out at once what a dial or a handshake would stumble over later.
    match PgSecurity::new(&credentials.authorities, &credentials.chain, &credentials.key) {
        Ok(_) => Ok(credentials),
        Err(error) => {
            let file = match error.file {
                AUTHORITIES => AUTHORITIES.to_owned(),
                "node.key" => format!("{stem}.key"),
                _ => format!("{stem}.crt"),
            };
            Err(unusable(&dir.join(file), error.detail))
        }
    }
}

/// Reads the revocation lists. A file that is there but of no use is an error, so it can't pass for an empty list.
fn read_lists(dir: &Path) -> Result<Lists, ServerError> {
    let path = dir.join(LISTS);
    // A symbolic link that leads nowhere is such a file.
    if fs::symlink_metadata(&path).is_err_and(|error| error.kind() == std::io::ErrorKind::NotFound) {
        return Ok(Lists::default());
    }
    let mut authorities = read(dir, AUTHORITIES)?;
    for name in [STANDBY_AUTHORITIES, ARBITER_AUTHORITIES].into_iter().filter(|name| dir.join(name).exists())
    {
        authorities.extend(read(dir, name)?);
    }
    let file = fs::read(&path).map_err(|error| unusable(&path, error))?;
    let lists = Lists::parse(&file, &authorities).map_err(|error| unusable(&path, error))?;
    if lists.next_update().is_some_and(|end| end < Utc::now().timestamp()) {
        tracing::warn!(path = %path.display(), "the revocation list has expired, and stays in force: renew it");
    }
    for issuer in lists.unknown_issuers() {
        tracing::warn!(path = %path.display(), issuer, "a list is from no trusted authority: it applies by name");
    }
    Ok(lists)
}

fn revocations_of(dir: &Path) -> Result<Revocations, ServerError> {
    let revocations = Revocations::default();
    revocations.replace(read_lists(dir)?);
    Ok(revocations)
}

/// What a node needs: for its peers, and for its clients.
#[derive(Clone)]
pub(crate) struct NodeSecurity {
    pub(crate) peers: Security,
    pub(crate) clients: Option<Arc<PgSecurity>>,
}

/// With the certificates of a folder, or without.
///
/// # Errors
/// Something of it is missing, can't be read, or doesn't fit together.
pub(crate) fn of_node(dir: Option<&Path>) -> Result<NodeSecurity, ServerError> {
    let Some(dir) = dir else {
        return Ok(NodeSecurity { peers: Security::none(), clients: None });
    };
    let revocations = revocations_of(dir)?;
    let (credentials, clients) = read_node(dir, &revocations, false)?;
    Ok(NodeSecurity { peers: Security::tls(credentials, revocations), clients: Some(Arc::new(clients)) })
}

impl NodeSecurity {
    /// Reads the folder again, for connections that begin from now on, and closes those of revoked certificates.
    /// Without certificates there is nothing to read.
    ///
    /// # Errors
    /// As of [`of_node`], or `ca.crt` would cease to vouch for `node.crt`. The old certificates, or the old lists, then
    /// stay. Neither holds up the other.
    pub(crate) fn reload(&self, dir: Option<&Path>) -> Result<(), ServerError> {
        let reloaded = self.read_again(dir);
        IS_STALE.store(reloaded.is_err(), Ordering::Relaxed);
        reloaded
    }

    fn read_again(&self, dir: Option<&Path>) -> Result<(), ServerError> {
        let (Some(dir), Some(clients)) = (dir, &self.clients) else { return Ok(()) };
        let revocations = self.peers.revocations();
        let listed = read_lists(dir).map(|lists| {
            if lists.is_empty() && !revocations.lists().is_empty() {
                tracing::warn!("{LISTS} is gone: no certificate is revoked any more");
            }
            let connections = revocations.replace(lists);
            if connections > 0 {
                tracing::warn!(connections, "closed the connections of revoked certificates");
            }
        });
        let (credentials, new) = match read_node(dir, revocations, self.peers.has_trusted_chain()) {
            Ok(read) => read,
            Err(error) => {
                listed.unwrap_or_else(|error| tracing::error!(%error, "the lists from before stay in force"));
                return Err(error);
            }
        };
        clients.replace(&new);
        self.peers.replace(credentials);
        listed
    }
}

/// The inode, the time of the last change, and the mode and owners of each certificate, list and key, through symbolic
/// links. A file that was refused is often mended by `chmod` or `chown` alone.
pub(crate) type Files = BTreeMap<PathBuf, (u64, Option<SystemTime>, [u32; 3])>;

pub(crate) fn files(dir: &Path) -> Files {
    let paths = fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path());
    let state = |path: PathBuf| {
        let metadata = fs::metadata(&path).ok()?;
        let access = [metadata.permissions().mode(), metadata.uid(), metadata.gid()];
        Some((path, (metadata.ino(), metadata.modified().ok(), access)))
    };
    paths
        .filter(|path| path.extension().is_some_and(|e| e == "crt" || e == "crl" || e == "key"))
        .filter_map(state)
        .collect()
}

/// Calls `renew` whenever the folder's files have changed, until the runtime ends. Kubernetes renews a Secret's files and
/// sends no signal. `read` is their state from before they were read, so that no change is missed.
pub(crate) async fn renew_on_change(
    dir: PathBuf,
    mut read: Files,
    renew: impl Fn() -> Result<(), ServerError>,
) {
    let mut before = read.clone();
    loop {
        tokio::time::sleep(WATCH_EVERY).await;
        let now = files(&dir);
        // A key and its certificate arrive one after the other, so a change must have lasted for two looks.
        if now == before && now != read {
            read.clone_from(&now);
            if let Err(error) = renew() {
                tracing::error!(%error, "the certificates have changed; those from before stay in force");
            }
        }
        before = now;
    }
}

/// Loads a certificate whose file and subject have the same name.
fn load_named(dir: &Path, name: &str) -> Result<Credentials, ServerError> {
    let credentials = load(dir, name)?;
    let path = dir.join(format!("{name}.crt"));
    let subject = first_subject(&credentials.chain);
    if subject.as_deref() != Some(name) {
        let found = subject.map_or("has none".to_owned(), |s| format!("is \"{s}\""));
        let detail = format!("the subject's common name must be \"{name}\", but {found}");
        return Err(unusable(&path, detail));
    }
    if let Some(end) = expiry(&credentials.chain)
        && end < Utc::now()
    {
        tracing::error!(path = %path.display(), "the certificate has expired: other nodes refuse it");
    }
    // A lone node can serve its clients all the same, so this is no reason to stop.
    if let Some(rule) = unsupported_kind(&credentials) {
        tracing::error!(path = %path.display(), "other nodes and commands refuse the certificate, since {rule}");
    }
    Ok(credentials)
}

fn read_sites(dir: &Path) -> Result<SiteCredentials, ServerError> {
    let authorities = |name: &str| -> Result<Vec<u8>, ServerError> {
        let path = dir.join(name);
        if !path.exists() {
            return Ok(Vec::new());
        }
        let pem = read(dir, name)?;
        check_authorities(&pem).map_err(|error| unusable(&path, error))?;
        Ok(pem)
    };
    let own = dir.join("standby.crt").exists().then(|| load_named(dir, STANDBY)).transpose()?;
    Ok(SiteCredentials {
        standby_authorities: authorities(STANDBY_AUTHORITIES)?,
        arbiter_authorities: authorities(ARBITER_AUTHORITIES)?,
        identity: own.map(|own| (own.chain, own.key)),
    })
}

/// A lone node can serve its clients with a certificate of any authority, so that is an error only with `needs_trust`.
fn read_node(
    dir: &Path,
    revocations: &Revocations,
    needs_trust: bool,
) -> Result<(Credentials, PgSecurity), ServerError> {
    let credentials = Credentials { sites: read_sites(dir)?, ..load_named(dir, NODE)? };
    let path = dir.join("node.crt");
    if let Err(error) = credentials.check_chain() {
        let detail = format!("{AUTHORITIES} does not vouch for it, so other nodes refuse it ({error})");
        if needs_trust {
            return Err(unusable(&path, detail));
        }
        tracing::error!(path = %path.display(), "{detail}");
    }
    let Credentials { authorities, chain, key, .. } = &credentials;
    let own = first_certificate(chain).map(Into::into);
    if revocations.lists().revoke(own.as_slice()) {
        tracing::error!(path = %path.display(), "the certificate is revoked: other nodes and commands refuse it");
    }
    let clients = PgSecurity::with_revocations(authorities, chain, key, revocations.clone());
    let clients = clients.map_err(|error| unusable(&path, error.detail))?;
    Ok((credentials, clients))
}

/// What a command needs.
///
/// # Errors
/// As of [`of_node`].
pub(crate) fn of_operator(dir: Option<&Path>) -> Result<Security, ServerError> {
    let Some(dir) = dir else { return Ok(Security::none().of_command()) };
    let stem = format!("client.{OPERATOR}");
    let stem = if dir.join(format!("{stem}.crt")).exists() { stem } else { "node".to_owned() };
    let credentials = load(dir, &stem)?;
    match unsupported_kind(&credentials) {
        Some(rule) => Err(unusable(&dir.join(format!("{stem}.crt")), rule)),
        None => Ok(Security::tls(credentials, revocations_of(dir)?).of_command()),
    }
}

/// When the first certificate of a PEM file ends.
fn expiry(chain: &[u8]) -> Option<DateTime<Utc>> {
    let certificate = first_certificate(chain)?;
    meridian_rpc::security::valid_until(certificate)
}

fn first_subject(chain: &[u8]) -> Option<String> {
    common_name(first_certificate(chain)?)
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use meridian_authority::{Authority, Holder};

    use super::*;

    /// Loads an operator's certificate that an authority on this curve has signed.
    fn signed_on(curve: &str, digest: &str) -> Result<Security, ServerError> {
        let dir = std::env::temp_dir().join(format!("meridian-{curve}-{}", std::process::id()));
        fs::create_dir_all(&dir).unwrap();
        let script = format!(
            "umask 077
             new() {{ openssl req -x509 -nodes -newkey ec -pkeyopt ec_paramgen_curve:$2 -{digest} -keyout $1.key \
                 -out $1.crt -subj /CN=$3 ${{@:4}}; }}
             new ca {curve} authority &&
             new client.root P-256 root -CA ca.crt -CAkey ca.key -addext basicConstraints=critical,CA:FALSE"
        );
        let made = Command::new("bash").args(["-c", &script]).current_dir(&dir).output().unwrap();
        assert!(made.status.success(), "{}", String::from_utf8_lossy(&made.stderr));
        let loaded = of_operator(Some(&dir));
        fs::remove_dir_all(&dir).unwrap();
        loaded
    }

    #[test]
    fn a_certificate_is_found_unchanged_behind_its_key() {
        let arguments =
            "req -x509 -nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256 -keyout - -subj /CN=node";
        let both = Command::new("openssl").args(arguments.split(' ')).output().unwrap().stdout;
        assert_eq!(first_subject(&both).as_deref(), Some(NODE));
        assert!(expiry(&both).is_some_and(|end| end > Utc::now()));
        // A list revokes only the bytes that its authority has signed.
        let signed = meridian_tls::pem::certificates(&both).unwrap().remove(0);
        assert_eq!(first_certificate(&both), Some(signed.to_vec()));
    }

    #[test]
    fn a_reload_does_not_give_up_a_trusted_certificate_for_a_foreign_one() {
        let dir = std::env::temp_dir().join(format!("meridian-foreign-{}", std::process::id()));
        let (own, other, holder) = (dir.join("own"), dir.join("other"), Holder::Node(vec!["one".into()]));
        Authority::create(&own, 90).unwrap().0.issue(&holder, 10).unwrap();
        let (foreign, _) = Authority::create(&other, 90).unwrap();
        let bring_foreign = |days: u32| {
            foreign.issue(&holder, days).unwrap();
            for name in ["node.crt", "node.key"] {
                fs::copy(other.join(name), own.join(name)).unwrap();
            }
        };
        let member = of_node(Some(&own)).unwrap();
        let end = member.peers.valid_until();
        bring_foreign(20);
        let error = member.reload(Some(&own)).unwrap_err().to_string();
        assert!(error.contains("node.crt: ca.crt does not vouch"), "{error}");
        assert!(IS_STALE.load(Ordering::Relaxed) && member.peers.valid_until() == end);

        // A node that has started with a foreign certificate can renew it.
        let lone = of_node(Some(&own)).unwrap();
        bring_foreign(30);
        lone.reload(Some(&own)).unwrap();

        let both = [&own, &other].map(|dir| read(dir, AUTHORITIES).unwrap()).concat();
        fs::write(own.join(AUTHORITIES), both).unwrap();
        member.reload(Some(&own)).unwrap();
        assert!(!IS_STALE.load(Ordering::Relaxed) && member.peers.valid_until() > end);
        fs::remove_dir_all(&dir).unwrap();
    }

    #[test]
    fn a_key_with_another_mode_has_changed() {
        let dir = std::env::temp_dir().join(format!("meridian-modes-{}", std::process::id()));
        fs::create_dir_all(&dir).unwrap();
        fs::write(dir.join("node.key"), "").unwrap();
        let [open, closed] = [0o644, 0o600].map(|mode| {
            fs::set_permissions(dir.join("node.key"), fs::Permissions::from_mode(mode)).unwrap();
            files(&dir)
        });
        fs::remove_dir_all(&dir).unwrap();
        assert_ne!(open, closed);
    }

    #[test]
    fn a_signature_that_cannot_be_verified_is_refused_with_the_rule() {
        assert!(signed_on("P-384", "sha384").is_ok());
        let error = signed_on("P-521", "sha512").err().unwrap().to_string();
        assert!(error.contains("client.root.crt") && error.contains("P-256 or P-384"), "{error}");
    }
}
