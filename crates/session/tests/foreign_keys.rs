//! Foreign keys among writers that meet, and under random writes.

use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

use super::jobs::{all, forget_past, keys, settle, table};
use super::{World, run_block};
use meridian_session::Session;

/// Runs what must not fail.
async fn run(session: &mut Session, sql: &str) -> String {
    let out = run_block(session, sql).await;
    assert!(!out.contains("ERROR"), "{sql}: {out}");
    out
}

const ORPHANS: &str =
    "select count(*) from c where p is not null and not exists (select 1 from p where id = c.p)";

#[tokio::test]
async fn of_a_parent_that_goes_and_a_child_that_comes_one_is_refused() {
    let world = World::new().await;
    let (mut a, mut b) = (world.session().await, world.session().await);
    run(&mut a, "create table p (id int primary key)").await;
    run(&mut a, "create table c (id int primary key, p int references p)").await;
    for id in 0..40 {
        run(&mut a, &format!("insert into p values ({id})")).await;
        let (delete, insert) =
            (format!("delete from p where id = {id}"), format!("insert into c values ({id}, {id})"));
        let (deleted, added) = tokio::join!(run_block(&mut a, &delete), run_block(&mut b, &insert));
        assert!(deleted.contains("23503") != added.contains("23503"), "{deleted}{added}");
    }
    assert_eq!(run(&mut a, ORPHANS).await, "[count]\n0\nSELECT 1\n");
}

#[tokio::test]
async fn a_key_that_is_added_among_writers_holds_for_all_rows() {
    let world = World::new().await;
    let (mut a, mut b, mut c) = (world.session().await, world.session().await, world.session().await);
    run(&mut a, "create table p (id int primary key); insert into p select generate_series(1, 200)").await;
    run(&mut a, "create table c (id int primary key, p int)").await;
    let children = async {
        for id in 1..=100 {
            // Refused where the parent is gone and the key is there.
            run_block(&mut b, &format!("insert into c values ({id}, {})", id * 2)).await;
        }
    };
    let parents = async {
        for id in 1..=100 {
            run_block(&mut c, &format!("delete from p where id = {}", 200 - 2 * id + 4)).await;
        }
    };
    let key = async {
        tokio::task::yield_now().await;
        run_block(&mut a, "alter table c add constraint k foreign key (p) references p").await
    };
    let (.., added) = tokio::join!(children, parents, key);
    if !added.contains("ERROR") {
        assert_eq!(run(&mut b, ORPHANS).await, "[count]\n0\nSELECT 1\n");
    }
    run(&mut a, "delete from c where not exists (select 1 from p where id = c.p)").await;
    run(&mut a, "alter table c drop constraint if exists k").await;
    run(&mut a, "alter table c add constraint k foreign key (p) references p").await;
}

/// Tables that refer to each other and to themselves in every way, and writes that mostly break something.
#[tokio::test]
async fn random_writes_leave_no_row_without_parent() {
    let world = World::new().await;
    let mut s = world.session().await;
    run(
        &mut s,
        "create table p (id int primary key, up int references p on delete cascade on update cascade)",
    )
    .await;
    let actions = ["no action", "restrict", "cascade", "set null", "set default"];
    for (at, action) in actions.iter().enumerate() {
        let sql = format!(
            "create table c{at} (id int primary key, p int default 1 references p on delete {action} on update {action}, \
             q int references c{} on delete cascade)",
            at.saturating_sub(1)
        );
        run(&mut s, &sql).await;
    }
    let mut rng = StdRng::seed_from_u64(20);
    let (mut done, mut refused) = (0, 0);
    for _ in 0..600 {
        let (table, a, b) = (rng.random_range(0..6), rng.random_range(0..9), rng.random_range(0..9));
        let c = rng.random_range(0..9);
        let sql = match (table, rng.random_range(0..5)) {
            (5, 0 | 1) => format!("insert into p values ({a}, {b}), ({c}, null) on conflict do nothing"),
            (5, 2) => format!("update p set id = {b} where id = {a}"),
            (5, 3) => format!("update p set up = {b} where id = {a}"),
            (5, _) => format!("delete from p where id = {a}"),
            (n, 0 | 1) => format!("insert into c{n} values ({a}, {b}, null)"),
            (n, 2) => format!("update c{n} set p = {b}, q = {c} where id = {a}"),
            (n, 3) => format!("delete from c{n} where id = {a}"),
            (n, _) => format!("delete from p where id in (select p from c{n} where id < {a})"),
        };
        let out = run_block(&mut s, &sql).await;
        assert!(!out.contains("XX000"), "{sql}: {out}");
        if out.contains("ERROR") {
            refused += 1
        } else {
            done += 1
        }
        let mut orphans = vec![
            "select id from p x where up is not null and not exists \
                                (select 1 from p where id = x.up)"
                .to_owned(),
        ];
        for n in 0..5 {
            for (column, parent) in
                [("p", "p".to_owned()), ("q", format!("c{}", usize::saturating_sub(n, 1)))]
            {
                orphans.push(format!(
                    "select id from c{n} x where {column} is not null and not exists \
                     (select 1 from {parent} where id = x.{column})"
                ));
            }
        }
        let out = run(&mut s, &orphans.join(" union all ")).await;
        assert!(out.ends_with("SELECT 0\n"), "{sql}: {out}");
    }
    assert!(done > 100 && refused > 100, "{done} done, {refused} refused");
}

