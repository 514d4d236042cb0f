//! An issuer of tokens, and the way to its signing keys (OpenID Connect Discovery, RFC 8414).

use std::path::{Path, PathBuf};
use std::sync::Arc;

use meridian_http::{Client, Limits, Uri};
use serde_json::Value;

use super::keys::{KeyCache, SigningKey};
use crate::SILENCE;
use crate::address::is_loopback;
use crate::file::read_text;

/// The places of an issuer's description. The first is the default.
const WELL_KNOWN: [&str; 2] =
    ["/.well-known/openid-configuration", "/.well-known/oauth-authorization-server"];

const LIMITS: Limits = Limits { time: SILENCE, bytes: 1 << 20 };

pub(crate) struct Issuer {
    /// The value of `iss`.
    pub(super) name: String,
    /// The URL of its description.
    pub(super) discovery: String,
    ca_file: Option<PathBuf>,
    /// The key set of `jwks_file`. With it, the issuer is never asked.
    given_keys: Option<Value>,
    client: Client,
    pub(super) keys: KeyCache,
}

/// `true` if no machine in between can change the answers from a URL.
fn is_safe(url: &str, allows_loopback: bool) -> bool {
    let Ok(uri) = url.parse::<Uri>() else { return false };
    let Some(authority) = uri.authority().filter(|authority| !authority.as_str().contains('@')) else {
        return false;
    };
    match uri.scheme_str() {
        Some("https") => true,
        Some("http") => allows_loopback && is_loopback(authority.host()),
        _ => false,
    }
}

impl Issuer {
    /// As in PostgreSQL, `url` is the issuer's name or the URL of its description.
    pub(super) fn new(url: &str, ca_file: Option<PathBuf>) -> Result<Issuer, String> {
        if !is_safe(url, true) || url.contains(['?', '#']) {
            return Err("option \"issuer\" must be an https:// URL without credentials or a query".to_owned());
        }
        let (name, discovery) = match WELL_KNOWN.into_iter().find(|path| url.contains(*path)) {
            Some(path) => (url.replacen(path, "", 1), url.to_owned()),
            None => (url.to_owned(), format!("{}{}", url.trim_end_matches('/'), WELL_KNOWN[0])),
        };
        let mut client = Client::new(&meridian_http::process_environment);
        if let Some(file) = &ca_file {
            client = client.trusting(file).map_err(|error| format!("cafile: {error}"))?;
        }
        Ok(Issuer { name, discovery, ca_file, given_keys: None, client, keys: KeyCache::default() })
    }

    pub(super) fn is_same(&self, other: &Issuer) -> bool {
        self.name == other.name
            && self.discovery == other.discovery
            && self.ca_file == other.ca_file
            && self.given_keys == other.given_keys
    }

    pub(super) fn with_keys_of(self, file: &Path) -> Result<Issuer, String> {
        let unusable = |detail: &str| format!("jwks_file \"{}\": {detail}", file.display());
        let text = read_text(file).map_err(|error| unusable(&error.to_string()))?;
        let set: Value = serde_json::from_str(&text).map_err(|_| unusable("it is not JSON"))?;
        if SigningKey::all_in(&set).is_empty() {
            return Err(unusable("there is no usable signing key"));
        }
        Ok(Issuer { given_keys: Some(set), ..self })
    }

    /// Takes over the keys that the same issuer had before a reload.
    pub(crate) fn inherit_keys(&self, before: &[Arc<Issuer>]) {
        if let Some(old) = before.iter().find(|old| old.is_same(self)) {
            self.keys.inherit(&old.keys);
        }
    }

    /// Fetches the keys if they are due, and logs the first failure of a series.
    pub(crate) async fn fetch_ahead(&self) {
        let had_failed = self.has_failed();
        if self.keys.is_due_ahead()
            && let Err(error) = self.keys.renew(self.fetch()).await
            && !had_failed
        {
            tracing::warn!(issuer = self.name, %error, "the signing keys can't be fetched");
        }
    }

    /// `true` if the last fetch of its keys has failed.
    pub(crate) fn has_failed(&self) -> bool {
        self.keys.has_failed()
    }

    pub(super) async fn fetch(&self) -> Result<Vec<SigningKey>, String> {
        if let Some(set) = &self.given_keys {
            return Ok(SigningKey::all_in(set));
        }
        let description = self.get(&self.discovery).await?;
        let url = self.url_of_keys(&description).map_err(|detail| format!("{}: {detail}", self.discovery))?;
        let keys = SigningKey::all_in(&self.get(url).await?);
        if keys.is_empty() { Err(format!("{url}: there is no usable signing key")) } else { Ok(keys) }
    }

    pub(super) fn url_of_keys<'a>(&self, description: &'a Value) -> Result<&'a str, String> {
        if description["issuer"].as_str() != Some(self.name.as_str()) {
            return Err(format!("it describes the issuer {}, not \"{}\"", description["issuer"], self.name));
        }
        let url =
            description["jwks_uri"].as_str().filter(|url| is_safe(url, !is_safe(&self.discovery, false)));
        url.ok_or_else(|| "its jwks_uri is no https:// URL".to_owned())
    }

    async fn get(&self, url: &str) -> Result<Value, String> {
        let response = self.client.get(url, LIMITS).await.map_err(|error| format!("{url}: {error}"))?;
        if !response.status().is_success() {
            return Err(format!("{url}: status {}", response.status()));
        }
        serde_json::from_slice(response.body()).map_err(|_| format!("{url}: the answer is not JSON"))
    }
}
