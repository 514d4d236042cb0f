//! A master key in the Key Management Service of AWS.

use meridian_encryption::Key;
use meridian_http::{Bytes, Client, Environment, Request, aws, fits_header, header};
use object_store::aws::{AwsAuthorizer, AwsCredentialProvider};
use object_store::client::HttpRequestBody;
use serde_json::{Value, json};

use crate::Failure;
use crate::service::{LIMITS, ask, from_base64, key_in, to_base64};

pub(crate) const ENDPOINT: &str = "AWS_ENDPOINT_URL_KMS";

/// The codes for a ciphertext of another key, and for one that was changed.
const WRONG: &[&str] = &["IncorrectKeyException", "InvalidCiphertextException"];

pub(crate) struct Kms {
    client: Client,
    endpoint: String,
    region: String,
    credentials: AwsCredentialProvider,
    id: String,
}

impl Kms {
    pub(crate) fn new(id: &str, variable: Environment<'_>) -> Result<Kms, Failure> {
        let (endpoint, credentials) = aws::login(ENDPOINT, variable).map_err(Failure::Environment)?;
        let client = Client::new(variable);
        client.check(&endpoint).map_err(Failure::Environment)?;
        // An ARN has the key's region, which need not be that of the buckets.
        let own_region = id.strip_prefix("arn:").and_then(|rest| rest.split(':').nth(2));
        let region = own_region.map_or_else(|| aws::region(variable), str::to_owned);
        Ok(Kms { client, endpoint, region, credentials, id: id.to_owned() })
    }

    pub(crate) async fn encrypt(&self, key: &Key) -> Result<Vec<u8>, Failure> {
        let body = json!({ "KeyId": self.id, "Plaintext": to_base64(key.expose()) });
        from_base64(&self.post("Encrypt", body).await?["CiphertextBlob"])
    }

    pub(crate) async fn decrypt(&self, ciphertext: &[u8]) -> Result<Key, Failure> {
        // Without `KeyId`, KMS would open a ciphertext of any key that the node may use, a stranger's included.
        let body = json!({ "KeyId": self.id, "CiphertextBlob": to_base64(ciphertext) });
        key_in(&self.post("Decrypt", body).await?["Plaintext"])
    }

    async fn post(&self, action: &str, body: Value) -> Result<Value, Failure> {
        let request = self.signed(action, Bytes::from(body.to_string())).await?;
        let answer = ask(&self.client, request).await?;
        if answer.status.is_success() {
            return Ok(answer.body);
        }
        let code =
            answer.body["__type"].as_str().and_then(|code| code.rsplit('#').next()).unwrap_or_default();
        if WRONG.contains(&code) {
            return Err(Failure::Wrong);
        }
        let message = answer.body["message"].as_str().or(answer.body["Message"].as_str());
        Err(answer.failure(&format!("{code} {}", message.unwrap_or_default())))
    }

    async fn signed(&self, action: &str, body: Bytes) -> Result<Request<Bytes>, Failure> {
        let keys = tokio::time::timeout(LIMITS.time, self.credentials.get_credential()).await;
        let keys = keys.map_err(|_| Failure::Silent("STS does not answer".to_owned()))?;
        // A failure that may pass is repeated for longer than that limit. The error may quote a token, so it is dropped.
        let keys =
            keys.map_err(|_| Failure::Unusable("STS gives no keys for the node's identity".to_owned()))?;
        let malformed = || Failure::Environment(format!("well-formed credentials and {ENDPOINT}"));
        // The signer panics at a region that no header can hold, and this one may come from the key's name.
        if !fits_header(&self.region) {
            return Err(malformed());
        }
        let mut request = Request::post(format!("{}/", self.endpoint))
            .header(header::CONTENT_TYPE, "application/x-amz-json-1.1")
            .header("x-amz-target", format!("TrentService.{action}"))
            .body(HttpRequestBody::from(body.clone()))
            .map_err(|_| malformed())?;
        AwsAuthorizer::new(&keys, "kms", &self.region)
            .try_authorize(&mut request, None)
            .map_err(|_| malformed())?;
        Ok(request.map(|_| body))
    }
}
