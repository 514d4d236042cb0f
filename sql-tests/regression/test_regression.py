"""The share must count each statement once, and must not take a different answer for the same."""

import contextlib
import io
import tempfile
import unittest
from pathlib import Path

import commands
import run
from answers import verdicts


def texts(script):
    return [command.text for command in commands.read(script, {"abs_srcdir": Path("/it's")})]


class Splitting(unittest.TestCase):
    def test_commands_end_where_psql_sends_them(self):
        parts = [
            "SELECT ';', \";\", $a$;\n$$;\n$a$, E'\\';\n';",
            "SELECT /* /* ;\n */ ;\n */ 1;",
            "BEGIN; COMMIT;",
            "SELECT 1 \\;\nSELECT 2;",
            "\\set quote '",
            "SELECT 1 AS one \\gset",
            "CREATE RULE r AS ON INSERT TO t DO (SELECT 1;\nSELECT 2);",
            "CREATE FUNCTION f() RETURNS int BEGIN ATOMIC\nSELECT CASE WHEN true THEN 1 END;\nEND;",
            "SET standard_conforming_strings = off;",
            "SELECT 'a\\'b';",
            "RESET standard_conforming_strings;",
            "SELECT 'a\\';",
            "COPY missing FROM stdin;",
            "COPY t FROM stdin;\nit's;\n\\.",
            "SELECT 'the end'",
        ]
        self.assertEqual(texts("\n-- It's a comment;\n".join(parts)), parts)

    def test_psql_reads_the_files(self):
        script = "\\set filename :abs_srcdir '/data/a'\nCOPY t\nFROM :'filename' CSV;"
        self.assertEqual(texts(script)[1], "\\copy t FROM '/it''s/data/a' CSV;")


class Comparing(unittest.TestCase):
    def judge(self, script, theirs, ours):
        """The answers are those of the script's last command."""
        split = list(commands.split(script))
        answers = ({} if lines is None else {len(split) - 1: lines} for lines in (theirs, ours))
        return [is_same for _, is_same in verdicts(split, *answers)]

    def test_only_what_sql_leaves_open_may_differ(self):
        rows, error = ["1", "2"], ["ERROR:  22012"]
        for script, theirs, ours, is_same in (
            ("SELECT a FROM t;", rows, rows[::-1], True),
            ("SELECT a FROM t;", rows, ["1", "3"], False),
            ("SELECT a FROM t;", rows, [*rows, "2"], False),
            ("SELECT a FROM t ORDER BY a;", rows, rows[::-1], False),
            ("SELECT rank() OVER (ORDER BY a), 'order by' FROM t;", rows, rows[::-1], True),
            ("SELECT a FROM t LIMIT 2;", rows, ["3", "4"], True),
            ("SELECT a FROM t LIMIT 2;", rows, ["1"], False),
            ("SELECT a FROM t LIMIT 2;", error, ["ERROR:  0A000"], False),
            ("SELECT a FROM t ORDER BY a LIMIT 2;", rows, ["3", "4"], False),
            ("SELECT (SELECT a FROM t ORDER BY a LIMIT 1);", ["1"], ["2"], False),
            ("SELECT (SELECT a FROM t LIMIT 1);", ["1"], ["2"], True),
            ("SELECT rank() OVER (ORDER BY a) FROM t LIMIT 1;", ["1"], ["2"], True),
            ("DECLARE c CURSOR FOR TABLE t;\nFETCH 2 c;", rows, ["3", "4"], True),
            ("DECLARE c CURSOR FOR TABLE t ORDER BY a;\nFETCH 2 c;", rows, ["3", "4"], False),
            ("DROP TABLE IF EXISTS t;", ["NOTICE:  00000"], [""], False),
            ("\\d t", rows, None, False),
        ):
            self.assertEqual(self.judge(script, theirs, ours), [is_same], script)

    def test_plans_and_skipped_commands_do_not_count(self):
        for script, theirs in ("EXPLAIN SELECT 1;", ["a"]), ("\\pset null x", ["a"]), ("SELECT 1;", None):
            self.assertEqual(self.judge(script, theirs, ["b"]), [], script)


class Choosing(unittest.TestCase):
    def test_the_schedule_gives_the_order_and_an_absent_script_is_named(self):
        with tempfile.TemporaryDirectory() as tree, contextlib.redirect_stdout(io.StringIO()) as output:
            scripts = Path(tree, "src/test/regress/sql")
            scripts.mkdir(parents=True)
            for name in "test_setup", "text", "boolean", "uuid":
                (scripts / f"{name}.sql").touch()
            schedule = "test: test_setup\n# test: a\ntest: text uuid b boolean\n"
            scripts.with_name("parallel_schedule").write_text(schedule)
            folder = run.find_folder(Path(tree))
            self.assertEqual(run.choose(folder, [], False), ["test_setup", "text", "uuid", "boolean"])
            self.assertEqual(run.choose(folder, [], True), ["test_setup", "text", "boolean"])
            self.assertEqual(run.choose(folder, ["boolean"], False), ["test_setup", "boolean"])
            self.assertRaises(SystemExit, run.choose, folder, ["b"], False)
            self.assertRaises(SystemExit, run.find_folder, scripts)
        self.assertRegex(output.getvalue(), r"^skipped: 1 scripts .*: b\n")
