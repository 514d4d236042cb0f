//! Requests with JSON, as both key services take them.

use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use meridian_encryption::{Key, Zeroizing};
use meridian_http::{Bytes, Client, HttpError, Limits, Request, StatusCode, Uri, header};
use serde_json::Value;

use crate::Failure;

pub(crate) const LIMITS: Limits = Limits { time: Duration::from_secs(10), bytes: 1 << 20 };
/// The pauses before a request is repeated. A caller that can wait longer repeats it itself.
const PAUSES: [Duration; 2] = [Duration::from_millis(100), Duration::from_millis(400)];
/// The longest message of a service that is passed on, in characters.
const MESSAGE_MAX: usize = 300;

/// An answer of a service.
pub(crate) struct Answer {
    pub(crate) status: StatusCode,
    /// `Null` if the body is no JSON.
    pub(crate) body: Value,
    /// The target of a redirect.
    pub(crate) location: Option<Uri>,
}

impl Answer {
    /// `true` if the service is overloaded, sealed or failing, whatever the request was.
    pub(crate) fn is_busy(&self) -> bool {
        let is_throttled =
            self.body["__type"].as_str().is_some_and(|code| code.ends_with("ThrottlingException"));
        is_throttled || self.status.is_server_error() || matches!(self.status.as_u16(), 408 | 412 | 429)
    }

    /// The failure for an answer that is no success, with the service's `message` on one line.
    pub(crate) fn failure(&self, message: &str) -> Failure {
        let line = message.split_whitespace().collect::<Vec<_>>().join(" ");
        let line: String = line.chars().filter(|c| !c.is_control()).take(MESSAGE_MAX).collect();
        let detail = if line.is_empty() { format!("the service answers {}", self.status) } else { line };
        if self.is_busy() { Failure::Silent(detail) } else { Failure::Unusable(detail) }
    }
}

/// Sends a request, again if it fails quickly and may succeed later.
pub(crate) async fn ask(client: &Client, request: Request<Bytes>) -> Result<Answer, Failure> {
    let mut pauses = PAUSES.into_iter();
    loop {
        let answer = client.send(request.clone(), LIMITS).await.map(|answer| Answer {
            status: answer.status(),
            location: answer.headers().get(header::LOCATION).and_then(|to| to.to_str().ok()?.parse().ok()),
            body: serde_json::from_slice(answer.body()).unwrap_or_default(),
        });
        let is_repeated = match &answer {
            Ok(answer) => answer.is_busy(),
            Err(error) => matches!(error, HttpError::Connect(_) | HttpError::Interrupted(_)),
        };
        match pauses.next() {
            Some(pause) if is_repeated => tokio::time::sleep(pause).await,
            _ => return answer.map_err(|error| Failure::Silent(error.to_string())),
        }
    }
}

pub(crate) fn to_base64(bytes: &[u8]) -> String {
    STANDARD.encode(bytes)
}

/// The bytes in a field of an answer.
pub(crate) fn from_base64(field: &Value) -> Result<Vec<u8>, Failure> {
    field.as_str().and_then(|text| STANDARD.decode(text).ok()).ok_or_else(malformed)
}

/// The key in a field of an answer. A plaintext of another length was not wrapped by a node.
pub(crate) fn key_in(field: &Value) -> Result<Key, Failure> {
    Key::from_bytes(&Zeroizing::new(from_base64(field)?)).ok_or(Failure::Wrong)
}

pub(crate) fn malformed() -> Failure {
    Failure::Unusable("the answer is not that of a key service".to_owned())
}
