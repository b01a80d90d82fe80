"""The production site for one test, through the protocol of `service`.

    python3 -m stack.site DIRECTORY

It is the stack of `bin/stack up --site`, and ends with the test.
"""

import signal
import sys

from . import control, kafka, patroni, postgres, prometheus, registry, service
from .layout import Stack


def main() -> None:
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    stack = Stack(sys.argv[1])

    def act(action: str, name: str) -> None:
        control.one(stack, action, name)

    def change_primary(action: str, side: str) -> str:
        return str(control.change_primary(stack, action, side))

    def find_standby(side: str) -> tuple[str, str]:
        node = patroni.find_standby(stack, side)
        return node, postgres.url(stack, node)

    try:
        control.up_site(stack)
        service.serve({
            **{side: patroni.url(stack, side) for side in patroni.SIDES},
            "haproxy": postgres.url(stack, "haproxy"),
            "kafka": kafka.address(stack),
            "registry": registry.url(stack),
            "prometheus": prometheus.url(stack),
            "metrics": prometheus.target(stack),
        }, act, change_primary, find_standby)
    finally:
        signal.signal(signal.SIGTERM, signal.SIG_IGN)
        control.down(stack, remove=True)


if __name__ == "__main__":
    main()
