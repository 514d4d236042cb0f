//! The advice for schemas of several styles: it runs as printed, and is empty afterwards.

use meridian_session::Session;

use super::{World, run_block};

const ADVICE: &str = "select statement from meridian.locality_advice order by step";
const FAMILIES: &str = "select string_agg(distinct table_name, ' ' order by table_name)
                        from meridian.families group by family order by 1";
const RAILS: &str = "
    create table units (id serial primary key);
    create table clinics (id bigserial primary key, unit int not null references units);
    create table pets (id bigserial primary key, clinic bigint not null references clinics, mother bigint references pets);
    create table visits (id bigint generated always as identity primary key, clinic int not null references clinics,
        pet bigint not null references pets on delete cascade, unit int not null references units);
    create table drafts (id int primary key, clinic bigint references clinics);
    insert into units values (1); insert into clinics values (1, 1); insert into pets values (1, 1, 1);
    insert into visits values (default, 1, 1, 1)";

/// The rows of a query, or nothing for another statement.
async fn run(session: &mut Session, sql: &str) -> Vec<String> {
    let out = run_block(session, sql).await;
    assert!(!out.contains("ERROR"), "{sql}: {out}");
    let rows = out.lines().skip_while(|line| !line.starts_with('[')).skip(1);
    rows.take_while(|line| !line.starts_with("SELECT ")).map(str::to_owned).collect()
}

async fn fails(session: &mut Session, sql: &str, state: &str) {
    let out = run_block(session, sql).await;
    assert!(out.contains(&format!("ERROR {state}")), "{sql}: {out}");
}

/// Makes a schema, and follows its advice. After each step, just the later ones are listed.
async fn advised(schema: &str) -> (World, Session, Vec<String>) {
    let world = World::new().await;
    let mut session = world.session().await;
    for statement in schema.split(';') {
        run(&mut session, statement).await;
    }
    let steps = run(&mut session, ADVICE).await;
    for (at, step) in steps.iter().enumerate() {
        run(&mut session, step).await;
        assert_eq!(run(&mut session, ADVICE).await, steps[at + 1..], "after {step}");
    }
    (world, session, steps)
}

async fn families(schema: &str) -> Vec<String> {
    let (_world, mut session, _) = advised(schema).await;
    run(&mut session, FAMILIES).await
}

#[tokio::test]
async fn serial_keys_get_the_tenant_and_keep_their_foreign_keys() {
    let (_world, mut session, steps) = advised(RAILS).await;
    assert_eq!(run(&mut session, FAMILIES).await, ["clinics pets visits"]);
    for step in [
        "ALTER SEQUENCE public.visits_id_seq CACHE 1000",
        "ALTER TABLE public.units SET LOCALITY GLOBAL",
        "ALTER TABLE public.visits ALTER CONSTRAINT visits_unit_fkey SET (index = off)",
    ] {
        assert!(steps.iter().any(|own| own == step), "{step}: {steps:#?}");
    }
    fails(&mut session, "insert into visits values (default, 1, 2, 1)", "23503").await;
    fails(&mut session, "insert into pets values (2, 1, 3)", "23503").await;
    let drop_both = "alter table pets drop constraint pets_pkey, drop constraint pets_id_key, add primary key (id, clinic)";
    fails(&mut session, drop_both, "2BP01").await;
    fails(&mut session, "alter table units drop constraint units_pkey, add primary key (id)", "2BP01").await;
    run(&mut session, "delete from pets").await;
    assert_eq!(run(&mut session, "select count(*) from visits").await, ["0"]);
}

#[tokio::test]
async fn names_stand_in_for_foreign_keys_and_for_a_root() {
    let schema = r#"
        create table warehouse (w_id int primary key);
        create table district (d_w_id int, d_id int, primary key (d_w_id, d_id));
        create schema "A b";
        create table "A b"."Companies" (id uuid primary key);
        create table "A b"."order" (id int primary key, "companyId" uuid not null);
        create table events (site_key text, n int, primary key (site_key, n));
        create table pages (site_key varchar(9), path text, primary key (site_key, path));
        create table unrelated (id int, n int, primary key (id, n))"#;
    assert_eq!(
        families(schema).await,
        ["Companies order", "district warehouse", "events pages site_key_root"]
    );
}

