"""Runs the tests of `bin/test` concurrently.

Each test on servers is a job with its own process, so a fixed number of them runs until the end,
whichever executables they belong to. Tests that only compute and have no deadlines run beside them
at low priority, where they use the idle CPU time. If the cores still idle, because the running
tests wait for timeouts, spare jobs start.

Each test has a time limit. A test can only be stopped together with its process, so the other
unfinished tests of that process start again in a new one.
"""

import json
import os
import re
import signal
import subprocess
import threading
import time
import zlib
from collections import deque
from collections.abc import Callable, Iterable, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import nullcontext, suppress
from dataclasses import dataclass, field
from pathlib import Path

from . import cpu
from .history import History, TestRecord
from .progress import RunProgress

# The folders of the crates that have no I/O and no clock.
PURE_CRATES = ("schemas", "catalog", "producer/decode", "consumer/apply")
# The tests of these modules run in one process, because they share a Kafka Connect worker or take
# turns with a topic.
GROUPS = ("debezium::", "demo::")
# Each of these tests keeps two cores busy for minutes. Beside another, it misses deadlines.
HEAVY = ("site::long::", "conflicts::administration::long::", "conflicts::copies::long::",
         "export::late_requests::long::every_kind_of_late_request_")
# Long tests start within this part of the queue, so that none runs alone at the end.
LONG_SHARE = 0.8
# Jobs that took this long start early, the longest first.
SLOW_JOB_S = 90
# A spare job starts if the idle time within one sample amounts to this many cores.
SPARE_IDLE_CORES = 0.5
IDLE_SAMPLE_S = 1
LOW_PRIORITY = 10
LIMIT_CHECK_S = 1.0
RESULT = re.compile(r"test (\S+) (?:- should panic )?\.\.\. (ok|FAILED) <([\d.]+)s>")
SLOW = re.compile(r"test (\S+) has been running for over (\d+) seconds")
COUNTS = re.compile(r"^test result: \w+\. (\d+) passed; (\d+) failed; (\d+) ignored;", re.MULTILINE)


@dataclass(frozen=True)
class Executable:
    """A test executable that Cargo has built."""

    name: str
    layer: str
    path: Path
    crate: Path
    only_computes: bool
    main_file: Path

    @property
    def needs_servers(self) -> bool:
        return not self.only_computes and self.layer != "unit"

    def list_tests(self) -> list[str]:
        listing = subprocess.run([self.path, "--list", "--format=terse"], cwd=self.crate,
                                 stdout=subprocess.PIPE, text=True, check=True)
        return re.findall(r"^(\S+): test$", listing.stdout, re.MULTILINE)

    def label(self, test: str) -> str:
        return f"{self.name}: {test}"

    def find_file(self, test: str) -> Path:
        """Returns the source file that defines a test."""
        modules = test.split("::")[:-1]
        files = (self.main_file.parent.joinpath(*modules[:depth]).with_suffix(".rs")
                 for depth in range(len(modules), 0, -1))
        return next(filter(Path.exists, files), self.main_file)


@dataclass(frozen=True)
class Job:
    """Tests that run in one process."""

    executable: Executable
    tests: list[str]

    @property
    def label(self) -> str:
        more = f" and {len(self.tests) - 1} more" if len(self.tests) > 1 else ""
        return self.executable.label(self.tests[0]) + more

    @property
    def is_heavy(self) -> bool:
        return self.tests[0].startswith(HEAVY)


@dataclass(frozen=True)
class Outcome:
    """The result of one job. `problem` is a failure that is not a failed test."""

    job: Job
    passed: int
    failed: int
    seconds: dict[str, float]
    failed_tests: list[str]
    problem: str | None
    cpu_s: float
    # Those of `failed_tests` that reached the time limit.
    stopped_tests: list[str] = field(default_factory=list)

    def list_records(self) -> dict[str, TestRecord]:
        """A problem counts against the tests without a result, or against all if none is."""
        tests = self.job.tests
        unfinished = [test for test in tests if test not in self.seconds]
        failed = {*self.failed_tests, *((unfinished or tests) if self.problem else ())}
        cpu_s = round(self.cpu_s, 2) if len(tests) == 1 else None
        return {self.job.executable.label(test):
                TestRecord(test not in failed, self.seconds.get(test), cpu_s) for test in tests}


