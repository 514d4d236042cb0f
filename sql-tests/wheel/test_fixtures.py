"""The wheel's fixtures, as an application gets them. The drill `dist` runs this with the manual's settings."""

import os
import signal
import subprocess
import sys
import time
from contextlib import suppress
from pathlib import Path

import meridian_db
import psycopg
import pytest

LEFT_OPEN = []


@pytest.mark.parametrize("turn", range(2))
def test_a_database_is_fresh_whatever_the_last_test_has_left(meridian, turn):
    assert meridian.sql("SELECT datname FROM pg_database WHERE datname LIKE 'test%'") == [(meridian.name,)]
    meridian.sql("CREATE TABLE t (id int PRIMARY KEY)")
    meridian.sql("SELECT pg_create_logical_replication_slot('left', 'pgoutput')")
    meridian.sql("BEGIN; INSERT INTO t VALUES (1); PREPARE TRANSACTION 'left'")
    LEFT_OPEN.append(psycopg.connect(meridian.url))
    LEFT_OPEN[-1].execute("INSERT INTO t VALUES (2)")


def test_sql_gives_text_and_errors(meridian):
    assert meridian.sql("SELECT 1; SELECT 'ü', NULL, 2") == [("ü", None, "2")]
    for text, state in (("SELECT 1 / 0", "22012"), ("CREATE TABLE t (n int); COPY t FROM STDIN", "57014")):
        with pytest.raises(meridian_db.SqlError, match=state):
            meridian.sql(text)


@pytest.mark.parametrize("turn", range(2))
def test_each_test_gets_three_running_nodes_with_the_settings(meridian_cluster, turn):
    for node in (1, 2, 3):
        with psycopg.connect(meridian_cluster.url_of(node)) as db:
            assert db.execute("SHOW transaction_isolation").fetchone() == ("read committed",)
            assert db.info.server_version // 10_000 == 18
    meridian_cluster.kill(2)
    with pytest.raises(psycopg.OperationalError, match="refused"):
        psycopg.connect(meridian_cluster.url_of(2))


def test_the_leader_is_that_of_the_first_shard(meridian_cluster):
    for table in "ab":
        meridian_cluster.sql(f"CREATE TABLE {table} (id int PRIMARY KEY)")
        meridian_cluster.sql(f"SELECT meridian.split_at('{table}', 5)")
    # The shard that begins in `a` reaches into `b`.
    for node in (2, 3):
        move = f"SELECT meridian.transfer_leader(shard, {node}) FROM meridian.shards WHERE table_name = 'a'"
        meridian_cluster.sql(move)
        assert eventually(lambda node=node: meridian_cluster.leader("b") == node)


def test_mistakes_are_named(meridian, monkeypatch):
    with pytest.raises(ValueError, match="no node 0"):
        meridian.kill(0)
    with pytest.raises(meridian_db.SqlError, match="42P01"):
        meridian.leader("missing")
    with pytest.raises(meridian_db.StartError, match="sloppy"):
        meridian_db.Cluster(isolation="sloppy")
    with pytest.raises(meridian_db.StartError, match="memory-mb"):
        meridian_db.Cluster(memory_mb=1)
    monkeypatch.setenv("MERIDIAN_BIN", "/missing")
    with pytest.raises(meridian_db.StartError, match="/missing"):
        meridian_db.Cluster()


def eventually(holds):
    for _ in range(1200):
        if holds():
            return True
        time.sleep(0.1)
    return False


def leftovers(scratch):
    """The files in a temporary folder, and the processes that work in it."""
    found = list(scratch.glob("meridian*"))
    for folder in Path("/proc").glob("[0-9]*/cwd"):
        with suppress(OSError):
            found += [folder] if folder.readlink().is_relative_to(scratch) else []
    return found


@pytest.mark.parametrize("workers", [0, 2])
@pytest.mark.parametrize("ending", [None, signal.SIGINT, signal.SIGKILL])
def test_nothing_is_left_behind(pytester, workers, ending):
    pytester.makepyfile("""
        import pathlib, time, pytest

        @pytest.mark.parametrize("turn", range(4))
        def test_waits(meridian, turn):
            meridian.sql("CREATE TABLE t (id int)")
            pathlib.Path(f"port-{meridian.port}").touch()
            for _ in range(1200):
                if not pathlib.Path("go").exists():
                    time.sleep(0.1)
    """)
    scratch = pytester.mkdir("scratch")
    # A node would fail with the application's own configuration.
    variables = os.environ | {"TMPDIR": str(scratch), "MERIDIAN_CONFIG": "/missing"}
    with subprocess.Popen([sys.executable, "-m", "pytest", f"-n{workers}"], env=variables, process_group=0) as tests:
        assert eventually(lambda: len(list(Path().glob("port-*"))) == max(workers, 1))
        assert len(leftovers(scratch)) == 3 * max(workers, 1), "a folder, a node and a time master for each"
        if ending:
            os.killpg(tests.pid, ending)
        else:
            Path("go").touch()
    assert (tests.returncode == 0) == (ending is None)
    assert eventually(lambda: not leftovers(scratch)) if ending else not leftovers(scratch)
