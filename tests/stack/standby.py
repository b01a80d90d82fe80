"""A PostgreSQL primary and its plain standby, as a service for one test.

    python3 -m stack.standby DIRECTORY

The standby streams as soon as the primary has the physical slot "standby".
"""

import os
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
    postgres.copy_cluster(stack.home / "primary", data)
    settings = {
        "port": stack.ports["standby"],
        "primary_conninfo": postgres.url(stack, "primary"),
        "primary_slot_name": "standby",
        "hot_standby_feedback": "on",
        "wal_retrieve_retry_interval": "100ms",
    }
    postgres.append_settings(data, settings)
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
        processes.freeze(processes.running(stack, "primary"))

    try:
        _start(stack)
        service.serve({name: postgres.url(stack, name) for name in NAMES}, freeze_primary)
    finally:
        for name in NAMES:
            processes.kill(stack, name)
        ports.release(stack)


if __name__ == "__main__":
    main(sys.argv[1])
