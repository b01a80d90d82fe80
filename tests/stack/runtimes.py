"""Finds or installs Java and Node.js, of which Debian's default versions are too old.

    python3 -m stack.runtimes java|node

Prints the runtime's `bin` folder. The runtime on PATH is used if it is new enough. Otherwise it
comes from conda-forge. The demo must work without micromamba, so Java then comes from Adoptium.
"""

import re
import shutil
import subprocess
import sys
from functools import cache
from pathlib import Path

from . import binaries, conda
from .report import Failure

JAVA = 25
NODE = 26


def read_major(program: Path) -> int:
    """The major version that `program --version` prints, or 0."""
    result = subprocess.run([program, "--version"], stdin=subprocess.DEVNULL, capture_output=True,
                            text=True, check=False)
    number = re.search(r"\d+", result.stdout)
    return int(number[0]) if number else 0


def _find_on_path(name: str, companion: str, major: int) -> Path | None:
    if found := shutil.which(name):
        folder = Path(found).parent
        if (folder / companion).exists() and read_major(folder / name) >= major:
            return folder
    return None


@cache
def find_java() -> Path:
    """The folder that has `java` and `javac`."""
    if folder := _find_on_path("java", "javac", JAVA):
        return folder
    try:
        if shutil.which("micromamba"):
            return conda.install(f"java-{JAVA}", f"openjdk={JAVA}")
        return binaries.temurin(JAVA) / "bin"
    except Failure as failure:
        raise Failure(
            f"missing: a JDK of Java {JAVA} or later (Kafka and the Schema Registry run on it)\n"
            f"Install openjdk-{JAVA}-jdk-headless (Debian 13) or https://adoptium.net, and put "
            f"its java first on PATH. The automatic installation failed:\n{failure}") from None


@cache
def find_node() -> Path:
    """The folder that has `node` and `npm`. npm needs it on PATH."""
    if folder := _find_on_path("node", "npm", NODE):
        return folder
    if not shutil.which("micromamba"):
        raise Failure(f"missing: Node.js {NODE} or later, with npm\n"
                      "Put it (https://nodejs.org) first on PATH, or micromamba, which fetches it.")
    return conda.install(f"node-{NODE}", f"nodejs={NODE}")


if __name__ == "__main__":
    try:
        print({"java": find_java, "node": find_node}[sys.argv[1]]())
    except Failure as failure:
        sys.exit(f"stack: {failure}")
