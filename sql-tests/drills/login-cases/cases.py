"""The cases of the drill `logins`. A wrong password slows its role for a minute, so cases have roles of their own."""

import base64
import contextlib
import http.client
import os
import socket
import ssl
import struct
import subprocess
import sys
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import world
from world import CLOSED, ISSUER, LDAP, LDAPS, as_root, browse, expect, log_in, metric, refused, rules, token

IS_QUICK = "--quick" in sys.argv
CA = "cafile=services/ca.crt"
SIMPLE = 'ldapprefix="uid=" ldapsuffix=",ou=people,dc=example"'
READER = 'ldapbinddn="cn=reader,dc=example" ldapbindpasswd=reader-secret'
SEARCH = f'ldapurl="ldaps://localhost:{LDAPS}/ou=people,dc=example?uid?sub" {CA} {READER}'
TOKENS = f"issuer={ISSUER} audience=meridian {CA}"
ANN = "ldap:uid=ann,ou=people,dc=example"
PEOPLE = r"people /^(.*)@example\.com$ \1"


def open_by_hand(user: str) -> ssl.SSLSocket:
    """A connection that was asked for a password in clear text. libpq would send no empty one."""
    plain = socket.create_connection(("127.0.0.1", world.SQL), timeout=60)
    plain.sendall(struct.pack("!II", 8, 80877103))
    expect(plain.recv(1), b"S")
    connection = ssl.create_default_context(cafile="certs/ca.crt").wrap_socket(plain, server_hostname="localhost")
    packet = struct.pack("!I", 3 << 16) + f"user\0{user}\0database\0defaultdb\0\0".encode()
    connection.sendall(struct.pack("!I", 4 + len(packet)) + packet)
    expect(connection.recv(9), b"R" + struct.pack("!II", 8, 3))
    return connection


def send_password(connection: ssl.SSLSocket, password: str) -> None:
    connection.sendall(b"p" + struct.pack("!I", 5 + len(password)) + password.encode() + b"\0")


def final_state(connection: ssl.SSLSocket) -> str:
    with connection:
        answer = connection.recv(8192)
    expect(answer[:1], b"E")
    return answer.split(b"\0C")[1][:5].decode()


def files_as_people_have_them() -> None:
    as_root("CREATE USER plain PASSWORD 'plain-pencil'")
    debian = """
        local   all             postgres                                peer
        local   all             all                                     peer
        host    all             all             127.0.0.1/32            scram-sha-256
        host    all             all             ::1/128                 scram-sha-256
        local   replication     all                                     peer
        host    replication     all             127.0.0.1/32            scram-sha-256
    """
    docker = """
        local   all             all                                     trust
        host    all             all             127.0.0.1/32            trust
        host    replication     all             127.0.0.1/32            trust
        host all all all md5
    """
    for text in debian, docker, "host all all 127.0.0.0 255.0.0.0 \\\n md5", "host all all localhost password":
        world.reload("\ufeff" + f"{world.ROOT_RULE}\n{text}".replace("\n", "\r\n"))
        expect(log_in("plain", "plain-pencil"), "scram-sha-256:plain")
        assert "no password supplied" in log_in("plain")
    assert "pg_hba.conf: line 3: the line is skipped" in world.log()

    rules("host all plain all gss", "host all all all md5")
    assert log_in("plain", "plain-pencil").startswith("pg_hba.conf rejects connection")
    world.hang_up("host all all all md5\nhost all all all md6", is_valid=False)
    assert log_in("plain", "plain-pencil").startswith("pg_hba.conf rejects connection"), "the old rules stay"
    expect(as_root("SELECT line_number, left(error, 12) FROM pg_hba_file_rules"), [(1, None), (2, 'method "md6"')])


def views_have_no_passwords() -> None:
    rules(f"hostssl a,b +staff 10.0.0.0/8 ldap {SEARCH}", ident=PEOPLE)
    row = as_root("SELECT * FROM pg_hba_file_rules")[1]
    expect(row[:7], (2, "hostssl", ["a", "b"], ["+staff"], "10.0.0.0", "255.0.0.0", "ldap"))
    expect(row[7][-1], "ldapbindpasswd=********")
    expect(as_root("SELECT * FROM pg_ident_file_mappings"), [(1, "people", r"/^(.*)@example\.com$", r"\1", None)])
    of_18 = ["psql", "-XAt", world.conninfo("root", "root") + " options=-cpostgres_version=18"]
    of_18 += ["-c", "SELECT rule_number, file_name FROM pg_hba_file_rules", "-c", "TABLE pg_ident_file_mappings"]
    rows = ["1|pg_hba.conf", "2|pg_hba.conf", r"1|pg_ident.conf|1|people|/^(.*)@example\.com$|\1|"]
    expect(subprocess.check_output(of_18, text=True).splitlines(), rows)
    rules("host all all all md5")
    script = ["psql", "-XAt", world.conninfo("plain"), "-c", "TABLE pg_hba_file_rules"]
    script += ["-c", "SELECT * FROM pg_hba_file_rules()"]
    environment = os.environ | {"PGPASSWORD": "plain-pencil"}
    done = subprocess.run(script, env=environment, capture_output=True, text=True, check=False)
    expect((done.stdout, done.stderr.count("permission denied")), ("", 2))


