"""The node, the directory and the issuer of the drill `logins`, as its cases use them."""

import base64
import contextlib
import http.client
import json
import os
import signal
import ssl
import subprocess
import time
import urllib.parse
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import psycopg

PORT = int(os.environ["PORT"])
SQL, LDAP, LDAPS, HTTP, OIDC, CLOSED = (PORT + offset for offset in (1, 2, 3, 4, 5, 6))
ISSUER = f"https://localhost:{OIDC}"
ROOT_RULE = "hostssl all root all cert"

# The passwords and tokens that were sent. None of them may be in the node's log.
secrets = {"reader-secret"}


def expect(found: object, right: object) -> None:
    assert found == right, f"expected {right!r}, found {found!r}"


def patiently(condition: Callable[[], object], seconds: int = 60) -> None:
    deadline = time.monotonic() + seconds
    while not condition():
        assert time.monotonic() < deadline, f"not within {seconds} s"
        time.sleep(0.02)


def conninfo(user: str, certificate: str | None = None) -> str:
    own = f"sslcert=certs/client.{certificate}.crt sslkey=certs/client.{certificate}.key" if certificate else ""
    trust = "sslmode=verify-full sslrootcert=certs/ca.crt gssencmode=disable"
    return f"host=127.0.0.1 port={SQL} dbname=defaultdb user='{user}' {trust} {own}"


def as_root(statement: str) -> list[Any]:
    with psycopg.connect(conninfo("root", "root"), autocommit=True) as connection:
        cursor = connection.execute(statement)
        return list(cursor.fetchall()) if cursor.description else []


def log_in(user: str, password: str = "", certificate: str | None = None) -> str:
    """SYSTEM_USER, or the server's message."""
    secrets.add(password)
    try:
        with psycopg.connect(conninfo(user, certificate), password=password, autocommit=True) as connection:
            return str(connection.execute("SELECT system_user").fetchall()[0][0])
    except psycopg.OperationalError as error:
        return str(error).split("FATAL:")[-1].strip()


def log() -> str:
    return Path("node1.log").read_text()


def audited(user: str) -> list[dict[str, Any]]:
    lines = [json.loads(line) for line in log().split("\n")[:-1] if line.startswith("{")]
    return [line for line in lines if line.get("class") == "connect" and line["user"] == user]


def last_refusal(user: str) -> str:
    """No wait is needed: the line is written before the client is answered."""
    line = [line for line in audited(user) if line["event"] == "refusal"][-1]
    return f"{line['state']} {line['detail']}"


def refused(user: str, password: str, method: str, reason: str, certificate: str | None = None) -> None:
    """The client learns only that the method has failed, and the log has the reason."""
    expect(log_in(user, password, certificate), f'{method} authentication failed for user "{user}"')
    line = last_refusal(user)
    assert line.startswith("28P01" if method == "password" else "28000") and reason in line, line


def console(certificate: str | None = None) -> http.client.HTTPSConnection:
    context = ssl.create_default_context(cafile="certs/ca.crt")
    if certificate:
        context.load_cert_chain(f"certs/client.{certificate}.crt", f"certs/client.{certificate}.key")
    return http.client.HTTPSConnection("127.0.0.1", HTTP, context=context, timeout=60)


def status(connection: http.client.HTTPConnection, user: str, password: str) -> int:
    secrets.add(password)
    basic = base64.b64encode(f"{user}:{password}".encode()).decode()
    connection.request("GET", "/api/v1/settings", headers={"Authorization": f"Basic {basic}"} if user else {})
    response = connection.getresponse()
    response.read()
    return response.status


def browse(user: str, password: str = "", certificate: str | None = None) -> int:
    with contextlib.closing(console(certificate)) as connection:
        return status(connection, user, password)


def metric(name: str) -> int:
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", HTTP, timeout=60)) as connection:
        connection.request("GET", "/metrics")
        lines = connection.getresponse().read().decode().splitlines()
    return next(int(line.split()[1]) for line in lines if line.startswith(f"meridian_{name} "))


def hang_up(hba: str, is_valid: bool) -> None:
    Path("pg_hba.conf").write_bytes(hba.encode())
    os.kill(int(os.environ["NODE_PID"]), signal.SIGHUP)
    patiently(lambda: metric("login_rules_stale") == (0 if is_valid else 1))


def reload(hba: str, ident: str = "") -> None:
    """Returns when the files are in force. An invalid file comes first, so that the metric shows the change."""
    Path("pg_ident.conf").write_text(ident)
    hang_up("nonsense", is_valid=False)
    hang_up(hba, is_valid=True)


def rules(*lines: str, ident: str = "") -> None:
    reload("\n".join([ROOT_RULE, *lines]), ident)


@contextlib.contextmanager
def silenced(pid: int) -> Iterator[None]:
    """The kernel still accepts the process's connections, but nothing answers."""
    os.kill(pid, signal.SIGSTOP)
    try:
        yield
    finally:
        os.kill(pid, signal.SIGCONT)


@contextlib.contextmanager
def issuer() -> Iterator[int]:
    """Runs oidc-provider with new keys, and yields its process id."""
    with Path("issuer.log").open("w") as output:
        process = subprocess.Popen(["node", "issuer.mjs", str(OIDC)], stdout=output, stderr=output)
    try:
        patiently(lambda: "listening" in Path("issuer.log").read_text() or process.poll() is not None)
        assert process.poll() is None, Path("issuer.log").read_text()
        yield process.pid
    finally:
        process.kill()
        process.wait()


def key_fetches() -> int:
    return Path("issuer.log").read_text().count("request /jwks")


def token(client: str, algorithm: str = "RS256", audience: str = "meridian", scope: str = "db") -> str:
    form = {"grant_type": "client_credentials", "client_id": client, "client_secret": "client-secret"}
    form |= {"resource": f"urn:{algorithm}:{audience}", "scope": scope}
    context = ssl.create_default_context(cafile="services/ca.crt")
    with contextlib.closing(http.client.HTTPSConnection("localhost", OIDC, context=context, timeout=60)) as connection:
        headers = {"Content-Type": "application/x-www-form-urlencoded"}
        connection.request("POST", "/token", urllib.parse.urlencode(form), headers)
        answer = json.load(connection.getresponse())
    assert "access_token" in answer, answer
    secrets.add(answer["access_token"])
    return str(answer["access_token"])
