"""Keeps a snapshot in a table of the source, then loads batches of changes, each up to the last one that waits."""

import os
import select
from typing import Any

import psycopg2
from psycopg2.extras import LogicalReplicationConnection

URL = os.environ["DATABASE_URL"]
OPTIONS = {"publication_names": "ships", "proto_version": "1"}


def connect(**options: Any) -> Any:
    connection = psycopg2.connect(URL, **options)
    if not options:
        connection.autocommit = True
    return connection.cursor()


def rows(cursor: Any, statement: str) -> Any:
    cursor.execute(statement)
    return cursor.fetchall()


def keep_snapshot(writer: Any) -> None:
    """Makes the slot, and copies the table as it was then."""
    admin = connect(connection_factory=LogicalReplicationConnection)
    admin.execute("CREATE PUBLICATION ships WITH (publish = 'insert, update, delete')")
    admin.execute('ALTER PUBLICATION ships ADD TABLE "public"."ship"')
    admin.create_replication_slot("dlt_ships", output_plugin="pgoutput")
    snapshot = admin.fetchone()[2]
    writer.execute("INSERT INTO ship VALUES (501, 'Late'); DELETE FROM ship WHERE id <= 2")
    with psycopg2.connect(URL) as connection:
        copier = connection.cursor()
        copier.execute(f"START TRANSACTION ISOLATION LEVEL REPEATABLE READ; SET TRANSACTION SNAPSHOT '{snapshot}'")
        copier.execute('CREATE TABLE "public"."_dlt_ship_s" AS SELECT * FROM "public"."ship"')
        key = rows(
            copier,
            """SELECT a.attname FROM pg_index i
            JOIN pg_attribute a ON a.attrelid = i.indrelid AND a.attnum = ANY(i.indkey)
            WHERE i.indrelid = '"public"."ship"'::regclass AND i.indisprimary""",
        )
        assert key == [("id",)], key
    admin.connection.close()
    kept = rows(writer, "SELECT count(*), min(id), max(id) FROM _dlt_ship_s")
    assert kept == [(500, 1, 500)], kept


def load() -> str:
    """Returns the kinds of the changes that wait, and moves the slot past them."""
    admin = connect(connection_factory=LogicalReplicationConnection)
    [(last,)] = rows(
        admin,
        """SELECT MAX(lsn) - '0/0' AS max_lsn
        FROM pg_logical_slot_peek_binary_changes(
            'dlt_ships', NULL, NULL, 'publication_names', 'ships', 'proto_version', '1')""",
    )
    if last is None:
        return ""
    published = rows(
        admin, "SELECT pubinsert, pubupdate, pubdelete, pubtruncate FROM pg_publication WHERE pubname = 'ships'"
    )
    assert published == [(True, True, True, False)], published
    stream = connect(connection_factory=LogicalReplicationConnection)
    stream.start_replication("dlt_ships", start_lsn=0, decode=False, options=OPTIONS)
    kinds = ""
    while True:
        message = stream.read_message()
        if message is None:
            select.select([stream], [], [], 1)
            continue
        kinds += chr(message.payload[0])
        if kinds[-1] == "C" and message.data_start >= last:
            break
    stream.connection.close()
    while rows(admin, "SELECT active FROM pg_replication_slots WHERE slot_name = 'dlt_ships'") == [(True,)]:
        select.select([], [], [], 0.1)
    place = f"{message.data_start >> 32:X}/{message.data_start & 0xFFFFFFFF:X}"
    admin.execute(f"SELECT * FROM pg_replication_slot_advance('dlt_ships', '{place}')")
    return "".join(kind for kind in kinds if kind in "IUD")


def main() -> None:
    writer = connect()
    keep_snapshot(writer)
    batches = [load(), load()]
    writer.execute("UPDATE ship SET name = 'Old' WHERE id IN (3, 4)")
    writer.execute("DELETE FROM ship WHERE id = 5")
    batches += [load(), load()]
    assert batches == ["IDD", "", "UUD", ""], batches


main()
