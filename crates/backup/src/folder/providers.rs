//! Clients of S3, Google Cloud Storage and Azure Blob Storage.
//!
//! Server and credentials come from the node's environment and from files that it names. `object_store` has defaults for both: it
//! would speak to the provider's servers, and ask the machine's metadata service for credentials. So it always gets both,
//! and no client is made without them.

use std::sync::Arc;

use meridian_http::{
    Client, Environment, Issued, RenewedFile, aws, check_headers, fits_header, required, required_tls, retry,
};
use object_store::aws::{AmazonS3Builder, Checksum};
use object_store::azure::{
    AzureAccessKey, AzureCredential, AzureCredentialProvider, MicrosoftAzureBuilder, split_sas,
};
use object_store::gcp::GoogleCloudStorageBuilder;
use object_store::{ObjectStore, StaticCredentialProvider};

use crate::{BackupError, Result};

pub(super) const S3_ENDPOINT: &str = "AWS_ENDPOINT_URL";
pub(super) const GOOGLE_ENDPOINT: &str = "GOOGLE_STORAGE_ENDPOINT";
/// The path of a service account's key file.
pub(super) const GOOGLE_KEY_FILE: &str = "GOOGLE_APPLICATION_CREDENTIALS";
pub(super) const AZURE_ENDPOINT: &str = "AZURE_STORAGE_ENDPOINT";
pub(super) const AZURE_ACCOUNT: &str = "AZURE_STORAGE_ACCOUNT_NAME";
pub(super) const AZURE_KEY: &str = "AZURE_STORAGE_ACCOUNT_KEY";
pub(super) const AZURE_SIGNATURE: &str = "AZURE_STORAGE_SAS_TOKEN";
pub(super) const AZURE_SIGNATURE_FILE: &str = "AZURE_STORAGE_SAS_TOKEN_FILE";
/// The path of the token that identifies the machine. The next three say where and as whom it logs in.
pub(super) const AZURE_IDENTITY_FILE: &str = "AZURE_FEDERATED_TOKEN_FILE";
pub(super) const AZURE_AUTHORITY: &str = "AZURE_AUTHORITY_HOST";
pub(super) const AZURE_TENANT: &str = "AZURE_TENANT_ID";
pub(super) const AZURE_CLIENT: &str = "AZURE_CLIENT_ID";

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

fn http(server: &str, variable: Environment<'_>) -> std::result::Result<Client, String> {
    let client = Client::new(variable);
    client.check(server)?;
    Ok(client)
}

fn s3(bucket: &str, variable: Environment<'_>) -> Made {
    let (endpoint, credentials) = aws::login(S3_ENDPOINT, variable)?;
    let builder = AmazonS3Builder::new()
        .with_bucket_name(bucket)
        .with_region(aws::region(variable))
        .with_endpoint(endpoint.clone())
        .with_credentials(credentials)
        .with_retry(retry())
        // A bucket with Object Lock refuses files that come without a checksum.
        .with_checksum_algorithm(Checksum::SHA256)
        // Not every store that speaks the protocol removes several files by one request.
        .with_disable_bulk_delete(true)
        .with_http_connector(http(&endpoint, variable)?);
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
        .with_http_connector(http(&endpoint, variable)?);
    let unusable = |_| format!("a readable key file of a service account in {GOOGLE_KEY_FILE}");
    Ok(Arc::new(builder.build().map_err(unusable)?))
}

fn azure(bucket: &str, variable: Environment<'_>) -> Made {
    let mut names = [AZURE_KEY, AZURE_SIGNATURE, AZURE_SIGNATURE_FILE, AZURE_IDENTITY_FILE].into_iter();
    let name = names.find(|name| variable(name).is_some()).unwrap_or(AZURE_KEY);
    let [endpoint, account, value] = required([AZURE_ENDPOINT, AZURE_ACCOUNT, name], variable)?;
    check_headers(&[AZURE_ACCOUNT], variable)?;
    let unusable = |_| format!("a usable {AZURE_ENDPOINT}");
    let builder = MicrosoftAzureBuilder::new()
        .with_container_name(bucket)
        .with_account(account)
        .with_endpoint(endpoint.clone())
        .with_retry(retry())
        .with_http_connector(http(&endpoint, variable)?);
    let credentials: AzureCredentialProvider = if name == AZURE_IDENTITY_FILE {
        let [authority, tenant, client] =
            required_tls([AZURE_AUTHORITY, AZURE_TENANT, AZURE_CLIENT], variable)?;
        std::fs::File::open(&value).map_err(|_| format!("a readable file in {name}"))?;
        if !tenant.bytes().all(|b| b.is_ascii_alphanumeric() || b"-.".contains(&b)) {
            return Err(format!("a well-formed {AZURE_TENANT}"));
        }
        // Naming the type keeps `object_store` from falling back to the metadata service.
        let unused = builder
            .clone()
            .with_credential_type("workload_identity")
            .with_authority_host(authority)
            .with_tenant_id(tenant)
            .with_client_id(client)
            .with_federated_token_file(value)
            .build();
        let fits = |issued: &AzureCredential| match issued {
            AzureCredential::BearerToken(token) => fits_header(token),
            AzureCredential::AccessKey(_) | AzureCredential::SASToken(_) => true,
        };
        Arc::new(Issued { issuer: unused.map_err(unusable)?.credentials().clone(), fits })
    } else {
        azure_secret(name, value).ok_or_else(|| format!("a well-formed {name}"))?
    };
    Ok(Arc::new(builder.with_credentials(credentials).build().map_err(unusable)?))
}

/// The credentials in the variable `name`, or in the file that it names.
fn azure_secret(name: &str, value: String) -> Option<AzureCredentialProvider> {
    let signature = |text: &str| {
        split_sas(text.trim()).ok().filter(|pairs| !pairs.is_empty()).map(AzureCredential::SASToken)
    };
    let fixed = |credentials| Arc::new(StaticCredentialProvider::new(credentials)) as AzureCredentialProvider;
    match name {
        AZURE_KEY => AzureAccessKey::try_new(&value).ok().map(AzureCredential::AccessKey).map(fixed),
        AZURE_SIGNATURE => signature(&value).map(fixed),
        _ => RenewedFile::open(value, signature).map(|file| Arc::new(file) as AzureCredentialProvider),
    }
}
