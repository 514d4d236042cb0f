"""Faults of nodes, disks, links and clocks."""

import json
import os
import shutil
import socket
from pathlib import Path

from nodes import Cluster, Node, run
from prometheus import ROOT
from scenario import Run, Skipped, provokes
from waiting import await_that


def fill(node: Node, table: str, rows: int) -> None:
    node.sql(
        f"CREATE TABLE {table} (id int PRIMARY KEY, body text)",
        f"INSERT INTO {table} SELECT g, md5(g::text) || md5((-g)::text) FROM generate_series(1, {rows}) g",
    )


def join(cluster: Cluster, **flags: object) -> Node:
    node = cluster.add_node(**flags)
    node.restart()
    return node


@provokes("ShardMisplaced ShardShortOfVoters")
def placement(drill: Run) -> None:
    """Nodes join while no replica may move. A shard counts as misplaced after 90 s."""
    cluster = drill.cluster(region="east")
    first = cluster.nodes[0]
    first.set("placement.automatic", "off")
    fill(first, "t", 1)
    with drill.provoking(cluster, "ShardMisplaced", "ShardShortOfVoters"):
        join(cluster, region="west")
        join(cluster, region="west")
        await_that("a home", lambda: not first.sql("ALTER DATABASE defaultdb SET PRIMARY REGION west"))


@provokes("SystemShardNeedsRegion NodeDown ShardWithoutReplica ShardUnserved ShardWithoutLeader BackgroundUnread")
def outages(drill: Run) -> None:
    """One table moves to other regions than the system shard's. Then its nodes die, and then one more."""
    cluster = drill.cluster(3, region="east")
    first, second, third = cluster.nodes
    first.set("placement.automatic", "off")
    first.sql("CREATE TABLE far (id int PRIMARY KEY)")
    first.sql("SELECT meridian.split_at('far', 0), meridian.split_at('far', 9)")
    (shard,) = first.sql("SELECT shard FROM meridian.shards WHERE start_key LIKE '%/1/0'")
    far = [join(cluster, region=region) for region in ("north", "south")]

    def move(source: Node, target: Node) -> None:
        holds = f"FROM meridian.shards WHERE shard = {shard} AND {source.id()} = ANY (replicas)"
        statement = f"SELECT meridian.move_replica(shard, {source.id()}, {target.id()}) {holds}"
        await_that("the replica moves", lambda: not first.sql(statement))

    with drill.provoking(cluster, "SystemShardNeedsRegion"):
        move(first, far[0])
        move(second, far[1])
    with drill.provoking(cluster, "NodeDown", "ShardWithoutReplica", "ShardUnserved"):
        for node in (third, *far):
            node.process.kill()
        drill.keep_running(first, "SELECT * FROM far WHERE id = 1")
    with drill.provoking(cluster, "ShardWithoutLeader", "BackgroundUnread"):
        second.process.kill()
    drill.status_says(cluster, "does not answer", "no node can read the state of schedules")
    assert not drill.site.prometheus.query(f'meridian_prepared_xacts{{cluster="{cluster.name}"}} >= 0'), "it is stale"


@provokes("LinkBypassed LinkLosesPackets")
def links(drill: Run) -> None:
    """On loopback all nodes have one address, so the firewall knows the sender by the group of its process."""
    drill.needs_isolation()
    if not shutil.which("nft"):
        raise Skipped("it needs nft (Debian: nftables)")
    cluster = drill.new_cluster()
    groups = {}
    for group in (61001, 61002, 61003):
        node = cluster.add_node()
        node.process.prefix = ["setpriv", f"--regid={group}", "--clear-groups"]
        groups[node.host] = group
    cluster.initialise()
    first, second, third = cluster.nodes

    def drop(one: Node, other: Node, which: str) -> None:
        # TCP would learn of a drop on the way out, so packets are marked there, and dropped on the way in.
        run("nft", "add table ip drill; add chain ip drill out { type filter hook output priority 0; }")
        run("nft", "add chain ip drill in { type filter hook input priority 0; }; add rule ip drill in mark 1 drop")
        for sender, receiver in ((one, other), (other, one)):
            way = f"meta skgid {groups[sender.host]} tcp dport {receiver.host.split(':')[1]}"
            run("nft", f"add rule ip drill out {way} {which} meta mark set 1")

    with drill.provoking(cluster, "LinkBypassed"):
        drop(first, third, "")
    run("nft", "delete table ip drill")
    with drill.provoking(cluster, "LinkLosesPackets"):
        drop(first, second, "meta length > 1400")


