//! Several logins: what each may do, from when on, and what becomes of sessions whose role changes.

use super::jobs::commit_change;
use super::{World, error_text, run_block};
use meridian_catalog::{Attributes, CatalogChange, DatabaseDesc, RoleDesc, RoleId};
use meridian_session::{Session, SessionParams};

async fn open(world: &World, user: &str) -> Result<Session, String> {
    let params = SessionParams { user: user.into(), database: "defaultdb".into(), ..Default::default() };
    world.factory.open(params).await.map_err(|e| error_text(&e))
}

/// Runs statements, and answers what the last one told.
async fn last(session: &mut Session, script: &[&str]) -> String {
    let mut told = String::new();
    for sql in script {
        told = run_block(session, sql).await;
    }
    told
}

const COUNT: &str = "select count(*) as n from t";
const ONE: &str = "[n]\n1\nSELECT 1\n";
const DENIED: &str = "ERROR 42501: permission denied for table t\n";
const GONE: &str = "ERROR 42501: permission denied: role \"ann\" was dropped or renamed\n";
/// The same for who was a superuser until now.
const DEPOSED: &str = "PARAMETER is_superuser=off\nERROR 42501: permission denied for table t\n";

/// A table of `root` with a row, and the role `ann`, who may log in.
async fn world() -> (World, Session) {
    let world = World::new().await;
    let mut root = world.session().await;
    last(&mut root, &["create table t (x int primary key)", "insert into t values (1)"]).await;
    assert_eq!(last(&mut root, &["create user ann"]).await, "CREATE ROLE\n");
    (world, root)
}

#[tokio::test]
async fn a_grant_and_its_end_count_for_open_sessions() {
    let (world, mut root) = world().await;
    let mut ann = open(&world, "ann").await.unwrap();
    assert_eq!(last(&mut ann, &[COUNT]).await, DENIED);
    assert_eq!(last(&mut root, &["grant select on t to ann"]).await, "GRANT\n");
    assert_eq!(last(&mut ann, &["prepare p as select count(*) as n from t", "execute p"]).await, ONE);
    assert_eq!(last(&mut root, &["revoke select on t from ann"]).await, "REVOKE\n");
    assert_eq!(last(&mut ann, &["execute p"]).await, DENIED);
    assert_eq!(last(&mut root, &["alter role ann superuser"]).await, "ALTER ROLE\n");
    assert_eq!(last(&mut ann, &["execute p"]).await, ONE);
}

#[tokio::test]
async fn a_transaction_does_not_outlive_what_it_was_allowed() {
    let (world, mut root) = world().await;
    last(&mut root, &["grant select, insert on t to ann"]).await;
    let mut ann = open(&world, "ann").await.unwrap();
    last(&mut ann, &["begin", "insert into t values (2)"]).await;
    assert_eq!(last(&mut root, &["revoke insert on t from ann"]).await, "REVOKE\n");
    let told = last(&mut ann, &["commit"]).await;
    assert!(told.starts_with("ERROR 40001") || told.starts_with("ERROR 42501"), "{told}");
    assert_eq!(last(&mut root, &[COUNT]).await, ONE);
}

#[tokio::test]
async fn what_a_role_may_not_do_of_itself_ends_at_the_door() {
    let (world, mut root) = world().await;
    last(&mut root, &["create role staff", "alter role ann connection limit 1"]).await;
    assert_eq!(
        open(&world, "staff").await.err().unwrap(),
        "ERROR 28000: role \"staff\" is not permitted to log in\n"
    );
    let first = open(&world, "ann").await.unwrap();
    assert_eq!(
        open(&world, "ann").await.err().unwrap(),
        "ERROR 53300: too many connections for role \"ann\"\n"
    );
    last(&mut root, &["alter role ann connection limit -1", "alter database defaultdb connection limit 2"])
        .await;
    assert_eq!(
        open(&world, "ann").await.err().unwrap(),
        "ERROR 53300: too many connections for database \"defaultdb\"\n"
    );
    assert!(open(&world, "root").await.is_ok(), "superusers mend it");
    last(&mut root, &["alter database defaultdb connection limit -1"]).await;
    assert!(open(&world, "ann").await.is_ok());
    drop(first);
    last(&mut root, &["revoke connect on database defaultdb from public"]).await;
    assert_eq!(
        open(&world, "ann").await.err().unwrap(),
        "ERROR 42501: permission denied for database \"defaultdb\"\nDETAIL: User does not have CONNECT privilege.\n"
    );
}

