//! Reads of the past: subqueries with a time of their own, and rights that lie in rows.

use super::{World, run_block};
use meridian_session::{Session, SessionParams};

async fn run(session: &mut Session, sql: &str) -> String {
    let out = run_block(session, sql).await;
    assert!(!out.contains("ERROR"), "{sql}: {out}");
    out
}

/// The rows of all answers, without headings, tags and states.
async fn rows(session: &mut Session, sql: &str) -> Vec<String> {
    let is_row = |line: &&str| !line.starts_with(|c: char| c.is_ascii_uppercase() || c == '[' || c == '(');
    run(session, sql).await.lines().filter(is_row).map(str::to_owned).collect()
}

async fn fails(session: &mut Session, sql: &str, state: &str) {
    let out = run_block(session, sql).await;
    assert!(out.contains(&format!("ERROR {state}")), "{sql}: {out}");
    run(session, "rollback; reset read_staleness").await;
}

/// The timestamp of the session's last commit.
async fn committed(session: &mut Session) -> String {
    rows(session, "show commit_timestamp").await.remove(0)
}

async fn user(world: &World, root: &mut Session, name: &str) -> Session {
    run(root, &format!("create user {name}")).await;
    let params = SessionParams { user: name.into(), database: "defaultdb".into(), ..Default::default() };
    world.factory.open(params).await.unwrap()
}

/// A table that has lost its rows 3 and 4 and its column `note`, and the clause that reads it before.
async fn after_mistakes() -> (World, Session, String) {
    let world = World::new().await;
    let mut s = world.session().await;
    run(&mut s, "create table t (id int primary key, v int, note text)").await;
    run(&mut s, "insert into t select n, n * 10, 'n' || n from generate_series(1, 4) n").await;
    let then = format!("as of system time '{}'", committed(&mut s).await);
    run(&mut s, "delete from t where id > 2; update t set v = 0 where id = 1").await;
    run(&mut s, "alter table t drop note").await;
    (world, s, then)
}

#[tokio::test]
async fn a_subquery_reads_its_own_time() {
    let (_world, mut s, then) = after_mistakes().await;
    run(&mut s, "create function is_left(k int) returns bool language sql stable return exists (select from t where id = k)").await;
    for query in [
        "select id from (select * from t ?) old where id not in (select id from t) order by 1",
        "select id from (table t ?) old left join t using (id) where t.v is null order by 1",
        "select id from t ? except select id from t order by 1",
        "(select id from t ?) except (select id from t) order by 1",
        "with old as (select id from t ?) select id from old except select id from t order by 1",
        "with t as (select id from t), old as (select id from public.t ?) table old except table t order by 1",
        "select id from (select id from t ?) old where not is_left(id) order by 1",
        "select id + 2 from t now where exists (select from t ? where id = now.id + 2) order by 1",
        "select old.id from t now, lateral (select id from t ? where id = now.id + 2) old order by 1",
        "select (select max(id) from t ?) - id + 1 from t order by 1",
        "select id from (with w as materialized (table t) select a.id from w a join w b using (id) ?) old \
         where id > (select max(id) from t) order by 1",
        "copy (select id from t ? except select id from t order by 1) to stdout",
    ] {
        let query = query.replace('?', &then);
        assert_eq!(rows(&mut s, &query).await, ["3", "4"], "{query}");
        let in_block = format!("begin; update t set v = v; {query}; commit");
        assert_eq!(rows(&mut s, &in_block).await, ["3", "4"], "{in_block}");
    }
    let later = format!("as of system time '{}'", committed(&mut s).await);
    let both = format!("select count(*), (select count(*) from t {then}) from t {later}");
    assert_eq!(rows(&mut s, &both).await, ["2 | 4"]);
}

#[tokio::test]
async fn writes_bring_lost_values_back() {
    let (_world, mut s, then) = after_mistakes().await;
    run(&mut s, &format!("create table copied as select * from t {then}")).await;
    run(&mut s, &format!("select id, note into notes from t {then} where id = 4")).await;
    assert_eq!(rows(&mut s, "table notes").await, ["4 | n4"]);
    run(&mut s, &format!("insert into t select id, v from t {then} where id < 4 on conflict do nothing"))
        .await;
    let merge = format!("merge into t using (table t {then}) old on t.id = old.id");
    run(&mut s, &format!("{merge} when not matched then insert values (old.id, old.v)")).await;
    run(&mut s, &format!("update t set v = (select v from t old {then} where old.id = t.id) where id = 1"))
        .await;
    run(&mut s, "alter table t add note text").await;
    let update = format!("update t set note = old.note from (table t {then}) old where old.id = t.id");
    run(&mut s, &update).await;
    let all = ["1 | 10 | n1", "2 | 20 | n2", "3 | 30 | n3", "4 | 40 | n4"];
    assert_eq!(rows(&mut s, "table t order by id").await, all);
    assert_eq!(rows(&mut s, "table copied order by id").await, all);
}