@provokes("ClocksDiffer")
def differing_clocks(drill: Run) -> None:
    """Two nodes have a time master each, and no third one decides between them."""
    cluster = drill.new_cluster()
    for _ in range(2):
        cluster.add_node(time_masters=cluster.add_master().flags["listen"])
    cluster.initialise()
    with drill.provoking(cluster, "ClocksDiffer"):
        cluster.masters[1].restart(offset="2s")


@provokes("ClockAhead")
def time_ahead(drill: Run) -> None:
    """A cluster takes its own time over from a master that is ahead of the system clock."""
    cluster = drill.new_cluster()
    cluster.add_master().restart(offset="30s")
    node = cluster.add_node()
    cluster.initialise()
    run(node.process.binary, "clock", "source", "cluster", "--host", node.host)
    with drill.provoking(cluster, "ClockAhead"):
        node.restart(time_masters="")


@provokes("TimeMasterRejected ClockImprecise ClockUnsure ClockJumped RetentionLags")
def clocks(drill: Run) -> None:
    cluster = drill.new_cluster()
    masters = [cluster.add_master() for _ in range(3)]
    node = cluster.add_node()
    cluster.initialise()
    with drill.provoking(cluster, "TimeMasterRejected"):
        masters[0].restart(offset="5s")
    with drill.provoking(cluster, "ClockImprecise"):
        for master in masters:
            master.restart(offset="0s", uncertainty="30ms")
    with drill.provoking(cluster, "ClockUnsure", "ClockJumped"):
        for master in masters:
            master.restart(offset="86400s")
    with drill.provoking(cluster, "RetentionLags"):
        node.restart(follow_clock_jumps=True)


def with_faulty_disk(cluster: Cluster, **flags: object) -> tuple[Node, Path]:
    """Adds a node with the library of the tests of hanging disks. Returns the file that takes the library's rule."""
    library = cluster.folder / "hanging.so"
    run("cc", "-shared", "-fPIC", "-o", library, ROOT / "sql-tests/tests/faults/hanging.c")
    node = cluster.add_node(**flags)
    node.process.prefix = ["env", f"LD_PRELOAD={library}", f"MERIDIAN_TEST_FOLDER={cluster.folder}"]
    return node, cluster.folder / "hang"


@provokes("DiskLate WritesStopped DiskFailed")
def failing_disk(drill: Run) -> None:
    cluster = drill.new_cluster()
    node, rule = with_faulty_disk(cluster, memory_mb=256)
    cluster.initialise()
    node.sql("CREATE TABLE t (id uuid PRIMARY KEY DEFAULT gen_random_uuid(), body text)")
    with drill.provoking(cluster, "DiskLate"):
        rule.write_text(f"s{node.data}")
    rule.unlink()
    with drill.provoking(cluster, "WritesStopped"):
        rule.write_text(f"w{node.data}/data/*.sst")
        drill.keep_running(node, "INSERT INTO t (body) SELECT repeat(md5(g::text), 30) FROM generate_series(1, 1000) g")
    rule.unlink()
    with drill.provoking(cluster, "DiskFailed"):
        rule.write_text(f"e{node.data}/log")
    assert node.process.running and node.process.running.wait(60) == 1
    drill.await_firing(cluster, "NodeDown")
    drill.pages_once(cluster, "DiskFailed")


