//! Which backup a restore takes, and what it says of those that it passes over and of what it lacks.

use super::backups::{Place, in_database, run};
use super::{World, run_block};
use meridian_session::Session;

/// A database whose table `accounts` has one row with the database's name.
async fn database(world: &World, name: &str) -> Session {
    run(&mut world.session().await, &format!("create database {name}")).await;
    let mut session = in_database(world, name).await;
    run(&mut session, "create table accounts (v text primary key)").await;
    run(&mut session, &format!("insert into accounts values ('{name}')")).await;
    session
}

async fn says(session: &mut Session, sql: &str, text: &str) {
    let out = run_block(session, sql).await;
    assert!(out.contains(text), "{sql}: {out}");
}

fn now(world: &World) -> String {
    format!("as of system time '{}'", world.factory.services().kv.now().unwrap().latest().as_nanos())
}

#[tokio::test]
async fn a_restore_takes_the_newest_backup_of_what_it_names() {
    let (world, place) = (World::new().await, Place::new("backup-named"));
    let url = place.url();
    let (mut shop, mut staging) = (database(&world, "shop").await, database(&world, "staging").await);
    let mut other = world.session().await;
    run(&mut shop, &format!("backup database shop into {url}")).await;
    says(&mut other, &format!("restore table accounts from {url}"), "those of database \"shop\"").await;
    run(&mut shop, "update accounts set v = 'shop, between'").await;
    let between = now(&world);
    run(&mut staging, &format!("backup database staging into {url}")).await;
    run(&mut shop, "update accounts set v = 'shop, last'").await;
    run(&mut shop, &format!("backup database shop into {url}")).await;
    run(&mut staging, &format!("backup table accounts into {url}")).await;
    let later = now(&world);
    for (name, at, row) in [("a", "", "last"), ("b", &between, "between"), ("c", &later, "last")] {
        run(&mut shop, &format!("restore table accounts from {url} {at} into {name}")).await;
        says(&mut shop, &format!("table {name}"), &format!("shop, {row}")).await;
        run(&mut other, &format!("restore database shop from {url} {at} into {name}")).await;
        says(&mut in_database(&world, name).await, "table accounts", &format!("shop, {row}")).await;
    }
    says(&mut other, &format!("restore table accounts from {url} into d"), "ERROR 42P01").await;
    run(&mut other, &format!("restore table staging.public.accounts from {url} into d")).await;
    says(&mut other, "table d", "staging").await;

    run(&mut shop, "drop table accounts").await;
    let dropped = now(&world);
    run(&mut shop, "delete from a").await;
    run(&mut shop, &format!("backup database shop into {url}")).await;
    says(&mut shop, &format!("restore table accounts from {url} {dropped}"), "ERROR 42P01").await;
    says(&mut shop, &format!("restore table accounts from {url}"), "lacks what is named").await;
    says(&mut shop, "table accounts", "shop, last").await;
}

#[tokio::test]
async fn a_last_manifest_that_is_lost_or_damaged_is_named() {
    let (world, place) = (World::new().await, Place::new("backup-last"));
    let url = place.url();
    let (mut shop, mut staging) = (database(&world, "shop").await, database(&world, "staging").await);
    run(&mut staging, &format!("backup database staging into {url}")).await;
    run(&mut shop, &format!("backup database shop into {url}")).await;
    run(&mut shop, "insert into accounts values ('more')").await;
    let between = now(&world);
    run(&mut shop, "insert into accounts values ('most')").await;
    run(&mut shop, &format!("backup database shop into {url}")).await;
    let manifest = place.files().pop().unwrap().with_file_name("manifest");
    let restore = format!("restore table accounts from {url}");
    std::fs::write(&manifest, "no manifest").unwrap();
    for (name, error) in [("a", "ERROR XX001"), ("b", "ERROR 58P01")] {
        says(&mut shop, &format!("check backup in {url}"), error).await;
        says(&mut shop, &format!("{restore} into {name}"), error).await;
        says(&mut shop, &format!("{restore} {between} into {name}"), "that backup is passed over").await;
        // The chain of another database is none the worse for it.
        run(&mut staging, &format!("{restore} into {name}")).await;
        let _ = std::fs::remove_file(&manifest);
    }
    std::fs::write(manifest.with_file_name("begun"), "").unwrap();
    says(&mut shop, &format!("{restore} into c"), "is unfinished, and is passed over").await;
}

