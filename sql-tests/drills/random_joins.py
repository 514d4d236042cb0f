"""random_joins.py SEED QUERIES SQL_PORT,HTTP_PORT,PID...: distributed queries over the tables of joins.sql.

Each query runs with a random choice of the distributed methods, and with none. The answers must be equal. Fixed cases
then check errors, transactions, spilling, cancellation, and a node that is killed while it works.
"""

import os
import random
import re
import signal
import sys
import time
from collections import Counter
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor, wait
from http.client import HTTPConnection

import psycopg2

METHODS = ["enable_broadcast_join", "enable_range_join", "enable_exchange"]
PLANNER = ["enable_hashjoin", "enable_mergejoin", "enable_nestloop", "enable_scalar_join", "enable_semi_join"]
TABLES = ["plain", "plain", "pairs", "pairs", "child", "falling", "named", "hashed", "parted", "small"]
JOIN = "FROM plain a JOIN pairs b ON b.k = a.k JOIN falling c ON c.r = a.r JOIN named d ON d.k = c.k JOIN parted e ON e.r = d.k"

# Joins by key, which the planner seldom chooses for such small tables.
LOOKUPS = [
    "SELECT b.m, count(*), sum(b.v) FROM named a JOIN pairs b ON b.r = a.k + 1 AND b.g <> a.g WHERE a.n = 1 GROUP BY 1",
    "SELECT count(*), count(b.v) FROM plain a LEFT JOIN pairs b ON b.r = a.r AND b.g > 1 WHERE a.n = 1",
    "SELECT a.k, sum(b.v) FROM plain a LEFT JOIN pairs b ON b.k = a.k WHERE a.n = 1 GROUP BY 1 ORDER BY 2, 1 LIMIT 50",
    "SELECT a.k FROM falling a JOIN hashed b ON b.k = a.r WHERE a.n = 1 AND b.g = a.g ORDER BY a.k",
    "SELECT count(*), max(c.late::text) FROM pairs a JOIN child b ON b.k = a.r JOIN plain c ON c.k = b.r WHERE a.n = 1",
    "SELECT count(*) FROM parted a WHERE n = 1 AND NOT EXISTS (SELECT FROM named b WHERE b.t = a.t AND b.g > 2)",
]


class Node:
    def __init__(self, ports_and_pid: str) -> None:
        port, self.http_port, self.pid = map(int, ports_and_pid.split(","))
        self.db = psycopg2.connect(host="127.0.0.1", port=port, user="root", dbname="defaultdb")
        self.db.autocommit = True
        self.rows("SET result_cache = off")

    def rows(self, sql: str) -> list[tuple]:
        with self.db.cursor() as cursor:
            cursor.execute(sql)
            return cursor.fetchall() if cursor.description else []

    def error(self, sql: str) -> str | None:
        try:
            self.rows(sql)
        except psycopg2.Error as error:
            return error.pgcode
        return None

    def disable(self, settings: Iterable[str]) -> None:
        self.rows(";".join(f"SET {name} = {name not in settings}" for name in METHODS + PLANNER))

    def tasks(self) -> int:
        connection = HTTPConnection("127.0.0.1", self.http_port, timeout=60)
        connection.request("GET", "/metrics")
        return sum(map(int, re.findall(r"^meridian_query_tasks (\d+)", connection.getresponse().read().decode(), re.M)))

    def compare(self, sql: str, disabled: Iterable[str] = ()) -> str:
        """Returns the plan."""
        self.disable(METHODS)
        expected = self.rows(sql)
        self.disable(disabled)
        found = self.rows(sql)
        plan = "\n".join(line for line, in self.rows(f"EXPLAIN ANALYZE {sql}"))
        is_same = found == expected if "ORDER BY" in sql else Counter(found) == Counter(expected)
        assert is_same, f"{sql}\nwithout {disabled}\n{plan}\nexpected {expected[:5]}\nfound {found[:5]}"
        return plan


