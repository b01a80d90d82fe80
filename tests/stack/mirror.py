"""MirrorMaker 2 between two clusters of one broker each.

    python3 -m stack.mirror DIRECTORY PROPERTIES

It reports that it is ready as soon as it has started. The caller waits for the mirrored records.
"""

import os
import signal
import sys
from pathlib import Path

from . import binaries, connect, processes, runtimes, service
from .layout import Stack

NAME = "mirror"

SINGLE_BROKER = """
replication.factor=1
offset-syncs.topic.replication.factor=1
offset-syncs.topic.location=target
config.storage.replication.factor=1
offset.storage.replication.factor=1
offset.storage.partitions=1
status.storage.replication.factor=1
status.storage.partitions=1
checkpoints.topic.replication.factor=1
heartbeats.topic.replication.factor=1
emit.checkpoints.enabled=false
emit.heartbeats.enabled=false
sync.topic.acls.enabled=false
"""


def main() -> None:
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    node = Stack(Path(sys.argv[1]))
    node.home.mkdir(parents=True)
    logging = node.home / "log4j2.properties"
    logging.write_text(connect.LOGGING, encoding="ascii")
    properties = node.home / "mirror.properties"
    properties.write_text(sys.argv[2] + SINGLE_BROKER, encoding="ascii")
    command = [
        runtimes.find_java() / "java", *connect.JVM_OPTIONS["test"],
        f"-Dlog4j2.configurationFile={logging}", "-cp", f"{binaries.mirror()}/libs/*",
        "org.apache.kafka.connect.mirror.MirrorMaker", str(properties),
    ]
    try:
        processes.start(node, NAME, command, environment=dict(os.environ))
        service.serve({})
    finally:
        processes.kill(node, NAME)


if __name__ == "__main__":
    main()