#[tokio::test]
async fn a_chain_that_lacks_a_file_is_not_continued() {
    let (world, place) = (World::new().await, Place::new("backup-broken"));
    let mut shop = database(&world, "shop").await;
    let backup = format!("backup database shop into {}", place.url());
    run(&mut shop, &backup).await;
    says(&mut shop, &backup, "| incremental |").await;
    std::fs::remove_file(&place.files()[0]).unwrap();
    says(&mut shop, &backup, "the backup begins a new chain").await;
    says(&mut shop, &backup, "| incremental |").await;
    run(&mut shop, &format!("restore table accounts from {} into again", place.url())).await;
}

#[tokio::test]
async fn a_restored_cluster_has_what_root_had_and_says_what_it_lacks() {
    let (world, place) = (World::new().await, Place::new("backup-root"));
    let (mut session, url) = (world.session().await, place.url());
    for sql in [
        "alter user root password 'pencil'",
        "alter role root set work_mem = '11MB'",
        "create role clerks",
        "grant clerks to root",
        "create subscription feed connection 'host=127.0.0.1 port=1' publication p with (connect = false)",
        &format!("create schedule nightly for backup into {url} every '1 day'"),
        &format!("backup into {url}"),
    ] {
        run(&mut session, sql).await;
    }
    let empty = World::new().await;
    let mut copy = empty.session().await;
    let said = run(&mut copy, &format!("restore from {url}")).await;
    for text in ["\"root\" gets the password", "subscription \"feed\"", "schedule \"nightly\"", "settings of"]
    {
        assert!(said.contains(text), "{said}");
    }
    for sql in [
        "select rolpassword from pg_authid where rolname = 'root'",
        "select rolconfig from pg_roles where rolname = 'root'",
        "select roleid::regrole from pg_auth_members where member = 'root'::regrole",
    ] {
        assert_eq!(run(&mut copy, sql).await, run(&mut session, sql).await);
    }
}

#[tokio::test]
async fn publications_that_a_restore_does_not_make_are_named() {
    let (world, place) = (World::new().await, Place::new("backup-published"));
    let (mut shop, url) = (database(&world, "shop").await, place.url());
    run(&mut shop, "create publication p for table accounts").await;
    run(&mut shop, &format!("backup database shop into {url}")).await;
    says(&mut shop, &format!("restore table accounts from {url} into a"), "not added to publication \"p\"")
        .await;
    run(&mut world.session().await, "create publication p").await;
    says(
        &mut shop,
        &format!("restore database shop from {url} into defaultdb"),
        "\"p\" already exists, and stays",
    )
    .await;
}

#[tokio::test]
async fn a_restored_table_has_its_own_grants_and_not_the_default_ones() {
    let (world, place) = (World::new().await, Place::new("backup-grants"));
    let (mut shop, url) = (database(&world, "shop").await, place.url());
    run(&mut shop, "create role clerk; create role guest; grant select on accounts to clerk").await;
    run(&mut shop, &format!("backup table accounts into {url}")).await;
    run(&mut shop, "alter default privileges grant select on tables to guest").await;
    run(&mut shop, &format!("restore table accounts from {url} into a")).await;
    let rights =
        "select has_table_privilege('clerk', 'a', 'select'), has_table_privilege('guest', 'a', 'select')";
    says(&mut shop, rights, "t | f").await;
}

#[tokio::test]
async fn restored_rows_that_a_publication_will_not_send_are_named() {
    let (world, place) = (World::new().await, Place::new("backup-unsent"));
    let (mut shop, url) = (database(&world, "shop").await, place.url());
    run(&mut shop, &format!("backup database shop into {url}")).await;
    run(&mut shop, "create schema other; create publication s for tables in schema other").await;
    let said = run(&mut shop, &format!("restore table accounts from {url} into a")).await;
    assert!(!said.contains("publication"), "{said}");
    says(&mut shop, &format!("restore table accounts from {url} into other.a"), "\"s\" does not send").await;
    run(&mut world.session().await, "create publication e for all tables").await;
    says(&mut shop, &format!("restore database shop from {url} into defaultdb"), "\"e\" does not send").await;
}

