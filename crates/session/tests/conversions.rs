//! Tables that become regional, or get new indexes and storages, and the clients that must keep the rows' regions.

use meridian_catalog::{CatalogChange, JobWork};
use meridian_types::Spoken;

use super::backups::{Place, in_database, run};
use super::jobs::{self, settle, table};
use super::parent_flags::{erase, fails, rows, run_job, spans, three_regions};
use super::{World, run_block};

const CHECK: &str = "select meridian.check_table('p'), meridian.check_table('c')";
const REGIONS: &str = "select id, meridian_region from p order by 1";

#[tokio::test]
async fn tables_become_regional_and_plain_again() {
    // By a job, on a scaffold, and under locks.
    for (before, after) in
        [("", ""), ("begin; ", "; commit"), ("begin; update p set v = v; update c set p = p; ", "; commit")]
    {
        let (world, mut s) = three_regions().await;
        run(&mut s, "create table p (id int primary key, v text unique) locality regional by table in eu")
            .await;
        run(&mut s, "create table c (id int, p int references p on delete cascade, r text)").await;
        run(&mut s, "create view w as select * from p; create publication all_of_it for table p").await;
        run(
            &mut s,
            "insert into p values (1, 'a'), (2, 'b'); insert into c values (1, 1, 'eu'), (2, 2, 'us')",
        )
        .await;
        let alter = |change: &str| format!("{before}alter table {change}{after}");
        run(&mut s, &alter("p set locality regional by row")).await;
        run(&mut s, &alter("c set locality regional by row as r")).await;
        run_job(&world, JobWork::Flag, 0).await;
        assert!(table(&world, "c").await.foreign_keys[0].flags.is_some());
        run(&mut s, CHECK).await;
        assert_eq!(rows(&mut s, REGIONS).await, "1 | eu; 2 | eu");
        assert_eq!(rows(&mut s, "select * from w order by 1").await, "1 | a; 2 | b");
        fails(&mut s, "insert into p (id, v, meridian_region) values (3, 'a', 'us')", "23505").await;
        run(&mut s, "delete from p where id = 2").await;
        assert_eq!(rows(&mut s, "select * from c").await, "1 | 1 | eu");

        run(&mut s, &alter("c set locality regional by row")).await;
        assert_eq!(rows(&mut s, "select meridian_region from c").await, "eu");
        run(&mut s, &alter("p set locality global")).await;
        run(&mut s, &alter("c set locality regional by table in us")).await;
        run(&mut s, CHECK).await;
        fails(&mut s, REGIONS, "42703").await;
        let localities = "select table_name, locality from meridian.localities order by 1";
        assert_eq!(rows(&mut s, localities).await, "c | REGIONAL BY TABLE IN us; p | GLOBAL");
    }
}

#[tokio::test]
async fn writers_go_on_during_a_conversion() {
    let (world, mut s) = three_regions().await;
    for name in ["p", "plain"] {
        run(&mut s, &format!("create table {name} (id int primary key, v int unique, r text not null)"))
            .await;
        run(&mut s, &format!("insert into {name} select g, g, 'eu' from generate_series(1, 3000) g")).await;
    }
    run(&mut s, "set cluster setting schema_changes.rest = '50ms'").await;
    let mut other = world.session().await;
    let write = async {
        let mut n = 0;
        while table(&world, "p").await.row_region.is_none() {
            n += 1;
            let write = match n % 4 {
                0 => format!("update # set r = 'us' where id = {n}"),
                1 => format!("delete from # where id = {n}; insert into # values ({n}, {n}, 'local')"),
                2 => format!("update # set v = -v where id = {n}"),
                _ => format!("delete from # where id = {n}"),
            };
            run(&mut other, &format!("{}; {}", write.replace('#', "p"), write.replace('#', "plain"))).await;
            tokio::time::sleep(std::time::Duration::from_millis(1)).await;
        }
    };
    tokio::join!(run(&mut s, "alter table p set locality regional by row as r"), write);
    run(&mut s, "select meridian.check_table('p')").await;
    let differences =
        "select count(*) from ((table p except table plain) union all (table plain except table p)) d";
    assert_eq!(rows(&mut s, differences).await, "0");
}

