"""PostgreSQL 15 under Patroni with its default timeouts, and etcd at the third site."""

import contextlib
import http.client
import json
import os
import shutil

import psutil

from .pair import ARBITER, CONTROL, FAR, NAMES, OTHER, SQL, Pair, until

# PostgreSQL does not run as root.
USER = "nobody" if os.geteuid() == 0 else None


class Patroni(Pair):
    database = "postgres"

    def request(self, site: int, method: str, path: str, body: object = None) -> bool:
        with contextlib.closing(http.client.HTTPConnection(self.at(CONTROL, site), timeout=60)) as connection:
            connection.request(method, path, None if body is None else json.dumps(body))
            return connection.getresponse().status == 200

    def start_site(self, site: int) -> None:
        name = NAMES[site]
        config = {
            "scope": "pair",
            "name": name,
            "restapi": {"listen": self.at(CONTROL, site), "connect_address": self.far(CONTROL, site)},
            "etcd3": {"hosts": [self.far(CONTROL, ARBITER)]},
            "bootstrap": {"dcs": {"postgresql": {"use_pg_rewind": True}}, "initdb": [{"auth": "trust"}, {"locale": "C"}]},
            "postgresql": {
                "listen": self.at(SQL, site),
                "connect_address": self.far(SQL, site),
                "data_dir": str(self.folder / name),
                "bin_dir": "/usr/lib/postgresql/15/bin",
                "pgpass": str(self.folder / f"{name}.pgpass"),
                "authentication": {"superuser": {"username": "root"}, "replication": {"username": "replicator"}},
                "parameters": {"unix_socket_directories": str(self.folder)},
                "basebackup": {"checkpoint": "fast"},
            },
            "watchdog": {"mode": "off"},
        }
        (self.folder / f"{name}.yml").write_text(json.dumps(config))
        self.spawn(name, "patroni", f"{name}.yml", user=USER, env={"PATH": os.defpath, "HOME": str(self.folder)})

    def family(self, name: str) -> list[psutil.Process]:
        family = super().family(name)
        # Patroni detaches the postmaster from itself.
        with contextlib.suppress(FileNotFoundError, psutil.NoSuchProcess):
            postmaster = psutil.Process(abs(int((self.folder / name / "postmaster.pid").read_text().split()[0])))
            family += [postmaster, *postmaster.children()]
        return family

    def start_primary(self) -> None:
        if USER:
            shutil.chown(self.folder, USER)
        peer = f"http://{self.at(OTHER, ARBITER)}"
        self.spawn(
            NAMES[ARBITER],
            "etcd",
            f"--listen-client-urls=http://{self.at(CONTROL, ARBITER)}",
            f"--advertise-client-urls=http://{self.far(CONTROL, ARBITER)}",
            f"--listen-peer-urls={peer}",
            f"--initial-advertise-peer-urls={peer}",
            f"--initial-cluster=default={peer}",
        )
        until("etcd serves", lambda: self.request(ARBITER, "GET", "/health"))
        self.start_site(self.primary)
        until("the primary serves", lambda: self.request(self.primary, "GET", "/primary"))

    def start_standby(self) -> None:
        self.start_site(self.standby)
        until("the standby serves", lambda: self.request(self.standby, "GET", "/replica"))

    def set_synchronous(self, on: bool) -> None:
        until("Patroni takes the mode", lambda: self.request(self.primary, "PATCH", "/config", {"synchronous_mode": on}))
        mode = "SELECT bool_or(sync_state = 'sync') FROM pg_stat_replication"
        until("the mode is in force", lambda: self.sql(self.primary, mode) == on)

    def switch(self) -> None:
        roles = {"leader": NAMES[self.primary], "candidate": NAMES[self.standby]}
        until("Patroni switches", lambda: self.request(self.primary, "POST", "/switchover", roles))
