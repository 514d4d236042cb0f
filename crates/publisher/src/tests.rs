//! Connections to a server that says what a test tells it to.

use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use crate::{Connection, PublisherError, Target};

const READY: &[u8] = b"Z\0\0\0\x05I";

async fn listen(options: &str) -> (TcpListener, Target) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    (listener, format!("host=127.0.0.1 port={port} {options}").parse().unwrap())
}

/// Reads a message from its length on.
async fn body(server: &mut TcpStream) -> Vec<u8> {
    let mut body = vec![0; server.read_u32().await.unwrap() as usize - 4];
    server.read_exact(&mut body).await.unwrap();
    body
}

/// Lets the next client in, and sends it the answer to its first command ahead.
async fn admit(listener: &TcpListener, answer: &[u8]) -> TcpStream {
    let (mut server, _) = listener.accept().await.unwrap();
    body(&mut server).await;
    server.write_all(&[READY, answer].concat()).await.unwrap();
    server
}

#[tokio::test]
async fn a_silent_stream_is_asked_for_a_sign_of_life_and_then_given_up() {
    let (listener, target) = listen("sslmode=disable").await;
    let (connection, mut server) =
        tokio::join!(Connection::open(&target, true), admit(&listener, b"W\0\0\0\x04"));
    let mut stream = connection.unwrap().stream("START_REPLICATION").await.unwrap();
    assert_eq!(server.read_u8().await.unwrap(), b'Q');
    body(&mut server).await;
    let mut asked = Vec::new();
    while stream.report(1, 4).await.is_ok() {
        assert_eq!(server.read_u8().await.unwrap(), b'd');
        asked.extend(body(&mut server).await.pop());
    }
    assert_eq!(asked, [0, 0, 1, 0]);
}

#[tokio::test]
async fn a_silent_copy_is_given_up() {
    let (listener, target) = listen("sslmode=disable").await;
    let (connection, _server) =
        tokio::join!(Connection::open(&target, true), admit(&listener, b"H\0\0\0\x04"));
    let mut connection = connection.unwrap();
    connection.copy_out("COPY").await.unwrap();
    assert!(matches!(connection.copied(Duration::ZERO).await, Err(PublisherError::Silent)));
}

#[tokio::test]
async fn only_preferred_encryption_is_given_up_after_a_failed_handshake() {
    for (mode, goes_on) in [("sslmode=prefer", true), ("sslmode=require", false)] {
        let (listener, target) = listen(mode).await;
        let server = async {
            let (mut first, _) = listener.accept().await.unwrap();
            body(&mut first).await;
            first.write_all(b"S").await.unwrap();
            drop(first);
            if goes_on { Some(admit(&listener, b"").await) } else { None }
        };
        let (connection, _server) = tokio::join!(Connection::open(&target, true), server);
        assert_eq!(connection.is_ok(), goes_on, "{mode}");
    }
}

#[tokio::test]
async fn a_server_of_another_kind_is_refused() {
    let (listener, target) = listen("sslmode=disable target_session_attrs=primary").await;
    let recovers = [b"D\0\0\0\x0b\0\x01\0\0\0\x01t", READY].concat();
    let (connection, _server) = tokio::join!(Connection::open(&target, true), admit(&listener, &recovers));
    assert_eq!(connection.err().unwrap().to_string(), "server is in hot standby mode");
}

#[tokio::test]
async fn a_replication_connection_has_its_own_search_path() {
    let (listener, target) = listen("sslmode=disable").await;
    let server = async {
        let (mut server, _) = listener.accept().await.unwrap();
        let startup = body(&mut server).await;
        server.write_all(READY).await.unwrap();
        (startup, server)
    };
    let (connection, (startup, _server)) = tokio::join!(Connection::open(&target, true), server);
    assert!(connection.is_ok());
    assert!(String::from_utf8_lossy(&startup).contains("\0search_path\0pg_catalog\0"));
}

#[tokio::test]
async fn a_server_without_tls_is_no_fault_of_the_connection_string() {
    let (listener, target) = listen("sslmode=require").await;
    let server = async {
        let (mut server, _) = listener.accept().await.unwrap();
        body(&mut server).await;
        server.write_all(b"N").await.unwrap();
        server
    };
    let (connection, _server) = tokio::join!(Connection::open(&target, true), server);
    assert!(matches!(connection, Err(PublisherError::Io(_))));
}

#[tokio::test]
async fn the_next_host_is_tried_only_if_a_server_is_not_ready() {
    for (state, goes_on) in [("57P03", true), ("28P01", false)] {
        let (listener, mut target) = listen("sslmode=disable").await;
        target.hosts.push(target.hosts[0].clone());
        let server = async move {
            let (mut first, _) = listener.accept().await.unwrap();
            body(&mut first).await;
            first.write_all(format!("E\0\0\0\x0cC{state}\0\0").as_bytes()).await.unwrap();
            admit(&listener, b"").await
        };
        let server = tokio::spawn(server);
        let opened = Connection::open(&target, true).await;
        server.abort();
        assert_eq!(opened.is_ok(), goes_on, "{state}");
    }
}
