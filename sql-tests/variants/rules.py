"""What a variant cannot hold, and why. No rule excuses an internal error.

A rule that fits only a few records is a line of the file `unfit` instead.
"""

import re
from enum import Enum, auto
from typing import NamedTuple

import sqltext
from deal import Deal, variant_of


class Effect(Enum):
    # The pattern is somewhere in a file, which then does not get the variant.
    FILE = auto()
    # The same for one table, whose name stands for TABLE_NAME in the pattern.
    TABLE = auto()
    # The statement is sent as it is, and judged.
    AS_IS = auto()
    # The same, where the pattern fits the error with which its view or function is refused.
    REFUSAL = auto()
    # The statement runs, but may have another answer.
    ANSWER = auto()


class Rule(NamedTuple):
    effect: Effect
    variants: str
    reason: str
    pattern: str


CATALOGS = r"\bpg_(?!temp\b)\w+\b(?!\s*[(.])|\binformation_schema\b|\bpg_(get_\w*def|\w*size|partition|stat)\w*"
WRAPPED = "wrapped:partitioned wrapped:family wrapped:trigger wrapped:policy"
CHANGES_PLANS = "small eager plain again remote wrapped stored aged migrated"

RULES = [
    Rule(Effect.ANSWER, CHANGES_PLANS, "shows a plan", r"\bEXPLAIN\b"),
    Rule(Effect.ANSWER, CHANGES_PLANS, "shows shards, jobs or counters",
         r"\bmeridian\.(?!check_table)\w+|\bpg_stat(io)?_\w+|\bpg_locks\b"),
    Rule(Effect.ANSWER, WRAPPED, "reads catalogs that show the wrapping", CATALOGS),
    Rule(Effect.ANSWER, "wrapped:partitioned wrapped:regional", "shows where a row lies",
         r"\b(ctid|tableoid|TABLESAMPLE)\b"),

    Rule(Effect.FILE, "small plain", "its 10,000 rows or more would take many minutes, and cross thresholds anyway",
         r"\bgenerate_series\(\d+, ?[\d_]{5,}\)"),
    Rule(Effect.FILE, "wrapped stored aged:retention", "its event triggers would see the variant's DDL",
         r"\bCREATE EVENT TRIGGER\b"),
    Rule(Effect.FILE, "migrated:deferred", "its event triggers would run in the job's session",
         r"\bCREATE EVENT TRIGGER\b"),
    Rule(Effect.FILE, "migrated", "it chooses the methods of its changes itself",
         r"\b(schema_change_(mode|locking)|small_table_rows)\b"),
    Rule(Effect.FILE, "stored:function stored:atomic stored:plpgsql", "a routine's writes do not run in batches",
         r"\bpartitioned_non_atomic\b"),
    Rule(Effect.FILE, "stored", "an available transaction can create nothing", r"\bSET consistency = available\b"),
    Rule(Effect.FILE, "wrapped:partitioned", "a cursor does not follow a row into another partition",
         r"\bCURRENT OF\b"),
    Rule(Effect.FILE, "wrapped remote", "it places its tables itself",
         r"\b(REGION(AL)? (BY|\"?local)|SET PLACEMENT|(SET|LOCALITY) AVAILABLE|split_at|shards_per_table)\b"),
    Rule(Effect.FILE, "wrapped:policy", "it has roles or policies of its own",
         r"\b(CREATE (ROLE|USER|POLICY)|SET ROLE|ROW LEVEL|row_security|current_user|current_role)\b"),

    Rule(Effect.TABLE, "wrapped:partitioned", "its keys, columns or parents change",
         r"\bALTER TABLE (IF EXISTS )?TABLE_NAME\s[^;\n]*\b(UNIQUE|PRIMARY|EXCLUDE|INHERIT|DROP|TYPE|RENAME|"
         r"IDENTITY|\w*SERIAL|NOT VALID|SET (\(|\w*LOGGED|INTERLEAVE|LOCALITY))|\bATTACH PARTITION TABLE_NAME\b"),
    Rule(Effect.TABLE, "wrapped:partitioned", "a partitioned table has no such index or statistics",
         r"\b(UNIQUE INDEX|CONCURRENTLY)\b[^;\n]* ON TABLE_NAME\b|\bCREATE STATISTICS [^;\n]* FROM TABLE_NAME\b"),
    Rule(Effect.TABLE, "wrapped:partitioned", "a publication would have its partitions",
         r"\bPUBLICATION [^;\n]*\bTABLE_NAME\b"),
    Rule(Effect.TABLE, "wrapped", "it becomes a view", r"\bON SELECT TO TABLE_NAME\b"),
    Rule(Effect.TABLE, "wrapped:partitioned", "it is a parent",
         r"\b(ONLY|INHERIT|INHERITS \(([^)]*, )?|IN PARENT|INTERLEAVE IN) ?TABLE_NAME\b"),
    Rule(Effect.TABLE, "wrapped:family", "its key or its family changes",
         r"\bALTER TABLE (IF EXISTS )?TABLE_NAME\s[^;\n]*\b(PRIMARY|DROP|TYPE|INTERLEAVE|LOCALITY)\b|"
         r"\b(IN PARENT|INTERLEAVE IN|ATTACH PARTITION) TABLE_NAME\b"),

    Rule(Effect.AS_IS, "stored", "reads catalogs that show the stored form", CATALOGS),
    Rule(Effect.AS_IS, "stored", "has a clause of whole statements", r"\bAS OF SYSTEM TIME\b|@\{|/\*@|\bCURRENT OF\b"),
    Rule(Effect.AS_IS, "stored", "shows the text that was sent", r"\bcurrent_query\b"),
    Rule(Effect.AS_IS, "stored:view stored:atomic stored:expression", "a definition keeps the time of its CREATE",
         r"'\{?now\}?'"),
    Rule(Effect.REFUSAL, "stored", "the session may create nothing", r"^25006|^3F000|^42501: .* (temporary|schema)"),
    Rule(Effect.REFUSAL, "stored:view", "a view can neither write nor lock",
         r"^0A000: (views must not contain|FOR [A-Z ]+ in a view)"),
    Rule(Effect.REFUSAL, "stored:expression", "is no scalar expression",
         r"^(0A000|42803|42P20): .*(are not allowed in|cannot use subquery)"),
]

