"""The recall of vector indexes at their defaults, on embeddings of the manual's sentences.

usage: embeddings.py CONNECTION FILE    FILE keeps the embeddings. The table `sentence` is made and dropped.
"""

import importlib
import re
import sys
from pathlib import Path
from typing import TypeAlias

import numpy as np
import psycopg
from numpy.typing import NDArray

MODEL = "Xenova/all-MiniLM-L6-v2"
ROWS, QUERIES, NEAREST, RECALL = 4000, 50, 10, 0.95
CLASSES = {"<=>": "vector_cosine_ops", "<->": "vector_l2_ops", "<#>": "vector_ip_ops"}

Vectors: TypeAlias = NDArray[np.float32]


def sentences() -> list[str]:
    pages = sorted((Path(__file__).resolve().parents[2] / "docs").rglob("*.md"))
    text = " ".join(" ".join(page.read_text().split()) for page in pages)
    found = sorted({sentence for sentence in re.split(r"(?<=\.) ", text) if 30 <= len(sentence) <= 200})
    return [found[at] for at in np.random.default_rng(1).permutation(len(found))[: ROWS + QUERIES]]


def embed(texts: list[str]) -> Vectors:
    """Vectors of length 1: the mean over each sentence's tokens, as sentence-transformers takes it."""
    # A run with stored embeddings needs none of these packages.
    hub, onnx, tokenizers = map(importlib.import_module, ["huggingface_hub", "onnxruntime", "tokenizers"])
    tokenizer = tokenizers.Tokenizer.from_file(hub.hf_hub_download(MODEL, "tokenizer.json"))
    options = onnx.SessionOptions()
    options.intra_op_num_threads = 1
    model = onnx.InferenceSession(hub.hf_hub_download(MODEL, "onnx/model.onnx"), options)
    means = []
    for text in texts:
        padded = tokenizer.encode(text)
        ids = np.array([padded.ids[: sum(padded.attention_mask)]], dtype=np.int64)
        inputs = {"input_ids": ids, "attention_mask": np.ones_like(ids), "token_type_ids": np.zeros_like(ids)}
        mean = model.run(None, inputs)[0][0].mean(axis=0)
        means.append(mean / np.linalg.norm(mean))
    return np.array(means, dtype=np.float32)


def literal(vector: Vectors) -> str:
    return "[" + ",".join(f"{number:.7g}" for number in vector) + "]"


def recall(connection: str, rows: Vectors, queries: Vectors, operator: str, is_early: bool) -> float:
    """The share of the nearest rows that an index finds. With `is_early`, it is created on the empty table."""
    index = f"CREATE INDEX ON sentence USING hnsw (v {CLASSES[operator]})".encode()
    with psycopg.connect(connection, autocommit=True) as db:
        db.execute("CREATE EXTENSION IF NOT EXISTS vector")
        db.execute("CREATE TABLE sentence (id int PRIMARY KEY, v vector(384))")
        if is_early:
            db.execute(index)
        with db.cursor().copy("COPY sentence FROM STDIN") as copy:
            for at, vector in enumerate(rows):
                copy.write_row((at, literal(vector)))
        if not is_early:
            db.execute(index)
        db.execute("ANALYZE sentence")
        found = 0
        for query in queries:
            search = f"SELECT id FROM sentence ORDER BY v {operator} '{literal(query)}' LIMIT {NEAREST}".encode()
            assert "Nearest Index Scan" in str(db.execute(b"EXPLAIN " + search).fetchall())
            # For vectors of length 1, the three distances have one order.
            nearest = set(np.argsort(-rows @ query)[:NEAREST].tolist())
            found += len(nearest & {row[0] for row in db.execute(search)})
        db.execute("DROP TABLE sentence")
    return found / (len(queries) * NEAREST)


def main() -> None:
    connection, stored = sys.argv[1], Path(sys.argv[2])
    if not stored.exists():
        np.save(stored, embed(sentences()))
    vectors = np.load(stored)
    rows, queries = vectors[QUERIES:], vectors[:QUERIES]
    for operator, is_early in [*((operator, False) for operator in CLASSES), ("<=>", True)]:
        share = recall(connection, rows, queries, operator, is_early)
        print(f"{operator}, index created {'before' if is_early else 'after'} {len(rows)} rows: recall {share:.3f}")
        assert share >= RECALL


if __name__ == "__main__":
    main()