#[tokio::test]
async fn nested_tables_leave_before_they_join() {
    let schema = "
        create table a (a int primary key); insert into a values (1);
        create table b (a int, b int, primary key (a, b)) interleave in parent a; insert into b values (1, 1);
        create table c (a int, b int, c int, primary key (a, b, c)) interleave in parent b";
    let (_world, mut session, steps) = advised(schema).await;
    assert_eq!(steps[0], "ALTER TABLE public.c SET NO INTERLEAVE");
    assert_eq!(run(&mut session, FAMILIES).await, ["a b c"]);
}

#[tokio::test]
async fn tables_that_cannot_join_are_left_out() {
    let schema = "
        create table tenants (id int primary key);
        create table fits (tenant_id int, id int, up int, primary key (tenant_id, id),
            foreign key (up, tenant_id) references fits (id, tenant_id));
        create table keyless (tenant_id int not null references tenants);
        create table hashed (tenant_id int, id int, primary key (tenant_id, id) using hash);
        create table parted (tenant_id int, id int, primary key (tenant_id, id)) partition by hash (id);
        create table texts (tenant_id text, id int, primary key (tenant_id, id));
        create table grouped (id int primary key, tenant_id int not null);
        create view grouping_by_key as select * from grouped group by id";
    let (_world, mut session, steps) = advised(schema).await;
    assert_eq!(steps[0], "CREATE INDEX ON public.fits (tenant_id, up)");
    assert_eq!(run(&mut session, FAMILIES).await, ["fits tenants"]);
}

#[tokio::test]
async fn a_lookup_table_is_no_tenant_and_is_shared_only_if_rarely_written() {
    let schema = "
        create table colours (id int primary key, n int); insert into colours values (1, 1);
        create table cars (id int primary key, colour int not null references colours);
        insert into cars select generate_series(1, 1000), 1";
    assert_eq!(advised(schema).await.2, ["ALTER TABLE public.colours SET LOCALITY GLOBAL"]);
    let busy = schema.to_owned() + &"; update colours set n = n + 1".repeat(11);
    assert_eq!(advised(&busy).await.2, [""; 0]);
}

const BOARDS: &str = "
    create table accounts_user (id int primary key);
    create table app_workspace (id int primary key);
    create table app_board (id int primary key, workspace_id int not null references app_workspace,
        owner_id int not null references accounts_user, title text);
    create table app_card (id serial primary key, workspace_id int not null references app_workspace,
        owner_id int not null references accounts_user, board_id int not null references app_board)";

/// [`BOARDS`], and many more tables that name only a user.
fn boards_and_tokens() -> String {
    let own = (0..9).map(|n| {
        format!("; create table token{n} (id int primary key, u int not null references accounts_user)")
    });
    BOARDS.to_owned() + &own.collect::<String>()
}

#[tokio::test]
async fn users_do_not_outvote_a_tenant_behind_a_prefix() {
    let (_world, mut session, steps) = advised(&boards_and_tokens()).await;
    assert_eq!(run(&mut session, FAMILIES).await, ["app_board app_card app_workspace"]);
    assert!(!steps.iter().any(|step| step.ends_with("GLOBAL")), "{steps:#?}");
}

#[tokio::test]
async fn tables_that_lack_the_tenant_are_not_keyed_by_their_authors() {
    let schema = "
        create table users (id int primary key);
        create table teams (id int primary key);
        create table boards (id int primary key, team int not null references teams);
        create table cards (id int primary key, board int not null references boards, author int not null references users);
        create table notes (id int primary key, card int not null references cards, author int not null references users)";
    assert_eq!(families(schema).await, ["boards teams"]);
}

#[tokio::test]
async fn close_candidates_are_left_to_the_user() {
    for schema in [BOARDS.to_owned(), boards_and_tokens()] {
        let world = World::new().await;
        let mut session = world.session().await;
        for statement in schema.replace("workspace", "clinic").split(';') {
            run(&mut session, statement).await;
        }
        let mut questions = run(&mut session, ADVICE).await;
        questions.sort();
        let root = |name| format!("-- ALTER TABLE public.{name} SET INTERLEAVE IN public.{name}");
        assert_eq!(questions, ["accounts_user", "app_clinic"].map(root));
        run(&mut session, &questions[1][3..]).await;
        for step in run(&mut session, ADVICE).await {
            run(&mut session, &step).await;
        }
        assert_eq!(run(&mut session, FAMILIES).await, ["app_board app_card app_clinic"]);
    }
}

