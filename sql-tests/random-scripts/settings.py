"""A script in which an ordinary role gives every setting its present value, through every route."""

from collections.abc import Iterator

from client import DATABASE, Session

LISTED = "SELECT name, current_setting(name) FROM pg_settings ORDER BY 1"


def listed(session: Session) -> dict[str, str]:
    return dict(line.split("|", 1) for line in session.run(LISTED).lines if "|" in line)


def settings_script(oracle: Session, subject: Session) -> Iterator[str]:
    """Settings that only Meridian has are left to its own tests."""
    theirs, ours = listed(oracle), listed(subject)
    yield f"ALTER DATABASE {DATABASE} OWNER TO rs_ann"
    # PostgreSQL refuses `transaction_deferrable` to every role once a query has run.
    for name in sorted(theirs.keys() & ours.keys() - {"transaction_deferrable"}):
        value = theirs[name]
        function = "FUNCTION pg_temp.f() RETURNS int LANGUAGE sql AS 'SELECT 1'"
        yield "as rs_ann"
        for route in (
            f"SET {name} = '{value}'",
            f"SET LOCAL {name} = '{value}'",
            f"RESET {name}",
            f"SELECT set_config('{name}', '{value}', false) IS NULL",
            f"DO $$BEGIN SET {name} = '{value}'; END$$",
            f"CREATE {function} SET {name} = '{value}'; SELECT pg_temp.f()",
            f"ALTER ROLE rs_ann SET {name} = '{value}'",
            f"ALTER DATABASE {DATABASE} SET {name} = '{value}'",
        ):
            yield from ("BEGIN", route, "ROLLBACK")
        yield f"as rs_ann -c {name}=" + value.replace(" ", "\\ ")
        yield "SELECT 1"
