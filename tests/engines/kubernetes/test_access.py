"""How the API server is found and trusted, and the small HTTP client: every odd input is refused in words."""

import asyncio
import base64
import json
import os
import ssl
import traceback
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from datetime import UTC, datetime, timedelta
from ipaddress import ip_address
from pathlib import Path
from typing import Any

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

from incumbent.engines.kubernetes import access as access_module
from incumbent.engines.kubernetes import connect, credentials, parse
from incumbent.engines.kubernetes.access import open_access
from incumbent.engines.kubernetes.reference import KubernetesReference
from incumbent.engines.kubernetes.settings import KubernetesSettings, find_settings
from incumbent.errors import EngineUnavailable, InvalidInput, OutcomeUnknown
from incumbent.net.http import HttpClient, parse_retry_after
from incumbent.net.tls import TlsFiles
from incumbent.testing.kubernetes import KubernetesFake
from incumbent.testing.kubernetes.validation import Refused
from tests.closing import CloseLater
from tests.net.certificates import Authority

YAML = """
apiVersion: v1
kind: Config
current-context: one
contexts:
- name: one
  context: {cluster: c, user: u, namespace: apps}
- name: two
  context: {cluster: c, user: u}
clusters:
- name: c
  cluster: {server: "http://127.0.0.1:6443/prefix"}
users:
- name: u
  user: {token: sesame}
"""


def config(user: Any = None, **cluster: Any) -> str:
    return json.dumps(
        {
            "current-context": "one",
            "contexts": [{"name": "one", "context": {"cluster": "c", "user": "u"}}],
            "clusters": [{"name": "c", "cluster": {"server": "http://h:1"} | cluster}],
            "users": [{"name": "u", "user": user or {}}],
        }
    )


def place(path: Path, text: str, context: str = "", namespace: str = "") -> KubernetesSettings:
    (path / "config").write_text(text)
    return KubernetesSettings(str(path / "config"), context, namespace)


def test_a_kubeconfig_in_yaml_is_read(tmp_path: Path) -> None:
    access = open_access(place(tmp_path, YAML))
    assert (access.host, access.port, access.prefix, access.tls) == ("127.0.0.1", 6443, "/prefix", None)
    assert (access.namespace, access.token()) == ("apps", "sesame")
    assert "sesame" not in repr(access)
    assert open_access(place(tmp_path, YAML, "two")).namespace == "default"
    assert open_access(place(tmp_path, YAML, "two", "mine")).namespace == "mine"


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
@pytest.mark.parametrize("form", ["yaml", "json"])
def test_a_kubeconfig_is_read_as_windows_saves_it(tmp_path: Path, form: str, encoding: str) -> None:
    where = place(tmp_path, YAML if form == "yaml" else config(user={"token": "sesame"}))
    (file,) = tmp_path.iterdir()
    file.write_bytes(file.read_text().replace("\n", "\r\n").encode(encoding))
    assert open_access(where).token() == "sesame"


def test_a_kubeconfig_in_another_encoding_names_the_cause(tmp_path: Path) -> None:
    where = place(tmp_path, YAML)
    (file,) = tmp_path.iterdir()
    file.write_bytes(f"# Zoë\n{YAML}".encode("latin-1"))
    with pytest.raises(InvalidInput, match="is not UTF-8 or UTF-16; save it as UTF-8"):
        open_access(where)