class JobOutput:
    """What a job's process has printed, and how long its tests have been running.

    libtest does not report the start of a test, but names each one that has run for a minute.
    """

    def __init__(self, job: Job, now: float) -> None:
        self.job = job
        self.seconds: dict[str, float] = {}
        self.failed_tests: list[str] = []
        self.other_lines: list[str] = []
        self.starts = {job.tests[0]: now} if len(job.tests) == 1 else {}
        self.last_result = now

    def add_line(self, line: str, now: float) -> bool:
        """Returns whether the line reports a test's result or slowness."""
        if result := RESULT.search(line):
            self.seconds[result[1]] = float(result[3])
            if result[2] != "ok":
                self.failed_tests.append(result[1])
            self.starts.pop(result[1], None)
            self.last_result = now
        elif slow := SLOW.search(line):
            self.starts.setdefault(slow[1], now - int(slow[2]))
        else:
            self.other_lines.append(line)
            return False
        return True

    def list_unfinished(self) -> list[str]:
        return [test for test in self.job.tests if test not in self.seconds]

    def find_overdue(self, now: float, limit_s: float) -> list[str] | None:
        """Returns the tests to blame if the process must be stopped, and otherwise None.

        If the process hangs outside of any test, they are all that have no result.
        """
        if overdue := [test for test, start in self.starts.items() if now - start >= limit_s]:
            return overdue
        if not self.starts and now - self.last_result >= limit_s:
            return self.list_unfinished()
        return None

    def judge_exit(self, status: int, cpu_s: float) -> Outcome:
        """Returns the outcome of a process that has ended by itself."""
        counts = COUNTS.findall("".join(self.other_lines))
        passed, failed, ignored = map(int, counts[-1] if counts else (0, 0, 0))
        problem = None
        if ignored:
            problem = f"{self.job.label} ignored {ignored} tests"
        elif passed + failed != len(self.job.tests) or (status != 0 and failed == 0):
            problem = f"{self.job.label} ended with status {status}"
        return Outcome(self.job, passed, failed, self.seconds, self.failed_tests, problem, cpu_s)

    def judge_stop(self, overdue: list[str], cpu_s: float) -> Outcome:
        """Returns the outcome of the finished and the overdue tests of a stopped process."""
        stopped = [test for test in overdue if test not in self.seconds]
        job = Job(self.job.executable, [*self.seconds, *stopped])
        problem = None if overdue else f"{job.label} did not exit after its last test"
        passed = len(self.seconds) - len(self.failed_tests)
        failed_tests = self.failed_tests + stopped
        return Outcome(job, passed, len(failed_tests), self.seconds, failed_tests, problem, cpu_s,
                       stopped_tests=stopped)


def find_layer(root: Path, crate: Path, target: str, kind: str) -> str:
    """Returns the layer of a Cargo target's tests."""
    if kind != "test":
        return "unit"
    return target if crate == root / "tests" else "parts"


def executables(root: Path, cargo_messages: Iterable[str]) -> list[Executable]:
    """Lists the test executables in Cargo's JSON messages."""
    found = []
    for message in map(json.loads, cargo_messages):
        if not (message.get("executable") and message["profile"]["test"]):
            continue
        name, crate = message["target"]["name"], Path(message["manifest_path"]).parent
        layer = find_layer(root, crate, name, message["target"]["kind"][0])
        only_computes = layer == "style" or any(crate == root / pure for pure in PURE_CRATES)
        path, main_file = Path(message["executable"]), Path(message["target"]["src_path"])
        found.append(Executable(name, layer, path, crate, only_computes, main_file))
    return found


