"""Debian packages that the scripts stand on: installed where root runs them, named where not."""

import importlib.util
import os
import shutil
import subprocess
from collections import namedtuple
from pathlib import Path

from .report import Failure, say

# A package, why it is needed, and what is there when it is: a command, a file or a Python module.
# `service` is a server that Debian starts at the installation, and that the stack does not want.
Package = namedtuple("Package", "name reason command file module service",
                     defaults=(None, None, None, None))

SERVERS = (
    Package("openssl", "it makes the certificates for TLS", "openssl"),
)
FETCHING = (
    Package("maven", "it fetches the servers' binaries", "mvn"),
)
BUILDING = (
    Package("gcc", "it compiles the C parts", "cc"),
    Package("g++", "librdkafka is built with it", "c++"),
    Package("make", "librdkafka is built with it", "make"),
    Package("pkg-config", "it finds the libraries", "pkg-config"),
    Package("libc6-dev", "the C library's headers", file="/usr/include/stdio.h"),
    Package("libssl-dev", "Kafka connections with TLS", file="/usr/include/openssl/ssl.h"),
    Package("zlib1g-dev", "compressed Kafka records", file="/usr/include/zlib.h"),
)
RUST = (
    Package("curl", "it fetches Rust and Java", "curl"),
    Package("ca-certificates", "they are fetched over TLS",
            file="/etc/ssl/certs/ca-certificates.crt"),
)
READING = (
    Package("python3-venv", "an independent reader of the log gets its libraries by it",
            module="ensurepip"),
)
ETCD = (
    Package("etcd-server", "a cluster keeps its state in it", "etcd", service="etcd"),
)
SITE = SERVERS + ETCD + (
    Package("haproxy", "it leads to the site's primary", file="/usr/sbin/haproxy",
            service="haproxy"),
    Package("prometheus", "it evaluates the alerts", "prometheus", service="prometheus"),
    Package("python3-venv", "Patroni is installed by it", module="ensurepip"),
)
POOLER = (
    Package("pgbouncer", "it holds the clients during a switch", file="/usr/sbin/pgbouncer",
            service="pgbouncer"),
)
ARCHIVING = (
    Package("binutils", "it strips the binary and lists its libraries", "objdump"),
)
PACKAGING = (
    Package("dpkg-dev", "it finds the libraries that the package depends on", "dpkg-shlibdeps"),
)
BROWSER = (
    Package("chromium", "it renders the status page", "chromium"),
)
GIT = (
    Package("git", "it lists the files that have changed, and those to check", "git"),
)
LINTING = GIT + (
    Package("shellcheck", "it checks shell scripts", "shellcheck"),
)


def _is_there(package):
    if package.command:
        return shutil.which(package.command) is not None
    if package.module:
        return importlib.util.find_spec(package.module) is not None
    return Path(package.file).exists()


def require(packages):
    """Makes sure that `packages` are there."""
    missing = [package for package in packages if not _is_there(package)]
    if not missing:
        return
    names = [package.name for package in missing]
    reasons = "; ".join(f"{package.name} ({package.reason})" for package in missing)
    if os.geteuid() != 0 or not shutil.which("apt-get"):
        raise Failure(f"missing: {reasons}\nas root: apt-get install -y {' '.join(names)}")
    say(f"installing {reasons}")
    install = ["apt-get", "install", "-y", "-q", "--no-install-recommends", *names]
    environment = {**os.environ, "DEBIAN_FRONTEND": "noninteractive"}
    if _quiet(install, environment).returncode != 0:
        _quiet(["apt-get", "update", "-q"], environment)
        result = _quiet(install, environment)
        if result.returncode != 0:
            raise Failure(f"{' '.join(install)} failed:\n{result.stdout[-2000:]}")
    services = [package.service for package in missing if package.service]
    if services and Path("/run/systemd/system").exists():
        _quiet(["systemctl", "disable", "--now", *services], environment)


def _quiet(command, environment):
    return subprocess.run(
        command, env=environment, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT, text=True, check=False,
    )
