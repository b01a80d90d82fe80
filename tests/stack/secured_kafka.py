"""A Kafka cluster with TLS, SASL and ACLs.

    python3 -m stack.secured_kafka DIRECTORY BROKERS SESSION_MS TRANSACTION_LOG_REPLICAS
        [PROPERTY...]

Clients log in by SCRAM-SHA-512, or by OAUTHBEARER with unsigned JWTs. `admin` is a superuser. A
plaintext listener serves the brokers and the test itself. A broker demands a new login after
SESSION_MS, unless that is 0. Kafka's timeouts keep their defaults, so that a failover takes its
real time. Further broker properties can name the class in `ProviderPolicy.java`.
"""

import argparse
import hashlib
import os
import shlex
import signal
import socket
import struct
import subprocess
import sys
import time
from functools import partial
from itertools import product
from pathlib import Path

from . import binaries, certificates, kafka, ports, processes, runtimes, service
from .layout import Stack
from .report import Failure

READY_S = 180
CREATE_TOPICS, CREATE_ACLS, ALTER_CLIENT_QUOTAS, ALTER_SCRAM_CREDENTIALS = 19, 30, 49, 51
TOPIC_ALREADY_EXISTS = 36
POLICY = Path(__file__).with_name("ProviderPolicy.java")
RESOURCES = {"topic": 2, "group": 3, "transactional_id": 5}
OPERATIONS = {"ALL": 2, "READ": 3, "WRITE": 4, "CREATE": 5, "DELETE": 6, "ALTER": 7, "DESCRIBE": 8,
              "DESCRIBECONFIGS": 10}
LITERAL, PREFIXED, ALLOW, SHA_512, ITERATIONS = 3, 4, 3, 2, 4096
# A node runs no registry, so its secured listener takes that port of its block.
SECURED = "registry"

PROPERTIES = """\
process.roles=broker,controller
node.id={number}
initial.broker.registration.timeout.ms=180000
controller.quorum.voters={voters}
listeners={listeners},CONTROLLER://127.0.0.1:{controller}
advertised.listeners={listeners}
controller.listener.names=CONTROLLER
listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SECURED:SASL_SSL
log.dirs={data}
log.cleaner.dedupe.buffer.size=2097152
auto.create.topics.enable=false
default.replication.factor={brokers}
min.insync.replicas={majority}
offsets.topic.num.partitions=1
offsets.topic.replication.factor={brokers}
transaction.state.log.num.partitions=1
transaction.state.log.replication.factor={log_replicas}
transaction.state.log.min.isr={majority}
group.initial.rebalance.delay.ms=0
ssl.keystore.type=PEM
ssl.keystore.location={keystore}
connections.max.reauth.ms={session_ms}
sasl.enabled.mechanisms=SCRAM-SHA-512,OAUTHBEARER
listener.name.secured.scram-sha-512.sasl.jaas.config=\
org.apache.kafka.common.security.scram.ScramLoginModule required;
listener.name.secured.oauthbearer.sasl.jaas.config=\
org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required;
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
super.users=User:ANONYMOUS;User:admin
"""


def string(text: str) -> bytes:
    return struct.pack(">h", len(text.encode())) + text.encode()


def compact(value: bytes) -> bytes:
    return struct.pack("b", len(value) + 1) + value


def array(*items: bytes) -> bytes:
    return struct.pack(">i", len(items)) + b"".join(items)


def await_metadata() -> None:
    """Brokers apply a committed change after their next metadata fetch, at most 500 ms later."""
    time.sleep(1)


def parse_command(words: list[str]) -> argparse.Namespace:
    """Accepts only options that Kafka's own tools have."""
    parser = argparse.ArgumentParser()
    tools = parser.add_subparsers(dest="tool", required=True)
    topics = tools.add_parser("kafka-topics.sh", allow_abbrev=False)
    topics.add_argument("--create", action="store_true", required=True)
    topics.add_argument("--if-not-exists", action="store_true", required=True)
    topics.add_argument("--topic", required=True)
    topics.add_argument("--partitions", type=int, default=-1)
    topics.add_argument("--replication-factor", type=int, default=-1)
    topics.add_argument("--config", action="append", default=[])
    acls = tools.add_parser("kafka-acls.sh", allow_abbrev=False)
    acls.add_argument("--add", action="store_true", required=True)
    acls.add_argument("--allow-principal", required=True)
    acls.add_argument("--operation", action="append", required=True)
    acls.add_argument("--resource-pattern-type", choices=("literal", "prefixed"))
    for resource in RESOURCES:
        acls.add_argument(f"--{resource.replace('_', '-')}", action="append", default=[])
    return parser.parse_args([word for word in words if word != "$@"])


