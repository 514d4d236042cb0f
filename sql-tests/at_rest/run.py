"""Encryption at rest on four nodes: a plain one, and three with master keys of their own.

K-2: rows with a random marker pass through loads, index builds, spills and snapshots. No encrypted node may write the
marker to any file. The plain node is the control: it must write the marker to every kind of file.
K-3: a node is killed in rotations under load, and at each step of a change of its master key.
"""

import argparse
import contextlib
import hashlib
import itertools
import os
import random
import re
import secrets
import signal
import subprocess
import threading
import time
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import psycopg
from pairs.pair import run, until
from servers.group import sql
from servers.meridian import HTTP, PEERS, SQL, Meridian

NODES = 4
PLAIN, ENCRYPTED = 0, (1, 2, 3)
# These two are made to write every kind of file.
WATCHED = (PLAIN, ENCRYPTED[0])
# The files that rows reach, with N for a number.
KINDS = {"log/N.log", "data/N.log", "data/N.sst", "data/N.blob", "data/MANIFEST-N", "data/arriving/N.sst",
         "temporary/spill.N"}
# The write of the new file of keys, its sync, its rename, the folder's sync, and whatever follows.
STEPS, RENAME = 5, 3


class Drill:
    def __init__(self, meridian: Meridian, options: argparse.Namespace) -> None:
        self.meridian, self.options, self.folder = meridian, options, meridian.folder.resolve()
        self.random = random.Random(options.seed)
        # Compression keeps the first copy of these 20 random characters in each block, as the control shows.
        self.marker = secrets.token_urlsafe(15).replace("_", "x").replace("-", "y")
        raw = self.marker.encode()
        self.markers = [self.marker, raw.hex(), raw.hex().upper()]
        self.tap = self.folder / "tap.so"
        run("cc", "-O1", "-Wall", "-shared", "-fPIC", str(Path(__file__).with_name("tap.c")), "-o", str(self.tap))
        self.keys = {node: meridian.new_key(f"node{node}") for node in ENCRYPTED}
        self.acknowledged: list[int] = []
        self.numbers = itertools.count(1)
        for node in range(NODES):
            self.set_variables(node)

    def set_variables(self, node: int) -> None:
        tapped = {"LD_PRELOAD": str(self.tap), "TAP_MARKERS": ",".join(self.markers),
                  "TAP_REPORT": str(self.folder / f"report{node}")}
        self.meridian.variables[node] = tapped | ({"MERIDIAN_KEY": self.keys[node]} if node in self.keys else {})

    def restart(self, *nodes: int) -> None:
        self.meridian.end(*(f"node{node}" for node in nodes if f"node{node}" in self.meridian.processes))
        for node in nodes:
            self.meridian.start_node(node)
        self.meridian.await_nodes(NODES)

    def id_of(self, node: int) -> int:
        query = f"SELECT node_id FROM meridian.nodes WHERE address = '{self.meridian.at(PEERS, node)}'"
        return int(sql(self.meridian.urls[node], query))

    def rotation(self, node: int, *flags: str) -> list[str]:
        return [self.meridian.binary, "key", "rotate", "--host", self.meridian.at(PEERS, node), *flags]

    def move_replicas_to(self, node: int) -> None:
        """The node loses its replicas of the table, and gets them again by snapshots."""
        url, own = self.meridian.urls[node], self.id_of(node)
        for shard in sql(url, "SELECT array_agg(shard) FROM meridian.shards WHERE table_name = 'secrets'"):
            holders = set(sql(url, f"SELECT array_agg(node_id) FROM meridian.replicas WHERE shard = {shard}"))
            (spare,) = set(range(1, NODES + 1)) - holders
            other = min(holders - set(map(self.id_of, WATCHED)))
            moves = [(own, spare), (spare, own)] if own in holders else [(other, own)]
            for source, target in moves:
                move = f"SELECT meridian.move_replica({shard}, {source}, {target})"
                until("a replica moves", partial(sql, url, move, "SELECT true"))

    def write_markers(self) -> None:
        urls, marker = self.meridian.urls, self.marker
        sql(urls[0], "SET CLUSTER SETTING placement.automatic = off",
            "CREATE TABLE beats (id int PRIMARY KEY, body text)",
            "CREATE TABLE secrets (id text PRIMARY KEY, n int, body text)", "SELECT meridian.split_at('secrets', '')")
        # More than 16 MB in one transaction travel as sorted files.
        sql(urls[1], f"""INSERT INTO secrets SELECT '{marker}' || n, n, '{marker}' || repeat(md5(n::text), 60)
                         FROM generate_series(1, {self.options.rows}) n""")
        for node in WATCHED:
            self.move_replicas_to(node)
        sql(urls[0], "CREATE INDEX ON secrets (left(body, 60))", "UPDATE secrets SET body = body || '.' WHERE n <= 100")
        for node in WATCHED:
            sql(urls[node], "SET statement_memory_limit = '1MB'",
                "SELECT max(body) FROM (SELECT * FROM secrets ORDER BY md5(body) OFFSET 1) sorted")
        # A start writes the memtables into files.
        self.restart(*WATCHED)

    def written(self, node: int) -> dict[str, bool]:
        """The files that a node has written, and whether they got a marker."""
        files: dict[str, bool] = {}
        for line in (self.folder / f"report{node}").read_text().splitlines():
            kind = re.sub(r"\d+", "N", line[2:].removeprefix(f"{self.folder}/node{node}/"))
            files[kind] = files.get(kind, False) or line[0] == "1"
        return files

    def marked_files(self, node: int) -> list[Path]:
        def is_marked(path: Path) -> bool:
            with contextlib.suppress(FileNotFoundError):
                content = path.read_bytes()
                return any(marker.encode() in content for marker in self.markers)
            return False

        files = (self.folder / f"node{node}").rglob("*")
        return [path for path in files if path.is_file() and path.name != "ballast" and is_marked(path)]

    def check_markers(self) -> None:
        control = {kind for kind, is_marked in self.written(PLAIN).items() if is_marked}
        assert control >= KINDS and self.marked_files(PLAIN), f"the control lacks markers in {KINDS - control}"
        assert self.written(ENCRYPTED[0]).keys() >= KINDS, f"not written: {KINDS - self.written(ENCRYPTED[0]).keys()}"
        for node in ENCRYPTED:
            leaks = [kind for kind, is_marked in self.written(node).items() if is_marked]
            assert not leaks + self.marked_files(node), f"node{node} has written markers: {leaks}"

    @contextlib.contextmanager
    def load(self, url: str) -> Iterator[None]:
        ended = threading.Event()

        def write() -> None:
            while not ended.wait(0.02):
                number = next(self.numbers)
                with contextlib.suppress(psycopg.Error):
                    sql(url, f"INSERT INTO beats VALUES ({number}, '{self.marker}')")
                    self.acknowledged.append(number)

        writer = threading.Thread(target=write, daemon=True)
        writer.start()
        try:
            yield
        finally:
            ended.set()
        writer.join()

    def old_files(self, node: int) -> int:
        query = f"SELECT sum(files) FROM meridian.encryption WHERE node_id = {self.id_of(node)} AND NOT is_active"
        return int(sql(self.meridian.urls[node], query) or 0)

    def rotate(self) -> None:
        node = ENCRYPTED[0]
        with self.load(self.meridian.urls[ENCRYPTED[1]]):
            began = time.monotonic()
            assert run(*self.rotation(node)).splitlines()[-1].startswith("rotated:")
            took, interrupted = time.monotonic() - began, 0
            assert self.old_files(node) == 2, "the two manifests"
            while interrupted < self.options.kills:
                with subprocess.Popen(self.rotation(node), stdout=subprocess.PIPE, stderr=subprocess.PIPE) as command:
                    assert command.stdout and b"is active" in command.stdout.readline()
                    time.sleep(self.random.uniform(0, took))
                    self.restart(node)
                    if b"--resume" in command.communicate()[1]:
                        interrupted += 1
                    else:
                        took /= 2
            run(*self.rotation(node, "--resume"))
        assert self.old_files(node) == 0
        refused = subprocess.run(self.rotation(PLAIN), capture_output=True, text=True, check=False)
        assert refused.returncode == 1 and "not encrypted" in refused.stderr, refused
        states = "SELECT array_agg(is_encrypted) FROM meridian.encryption WHERE is_active IS NOT false"
        assert sorted(sql(self.meridian.urls[PLAIN], states)) == [False, True, True, True]

    @contextlib.contextmanager
    def moved(self, path: Path, replacement: bytes | None = None) -> Iterator[None]:
        aside = path.rename(self.folder / "aside")
        if replacement is not None:
            path.write_bytes(replacement)
        yield
        aside.replace(path)

    def start_command(self, node: int) -> list[str]:
        at = self.meridian.at
        return ["start", "--insecure", "--join", f"{at(PEERS, PLAIN)},{at(PEERS, node)},{at(PEERS, 2)}",
                "--pg", at(SQL, node), "--http", at(HTTP, node), "--listen", at(PEERS, node),
                "--time-masters", self.meridian.masters[0]]

    def command(self, node: int, *words: str, binary: str = "", **variables: str) -> subprocess.CompletedProcess[str]:
        line = [binary or self.meridian.binary, *words, "--data", f"node{node}"]
        return subprocess.run(line, cwd=self.folder, env=os.environ | variables, capture_output=True, text=True,
                              timeout=120, check=False)

    def digest(self, node: int) -> dict[Path, object]:
        def of(path: Path) -> object:
            content = hashlib.sha1(path.read_bytes()).digest() if path.is_file() and path.name != "ballast" else None
            return path.stat().st_mtime_ns, content

        return {path: of(path) for path in (self.folder / f"node{node}").rglob("*")}

    def is_refused(self, node: int, says: str, *flags: str) -> None:
        before = self.digest(node)
        for words in (self.start_command(node), ["salvage"]):
            ended = self.command(node, *words, *flags)
            assert ended.returncode == 1 and ended.stderr.count("\n") == 1 and says in ended.stderr, ended
        assert self.digest(node) == before, f"files have changed: {says}"

    def refuse_wrong_keys(self) -> None:
        node, other = ENCRYPTED[0], self.meridian.new_key("other")
        key, file = self.keys[node], self.folder / f"node{node}/keys"
        older = file.read_bytes()
        run(*self.rotation(node))
        self.meridian.end(f"node{PLAIN}", f"node{node}")
        self.is_refused(PLAIN, "is not encrypted", "--key", key)
        self.is_refused(node, f"is encrypted, and needs --key {key}")
        self.is_refused(node, f"does not open with {other}", "--key", other)
        self.is_refused(node, "does not open with", "--key", other, "--old-key", self.meridian.new_key("third"))
        self.is_refused(node, "cannot be used", "--key", f"{key}.gone")
        self.is_refused(node, "cannot be used", "--key", f"{key}.gone", "--old-key", key)
        self.is_refused(node, "invalid URL", "--key", "")
        for replacement, says in [(None, "is missing"), (bytes(len(older)), "is damaged"), (older, "lacks the key")]:
            with self.moved(file, replacement):
                self.is_refused(node, says, "--key", key)
                self.is_refused(node, "is encrypted")
        with self.moved(file.with_name("lock")):
            self.is_refused(node, "is encrypted")
        for release in self.options.before:
            before = self.digest(node)
            ended = self.command(node, *self.start_command(node), binary=release)
            assert ended.returncode == 1 and self.digest(node) == before, ended
        self.meridian.start_node(PLAIN)

    def change_master_key(self) -> None:
        node = ENCRYPTED[0]
        for step in range(1, STEPS + 1):
            old, new = self.keys[node], self.meridian.new_key(f"step{step}")
            flags = ["--key", new, "--old-key", old]
            killed = self.command(node, *self.start_command(node), *flags,
                                  LD_PRELOAD=str(self.tap), TAP_KILL_AT=str(step))
            assert killed.returncode == -signal.SIGKILL, killed
            opens = [self.command(node, "salvage", "--key", key).returncode == 0 for key in (old, new)]
            assert opens == [step <= RENAME, step > RENAME], f"step {step}: {opens}"
            assert self.command(node, "salvage", *flags).returncode == 0
            self.keys[node] = new
        self.is_refused(node, "does not open", "--key", old)
        for new in self.options.key:
            # The same URL twice wraps the node key again.
            for old in (self.keys[node], new):
                before = (self.folder / f"node{node}/keys").read_bytes()
                assert self.command(node, "salvage", "--key", new, "--old-key", old).returncode == 0
                assert (self.folder / f"node{node}/keys").read_bytes() != before
            self.is_refused(node, "does not open", "--key", self.keys[node])
            self.keys[node] = new
        self.set_variables(node)
        self.restart(node)

    def change_master_key_online(self) -> None:
        """The node's --key stays the first one throughout."""
        node = ENCRYPTED[1]
        file, log = self.folder / f"node{node}.key", self.folder / f"node{node}.log"

        def is_refused(says: str, *flags: str) -> None:
            before = (self.folder / f"node{node}/keys").read_bytes()
            ended = subprocess.run(self.rotation(node, *flags), capture_output=True, text=True, check=False)
            assert ended.returncode == 1 and says in ended.stderr, ended
            assert (self.folder / f"node{node}/keys").read_bytes() == before

        is_refused("cannot be used", "--new-key", f"{self.keys[node]}.gone")
        (self.folder / f"node{node}/keys").unlink()
        until("the lost file is noticed", lambda: "keys of the data directory: it is missing" in log.read_text())
        run(*self.rotation(node))
        file.write_text(secrets.token_hex(32))
        until("the lost key is noticed", lambda: "is not the key that encrypted" in log.read_text())
        is_refused("is another one now")
        file.unlink()
        is_refused("cannot be used")
        # Only a new data key needs the master key.
        run(*self.rotation(node, "--resume"))
        for new in [*self.options.key, self.meridian.new_key("online1"), self.meridian.new_key("online2")]:
            run(*self.rotation(node, "--new-key", new))
        self.meridian.end(f"node{node}")
        self.is_refused(node, "does not open", "--key", self.meridian.new_key("never"))
        assert self.command(node, "salvage", "--key", new).returncode == 0
        self.restart(node)
        assert "--key was replaced" in log.read_text()

    def check_rows(self) -> None:
        url = self.meridian.urls[ENCRYPTED[0]]
        until("the table can be read", partial(sql, url, "SELECT count(*) > 0 FROM beats"))
        assert set(sql(url, "SELECT array_agg(id) FROM beats")) >= set(self.acknowledged)
        assert sql(url, "SELECT count(*) FROM secrets WHERE strpos(body, md5(n::text)) > 0") == self.options.rows
        # A scrub reads the replicas of the node that was killed, and compares them with the others.
        until("a scrub", partial(sql, url, "SELECT meridian.scrub()"))
        assert sql(url, "SELECT count(differed) FROM meridian.scrubs") == 0
        assert "damaged" not in (self.folder / f"node{ENCRYPTED[0]}.log").read_text()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--rows", type=int, default=10_000, help="of 2 kB each")
    parser.add_argument("--kills", type=int, default=1, help="of a node in a rotation")
    parser.add_argument("--key", action="append", default=[], help="a master key in a service, to which a node changes")
    parser.add_argument("--before", action="append", default=[], type=os.path.abspath,
                        help="the binary of an earlier release, which must refuse an encrypted folder")
    parser.add_argument("--port", type=int, default=17150, help="the first of 40 ports")
    options = parser.parse_args()
    with Meridian(options.port) as meridian:
        drill = Drill(meridian, options)
        try:
            meridian.start(NODES)
            for step in (drill.write_markers, drill.rotate, drill.refuse_wrong_keys, drill.change_master_key,
                         drill.change_master_key_online, drill.check_rows, drill.check_markers):
                began = time.monotonic()
                step()
                print(f"{step.__name__.replace('_', ' ')}: {time.monotonic() - began:.0f} s", flush=True)
        except Exception:
            meridian.print_logs()
            raise


if __name__ == "__main__":
    main()
