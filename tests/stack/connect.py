"""A standalone Kafka Connect worker with Debezium's PostgreSQL connector and its JDBC sink.

    python3 -m stack.connect DIRECTORY BOOTSTRAP_SERVERS REGISTRY_URL test|benchmark

The worker starts without connectors; its REST API creates them. For a test, the JVM stops at its
first compiler, which starts sooner. For a benchmark, it has the options of Kafka's start script.
"""

import os
import signal
import sys
import urllib.request
from pathlib import Path

from . import binaries, ports, processes, runtimes, service
from .layout import Stack

READY_S = 180
NAME = "connect"
# The worker runs no registry, so its REST API takes that port of its block.
REST = "registry"
JVM_OPTIONS = {
    "test": ["-Xmx768m", *processes.SHORT_LIVED_JVM],
    "benchmark": ["-Xms256m", "-Xmx2g", "-XX:+UseG1GC", "-XX:MaxGCPauseMillis=20",
                  "-XX:InitiatingHeapOccupancyPercent=35", "-XX:MaxInlineLevel=15"],
}

PROPERTIES = """\
bootstrap.servers={brokers}
listeners={url}
plugin.path={plugins}
plugin.discovery=only_scan
offset.storage.file.filename={offsets}
offset.flush.interval.ms=1000
"""

# The default of all connectors: Avro in Confluent's framing.
AVRO = """\
{side}.converter=io.apicurio.registry.utils.converter.AvroConverter
{side}.converter.apicurio.registry.url={registry}
{side}.converter.apicurio.registry.auto-register=true
{side}.converter.apicurio.registry.as-confluent=true
{side}.converter.apicurio.registry.headers.enabled=false
{side}.converter.apicurio.registry.use-id=contentId
"""

LOGGING = """\
appender.out.type=Console
appender.out.name=out
appender.out.layout.type=PatternLayout
appender.out.layout.pattern=%d %p %c{1}: %m%n
rootLogger.level=WARN
rootLogger.appenderRef.out.ref=out
"""


def ready(url: str) -> bool:
    try:
        direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        with direct.open(f"{url}/health", timeout=15) as response:
            return bool(response.status == 200)
    except OSError:
        return False


def start(node: Stack, brokers: str, registry: str, purpose: str) -> str:
    """Starts the worker, and returns the URL of its REST API once that answers."""
    folder = binaries.connect()
    url = f"http://127.0.0.1:{node.ports[REST]}"
    logging, properties = node.home / "log4j2.properties", node.home / "worker.properties"
    logging.write_text(LOGGING, encoding="ascii")
    worker = PROPERTIES.format(
        brokers=brokers, url=url, plugins=folder / "plugins", offsets=node.home / "offsets")
    registry = registry.replace("/apis/ccompat/v7", "/apis/registry/v2")
    converters = (AVRO.format(side=side, registry=registry) for side in ("key", "value"))
    properties.write_text(worker + "".join(converters))
    command = [
        runtimes.find_java() / "java", *JVM_OPTIONS[purpose], "-Duser.timezone=UTC",
        f"-Dlog4j2.configurationFile={logging}", "-cp", f"{folder}/libs/*",
        "org.apache.kafka.connect.cli.ConnectStandalone", properties,
    ]
    process = processes.start(node, NAME, command, environment=dict(os.environ))
    processes.wait_until_ready(node, NAME, process, lambda: ready(url), READY_S)
    return url


def main() -> None:
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    node = Stack(Path(sys.argv[1]))
    node.home.mkdir(parents=True)
    ports.choose(node)
    try:
        service.serve({"rest": start(node, *sys.argv[2:5])})
    finally:
        processes.kill(node, NAME)
        ports.release(node)


if __name__ == "__main__":
    main()
