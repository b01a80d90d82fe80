"""Flink SQL in one JVM, for one test. `FlinkSql.java` has its commands.

    python3 -m stack.flink DIRECTORY
"""

import os
import sys
from pathlib import Path

from . import binaries, processes, runtimes


def main() -> None:
    folder = binaries.flink()
    java = str(runtimes.find_java() / "java")
    os.execv(java, [
        java, "-Xmx768m", *processes.SHORT_LIVED_JVM, "-Duser.timezone=UTC",
        f"-Djava.io.tmpdir={sys.argv[1]}", "-cp", f"{folder}/libs/*",
        str(Path(__file__).with_name("FlinkSql.java")),
    ])


if __name__ == "__main__":
    main()
