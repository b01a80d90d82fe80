"""Replaces a PostgreSQL server of a stack with a copy of itself, at the same address.

    python3 -m stack.replacement promote DIRECTORY NAME
    python3 -m stack.replacement upgrade DIRECTORY NAME MAJOR

`promote` takes a base backup, starts it as a standby and promotes it. `upgrade` runs pg_upgrade.
"""

import os
import shutil
import subprocess
import sys
from pathlib import Path

from . import clients, control, layout, postgres
from .report import Failure

KEPT_FILES = ("postgresql.conf", "pg_hba.conf", "ca.crt", "server.crt", "server.key")


def _run(stack: layout.Stack, program: Path, *arguments: object) -> None:
    """Runs a program as the owner of the servers' files."""
    user = postgres.system_user()
    is_other = user.uid != os.geteuid()
    result = subprocess.run(
        [str(word) for word in (program, *arguments)], cwd=_workspace(stack),
        env={"PATH": os.defpath, "LC_ALL": "C.UTF-8"}, user=user.uid if is_other else None,
        group=user.gid if is_other else None, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
        text=True, check=False)
    if result.returncode != 0:
        logs = sorted(_workspace(stack).glob("**/pg_upgrade_dump_*.log"))
        errors = [line for log in logs for line in log.read_text().splitlines() if "ERROR" in line]
        raise Failure("\n".join([f"{program.name} failed:", result.stdout[-2000:], *errors]))


def _workspace(stack: layout.Stack) -> Path:
    folder: Path = stack.home / "replacement"
    folder.mkdir(exist_ok=True)
    os.chown(folder, *postgres.system_user())
    return folder


def _start_copy(stack: layout.Stack, name: str, copy: Path) -> None:
    shutil.rmtree(stack.home / name)
    copy.rename(stack.home / name)
    control.one(stack, "start", name)


def promote(stack: layout.Stack, name: str) -> None:
    programs = clients.installation(stack.versions[name])[1]
    url, copy = postgres.url(stack, name), _workspace(stack) / name
    _run(stack, programs / "pg_basebackup", "--dbname", url, "--pgdata", copy, "--no-sync",
         "--checkpoint=fast")
    (copy / "standby.signal").touch()
    control.one(stack, "kill", name)
    _start_copy(stack, name, copy)
    _run(stack, programs / "pg_ctl", "promote", "--wait", "--pgdata", stack.home / name)


def upgrade(stack: layout.Stack, name: str, major: int) -> None:
    old_programs = clients.installation(stack.versions[name])[1]
    programs = clients.installation(major)[1]
    data, copy = stack.home / name, _workspace(stack) / name
    control.one(stack, "stop", name)
    # Checksums are on by default from 18, and both clusters must agree.
    checksums = ["--no-data-checksums"] if stack.versions[name] < 18 <= major else []
    _run(stack, programs / "initdb", "--pgdata", copy, "--username", postgres.SUPERUSER,
         "--encoding=UTF8", "--locale=C.UTF-8", "--no-sync", *checksums)
    _run(stack, Path("/bin/cp"), "-p", *(data / file for file in KEPT_FILES), copy)
    _run(stack, programs / "pg_upgrade", "--old-bindir", old_programs, "--old-datadir", data,
         "--new-datadir", copy, "--username", postgres.SUPERUSER, "--link", "--no-sync")
    stack.versions[name] = major
    stack.save()
    _start_copy(stack, name, copy)


if __name__ == "__main__":
    try:
        found = layout.Stack(sys.argv[2]).load()
        if sys.argv[1] == "promote":
            promote(found, sys.argv[3])
        else:
            upgrade(found, sys.argv[3], int(sys.argv[4]))
    except Failure as failure:
        sys.exit(f"stack: {failure}")
