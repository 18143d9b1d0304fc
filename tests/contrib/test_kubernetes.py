"""The Service's traffic reaches the leader only, with the manifests and the rights that the page shows, on a real API server."""

import asyncio
import json
import signal
import ssl
import time
import urllib.request
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace

import pytest
import yaml

import incumbent
from incumbent.contrib import kubernetes
from incumbent.contrib.kubernetes import leader_endpoint
from incumbent.errors import InvalidInput, NotAllowed, StaleToken, Unsupported
from tests.contrib.server import Server
from tests.examples import ROOT, programs
from tests.net.ports import free_port
from tests.servers.apiservers import ADMIN, VERBS, ApiServers, api_servers, user

README = ROOT / "docs/frameworks/kubernetes.md"
MANIFESTS = (ROOT / "examples/kubernetes/leader-service.yaml").read_text()
SLICES = "/apis/discovery.k8s.io/v1/namespaces/my-app/endpointslices"
pytestmark = [pytest.mark.slow, pytest.mark.timeout(180)]


class Cluster:
    """An API server to which the page's manifests were applied, as far as it knows their kinds."""

    def __init__(self, api: ApiServers, directory: Path) -> None:
        manifests = {each["kind"]: each for each in yaml.safe_load_all(MANIFESTS)}
        self._api = api
        everything = [
            {"apiGroups": ["*", "discovery.k8s.io"], "resources": ["endpointslices"], "verbs": VERBS}
        ]
        app = {"name": "app", "token": "app", "namespace": "my-app", "rules": manifests["Role"]["rules"]}
        admin = user(ADMIN, namespace="my-app") | {"rules": everything}
        api.is_cluster(users=[app, admin], namespaces=["my-app"])
        self.url = f"kubernetes://my-app?kubeconfig={api.kubeconfig(directory / 'app', token='app', namespace='my-app')}"
        self.slice = manifests["EndpointSlice"]
        self.name = self.slice["metadata"]["name"]
        self._send("POST", SLICES, self.slice)

    def addresses(self) -> list[str]:
        found = self._send("GET", f"{SLICES}/{self.name}")
        assert found["ports"] == self.slice["ports"]
        assert all(endpoint["conditions"]["ready"] for endpoint in found["endpoints"] or ())
        return [address for endpoint in found["endpoints"] or () for address in endpoint["addresses"]]

    def apply_again(self) -> None:
        path = f"{SLICES}/{self.name}"
        self._send("PUT", path, self._send("GET", path) | {"endpoints": []})

    def wait(self, *addresses: str) -> None:
        end_s = time.monotonic() + 40
        while (found := self.addresses()) != list(addresses):
            assert time.monotonic() < end_s, found
            time.sleep(0.05)

    def _send(self, method: str, path: str, body: object = None):
        headers = {"Authorization": f"Bearer {ADMIN}", "Content-Type": "application/json"}
        data = None if body is None else json.dumps(body).encode()
        request = urllib.request.Request(self._api.url + path, data, headers, method=method)
        tls = ssl.create_default_context(cafile=self._api.ca)
        with urllib.request.urlopen(request, timeout=10, context=tls) as reply:
            return json.loads(reply.read())