def plan_jobs(tests: dict[Executable, list[str]], whole: bool) -> list[Job]:
    """Divides the tests into jobs. `whole` splits no executable."""
    jobs: dict[tuple[Executable, str], Job] = {}
    for executable, names in tests.items():
        for name in names:
            group = next((group for group in GROUPS if name.startswith(group)), name)
            key = (executable, group if executable.needs_servers and not whole else "")
            jobs.setdefault(key, Job(executable, [])).tests.append(name)
    return list(jobs.values())


def order_jobs(jobs: list[Job], history: History, rank_by_edits: Callable[[Executable, str], int],
               is_long: Callable[[str], bool]) -> list[Job]:
    """Puts failed jobs first, then slow ones, then new ones, and then those that edits affect."""
    def position(job: Job) -> tuple[tuple[int, int], float, bool]:
        executable = job.executable
        rank = min((history.rank(executable.label(test)), rank_by_edits(executable, test))
                   for test in job.tests)
        records = (history.tests.get(executable.label(test)) for test in job.tests)
        wall_s = sum(record.wall_s or 0 for record in records if record)
        if wall_s >= SLOW_JOB_S or job.is_heavy:
            return min(rank, (1, 0)), -wall_s, True
        if len(job.tests) > 1:
            return rank, 0, executable.name not in ("style", "simulation")
        # The tests of a module are equally heavy or need the same servers. A hash spreads them,
        # and gives each run the same order.
        spread = zlib.crc32(job.tests[0].encode()) / 2**32
        return rank, spread * (LONG_SHARE if is_long(job.tests[0]) else 1), True

    return sorted(jobs, key=position)


def take_over(jobs: list[Job], passed: Mapping[str, float]) -> tuple[list[Job], list[Outcome]]:
    """Returns the jobs that are left, and the outcomes of the tests whose labels `passed` has."""
    left, outcomes = [], []
    for job in jobs:
        label = job.executable.label
        seconds = {test: passed[label(test)] for test in job.tests if label(test) in passed}
        if seconds:
            finished = Job(job.executable, list(seconds))
            outcomes.append(Outcome(finished, len(seconds), 0, seconds, [], None, 0))
        if others := [test for test in job.tests if test not in seconds]:
            left.append(Job(job.executable, others))
    return left, outcomes


def take_job(queue: deque[Job], running: Iterable[Job]) -> Job:
    """Removes the next job. While a heavy one runs, the other heavy ones come last."""
    has_heavy = any(job.is_heavy for job in running)
    job = next((job for job in queue if not (has_heavy and job.is_heavy)), queue[0])
    queue.remove(job)
    return job