#[tokio::test]
async fn a_prepared_statement_takes_its_moment_at_each_execution() {
    let (_world, mut s, then) = after_mistakes().await;
    let old = format!("select v from t old {then} where old.id = t.id + $1");
    run(&mut s, &format!("prepare fixed(int) as select ({old}) from t where id = $2")).await;
    assert_eq!(rows(&mut s, "execute fixed(2, 1); execute fixed(2, 2)").await, ["30", "40"]);
    run(&mut s, "prepare late as select (select count(*) from t as of system time '-0s') from t limit 1")
        .await;
    run(&mut s, "insert into t values (7, 7)").await;
    assert_eq!(rows(&mut s, "execute late").await, ["3"]);
}

#[tokio::test]
async fn a_statement_that_reads_only_the_past_is_one_snapshot() {
    let (_world, mut s, then) = after_mistakes().await;
    for query in [
        "select count(*) from (table t ?) old",
        "with a as (table t ?), b as (select id from a join t using (id) ?) select count(*) from b",
        "select count(*) from (t a ? join t b using (id))",
        "declare c cursor for select count(*) from t ?; fetch c",
        "copy (select count(*) from t ?) to stdout",
    ] {
        let block = format!("begin; {}; select count(note) from t; commit", query.replace('?', &then));
        assert_eq!(rows(&mut s, &block).await, ["4", "4"], "{block}");
    }
}

#[tokio::test]
async fn a_time_is_never_ignored() {
    let (_world, mut s, then) = after_mistakes().await;
    run(&mut s, "create function f(q text) returns void language plpgsql as 'begin execute q; end'").await;
    for sql in [
        "update t set v = old.v from t old ? where old.id = t.id",
        "select * from t a ? join t b as of system time '-0s' using (id)",
        "with now as (table t) select * from t, (select 1 from t join now using (id) ?) old",
        "select * from t, (select 1 from t ? for update) old",
        "insert into t values (9, 9) returning (select t from t ? limit 1)",
        "create policy p on t using (id in (select id from t ?))",
        "create view v as select * from t where id in (select id from t ?)",
        "select f($$ select id from t ? $$)",
        "select f($$ select id from t where id in (select id from t ?) $$)",
        "begin; select count(*) from t; copy (table t ?) to stdout",
    ] {
        fails(&mut s, &sql.replace('?', &then), "0A000").await;
    }
}

#[tokio::test]
async fn a_subquery_needs_the_privileges_of_today() {
    let (world, mut root, then) = after_mistakes().await;
    let mut eve = user(&world, &mut root, "eve").await;
    run(&mut root, "create table own (id int, secret int); insert into own values (3, 3)").await;
    run(&mut root, "grant select (id) on own to eve").await;
    let query = |column: &str, key: &str| {
        format!("select (select {column} from t {then} where id = own.{key}) from own")
    };
    fails(&mut eve, &query("v", "id"), "42501").await;
    run(&mut root, "grant select on t to eve").await;
    assert_eq!(rows(&mut eve, &query("v", "id")).await, ["30"]);
    fails(&mut eve, &query("note", "id"), "42501").await;
    fails(&mut eve, &query("v", "secret"), "42501").await;
}

/// Each way to read `query` at a past timestamp.
async fn ways(root: &mut Session, then: &str, query: &str) -> Vec<String> {
    let name = rows(root, &format!("select pg_export_snapshot() as of system time '{then}'")).await.remove(0);
    let stale = format!("begin read only; set local read_staleness = 'read_timestamp {then}'");
    vec![
        format!("{query} as of system time '{then}'"),
        format!(
            "select old.* from ({query} as of system time '{then}') old, pg_database where datname = 'defaultdb'"
        ),
        format!("begin as of system time '{then}'; {query}; commit"),
        format!("begin; set transaction as of system time '{then}'; {query}; commit"),
        format!("begin isolation level repeatable read; set transaction snapshot '{name}'; {query}; commit"),
        format!("{stale}; {query}; commit"),
        format!("{stale}; copy ({query}) to stdout; commit"),
        format!("{stale}; declare c cursor for {query}; fetch all c; commit"),
    ]
}

