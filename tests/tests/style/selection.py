"""Tests of how `bin/test` selects, orders, stops and takes over tests, run by `selection.rs`."""

import contextlib
import io
import os
import re
import subprocess
import sys
import tempfile
import tomllib
import unittest
from collections import deque
from pathlib import Path
from unittest import mock

ROOT = Path(__file__).resolve().parents[3]
sys.path.insert(0, str(ROOT / "tests"))

from stack import affected, runner, suites, targets  # noqa: E402
from stack.history import History, TestRecord, find_clean_commit, list_changed  # noqa: E402
from stack.progress import RunProgress, describe_run  # noqa: E402
from stack.report import Failure  # noqa: E402
from stack.suites import Suite  # noqa: E402

SCENARIOS = "tests/tests/scenario/"
NAMES = ("clone cutover cutover/rows debezium export export/again export/keys log marks promote "
         "table_sync tutorials tutorials/reversal verify")
FILES = {f"{SCENARIOS}{name}.rs" for name in NAMES.split()}
EXECUTABLE = runner.Executable("scenario", "scenario", Path(), Path(), False,
                               ROOT / SCENARIOS / "main.rs")


class Table(unittest.TestCase):
    def test_every_test_module_and_file_of_the_tables_exists(self) -> None:
        modules = " ".join([*affected.NAMES.values(), *affected.FILES.values()]).split()
        paths = {*affected.FILES, *map(affected.locate, modules)}
        missing = [path for path in sorted(paths)
                   if not any(ROOT.glob(path)) and not any(ROOT.glob(f"{path}.rs"))]
        self.assertEqual(missing, [])

    def test_edits_select_their_tests(self) -> None:
        for changed, expected, adds_quick_suite in [
            ("", "", False),
            # A feature's name, as whole words and at any depth
            ("new/src/any/clone/deep.rs", "clone", False),
            ("new/src/any/pending_clone.rs new/src/any/marks_query.sql", "clone marks", False),
            ("export/src/any/state.rs", "export export/again export/keys", False),
            ("export/debezium/src/parse/array.rs", "debezium export export/again export/keys",
             False),
            ("new/src/any/backlog.rs new/src/any/login.rs", "", True),
            # The table of names
            ("new/src/any/cutover.rs",
             "cutover cutover/rows promote tutorials tutorials/reversal", False),
            ("new/src/any/hold.rs", "verify", False),
            # Shared code
            ("schemas/src/any/marks.rs", "marks", True),
            ("new/src/marks.rs", "marks", True),
            # Other files
            ("README.md docs/guides/export.md", "", False),
            ("docs/start/events.md", "export tutorials", False),
            ("Cargo.lock", "", True),
            ("tests/src/log.rs", "", True),
            # Tests
            (f"{SCENARIOS}export/keys.rs", "export/keys", False),
            (f"{SCENARIOS}tutorials.rs", "tutorials tutorials/reversal", False),
            (f"{SCENARIOS}tutorials/application.sql", "tutorials tutorials/reversal", False),
            (f"{SCENARIOS}main.rs", "", False),
            (f"{SCENARIOS}case.rs", "", True),
            ("admin/tests/archives/new.dump", "", False),
        ]:
            with self.subTest(changed):
                selection = affected.select(changed.split(), FILES)
                files = {f"{SCENARIOS}{name}.rs" for name in expected.split()}
                self.assertEqual(selection.test_files, files)
                self.assertEqual(selection.quick_for, changed.split() if adds_quick_suite else [])

    def test_each_soak_test_repeats_a_test_of_the_full_suite(self) -> None:
        sources = "".join(file.read_text() for file in ROOT.glob("*/tests/**/*.rs"))
        functions = set(re.findall(r"fn (\w+)\(\)", sources))
        guarantees = (ROOT / "docs/development/guarantee-tests.md").read_text()
        repeated = suites.read_soak_list(ROOT)
        self.assertTrue(repeated)
        for test, kept in repeated.items():
            with self.subTest(test):
                self.assertEqual({test, kept} - functions, set())
                self.assertNotIn(kept, list(repeated))
                self.assertFalse(f"`{test}`\n" in guarantees, "mark it as (soak) in the guarantees")

    def test_a_test_belongs_to_the_file_that_defines_it(self) -> None:
        for test, file in [("export::long::a", "export.rs"), ("export::keys::a", "export/keys.rs"),
                           ("sequences::long::a", "sequences/long.rs"), ("a", "main.rs")]:
            self.assertEqual(EXECUTABLE.find_file(test), ROOT / SCENARIOS / file)


