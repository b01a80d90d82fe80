"""What `bin/test` remembers between runs, and what Git says has changed since."""

import json
import subprocess
from dataclasses import asdict, dataclass
from pathlib import Path

from .report import Failure


@dataclass(frozen=True)
class TestRecord:
    """A test's last run.

    `cpu_s` counts the test's process and the children that it waited for, such as walbraid. It
    leaves out the servers. It is None if the process also ran other tests.
    """

    passed: bool
    wall_s: float | None
    cpu_s: float | None


class History:
    """The record of each test, and the last commit at which the full suite passed."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self.tests: dict[str, TestRecord] = {}
        self.green_commit: str | None = None
        try:
            stored = json.loads(path.read_text(encoding="utf-8"))
            self.tests = {name: TestRecord(**one) for name, one in stored["tests"].items()}
            self.green_commit = stored["green_commit"]
        except (OSError, ValueError, KeyError, TypeError):
            pass  # Only the order of the tests depends on the file.

    def save(self) -> None:
        tests = {name: asdict(record) for name, record in sorted(self.tests.items())}
        text = json.dumps({"green_commit": self.green_commit, "tests": tests}, indent=1)
        part = self.path.with_suffix(".part")
        part.write_text(text + "\n", encoding="utf-8")
        part.replace(self.path)

    def rank(self, test: str) -> int:
        """Returns 0 for a test that failed, 1 for one that has never run, and 2 otherwise."""
        record = self.tests.get(test)
        return 1 if record is None else 2 if record.passed else 0


def _git(root: Path, *arguments: str) -> str:
    try:
        done = subprocess.run(["git", *arguments], cwd=root, capture_output=True, text=True)
    except OSError as error:
        raise Failure(f"cannot run git: {error}") from error
    if done.returncode != 0:
        raise Failure(f"git {' '.join(arguments)} failed: {done.stderr.strip()}")
    return done.stdout


def find_commit(root: Path, revision: str) -> str:
    verify = ("rev-parse", "--verify", "--end-of-options", f"{revision}^{{commit}}")
    return _git(root, *verify).strip()


def find_clean_commit(root: Path) -> str | None:
    """Returns HEAD, or None if the tree differs from it or has no Git."""
    try:
        return None if list_changed(root, "HEAD") else find_commit(root, "HEAD")
    except Failure:
        return None


def list_changed(root: Path, base: str | None) -> list[str]:
    """Lists the files that differ from `base`, including untracked and deleted ones.

    Without a base, these are the uncommitted changes, or else those of the last commit.
    """
    if base is None:
        return list_changed(root, "HEAD") or list_changed(root, "HEAD~")
    names = _git(root, "diff", "--name-only", "--no-renames", "-z", find_commit(root, base), "--")
    names += _git(root, "ls-files", "--others", "--exclude-standard", "-z")
    return sorted(filter(None, names.split("\0")))