@pytest.mark.parametrize(
    ("text", "says"),
    [
        ('{\n"a": 1,\n"b" 2}', "line 3"),
        ("a: 1\nb: [", "line 2"),
        ("apiVersion: v1\nclusters:\n- name: dev\n\tcluster: {}\n", "line 4"),
        ("a: 1\nb: \x07\n", "line 2"),
        ("a: 2024-13-45", "date"),
        ("[]", "object"),
        ("{}", "current-context"),
        ("", "current-context"),
        (config(user={"token": "one\ntwo"}), "users[u].user.token"),
        (config(server=""), "clusters[c].cluster.server"),
        (config(user={"exec": {"command": "aws"}}), "users[u].user.exec.apiVersion"),
        (config(user={"auth-provider": {"name": "gcp"}}), "auth-provider"),
        (config(user={"username": "u", "password": "p"}), "username"),
        (config(user={"as": "root"}), "users[u].user.as"),
        (config(**{"insecure-skip-tls-verify": True}), "insecure-skip-tls-verify"),
        (config(**{"proxy-url": "http://p"}), "proxy-url"),
        (config(server="ftp://h"), "clusters[c].cluster.server"),
        (config(server="http://h:port"), "clusters[c].cluster.server"),
        (config(server="http://[::1"), "clusters[c].cluster.server"),
        (config(server=7), "clusters[c].cluster.server"),
        (config(server="https://h", **{"certificate-authority-data": "?"}), "not base64"),
        (
            config(server="https://h", **{"certificate-authority-data": "eA=="}),
            "cluster.certificate-authority-data ",
        ),
        (
            config(server="https://h", **{"certificate-authority": "missing.pem"}),
            "cluster.certificate-authority ",
        ),
        (config({"client-certificate": "missing.pem"}, server="https://h"), "user.client-certificate "),
        (config().replace('"one"', '"x"', 1), "no context named 'x'"),
    ],
)
def test_what_a_kubeconfig_may_not_say_is_refused(tmp_path: Path, text: str, says: str) -> None:
    with pytest.raises(InvalidInput) as caught:
        open_access(place(tmp_path, text))
    assert caught.value.field == "kubeconfig"
    assert says in caught.value.problem
    assert str(tmp_path / "config") in caught.value.problem


def test_a_syntax_error_does_not_reveal_the_line(tmp_path: Path) -> None:
    text = YAML.replace("sesame", "*sesame")
    with pytest.raises(InvalidInput, match="line 15") as caught:
        open_access(place(tmp_path, text))
    assert "sesame" not in "".join(traceback.format_exception(caught.value, limit=0))


def test_an_error_names_the_one_of_several_kubeconfigs_that_has_it(tmp_path: Path) -> None:
    good, bad = tmp_path / "good", tmp_path / "bad"
    good.write_text('{"current-context": "one"}')
    bad.write_text(config(server=7))
    with pytest.raises(InvalidInput) as caught:
        open_access(KubernetesSettings(f"{good}{os.pathsep}{bad}", "", ""))
    assert str(bad) in caught.value.problem
    assert str(good) not in caught.value.problem


