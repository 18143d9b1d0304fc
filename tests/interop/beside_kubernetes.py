"""Kubernetes: client-go's `leaderelection` beside ours, in one Lease of real API servers."""

from pathlib import Path
from typing import Final

import pytest

from tests.engines.kubernetes.api import SERVERS
from tests.interop import programs
from tests.interop.candidates import Foreign, Ours
from tests.interop.election import Election, told
from tests.interop.ours import ELECTION
from tests.interop.relay import Relay
from tests.servers.apiservers import api_servers

TTL_S: Final = 3


@pytest.mark.timeout(300)
def test_ours_share_a_lease_with_client_gos(tmp_path: Path, record_property) -> None:
    programs.kubernetes()
    history, servers = tmp_path / "history.jsonl", tmp_path / "servers"
    servers.mkdir()
    with api_servers(servers, SERVERS) as api:
        address = next(iter(api.clients.values()))

        def kubeconfig(relay: Relay) -> Path:
            """One that leads there by way of the relay."""
            path = api.kubeconfig(tmp_path / f"{relay.hosts}.json")
            path.write_text(path.read_text().replace(api.url, f"https://{relay.hosts}"))
            return path

        def url(relay: Relay) -> str:
            return f"kubernetes://default?kubeconfig={kubeconfig(relay)}"

        def go(relay: Relay, name: str) -> list[str]:
            return [str(programs.kubernetes()), str(kubeconfig(relay)), ELECTION, name, str(TTL_S)]

        everybody = [
            Ours("ours-1", url, TTL_S, Relay([address]), history, guardian=True),
            Ours("ours-2", url, TTL_S, Relay([address]), history),
            Foreign("client-go", "go-1", go, Relay([address]), history),
            Foreign("client-go", "go-2", go, Relay([address]), history),
        ]
        verdict = Election(everybody, history, TTL_S).run()
    record_property("beside", told(everybody, verdict))
    assert verdict.faults == []