#[tokio::test]
async fn partitions_are_converted_together_or_alone() {
    let (_world, mut s) = three_regions().await;
    let tables = "create table p (id int primary key, r text) partition by range (id);
        create table low partition of p for values from (0) to (9) locality regional by table in eu;
        create table high partition of p default;
        create table c (p int references p on delete cascade);
        insert into p values (1, 'us'), (10, 'us'); insert into c values (1), (10)";
    run(&mut s, tables).await;
    fails(&mut s, "alter table low set locality regional by row", "0A000").await;
    run(&mut s, "alter table high set locality regional by row as r").await;
    run(&mut s, "insert into c values (1), (10)").await;
    fails(&mut s, "insert into c values (11)", "23503").await;
    run(&mut s, "alter table p set locality regional by row").await;
    assert_eq!(rows(&mut s, REGIONS).await, "1 | eu; 10 | us");
    run(&mut s, "delete from p where id = 1").await;
    run(&mut s, "alter table p set locality global").await;
    assert_eq!(rows(&mut s, "select * from p join c on c.p = p.id").await, "10 | us | 10; 10 | us | 10");
}

#[tokio::test]
async fn a_table_of_the_last_release_gets_the_new_layout() {
    let world = World::before_upgrade().await;
    let mut s = world.session().await;
    run(&mut s, "alter database defaultdb set primary region \"local\"").await;
    run(&mut s, "create table p (id int primary key, v int unique) locality regional by row").await;
    run(&mut s, "create table c (p int references p on delete cascade) locality regional by row").await;
    run(&mut s, "insert into p values (1, 1), (2, 2); insert into c values (1), (2)").await;
    run(&mut s, "comment on index p_pkey is 'the key'").await;
    let upgrade = [CatalogChange::BeginChangeLog, CatalogChange::Upgrade(Spoken::BUILD.newest)];
    jobs::commit_change(&world, upgrade).await;
    for name in ["p", "c"] {
        assert_eq!(table(&world, name).await.row_region, None);
        run(&mut s, &format!("alter table {name} set locality regional by row")).await;
        assert!(table(&world, name).await.row_region.is_some());
    }
    assert_eq!(table(&world, "p").await.indexes.len(), 1, "the key has no second index any more");
    assert_eq!(rows(&mut s, "select obj_description('p_pkey'::regclass, 'pg_class')").await, "the key");
    fails(&mut s, "insert into p values (1, 3)", "23505").await;
    run(&mut s, "delete from p where id = 2").await;
    assert_eq!(rows(&mut s, "select *, meridian_region from c").await, "1 | local");
    run(&mut s, CHECK).await;
}

#[tokio::test]
async fn a_row_without_a_region_stops_the_conversion() {
    let (world, mut s) = three_regions().await;
    run(&mut s, "create table p (id int primary key, r text); insert into p values (1, null)").await;
    let convert = "alter table p set locality regional by row as r";
    fails(&mut s, convert, "23502").await;
    run(&mut s, "update p set r = 'mars'").await;
    fails(&mut s, convert, "42704").await;
    fails(&mut s, &format!("update p set r = r; {convert}"), "42704").await;
    assert_eq!(table(&world, "p").await.row_region, None);
}

#[tokio::test]
async fn equal_values_in_two_regions_fail_a_unique_build() {
    let (world, mut s) = three_regions().await;
    run(&mut s, "create table p (id int primary key, v numeric) locality regional by row").await;
    run(&mut s, "insert into p (id, v, meridian_region) values (1, 1.0, 'eu'), (2, 1.00, 'us')").await;
    for change in ["create unique index on p (v)", "alter table p alter id type bigint using 0"] {
        for (before, after) in [("", ""), ("select 1; ", ""), ("update p set v = v; ", "; select 1")] {
            fails(&mut s, &format!("{before}{change}{after}"), "23505").await;
        }
    }
    settle(&world).await;
    jobs::forget_past(&world);
    let storage = table(&world, "p").await.storage;
    assert_eq!(jobs::keys(&world, storage).await, 4, "two rows and their claims");
    run(&mut s, "update p set v = id").await;
    run(&mut s, "create unique index on p (v)").await;
    fails(&mut s, "insert into p (id, v) values (3, 2)", "23505").await;
    run(&mut s, "select meridian.check_table('p')").await;
    let [claims, _] = spans(&table(&world, "p").await);
    erase(&world, claims).await;
    fails(&mut s, "select meridian.check_table('p')", "XX002").await;
}

