//! A table with enough rows and indexes for the planner to choose between them, and statements for it.
//!
//! On the few rows of a [`Schema`](super::schema::Schema), a scan is nearly always cheapest. Here the planner
//! intersects and unites indexes, fetches rows late, and sorts by collations below a LIMIT. No expression can fail.

use rand::Rng;
use rand::rngs::SmallRng;
use rand::seq::SliceRandom;

use super::tree::{Tree, all, list, maybe, text};
use super::types::pick;

pub(super) const TABLE: &str = "t9";
const ROWS: u32 = 5000;

/// The type of `id`, its value for row `i`, and the primary key. A table with `d` in its key is partitioned by it.
const KEYS: [(&str, &str, &str); 6] = [
    ("uuid", "md5(i::text)::uuid", "id"),
    ("uuid", "md5(i::text)::uuid", "c, id"),
    ("int8", "i * 7919 % 10007 - 5000", "id"),
    ("int4", "i", "id"),
    ("int4", "i", "id, d"),
    ("text COLLATE \"en-x-icu\"", "translate(i::text, '123', 'aAä')", "id"),
];
const COLLATIONS: [&str; 5] = ["\"en-x-icu\"", "\"sv-x-icu\"", "\"de-x-icu\"", "\"cs-x-icu\"", "\"C\""];

/// A table has one index of each line.
const INDEXES: [&[&str]; 4] = [
    &["(a)", "(a)", "(a DESC)", "(a, d)", "(a, name)", "(a) INCLUDE (c)"],
    &["(b)", "(b)", "(b DESC NULLS LAST)", "(b, c)", "(b) WHERE b IS NOT NULL"],
    &["(d)", "(d DESC)", "(d, id)", "(d) WHERE c < 3"],
    &["(name)", "(name DESC)", "(name COLLATE \"sv-x-icu\")", "(lower(name))", "(c)"],
];

/// Each key serves two seeds in turn: one with all switches on, and one without some.
fn key_of(seed: u64) -> (&'static str, &'static str, &'static str) {
    KEYS[(seed / 2) as usize % KEYS.len()]
}

/// The statements that make the table. `a` is skewed, `b` has NULLs, `d` grows with the row, and names repeat.
/// ANALYZE follows the commit, because a table gets no statistics in the block that creates it.
pub(super) fn create(rng: &mut SmallRng, seed: u64) -> String {
    let (key_type, id, key) = key_of(seed);
    let layout = if key.ends_with(", d") {
        format!(
            " PARTITION BY RANGE (d);
CREATE TABLE {TABLE}_late PARTITION OF {TABLE} FOR VALUES FROM ('2024-01-20') TO (MAXVALUE);
CREATE TABLE {TABLE}_early PARTITION OF {TABLE} FOR VALUES FROM (MINVALUE) TO ('2024-01-03');
CREATE TABLE {TABLE}_middle PARTITION OF {TABLE} FOR VALUES FROM ('2024-01-03') TO ('2024-01-20')"
        )
    } else {
        String::new()
    };
    let collation = pick(rng, &COLLATIONS);
    let prefix = pick(rng, &["", "", "a long common beginning "]);
    let salt = rng.random_range(0..1000);
    let indexes =
        INDEXES.map(|choices| format!("CREATE INDEX ON {TABLE} {};\n", pick(rng, choices))).concat();
    format!(
        "BEGIN;
DROP TABLE IF EXISTS {TABLE};
CREATE TABLE {TABLE} (id {key_type}, a int4 NOT NULL, b int8, c int2 NOT NULL, d date NOT NULL,
  name text COLLATE {collation}, body text NOT NULL, PRIMARY KEY ({key})){layout};
INSERT INTO {TABLE} SELECT {id}, ((i + {salt}) * 37 % 101) ^ 2 / 400, nullif(i % 23, 0), i % 7, date '2024-01-01' + i / 17,
  CASE WHEN i % 41 > 0
    THEN '{prefix}' || translate(left(md5((i + {salt})::text), i % 5), '0123456789', 'AäÅ -éhCz9') END,
  repeat(md5(i::text), 8)
FROM generate_series(1, {ROWS}) AS i;
{indexes}COMMIT;
ANALYZE {TABLE};\n"
    )
}

