"""Runs the test executables of `bin/test` concurrently.

Tests on servers spend much of their time waiting, so executables run in several slots. Each slot
has its own PostgreSQL servers, because tests on one publisher delay each other: a new replication
slot waits for all open transactions, and each walsender reads all WAL. Tests that only compute and
have no deadlines run beside the slots at low priority, where they use the idle CPU time.
"""

import json
import os
import re
import signal
import subprocess
import threading
import time
from collections import deque
from collections.abc import Iterable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

# The folders of the crates that have no I/O and no clock.
PURE_CRATES = ("schemas", "catalog", "producer/decode", "consumer/apply")
# These start first, in this order, so that the slots finish at about the same time.
LONGEST = ("scenario", "fault", "consumer", "producer")
LOW_PRIORITY = 10
PROGRESS = re.compile(r"test \S+ (- should panic )?(\.\.\. |has been running )")
COUNTS = re.compile(
    r"^test result: \w+\. (\d+) passed; (\d+) failed; (\d+) ignored; \d+ measured; (\d+) filtered",
    re.MULTILINE)


@dataclass(frozen=True)
class Executable:
    """A test executable that Cargo has built."""

    name: str
    layer: str
    path: Path
    crate: Path
    only_computes: bool

    @property
    def needs_servers(self) -> bool:
        return not self.only_computes and self.layer != "unit"


@dataclass(frozen=True)
class Outcome:
    """The counts of one executable. `problem` is a failure that is not a failed test."""

    executable: Executable
    passed: int
    failed: int
    filtered: int
    seconds: float
    problem: str | None


def executables(root: Path, cargo_messages: Iterable[str]) -> list[Executable]:
    """Lists the test executables in Cargo's JSON messages, in the order in which to start them."""
    found = []
    for message in map(json.loads, cargo_messages):
        if not (message.get("executable") and message["profile"]["test"]):
            continue
        name, crate = message["target"]["name"], Path(message["manifest_path"]).parent
        if message["target"]["kind"] != ["test"]:
            layer = "unit"
        else:
            layer = name if crate == root / "tests" else "parts"
        only_computes = layer == "style" or any(crate == root / pure for pure in PURE_CRATES)
        found.append(Executable(name, layer, Path(message["executable"]), crate, only_computes))
    order = ("style", *LONGEST)
    return sorted(found, key=lambda one: (
        order.index(one.name) if one.name in order else len(order), one.layer, one.name))


class Runner:
    """Passes `arguments` to each executable, and kills one that runs longer than `limit_s`."""

    def __init__(self, arguments: list[str], limit_s: float | None) -> None:
        self.arguments = arguments
        self.limit_s = limit_s
        self.lock = threading.Lock()  # guards standard output, `running` and `stopped`
        self.running: set[int] = set()
        self.stopped = False

    def run(self, selected: list[Executable], slots: list[dict[str, str]]) -> list[Outcome]:
        """Runs all executables. Each slot is given as the environment that names its servers."""
        foreground = deque(one for one in selected if not one.only_computes)
        background = deque(one for one in selected if one.only_computes)
        with ThreadPoolExecutor(len(slots) + 1) as pool:
            try:
                work = [pool.submit(self._drain, foreground, slot) for slot in slots]
                work.append(pool.submit(self._drain, background, slots[0]))
                return [outcome for one in work for outcome in one.result()]
            finally:
                with self.lock:
                    self.stopped = True
                    for pid in self.running:
                        _kill(pid)

    def _drain(self, queue: deque[Executable], environment: dict[str, str]) -> list[Outcome]:
        outcomes: list[Outcome] = []
        while True:
            with self.lock:
                if self.stopped or not queue:
                    return outcomes
                executable = queue.popleft()
                process = self._start(executable, environment)
                self.running.add(process.pid)
            outcomes.append(self._follow(executable, process))

    def _start(self, executable: Executable,
               environment: dict[str, str]) -> "subprocess.Popen[str]":
        threads = (os.cpu_count() or 1) * (1 if executable.only_computes else 2)
        nice = ["nice", "-n", str(LOW_PRIORITY)] if executable.only_computes else []
        process = subprocess.Popen(
            [*nice, str(executable.path), *self.arguments], cwd=executable.crate,
            env={"RUST_TEST_THREADS": str(threads)} | environment, stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, errors="replace",
            start_new_session=True)
        if nice:
            # Where Linux schedules by session, `nice` only counts within the session.
            with suppress(OSError):
                Path(f"/proc/{process.pid}/autogroup").write_text(str(LOW_PRIORITY), "ascii")
        return process

    def _follow(self, executable: Executable, process: "subprocess.Popen[str]") -> Outcome:
        """Prints each test's result at once, and all other output in one piece at the end."""
        began = time.monotonic()
        timer = threading.Timer(self.limit_s or 0, _kill, [process.pid])
        if self.limit_s:
            timer.start()
        rest = []
        for line in process.stdout or ():
            if PROGRESS.match(line):
                with self.lock:
                    print(f"{executable.name}: {line}", end="", flush=True)
            else:
                rest.append(line)
        timer.cancel()
        status, seconds, text = process.wait(), time.monotonic() - began, "".join(rest)
        with self.lock:
            self.running.remove(process.pid)
            print(f"\n== {executable.layer}: {executable.name}\n{text.strip()}\n", flush=True)
        counts = COUNTS.findall(text)
        passed, failed, ignored, filtered = map(int, counts[-1] if counts else (0, 0, 0, 0))
        problem = None
        if self.limit_s and seconds >= self.limit_s:
            problem = f"{executable.name} was stopped after {self.limit_s / 60:.0f} minutes"
        elif ignored:
            problem = f"{executable.name} ignored {ignored} tests"
        elif not counts or (status != 0 and failed == 0):
            problem = f"{executable.name} ended with status {status}"
        return Outcome(executable, passed, failed, filtered, seconds, problem)


def _kill(process_group: int) -> None:
    with suppress(ProcessLookupError):
        os.killpg(process_group, signal.SIGKILL)
