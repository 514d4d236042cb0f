//! A master key in the transit engine of Vault.

use std::path::{Path, PathBuf};
use std::time::Duration;

use meridian_encryption::Key;
use meridian_http::{Bytes, Client, Environment, Request, StatusCode, header, process_environment, required};
use serde_json::{Value, json};

use crate::Failure;
use crate::file::read_secret;
use crate::service::{Answer, ask, key_in, malformed, to_base64};

pub(crate) const ADDRESS: &str = "VAULT_ADDR";
/// The file is read for each request, so that an agent can renew the token.
pub(crate) const TOKEN_FILE: &str = "VAULT_TOKEN_FILE";
const CA_FILE: &str = "VAULT_CACERT";
const NAMESPACE: &str = "VAULT_NAMESPACE";

/// A ciphertext of no key. Vault's refusal tells whether the key exists.
const PROBE: &str = "vault:v1:AAAA";

/// The bounds of the pause between two renewals of the token. The file may get a token with a shorter life at any time.
const RENEW_AFTER_MIN: Duration = Duration::from_secs(1);
const RENEW_AFTER_MAX: Duration = Duration::from_secs(60);

/// Renews the node's token for as long as it is polled. Returns at once if the environment names none.
pub async fn keep_vault_token() {
    while required([ADDRESS, TOKEN_FILE], &process_environment).is_ok() {
        let server = Server::new(&process_environment);
        // Some tokens can't be renewed, and need not be. One that has ended fails the next use of a key.
        let life = match server {
            Ok(server) => server.renew_token().await,
            Err(_) => None,
        };
        tokio::time::sleep(
            life.map_or(RENEW_AFTER_MAX, |life| (life / 3).clamp(RENEW_AFTER_MIN, RENEW_AFTER_MAX)),
        )
        .await;
    }
}

pub(crate) struct Server {
    client: Client,
    address: String,
    token_file: PathBuf,
    namespace: Option<String>,
}

impl Server {
    pub(crate) fn new(variable: Environment<'_>) -> Result<Server, Failure> {
        let [address, token_file] =
            required([ADDRESS, TOKEN_FILE], variable).map_err(Failure::Environment)?;
        let mut client = Client::new(variable);
        client.check(&address).map_err(Failure::Environment)?;
        if let Some(file) = variable(CA_FILE) {
            let unreadable =
                |_| Failure::Environment(format!("a readable file of certificates in {CA_FILE}"));
            client = client.trusting(Path::new(&file)).map_err(unreadable)?;
        }
        Ok(Server { client, address, token_file: PathBuf::from(token_file), namespace: variable(NAMESPACE) })
    }

    /// Returns how long the token lives from now on.
    pub(crate) async fn renew_token(&self) -> Option<Duration> {
        let answer = self.post("auth/token/renew-self", json!({})).await.ok()?;
        answer.body["auth"]["lease_duration"].as_u64().filter(|seconds| *seconds > 0).map(Duration::from_secs)
    }

    async fn post(&self, path: &str, body: Value) -> Result<Answer, Failure> {
        let no_token = || Failure::Environment(format!("a readable file with a token in {TOKEN_FILE}"));
        let content = read_secret(&self.token_file).await.map_err(|_| no_token())?;
        let token = header::HeaderValue::from_bytes(content.trim_ascii()).ok();
        let mut token = token.filter(|token| !token.is_empty()).ok_or_else(no_token)?;
        token.set_sensitive(true);
        let mut request = Request::post(format!("{}/v1/{path}", self.address))
            .header(header::CONTENT_TYPE, "application/json")
            .header("x-vault-token", token);
        if let Some(namespace) = &self.namespace {
            request = request.header("x-vault-namespace", namespace.as_str());
        }
        let request = request.body(Bytes::from(body.to_string()));
        let mut request =
            request.map_err(|_| Failure::Environment(format!("a well-formed {ADDRESS} and {NAMESPACE}")))?;
        // A standby that can't forward a request names the active server. The token never follows it out of TLS.
        for _ in 0..2 {
            let answer = ask(&self.client, request.clone()).await?;
            if answer.status != StatusCode::TEMPORARY_REDIRECT {
                return Ok(answer);
            }
            match answer.location {
                Some(to) if to.scheme_str() == Some("https") || to.scheme() == request.uri().scheme() => {
                    *request.uri_mut() = to
                }
                _ => break,
            }
        }
        Err(Failure::Silent("a standby of Vault names no active server that can be asked".to_owned()))
    }
}

/// One key of a transit engine.
pub(crate) struct Vault {
    server: Server,
    mount: String,
    name: String,
}

impl Vault {
    pub(crate) fn new(mount: &str, name: &str, variable: Environment<'_>) -> Result<Vault, Failure> {
        Ok(Vault { server: Server::new(variable)?, mount: mount.to_owned(), name: name.to_owned() })
    }

    pub(crate) async fn encrypt(&self, key: &Key) -> Result<Vec<u8>, Failure> {
        // Vault creates a missing key when it encrypts, so a misspelt name would silently become a new key.
        match self.decrypt(PROBE.as_bytes()).await {
            Ok(_) | Err(Failure::Wrong) => {}
            Err(failure) => return Err(failure),
        }
        let answer = self.post("encrypt", json!({ "plaintext": to_base64(key.expose()) })).await?;
        if !answer.status.is_success() {
            return Err(answer.failure(message(&answer)));
        }
        answer.body["data"]["ciphertext"].as_str().map(|text| text.as_bytes().to_vec()).ok_or_else(malformed)
    }

    /// The ciphertext names the version of the key, so it outlives rotations.
    pub(crate) async fn decrypt(&self, ciphertext: &[u8]) -> Result<Key, Failure> {
        let text = std::str::from_utf8(ciphertext).map_err(|_| Failure::Wrong)?;
        let answer = self.post("decrypt", json!({ "ciphertext": text })).await?;
        if answer.status.is_success() {
            return key_in(&answer.body["data"]["plaintext"]);
        }
        let message = message(&answer);
        // Any holder of the public key could wrap a key of its own, and so make up a backup.
        if message.contains("RSA decrypt") {
            return Err(Failure::Unusable(
                "it is an RSA key; use a symmetric one, such as aes256-gcm96".to_owned(),
            ));
        }
        // The probe has the first version, which a policy may have retired although the key is in use.
        let is_retired = message.contains("too old") && text != PROBE;
        if answer.status.as_u16() == 400 && !message.contains("not found") && !is_retired {
            return Err(Failure::Wrong);
        }
        Err(answer.failure(message))
    }

    async fn post(&self, operation: &str, body: Value) -> Result<Answer, Failure> {
        self.server.post(&format!("{}/{operation}/{}", self.mount, self.name), body).await
    }
}

fn message(answer: &Answer) -> &str {
    answer.body["errors"][0].as_str().unwrap_or_default()
}
