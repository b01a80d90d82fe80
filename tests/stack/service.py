"""The control loop of a server that lives for one test.

The server prints its addresses as one JSON line. It then reads commands as JSON arrays from
standard input, answers each with one JSON line, and ends when standard input closes.
"""

import json
import sys
from collections.abc import Callable


def serve(addresses: dict[str, str], *commands: Callable[..., object]) -> None:
    by_name = {command.__name__: command for command in commands}
    print(json.dumps(addresses), flush=True)
    for line in sys.stdin:
        name, *arguments = json.loads(line)
        print(json.dumps(by_name[name](*arguments)), flush=True)
