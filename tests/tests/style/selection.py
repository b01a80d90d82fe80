"""Tests of how `bin/test` selects and orders tests. `selection.rs` runs them."""

import re
import subprocess
import sys
import tempfile
import tomllib
import unittest
from collections import deque
from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]
sys.path.insert(0, str(ROOT / "tests"))

from stack import affected, runner, suites, targets  # noqa: E402
from stack.history import History, TestRecord, list_changed  # noqa: E402
from stack.report import Failure  # noqa: E402
from stack.suites import Suite  # noqa: E402

SCENARIOS = "tests/tests/scenario/"
NAMES = ("cutover debezium export export/again export/keys export/whole promotion tutorials "
         "tutorials/reversal verify")
FILES = {f"{SCENARIOS}{name}.rs" for name in NAMES.split()}
EXECUTABLE = runner.Executable("scenario", "scenario", Path(), Path(), False,
                               ROOT / SCENARIOS / "main.rs")


class Table(unittest.TestCase):
    def test_every_path_exists(self) -> None:
        paths = {*affected.TABLE, *(path for paths in affected.TABLE.values() for path in paths)}
        missing = [path for path in sorted(paths)
                   if not (ROOT / path).exists() and not (ROOT / f"{path}.rs").exists()]
        self.assertEqual(missing, [])

    def test_edits_select_their_tests(self) -> None:
        for changed, expected in [
            ("", ""),
            ("README.md docs/guides/export.md", ""),
            ("docs/start/events.md", "export tutorials"),
            ("admin/src/command/cutover.rs", "cutover tutorials tutorials/reversal"),
            ("admin/src/command/cutover/reverse/new.rs", "cutover tutorials tutorials/reversal"),
            ("admin/src/command/cutover/obstacle.rs", "cutover promotion"),
            ("export/src/lib.rs", "export export/again"),
            ("export/src/encoders/hidden_columns.rs admin/src/command/verify.rs",
             "export export/keys verify"),
            ("export/debezium/src/parse/array.rs", "debezium"),
            ("export/debezium/src/tests/random.rs", ""),
            (f"{SCENARIOS}export/keys.rs", "export/keys"),
            (f"{SCENARIOS}tutorials.rs", "tutorials tutorials/reversal"),
            (f"{SCENARIOS}tutorials/application.sql", "tutorials tutorials/reversal"),
            (f"{SCENARIOS}main.rs", ""),
            ("admin/tests/archives/new.dump", ""),
        ]:
            with self.subTest(changed):
                files = {f"{SCENARIOS}{name}.rs" for name in expected.split()}
                self.assertEqual(affected.select(changed.split(), FILES), files)
                self.assertEqual(affected.list_unmapped(changed.split(), FILES), [])

    def test_a_file_without_an_entry_selects_only_the_quick_suite(self) -> None:
        paths = ["admin/src/command/cutover_new.rs", "Cargo.lock", "tests/src/bed.rs",
                 f"{SCENARIOS}case.rs"]
        self.assertEqual(affected.list_unmapped([*paths, "README.md"], FILES), paths)
        self.assertEqual(affected.select(paths, FILES), set())

    def test_every_source_folder_has_an_entry(self) -> None:
        manifest = tomllib.loads((ROOT / "Cargo.toml").read_text())
        crates = set(manifest["workspace"]["members"]) - {"tests"}
        folders = {str(file.parent.relative_to(ROOT))
                   for crate in crates for file in (ROOT / crate).glob("src/*/*")}
        # A folder that only groups modules needs an entry for each of them instead.
        groups = {folder for folder in folders if affected.TABLE.get(f"{folder}.rs") == ()}
        folders -= groups
        folders |= {f"{group}/{file.stem}" for group in groups for file in (ROOT / group).iterdir()}
        self.assertLessEqual({"catalog/src/plan", "admin/src/command/setup"}, folders)
        self.assertEqual(folders - set(affected.TABLE), set(), "see tests/stack/affected.py")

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
                           ("members::long::a", "members/long.rs"), ("a", "main.rs")]:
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


class Order(unittest.TestCase):
    def setUp(self) -> None:
        folder = tempfile.TemporaryDirectory()
        self.addCleanup(folder.cleanup)
        self.folder = Path(folder.name)

    def test_failed_new_edited_and_affected_tests_start_in_this_order(self) -> None:
        expected = ["promotion", "debezium", "export", "verify", "cutover"]
        history = History(self.folder / "history.json")
        history.tests = {EXECUTABLE.label(test): TestRecord(test != "promotion", 1, 1)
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
        for name in ("first", "second", "third"):
            (self.folder / name).write_text(name)
            git("add", name)
            git("commit", "-m", name)
        self.assertEqual(list_changed(self.folder, None), ["third"])
        (self.folder / "first").rename(self.folder / "new name")
        self.assertEqual(list_changed(self.folder, None), ["first", "new name"])
        self.assertEqual(list_changed(self.folder, "HEAD~"), ["first", "new name", "third"])
        self.assertRaises(Failure, list_changed, self.folder, "unknown")


if __name__ == "__main__":
    unittest.main()
