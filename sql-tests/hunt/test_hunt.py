"""The parts of the hunt that need no server."""

import tempfile
import unittest
from pathlib import Path

from faults import Fault
from feature import kinds_of_jobs, kinds_of_objects, kinds_without_a_feature
from main import LONG_RUN, gaps, shrink
from plan import CALM, Plan, can_meet, draw, pairs_of
from play import Result
from replay import Misfit, Outcome, Transaction, orders, search


def transaction(name, began, ended, timestamp=None, outcome=Outcome.COMMITTED):
    return Transaction(name, began=began, ended=ended, timestamp=timestamp, outcome=outcome)


def names_of_orders(*history):
    return ["".join(each.user for each in order) for order in orders(list(history))]


class Orders(unittest.TestCase):
    def test_a_change_takes_each_place_that_real_time_allows(self):
        writes = [transaction(name, at, at + 1, name) for name, at in zip("abcd", [0, 3, 5, 9], strict=True)]
        self.assertEqual(names_of_orders(transaction("X", 2, 7), *writes), ["abcXd", "abXcd", "aXbcd"])

    def test_writes_that_are_answered_after_a_change_first_follow_it(self):
        writes = [transaction("a", 1, 6, "a"), transaction("b", 2, 7, "b")]
        self.assertEqual(names_of_orders(transaction("X", 0, 5), *writes), ["Xab", "aXb", "abX"])

    def test_each_order_of_rivals_comes_once(self):
        rivals = [transaction(name, 0, 5) for name in "XYZ"]
        self.assertEqual(sorted(names_of_orders(*rivals)), ["XYZ", "XZY", "YXZ", "YZX", "ZXY", "ZYX"])

    def test_only_an_unknown_outcome_may_be_left_out(self):
        unknown, refused = (transaction("X", 2, 3, outcome=each) for each in (Outcome.UNKNOWN, Outcome.REFUSED))
        self.assertEqual(names_of_orders(transaction("a", 0, 1, "a"), unknown), ["aX", "a"])
        self.assertEqual(names_of_orders(transaction("a", 0, 1, "a"), refused), ["a"])


class Search(unittest.TestCase):
    """X must precede the write b, though b is answered first. Two long rivals have hundreds of orders behind both."""

    def setUp(self):
        writes = [transaction("w", at, at + 1, str(at)) for at in range(10, 60, 2)]
        rivals = [transaction(name, 5, 70) for name in "YZ"]
        self.history = [transaction("X", 0, 3), transaction("b", 1, 2, "0"), *writes, *rivals]

    def attempt(self, order):
        if order[0].user == "b":
            raise Misfit("answer", "b has missed X", 0)

    def test_late_rivals_do_not_use_up_the_attempts(self):
        search(self.history, self.attempt)

    def test_two_short_rivals_change_places_where_only_the_final_state_tells(self):
        def attempt(order):
            names = [each.user for each in order]
            if names.index("G") < names.index("R"):
                raise Fault("present", "the grant is missing")

        search([transaction("G", 6, 8), transaction("R", 7, 9), *self.history], attempt)

    def test_an_answer_that_no_order_explains_is_a_fault(self):
        def attempt(order):
            self.attempt(order)
            raise Misfit("answer", "w is wrong", [each.user for each in order].index("w"))

        with self.assertRaisesRegex(Fault, "w is wrong$"):
            search(self.history, attempt)

    def test_a_search_that_gives_up_fails_and_says_so(self):
        def attempt(order):
            self.attempt(order)
            raise Fault("present", "a row is missing")

        with self.assertRaisesRegex(Fault, "a row is missing\n.*gave up"):
            search(self.history, attempt)


class Plans(unittest.TestCase):
    def test_each_kind_has_a_feature(self):
        self.assertLessEqual({"restore", "expiry"}, kinds_of_jobs())
        self.assertLessEqual({"View", "TextSearch"}, kinds_of_objects())
        self.assertEqual(kinds_without_a_feature(), set())

    def test_a_long_run_can_meet_all_pairs_and_a_short_one_cannot(self):
        plans = [draw(seed) for seed in range(LONG_RUN)]
        results = [Result(met=pairs_of(plan.features, plan.events), kinds_of_jobs=kinds_of_jobs()) for plan in plans]
        self.assertTrue(all(can_meet([*plan.features, *plan.events], is_whole=True) for plan in plans))
        self.assertEqual(gaps(results), [])
        self.assertTrue(gaps(results[:10]))

    def test_shrinking_keeps_what_the_failure_needs(self):
        def fails(plan):
            return "views" in plan.features and "kill" in plan.events

        small = shrink(draw(1, ["views", "kill", "split"]), fails)
        self.assertEqual(small.events, ["kill"])
        self.assertEqual(set(small.features), {"views", *(name for name, event in small.rounds if event != CALM)})

    def test_the_saved_plans_are_whole(self):
        plans = [Plan.load(file) for file in Path(__file__).with_name("plans").iterdir()]
        self.assertTrue(plans)
        for plan in plans:
            self.assertTrue(can_meet([*plan.features, *plan.events], is_whole=True), plan)
            self.assertTrue("collect" in plan.events or not plan.ttl, plan)

    def test_a_saved_plan_loads(self):
        with tempfile.TemporaryDirectory() as folder:
            draw(1).save(Path(folder, "plan"))
            self.assertEqual(Plan.load(Path(folder, "plan")), draw(1))
