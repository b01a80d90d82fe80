"""A small publisher with its clones and standbys, as a service for one test.

    python3 -m stack.cluster DIRECTORY MAJOR

Only the publisher runs at first. The other names have their ports already. This module handles
files and processes, and the caller runs the SQL: it creates slots, and promotes.
"""

import functools
import os
import shutil
import signal
import sys
from pathlib import Path

from . import certificates, clients, layout, ports, postgres, processes, replacement, service

NAMES = ("publisher", "clone", "standby", "second", "third")
IMMEDIATE_STOP_S = 5

SETTINGS = {
    "max_connections": 100,
    "max_wal_senders": 20,
    "shared_buffers": "32MB",
    "wal_keep_size": "64MB",
    "wal_retrieve_retry_interval": "100ms",
    "wal_receiver_status_interval": "1s",
}
PHYSICAL_REPLICATION = "host replication +auth_trust 127.0.0.1/32 trust\n"


@functools.cache
def _find_pg_basebackup() -> Path:
    """The newest version also copies older servers."""
    return clients.find("pg_basebackup")[1]


class ServerGroup:
    """The servers of one test. The public methods are the commands of the service."""

    def __init__(self, directory: str, major: int) -> None:
        self.stack = layout.Stack(directory)
        self.stack.versions = dict.fromkeys(NAMES, major)
        ports.choose(self.stack, NAMES)

    def start_publisher(self) -> None:
        self.stack.make_home(postgres.system_user().uid)
        certificates.make(self.stack)
        postgres.create(self.stack, "publisher")
        data = self.stack.home / "publisher"
        postgres.append_settings(data, SETTINGS)
        (data / "pg_hba.conf").write_text(PHYSICAL_REPLICATION + postgres.HBA, encoding="ascii")
        self.start("publisher")

    def start(self, name: str) -> None:
        if processes.running(self.stack, name) is None:
            postgres.start(self.stack, name)

    def stop(self, name: str) -> None:
        processes.stop(self.stack, name, postgres.CLEAN_STOP, postgres.STOP_S)

    def kill(self, name: str) -> None:
        processes.kill(self.stack, name)

    def discard(self, name: str) -> None:
        """Unlike a kill, an immediate shutdown frees the server's shared memory."""
        processes.stop(self.stack, name, signal.SIGQUIT, IMMEDIATE_STOP_S)

    def restore_base_backup(self, name: str, source: str) -> None:
        self._take_base_backup(name, source)
        self._start_clone(name, source, {})

    def restore_disk_snapshot(self, name: str, source: str) -> None:
        """The files are those that a crash of the source would leave, with its slots."""
        copy = replacement.locate_copy(self.stack, name)
        frozen = processes.freeze(processes.running(self.stack, source))
        try:
            postgres.copy_cluster(self.stack.home / source, copy)
        finally:
            processes.thaw(frozen)
        (copy / "postmaster.pid").unlink()
        self._start_clone(name, source, {})

    def follow(self, name: str, source: str, has_slot: bool, has_feedback: bool) -> None:
        signal_file = self._take_base_backup(name, source) / "standby.signal"
        signal_file.touch()
        os.chown(signal_file, *postgres.system_user())
        self._start_clone(name, source, {
            "primary_conninfo": postgres.url(self.stack, source),
            "primary_slot_name": name if has_slot else "",
            "hot_standby_feedback": has_feedback,
        })

    def upgrade(self, name: str, major: int) -> None:
        replacement.run_pg_upgrade(self.stack, name, major)
        self.adopt_upgrade(name, major)

    def run_upgrade_script(self, name: str, major: int, script: str) -> str:
        programs = clients.installation(major)[1]
        return replacement.run_as_owner(
            self.stack, Path("/bin/bash"), "-e", "-o", "pipefail", "-c", script,
            PATH=f"{programs}:{os.defpath}", PGUSER=postgres.SUPERUSER, NEW_BIN=str(programs),
            OLD_BIN=str(clients.installation(self.stack.versions[name])[1]),
            OLD_DATA=str(self.stack.home / name),
            NEW_DATA=str(replacement.locate_copy(self.stack, name)))

    def adopt_upgrade(self, name: str, major: int) -> None:
        replacement.keep_configuration(self.stack, name)
        if major >= 18:
            # Before 18, max_replication_slots is the limit.
            origins = {"max_active_replication_origins": postgres.SETTINGS["max_replication_slots"]}
            postgres.append_settings(replacement.locate_copy(self.stack, name), origins)
        self.stack.versions[name] = major
        replacement.start_copy(self.stack, name)

    def _take_base_backup(self, name: str, source: str) -> Path:
        return replacement.take_base_backup(self.stack, _find_pg_basebackup(), source, name)

    def _start_clone(self, name: str, source: str, settings: dict[str, object]) -> None:
        own = {"port": self.stack.ports[name], "cluster_name": name, **settings}
        postgres.append_settings(replacement.locate_copy(self.stack, name), own)
        self.discard(name)
        self.stack.versions[name] = self.stack.versions[source]
        replacement.start_copy(self.stack, name)


def main(directory: str, major: str) -> None:
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    group = ServerGroup(directory, int(major))
    try:
        group.start_publisher()
        urls = {name: postgres.url(group.stack, name) for name in NAMES}
        service.serve(
            {"home": str(group.stack.home), **urls}, group.start, group.stop, group.kill,
            group.restore_base_backup, group.restore_disk_snapshot, group.follow, group.upgrade,
            group.run_upgrade_script, group.adopt_upgrade)
    finally:
        for name in reversed(NAMES):
            group.discard(name)
        ports.release(group.stack)
        shutil.rmtree(group.stack.home, ignore_errors=True)


if __name__ == "__main__":
    main(*sys.argv[1:])
