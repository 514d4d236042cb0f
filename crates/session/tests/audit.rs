//! Which statements the audit log has, and what it says of them.

use std::io::{self, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::FutureExt;
use meridian_catalog::{CatalogCache, CatalogStore};
use meridian_kv_api::{Kv, ReadBound, ReadOnlyOptions};
use meridian_types::{ClusterVersion, Gate};
use parking_lot::Mutex;

use super::{TextSink, World, run_block};
use meridian_session::{
    AuditLog, BindParams, ClusterSettings, LoginEvent, LoginOutcome, LoginPort, ServerSettings, Session,
    SessionFactory, SessionParams,
};

/// An output in memory, which fails while it `is_broken`.
#[derive(Clone, Default)]
struct Output {
    bytes: Arc<Mutex<Vec<u8>>>,
    is_broken: Arc<AtomicBool>,
}

impl Write for Output {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.is_broken.load(Ordering::SeqCst) {
            return Err(io::ErrorKind::StorageFull.into());
        }
        self.bytes.lock().extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The value of a string or a list, without quotes. The tests' values have neither quotes nor brackets.
fn field(line: &str, name: &str) -> String {
    let Some((_, rest)) = line.split_once(&format!("\"{name}\":")) else { return String::new() };
    let end = if rest.starts_with('[') { ']' } else { '"' };
    rest[1..].split(end).next().unwrap().replace('"', "")
}

struct Audited {
    world: World,
    output: Output,
    root: Session,
}

impl Audited {
    /// A cluster with the table `t` and the user `ann`, which audits `classes`.
    async fn new(classes: &str, stalled_after: Duration) -> Audited {
        let (output, version) = (Output::default(), Arc::new(ClusterVersion::default()));
        version.learn(Gate::Operations4.version()).unwrap();
        let settings = ServerSettings {
            cluster: Arc::new(ClusterSettings::new(None, version)),
            audit: AuditLog::start(output.clone(), stalled_after).unwrap(),
            ..ServerSettings::default()
        };
        let world = World::with_settings(World::new().await.kv, settings).await;
        let root = world.session().await;
        let mut audited = Audited { world, output, root };
        audited.prepare("create table t (a int primary key, b text)").await;
        audited.prepare("create user ann").await;
        audited.prepare(&format!("set cluster setting audit.log = '{classes}'")).await;
        audited
    }

    async fn of(classes: &str) -> Audited {
        Audited::new(classes, Duration::MAX).await
    }

    async fn ann(&self) -> Session {
        let params = SessionParams { user: "ann".into(), database: "defaultdb".into(), ..Default::default() };
        self.world.factory.open(params).await.unwrap()
    }

    /// Runs a statement as `root`, and drops its lines.
    async fn prepare(&mut self, sql: &str) {
        let out = run_block(&mut self.root, sql).await;
        assert!(!out.contains("ERROR"), "{sql}: {out}");
        self.output.take(&self.root, &[]).await;
    }
}

impl Output {
    /// Some fields of the lines that have come since the last call, once the session's client may have its answer.
    async fn take(&self, session: &Session, fields: &[&str]) -> Vec<String> {
        session.audit_trail().clear().await;
        let text = String::from_utf8(std::mem::take(&mut *self.bytes.lock())).unwrap();
        let shown = |line: &str| fields.iter().map(|name| field(line, name)).collect::<Vec<_>>().join("|");
        text.lines().filter(|line| !line.is_empty()).map(shown).collect()
    }
}

#[tokio::test]
async fn statements_of_the_classes_that_are_named_are_written() {
    let Audited { output, mut root, world: _world } = Audited::of("role, write").await;
    for sql in [
        "create user bob password 'secret' -- 'secret'",
        "create table u (a int primary key)",
        "insert into t values (7, 'secret')",
        "select * from t",
        "select * from t for update",
        "do $$ begin insert into t values (8, 'secret'); perform 1; end $$",
        "insert into t values (7, 'secret')",
        "with w as (delete from t where a = 8 returning b) select count(*) from w",
        "copy t from stdin\n\\copy\n7\tsecret\n",
        "set cluster setting audit.log = default",
        "delete from t",
    ] {
        run_block(&mut root, sql).await;
    }
    let mut lines = output.take(&root, &["class", "state", "tables", "statement"]).await;
    lines.retain(|line| !line.starts_with("transaction"));
    let right = [
        "role|00000||create user bob password _",
        "write|00000|public.t|insert into t values (_, _)",
        "write|00000|public.t|select * from t for update",
        "write|00000|public.t|insert into t values (_, _)",
        "write|23505|public.t|insert into t values (_, _)",
        "write|00000|public.t|with w as (delete from t where a = _ returning b) select count(*) from w",
        "write|23505|public.t|copy t from stdin",
        "admin|00000||set cluster setting audit.log = default",
    ];
    assert_eq!(lines, right);
}

#[tokio::test]
async fn each_way_to_switch_a_role_or_to_grant_is_written() {
    let Audited { output, mut root, world: _world } = Audited::of("role").await;
    for (sql, count) in [
        ("select set_config('role', 'ann', false)", 1),
        ("reset role", 1),
        ("select set_config('session_authorization', 'ann', false)", 1),
        ("reset session authorization", 1),
        ("create schema s create table u (a int primary key) grant select on u to ann", 1),
        ("select set_config('app.tenant', 'ann', false)", 0),
        ("reset work_mem", 0),
    ] {
        let out = run_block(&mut root, sql).await;
        assert!(!out.contains("ERROR"), "{sql}: {out}");
        let mut lines = output.take(&root, &["class"]).await;
        lines.retain(|class| class != "transaction");
        assert_eq!(lines.len(), count, "{sql}: {lines:?}");
    }
}

#[tokio::test]
async fn a_change_of_a_sequence_is_a_write() {
    let mut audited = Audited::of("write").await;
    audited.prepare("create sequence s").await;
    audited.prepare("create view drawn as select nextval('s')").await;
    let Audited { output, mut root, world: _world } = audited;
    for sql in ["select nextval('s')", "select currval('s')", "select setval('s', 9)", "select * from drawn"]
    {
        run_block(&mut root, sql).await;
    }
    let mut lines = output.take(&root, &["class", "tables"]).await;
    lines.retain(|line| !line.starts_with("transaction"));
    assert_eq!(lines.len(), 3, "{lines:?}");
    assert!(lines.iter().all(|line| line.starts_with("write|") && line.contains("public.s")), "{lines:?}");
}

#[tokio::test]
async fn a_transaction_with_lines_gets_one_for_its_end() {
    let Audited { output, mut root, world: _world } = Audited::of("write").await;
    for (end, event) in [("commit", "commit"), ("rollback", "rollback"), ("select 1 / 0; commit", "rollback")]
    {
        run_block(&mut root, "begin; select * from t; commit").await;
        run_block(&mut root, "begin; delete from t").await;
        let id = run_block(&mut root, "select txid_current()").await;
        run_block(&mut root, end).await;
        run_block(&mut root, "rollback").await;
        let mut lines = output.take(&root, &["event", "transaction"]).await;
        lines.dedup();
        let number = lines[0].strip_prefix("statement|").unwrap();
        assert!(!number.is_empty() && id.contains(number), "{id}: {lines:?}");
        assert_eq!(lines[1..], [format!("{event}|{number}")]);
    }
}

#[tokio::test]
async fn a_session_that_ends_during_a_commit_logs_no_rollback() {
    for (before, sql) in [("begin; create table u (a int)", "commit"), ("select 1", "create table u (a int)")]
    {
        let Audited { output, mut root, world } = Audited::of("ddl").await;
        run_block(&mut root, before).await;
        let version = async || {
            let options = ReadOnlyOptions { bound: ReadBound::Strong, single_operation: true };
            CatalogStore::version(&*world.kv.begin_read_only(options)).await.unwrap().version
        };
        let (old, _held) = (version().await, world.kv.hold_publications().await);
        let committed = async {
            while version().await == old {
                tokio::task::yield_now().await;
            }
        };
        tokio::select! {
            out = run_block(&mut root, sql) => panic!("the change was not published: {out}"),
            () = committed => {}
        }
        root.terminate().await;
        assert_eq!(output.take(&root, &["event"]).await.last().unwrap(), "unknown", "{sql}");
    }
}

#[tokio::test]
async fn a_refusal_has_one_line_whichever_stage_raises_it() {
    let mut audited = Audited::of("connect").await;
    for sql in [
        "create schema closed",
        "create table closed.c (a int)",
        "create table open (a int)",
        "grant all on open to ann",
        "create function peek() returns trigger language plpgsql as $$ begin perform from t; return null; end $$",
        "create constraint trigger late after insert on open initially deferred for each row execute function peek()",
        "create function tries() returns int language plpgsql as
            $$ begin return (select count(*) from t); exception when others then return 0; end $$",
    ] {
        audited.prepare(sql).await;
    }
    let mut ann = audited.ann().await;
    for sql in [
        "select * from t",
        "select * from closed.c",
        "drop table t",
        "alter role ann superuser",
        "set session_replication_role = replica",
        "set cluster setting audit.log = ''",
        "select 1; copy t from stdin",
        "prepare p as select * from t; execute p",
        "insert into open values (1)",
        "begin; insert into open values (1); commit",
        "select tries()",
        "do $$ begin delete from t; end $$",
        "do $$ begin delete from t; exception when others then null; end $$",
        "do $$ begin execute 'drop table t'; exception when others then null; end $$",
    ] {
        run_block(&mut ann, sql).await;
        run_block(&mut ann, "rollback").await;
        let lines = audited.output.take(&ann, &["user", "state"]).await;
        assert_eq!(lines.iter().filter(|line| *line == "ann|42501").count(), 1, "{sql}: {lines:?}");
    }

    ann.parse("", "select * from closed.c", &[]).await.unwrap_err();
    ann.parse("named", "select $1::regclass", &[]).await.unwrap();
    ann.parse("", "select 1", &[]).await.unwrap();
    let name = [Some(&b"closed.c"[..])];
    let params = BindParams { parameter_formats: &[], parameters: &name, result_formats: &[] };
    ann.bind("", "named", params).await.unwrap_err();
    ann.sync(&mut TextSink::default()).await.unwrap();
    let lines = audited.output.take(&ann, &["state", "statement"]).await;
    assert_eq!(lines, ["42501|select * from closed.c", "42501|select $1::regclass"]);
}

#[tokio::test]
async fn a_job_is_audited_like_the_roles_that_could_have_scheduled_it() {
    let mut audited = Audited::of("role").await;
    audited.prepare("create extension pg_cron; create user app role ann").await;
    audited.prepare("grant usage on schema cron to app; grant insert on t to app").await;
    audited.prepare("alter role ann set audit_log = 'write'").await;
    let schedule = "set role app; select cron.schedule('* * * * *', 'insert into t values (1)')";
    super::walks::run(&mut audited.ann().await, schedule).await;
    super::schedules::next_minute(&audited.world).await;
    let lines = audited.output.take(&audited.root, &["user", "class"]).await;
    assert!(lines.contains(&"app|write".to_owned()), "{lines:?}");
}

#[tokio::test]
async fn no_wrapping_takes_a_read_out_of_the_log() {
    let mut audited = Audited::of("read").await;
    let function =
        "create function f() returns int language plpgsql as $$ begin return (select min(a) from t); end $$";
    audited.prepare(function).await;
    for sql in [
        "select * from t for update",
        "update t set b = b returning *",
        "create table copied as select * from t",
        "select f()",
        "do $$ declare n int := f(); begin end $$",
        "prepare p as table t; do $$ begin execute 'execute p'; end $$",
    ] {
        let out = run_block(&mut audited.root, sql).await;
        let lines = audited.output.take(&audited.root, &["tables"]).await;
        assert!(lines.iter().any(|tables| tables.contains("public.t")), "{sql}: {out} {lines:?}");
    }
}

#[tokio::test]
async fn each_change_of_the_classes_is_written_with_both_values() {
    let Audited { output, mut root, world } = Audited::of("").await;
    let other = world.another_node().await;
    run_block(&mut root, "set cluster setting audit.log = 'read'").await;
    run_block(&mut other.session().await, "set cluster setting audit.log = 'role'").await;
    run_block(&mut root, "set cluster setting audit.log = ''").await;
    run_block(&mut other.session().await, "set cluster setting audit.log = 'write'").await;
    world.factory.services().server.cluster.load(&world.kv).await.unwrap();
    world.factory.services().server.audit.drain(Duration::MAX);
    let mut lines = output.take(&root, &["event", "user", "old", "new"]).await;
    lines.retain(|line| !line.starts_with("commit"));
    assert_eq!(lines, ["setting|root||read", "setting|root|role|", "adopted|||write"]);
}

#[tokio::test]
async fn a_role_cannot_shed_its_classes() {
    let mut audited = Audited::of("").await;
    for sql in ["create role other", "grant other to ann", "grant select on t to public"] {
        audited.prepare(sql).await;
    }
    let mut ann = audited.ann().await;
    let out = run_block(&mut audited.root, "alter role ann set audit_log = 'reed'").await;
    assert!(out.contains("ERROR 22023"), "{out}");
    run_block(&mut audited.root, "alter role ann set audit_log = 'read'").await;
    let lines = audited.output.take(&audited.root, &["event", "of_role", "old", "new"]).await;
    assert_eq!(lines, ["setting|ann||read", "commit|||"]);
    for sql in [
        "set audit_log = ''",
        "reset audit_log",
        "reset all",
        "discard all",
        "select set_config('audit_log', '', false)",
        "alter role ann set audit_log = ''",
        "alter role ann in database defaultdb set audit_log = ''",
        "alter role ann reset audit_log",
        "alter role ann reset all",
        "set role other",
    ] {
        run_block(&mut ann, sql).await;
        audited.output.take(&ann, &[]).await;
        for session in [&mut ann, &mut audited.ann().await] {
            run_block(session, "table t").await;
            assert_eq!(audited.output.take(session, &["class"]).await, ["read", "transaction"], "{sql}");
        }
    }
    run_block(&mut audited.root, "table t").await;
    assert!(audited.output.take(&audited.root, &["class"]).await.is_empty());
}

#[tokio::test]
async fn nothing_audited_is_answered_or_committed_while_the_log_cannot_be_written() {
    let mut audited = Audited::new("write", Duration::from_millis(1)).await;
    let (mut writer, output) = (audited.world.session().await, audited.output.clone());
    output.is_broken.store(true, Ordering::SeqCst);
    run_block(&mut writer, "begin; insert into t values (1)").await;
    assert!(writer.audit_trail().clear().now_or_never().is_none(), "the answer waits");
    {
        let mut commit = std::pin::pin!(run_block(&mut writer, "commit"));
        assert!(futures::poll!(&mut commit).is_pending());
        while audited.world.factory.services().server.audit.check().is_ok() {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        let out = run_block(&mut audited.root, "insert into t values (2)").await;
        assert!(out.contains("ERROR 58030"), "{out}");
        let out = run_block(&mut audited.root, "select 'rows: ' || count(*) from t").await;
        assert!(out.contains("rows: 0"), "{out}");
        output.is_broken.store(false, Ordering::SeqCst);
        assert_eq!(commit.await.trim(), "COMMIT");
    }
    assert_eq!(output.take(&writer, &["event"]).await, ["statement", "commit"]);
}

#[tokio::test]
async fn a_node_logs_the_logins_at_its_console_until_it_has_read_the_settings() {
    let (kv, output) = (Arc::new(World::new().await.kv), Output::default());
    let audit = AuditLog::start(output.clone(), Duration::MAX).unwrap();
    let catalog = Arc::new(CatalogCache::new(kv.clone(), meridian_types::Duration::from_secs(3)));
    catalog.refresh().await.unwrap();
    let settings = ServerSettings { audit, ..ServerSettings::default() };
    let factory = SessionFactory::new(kv.clone(), kv.clone(), catalog, settings);
    let login = LoginEvent {
        port: LoginPort::Console,
        outcome: LoginOutcome::Login,
        user: "root",
        database: "defaultdb",
        method: "cert",
        system_user: "cert:CN=root",
        client: ([127, 0, 0, 1], 1).into(),
        application: "",
        pid: 0,
    };
    for is_logged in [true, false] {
        factory.services().audit_login(&login).await.unwrap();
        let text = String::from_utf8(std::mem::take(&mut *output.bytes.lock())).unwrap();
        assert_eq!(field(&text, "event") == "login", is_logged, "{text}");
        factory.services().server.cluster.refresh(&*kv).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn new_classes_wait_for_the_cluster_version() {
    let mut root = World::before_upgrade().await.session().await;
    for sql in [
        "set cluster setting audit.log = 'ddl, connect'",
        "set cluster setting audit.log = 'admin'",
        "alter role root set audit_log = 'read'",
    ] {
        let out = run_block(&mut root, sql).await;
        assert!(out.contains("ERROR 0A000"), "{sql}: {out}");
    }
}
