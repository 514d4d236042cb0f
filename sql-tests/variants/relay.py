"""Stands between a test's client and a node, and hands each query string to the variants.

Every runner therefore gets the variants by its connection string. Other messages pass unchanged.
"""

import re
import select
import socket
import threading
from collections import Counter
from collections.abc import Callable, Sequence
from contextlib import suppress

import sqltext
from cluster import Cluster
from deal import Deal
from rules import Rules
from wire import INTERNAL_ERROR, PROTOCOL_3, Error, Fault, Message, Reply, Session, Wire

Proceed = Callable[[str], Reply]
COPY_IN = re.compile(r"\bFROM\s+STDIN\b", re.IGNORECASE)
PREPARES = re.compile(r"\bPREPARE\s+TRANSACTION\b", re.IGNORECASE)
ASKS_FOR_ENCRYPTION = (b"\x04\xd2\x16\x2f", b"\x04\xd2\x16\x30")


class Variant:
    """What a client can do to bring a circumstance about."""

    name = ""

    def __init__(self, deal: Deal, rules: Rules) -> None:
        self.seed, self.form, self.rules = deal.seed, deal.form(self.name), rules
        # How many tables it has wrapped, statements it has stored, and so on.
        self.changes = 0

    def flags(self) -> list[str]:
        """Further flags of `meridian demo`."""
        return []

    def begin(self, root: Session) -> None:
        """Prepares the cluster."""

    def serve(self, link: "Link", sql: str, proceed: Proceed) -> Reply:
        """Answers a query string. `proceed` hands one to the other variants, and so to the node."""
        return proceed(sql)

    def end(self, root: Session) -> None:
        """Follows the last client."""


class Relay:
    def __init__(self, cluster: Cluster, variants: Sequence[Variant], rules: Rules) -> None:
        self.cluster, self.variants, self.rules = cluster, variants, rules
        self.links: list[Link] = []
        self.listeners: list[socket.socket] = []
        self.threads: list[threading.Thread] = []
        self.statements = 0
        self.has_prepared = False
        # The statements that a variant has passed on as they were, by reason.
        self.left_out: Counter[str] = Counter()
        # What went wrong beside a statement, by that statement.
        self.faults: dict[str, str] = {}

    @property
    def has_script(self) -> bool:
        """False for a generator, which compares the answers with those of PostgreSQL."""
        return bool(self.rules.script)

    def listen(self, port: int, node_port: int) -> None:
        listener = socket.create_server(("127.0.0.1", port))
        self.listeners.append(listener)
        threading.Thread(target=self.accept, args=(listener, node_port), daemon=True).start()

    def accept(self, listener: socket.socket, node_port: int) -> None:
        with suppress(OSError):
            while True:
                link = Link(self, Wire(listener.accept()[0]), node_port)
                self.threads.append(threading.Thread(target=link.run, daemon=True))
                self.threads[-1].start()

    def close(self) -> None:
        for listener in self.listeners:
            listener.shutdown(socket.SHUT_RDWR)
            listener.close()
        for thread in self.threads:
            thread.join(1)


