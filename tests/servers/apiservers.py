"""Real API servers of Kubernetes before a real etcd: `apiserver/`, built here, which serves Leases and EndpointSlices."""

import base64
import json
import ssl
import urllib.request
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any, Final

import trustme

from tests.net.ports import free_addresses
from tests.servers.ensemble import Ensemble
from tests.servers.etcd import VERSION_NEWEST, Etcd, etcd
from tests.servers.packages import chosen, conda, go_source
from tests.servers.process import ServerProcess

VERSION: Final = "1.37"
RELEASED: Final = "1.34.3"
"""A version of the whole kube-apiserver, which knows every kind of object."""
SOURCE: Final = Path(__file__).parent / "apiserver"
LEASES: Final = "/apis/coordination.k8s.io/v1/namespaces/{}/leases"
VERBS: Final = ("get", "list", "watch", "create", "update", "delete", "deletecollection")
ASK_TIMEOUT_S: Final = 10.0
ADMIN: Final = "admin"
"""A user and its token, who may do everything in `default`."""


def program(version: str = VERSION) -> Path:
    """Our small server on Kubernetes's own libraries, or for another version the whole kube-apiserver."""
    if version != VERSION:
        return conda("kubernetes-server", version) / "kube-apiserver"
    return go_source(SOURCE) / SOURCE.name


def user(name: str, *verbs: str, namespace: str = "default") -> dict[str, Any]:
    """One whose token is its name."""
    rules = [{"apiGroups": ["coordination.k8s.io"], "resources": ["leases"], "verbs": verbs}]
    return {"name": name, "token": name, "namespace": namespace, "rules": rules}


class ApiServers(Ensemble):
    """All on one port, as behind a load balancer: each new connection goes to any of them."""

    def __init__(self, directory: Path, store: Etcd, members: int = 1, *, host: str = "127.0.0.1") -> None:
        ((_, port),) = free_addresses("api").values()
        super().__init__({f"api{number}": (host, port) for number in range(members)})
        self.etcd = store
        self.url = f"https://{host}:{port}"
        self.ca = directory / "server.crt"
        self.config = self.kubeconfig(directory / "kubeconfig")
        self._directory = directory
        self._program = program(chosen("kubernetes", VERSION))
        self.is_cluster(users=[user(ADMIN, *VERBS)])

    def is_cluster(
        self, *, users: Sequence[Mapping[str, Any]], namespaces: Sequence[str] = ("default",)
    ) -> None:
        """Who there is, who may do what, and the namespaces that there are. Counts from the next request on."""
        new = self._directory / "cluster.new"
        new.write_text(json.dumps({"users": users, "namespaces": namespaces}))
        new.rename(self._directory / "cluster.json")

    def _options(self, stores: str, host: str, port: int) -> dict[str, object]:
        return {"etcd": stores, "host": host, "port": port, "dir": self._directory}

    def start(self, name: str) -> None:
        stores = ",".join(f"http://{at}:{number}" for at, number in self.etcd.clients.values())
        options = self._options(stores, *self.clients[name])
        command = [str(self._program), *(f"--{option}={value}" for option, value in options.items())]
        with self._said(name).open("wb") as said, (self._directory / f"{name}.log").open("ab") as log:
            self.processes[name] = ServerProcess(command, stdout=said, stderr=log)

    def leader(self) -> str | None:
        """They are all alike: the first of them, when all of them listen and one is ready."""
        if not all(self._said(name).read_bytes() for name in self.processes):
            return None
        try:
            self.ask("GET", "/readyz")
        except OSError:
            return None
        return next(iter(self.processes), None)

    def _said(self, name: str) -> Path:
        return self._directory / f"{name}.out"

    def ask(self, method: str, path: str, *, token: str = "", body: object = None) -> bytes:
        """Raises OSError."""
        headers = {"Authorization": f"Bearer {token}"} if token else {}
        request = urllib.request.Request(self.url + path, method=method, headers=headers)
        if body is not None:
            request.data = json.dumps(body).encode()
            request.add_header("Content-Type", "application/json")
        tls = ssl.create_default_context(cafile=self.ca)
        with urllib.request.urlopen(request, timeout=ASK_TIMEOUT_S, context=tls) as reply:
            return bytes(reply.read())

    def empty(self) -> None:
        self.ask("DELETE", LEASES.format("default"), token=ADMIN)

    def compact(self) -> None:
        """etcd forgets the past. An API server that ran before still has some of it in its cache."""
        store = next(iter(self.etcd.processes))
        key = base64.b64encode(b"\0").decode()
        revision = self.etcd.ask(store, "/v3/kv/range", key=key)["header"]["revision"]
        self.etcd.ask(store, "/v3/kv/compaction", revision=revision, physical=True)

    def kubeconfig(self, path: Path, *, token: str = ADMIN, namespace: str = "default") -> Path:
        """Write one that leads here, with the token in a file beside it. Returns `path`."""
        token_file = path.with_suffix(".token")
        token_file.write_text(token)
        config = {
            "apiVersion": "v1",
            "kind": "Config",
            "current-context": "test",
            "contexts": [
                {"name": "test", "context": {"cluster": "test", "user": "test", "namespace": namespace}}
            ],
            "clusters": [
                {"name": "test", "cluster": {"server": self.url, "certificate-authority": str(self.ca)}}
            ],
            "users": [{"name": "test", "user": {"tokenFile": str(token_file)}}],
        }
        path.write_text(json.dumps(config))
        return path


class KubeApiServer(ApiServers):
    """The released kube-apiserver. Its only user is ADMIN, so it cannot run the tests of permissions."""

    start_timeout_s = 90.0

    def _options(self, stores: str, host: str, port: int) -> dict[str, object]:
        identity, tokens = self._directory / "server.pem", self._directory / "tokens.csv"
        if not identity.exists():
            authority = trustme.CA()
            authority.cert_pem.write_to_path(self.ca)
            authority.issue_cert(host).private_key_and_cert_chain_pem.write_to_path(identity)
            tokens.write_text(f"{ADMIN},{ADMIN},1,system:masters\n")
        return {
            "etcd-servers": stores,
            "bind-address": host,
            "advertise-address": host,
            "secure-port": port,
            "endpoint-reconciler-type": "none",
            "tls-cert-file": identity,
            "tls-private-key-file": identity,
            "token-auth-file": tokens,
            "service-account-issuer": self.url,
            "service-account-key-file": identity,
            "service-account-signing-key-file": identity,
        }

    def leader(self) -> str | None:
        try:
            self.ask("GET", "/readyz", token=ADMIN)
            self.ask("GET", "/api/v1/namespaces/default", token=ADMIN)
        except OSError:
            return None
        return next(iter(self.processes), None)


@contextmanager
def api_servers(directory: Path, members: int = 1, *, host: str = "127.0.0.1") -> Iterator[ApiServers]:
    """Serving; gone afterwards, with their etcd."""
    kind = ApiServers if chosen("kubernetes", VERSION) == VERSION else KubeApiServer
    with (
        etcd(directory, 1, version=VERSION_NEWEST) as store,
        kind(directory, store, members, host=host).running() as servers,
    ):
        yield servers
