"""etcd: Go's `concurrency.Election` and `etcdctl elect` beside ours."""

import base64
import subprocess
from pathlib import Path
from typing import Final

import pytest

from incumbent.demo.election.recorder import CLOCK
from tests.engines.etcd.service import FAST
from tests.interop import programs
from tests.interop.candidates import Foreign, Ours
from tests.interop.election import Election, told
from tests.interop.ours import ELECTION
from tests.interop.relay import Relay
from tests.servers.etcd import Etcd, etcd, program

TTL_S: Final = 2
KEY: Final = f"/app/{ELECTION}"


class EtcdCtl(Foreign):
    """It prints its key once it leads, and resigns and ends for SIGTERM. A session of its own lasts for 60 s, so it is never killed."""

    can_be_killed = False

    def __init__(self, server: Etcd, relay: Relay, history: Path) -> None:
        super().__init__("etcdctl elect", "etcdctl", self._command_line, relay, history)
        self._server = server
        self._token = 0

    @staticmethod
    def _command_line(relay: Relay, name: str) -> list[str]:
        return [str(program("etcdctl")), f"--endpoints={relay.hosts}", "elect", KEY, name]

    def resign(self) -> None:
        self.record("ended", self._token, self.process, CLOCK.now_ns())
        self._process.terminate()
        self._reap()
        self.start()

    def _listen(self, process: subprocess.Popen[str], known_as: str) -> None:
        assert process.stdout is not None
        if key := process.stdout.readline().strip():
            led_ns = CLOCK.now_ns()
            encoded = base64.b64encode(key.encode()).decode()
            found = self._server.ask(self._server.wait(), "/v3/kv/range", key=encoded)
            self._token = int(found["kvs"][0]["create_revision"])
            self.record("leads", self._token, known_as, led_ns)


@pytest.mark.timeout(300)
def test_ours_share_an_election_with_gos_and_etcdctls(tmp_path: Path, record_property) -> None:
    programs.etcd()
    history, servers = tmp_path / "history.jsonl", tmp_path / "servers"
    servers.mkdir()

    def url(relay: Relay) -> str:
        return f"etcd://{relay.hosts}/app"

    def go(relay: Relay, name: str) -> list[str]:
        return [str(programs.etcd()), relay.hosts, KEY, name, str(TTL_S)]

    with etcd(servers, 3, *FAST) as server:
        members = server.clients.values()
        everybody = [
            Ours("ours-1", url, TTL_S, Relay(members), history, guardian=True),
            Ours("ours-2", url, TTL_S, Relay(members), history),
            Foreign("Go Election", "go-1", go, Relay(members), history),
            Foreign("Go Election", "go-2", go, Relay(members), history),
            EtcdCtl(server, Relay(members), history),
        ]
        verdict = Election(everybody, history, TTL_S).run()
    record_property("beside", told(everybody, verdict))
    assert verdict.faults == []