@pytest.fixture(scope="module")
def api(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    directory = tmp_path_factory.mktemp("api")
    with api_servers(directory) as servers:
        yield Cluster(servers, directory)


def test_traffic_goes_to_the_next_leader_and_stays_there(api: Cluster, tmp_path) -> None:
    (program,) = programs(README)
    program._replace(text=program.text.replace("8080", str(free_port()))).save(tmp_path)
    server = Server(tmp_path, INCUMBENT_URL=api.url)
    with server.running("scheduler", POD_IP="127.0.0.2") as one:
        api.wait("127.0.0.2")
        with server.running("scheduler", POD_IP="127.0.0.3") as two:
            time.sleep(2)  # it has joined by then
            one.send_signal(signal.SIGSTOP)  # as silent as a pod that is cut off
            api.wait("127.0.0.3")
            one.send_signal(signal.SIGCONT)
            time.sleep(1)
            assert api.addresses() == ["127.0.0.3"]
            two.kill()
            api.wait("127.0.0.2")


async def test_a_former_leader_cannot_take_the_traffic_back(api: Cluster, tmp_path) -> None:
    """P79."""
    async with incumbent.connect(f"local://{tmp_path}/x") as cluster:
        election = cluster.election("e", fenced=True)
        async with election.campaign() as old:
            pass
        async with election.campaign() as new, leader_endpoint(api.url, api.name, new, address="10.0.0.2"):
            with pytest.raises(StaleToken):
                async with leader_endpoint(api.url, api.name, old, address="10.0.0.1"):
                    pass
            assert api.addresses() == ["10.0.0.2"]
            with pytest.raises(NotAllowed, match="verbs get and update"):
                async with leader_endpoint(api.url, "another", new, address="10.0.0.1"):
                    pass
            with pytest.raises(InvalidInput, match="address: is not known"):
                async with leader_endpoint(api.url, api.name, new):
                    pass
        assert api.addresses() == []


@pytest.fixture
def term(api: Cluster):
    """A stand-in for a term, and a slice without the tokens of earlier tests."""
    api._send("DELETE", f"{SLICES}/{api.name}")
    api._send("POST", SLICES, api.slice)
    return SimpleNamespace(token=1, is_valid=True)


async def test_leader_restores_emptied_slice(api: Cluster, term, monkeypatch, caplog) -> None:
    monkeypatch.setattr(kubernetes, "REPAIR_INTERVAL_S", 0.02)
    async with leader_endpoint(api.url, api.name, term, address="10.0.0.2"):
        await asyncio.sleep(0.2)
        assert "was overwritten" not in caplog.text
        api.apply_again()
        await asyncio.to_thread(api.wait, "10.0.0.2")


@pytest.mark.parametrize("address", ["fd00::1", "10.0.0.2:80"])
async def test_address_of_wrong_type_is_rejected(api: Cluster, term, address) -> None:
    with pytest.raises(InvalidInput, match="does not match the slice's addressType, IPv4"):
        async with leader_endpoint(api.url, api.name, term, address=address):
            pass
    assert api.addresses() == []


@pytest.mark.parametrize(("status", "error"), [(422, InvalidInput), (400, Unsupported)])
async def test_permanent_rejection_reaches_caller(api: Cluster, term, monkeypatch, status, error) -> None:
    """The test server does not validate endpoints, so its responses to updates are replaced."""
    ask, statuses = kubernetes.ApiServer.ask, [503, 409, status]

    async def reject(self, method, *args):
        if method == "GET":
            return await ask(self, method, *args)
        return SimpleNamespace(status=statuses.pop(0), body=b'{"kind": "Status", "message": "the reason"}')

    monkeypatch.setattr(kubernetes.ApiServer, "ask", reject)
    with pytest.raises(error, match=f"{status}: the reason"):
        async with leader_endpoint(api.url, api.name, term, address="10.0.0.2"):
            pass


def test_the_manifests_belong_together() -> None:
    by_kind = {each["kind"]: each for each in yaml.safe_load_all(MANIFESTS)}
    service, endpoints = by_kind["Service"], by_kind["EndpointSlice"]
    assert endpoints["metadata"]["labels"]["kubernetes.io/service-name"] == service["metadata"]["name"]
    assert "selector" not in service["spec"]
    assert {port["name"] for port in endpoints["ports"]} == {
        port["name"] for port in service["spec"]["ports"]
    }
    pods = by_kind["Deployment"]["spec"]["template"]["spec"]
    assert pods["serviceAccountName"] == by_kind["RoleBinding"]["subjects"][0]["name"]
    assert by_kind["RoleBinding"]["roleRef"]["name"] == by_kind["Role"]["metadata"]["name"]