def relation(rng: random.Random, tables: list[str] = TABLES) -> str:
    table = rng.choice(tables)
    return rng.choice([table] * 9 + [
        f"(SELECT * FROM {table} WHERE {rng.choice('kr')} BETWEEN {rng.randrange(1500)} AND {rng.randrange(1500, 4000)})",
        f"(SELECT k, count(*) n, max(r) r, min(g) g, max(t) t, 'sad'::mood m, sum(v) v FROM {table} GROUP BY k)",
        f"(SELECT r k, count(*) n, max(k) r, min(g) g, max(t) t, m, sum(v) v FROM {table} GROUP BY r, m)",
        "(SELECT i * 7 k, 1 n, i r, i % 3 g, 't' || i t, 'glad'::mood m, 1.5 v FROM generate_series(1, 400) i)",
    ])


def equality(rng: random.Random, left: str, right: str) -> str:
    forms = ["{0}.k = {1}.k"] * 4 + ["{0}.r = {1}.k", "{0}.k = {1}.r", "{0}.r = {1}.r", "{0}.t = {1}.t", "{0}.k + 1 = {1}.k"]
    more = [""] * 4 + [" AND {0}.n = {1}.n", " AND {0}.m = {1}.m", " AND {0}.v <= {1}.v"]
    return (rng.choice(forms) + rng.choice(more)).format(left, right)


def query(rng: random.Random) -> str:
    names = "abc"[: rng.choice([1, 2, 2, 2, 3, 3])]
    # Joins by range need keys that begin alike.
    tables = rng.choice([TABLES, TABLES, TABLES, ["plain", "pairs", "child"], ["pairs"], ["falling"]])
    source = f"{relation(rng, tables)} a"
    for at, name in enumerate(names[1:], 1):
        kind = rng.choice(["", "", "", "LEFT", "RIGHT", "FULL"])
        source += f" {kind} JOIN {relation(rng, tables)} {name} ON {equality(rng, rng.choice(names[:at]), name)}"
    x, y, z = (rng.choice(names) for _ in range(3))
    condition = rng.choice([
        "true",
        "true",
        f"{x}.g = 3",
        f"({x}.m > 'sad' OR {y}.r IS NULL)",
        f"{rng.choice(['', 'NOT'])} EXISTS (SELECT FROM pairs s WHERE s.{rng.choice('kr')} = {x}.k AND s.g <> {y}.g)",
        f"{x}.r {rng.choice(['', 'NOT'])} IN (SELECT {rng.choice('kr')} FROM {relation(rng)} s WHERE g < 3)",
        f"{x}.v > (SELECT avg(v) FROM {rng.choice(TABLES)})",
        f"{x}.v >= (SELECT min(v) FROM pairs s WHERE s.k = {y}.k AND s.n >= {z}.n)",
    ])
    rest, key = f"FROM {source} WHERE {condition}", f"{y}.{rng.choice('kkrgtmv')}"
    return rng.choice([
        f"SELECT count(*), sum({x}.v), min({y}.t), avg({z}.r) FILTER (WHERE {x}.g > 2) {rest}",
        f"SELECT {y}.g, {z}.m, count({x}.r), sum({z}.v) {rest} GROUP BY 1, 2",
        f"SELECT c, count(*), sum(s) FROM (SELECT count(*) c, sum({z}.v) s {rest} GROUP BY {key}) q GROUP BY c",
        f"SELECT {key}, count(DISTINCT {z}.r) {rest} GROUP BY 1 ORDER BY 2 DESC, 1 LIMIT 30",
        f"SELECT count(DISTINCT {key}) {rest}",
        f"SELECT count(*) FROM (SELECT DISTINCT {key}, {z}.n {rest}) q",
        f"SELECT {x}.v, {key}, {z}.m {rest} ORDER BY 1 DESC, 2 NULLS FIRST, 3 LIMIT 20 OFFSET 5",
        f"SELECT a.k {rest} AND (a.r + {names[-1]}.k) % 10 = 0 ORDER BY 1 {rng.choice(['', 'DESC'])}",
    ])


def compare_random(nodes: list[Node], seed: int, count: int) -> None:
    rng, seen = random.Random(seed), Counter[str]()
    for _ in range(count):
        disabled = [name for name in METHODS + [rng.choice(PLANNER)] if rng.random() < (0.15 if name in METHODS else 0.6)]
        plan = rng.choice(nodes).compare(query(rng), disabled)
        seen.update(set(re.findall(r"Distribution: (.*)", plan) + re.findall(r"Fragments: (stages|failed)", plan)))
    print(f"{count} queries gave the same answers: {dict(seen)}", flush=True)
    # An overloaded machine may make a few fall back.
    assert seen["stages"] >= count // 5 and seen["failed"] <= count // 10


