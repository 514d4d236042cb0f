"""Replays what applications/relay.py has recorded, one transaction after the other, and compares the work.

Rows are not compared, because programs store times and random values. A kind is a statement without its constants.
"""

import json
import re
import struct
from collections import Counter, defaultdict
from pathlib import Path

from client import FAIL, SUCCESS

from .databases import Ports, recreate
from .meter import Meridian, Postgres, Request, Work
from .verdict import Limits

DATABASE = "work_replay"
FIRST_USER_OID = 16384
MEASURED = re.compile(r"(\s|\(|/\*.*?\*/|--[^\n]*)*(SELECT|INSERT|UPDATE|DELETE|MERGE|WITH|CALL|DO)\b", re.I | re.S)
# These reach beyond the database or the session, or need data that is not recorded.
LEFT_OUT = re.compile(r"\b(CREATE|ALTER|DROP)\s+(DATABASE|SYSTEM)\b|\bFROM\s+STDIN\b|\bDISCARD ALL\b|pg_terminate_backend", re.I)
CONSTANTS = re.compile(r"(?:(?:'(?:[^']|'')*'|\$?\b\d+\b)[, ]*)+")
# Reading the counters costs more than most statements, so a frequent kind is sampled.
ALWAYS_MEASURED, THEN_EVERY = 5, 20


def decode(sql: str, values: str | None, types: str) -> Request:
    if values is None:
        return Request(sql)
    # A program's own types have other oids in each database, so the server has to infer them.
    oids = [oid if oid < FIRST_USER_OID else 0 for (oid,) in struct.iter_unpack("!I", bytes.fromhex(types)[2:])]
    return Request(sql, bytes.fromhex(values), struct.pack(f"!H{len(oids)}I", len(oids), *oids))


def replay_database(ports: Ports, requests: list[Request], limits: Limits, timeout: float) -> int:
    for port in ports[:2]:
        recreate(port, DATABASE)
    meters = Postgres(ports.postgres, DATABASE), Meridian(ports.meridian, DATABASE, ports.http)
    for meter in meters:
        # A short run leaves small tables. This shows the indexes that each server could use on large ones.
        meter.session.require(f"SET enable_seqscan = off; SET statement_timeout = {int(timeout * 1000)}")
    seen, failures, is_failed = Counter[str](), 0, False
    samples = defaultdict[str, list[tuple[Work, Work]]](list)
    for request in requests:
        kind = CONSTANTS.sub("_ ", " ".join(request.sql.split()))
        seen[kind] += 1
        if not is_failed and MEASURED.match(request.sql) and (seen[kind] <= ALWAYS_MEASURED or seen[kind] % THEN_EVERY == 0):
            theirs, ours = (meter.measure([request], undo=False) for meter in meters)
            answers = [theirs.answer, ours.answer]
            if theirs.answer.state == SUCCESS:
                samples[kind].append((theirs, ours))
        else:
            answers = [meter.send(request) for meter in meters]
        states = {answer.state for answer in answers}
        if len(states) > 1:
            print(f"errors differ: {kind}\n  Postgres: {answers[0].error}\n  Meridian: {answers[1].error}")
        if states != {SUCCESS}:
            failures += 1
            # Both blocks must fail, so that the databases stay alike.
            for meter in meters:
                meter.session.run(FAIL)
        if request.sql.strip(" ;"):
            is_failed = states != {SUCCESS} and meters[0].session.in_block
    found = 0
    for kind in sorted(samples, key=seen.__getitem__, reverse=True):
        excesses = [(measure, *pair) for pair in samples[kind] if (measure := limits.excess(*pair))]
        # A statement can't be repeated, so time counts only if several samples all show it.
        if len(excesses) < max(2, len(samples[kind])):
            excesses = [excess for excess in excesses if excess[0] != "time"]
        if excesses:
            found += 1
            measure, theirs, ours = excesses[-1]
            print(f"{measure}: {seen[kind]} times\n  {kind}\n  Postgres: {theirs}\n  Meridian: {ours}")
    print(f"{len(requests)} statements, {failures} failed on a server, {len(samples)} kinds measured, {found} reported")
    return found


def replay(ports: Ports, log: Path, limits: Limits, timeout: float) -> bool:
    """Whether nothing was found."""
    databases = defaultdict[str, list[Request]](list)
    for line in log.read_text().splitlines():
        database, statements = json.loads(line)
        databases[database] += [decode(*statement) for statement in statements if not LEFT_OUT.search(statement[0])]
    found = 0
    for database, requests in databases.items():
        print(f"== {database}", flush=True)
        found += replay_database(ports, requests, limits, timeout)
    return not found
