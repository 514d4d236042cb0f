"""The kinds of built-in objects: how they are listed, which properties are compared, and how one is used."""

from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

Row = dict[str, str]


def no_statement(_: Row) -> str:
    return ""


@dataclass
class Kind:
    word: str
    # The kind of its classes in absent.txt.
    absent: str
    # A FROM clause, and expressions over it. The key is unique; patterns match it or the name.
    source: str
    key: str
    name: str
    properties: dict[str, str]
    # A statement that binds a use, or an empty one; and whether its answer is the type of a result.
    use: Callable[[Row], str] = no_statement
    shows_type: bool = False


def columns(names: str, oids: str = "") -> dict[str, str]:
    return {name: name for name in names.split()} | {name: f"{name}::oid" for name in oids.split()}


# The types that stand in for polymorphic ones.
CONCRETE = {
    '"any"': "integer",
    "anyelement": "integer",
    "anynonarray": "integer",
    "anycompatible": "integer",
    "anycompatiblenonarray": "integer",
    "anyarray": "integer[]",
    "anycompatiblearray": "integer[]",
    "anyenum": "census_enum",
    "anyrange": "int4range",
    "anycompatiblerange": "int4range",
    "anymultirange": "int4multirange",
    "anycompatiblemultirange": "int4multirange",
    "character": "bpchar",
}


def value(type_name: str) -> str:
    """A value of a type. No value is of type `internal`, so an untyped one stands in."""
    if type_name == "record":
        return "census.r"
    return "NULL" if type_name == "internal" else f"NULL::{CONCRETE.get(type_name, type_name)}"


# A text of each type whose values are not written `1`.
SAMPLES = {
    "date": "2020-02-03",
    "timestamp without time zone": "2020-02-03 04:05",
    "timestamp with time zone": "2020-02-03 04:05",
    "time without time zone": "04:05",
    "time with time zone": "04:05+02",
    "int4range": "[1,4)",
    "int4multirange": "{[1,4)}",
    "census_enum": "a",
    "point": "(1,2)",
    "box": "(1,2),(3,4)",
    "inet": "10.0.0.1",
    "cidr": "10.0.0.0/8",
    "regclass": "pg_class",
    "regtype": "text",
}


def sample(type_name: str) -> str:
    if type_name == "record":
        return "ROW(1, 2)"
    concrete = CONCRETE.get(type_name, type_name)
    return f"'{SAMPLES.get(concrete, '{1}' if concrete.endswith('[]') else '1')}'::{concrete}"


def type_of(expression: str, more: str = "") -> str:
    """Shows the type of an expression, and does not evaluate it."""
    return f"SELECT pg_typeof((SELECT {expression} FROM (SELECT ROW(1, 2) AS r) census {more} LIMIT 0))"


def qualified(row: Row) -> str:
    schema, _, name = row["name"].rpartition(".")
    return f'{schema or "pg_catalog"}."{name}"'


def call(row: Row, value: Callable[[str], str] = value) -> str:
    types = [name for name in row["key"].partition("(")[2][:-1].split(",") if name]
    arguments = [value(name) for name in types]
    if "_populate_record" in row["name"]:
        arguments[0] = value("census_row")
    if row["name"] == "pg_collation_for":
        arguments[0] = value("text")
    if row["provariadic"] != "0" and types[-1].endswith("[]"):
        arguments[-1] = value(types[-1].removesuffix("[]"))
    function = qualified(row)
    if row["direct"] != "NULL":
        # An aggregate over a hypothetical row has as many direct arguments as sorted ones.
        direct = arguments if types == ['"any"'] else arguments[: int(row["direct"])]
        return f"{function}({', '.join(direct)}) WITHIN GROUP (ORDER BY {arguments[-1]})"
    listed = ", ".join(arguments) or ("*" if row["prokind"] == "a" else "")
    return f"{function}({listed}){' OVER ()' if row['prokind'] == 'w' else ''}"


def use_function(row: Row) -> str:
    if row["prorettype"] == "2249" and row["proallargtypes"] == "NULL" and "_to_record" in row["name"]:
        return type_of("a", f", {call(row)} AS f (a integer)")
    return type_of(call(row))


def operation(row: Row) -> str:
    left, right = row["key"].partition("(")[2][:-1].split(",")
    return f"{'' if left == 'NONE' else f'({value(left)})'} {row['name']} ({value(right)})"


SYSTEM = "(SELECT oid FROM pg_namespace WHERE nspname IN ('pg_catalog', 'information_schema'))"
PREFIX = "CASE WHEN {} = 11 THEN '' ELSE 'information_schema.' END"
FUNCTION_NAME = f"{PREFIX.format('pronamespace')} || proname"
TYPE_NAME = f"{PREFIX.format('typnamespace')} || typname"
RELATION_NAME = f"{PREFIX.format('relnamespace')} || relname"
# `initdb` numbers what its scripts create, so these oids depend on the build.
FIXED_OID = "CASE WHEN {0} < 10000 THEN {0} END"


def type_name(oid: str) -> str:
    return f"format_type({oid}, NULL)"


def cast(row: Row) -> str:
    source, target = row["key"].split("::")
    return f"({value(source)})::{CONCRETE.get(target, target)}"


