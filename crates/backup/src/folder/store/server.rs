//! A small server on loopback for tests. It speaks as much of the three stores' protocols as folders need.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, Mutex};

use meridian_http::percent_decoded;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

/// Files that a list has at a time.
const PAGE: usize = 2;

#[derive(Default)]
pub(super) struct Store {
    /// By their names in the bucket.
    pub(super) files: Mutex<BTreeMap<String, Vec<u8>>>,
    /// Requests that are refused before one is answered.
    pub(super) busy: AtomicU32,
    /// The next request counts as stalled.
    pub(super) stalls: AtomicBool,
    /// Ranges are sent with the status 200.
    pub(super) is_lax: AtomicBool,
    /// Lists have no continuation token, as in the first version of ListObjects.
    pub(super) is_old: AtomicBool,
}

struct Request {
    method: String,
    path: String,
    query: BTreeMap<String, String>,
    headers: BTreeMap<String, String>,
    body: Vec<u8>,
}

impl Request {
    async fn read(stream: &mut TcpStream) -> Request {
        let mut bytes = Vec::new();
        let end = loop {
            if let Some(end) = bytes.windows(4).position(|w| w == b"\r\n\r\n") {
                break end;
            }
            assert_ne!(stream.read_buf(&mut bytes).await.unwrap(), 0, "a request has a head");
        };
        let mut body = bytes.split_off(end + 4);
        let head = String::from_utf8(bytes).unwrap();
        let mut lines = head.trim_end().split("\r\n");
        let mut first = lines.next().unwrap().split(' ');
        let (method, target) = (first.next().unwrap().to_owned(), first.next().unwrap());
        let headers = lines.map(|line| line.split_once(": ").unwrap());
        let headers: BTreeMap<String, String> =
            headers.map(|(name, value)| (name.to_lowercase(), value.to_owned())).collect();
        let size = headers.get("content-length").map_or(0, |size| size.parse().unwrap());
        while body.len() < size {
            assert_ne!(stream.read_buf(&mut body).await.unwrap(), 0, "a request has its body");
        }
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let pairs = query.split('&').filter_map(|pair| pair.split_once('='));
        let query = pairs
            .map(|(name, value)| (name.to_owned(), percent_decoded(&value.replace('+', " ")).unwrap()))
            .collect();
        Request { method, path: percent_decoded(path).unwrap(), query, headers, body }
    }
}

