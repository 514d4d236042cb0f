//! A session sees one database, and no name stands in for the identity of a database or a role.

use std::time::Duration;

use meridian_session::{Session, SessionParams};
use meridian_types::Gate;

use super::backups::in_database;
use super::walks::{run, value};
use super::{World, run_block};

async fn session_of(world: &World, user: &str, database: &str) -> Session {
    let params = SessionParams { user: user.into(), database: database.into(), ..Default::default() };
    world.factory.open(params).await.unwrap()
}

async fn fails(session: &mut Session, sql: &str, state: &str) {
    let out = run_block(session, sql).await;
    assert!(out.contains(&format!("ERROR {state}")), "{sql}: {out}");
}

#[tokio::test(start_paused = true)]
async fn the_oids_of_another_database_name_nothing() {
    let world = World::new().await;
    let mut root = world.session().await;
    run(&mut root, "create database other").await;
    let mut other = in_database(&world, "other").await;
    run(&mut other, "create view v as select 1; create sequence s; create type e as enum ('a')").await;
    let view = value(&mut other, "select 'v'::regclass::oid").await;
    let sequence = value(&mut other, "select 's'::regclass::oid").await;
    let ty = value(&mut other, "select 'e'::regtype::oid").await;
    let shown =
        format!("select pg_get_viewdef({view}) is null, {view}::regclass::text, format_type({ty}, null)");
    assert_eq!(value(&mut root, &shown).await, format!("t | {view} | ???"));
    assert_eq!(value(&mut other, &shown).await, "f | v | e");
    fails(&mut root, &format!("select nextval({sequence})"), "42P01").await;
    fails(&mut root, &format!("select setval(id, 5) from unnest('{{{sequence}}}'::oid[]) id"), "42P01").await;
}

#[tokio::test(start_paused = true)]
async fn the_past_of_a_database_follows_it_through_a_rename() {
    let world = World::new().await;
    let mut root = world.session().await;
    run(&mut root, "create database first").await;
    run(&mut in_database(&world, "first").await, "create table t as select 7 as n").await;
    tokio::time::sleep(Duration::from_secs(5)).await;
    let then = value(&mut root, "select clock_timestamp()").await;
    tokio::time::sleep(Duration::from_secs(5)).await;
    run(&mut root, "alter database first rename to second").await;
    run(&mut root, "create database first").await;
    let query = format!("select n from t as of system time '{then}'");
    assert_eq!(value(&mut in_database(&world, "second").await, &query).await, "7");
    fails(&mut in_database(&world, "first").await, &query, "42P01").await;
}

#[tokio::test(start_paused = true)]
async fn drop_owned_keeps_the_default_privileges_of_other_databases() {
    let world = World::new().await;
    let mut root = world.session().await;
    run(&mut root, "create role maker").await;
    run(&mut root, "create database other").await;
    run(&mut root, "alter default privileges for role maker revoke usage on types from public").await;
    run(&mut in_database(&world, "other").await, "drop owned by maker").await;
    assert_eq!(value(&mut root, "select count(*) from pg_default_acl").await, "1");
}

#[tokio::test]
async fn undrop_finds_roles_that_have_exchanged_their_names() {
    let world = World::new().await;
    let mut root = world.session().await;
    for sql in [
        "create user ann; create user bob",
        "create table t as select 1 as n; grant select on t to public; alter table t enable row level security",
        "create policy every on t using (true); create policy never on t as restrictive to ann using (false)",
        "drop table t",
        "alter role ann rename to carl",
        "alter role bob rename to ann",
        "undrop table t",
    ] {
        run(&mut root, sql).await;
    }
    for (user, rows) in [("carl", "0"), ("ann", "1")] {
        assert_eq!(
            value(&mut session_of(&world, user, "defaultdb").await, "select count(*) from t").await,
            rows
        );
    }
}

#[tokio::test(start_paused = true)]
async fn functions_keep_their_results_until_all_nodes_have_the_new_ones() {
    let world = World::at(Gate::Sql5).await;
    let mut root = world.session().await;
    let query = "select split_part('xaaay', 'aa', -1), int4(0.5), width_bucket(0.57, 0, 1, 100)";
    let view = "create view v as select 1 where jsonb_populate_record(null::t, '{}') is null";
    run(&mut root, "create table t (n int)").await;
    assert_eq!(value(&mut root, query).await, "y | 0 | 57");
    fails(&mut root, view, "0A000").await;
    world.factory.services().open_gate(Gate::Sql6).await.unwrap();
    assert_eq!(value(&mut root, query).await, "ay | 1 | 58");
    run(&mut root, view).await;
}