@pytest.mark.parametrize(
    "url",
    [
        "kubernetes://a,b",
        "kubernetes://a:80",
        "kubernetes://user@a",
        "kubernetes://a/b",
        "kubernetes://A",
        "kubernetes://a_b",
        "kubernetes://-a",
        "kubernetes://" + "a" * 64,
        "kubernetes://a?contxt=x",
        "kubernetes://a?timeout=0",
        "kubernetes://a?kubeconfig=/nowhere",
    ],
)
def test_a_wrong_url_is_refused(url: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("KUBERNETES_SERVICE_HOST", raising=False)
    file = tmp_path / "config"
    file.write_text(config())
    monkeypatch.setenv("KUBECONFIG", str(file))
    with pytest.raises(InvalidInput):
        parse(url)


def test_where_it_looks_by_itself(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("KUBERNETES_SERVICE_HOST", "10.0.0.1")
    assert find_settings("", "", "") == KubernetesSettings("", "", "")
    monkeypatch.delenv("KUBERNETES_SERVICE_HOST")
    monkeypatch.setenv("KUBECONFIG", str(tmp_path / "config"))
    with pytest.raises(InvalidInput):
        find_settings("", "", "")
    (tmp_path / "config").write_text(YAML)
    assert find_settings("", "c", "n") == KubernetesSettings(str(tmp_path / "config"), "c", "n")


def test_several_kubeconfigs_are_one(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """As with kubectl: what comes first counts, a file that is missing does not, and a path is relative to its own file."""
    monkeypatch.delenv("KUBERNETES_SERVICE_HOST", raising=False)
    for name in ("users", "rest"):
        (tmp_path / name).mkdir()
    users = {"current-context": "two", "users": [{"name": "u", "user": {"tokenFile": "token"}}]}
    (tmp_path / "users" / "config").write_text(json.dumps(users))
    (tmp_path / "users" / "token").write_text("first")
    (tmp_path / "rest" / "config").write_text(YAML)
    files = [tmp_path / "missing", tmp_path / "users" / "config", tmp_path / "rest" / "config"]
    monkeypatch.setenv("KUBECONFIG", os.pathsep.join(map(str, files)))
    found = find_settings("", "", "")
    access = open_access(found)
    assert (access.port, access.namespace, access.token()) == (6443, "default", "first")
    assert (
        KubernetesReference.from_bytes(KubernetesReference(found, "incumbent-s-x", "uid").to_bytes()).settings
        == found
    )


def test_a_pod_uses_its_service_account(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    authority = Authority(tmp_path / "ca")
    monkeypatch.setattr(access_module, "SERVICE_ACCOUNT", tmp_path)
    monkeypatch.setenv("KUBERNETES_SERVICE_HOST", "10.0.0.1")
    monkeypatch.setenv("KUBERNETES_SERVICE_PORT", "6443")
    monkeypatch.setenv("KUBERNETES_SERVICE_PORT_HTTPS", "443")  # it stays when a pod overrides the other two
    with pytest.raises(InvalidInput):
        open_access(KubernetesSettings("", "", ""))
    (tmp_path / "ca.crt").write_text(authority.file.read_text())
    (tmp_path / "namespace").write_text("apps\n")
    (tmp_path / "token").write_text("one\n")
    access = open_access(KubernetesSettings("", "", ""))
    assert (access.host, access.port, access.namespace, access.token()) == ("10.0.0.1", 6443, "apps", "one")
    (tmp_path / "token").write_text("two\n")
    assert access.token() == "one"
    access.distrust()
    assert access.token() == "two"
    access.distrust()
    (tmp_path / "token").unlink()
    with pytest.raises(EngineUnavailable):
        access.token()


async def test_tls_and_a_client_certificate(tmp_path: Path, close_later: CloseLater) -> None:
    authority = Authority(tmp_path / "ca")
    served, ours = authority.issue("127.0.0.1"), authority.issue("client")
    tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH, cafile=str(authority.file))
    tls.load_cert_chain(served.certificate, served.key)
    tls.verify_mode = ssl.CERT_REQUIRED
    async with KubernetesFake(token="", tls=tls) as fake:
        user = {
            "client-certificate-data": base64.b64encode(ours.certificate.read_bytes()).decode(),
            "client-key-data": base64.b64encode(ours.key.read_bytes()).decode(),
        }
        ca = {"certificate-authority": str(authority.file)}
        file = place(tmp_path, config(user, server=fake.url, **ca)).kubeconfig
        engine = close_later(await connect(f"kubernetes://default?kubeconfig={file}"))
        assert (await engine.roster("e")).members == ()
        await engine.close()
        stranger = Authority(tmp_path / "other")
        file = place(
            tmp_path, config(user, server=fake.url, **{"certificate-authority": str(stranger.file)})
        ).kubeconfig
        with pytest.raises(EngineUnavailable):
            await connect(f"kubernetes://default?kubeconfig={file}")


@pytest.mark.parametrize(
    "form",
    ["wrapped", "inline key", "inline certificate", "comment", "token block", "two documents", "no scheme"],
)
async def test_what_kubectl_accepts_connects(form: str, tmp_path: Path) -> None:
    def inline(data: bytes) -> str:
        return base64.b64encode(data).decode()

    authority = Authority(tmp_path / "ca")
    served, ours = authority.issue("127.0.0.1"), authority.issue("client")
    tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH, cafile=str(authority.file))
    tls.load_cert_chain(served.certificate, served.key)
    tls.verify_mode = ssl.CERT_REQUIRED
    async with KubernetesFake(tls=tls) as fake:
        ca = authority.file.read_bytes()
        cluster = {"server": fake.url, "certificate-authority-data": inline(ca)}
        user = {"token": fake.token, "client-certificate": str(ours.certificate), "client-key": str(ours.key)}
        match form:
            case "wrapped":
                cluster["certificate-authority-data"] = base64.encodebytes(ca).decode()
            case "inline key":
                user["client-key-data"] = inline(Path(user.pop("client-key")).read_bytes())
            case "inline certificate":
                user["client-certificate-data"] = inline(Path(user.pop("client-certificate")).read_bytes())
            case "comment":
                cluster["certificate-authority-data"] = inline("# Zürich\n".encode() + ca)
            case "token block":
                user["token"] += "\n"
            case "no scheme":
                cluster["server"] = fake.url.removeprefix("https://")
        text = config(user, **cluster)
        if form == "two documents":
            text = f"---\n{text}\n---\n"
        engine = await connect(f"kubernetes://default?kubeconfig={place(tmp_path, text).kubeconfig}")
        try:
            assert (await engine.roster("e")).members == ()
        finally:
            await engine.close()


@pytest.mark.parametrize(("server", "has_tls"), [("localhost:8001", False), ("api.example:6443", True)])
def test_a_server_without_a_scheme_is_only_plain_on_loopback(
    server: str, tmp_path: Path, *, has_tls: bool
) -> None:
    access = open_access(place(tmp_path, config(server=server)))
    assert f"{access.host}:{access.port}" == server
    assert (access.tls is not None) is has_tls


def root_without_key_identifiers(path: Path) -> tuple[Path, TlsFiles]:
    """An authority as clusters made with Kubernetes 1.16 have it, and a server's certificate of it."""
    now = datetime.now(UTC)
    keys = [ec.generate_private_key(ec.SECP256R1()) for _ in range(2)]
    names = [
        x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, name)]) for name in ("kubernetes", "api")
    ]
    extensions: tuple[x509.ExtensionType, ...] = (
        x509.BasicConstraints(ca=True, path_length=None),
        x509.SubjectAlternativeName([x509.IPAddress(ip_address("127.0.0.1"))]),
    )
    files = TlsFiles(path / "api.pem", path / "api.key", path / "old-ca.pem")
    for key, name, extension, file in zip(
        keys, names, extensions, (files.ca, files.certificate), strict=True
    ):
        made = x509.CertificateBuilder().subject_name(name).issuer_name(names[0]).public_key(key.public_key())
        made = made.serial_number(x509.random_serial_number()).not_valid_before(now - timedelta(days=1))
        made = made.not_valid_after(now + timedelta(days=1)).add_extension(extension, critical=True)
        file.write_bytes(made.sign(keys[0], hashes.SHA256()).public_bytes(serialization.Encoding.PEM))
    private = (serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
    files.key.write_bytes(keys[1].private_bytes(serialization.Encoding.PEM, *private))
    return files.ca, files


async def test_the_clusters_own_authority_is_trusted_as_it_is(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, close_later: CloseLater
) -> None:
    """Since Python 3.13 a default context asks for key identifiers, which such roots lack. Here every Python asks."""
    made = ssl.create_default_context

    def strict(*args: Any, **options: Any) -> ssl.SSLContext:
        context = made(*args, **options)
        context.verify_flags |= ssl.VERIFY_X509_STRICT
        return context

    authority, served = root_without_key_identifiers(tmp_path)
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(served.certificate, served.key)
    monkeypatch.setattr(ssl, "create_default_context", strict)
    async with KubernetesFake(tls=tls) as fake:
        file = fake.kubeconfig(tmp_path / "config", ca_file=authority)
        engine = close_later(await connect(f"kubernetes://default?kubeconfig={file}"))
        await engine.close()


async def test_the_first_401_makes_a_new_client_certificate_count(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, close_later: CloseLater
) -> None:
    """An API server checks the certificate at each request, also on an open connection."""
    monkeypatch.setattr(credentials, "READ_AGAIN_S", 3600.0)
    authority, expired = Authority(tmp_path / "ca"), set[str]()
    served, ours, seen = authority.issue("127.0.0.1"), authority.issue("client"), set[str]()
    tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH, cafile=str(authority.file))
    tls.load_cert_chain(served.certificate, served.key)
    tls.verify_mode = ssl.CERT_REQUIRED

    def check(request: Any, _verb: str) -> None:
        seen.add(serial := request.get_extra_info("peercert")["serialNumber"])
        if serial in expired:
            raise Refused(401, "Unauthorized", "Unauthorized")

    async with KubernetesFake(token="", tls=tls) as fake:
        monkeypatch.setattr(fake, "_check_access", check)
        user = {"client-certificate": str(ours.certificate), "client-key": str(ours.key)}
        text = config(user, server=fake.url, **{"certificate-authority": str(authority.file)})
        file = place(tmp_path, text).kubeconfig
        engine = close_later(await connect(f"kubernetes://default?kubeconfig={file}&timeout=30"))
        authority.issue("client", into=ours)
        expired |= seen
        assert (await engine.roster("e")).members == ()
        await engine.close()


