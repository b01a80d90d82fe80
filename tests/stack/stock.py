"""A publisher and a subscriber with PostgreSQL's default settings, as a service for one test.

    python3 -m stack.stock DIRECTORY [BIN]

BIN is the `bin` folder of a whole installation. The default is Debian's own, which has JIT, with
pg_cron, pg_partman, PostGIS and pg_repack.
"""

import os
import shutil
import signal
import subprocess
import sys
from pathlib import Path

from . import (
    certificates,
    clients,
    layout,
    packages,
    ports,
    postgres,
    processes,
    replacement,
    service,
)

NAMES = ("publisher", "subscriber")
IMMEDIATE_STOP_S = 5

# Its last line is the distribution's default major version.
VERSIONS_SCRIPT = "/usr/share/postgresql-common/supported-versions"
# Each extension, and the end of its package's name.
EXTENSIONS = {"pg_cron": "cron", "pg_partman": "partman", "postgis": "postgis-3",
              "pg_repack": "repack"}

# Debian's own clusters have TLS too, and lib/pq requires it by default.
SETTINGS = {"listen_addresses": "127.0.0.1", "unix_socket_directories": "", "wal_level": "logical",
            "ssl": "on"}
HBA = """\
host  all  postgres  127.0.0.1/32  trust
host  all  all       127.0.0.1/32  scram-sha-256
"""


def install_from_debian() -> Path:
    """Returns the `bin` folder of Debian's server. Installs it and the extensions on first use."""
    with layout.held(layout.cache() / "lock"):
        packages.require([packages.Package(
            "postgresql-common", "it names Debian's version of PostgreSQL", file=VERSIONS_SCRIPT)])
        major = subprocess.check_output([VERSIONS_SCRIPT], text=True).split()[-1]
        programs = clients.DEBIAN / major / "bin"
        server = packages.Package(f"postgresql-{major}", "it runs the extensions",
                                  file=programs / "postgres", service=f"postgresql@{major}-main")
        extensions = [packages.Package(
            f"postgresql-{major}-{suffix}", f"it has {name}",
            file=f"/usr/share/postgresql/{major}/extension/{name}.control")
            for name, suffix in EXTENSIONS.items()]
        packages.require([server, *extensions])
    return programs


class ServerPair:
    """The two servers of one test."""

    def __init__(self, directory: str, programs: Path) -> None:
        self.stack = layout.Stack(directory)
        self.programs = programs
        self.user = postgres.system_user()
        self.stack.make_home(self.user.uid)
        ports.choose(self.stack, NAMES)
        certificates.make(self.stack)

    def create(self, name: str) -> None:
        data = self.stack.home / name
        data.mkdir(mode=0o700)
        os.chown(data, self.user.uid, self.user.gid)
        replacement.run_as_owner(
            self.stack, self.programs / "initdb", "-D", data, "-U", postgres.SUPERUSER,
            "--encoding=UTF8", "--locale=C.UTF-8", "--no-sync")
        for file in ("server.crt", "server.key"):
            shutil.copy(self.stack.directory / "tls" / file, data)
            os.chown(data / file, self.user.uid, self.user.gid)
            (data / file).chmod(0o600)
        (data / "pg_hba.conf").write_text(HBA, encoding="ascii")
        postgres.append_settings(data, {**SETTINGS, "port": self.stack.ports[name]})

    def start(self, name: str) -> None:
        command = [self.programs / "postgres", "-D", self.stack.home / name]
        # pg_cron logs in with the password that the tests give their roles.
        environment = {"PATH": os.defpath, "LC_ALL": "C.UTF-8", "PGPASSWORD": "secret"}
        process = processes.start(self.stack, name, command, user=self.user,
                                  environment=environment)
        processes.wait_until_ready(self.stack, name, process,
                                   lambda: postgres.ready(self.stack.ports[name]), postgres.READY_S)

    def restart_with(self, settings: dict[str, str]) -> None:
        for name in NAMES:
            processes.stop(self.stack, name, postgres.CLEAN_STOP, postgres.STOP_S)
            postgres.append_settings(self.stack.home / name, settings)
            self.start(name)

    def discard(self) -> None:
        for name in NAMES:
            processes.stop(self.stack, name, signal.SIGQUIT, IMMEDIATE_STOP_S)
        ports.release(self.stack)
        shutil.rmtree(self.stack.home, ignore_errors=True)


def main(directory: str, programs: str = "") -> None:
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    pair = ServerPair(directory, Path(programs) if programs else install_from_debian())
    try:
        for name in NAMES:
            pair.create(name)
            pair.start(name)
        major = (pair.stack.home / "publisher/PG_VERSION").read_text(encoding="ascii").strip()
        urls = {name: postgres.url(pair.stack, name) for name in NAMES}
        service.serve({"programs": str(pair.programs), "major": major, **urls}, pair.restart_with)
    finally:
        pair.discard()


if __name__ == "__main__":
    main(*sys.argv[1:])
