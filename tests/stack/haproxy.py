"""HAProxy in front of the publisher's pair. It follows the primary, as Patroni's manual shows."""

import os
import signal

from . import patroni, postgres, processes
from .layout import Stack

STOP_S = 10
CLEAN_STOP = signal.SIGTERM

SETTINGS = """\
global
  maxconn 200
  nbthread 1
listen publisher
  mode tcp
  bind 127.0.0.1:{port}
  timeout client 30m
  timeout server 30m
  timeout connect 4s
  timeout check 10s
  option httpchk GET /primary
  default-server inter 1s fall 2 rise 1 on-marked-down shutdown-sessions
"""


def start(stack: Stack, name: str) -> None:
    """Starts the proxy and waits until it leads to a server."""
    servers = (f"  server {node} 127.0.0.1:{stack.ports[node]} "
               f"check port {stack.ports[f'{node}_api']}\n"
               for node in patroni.list_nodes("publisher"))
    settings = stack.home / "haproxy.cfg"
    settings.write_text(SETTINGS.format(port=stack.ports[name]) + "".join(servers), "ascii")
    patroni.find_primary(stack, "publisher")
    process = processes.start(stack, name, ["haproxy", "-db", "-f", settings],
                              environment={"PATH": f"{os.environ['PATH']}:/usr/sbin"})
    processes.wait_until_ready(stack, name, process, lambda: postgres.ready(stack.ports[name]),
                               patroni.READY_S)