class Suites(unittest.TestCase):
    def test_each_suite_adds_to_the_one_before(self) -> None:
        lists = suites.SuiteLists(ROOT)
        lists.quick = ["verify::listed", "api::"]
        lists.long = ["long::"]
        lists.soak = {"repeat": "listed"}
        for test, needs_servers, first in [
            ("verify::listed", True, Suite.QUICK),
            ("api::any", True, Suite.QUICK),
            ("verify::other", False, Suite.QUICK),
            ("verify::other", True, Suite.CI),
            ("verify::listed_too", True, Suite.CI),
            ("api::long::any", True, Suite.FULL),
            ("verify::long::other", False, Suite.FULL),
            ("verify::repeat", True, Suite.ALL),
        ]:
            with self.subTest(test):
                found = [suite for suite in Suite if lists.has_test(suite, test, needs_servers)]
                self.assertEqual(found, [suite for suite in Suite if suite.value >= first.value])

    def test_a_line_of_the_quick_list_that_selects_no_test_is_found(self) -> None:
        lists = suites.SuiteLists(ROOT)
        lists.quick = ["verify::listed", "verify::", "verify::renamed", "gone::", "api::long::a"]
        found = lists.list_stale_lines(["verify::listed", "verify::other", "api::long::a"])
        self.assertEqual(found, ["verify::renamed", "gone::", "api::long::a"])

    def test_each_test_is_in_exactly_one_part(self) -> None:
        parts = [suites.parse_part(f"{number}/3") for number in (1, 2, 3)]
        tests = [f"module::test_{number}" for number in range(300)]
        found = [[test for test in tests if part.has_test(test)] for part in parts]
        self.assertEqual(sorted(sum(found, [])), sorted(tests))
        self.assertGreater(min(map(len, found)), 70)
        for text in ("", "2", "0/3", "4/3", "1/0", "-1/3", "1/3/5"):
            self.assertRaises(ValueError, suites.parse_part, text)

    def test_only_the_executables_that_may_have_a_test_are_built(self) -> None:
        found = targets.list_targets(ROOT)
        layers = sorted({target.layer for target in found})
        self.assertEqual(targets.select_targets(found, layers, []), found)
        for wanted, filters, expected in [
            (["style", "fault"], [], {"style", "fault"}),
            (layers, ["scripts::a_second_demo_leaves"], {"scenario"}),
            (layers, ["value_of_the_specification", "duplicate_delivery_is_absorbed"],
             {"walbraid_schemas", "consumer"}),
            (["unit"], ["a_second_demo_leaves"], set()),
        ]:
            with self.subTest(filters):
                selected = targets.select_targets(found, wanted, filters)
                self.assertEqual({target.name for target in selected}, expected)

    def test_the_build_of_the_demo_has_no_benchmark_to_build(self) -> None:
        for crate in tomllib.loads((ROOT / "Cargo.toml").read_text())["workspace"]["members"]:
            manifest = tomllib.loads((ROOT / crate / "Cargo.toml").read_text())
            for target in (manifest.get("lib", {}), *manifest.get("bin", [])):
                self.assertIs(target.get("bench"), False, crate)
            self.assertFalse((ROOT / crate / "benches").exists())


class InFolder(unittest.TestCase):
    def setUp(self) -> None:
        folder = tempfile.TemporaryDirectory()
        self.addCleanup(folder.cleanup)
        self.folder = Path(folder.name)


