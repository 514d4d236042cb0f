//! `meridian upgrade damage` and its script. The drill `damaged` has the damage that only release 0.5 can store.

use std::process::Command;

use meridian_sql_tests::{Cluster, ClusterKind, connect, meridian_binary};

/// The command's status and its script.
fn survey(url: &str) -> (Option<i32>, String) {
    let output = Command::new(meridian_binary()).args(["upgrade", "damage", "--url", url]).output().unwrap();
    eprintln!("{}", String::from_utf8_lossy(&output.stderr));
    (output.status.code(), String::from_utf8(output.stdout).unwrap())
}

/// The script without the commands of psql.
fn sql_of(script: &str) -> String {
    script.split_inclusive('\n').filter(|line| !line.starts_with('\\')).collect()
}

/// The same, as an operator runs it who lets all rows change.
fn approved(script: &str) -> String {
    sql_of(script).replace("\nROLLBACK;", "\nCOMMIT;")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unedited_script_changes_no_row() {
    let cluster = Cluster::start(ClusterKind::Demo, "damage-unedited").await;
    let url = cluster.url(0);
    let client = connect(&url).await.unwrap();
    for statement in [
        "CREATE TABLE cap AS SELECT 9 AS n",
        "CREATE FUNCTION fits(int) RETURNS bool IMMUTABLE LANGUAGE plpgsql
            AS 'BEGIN RETURN $1 < (SELECT n FROM public.cap); END'",
        "CREATE TABLE load (id serial, n int CHECK (fits(n)))",
        "INSERT INTO load VALUES (7, 5)",
        "UPDATE cap SET n = 1",
        "CREATE DOMAIN given AS int NOT NULL",
        "CREATE TYPE pair AS (a int)",
        "CREATE TABLE box (pair pair)",
        "INSERT INTO box VALUES (ROW(1))",
        "ALTER TYPE pair ADD ATTRIBUTE b given",
        "CREATE TYPE stage AS ENUM ('sent')",
        "CREATE TABLE letter (stage stage CHECK (stage::text = 'sent'))",
        "INSERT INTO letter VALUES ('sent')",
        "ALTER TYPE stage RENAME VALUE 'sent' TO 'posted'",
        "SET default_transaction_isolation = 'read committed'",
    ] {
        client.batch_execute(statement).await.unwrap();
    }

    let (status, script) = survey(&url);
    assert_eq!(status, Some(1), "{script}");
    for statement in sql_of(&script).split_inclusive(";\n") {
        if statement.ends_with("ROLLBACK;\n") {
            let level = client.query_one("SHOW transaction_isolation", &[]).await.unwrap();
            assert_eq!(level.get::<_, String>(0), "serializable");
        }
        if statement.starts_with("SELECT pg_catalog.setval") {
            let rival = connect(&url).await.unwrap();
            rival.batch_execute("SET lock_timeout = 1").await.unwrap();
            rival.batch_execute("SELECT nextval('public.load_id_seq')").await.unwrap_err();
        }
        client.batch_execute(statement).await.unwrap();
    }
    let left = "SELECT concat_ws(' ', (SELECT count(*) FROM public.load), (SELECT count(*) FROM public.box),
        (SELECT count(*) FROM public.letter), (SELECT count(*) FROM set_aside.rows), nextval('public.load_id_seq'))";
    assert_eq!(client.query_one(left, &[]).await.unwrap().get::<_, String>(0), "1 1 1 0 8");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_script_leaves_sound_rows_alone() {
    let cluster = Cluster::start(ClusterKind::Demo, "damage-sound").await;
    let url = cluster.url(0);
    let client = connect(&url).await.unwrap();
    let keys = "CREATE TABLE land (code char(3) PRIMARY KEY, name text COLLATE \"C\" UNIQUE);
        CREATE TABLE town (code text REFERENCES land, name text COLLATE \"POSIX\" REFERENCES land (name));
        INSERT INTO land VALUES ('NO', 'Norway');
        INSERT INTO town VALUES ('NO ', 'Norway');
        CREATE TABLE price (item int4range, days int4range, PRIMARY KEY (item, days WITHOUT OVERLAPS));
        CREATE TABLE offer (item int4range, days int4range, FOREIGN KEY (item, PERIOD days) REFERENCES price);
        INSERT INTO price VALUES ('[1,2)', '[1,5)'), ('[1,2)', '[5,9)');
        INSERT INTO offer VALUES ('[1,2)', '[2,3)'), ('[1,2)', '[3,7)');
        CREATE COLLATION caseless (provider = icu, locale = 'und-u-ks-level2', deterministic = false);
        CREATE TABLE tag (name text COLLATE caseless, part text COLLATE \"C\") PARTITION BY LIST (part);
        CREATE TABLE tag_all PARTITION OF tag DEFAULT;
        CREATE UNIQUE INDEX ON tag (name COLLATE \"default\", part);
        INSERT INTO tag VALUES ('a', 'x'), ('A', 'x');
        CREATE TABLE word (name text COLLATE caseless) PARTITION BY HASH (name);
        CREATE TABLE word_0 PARTITION OF word FOR VALUES WITH (MODULUS 2, REMAINDER 0);
        CREATE TABLE word_1 PARTITION OF word FOR VALUES WITH (MODULUS 2, REMAINDER 1);
        INSERT INTO word SELECT 'A' || n FROM generate_series(1, 10) n;
        CREATE DOMAIN positive AS int CHECK (VALUE > 0);
        CREATE DOMAIN padded AS bpchar CHECK (octet_length(VALUE) = 3);
        CREATE DOMAIN handler AS regproc;
        CREATE DOMAIN markup AS xml;
        CREATE TYPE item AS (n positive, label text);
        CREATE FUNCTION label_of(item) RETURNS text IMMUTABLE RETURN $1.label;
        CREATE CAST (item AS text) WITH FUNCTION label_of;
        CREATE TABLE typed (a item, b padded, c handler, d markup, e positive[]);
        INSERT INTO typed VALUES (ROW(1, 'one'), 'a  ', 'abs(int)'::regprocedure::oid, 'a<b/>', '{1,NULL}'),
            (NULL, NULL, NULL, NULL, NULL);
        CREATE TABLE draft (title text);
        INSERT INTO draft VALUES (NULL)";
    client.batch_execute(keys).await.unwrap();
    client.batch_execute("ALTER TABLE draft ADD NOT NULL title NOT VALID").await.unwrap();
    for setting in ["array_nulls = off", "xmloption = document"] {
        client.batch_execute(&format!("ALTER DATABASE defaultdb SET {setting}")).await.unwrap();
    }
    assert_eq!(survey(&url), (Some(0), String::new()));

    let local_day = "SET TimeZone = 'Asia/Tokyo';
        CREATE TABLE visit (at timestamptz CHECK (at::date = '2020-01-02'));
        INSERT INTO visit VALUES ('2020-01-02 01:00');
        CREATE TABLE shift (during tstzrange CHECK (extract(hour FROM lower(during)) = 9));
        INSERT INTO shift VALUES ('[2020-01-02 09:00,)');
        SET DateStyle = 'SQL, DMY';
        CREATE TABLE form (day date, printed text, CHECK (day::text = printed), CHECK (day = printed::date));
        INSERT INTO form VALUES ('2020-01-02', '02/01/2020');
        CREATE TABLE code (day date, printed text, CHECK (printed = 'x' || day));
        INSERT INTO code VALUES ('2020-01-02', 'x02/01/2020');
        CREATE DOMAIN morning AS float8 CHECK (extract(hour FROM to_timestamp(VALUE)) = 9);
        CREATE TABLE epoch (a morning, b timestamp CHECK (extract(hour FROM b AT TIME ZONE 'UTC') = 9));
        INSERT INTO epoch VALUES (0, '2020-01-01');
        SET default_text_search_config = simple;
        CREATE TABLE note (body text, words tsvector CHECK (words = to_tsvector(body)));
        INSERT INTO note VALUES ('the cats', to_tsvector('the cats'));
        CREATE TABLE watch (relation regclass CHECK (relation::text = 'note'));
        INSERT INTO watch VALUES ('note');
        CREATE FUNCTION day_of(timestamptz) RETURNS date IMMUTABLE RETURN $1::date;
        CREATE TABLE log (at timestamptz) PARTITION BY LIST (day_of(at));
        CREATE TABLE log_2 PARTITION OF log FOR VALUES IN ('2020-01-02');
        INSERT INTO log VALUES ('2020-01-02 01:00');
        CREATE TABLE slot (at timetz PRIMARY KEY);
        CREATE TABLE booking (at time REFERENCES slot);
        INSERT INTO slot VALUES ('01:00');
        INSERT INTO booking VALUES ('01:00');
        RESET DateStyle";
    client.batch_execute(local_day).await.unwrap();
    let outdated_key = "CREATE TYPE step AS ENUM ('0');
        CREATE FUNCTION share(int) RETURNS int IMMUTABLE LANGUAGE plpgsql
            AS 'BEGIN RETURN $1 / cardinality(enum_range(NULL::public.step)); END';
        CREATE TABLE lot (n int, id int GENERATED ALWAYS AS (share(n)) STORED PRIMARY KEY);
        CREATE TABLE bid (lot int REFERENCES lot ON UPDATE CASCADE);
        INSERT INTO lot VALUES (8);
        INSERT INTO bid VALUES (8)";
    client.batch_execute(outdated_key).await.unwrap();
    client.batch_execute("ALTER TYPE step ADD VALUE '1'").await.unwrap();
    let (status, script) = survey(&url);
    assert_eq!(status, Some(2), "{script}");
    assert!(script.lines().all(|line| line.is_empty() || line.starts_with("--")), "{script}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_removed_row_is_set_aside_in_full() {
    let cluster = Cluster::start(ClusterKind::Demo, "damage-aside").await;
    let url = cluster.url(0);
    let client = connect(&url).await.unwrap();
    for statement in [
        "CREATE TYPE step AS ENUM ('0')",
        "CREATE FUNCTION share(int) RETURNS int IMMUTABLE LANGUAGE plpgsql
            AS 'BEGIN RETURN $1 / cardinality(enum_range(NULL::public.step)); END'",
        "CREATE DOMAIN part AS float8 CHECK (VALUE * 3 = 1 OR share(VALUE::int) > 0)",
        "CREATE TABLE shop (id int PRIMARY KEY, part part, rest float8 DEFAULT 2 / 3.0)",
        "INSERT INTO shop VALUES (1, 1), (2, 1 / 3.0)",
        "CREATE TABLE cart (id int, n int, PRIMARY KEY (id, n)) INTERLEAVE IN PARENT shop ON DELETE CASCADE",
        "INSERT INTO cart VALUES (1, 1), (2, 1)",
        "CREATE TABLE line (id int, n int, k int, PRIMARY KEY (id, n, k))
            INTERLEAVE IN PARENT cart ON DELETE CASCADE",
        "INSERT INTO line VALUES (1, 1, 1), (2, 1, 1)",
        "CREATE DOMAIN given AS int CHECK (VALUE IS NOT NULL)",
        "CREATE TABLE gap AS SELECT (SELECT 1::given WHERE false) AS absent",
        "ALTER TYPE step ADD VALUE '1'",
        "SET extra_float_digits = -2",
    ] {
        client.batch_execute(statement).await.unwrap();
    }

    let (status, script) = survey(&url);
    assert_eq!(status, Some(1), "{script}");
    for mend in approved(&script).split_terminator("\n\n") {
        client.batch_execute(mend).await.unwrap();
    }
    assert_eq!(survey(&url), (Some(0), String::new()));
    let aside = "SELECT string_agg(content::text, ' ' ORDER BY relation) FROM set_aside.rows";
    assert_eq!(
        client.query_one(aside, &[]).await.unwrap().get::<_, String>(0),
        concat!(
            r#"{"n": 1, "id": 1} {"absent": null} {"k": 1, "n": 1, "id": 1} "#,
            r#"{"id": 1, "part": 1, "rest": 0.6666666666666666}"#
        )
    );
    let exact = "SELECT literal FROM set_aside.rows WHERE relation = 'public.shop'";
    assert_eq!(client.query_one(exact, &[]).await.unwrap().get::<_, String>(0), "(1,1,0.6666666666666666)");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_nested_row_goes_without_a_copy() {
    let cluster = Cluster::start(ClusterKind::Demo, "damage-nested").await;
    let url = cluster.url(0);
    let client = connect(&url).await.unwrap();
    let nest = |child: &str, parent: &str| {
        format!(
            "CREATE TABLE {child} (id int, k int, PRIMARY KEY (id, k))
                INTERLEAVE IN PARENT {parent} ON DELETE CASCADE"
        )
    };
    for statement in [
        "CREATE TYPE step AS ENUM ('0')",
        "CREATE FUNCTION share(int) RETURNS int IMMUTABLE LANGUAGE plpgsql
            AS 'BEGIN RETURN $1 / cardinality(enum_range(NULL::public.step)); END'",
        "CREATE TABLE shop (id int PRIMARY KEY CHECK (share(id) > 0))",
        "INSERT INTO shop VALUES (1)",
        nest("cart", "shop").as_str(),
        "INSERT INTO cart VALUES (1, 1)",
        "ALTER TABLE cart RENAME id TO shop",
        nest("till", "shop").as_str(),
        "INSERT INTO till VALUES (1, 1)",
        "ALTER TABLE till ADD FOREIGN KEY (id) REFERENCES shop ON DELETE CASCADE NOT VALID",
        // The second account becomes an orphan when the first one's address goes.
        "CREATE TABLE account (id int PRIMARY KEY, payer int, k int)",
        "INSERT INTO account VALUES (1, 2, 2), (2, 1, 1)",
        nest("address", "account").as_str(),
        "INSERT INTO address VALUES (1, 1), (2, 1), (2, 2)",
        "ALTER TABLE account ADD FOREIGN KEY (payer, k) REFERENCES address",
        "SET session_replication_role = replica",
        "DELETE FROM address WHERE k = 2",
        "RESET session_replication_role",
        "CREATE TABLE lot (n int, id int) PARTITION BY LIST (share(n))",
        "CREATE TABLE lot_2 PARTITION OF lot FOR VALUES IN (2)",
        "CREATE TABLE lot_4 PARTITION OF lot FOR VALUES IN (4)",
        "ALTER TABLE lot_4 ADD PRIMARY KEY (id)",
        "INSERT INTO lot VALUES (4, 1)",
        nest("bid", "lot_4").as_str(),
        "INSERT INTO bid VALUES (1, 1)",
        "ALTER TYPE step ADD VALUE '1'",
    ] {
        client.batch_execute(statement).await.unwrap();
    }

    let (status, script) = survey(&url);
    assert_eq!(status, Some(1), "{script}");
    for statement in approved(&script).split_inclusive(";\n") {
        client.batch_execute(statement).await.unwrap();
    }
    let rows =
        "SELECT concat_ws(' ', (SELECT count(*) FROM public.address), (SELECT count(*) FROM public.bid),
        (SELECT string_agg(relation, ' ' ORDER BY relation) FROM set_aside.rows))";
    assert_eq!(
        client.query_one(rows, &[]).await.unwrap().get::<_, String>(0),
        "1 1 public.account public.address public.cart public.shop public.till"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_moved_row_keeps_its_region() {
    let cluster = Cluster::start(ClusterKind::World, "damage-region").await;
    let url = cluster.url(0);
    let client = connect(&url).await.unwrap();
    for statement in [
        "ALTER DATABASE defaultdb SET PRIMARY REGION \"us-east\"",
        "ALTER DATABASE defaultdb ADD REGION \"europe-west\"",
        "CREATE TYPE step AS ENUM ('0')",
        "CREATE FUNCTION share(int) RETURNS int IMMUTABLE LANGUAGE plpgsql
            AS 'BEGIN RETURN $1 / cardinality(enum_range(NULL::public.step)); END'",
        "CREATE TABLE lot (n int) PARTITION BY LIST (share(n)) LOCALITY REGIONAL BY ROW",
        "CREATE TABLE lot_2 PARTITION OF lot FOR VALUES IN (2)",
        "CREATE TABLE lot_4 PARTITION OF lot FOR VALUES IN (4)",
        "INSERT INTO lot (n, meridian_region) VALUES (4, 'europe-west')",
        "ALTER TYPE step ADD VALUE '1'",
    ] {
        client.batch_execute(statement).await.unwrap();
    }

    let (status, script) = survey(&url);
    assert_eq!(status, Some(1), "{script}");
    for mend in approved(&script).split_terminator("\n\n") {
        client.batch_execute(mend).await.unwrap();
    }
    let moved = client.query_one("SELECT meridian_region::text FROM public.lot_2", &[]).await.unwrap();
    assert_eq!(moved.get::<_, String>(0), "europe-west");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_check_runs_as_its_tables_owner() {
    let cluster = Cluster::start(ClusterKind::Demo, "damage-owner").await;
    let url = cluster.url(0);
    let client = connect(&url).await.unwrap();
    let setup = "CREATE ROLE ann;
        CREATE FUNCTION is_fit(n int) RETURNS bool IMMUTABLE LANGUAGE plpgsql AS $$
        BEGIN
            IF current_setting('row_security')::bool THEN RETURN true; END IF;
            ASSERT current_user = 'ann' AND current_schemas(false) = '{}', 'another context';
            RETURN n > 1;
        END $$;
        CREATE TABLE box (n int PRIMARY KEY CONSTRAINT fit CHECK (is_fit(n)));
        INSERT INTO box VALUES (1), (2)";
    client.batch_execute(setup).await.unwrap();
    client.batch_execute("ALTER TABLE box OWNER TO ann").await.unwrap();
    client
        .batch_execute("ALTER TABLE box ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY")
        .await
        .unwrap();

    let (status, script) = survey(&url);
    assert_eq!(status, Some(1), "{script}");
    assert!(script.contains("violate the check fit: 1"), "{script}");
    // Like psql, this sends each statement by itself.
    for statement in approved(&script).split_inclusive(";\n") {
        client.batch_execute(statement).await.unwrap();
    }
    assert_eq!(survey(&url), (Some(0), String::new()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_script_mends_each_finding_in_another_database() {
    let cluster = Cluster::start(ClusterKind::Demo, "damage").await;
    let url = cluster.url(0);
    assert_eq!(survey(&url), (Some(0), String::new()));
    connect(&url).await.unwrap().batch_execute("CREATE DATABASE \"old one\"").await.unwrap();
    let client = connect(&url.replace("defaultdb", "'old one'")).await.unwrap();
    client.batch_execute(include_str!("damage.sql")).await.unwrap();
    client.batch_execute("ALTER TYPE step ADD VALUE '1'").await.unwrap();

    let (status, script) = survey(&url);
    assert_eq!(status, Some(1), "{script}");
    for finding in [
        "index \"shares\" does not agree",
        "repeat a key of the unique index \"A b\".shares: 1",
        "violate the check enough: 1",
        "outdated value in the generated column part: 2",
        "the sequence public.parent_id_seq will give again: 2",
        "have no parent in public.parent under the foreign key child_parent_fkey: 1",
        "have no parent in public.rate under the foreign key covered: 2",
        "have a value in pair that its type public.pair forbids: 1",
    ] {
        assert!(script.contains(finding), "{finding} is not in {script}");
    }
    assert_eq!(survey(&url), (status, script.clone()), "the command has changed something");

    let start = "\\connect -reuse-previous=on postgresql:///old%20one\n\\set ON_ERROR_ROLLBACK off\n";
    assert!(script.starts_with(start), "{script}");
    for mend in approved(&script).split_terminator("\n\n") {
        client.batch_execute(mend).await.unwrap();
    }
    assert_eq!(survey(&url), (Some(0), String::new()));
    let aside = "SELECT string_agg(content::text, ' ' ORDER BY content::text) FROM set_aside.rows";
    assert_eq!(
        client.query_one(aside, &[]).await.unwrap().get::<_, String>(0),
        concat!(
            r#"{"days": "[4,6)", "zone": "[1,2)"} {"days": null, "zone": "[1,2)"} {"id": 1, "parent": 1} "#,
            r#"{"id": 3, "parent": 9} {"n": 1, "id": 1, "part": 1} {"pair": {"n": 1}} {"the n": 3}"#
        )
    );
}
