"""A single etcd member. It needs the ports `etcd` and `etcd_peer`, and `packages.ETCD`."""

import base64
import os
import signal

from . import processes, web
from .layout import Stack

READY_S = 60
STOP_S = 10
CLEAN_STOP = signal.SIGTERM


def url(stack: Stack) -> str:
    return f"http://127.0.0.1:{stack.ports['etcd']}"


def start(stack: Stack, name: str) -> None:
    """Starts the member and waits until it is healthy."""
    peer = f"http://127.0.0.1:{stack.ports['etcd_peer']}"
    command = ["etcd", f"--data-dir={stack.home / name}", "--unsafe-no-fsync",
               f"--listen-client-urls={url(stack)}", f"--advertise-client-urls={url(stack)}",
               f"--listen-peer-urls={peer}", f"--initial-advertise-peer-urls={peer}",
               f"--initial-cluster=default={peer}"]
    process = processes.start(stack, name, command, environment={"PATH": os.environ["PATH"]})
    processes.wait_until_ready(stack, name, process, lambda: is_ready(stack), READY_S)


def is_ready(stack: Stack) -> bool:
    return web.ask(f"{url(stack)}/health") is not None


def expire(stack: Stack, key: str) -> bool:
    """Ends the lease of `key` now, with all its keys. Returns whether the key is gone."""
    found = web.ask(f"{url(stack)}/v3/kv/range", {"key": base64.b64encode(key.encode()).decode()})
    return found is not None and all(
        web.ask(f"{url(stack)}/v3/lease/revoke", {"ID": entry["lease"]}) is not None
        for entry in found.get("kvs", ()))
