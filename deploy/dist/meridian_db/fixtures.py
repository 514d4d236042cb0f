"""The pytest plugin. Each process of pytest starts a cluster when a test first asks for it."""

from collections.abc import Iterator

import pytest

from .cluster import Cluster
from .database import Database


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addini("meridian_isolation", "the default level: serializable, repeatable-read or read-committed")
    parser.addini("meridian_postgres_version", "the PostgreSQL that Meridian behaves as: 15 or 18")
    parser.addini("meridian_memory_mb", "the memory limit of each node", default="1024")


def start(config: pytest.Config, nodes: int) -> Cluster:
    return Cluster(
        nodes,
        isolation=config.getini("meridian_isolation"),
        postgres_version=config.getini("meridian_postgres_version"),
        memory_mb=int(config.getini("meridian_memory_mb")),
    )


def fresh_database(cluster: Cluster) -> Iterator[Database]:
    database = Database(cluster)
    yield database
    cluster.restart(*cluster.nodes)
    database.drop()


@pytest.fixture(scope="session")
def meridian_one_node(pytestconfig: pytest.Config) -> Iterator[Cluster]:
    """The node behind `meridian`, for work that is done once."""
    with start(pytestconfig, 1) as cluster:
        yield cluster


@pytest.fixture(scope="session")
def meridian_three_nodes(pytestconfig: pytest.Config) -> Iterator[Cluster]:
    """The nodes behind `meridian_cluster`, for work that is done once."""
    with start(pytestconfig, 3) as cluster:
        yield cluster


@pytest.fixture
def meridian(meridian_one_node: Cluster) -> Iterator[Database]:
    """A fresh database on one node. Connect to its `url`."""
    yield from fresh_database(meridian_one_node)


@pytest.fixture
def meridian_cluster(meridian_three_nodes: Cluster) -> Iterator[Database]:
    """A fresh database on three nodes, which the test may `kill` and `restart`."""
    yield from fresh_database(meridian_three_nodes)