#[tokio::test]
async fn a_closed_database_admits_no_session() {
    let (world, mut root) = world().await;
    let close = "alter database defaultdb allow_connections false";
    assert!(last(&mut root, &[close]).await.starts_with("ERROR 22023"));
    last(&mut root, &["create database other"]).await;
    let params = meridian_session::SessionParams {
        user: "root".into(),
        database: "other".into(),
        ..Default::default()
    };
    let mut other = world.factory.open(params).await.unwrap();
    last(&mut other, &[close]).await;
    assert!(open(&world, "root").await.err().unwrap().starts_with("ERROR 55000"));
    assert_eq!(last(&mut root, &["select 1 as n"]).await, "[n]\n1\nSELECT 1\n");
    last(&mut other, &["update pg_database set datallowconn = true where datname = 'defaultdb'"]).await;
    assert!(open(&world, "ann").await.is_ok());
}

#[tokio::test]
async fn sessions_begin_with_their_roles_settings() {
    let (world, mut root) = world().await;
    last(&mut root, &["alter role ann set work_mem = '7MB'"]).await;
    last(&mut root, &["alter role ann in database defaultdb set application_name = 'hers'"]).await;
    let mut ann = open(&world, "ann").await.unwrap();
    assert_eq!(last(&mut ann, &["show work_mem"]).await, "[work_mem]\n7MB\nSHOW\n");
    assert_eq!(last(&mut ann, &["show application_name"]).await, "[application_name]\nhers\nSHOW\n");
    assert_eq!(last(&mut ann, &["show is_superuser"]).await, "[is_superuser]\noff\nSHOW\n");
    assert_eq!(
        last(&mut ann, &["set role root"]).await,
        "ERROR 42501: permission denied to set role \"root\"\n"
    );
    let set = "select set_config('role', 'root', false)";
    assert_eq!(last(&mut ann, &[set]).await, "ERROR 42501: permission denied to set role \"root\"\n");
}

#[tokio::test]
async fn a_name_without_a_role_may_do_what_it_did() {
    let (world, mut root) = world().await;
    let mut guest = open(&world, "guest").await.unwrap();
    assert_eq!(last(&mut guest, &[COUNT]).await, ONE);
    assert_eq!(last(&mut guest, &["create table own (x int)"]).await, "CREATE TABLE\n");
    // Once there is such a role, it is like any other.
    assert_eq!(last(&mut root, &["create role guest login"]).await, "CREATE ROLE\n");
    assert_eq!(last(&mut guest, &[COUNT]).await, DEPOSED);
    assert_eq!(last(&mut guest, &["select count(*) as n from own"]).await, "[n]\n0\nSELECT 1\n");
}

#[tokio::test]
async fn the_session_of_a_dropped_role_may_do_nothing() {
    let (world, mut root) = world().await;
    last(&mut root, &["alter role ann superuser"]).await;
    let mut ann = open(&world, "ann").await.unwrap();
    assert_eq!(last(&mut ann, &[COUNT]).await, ONE);
    assert_eq!(last(&mut root, &["drop role ann"]).await, "DROP ROLE\n");
    let told = last(&mut ann, &[COUNT]).await;
    assert_eq!(told, format!("PARAMETER is_superuser=off\n{GONE}HINT: Connect again.\n"));
    assert!(last(&mut ann, &["create table u (x int)"]).await.starts_with("ERROR 42"));
}

#[tokio::test]
async fn nor_may_it_in_functions_or_to_other_sessions() {
    let (world, _) = world().await;
    let params = SessionParams {
        user: "root".into(),
        database: "defaultdb".into(),
        backend_pid: 1,
        ..Default::default()
    };
    let mut root = world.factory.open(params).await.unwrap();
    last(&mut root, &["alter role ann superuser"]).await;
    let (sql, plpgsql) = ("'select count(*) from t'", "'begin return (select count(*) from t); end'");
    last(&mut root, &[&format!("create function f() returns bigint language sql as {sql}")]).await;
    last(&mut root, &[&format!("create function g() returns bigint language plpgsql as {plpgsql}")]).await;
    let pid = last(&mut root, &["select pg_backend_pid()"]).await;
    let pid = pid.lines().nth(1).expect("a row").to_owned();
    let mut ann = open(&world, "ann").await.unwrap();
    for call in ["select f() as n", "select g() as n"] {
        assert_eq!(last(&mut ann, &[call]).await, ONE);
    }
    assert_eq!(last(&mut root, &["drop role ann"]).await, "DROP ROLE\n");
    for call in ["select f() as n", "select g() as n"] {
        let told = last(&mut ann, &[call]).await;
        assert!(told.contains(GONE), "{call}: {told}");
    }
    let told = last(&mut ann, &[&format!("select pg_terminate_backend({pid})")]).await;
    assert!(told.contains("ERROR 42501"), "{told}");
    assert_eq!(last(&mut root, &[COUNT]).await, ONE, "and it goes on");
}

