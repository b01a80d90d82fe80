"""Reads the CPU time of the machine, and of the servers of a test run."""

import os
from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path

from . import layout, processes

TICKS_PER_S = os.sysconf("SC_CLK_TCK")


@dataclass(frozen=True)
class MachineTime:
    """The seconds that the cores available to this process have worked and idled."""

    busy_s: float
    idle_s: float

    def __sub__(self, earlier: MachineTime) -> MachineTime:
        return MachineTime(self.busy_s - earlier.busy_s, self.idle_s - earlier.idle_s)


def read_machine_time() -> MachineTime:
    cores = {f"cpu{number}" for number in os.sched_getaffinity(0)}
    busy = idle = 0
    for name, *fields in map(str.split, Path("/proc/stat").read_text("ascii").splitlines()):
        if name in cores:
            user, nice, system, unused, iowait, irq, softirq = map(int, fields[:7])
            busy += user + nice + system + irq + softirq
            idle += unused + iowait
    return MachineTime(busy / TICKS_PER_S, idle / TICKS_PER_S)


def _read_ticks(pid: int) -> int:
    """Includes the children that the process has waited for."""
    try:
        fields = Path(f"/proc/{pid}/stat").read_bytes().rpartition(b")")[2].split()
    except OSError:
        return 0
    return sum(map(int, fields[11:15]))


def read_server_seconds(stacks: Iterable[layout.Stack]) -> Counter[str]:
    """Sums the CPU time of the running servers by name, since each one's last start."""
    seconds = Counter[str]()
    for stack in stacks:
        for name in layout.SERVERS:
            if pid := processes.running(stack, name):
                ticks = sum(map(_read_ticks, [pid, *processes.descendants(pid)]))
                seconds[name] += round(ticks / TICKS_PER_S)
    return seconds
