"""Faults between regions and between sites."""

from nodes import Node
from scenario import Run, provokes
from waiting import await_that


def await_true(node: Node, query: str) -> None:
    await_that(query, lambda: node.sql(query) == ["t"])


@provokes("StandbyBehind StandbyBypassed ViewLeaseEnds SiteClosed SiteClocksContradict")
def standby(drill: Run) -> None:
    east, views, west = drill.cluster(name="east"), drill.cluster(name="views"), drill.new_cluster("west")
    primary, arbiter, follower = east.nodes[0], views.nodes[0], west.add_node()
    west.initialise(f"--standby-of={primary.host}", "--name=west")
    east.command("standby", "arbiter", f"--at={arbiter.host}")
    primary.set("standby.synchronous", "on")
    await_true(primary, "SELECT lossless FROM meridian.standby")
    with drill.provoking(east, "StandbyBehind", "StandbyBypassed"):
        follower.process.kill()
        primary.sql("CREATE TABLE answered_alone ()")
    with drill.provoking(east, "ViewLeaseEnds"):
        arbiter.process.kill()
    arbiter.restart()
    follower.restart()
    await_true(primary, "SELECT lossless FROM meridian.standby")
    with drill.provoking(east, "SiteClosed"):
        primary.process.kill()
        await_true(follower, "SELECT NOT pg_is_in_recovery()")
        primary.process.start()
    east.command("standby", "rejoin", f"--lost-into=file://{east.folder}")
    with drill.provoking(west, "SiteClocksContradict"):
        east.masters[0].restart(offset="5s")


@provokes("CopyCutOff WritesStayTentative TentativeLogFull WritesRejected")
def available(drill: Run) -> None:
    """Both sides of a cut sell the last teapot."""
    cluster = drill.new_cluster()
    cluster.start_demo(3, "east,west,north")
    east, west, _ = cluster.nodes
    east.set("available.log_bytes_max", "64kB")
    east.sql(
        "ALTER DATABASE defaultdb SET AVAILABLE (copies_per_region = 1)",
        "CREATE TABLE stock (item text PRIMARY KEY, n int NOT NULL MERGE COUNTER CHECK (n >= 0)) LOCALITY AVAILABLE",
        "INSERT INTO stock VALUES ('teapot', 1)",
    )
    options = "-c consistency=available"
    await_true(east, f"SELECT count(*) = 3 FROM meridian.copies WHERE base > '{east.sql('SELECT now()')[0]}'")
    with drill.provoking(cluster, "CopyCutOff", "WritesStayTentative", "TentativeLogFull"):
        cluster.demo("cut", "west")
        west.sql("UPDATE stock SET n = n - 1", options=options)
        while west.metric("available_log_fullness") < 0.85:
            west.sql("INSERT INTO stock SELECT gen_random_uuid(), 1 FROM generate_series(1, 20)", options=options)
    with drill.provoking(cluster, "WritesRejected"):
        east.sql("UPDATE stock SET n = n - 1")
        cluster.demo("heal")


@provokes("RegionAlone")
def autonomy(drill: Run) -> None:
    cluster = drill.new_cluster()
    cluster.start_demo(6, "east,west")
    first = cluster.nodes[0]
    first.sql("ALTER DATABASE defaultdb SET PRIMARY REGION east", "ALTER DATABASE defaultdb ADD REGION west")
    first.sql("ALTER DATABASE defaultdb SET REGIONAL AUTONOMY '1h'")
    voters = "SELECT n.region FROM meridian.shards s, meridian.nodes n WHERE shard = 1 AND node_id = ANY (s.replicas)"
    with drill.provoking(cluster, "RegionAlone"):
        cluster.demo("cut", min(("east", "west"), key=first.sql(voters).count))