# The variants under which rows that no ORDER BY sorts may come in another order.
REORDERS = {"small", "eager", "plain", "remote", "wrapped", "aged", "migrated"}
# Those under which an error has other details: it lists the partitions, hides the row behind a policy, or comes
# from a job's record.
REWORDS = {"wrapped:partitioned", "wrapped:policy", "migrated:deferred"}

DEFINITION = re.compile(
    r"\b(?:PREPARE|CREATE (?:OR REPLACE )?(?:TEMP\w* )?(?:FUNCTION|PROCEDURE|VIEW)) (?:\w+\.)?(\w+)", re.I
)


def matches(pattern: str, text: str) -> bool:
    return bool(re.search(pattern, text, re.IGNORECASE))


def why_not_in_file(item: str, script: str) -> str | None:
    rules = (rule for rule in RULES if {item, variant_of(item)} & set(rule.variants.split()))
    return next((rule.reason for rule in rules if rule.effect == Effect.FILE and matches(rule.pattern, script)), None)


def is_sorted(sql: str) -> bool:
    return any("order" in sqltext.words(sqltext.outermost(last)) for last in sqltext.statements(sql)[-1:])


class Rules:
    """The rules of a deal, for statements in the order in which they run."""

    def __init__(self, deal: Deal, script: str = "") -> None:
        self.script = script
        # Where the last statement begins and ends in the script.
        self.start = self.end = 0
        # A rule also covers the users of a view, routine or prepared statement that it fits. These are their names.
        self.users: dict[Rule, set[str]] = {rule: set() for rule in RULES if deal.marks & set(rule.variants.split())}

    def learn(self, sql: str) -> None:
        if (at := self.script.find(sql, self.end)) >= 0:
            self.start, self.end = at, at + len(sql)
        for statement in map(sqltext.text, sqltext.statements(sql)) if DEFINITION.search(sql) else ():
            for rule, names in self.users.items():
                if rule.effect in (Effect.AS_IS, Effect.ANSWER) and self.fits(rule, statement):
                    names.update(name.lower() for name in DEFINITION.findall(statement))

    def fits(self, rule: Rule, text: str) -> bool:
        return matches(rule.pattern, text) or not self.users[rule].isdisjoint(sqltext.names(text))

    def reason(self, effect: Effect, text: str) -> str | None:
        return next((rule.reason for rule in self.users if rule.effect == effect and self.fits(rule, text)), None)

    def why_not_judged(self, sql: str) -> str | None:
        """A definition has no answer that could show the variant."""
        return None if sqltext.verb(sql) == "create" else self.reason(Effect.ANSWER, sql)

    def why_not_compared(self, sql: str) -> str | None:
        """For a generator's query. One that reads Meridian's own tables comes from the runner, which needs it."""
        return self.why_not_judged(sql) if sqltext.verb(sql) == "select" and "meridian" not in sql else None

    def life_of(self, table: str) -> str:
        """The rest of the script, until another table takes the name."""
        name = re.escape(table)
        again = re.compile(rf"DROP TABLE [^;\n]*\b{name}\b.*?CREATE TABLE {name}\b", re.IGNORECASE | re.DOTALL)
        found = again.search(self.script, self.end)
        return self.script[self.start : found.end() if found else None]

    def leaves_table(self, name: str) -> bool:
        patterns = (rule.pattern for rule in self.users if rule.effect == Effect.TABLE)
        table = rf"(\w+\.)?\"?{re.escape(name)}\"?"
        return any(matches(pattern.replace("TABLE_NAME", table), self.life_of(name)) for pattern in patterns)
