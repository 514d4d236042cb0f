//! What `dblink` has sent to another server is never sent again.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use meridian_kv_api::{KvError, RetryReason};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use super::{World, run_block};

/// Admits anybody, and counts the statements.
async fn answer(mut client: TcpStream, statements: Arc<AtomicUsize>) -> std::io::Result<()> {
    let mut reply: &[u8] = b"R\0\0\0\x08\0\0\0\0Z\0\0\0\x05I";
    loop {
        let mut body = vec![0; client.read_u32().await? as usize - 4];
        client.read_exact(&mut body).await?;
        client.write_all(reply).await?;
        reply = b"C\0\0\0\x0dUPDATE 1\0Z\0\0\0\x05I";
        if client.read_u8().await? == b'Q' {
            statements.fetch_add(1, Ordering::Relaxed);
        }
    }
}

#[tokio::test]
async fn a_conflict_after_a_far_statement_reaches_the_client() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let statements = Arc::new(AtomicUsize::new(0));
    let counted = statements.clone();
    let server = tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            tokio::spawn(answer(client, counted.clone()));
        }
    });
    let world = World::new().await;
    let mut session = world.session().await;
    let connect = format!("select dblink_connect('host=127.0.0.1 port={port} user=far sslmode=disable')");
    for sql in ["create extension dblink", "create table t (a text primary key)", connect.as_str()] {
        let out = run_block(&mut session, sql).await;
        assert!(!out.contains("ERROR"), "{sql}: {out}");
    }
    let conflict = || world.kv.fail_next_commit(KvError::Retry { reason: RetryReason::LocksLost });
    let scripts: [&[&str]; 3] = [
        &["insert into t select dblink_exec('update far')"],
        &["begin", "select dblink_exec('update far')", "insert into t values ('near')", "commit"],
        &["do $$ begin perform dblink_exec('update far'); rollback; insert into t values ('near'); end $$"],
    ];
    for script in scripts {
        conflict();
        let mut out = String::new();
        for sql in script {
            out = run_block(&mut session, sql).await;
        }
        assert!(out.contains("ERROR 40001"), "{script:?}: {out}");
        assert_eq!(statements.swap(0, Ordering::Relaxed), 1, "{script:?}");
    }
    conflict();
    assert_eq!(run_block(&mut session, "insert into t values ('near')").await, "INSERT 0 1\n");
    server.abort();
}
