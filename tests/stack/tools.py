"""Runs Python in a virtual environment that has the pinned test and lint packages.

    python3 -m stack.tools ENVIRONMENT ARGUMENT...

Each environment is created on first use, by default in the Cargo target folder.
"""

import fcntl
import os
import subprocess
import sys
from pathlib import Path
from typing import NoReturn

ROOT = Path(__file__).resolve().parents[2]
ENVIRONMENTS = {
    "avro": ["fastavro==1.17.0"],
    # The Kafka engine of 26.12.0 feeds no view, and this release has no build for Python 3.15.
    "clickhouse": ["chdb-core==26.11.1"],
    "django": ["django==6.1.4", "wagtail==8.1.1", "psycopg[binary]==3.3.11"],
    "kafka": ["confluent-kafka[avro]==2.17.0"],
    "lint": ["ruff==0.17.9", "mypy==2.5.0"],
    "patroni": ["patroni[etcd3]==4.1.6", "psycopg[binary]==3.3.11"],
    "sqlalchemy": ["sqlalchemy==2.1.11", "psycopg[binary]==3.3.11"],
}


def prepare(name: str, parent: Path, base_python: str = sys.executable) -> Path:
    """Returns the Python of the named environment in `parent`."""
    folder = parent / name
    folder.parent.mkdir(parents=True, exist_ok=True)
    python = str(folder / "bin" / "python")
    packages = ENVIRONMENTS[name]
    installed = folder / ",".join(packages)
    # Tests run concurrently: the first creates the environment and the others wait.
    with folder.with_suffix(".lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not installed.exists():
            for command in (
                [base_python, "-m", "venv", "--clear", str(folder)],
                [python, "-m", "pip", "install", "--quiet", *packages],
            ):
                subprocess.run(command, check=True, stdin=subprocess.DEVNULL, stdout=sys.stderr)
            installed.touch()
    return Path(python)


def execute(name: str, arguments: list[str]) -> NoReturn:
    """Replaces this process with the Python of the named environment."""
    python = prepare(name, ROOT / (os.environ.get("CARGO_TARGET_DIR") or "target") / "python")
    os.execv(python, [str(python), *arguments])


if __name__ == "__main__":
    execute(sys.argv[1], sys.argv[2:])