type Answer = (&'static str, String, Vec<u8>);

fn refusal(status: &'static str, code: &str, message: &str) -> Answer {
    let text = format!("<Error><Code>{code}</Code><Message>{message}</Message></Error>");
    (status, String::new(), text.into_bytes())
}

impl Store {
    fn answer(&self, request: Request) -> Answer {
        let is_busy = |busy: u32| busy.checked_sub(1);
        if self.busy.fetch_update(Ordering::SeqCst, Ordering::SeqCst, is_busy).is_ok() {
            return refusal("503 Slow Down", "SlowDown", "Please reduce your request rate.");
        }
        if self.stalls.swap(false, Ordering::SeqCst) {
            return refusal("400 Bad Request", "RequestTimeout", "The socket was not written to in time.");
        }
        let login = request.headers.get("authorization").map_or("", String::as_str);
        let is_azure = login.starts_with("SharedKey ") || request.query.contains_key("sig");
        let is_known = login.contains("Credential=key/")
            || login.starts_with("SharedKey key:")
            || request.query.get("sig").is_some_and(|signature| signature == "secret")
            // A signed token: head, claims and signature.
            || login.strip_prefix("Bearer ").is_some_and(|token| token.split('.').count() == 3);
        if !is_known {
            return match is_azure {
                true => {
                    refusal("403 Forbidden", "AuthenticationFailed", "The key is not known.\nRequestId:1")
                }
                false => refusal("403 Forbidden", "InvalidAccessKeyId", "The key is not known."),
            };
        }
        let Some(name) = request.path.strip_prefix("/bucket") else {
            let code = if is_azure { "ContainerNotFound" } else { "NoSuchBucket" };
            return refusal("404 Not Found", code, "The bucket does not exist.");
        };
        let name = name.trim_start_matches('/').to_owned();
        let mut files = self.files.lock().unwrap();
        match request.method.as_str() {
            // The bucket of S3 has Object Lock.
            "PUT"
                if login.contains("Credential=")
                    && !request.headers.contains_key("x-amz-checksum-sha256") =>
            {
                refusal("400 Bad Request", "InvalidRequest", "A checksum is required.")
            }
            "PUT" => {
                files.insert(name, request.body);
                ("200 OK", "ETag: \"1\"\r\n".to_owned(), Vec::new())
            }
            "DELETE" => {
                files.remove(&name);
                ("204 No Content", String::new(), Vec::new())
            }
            // Azure removes files by batches of requests.
            "POST" => {
                let body = String::from_utf8(request.body).unwrap();
                let (_, rest) = body.split_once("DELETE /bucket/").unwrap();
                let name = percent_decoded(rest.split([' ', '?']).next().unwrap()).unwrap();
                let status = if files.remove(&name).is_some() { "202 Accepted" } else { "404 Not Found" };
                let part = format!(
                    "--b\r\nContent-ID: 0\r\n\r\nHTTP/1.1 {status}\r\nDate: today\r\n\r\n\r\n--b--\r\n"
                );
                (
                    "202 Accepted",
                    "Content-Type: multipart/mixed; boundary=b\r\n".to_owned(),
                    part.into_bytes(),
                )
            }
            "GET" if request.query.contains_key("comp") => {
                let prefix = request.query.get("prefix").map_or("", String::as_str);
                let file = |(name, bytes): (&String, &Vec<u8>)| {
                    format!(
                        "<Blob><Name>{name}</Name><Properties><Last-Modified>Thu, 01 Jan 2026 00:00:00 GMT</Last-Modified>\
                         <Content-Length>{}</Content-Length><Content-Type>a/b</Content-Type></Properties></Blob>",
                        bytes.len()
                    )
                };
                let text: String =
                    files.iter().filter(|(name, _)| name.starts_with(prefix)).map(file).collect();
                let text = format!("<EnumerationResults><Blobs>{text}</Blobs></EnumerationResults>");
                ("200 OK", String::new(), text.into_bytes())
            }
            "GET" if request.query.contains_key("list-type") => {
                let after = request.query.get("continuation-token").cloned().unwrap_or_default();
                let is_next = |name: &&String| {
                    name.starts_with(request.query.get("prefix").map_or("", String::as_str)) && **name > after
                };
                let names: Vec<&String> = files.keys().filter(is_next).take(PAGE).collect();
                let file = |name: &&String| {
                    format!(
                        "<Contents><Key>{name}</Key><Size>{}</Size><LastModified>2026-01-01T00:00:00.000Z</LastModified>\
                         <ETag>1</ETag></Contents>",
                        files[*name].len()
                    )
                };
                let mut text: String = names.iter().map(file).collect();
                text += &format!("<IsTruncated>{}</IsTruncated>", names.len() == PAGE);
                if names.len() == PAGE && !self.is_old.load(Ordering::SeqCst) {
                    text += &format!("<NextContinuationToken>{}</NextContinuationToken>", names[PAGE - 1]);
                }
                ("200 OK", String::new(), format!("<ListBucketResult>{text}</ListBucketResult>").into_bytes())
            }
            "GET" => {
                let Some(file) = files.get(&name) else {
                    return refusal("404 Not Found", "NoSuchKey", "The file does not exist.");
                };
                let known = "ETag: \"1\"\r\nLast-Modified: Thu, 01 Jan 2026 00:00:00 GMT\r\n";
                let Some(range) = request.headers.get("range") else {
                    return ("200 OK", known.to_owned(), file.clone());
                };
                let (first, last) = range.strip_prefix("bytes=").unwrap().split_once('-').unwrap();
                let (first, last): (usize, usize) = (first.parse().unwrap(), last.parse().unwrap());
                let last = last.min(file.len() - 1);
                let header = format!("{known}Content-Range: bytes {first}-{last}/{}\r\n", file.len());
                let status =
                    if self.is_lax.load(Ordering::SeqCst) { "200 OK" } else { "206 Partial Content" };
                (status, header, file[first..=last].to_vec())
            }
            other => panic!("no folder needs {other}"),
        }
    }
}

/// Starts a server, and returns its address.
pub(super) async fn serve(store: &Arc<Store>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = format!("http://{}", listener.local_addr().unwrap());
    let store = store.clone();
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let (status, headers, body) = store.answer(Request::read(&mut stream).await);
            let size = body.len();
            let head =
                format!("HTTP/1.1 {status}\r\n{headers}Content-Length: {size}\r\nConnection: close\r\n\r\n");
            stream.write_all(&[head.as_bytes(), &body].concat()).await.unwrap();
        }
    });
    address
}
