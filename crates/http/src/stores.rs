//! The client as the transport of `object_store`.

use std::time::Duration;

use foreign_async_trait::async_trait;
use hyper::{StatusCode, header};
use object_store::client::{
    self, HttpClient, HttpConnector, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
};
use object_store::{BackoffConfig, ClientOptions, RetryConfig};

use crate::{Client, HttpError, listings};

/// Codes of S3 that come with a client error's status, although the same request may succeed later.
const TRANSIENT: &[&str] = &["IncompleteBody", "OperationAborted", "RequestTimeout"];
/// A request is repeated for so long. Then a statement fails, while a job begins again behind its last file.
const PATIENCE: Duration = Duration::from_secs(30);
/// The longest pause between two attempts.
const PAUSE_MAX: Duration = Duration::from_secs(5);

/// How `object_store` repeats requests.
pub fn retry() -> RetryConfig {
    // Time alone ends the attempts: the first pauses are so short that any small number is used up within seconds.
    let backoff = BackoffConfig { max_backoff: PAUSE_MAX, ..BackoffConfig::default() };
    RetryConfig { backoff, max_retries: usize::MAX, retry_timeout: PATIENCE }
}

impl HttpConnector for Client {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait]
impl HttpService for Client {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, client::HttpError> {
        let listed = request.uri().query().and_then(listings::elements);
        let answer = self.exchange(request, usize::MAX).await.map_err(|error| {
            let kind = match &error {
                HttpError::Refused(_) => HttpErrorKind::Unknown,
                HttpError::Connect(_) => HttpErrorKind::Connect,
                HttpError::Timeout(_) => HttpErrorKind::Timeout,
                HttpError::Interrupted(_) => HttpErrorKind::Interrupted,
            };
            client::HttpError::new(kind, error)
        })?;
        let (mut parts, body) = answer.into_parts();
        parts.status = meant_status(parts.status, &parts.headers, &body);
        if let Some(elements) = listed {
            let page = String::from_utf8_lossy(&body);
            if parts.status.is_success() {
                let incomplete =
                    |why| client::HttpError::new(HttpErrorKind::Unknown, std::io::Error::other(why));
                listings::check_continued(&page).map_err(incomplete)?;
            }
            let listing = listings::without_odd_names(&page, elements);
            parts.headers.remove(header::CONTENT_LENGTH);
            return Ok(HttpResponse::from_parts(parts, listing.into()));
        }
        Ok(HttpResponse::from_parts(parts, body.into()))
    }
}

/// The status that an answer should have had. `object_store` decides by the status alone.
fn meant_status(status: StatusCode, headers: &header::HeaderMap, body: &[u8]) -> StatusCode {
    let has_code = |code: &&str| String::from_utf8_lossy(body).contains(&format!("<Code>{code}</Code>"));
    if status == StatusCode::OK && headers.contains_key(header::CONTENT_RANGE) {
        // rclone sends ranges like this.
        StatusCode::PARTIAL_CONTENT
    } else if status.is_client_error() && TRANSIENT.iter().any(has_code) {
        StatusCode::SERVICE_UNAVAILABLE
    } else {
        status
    }
}