#[tokio::test]
async fn known_statements_and_routines_keep_their_keys_and_queues() {
    for (habit, expected) in [
        ("select title from app_board group by id", "app_card app_workspace"),
        ("select title from app_board group by id, title", "app_board app_card app_workspace"),
        (
            "insert into app_board select * from app_board on conflict on constraint app_board_pkey do nothing",
            "app_card app_workspace",
        ),
        (
            "insert into app_board select * from app_board on conflict (id) do nothing",
            "app_board app_card app_workspace",
        ),
        ("select id from app_card order by id limit 1 for update skip locked", "app_board app_workspace"),
        (
            "create function titles() returns setof text language sql as 'select title from app_board group by id'",
            "app_card app_workspace",
        ),
        (
            "create policy titled on app_card using (exists (select title from app_board b group by b.id))",
            "app_card app_workspace",
        ),
        (
            "create function titles() returns table (i int, t text) language sql as 'select id, title from app_board group by 1'",
            "app_card app_workspace",
        ),
        (
            "create view titles as select title from app_board group by id, title",
            "app_board app_card app_workspace",
        ),
        (
            "declare titles cursor with hold for select title from app_board group by id",
            "app_card app_workspace",
        ),
        ("copy (select title from app_board group by id) to stdout", "app_card app_workspace"),
        (
            "create function titles() returns table (i int, t text) language sql as 'select id as k, title from app_board group by k'",
            "app_card app_workspace",
        ),
        (
            r#"alter table app_board rename to "App board";
               create function titles() returns setof text language sql as 'select title from "App board" group by id'"#,
            "app_card app_workspace",
        ),
        ("create table titles as select title from app_board group by id", "app_card app_workspace"),
        (
            "create local temp table titles as select title from app_board group by id",
            "app_card app_workspace",
        ),
        (
            "create function titles() returns table (i int, t text) language sql as 'select id k, title from app_board group by k'",
            "app_card app_workspace",
        ),
        (
            "create function boards() returns setof app_board language sql as 'select * from app_board group by title, 1'",
            "app_card app_workspace",
        ),
        (
            "create temp table ids (i int); select title from app_board, ids group by id",
            "app_card app_workspace",
        ),
        (
            "select title from app_board where 'a' is not null and concat(title, 'x') <> '' group by id",
            "app_card app_workspace",
        ),
    ] {
        assert_eq!(families(&format!("{BOARDS}; {habit}")).await, [expected], "{habit}");
    }
}

