//! Settings that take rights, through every route by which a setting gets a value.

use meridian_services::settings::table::{Access, SETTINGS, find};

use super::{World, error_text, run_block};
use meridian_session::{Session, SessionParams};

/// Every setting that takes rights, with a value that `eve` may not give it. Names may have any case.
fn guarded() -> impl Iterator<Item = (&'static str, &'static str)> {
    let with_effect = [
        ("role", "root"),
        ("RoLe", "root"),
        ("session_authorization", "root"),
        ("session_replication_role", "replica"),
        ("log_min_duration_statement", "5"),
    ];
    let of_superusers = SETTINGS.iter().filter(|setting| setting.is_for_superusers());
    with_effect.into_iter().chain(of_superusers.map(|setting| (setting.name, setting.default)))
}

const STATE: &str = "select current_user::text || session_user || current_setting('session_replication_role')
                            || current_setting('log_min_duration_statement') as state";

async fn open(world: &World, user: &str, settings: &[(&str, &str)]) -> Result<Session, String> {
    let settings = settings.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect();
    let params =
        SessionParams { user: user.into(), database: "defaultdb".into(), settings, ..Default::default() };
    world.factory.open(params).await.map_err(|e| error_text(&e))
}

async fn run(session: &mut Session, sql: &str) -> String {
    let out = run_block(session, sql).await;
    assert!(!out.contains("ERROR"), "{sql}: {out}");
    out
}

async fn value(session: &mut Session, sql: &str) -> String {
    run(session, sql).await.lines().nth(1).unwrap().to_owned()
}

/// `eve` may log in, owns the database, and is a member of `staff`.
async fn world() -> (World, Session) {
    let world = World::new().await;
    let mut root = world.session().await;
    for sql in [
        "create role staff",
        "create user eve in role staff",
        "alter database defaultdb owner to eve",
        "grant create on schema public to eve",
    ] {
        run(&mut root, sql).await;
    }
    (world, root)
}

#[tokio::test]
async fn no_statement_gives_a_guarded_setting_its_value() {
    let (world, _root) = world().await;
    let mut eve = open(&world, "eve", &[]).await.unwrap();
    for (name, value) in guarded() {
        let function = "create or replace function f() returns text language sql";
        for sql in [
            format!("set \"{name}\" = '{value}'"),
            format!("begin; set local \"{name}\" = '{value}'"),
            format!("select set_config('{name}', '{value}', false)"),
            format!("{function} set \"{name}\" = '{value}' as 'select 1::text'; select f()"),
            format!(
                "{function} security definer as $$ select set_config('{name}', '{value}', false) $$; select f()"
            ),
        ] {
            let told = run_block(&mut eve, &sql).await;
            assert!(told.contains("ERROR 42501"), "{sql}: {told}");
            run_block(&mut eve, "rollback").await;
        }
    }
    assert_eq!(value(&mut eve, STATE).await, "eveeveorigin-1");
}

#[tokio::test]
async fn no_connection_gives_a_guarded_setting_its_value() {
    let (world, _root) = world().await;
    for (name, value) in guarded() {
        let (short, long) = (format!("-c {name}={value}"), format!("--{name}={value}"));
        let is_of_roles_alone = find(name).is_some_and(|setting| setting.access == Access::Role);
        for startup in [(name, value), ("options", &short), ("options", &long)] {
            let told = open(&world, "eve", &[startup]).await.err();
            assert!(
                told.as_ref().is_some_and(|told| told.starts_with("ERROR 42501")),
                "{startup:?}: {told:?}"
            );
            assert_eq!(open(&world, "root", &[startup]).await.is_err(), is_of_roles_alone, "{startup:?}");
        }
    }
    let nested = open(&world, "eve", &[("options", "-c options=--role=root")]).await.err();
    assert_eq!(nested.unwrap(), "ERROR 42704: unrecognized configuration parameter \"options\"\n");
}

#[tokio::test]
async fn no_stored_setting_gives_a_guarded_setting_its_value() {
    let (world, _root) = world().await;
    let mut eve = open(&world, "eve", &[]).await.unwrap();
    for holder in ["role eve", "role eve in database defaultdb", "database defaultdb"] {
        for (name, wanted) in guarded() {
            let sql = format!("alter {holder} set \"{name}\" = '{wanted}'");
            let told = run_block(&mut eve, &sql).await;
            // A role's name is checked at login, since memberships change.
            assert_eq!(told.starts_with("ERROR 42501"), wanted != "root", "{sql}: {told}");
            let mut again = open(&world, "eve", &[]).await.unwrap();
            assert_eq!(value(&mut again, STATE).await, "eveeveorigin-1", "{sql}");
            run(&mut eve, &format!("alter {holder} reset all")).await;
        }
    }
}