#[tokio::test]
async fn sessions_begin_with_the_settings_of_their_database() {
    let (world, mut root) = world().await;
    let changes = [
        "alter database defaultdb set app.tenant = 'all'",
        "alter database defaultdb set app.level = 'low'",
        "alter role ann set app.level = 'high'",
    ];
    assert_eq!(last(&mut root, &changes).await, "ALTER ROLE\n");
    let wrong = last(&mut root, &["alter database defaultdb set statement_timeout = 'soon'"]).await;
    assert!(wrong.starts_with("ERROR 22023"), "{wrong}");
    let both = "select current_setting('app.tenant', true) || ' ' || current_setting('app.level') as s";
    let mut ann = open(&world, "ann").await.unwrap();
    assert_eq!(last(&mut ann, &[both]).await, "[s]\nall high\nSELECT 1\n");
    let refused = last(&mut ann, &["alter database defaultdb reset all"]).await;
    assert!(refused.starts_with("ERROR 42501"), "{refused}");
    assert_eq!(last(&mut root, &["alter database defaultdb reset app.tenant"]).await, "ALTER DATABASE\n");
    let mut ann = open(&world, "ann").await.unwrap();
    let is_gone = "select current_setting('app.tenant', true) is null as s";
    assert_eq!(last(&mut ann, &[is_gone]).await, "[s]\nt\nSELECT 1\n");
}

#[tokio::test]
async fn a_table_for_superusers_is_closed_as_a_function_too() {
    let (world, _root) = world().await;
    let mut ann = open(&world, "ann").await.unwrap();
    let closed: Vec<_> = meridian_catalog::virtual_tables()
        .filter(|table| table.schema == "meridian" && table.readers == meridian_catalog::Readers::Superusers)
        .collect();
    assert!(closed.len() >= 4);
    for name in closed.iter().map(|table| table.name) {
        for sql in [
            format!("select * from meridian.{name}"),
            format!("select * from meridian.{name}()"),
            format!("select (select count(*) from meridian.{name}() s)"),
            format!("copy (select * from meridian.{name}()) to stdout"),
        ] {
            let denied = format!("ERROR 42501: permission denied for table {name}\n");
            assert_eq!(last(&mut ann, &[&sql]).await, denied, "{sql}");
        }
    }
}

#[tokio::test]
async fn no_list_of_statements_shows_a_password() {
    let (world, mut root) = world().await;
    let mut watcher = world.session().await;
    for sql in [
        "create user bob password 'blue-heron'",
        "alter role ann with login encrypted password $$blue-heron$$",
        "alter role ann pasword password 'blue-heron'",
        "do $$ begin alter role ann password 'blue-heron'; end $$",
        "do $$ begin execute format('alter role ann password %L', 'blue-heron'); end $$",
    ] {
        run_block(&mut root, sql).await;
        for list in ["meridian.statements", "meridian.sessions", "pg_stat_activity"] {
            let shown = last(&mut watcher, &[&format!("select * from {list}")]).await;
            assert!(!shown.contains("ERROR") && !shown.contains("heron"), "{list} after {sql}: {shown}");
        }
    }
    let shown = last(&mut watcher, &["select statement from meridian.statements"]).await;
    assert!(shown.contains("create user bob password _"), "{shown}");
}

