"""Kafka of the stack: one node that is broker and controller (KRaft), or three at the site.

Topics are made on request only. Sessions may be short, so that tests of members that die need not
wait for long; the broker's own is short because a broker that comes back from a crash is let in
only when its former session is over.
"""

import base64
import os
import signal
import socket
import struct
import subprocess
import uuid

from . import binaries, layout, processes, runtimes
from .report import Failure

READY_S = 180
STOP_S = 30
CLEAN_STOP = signal.SIGTERM
HEAP = "512m"
# A folder of the stack for the broker's plugins. It need not exist.
CLASSES = "kafka-classes"

PROPERTIES = """\
process.roles=broker,controller
node.id=1
controller.quorum.voters=1@127.0.0.1:{controller}
listeners=PLAINTEXT://127.0.0.1:{broker},CONTROLLER://127.0.0.1:{controller}
advertised.listeners=PLAINTEXT://127.0.0.1:{broker}
controller.listener.names=CONTROLLER
listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT
log.dirs={data}
auto.create.topics.enable=false
num.network.threads=2
num.io.threads=4
offsets.topic.num.partitions=4
offsets.topic.replication.factor=1
transaction.state.log.num.partitions=4
transaction.state.log.replication.factor=1
transaction.state.log.min.isr=1
share.coordinator.state.topic.replication.factor=1
share.coordinator.state.topic.min.isr=1
group.initial.rebalance.delay.ms=0
group.min.session.timeout.ms=1000
broker.heartbeat.interval.ms=500
broker.session.timeout.ms=4000
"""

# Tests send many small requests, which cost a quarter less CPU time with these. Benchmarks and the
# site do without them.
TEST_PROPERTIES = """\
num.network.threads=1
num.io.threads=2
metric.reporters=
metadata.max.idle.interval.ms=0
log.cleaner.dedupe.buffer.size=2097152
"""
TEST_JVM = ("-XX:+UseTransparentHugePages",)

# These follow PROPERTIES and override them. The timeouts allow for three JVMs on a busy machine.
SITE_PROPERTIES = """\
node.id={number}
controller.quorum.voters={voters}
controller.quorum.fetch.timeout.ms=6000
controller.quorum.election.timeout.ms=3000
initial.broker.registration.timeout.ms=180000
broker.heartbeat.interval.ms=1000
broker.session.timeout.ms=9000
log.cleaner.dedupe.buffer.size=2097152
default.replication.factor=3
min.insync.replicas=2
offsets.topic.replication.factor=3
transaction.state.log.replication.factor=3
transaction.state.log.min.isr=2
"""
SITE_CLUSTER = "walbraid-site-clusterA"

LOGGING = """\
Configuration:
  Appenders:
    Console:
      name: stdout
      PatternLayout:
        pattern: "%d %p %c{1}: %m%n"
  Loggers:
    Root:
      level: WARN
      AppenderRef:
        ref: stdout
"""


def _is_for_tests() -> bool:
    return "WALBRAID_TEST_SERVERS_DIR" in os.environ


def _java(stack, name, *arguments):
    logging = stack.home / f"{name}-log4j2.yaml"
    return [str(runtimes.find_java() / "java"), f"-Xmx{HEAP}", *processes.SHORT_LIVED_JVM,
            *(TEST_JVM if _is_for_tests() else ()),
            f"-Dlog4j2.configurationFile={logging}",
            "-cp", f"{binaries.kafka()}/libs/*:{stack.home / CLASSES}", *arguments]


def _initialize(stack, name, text, cluster):
    data = stack.home / name
    properties = stack.home / f"{name}.properties"
    if data.exists():
        return properties
    (stack.home / f"{name}-log4j2.yaml").write_text(LOGGING, encoding="ascii")
    properties.write_text(text, encoding="utf-8")
    command = _java(stack, name, "kafka.tools.StorageTool", "format",
                    f"--cluster-id={cluster}", "--config", properties)
    result = subprocess.run(
        [str(word) for word in command], stdin=subprocess.DEVNULL, stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT, text=True, check=False)
    if result.returncode != 0:
        raise Failure(f"Kafka's storage cannot be formatted:\n{result.stdout[-2000:]}")
    return properties


def launch(stack, name, text, cluster):
    """Starts a node with the properties `text`, formatting its storage on the first start."""
    command = _java(stack, name, "kafka.Kafka", _initialize(stack, name, text, cluster))
    return processes.start(stack, name, command, environment=dict(os.environ))


def start(stack, name):
    """Starts the node and waits until it answers as a broker."""
    text = PROPERTIES.format(broker=stack.ports[name], data=stack.home / name,
                             controller=stack.ports[f"{name}_controller"])
    cluster = base64.urlsafe_b64encode(uuid.uuid4().bytes).decode().rstrip("=")
    if stack.is_site:
        voters = ",".join(f"{number}@127.0.0.1:{stack.ports[f'{broker}_controller']}"
                          for number, broker in enumerate(layout.BROKERS, 1))
        text += SITE_PROPERTIES.format(number=layout.BROKERS.index(name) + 1, voters=voters)
        cluster = SITE_CLUSTER
    elif _is_for_tests():
        text += TEST_PROPERTIES
    process = launch(stack, name, text, cluster)
    processes.wait_until_ready(stack, name, process, lambda: ready(stack.ports[name]), READY_S)


def ready(port, brokers=1):
    """Whether a metadata request is answered with that many brokers in it."""
    client = b"stack"
    header = struct.pack(">hhih", 3, 1, 1, len(client)) + client
    request = header + struct.pack(">i", 0)  # no topics: brokers only
    try:
        with socket.create_connection(("127.0.0.1", port), timeout=5) as connection:
            connection.sendall(struct.pack(">i", len(request)) + request)
            answer = connection.recv(4096)
    except OSError:
        return False
    # length, correlation id, then the number of brokers
    return len(answer) >= 12 and struct.unpack_from(">i", answer, 8)[0] >= brokers


def address(stack):
    brokers = layout.BROKERS if stack.is_site else ("kafka",)
    return ",".join(f"127.0.0.1:{stack.ports[broker]}" for broker in brokers)
