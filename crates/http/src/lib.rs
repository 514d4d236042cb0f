//! The client for services that speak HTTP: object stores, key services and OpenID providers.
//!
//! Servers, proxies and credentials come from the node's environment and from files that it names. No server has a
//! default, and no metadata service is asked.

#![cfg_attr(test, allow(clippy::unwrap_used))]

pub mod aws;
mod client;
mod environment;
mod headers;
mod listings;
mod proxy;
mod renewed;
mod stores;

pub use bytes::Bytes;
pub use client::{Client, HttpError, Limits};
pub use environment::{Environment, process_environment, required, required_tls};
pub use headers::{Issued, check_headers, fits_header};
pub use hyper::{Request, Response, StatusCode, Uri, header};
pub use renewed::RenewedFile;
pub use stores::retry;

/// Decodes `%20` and the like. `None` for a malformed escape, invalid UTF-8 or a zero byte.
pub fn percent_decoded(text: &str) -> Option<String> {
    let mut out = Vec::with_capacity(text.len());
    let mut rest = text.as_bytes();
    while let [first, after @ ..] = rest {
        rest = after;
        out.push(match first {
            b'%' => {
                let (digits, after) = rest.split_at_checked(2)?;
                rest = after;
                u8::from_str_radix(std::str::from_utf8(digits).ok()?, 16).ok()?
            }
            other => *other,
        });
    }
    String::from_utf8(out).ok().filter(|text| !text.contains('\0'))
}
