"""The parts of the runner that need no server, and the recorded lists."""

import multiprocessing
import os
import tempfile
import unittest
from collections import Counter
from contextlib import suppress
from pathlib import Path
from unittest import mock

import crossings
import lists
import main
import sqltext
import stage
import subjects
from deal import FORMS, Deal, is_deal
from lanes import in_lanes
from lists import Entry
from rules import Rules
from subjects import Outcome
from wrapped import NewTable


def names(script):
    return [record.name for _, record in subjects.records(script)]


def mismatch(line, sql, diff):
    return (f"MERIDIAN_ROUTE=simple: query result mismatch:\n[SQL] {sql}\n[Diff] (-expected|+actual)\n{diff}\n"
            f"at /a.slt:{line}\n\n")


class Deals(unittest.TestCase):
    def test_five_seeds_give_each_form_that_fits(self):
        deals = (Deal(("stored",), seed).settled("a.slt", lambda item: item != "stored:view") for seed in range(3, 8))
        self.assertEqual({deal.form("stored") for deal in deals}, set(FORMS["stored"]) - {"view"})

    def test_nodes_get_their_own_variants_and_only_an_even_seed(self):
        items = ("remote", "small", "except=BATCH")
        self.assertEqual(Deal(items, 1).for_nodes, "small,except=BATCH")
        self.assertEqual(Deal(items, 2).for_nodes, "small,except=BATCH,seed=2")
        self.assertEqual(Deal(("remote",), 2).for_nodes, "")

    def test_a_file_takes_turns_between_its_deals_and_none(self):
        deals = [Deal(("small",), 1), Deal(("remote",), 1)]
        with mock.patch("lists.recorded_deals", lambda: {"a.slt": deals}):
            turns = Counter(lists.deals_of_turn(turn).get("a.slt") for turn in range(300))
        self.assertGreater(min(turns[deal] for deal in [*deals, None]), 70)


class Text(unittest.TestCase):
    def test_only_outer_semicolons_end_a_statement(self):
        first, second = "SELECT ';', E'\\';', \"a;\" -- ;\n, $1", "DO $a$ BEGIN PERFORM $$;$$; END $a$"
        self.assertEqual([sqltext.text(each) for each in sqltext.statements(f"{first}; {second};")], [first, second])

    def test_a_new_table_has_the_first_column_of_its_key(self):
        for rest, key in [("(a int, b int, PRIMARY KEY (b, a))", "b"), ("(a numeric(4, 2), b int PRIMARY KEY)", "b"),
                          ("(CHECK (a > 0), a int)", "a"), ("(a int) INHERITS (p)", None)]:
            table = NewTable.of(sqltext.tokens(f"CREATE TABLE s.t {rest}"))
            self.assertEqual(table and table.key, key, rest)

    def test_a_record_keeps_its_name_when_others_come_before_it(self):
        one, other = "query I\nSELECT 1\n----\n1\n\n", "statement ok\nSELECT 2\n\n"
        self.assertEqual(names(other + one + one)[1:], names(one + one))
        self.assertEqual(len(set(names(one + one))), 2)

    def test_declarations_are_found_in_both_macros(self):
        source = """tunable! {\n /// Not const THIS; }\n pub const A: usize = size(2), small = 1;\n
                    const B: Duration = Duration::from_secs(1), eager = Duration::ZERO;\n}
                    const PLAIN: u8 = 1;\nshortcut! { const C; }\nshortcut!(const D;);"""
        self.assertEqual(crossings.declared_in(source), ["A", "B", "C", "D"])