def compile_policy(node: Stack) -> None:
    subprocess.run([runtimes.find_java() / "javac", "-J-XX:TieredStopAtLevel=1", "-proc:none",
                    "-cp", f"{binaries.kafka()}/libs/*", "-d", node.home / kafka.CLASSES, POLICY],
                   stdout=sys.stderr, check=True)


class Cluster:
    """Each node is a stack of its own, with its own ports and log."""

    def __init__(self, directory: Path, brokers: int, session_ms: int, log_replicas: int) -> None:
        self.session_ms, self.log_replicas = session_ms, log_replicas
        self.overrides = ""
        certificates.make(Stack(directory))
        tls = directory / "tls"
        self.keystore = tls / "server.pem"
        self.keystore.write_text(
            (tls / "server.key").read_text() + (tls / "server.crt").read_text())
        self.nodes = [Stack(directory / str(number)) for number in range(brokers)]
        for node in self.nodes:
            node.home.mkdir(parents=True)
            ports.choose(node)

    def launch(self, number: int, overrides: str) -> subprocess.Popen[bytes]:
        node, brokers = self.nodes[number], len(self.nodes)
        voters = ",".join(f"{index}@127.0.0.1:{voter.ports['kafka_controller']}"
                          for index, voter in enumerate(self.nodes))
        listeners = f"PLAINTEXT://{kafka.address(node)},SECURED://127.0.0.1:{node.ports[SECURED]}"
        properties = PROPERTIES.format(
            number=number, voters=voters, listeners=listeners, data=node.home / "kafka",
            controller=node.ports["kafka_controller"], keystore=self.keystore, brokers=brokers,
            majority=brokers // 2 + 1, session_ms=self.session_ms, log_replicas=self.log_replicas)
        if POLICY.stem in overrides:
            compile_policy(node)
        process: subprocess.Popen[bytes] = kafka.launch(
            node, "kafka", properties + overrides, "walbraid-secured-testA")
        return process

    def start(self, overrides: str) -> None:
        self.overrides = overrides
        launched = [self.launch(number, overrides) for number in range(len(self.nodes))]
        for node, process in zip(self.nodes, launched, strict=True):
            ready = partial(kafka.ready, node.ports["kafka"], len(self.nodes))
            processes.wait_until_ready(node, "kafka", process, ready, READY_S)

    def stop(self) -> None:
        for node in self.nodes:
            processes.kill(node, "kafka")
            ports.release(node)

    def addresses(self, port: str) -> str:
        return ",".join(f"127.0.0.1:{node.ports[port]}" for node in self.nodes)

    def alter(self, api: int, version: int, body: bytes, error_at: int) -> None:
        """Sends an admin request; the broker's distribution has no command-line tools."""
        request = struct.pack(">hhi", api, version, 1) + string("stack") + body
        address = ("127.0.0.1", self.nodes[0].ports["kafka"])
        with socket.create_connection(address, timeout=60) as connection:
            connection.sendall(struct.pack(">i", len(request)) + request)
            reader = connection.makefile("rb")
            response = reader.read(int.from_bytes(reader.read(4), "big"))
        if struct.unpack_from(">h", response, error_at)[0] not in (0, TOPIC_ALREADY_EXISTS):
            raise Failure(f"Kafka refused request {api}: {response!r}")

    def set_password(self, user: str, password: str) -> None:
        salt = os.urandom(16)
        salted = hashlib.pbkdf2_hmac("sha512", password.encode(), salt, ITERATIONS)
        upsert = (compact(user.encode()) + struct.pack(">bi", SHA_512, ITERATIONS)
                  + compact(salt) + compact(salted))
        # No tags, no deletions, one upsert.
        self.alter(ALTER_SCRAM_CREDENTIALS, 0, b"\0\1\2" + upsert + b"\0\0", 11 + len(user))
        await_metadata()

    def send_acl(self, user: str, resource: str, name: str, pattern: int, operation: str) -> None:
        code = OPERATIONS[operation.upper().replace("_", "")]
        acl = (bytes([RESOURCES[resource]]) + string(name) + bytes([pattern])
               + string(f"User:{user}") + string("*") + bytes([code, ALLOW]))
        self.alter(CREATE_ACLS, 1, array(acl), 12)

    def send_topic(self, name: str, partitions: int, replicas: int, settings: list[str]) -> None:
        pairs = (b"".join(map(string, setting.split("=", 1))) for setting in settings)
        topic = string(name) + struct.pack(">ih", partitions, replicas) + array() + array(*pairs)
        body = array(topic) + struct.pack(">i?", 30_000, False)
        self.alter(CREATE_TOPICS, 4, body, 12 + len(string(name)))

    def allow(self, user: str, resource: str, name: str, operation: str) -> None:
        self.send_acl(user, resource, name, PREFIXED if name.endswith(".") else LITERAL, operation)
        await_metadata()

    def allow_prefix(self, user: str, prefix: str, operations: list[str]) -> None:
        for operation in operations:
            self.send_acl(user, "topic", prefix, PREFIXED, operation)
        for group in (prefix, f"walbraid.{prefix}"):
            self.send_acl(user, "group", group, PREFIXED, "READ")
        self.send_acl(user, "transactional_id", prefix, PREFIXED, "WRITE")
        await_metadata()

    def create_topic(self, name: str, partitions: int, settings: list[str]) -> None:
        self.send_topic(name, partitions, -1, settings)
        await_metadata()

    def set_quota(self, user: str, key: str, bytes_per_second: int) -> None:
        entity = array(string("user") + string(user))
        change = array(string(key) + struct.pack(">d?", bytes_per_second, False))
        self.alter(ALTER_CLIENT_QUOTAS, 0, array(entity + change) + b"\0", 12)
        await_metadata()

    def apply_commands(self, user: str, script: str) -> None:
        lines = (shlex.split(line, comments=True) for line in script.splitlines())
        for command in (parse_command(words) for words in lines if words):
            if command.tool == "kafka-topics.sh":
                self.send_topic(command.topic, command.partitions, command.replication_factor,
                                command.config)
                continue
            if command.allow_principal != f"User:{user}":
                raise Failure(f"an ACL is for {command.allow_principal} instead of User:{user}")
            pattern = PREFIXED if command.resource_pattern_type == "prefixed" else LITERAL
            for resource, operation in product(RESOURCES, command.operation):
                for name in getattr(command, resource):
                    self.send_acl(user, resource, name, pattern, operation)
        await_metadata()

    def stop_broker(self, number: int) -> None:
        """The broker first passes its partitions to the others."""
        processes.stop(self.nodes[number], "kafka", kafka.CLEAN_STOP, kafka.STOP_S)

    def kill_broker(self, number: int) -> None:
        processes.kill(self.nodes[number], "kafka")

    def start_broker(self, number: int) -> None:
        node = self.nodes[number]
        ready = partial(kafka.ready, node.ports["kafka"], len(self.nodes))
        process = self.launch(number, self.overrides)
        processes.wait_until_ready(node, "kafka", process, ready, READY_S)

    def locate_log(self, topic: str) -> str:
        """The first segment of the topic's first partition, on the first broker."""
        return str(self.nodes[0].home / "kafka" / f"{topic}-0" / f"{0:020}.log")

    def freeze(self, number: int) -> None:
        os.kill(processes.running(self.nodes[number], "kafka"), signal.SIGSTOP)


def main() -> None:
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    cluster = Cluster(Path(sys.argv[1]), int(sys.argv[2]), int(sys.argv[3]), int(sys.argv[4]))
    try:
        cluster.start("\n".join(sys.argv[5:]))
        for user in ("admin", "alice"):
            cluster.set_password(user, f"{user}-secret")
        addresses = {"plain": cluster.addresses("kafka"), "secured": cluster.addresses(SECURED)}
        service.serve(addresses, cluster.set_password, cluster.allow, cluster.allow_prefix,
                      cluster.create_topic, cluster.set_quota, cluster.apply_commands,
                      cluster.stop_broker, cluster.kill_broker, cluster.start_broker,
                      cluster.locate_log, cluster.freeze)
    finally:
        cluster.stop()


if __name__ == "__main__":
    main()
