//! M-5: changes and table locks wait for open writers, and no answered write crosses them
//! (docs/decisions/0118).

use meridian_services::planted::Bug;
use meridian_session::Session;

use super::{FILL, LEVELS, begun, finds, open, run, until, value};
use crate::{World, run_block};

const INSERT: &str = "insert into t (id, a) values (4, 7)";
const HUNDREDFOLD: &str = "alter table t alter a type int using a * 100";
const TOOL_WAITS: &str = "select pg_blocking_pids(1)";

/// The tool's session, and the application's in a transaction that has run `work`. Both have transparent retries.
async fn beside(level: &str, objects: &str, work: &str) -> (World, Session, Session) {
    let (world, mut tool, mut app) = begun(level, "commit; reset transparent_retries").await;
    run(&mut tool, objects).await;
    run(&mut app, &format!("begin isolation level {level}")).await;
    run(&mut app, work).await;
    (world, tool, app)
}

/// Runs the transactions of a recipe, which must wait for the application's commit and stop no other writer meanwhile.
async fn migrate(world: &World, tool: &mut Session, app: &mut Session, recipe: &str) {
    let mut other = open(world, 3).await;
    let mut steps = std::pin::pin!(async {
        for step in recipe.split(" / ") {
            run(tool, step).await;
        }
    });
    let commit = async {
        until(&mut other, TOOL_WAITS, "{2}").await;
        run(&mut other, "begin; update t set a = a where id = 3; commit").await;
    };
    tokio::select! {
        () = &mut steps => panic!("{recipe} has not waited"),
        () = commit => {}
    }
    tokio::join!(run(app, "commit"), steps);
}

const PARTITIONS: &str = "create table p (id int primary key, a int) partition by range (id);
    create table low partition of p for values from (0) to (9)";

/// Objects, the open write, a recipe, and a query that must give 7.
const RECIPES: [(&str, &str, &str, &str); 10] = [
    (
        "",
        INSERT,
        "alter table t rename to old; create table t (like old) / insert into t table old",
        "select max(a) from t",
    ),
    (
        "",
        INSERT,
        "alter table t add b int / update t set b = a / alter table t drop a",
        "select max(b) from t",
    ),
    (
        "",
        INSERT,
        "alter table t rename a to b; alter table t add a int / update t set a = b",
        "select max(a) from t",
    ),
    ("", INSERT, HUNDREDFOLD, "select max(a) / 100 from t"),
    ("", INSERT, "alter table t add b int; update t set b = a; alter table t drop a", "select max(b) from t"),
    (
        "",
        "insert into log values (7)",
        "lock log in share mode; create table copy as table log",
        "select max(a) from copy",
    ),
    ("", "insert into log values (1)", "truncate log", "select 7 + count(*) from log"),
    (
        "create view v as select a from log; create table next (a int)",
        "insert into v values (7)",
        "create or replace view v as table next / insert into next table log",
        "select max(a) from v",
    ),
    (
        "create function put() returns void language plpgsql as $$ begin execute 'insert into l' || 'og values (7)'; end $$",
        "select put()",
        "alter table log add b int / update log set b = a",
        "select max(b) from log",
    ),
    (
        PARTITIONS,
        "insert into p values (1, 7)",
        "create table high partition of p for values from (9) to (99)",
        "select a from p",
    ),
];

async fn check_recipe(level: &str, (objects, work, recipe, query): (&str, &str, &str, &str)) {
    let (world, mut tool, mut app) = beside(level, objects, work).await;
    migrate(&world, &mut tool, &mut app, recipe).await;
    assert_eq!(value(&mut tool, query).await, "7", "{level}: {recipe}");
}

#[tokio::test]
async fn recipes_keep_the_row_of_an_open_writer() {
    for level in LEVELS {
        for recipe in RECIPES {
            check_recipe(level, recipe).await;
        }
    }
    assert!(finds(Bug::WritersAreNotListed, check_recipe(LEVELS[0], RECIPES[0])).await);
}

#[tokio::test]
async fn no_change_waits_for_a_reader_and_no_harmless_one_for_a_writer() {
    let attach = "create table high (like p including all); alter table p attach partition high for values from (9) to (99)";
    for (work, change) in [
        ("insert into log select a from t", "alter table t add b int"),
        ("insert into log select a from p", "create table high partition of p for values from (9) to (99)"),
        ("insert into p values (1, 7)", attach),
        (INSERT, "create table heir () inherits (t)"),
        (INSERT, "create unique index on t (a); alter table t add check (a > 0), alter id type bigint"),
        (INSERT, "comment on table t is 'said'; grant select on t to public"),
    ] {
        let (_world, mut tool, mut app) = beside(LEVELS[0], PARTITIONS, work).await;
        run(&mut tool, "set lock_timeout = '5s'").await;
        run(&mut tool, change).await;
        run(&mut app, "set transparent_retries = off").await;
        run(&mut app, "commit").await;
    }
}

/// A default passes over the writer after `lock_timeout`. A replay would give its row the default, behind the backfill.
async fn pass_over_a_writer(level: &str) {
    let (_world, mut tool, mut app) = beside(level, "set lock_timeout = '1ms'", INSERT).await;
    assert!(run_block(&mut tool, "alter table t add b int").await.contains("55P03"));
    run(&mut tool, "alter table t alter a set default 5").await;
    let told = run_block(&mut app, "commit").await;
    assert!(told.contains("40001") && told.contains("could not wait"), "{level}: {told}");
}

#[tokio::test]
async fn an_answered_write_crosses_no_barrier() {
    for level in LEVELS {
        pass_over_a_writer(level).await;
    }
    assert!(finds(Bug::BarrierIsCrossed, pass_over_a_writer(LEVELS[0])).await);
}

