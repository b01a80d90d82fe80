"""The Schema Registry of the stack: Apicurio, with Confluent's API, its schemas kept in a file.

Kept at once (WRITE_DELAY=0): an id that was given to a client survives a kill. It is on this
machine, so whoever a script starts reaches it without the proxy that others are reached through.
"""

import json
import os
import signal
import urllib.error
import urllib.request

from . import binaries, processes, runtimes

READY_S = 90
STOP_S = 30
CLEAN_STOP = signal.SIGTERM
HEAP = "384m"
HERE = "127.0.0.1,localhost"


def _spare_the_proxy():
    beside = os.environ.get("no_proxy") or os.environ.get("NO_PROXY")
    if beside != "*":
        names = f"{beside},{HERE}" if beside else HERE
        os.environ.update(no_proxy=names, NO_PROXY=names)


_spare_the_proxy()


def start(stack, name):
    """Starts the registry and waits until it answers."""
    folder = stack.home / "registry"
    folder.mkdir(exist_ok=True)
    database = f"jdbc:h2:file:{folder}/registry;WRITE_DELAY=0"
    command = [
        runtimes.find_java() / "java", f"-Xmx{HEAP}", *processes.SHORT_LIVED_JVM,
        "-Dquarkus.http.host=127.0.0.1", f"-Dquarkus.http.port={stack.ports[name]}",
        f"-Dregistry.datasource.url={database}", f"-Dquarkus.datasource.jdbc.url={database}",
        "-jar", next(iter(binaries.registry().glob("*-runner.jar"))),
    ]
    process = processes.start(stack, name, command, environment=dict(os.environ), folder=folder)
    processes.wait_until_ready(stack, name, process, lambda: ready(stack), READY_S)


def ready(stack):
    try:
        with urllib.request.urlopen(f"{url(stack)}/subjects", timeout=5) as answer:
            return answer.status == 200
    except (urllib.error.URLError, OSError):
        return False


def count_subjects(stack):
    """The number of subjects, including those that are marked as deleted."""
    with urllib.request.urlopen(f"{url(stack)}/subjects?deleted=true", timeout=READY_S) as answer:
        return len(json.load(answer))


def url(stack):
    return f"http://127.0.0.1:{stack.ports['registry']}/apis/ccompat/v7"
