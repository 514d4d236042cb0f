"""What a file in `features` declares. Its texts are templates, which `shop.spell` explains."""

import importlib
import re
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from typing import TYPE_CHECKING, TypeAlias

if TYPE_CHECKING:
    from world import World

CATALOG = Path(__file__).parents[2] / "crates/catalog/src"


@dataclass(frozen=True)
class Sql:
    """One transaction. Statements that are parted by "; " form a block."""

    text: str
    # PostgreSQL's spelling, if it has another. An empty one does nothing there.
    postgres: str | None = None
    # It needs a superuser. Otherwise the tables' owner sends it.
    as_root: bool = False
    # A SET that precedes it on Meridian.
    setting: str = ""
    # SQLSTATEs with which Meridian may refuse it although PostgreSQL does not.
    refusals: tuple[str, ...] = ()
    # If it is refused, PostgreSQL must give the same SQLSTATE. Otherwise it may break several rules.
    is_exact: bool = False
    # It is sent again until its outcome is known.
    insists: bool = False
    # The SQLSTATE by which such a repetition learns that an earlier attempt has taken effect.
    if_repeated: str = ""
    # Its job reads the rows of one fixed moment, which a shard that replaces a lost one does not have.
    needs_its_moment: bool = False

    @property
    def for_postgres(self) -> str:
        return self.text if self.postgres is None else self.postgres

    @staticmethod
    def of(sql: "str | Sql") -> "Sql":
        return sql if isinstance(sql, Sql) else Sql(sql)


# In a text, " / " parts transactions.
Change: TypeAlias = "str | Sql | Callable[[World], None]"


@dataclass(frozen=True)
class Feature:
    # Kinds of jobs as `meridian.jobs` names them, and kinds of objects as the catalog's `Object` does.
    covers: Sequence[str] = ()
    # Features and events that cannot be in one seed with this one.
    excludes: Sequence[str] = ()
    needs_regions: bool = False
    # A clause of the CREATE TABLE of `items`.
    layout: str = ""
    # It runs before the tables have rows. Each entry is one statement.
    setup: Sequence[str | Sql] = ()
    # PREPARE statements, which each client sends once it has connected.
    prepared: Sequence[str] = ()
    # Statements about the rows of `@tenant`, which no other writer touches.
    writes: Sequence[str] = ()
    changes: Sequence[Change] = ()
    # An event waits until the change sets `world.is_cued`, and for no job.
    gives_cue: bool = False
    # They compare further copies after each round, while no client writes.
    checks: Sequence[Callable[["World"], None]] = ()
    # They run once, after the last round.
    last_checks: Sequence[Callable[["World"], None]] = ()
    # A query whose answer must be equal in all copies.
    facts: str | Sql | None = None


@cache
def features() -> dict[str, Feature]:
    names = sorted(file.stem for file in Path(__file__).with_name("features").glob("*.py"))
    return {name: importlib.import_module(f"features.{name}").FEATURE for name in names}


def kinds_of_jobs() -> set[str]:
    return set(re.findall(r'JobWork::.* => "(.*)"', (CATALOG / "job/mod.rs").read_text()))


def kinds_of_objects() -> set[str]:
    variants = (CATALOG / "object/mod.rs").read_text().split("pub enum Object {")[1].split("\n}")[0]
    return set(re.findall(r"^ +(\w+)\(", variants, re.MULTILINE))


def kinds_without_a_feature() -> set[str]:
    return (kinds_of_jobs() | kinds_of_objects()) - {kind for each in features().values() for kind in each.covers}