def certificates() -> None:
    rules("hostssl all all all cert map=machines", ident="machines /^laptop- ann")
    expect(log_in("ann", certificate="laptop-7"), "cert:CN=laptop-7")
    expect(browse("ann", certificate="laptop-7"), 200)
    refused("ann", "", "certificate", "does not give the role", certificate="ann")
    rules(f"hostssl all all all ldap {SEARCH} clientcert=verify-full")
    expect(log_in("ann", "ann-pencil", "ann"), ANN)
    refused("ann", "ann-pencil", "certificate", "no certificate")
    refused("ann", "ann-pencil", "certificate", "is not the role's", certificate="laptop-7")
    expect([browse("ann", "ann-pencil", "ann"), browse("ann", "ann-pencil"), browse("", "", "ann")], [200, 403, 401])


def ways_to_a_directory() -> None:
    base = 'ldapbasedn="dc=example"'
    for options in (
        f"ldapserver=127.0.0.1 ldapport={LDAP} {SIMPLE}",
        f"ldapserver=localhost ldapport={LDAP} ldaptls=1 {CA} {SIMPLE}",
        f"ldapserver=127.0.0.1 ldapport={LDAPS} ldapscheme=ldaps {CA} {SIMPLE}",
        f"ldapurl=ldaps://localhost:{LDAPS} {CA} {SIMPLE}",
        f'ldapserver="127.0.0.1:{CLOSED} 127.0.0.1:{LDAP}" {base} {READER}',
        f'ldapserver=127.0.0.1:{LDAP} {base} ldapsearchfilter="(|(cn=x)(mail=$username@example.com))" {READER}',
        SEARCH,
    ):
        rules(f"hostssl all +staff all ldap {options}")
        expect(log_in("ann", "ann-pencil"), ANN)
    expect(log_in("deep", "deep-pencil"), "ldap:uid=deep,ou=sales,ou=people,dc=example")
    script = ["psql", "-XAt", world.conninfo("ann"), "-c", "SELECT system_user"]
    expect(subprocess.check_output(script, env=os.environ | {"PGPASSWORD": "ann-pencil"}, text=True), ANN + "\n")
    assert log_in("plain", "plain-pencil").startswith("no pg_hba.conf entry")


def the_console_obeys_the_rules() -> None:
    rules("hostssl all deep all reject", f"host all all all ldap {SEARCH}")
    before = len([line for line in world.audited("ann") if line["port"] == "console"])
    with contextlib.closing(world.console()) as connection:
        expect([world.status(connection, "ann", "ann-pencil") for _ in range(3)], [200] * 3)

    def events() -> list[tuple[str, str]]:
        lines = [line for line in world.audited("ann") if line["port"] == "console"]
        return [(line["event"], line["system_user"]) for line in lines[before:]]

    world.patiently(lambda: len(events()) > 1)
    expect(events(), [("login", ANN), ("logout", ANN)])
    expect([browse("deep", "deep-pencil"), browse("o,dd", "odd-pencil"), browse("root", "guess-1")], [403] * 3)
    assert world.last_refusal("o,dd").startswith("42501")
    expect([browse("roleless", "roleless-pencil"), browse("plain", "plain-pencil"), browse("plain")], [401] * 3)
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", world.HTTP, timeout=60)) as plain:
        expect(world.status(plain, "ann", "ann-pencil"), 403)
    as_root("ALTER ROLE ann NOLOGIN")
    expect(browse("ann", "ann-pencil"), 401)
    as_root("ALTER ROLE ann LOGIN")


