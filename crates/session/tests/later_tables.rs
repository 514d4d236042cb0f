//! The tables of PostgreSQL 16 to 18 beside other sessions, and before their gate opens.

use meridian_types::Gate;

use super::backups::run;
use super::{World, run_block};

const LATER: &[&str] = &[
    "ALTER TABLE t ADD twice int GENERATED ALWAYS AS (id * 2)",
    "ALTER TABLE t ADD CONSTRAINT given NOT NULL n",
    "ALTER TABLE t ADD CHECK (n < 0) NOT ENFORCED",
    "ALTER TABLE t ADD FOREIGN KEY (n) REFERENCES t NOT ENFORCED",
    "ALTER TABLE t ADD UNIQUE (n, days WITHOUT OVERLAPS)",
    "ALTER TABLE t ALTER next SET EXPRESSION AS (id + 2)",
    "ALTER DOMAIN d ADD NOT NULL",
    "CREATE TABLE p (a int, EXCLUDE (a WITH =)) PARTITION BY LIST (a)",
];

#[tokio::test(start_paused = true)]
async fn new_properties_of_tables_wait_for_the_cluster_version() {
    let world = World::before_upgrade().await;
    let mut session = world.session().await;
    let setup = "CREATE DOMAIN d AS int;
        CREATE TABLE t (id int PRIMARY KEY, n int, days int4range, next int GENERATED ALWAYS AS (id + 1) STORED);
        INSERT INTO t VALUES (1, 1, '[1,2)')";
    let out = run_block(&mut session, setup).await;
    assert!(!out.contains("ERROR"), "{out}");
    for sql in LATER {
        for sql in [sql.to_string(), format!("BEGIN; {sql}")] {
            let out = run_block(&mut session, &sql).await;
            assert!(out.contains("ERROR 0A000"), "{sql}: {out}");
            run_block(&mut session, "ROLLBACK").await;
        }
    }
    world.factory.services().begin_change_log().await.unwrap();
    world.factory.services().open_gate(Gate::Sql4).await.unwrap();
    for sql in LATER {
        let out = run_block(&mut session, sql).await;
        assert!(!out.contains("ERROR"), "{sql}: {out}");
    }
}

#[tokio::test]
async fn concurrent_writers_keep_temporal_keys_at_every_level() {
    let world = World::new().await;
    let (mut a, mut b) = (world.session().await, world.session().await);
    run(&mut a, "create table p (id int, r int4range, primary key (id, r without overlaps))").await;
    run(&mut a, "create table c (p int, r int4range, foreign key (p, period r) references p)").await;
    for (round, level) in ["read committed", "repeatable read", "serializable"].into_iter().enumerate() {
        let set = format!("set default_transaction_isolation = '{level}'");
        run(&mut a, &set).await;
        run(&mut b, &set).await;
        for id in 10 * round..10 * (round + 1) {
            run(&mut a, &format!("insert into p values ({id}, '[0,5)'), ({id}, '[5,9)')")).await;
            let delete = format!("delete from p where id = {id} and r = '[5,9)'");
            let refer = format!("insert into c values ({id}, '[3,7)')");
            let (deleted, added) = tokio::join!(run_block(&mut a, &delete), run_block(&mut b, &refer));
            assert!(deleted.contains("23503") != added.contains("23503"), "{level}: {deleted}{added}");

            let [early, late] = ["[20,30)", "[25,35)"].map(|r| format!("insert into p values ({id}, '{r}')"));
            let (early, late) = tokio::join!(run_block(&mut a, &early), run_block(&mut b, &late));
            assert!(early.contains("23P01") != late.contains("23P01"), "{level}: {early}{late}");
        }
    }
}
