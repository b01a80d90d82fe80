"""Rates a unit's sandbox, without a running systemd.

    python3 -m stack.systemd UNIT_FILE

Prints the exposure, from 0.0 to 10.0.
"""

import re
import subprocess
import sys

from . import layout, packages

ANALYZER = packages.Package("systemd", "it rates the units", "systemd-analyze")


def rate_unit(file: str) -> str:
    with layout.held(layout.cache() / "lock"):
        packages.require([ANALYZER])
    report = subprocess.check_output(["systemd-analyze", "security", "--offline=true", file],
                                     text=True)
    ratings: list[str] = re.findall(r"Overall exposure level for .*: (\d+\.\d)", report)
    return ratings[0]


if __name__ == "__main__":
    print(rate_unit(sys.argv[1]))
