"""Random databases go through `meridian import` while they are written. `sql-tests/differential imports` runs this.

usage: imports.py BINARY POSTGRESQL MERIDIAN [SEED [SEEDS]], or files of SQL in the place of the seeds

- An import that `check` has passed must succeed, unless definitions were changed after its start. Even seeds do that.
- After status 0, the target must be what a dump of the source gives in Meridian, and have its roles and settings.
"""

import difflib
import re
import shutil
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from clients import SECONDS_MAX, Dump, Session, entries, run
from schemas import OWNER, ROLES, Schema, templates

# Rows and definitions that PostgreSQL has accepted, but would not accept in every order. `@` is the seed's role.
AWKWARD = [
    "ALTER TABLE {table} ADD CHECK ({table.id} > 1) NOT VALID",
    "ALTER DOMAIN {domain} ADD CHECK (VALUE <> 1) NOT VALID",
    "ALTER TABLE {table} ADD UNIQUE ({table.n}) DEFERRABLE {|INITIALLY DEFERRED}",
    "ALTER TABLE {table} ADD EXCLUDE ({table.n} WITH =) DEFERRABLE",
    "ALTER TABLE {table} OWNER TO @, ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY; REVOKE ALL ON {table} FROM @",
    "CREATE FUNCTION {+other}() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END'; "
    "CREATE TRIGGER eats BEFORE INSERT ON {table} FOR EACH ROW EXECUTE FUNCTION {+other}(); "
    "ALTER TABLE {table} ENABLE REPLICA TRIGGER eats",
    "SELECT lo_from_bytea(4711, 'a'); ALTER LARGE OBJECT 4711 OWNER TO @; GRANT SELECT ON LARGE OBJECT 4711 TO {role}",
    "ALTER ROLE @ SET {work_mem = '5MB'|timezone = 'Asia/Tokyo'}",
]
SERVER = "ALTER SYSTEM SET {datestyle = 'iso, dmy'|intervalstyle = iso_8601|bytea_output = escape|array_nulls = on}"
WRITES = [
    "INSERT INTO {table} ({table.columns}) VALUES (1{digit}{digit}, {2|3|NULL}, {text})",
    "UPDATE {table} SET {table.s} = {text} WHERE {table.id} % 3 = {0|1|2}",
    "UPDATE {table} SET {table.n} = {3|4|5} - {table.n}",
    "UPDATE {table} SET {table.id} = {table.id} + 100 WHERE {table.id} > 1{digit}0",
    "DELETE FROM {table} WHERE {table.id} > 1{digit}0",
    "INSERT INTO {parted} VALUES ({digit}, {digit})",
    "UPDATE {parted} SET {parted.id} = {parted.id} + {digit} WHERE {parted.id} = {digit}",
    "SELECT nextval({sequence.literal}), lo_from_bytea(0, 'b')",
]
LATE = [
    "ALTER ROLE @ {NOLOGIN|CREATEDB|CONNECTION LIMIT 3|PASSWORD 'new'|SET work_mem = '9MB'}",
    "REVOKE pg_read_all_data FROM @",
    "ALTER SEQUENCE {sequence} INCREMENT 7",
    "ALTER DOMAIN {domain} SET DEFAULT 8",
    "ALTER FUNCTION {function} {STRICT|COST 9|SET work_mem = '6MB'}",
    "ALTER VIEW {view} SET (security_invoker = {true|false}, security_barrier)",
    "DROP STATISTICS {statistics}",
    "GRANT CREATE ON SCHEMA public TO PUBLIC",
]
SURROUNDINGS = """
    SELECT '01/02/2026'::date, '1 day'::interval, 'a'::bytea, rolcanlogin, rolcreatedb, rolconnlimit, rolpassword,
           pg_has_role(oid, 'pg_read_all_data', 'USAGE'),
           (SELECT lower(setconfig::text) FROM pg_db_role_setting WHERE setrole = a.oid)
    FROM pg_authid a WHERE rolname = current_database()"""