pub(super) fn random(rng: &mut SmallRng) -> Tree {
    let filter = filter(rng);
    let columns = pick(rng, &["x.*", "x.id, x.body", "x.id, x.name", "x.id", "x.a, x.b"]);
    match rng.random_range(0..16) {
        0..2 => all![format!("SELECT {columns} FROM {TABLE} AS x"), filter],
        2 => all![format!("SELECT count(*), min(x.name), max(x.body) FROM {TABLE} AS x"), filter],
        3..6 => {
            let filter = if rng.random_ratio(1, 4) { text("") } else { filter };
            let lock = pick(rng, &["", "", "", " FOR UPDATE"]);
            all![format!("SELECT {columns} FROM {TABLE} AS x"), filter, page(rng), lock]
        }
        // Answers are compared without their order, but an array keeps it.
        6 | 7 => all![format!("SELECT ARRAY(SELECT x.body FROM {TABLE} AS x"), filter, page(rng), ")"],
        8 => {
            let join = pick(rng, &["JOIN", "LEFT JOIN"]);
            let on = pick(rng, &["y.id = x.id", "y.a = x.b AND y.b = x.a", "y.d = x.d AND y.a = x.a"]);
            let from = format!("{TABLE} AS x {join} {TABLE} AS y ON {on}");
            all![format!("SELECT x.id, y.id, y.body FROM {from}"), filter]
        }
        9 => {
            let page = page(rng);
            let inner = format!("SELECT x.body FROM {TABLE} AS x WHERE x.a = v AND x.b = v + 1");
            all![format!("SELECT v, ARRAY({inner}"), page, ") FROM generate_series(0, 9) AS v"]
        }
        10 => {
            // The entries of an index on `a` or `b` have the keys of this sort.
            let (key, way) = (pick(rng, &["x.a", "x.b"]), pick(rng, &["", " DESC"]));
            let (among, order) = (condition(rng, &key[2..]), format!(" ORDER BY {key}, x.id{way}"));
            if rng.random() {
                all![format!("SELECT DISTINCT ON ({key}) {columns} FROM {TABLE} AS x WHERE "), among, order]
            } else {
                let order = format!(" ORDER BY x.id::text{way}, {key} LIMIT 5");
                all![format!("SELECT {columns} FROM {TABLE} AS x WHERE "), among, order]
            }
        }
        11 => {
            let not = pick(rng, &["", "NOT "]);
            let more = maybe(text(pick(rng, &[" AND y.c > x.c", " AND y.id < x.id", " AND y.body < '01'"])));
            let exists = format!(" AND {not}EXISTS (SELECT FROM {TABLE} AS y WHERE y.a = x.b + 5");
            all![format!("SELECT x.id FROM {TABLE} AS x"), filter, exists, more, ")"]
        }
        12 => {
            let from = format!("{TABLE} AS x LEFT JOIN {TABLE} AS y ON y.d = x.d AND y.a = x.b");
            all![format!("SELECT DISTINCT {}, x.c FROM {from}", pick(rng, &["x.a", "y.c"])), filter]
        }
        13 => {
            let (way, filter) = (pick(rng, &["", " DESC"]), if rng.random() { filter } else { text("") });
            let order = format!(" ORDER BY x.d{way}, x.id LIMIT {}", pick(rng, &["1", "50", "400"]));
            all![format!("SELECT {columns} FROM {TABLE} AS x"), filter, order]
        }
        _ => {
            let write = match rng.random_range(0..3) {
                0 => format!("DELETE FROM {TABLE} AS x"),
                1 => format!("UPDATE {TABLE} AS x SET a = a + 1, name = name || 'ä'"),
                _ => format!("UPDATE {TABLE} AS x SET b = c, d = d + 30"),
            };
            let read = all![format!("; SELECT {columns} FROM {TABLE} AS x"), self::filter(rng), page(rng)];
            all!["BEGIN; ", write, filter, " RETURNING x.id", maybe(read), "; ROLLBACK"]
        }
    }
}

/// Conditions on up to three indexed columns, and sometimes one that needs the row.
fn filter(rng: &mut SmallRng) -> Tree {
    let mut columns = ["a", "b", "d", "name"];
    let shuffled = if rng.random() { 2 } else { columns.len() };
    columns[..shuffled].shuffle(rng);
    let count = [1, 2, 2, 2, 3][rng.random_range(0..5)];
    let mut conditions: Vec<Tree> = columns[..count].iter().map(|column| condition(rng, column)).collect();
    if rng.random_ratio(1, 6) {
        conditions.push(all!["(", condition(rng, "a"), " OR ", condition(rng, "d"), ")"]);
    }
    if rng.random_ratio(1, 3) {
        conditions.push(text(pick(rng, &["x.c < 3", "x.body > '8'", "x.c <> x.b", "x.name IS NOT NULL"])));
    }
    all![" WHERE ", list(" AND ", 1, conditions)]
}

fn condition(rng: &mut SmallRng, column: &str) -> Tree {
    let (n, other) = (rng.random_range(0..24), rng.random_range(0..24));
    let test = match (column, rng.random_range(0..8)) {
        ("d", 0) => format!("< date '2024-01-01' + {n}"),
        ("d", _) => {
            format!("BETWEEN date '2024-01-01' + {n} * 12 AND date '2024-01-01' + {n} * 12 + {other}")
        }
        ("name", 0..4) => format!("= '{}'", pick(rng, &["", "a", "A", "ä", "ch"])),
        ("name", _) => pick(rng, &["< 'a'", "> 'z'", "BETWEEN 'c' AND 'ch'", "IS NULL"]).to_owned(),
        (_, 0) => format!("IN ({n}, {other}, NULL)"),
        (_, 1) => format!("BETWEEN {n} AND {n} + 1"),
        (_, 2) => format!("= (SELECT nullif({n}, 1))"),
        ("b", 3) => "IS NULL".to_owned(),
        _ => format!("= {n}"),
    };
    text(format!("x.{column} {test}"))
}

/// An order without ties, and a part of its rows.
fn page(rng: &mut SmallRng) -> Tree {
    let keys = (0..rng.random_range(1..3)).map(|_| {
        let key = match rng.random_range(0..6) {
            0 | 1 => "x.name".to_owned(),
            2 => format!("x.name COLLATE {}", pick(rng, &COLLATIONS)),
            3 => "lower(x.name)".to_owned(),
            _ => pick(rng, &["x.a", "x.b", "x.d"]).to_owned(),
        };
        let way = pick(rng, &["", "", " DESC", " NULLS FIRST", " DESC NULLS LAST"]);
        text(format!("{key}{way}, "))
    });
    let keys = list("", 0, keys.collect());
    let limit = pick(rng, &["1", "3", "20", "150"]);
    let offset = pick(rng, &["", "", " OFFSET 2", " OFFSET 70"]);
    all![" ORDER BY ", keys, format!("x.id LIMIT {limit}"), maybe(text(offset))]
}
