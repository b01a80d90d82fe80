"""Processes of the stack: started in sessions of their own, known by pid files, ended by pid.

A pid is believed only if the process's command line names the stack's directory, so that a pid
which the system has given to somebody else is never signalled. A zombie counts as gone: in a
container nobody may be there to reap it.
"""

import os
import signal
import subprocess
import time
from pathlib import Path

from .report import Failure

POLL_S = 0.02
REQUEST_POLL_S = 0.25
# For a Java server that lives for minutes. The second compiler would take more of two cores than
# the server itself, and verifying the classes delays every start.
SHORT_LIVED_JVM = ("-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-Xshare:auto",
                   "-XX:-UsePerfData", "-XX:+UnlockDiagnosticVMOptions",
                   "-XX:-BytecodeVerificationRemote")


def _status(pid):
    """(state, parent) of a process, or None."""
    try:
        text = Path(f"/proc/{pid}/stat").read_text(encoding="utf-8", errors="replace")
    except OSError:
        return None
    fields = text.rpartition(")")[2].split()
    return fields[0], int(fields[1])


def zombie(pid):
    status = _status(pid)
    return status is not None and status[0] == "Z"


def alive(pid):
    status = _status(pid)
    return status is not None and status[0] not in "ZX"


def running(stack, name):
    """The pid of server `name`, or None if it does not run."""
    try:
        pid = int(stack.pid_file(name).read_text())
        command = Path(f"/proc/{pid}/cmdline").read_bytes()
    except (OSError, ValueError):
        return None
    ours = any(os.fsencode(path) + b"/" in command for path in (stack.directory, stack.home))
    return pid if alive(pid) and ours else None


def start(stack, name, command, *, user=None, environment=None, folder=None):
    """Starts a server in the background and writes its pid file."""
    identity = {}
    if user is not None and user.uid != os.geteuid():
        identity = {"user": user.uid, "group": user.gid, "extra_groups": []}
    with open(stack.log(name), "ab") as log:
        process = subprocess.Popen(
            [str(word) for word in command],
            stdin=subprocess.DEVNULL, stdout=log, stderr=log, start_new_session=True,
            cwd=folder or stack.home, env=environment, **identity,
        )
    part = stack.pid_file(name).with_suffix(".part")
    part.write_text(f"{process.pid}\n", encoding="ascii")
    part.replace(stack.pid_file(name))
    return process


def descendants(pid):
    """All processes below `pid`."""
    parents = {}
    for entry in os.listdir("/proc"):
        if entry.isdigit() and (status := _status(entry)):
            parents.setdefault(status[1], []).append(int(entry))
    found, queue = [], [pid]
    while queue:
        children = parents.get(queue.pop(), [])
        found += children
        queue += children
    return found


def find_by_arguments(program, *arguments):
    """The processes of a program whose first arguments are exactly these."""
    wanted, found = [os.fsencode(word) for word in (program, *arguments)], []
    for entry in filter(str.isdigit, os.listdir("/proc")):
        try:
            path, *rest = Path(f"/proc/{entry}/cmdline").read_bytes().split(b"\0")
        except OSError:
            continue
        if [os.path.basename(path), *rest[:len(arguments)]] == wanted:
            found.append(int(entry))
    return found


def _signal(pid, number):
    try:
        os.kill(pid, number)
    except ProcessLookupError:
        pass


def gone(pids, deadline_s):
    """Waits until none of `pids` is alive; whether that came to be in time."""
    end = time.monotonic() + deadline_s
    while any(alive(pid) for pid in pids):
        if time.monotonic() > end:
            return False
        time.sleep(POLL_S)
    return True


def freeze(pid: int) -> list[int]:
    """Stops a process and then all below it. Returns them when none of them runs."""
    def halt(pids: list[int]) -> list[int]:
        for each in pids:
            _signal(each, signal.SIGSTOP)
        for each in pids:
            while (status := _status(each)) and status[0] not in "TtZX":
                time.sleep(POLL_S)
        return pids

    return halt([pid]) + halt(descendants(pid))


def thaw(pids: list[int]) -> None:
    for pid in pids:
        _signal(pid, signal.SIGCONT)


def end_tree(pid, number=signal.SIGKILL):
    """Kills a process with all below it at once. Another signal first gets time to end them."""
    if number != signal.SIGKILL:
        pids = [pid, *descendants(pid)]
        _signal(pid, number)
        if gone(pids, 10):
            return
    _signal(pid, signal.SIGSTOP)  # It must start no more children.
    pids = [pid, *descendants(pid)]
    for each in pids:
        _signal(each, signal.SIGKILL)
    if not gone(pids, 30):
        raise Failure(f"process {pid} does not die")


def kill(stack, name):
    """Ends the whole server as a crash does."""
    pid = running(stack, name)
    if pid is not None:
        end_tree(pid)
    stack.pid_file(name).unlink(missing_ok=True)


def stop(stack, name, number, deadline_s):
    """A clean stop by the server's own signal; what does not heed it in time is killed."""
    pid = running(stack, name)
    if pid is None:
        stack.pid_file(name).unlink(missing_ok=True)
        return True
    pids = [pid, *descendants(pid)]
    _signal(pid, number)
    clean = gone(pids, deadline_s)
    if not clean:
        kill(stack, name)
    stack.pid_file(name).unlink(missing_ok=True)
    return clean


def wait_for(what, find, deadline_s):
    """Returns the first true result of `find`, which may be a request to a busy server."""
    end = time.monotonic() + deadline_s
    while not (found := find()):
        if time.monotonic() > end:
            raise Failure(f"waited {deadline_s} s in vain for {what}")
        time.sleep(REQUEST_POLL_S)
    return found


def wait_until_ready(stack, name, process, ready, deadline_s):
    """Waits until `ready()`; shows the end of the log where the server ends or the time is over."""
    end = time.monotonic() + deadline_s
    while not ready():
        if process.poll() is not None:
            raise Failure(f"{name} ended with status {process.returncode}\n{tail(stack, name)}")
        if time.monotonic() > end:
            raise Failure(f"{name} is not ready after {deadline_s} s\n{tail(stack, name)}")
        time.sleep(POLL_S)


def tail(stack, name, lines=15):
    text = stack.log(name).read_text(encoding="utf-8", errors="replace").splitlines()
    return "\n".join([f"the end of {stack.log(name)}:", *text[-lines:]])