@pytest.mark.parametrize("read_again_s", [0.0, 3600.0])
async def test_certificates_that_are_rotated_are_read_again(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, close_later: CloseLater, read_again_s: float
) -> None:
    """The authority's, and ours. What is half-written is not taken, and the next look finds the rest."""
    monkeypatch.setattr(credentials, "READ_AGAIN_S", read_again_s)

    def serving(authority: Authority) -> ssl.SSLContext:
        served = authority.issue("127.0.0.1")
        tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH, cafile=str(authority.file))
        tls.load_cert_chain(served.certificate, served.key)
        tls.verify_mode = ssl.CERT_REQUIRED
        return tls

    before, after = Authority(tmp_path / "before"), Authority(tmp_path / "after")
    ca, ours = tmp_path / "ca.crt", before.issue("client")
    ca.write_bytes(before.file.read_bytes())
    user = {"client-certificate": str(ours.certificate), "client-key": str(ours.key)}
    async with KubernetesFake(token="", tls=serving(before)) as fake:
        text = config(user, server=fake.url, **{"certificate-authority": str(ca)})
        engine = close_later(
            await connect(f"kubernetes://default?kubeconfig={place(tmp_path, text).kubeconfig}&timeout=2")
        )
        await fake.stop()
        fake._tls = serving(after)
        await fake.start()
        ca.write_bytes(after.file.read_bytes()[:100])
        with pytest.raises(EngineUnavailable):
            await engine.roster("e")
        ca.write_bytes(after.file.read_bytes())
        after.issue("client", into=ours)
        assert (await engine.roster("e")).members == ()
        (tmp_path / "config").write_text(text.replace(fake.url, "https://127.0.0.1:1"))
        assert (await engine.roster("e")).members == ()  # an election does not move to another server
        await engine.close()


