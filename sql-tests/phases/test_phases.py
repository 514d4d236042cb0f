"""The runner must not pass over a phase, or over a failure."""

import contextlib
import io
import os
import subprocess
import tempfile
import unittest
from pathlib import Path
from unittest import mock

import cargo
import catalog
import one
from catalog import PARTS, READ_EVERYTHING
from passes import Passes
from phase import ALL_CORES, QUICK, ROOT, SPARE, Phase
from runner import Runner, startable


class Runs(unittest.TestCase):
    def setUp(self):
        folder, variables = tempfile.TemporaryDirectory(), mock.patch.dict(os.environ, CI="")
        self.addCleanup(folder.cleanup)
        self.addCleanup(variables.stop)
        variables.start()
        os.environ.pop("MERIDIAN_NO_SKIPS", None)
        self.folder = Path(folder.name)
        subprocess.run(["git", "init", "-q", self.folder], check=True)

    def phase(self, name, command="true", **more):
        return Phase(name, QUICK, command, 1, folder=self.folder, **{"reads": [f"{name}.input"], **more})

    def run_phases(self, *phases):
        runner = Runner(phases, Passes(self.folder, self.folder, trusts_earlier=True), 2)
        with contextlib.redirect_stdout(io.StringIO()):
            return runner.run(), "".join(sorted(run.phase.name for run in runner.ended))

    def test_a_run_resumes_after_a_failure(self):
        phases = self.phase("a", "test -e a.input"), self.phase("b"), self.phase("c", after=["a"])
        self.assertEqual(self.run_phases(*phases), (False, "ab"))
        self.assertEqual(self.run_phases(*phases), (False, "a"))
        (self.folder / "a.input").touch()
        self.assertEqual(self.run_phases(*phases), (True, "ac"))

    def test_a_pass_holds_only_for_the_same_inputs_and_not_in_ci(self):
        phases = self.phase("a"), self.phase("b", programs=[self.folder / "program"]), self.phase("c", reads=None)
        self.run_phases(*phases)
        for file, again in (("page.md", "c"), ("a.input", "ac"), ("program", "bc")):
            (self.folder / file).write_text("new")
            self.assertEqual(self.run_phases(*phases), (True, again))
        for variable in ("MERIDIAN_SEEDS", "CI"):
            os.environ[variable] = "true"
            self.assertEqual(self.run_phases(*phases), (True, "abc"))

    def test_a_skip_is_not_remembered(self):
        for _ in range(2):
            self.assertEqual(self.run_phases(self.phase("a", "echo skipped: no tool")), (True, "a"))

    def test_a_skip_fails_where_none_is_allowed(self):
        os.environ["MERIDIAN_NO_SKIPS"] = "1"
        with mock.patch("runner.SHARED", self.folder):
            self.assertEqual(self.run_phases(self.phase("a", "echo skipped: no tool")), (False, "a"))

    def test_a_phase_that_hangs_fails_however_it_ends(self):
        with mock.patch("phase.MINUTES_MAX", 0.002), mock.patch("runner.STOP_SECONDS", 0.1):
            for trap in ("exit 0", ""):
                self.assertEqual(self.run_phases(self.phase("a", f"trap '{trap}' INT; sleep 600")), (False, "a"))

    def test_a_filter_that_leaves_no_test_fails(self):
        for count in (0, 1):
            phase = self.phase("a", f"echo test result: ok. {count} passed", counts_tests=True)
            self.assertEqual(self.run_phases(phase), (count > 0, "a"))

    def test_only_spare_work_runs_beside_a_phase_with_time_limits(self):
        alone, small, spare = (Phase("", QUICK, "", cores) for cores in (ALL_CORES, 1, SPARE))
        self.assertIs(startable([small, spare], [alone], 2), spare)
        self.assertIs(startable([alone, small], [small], 2), small)
        self.assertIs(startable([alone], [spare], 2), alone)
        self.assertIsNone(startable([small], [small, small], 2))


class Catalog(unittest.TestCase):
    def test_the_parts_of_a_program_cover_it(self):
        self.assertLessEqual({*PARTS, *READ_EVERYTHING}, {target.label for target in cargo.targets()})
        for parts in PARTS.values():
            self.assertEqual([part.pattern for part in parts].count(""), 1)

    def test_each_dealt_test_has_one_turn(self):
        def dealt(**variables):
            listing = mock.patch("subprocess.check_output", return_value="".join(f"{name}: test\n" for name in "abcde"))
            with listing, mock.patch.dict(os.environ, variables, clear=True):
                return catalog.dealt(Path("program"), ["--skip=f"], 2)

        self.assertEqual(dealt(), ["--skip=f"])
        self.assertEqual(dealt(MERIDIAN_DEAL="40"), ["--exact", "a", "c", "e"])
        self.assertEqual(dealt(MERIDIAN_DEAL="41"), ["--exact", "b", "d"])

    def test_each_phase_is_listed_once_and_in_the_tier_of_those_that_it_awaits(self):
        listed = list(catalog.phases(Path("meridian"), {}))
        tiers = {phase.name: phase.tier for phase in listed}
        self.assertEqual((len(tiers), len({phase.command for phase in listed})), (len(listed), len(listed)))
        for phase in listed:
            self.assertLessEqual({tiers[name] for name in phase.after}, {phase.tier}, phase.name)

    def test_a_phase_without_its_outside_files_says_so(self):
        with tempfile.TemporaryDirectory() as folder, mock.patch("catalog.SHARED", Path(folder)):
            listed = [phase for phase in catalog.phases(Path("meridian"), {}) if "../shared" in phase.command]
        self.assertEqual(len(listed), 10)
        for phase in listed:
            said = subprocess.check_output(["bash", "-ec", phase.command], text=True)
            self.assertRegex(said, f"^skipped: {phase.name}, .*outside the repository")

    def test_no_test_lies_outside_the_programs(self):
        roots = {target.source.parent: target.source for target in cargo.targets()}
        for file in [*ROOT.glob("crates/**/*.rs"), *ROOT.glob("sql-tests/**/*.rs")]:
            if one.TEST_FUNCTION.search(file.read_text()):
                self.assertTrue(roots.keys() & set(file.parents) and file.parent.name != "bin", file)
                if (root := roots.get(file.parent, file)) != file:
                    self.assertIn(f"mod {file.stem};", root.read_text(), file)

    def test_names_are_found_in_the_sources(self):
        names = {target.label: set(one.test_names(target)) for target in cargo.targets()}
        self.assertIn("version::tests::numbers_are_frozen", names["types/src"])
        self.assertIn("upsert", names["session/tests"])
        self.assertIn("sql_files::sql_files_answer_as_postgresql", names["sql-tests/tests"])