#[tokio::test]
async fn a_queue_stays_out_of_families_unless_it_is_polled_by_tenant() {
    const JOBS: &str = "
        create table teams (id int primary key);
        create table notes (team int references teams, id int, primary key (team, id));
        create table jobs (team int references teams, id int, state text, primary key (team, id))";
    let poll = "select team, id from jobs order by id limit 1 for update skip locked";
    let own = poll.replace("order", "where team = 1 order");
    let routine = |body: &str| format!("create procedure take() language sql as '{body}'");
    for (habit, expected) in [
        (format!("update jobs set state = 'taken' where (team, id) in ({poll})"), "notes teams"),
        (routine(poll), "notes teams"),
        (r#"alter table jobs rename to "OutboxEvent""#.to_owned(), "notes teams"),
        (routine(&own), "jobs notes teams"),
        (own.clone(), "jobs notes teams"),
    ] {
        assert_eq!(families(&format!("{JOBS}; {habit}")).await, [expected], "{habit}");
    }
    let root = "
        create table jobs (id int primary key);
        create table logs (job int references jobs, n int, primary key (job, n));
        select id from jobs order by id limit 1 for update skip locked";
    assert_eq!(families(root).await, [""; 0]);
}

#[tokio::test]
async fn a_statement_that_is_too_long_to_be_judged_is_reported() {
    let (_world, mut session, _) = advised(BOARDS).await;
    run(&mut session, &format!("select title from app_board where id in (0{})", ", 1".repeat(6000))).await;
    let out = run_block(&mut session, ADVICE).await;
    assert!(out.contains("1 of the statements are too long"), "{out}");
}

#[tokio::test]
async fn a_sequence_keeps_its_order_if_statements_rank_rows_by_it() {
    for (habit, expected) in [
        ("select count(*) from pets where clinic = 1 and pets.id < 7", "clinics visits"),
        ("select count(*) from visits where 7 >= id", "clinics pets"),
        ("select count(*) from visits where id between 1 and 7", "clinics pets"),
        ("select max(p.id) from pets p", "clinics visits"),
        (r#"select pet from visits join pets on pet = pets.id order by "visits"."id" desc"#, "clinics pets"),
        (
            "create function newest() returns bigint language sql as 'select max(id) from pets'",
            "clinics visits",
        ),
        ("select distinct on (clinic) mother from pets order by clinic, id desc", "clinics visits"),
        ("select id, mother from pets order by 1 desc", "clinics visits"),
        ("select id as pk from pets order by pk", "clinics visits"),
        ("select mother from pets where (id, clinic) > (1, 1)", "clinics visits"),
        ("select mother from pets where id not between 1 and 7", "clinics visits"),
        ("select id from (select * from pets order by mother) p where id = 7", "clinics pets visits"),
        ("create view newest as select mother from pets order by id desc limit 1", "clinics visits"),
        ("create materialized view newest as select max(id) from pets", "clinics visits"),
        ("select mother from pets where id <> 7 and clinic > 0 order by mother", "clinics pets visits"),
    ] {
        let steps = advised(&format!("{RAILS}; {habit}")).await.2;
        let sequences = steps.iter().filter_map(|step| step.strip_prefix("ALTER SEQUENCE public."));
        let mut cached: Vec<&str> = sequences.filter_map(|rest| rest.split('_').next()).collect();
        cached.sort_unstable();
        assert_eq!(cached.join(" "), expected, "{habit}");
    }
}

#[tokio::test]
async fn a_table_whose_rows_are_locked_is_not_shared() {
    let steps = advised(&format!("{RAILS}; select * from units where id = 1 for update")).await.2;
    assert!(!steps.iter().any(|step| step.contains("units") || step.contains("unit_fkey")), "{steps:#?}");
}

#[tokio::test]
async fn a_published_table_keeps_its_replica_identity() {
    let schema = format!("{BOARDS}; create publication titles for table app_board (id, title)");
    let (_world, mut session, _) = advised(&schema).await;
    assert_eq!(run(&mut session, FAMILIES).await, ["app_board app_card app_workspace"]);
    run(&mut session, "update app_board set title = 'new'").await;
}

#[tokio::test]
async fn a_drained_member_is_searched_by_its_index_and_not_in_every_tenant() {
    let world = World::new().await;
    let mut session = world.session().await;
    for sql in [
        "create table accounts (id int primary key)",
        "create table outbox (account int, id int unique, body text, primary key (account, id))
         interleave in accounts",
        "insert into accounts select generate_series(1, 2000)",
        "analyze",
    ] {
        run(&mut session, sql).await;
    }
    assert_eq!(run(&mut session, FAMILIES).await, ["accounts outbox"]);
    for query in ["where id = 4", "where id in (4, 5, 6)", "order by id limit 1 for update skip locked"] {
        let plan = run_block(&mut session, &format!("explain select * from outbox {query}")).await;
        assert!(plan.contains("outbox_id_key"), "{query}: {plan}");
    }
}

#[tokio::test]
async fn a_role_gets_advice_for_its_own_tables() {
    let schema = format!(
        "{RAILS}; create user eve; create schema eve authorization eve; set role eve;
         create table eve.teams (id serial primary key);
         create table eve.tasks (id serial primary key, team int not null references eve.teams)"
    );
    assert_eq!(families(&schema).await, ["tasks teams"]);
}

#[tokio::test]
async fn node_of_checks_its_arguments_and_privileges() {
    let (_world, mut session, _) = advised(RAILS).await;
    assert_eq!(run(&mut session, "select node_id from meridian.node_of('pets', '1', 2)").await, ["1"]);
    assert_eq!(run(&mut session, "select node_id from meridian.node_of('pets', null)").await, [""; 0]);
    run(
        &mut session,
        "create user eve; grant select on pets to eve; alter table pets enable row level security",
    )
    .await;
    fails(&mut session, "select meridian.node_of('pets', 1, 2, 3)", "22023").await;
    run(&mut session, "set role eve").await;
    assert_eq!(run(&mut session, "select (meridian.node_of('pets', 1)).node_id").await, ["1"]);
    for (arguments, state) in [
        ("'pets'", "42883"),
        ("'pets', 'x'", "22P02"),
        ("'pets', 1, 2", "42501"),
        ("'clinics', 1", "42501"),
        ("'missing', 1", "42P01"),
        ("'pg_class', 1", "42809"),
    ] {
        fails(&mut session, &format!("select * from meridian.node_of({arguments})"), state).await;
    }
}