#[tokio::test]
async fn a_later_write_of_an_older_transaction_goes_by_the_new_schema() {
    let objects = format!(
        "{FILL}; create trigger fill before insert on t for each row execute function fill();
        create table c (t int constraint k references t on delete cascade); insert into c values (1)"
    );
    let replace = FILL.replace("create", "create or replace").replace('5', "6");
    for level in LEVELS {
        for (change, write, query, wanted) in [
            ("alter table c drop constraint k", "delete from t where id = 1", "select count(*) from c", "1"),
            (&*replace, INSERT, "select a from t where id = 4", "6"),
            ("alter table t rename to old; create table t (like old)", INSERT, "select max(a) from t", "7"),
            ("alter table t add b int default 8", INSERT, "select b from t where id = 4", "8"),
        ] {
            let (_world, mut tool, mut app) = beside(level, &objects, "table log").await;
            run(&mut tool, change).await;
            run(&mut app, write).await;
            run(&mut app, "commit").await;
            assert_eq!(value(&mut tool, query).await, wanted, "{level}: {change}");
        }
    }
}

#[tokio::test]
async fn a_value_that_was_read_before_a_conversion_is_not_written_after_it() {
    for level in LEVELS {
        let (_world, mut tool, mut app) = beside(level, "", "select a from t where id = 1").await;
        run(&mut tool, HUNDREDFOLD).await;
        let told = run_block(&mut app, "update t set a = 2 where id = 1; commit").await;
        assert!(told.contains("40001"), "{level}: {told}");
    }
}

#[tokio::test]
async fn a_write_that_waits_for_a_block_runs_after_it() {
    let trigger =
        format!("{FILL}; create trigger fill before insert on log for each row execute function fill()");
    let replace = FILL.replace("create", "create or replace").replace('5', "6");
    for level in LEVELS {
        let (world, mut tool, mut app) = beside(level, &trigger, "table t").await;
        run(&mut tool, &format!("begin; lock log in share row exclusive mode; {replace}")).await;
        let commit = async {
            until(&mut open(&world, 3).await, "select pg_blocking_pids(2)", "{1}").await;
            run(&mut tool, "commit").await;
        };
        tokio::join!(run(&mut app, "insert into log values (1); commit"), commit);
        assert_eq!(value(&mut tool, "table log").await, "6", "{level}");
    }
}

#[tokio::test]
async fn a_block_stops_writers_that_could_not_follow_it() {
    let objects = "create type e as enum ('old'); create domain d as e; alter table t add e d default 'old', add n serial;
        create function ok(int) returns bool immutable language plpgsql as 'begin return true; end';
        alter table t add constraint c check (ok(a))";
    for block in [
        "alter table t alter n drop default; select nextval('t_n_seq')",
        "alter table t alter n drop default; select last_value from t_n_seq",
        "alter type e rename value 'old' to 'new'; alter table t alter e drop default, alter e type text",
        "alter table t drop constraint c;
        create or replace function ok(int) returns bool immutable language plpgsql as 'begin return $1 < 7; end';
        alter table t add constraint c check (ok(a))",
    ] {
        let (_world, mut tool, mut app) = beside(LEVELS[0], objects, "commit; set lock_timeout = '1ms'").await;
        run(&mut tool, &format!("begin; {block}")).await;
        assert!(run_block(&mut app, INSERT).await.contains("55P03"), "{block}");
    }
}

#[tokio::test]
async fn two_blocks_index_two_tables_in_opposite_orders() {
    let (_world, mut tool, mut app) =
        beside(LEVELS[0], "insert into log values (1)", "create index i on log (a)").await;
    run(&mut tool, "begin isolation level read committed; create index j on t (a)").await;
    tokio::join!(
        run(&mut tool, "create index k on log ((-a)); commit"),
        run(&mut app, "create index l on t ((-a)); commit")
    );
    assert_eq!(
        value(&mut tool, "select meridian.check_table('t') and meridian.check_table('log')").await,
        "t"
    );
}

#[tokio::test]
async fn a_writer_goes_on_to_another_partition_while_a_rewrite_waits() {
    let objects = "create type state as enum ('new'); create table p (id int primary key, s state) partition by list (id);
        create table one partition of p for values in (1); create table two partition of p for values in (2)";
    let rewrite = "alter type state rename value 'new' to 'open'; alter table p alter s type text";
    for (first, second) in [(1, 2), (2, 1)] {
        let insert = |id| format!("insert into p values ({id}, 'new')");
        let (world, mut tool, mut app) = beside(LEVELS[0], objects, &insert(first)).await;
        let mut other = open(&world, 3).await;
        let goes_on = async {
            until(&mut other, TOOL_WAITS, "{2}").await;
            run(&mut app, &insert(second)).await;
            run(&mut app, "commit").await;
        };
        tokio::join!(run(&mut tool, rewrite), goes_on);
        assert_eq!(value(&mut tool, "select count(*) from p where s = 'open'").await, "2");
    }
}

#[tokio::test]
async fn a_commit_waits_within_the_lock_timeout_of_its_change() {
    let routines = "create function widen() returns void language plpgsql set lock_timeout = '1ms'
            as 'begin alter table t add b int; end';
        create procedure widens() language plpgsql set lock_timeout = '1ms' as 'begin alter table t add b int; end'";
    for change in [
        "select widen()",
        "call widens()",
        "begin; set lock_timeout = '1ms'; alter table t add b int; reset lock_timeout; commit",
    ] {
        let (_world, mut tool, mut app) = beside(LEVELS[0], routines, INSERT).await;
        let told = run_block(&mut tool, change).await;
        assert!(told.contains("55P03"), "{change}: {told}");
        run(&mut app, "commit").await;
    }
}
