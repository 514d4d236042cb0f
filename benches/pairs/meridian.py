"""Meridian with one node at each site, and a view service at the third."""

from pathlib import Path

from .pair import ARBITER, CONTROL, NAMES, OTHER, SQL, Pair, run, until

BINARY = run(str(Path(__file__).parents[2] / "deploy/binary")).strip()


class Meridian(Pair):
    database = "defaultdb"

    @property
    def master(self) -> str:
        return self.at(OTHER, len(NAMES))

    def command(self, site: int, *words: str) -> None:
        run(BINARY, *words, f"--host={self.at(CONTROL, site)}")

    def start_site(self, site: int, *init: str) -> None:
        self.spawn(
            NAMES[site],
            BINARY,
            "start",
            "--insecure",
            f"--data={NAMES[site]}",
            f"--listen={self.at(CONTROL, site)}",
            f"--advertise={self.far(CONTROL, site)}",
            f"--join={self.far(CONTROL, site)}",
            f"--pg={self.at(SQL, site)}",
            f"--http={self.at(OTHER, site)}",
            f"--time-masters={self.master}",
        )
        self.command(site, "init", *init)
        until(f"{NAMES[site]} serves", lambda: self.sql(site, "SELECT true"))

    def start_primary(self) -> None:
        self.spawn("master", BINARY, "time-master", f"--listen={self.master}")
        self.start_site(ARBITER)
        self.start_site(self.primary)

    def start_standby(self) -> None:
        self.start_site(self.standby, f"--standby-of={self.far(CONTROL, self.primary)}", "--name=west")
        self.command(self.primary, "standby", "arbiter", f"--at={self.far(CONTROL, ARBITER)}")

    def set_synchronous(self, on: bool) -> None:
        self.sql(self.primary, f"SET CLUSTER SETTING standby.synchronous = {'on' if on else 'off'}")
        until("the mode is in force", lambda: self.sql(self.primary, "SELECT lossless FROM meridian.standby") == on)

    def switch(self) -> None:
        self.command(self.primary, "standby", "switch")
