//! Variables that name servers and credentials. Errors name the variables and never their values.

use hyper::Uri;
use url::Url;

/// Looks a variable of the node up. Tests pass their own.
pub type Environment<'a> = &'a dyn Fn(&str) -> Option<String>;

/// A variable of this process. An empty one counts as unset.
pub fn process_environment(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

/// The values of variables that must all be set. The first one names a server.
///
/// # Errors
/// The words for what the environment lacks.
pub fn required<const N: usize>(names: [&str; N], variable: Environment<'_>) -> Result<[String; N], String> {
    let missing: Vec<&str> = names.into_iter().filter(|name| variable(name).is_none()).collect();
    if !missing.is_empty() {
        return Err(missing.join(", "));
    }
    let mut values = names.map(|name| variable(name).unwrap_or_default());
    let server = values[0].trim_end_matches('/').to_owned();
    // `object_store` panics at an address that it can't put into a request.
    let address =
        server.parse::<Uri>().ok().filter(|uri| uri.host().is_some() && Url::parse(&server).is_ok());
    if !address.is_some_and(|uri| matches!(uri.scheme_str(), Some("http" | "https"))) {
        return Err(format!("an address with http:// or https:// in {}", names[0]));
    }
    values[0] = server;
    Ok(values)
}

/// Like [`required`], for a server that is sent a machine's identity, and so must speak TLS.
///
/// # Errors
/// The words for what the environment lacks.
pub fn required_tls<const N: usize>(
    names: [&str; N],
    variable: Environment<'_>,
) -> Result<[String; N], String> {
    if variable(names[0]).is_some_and(|server| !server.starts_with("https://")) {
        return Err(format!("an address with https:// in {}", names[0]));
    }
    required(names, variable)
}