#[tokio::test]
async fn a_parent_that_is_locked_or_deleted_gets_no_child_by_any_of_its_keys() {
    for parent in [
        "create table p (id int primary key, code int unique)",
        "create table p (id int, code int unique) partition by hash (code);
         create table p0 partition of p for values with (modulus 1, remainder 0)",
    ] {
        let world = World::new().await;
        let (mut a, mut b) = (world.session().await, world.session().await);
        run(&mut a, parent).await;
        run(&mut a, "create table c (code int references p (code)); insert into p values (1, 10), (2, 20)")
            .await;
        run(&mut b, "set lock_timeout = '1ms'").await;
        for (holder, waits) in [
            ("select from p where id = 1 for update", true),
            ("select from p where code = 10 for update", true),
            ("select from p where id + 0 = 1 for update", true),
            ("select from p order by id limit 1 for update skip locked", true),
            ("select from p join (values (1)) v (id) using (id) for update of p", true),
            ("delete from p where id = 1", true),
            ("lock p in exclusive mode", true),
            ("select from p where id = 1 for no key update", false),
            ("select from p where id = 2 for update", false),
        ] {
            run(&mut a, &format!("begin isolation level read committed; {holder}")).await;
            let told = run_block(&mut b, "insert into c values (10)").await;
            assert_eq!(told.contains("55P03"), waits, "{holder}: {told}");
            run(&mut a, "rollback; delete from c").await;
        }
        run(&mut a, "begin; insert into c values (10)").await;
        let free = run(&mut b, "select id from p order by id for update skip locked").await;
        assert_eq!(free, "[id]\n2\nSELECT 1\n");
        assert!(run_block(&mut b, "select from p where id = 1 for update nowait").await.contains("55P03"));
    }
}

#[tokio::test]
async fn a_new_key_skips_the_entries_of_a_parent_that_it_has_found() {
    for block in ["", "begin;"] {
        let world = World::new().await;
        let mut s = world.session().await;
        let tables =
            "create table p (a int, b text, primary key (a, b)); insert into p values (0, 'x'), (1, 'x');
            create table c (id int primary key, b text, a int);
            insert into c select g, 'x', nullif(g % 3, 2) from generate_series(1, 9000) g";
        run(&mut s, tables).await;
        let add = format!("{block} alter table c add constraint k foreign key (a, b) references p");
        run(&mut s, &add).await;
        run(&mut s, "commit").await;
        let job = all(&world).await.pop().unwrap();
        assert_eq!(job.rows_done, 3 * 1024, "a page for each of two parents, and one for NULL");

        run(&mut s, "alter table c drop constraint k").await;
        let told = run_block(&mut s, &format!("{add} match full")).await;
        assert!(told.contains("MATCH FULL"), "{told}");
        for orphan in ["(-1, 'x')", "(0, 'y')", "(1, 'w')", "(7, 'x')"] {
            run(&mut s, "rollback").await;
            run(&mut s, &format!("update c set (a, b) = {orphan} where id = 8000")).await;
            let told = run_block(&mut s, &add).await;
            assert!(told.contains("ERROR 23503"), "{orphan}: {told}");
        }
    }
}

const CHILDREN: &str = "create table p (id int constraint k primary key); insert into p values (1);
    create table c (id int primary key, p int); insert into c select g, 1 from generate_series(1, 3000) g";

#[tokio::test]
async fn a_key_and_its_hidden_index_are_one_job() {
    for (last, state, indexes) in [(1, "succeeded", 1), (9, "failed", 0)] {
        let world = World::new().await;
        let mut s = world.session().await;
        run(&mut s, &format!("{CHILDREN}; update c set p = {last} where id = 3000")).await;
        run(&mut s, "set schema_change_mode = async").await;
        run(&mut s, "alter table c add foreign key (p) references p").await;
        settle(&world).await;
        let listed =
            run(&mut s, "select state from meridian.schema_changes where statement ~ 'foreign'").await;
        assert_eq!(listed, format!("[state]\n{state}\nSELECT 1\n"));
        let child = table(&world, "c").await;
        assert_eq!((child.indexes.len(), child.foreign_keys.len()), (indexes, indexes));
        forget_past(&world);
        assert_eq!(keys(&world, child.storage).await, 3000 * (1 + indexes));
    }
}

#[tokio::test(start_paused = true)]
async fn a_key_holds_its_parent_while_its_index_is_built() {
    for (change, refusal, error) in [
        ("drop table p", "ERROR 2BP01", "ALTER TABLE"),
        ("delete from p", "DELETE 1", "ERROR 23503"),
        ("begin; alter table p drop constraint k", "ERROR 55006", "ALTER TABLE"),
        ("alter table p add n int", "ALTER TABLE", "ALTER TABLE"),
    ] {
        let world = World::new().await;
        let (mut s, mut other) = (world.session().await, world.session().await);
        run(&mut s, CHILDREN).await;
        run(&mut s, "set cluster setting schema_changes.rest = '1s'").await;
        let meanwhile = async {
            while table(&world, "c").await.indexes.is_empty() {
                tokio::time::sleep(std::time::Duration::from_millis(1)).await;
            }
            let told = run_block(&mut other, change).await;
            assert!(told.contains(refusal), "{change}: {told}");
        };
        let (told, ()) =
            tokio::join!(run_block(&mut s, "alter table c add foreign key (p) references p"), meanwhile);
        assert!(told.contains(error), "{change}: {told}");
        assert_eq!(table(&world, "c").await.indexes.is_empty(), told.contains("ERROR"), "{change}");
    }
}