class Runner:
    """Runs jobs in the environment that `prepare` returns, and stops a test after `limit_s`.

    The results are saved in `history` and `progress`, also if the run is interrupted.
    """

    def __init__(self, prepare: Callable[[], dict[str, str]], limit_s: float | None,
                 history: History, progress: RunProgress) -> None:
        self.prepare = prepare
        self.limit_s = limit_s
        self.lock = threading.Lock()  # guards standard output, the queues and the fields below
        self.history = history
        self.progress = progress
        self.running: dict[int, Job] = {}
        self.stopped = False
        self.sampling = threading.Lock()  # one idle sample admits one spare job

    def run(self, jobs: list[Job], concurrency: int, spare: int = 0) -> list[Outcome]:
        """Runs `concurrency` jobs at a time, one that only computes, and up to `spare` more."""
        foreground = deque(job for job in jobs if not job.executable.only_computes)
        background = deque(job for job in jobs if job.executable.only_computes)
        with ThreadPoolExecutor(concurrency + spare + 1) as pool:
            try:
                work = [pool.submit(self._drain, foreground, background)
                        for _ in range(concurrency)]
                work.append(pool.submit(self._drain, background))
                work += [pool.submit(self._drain, foreground, is_spare=True) for _ in range(spare)]
                return [outcome for one in work for outcome in one.result()]
            finally:
                with self.lock:
                    self.stopped = True
                    for pid in self.running:
                        _kill(pid)
                    self.history.save()

    def _sample_idle_cores(self) -> float:
        with self.sampling:
            before = cpu.read_machine_time()
            time.sleep(IDLE_SAMPLE_S)
            return (cpu.read_machine_time() - before).idle_s / IDLE_SAMPLE_S

    def _drain(self, *queues: deque[Job], is_spare: bool = False) -> list[Outcome]:
        outcomes: list[Outcome] = []
        while not self.stopped and any(queues):
            if is_spare and self._sample_idle_cores() < SPARE_IDLE_CORES:
                continue
            environment = self.prepare()
            with self.lock:
                queue = next(filter(None, queues), None)
                if self.stopped or queue is None:
                    break
                job = take_job(queue, self.running.values())
                process = _start(job, environment)
                self.running[process.pid] = job
            outcome = self._follow(job, process)
            outcomes.append(outcome)
            if others := [test for test in job.tests if test not in outcome.job.tests]:
                with self.lock:
                    queue.appendleft(Job(job.executable, others))
        return outcomes

    def _enforce_limit(self, output: JobOutput, pid: int,
                       has_ended: threading.Event) -> list[str] | None:
        """Returns the overdue tests if it has killed the process."""
        while self.limit_s and not has_ended.wait(LIMIT_CHECK_S):
            with self.lock:
                overdue = output.find_overdue(time.monotonic(), self.limit_s)
            if overdue is not None:
                _kill(pid)
                return overdue
        return None

    def _follow(self, job: Job, process: subprocess.Popen[str]) -> Outcome:
        """Prints each test's result at once, and the other output of a failed job at its end."""
        output = JobOutput(job, time.monotonic())
        has_ended = threading.Event()
        with ThreadPoolExecutor(1) as pool, process.stdout or nullcontext(()) as lines:
            watch = pool.submit(self._enforce_limit, output, process.pid, has_ended)
            try:
                for line in lines:
                    with self.lock:
                        if output.add_line(line, time.monotonic()):
                            print(f"{job.executable.name}: {line}", end="", flush=True)
            finally:
                has_ended.set()
        _, wait_status, usage = os.wait4(process.pid, 0)
        process.returncode = os.waitstatus_to_exitcode(wait_status)
        cpu_s = usage.ru_utime + usage.ru_stime
        overdue = watch.result()
        if overdue is None:
            outcome = output.judge_exit(process.returncode, cpu_s)
        else:
            outcome = output.judge_stop(overdue, cpu_s)
        with self.lock:
            del self.running[process.pid]
            if not self.stopped:
                self._record(outcome, "".join(output.other_lines))
        return outcome

    def _record(self, outcome: Outcome, text: str) -> None:
        records = outcome.list_records()
        self.history.tests |= records
        self.progress.add(records)
        executable = outcome.job.executable
        for test in outcome.stopped_tests:
            print(f"{executable.name}: test {test} ... STOPPED after {self.limit_s} s", flush=True)
        if outcome.failed or outcome.problem:
            print(f"\n== {executable.layer}: {outcome.job.label}\n{text.strip()}\n", flush=True)


def _start(job: Job, environment: dict[str, str]) -> subprocess.Popen[str]:
    executable = job.executable
    nice = ["nice", "-n", str(LOW_PRIORITY)] if executable.only_computes else []
    # With one thread, libtest prints a test's name before the test, and other output can split the
    # line. It reports durations only as an unstable option, which RUSTC_BOOTSTRAP permits.
    threads = max(2, os.cpu_count() or 1)
    options = [f"--test-threads={threads}", "-Zunstable-options", "--report-time", "--exact"]
    process = subprocess.Popen(
        [*nice, str(executable.path), *options, *job.tests], cwd=executable.crate,
        env=environment | {"RUSTC_BOOTSTRAP": "1"}, stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, errors="replace",
        start_new_session=True)
    if nice:
        # Where Linux schedules by session, `nice` only counts within the session.
        with suppress(OSError):
            Path(f"/proc/{process.pid}/autogroup").write_text(str(LOW_PRIORITY), "ascii")
    return process


def _kill(process_group: int) -> None:
    with suppress(ProcessLookupError):
        os.killpg(process_group, signal.SIGKILL)