#[tokio::test]
async fn a_table_is_not_restored_under_a_constraint_that_its_values_have_not_met() {
    let (world, place) = (World::new().await, Place::new("backup-domains"));
    let (mut session, url) = (world.session().await, place.url());
    let schema = "create domain amount as int check (value < 9); create domain price as amount;
                  create type item as (p price[]); create table t (i item); insert into t values (row('{-5}'))";
    run(&mut session, schema).await;
    run(&mut session, &format!("backup table t into {url}")).await;
    run(&mut session, "drop table t").await;
    let restore = format!("restore table t from {url}");
    for (add, drop) in
        [("add constraint c check (value > 0)", "drop constraint c"), ("set not null", "drop not null")]
    {
        run(&mut session, &format!("alter domain amount {add}")).await;
        says(&mut session, &restore, "domain \"amount\" has a constraint").await;
        run(&mut session, &format!("alter domain amount {drop}")).await;
    }
    run(&mut session, "alter domain amount add check (value > 0) not valid").await;
    run(&mut session, &restore).await;
}

#[tokio::test]
async fn partitions_and_children_get_free_names_beside_the_original() {
    let (world, place) = (World::new().await, Place::new("backup-beside"));
    let (mut session, url) = (world.session().await, place.url());
    let schema = "create table log (k int primary key) partition by range (k);
                  create table log_low partition of log for values from (0) to (9) partition by list (k);
                  create table one partition of log_low for values in (1); insert into log values (1);
                  create table animal (n int); create table dog () inherits (animal); insert into dog values (7)";
    run(&mut session, schema).await;
    run(&mut session, &format!("backup table log, animal into {url}")).await;
    says(&mut session, &format!("restore table log from {url} into old"), "is restored as \"old_low\"").await;
    says(&mut session, "select tableoid::regclass, k from old", "old_one | 1").await;
    says(&mut session, "insert into old values (1)", "\"old_one_pkey\"").await;
    run(&mut session, &format!("restore table animal from {url} into beast")).await;
    says(&mut session, "select tableoid::regclass, n from beast", "beast_dog | 7").await;
    run(&mut session, "alter table log rename to present").await;
    says(&mut session, &format!("restore table log from {url}"), "ERROR 42P07").await;
}

#[tokio::test]
async fn stored_values_that_name_objects_follow_them_into_a_copy() {
    let (world, place) = (World::new().await, Place::new("backup-oids"));
    let (mut shop, url) = (database(&world, "shop").await, place.url());
    let schema = "create schema app; create type mood as enum ('well'); create type pair as (n int, r regclass);
                  create function one() returns int language sql return 1;
                  create table watched (r regclass primary key, t regtype[], f regproc, s regnamespace unique, p pair, big text);
                  create table note (r regclass references watched)";
    run(&mut shop, schema).await;
    let rows =
        "insert into watched select 'accounts', '{mood,int4,accounts[]}', 'one', 'app', row(1, 'note')::pair,
                    string_agg(md5(g::text), '') from generate_series(1, 40000) g;
                insert into note values ('accounts')";
    run(&mut shop, rows).await;
    run(&mut shop, &format!("backup database shop into {url}")).await;
    let mut other = world.session().await;
    run(&mut other, &format!("restore database shop from {url} into restored")).await;
    run(&mut other, "create database copied template shop").await;
    let query = "select t = '{mood,int4,accounts[]}', f = 'one'::regproc, (p).r = 'note'::regclass, length(md5(big)), length(big)
                 from watched join note using (r) where r = 'accounts'::regclass and s = 'app'::regnamespace";
    for name in ["restored", "copied"] {
        let mut session = in_database(&world, name).await;
        says(&mut session, query, "t | t | t | 32 | 1280000").await;
        run(&mut session, "select meridian.check_table('watched')").await;
    }
}

#[tokio::test]
async fn a_table_that_is_restored_alone_finds_its_configurations_by_name() {
    let (world, place) = (World::new().await, Place::new("choice-configurations"));
    let mut session = world.session().await;
    let create = "create text search configuration terse (copy = simple)";
    for sql in [
        create,
        "create table notes (id int primary key, how regconfig, note text)",
        "create index on notes using gin (to_tsvector(how, note))",
        "insert into notes values (1, 'terse', 'dogs'), (2, 'english', 'dogs')",
        &format!("backup table notes into {}", place.url()),
        "drop table notes",
        "drop text search configuration terse",
        create,
        &format!("restore table notes from {}", place.url()),
    ] {
        run(&mut session, sql).await;
    }
    let out = run(&mut session, "select string_agg(how::text, '+' order by id) from notes").await;
    assert!(out.contains("terse+english"), "{out}");
}
