"""Finds or installs a PostgreSQL client program, which the servers' binaries do not include.

    python3 -m stack.clients pg_dump|pgbench

Prints the program's major version and its path. It prefers a version that is as new as the default
servers: an installed one, or conda-forge's if micromamba is available. Otherwise it takes the
distribution's, and the caller must use servers of that version.
"""

import re
import shutil
import subprocess
import sys
from pathlib import Path

from . import binaries, layout, packages
from .report import Failure, say


def _major(program: Path) -> int:
    result = subprocess.run([program, "--version"], capture_output=True, text=True, check=False)
    number = re.search(r"\d+", result.stdout)
    return int(number[0]) if number else 0


def _newest(name: str, cached: Path) -> tuple[int, Path]:
    paths = [cached / "bin" / name, *Path("/usr/lib/postgresql").glob(f"*/bin/{name}")]
    if found := shutil.which(name):
        paths.append(Path(found))
    return max(((_major(path), path) for path in paths if path.exists()), default=(0, cached))


def find(name: str) -> tuple[int, Path]:
    """The major version and path of the newest available program."""
    wanted = binaries.DEFAULT_POSTGRES
    cached = layout.cache() / f"postgres-clients-{wanted}"
    with layout.held(layout.cache() / "lock"):
        if _newest(name, cached)[0] < wanted and shutil.which("micromamba"):
            say(f"fetching {cached.name}")
            shutil.rmtree(cached, ignore_errors=True)
            create = ["micromamba", "create", "-q", "-y", "-p", str(cached), "-c", "conda-forge"]
            subprocess.run([*create, f"postgresql={wanted}"], stdout=sys.stderr, check=False)
        if _newest(name, cached)[0] == 0:
            packages.require([packages.Package("postgresql-client", f"it has {name}", name)])
        major, path = _newest(name, cached)
    if major < min(binaries.POSTGRES):
        raise Failure(f"{name} {min(binaries.POSTGRES)} or newer is needed: install PostgreSQL")
    return major, path


if __name__ == "__main__":
    try:
        print(*find(sys.argv[1]))
    except Failure as failure:
        sys.exit(f"stack: {failure}")
