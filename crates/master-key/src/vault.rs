//! A master key in the transit engine of Vault.

use std::path::{Path, PathBuf};

use meridian_encryption::Key;
use meridian_http::{Bytes, Client, Environment, Request, header, required};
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

pub(crate) struct Vault {
    client: Client,
    /// The address of the transit engine.
    engine: String,
    name: String,
    token_file: PathBuf,
    namespace: Option<String>,
}

impl Vault {
    pub(crate) fn new(mount: &str, name: &str, variable: Environment<'_>) -> Result<Vault, Failure> {
        let [address, token_file] =
            required([ADDRESS, TOKEN_FILE], variable).map_err(Failure::Environment)?;
        let mut client = Client::new(variable);
        client.check(&address).map_err(Failure::Environment)?;
        if let Some(file) = variable(CA_FILE) {
            let unreadable =
                |_| Failure::Environment(format!("a readable file of certificates in {CA_FILE}"));
            client = client.trusting(Path::new(&file)).map_err(unreadable)?;
        }
        Ok(Vault {
            client,
            engine: format!("{address}/v1/{mount}"),
            name: name.to_owned(),
            token_file: PathBuf::from(token_file),
            namespace: variable(NAMESPACE),
        })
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
        // The probe has the first version, which a policy may have retired although the key is in use.
        let is_retired = message.contains("too old") && text != PROBE;
        if answer.status.as_u16() == 400 && !message.contains("not found") && !is_retired {
            return Err(Failure::Wrong);
        }
        Err(answer.failure(message))
    }

    async fn post(&self, operation: &str, body: Value) -> Result<Answer, Failure> {
        let no_token = || Failure::Environment(format!("a readable file with a token in {TOKEN_FILE}"));
        let content = read_secret(&self.token_file).await.map_err(|_| no_token())?;
        let token = header::HeaderValue::from_bytes(content.trim_ascii()).ok();
        let mut token = token.filter(|token| !token.is_empty()).ok_or_else(no_token)?;
        token.set_sensitive(true);
        let mut request = Request::post(format!("{}/{operation}/{}", self.engine, self.name))
            .header(header::CONTENT_TYPE, "application/json")
            .header("x-vault-token", token);
        if let Some(namespace) = &self.namespace {
            request = request.header("x-vault-namespace", namespace.as_str());
        }
        let request = request.body(Bytes::from(body.to_string()));
        let request =
            request.map_err(|_| Failure::Environment(format!("a well-formed {ADDRESS} and {NAMESPACE}")))?;
        ask(&self.client, request).await
    }
}

fn message(answer: &Answer) -> &str {
    answer.body["errors"][0].as_str().unwrap_or_default()
}