#[tokio::test]
async fn policies_look_members_up_in_the_present() {
    for condition in [
        "team in (select team from member where who = current_user)",
        "exists (select from member m where m.who = current_user and m.team = paper.team)",
        "team in (table my_teams)",
        "team in (with w as materialized (table member) select team from w where who = current_user)",
        "is_member(team)",
        "team = any (my_array()) and body <> ''",
    ] {
        let world = World::new().await;
        let mut root = world.session().await;
        let (mut former, mut new) =
            (user(&world, &mut root, "former").await, user(&world, &mut root, "fresh").await);
        let setup = format!(
            "create table member (who name, team int); create table paper (team int, body text);
             create view my_teams as select team from member where who = current_user;
             create function is_member(t int) returns bool language sql stable security definer
                 as 'select exists (select from member where who = session_user and team = t)';
             create function my_array() returns int[] language plpgsql stable
                 as 'begin return array(select team from member where who = current_user); end';
             grant select on member, paper, my_teams to public; alter table paper enable row level security;
             create policy team on paper using ({condition})"
        );
        run(&mut root, &setup).await;
        run(
            &mut root,
            "insert into member values ('former', 1); insert into paper values (1, 'old'), (2, 'other')",
        )
        .await;
        let then = committed(&mut root).await;
        let ways = ways(&mut root, &then, "select body from paper").await;
        // A plan of the present must not serve the past.
        assert_eq!(rows(&mut former, "select body from paper").await, ["old"]);
        assert_eq!(rows(&mut former, &ways[0]).await, ["old"], "{condition}");
        for change in
            ["update member set who = 'fresh'", "truncate member; insert into member values ('fresh', 1)"]
        {
            run(&mut root, &format!("{change}; update paper set body = 'new'")).await;
            for sql in &ways {
                assert_eq!(rows(&mut former, sql).await, [""; 0], "{condition}: {sql}");
                assert_eq!(rows(&mut new, sql).await, ["old"], "{condition}: {sql}");
            }
        }
    }
}

#[tokio::test]
async fn a_former_owner_of_a_row_does_not_read_its_old_versions() {
    for tables in [
        "create table paper (id int primary key, owner name, body text)",
        "create table paper (id int, owner name, body text)",
        "create table paper (id int primary key, owner name, body text) partition by hash (id);
         create table part partition of paper for values with (modulus 1, remainder 0)",
        "create table paper (id int, owner name, body text) partition by range (id);
         create table low partition of paper for values from (0) to (2); create table high partition of paper default",
        "create table paper (id int, owner name, body text); create table heir () inherits (paper)",
    ] {
        let world = World::new().await;
        let mut root = world.session().await;
        let mut eve = user(&world, &mut root, "eve").await;
        run(&mut root, tables).await;
        let setup = "alter table paper enable row level security; create policy p on paper using (owner = current_user);
            create view mine as select body from paper where owner = current_user; grant select on paper, mine to eve";
        run(&mut root, setup).await;
        let old = "(1, 'eve', 'given away'), (2, 'eve', 'kept'), (3, 'eve', 'lost'), (4, 'bob', 'received')";
        run(&mut root, &format!("insert into paper values {old}")).await;
        let then = committed(&mut root).await;
        let changes = "update paper set body = 'new', owner = case id when 1 then 'bob' else 'eve' end;
            delete from paper where id = 3";
        run(&mut root, changes).await;
        for sql in ways(&mut root, &then, "select body from paper").await {
            let mut found = rows(&mut eve, &sql).await;
            found.sort();
            assert_eq!(found, ["kept", "lost"], "{tables}: {sql}");
        }
        fails(&mut eve, &format!("table mine as of system time '{then}'"), "42501").await;
    }
}

