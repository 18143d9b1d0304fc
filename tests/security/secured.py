"""Servers that require a password, and a TLS proxy for them whose certificate can be replaced."""

import json
import select
import socket
import ssl
import threading
import urllib.request
from collections.abc import Callable
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass

from tests.servers.etcd import etcd
from tests.servers.kubernetes import kubernetes
from tests.servers.mysql import mysql
from tests.servers.postgres import postgres
from tests.servers.redis import redis
from tests.servers.zookeeper import zookeeper

PASSWORD = "dummy-Zq7-first"
WITH_PASSWORDS = ("etcd", "mysql", "postgresql", "redis", "zookeeper")
PATHS = {"postgresql": "/postgres?timeout=10", "redis": "/0?timeout=10&accept=advisory"}
PREAMBLE_BYTES = {"postgresql": 8, "mysql": 36}
"""The size of a client's request to start TLS."""


@dataclass
class Secured:
    """The user is `app`. Changing its password leaves open connections alone, except on etcd."""

    scheme: str
    address: tuple[str, int]
    set_password: Callable[[str], object] = bool
    kubeconfig: dict | None = None

    def url(self, login=f"app:{PASSWORD}", port=None):
        path = PATHS.get(self.scheme, "/app?timeout=10")
        return f"{self.scheme}://{login}@127.0.0.1:{port or self.address[1]}{path}"

    def tls_url(self, port, directory, ca):
        """`ca` can be relative to `directory`. Then so is the kubeconfig."""
        if self.kubeconfig is None:
            option = "sslmode=verify-full&sslrootcert" if self.scheme == "postgresql" else "tls_ca"
            return f"{self.url(port=port)}&{option}={ca}"
        cluster = {"server": f"https://127.0.0.1:{port}", "certificate-authority": str(ca)}
        self.kubeconfig["clusters"][0]["cluster"] = cluster
        (directory / "config").write_text(json.dumps(self.kubeconfig))
        return f"kubernetes://default?kubeconfig={(directory if ca.is_absolute() else ca.parent) / 'config'}"


@contextmanager
def secured(scheme, directory, tls):
    """MySQL's login depends on whether the server itself sees TLS, so that server gets the certificate `tls`."""
    with ExitStack() as stack:
        if scheme == "kubernetes":
            config = json.loads(stack.enter_context(kubernetes(directory)).config.read_text())
            port = int(config["clusters"][0]["cluster"]["server"].rpartition(":")[2])
            made = Secured(scheme, ("127.0.0.1", port), kubeconfig=config)
        elif scheme == "zookeeper":
            server = stack.enter_context(zookeeper(directory, 1, "maxSessionTimeout=120000"))
            made = Secured(scheme, server.clients["m0"])
        elif scheme == "etcd":
            made = _etcd(stack.enter_context(etcd(directory, 1, "--bcrypt-cost", "4")))
        elif scheme == "redis":
            server = stack.enter_context(redis(directory, persistent=False))
            server.ask("ACL", "SETUSER", "app", "on", "~*", "&*", "+@all")
            made = Secured(scheme, server.addresses["primary"])
            made.set_password = lambda new: server.ask("ACL", "SETUSER", "app", "resetpass", f">{new}")
        elif scheme == "mysql":
            server = stack.enter_context(mysql(ssl_cert=tls.certificate, ssl_key=tls.key))
            made = Secured(scheme, server.addresses["primary"])
            made.set_password = lambda new: server.ask(f"ALTER USER app IDENTIFIED BY '{new}'")
        else:
            server = stack.enter_context(postgres())
            server.ask("CREATE ROLE app LOGIN; CREATE SCHEMA incumbent AUTHORIZATION app")
            rules = "host all postgres 127.0.0.1/32 trust\nhost all all 127.0.0.1/32 scram-sha-256\n"
            server.home.write("primary/pg_hba.conf", rules)
            server.shut_down()
            server.start()
            made = Secured(scheme, server.addresses["primary"])
            made.set_password = lambda new: server.ask(f"ALTER ROLE app PASSWORD '{new}'")
        made.set_password(PASSWORD)
        yield made


def _etcd(server):
    host, port = server.clients["m0"]

    def post(path, token="", **body):
        url, headers = f"http://{host}:{port}/v3/auth/{path}", {"Authorization": token} if token else {}
        request = urllib.request.Request(url, json.dumps(body).encode(), headers)
        with urllib.request.urlopen(request, timeout=20) as response:
            return json.load(response)

    def set_password(new):
        token = post("authenticate", name="root", password=PASSWORD)["token"]
        post("user/changepw", token, name="app", password=new)

    post("role/add", name="root")
    for user in ("root", "app"):
        post("user/add", name=user, password=PASSWORD)
        post("user/grant", user=user, role="root")
    post("enable")
    return Secured("etcd", (host, port), set_password)


class Proxy:
    """Relays connections, with TLS if it has a certificate. One that is shown a wrong certificate isn't relayed."""

    def __init__(self, server, certificate=None):
        self._server, self._sockets, self._threads = server, [], []
        self._listener = socket.create_server(("127.0.0.1", 0))
        self.port = self._listener.getsockname()[1]
        self.attempts, self.completed = 0, 0  # handshakes with a wrong certificate
        self.show(certificate, is_wrong=False)
        self._accepting = threading.Thread(target=self._accept)
        self._accepting.start()

    def show(self, certificate, *, is_wrong):
        context = certificate and ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        if context:
            context.load_cert_chain(certificate.certificate, certificate.key)
        self._mode = context, is_wrong

    def cut(self):
        for each in tuple(self._sockets):
            with suppress(OSError):
                socket.socket.shutdown(each, socket.SHUT_RDWR)

    def close(self):
        self._listener.shutdown(socket.SHUT_RDWR)
        self._accepting.join()
        self._listener.close()
        for thread in self._threads:
            while thread.is_alive():
                self.cut()
                thread.join(0.1)

    def _accept(self):
        with suppress(OSError):
            while True:
                client, _ = self._listener.accept()
                self._sockets.append(client)
                self._threads.append(threading.Thread(target=self._serve, args=(client, *self._mode)))
                self._threads[-1].start()

    def _serve(self, client, context, is_wrong):
        scheme = self._server.scheme
        with suppress(OSError), ExitStack() as stack:
            stack.enter_context(client)
            server = stack.enter_context(socket.create_connection(self._server.address))
            for each in (client, server):
                each.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            if context and (is_wrong or scheme != "mysql"):
                if scheme == "mysql":
                    client.sendall(server.recv(4096))
                if scheme in PREAMBLE_BYTES:
                    client.recv(PREAMBLE_BYTES[scheme], socket.MSG_WAITALL)
                if scheme == "postgresql":
                    client.sendall(b"S")
                client = context.wrap_socket(client, server_side=True, do_handshake_on_connect=False)
                self._sockets.append(stack.enter_context(client))
                self.attempts += is_wrong
                client.do_handshake()
            if is_wrong:  # libpq checks the name after the handshake, so only data counts
                self.completed += bool(client.recv(1))
                return
            while True:
                for source in select.select([client, server], [], [])[0]:
                    if not (data := source.recv(65536)):
                        return
                    (server if source is client else client).sendall(data)