def use_column(row: Row) -> str:
    table, _, column = row["key"].rpartition(".")
    return f'PREPARE census AS SELECT "{column}" FROM {table}; DEALLOCATE census'


def part(word: str, table: str, key: str, compared: str, oids: str = "") -> Kind:
    """A catalog whose rows describe other objects, and have no use of their own."""
    return Kind(word, word, table, key, key, columns(compared, oids))


# The overloads that Meridian lists only because its earlier releases did.
EARLIER_FILE = Path(__file__).resolve().parents[2] / "crates/introspection/src/built_in/earlier_pg_proc.tsv"
EARLIER = ", ".join(line.split("\t")[1] for line in EARLIER_FILE.read_text().splitlines()[2:])

KINDS = [
    Kind(
        "function",
        "function",
        "pg_proc p LEFT JOIN pg_aggregate ON aggfnoid = p.oid AND aggkind <> 'n' "
        f"WHERE pronamespace IN {SYSTEM} AND p.oid NOT IN ({EARLIER})",
        f"{FUNCTION_NAME} || '(' || replace(oidvectortypes(proargtypes), ', ', ',') || ')'",
        FUNCTION_NAME,
        columns(
            "prokind provolatile proisstrict proretset provariadic prorettype proallargtypes proargmodes proargnames "
            "pronargdefaults proleakproof proparallel procost prorows"
        )
        | {"oid": FIXED_OID.format("p.oid"), "direct": "aggnumdirectargs"}
        | {"arguments": "pg_get_function_arguments(p.oid)", "result": "pg_get_function_result(p.oid)"},
        use_function,
        shows_type=True,
    ),
    Kind(
        "operator",
        "operator",
        f"pg_operator WHERE oprnamespace IN {SYSTEM}",
        f"oprname || '(' || CASE WHEN oprleft = 0 THEN 'NONE' ELSE {type_name('oprleft')} END || ',' "
        f"|| {type_name('oprright')} || ')'",
        "oprname",
        columns("oid oprkind oprresult oprcom oprnegate oprcanhash oprcanmerge", "oprcode oprrest oprjoin"),
        lambda row: type_of(operation(row)),
        shows_type=True,
    ),
    Kind(
        "type",
        "type",
        f"pg_type WHERE typnamespace IN {SYSTEM}",
        TYPE_NAME,
        TYPE_NAME,
        columns(
            "typlen typbyval typtype typcategory typispreferred typisdefined typdelim typalign typstorage typnotnull "
            "typbasetype typtypmod typndims typcollation",
            "typinput typoutput typreceive typsend typmodin typmodout typanalyze typsubscript",
        )
        | {"oid": FIXED_OID.format("oid"), "relation": "typrelid::regclass"}
        | {"element": type_name("typelem"), "array": type_name("typarray")},
        lambda row: type_of(f"{value(row['name']) if row['name'] in CONCRETE else 'NULL'}::{qualified(row)}"),
    ),
    Kind(
        "cast",
        "cast",
        "pg_cast",
        f"{type_name('castsource')} || '::' || {type_name('casttarget')}",
        f"{type_name('castsource')} || '::' || {type_name('casttarget')}",
        columns("castcontext castmethod") | {"castfunc": "castfunc::regprocedure"},
        lambda row: type_of(cast(row)),
    ),
    Kind(
        "column",
        "column",
        "pg_attribute JOIN pg_class c ON c.oid = attrelid "
        f"WHERE relnamespace IN {SYSTEM} AND relkind IN ('r', 'v') AND NOT attisdropped",
        f"{RELATION_NAME} || '.' || attname",
        f"{RELATION_NAME} || '.' || attname",
        {"type": "format_type(atttypid, atttypmod)", "position": "attnum", "relkind": "relkind"},
        use_column,
    ),
    Kind(
        "setting",
        "setting",
        "pg_settings",
        "name",
        "name",
        columns("vartype unit context"),
        lambda row: f'SHOW "{row["name"]}"',
    ),
    part(
        "aggregate",
        f"pg_aggregate WHERE aggfnoid::oid NOT IN ({EARLIER})",
        "aggfnoid::regprocedure",
        "aggkind aggsortop aggtranstype agginitval",
        "aggtransfn",
    ),
    part("method", "pg_am", "amname", "oid amtype", "amhandler"),
    part("family", "pg_opfamily", "opfmethod || ' ' || opfname", "oid"),
    part("class", "pg_opclass", "opcmethod || ' ' || opcname", "opcfamily opcintype opcdefault opckeytype"),
    part("strategy", "pg_amop", "amopfamily || ' ' || amopopr || ' ' || amopstrategy", "amoppurpose amopmethod"),
    part(
        "procedure",
        "pg_amproc",
        "concat_ws(' ', amprocfamily, amproclefttype, amprocrighttype, amprocnum)",
        "",
        "amproc",
    ),
    part("range", "pg_range", "rngtypid::regtype", "rngsubtype rngmultitypid rngsubopc", "rngcanonical rngsubdiff"),
    part("language", "pg_language", "lanname", "lanispl lanpltrusted"),
    part("conversion", "pg_conversion", "conname", "oid conforencoding contoencoding condefault", "conproc"),
]
