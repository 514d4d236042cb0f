//! Clients of S3, Google Cloud Storage and Azure Blob Storage.
//!
//! Server and credentials come from the node's environment and from files that it names. `object_store` has defaults for both: it
//! would speak to the provider's servers, and ask the machine's metadata service for credentials. So it always gets both,
//! and no client is made without them.

use std::sync::Arc;
use std::time::Duration;

use object_store::aws::{AmazonS3Builder, AwsCredential, AwsCredentialProvider, Checksum};
use object_store::azure::{
    AzureAccessKey, AzureCredential, AzureCredentialProvider, MicrosoftAzureBuilder, split_sas,
};
use object_store::gcp::GoogleCloudStorageBuilder;
use object_store::{BackoffConfig, ObjectStore, RetryConfig, StaticCredentialProvider};

use super::http::Http;
use super::key_file::{KeyFile, aws_profile};
use crate::{BackupError, Result};

pub(super) const S3_ENDPOINT: &str = "AWS_ENDPOINT_URL";
pub(super) const S3_KEY: &str = "AWS_ACCESS_KEY_ID";
pub(super) const S3_SECRET: &str = "AWS_SECRET_ACCESS_KEY";
/// Only temporary credentials have one.
const S3_TOKEN: &str = "AWS_SESSION_TOKEN";
pub(super) const S3_KEY_FILE: &str = "AWS_SHARED_CREDENTIALS_FILE";
const S3_PROFILE: &str = "AWS_PROFILE";
const S3_REGION: &str = "AWS_REGION";
pub(super) const GOOGLE_ENDPOINT: &str = "GOOGLE_STORAGE_ENDPOINT";
/// The path of a service account's key file.
pub(super) const GOOGLE_KEY_FILE: &str = "GOOGLE_APPLICATION_CREDENTIALS";
pub(super) const AZURE_ENDPOINT: &str = "AZURE_STORAGE_ENDPOINT";
pub(super) const AZURE_ACCOUNT: &str = "AZURE_STORAGE_ACCOUNT_NAME";
pub(super) const AZURE_KEY: &str = "AZURE_STORAGE_ACCOUNT_KEY";
pub(super) const AZURE_SIGNATURE: &str = "AZURE_STORAGE_SAS_TOKEN";
pub(super) const AZURE_SIGNATURE_FILE: &str = "AZURE_STORAGE_SAS_TOKEN_FILE";

/// A request is repeated for so long. Then a statement fails, while a job begins again behind its last file.
const PATIENCE: Duration = Duration::from_secs(30);
/// The longest pause between two attempts.
const PAUSE_MAX: Duration = Duration::from_secs(5);

/// Looks a variable of the node up.
pub(super) type Environment<'a> = &'a dyn Fn(&str) -> Option<String>;

/// A kind of object store.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Provider {
    S3,
    Google,
    Azure,
}

impl Provider {
    pub(super) fn of(scheme: &str) -> Option<Provider> {
        [Provider::S3, Provider::Google, Provider::Azure].into_iter().find(|p| p.scheme() == scheme)
    }

    fn scheme(self) -> &'static str {
        match self {
            Provider::S3 => "s3",
            Provider::Google => "gs",
            Provider::Azure => "azure",
        }
    }

    /// The hint for an address that is malformed.
    pub(super) fn form(self) -> &'static str {
        match self {
            Provider::S3 => "A folder in S3 is written as s3://bucket/path.",
            Provider::Google => "A folder in Google Cloud Storage is written as gs://bucket/path.",
            Provider::Azure => "A folder in Azure Blob Storage is written as azure://container/path.",
        }
    }

    /// A client of one bucket. Nothing is sent.
    ///
    /// # Errors
    /// The environment lacks the server or usable credentials. The error names variables and never their values, so the
    /// messages of `object_store`, which may quote a key, are dropped.
    pub(super) fn client(self, bucket: &str, environment: Environment<'_>) -> Result<Arc<dyn ObjectStore>> {
        let variable = |name: &str| environment(name).filter(|value| !value.is_empty());
        let client = match self {
            Provider::S3 => s3(bucket, &variable),
            Provider::Google => google(bucket, &variable),
            Provider::Azure => azure(bucket, &variable),
        };
        client.map_err(|missing| BackupError::NoCredentials { scheme: self.scheme(), missing })
    }
}

/// A client, or the words for what the environment lacks.
type Made = std::result::Result<Arc<dyn ObjectStore>, String>;

