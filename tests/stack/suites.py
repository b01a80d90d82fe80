"""Says which tests each suite of `bin/test` runs.

The suites are nested: the quick one is part of CI's, which is part of the full one. Three lists in
`tests/` draw the lines: `quick.txt`, `long.txt` and `soak.txt`.
"""

import zlib
from dataclasses import dataclass
from enum import Enum, auto
from pathlib import Path


class Suite(Enum):
    QUICK = auto()
    CI = auto()
    FULL = auto()
    # Every test, including those that only repeat another.
    ALL = auto()


@dataclass(frozen=True)
class SuitePart:
    """One of `count` parts of a suite. A test is in the same part on every machine."""

    number: int
    count: int

    def has_test(self, test: str) -> bool:
        # `runner.order_jobs` sorts by the high bits of this hash.
        return zlib.crc32(test.encode()) % self.count == self.number - 1


def parse_part(text: str) -> SuitePart:
    """Reads a part such as `2/3`."""
    number, _, count = text.partition("/")
    if not (number.isdecimal() and count.isdecimal() and 1 <= int(number) <= int(count)):
        raise ValueError(f"a part is K/N with K from 1 to N, such as 2/3, and not {text}")
    return SuitePart(int(number), int(count))


def read_lines(root: Path, name: str) -> list[str]:
    lines = (root / "tests" / name).read_text(encoding="utf-8").splitlines()
    return [line for line in lines if line and not line.startswith("#")]


def read_soak_list(root: Path) -> dict[str, str]:
    """Maps each test function that the full suite leaves out to the one that it repeats."""
    repeated = {}
    kept = ""
    for line in read_lines(root, "soak.txt"):
        if line.startswith(" "):
            repeated[line.strip()] = kept
        else:
            kept = line
    return repeated


def is_named(test: str, line: str) -> bool:
    """A line of the quick list names a test, or a whole module if it ends in `::`."""
    return test.startswith(line) if line.endswith("::") else test == line


class SuiteLists:
    """The contents of the three lists."""

    def __init__(self, root: Path) -> None:
        self.quick = read_lines(root, "quick.txt")
        self.long = read_lines(root, "long.txt")
        self.soak = read_soak_list(root)

    def is_long(self, test: str) -> bool:
        return any(name in test for name in self.long)

    def is_soak_only(self, test: str) -> bool:
        return test.rpartition("::")[2] in self.soak

    def has_test(self, suite: Suite, test: str, needs_servers: bool) -> bool:
        if suite == Suite.ALL:
            return True
        if self.is_soak_only(test):
            return False
        if suite == Suite.FULL:
            return True
        if self.is_long(test):
            return False
        if suite == Suite.CI or not needs_servers:
            return True
        return any(is_named(test, line) for line in self.quick)

    def list_stale_lines(self, all_tests: list[str]) -> list[str]:
        """Returns the lines of the quick list that add no test to the quick suite."""
        tests = [test for test in all_tests if self.has_test(Suite.CI, test, needs_servers=True)]
        return [line for line in self.quick if not any(is_named(test, line) for test in tests)]
