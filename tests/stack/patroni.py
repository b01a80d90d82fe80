"""A pair of PostgreSQL servers under Patroni, with synchronous replication.

A side is `publisher` or `subscriber`, and its nodes are `SIDE_a` and `SIDE_b`. The settings are
those of the manual's runbook. Patroni detaches PostgreSQL, so a node has two process trees.
"""

import json
import os
import shutil
import signal
from functools import cache
from pathlib import Path
from typing import Any

from . import binaries, clients, etcd, layout, postgres, processes, tools, web
from .layout import Stack
from .report import Failure

SIDES = ("publisher", "subscriber")
READY_S = 180
STOP_S = 60
CLEAN_STOP = signal.SIGTERM
# Slots are synchronized to standbys since this version.
OLDEST_POSTGRES = 17

# The lease is long, so that a busy machine causes no failover. `fail_over` does not wait for it.
TIMERS = {"ttl": 90, "retry_timeout": 40, "loop_wait": 2}
PARAMETERS = {
    "wal_level": "logical",
    "hot_standby_feedback": "on",
    "max_replication_slots": 20,
    "max_wal_senders": 20,
    "wal_log_hints": "on",
    "wal_keep_size": "512MB",
    "wal_retrieve_retry_interval": "1s",
    "shared_buffers": "32MB",
    "dynamic_shared_memory_type": "mmap",  # A killed server leaves nothing in /dev/shm.
    "jit": "off",
    "unix_socket_directories": "",
    "log_line_prefix": postgres.SETTINGS["log_line_prefix"],
}
HBA = ["host all postgres,replicator 127.0.0.1/32 trust",
       "host replication postgres,replicator 127.0.0.1/32 trust",
       "host all all 127.0.0.1/32 scram-sha-256"]


@cache
def find_programs() -> tuple[Path, Path]:
    """Returns Patroni's Python and PostgreSQL's `bin` folder. Installs them on first use."""
    major, programs = clients.installation(binaries.DEFAULT_POSTGRES)
    if major < OLDEST_POSTGRES:
        raise Failure(f"missing: a whole PostgreSQL {binaries.DEFAULT_POSTGRES}, or micromamba, "
                      "which fetches it")
    # The servers' user may be unable to run the caller's Python.
    python = shutil.which("python3", path=os.defpath) or "python3"
    return tools.prepare("patroni", layout.programs_home(), python), programs


def list_nodes(side: str) -> tuple[str, str]:
    return f"{side}_a", f"{side}_b"


def url(stack: Stack, side: str) -> str:
    hosts = ",".join(f"127.0.0.1:{stack.ports[node]}" for node in list_nodes(side))
    return f"postgres://{postgres.SUPERUSER}@{hosts}/postgres?target_session_attrs=read-write"


def _other(node: str) -> str:
    return next(other for other in list_nodes(node[:-2]) if other != node)


def _api(stack: Stack, node: str) -> str:
    return f"http://127.0.0.1:{stack.ports[f'{node}_api']}"


def _data(stack: Stack, node: str) -> Path:
    return Path(stack.home, node, "data")


def _describe_node(stack: Stack, node: str) -> dict[str, Any]:
    side, addresses = node[:-2], ("listen", "connect_address")
    shared, own = dict(PARAMETERS), {}
    if side == "publisher":
        shared["sync_replication_slots"] = "on"
        own["synchronized_standby_slots"] = _other(node)
    return {
        "scope": side,
        "name": node,
        "etcd3": {"host": f"127.0.0.1:{stack.ports['etcd']}"},
        "restapi": dict.fromkeys(addresses, f"127.0.0.1:{stack.ports[f'{node}_api']}"),
        "watchdog": {"mode": "off"},
        "bootstrap": {
            "dcs": {**TIMERS, "synchronous_mode": True,
                    "postgresql": {"use_pg_rewind": True, "parameters": shared}},
            "initdb": [{"encoding": "UTF8"}, {"locale": "C.UTF-8"}, "no-sync"],
        },
        "postgresql": {
            **dict.fromkeys(addresses, f"127.0.0.1:{stack.ports[node]}"),
            "bin_dir": str(find_programs()[1]),
            "data_dir": str(_data(stack, node)),
            "pgpass": str(stack.home / node / "pgpass"),
            "authentication": {"superuser": {"username": postgres.SUPERUSER},
                               "replication": {"username": "replicator"}},
            "basebackup": [{"checkpoint": "fast"}, "no-sync"],
            "parameters": own,
            "pg_hba": HBA,
        },
    }


