"""A PostgreSQL primary and its plain standby, as a service for one test.

    python3 -m stack.standby DIRECTORY

The standby streams as soon as the primary has the physical slot "standby".
"""

import contextlib
import os
import signal
import subprocess
import sys

from . import certificates, layout, ports, postgres, processes, service

NAMES = ("primary", "standby")
MAJOR = 18


def _start(stack: layout.Stack) -> None:
    stack.make_home(postgres.system_user().uid)
    certificates.make(stack)
    postgres.start(stack, "primary")
    processes.stop(stack, "primary", postgres.CLEAN_STOP, postgres.STOP_S)
    data = stack.home / "standby"
    subprocess.run(["cp", "--archive", "--sparse=always", stack.home / "primary", data], check=True)
    settings = {
        "port": stack.ports["standby"],
        "primary_conninfo": postgres.url(stack, "primary"),
        "primary_slot_name": "standby",
        "hot_standby_feedback": "on",
        "wal_retrieve_retry_interval": "100ms",
    }
    with open(data / "postgresql.conf", "a", encoding="utf-8") as file:
        file.writelines(f"{key} = '{value}'\n" for key, value in settings.items())
    signal_file = data / "standby.signal"
    signal_file.touch()
    os.chown(signal_file, *postgres.system_user())
    for name in NAMES:
        postgres.start(stack, name)


def main(directory: str) -> None:
    stack = layout.Stack(directory)
    stack.versions = dict.fromkeys(NAMES, MAJOR)
    ports.choose(stack, NAMES)

    def freeze_primary() -> None:
        """The kernel keeps accepting connections and acknowledging packets."""
        postmaster = processes.running(stack, "primary")
        os.kill(postmaster, signal.SIGSTOP)
        for pid in processes.descendants(postmaster):
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGSTOP)

    try:
        _start(stack)
        service.serve({name: postgres.url(stack, name) for name in NAMES}, freeze_primary)
    finally:
        for name in NAMES:
            processes.kill(stack, name)
        ports.release(stack)


if __name__ == "__main__":
    main(sys.argv[1])
