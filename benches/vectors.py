#!/usr/bin/env python3
"""Recall and latency of searches for near vectors.

usage: vectors.py CONNECTION...    Meridian, or PostgreSQL with pgvector. The table `near_item` is made and dropped.
"""
import io
import sys
import time

import numpy as np
import psycopg2

ROWS, DIMENSIONS, QUERIES, NEAREST = 50_000, 128, 100, 10
INDEXES = [
    ("ivfflat", "WITH (lists = 220)", ["ivfflat.probes = 1", "ivfflat.probes = 10"]),
    ("hnsw", "", ["hnsw.ef_search = 40"]),
]

random = np.random.default_rng(1)
centers = random.normal(size=(200, 16))
projection = random.normal(size=(16, DIMENSIONS))


def vectors(count):
    """Like embeddings, they lie in clusters and near a space of few dimensions."""
    clustered = centers[random.integers(len(centers), size=count)] + 0.7 * random.normal(size=(count, 16))
    return (clustered @ projection + 0.5 * random.normal(size=(count, DIMENSIONS))).astype("f4")


def text(vector):
    return "[" + ",".join(f"{x:.3f}" for x in vector) + "]"


def search(cursor, label, queries):
    for _ in ("cold", "warm"):
        times, found = [], 0
        for vector, nearest in queries:
            statement = f"SELECT id FROM near_item ORDER BY v <-> '{text(vector)}' LIMIT {NEAREST}"
            begun = time.perf_counter()
            cursor.execute(statement)
            ids = {row[0] for row in cursor.fetchall()}
            times.append(time.perf_counter() - begun)
            found += len(ids & nearest)
    print(f"  {label}: recall {found / len(queries) / NEAREST:.3f}, median {1000 * np.median(times):.2f} ms")


def measure(address, rows, queries):
    connection = psycopg2.connect(address)
    connection.autocommit = True
    cursor = connection.cursor()
    # Searches are repeated, and must run each time. PostgreSQL has no such setting.
    cursor.execute("SELECT set_config(name, 'off', false) FROM pg_settings WHERE name = 'result_cache'")
    cursor.execute("CREATE EXTENSION IF NOT EXISTS vector")
    cursor.execute(f"CREATE TABLE near_item (id int PRIMARY KEY, v vector({DIMENSIONS}))")
    lines = "".join(f"{number}\t{text(vector)}\n" for number, vector in enumerate(rows))
    cursor.copy_expert("COPY near_item FROM STDIN", io.StringIO(lines))
    cursor.execute("ANALYZE near_item")
    search(cursor, "no index", queries[:15])
    for method, parameters, settings in INDEXES:
        begun = time.perf_counter()
        cursor.execute(f"CREATE INDEX near_index ON near_item USING {method} (v vector_l2_ops) {parameters}")
        print(f"  {method}: built in {time.perf_counter() - begun:.1f} s")
        for setting in settings:
            cursor.execute(f"SET {setting}")
            search(cursor, setting, queries)
        cursor.execute("RESET ivfflat.probes")
        cursor.execute("DROP INDEX near_index")
    cursor.execute("DROP TABLE near_item")


if len(sys.argv) < 2:
    sys.exit(__doc__)
rows = vectors(ROWS)
queries = [(q, set(np.argsort(((rows - q) ** 2).sum(1))[:NEAREST])) for q in vectors(QUERIES)]
for number, address in enumerate(sys.argv[1:], 1):
    print(f"server {number}")
    measure(address, rows, queries)
