"""Applications with five drivers, which insert receipts as role `app` until the test ends.

    python3 -m stack.drivers DIRECTORY POOLER_URL SERVER_URL

Each program of `tests/drivers` gets one argument ROUTE=URL for each of three routes: `pooled`,
`forgotten` for the server itself, and `moving` for the last port in the file `ports`. It prints
"written ROUTE/DRIVER/NUMBER" after each commit, or else "failed", that name and the error.
"""

import contextlib
import os
import select
import shutil
import socket
import subprocess
import sys
import tempfile
import threading
import time
from pathlib import Path
from urllib.parse import urlsplit

from . import binaries, conda, layout, processes, runtimes, service, tools
from .report import Failure

SOURCES = tools.ROOT / "tests" / "drivers"
# lib/pq calls itself "postgres".
DRIVERS = ("postgres", "pgx", "jdbc", "psycopg", "node")
NODE_DRIVER = "pg@8.23.1"
PATIENCE_S = 120


def find_go() -> str:
    return shutil.which("go") or str(conda.install("go", "go-nocgo") / "go")


def run_step(command: list[str]) -> None:
    subprocess.run(command, cwd=SOURCES, env=os.environ | {"CGO_ENABLED": "0"}, check=True,
                   stdin=subprocess.DEVNULL, stdout=sys.stderr)


def lint_programs() -> None:
    """Checks the Go and Java programs, for `.ci/lint-scripts`."""
    run_step([find_go(), "vet"])
    with tempfile.TemporaryDirectory() as classes:
        run_step([str(runtimes.find_java() / "javac"), "-Xlint:all", "-Werror", "-d", classes,
                  "-cp", f"{binaries.jdbc()}/*", "Receipts.java"])


def install_programs() -> list[list[str]]:
    """Returns the command of each program."""
    folder = layout.cache() / f"drivers-{NODE_DRIVER}"
    node = runtimes.find_node()
    run_step([find_go(), "build", "-o", f"{folder}/receipts"])
    if not (folder / "package-lock.json").exists():
        run_step(["env", f"PATH={node}:{os.environ['PATH']}", "npm", "install", "--no-audit",
                  "--prefix", str(folder), NODE_DRIVER])
    return [
        [f"{folder}/receipts"],
        [str(runtimes.find_java() / "java"), *processes.SHORT_LIVED_JVM,
         "-cp", f"{binaries.jdbc()}/*", "Receipts.java"],
        [str(tools.prepare("sqlalchemy", folder)), "receipts.py"],
        ["env", f"NODE_PATH={folder}/node_modules", f"{node}/node", "receipts.cjs"],
    ]


def relay_connection(client: socket.socket, port: int) -> None:
    with client, contextlib.suppress(OSError), \
            socket.create_connection(("127.0.0.1", port)) as server:
        while True:
            source = select.select([client, server], [], [])[0][0]
            if not (data := source.recv(65536)):
                return
            (server if source is client else client).sendall(data)


def serve_address(listener: socket.socket, ports: Path) -> None:
    """Like a DNS name, a new port applies only to new connections."""
    while True:
        client = listener.accept()[0]
        port = int(ports.read_text().split()[-1])
        threading.Thread(target=relay_connection, args=(client, port), daemon=True).start()


def main() -> None:
    ports = Path(sys.argv[1]) / "ports"
    log = ports.with_name("log")
    server = urlsplit(sys.argv[3])
    ports.write_text(f"{server.port}\n")
    listener = socket.create_server(("127.0.0.1", 0))
    threading.Thread(target=serve_address, args=(listener, ports), daemon=True).start()
    routes = [f"pooled={sys.argv[2]}"]
    for route, port in ("moving", listener.getsockname()[1]), ("forgotten", server.port):
        routes.append(f"{route}=postgres://app:secret@127.0.0.1:{port}{server.path}")

    def list_lines(outcome: str, prefix: str) -> list[str]:
        lines = log.read_text().split("\n")[:-1]
        return [line.split(" ", 1)[1] for line in lines if line.startswith(f"{outcome} {prefix}")]

    def await_writes(*names: str) -> None:
        """Six writes make every driver prepare its statement, if it does so."""
        prefixes = [f"{name}/{driver}/" for name in names for driver in DRIVERS]
        goals = {prefix: len(list_lines("written", prefix)) + 6 for prefix in prefixes}
        deadline = time.monotonic() + PATIENCE_S
        for prefix, goal in goals.items():
            while len(list_lines("written", prefix)) < goal:
                if time.monotonic() > deadline:
                    raise Failure(f"{prefix} does not write: {list_lines('failed', prefix)[-1:]}")
                time.sleep(0.2)

    with log.open("a") as output, contextlib.ExitStack() as programs:
        for command in install_programs():
            program = subprocess.Popen(command + routes, cwd=SOURCES, stdin=subprocess.DEVNULL,
                                       stdout=output)
            programs.enter_context(program)
            programs.callback(program.kill)
        service.serve({"ports": str(ports)}, list_lines, await_writes)


if __name__ == "__main__":
    main()