class Order(InFolder):
    def test_failed_new_edited_and_affected_tests_start_in_this_order(self) -> None:
        expected = ["promote", "debezium", "export", "verify", "cutover"]
        history = History(self.folder / "history.json")
        history.tests = {EXECUTABLE.label(test): TestRecord(test != "promote", 1, 1)
                         for test in expected if test != "debezium"}
        history.save()
        changed = [f"{SCENARIOS}export.rs", "admin/src/command/verify.rs", "Cargo.lock"]
        ranks = affected.rank(changed, FILES)
        jobs = runner.order_jobs(
            runner.plan_jobs({EXECUTABLE: sorted(expected)}, False), History(history.path),
            lambda _, test: ranks[f"{SCENARIOS}{test}.rs"], lambda _: False)
        self.assertEqual([job.tests[0] for job in jobs], expected)

    def test_slow_tests_start_after_failed_ones_and_the_longest_first(self) -> None:
        seconds = {"failed": 1, "slowest": 300, "slow": 100, "new": None, "fast": 1}
        history = History(self.folder / "history.json")
        history.tests = {EXECUTABLE.label(test): TestRecord(test != "failed", wall_s, 1)
                         for test, wall_s in seconds.items() if wall_s}
        jobs = runner.order_jobs(runner.plan_jobs({EXECUTABLE: sorted(seconds)}, False), history,
                                 lambda *_: 2, lambda _: False)
        self.assertEqual([job.tests[0] for job in jobs], list(seconds))

    def test_a_heavy_test_starts_beside_another_only_if_nothing_else_is_left(self) -> None:
        site, mesh, light = (runner.Job(EXECUTABLE, [name]) for name in (
            "site::long::a", "conflicts::administration::long::a", "verify::long::a"))
        for waiting, running, expected in [([mesh, light], [site], light),
                                           ([mesh, light], [light], mesh), ([mesh], [site], mesh)]:
            queue = deque(waiting)
            self.assertEqual(runner.take_job(queue, running), expected)
            self.assertEqual(list(queue), [job for job in waiting if job != expected])

    def test_a_damaged_history_is_an_empty_one(self) -> None:
        (self.folder / "history.json").write_text("{")
        self.assertEqual(History(self.folder / "history.json").tests, {})

    def test_a_crash_counts_against_the_tests_without_a_result(self) -> None:
        job = runner.Job(EXECUTABLE, ["passed", "failed", "crashed"])
        outcome = runner.Outcome(job, 0, 0, {"passed": 1, "failed": 2}, ["failed"], "crash", 5)
        self.assertEqual(list(outcome.list_records().values()), [
            TestRecord(True, 1, None), TestRecord(False, 2, None), TestRecord(False, None, None)])

    def test_the_default_is_the_uncommitted_changes_or_else_the_last_commit(self) -> None:
        def git(*arguments: str) -> None:
            author = ["-c", "user.name=Test", "-c", "user.email=test@example.com"]
            subprocess.run(["git", *author, "-c", "commit.gpgsign=false", *arguments],
                           cwd=self.folder, check=True, capture_output=True)

        git("init")
        self.assertIsNone(find_clean_commit(self.folder))
        for name in ("first", "second", "third"):
            (self.folder / name).write_text(name)
            git("add", name)
            git("commit", "-m", name)
        self.assertEqual(list_changed(self.folder, None), ["third"])
        self.assertRegex(find_clean_commit(self.folder) or "", "^[0-9a-f]{40,}$")
        (self.folder / "untracked").touch()
        self.assertIsNone(find_clean_commit(self.folder))
        (self.folder / "untracked").unlink()
        (self.folder / "first").rename(self.folder / "new name")
        self.assertEqual(list_changed(self.folder, None), ["first", "new name"])
        self.assertEqual(list_changed(self.folder, "HEAD~"), ["first", "new name", "third"])
        self.assertRaises(Failure, list_changed, self.folder, "unknown")


class Continuation(InFolder):
    def interrupt_run(self) -> Path:
        path = self.folder / "progress.json"
        RunProgress(path, describe_run("first", ["1/1"], {})).add(
            {"passed": TestRecord(True, 2, 1), "failed": TestRecord(False, 3, 1)})
        return path

    def test_only_the_same_run_takes_over_and_only_the_tests_that_passed(self) -> None:
        path = self.interrupt_run()
        for run, is_same in [
            (describe_run("first", ["1/1"], {}), True),
            (describe_run("first", ["1/1"], {"WALBRAID_TEST_JOBS": "9", "TERM": "dumb"}), True),
            (describe_run("second", ["1/1"], {}), False),
            (describe_run("first", ["2/3"], {}), False),
            (describe_run("first", ["1/1"], {"WALBRAID_SEED": "7"}), False),
            (None, False),
        ]:
            with self.subTest(run):
                earlier = RunProgress(path, run).earlier
                self.assertEqual(earlier.passed, {"passed": 2} if is_same else {})
                self.assertEqual(earlier.failed, ["failed"] if is_same else [])

    def test_results_add_up_until_the_run_ends(self) -> None:
        same = describe_run("first", ["1/1"], {})
        for run, has_ended, expected in [
            (same, False, ["passed", "later"]),
            (same, True, []),
            (describe_run("second", ["1/1"], {}), False, []),
            (None, True, ["passed"]),
        ]:
            with self.subTest(run=run, has_ended=has_ended):
                progress = RunProgress(self.interrupt_run(), run)
                progress.add({"later": TestRecord(True, 1, 1)})
                if has_ended:
                    progress.finish()
                self.assertEqual(list(RunProgress(progress.path, same).earlier.passed), expected)
                progress.path.unlink(missing_ok=True)

    def test_a_damaged_file_starts_afresh(self) -> None:
        for text in ("", "{", "[]", '{"run": "first", "unknown": 1}'):
            (self.folder / "progress.json").write_text(text)
            self.assertEqual(RunProgress(self.folder / "progress.json", "first").earlier.passed, {})

    def test_each_test_is_either_taken_over_or_left(self) -> None:
        jobs = [runner.Job(EXECUTABLE, ["a"]), runner.Job(EXECUTABLE, ["b", "c"])]
        for passed, expected_left, expected_count in [
            ("", [["a"], ["b", "c"]], 0),
            ("a c", [["b"]], 2),
            ("a b c unselected", [], 3),
        ]:
            with self.subTest(passed):
                labels = {EXECUTABLE.label(test): 1.0 for test in passed.split()}
                left, outcomes = runner.take_over(jobs, labels)
                self.assertEqual([job.tests for job in left], expected_left)
                self.assertEqual(sum(one.passed for one in outcomes), expected_count)


