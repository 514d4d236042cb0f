"""An outside case must not pass, or count as waiting, without a result."""

import subprocess
import tempfile
import unittest
from pathlib import Path

from cases import RELEASES
from phase import ROOT

# Stands in for `meridian demo`.
SERVER = 'echo start >>"$0.starts"; echo ready:; exec sleep 600'
# Stands in for a folder's runner. A case's file holds the runner's behaviour.
RUNNER = 'name=$5; . "${0%/*}/$name.sql"'
PASSES, DIFFERS = 'echo "ok $name"', 'echo "differs $name"; exit 1'


class Outside(unittest.TestCase):
    def setUp(self):
        folder = tempfile.TemporaryDirectory()
        self.addCleanup(folder.cleanup)
        self.folder = Path(folder.name)
        for release in RELEASES:
            (self.folder / "faults" / release).mkdir(parents=True, exist_ok=True)
        self.write("server", SERVER)
        self.write("faults/wrong/run", RUNNER)
        self.write("faults/open/tools/pyenv", "")

    def write(self, name, script):
        file = self.folder / name
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(f"#!/bin/sh\n{script}\n")
        file.chmod(0o755)

    def passes(self, *choices, waiting="", unsteady=""):
        for name, text in ("waiting", waiting), ("unsteady", unsteady), ("read-committed", ""):
            (self.folder / name).write_text(text)
        command = [ROOT / ".ci/outside", "--lists", self.folder, self.folder / "server", self.folder, *choices]
        return subprocess.run(command, capture_output=True).returncode == 0

    def test_a_script_must_do_what_the_list_says(self):
        for script, is_mended in (PASSES, True), (DIFFERS, False):
            self.write("faults/wrong/1-a.sql", script)
            self.assertEqual((self.passes(), self.passes(waiting="1-a a mend")), (is_mended, not is_mended))
            self.assertTrue(self.passes("slow", unsteady="1-a compares times"))

    def test_a_runner_without_a_result_fails(self):
        for script in "exit 0", "exit 1", f"{PASSES}; kill -9 $$", 'echo "ok $name-too"':
            self.write("faults/wrong/1-a.sql", script)
            self.assertEqual((self.passes(), self.passes(waiting="1-a a mend")), (False, False), script)

    def test_waiting_cases_have_their_own_cluster_and_slow_ones_are_left_out(self):
        for name, script in ("1-a", PASSES), ("2-b", DIFFERS), ("3-c", PASSES), ("4-d", "exit 2"):
            self.write(f"faults/wrong/{name}.sql", script)
        waiting = "2-b a mend\n4-d a mend (slow)"
        self.assertTrue(self.passes(waiting=waiting))
        self.assertEqual((self.folder / "server.starts").read_text().count("start"), 2)
        self.assertFalse(self.passes("slow", waiting=waiting))

    def test_a_waiting_program_may_pass_but_not_die(self):
        for script, verdicts in (
            ("exit 0", (True, True)),
            ("echo rows are lost; exit 1", (False, True)),
            ("exit 1", (False, False)),
            ("echo not run; exit 2", (False, False)),
            ("echo begun; kill -9 $$", (False, False)),
        ):
            self.write("faults/open/operating/1-a", script)
            self.assertEqual((self.passes("1"), self.passes("1", waiting="1-a a mend")), verdicts, script)
        self.assertFalse(self.passes("2"))
