//! M-2 on pairs of an everyday transaction and a change, at a seeded level and point of the transaction. The rows must
//! be those that the transaction and then the change give alone. `MERIDIAN_SEEDS` sets the number of rounds.

use std::time::Duration;

use meridian_services::planted::Bug;
use meridian_types::Gate;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

use super::{LEVELS, finds, open, run, until};
use crate::World;
use meridian_session::Session;

const PLAIN: &str = "create table t (id int primary key, a int, b text, spare int, doc text)";
const PARTITIONED: &str =
    "create table t (id int primary key, a int, b text, spare int, doc text) partition by range (id);
    create table low partition of t for values from (0) to (4); create table high partition of t default";
const PUBLISHED: &str = "create table t (id int primary key, a int, b text, spare int, doc text); create publication p for table t";
const ROWS: &str =
    "create index old on t (b); insert into t select g, g * 10, 'b' || g from generate_series(1, 6) g;
    create table c (id int primary key, t int references t deferrable initially deferred, u int);
    insert into c values (1, 1, 1)";

const TRANSACTIONS: [&[&str]; 11] = [
    &["insert into t (id, a, b) values (7, 70, 'new')", "select a from t where id = 7"],
    &["select a from t where id = 2 for update", "update t set a = 21, b = 'saved' where id = 2"],
    &[
        "update t set a = 31 where id = 3",
        "update t set a = 30 where id = 4",
        "select count(*) from t where a = 30",
    ],
    &["delete from t where id = 5", "insert into t (id, a, b) values (8, 50, 'b5')"],
    &["update t set id = 9 where id = 2", "update t set a = a + 1 where id > 4"],
    &[
        "insert into t (id, a, b) values (6, 1, '') on conflict (id) do update set a = 61",
        "delete from t where b = 'b4'",
    ],
    &[
        "update t set a = 22 where id = 2",
        "savepoint s",
        "update t set a = 23 where id = 2",
        "delete from t where id = 3",
        "rollback to s",
        "insert into t (id, a, b) values (7, 23, 'later')",
    ],
    &["insert into c values (2, 7, 2)", "insert into t (id, a, b) values (7, 70, 'parent')"],
    &["update t set a = 11 where id = 1", "declare k cursor for select id from t", "fetch k", "fetch all k"],
    &[
        "insert into c values (2, 2, 3)",
        "update t set doc = repeat('large', 20000) || id, a = 41 where id = 4",
    ],
    &["update t set a = 32 where id = 3", "prepare transaction 'p'"],
];

/// A change, and whether it moves the rows to another storage.
const CHANGES: [(&str, bool); 15] = [
    ("create index on t (a)", false),
    ("create unique index on t (id, a) where a > 25", false),
    ("begin; create index on t ((a + 1)); alter table t add check (a > 0); commit", false),
    ("begin; alter table t add unique (a, id); commit", false),
    ("alter table t alter a set not null", false),
    ("alter table t add d int not null default 4", false),
    ("begin; alter table t add d int default 4; create index on t (d); commit", false),
    ("alter table t drop spare", false),
    ("alter table t rename spare to other", false),
    ("alter table t alter id type bigint", false),
    ("alter table c add foreign key (u) references t", false),
    ("begin; alter table c add foreign key (u) references t; commit", false),
    ("drop index old", false),
    ("alter table t alter a type numeric", true),
    ("alter table t add g int generated always as (a * 2) stored", true),
];

#[derive(Clone, Copy, Debug)]
struct Case {
    gate: Gate,
    table: &'static str,
    level: &'static str,
    statements: &'static [&'static str],
    change: &'static str,
    moves_rows: bool,
    /// The change begins after so many statements.
    point: usize,
    /// The pause between later statements while the change runs. With `None` the change ends first, unless it waits.
    pause: Option<Duration>,
}

impl Case {
    fn is_prepared(&self) -> bool {
        self.statements.last().is_some_and(|last| last.starts_with("prepare"))
    }

    /// `true` for the retries that docs/develop/schema-changes.md names.
    fn may_be_retried(&self) -> bool {
        // The in-memory store wounds at every level, so a PREPARE takes the claims away from a younger block.
        let is_block = self.change.starts_with("begin") || self.table == PARTITIONED;
        (self.is_prepared() && is_block && self.pause.is_some())
            || (self.moves_rows && self.level != LEVELS[0])
            || (self.change.starts_with("drop index") && self.level == LEVELS[2])
    }

    /// `true` if the change waits for the transaction (M-5).
    fn waits(&self) -> bool {
        self.gate == Gate::Migrations5
            && (["add d", "add g", "spare"].iter().any(|words| self.change.contains(words))
                || (self.moves_rows && self.table == PARTITIONED))
    }

    /// `true` if PREPARE waits for the claims of a block, while that waits for the transaction.
    fn is_deadlocked(&self) -> bool {
        self.is_prepared() && self.waits() && (self.change.starts_with("begin") || self.table == PARTITIONED)
    }

    /// The change goes ahead. The transaction gets 40001, and succeeds when its client runs it again. The lone changes of
    /// a partitioned table may give way instead; `sql-tests` has their outcomes on the real store.
    async fn check_deadlock(&self, world: &World, tool: &mut Session, app: &mut Session) {
        let mut watcher = open(world, 3).await;
        let prepare = async {
            match self.table {
                PARTITIONED => tokio::time::sleep(Duration::from_millis(30)).await,
                _ => until(&mut watcher, "select pg_blocking_pids(1)", "{2}").await,
            }
            let out = crate::run_block(app, self.statements[self.point]).await;
            let is_lost = out.starts_with("ERROR 40001");
            assert!(is_lost || (self.table == PARTITIONED && !out.contains("ERROR")), "{self:?}: {out}");
            if !is_lost {
                self.run_rest(app, self.point + 1, None).await;
            }
            is_lost
        };
        if tokio::join!(run(tool, self.change), prepare).1 {
            run(app, "begin").await;
            self.run_rest(app, 0, None).await;
        }
    }

