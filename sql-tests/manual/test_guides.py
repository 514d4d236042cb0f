"""The statements of the guides run, and the references agree with their sources."""

import re
import subprocess
import unittest

import commands
import psycopg
from pages import BINARY, ROOT, connect, examples, read


class Guides(unittest.TestCase):
    def test_the_schemas_can_be_created(self):
        with connect() as db:
            for code in examples("develop/schema-design.md", "sql"):
                db.execute(code)

    def test_a_slow_statement_is_found(self):
        with connect() as db:
            db.execute("SELECT pg_stat_statements_reset()")
            db.execute("SELECT pg_sleep(0.1)")
            found = db.execute(examples("develop/slow-statements.md", "sql")[0]).fetchall()
            self.assertIn("pg_sleep", str(found))

    def test_yesterdays_rows_come_back(self):
        (code,) = (code for code in examples("operate/backup.md", "sql") if "'-24h'" in code)
        with connect() as db:
            db.execute("CREATE TABLE accounts (id int PRIMARY KEY); INSERT INTO accounts VALUES (1), (2)")
            (yesterday,) = db.execute("SELECT now()::text").fetchone()
            db.execute("SELECT pg_sleep(0.5)")
            db.execute("DELETE FROM accounts WHERE id = 1")
            for statement in code.replace("-24h", yesterday).splitlines():
                db.execute(statement)
            self.assertEqual(db.execute("TABLE accounts ORDER BY id").fetchall(), [(1,), (2,)])


class References(unittest.TestCase):
    def test_the_commands_are_the_binarys(self):
        self.assertEqual(commands.PAGE.read_text(), commands.page(str(BINARY)), "run sql-tests/manual/commands.py")

    def test_errors_have_postgresqls_names(self):
        rows = re.findall(r"^\| (\w{5})\b[^|]*\| `(\w+)`", read("reference/errors.md"), re.MULTILINE)
        self.assertGreater(len(rows), 20)
        for sqlstate, name in rows:
            self.assertEqual(psycopg.errors.lookup(name).sqlstate, sqlstate)

    def test_pages_that_alerts_and_code_name_exist(self):
        search = ["git", "grep", "-ohIE", r"\bdocs/[a-z0-9/-]+\.md", "--", ":!*.md", ":!tools/test_paths.py"]
        named = set(subprocess.check_output(search, cwd=ROOT, text=True).split())
        self.assertEqual([page for page in named if not (ROOT / page).exists()], [])
