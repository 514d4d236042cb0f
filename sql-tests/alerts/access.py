"""Faults of certificates, keys, logins and the audit log, and overload."""

import os
import subprocess
from contextlib import closing

from nodes import run
from prometheus import ROOT
from scenario import Run, provokes

RULES = "host all stranger all reject\nhost all all all trust\n"


@provokes("CertificateEnds AuthorityEnds RevocationListEnds LoginServiceSilent CertificatesInvalid")
def certificates(drill: Run) -> None:
    cluster = drill.new_cluster()
    certs, other, rules = (cluster.folder / name for name in ("certs", "other", "hba.conf"))

    def make(*words: str, **variables: str) -> None:
        run(ROOT / "deploy/certs", certs, *words, env=os.environ | variables)

    for words in ("ca", "node 127.0.0.1", "client root", "revoke"):
        make(*words.split())
    # This port is taken from the drill's range, and nothing listens on it.
    directory = f'ldapserver=127.0.0.1 ldapport={next(drill.site.ports)} ldapprefix="uid=" ldapsuffix=",dc=example"'
    rules.write_text(f"hostssl all root all cert\nhostssl all ann all ldap {directory}\n")
    node = cluster.add_node(certs=certs, hba=rules)
    cluster.initialise()
    server = f"host=127.0.0.1 port={node.sql_port} dbname=defaultdb sslmode=verify-ca sslrootcert={certs}/ca.crt"
    root = f"{server} user=root sslcert={certs}/client.root.crt sslkey={certs}/client.root.key"
    run("psql", "-Xw", root, "-c", "CREATE USER ann")
    with drill.provoking(cluster, "LoginServiceSilent"):
        login = subprocess.run(["psql", "-Xw", f"{server} user=ann password=pencil", "-c", ""], capture_output=True)
        assert login.returncode != 0
    ending = ("CertificateEnds", "AuthorityEnds", "RevocationListEnds")
    with drill.provoking(cluster, *ending):
        make("node", "127.0.0.1", DAYS="5")
        make("revoke", DAYS="1")
        key = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-keyout", str(other)]
        with open(certs / "ca.crt", "a") as trusted:
            trusted.write(run("openssl", "req", "-x509", *key, "-subj", "/CN=Earlier authority", "-days", "30"))
        node.process.reload()
    drill.status_says(cluster, "its certificate ends", "a certificate authority", "ca.crl is due")
    with drill.provoking(cluster, "CertificatesInvalid"):
        (certs / "ca.crl").write_text("")


@provokes("LoginsRefused LoginRulesInvalid AuditLogStalled")
def logins(drill: Run) -> None:
    cluster = drill.new_cluster()
    rules = cluster.folder / "hba.conf"
    rules.write_text(RULES)
    node = cluster.add_node(hba=rules)
    cluster.initialise()
    with drill.provoking(cluster, "LoginsRefused", "LoginRulesInvalid"):
        for _ in range(100):
            with closing(node.session("stranger")) as refused:
                assert refused.login.state == "28000", refused.login
        rules.write_text(RULES + "nonsense\n")
    drill.status_says(cluster, "its rules for clients are invalid")
    rules.write_text(RULES)

    # The collector of the node's standard error has stopped reading.
    node.set("audit.log", "read")
    node.process.kill()
    reader, writer = os.pipe()
    drill.endings.callback(os.close, reader)
    with open(writer, "wb") as pipe:
        node.process.start(errors=pipe)
    node.await_ready()
    with drill.provoking(cluster, "AuditLogStalled"):
        drill.keep_running(node, "SELECT " + ", ".join(f"1 AS column_{n}" for n in range(100)))


@provokes("BackupLacksKey DataKeyOld MasterKeyFails")
def keys(drill: Run) -> None:
    """A backup's spare key is mislaid. A machine was off for nine days, and can't replace its file of keys."""
    cluster = drill.new_cluster()
    key, spare = (run(drill.site.binary, "key", "new", cluster.folder / name).strip() for name in ("key", "spare"))
    first = cluster.add_node(key=key)
    cluster.initialise()
    location, keyed = cluster.folder / "backups", f"WITH (key = '{key}')"
    location.mkdir()
    first.sql(
        "CREATE TABLE t ()",
        f"BACKUP TABLE t INTO 'file://{location}' {keyed}",
        f"ALTER BACKUP IN 'file://{location}' ADD KEY '{spare}' {keyed}",
    )
    with drill.provoking(cluster, "BackupLacksKey"):
        (cluster.folder / "spare").unlink()
        # Another scope begins a new chain, which is wrapped for the keys of the one before.
        first.sql(f"BACKUP INTO 'file://{location}' {keyed}")
    library = cluster.folder / "past.so"
    run("cc", "-shared", "-fPIC", "-o", library, ROOT / "sql-tests/alerts/past.c")
    with drill.provoking(cluster, "DataKeyOld"):
        node = cluster.add_node(key=key)
        node.process.prefix = ["env", f"LD_PRELOAD={library}"]
        node.restart()
        node.process.kill()
        (node.data / "keys.new").mkdir()
        node.process.prefix = []
        node.restart()
    with drill.provoking(cluster, "MasterKeyFails"):
        (cluster.folder / "key").unlink()
    drill.status_says(cluster, "a backup lacks one of its keys", "weekly data key", "its master key does not open")


@provokes("Overloaded")
def overload(drill: Run) -> None:
    cluster = drill.cluster()
    node = cluster.nodes[0]
    node.sql("CREATE USER busy", "SET CLUSTER SETTING overload.statements = 16",
             "SET CLUSTER SETTING overload.wait_target = '10ms'")
    with drill.provoking(cluster, "Overloaded"):
        for _ in range(100):
            drill.keep_running(node, "SELECT count(*) FROM generate_series(1, 3000000)", user="busy")