class Trial:
    """One import. The database and its role have the same name."""

    def __init__(self, binary: str, postgresql: str, meridian: str, label: str) -> None:
        self.binary, self.postgresql, self.meridian, self.name = binary, postgresql, meridian, f"imports_{label}"
        self.source, self.target = f"{postgresql} dbname={self.name}", f"{meridian} dbname={self.name}"
        self.folder = Path(tempfile.mkdtemp(prefix=f"meridian-{self.name}-"))
        self.faults = 0
        self.sql(postgresql, f"CREATE DATABASE {self.name}", f"CREATE USER {self.name} IN ROLE pg_read_all_data")
        self.session = Session(self.source)

    def fault(self, text: str) -> None:
        self.faults += 1
        print(f"{self.name}: {text}", flush=True)

    def sql(self, database: str, *statements: str) -> str:
        done = run("psql", "-XqAt", "-v", "ON_ERROR_STOP=1", database, *(f"--command={s}" for s in statements))
        assert done.returncode == 0, done.stderr
        return done.stdout

    def change(self, statement: str) -> bool:
        is_done = not self.session.error_of(f"BEGIN; {statement}; COMMIT")
        if is_done:
            with open(self.folder / "statements", "a", encoding="utf-8") as script:
                print(f"{statement};", file=script)
        return is_done

    def begin(self, step: str) -> subprocess.Popen[bytes]:
        flags = [] if step == "abandon" else ["--leave-behind"]
        with open(self.folder / step, "wb") as log:
            command = [self.binary, "import", step, "--from", self.source, "--to", self.meridian, *flags]
            return subprocess.Popen(command, stdout=log, stderr=log)

    def step(self, step: str) -> bool:
        return self.begin(step).wait(SECONDS_MAX) == 0

    def said(self, step: str) -> str:
        return (self.folder / step).read_text(encoding="utf-8")

    def fail(self, step: str) -> None:
        self.fault("\n  ".join([f"{step} has failed", *self.said(step).splitlines()[-8:]]))

    def check(self) -> bool:
        keyless = """SELECT format('ALTER TABLE %s REPLICA IDENTITY FULL;', oid::regclass) FROM pg_class
                     WHERE relkind = 'r' AND relreplident = 'd'
                     AND oid NOT IN (SELECT indrelid FROM pg_index WHERE indisprimary AND indimmediate)"""
        self.change(self.sql(self.source, f"{keyless} AND oid >= 16384"))
        if not self.step("check"):
            self.fail("check")
        return not self.faults

    def dump(self, database: str, name: str) -> Dump:
        formats = "options='-c bytea_output=hex -c datestyle=iso,mdy'"
        done = run("pg_dump", "--no-publications", "-f", self.folder / name, f"{database} {formats}")
        assert done.returncode == 0, done.stderr
        return entries(self.said(name))

    def compare(self) -> None:
        def left(step: str) -> set[str]:
            return set(re.findall(r"(?m)^stays behind: .*", self.said(step)))

        if left("start") and not left("check"):
            self.fault(f"check has not foreseen {sorted(left('start'))}")
        self.dump(self.source, "source")
        self.sql(self.meridian, f"CREATE DATABASE {self.name}_loaded LC_COLLATE 'C' LC_CTYPE 'C.UTF-8'")
        run("psql", "-Xq", "-f", self.folder / "source", f"{self.target}_loaded")
        expected, found = self.dump(f"{self.target}_loaded", "loaded"), self.dump(self.target, "target")
        expected["roles and settings"] = [self.sql(self.source, SURROUNDINGS)]
        found["roles and settings"] = [self.sql(self.target, SURROUNDINGS)]
        for heading in sorted(expected.keys() | found.keys()):
            sides = [expected.get(heading, []), found.get(heading, [])]
            if heading.startswith("Name: SCHEMA public; Type: ACL"):
                # The target has this schema already, and so lists its grants in another order.
                sides = [sorted(side) for side in sides]
            lines = list(difflib.unified_diff(sides[0], sides[1], n=0, lineterm=""))
            if lines:
                self.fault("\n  ".join([f"status 0, but this differs: {heading}", *lines[3:9]]))

    def finish(self) -> None:
        if self.step("finish"):
            self.compare()
        else:
            self.fail("finish")

    def of_file(self, file: str) -> None:
        run("psql", "-Xq", "-f", file, self.source)
        if self.check():
            self.finish() if self.step("start") else self.fail("start")

    def of_seed(self, seed: int) -> None:
        schema = Schema(seed, self.change)
        schema.build()
        draw = schema.random
        self.sql(self.postgresql, schema.fill(SERVER), "SELECT pg_reload_conf()")
        for template in draw.sample(AWKWARD, 3):
            schema.attempt(template.replace("@", self.name))
        if not self.check():
            return
        start = self.begin("start")
        deadline = time.monotonic() + SECONDS_MAX
        while start.poll() is None and "making slot" not in self.said("start") and time.monotonic() < deadline:
            time.sleep(0.1)
        for at in range(150):
            schema.attempt("TRUNCATE {table} CASCADE" if at == 100 and seed % 3 == 0 else draw.choice(WRITES))
            time.sleep(0.04)
        if start.wait(SECONDS_MAX) != 0:
            self.fail("start")
        elif seed % 2:
            self.finish()
        else:
            schema.attempt(draw.choice(LATE).replace("@", self.name) if seed % 4 else draw.choice(templates()))
            if self.step("finish") or self.step("start") and self.step("finish"):
                self.compare()
            elif "\ndiffers: " not in "\n" + self.said("finish"):
                self.fail("finish")

    def end(self) -> None:
        self.session.close()
        if not self.step("abandon"):
            self.fail("abandon")
        drops = [f"DROP DATABASE IF EXISTS {self.name}{end} WITH (FORCE)" for end in ("", "_loaded")]
        for server in (self.postgresql, self.meridian):
            self.sql(server, *drops, f"DROP ROLE IF EXISTS {self.name}")
        self.sql(self.postgresql, "ALTER SYSTEM RESET ALL", "SELECT pg_reload_conf()")
        if self.faults:
            print(f"{self.name}: statements, messages and dumps are in {self.folder}")
        else:
            shutil.rmtree(self.folder)


def main(binary: str, postgresql: str, meridian: str, first: str = "1", *rest: str) -> int:
    for role in [*ROLES, f"{OWNER} SUPERUSER"]:
        run("psql", "-Xq", postgresql, "-c", f"CREATE ROLE {role}")
    cases = [first, *rest]
    if first.isdigit():
        cases = [str(int(first) + at) for at in range(int(rest[0]) if rest else 4)]
    faults = 0
    for case in cases:
        trial = Trial(binary, postgresql, meridian, re.sub(r"\W", "_", Path(case).stem.lower()))
        trial.of_seed(int(case)) if case.isdigit() else trial.of_file(case)
        trial.end()
        faults += trial.faults
    print(f"{len(cases)} imports: {faults} faults")
    return 1 if faults else 0


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]) if len(sys.argv) >= 4 else __doc__)