def a_directory_must_vouch() -> None:
    rules(f"hostssl all all all ldap {SEARCH}")
    refused("deep", "guess-1", "LDAP", "invalidCredentials")
    refused("twin", "twin-pencil", "LDAP", "several entries")
    refused("roleless", "roleless-pencil", "LDAP", "no such role")
    refused("stranger", "guess-1", "LDAP", "no entry matches")
    refused("an*", "ann-pencil", "LDAP", r"no entry matches (uid=an\2a)")
    rules(f"hostssl all all all ldap ldapserver=127.0.0.1:{LDAP} {SIMPLE}")
    expect(log_in("o,dd", "odd-pencil"), r"ldap:uid=o\2cdd,ou=people,dc=example")
    refused("deep,ou=sales", "deep-pencil", "LDAP", "invalidCredentials")
    for password, reason in ("", "is empty"), ("x" * 65537, "longer than 64 KB"), ("x" * 200_000, "longer than 64 KB"):
        connection = open_by_hand("o,dd")
        send_password(connection, password)
        expect(final_state(connection), "28000")
        assert reason in world.last_refusal("o,dd")
    for options, reason in (
        (SEARCH.replace(CA, "cafile=certs/ca.crt"), "invalid peer certificate"),
        (SEARCH.replace(CA, ""), "invalid peer certificate"),
        (f"ldapserver=localhost:{LDAP} ldaptls=1 {SIMPLE}", "invalid peer certificate"),
        (SEARCH.replace("reader-secret", "guess-1"), "the bind as ldapbinddn has failed"),
        (f"ldapserver=127.0.0.1:{CLOSED} {SIMPLE}", "refused"),
    ):
        rules(f"hostssl all all all ldap {options}")
        refused("twin", "twin-pencil", "LDAP", reason)
        expect(metric("login_services_silent"), 1)


def tokens() -> None:
    before, begun = world.key_fetches(), time.monotonic()
    rules(f"hostssl all ann all jwt {TOKENS} map=people", f"hostssl all all all jwt {TOKENS} scope=db", ident=PEOPLE)
    world.patiently(lambda: world.key_fetches() > before)
    for algorithm in "RS256", "RS384", "RS512", "PS256", "PS384", "PS512", "ES256", "ES384", "EdDSA":
        expect(log_in("app", token("app", algorithm)), "jwt:app")
    expect(log_in("ann", token("ann@example.com")), "jwt:ann@example.com")
    expect(browse("ann", token("ann@example.com")), 200)
    header, claims, signature = token("app").split(".")
    unsigned = base64.urlsafe_b64encode(b'{"alg":"none"}').decode().rstrip("=")
    as_root("CREATE USER other; CREATE USER forger")
    refused("other", token("app"), "JWT", "is not the role's")
    refused("other", token("app", audience="billing"), "JWT", "another audience")
    refused("other", token("app", scope=""), "JWT", "lacks the scope")
    refused("forger", f"{unsigned}.{claims}.", "JWT", "no token")
    refused("forger", f"{header}.{token('roleless').split('.')[1]}.{signature}", "JWT", "no key of the issuer")
    refused("roleless", token("roleless"), "JWT", "no such role")
    # Only the forged signature causes another fetch, and only once the pause is over.
    assert world.key_fetches() - before <= 1 + (time.monotonic() - begun >= 5)
    for options, reason in (
        (TOKENS.replace(CA, ""), "certificate"),
        (TOKENS.replace("localhost", "127.0.0.1"), "issuer"),
    ):
        rules(f"hostssl all all all jwt {options}")
        refused("app", token("app"), "JWT", reason)


def oauth() -> None:
    def by_libpq(user: str, bearer: str, more: str = "") -> list[str]:
        conninfo = f"{world.conninfo(user)} oauth_issuer={ISSUER} oauth_client_id=psql require_auth=oauth {more}"
        script = [sys.executable, str(Path(__file__).with_name("oauth.py")), os.environ["LIBPQ_18"], conninfo]
        return subprocess.check_output(script, input=bearer, text=True).splitlines()

    rules(f'hostssl all all all oauth {TOKENS} scope="openid db" map=people', ident=PEOPLE)
    asked = f"{ISSUER}/.well-known/openid-configuration openid db"
    before = metric("logins_refused_total")
    expect(by_libpq("ann", token("ann@example.com")), [asked, "oauth:ann@example.com"])
    expect(metric("logins_refused_total"), before)
    for bearer, reason in (token("app"), "does not give the role"), ("x" * 70_000, "longer than 64 KB"):
        said = "\n".join(by_libpq("app", bearer))
        assert 'OAuth bearer authentication failed for user "app"' in said, said
        assert reason in world.last_refusal("app")
    expect(browse("ann", token("ann@example.com")), 200)


