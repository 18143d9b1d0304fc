"""What somebody on the network can and cannot do who has no login: SECURITY.md names these tests."""

import gc
import json
import ssl
import struct
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest

import incumbent
from incumbent.engines import registry
from incumbent.errors import IncumbentError
from incumbent.fencing import wsgi
from incumbent.fencing.memory import Fence
from incumbent.fencing.rule import TOKEN_MAX
from incumbent.net.tls import TlsFiles
from tests.net.certificates import Authority
from tests.security.impostor import impostor

SECRET = "correct-horse-battery"
LOGIN = f"me:{SECRET}@127.0.0.1"
WELCOMES = {
    "etcd": b'HTTP/1.1 200 OK\r\nContent-Length: 47\r\n\r\n{"version":"3.6.0","header":{"cluster_id":"1"}}',
    "redis": b"+PONG\r\n",
    "zookeeper": struct.pack(">iiiqi16x", 36, 0, 4000, 7, 16),
}
"""What a client hears before it logs in."""
ENGINES = ("cluster", "etcd", "kubernetes", "postgresql", "redis", "zookeeper")


def url(engine: str, port: int, directory: Path, tls: TlsFiles | None) -> str:
    """With a secret. `tls` is the client's own certificate, and the authority that it trusts."""
    (directory / "secret").write_text(SECRET)
    (directory / "secret").chmod(0o600)
    files = "" if tls is None else f"&tls_certificate={tls.certificate}&tls_key={tls.key}&tls_ca={tls.ca}"
    match engine:
        case "cluster":
            return f"cluster://127.0.0.1:{port}?cluster=app&secret_file={directory / 'secret'}{files}"
        case "etcd":
            return f"etcd://{LOGIN}:{port}/x?timeout=0.5{files}"
        case "redis":
            return f"redis://{LOGIN}:{port}/0?accept=advisory&timeout=0.5{files}"
        case "zookeeper":
            return f"zookeeper://{LOGIN}:{port}/x?layout=kazoo{files}"
        case "postgresql":
            checked = "disable" if tls is None else f"verify-full&sslrootcert={tls.ca}"
            return f"postgresql://{LOGIN}:{port}/db?timeout=1&sslmode={checked}"
        case _:
            return f"kubernetes://default?timeout=0.5&kubeconfig={kubeconfig(port, directory, tls)}"


def kubeconfig(port: int, directory: Path, tls: TlsFiles | None) -> Path:
    server = {"server": f"http{'s' if tls else ''}://127.0.0.1:{port}"}
    config = {
        "current-context": "c",
        "contexts": [{"name": "c", "context": {"cluster": "k", "user": "u"}}],
        "clusters": [
            {"name": "k", "cluster": server | ({"certificate-authority": str(tls.ca)} if tls else {})}
        ],
        "users": [{"name": "u", "user": {"token": SECRET}}],
    }
    (directory / "config").write_text(json.dumps(config))
    return directory / "config"


async def heard(engine: str, directory: Path, shown: TlsFiles | None, ours: TlsFiles | None) -> bytes:
    """What an impostor with the certificate `shown` hears of a client."""
    context = None
    if shown is not None:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(shown.certificate, shown.key)
    with impostor(
        context, WELCOMES.get(engine, b""), postgres=engine == "postgresql" and shown is not None
    ) as one:
        with pytest.raises(IncumbentError):
            client = await registry.connect(url(engine, one.port, directory, ours))
            await client.close()
        gc.collect()
        return one.heard()


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore::ResourceWarning")  # kazoo closes no socket whose handshake failed
@pytest.mark.parametrize("engine", ENGINES)
@pytest.mark.long
async def test_with_tls_an_impostor_hears_no_secret(engine: str, tmp_path: Path) -> None:
    """Neither with a certificate of his own authority, nor with one of ours for another name."""
    ours, other = Authority(tmp_path / "ours"), Authority(tmp_path / "other")
    client = ours.issue("client")
    for shown in (other.issue("127.0.0.1", "a.app.incumbent"), ours.issue("elsewhere.example")):
        assert SECRET.encode() not in await heard(engine, tmp_path, shown, client)
    assert await heard(engine, tmp_path, ours.issue("127.0.0.1", "a.app.incumbent"), client), "he can hear"


@pytest.mark.slow
@pytest.mark.parametrize("engine", ["etcd", "kubernetes", "redis", "zookeeper"])
async def test_without_tls_the_password_can_be_read_on_the_way(engine: str, tmp_path: Path) -> None:
    assert SECRET.encode() in await heard(engine, tmp_path, None, None)


@pytest.mark.linux
async def test_elections_of_one_machine_use_no_network(tmp_path: Path) -> None:
    def ports() -> set[str]:
        """Sockets of this process that a network could reach."""
        internet = set[str]()
        for table in ("tcp", "tcp6", "udp", "udp6"):
            rows = Path(f"/proc/self/net/{table}").read_text().splitlines()[1:]
            internet |= {f"socket:[{row.split()[9]}]" for row in rows}
        own = set[str]()
        for fd in Path("/proc/self/fd").iterdir():
            with suppress(OSError):
                own.add(str(fd.readlink()))
        return own & internet

    before = ports()
    async with incumbent.connect(f"local://{tmp_path}/x") as cluster, cluster.election("e").campaign():
        assert ports() == before


def test_a_login_outside_of_the_fence_keeps_strangers_from_raising_it() -> None:
    """And a fence outside of the login does not: one request with the highest token shuts out every leader."""
    fence = Fence("scheduler")

    def login(application: Any) -> Any:
        def admit(environ: dict[str, str], start_response: Any) -> Any:
            if "HTTP_AUTHORIZATION" in environ:
                return application(environ, start_response)
            start_response("401 Unauthorized", [])
            return [b""]

        return admit

    def service(_: dict[str, str], start_response: Any) -> list[bytes]:
        start_response("200 OK", [])
        return [b""]

    request = {"REQUEST_METHOD": "POST", "HTTP_FENCING_TOKEN": str(TOKEN_MAX)}
    for application, highest in (
        (login(wsgi.Fenced(service, fence)), 0),
        (wsgi.Fenced(login(service), fence), TOKEN_MAX),
    ):
        answers = list[str]()
        list(application(dict(request), lambda status, *_, into=answers: into.append(status)))
        assert answers == ["401 Unauthorized"]
        assert fence.highest() == highest
