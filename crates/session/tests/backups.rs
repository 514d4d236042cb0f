//! Backups and restores over the store in memory.

use std::path::{Path, PathBuf};

use super::{World, run_block};
use meridian_session::Session;
use meridian_session::SessionParams;

/// A folder for one test, which goes with it.
pub(super) struct Place(PathBuf);

impl Place {
    pub(super) fn new(name: &str) -> Place {
        let path = std::env::temp_dir().join(format!("meridian-{name}-{}", std::process::id()));
        let _ = std::fs::remove_dir_all(&path);
        std::fs::create_dir_all(&path).unwrap();
        Place(path)
    }

    pub(super) fn url(&self) -> String {
        format!("'file://{}'", self.0.display())
    }

    pub(super) fn path(&self) -> &Path {
        &self.0
    }

    /// Writes the master key with this number into the folder, and returns its quoted URL.
    pub(super) fn key(&self, number: u8) -> String {
        let path = self.0.join(format!("{number}.key"));
        std::fs::write(&path, format!("{number:064}")).unwrap();
        format!("'file://{}'", path.display())
    }

    /// The files of rows, oldest backup first.
    pub(super) fn files(&self) -> Vec<PathBuf> {
        let below = |folder: PathBuf| std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
        let backups = below(self.0.clone()).flat_map(below);
        let mut files: Vec<PathBuf> = backups.flat_map(below).collect();
        files.retain(|path| path.file_name().unwrap().to_str().unwrap().starts_with("rows-"));
        files.sort();
        files
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.0);
    }
}

pub(super) async fn run(session: &mut Session, sql: &str) -> String {
    let out = run_block(session, sql).await;
    assert!(!out.contains("ERROR"), "{sql}: {out}");
    out
}

pub(super) async fn in_database(world: &World, database: &str) -> Session {
    let params = SessionParams { user: "root".into(), database: database.into(), ..SessionParams::default() };
    world.factory.open(params).await.unwrap()
}

const SCHEMA: &str = "
    create schema app;
    create type app.mood as enum ('sad', 'ok', 'happy');
    create domain app.score as int check (value >= 0);
    create sequence numbers increment 5;
    create function app.twice(n int) returns int language sql immutable as 'select n * 2';
    create table app.owners (id serial primary key, name text not null unique, feels app.mood default 'ok');
    create table app.pets (id int primary key generated always as identity, owner int references app.owners on delete cascade,
        n bigint default nextval('numbers'), score app.score, moods app.mood[]);
    create index on app.pets (owner) include (score) where score > 1;
    create index pets_twice on app.pets ((score * 2));
    create view app.happy as select o.name, p.n from app.owners o join app.pets p on p.owner = o.id where o.feels = 'happy';
    create function app.note() returns trigger language plpgsql as $$ begin new.score := new.score + 1; return new; end $$;
    create trigger note before insert on app.pets for each row execute function app.note();
    create table events (day date, what text) partition by range (day);
    create table events_24 partition of events for values from ('2024-01-01') to ('2025-01-01');
    create table events_rest partition of events default;
    comment on table app.pets is 'with fur';
    comment on column app.pets.n is 'a number';
    insert into app.owners (name, feels) values ('ann', 'happy'), ('bob', 'sad'), ('cy', null);
    insert into app.pets (owner, score, moods) values (1, 3, '{sad,ok}'), (1, 0, null), (2, 7, '{happy}');
    insert into events values ('2024-05-05', 'spring'), ('2030-01-01', 'later')";

/// What there is, in a form that does not depend on numbers.
const LOOK: &[&str] = &[
    "select * from app.owners order by id",
    "select * from app.pets order by id",
    "select * from app.happy order by n",
    "select tableoid::regclass, * from events order by day",
    "select name from app.owners where name = 'ann'",
    "select id, app.twice(id) from app.pets where score * 2 = 8",
    "select indexdef from pg_indexes where schemaname in ('app', 'public') order by 1",
    "select conname, pg_get_constraintdef(oid) from pg_constraint where conrelid = 'app.pets'::regclass order by 1",
    "select pg_get_viewdef('app.happy')",
    "select obj_description('app.pets'::regclass), col_description('app.pets'::regclass, 3)",
    "select tgname, pg_get_triggerdef(oid) from pg_trigger where not tgisinternal",
    "select meridian.check_table('app.pets')",
];

/// What the sequence has given last.
async fn given(session: &mut Session) -> i64 {
    let seen = run(session, "select last_value from numbers").await;
    seen.lines().nth(1).unwrap().parse().unwrap()
}

