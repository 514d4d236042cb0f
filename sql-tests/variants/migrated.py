"""`migrated`: a lone change of a table runs by another method, which must decide only who waits."""

import re
import time

import sqltext
from relay import Link, Proceed, Variant
from wire import ANSWER_SECONDS, Error, Fault, Reply, Session

NAME = r'(?:(?:\w+|"[^"]+") \. )?(?:\w+|"[^"]+")'
CHANGE = re.compile(
    rf"alter table (?:if exists )?(?:only )?(?P<altered>{NAME}) .*"
    rf"|create (?:unique )?index .*?\bon (?:only )?(?P<indexed>{NAME}) .*|drop index .*"
)
# These are refused in a block, or are jobs already.
STANDS_ALONE = re.compile(r"\b(concurrently|at timestamp|finalize)\b")
# A job cannot see the session's temporary objects. A statement with one runs as it is.
OF_SESSION = "asynchronous change with a temporary object"
JOB_ERROR = re.compile(r"(?P<message>.*?) \((?P<state>[0-9A-Z]{5})\)(:|$)", re.DOTALL)
SMALL_TABLE_ROWS = {"step": 1000, "job": 0}


class Migrated(Variant):
    name = "migrated"

    def begin(self, root: Session) -> None:
        if self.form in SMALL_TABLE_ROWS:
            root.require(f"SET CLUSTER SETTING schema_changes.small_table_rows = {SMALL_TABLE_ROWS[self.form]}")

    def serve(self, link: Link, sql: str, proceed: Proceed) -> Reply:
        statements = sqltext.statements(sql) if re.search(r"\b(alter|index)\b", sql, re.IGNORECASE) else []
        words = " ".join(token[0] if token[0][0] == '"' else token[0].lower() for each in statements for token in each)
        change = CHANGE.fullmatch(words) if len(statements) == 1 and not STANDS_ALONE.search(words) else None
        if not change or not link.is_alone:
            return proceed(sql)
        if self.form in SMALL_TABLE_ROWS:
            reply = proceed(sql)
        elif self.form == "deferred":
            reply = self.as_job(link, sql, proceed)
        else:
            table = change["altered"] or change["indexed"]
            reply = self.in_block(link, sql, proceed, table if self.form == "locked" else None)
        if reply.error and OF_SESSION in reply.error.message:
            return proceed(sql)
        self.changes += 1
        return reply

    def in_block(self, link: Link, sql: str, proceed: Proceed, locked: str | None) -> Reply:
        link.session.require("BEGIN")
        # The statement itself says what is wrong with its table.
        if locked and not link.session.attempt(f"LOCK TABLE {locked}"):
            link.session.require("ROLLBACK")
            link.session.require("BEGIN")
        reply = proceed(sql)
        ended = link.session.ask("COMMIT")
        return ended if ended.error else reply

    def as_job(self, link: Link, sql: str, proceed: Proceed) -> Reply:
        [[mode]] = link.session.require("SHOW schema_change_mode")
        link.session.require("SET schema_change_mode = 'async'")
        reply = proceed(sql)
        link.session.require(f"SET schema_change_mode = '{mode}'")
        if mode == "async" or not reply.rows:
            return reply
        if error := self.outcome_of(link.root, reply.rows[0][0]):
            return Reply.failure(*error)
        return Reply([message for message in reply.messages if message.kind not in (b"T", b"D")])

    def outcome_of(self, root: Session, job: str) -> Error | None:
        deadline = time.monotonic() + ANSWER_SECONDS
        query = f"SELECT error FROM meridian.jobs WHERE job_id = {job} AND finished IS NOT NULL"
        while time.monotonic() < deadline:
            for [error] in root.require(query):
                # A job's record is visible a little before its change is in force.
                time.sleep(0.2)
                parts = JOB_ERROR.match(error)
                return Error(parts["state"], parts["message"]) if parts else None
            time.sleep(0.1)
        raise Fault(f"job {job} does not end")
