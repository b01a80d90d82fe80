"""Installs programs from conda-forge with micromamba, on first use.

    python3 -m stack.conda NAME PACKAGE...

Prints the `bin` folder of the environment NAME. Only long tests and benchmarks may depend on it:
a machine without micromamba must still build, run the demo and pass the tests of CI.
"""

import shutil
import subprocess
import sys
from pathlib import Path

from . import layout
from .report import Failure, say


def install(name: str, *packages: str) -> Path:
    """Returns the `bin` folder of the environment `name`, which has `packages`."""
    folder: Path = layout.programs_home() / name
    # An environment cannot be renamed, so a file marks it as complete.
    installed = folder / f"installed {' '.join(packages)}"
    with layout.held(folder.with_name(f"{name}.lock")):
        if not installed.exists():
            if not shutil.which("micromamba"):
                raise Failure(f"missing: micromamba (it fetches {', '.join(packages)})\n"
                              "Install it and put it on PATH. The quick suite does not need it.")
            say(f"fetching {name}")
            shutil.rmtree(folder, ignore_errors=True)
            command = ["micromamba", "create", "-q", "-y", "-p", str(folder),
                       "--override-channels", "-c", "conda-forge", *packages]
            result = subprocess.run(command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE,
                                    stderr=subprocess.STDOUT, text=True, check=False)
            if result.returncode != 0:
                raise Failure(f"{' '.join(command)} failed:\n{result.stdout[-2000:]}")
            installed.touch()
    return folder / "bin"


if __name__ == "__main__":
    try:
        print(install(*sys.argv[1:]))
    except Failure as failure:
        sys.exit(f"stack: {failure}")