async fn look(session: &mut Session) -> Vec<String> {
    let mut seen = Vec::new();
    for sql in LOOK {
        seen.push(run(session, sql).await);
    }
    seen
}

#[tokio::test]
async fn a_database_is_restored_to_each_moment_of_its_chain() {
    let (world, place) = (World::new().await, Place::new("backup-chain"));
    world.kv.set_page_rows(2);
    let mut session = world.session().await;
    run(&mut session, SCHEMA).await;
    let backup = format!("backup database defaultdb into {}", place.url());
    let mut moments = Vec::new();
    let changes = [
        "select 1",
        "delete from app.pets where id = 2; update app.owners set name = 'dan' where id = 2; truncate events",
        "insert into app.pets (owner, score) values (3, 5); alter table app.owners add column age int default 7",
    ];
    for (change, kind) in changes.into_iter().zip(["full", "incremental", "incremental"]) {
        run(&mut session, change).await;
        let made = run(&mut session, &backup).await;
        assert!(made.contains(&format!("| {kind} |")), "{made}");
        let row = made.lines().nth(1).unwrap().to_owned();
        let moment = row.split(" | ").nth(2).unwrap().to_owned();
        moments.push((moment, look(&mut session).await, given(&mut session).await));
    }
    run(&mut session, "drop schema app cascade; drop table events").await;
    for (n, (moment, expected, last)) in moments.iter().enumerate() {
        // Without a moment it is the last one.
        let is_last = n + 1 == moments.len();
        let at = if is_last { String::new() } else { format!("as of system time '{moment}'") };
        let restore = format!("restore database defaultdb from {} {at} into copy{n}", place.url());
        run(&mut session, &restore).await;
        let mut copy = in_database(&world, &format!("copy{n}")).await;
        assert_eq!(look(&mut copy).await, *expected, "{restore}");
        assert!(given(&mut copy).await >= *last, "no value is given twice");
        // What was restored is used like anything else.
        run(
            &mut copy,
            "insert into app.pets (owner, score) values (1, 1); delete from app.owners where id = 1",
        )
        .await;
        run(&mut copy, "select meridian.check_table('app.pets')").await;
    }
    let listed = run(&mut session, &format!("show backups in {}", place.url())).await;
    assert_eq!(listed.matches("| database defaultdb |").count(), 3, "{listed}");
    let shown = run(&mut session, &format!("show backup in {}", place.url())).await;
    assert!(shown.contains("table | defaultdb.app.pets | root | 3"), "{shown}");
    assert!(shown.contains("view | defaultdb.app.happy | root"), "{shown}");
}

#[tokio::test]
async fn every_moment_between_two_backups_is_restored() {
    let (world, place) = (World::new().await, Place::new("backup-between"));
    world.kv.set_page_rows(2);
    let mut session = world.session().await;
    run(
        &mut session,
        "create table t (a serial primary key, b text unique); insert into t (b) values ('x'), ('y')",
    )
    .await;
    let backup = format!("backup database defaultdb into {}", place.url());
    run(&mut session, &backup).await;
    let looks = [
        "select * from t order by a",
        "select * from brief order by 1",
        "select * from kid order by 1, 2",
        "select indexdef from pg_indexes where schemaname = 'public' order by 1",
        "select last_value from t_a_seq",
    ];
    let look = async |session: &mut Session| {
        let mut seen = Vec::new();
        for sql in looks {
            seen.push(run_block(session, sql).await);
        }
        seen
    };
    let mut moments = Vec::new();
    for change in [
        "update t set b = 'z' where a = 1",
        "update t set b = 'x' where a = 1; delete from t where a = 2",
        "select setval('t_a_seq', 500); insert into t values (2, 'back')",
        "create table brief as select g as n from generate_series(1, 5) g",
        "delete from brief where n > 3",
        "alter table brief alter n type text",
        "insert into brief values ('six')",
        "drop table brief",
        &backup,
        "create table kid (a int, k int, primary key (a, k)) interleave in parent t; insert into kid values (1, 1)",
        "drop table kid",
        "alter table t add c int default 3; create index on t (c)",
        "truncate t restart identity",
        "drop table t",
    ] {
        run(&mut session, change).await;
        let now = world.factory.services().kv.now().unwrap().latest();
        moments.push((change.to_owned(), now, look(&mut session).await));
    }
    run(&mut session, &backup).await;
    for (n, (change, moment, expected)) in moments.iter().enumerate() {
        let at = format!("as of system time '{}'", moment.as_nanos());
        let made =
            run(&mut session, &format!("restore database defaultdb from {} {at} into copy{n}", place.url()))
                .await;
        assert!(!made.contains("no backup covers"), "{made}");
        let mut copy = in_database(&world, &format!("copy{n}")).await;
        assert_eq!(look(&mut copy).await, *expected, "after {change}");
    }
    let (_, moment, _) = &moments[4];
    let at = format!("as of system time '{}'", moment.as_nanos());
    let shown = run(&mut session, &format!("show backup in {} {at}", place.url())).await;
    assert!(shown.contains("table | defaultdb.public.brief"), "{shown}");

    // The history is checked like the rows.
    let second = place.files()[1].clone();
    for name in ["versions-000001", "first-000001", "catalog-000001", "counters-000001"] {
        let file = second.with_file_name(name);
        let whole = std::fs::read(&file).unwrap();
        let mut damaged = whole.clone();
        damaged[30] ^= 1;
        std::fs::write(&file, damaged).unwrap();
        let refused = run_block(&mut session, &format!("check backup in {} {at}", place.url())).await;
        assert!(refused.contains("ERROR XX001") && refused.contains(name), "{refused}");
        std::fs::write(&file, whole).unwrap();
    }
}

