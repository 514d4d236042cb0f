"""A Prometheus with the shipped rules, which scrapes the nodes of all scenarios."""

import json
import re
import subprocess
import threading
import urllib.parse
import urllib.request
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parents[2]
RULES = (ROOT / "deploy/monitoring/alerts.yml").read_text()
PREFIX = "Meridian"
ALERTS = re.findall(rf"- alert: {PREFIX}(\w+)", RULES)


def shortened(rules: str) -> str:
    """The only changes to the shipped rules.

    Each `for` becomes 2 s. In a rule on a metric in seconds, a limit `> N` with a plain number N of 60 or more
    becomes `> 10`. The limit on writes a second is divided by 25, so that a busy machine reaches it. Ranges, shares,
    counts and limits in days stay as they are.
    """
    rules = re.sub(r"(?m)^( +for:) \w+$", r"\1 2s", rules)
    rules = re.sub(r"(?m)(_writes\b.* >) (\d+)$", lambda m: f"{m[1]} {int(m[2]) // 25}", rules)
    return re.sub(r"(?m)(_seconds\b.* >) (\d+)$", lambda m: f"{m[1]} 10" if int(m[2]) >= 60 else m[0], rules)


def fetch(url: str) -> str:
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(url, timeout=20) as answer:
        return str(answer.read().decode())


class Prometheus:
    def __init__(self, binary: str, folder: Path, port: int) -> None:
        self.folder, self.address = folder, f"127.0.0.1:{port}"
        self.targets: dict[str, str] = {}
        self.lock = threading.Lock()
        folder.mkdir()
        (folder / "alerts.yml").write_text(shortened(RULES))
        # This series tells the time of the last evaluation of the rules.
        mark = {"name": "drill", "rules": [{"record": "evaluated", "expr": "vector(time())"}]}
        (folder / "mark.yml").write_text(json.dumps({"groups": [mark]}))
        discovery = {"files": ["targets.json"], "refresh_interval": "1s"}
        configuration = {
            "global": {"scrape_interval": "2s", "scrape_timeout": "2s", "evaluation_interval": "1s"},
            "rule_files": ["alerts.yml", "mark.yml"],
            "scrape_configs": [{"job_name": "meridian", "file_sd_configs": [discovery]}],
        }
        (folder / "prometheus.yml").write_text(json.dumps(configuration))
        self.write_targets()
        flags = ["--config.file=prometheus.yml", "--storage.tsdb.path=data", f"--web.listen-address={self.address}"]
        with open(folder / "log", "ab") as log:
            self.process = subprocess.Popen([binary, *flags], cwd=folder, stdout=log, stderr=log)

    def write_targets(self) -> None:
        groups = [{"targets": [at], "labels": {"cluster": cluster}} for at, cluster in self.targets.items()]
        (self.folder / "targets.new").write_text(json.dumps(groups))
        (self.folder / "targets.new").rename(self.folder / "targets.json")

    def watch(self, cluster: str, address: str) -> None:
        with self.lock:
            self.targets[address] = cluster
            self.write_targets()

    def forget(self, cluster: str) -> None:
        with self.lock:
            self.targets = {at: name for at, name in self.targets.items() if name != cluster}
            self.write_targets()

    def query(self, expression: str) -> list[tuple[dict[str, str], float]]:
        answer = json.loads(fetch(f"http://{self.address}/api/v1/query?query={urllib.parse.quote(expression)}"))
        return [(series["metric"], float(series["value"][1])) for series in answer["data"]["result"]]

    def active(self, cluster: str) -> list[dict[str, Any]]:
        """The cluster's pending and firing alerts."""
        alerts = json.loads(fetch(f"http://{self.address}/api/v1/alerts"))["data"]["alerts"]
        return [alert for alert in alerts if alert["labels"].get("cluster") == cluster]

    def stop(self) -> None:
        self.process.kill()
        self.process.wait()
