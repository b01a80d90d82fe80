"""A PgBouncer in transaction mode, with the database `shop` in an included file.

    python3 -m stack.pgbouncer DIRECTORY ROLE HOST PORT DBNAME

ROLE and the console's user `admin` have the password `secret`. Paused clients wait without a
limit, because a test may keep them paused through several faults.
"""

import shutil
import signal
import socket
import sys
from pathlib import Path

from . import layout, packages, ports, postgres, processes, service

NAME = "pgbouncer"
READY_S = 60

SETTINGS = """\
[databases]
%include {home}/shop.ini

[pgbouncer]
listen_addr = 127.0.0.1
listen_port = {port}
unix_socket_dir =
auth_type = scram-sha-256
auth_file = {home}/users.txt
admin_users = admin
pool_mode = transaction
query_wait_timeout = 0
client_login_timeout = 0
log_connections = 0
log_disconnections = 0
"""


def is_listening(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


def main() -> None:
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    directory, role, host, server_port, database = sys.argv[1:]
    with layout.held(layout.cache() / "lock"):
        packages.require(packages.POOLER)
    # PgBouncer refuses to run as root.
    node, user = layout.Stack(Path(directory)), postgres.system_user()
    node.make_home(user.uid)
    ports.choose(node, (NAME,))
    home, port = node.home, node.ports[NAME]
    try:
        home.chmod(0o755)
        for name, text in {
            "pgbouncer.ini": SETTINGS.format(home=home, port=port),
            "shop.ini": f"shop = host={host} port={server_port} dbname={database}\n",
            "users.txt": f'"admin" "secret"\n"{role}" "secret"\n',
        }.items():
            (home / name).write_text(text, encoding="utf-8")
            (home / name).chmod(0o644)
        command = ["/usr/sbin/pgbouncer", home / "pgbouncer.ini"]
        process = processes.start(node, NAME, command, user=user)
        try:
            processes.wait_until_ready(node, NAME, process, lambda: is_listening(port), READY_S)
            service.serve({"listener": f"127.0.0.1:{port}", "home": str(home)})
        finally:
            # The pid file may be gone: whoever kills a test also removes its directory.
            process.kill()
            process.wait()
    finally:
        ports.release(node)
        shutil.rmtree(home, ignore_errors=True)


if __name__ == "__main__":
    main()
