"""Writes the listings of built-in objects in crates/introspection/src/built_in from PostgreSQL's catalogs.

    generate.py PORT_OF_15 PORT_OF_18

Only facts are taken: names, oids, signatures and flags. built_in/listing.rs describes the format.
"""

import sys
from collections import Counter
from contextlib import closing
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
sys.path.insert(0, str(ROOT / "sql-tests/random-scripts"))

from client import Session  # noqa: E402

FOLDER = ROOT / "crates/introspection/src/built_in"
NULL = "\\N"
# `initdb` assigns the oids from here on, so they differ between releases. Those of 15 are kept: indexes store some.
FIRST_ASSIGNED = 10_000
# What only 18 has is numbered from here.
FIRST_OF_18 = 11_500
INFORMATION_SCHEMA = "13000"
PL_PG_SQL = "13594"

Row = dict[str, str]

# For each catalog: a key that is the same in both releases, and the rows that are left out.
CATALOGS = {
    "pg_proc": ("proname || ' ' || proargtypes::text", "false"),
    "pg_type": ("typname", "typrelid <> 0 OR typelem IN (SELECT reltype FROM pg_class WHERE reltype <> 0)"),
    "pg_language": ("lanname", "false"),
    "pg_opclass": ("opcmethod || ' ' || opcname", "false"),
    "pg_opfamily": ("oid", "false"),
    "pg_operator": ("oid", "false"),
    "pg_aggregate": ("aggfnoid::oid", "false"),
    "pg_am": ("oid", "false"),
    "pg_amop": ("amopfamily || ' ' || amopopr || ' ' || amopstrategy", "false"),
    "pg_amproc": ("concat_ws(' ', amprocfamily, amproclefttype, amprocrighttype, amprocnum)", "false"),
    "pg_cast": ("castsource || ' ' || casttarget", "false"),
    "pg_conversion": ("oid", "false"),
    "pg_range": ("rngtypid", "false"),
}
# Columns that may hold an assigned oid, with the catalog that it belongs to.
REFERENCES = {
    "typarray": "pg_type",
    "typelem": "pg_type",
    "lanplcallfoid": "pg_proc",
    "laninline": "pg_proc",
    "lanvalidator": "pg_proc",
    "rngsubopc": "pg_opclass",
}
# PostgreSQL's bodies in SQL are its code, and no facts. All built-in functions are internal ones here.
EXPRESSIONS = {
    "prolang": "CASE prolang WHEN 14 THEN 12 ELSE prolang END",
    "prosrc": "CASE WHEN prolang = 14 THEN proname::text ELSE prosrc END",
    "proargdefaults": "pg_get_expr(proargdefaults, 0)",
    "pronamespace": f"CASE pronamespace WHEN 11 THEN 11 ELSE {INFORMATION_SCHEMA} END",
    "typnamespace": f"CASE typnamespace WHEN 11 THEN 11 ELSE {INFORMATION_SCHEMA} END",
}
OTHER_VALUES = (
    "'_aclitem', 'pg_node_tree', 'anyarray', 'pg_ndistinct', 'pg_dependencies', 'pg_mcv_list', '_pg_statistic'"
)
LEFT_OUT = {"prosqlbody", "proacl", "proconfig", "protrftypes", "typacl", "typdefaultbin", "lanacl"}


def select(session: Session, columns: dict[str, str], source: str) -> list[Row]:
    fields = " || E'\\t' || ".join(f"coalesce(({value})::text, '{NULL}')" for value in columns.values())
    answer = session.run(f"SELECT {fields} FROM {source}")
    if answer.error:
        raise OSError(answer.error)
    return [dict(zip(columns, line.split("\t"), strict=True)) for line in answer.lines[:-1]]


def read(session: Session, catalog: str) -> dict[str, Row]:
    key, left_out = CATALOGS[catalog]
    source = f"pg_attribute WHERE attrelid = '{catalog}'::regclass AND attnum > 0 ORDER BY attnum"
    columns = {"key": key}
    for column in select(session, {"name": "attname", "type": "atttypid::regtype"}, source):
        name = column["name"]
        forms = {"regproc": f"{name}::oid", "boolean": f"left({name}::text, 1)"}
        if name not in LEFT_OUT:
            columns[name] = EXPRESSIONS.get(name, forms.get(column["type"], name))
    first = list(columns)[1]
    rows = select(session, columns, f"{catalog} WHERE {first}::oid < 16384 AND NOT ({left_out})")
    return {row.pop("key"): row for row in rows}