def silent_services_hold_up_no_other_client(issuer: int) -> None:
    lines = (
        f"hostssl all ann,impatient all ldap {SEARCH}",
        f"hostssl all app all jwt {TOKENS}",
        f"hostssl all all all jwt {TOKENS.replace(CA, 'cafile=./ldap/ca.crt')} map=people",
    )
    rules(lines[2], ident="people app cached")
    as_root("CREATE USER cached")
    bearer = token("app")
    expect(log_in("cached", bearer), "jwt:app")
    with world.silenced(int(os.environ["SLAPD_PID"])), world.silenced(issuer):
        # The last rule keeps its keys over the reload, and the one before it has none yet.
        rules(*lines, ident="people app cached")
        with contextlib.closing(world.console()) as impatient, contextlib.suppress(TimeoutError):
            impatient.connect()
            impatient.sock.settimeout(2)
            world.status(impatient, "impatient", "guess-1")
        # Logins beyond a rule's 32 connections wait for one first, and so take twice as long.
        logins = [("ann", "ann-pencil")] * (5 if IS_QUICK else 40) + [("app", bearer)] * 5
        waiting = [open_by_hand(user) for user, _ in logins]
        for connection, (_, password) in zip(waiting, logins, strict=True):
            send_password(connection, password)
        expect(log_in("cached", bearer), "jwt:app")
        expect(as_root("SELECT 1"), [(1,)])
        expect({final_state(connection) for connection in waiting}, {"28000"})
        world.patiently(lambda: metric("login_services_silent") == 3)
    assert "within 5 s" in world.last_refusal("app")
    assert "within 5 s" in world.last_refusal("impatient"), "a client that hangs up leaves its line"
    expect(log_in("ann", "ann-pencil"), ANN)
    world.patiently(lambda: metric("login_services_silent") == 0)
    expect(log_in("app", bearer), "jwt:app")


def guesses_are_slowed() -> None:
    """Only the least duration of a wait is checked, which no load can shorten."""

    def guess_and_wait(user: str) -> None:
        refused(user, "guess-1", "password", "password")
        for _ in range(3):
            expect(browse(user, "guess-1"), 401)
        begun = time.monotonic()
        outcome = log_in(user, "guessed-pencil")
        assert time.monotonic() - begun >= 0.8, "four wrong passwords at two ports count together"
        expect(outcome == "scram-sha-256:guessed", user == "guessed")

    as_root("CREATE USER guessed PASSWORD 'guessed-pencil'")
    rules(f"hostssl all flooded all jwt {TOKENS}", "hostssl all all all md5")
    with ThreadPoolExecutor() as pool:
        list(pool.map(guess_and_wait, ["guessed", "unknown"]))
    flood = [open_by_hand("flooded") for _ in range(100)]
    for connection in flood:
        send_password(connection, "guess-1")
    states = [final_state(connection) for connection in flood]
    expect(set(states), {"28000", "53300"})
    expect(len(world.audited("flooded")), 100)


def a_role_that_is_dropped_meanwhile_gets_no_session() -> None:
    rules(f"hostssl all all all ldap {SEARCH}")
    as_root("CREATE USER roleless")
    connection = open_by_hand("roleless")
    as_root("DROP USER roleless")
    send_password(connection, "roleless-pencil")
    expect(final_state(connection), "28000")


def new_keys_count_soon() -> None:
    rules(f"hostssl all all all jwt {TOKENS}")
    with world.issuer():
        old = token("app")
        world.patiently(lambda: log_in("app", old) == "jwt:app")
    expect(log_in("app", old), "jwt:app")
    with world.issuer():
        new = token("app")
        world.patiently(lambda: log_in("app", new) == "jwt:app", 180)
        expect(world.key_fetches(), 1)
        refused("app", old, "JWT", "no key of the issuer")


def run(case: Callable[..., None], *arguments: int) -> None:
    begun = time.monotonic()
    case(*arguments)
    print(f"{time.monotonic() - begun:5.1f} s  {case.__name__.replace('_', ' ')}", flush=True)


def main() -> None:
    as_root("SET CLUSTER SETTING audit.log = 'connect'")
    world.patiently(lambda: as_root("SELECT 1") and world.audited("root"))
    as_root("CREATE ROLE staff; CREATE USER ann IN ROLE staff, pg_monitor; CREATE USER deep IN ROLE staff, pg_monitor")
    as_root('CREATE USER "o,dd"; CREATE USER twin; CREATE USER "an*"; CREATE USER "deep,ou=sales"; CREATE USER app')
    with world.issuer() as issuer:
        for case in (
            files_as_people_have_them,
            views_have_no_passwords,
            ways_to_a_directory,
            the_console_obeys_the_rules,
            certificates,
            a_directory_must_vouch,
            a_role_that_is_dropped_meanwhile_gets_no_session,
            tokens,
            oauth,
            guesses_are_slowed,
        ):
            run(case)
        run(silent_services_hold_up_no_other_client, issuer)
    if not IS_QUICK:
        run(new_keys_count_soon)
    log = world.log()
    assert not any(secret in log for secret in world.secrets if secret), "a password or a token is in the log"


if __name__ == "__main__":
    main()
