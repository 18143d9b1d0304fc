"""The tutorial of the small Kafka, step by step, as it is written: what its programs print stands on the page."""

import os
import re
import subprocess
import sys

import pytest

from tests.examples import ROOT, blocks, programs
from tests.recipes.partition_logs.nodes import free_port

PAGE = ROOT / "docs/data/log.md"


class Shell:
    """Runs the page's programs, on ports that are free here."""

    def __init__(self, path):
        self.path = path
        self.ports = {port: str(free_port()) for port in ("7001", "7002", "7003")}
        self.brokers = {}

    def save(self, program):
        text = re.sub(r"\b700\d\b", lambda port: self.ports[port[0]], program.text)
        (self.path / program.name).write_text(text)

    def start(self, *words):
        words = [self.ports.get(word, word) for word in words]
        return subprocess.Popen(
            [sys.executable, *words], cwd=self.path, env=os.environ | {"HOME": str(self.path)},
            stdout=subprocess.PIPE, text=True,
        )  # fmt: skip

    def start_brokers(self, *names):
        for port, name in zip(self.ports, "abc", strict=True):
            if name in names:
                self.brokers[name] = self.start("broker.py", name, port)

    def kill(self, *names):
        for name in names:
            with self.brokers.pop(name) as process:
                process.kill()


def alike(text):
    """Without offsets and leaders: they depend on how quickly the brokers came up."""
    return re.sub(r"(?<=offset )\d+|(?<=from )\w", "?", text).splitlines()


@pytest.mark.slow
@pytest.mark.timeout(120)
def test_the_steps_as_pasted(tmp_path):
    topic, broker, produce, consume, topic_once, produce_once = programs(PAGE)
    _, first, after_kill, consumed, once, _ = blocks(PAGE, "console")
    shell = Shell(tmp_path)
    for program in (topic, broker, produce, consume):
        shell.save(program)
    try:
        shell.start_brokers("a", "b", "c")

        def produced(*messages):
            with shell.start("produce.py", *messages) as process:
                return process.communicate(timeout=30)[0]

        def offsets(text):
            return [int(offset) for offset in re.findall(r"offset (\d+)", text)]

        said = produced("tea", "coffee", "milk")
        assert alike(said) == alike(first)[1:]
        leader = re.search(r"tea: .* from (\w)", said)[1]
        shell.kill(leader)
        again = produced("tea")
        assert alike(again) == alike(after_kill)[2:]
        assert f"from {leader}" not in again
        assert offsets(again) > offsets(said)
        shell.start_brokers(leader)

        with shell.start("consume.py", "0", "0") as consumer:
            lines = []
            while len(lines) < len(consumed.splitlines()[1:]) or int(lines[-1][0]) < offsets(again)[0]:
                lines.append(consumer.stdout.readline().split())
            consumer.kill()
        assert {message for _, message in lines} == {"tea"}
        assert {offsets(said)[0], offsets(again)[0]} <= {int(offset) for offset, _ in lines}

        shell.kill("a", "b", "c")
        shell.save(topic_once)
        shell.save(produce_once)
        shell.start_brokers("a", "b", "c")
        found = produced("tea")
        assert alike(found) == alike(once)[-1:]
        assert offsets(found) == [int(lines[0][0])]
    finally:
        shell.kill(*shell.brokers)