def write(catalog: str, old: list[Row], new: list[Row]) -> None:
    names = list(new[0])
    known = [{tuple(row.values()) for row in rows} for rows in (old, new)]
    both = known[0] & known[1]
    lines = [("" if row in both else "15", row) for row in known[0]]
    lines += [("18", row) for row in known[1] - both]
    lines.sort(key=lambda line: (int(line[1][0]), line))
    defaults = []
    for at, name in enumerate(names):
        counts = Counter(line[1][at] for line in lines)
        commonest = "" if "" in counts or at == 0 else counts.most_common(1)[0][0]
        defaults.append("@proname" if name == "prosrc" else commonest)
    text = ["# Written by sql-tests/census/generate.py.", "\t".join(map("=".join, zip(names, defaults, strict=True)))]
    for version, row in lines:
        usual = [row[names.index(default[1:])] if default == "@proname" else default for default in defaults]
        fields = ["" if value == default else value for value, default in zip(row, usual, strict=True)]
        text.append("\t".join([version, *fields]).rstrip("\t"))
    (FOLDER / f"{catalog}.tsv").write_text("\n".join(text) + "\n")


def values(sessions: list[Session], row: str, source: str) -> str:
    """A list of VALUES whose rows begin with the only version that has them, or 0."""
    old, new = ({found["row"] for found in select(session, {"row": row}, source)} for session in sessions)
    rows = [f"        ({0 if key in old & new else 15 if key in old else 18}, {key})" for key in sorted(old | new)]
    return "(VALUES\n" + ",\n".join(rows) + "\n    )"


def write_definitions(sessions: list[Session]) -> None:
    key = "format('%L, %L, %L, %L, %s, %s', fktable, fkcols, pktable, pkcols, is_array::text, is_opt::text)"
    keys = values(sessions, key, "pg_get_catalog_foreign_keys()")
    setting = "format('%L, %L', lower(name), pg_settings_get_flags(name))"
    flags = values(sessions, setting, "pg_settings WHERE pg_settings_get_flags(name) <> '{}'")
    in_version = "version IN (0, current_setting('server_version_num')::integer / 10000)"
    (FOLDER / "generated.sql").write_text(f"""\
-- Written by sql-tests/census/generate.py.
pg_get_catalog_foreign_keys
    SELECT ('pg_catalog.' || t)::regclass, c::text[], ('pg_catalog.' || pt)::regclass, pc::text[], is_array, is_opt
    FROM {keys} k (version, t, c, pt, pc, is_array, is_opt)
    WHERE {in_version}

pg_settings_get_flags
    SELECT coalesce((
        SELECT flags::text[] FROM {flags} f (version, name, flags)
        WHERE name = lower($1) AND {in_version}
    ), ARRAY[]::text[]) WHERE current_setting($1, true) IS NOT NULL
""")


def write_system_tables(of_15: Session, of_18: Session) -> None:
    """The oids of row types, and the columns whose values have another type here."""
    columns = {"name": "relname", "row": "reltype", "array": "typarray"}
    source = f"pg_class c JOIN pg_type t ON t.oid = reltype WHERE c.oid < {FIRST_ASSIGNED} ORDER BY relname"
    lines = ["# Written by sql-tests/census/generate.py: a catalog, its row type, and the array over that."]
    lines += [" ".join(row.values()) for row in select(of_15, columns, source)]
    (ROOT / "crates/catalog/src/virtual_table/row_types.txt").write_text("\n".join(lines) + "\n")
    columns = {name: name for name in ("atttypid", "relname", "attname")}
    source = f"""pg_attribute JOIN pg_class c ON c.oid = attrelid JOIN pg_type t ON t.oid = atttypid
        WHERE c.oid < 16384 AND relkind IN ('r', 'v') AND attnum > 0
        AND (typtype = 'd' OR typname IN ({OTHER_VALUES}))"""
    rows = {(row["relname"], row["attname"]): row for s in (of_18, of_15) for row in select(s, columns, source)}
    write("pg_attribute", list(rows.values()), list(rows.values()))


def main() -> None:
    with (
        closing(Session(int(sys.argv[1]), "postgres", "root")) as of_15,
        closing(Session(int(sys.argv[2]), "postgres", "root")) as of_18,
    ):
        catalogs = {catalog: (read(of_15, catalog), read(of_18, catalog)) for catalog in CATALOGS}
        write_definitions([of_15, of_18])
        write_system_tables(of_15, of_18)
    catalogs["pg_language"][0]["plpgsql"]["oid"] = PL_PG_SQL
    renumbered: dict[tuple[str, str], str] = {}
    for catalog, (old, new) in catalogs.items():
        assigned = [(key, row) for key, row in sorted(new.items()) if int(row.get("oid", 0)) >= FIRST_ASSIGNED]
        fresh = iter(range(FIRST_OF_18, FIRST_OF_18 + len(assigned)))
        for key, row in assigned:
            own = row["oid"]
            row["oid"] = renumbered[catalog, own] = old[key]["oid"] if key in old else str(next(fresh))
    for catalog, (old, new) in catalogs.items():
        for row in new.values():
            for column in row.keys() & REFERENCES.keys():
                row[column] = renumbered.get((REFERENCES[column], row[column]), row[column])
        write(catalog, list(old.values()), list(new.values()))


if __name__ == "__main__":
    main()
