"""Finds or installs a PostgreSQL client program, which the servers' binaries do not include.

    python3 -m stack.clients pg_dump|pgbench [MAJOR]

Prints the program's major version and its path. It prefers a version that is as new as the default
servers: an installed one, or conda-forge's if micromamba is available. Otherwise it takes the
distribution's, and the caller must use servers of that version. With MAJOR, the program is
part of a whole installation, of that version if possible.
"""

import shutil
import sys
from pathlib import Path

from . import binaries, conda, layout, packages, runtimes
from .report import Failure, say

DEBIAN = Path("/usr/lib/postgresql")


def _fetch(major: int) -> list[Path]:
    """The folder of conda-forge's build, or none if that is not available."""
    try:
        return [conda.install(f"postgres-clients-{major}", f"postgresql={major}").parent]
    except Failure as failure:
        say(str(failure))
        return []


def _newest(name: str, *folders: Path) -> tuple[int, Path]:
    paths = [*(one / "bin" / name for one in folders), *DEBIAN.glob(f"*/bin/{name}")]
    if found := shutil.which(name):
        paths.append(Path(found))
    return max(((runtimes.read_major(path), path) for path in paths if path.exists()),
               default=(0, Path(name)))


def find(name: str) -> tuple[int, Path]:
    """The major version and path of the newest available program."""
    with layout.held(layout.cache() / "lock"):
        major, path = _newest(name)
        if major < binaries.DEFAULT_POSTGRES:
            major, path = _newest(name, *_fetch(binaries.DEFAULT_POSTGRES))
        if major == 0:
            packages.require([packages.Package("postgresql-client", f"it has {name}", name)])
            major, path = _newest(name)
    if major < min(binaries.POSTGRES):
        raise Failure(f"{name} {min(binaries.POSTGRES)} or newer is needed: install PostgreSQL")
    return major, path


def installation(major: int) -> tuple[int, Path]:
    """The version and the `bin` folder of a whole installation, of `major` if possible."""
    with layout.held(layout.cache() / "lock"):
        if (DEBIAN / f"{major}/bin/pg_upgrade").exists():
            return major, DEBIAN / f"{major}/bin"
        if fetched := _fetch(major):
            return major, fetched[0] / "bin"
        if _newest("pg_upgrade")[0] == 0:
            packages.require([packages.Package("postgresql", "it has pg_upgrade", "pg_upgrade")])
        major, path = _newest("pg_upgrade")
    return major, path.parent


if __name__ == "__main__":
    try:
        if len(sys.argv) > 2:
            version, programs = installation(int(sys.argv[2]))
            print(version, programs / sys.argv[1])
        else:
            print(*find(sys.argv[1]))
    except Failure as failure:
        sys.exit(f"stack: {failure}")
