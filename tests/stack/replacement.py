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

from . import clients, layout, postgres, processes
from .report import Failure

KEPT_FILES = ("postgresql.conf", "pg_hba.conf", "ca.crt", "server.crt", "server.key")

# The latest minor releases keep a column's version among its options, and the server of an older
# installation refuses that in a dump. This pg_dump blanks it out, so the archive keeps its offsets.
FILTERING_PG_DUMP = r"""#!/bin/sh
"{program}" "$@" || exit
for word; do case $word in --file=*) perl -0777 -pi -e \
    's/^ALTER .* SET \(pg_attver=\d+\);|, pg_attver=\d+|pg_attver=\d+, /" " x length $&/gme' \
    "${{word#--file=}}" ;; esac; done
"""


def run_as_owner(stack: layout.Stack, program: Path, *arguments: object, **variables: str) -> str:
    """Runs a program as the owner of the servers' files, and returns its output."""
    user = postgres.system_user()
    is_other = user.uid != os.geteuid()
    result = subprocess.run(
        [str(word) for word in (program, *arguments)], cwd=_workspace(stack),
        env={"PATH": os.defpath, "LC_ALL": "C.UTF-8", **variables},
        user=user.uid if is_other else None, group=user.gid if is_other else None,
        stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True,
        check=False)
    if result.returncode != 0:
        logs = sorted(_workspace(stack).glob("**/pg_upgrade_dump_*.log"))
        errors = [line for log in logs for line in log.read_text().splitlines() if "ERROR" in line]
        raise Failure("\n".join([f"{program.name} failed:", result.stdout[-2000:], *errors]))
    return result.stdout


def _workspace(stack: layout.Stack) -> Path:
    folder: Path = stack.home / "replacement"
    folder.mkdir(exist_ok=True)
    os.chown(folder, *postgres.system_user())
    return folder


def locate_copy(stack: layout.Stack, name: str) -> Path:
    """The place where the next data directory of a server is prepared."""
    return _workspace(stack) / name


def start_copy(stack: layout.Stack, name: str) -> None:
    """Starts a stopped server on its prepared data directory."""
    shutil.rmtree(stack.home / name, ignore_errors=True)
    locate_copy(stack, name).rename(stack.home / name)
    postgres.start(stack, name)


def take_base_backup(stack: layout.Stack, program: Path, source: str, name: str) -> Path:
    """Prepares a data directory for server `name` from the running server `source`."""
    copy = locate_copy(stack, name)
    run_as_owner(stack, program, "--dbname", postgres.url(stack, source), "--pgdata", copy,
                 "--no-sync", "--checkpoint=fast")
    return copy


def promote(stack: layout.Stack, name: str) -> None:
    programs = clients.installation(stack.versions[name])[1]
    copy = take_base_backup(stack, programs / "pg_basebackup", name, name)
    (copy / "standby.signal").touch()
    processes.kill(stack, name)
    start_copy(stack, name)
    run_as_owner(stack, programs / "pg_ctl", "promote", "--wait", "--pgdata", stack.home / name)


def keep_configuration(stack: layout.Stack, name: str) -> None:
    """Gives the prepared data directory the settings and certificates of the present one."""
    kept = (stack.home / name / file for file in KEPT_FILES)
    run_as_owner(stack, Path("/bin/cp"), "-p", *kept, locate_copy(stack, name))


def _link_programs(stack: layout.Stack, programs: Path) -> Path:
    """A folder with the programs, in which pg_dump is `FILTERING_PG_DUMP`."""
    folder = _workspace(stack) / "bin"
    shutil.rmtree(folder, ignore_errors=True)
    folder.mkdir()
    for program in programs.iterdir():
        if program.name != "pg_dump":
            (folder / program.name).symlink_to(program)
    (folder / "pg_dump").write_text(FILTERING_PG_DUMP.format(program=programs / "pg_dump"))
    (folder / "pg_dump").chmod(0o755)
    return folder


def run_pg_upgrade(stack: layout.Stack, name: str, major: int) -> None:
    """Stops the server, and prepares an upgraded data directory."""
    old_programs = clients.installation(stack.versions[name])[1]
    programs = clients.installation(major)[1]
    data, copy = stack.home / name, locate_copy(stack, name)
    processes.stop(stack, name, postgres.CLEAN_STOP, postgres.STOP_S)
    # Checksums are on by default from 18, and both clusters must agree.
    checksums = ["--no-data-checksums"] if stack.versions[name] < 18 <= major else []
    run_as_owner(stack, programs / "initdb", "--pgdata", copy, "--username", postgres.SUPERUSER,
                 "--encoding=UTF8", "--locale=C.UTF-8", "--no-sync", *checksums)
    keep_configuration(stack, name)
    run_as_owner(stack, programs / "pg_upgrade", "--old-bindir", old_programs, "--old-datadir",
                 data, "--new-datadir", copy, "--username", postgres.SUPERUSER, "--link",
                 "--no-sync", "--new-bindir", _link_programs(stack, programs))


def upgrade(stack: layout.Stack, name: str, major: int) -> None:
    run_pg_upgrade(stack, name, major)
    stack.versions[name] = major
    stack.save()
    start_copy(stack, name)


if __name__ == "__main__":
    try:
        found = layout.Stack(sys.argv[2]).load()
        if sys.argv[1] == "promote":
            promote(found, sys.argv[3])
        else:
            upgrade(found, sys.argv[3], int(sys.argv[4]))
    except Failure as failure:
        sys.exit(f"stack: {failure}")