#[tokio::test]
async fn a_restored_database_has_regions_claims_and_flags() {
    let ((world, mut s), place) = (three_regions().await, Place::new("regional-rows"));
    run(&mut s, "create table p (id int primary key) locality regional by row").await;
    run(&mut s, "create table c (p int references p on delete cascade) locality regional by row").await;
    run(&mut s, "insert into p (id, meridian_region) values (1, 'eu'), (2, 'us')").await;
    run(&mut s, "insert into c (p, meridian_region) values (1, 'us')").await;
    run(&mut s, &format!("backup database defaultdb into {}", place.url())).await;
    run(&mut s, &format!("restore database defaultdb from {} into twin", place.url())).await;
    run_job(&world, JobWork::Flag, 0).await;
    let mut twin = in_database(&world, "twin").await;
    run(&mut twin, CHECK).await;
    assert_eq!(rows(&mut twin, REGIONS).await, "1 | eu; 2 | us");
    fails(&mut twin, "insert into p values (1)", "23505").await;
    run(&mut twin, "delete from p where id = 1").await;
    assert_eq!(rows(&mut twin, "select count(*) from c").await, "0");
    run(&mut s, "create database narrow primary region \"local\"").await;
    let restore = format!("restore table defaultdb.public.p from {}", place.url());
    fails(&mut in_database(&world, "narrow").await, &restore, "42704").await;
}

#[tokio::test]
async fn copy_dumps_and_triggers_name_the_region() {
    let (_world, mut s) = three_regions().await;
    run(&mut s, "create table p (id int primary key) locality regional by row").await;
    let copy = |data: &str| format!("copy p (id, meridian_region) from stdin\n\\copy\n{data}");
    run(&mut s, &copy("1\teu\n")).await;
    fails(&mut s, &copy("2\tmars\n"), "42704").await;
    assert!(run_block(&mut s, "copy p (meridian_region, id) to stdout").await.contains("eu\t1\n"));

    let function = "create function home() returns trigger language plpgsql as
        $$ begin new.meridian_region := case new.id when 2 then 'us' else 'mars' end; return new; end $$";
    run(&mut s, function).await;
    run(&mut s, "create trigger home before insert on p for each row execute function home()").await;
    run(&mut s, "insert into p values (2)").await;
    fails(&mut s, "insert into p values (3)", "42704").await;
    assert_eq!(rows(&mut s, REGIONS).await, "1 | eu; 2 | us");

    run(&mut s, "alter table p add later int").await;
    let columns = "select attname, attnum from pg_attribute where attrelid = 'p'::regclass and attnum > 0 order by attnum";
    assert_eq!(rows(&mut s, columns).await, "id | 1; later | 2");
    run(&mut s, "set application_name = pg_dump").await;
    assert_eq!(rows(&mut s, columns).await, "id | 1; later | 2; meridian_region | 3");
    run(
        &mut s,
        "create table dumped (id int primary key, meridian_region text); insert into dumped values (1, 'us')",
    )
    .await;
    run(&mut s, "alter table dumped set locality regional by row").await;
    assert_eq!(rows(&mut s, "select *, meridian_region from dumped").await, "1 | us");
}

