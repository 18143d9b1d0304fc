"""The demo's worker: a process with a voter and a candidate, whose leader keeps writing to the resource.

It reads commands from standard input, one a line, and writes events to standard output as JSON lines:

    status      report the Raft leader and the candidates
    probe       make one linearizable read, and report when the answer came
    cut PORT …  make exactly these ports unreachable
    resign      end the leadership
    hold        pass the check, then wait for "go" before the write (the demo stops the process meanwhile); then write, and check again
"""

import asyncio
import json
import os
import socket
import sys
import threading
from collections.abc import Mapping
from functools import partial
from typing import Any, Final, cast

from incumbent.demo.election.partition import PartitionableLoop
from incumbent.demo.election.resource import ELECTION
from incumbent.engines.cluster.engine import ClusterEngine
from incumbent.errors import EngineUnavailable, IncumbentError, LeadershipLost, Overloaded
from incumbent.ids import name_of
from incumbent.leadership.connect import Cluster, connect
from incumbent.leadership.reports.recorder import CLOCK, Recorder
from incumbent.leadership.state.member_value import candidate_of
from incumbent.leadership.term import Term
from incumbent.system.parent_death import die_with
from incumbent.system.unmocked import daemon_thread, sleep

WRITE_EVERY_S: Final = 0.02
HOLD_S_MAX: Final = 60.0


def say(event: str, **facts: object) -> None:
    """Send an event to the demo, in one write, so that a killed process never leaves half a line."""
    os.write(1, json.dumps({"event": event, "time_ns": CLOCK.now_ns(), **facts}).encode() + b"\n")


class ResourceClient:
    """A client that blocks the event loop, so that nothing else runs between a check and its write."""

    def __init__(self, port: int) -> None:
        self._socket = socket.create_connection(("127.0.0.1", port))
        self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._answers = self._socket.makefile("rb")

    def write(self, token: int, note: str) -> Mapping[str, Any]:
        self._socket.sendall(json.dumps({"token": token, "note": note}).encode() + b"\n")
        answer: Mapping[str, Any] = json.loads(self._answers.readline())
        return answer


class DemoWorker:
    def __init__(self, name: str, cluster: Cluster, resource: ResourceClient, recorder: Recorder) -> None:
        self._name = name
        self._cluster = cluster
        self._resource = resource
        self._recorder = recorder
        self._election = cluster.election(ELECTION, candidate=name, fenced=True, listener=recorder)
        self._term: Term | None = None
        self._go = threading.Event()

    async def work(self, term: Term) -> None:
        """The leader's work: check, write, repeat, until it is cancelled or a check fails."""
        self._term = term
        say("leading", token=term.token)
        while True:
            self._recorder.check(term)
            self._resource.write(term.token, self._name)
            await sleep(WRITE_EVERY_S)

    def _write_late(self) -> None:
        """Write late: the process is stopped between the check and the write. Without `await`, so that the event loop does not run, and the
        check after the write needs no I/O."""
        term = self._term
        try:
            if term is None:
                raise LeadershipLost("never_elected")
            self._recorder.check(term)
        except LeadershipLost as lost:
            say("not_leading", reason=lost.reason)
            return
        say("past_check", token=term.token)
        if not self._go.wait(HOLD_S_MAX):
            raise TimeoutError('the demo did not send "go"')
        self._go.clear()
        valid = term.is_valid
        answer = self._resource.write(term.token, f"{self._name}, late")
        try:
            term.check()
        except LeadershipLost as lost:
            say("held", valid=valid, accepted=answer["accepted"], check=lost.reason)
        else:
            say("held", valid=valid, accepted=answer["accepted"], check="passed")

    async def obey(self, command: str) -> None:
        """Carry out one command."""
        verb, *ports = command.split(" ")
        match verb:
            case "cut":
                cast(PartitionableLoop, asyncio.get_running_loop()).cut(set(map(int, ports)))
            case "status":
                say("status", **await self._status())
            case "probe":
                await self._cluster.engine.read_cell(ELECTION, "probe")
                say("probed")
            case "resign":
                say("resigned", was_leader=await self._election.resign())
            case "hold":
                self._write_late()
            case _:
                raise ValueError(f"unknown command {command!r}")

    async def _status(self) -> dict[str, object]:
        engine = self._cluster.engine
        assert isinstance(engine, ClusterEngine)
        assert engine.voter is not None
        leader = engine.voter.driver.leadership.leader
        try:
            candidates = [candidate_of(entry) for entry in (await engine.roster(ELECTION)).members]
        except EngineUnavailable, Overloaded:
            candidates = []  # no quorum at this moment: asked again
        return {"raft_leader": name_of(leader) if leader else None, "candidates": candidates}

    async def run(self) -> None:
        """Campaign and execute commands until standard input ends."""
        reader = asyncio.StreamReader()
        daemon_thread("input", partial(self._read_input, asyncio.get_running_loop(), reader)).start()
        async with asyncio.TaskGroup() as tasks:
            candidacy = tasks.create_task(self._election.run(self.work))
            while line := await reader.readline():
                tasks.create_task(self._answer(line.decode().strip()))
            candidacy.cancel()

    def _read_input(self, loop: asyncio.AbstractEventLoop, reader: asyncio.StreamReader) -> None:
        """On a thread, because "go" arrives while the event loop is blocked."""
        with open(sys.stdin.fileno(), "rb", closefd=False) as lines:
            for line in lines:
                if line.strip() == b"go":
                    self._go.set()
                else:
                    loop.call_soon_threadsafe(reader.feed_data, line)
        loop.call_soon_threadsafe(reader.feed_eof)

    async def _answer(self, command: str) -> None:
        try:
            await self.obey(command)
        except IncumbentError as error:
            say("failed", command=command, error=f"{type(error).__name__}: {error}")


async def main(demo_pid: str, name: str, url: str, ttl: str, resource_port: str, history: str) -> None:
    """Run one node of the demo."""
    die_with(int(demo_pid))
    recorder = Recorder(history)
    async with connect(url, ttl=float(ttl)) as cluster:
        say("ready")
        await DemoWorker(name, cluster, ResourceClient(int(resource_port)), recorder).run()


if __name__ == "__main__":
    with asyncio.Runner(loop_factory=PartitionableLoop) as runner:
        runner.run(main(*sys.argv[1:]))