    async fn world(&self) -> (World, Session, Session) {
        // PREPARE TRANSACTION needs a node that knows the cluster's version.
        let world = crate::merging::node(World::at(self.gate).await.kv, crate::merging::AUTHORED).await;
        let (mut tool, mut app) = (open(&world, 1).await, open(&world, 2).await);
        run(&mut tool, self.table).await;
        run(&mut tool, ROWS).await;
        if !self.may_be_retried() {
            run(&mut app, "set transparent_retries = off").await;
        }
        run(&mut app, &format!("begin isolation level {}", self.level)).await;
        (world, tool, app)
    }

    async fn run_rest(&self, app: &mut Session, from: usize, pause: Option<Duration>) {
        let end = if self.is_prepared() { "commit prepared 'p'" } else { "commit" };
        for statement in self.statements[from..].iter().chain([&end]) {
            if let Some(pause) = pause {
                tokio::time::sleep(pause).await;
            }
            run(app, statement).await;
        }
    }

    async fn check(&self) {
        println!("{self:?}");
        let (_world, mut tool, mut app) = self.world().await;
        self.run_rest(&mut app, 0, None).await;
        run(&mut tool, self.change).await;
        let expected = state(&mut tool).await;

        let (world, mut tool, mut app) = self.world().await;
        for statement in &self.statements[..self.point] {
            run(&mut app, statement).await;
        }
        if self.is_deadlocked() {
            self.check_deadlock(&world, &mut tool, &mut app).await;
        } else if let Some(pause) = self.pause.or(self.waits().then_some(Duration::from_millis(30))) {
            tokio::join!(run(&mut tool, self.change), self.run_rest(&mut app, self.point, Some(pause)));
        } else {
            run(&mut tool, self.change).await;
            self.run_rest(&mut app, self.point, None).await;
        }
        assert_eq!(state(&mut tool).await, expected, "{self:?}");
    }
}

/// The rows, and the verdict on each table's indexes.
async fn state(session: &mut Session) -> String {
    let queries = "select md5(t::text) from t order by id; select * from c order by id;
        select relname, meridian.check_table(relname::text) from pg_class
        where relkind = 'r' and relnamespace = 'public'::regnamespace order by 1";
    run(session, queries).await
}

/// The pairs of every third change, from `first` on.
async fn check_pairs(first: usize) {
    let seeds: u64 = std::env::var("MERIDIAN_SEEDS").map_or(1, |seeds| seeds.parse().unwrap());
    for seed in 0..seeds {
        let mut rng = StdRng::seed_from_u64(3 * seed + first as u64);
        for (change, moves_rows) in CHANGES.into_iter().skip(first).step_by(3) {
            for statements in TRANSACTIONS {
                // A prepared transaction makes the change wait.
                let last = statements.iter().filter(|statement| !statement.starts_with("prepare")).count();
                let case = Case {
                    gate: if rng.random_bool(0.3) { Gate::Migrations4 } else { Gate::Migrations5 },
                    table: [PLAIN, PLAIN, PARTITIONED, PUBLISHED][rng.random_range(0..4)],
                    level: LEVELS[[0, 0, 1, 2][rng.random_range(0..4)]],
                    statements,
                    change,
                    moves_rows,
                    point: rng.random_range(1..=last),
                    pause: rng.random_bool(0.5).then(|| Duration::from_millis(rng.random_range(0..20))),
                };
                // The type of a partition key cannot change.
                let is_refused = case.table == PARTITIONED && change.contains("bigint");
                Case { table: if is_refused { PLAIN } else { case.table }, ..case }.check().await;
            }
        }
    }
}

#[tokio::test]
async fn transactions_outlive_the_first_third_of_the_changes() {
    check_pairs(0).await;
}

#[tokio::test]
async fn transactions_outlive_the_second_third_of_the_changes() {
    check_pairs(1).await;
}

#[tokio::test]
async fn transactions_outlive_the_last_third_of_the_changes() {
    check_pairs(2).await;
}

/// The seeds above draw only some of these.
#[tokio::test]
async fn prepare_meets_each_change_that_waits_for_its_writes() {
    let statements = TRANSACTIONS[TRANSACTIONS.len() - 1];
    for (change, moves_rows) in CHANGES {
        let (gate, table, level) = (Gate::Migrations5, PLAIN, LEVELS[0]);
        let case = Case { gate, table, level, statements, change, moves_rows, point: 1, pause: None };
        assert!(case.is_prepared());
        if case.waits() {
            case.check().await;
        }
    }
}

#[tokio::test]
async fn rows_that_get_no_new_entries_are_found() {
    let (statements, change) = (TRANSACTIONS[0], CHANGES[0].0);
    let case = Case {
        gate: Gate::Migrations5,
        table: PLAIN,
        level: LEVELS[0],
        statements,
        change,
        moves_rows: false,
        point: 1,
        pause: None,
    };
    case.check().await;
    assert!(finds(Bug::RowsAreNotCarried, case.check()).await);
}