#[tokio::test]
async fn the_inserts_of_a_dump_keep_the_regions() {
    let (_world, mut s) = three_regions().await;
    run(&mut s, "create table p (id int primary key) locality regional by row").await;
    run(&mut s, "alter table p add later int").await;
    let dumped = "insert into public.p values (1, 10, 'eu'), (2, 20, 'us')";
    fails(&mut s, dumped, "42601").await;
    run(&mut s, "select pg_catalog.set_config('search_path', '', false)").await;
    run(&mut s, dumped).await;
    run(&mut s, "insert into public.p values (3, 30)").await;
    fails(&mut s, "insert into public.p values (4, 40, 'mars')", "42704").await;
    fails(&mut s, "insert into public.p values (4, 40, 'eu', 0)", "42601").await;
    let all = "select *, meridian_region from public.p order by id";
    assert_eq!(rows(&mut s, all).await, "1 | 10 | eu; 2 | 20 | us; 3 | 30 | local");
}

#[tokio::test]
async fn rows_keep_their_regions_through_attach_detach_and_inherits() {
    let (_world, mut s) = three_regions().await;
    for sql in [
        "create table p (id int primary key, v int) partition by list (id); create index on p ((v + 1))",
        "create table one partition of p for values in (1)",
        "alter table p set locality regional by row",
        "create table two (like p including all)",
        "alter table p attach partition two for values in (2)",
        "create table three (like p) locality regional by table in us; insert into three values (3)",
        "alter table p attach partition three for values in (3)",
        "insert into p (id, meridian_region) values (1, 'eu'), (2, 'eu')",
    ] {
        run(&mut s, sql).await;
    }
    assert_eq!(rows(&mut s, REGIONS).await, "1 | eu; 2 | eu; 3 | us");
    run(&mut s, "select meridian.check_table('p')").await;
    run(&mut s, "alter table p detach partition one").await;
    run(
        &mut s,
        "create table heir () inherits (one); insert into heir (id, meridian_region) values (4, 'us')",
    )
    .await;
    run(&mut s, "update one set v = 1").await;
    assert_eq!(rows(&mut s, "select v, meridian_region from heir").await, "1 | us");
    assert_eq!(rows(&mut s, "select distinct locality from meridian.localities").await, "REGIONAL BY ROW");

    run(&mut s, "create table q (id int) partition by list (id) locality regional by table in eu").await;
    run(&mut s, "create table part partition of q default").await;
    run(&mut s, "alter table q detach partition part").await;
    let locality = "select locality from meridian.localities where table_name = 'part'";
    assert_eq!(rows(&mut s, locality).await, "REGIONAL BY TABLE IN eu");
}

#[tokio::test]
async fn values_of_a_regional_row_type_pass_through_a_dump() {
    let (_world, mut s) = three_regions().await;
    run(&mut s, "create table p (id int, meridian_region text, name text); create table history (was p)")
        .await;
    run(&mut s, "insert into p values (1, 'eu', 'a'); insert into history values ('(1,a)'), (null)").await;
    run(&mut s, "alter table p set locality regional by row").await;
    assert_eq!(
        rows(&mut s, "select meridian_region, was from history join p on was = p").await,
        "eu | (1,a)"
    );
}

#[tokio::test]
async fn a_table_that_the_last_release_has_misplaced_is_named_until_it_is_mended() {
    let world = World::new().await;
    let mut s = world.session().await;
    run(&mut s, "alter database defaultdb set primary region \"local\"").await;
    run(&mut s, "create table t (id int primary key) locality regional by row; insert into t values (1)")
        .await;
    let services = world.factory.services();
    // DETACH of 0.4 left the layout, and no locality.
    let mut table = services.catalog.latest().tables().find(|table| table.name == "t").unwrap().next();
    table.notes.locality = None;
    jobs::commit_change(&world, [CatalogChange::ReplaceTable(Box::new(table))]).await;
    let background = meridian_services::background::Background::of(services);
    for (sql, named) in
        [("table t", &["defaultdb.public.t"][..]), ("alter table t set locality regional by row", &[])]
    {
        run(&mut s, sql).await;
        background.look().await.unwrap();
        assert_eq!(background.overview().unwrap().misplaced_tables, named);
    }
}
