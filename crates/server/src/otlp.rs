//! Sends spans to a collector, by OTLP over HTTP in its JSON encoding.

use std::collections::BTreeMap;
use std::error::Error;
use std::str::FromStr;
use std::time::{Duration, UNIX_EPOCH};

use bytes::Bytes;
use http_body_util::Full;
use hyper::client::conn::http1;
use hyper::{Request, Uri};
use hyper_util::rt::TokioIo;
use meridian_trace::{Span, Value};
use meridian_tuning::tunable;
use serde_json::json;
use tokio::net::TcpStream;

const SEND_EVERY: Duration = Duration::from_millis(500);
/// Spans of a request that takes longer are dropped.
const ANSWER_WITHIN: Duration = Duration::from_secs(10);
tunable! {
    /// Spans of one request: some megabytes at most, which collectors take by default.
    const BATCH_SPANS: usize = 512, small = 8;
}
const PATH: &str = "/v1/traces";
/// OTLP's `STATUS_CODE_ERROR`.
const FAILED: u8 = 2;

/// Where a collector takes OTLP over HTTP.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Collector {
    /// Host and port.
    address: String,
    path: String,
}

impl FromStr for Collector {
    type Err = &'static str;

    fn from_str(url: &str) -> Result<Self, Self::Err> {
        const FORM: &str = "write it as http://HOST:4318, without credentials";
        let uri: Uri = url.parse().map_err(|_| FORM)?;
        if uri.scheme_str() == Some("https") {
            return Err(
                "https:// is not supported: send to a collector on this machine, which passes the spans on",
            );
        }
        let is_plain = uri.scheme_str() == Some("http") && uri.query().is_none() && !url.contains('@');
        let host = uri.host().filter(|host| is_plain && !host.is_empty()).ok_or(FORM)?;
        let port = match uri.authority().and_then(|all| all.as_str().strip_prefix(host)) {
            Some("") => 80,
            _ => uri.port_u16().ok_or(FORM)?,
        };
        let base = uri.path().trim_end_matches('/').trim_end_matches(PATH);
        Ok(Collector { address: format!("{host}:{port}"), path: format!("{base}{PATH}") })
    }
}

/// Has the process record traces and send them, for as long as the runtime lives.
pub(crate) fn start(collector: Option<&Collector>) {
    if let Some(collector) = collector.cloned() {
        meridian_trace::turn_on();
        tokio::spawn(export(collector));
    }
}

async fn export(collector: Collector) {
    let mut was_losing = false;
    loop {
        tokio::time::sleep(SEND_EVERY).await;
        let (spans, dropped) = meridian_trace::take();
        if spans.is_empty() {
            continue;
        }
        let mut loss = (dropped > 0).then(|| "they come faster than the collector takes them".to_owned());
        for batch in spans.chunks(BATCH_SPANS.piece_of(spans.len())) {
            let sent = tokio::time::timeout(ANSWER_WITHIN, send(&collector, encode(batch))).await;
            if let Err(error) = sent.unwrap_or_else(|late| Err(late.into())) {
                loss = Some(error.to_string());
                break;
            }
        }
        // One line for each outage.
        if !std::mem::replace(&mut was_losing, loss.is_some())
            && let Some(why) = loss
        {
            tracing::warn!(collector = collector.address, why, "spans are dropped");
        }
    }
}

async fn send(collector: &Collector, body: String) -> Result<(), Box<dyn Error + Send + Sync>> {
    let stream = TcpStream::connect(&collector.address).await?;
    let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
    // Ends with the answer, or with the request that is given up.
    tokio::spawn(connection);
    let request = Request::post(&collector.path).header("host", &collector.address);
    let request = request.header("content-type", "application/json").body(Full::new(Bytes::from(body)))?;
    let status = sender.send_request(request).await?.status();
    if status.is_success() { Ok(()) } else { Err(format!("the collector answers {status}").into()) }
}

/// The encoding writes numbers of 64 bits as strings, and ids in hexadecimal.
fn encode(spans: &[Span]) -> String {
    let attribute = |name: &str, value: &Value| match value {
        Value::Text(text) => json!({"key": name, "value": {"stringValue": text}}),
        Value::Number(n) => json!({"key": name, "value": {"intValue": n.to_string()}}),
    };
    let mut by_node: BTreeMap<u32, Vec<serde_json::Value>> = BTreeMap::new();
    for span in spans {
        let start = span.start.duration_since(UNIX_EPOCH).unwrap_or_default();
        by_node.entry(span.node).or_default().push(json!({
            "traceId": format!("{:032x}", span.context.trace),
            "spanId": format!("{:016x}", span.context.span),
            "parentSpanId": format!("{:016x}", span.parent),
            "name": span.name,
            "kind": span.kind as u8,
            "startTimeUnixNano": start.as_nanos().to_string(),
            "endTimeUnixNano": (start + span.took).as_nanos().to_string(),
            "attributes": span.attributes.iter().map(|(name, value)| attribute(name, value)).collect::<Vec<_>>(),
            "status": span.error.as_ref().map_or(json!({}), |error| json!({"code": FAILED, "message": error})),
        }));
    }
    let resources = by_node.into_iter().map(|(node, spans)| {
        let about = [("service.name", "meridian"), ("service.version", env!("CARGO_PKG_VERSION")), ("service.instance.id", &format!("node {node}"))];
        let about = about.map(|(name, text)| attribute(name, &Value::Text(text.to_owned())));
        json!({"resource": {"attributes": about}, "scopeSpans": [{"scope": {"name": "meridian"}, "spans": spans}]})
    });
    json!({"resourceSpans": resources.collect::<Vec<_>>()}).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_collector_is_named_with_or_without_the_path_of_traces() {
        let parts = |url: &str| url.parse::<Collector>().map(|c| format!("{} {}", c.address, c.path));
        assert_eq!(parts("http://localhost:4318").as_deref(), Ok("localhost:4318 /v1/traces"));
        assert_eq!(parts("http://[::1]/otlp/v1/traces/").as_deref(), Ok("[::1]:80 /otlp/v1/traces"));
        for url in
            ["localhost:4318", "", "https://localhost", "http://a:b@localhost", "http://localhost/?key=1"]
        {
            assert!(parts(url).is_err(), "{url}");
        }
        assert!(parts("http://localhost:99999").is_err() && parts("http://localhost:4318x").is_err());
    }
}
