"""A new cluster under a deal, with a relay before each node that clients use."""

import tempfile
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path

from aged import Aged
from checked import Checked
from cluster import Cluster, has_variants
from deal import Deal
from migrated import Migrated
from relay import Relay
from remote import Remote
from rules import Rules
from stored import Stored
from wire import Fault, Session
from wrapped import Wrapped

# A statement passes them in this order.
OF_CLIENTS = (Checked, Aged, Remote, Wrapped, Stored, Migrated)
# The clients' ports, above the first port of a run.
ENTRANCES = (0, 6, 7)
THE_END = "the end"


@contextmanager
def stage(deal: Deal, script: str, port: int, crossings: Path) -> Iterator[Relay]:
    """`script` is the text of a file, in which variants can look ahead."""
    rules = Rules(deal, script)
    variants = [variant(deal, rules) for variant in OF_CLIENTS if variant.name in deal.variants]
    variables = {"MERIDIAN_VARIANTS": deal.for_nodes, "MERIDIAN_CROSSINGS": str(crossings)} if has_variants() else {}
    # Not the node that leads, so that requests cross the transport.
    nodes = {1: (1, 1, 1), 3: (2, 3, 1), 4: (4, 2, 4)}[deal.nodes]
    flags = ["--nodes", str(deal.nodes), *(flag for variant in variants for flag in variant.flags())]
    with tempfile.TemporaryDirectory(prefix="meridian-test-variants-") as folder:
        cluster = Cluster(Path(folder), port, flags, variables)
        relay = Relay(cluster, variants, rules)
        try:
            cluster.start()
            with closing(Session.of_root(port + nodes[0])) as root:
                for variant in variants:
                    variant.begin(root)
            for entrance, node in zip(ENTRANCES, nodes, strict=True):
                relay.listen(port + entrance, port + node)
            yield relay
            try:
                with closing(Session.of_root(port + nodes[0])) as root:
                    for variant in variants:
                        variant.end(root)
            except (Fault, OSError) as fault:
                relay.faults[THE_END] = str(fault)
            relay.faults.update({f"a panic in {file}": message for file, message in cluster.panics().items()})
        finally:
            # The cluster comes first, because a second signal may end the wait for the relay's threads.
            cluster.close()
            relay.close()
