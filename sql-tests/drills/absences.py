"""Cuts each of three regions off, and runs each kind of statement in another one."""

import sys
from concurrent.futures import ThreadPoolExecutor

import psycopg
from pairs.pair import until
from servers.group import sql
from servers.meridian import HTTP, SQL, Meridian

REGIONS = ["us", "eu", "asia"]
PRIMARY, ANY, NONE = {"us"}, set(REGIONS), set[str]()
SCHEMA = [
    "ALTER DATABASE defaultdb SET PRIMARY REGION us",
    "ALTER DATABASE defaultdb ADD REGION eu",
    "ALTER DATABASE defaultdb ADD REGION asia",
    "CREATE TABLE visit (key text PRIMARY KEY, n int) LOCALITY REGIONAL BY ROW",
    "CREATE TABLE country (id int PRIMARY KEY) LOCALITY GLOBAL",
    "INSERT INTO country VALUES (1)",
    *(f"CREATE TABLE of_{home} (id serial PRIMARY KEY, n int) LOCALITY REGIONAL BY TABLE IN {home}"
      for home in REGIONS),
]
# Transactions, and the regions whose absence fails them. The client is in `here`.
STATEMENTS = [
    ("SELECT FROM visit WHERE key = '{here}' / UPDATE visit SET n = 1 WHERE key = '{here}'", NONE),
    ("INSERT INTO of_{here} (n) VALUES (1) / UPDATE of_{here} SET n = 2 / DELETE FROM of_{here}", NONE),
    ("SELECT pg_advisory_xact_lock(1) / NOTIFY news / CREATE TEMP TABLE scratch AS SELECT 1", NONE),
    ("CREATE ROLE leaver / ALTER ROLE leaver LOGIN / DROP ROLE leaver", NONE),
    (" / ".join(2 * ["BACKUP TABLE of_{here} INTO 'file://{folder}/{here}'"]), NONE),
    (
        "CREATE TABLE new_{here} (id int PRIMARY KEY) LOCALITY REGIONAL BY TABLE IN {here}"
        " / INSERT INTO new_{here} VALUES (1) / ALTER TABLE new_{here} ADD n int / CREATE INDEX ON new_{here} (n)",
        NONE,
    ),
    ("SELECT FROM visit WHERE key = 'free'", PRIMARY),
    ("BEGIN; SELECT FROM visit WHERE key = 'new {here}'; INSERT INTO visit VALUES ('new {here}'); COMMIT", PRIMARY),
    ("DELETE FROM visit WHERE key = 'gone'", PRIMARY),
    ("SELECT FROM country", PRIMARY),
    ("SELECT FROM visit WHERE key = '{away}'", ANY),
    ("SELECT count(*) FROM visit", ANY),
    ("SELECT FROM of_{away}", ANY),
]
# The system shard, and that of the ids that no table has yet. Nodes are dealt out to the regions in turn.
IS_SPREAD = """SELECT count(*) >= 2 FROM meridian.shards WHERE (coalesce(end_key, '') IN ('', '/Max') OR shard = 1)
    AND cardinality(replicas) = 3 AND (SELECT count(DISTINCT node % 3) FROM unnest(replicas) node) = 3"""


def fault(url: str, text: str, needs: set[str], away: str) -> str | None:
    must_fail = away in needs
    try:
        sql(url, f"SET statement_timeout = '{5 if must_fail else 90}s'", *text.split(" / "))
    except psycopg.Error as error:
        return None if must_fail and error.sqlstate in ("57P03", "57014") else f"{text}: {error.sqlstate} {error}"
    return f"{text}: succeeds" if must_fail else None


def without(meridian: Meridian, away: str, here: str) -> list[str]:
    url, live = meridian.urls[REGIONS.index(here)], "SELECT count(*) FILTER (WHERE is_live) FROM meridian.nodes"
    until("the shards that all regions need are spread", lambda: sql(url, IS_SPREAD))
    (meridian.folder / here).mkdir()
    meridian.demo("cut", away)
    until("the cut is noticed", lambda: sql(url, live) == 6)
    # A replica of a GLOBAL table answers without the primary region for as long as it is ahead of the clock.
    until("GLOBAL tables notice the cut", lambda: not fault(url, "SELECT FROM country", PRIMARY, away), 30)
    with ThreadPoolExecutor(len(STATEMENTS)) as pool:
        texts = [(text.format(here=here, away=away, folder=meridian.folder), needs) for text, needs in STATEMENTS]
        faults = list(pool.map(lambda each: fault(url, each[0], each[1], away), texts))
    meridian.demo("heal")
    meridian.await_nodes(9)
    return [f"without {away}: {found}" for found in faults if found]


def main() -> int:
    with Meridian(int(sys.argv[1]) if sys.argv[1:] else 16500) as meridian:
        meridian.spawn("demo", meridian.binary, "demo", "--regions", ",".join(REGIONS), "--nodes", "9",
                       "--data", "demo", "--pg-port", str(meridian.port + SQL),
                       "--http-port", str(meridian.port + HTTP))
        meridian.await_nodes(9)
        sql(meridian.urls[0], *SCHEMA)
        for url, here in zip(meridian.urls, REGIONS, strict=False):
            sql(url, f"INSERT INTO visit VALUES ('{here}')", f"INSERT INTO of_{here} DEFAULT VALUES")
        turns = [("asia", "eu"), ("eu", "us"), ("us", "asia")]
        faults = [found for away, here in turns for found in without(meridian, away, here)]
    print(*faults, f"absences: {len(faults)} faults", sep="\n")
    return int(bool(faults))


if __name__ == "__main__":
    sys.exit(main())