#[tokio::test]
async fn a_table_comes_back_under_another_name_and_damage_is_named() {
    let (world, place) = (World::new().await, Place::new("backup-table"));
    let mut session = world.session().await;
    run(&mut session, "create table kinds (k text primary key); insert into kinds values ('a')").await;
    let create = "create table t (a int primary key, b text unique, k text references kinds, s serial)";
    run(&mut session, create).await;
    run(&mut session, "insert into t select g, 'b' || g, 'a' from generate_series(1, 500) g").await;
    run(&mut session, &format!("backup table t into {}", place.url())).await;
    run(&mut session, "delete from t where a > 3").await;
    let restore = format!("restore table t from {}", place.url());
    let taken = run_block(&mut session, &restore).await;
    assert!(taken.contains("relation \"t\" already exists"), "{taken}");
    let made = run(&mut session, &format!("{restore} into old")).await;
    assert!(made.contains("foreign key \"t_k_fkey\" of table \"t\" is not valid yet"), "{made}");
    let refused = run_block(&mut session, "delete from kinds").await;
    assert!(refused.contains("violates foreign key constraint"), "{refused}");
    run(&mut session, "alter table old validate constraint t_k_fkey").await;
    assert!(
        run(&mut session, "select count(*), sum(a), count(distinct b), max(s) from old")
            .await
            .contains("500 | 125250 | 500 | 500")
    );
    run(&mut session, "insert into old (a, b) values (0, 'new')").await;
    assert!(run(&mut session, "select s from old where a = 0").await.contains("501"));
    let names =
        run(&mut session, "select indexname from pg_indexes where tablename = 'old' order by 1").await;
    assert!(names.contains("old_b_key\nold_pkey"), "{names}");
    let check = format!("check backup in {}", place.url());
    run(&mut session, &check).await;
    let file = place.files().pop().unwrap();
    let mut bytes = std::fs::read(&file).unwrap();
    bytes[100] ^= 1;
    std::fs::write(&file, bytes).unwrap();
    let text = format!("\"{}\" is damaged", file.display());
    for sql in [check, format!("{restore} into again")] {
        let refused = run_block(&mut session, &sql).await;
        assert!(refused.contains("ERROR XX001") && refused.contains(&text), "{refused}");
    }
    assert!(run_block(&mut session, "select * from again").await.contains("does not exist"));
}

#[tokio::test]
async fn a_dropped_table_comes_back_with_its_last_rows() {
    let world = World::new().await;
    let mut session = world.session().await;
    run(&mut session, "create table t (a serial primary key, b text unique)").await;
    run(&mut session, "insert into t (b) select 'b' || g from generate_series(1, 100) g").await;
    run(&mut session, "delete from t where a % 2 = 0").await;
    run(&mut session, "drop table t").await;
    super::jobs::settle(&world).await;
    run(&mut session, "undrop table t").await;
    assert!(run(&mut session, "select count(*), sum(a) from t where b > 'b0'").await.contains("50 | 2500"));
    assert!(run(&mut session, "insert into t (b) values ('new') returning a").await.contains("101"));
    let taken = run_block(&mut session, "undrop table t").await;
    assert!(taken.contains("relation \"t\" already exists"), "{taken}");
    run(&mut session, "undrop table t into u").await;
    assert!(run_block(&mut session, "undrop table none").await.contains("ERROR 42P01"));
    let moment = run(&mut session, "select now()::text").await;
    run(&mut session, "truncate t").await;
    let moment = moment.lines().nth(1).unwrap();
    let restore = format!("restore table t from system as of system time '{moment}' into before");
    run(&mut session, &restore).await;
    assert!(run(&mut session, "select count(*) from before").await.contains("51"));
}

