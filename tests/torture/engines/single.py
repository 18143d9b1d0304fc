"""Servers on this side of the candidates' links: Redis, and the fake of Kubernetes or real API servers."""

import signal
import subprocess
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

from tests.servers.apiservers import ApiServers, api_servers
from tests.servers.etcd import Etcd
from tests.servers.kubernetes import FakeApiServer, fake_api_server
from tests.servers.mysql import mysql
from tests.servers.redis import PRIMARY, Redis, redis
from tests.servers.spaces import Spaces
from tests.servers.wallclock import WallClock
from tests.torture.engines.faults import Verb
from tests.torture.engines.world import World

API_SERVER: Final = "api"
REDIS_STEPS_S: Final = (-2, -1, 1, 5, 60, 3600)
"""From what it was. Sessions end by this clock, so it never goes back by more than a candidate waits for in this run."""


class RedisWorld:
    members = (PRIMARY,)

    def __init__(self, server: Redis, host: str, clock: WallClock) -> None:
        self._server = server
        self._host = host
        self._clock = clock
        self._wrong_s = 0

    def url(self, turn: int) -> str:
        _, port = self._server.addresses[PRIMARY]
        return f"redis://{self._host}:{port}/0?timeout=1&accept=advisory"

    def leader(self) -> str | None:
        return PRIMARY

    def begin(self, verb: Verb, members: Sequence[str], step_s: int) -> None:
        match verb:
            case Verb.KILL:
                self._server.kill()
            case Verb.STOP:
                self._server.stop()
            case Verb.STEP:
                self._wrong_s += step_s
                self._clock.step(self._wrong_s)
            case _:
                raise AssertionError(verb)

    def end(self, verb: Verb, members: Sequence[str]) -> None:
        match verb:
            case Verb.KILL:
                self._server.start()
            case Verb.STOP:
                self._server.go_on()
            case _:
                pass

    @property
    def processes(self) -> Mapping[str, subprocess.Popen[bytes]]:
        return self._server.processes

    def start(self, member: str) -> None:
        self._server.start(member)

    def wait(self) -> None:
        self._server.wait()


class MysqlWorld(RedisWorld):
    """It meets the same faults as a single Redis."""

    def url(self, turn: int) -> str:
        return self._server.url().replace("127.0.0.1", self._host) + "?timeout=1"

    def wait(self) -> None:
        self._server.until("SELECT 1")


class FakeApiWorld:
    members = (API_SERVER,)

    def __init__(self, server: FakeApiServer) -> None:
        self._server = server

    def url(self, turn: int) -> str:
        return f"kubernetes://default?kubeconfig={self._server.config}"

    def leader(self) -> str | None:
        return API_SERVER

    def begin(self, verb: Verb, members: Sequence[str], step_s: int) -> None:
        match verb:
            case Verb.KILL:  # of the API server; what it kept is elsewhere
                self._server.tell("away")
            case Verb.STOP:
                self._server.stop()
            case Verb.COMPACT:
                self._server.tell("compact")
            case Verb.HARM:
                self._server.tell(f"harm {step_s}")
            case _:
                raise AssertionError(verb)

    def end(self, verb: Verb, members: Sequence[str]) -> None:
        match verb:
            case Verb.KILL:
                self._server.tell("back")
            case Verb.STOP:
                self._server.go_on()
            case Verb.HARM:
                self._server.tell("spare")
            case _:
                pass

    @property
    def processes(self) -> Mapping[str, subprocess.Popen[str]]:
        return {API_SERVER: self._server.process}

    def start(self, member: str) -> None:
        raise AssertionError("the fake ended by itself, and what it kept is gone with it")

    def wait(self) -> None:
        pass


class ApiServersWorld:
    """Two API servers behind one address, and their etcd."""

    def __init__(self, servers: ApiServers) -> None:
        self._servers = servers
        (self._store,) = servers.etcd.clients
        self.members = (*servers.clients, self._store)

    def url(self, turn: int) -> str:
        return f"kubernetes://default?kubeconfig={self._servers.config}&timeout=1"

    def leader(self) -> str | None:
        return self._store

    def begin(self, verb: Verb, members: Sequence[str], step_s: int) -> None:
        if verb is Verb.COMPACT:
            with suppress(OSError):  # etcd may be away
                self._servers.compact()
            return
        for member in members:
            match verb:
                case Verb.KILL:
                    self._owner(member).kill(member)
                case Verb.STOP:
                    self._owner(member).signal(member, signal.SIGSTOP)
                case _:
                    raise AssertionError(verb)

    def end(self, verb: Verb, members: Sequence[str]) -> None:
        for member in members:
            match verb:
                case Verb.KILL:
                    self.start(member)
                case Verb.STOP:
                    self._owner(member).signal(member, signal.SIGCONT)
                case _:
                    pass

    @property
    def processes(self) -> Mapping[str, subprocess.Popen[bytes]]:
        return {**self._servers.processes, **self._servers.etcd.processes}

    def start(self, member: str) -> None:
        self._owner(member).start(member)

    def wait(self) -> None:
        self._servers.etcd.wait()
        self._servers.wait()

    def _owner(self, member: str) -> ApiServers | Etcd:
        return self._servers.etcd if member == self._store else self._servers


@contextmanager
def mysqls(directory: Path, spaces: Spaces) -> Iterator[World]:
    clock = WallClock(directory)
    with mysql(bind_address=",".join({"127.0.0.1", spaces.outside})) as server:
        server.kill()
        server.environment = clock.environment
        server.start()
        yield MysqlWorld(server, spaces.outside, clock)


@contextmanager
def redises(directory: Path, spaces: Spaces) -> Iterator[World]:
    clock = WallClock(directory)
    with redis(directory, "--bind", *{"127.0.0.1", spaces.outside}, "--protected-mode", "no") as server:
        server.kill()
        server.environment = clock.environment
        server.start()
        yield RedisWorld(server, spaces.outside, clock)


@contextmanager
def fake_api(directory: Path, spaces: Spaces) -> Iterator[World]:
    with fake_api_server(directory, host=spaces.outside) as server:
        yield FakeApiWorld(server)


@contextmanager
def real_api(directory: Path, spaces: Spaces) -> Iterator[World]:
    with api_servers(directory, 2, host=spaces.outside) as servers:
        yield ApiServersWorld(servers)