class Judging(unittest.TestCase):
    def failures(self, variant, sql, diff):
        with mock.patch.object(Path, "read_text", lambda *_, **__: f"query I\n{sql}\n----\n1\n2\n"):
            file = subjects.SqlFile(Path("/a.slt"))
        with mock.patch("subjects.output_of", lambda *_: (False, mismatch(1, sql, diff))):
            return len(file.run(Deal((variant,), 1), None, 0).failures)

    def test_only_unsorted_rows_may_change_their_order(self):
        swapped = "-   1\n    2\n+   1"
        self.assertEqual(self.failures("remote", "SELECT a FROM (SELECT a FROM t ORDER BY a) q", swapped), 0)
        self.assertEqual(self.failures("remote", "SELECT a FROM t ORDER BY a", swapped), 1)
        self.assertEqual(self.failures("remote", "SELECT a FROM t", swapped + "\n+   1"), 1)
        self.assertEqual(self.failures("checked", "SELECT a FROM t", swapped), 1)

    def test_no_rule_excuses_an_internal_error(self):
        self.assertEqual(self.failures("small", "EXPLAIN SELECT 1", "+   Result"), 0)
        self.assertEqual(self.failures("small", "EXPLAIN SELECT 1", "XX000: a bug"), 1)

    def test_a_rule_covers_the_callers_of_a_function_that_it_fits(self):
        rules = Rules(Deal(("small",), 1))
        rules.learn("CREATE FUNCTION plan(q text) RETURNS text AS $$ BEGIN EXECUTE 'EXPLAIN ' || q; END $$")
        self.assertEqual([bool(rules.why_not_judged(f"SELECT {f}('a')")) for f in ("plan", "upper")], [True, False])

    def test_a_rule_covers_the_runs_of_a_prepared_statement_that_it_fits(self):
        rules = Rules(Deal(("wrapped:trigger",), 1))
        rules.learn("PREPARE listed AS SELECT tgname FROM pg_trigger")
        self.assertEqual([bool(rules.why_not_judged(f"EXECUTE {name}")) for name in ("listed", "other")], [True, False])

    def test_the_known_list_must_be_exact(self):
        lane, file = main.Lane(0, Path()), subjects.named("views.slt")[0]
        lane.known = [Entry("small", "views.slt", "listed", "a cause")]
        for items, seed, failed, judged, complaints in [
            (("small",), 1, ["listed"], {"listed"}, 0),
            (("small",), 1, ["listed", "new"], {"listed"}, 1),
            (("small",), 1, [], {"listed"}, 1),
            (("small",), 1, [], set(), 0),
            (("small",), 2, [], {"listed"}, 0),
            (("small", "plain"), 1, [], {"listed"}, 0),
            (("plain",), 1, ["listed"], {"listed"}, 1),
        ]:
            outcome = Outcome(failures=dict.fromkeys(failed, "wrong"), judged=judged)
            self.assertEqual(len(lane.judge(file, Deal(items, seed), outcome, main.Row())), complaints, (items, failed))


class Lanes(unittest.TestCase):
    def test_lanes_run_at_once_and_each_job_runs_once(self):
        both = multiprocessing.Barrier(2, timeout=60)

        def lane(name):
            return lambda job: (both.wait(), (name, job * job))[1]

        results = list(in_lanes(range(6), [lane("a"), lane("b")]))
        self.assertEqual(sorted((job, square) for job, (_, square) in results), [(n, n * n) for n in range(6)])
        self.assertEqual(Counter(name for _, (name, _) in results), {"a": 3, "b": 3})

    def test_a_lane_that_dies_fails_the_run(self):
        with self.assertRaises(ChildProcessError):
            list(in_lanes([1], [lambda _: os._exit(0)]))

    def test_a_variant_fails_only_if_it_has_changed_nothing_in_any_lane(self):
        for counts, has_failed in [((0, 0), True), ((1, 0), False)]:
            totals = main.Totals()
            for count in counts:
                totals.add("aged", main.Result(main.Row(changes=Counter(aged=count)), ""))
            with mock.patch("builtins.print"):
                totals.report()
            self.assertEqual(totals.has_failed, has_failed)


class Ending(unittest.TestCase):
    def test_a_statement_that_outlasts_the_run_starts_no_server(self):
        with tempfile.TemporaryDirectory() as folder:
            node = Path(folder) / "node"
            node.write_text("#!/bin/sh\necho ready\nexec sleep 60\n")
            node.chmod(0o700)
            stand_ins = mock.patch.multiple(stage, Session=mock.Mock(), has_variants=lambda: False)
            with stand_ins, mock.patch("cluster.binary", lambda: node), mock.patch("relay.Relay.listen"):
                with suppress(KeyboardInterrupt), stage.stage(Deal((), 1), "", 0, Path()) as relay:
                    self.addCleanup(relay.cluster.kill)
                    raise KeyboardInterrupt
                # A statement that has lost its node restarts it, while the run's folder is still being removed.
                relay.cluster.folder = Path(folder)
                relay.cluster.log = Path(folder) / "log"
                with suppress(OSError):
                    relay.cluster.start()
                self.assertFalse(relay.cluster.is_running)


class Lists(unittest.TestCase):
    def test_each_entry_names_a_record(self):
        for entry in lists.entries("known") + lists.entries("unfit"):
            if entry.variants == "hunt":
                continue
            [subject] = subjects.named(entry.subject)
            if isinstance(subject, subjects.SqlFile):
                others = [subjects.digest(stage.THE_END), subjects.WHOLE, lists.ALL_RECORDS]
                self.assertIn(entry.record, names(subject.script) + others, entry)

    def test_each_deal_names_a_file_and_variants(self):
        for file, deals in lists.recorded_deals().items():
            self.assertTrue(subjects.named(file) and all(is_deal(str(deal)) for deal in deals), file)

    def test_each_uncrossed_threshold_is_declared(self):
        self.assertLessEqual({name for name, _ in lists.lines("uncrossed", 2)}, set(crossings.declared()))
