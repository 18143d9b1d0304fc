"""A real Kafka on this machine: how long the partitions of a killed broker take no write. Needs Java and Maven.

Three nodes, each a broker and a controller. Compare failover, and not throughput: on a small machine the virtual machines starve.
"""

import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any, Final

from tests.servers.packages import maven, wheel
from tests.servers.process import HAS_PROC, ServerProcess
from tests.servers.zookeeper import contained

from bench.support.nodes import free_port
from bench.support.report import case

CLIENT_VERSION: Final = "2.16.1"
CLUSTER_ID: Final = "MkU3OEVBNTcwNTJENDM2Qg"
TOPIC: Final = "busy"
NODES: Final = (1, 2, 3)
SETTLED_TIMEOUT_S: Final = 300.0
WARM_UP_S: Final = 10.0
SESSIONS_MS: Final = (9000, 1000)
"""`broker.session.timeout.ms`, after which a silent broker is taken for dead: as it comes, and shorter."""
SETTINGS: Final = """process.roles=broker,controller
node.id={node}
controller.quorum.voters={voters}
listeners=PLAINTEXT://127.0.0.1:{port},CONTROLLER://127.0.0.1:{controller}
advertised.listeners=PLAINTEXT://127.0.0.1:{port}
controller.listener.names=CONTROLLER
listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT
inter.broker.listener.name=PLAINTEXT
log.dirs={directory}/data
min.insync.replicas=2
default.replication.factor=3
num.replica.fetchers=2
"""
IMPATIENT: Final = {
    "retry.backoff.ms": 10, "retry.backoff.max.ms": 20, "reconnect.backoff.ms": 5, "reconnect.backoff.max.ms": 20,
    "topic.metadata.refresh.fast.interval.ms": 10, "socket.connection.setup.timeout.ms": 1000,
}  # fmt: skip
"""The client is told to notice a new leader at once."""


class KafkaNode:
    def __init__(self, jars: Path, directory: Path, settings: str) -> None:
        self._java = ("java", *contained(directory), "-cp", f"{jars}/*")
        self._directory = directory
        self._settings = directory / "server.properties"
        directory.mkdir()
        self._settings.write_text(settings)
        form = (*self._java, "kafka.tools.StorageTool", "format", "-t", CLUSTER_ID, "-c", str(self._settings))
        subprocess.run(form, check=True, capture_output=True)
        self.start()

    def start(self) -> None:
        with (self._directory / "log").open("ab") as log:
            command = (*self._java, "-Xmx1g", "kafka.Kafka", str(self._settings))
            self._process = ServerProcess(command, stdout=log, stderr=log)

    def check_listeners(self) -> None:
        """Wait until the controller's and the broker's ports are open, and check all of the node's addresses."""
        deadline = time.monotonic() + SETTLED_TIMEOUT_S
        while HAS_PROC and len(self._process.listeners()) < 2:
            if self._process.poll() is not None or time.monotonic() > deadline:
                raise TimeoutError(f"Kafka did not start: {(self._directory / 'log').read_text()[-2000:]}")
            time.sleep(0.1)
        self._process.check_listeners()

    def kill(self) -> None:
        self._process.kill()
        self._process.wait()


@contextmanager
def kafka(session_ms: int) -> Iterator[tuple[dict[int, KafkaNode], str]]:
    """The nodes by id, and their addresses. `session_ms`: after which silence a broker is taken for dead."""
    ports = {node: (free_port(), free_port()) for node in NODES}
    voters = ",".join(f"{node}@127.0.0.1:{controller}" for node, (_, controller) in ports.items())
    quicker = (
        f"broker.session.timeout.ms={session_ms}\nbroker.heartbeat.interval.ms={session_ms // 5}\n"
        f"controller.quorum.fetch.timeout.ms={min(session_ms, 2000)}\n"
        f"controller.quorum.election.timeout.ms={min(session_ms // 2, 1000)}\n"
    )
    jars, nodes = maven(Path(__file__).parent / "pom.xml"), dict[int, KafkaNode]()
    with tempfile.TemporaryDirectory() as directory:
        try:
            for node, (port, controller) in ports.items():
                own = Path(directory) / str(node)
                settings = SETTINGS.format(
                    node=node, voters=voters, port=port, controller=controller, directory=own
                )
                nodes[node] = KafkaNode(jars, own, settings + quicker)
            for one in nodes.values():
                one.check_listeners()
            yield nodes, ",".join(f"127.0.0.1:{port}" for port, _ in ports.values())
        finally:
            for one in nodes.values():
                one.kill()


def measure(partitions: int, trials: int, session_ms: int) -> dict[str, Any]:
    """Milliseconds from the kill of a broker that is not the controller until the last of its partitions has taken a record."""
    sys.path.insert(0, str(wheel("confluent-kafka", CLIENT_VERSION)))
    from confluent_kafka import KafkaException, Producer  # type: ignore[import-not-found]
    from confluent_kafka.admin import AdminClient, NewTopic  # type: ignore[import-not-found]

    def led() -> tuple[dict[int, list[int]], int]:
        """The partitions that each node leads, once all replicas are in sync; and the controller."""
        until = time.monotonic() + SETTLED_TIMEOUT_S
        while time.monotonic() < until:
            try:
                told = admin.list_topics(timeout=5)
            except Exception:  # no broker answers yet
                time.sleep(0.5)
                continue
            found = told.topics[TOPIC].partitions if TOPIC in told.topics else {}
            if len(found) == partitions and all(len(one.isrs) == len(NODES) for one in found.values()):
                by_node = {
                    node: [number for number, one in found.items() if one.leader == node] for node in NODES
                }
                if all(by_node.values()):
                    return by_node, told.controller_id
            if len(told.brokers) == len(NODES) and TOPIC not in told.topics:
                wanted = [NewTopic(TOPIC, partitions, len(NODES))]
                for made in admin.create_topics(wanted, request_timeout=120).values():
                    with suppress(KafkaException):  # it is there, and this broker has not heard of it
                        made.result()
            time.sleep(0.2)
        raise TimeoutError(f"Kafka did not settle in {SETTLED_TIMEOUT_S} s")

    samples = []
    with kafka(session_ms) as (nodes, addresses):
        admin = AdminClient({"bootstrap.servers": addresses, "log_level": 0})
        led()
        time.sleep(WARM_UP_S)
        for _ in range(trials):
            by_node, controller = led()
            victim = next(node for node in NODES if node != controller)
            producer = Producer(
                {"bootstrap.servers": addresses, "acks": "all", "linger.ms": 0, "log_level": 0, **IMPATIENT}
            )
            errors = list[str]()

            def on_delivery(error: object, _message: object, errors: list[str] = errors) -> None:
                if error is not None:
                    errors.append(str(error))

            for kills in (False, True):
                if kills:
                    began = time.monotonic()
                    nodes[victim].kill()
                for number in by_node[victim]:
                    producer.produce(TOPIC, b"x" * 100, partition=number, on_delivery=on_delivery)
                producer.flush(120)
            if errors:
                raise RuntimeError(f"Kafka refused {len(errors)} writes: {errors[0]}")
            samples.append(1000 * (time.monotonic() - began))
            nodes[victim].start()
    return case(f"the same, Kafka with a session of {session_ms / 1000:g} s", samples)