@pytest.mark.parametrize(
    "ref", [b"x", b"incumbent-kubernetes/1/", b"incumbent-kubernetes/1/\x93\x01", b"incumbent-local/1/x"]
)
def test_a_garbled_reference_is_refused(ref: bytes) -> None:
    """P77: Input from the network never runs code, and never stops a node."""
    with pytest.raises(InvalidInput):
        KubernetesReference.from_bytes(ref)


# --- the HTTP client --------------------------------------------------------------------------------------------------

Serve = Callable[[asyncio.StreamReader, asyncio.StreamWriter], Awaitable[None]]


@asynccontextmanager
async def served(*replies: bytes) -> AsyncIterator[tuple[HttpClient, list[bytes]]]:
    """A server that answers one request after the other with these bytes, each on a connection of its own."""
    left, asked = list(replies), list[bytes]()

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        asked.append(await reader.readuntil(b"\r\n\r\n"))
        writer.write(left.pop(0))
        writer.close()

    server = await asyncio.start_server(serve, "127.0.0.1", 0)
    client = HttpClient("127.0.0.1", server.sockets[0].getsockname()[1], None)
    try:
        yield client, asked
    finally:
        await client.close()
        server.close()
        await server.wait_closed()


@pytest.mark.parametrize(
    ("reply", "body"),
    [
        (b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok", b"ok"),
        (
            b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n1\r\no\r\n1;x=y\r\nk\r\n0\r\nA: b\r\n\r\n",
            b"ok",
        ),
        (b"HTTP/1.0 200 OK\r\n\r\nok", b"ok"),
        (b"HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok", b"ok"),
        (b"HTTP/1.1 204 No Content\r\n\r\n", b""),
    ],
)
async def test_answers_are_read(reply: bytes, body: bytes) -> None:
    async with served(reply) as (client, asked):
        assert (await client.request("GET", "/x", {}, b"", timeout=5)).body == body
        assert asked[0].startswith(b"GET /x HTTP/1.1\r\nHost: 127.0.0.1:")


@pytest.mark.parametrize(
    "reply",
    [
        b"",
        b"HTTP/1.1 200 OK\r\n",
        b"nonsense\r\n\r\n",
        b"HTTP/1.1 xyz\r\n\r\n",
        b"HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\nok",
        b"HTTP/1.1 200 OK\r\nContent-Length: -1\r\n\r\n",
        b"HTTP/1.1 200 OK\r\nContent-Length: 99999999999\r\n\r\n",
        b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\nzz\r\n",
        b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\nfffffffff\r\n",
        b"HTTP/1.1 200 OK\r\nno colon\r\n\r\n",
        b"HTTP/1.1 200 OK\r\n" + b"".join(b"h%d: x\r\n" % n for n in range(300)) + b"\r\n",
        b"HTTP/1.1 200 OK\r\nx: " + b"y" * (5 << 20) + b"\r\n\r\n",
    ],
)
async def test_an_answer_that_is_none_leaves_the_outcome_unknown(reply: bytes) -> None:
    """P77: and the request is not sent again."""
    async with served(reply, reply) as (client, asked):
        with pytest.raises(OutcomeUnknown):
            await client.request("PUT", "/x", {}, b"{}", timeout=5)
        assert len(asked) == 1


async def test_who_does_not_listen_was_certainly_not_asked(close_later: CloseLater) -> None:
    client = close_later(HttpClient("127.0.0.1", 1, None))
    with pytest.raises(EngineUnavailable):
        await client.request("PUT", "/x", {}, b"", timeout=5)
    await client.close()
    with pytest.raises(EngineUnavailable):
        await client.request("PUT", "/x", {}, b"", timeout=5)


async def test_the_last_line_of_a_stream_needs_no_end() -> None:
    """A refusal of a watch is one line without one; lost, the watch would look like one that ended well."""
    async with served(b"HTTP/1.1 403 Forbidden\r\nContent-Length: 5\r\n\r\none\n2") as (client, _):
        items = [item async for item in client.lines("/x", {}, silence_s_max=5)]
        assert items[1:] == [b"one", b"2"]
    async with served(b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n1\r\no\r\n") as (client, _):
        with pytest.raises(EngineUnavailable):
            [item async for item in client.lines("/x", {}, silence_s_max=5)]


def test_retry_after_is_seconds_or_a_while() -> None:
    assert parse_retry_after({}) is None
    assert parse_retry_after({"retry-after": "3"}) == 3.0
    assert parse_retry_after({"retry-after": "-3"}) == 0.0
    assert parse_retry_after({"retry-after": "Wed, 21 Oct 2026 07:28:00 GMT"}) == 1.0
