"""A scenario provokes some alerts on clusters of its own, and records those that it has seen fire."""

import threading
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from pathlib import Path
from typing import Any, NamedTuple

from client import SUCCESS
from nodes import Cluster, Node, Site
from prometheus import PREFIX
from waiting import PATIENCE_SECONDS, Refused, await_that, holds_within


class Skipped(Exception):
    """The machine lacks a tool or a right."""


class Run:
    def __init__(self, site: Site, folder: Path, endings: ExitStack) -> None:
        self.site, self.folder, self.endings = site, folder, endings
        self.fired: set[str] = set()
        # Ends the clients that a provocation has started.
        self.until_fired = endings.enter_context(ExitStack())
        folder.mkdir()

    def new_cluster(self, name: str = "main") -> Cluster:
        cluster = Cluster(self.site, self.folder / name)
        self.endings.callback(cluster.stop)
        return cluster

    def cluster(self, size: int = 1, name: str = "main", **flags: object) -> Cluster:
        """A running cluster whose nodes all have these flags."""
        cluster = self.new_cluster(name)
        for _ in range(size):
            cluster.add_node(**flags)
        cluster.initialise()
        return cluster

    def needs_isolation(self) -> None:
        if not self.site.is_isolated:
            raise Skipped("it needs namespaces, which only root can make")

    def active(self, cluster: Cluster, alerts: tuple[str, ...]) -> list[dict[str, Any]]:
        active = self.site.prometheus.active(cluster.name)
        return [alert for alert in active if alert["labels"]["alertname"].removeprefix(PREFIX) in alerts]

    def await_evaluation(self, cluster: Cluster) -> None:
        """Waits until the rules have seen a new scrape of each node that runs."""
        query, since = self.site.prometheus.query, time.time()

        def is_scraped() -> bool:
            answered = query(f'timestamp(up{{cluster="{cluster.name}"}}) > {since} and up == 1')
            running = {node.http for node in cluster.nodes if node.process.running}
            return running <= {labels["instance"] for labels, _ in answered}

        await_that(f"Prometheus scrapes {cluster.name}", is_scraped)
        # Each group of rules has its own moment within the interval of a second.
        scraped = time.time()
        await_that("Prometheus evaluates its rules", lambda: query(f"evaluated > {scraped + 1}"))

    def await_silence(self, cluster: Cluster, *alerts: str) -> None:
        """Waits until these alerts are neither firing nor pending."""
        self.await_evaluation(cluster)
        if not holds_within(PATIENCE_SECONDS, lambda: not self.active(cluster, alerts)):
            raise Refused(f"not silent: {self.active(cluster, alerts)}")

    def await_firing(self, cluster: Cluster, *alerts: str) -> None:
        missing = set(alerts)

        def have_fired() -> bool:
            for alert in self.active(cluster, alerts):
                name = alert["labels"]["alertname"].removeprefix(PREFIX)
                if alert["state"] == "firing" and name in missing:
                    missing.remove(name)
                    print(f"{name}: {alert['annotations']['summary']}", flush=True)
                    # Prometheus puts the failure of a template into the text, and nothing for a label that is missing.
                    for text in alert["annotations"].values():
                        assert "error expanding" not in text and "  " not in f" {text} " and text[0] != ":", text
            return not missing

        if not holds_within(PATIENCE_SECONDS, have_fired):
            raise Refused(f"not fired: {', '.join(sorted(missing))}")

    @contextmanager
    def provoking(self, cluster: Cluster, *alerts: str) -> Iterator[None]:
        """The alerts must be silent before the block, and fire after it."""
        self.await_silence(cluster, *alerts)
        yield
        self.await_firing(cluster, *alerts)
        self.until_fired.close()
        self.fired.update(alerts)

    def keep_running(self, node: Node, *statements: str, user: str = "root") -> None:
        """A client repeats the statements, whatever their outcome, until the alerts have fired."""
        is_over = threading.Event()
        self.until_fired.callback(is_over.set)

        def repeat() -> None:
            while not is_over.wait(0.2):
                with suppress(OSError), closing(node.session(user)) as session:
                    while not is_over.is_set() and all(session.run(one).state == SUCCESS for one in statements):
                        pass

        threading.Thread(target=repeat, daemon=True).start()

    def pages_once(self, cluster: Cluster, *alerts: str) -> None:
        """Each of these alerts fires with one set of labels."""

        def firing() -> list[str]:
            active = self.active(cluster, alerts)
            return sorted(one["labels"]["alertname"].removeprefix(PREFIX) for one in active if one["state"] == "firing")

        if not holds_within(PATIENCE_SECONDS, lambda: firing() == sorted(alerts)):
            raise Refused(f"not once each: {firing()}")

    def status_says(self, cluster: Cluster, *texts: str) -> None:
        """`meridian status` has an alert with each of these texts."""

        def missing() -> list[str]:
            alerts = [line for line in cluster.command("status").splitlines() if line.startswith("alert: ")]
            return [text for text in texts if not any(text in alert for alert in alerts)]

        if not holds_within(PATIENCE_SECONDS, lambda: not missing()):
            raise Refused(f"meridian status does not say {missing()}")


class Scenario(NamedTuple):
    name: str
    alerts: list[str]
    play: Callable[[Run], None]


SCENARIOS: list[Scenario] = []


def provokes(alerts: str) -> Callable[[Callable[[Run], None]], None]:
    """Registers a scenario. It fails unless it sees exactly these alerts fire in `Run.provoking`."""
    return lambda play: SCENARIOS.append(Scenario(play.__name__, alerts.split(), play))
