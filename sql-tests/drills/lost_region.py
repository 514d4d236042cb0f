"""Kills all nodes of a region, gives its rows up, and brings them back from a backup."""

import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import closing

import psycopg
from pairs.pair import until
from servers.group import sql
from servers.meridian import PEERS, Meridian

SCHEMA = [
    "CREATE TABLE person (id bigserial PRIMARY KEY, name text UNIQUE, age int) LOCALITY REGIONAL BY ROW",
    "CREATE INDEX by_age ON person (age) LOCALITY GLOBAL",
    "CREATE TABLE pet (id int PRIMARY KEY, owner bigint REFERENCES person ON DELETE CASCADE) LOCALITY REGIONAL BY ROW",
    # The search for stray entries must also find the row of an entry that repeats a column of the primary key.
    "CREATE INDEX by_owner ON pet (owner, id)",
    "CREATE TABLE local (id serial PRIMARY KEY) LOCALITY REGIONAL BY TABLE IN asia",
]
ASIA = ["node3", "node4", "node5"]
NAMES = "SELECT string_agg(name, ' ' ORDER BY name) FROM person"
CHECK = "SELECT meridian.check_table('person'), meridian.check_table('pet')"


class TwoRegions(Meridian):
    def start_node(self, node: int, *flags: str, **variables: str) -> None:
        super().start_node(node, "--region", "us" if node < 3 else "asia", *flags, **variables)


def expect(url: str, statement: str, wanted: object) -> None:
    """`wanted` is the first value of the answer, or the SQLSTATE."""
    try:
        found = sql(url, statement)
    except psycopg.Error as error:
        found = error.sqlstate
    if found != wanted:
        sys.exit(f"{statement}: {found} instead of {wanted}")


def recover(meridian: Meridian, lost: str, *flags: str) -> str:
    command = [meridian.binary, "node", "recover", "--host", meridian.at(PEERS, 0), "--lost", lost, *flags]
    done = subprocess.run(command, input="no", text=True, capture_output=True, check=False)
    return done.stdout + done.stderr


def says(answer: str, words: str) -> None:
    if words not in answer:
        sys.exit(f"the answer lacks '{words}':\n{answer}")


def main() -> None:
    with TwoRegions(int(sys.argv[1]) if sys.argv[1:] else 16500) as meridian:
        meridian.start(6)
        sql(meridian.urls[0], "CREATE DATABASE shop PRIMARY REGION us REGIONS asia")
        us, asia = (meridian.urls[node].replace("defaultdb", "shop") for node in (0, 3))
        sql(us, *SCHEMA, "INSERT INTO person (name, age) VALUES ('stays', 1)")
        sql(asia, "INSERT INTO person (name, age) VALUES ('lost', 2), ('moved', 3)", "INSERT INTO local DEFAULT VALUES")
        # The claim of the moved row's id stays in Asia.
        moved = sql(us, "UPDATE person SET meridian_region = 'us' WHERE name = 'moved' RETURNING id")
        (meridian.folder / "backups").mkdir()
        backups = f"file://{meridian.folder}/backups"
        sql(us, "INSERT INTO pet SELECT age, id FROM person", f"BACKUP DATABASE shop INTO '{backups}'")
        sql(us, "INSERT INTO person (name, age) VALUES ('later', 4)")
        lost = sql(us, "SELECT string_agg(node_id::text, ',') FROM meridian.nodes WHERE region = 'asia'")
        says(recover(meridian, lost, "--give-up", "--yes"), "is not lost")

        # An Asian node dies in a commit whose American part is prepared. Its own part lacks a quorum.
        with closing(psycopg.connect(asia)) as doubtful, ThreadPoolExecutor() as pool:
            doubtful.execute("UPDATE person SET age = age WHERE name = 'stays'")
            doubtful.execute("INSERT INTO local SELECT generate_series(100, 200)")
            for node in ASIA[1:]:
                meridian.processes[node].suspend()
            wait([pool.submit(doubtful.commit)], timeout=0.5)
            meridian.end(*ASIA)
        until("the loss is noticed", lambda: "nothing was changed" in recover(meridian, lost, "--give-up"))
        says(recover(meridian, lost, "--give-up"), "table shop.public.person: its rows")
        for _ in range(2):
            says(recover(meridian, lost, "--give-up", "--yes"), "rows lack their parent by foreign key pet_owner_fkey")
        expect(meridian.urls[1].replace("defaultdb", "shop"), NAMES, "later moved stays")
        expect(us, CHECK, True)
        expect(us, "SELECT count(*) FROM pet", 3)
        expect(us, f"INSERT INTO person (id, meridian_region) VALUES ({moved}, 'asia')", "23505")
        expect(us, "INSERT INTO local DEFAULT VALUES RETURNING id > 1000000", True)

        sql(us, "ALTER TABLE local SET LOCALITY REGIONAL BY TABLE IN us")
        sql(us, f"RESTORE TABLE person FROM '{backups}' INTO saved")
        sql(us, "INSERT INTO person SELECT * FROM saved WHERE meridian_region = 'asia' ON CONFLICT DO NOTHING")
        sql(us, "DROP TABLE saved", "ALTER DATABASE shop DROP REGION asia")
        expect(us, NAMES, "later lost moved stays")
        expect(us, CHECK, True)
        few = "SELECT count(*) FROM meridian.shards WHERE cardinality(replicas) < 3"
        until("all shards have their voters", lambda: sql(us, few) == 0)

        # A node that reaches no other sends its clients on.
        meridian.end("node0", "node1", "node2")
        meridian.start_node(0)
        until("a login is refused", lambda: subprocess.run(["pg_isready", "-qd", us], check=False).returncode == 1)
    print("lost-region: passed")


if __name__ == "__main__":
    main()