#[tokio::test]
async fn a_dumped_role_with_an_md5_password_keeps_its_attributes() {
    let (_world, mut root) = world().await;
    let hash = "'md5a3556571e93b0d20722ba62be61e8c2d'";
    run_block(&mut root, "create role old password 'earlier'").await;
    let told = run_block(&mut root, &format!("alter role old with login createdb password {hash}")).await;
    assert!(told.contains("role \"old\" has no password"), "{told}");
    let kept =
        "select count(*) as n from pg_authid where rolname = 'old' and rolcanlogin and rolpassword is null";
    assert_eq!(run_block(&mut root, kept).await, ONE);
    let told = run_block(&mut root, &format!("alter role old password {hash}")).await;
    assert!(told.starts_with("ERROR 0A000") && told.contains("\"old\""), "{told}");
}

#[tokio::test]
async fn a_login_trigger_writes_or_refuses_the_login() {
    let (world, mut root) = world().await;
    let function = "create function greet() returns event_trigger language plpgsql security definer as $$ begin \
        insert into t values (2); end $$";
    let made =
        last(&mut root, &[function, "create event trigger greet on login execute function greet()"]).await;
    assert_eq!(made, "CREATE EVENT TRIGGER\n");
    let log_in = async || {
        let mut ann = open(&world, "ann").await.unwrap();
        let mut sink = super::TextSink::default();
        let fired = meridian_session::fire_login_triggers(&mut ann, &mut sink).await;
        fired.map_err(|e| e.state.code().to_owned())
    };
    world.kv.fail_next_commit(meridian_kv_api::KvError::Retry {
        reason: meridian_kv_api::RetryReason::LocksLost,
    });
    assert_eq!(log_in().await, Ok(()));
    assert_eq!(last(&mut root, &[COUNT]).await, "[n]\n2\nSELECT 1\n");
    assert_eq!(log_in().await, Err("23505".to_owned()));
    last(&mut root, &["alter event trigger greet disable"]).await;
    assert_eq!(log_in().await, Ok(()));
}

#[tokio::test]
async fn long_names_are_cut_unless_an_earlier_release_has_stored_them_whole() {
    let (world, mut root) = world().await;
    let (user, database) = ("u".repeat(70), "é".repeat(40));
    last(&mut root, &[&format!("create user {user}"), &format!("create database \"{database}\"")]).await;
    let asked = SessionParams { user: user.clone(), database: database.clone(), ..Default::default() };
    let mut params = asked.clone();
    world.factory.cut_names(&mut params);
    assert_eq!((params.user.len(), params.database.len()), (63, 62));
    assert!(world.factory.open(params).await.is_ok());

    let catalog = world.factory.services().known_catalog();
    let mut whole = DatabaseDesc::clone(catalog.database(&"é".repeat(31)).unwrap());
    whole.name.clone_from(&database);
    commit_change(&world, [CatalogChange::ReplaceDatabase(whole)]).await;
    let mut params = asked;
    world.another_node().await.factory.cut_names(&mut params);
    assert_eq!((params.user.len(), params.database), (63, database));
}

#[tokio::test]
async fn statements_reach_long_names_that_an_earlier_release_has_stored_whole() {
    let (world, mut root) = world().await;
    let (user, database, twin) = ("u".repeat(70), "d".repeat(70), "t".repeat(70));
    last(&mut root, &["create database short"]).await;
    let mut whole = DatabaseDesc::clone(world.factory.services().known_catalog().database("short").unwrap());
    whole.name.clone_from(&database);
    let roles = [user.clone(), format!("{twin}1"), format!("{twin}2")].map(|name| {
        CatalogChange::CreateRole(Box::new(RoleDesc::new(RoleId::of_name(&name), &name, Attributes::PLAIN)))
    });
    commit_change(&world, roles.into_iter().chain([CatalogChange::ReplaceDatabase(whole)])).await;
    let node = world.another_node().await;
    let mut root = node.session().await;
    for (sql, told) in [
        (format!("create role {user}"), "ERROR 42710"),
        (format!("create database {database}"), "ERROR 42P04"),
        (format!("alter role {user} createdb"), "ALTER ROLE"),
        (format!("alter database {database} connection limit 5"), "ALTER DATABASE"),
        (format!("grant connect on database {database} to {user}"), "GRANT"),
        (format!("drop database {database}"), "DROP DATABASE"),
        (format!("drop role {user}"), "DROP ROLE"),
        (format!("drop role {twin}2"), "ERROR 42704"),
    ] {
        let answer = last(&mut root, &[&sql]).await;
        assert!(answer.contains(told), "{sql}: {answer}");
    }
}
