"""As much of SQL's syntax as the variants need: tokens, statements and lists."""

import re
from collections.abc import Sequence

Token = re.Match[str]

# Strings, quoted names and comments are single tokens, so that their parentheses and semicolons do not count.
TOKEN = re.compile(
    r"""[eE]'(?:[^'\\]|\\.|'')*'|'(?:[^']|'')*'|"(?:[^"]|"")*"|(\$(?!\d)\w*\$).*?\1|--[^\n]*|/\*.*?\*/|\w+|\S""",
    re.DOTALL,
)
DEPTHS = {"(": 1, "[": 1, ")": -1, "]": -1}
WRITES = ("insert", "update", "delete", "merge")
QUERIES = ("select", "values", "table", "with", "(")


def tokens(sql: str) -> list[Token]:
    return [token for token in TOKEN.finditer(sql) if not token[0].startswith(("--", "/*"))]


def words(some: Sequence[Token]) -> list[str]:
    return [token[0].lower() for token in some]


def text(some: Sequence[Token]) -> str:
    return some[0].string[some[0].start() : some[-1].end()]


def outermost(some: Sequence[Token]) -> list[Token]:
    """The tokens outside of all brackets, with the outermost brackets themselves."""
    found, depth = [], 0
    for token in some:
        before, depth = depth, depth + DEPTHS.get(token[0], 0)
        if before == 0 or depth == 0:
            found.append(token)
    return found


def split(some: Sequence[Token], separator: str) -> list[list[Token]]:
    """Splits outside of brackets. No part is empty."""
    separators = {token for token in outermost(some) if token[0] == separator}
    parts: list[list[Token]] = [[]]
    for token in some:
        if token in separators:
            parts.append([])
        else:
            parts[-1].append(token)
    return [part for part in parts if part]


def statements(sql: str) -> list[list[Token]]:
    """A string with BEGIN ATOMIC counts as one statement, since its body has semicolons."""
    some = tokens(sql)
    return [some] if "atomic" in words(some) else split(some, ";")


def verb(sql: str) -> str:
    """The first word of a string with one statement, or nothing."""
    found = statements(sql)
    return found[0][0][0].lower() if len(found) == 1 else ""


def names(sql: str) -> set[str]:
    return set(re.findall(r"\w+", sql.lower()))


def literal(value: str) -> str:
    return "E'" + value.replace("\\", "\\\\").replace("'", "''") + "'"
