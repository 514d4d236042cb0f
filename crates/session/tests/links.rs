//! What `dblink` has sent to another server is never sent again.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use meridian_kv_api::{KvError, RetryReason};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use super::{World, run_block};

const UPDATED: &[u8] = b"C\0\0\0\x0dUPDATE 1\0Z\0\0\0\x05I";

/// Admits anybody, counts the statements, and answers each with `result`.
async fn answer(mut client: TcpStream, statements: Arc<AtomicUsize>, result: Vec<u8>) -> std::io::Result<()> {
    let mut reply: &[u8] = b"R\0\0\0\x08\0\0\0\0Z\0\0\0\x05I";
    loop {
        let mut body = vec![0; client.read_u32().await? as usize - 4];
        client.read_exact(&mut body).await?;
        client.write_all(reply).await?;
        reply = &result;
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
            tokio::spawn(answer(client, counted.clone(), UPDATED.to_vec()));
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

#[tokio::test]
async fn only_the_last_far_statement_gives_rows() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let row = |value: char| format!("T\0\0\0\x06\0\0D\0\0\0\x0b\0\x01\0\0\0\x01{value}C\0\0\0\x0dSELECT 1\0");
    let result = format!("{}{}Z\0\0\0\x05I", row('1'), row('2')).into_bytes();
    let server =
        tokio::spawn(async move { answer(listener.accept().await?.0, Arc::default(), result).await });
    let world = World::new().await;
    let mut session = world.session().await;
    run_block(&mut session, "create extension dblink").await;
    let far = format!("host=127.0.0.1 port={port} user=far sslmode=disable");
    let sql = format!("select sum(a) from dblink('{far}', 'select 1; select 2') t (a int)");
    let out = run_block(&mut session, &sql).await;
    assert_eq!(out.lines().nth(1), Some("2"), "{out}");
    server.abort();
}

/// The first row that `query` gives while the other server answers with `result`. `FAR` stands for that server.
async fn first_row(result: &str, query: &str) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let result = format!("{result}Z\0\0\0\x05I").into_bytes();
    let server =
        tokio::spawn(async move { answer(listener.accept().await?.0, Arc::default(), result).await });
    let world = World::new().await;
    let mut session = world.session().await;
    run_block(&mut session, "create extension dblink").await;
    let far = format!("'host=127.0.0.1 port={port} user=far sslmode=disable'");
    let out = run_block(&mut session, &query.replace("FAR", &far)).await;
    server.abort();
    assert!(run_block(&mut session, "show datestyle").await.contains("ISO, MDY"));
    out.lines().nth(1).unwrap_or(&out).to_owned()
}

#[tokio::test]
async fn far_values_are_read_under_the_far_formats() {
    let one = |setting: &str, value: &str| {
        let length = |bytes: usize| char::from(bytes as u8);
        let (status, row, text) = (length(4 + setting.len()), length(10 + value.len()), length(value.len()));
        format!(
            "S\0\0\0{status}{setting}T\0\0\0\x06\0\x01D\0\0\0{row}\0\x01\0\0\0{text}{value}C\0\0\0\x0dSELECT 1\0"
        )
    };
    let date = one("DateStyle\0SQL, DMY\0", "03/02/2020");
    assert_eq!(first_row(&date, "select a from dblink(FAR, 'select') t (a date)").await, "2020-02-03");
    let interval = one("IntervalStyle\0sql_standard\0", "-1 2:00:00");
    let read = first_row(&interval, "select a from dblink(FAR, 'select') t (a interval)").await;
    assert_eq!(read, "-1 days -02:00:00");
}

#[tokio::test]
async fn an_empty_far_result_gives_no_tag() {
    let (query, tag) = ("select count(*) from dblink(FAR, 'update') t (a text)", "C\0\0\0\x0dUPDATE 0\0");
    assert_eq!(first_row(&format!("T\0\0\0\x06\0\x01{tag}"), query).await, "0");
    assert_eq!(first_row(tag, query).await, "1");
}

#[tokio::test]
async fn a_subscription_that_waits_for_its_publisher_can_be_cancelled() {
    // The first query lists the tables, and the second creates the slot.
    for answered in [0, 1] {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let world = World::new().await;
        let mut session = world.session().await;
        let cancel = session.cancel_handle();
        let publisher = async {
            let (mut client, _) = listener.accept().await.unwrap();
            let login: &[u8] = b"R\0\0\0\x08\0\0\0\0Z\0\0\0\x05I";
            for reply in [login, UPDATED].into_iter().take(1 + answered) {
                let mut body = vec![0; client.read_u32().await.unwrap() as usize - 4];
                client.read_exact(&mut body).await.unwrap();
                client.write_all(reply).await.unwrap();
                assert_eq!(client.read_u8().await.unwrap(), b'Q');
            }
            cancel.cancel();
            client
        };
        let sql = format!(
            "create subscription s connection 'host=127.0.0.1 port={port} user=u dbname=d sslmode=disable' publication p"
        );
        let both = async { tokio::join!(run_block(&mut session, &sql), publisher) };
        let (out, _open) = tokio::time::timeout(std::time::Duration::from_secs(60), both).await.unwrap();
        assert!(out.contains("ERROR 57014"), "{out}");
    }
}