def check_features(node: Node, other: Node) -> None:
    count = f"SELECT count(*), sum(a.v) {JOIN}"
    node.compare(f"SELECT a.late, max(md5(a.document)), count(a.document) {JOIN} GROUP BY 1")
    assert node.error(f"SELECT sum(1 / (b.n - 1)) {JOIN}") == "22012"

    # A merge join cannot spill, so it may be refused while other operators hold the memory.
    wide = f"SELECT count(*), sum(c) FROM (SELECT count(*) c {JOIN} JOIN small s ON s.g = a.g GROUP BY a.t || s.t, b.n) q"
    expected = node.rows(wide)
    node.disable(["enable_mergejoin"])
    node.rows("SET statement_memory_limit = '1MB'")
    assert node.rows(wide) == expected
    node.rows("RESET statement_memory_limit")

    # A transaction sees its own writes, and its commit validates the rows that other nodes have read for it.
    node.rows("BEGIN; DELETE FROM pairs WHERE k < 100")
    node.compare(count)
    node.rows("ROLLBACK; BEGIN ISOLATION LEVEL SERIALIZABLE")
    before = node.rows(count)
    other.rows("UPDATE plain SET v = v + 1 WHERE k BETWEEN 1100 AND 1200")
    assert node.rows(count) == before
    assert node.error("INSERT INTO small (k) VALUES (0); COMMIT") == "40001"
    node.rows("ROLLBACK")

    node.rows("CREATE ROLE tenant; GRANT SELECT ON ALL TABLES IN SCHEMA public TO tenant")
    node.rows("ALTER TABLE pairs ENABLE ROW LEVEL SECURITY; CREATE POLICY own ON pairs USING (g <> current_setting('my.g')::int)")
    expected = node.rows(f"{count} WHERE b.g <> 2")
    assert node.rows(f"SET ROLE tenant; SET my.g = 2; {count}") == expected
    node.rows("RESET ROLE")


def wait_until(what: str, holds: Callable[[], bool]) -> None:
    deadline = time.monotonic() + 120
    while not holds():
        assert time.monotonic() < deadline, f"not within two minutes: {what}"
        time.sleep(0.02)


def check_interruptions(node: Node, others: list[Node]) -> None:
    def costly(copies: int) -> str:
        return f"SELECT count(*), max(md5(repeat(a.t || e.t, {copies}))) {JOIN}"

    def working() -> list[Node]:
        return [other for other in others if other.tasks()]

    expected = node.rows(costly(2_000))
    wait_until("finished queries leave no tasks", lambda: not working())
    with ThreadPoolExecutor() as pool:
        cancelled = pool.submit(node.error, costly(1_000_000))
        # Under overload the query's node may do the work itself, and a cancel request may come before the query.
        deadline = time.monotonic() + 5
        wait_until("tasks begin", lambda: bool(working()) or time.monotonic() > deadline)
        while wait([cancelled], timeout=0.5).not_done:
            node.db.cancel()
        assert cancelled.result() == "57014"
        wait_until("a cancelled query leaves no tasks", lambda: not working())
        answer = pool.submit(node.rows, costly(2_000))
        wait_until("tasks begin", lambda: answer.done() or bool(working()))
        os.kill((working() or others)[0].pid, signal.SIGKILL)
        assert answer.result() == expected


def main(seed: str, count: str, *addresses: str) -> None:
    nodes = [Node(address) for address in addresses]
    for node in nodes:
        # A node learns where the shards are by reading them.
        node.rows(";".join(f"SELECT count(v) FROM {table}" for table in sorted(set(TABLES))))
    compare_random(nodes, int(seed), int(count))
    for sql in LOOKUPS:
        assert any("Fragments: stages" in node.compare(sql, ["enable_hashjoin", "enable_mergejoin"]) for node in nodes), sql
    node = next(node for node in nodes if "Fragments: stages" in node.compare(f"SELECT count(*) {JOIN}"))
    nodes.remove(node)
    check_features(node, nodes[0])
    check_interruptions(node, nodes)
    print("errors, transactions, row security, spilling, a cancellation and a lost node change no answer")


if __name__ == "__main__":
    main(*sys.argv[1:]) if len(sys.argv) > 4 else sys.exit(__doc__)
