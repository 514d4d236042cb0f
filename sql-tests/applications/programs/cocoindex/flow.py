import dataclasses
import datetime
import os

import cocoindex


@dataclasses.dataclass
class Word:
    text: str
    length: int


@cocoindex.op.function()
def split(body: str) -> list[Word]:
    return [Word(text, len(text)) for text in body.split()]


@cocoindex.flow_def(name="Words")
def words(builder, scope):
    source = cocoindex.sources.Postgres(table_name="notes", notification=cocoindex.sources.PostgresNotification())
    scope["notes"] = builder.add_source(source, refresh_interval=datetime.timedelta(seconds=3))
    index = scope.add_collector()
    with scope["notes"].row() as note:
        note["words"] = note["body"].transform(split)
        with note["words"].row() as word:
            added = {"length": word["length"]} if "WITH_LENGTHS" in os.environ else {}
            index.collect(note=note["id"], word=word["text"], **added)
    index.export("words", cocoindex.targets.Postgres(table_name="words"), primary_key_fields=["note", "word"])