#[tokio::test(start_paused = true)]
async fn further_types_keep_their_results_until_all_nodes_agree() {
    let world = World::at(Gate::Sql5).await;
    let mut root = world.session().await;
    for extension in ["citext", "hstore", "intarray", "ltree", "vector"] {
        run(&mut root, &format!("create extension {extension}")).await;
    }
    let cases = [
        ("to_tsvector('russian', 'ёж')", "'ёж':1", "'еж':1"),
        ("to_tsquery('russian', 'ёж')", "'ёж'", "'еж'"),
        ("plainto_tsquery('french', 'égoïste')", "'égoïst'", "'égo'"),
        ("ts_lexize('turkish_stem', 'ları')", "{\"\"}", "{ları}"),
        ("length(to_tsvector('simple', repeat('Ⱥ', 1000)))", "1", "0"),
        ("'1.2.3.4'::inet::varchar", "1.2.3.4", "1.2.3.4/32"),
        ("'a=>1'::hstore -> '[3:3]={a}'::text[]", "{1}", "[3:3]={1}"),
        ("'ΣΑΣ'::ltree ~ 'σασ@'", "false", "true"),
        ("'[0]'::vector = '[-0]'", "false", "true"),
        ("plainto_tsquery('lithuanian', 'numerį')", "'numer'", "'num'"),
        ("length(to_tsvector('simple', 'a' || chr(1470) || 'b'))", "1", "2"),
        ("hstore(row('1.2.3.4'::inet)) -> 'f1'", "1.2.3.4/32", "1.2.3.4"),
        ("trim_array('[1:1][4:4]={{1}}'::int[], 0)", "[1:1][4:4]={{1}}", "{{1}}"),
        ("abbrev('2001:db8::/32'::cidr)", "2001:db8::/32", "2001:db8/32"),
        ("'a:16383B'::tsvector || 'a:1A'", "'a':16383A", "'a':16383B"),
        (
            "xpath_exists('id(\"x\")', '<!DOCTYPE e [<!ATTLIST e k ID #IMPLIED>]><e k=\"x\"/>')",
            "false",
            "true",
        ),
        ("cash_words(105::money) like '%hundred and%'", "false", "true"),
        ("l2_normalize('[1e-30]'::vector)", "[0]", "[1]"),
        ("split_part('a'::citext, '@', 2) is null", "false", "true"),
        ("'[0:1]={2,1}'::int[] - 2", "{1}", "[0:0]={1}"),
        ("'1.2.3.4'::inet::citext", "1.2.3.4", "1.2.3.4/32"),
        ("translate('el'::citext, 'el', 'LX')", "LX", "XX"),
        ("replace('a'::citext, '', '-')", "a", "-a-"),
    ];
    for (call, earlier, _) in cases {
        assert_eq!(value(&mut root, &format!("select ({call})::text")).await, earlier, "{call}");
    }
    world.factory.services().open_gate(Gate::Sql6).await.unwrap();
    for (call, _, corrected) in cases {
        assert_eq!(value(&mut root, &format!("select ({call})::text")).await, corrected, "{call}");
    }
}

#[tokio::test(start_paused = true)]
async fn trigrams_of_citext_wait_for_all_nodes() {
    let world = World::at(Gate::Sql5).await;
    let mut root = world.session().await;
    for sql in ["create extension citext", "create extension pg_trgm", "create table t (c citext)"] {
        run(&mut root, sql).await;
    }
    let index = "create index on t using gin (c gin_trgm_ops)";
    fails(&mut root, index, "0A000").await;
    world.factory.services().open_gate(Gate::Sql6).await.unwrap();
    run(&mut root, index).await;
}

#[tokio::test(start_paused = true)]
async fn brackets_of_similar_to_nest_once_all_nodes_agree() {
    let world = World::at(Gate::Sql5).await;
    let mut root = world.session().await;
    let query = "select ('_' similar to '[[:alpha:]_]')::int";
    assert_eq!(value(&mut root, query).await, "0");
    world.factory.services().open_gate(Gate::Sql6).await.unwrap();
    assert_eq!(value(&mut root, query).await, "1");
}

#[tokio::test(start_paused = true)]
async fn buckets_of_doubles_change_once_all_nodes_agree() {
    let world = World::at(Gate::Sql5).await;
    let mut root = world.session().await;
    let query = "select width_bucket(29::float8, 0, 100, 100)";
    assert_eq!(value(&mut root, query).await, "29");
    world.factory.services().open_gate(Gate::Sql6).await.unwrap();
    assert_eq!(value(&mut root, query).await, "30");
}

const SUBSCRIBE: &str =
    "create subscription s connection 'dbname=none' publication p with (connect = false, slot_name = none)";

#[tokio::test(start_paused = true)]
async fn a_subscription_of_an_earlier_release_follows_its_renamed_owner() {
    let world = World::at(Gate::Sql5).await;
    let mut root = world.session().await;
    for sql in ["create role ann superuser", SUBSCRIBE, "alter subscription s owner to ann"] {
        run(&mut root, sql).await;
    }
    fails(&mut root, "drop role ann", "2BP01").await;
    fails(&mut root, "alter role ann rename to bea", "0A000").await;
    world.factory.services().open_gate(Gate::Sql6).await.unwrap();
    run(&mut root, "alter role ann rename to bea").await;
    run(&mut root, "create role ann").await;
    assert_eq!(value(&mut root, "select subowner::regrole::text from pg_subscription").await, "bea");
}

#[tokio::test(start_paused = true)]
async fn a_subscription_whose_owner_was_rolled_back_passes_to_no_namesake() {
    let world = World::new().await;
    let mut root = world.session().await;
    let block = ["begin", "create role ann superuser", "alter subscription s owner to ann", "rollback"];
    for sql in [SUBSCRIBE].into_iter().chain(block).chain(["create role ann login"]) {
        run(&mut root, sql).await;
    }
    fails(&mut session_of(&world, "ann", "defaultdb").await, "alter subscription s disable", "42501").await;
}

#[tokio::test(start_paused = true)]
async fn a_database_is_not_dropped_before_its_subscriptions() {
    let world = World::new().await;
    let mut root = world.session().await;
    run(&mut root, "create database other").await;
    let mut other = in_database(&world, "other").await;
    run(&mut other, SUBSCRIBE).await;
    drop(other);
    let told = run_block(&mut root, "drop database other").await;
    assert!(told.contains("ERROR 55006") && told.contains("subscription"), "{told}");
    let mut other = in_database(&world, "other").await;
    run(&mut other, "drop subscription s").await;
    drop(other);
    run(&mut root, "drop database other").await;
}
