//! The node's credentials for AWS, which S3 and KMS share.

use std::sync::Arc;

use object_store::StaticCredentialProvider;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey, AwsCredential, AwsCredentialProvider};

use crate::{
    Client, Environment, Issued, RenewedFile, check_headers, fits_header, required, required_tls, retry,
};

/// The variable with the id of fixed keys.
pub const KEY_ID: &str = "AWS_ACCESS_KEY_ID";
/// The variable with their secret.
pub const SECRET: &str = "AWS_SECRET_ACCESS_KEY";
/// Only temporary credentials have one.
const TOKEN: &str = "AWS_SESSION_TOKEN";
/// The variable that names a file of profiles.
pub const KEY_FILE: &str = "AWS_SHARED_CREDENTIALS_FILE";
const REGION: &str = "AWS_REGION";
const PROFILE: &str = "AWS_PROFILE";
/// The variable that names the file with the machine's identity.
pub const IDENTITY_FILE: &str = "AWS_WEB_IDENTITY_TOKEN_FILE";
/// The variable with the role that this identity assumes.
pub const ROLE: &str = "AWS_ROLE_ARN";
/// The variable with the server that exchanges the identity for keys.
pub const STS_ENDPOINT: &str = "AWS_ENDPOINT_URL_STS";

/// The region that requests are signed for.
pub fn region(variable: Environment<'_>) -> String {
    variable(REGION).unwrap_or_else(|| "us-east-1".to_owned())
}

/// The server in the variable `endpoint`, and the credentials for it: fixed keys, or else a file of profiles, or else the
/// machine's identity. Nothing is sent.
///
/// # Errors
/// The words for what the environment lacks.
pub fn login(endpoint: &str, variable: Environment<'_>) -> Result<(String, AwsCredentialProvider), String> {
    check_headers(&[REGION], variable)?;
    let chosen = [KEY_ID, KEY_FILE, IDENTITY_FILE].into_iter().find(|name| variable(name).is_some());
    match chosen {
        Some(KEY_FILE) => {
            let [server, path] = required([endpoint, KEY_FILE], variable)?;
            let profile = variable(PROFILE).unwrap_or_else(|| "default".to_owned());
            let file = RenewedFile::open(path, move |text| profile_keys(text, &profile));
            let file = file.ok_or_else(|| format!("a readable file with keys in {KEY_FILE}"))?;
            Ok((server, Arc::new(file) as AwsCredentialProvider))
        }
        Some(IDENTITY_FILE) => {
            let [server] = required([endpoint], variable)?;
            Ok((server, web_identity(variable)?))
        }
        _ => {
            let [server, key_id, secret_key] = required([endpoint, KEY_ID, SECRET], variable)?;
            check_headers(&[KEY_ID, TOKEN], variable)?;
            let keys = AwsCredential { key_id, secret_key, token: variable(TOKEN) };
            Ok((server, Arc::new(StaticCredentialProvider::new(keys)) as AwsCredentialProvider))
        }
    }
}

/// Keys that STS gives for the token in a file. They are renewed before they run out.
fn web_identity(variable: Environment<'_>) -> Result<AwsCredentialProvider, String> {
    let [sts, role, path] = required_tls([STS_ENDPOINT, ROLE, IDENTITY_FILE], variable)?;
    std::fs::File::open(&path).map_err(|_| format!("a readable file in {IDENTITY_FILE}"))?;
    let client = Client::new(variable);
    client.check(&sts)?;
    // `object_store` makes this provider only as a part of a client of S3, which is never used.
    let unused = AmazonS3Builder::new()
        .with_bucket_name("unused")
        .with_endpoint(sts.clone())
        .with_config(AmazonS3ConfigKey::StsEndpoint, sts)
        .with_config(AmazonS3ConfigKey::RoleArn, role)
        .with_config(AmazonS3ConfigKey::RoleSessionName, "meridian")
        .with_config(AmazonS3ConfigKey::WebIdentityTokenFile, path)
        .with_retry(retry())
        .with_http_connector(client)
        .build();
    let issuer = unused.map_err(|_| format!("a usable {STS_ENDPOINT}"))?.credentials().clone();
    let fits =
        |keys: &AwsCredential| fits_header(&keys.key_id) && keys.token.as_deref().is_none_or(fits_header);
    Ok(Arc::new(Issued { issuer, fits }))
}

/// The keys of one profile, in the format of AWS's shared credentials file.
fn profile_keys(text: &str, profile: &str) -> Option<AwsCredential> {
    let heading = format!("[{profile}]");
    let value = |name: &str| {
        let section = text.lines().map(str::trim).skip_while(|line| *line != heading).skip(1);
        let mut pairs =
            section.take_while(|line| !line.starts_with('[')).filter_map(|line| line.split_once('='));
        let value = pairs.find(|(key, _)| key.trim().eq_ignore_ascii_case(name))?.1.trim();
        (!value.is_empty() && value.bytes().all(|b| b.is_ascii_graphic())).then(|| value.to_owned())
    };
    Some(AwsCredential {
        key_id: value("aws_access_key_id")?,
        secret_key: value("aws_secret_access_key")?,
        token: value("aws_session_token"),
    })
}