# Stands for libtest with one thread. The test `hangs` never ends.
FAKE_LIBTEST = """#!/bin/sh
shift 4
for test; do
    if [ "$test" = hangs ]; then
        echo "test hangs has been running for over 60 seconds"
        exec sleep 600
    fi
    echo "test $test ... ok <0.001s>"
done
echo "test result: ok. $# passed; 0 failed; 0 ignored;"
"""


class TimeLimit(InFolder):
    def test_each_test_has_the_whole_limit_from_its_own_start(self) -> None:
        slow_a, slow_b = (f"test {test} has been running for over 60 seconds" for test in "ab")
        end_a, end_b = (f"test {test} ... ok <1.000s>" for test in "ab")
        for tests, lines, now, expected in [
            ("a", {}, 599, None),
            ("a", {}, 600, ["a"]),
            ("ab", {60: slow_a, 500: end_b}, 600, ["a"]),
            ("ab", {60: slow_a, 61: slow_b}, 601, ["a", "b"]),
            ("abc", {60: slow_a, 560: slow_b}, 600, ["a"]),
            ("ab", {60: slow_a, 500: end_a, 560: slow_b}, 1099, None),
            ("ab", {60: slow_a, 500: end_a, 560: slow_b}, 1100, ["b"]),
            ("ab", {60: f"a child's output{slow_a}"}, 600, ["a"]),
            # The process hangs before its first test, or after its last.
            ("ab", {}, 600, ["a", "b"]),
            ("ab", {1: end_a, 2: end_b}, 602, []),
        ]:
            with self.subTest(tests=tests, lines=lines, now=now):
                output = runner.JobOutput(runner.Job(EXECUTABLE, list(tests)), 0)
                for second, line in lines.items():
                    output.add_line(line, second)
                self.assertEqual(output.find_overdue(now, 600), expected)

    def test_a_process_that_does_not_exit_is_a_failure(self) -> None:
        output = runner.JobOutput(runner.Job(EXECUTABLE, ["a"]), 0)
        output.add_line("test a ... ok <1.000s>", 1)
        records = output.judge_stop([], 0).list_records()
        self.assertFalse(records[EXECUTABLE.label("a")].passed)

    def test_a_stopped_test_is_named_and_the_others_of_its_process_still_run(self) -> None:
        script = self.folder / "libtest"
        script.write_text(FAKE_LIBTEST)
        script.chmod(0o755)
        executable = runner.Executable("fake", "unit", script, self.folder, False, script)
        progress = RunProgress(self.folder / "progress.json", "run")
        history = History(self.folder / "history.json")
        printed = io.StringIO()
        with mock.patch.object(runner, "LIMIT_CHECK_S", 0.05), contextlib.redirect_stdout(printed):
            outcomes = runner.Runner(os.environ.copy, 60, history, progress).run(
                [runner.Job(executable, ["before", "hangs", "after"])], concurrency=1)
        self.assertEqual([(one.passed, one.failed) for one in outcomes], [(1, 1), (1, 0)])
        self.assertIn("fake: test hangs ... STOPPED after 60 s", printed.getvalue())
        saved = RunProgress(progress.path, "run").earlier
        self.assertEqual(list(saved.passed), ["fake: before", "fake: after"])
        self.assertEqual(saved.failed, ["fake: hangs"])


if __name__ == "__main__":
    unittest.main()