def start(stack: Stack, node: str) -> None:
    """Starts a node and waits until its PostgreSQL runs, in either role."""
    user, folder = postgres.system_user(), stack.home / node
    folder.mkdir(exist_ok=True)
    os.chown(folder, user.uid, user.gid)
    settings = folder / "patroni.yaml"
    settings.write_text(json.dumps(_describe_node(stack, node), indent=2), encoding="utf-8")
    postgres.forget_zombie(_data(stack, node) / "postmaster.pid")
    processes.wait_for("etcd", lambda: etcd.is_ready(stack), READY_S)
    environment = {"PATH": os.defpath, "LC_ALL": "C.UTF-8", "TZ": "UTC", "HOME": str(folder)}
    process = processes.start(stack, node, [find_programs()[0], "-m", "patroni", settings],
                              user=user, environment=environment)
    processes.wait_for(node, lambda: process.poll() is not None or _is(stack, node, "health"),
                       READY_S)
    if process.returncode is not None:
        raise Failure(f"{node} ended\n{processes.tail(stack, node)}")


def kill(stack: Stack, node: str, number: int = signal.SIGKILL) -> None:
    """Kills Patroni, and sends PostgreSQL the signal. With SIGQUIT it frees its shared memory."""
    processes.kill(stack, node)
    # postmaster.pid would miss a server that has only just been started.
    for pid in processes.find_by_arguments("postgres", "-D", _data(stack, node)):
        processes.end_tree(pid, number)


def _is(stack: Stack, node: str, check: str) -> bool:
    return web.ask(f"{_api(stack, node)}/{check}") is not None


def find_primary(stack: Stack, side: str) -> str:
    def find() -> str | None:
        return next((node for node in list_nodes(side) if _is(stack, node, "primary")), None)

    return str(processes.wait_for(f"a primary of the {side}", find, READY_S))


def find_standby(stack: Stack, side: str) -> str:
    """Waits until the standby is synchronous, and so may be promoted."""
    def find() -> str | None:
        standby = _other(primary := find_primary(stack, side))
        senders = (web.ask(f"{_api(stack, primary)}/patroni") or {}).get("replication", ())
        is_waited_for = any((one["application_name"], one["sync_state"]) == (standby, "sync")
                            for one in senders)
        return standby if is_waited_for and _is(stack, standby, "synchronous") else None

    return str(processes.wait_for(f"a synchronous standby of the {side}", find, READY_S))


def switch_over(stack: Stack, side: str) -> str:
    """Lets the nodes change roles. Returns the former primary."""
    new = find_standby(stack, side)
    request = {"leader": _other(new), "candidate": new}

    def ask() -> bool:
        if not _is(stack, new, "primary"):
            web.ask(f"{_api(stack, new)}/switchover", request, READY_S)
        return _is(stack, new, "primary")

    processes.wait_for(f"the switchover to {new}", ask, READY_S)
    return _other(new)


def fail_over(stack: Stack, side: str) -> str:
    """Kills the primary and waits for the promotion. Returns the node, which stays down."""
    new = find_standby(stack, side)
    kill(stack, _other(new))
    processes.wait_for("the end of the leader's lease",
                       lambda: etcd.expire(stack, f"/service/{side}/leader"), READY_S)
    processes.wait_for(f"the failover to {new}", lambda: _is(stack, new, "primary"), READY_S)
    return _other(new)
