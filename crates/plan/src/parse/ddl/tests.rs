use meridian_datum::{SqlError, SqlState};

use crate::parse::{Command, Syntax, parse};

/// The statement's tree as text, without positions.
fn tree(sql: &str) -> String {
    let statement = parse(sql).unwrap_or_else(|e| panic!("{sql}: {}", e.message)).remove(0);
    let Syntax::Ddl(ddl) = &*statement.syntax else { panic!("{sql}: {:?}", statement.syntax) };
    format!("{ddl:#?}")
        .lines()
        .filter(|line| !line.contains("span: ") && !line.contains("position: "))
        .collect()
}

fn error(sql: &str) -> SqlError {
    parse(sql).err().unwrap_or_else(|| panic!("{sql} is accepted"))
}

#[test]
fn other_spellings_give_the_same_tree() {
    for (other, usual) in [
        ("CREATE VOLATILE TABLE 't' STRICT", "CREATE TABLE t ()"),
        ("CREATE TABLE t (a int PRIMARY KEY ASC)", "CREATE TABLE t (a int PRIMARY KEY)"),
        ("CREATE TABLE t (UNIQUE k USING btree (a) COMMENT 'c')", "CREATE TABLE t (UNIQUE (a))"),
        ("CREATE TABLE t () USING heap WITHOUT OIDS TABLESPACE pg_default", "CREATE TABLE t ()"),
        ("CREATE TABLE t () WITH (Toast.A, b = ON)", "CREATE TABLE t () WITH (toast.a = 'true', b = 'on')"),
        ("CREATE TABLE t (a int ARRAY[2] NOT NULL, b int)", "CREATE TABLE t (a int[] NOT NULL, b int)"),
        (
            "CREATE TABLE t (a text DEFAULT trim(FROM 'x') NULL)",
            "CREATE TABLE t (a text DEFAULT trim('x') NULL)",
        ),
        (
            "CREATE TABLE t AS SELECT 1 LOCALITY GLOBAL",
            "CREATE TABLE t LOCALITY GLOBAL AS SELECT 1 WITH DATA",
        ),
        ("SELECT a INTO TEMP t FROM u", "SELECT a INTO LOCAL TEMPORARY TABLE t FROM u"),
        ("CREATE INDEX s.i USING gin ON t (a)", "CREATE INDEX i ON t USING gin (a)"),
        ("CREATE INDEX ON t (a) USING HASH", "CREATE INDEX ON t (a) USING HASH WITH (buckets = 16)"),
        ("ALTER TABLE t * RENAME AS s.u", "ALTER TABLE t RENAME TO u"),
        ("ALTER TABLE ONLY (t) ADD partition int", "ALTER TABLE ONLY t ADD COLUMN partition int"),
        (
            "ALTER TABLE t ADD exclude int, DROP index",
            "ALTER TABLE t ADD COLUMN exclude int, DROP COLUMN index",
        ),
        ("CREATE EXTENSION e CASCADE VERSION '1' SCHEMA s", "CREATE EXTENSION e WITH SCHEMA s CASCADE"),
        ("DROP INDEX i RESTRICT ON t", "DROP INDEX i"),
        ("DROP DATABASE d (FORCE)", "DROP DATABASE d WITH (FORCE)"),
        ("TRUNCATE t * CONTINUE IDENTITY", "TRUNCATE TABLE t"),
    ] {
        assert_eq!(tree(other), tree(usual), "{other}");
    }
}

#[test]
fn a_syntax_error_points_at_the_offending_token() {
    for marked in [
        "CREATE ^TABEL t (a int)",
        "CREATE TABLE ^user (a int)",
        "CREATE TABLE t (a int,^)",
        "CREATE TABLE t (a int DEFAULT^, b int)",
        "CREATE TABLE t (a int ARRAY ^b)",
        "CREATE TABLE t (a int CHECK (a >^))",
        "CREATE TABLE t (a int CONSTRAINT c^)",
        "CREATE TABLE t (a int) ^AS SELECT 1",
        "CREATE TABLE t (a, b)^",
        "CREATE TABLE t (LIKE u INCLUDING ^ROWS)",
        "CREATE INDEX ON t (a NULLS ^LEFT)",
        "ALTER TABLE t ALTER a SET ^NULL",
        "DROP TABLE t CASCADE ^RESTRICT",
        "PREPARE p AS ^PREPARE q AS SELECT 1",
        "PREPARE p AS EXPLAIN ^PREPARE q AS SELECT 1",
        "CREATE VIEW v AS ^CREATE VIEW w",
    ] {
        let error = error(&marked.replace('^', ""));
        let position = marked.find('^').map(|at| at as u32 + 1);
        assert_eq!((error.state, error.position), (SqlState::SYNTAX_ERROR, position), "{marked}");
    }
}

#[test]
fn an_unsupported_clause_is_named_but_does_not_fail_parsing() {
    for (sql, name) in [
        ("CREATE TABLE t (a int REFERENCES u MATCH PARTIAL)", "MATCH PARTIAL"),
        ("CREATE SCHEMA IF NOT EXISTS s CREATE TABLE t ()", "CREATE SCHEMA"),
        ("ALTER INDEX i OWNER TO ann", "OWNER TO"),
    ] {
        let statement = parse(sql).unwrap().remove(0);
        let Syntax::Command(Command::Refused(error)) = &*statement.syntax else { panic!("{sql}") };
        assert_eq!(error.state, SqlState::FEATURE_NOT_SUPPORTED, "{sql}");
        assert!(error.message.contains(name), "{sql}: {}", error.message);
    }
}

#[test]
fn nesting_is_limited_in_every_fragment() {
    let nested = |depth: usize| format!("{}1{}", "(".repeat(depth), ")".repeat(depth));
    for sql in [
        "CREATE TABLE t (a int DEFAULT ?)",
        "CREATE TABLE t (CHECK (?))",
        "CREATE TABLE t AS SELECT ?",
        "CREATE TABLE t PARTITION OF p FOR VALUES IN (?)",
        "CREATE INDEX ON t (?)",
        "EXPLAIN ALTER TABLE t ALTER a TYPE int USING ?",
    ] {
        assert!(parse(&sql.replace('?', &nested(25))).unwrap()[0].is_deep, "{sql}");
        for too_deep in [nested(300), format!("1{}", " + 1".repeat(5_000))] {
            assert_eq!(error(&sql.replace('?', &too_deep)).state, SqlState::STATEMENT_TOO_COMPLEX, "{sql}");
        }
    }
}