#[tokio::test]
async fn a_role_begins_as_its_group_while_it_is_a_member() {
    let (world, mut root) = world().await;
    let mut eve = open(&world, "eve", &[("options", "-c role=staff")]).await.unwrap();
    assert_eq!(value(&mut eve, STATE).await, "staffeveorigin-1");
    run(&mut root, "alter role eve set role = staff").await;
    assert_eq!(value(&mut open(&world, "eve", &[]).await.unwrap(), STATE).await, "staffeveorigin-1");
    run(&mut root, "revoke staff from eve").await;
    assert_eq!(value(&mut open(&world, "eve", &[]).await.unwrap(), STATE).await, "eveeveorigin-1");
}

#[tokio::test]
async fn a_superuser_sets_guarded_settings_for_others() {
    let (world, mut root) = world().await;
    run(&mut root, "alter role eve set log_min_duration_statement = 5000").await;
    let replicating = "create function f() returns text language sql security definer
                       set session_replication_role = replica
                       as $$ select current_setting('session_replication_role') $$";
    run(&mut root, replicating).await;
    let mut eve = open(&world, "eve", &[]).await.unwrap();
    assert_eq!(value(&mut eve, "select f()").await, "replica");
    run(&mut eve, "alter role eve set work_mem = '8MB'").await;
    for sql in ["reset log_min_duration_statement", "alter role eve reset log_min_duration_statement"] {
        assert!(run_block(&mut eve, sql).await.starts_with("ERROR 42501"), "{sql}");
    }
    assert_eq!(value(&mut eve, STATE).await, "eveeveorigin5s");
}

#[tokio::test]
async fn a_definer_function_does_not_get_the_rights_of_its_caller() {
    let (world, mut root) = world().await;
    let mut eve = open(&world, "eve", &[]).await.unwrap();
    let function = "create function f(text, text) returns text language sql security definer
                    as $$ select set_config($1, $2, false) $$";
    run(&mut eve, function).await;
    for (name, value) in guarded() {
        let told = run_block(&mut root, &format!("select f('{name}', '{value}')")).await;
        assert!(told.contains("ERROR 42501"), "{name}: {told}");
    }
}

#[tokio::test]
async fn a_restricted_role_lasts_exactly_as_long_as_its_transaction() {
    let (_world, mut root) = world().await;
    let function = "create function f(text) returns void language plpgsql as $$ begin execute $1; end $$";
    run(&mut root, function).await;
    for sql in ["set restricted_role = eve", "alter role eve set restricted_role = staff"] {
        assert!(run_block(&mut root, sql).await.contains("ERROR 55P02"), "{sql}");
    }
    for sql in [
        "reset role",
        "reset session authorization",
        "reset restricted_role",
        "reset all",
        "select set_config('restricted_role', '', true)",
        "create temporary table t (n int)",
    ] {
        run(&mut root, "begin; set local restricted_role = eve").await;
        let told = run_block(&mut root, &format!("select f($${sql}$$)")).await;
        assert!(told.contains("ERROR 42501"), "{sql}: {told}");
        run(&mut root, "rollback").await;
    }
    run(&mut root, "begin; set local restricted_role = eve; select f('set work_mem = 9999')").await;
    assert_eq!(value(&mut root, STATE).await, "everootorigin-1");
    run(&mut root, "commit").await;
    assert_eq!(value(&mut root, STATE).await, "rootrootorigin-1");
    assert_ne!(value(&mut root, "show work_mem").await, "9999kB");
}

#[tokio::test]
async fn a_session_user_cannot_take_the_role_of_the_login() {
    let (_world, mut root) = world().await;
    run(&mut root, "set session authorization eve").await;
    let out = run_block(&mut root, "set role root").await;
    assert!(out.contains("ERROR 42501"), "{out}");
    run(&mut root, "set role eve").await;
    run(&mut root, "reset session authorization").await;
    run(&mut root, "set role root").await;
}