#[tokio::test]
async fn a_schedule_makes_backups_until_it_is_dropped() {
    let (world, place) = (World::new().await, Place::new("backup-schedule"));
    let mut session = world.session().await;
    run(&mut session, "create table t (a int primary key); insert into t values (1)").await;
    let create = format!(
        "create schedule nightly for backup table t into {} every '1 day' keep '30 days'",
        place.url()
    );
    run(&mut session, &create).await;
    assert!(run_block(&mut session, &create).await.contains("already exists"));
    let services = world.factory.services().job_services().unwrap();
    let adopted = services.adopt_jobs(1).await.unwrap();
    assert_eq!(adopted.len(), 1);
    for job in adopted {
        meridian_background::run_adopted(world.factory.clone(), services.clone(), job).await;
    }
    assert!(services.adopt_jobs(1).await.unwrap().is_empty(), "the next one is made tomorrow");
    let shown = run(&mut session, "show schedules").await;
    assert!(
        shown.contains("nightly | BACKUP TABLE t INTO 'file://") && shown.contains("| queued |"),
        "{shown}"
    );
    assert!(shown.contains("| NULL\n"), "{shown}");
    assert_eq!(place.files().len(), 1);
    run(&mut session, "drop schedule nightly").await;
    assert!(run_block(&mut session, "drop schedule nightly").await.contains("does not exist"));
}

#[tokio::test]
async fn a_cluster_goes_into_an_empty_one() {
    let (world, place) = (World::new().await, Place::new("backup-cluster"));
    let mut session = world.session().await;
    run(&mut session, SCHEMA).await;
    run(&mut session, "create role reader; create role writer password 'pw' in role reader").await;
    run(&mut session, "create database other").await;
    run(&mut session, "grant usage on schema app to reader; grant select on app.owners to reader").await;
    run(&mut session, "alter table app.pets owner to writer").await;
    let expected = look(&mut session).await;
    run(&mut session, &format!("backup into {}", place.url())).await;
    let again = run_block(&mut session, &format!("restore from {}", place.url())).await;
    assert!(again.contains("database \"defaultdb\" already exists, and is not empty"), "{again}");
    let empty = World::new().await;
    let mut session = empty.session().await;
    run(&mut session, &format!("restore from {}", place.url())).await;
    assert_eq!(look(&mut session).await, expected);
    let rights = "select has_table_privilege('writer', 'app.owners', 'select'), tableowner from pg_tables \
                  where tablename = 'pets'";
    assert!(run(&mut session, rights).await.contains("t | writer"));
    in_database(&empty, "other").await;
    // Another cluster does not go on with this one's chain.
    let made = run(&mut session, &format!("backup into {}", place.url())).await;
    assert!(made.contains("| full |"), "{made}");
    let third = World::new().await;
    let out = run(&mut third.session().await, &format!("restore from {}", place.url())).await;
    assert!(out.contains("is of another cluster than the earlier backup"), "{out}");
}

#[tokio::test]
async fn what_can_not_be_done_is_said() {
    let (world, place) = (World::new().await, Place::new("backup-refusals"));
    let mut session = world.session().await;
    run(&mut session, "create table t (a int primary key); create role alice").await;
    let url = place.url();
    for (sql, error) in [
        ("backup into '/tmp'".to_owned(), "22023"),
        ("backup into 'file:///no/such/folder'".to_owned(), "58P01"),
        ("backup into 'ftp://host/x'".to_owned(), "0A000"),
        ("backup into 's3://key:secret@bucket/x'".to_owned(), "22023"),
        (format!("backup table none into {url}"), "42P01"),
        (format!("backup database none into {url}"), "3D000"),
        (format!("restore from {url}"), "42704"),
        (format!("begin; backup into {url}"), "25001"),
        ("backup".to_owned(), "42601"),
        ("rollback".to_owned(), ""),
        ("set role alice".to_owned(), ""),
        (format!("backup into {url}"), "42501"),
        (format!("restore from {url}"), "42501"),
    ] {
        let out = run_block(&mut session, &sql).await;
        assert!(error.is_empty() || out.contains(&format!("ERROR {error}")), "{sql}: {out}");
    }
    run(&mut session, "reset role; grant pg_read_all_data, pg_write_server_files to alice; set role alice")
        .await;
    run(&mut session, &format!("backup table t into {url}")).await;
}