class Link:
    """One client, and its session at the node."""

    def __init__(self, relay: Relay, client: Wire, port: int) -> None:
        self.relay, self.client, self.port = relay, client, port
        self.session = Session(port)
        self.startup = Message(b"", b"")
        self.root_session: Session | None = None
        self.is_serving = False
        # The statements that give a new session this one's settings.
        self.settings: list[str] = []

    def parameter(self, name: str) -> str:
        fields = self.startup.body[4:].decode().split("\0")
        return dict(zip(fields[::2], fields[1::2], strict=False))[name]

    @property
    def database(self) -> str:
        return self.parameter("database")

    @property
    def root(self) -> Session:
        """A superuser's session in the same database, which none of the client's settings reach."""
        self.root_session = self.root_session or Session.of_root(self.port, self.database)
        return self.root_session

    @property
    def is_alone(self) -> bool:
        """True if no client has a transaction, for which the variant's statements might wait."""
        if any(link.session.status != b"I" or (link.is_serving and link is not self) for link in self.relay.links):
            return False
        return not (self.relay.has_prepared and self.root.require("SELECT FROM pg_prepared_xacts"))

    def disconnect(self) -> None:
        self.session.close()
        if self.root_session:
            self.root_session.close()
        self.root_session = None

    def restart_cluster(self) -> None:
        self.relay.cluster.kill()
        self.disconnect()
        self.relay.cluster.start()
        self.session = Session(self.port)
        self.session.log_in(self.startup)
        for setting in self.settings:
            # It may name a role that is gone by now.
            self.session.attempt(setting)

    def run(self) -> None:
        try:
            while (startup := self.client.read(is_first=True)).body in ASKS_FOR_ENCRYPTION:
                self.client.socket.sendall(b"N")
            self.startup = startup
            self.session.write(startup)
            if startup.body.startswith(PROTOCOL_3[:2]):
                self.relay.links.append(self)
                self.pass_messages()
        except OSError:
            # Either side has closed, and the other one learns of it below.
            pass
        finally:
            if self in self.relay.links:
                self.relay.links.remove(self)
            self.disconnect()
            self.client.close()

    def pass_messages(self) -> None:
        # The number of ReadyForQuery that the node owes.
        owed = 1
        while True:
            if self.is_node_next():
                owed -= self.pass_from_node()
                continue
            message = self.client.read()
            sql = message.body[:-1].decode(errors="surrogateescape") if message.kind == b"Q" else ""
            if sql and not COPY_IN.search(sql):
                while owed:
                    owed -= self.pass_from_node()
                self.client.write(*self.serve(sql).messages, Message(b"Z", self.session.status))
            else:
                self.session.write(message)
                owed += message.kind in (b"Q", b"S", b"F")

    def is_node_next(self) -> bool:
        if self.session.unread or self.client.unread:
            return bool(self.session.unread)
        return self.session.socket in select.select([self.session.socket, self.client.socket], [], [])[0]

    def pass_from_node(self) -> bool:
        """True for ReadyForQuery."""
        message = self.session.read()
        if message.kind == b"Z":
            self.session.status = message.body
        if message.kind == b"E":
            self.note_internal_error("a prepared statement", Error.of(message.body))
        self.client.write(message)
        return message.kind == b"Z"

    def note_internal_error(self, sql: str, error: Error | None) -> None:
        """The runner of a file does this itself, and knows the few errors that are raised on purpose."""
        if error and error.state == INTERNAL_ERROR and not self.relay.has_script:
            self.relay.faults[sql] = str(error)

    def serve(self, sql: str) -> Reply:
        relay = self.relay
        relay.statements += 1
        relay.has_prepared |= bool(PREPARES.search(sql))
        relay.rules.learn(sql)
        if not relay.has_script and (reason := relay.rules.why_not_compared(sql)):
            # The generators skip a statement that is not supported.
            relay.left_out[reason] += 1
            return self.session.ask("DO $$ BEGIN RAISE feature_not_supported USING MESSAGE = 'left out'; END $$")
        self.is_serving = True
        try:
            reply = self.proceed(0, sql)
        except OSError as error:
            if not relay.has_script or len(relay.links) > 1:
                raise
            # The rest of the file goes on in a new session.
            self.restart_cluster()
            reply = Reply.failure(INTERNAL_ERROR, f"the node has not answered: {error}")
        finally:
            self.is_serving = False
        self.note_internal_error(sql, reply.error)
        if not reply.error:
            each = map(sqltext.text, sqltext.statements(sql)) if re.search(r"set\b", sql, re.IGNORECASE) else ()
            self.settings += [one for one in each if re.match(r"(re)?set\s(?!cluster)", one, re.IGNORECASE)]
        return reply

    def proceed(self, index: int, sql: str) -> Reply:
        """A variant's fault does not take the client's answer away."""
        if index == len(self.relay.variants):
            return self.session.ask(sql)
        replies = []

        def others(text: str) -> Reply:
            replies.append(self.proceed(index + 1, text))
            return replies[-1]

        try:
            return self.relay.variants[index].serve(self, sql, others)
        except Fault as fault:
            self.relay.faults[sql] = str(fault)
            return replies[-1] if replies else others(sql)
