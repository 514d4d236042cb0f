"""The tables that a test has made, as the catalog lists them."""

import re
from typing import NamedTuple

from wire import Session

# The schema of the variants' own objects. Further ones have it as a prefix.
OWN = "variant"
MAY_CHANGE_TABLES = re.compile(r"\b(TABLE|COMMIT|END|INTO \w+ FROM|DROP|RENAME)\b", re.IGNORECASE)

LIST = f"""
    SELECT c.oid, relname, format('%I.%I', nspname, relname), relkind,
           relispartition OR relhassubclass OR c.oid IN (SELECT inhrelid FROM pg_inherits),
           quote_ident(attname), CASE WHEN atttypid < 16384 AND attcollation IN (0, 100) THEN atttypid::regtype END
      FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
           LEFT JOIN pg_index i ON indrelid = c.oid AND indisprimary
           LEFT JOIN pg_attribute ON attrelid = c.oid AND attnum = indkey[0]
     WHERE c.oid >= 16384 AND relkind IN ('r', 'm') AND relpersistence <> 't' AND nspname NOT IN ('{OWN}', 'cron')
     ORDER BY c.oid"""


class Table(NamedTuple):
    oid: str
    name: str
    # With its schema, and quoted.
    path: str
    is_view: bool
    has_relatives: bool
    # The first column of the primary key, quoted; empty without a key.
    key: str
    # Empty unless it is built in, and so outlives everything that a test drops.
    key_type: str


def tables(root: Session) -> list[Table]:
    rows = root.require(LIST)
    return [Table(oid, name, path, kind == "m", kin == "t", key, of) for oid, name, path, kind, kin, key, of in rows]
