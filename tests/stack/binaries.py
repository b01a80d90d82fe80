"""The servers' binaries: fetched once, mostly with Maven, into the user's cache, by name and version.

A folder of the cache is complete or not there: it is filled under another name and then renamed.
One lock on the cache keeps two stacks from fetching the same thing twice.
"""

import io
import platform
import shutil
import subprocess
import tarfile
import zipfile
from pathlib import Path

from . import layout, packages
from .report import Failure, say

POSTGRES = {14: "14.25.0", 15: "15.20.0", 16: "16.16.0", 17: "17.12.0", 18: "18.7.0", 19: "19.0.0"}
DEFAULT_POSTGRES = 18
KAFKA = "4.4.0"
LOG4J = "2.26.1"
REGISTRY = "2.6.13.Final"
CONNECT = {"worker": KAFKA, "source": "3.8.0.Final", "sink": "3.6.0.Final", "avro": REGISTRY}
FLINK = "2.2.0"
FLINK_KAFKA = "5.0.0-2.2"
JDBC = {"org.postgresql:postgresql": "42.7.15", "com.zaxxer:HikariCP": "7.1.0",
        "org.slf4j:slf4j-api": "2.0.20"}
_ARCHITECTURES = {"x86_64": "amd64", "aarch64": "arm64v8"}
_TEMURIN = "https://api.adoptium.net/v3/binary/latest/{}/ga/linux/{}/jdk/hotspot/normal/eclipse"


def postgres(major):
    return _once(f"postgres-{POSTGRES[major]}", _fetch_postgres, POSTGRES[major])


def kafka():
    return _once(f"kafka-{KAFKA}", _fetch_kafka)


def registry():
    return _once(f"registry-{REGISTRY}", _fetch_registry)


def connect():
    """Kafka Connect in `libs`, and Debezium's connectors and an Avro converter in `plugins`."""
    return _once(f"connect-{'-'.join(CONNECT.values())}", _fetch_connect)


def mirror() -> Path:
    """MirrorMaker 2 and the Kafka Connect that runs it, in `libs`."""
    return _once(f"mirror-{CONNECT['worker']}", _fetch_mirror)


def flink() -> Path:
    """Flink SQL, its Kafka connector and Debezium's formats in `libs`."""
    return _once(f"flink-{FLINK}-{FLINK_KAFKA}", _fetch_flink)


def jdbc() -> Path:
    """The jars of PostgreSQL's JDBC driver and of HikariCP."""
    return _once(f"jdbc-{'-'.join(JDBC.values())}", _fetch_jdbc)


def temurin(major: int) -> Path:
    """Adoptium's latest JDK of that version."""
    return _once(f"temurin-{major}", _fetch_temurin, major)


def everything():
    """Fetches what CI's tests need before it is asked for, the most used servers first."""
    postgres(DEFAULT_POSTGRES)
    kafka()
    registry()
    for major in POSTGRES:
        postgres(major)


def _once(name, fetch, *arguments):
    folder = layout.cache() / name
    if folder.exists():
        return folder
    with layout.held(layout.cache() / "lock"):
        if folder.exists():
            return folder
        packages.require(packages.FETCHING)
        say(f"fetching {name}")
        part = folder.with_name(f"{name}.part")
        shutil.rmtree(part, ignore_errors=True)
        part.mkdir()
        fetch(part, *arguments)
        part.rename(folder)
    return folder


def _maven(*arguments):
    command = ["mvn", "-q", "-B", *arguments]
    result = subprocess.run(
        command, cwd=layout.cache(), stdin=subprocess.DEVNULL, stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT, text=True, check=False,
    )
    if result.returncode != 0:
        raise Failure(f"{' '.join(command)} failed:\n{result.stdout[-2000:]}")


def _copy(artifact, folder):
    """The one file of `artifact`, put into `folder`."""
    _maven("dependency:copy", f"-Dartifact={artifact}", f"-DoutputDirectory={folder}")
    return next(iter(folder.iterdir()))


def _fetch_postgres(folder, version):
    machine = platform.machine()
    if machine not in _ARCHITECTURES:
        raise Failure(f"no PostgreSQL binaries are known for {machine}")
    name = f"embedded-postgres-binaries-linux-{_ARCHITECTURES[machine]}"
    jar = _copy(f"io.zonky.test.postgres:{name}:{version}", folder)
    with zipfile.ZipFile(jar) as archive:
        inner = next(entry for entry in archive.namelist() if entry.endswith(".txz"))
        with tarfile.open(fileobj=io.BytesIO(archive.read(inner)), mode="r:xz") as tree:
            tree.extractall(folder)
    jar.unlink()


def _fetch_kafka(folder):
    pom = Path(__file__).with_name("kafka-pom.xml")
    _maven(
        "-f", str(pom), "dependency:copy-dependencies", f"-Dkafka.version={KAFKA}",
        f"-Dlog4j.version={LOG4J}", "-DincludeScope=runtime", f"-DoutputDirectory={folder}/libs",
    )


def _fetch_connect(folder):
    pom = Path(__file__).with_name("connect-pom.xml")
    for part, version in CONNECT.items():
        target = folder / "libs" if part == "worker" else folder / "plugins" / part
        _maven(
            "-f", str(pom), f"-P{part}", "dependency:copy-dependencies", "-DincludeScope=runtime",
            f"-Dpart.version={version}", f"-Dlog4j.version={LOG4J}", f"-DoutputDirectory={target}",
        )
    # A plugin must use the worker's copy of these libraries.
    for prefix in ("connect", "kafka", "slf4j", "jackson"):
        for jar in folder.glob(f"plugins/*/{prefix}-*.jar"):
            jar.unlink()


def _fetch_mirror(folder: Path) -> None:
    pom = Path(__file__).with_name("connect-pom.xml")
    _maven(
        "-f", str(pom), "-Pworker,mirror", "dependency:copy-dependencies", "-DincludeScope=runtime",
        f"-Dpart.version={CONNECT['worker']}", f"-Dlog4j.version={LOG4J}",
        f"-DoutputDirectory={folder}/libs",
    )


def _fetch_flink(folder: Path) -> None:
    pom = Path(__file__).with_name("flink-pom.xml")
    _maven(
        "-f", str(pom), "dependency:copy-dependencies", f"-Dflink.version={FLINK}",
        f"-Dconnector.version={FLINK_KAFKA}", "-DincludeScope=runtime",
        f"-DoutputDirectory={folder}/libs",
    )


def _fetch_jdbc(folder: Path) -> None:
    for name, version in JDBC.items():
        _copy(f"{name}:{version}", folder)


def _fetch_temurin(folder: Path, major: int) -> None:
    packages.require(packages.RUST)
    archive = folder / "jdk.tar.gz"
    url = _TEMURIN.format(major, platform.machine().replace("x86_64", "x64"))
    for command in (["curl", "--proto", "=https", "-sSfL", "-o", str(archive), url],
                    ["tar", "-xf", str(archive), "-C", str(folder), "--strip-components=1"]):
        result = subprocess.run(command, capture_output=True, text=True, check=False)
        if result.returncode != 0:
            raise Failure(f"{' '.join(command)} failed:\n{result.stderr[-2000:]}")
    archive.unlink()


def _fetch_registry(folder):
    archive = _copy(f"io.apicurio:apicurio-registry-app:{REGISTRY}:tar.gz:all", folder)
    with tarfile.open(archive) as tree:
        tree.extractall(folder)
    archive.unlink()