#[tokio::test]
async fn a_cached_plan_does_not_carry_its_policies_into_the_past() {
    let world = World::new().await;
    let mut root = world.session().await;
    let mut eve = user(&world, &mut root, "eve").await;
    let setup = "create table member (who name); create table paper (body text); grant select on member, paper to eve;
        alter table paper enable row level security; create policy p on paper using (current_user in (table member));
        create function papers() returns setof text language plpgsql stable as 'begin return query table paper; end'";
    run(&mut root, setup).await;
    run(&mut root, "insert into member values ('eve'); insert into paper values ('old')").await;
    let then = committed(&mut root).await;
    run(&mut eve, "prepare q as table paper").await;
    let queries = ["table paper", "execute q", "select papers()"];
    for query in queries {
        assert_eq!(rows(&mut eve, query).await, ["old"]);
    }
    run(&mut root, "delete from member").await;
    run(&mut eve, &format!("set read_staleness = 'read_timestamp {then}'")).await;
    for query in queries {
        assert_eq!(rows(&mut eve, query).await, [""; 0], "{query}");
    }
    run(&mut eve, "begin read only; do $$ begin assert not exists (table paper); end $$; commit").await;
}

#[tokio::test]
async fn views_and_functions_lend_no_rights_by_rows_of_the_past() {
    let world = World::new().await;
    let mut root = world.session().await;
    let mut eve = user(&world, &mut root, "eve").await;
    let setup = "create table member (who name, team int); create table paper (team int, body text);
        create view mine as select body from paper join member using (team) where who = current_user;
        create view above as table mine; create view plain as select body from paper join member using (team);
        create function papers() returns setof text language sql stable security definer
            as 'select body from paper join member using (team) where who = session_user';
        create function outside() returns setof text language plpgsql stable as 'begin return query select papers(); end';
        grant select on mine, above, plain to eve";
    run(&mut root, setup).await;
    run(&mut root, "insert into member values ('eve', 1); insert into paper values (1, 'old')").await;
    let then = committed(&mut root).await;
    for query in ["table mine", "table above", "select papers()", "select outside()"] {
        assert_eq!(rows(&mut eve, query).await, ["old"]);
        for sql in ways(&mut root, &then, query).await {
            fails(&mut eve, &sql, "42501").await;
            run(&mut root, &sql).await;
        }
    }
    assert_eq!(rows(&mut eve, &format!("table plain as of system time '{then}'")).await, ["old"]);
    run(&mut root, "grant select on member, paper to eve").await;
    assert_eq!(rows(&mut eve, &format!("table mine as of system time '{then}'")).await, ["old"]);
}

#[tokio::test]
async fn large_objects_are_read_with_the_privileges_of_today() {
    let world = World::new().await;
    let mut root = world.session().await;
    let mut eve = user(&world, &mut root, "eve").await;
    run(&mut root, "select lo_from_bytea(n, 'old') from generate_series(1, 4) n").await;
    run(&mut root, "grant select on large object 1, 3, 4 to eve").await;
    let then = committed(&mut root).await;
    run(&mut root, "revoke all on large object 1 from eve; grant select on large object 2 to eve").await;
    run(&mut root, "select lo_put(2, 0, 'new'), lo_unlink(3), lo_unlink(4)").await;
    run(&mut eve, "select lo_create(4)").await;
    for sql in ways(&mut root, &then, "select encode(lo_get(2), 'escape')").await {
        assert_eq!(rows(&mut eve, &sql).await, ["old"], "{sql}");
    }
    for query in ["select lo_get(1)", "select lo_open(1, 262144)", "select lo_get(3)", "select lo_get(4)"] {
        for sql in ways(&mut root, &then, query).await {
            fails(&mut eve, &sql, "42501").await;
        }
    }
}

#[tokio::test]
async fn a_bounded_staleness_does_not_apply_to_rights() {
    let world = World::new().await;
    world.kv.lag();
    let mut root = world.session().await;
    let mut eve = user(&world, &mut root, "eve").await;
    let setup = "create table member (who name); create table paper (body text); grant select on member, paper to eve;
        alter table paper enable row level security; create policy p on paper using (current_user in (table member));
        create view mine as select body from paper, member where who = current_user; grant select on mine to eve;
        create function papers() returns setof text language sql stable security definer
            as 'select body from paper, member where who = session_user';
        create function within() returns setof text language plpgsql stable as 'begin return query table paper; end'";
    run(&mut root, setup).await;
    run(&mut root, "insert into member values ('eve'); insert into paper values ('old')").await;
    run(&mut eve, "set read_staleness = 'max 1h'").await;
    let queries =
        ["table paper", "table mine", "select papers()", "select within()", "select * from within()"];
    for query in queries {
        assert_eq!(rows(&mut eve, query).await, ["old"], "{query}");
    }
    run(&mut root, "delete from member").await;
    for query in queries {
        assert_eq!(rows(&mut eve, query).await, [""; 0], "{query}");
    }
}
