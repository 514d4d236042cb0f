#!/usr/bin/python3 -B
"""Runs a cluster of a binary under the training load, checks its answers, and stops it in order."""

import argparse
import contextlib
import multiprocessing
import os
import random
import socket
import subprocess
import tempfile
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import forum
import psycopg

HERE = Path(__file__).parent
# The first ports of SQL, HTTP, nodes and time masters, above a common base.
SQL, HTTP, RPC, TIME = 0, 3, 6, 106


def free_base() -> int:
    for base in random.sample(range(20_000, 30_000), 100):
        with contextlib.suppress(OSError):
            for port in (first + node for first in (SQL, HTTP, RPC, TIME) for node in range(3)):
                socket.create_server(("127.0.0.1", base + port)).close()
            return base
    raise RuntimeError("no ports are free")


@contextlib.contextmanager
def cluster(binary: str) -> Iterator[list[str]]:
    """Yields the URLs of three nodes. They inherit no variable, since one might name a real cluster."""
    base = free_base()
    with tempfile.TemporaryDirectory(prefix="meridian-layout-") as folder:
        variables = {"PATH": os.environ["PATH"], "MERIDIAN_BIN": binary, "DIR": folder,
                     "PG_PORT": str(base + SQL), "HTTP_PORT": str(base + HTTP), "RPC_PORT": str(base + RPC)}
        try:
            subprocess.run([HERE / "../../deploy/local-cluster", "start"], env=variables, check=True)
            yield [f"postgresql://root@127.0.0.1:{base + SQL + node}/defaultdb" for node in range(3)]
        finally:
            subprocess.run([HERE / "../../deploy/local-cluster", "stop"], env=variables, check=True)


def visit(seconds: int, urls: list[str]) -> None:
    with multiprocessing.Pool(len(urls)) as pool:
        pool.map_async(partial(forum.visit, seconds), urls).get(seconds + 120)


def check_unwinding(db: psycopg.Connection) -> None:
    """A timeout unwinds the stack of a computation, which takes the tables that BOLT rewrites."""
    db.execute("SET statement_timeout = 50")
    try:
        db.execute("SELECT length(factorial(30000 + id)::text) FROM topics WHERE id < 1000")
    except psycopg.errors.QueryCanceled:
        db.execute("RESET statement_timeout")
    else:
        raise RuntimeError("a long computation was not cancelled")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=os.path.abspath)
    parser.add_argument("--seconds", type=int, default=15, help="of each of the two loads")
    options = parser.parse_args()
    for name in [name for name in os.environ if name.startswith("PG")]:
        del os.environ[name]
    with cluster(options.binary) as urls, psycopg.connect(urls[0], autocommit=True) as db:
        for statement in (HERE / "forum.sql").read_text().split(";"):
            db.execute(statement)
        db.execute("SET CLUSTER SETTING leaders.follow_clients = off")
        db.execute("SELECT meridian.transfer_leader(shard, 1) FROM meridian.shards")
        visit(options.seconds, urls[:1] * 6)
        # The same behind a load balancer: remote reads, and commits over several shards.
        db.execute("SELECT meridian.split_at('topics', n * 50) FROM generate_series(0, 99) n")
        db.execute("SELECT meridian.transfer_leader(shard, 1 + shard::int % 3) FROM meridian.shards")
        visit(options.seconds, urls * 2)
        check_unwinding(db)
        forum.check(db)


if __name__ == "__main__":
    main()
