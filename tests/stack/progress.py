"""What an unfinished `bin/test --full` has done, so that the next one can continue it.

The file is written after each job, and so survives a kill. A run that ends removes it, whether
its tests passed or failed.
"""

import hashlib
import json
import time
from collections.abc import Iterable, Mapping
from dataclasses import asdict, dataclass, field
from pathlib import Path

from .history import TestRecord

# These change the order and the pace of the tests, but not what a test checks.
PACE_VARIABLES = ("WALBRAID_TEST_JOBS", "WALBRAID_TEST_SINCE")


def describe_run(commit: str, selection: Iterable[str], environment: Mapping[str, str]) -> str:
    """Returns a text that is equal for two runs if one may continue the other."""
    variables = (f"{name}={value}" for name, value in sorted(environment.items())
                 if name.startswith("WALBRAID_") and name not in PACE_VARIABLES)
    # The variables can hold passwords.
    return f"{commit} {hashlib.sha256(repr([*selection, *variables]).encode()).hexdigest()}"


@dataclass
class RunResults:
    """`passed` maps a test's label to its duration in seconds."""

    run: str | None = None
    passed: dict[str, float] = field(default_factory=dict)
    failed: list[str] = field(default_factory=list)
    elapsed_s: float = 0


def read_results(path: Path, run: str | None) -> RunResults:
    """Returns no results if the file is missing, is damaged, or belongs to another run."""
    try:
        stored = RunResults(**json.loads(path.read_text(encoding="utf-8")))
    except (OSError, ValueError, TypeError):
        return RunResults(run)
    return stored if stored.run == run else RunResults(run)


class RunProgress:
    """The results of the interrupted attempts (`earlier`), and those of this one.

    If `run` is None, this run takes nothing over, and leaves the file alone.
    """

    def __init__(self, path: Path, run: str | None) -> None:
        self.path = path
        self.earlier = read_results(path, run)
        self.results = read_results(path, run)
        self.began = time.monotonic()

    @property
    def elapsed_s(self) -> float:
        return self.earlier.elapsed_s + time.monotonic() - self.began

    def add(self, records: Mapping[str, TestRecord]) -> None:
        if self.results.run is None:
            return
        for label, record in records.items():
            if record.passed:
                self.results.passed[label] = record.wall_s or 0
            elif label not in self.results.failed:
                self.results.failed.append(label)
        self.results.elapsed_s = self.elapsed_s
        part = self.path.with_suffix(".part")
        part.write_text(json.dumps(asdict(self.results)), encoding="utf-8")
        part.replace(self.path)

    def finish(self) -> None:
        if self.results.run is not None:
            self.path.unlink(missing_ok=True)