@provokes("DiskFills DiskShort BadBlocks DataDamaged")
def small_disk(drill: Run) -> None:
    """Another program fills the disk. Afterwards bits flip in the only copy of some rows."""
    drill.needs_isolation()
    cluster = drill.new_cluster()
    node = cluster.add_node()
    node.data.mkdir()
    run("mount", "-t", "tmpfs", "-o", "size=320m", "tmpfs", node.data)
    drill.endings.callback(run, "umount", "--lazy", node.data)
    cluster.initialise()
    fill(node, "t", 5000)
    ballast = node.data / "other-program"

    def take(share: float) -> None:
        ballast.unlink(missing_ok=True)
        usage = shutil.disk_usage(node.data)
        run("fallocate", "--length", str(int(usage.total * share) - usage.used), ballast)

    with drill.provoking(cluster, "DiskFills"):
        take(0.82)
    with drill.provoking(cluster, "DiskShort"):
        take(0.95)
    ballast.unlink()
    drill.await_silence(cluster, "DiskFills", "DiskShort")
    # A start writes the rows into table files.
    node.restart()
    with drill.provoking(cluster, "BadBlocks", "DataDamaged"):
        node.process.kill()
        largest = max((node.data / "data").glob("*.sst"), key=os.path.getsize)
        content = bytearray(largest.read_bytes())
        content[len(content) // 2] ^= 4
        largest.write_bytes(content)
        node.process.start()
        drill.keep_running(node, "SELECT sum(length(body)) FROM t")


@provokes("OddRows")
def odd_replica(drill: Run) -> None:
    """One node gives a bad block up while the others are down. A scrub rebuilds it, and an operator reads its rows."""
    cluster = drill.cluster(3)
    first, odd = cluster.nodes[0], cluster.nodes[2]
    fill(first, "t", 2000)
    victim = first.sql("SELECT md5('1000')")[0]
    await_that("all replicas have the rows", lambda: first.sql("SELECT meridian.scrub()") == ["t"])
    # A start writes the rows into table files.
    odd.restart()
    for node in cluster.nodes:
        node.process.kill()
    for file in (odd.data / "data").glob("*.sst"):
        file.write_bytes(file.read_bytes().replace(victim[8:24].encode(), bytes(16)))
    odd.process.start()
    await_that("the block is found", lambda: "the data is damaged" in odd.process.log.read_text())
    odd.process.kill()

    def salvage(*flags: str) -> str:
        return run(drill.site.binary, "salvage", "--yes", "--data", odd.data, *flags)

    salvage()
    for node in cluster.nodes:
        node.process.start()
    for node in cluster.nodes:
        node.await_ready()
    with drill.provoking(cluster, "OddRows"):
        await_that("the replicas are equal", lambda: first.sql("SELECT meridian.scrub()") == ["t"])
    drill.status_says(cluster, "one of its replicas differed")
    odd.process.kill()
    kept = [json.loads(line)["columns"] for line in salvage("--odd-rows", "print").splitlines()]
    assert {"2": first.sql("SELECT body FROM t WHERE id = 1")[0]} in kept, kept[-3:]
    assert victim not in str(kept), "the copy has the majority's rows"
    salvage("--odd-rows", "drop")
    odd.restart()
    drill.await_silence(cluster, "OddRows")


@provokes("PortFull RisingKeys MemoryShort")
def crowds(drill: Run) -> None:
    """Too many idle connections, writes to one place, and messages for the node's memory."""
    cluster = drill.new_cluster()
    node = cluster.add_node()
    node.process.prefix = ["prlimit", "--nofile=400"]
    cluster.initialise()
    with drill.provoking(cluster, "PortFull"):
        for idle in [socket.create_connection(("127.0.0.1", node.sql_port)) for _ in range(300)]:
            drill.until_fired.callback(idle.close)
    node.sql("CREATE TABLE events (id bigserial PRIMARY KEY)")
    with drill.provoking(cluster, "RisingKeys"):
        # A leader needs some hundred commits to tell that their keys rise.
        drill.keep_running(node, "INSERT INTO events SELECT FROM generate_series(1, 20)")
    node.process.prefix = []
    node.restart(memory_mb=256)
    with drill.provoking(cluster, "MemoryShort"):
        # Clients are halfway through sending large statements, and a node refuses no message for its memory.
        for _ in range(28):
            session = node.session()
            drill.until_fired.callback(session.close)
            session.socket.sendall(b"Q" + (16 << 20).to_bytes(4, "big") + b" " * (8 << 20))