/// The values of variables that must all be set. The first one names the server.
fn required<const N: usize>(
    names: [&str; N],
    variable: Environment<'_>,
) -> std::result::Result<[String; N], String> {
    let missing: Vec<&str> = names.into_iter().filter(|name| variable(name).is_none()).collect();
    if !missing.is_empty() {
        return Err(missing.join(", "));
    }
    let mut values = names.map(|name| variable(name).unwrap_or_default());
    let server = values[0].trim_end_matches('/').to_owned();
    // `object_store` panics at an address that it can't put into a request.
    let address = server.parse::<hyper::Uri>().ok().filter(|uri| uri.host().is_some());
    if !address.is_some_and(|uri| matches!(uri.scheme_str(), Some("http" | "https"))) {
        return Err(format!("an address with http:// or https:// in {}", names[0]));
    }
    values[0] = server;
    Ok(values)
}

fn retry() -> RetryConfig {
    // Time alone ends the attempts: the first pauses are so short that any small number is used up within seconds.
    let backoff = BackoffConfig { max_backoff: PAUSE_MAX, ..BackoffConfig::default() };
    RetryConfig { backoff, max_retries: usize::MAX, retry_timeout: PATIENCE }
}

fn s3(bucket: &str, variable: Environment<'_>) -> Made {
    let (endpoint, credentials): (_, AwsCredentialProvider) =
        if variable(S3_KEY).is_none() && variable(S3_KEY_FILE).is_some() {
            let [endpoint, path] = required([S3_ENDPOINT, S3_KEY_FILE], variable)?;
            let profile = variable(S3_PROFILE).unwrap_or_else(|| "default".to_owned());
            let file = KeyFile::open(path, move |text| aws_profile(text, &profile));
            (endpoint, Arc::new(file.ok_or_else(|| format!("a readable file with keys in {S3_KEY_FILE}"))?))
        } else {
            let [endpoint, key_id, secret_key] = required([S3_ENDPOINT, S3_KEY, S3_SECRET], variable)?;
            let keys = AwsCredential { key_id, secret_key, token: variable(S3_TOKEN) };
            (endpoint, Arc::new(StaticCredentialProvider::new(keys)))
        };
    let builder = AmazonS3Builder::new()
        .with_bucket_name(bucket)
        .with_region(variable(S3_REGION).unwrap_or_else(|| "us-east-1".to_owned()))
        .with_endpoint(endpoint.clone())
        .with_credentials(credentials)
        .with_retry(retry())
        // A bucket with Object Lock refuses files that come without a checksum.
        .with_checksum_algorithm(Checksum::SHA256)
        // Not every store that speaks the protocol removes several files by one request.
        .with_disable_bulk_delete(true)
        .with_http_connector(Http::to(&endpoint, variable)?);
    Ok(Arc::new(builder.build().map_err(|_| format!("a usable {S3_ENDPOINT}"))?))
}

/// The node signs its own tokens with the service account's key, so it asks no server for them.
fn google(bucket: &str, variable: Environment<'_>) -> Made {
    let [endpoint, key_file] = required([GOOGLE_ENDPOINT, GOOGLE_KEY_FILE], variable)?;
    let builder = GoogleCloudStorageBuilder::new()
        .with_bucket_name(bucket)
        .with_base_url(&endpoint)
        .with_service_account_path(key_file)
        .with_retry(retry())
        .with_http_connector(Http::to(&endpoint, variable)?);
    let unusable = |_| format!("a readable key file of a service account in {GOOGLE_KEY_FILE}");
    Ok(Arc::new(builder.build().map_err(unusable)?))
}

fn azure(bucket: &str, variable: Environment<'_>) -> Made {
    let mut names = [AZURE_KEY, AZURE_SIGNATURE, AZURE_SIGNATURE_FILE].into_iter();
    let name = names.find(|name| variable(name).is_some()).unwrap_or(AZURE_KEY);
    let [endpoint, account, value] = required([AZURE_ENDPOINT, AZURE_ACCOUNT, name], variable)?;
    let signature = |text: &str| {
        split_sas(text.trim()).ok().filter(|pairs| !pairs.is_empty()).map(AzureCredential::SASToken)
    };
    let fixed = |credentials| Arc::new(StaticCredentialProvider::new(credentials)) as AzureCredentialProvider;
    let credentials = match name {
        AZURE_KEY => AzureAccessKey::try_new(&value).ok().map(AzureCredential::AccessKey).map(fixed),
        AZURE_SIGNATURE => signature(&value).map(fixed),
        _ => KeyFile::open(value, signature).map(|file| Arc::new(file) as AzureCredentialProvider),
    };
    let credentials = credentials.ok_or_else(|| format!("a well-formed {name}"))?;
    let builder = MicrosoftAzureBuilder::new()
        .with_container_name(bucket)
        .with_account(account)
        .with_endpoint(endpoint.clone())
        .with_credentials(credentials)
        .with_retry(retry())
        .with_http_connector(Http::to(&endpoint, variable)?);
    Ok(Arc::new(builder.build().map_err(|_| format!("a usable {AZURE_ENDPOINT}"))?))
}
