"""An etcd that asks for logins, or for TLS: the least rights, many clients that log in at once, tokens that it takes back."""

import asyncio
import re
import urllib.request
from collections.abc import Sequence
from contextlib import aclosing, closing
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

import incumbent
from incumbent.engines import registry
from incumbent.engines.api import CellWrite
from incumbent.engines.etcd import gateway, watches
from incumbent.engines.etcd.engine import EtcdEngine
from incumbent.engines.etcd.login import Login
from incumbent.engines.etcd.settings import EtcdSettings
from incumbent.errors import EngineUnavailable, InvalidInput, NotAllowed, SessionGone, WatchLost
from tests.closing import CloseLater
from tests.engines.etcd.engines import (
    PATIENCE_S,
    enable_logins,
    engine_on,
    first,
    joined,
    name,
    text,
)
from tests.engines.etcd.service import EtcdService, serving
from tests.engines.topologies.balancer import Balancer
from tests.net.certificates import Authority
from tests.servers.etcd import VERSIONS

pytestmark = pytest.mark.slow

CHEAP = ("--bcrypt-cost", "4")
RIGHTS = (
    ("READWRITE", "/t/e/"),
    ("READWRITE", "/t/%incumbent/cells/e/"),
    ("READWRITE", "/t/%incumbent/sessions/"),
    ("READWRITE", "/t/%incumbent/left/"),
    ("READ", "/t/%incumbent/incarnation"),
)
"""As docs/engines/etcd.md has them."""


def add_user(service: EtcdService, user: str, rights: Sequence[tuple[str, str]]) -> None:
    """Before logins are enabled."""
    ask = service.server.ask
    ask("m0", "/v3/auth/user/add", name=user, password="hush")
    ask("m0", "/v3/auth/role/add", name=user)
    ask("m0", "/v3/auth/user/grant", user=user, role=user)
    for kind, prefix in rights:
        end = prefix[:-1] + chr(ord(prefix[-1]) + 1)
        perm = {"permType": kind, "key": text(prefix.encode()), "range_end": text(end.encode())}
        ask("m0", "/v3/auth/role/grant", name=user, perm=perm)


async def test_the_least_rights_are_enough_and_each_is_needed(tmp_path: Path) -> None:
    """Who lacks one is refused before anything is left behind, with the right to grant."""
    with serving(tmp_path, 1, *CHEAP) as service:
        add_user(service, "enough", RIGHTS)
        add_user(service, "reader", [("READ", "/t/")])
        lacking = {f"lacks{n}": [*RIGHTS[:n], *RIGHTS[n + 1 :]] for n in range(len(RIGHTS))}
        for user, rights in lacking.items():
            add_user(service, user, rights)
        enable_logins(service, "hush")

        def url(user: str) -> str:
            return service.url(path="/t").replace("etcd://", f"etcd://{user}:hush@")

        async with (
            incumbent.connect(url("enough"), ttl=2.0, guardian=False) as one,
            incumbent.connect(url("enough"), ttl=2.0, guardian=False) as two,
            incumbent.connect(url("reader"), ttl=2.0, guardian=False) as reader,
        ):
            async with one.election("e", candidate="one", fenced=True).campaign() as term:
                leader = await reader.election("e").leader()
                assert leader is not None
                assert leader.candidate == "one"
            async with two.election("e", fenced=True).campaign() as after:
                assert after.token > term.token
        with pytest.raises(NotAllowed):
            await registry.bump(url("enough"))
        for user in (*lacking, "reader"):
            with pytest.raises(NotAllowed, match="readwrite.* below '/t/'"):
                async with (
                    incumbent.connect(url(user), ttl=2.0, guardian=False) as cluster,
                    cluster.election("e", fenced=True).campaign(),
                ):
                    pass
        async with engine_on(service.url().replace("etcd://", "etcd://root:root@")) as operator:
            left = await operator._gateway.ask("/v3/lease/leases", {}, timeout_s=5.0)
            assert left.get("leases", []) == []


@pytest.mark.parametrize("version", VERSIONS)
async def test_a_user_with_few_rights_lists_and_watches_its_own_groups(
    tmp_path: Path, version: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(watches, "OWN_STREAMS_MAX", 0)
    monkeypatch.setattr(gateway, "ATTEMPT_S", gateway.ATTEMPT_S_MAX)
    with serving(tmp_path, 1, *CHEAP, version=version) as service:
        add_user(service, "few", [*RIGHTS, ("READ", "/t/%incumbent/cells/e"), ("WRITE", "/t/other/")])
        enable_logins(service, "hush")
        url = service.url(path="/t?timeout=30")
        async with (
            engine_on(url.replace("//", "//app:hush@")) as app,
            engine_on(url.replace("//", "//few:hush@")) as few,
        ):
            cursor = (await few.roster("e")).cursor
            for group in ("e", "other"):
                await joined(app, group)
                await app.write_cells(group, [CellWrite("c", b"", None)], None)
            found = [(each.name, each.cells) async for page in few.list_groups() for each in page]
            assert found == [("e", ("c",))]
            with pytest.raises(WatchLost, match="permission denied"):  # for the shared stream, only once
                await anext(few.watch("e", cursor))
            async with aclosing(few.watch("e", cursor)) as watch:  # type: ignore[type-var]
                await anext(watch)


async def test_a_password_file_is_read_for_every_login(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, close_later: CloseLater
) -> None:
    monkeypatch.setattr(gateway, "ATTEMPT_S", 30.0)
    monkeypatch.setattr(gateway, "ATTEMPT_S_MAX", 30.0)
    file = tmp_path / "password"
    with serving(tmp_path, 1, *CHEAP) as service:
        enable_logins(service, "first")
        url = service.url(path=f"/t?timeout=30&password_file={file}").replace("//", "//app@")
        with pytest.raises(InvalidInput, match="password_file"):
            await registry.connect(url)
        file.write_text("first\n")
        async with engine_on(url) as engine, engine_on(service.url().replace("//", "//root:root@")) as root:
            session, _ = await joined(engine, "g")
            await root._gateway.ask(
                "/v3/auth/user/changepw", {"name": "app", "password": "second"}, timeout_s=30
            )
            for call in (engine.renew(session), engine.roster("g")):
                with pytest.raises(NotAllowed, match="credentials"):
                    await call
            file.write_text("second\n")
            await engine.renew(session)
            ender = close_later(registry.ender("etcd"))
            assert await ender.end(session.ref)
            await ender.close()


async def test_many_log_in_at_once_and_each_once(tmp_path: Path) -> None:
    """An etcd hashes a password for a while, also when nobody waits any more; and a restart forgets all logins."""
    clients = 12
    with serving(tmp_path) as service:
        enable_logins(service, "hush")
        url = service.url(path="/t?timeout=40").replace("etcd://", "etcd://app:hush@")
        engines = await asyncio.gather(*(registry.connect(url) for _ in range(clients)))
        assert _logins(service) == clients
        sessions = [await engine.open_session(60.0, f"{n}" * 32) for n, engine in enumerate(engines)]
        await asyncio.to_thread(_restart, service)
        await asyncio.gather(
            *(engine.renew(session) for engine, session in zip(engines, sessions, strict=True))
        )
        assert _logins(service) < 2 * clients  # some were asked for before it had a leader
        for engine in engines:
            await engine.close()


def _restart(service: EtcdService) -> None:
    service.server.kill("m0")
    service.server.start("m0")


def _logins(service: EtcdService) -> int:
    """That this etcd was asked for since it started."""
    host, port = service.server.clients["m0"]
    with urllib.request.urlopen(f"http://{host}:{port}/metrics", timeout=10) as metrics:
        told = metrics.read().decode()
    found = re.search(r'grpc_server_started_total\{grpc_method="Authenticate".*\} (\d+)', told)
    assert found is not None
    return int(found[1])


@pytest.mark.parametrize("version", VERSIONS)
async def test_a_token_of_before_is_asked_for_anew(tmp_path: Path, version: str) -> None:
    """P48: whoever enables logins, or changes a user, makes all tokens old, and versions say so in different words."""
    signed = Authority(tmp_path / "signing").issue("tokens")
    token = f"jwt,pub-key={signed.certificate},priv-key={signed.key},sign-method=ES256,ttl=10m"
    with serving(tmp_path, 1, *CHEAP, "--auth-token", token, version=version) as service:
        plain = service.url(path="/t")
        async with (
            engine_on(plain.replace("etcd://", "etcd://root:root@")) as operator,
            engine_on(plain.replace("etcd://", "etcd://app:hush@")) as engine,
        ):
            session, member = await joined(engine, "g")
            enable_logins(service, "hush")
            await engine.renew(session)
            user = {"name": "somebody", "password": "new"}
            await operator._gateway.ask("/v3/auth/user/add", user, timeout_s=5.0)
            await engine.renew(session)
            await first(engine, member)


async def test_a_certificate_with_a_name_is_refused_with_the_reason(tmp_path: Path) -> None:
    """etcd's gateway takes none with a common name while logins are enabled."""
    authority = Authority(tmp_path / "ca")
    server, client = authority.issue("127.0.0.1"), authority.issue("client")
    (tmp_path / "etcd").mkdir()
    with serving(tmp_path / "etcd", 1, *CHEAP, tls=server) as service:
        enable_logins(service, "hush")
        files = f"?tls_ca={authority.file}&tls_certificate={client.certificate}&tls_key={client.key}"
        url = service.url(path=f"/t{files}").replace("etcd://", "etcd://app:hush@")
        async with engine_on(url) as engine:
            await joined(engine, "g")
        named = authority._ca.issue_cert("client", common_name="app")
        named.private_key_pem.write_to_path(str(client.key))
        named.cert_chain_pems[0].write_to_path(str(client.certificate))
        with pytest.raises(NotAllowed, match="common name"):
            await registry.connect(url)


async def test_a_login_goes_on_when_nobody_waits() -> None:
    """The next request finds it, in place of another one behind it."""
    asked: list[str] = []

    async def post(path: str, _: object, __: float) -> dict[str, str]:
        asked.append(path)
        if path == "/v3/auth/authenticate":
            await responds.wait()
        return {"token": "t"}

    login, responds = Login(EtcdSettings((("h", 1),), "app", "hush"), post), asyncio.Event()
    with pytest.raises(EngineUnavailable, match="longer"):
        await login.token(0.01)
    responds.set()
    assert await login.token(5.0) == "t"
    assert asked.count("/v3/auth/authenticate") == 1
    await login.close()


async def test_a_token_that_runs_out_ends_nothing(
    tmp_path: Path, caplog: pytest.LogCaptureFixture, close_later: CloseLater
) -> None:
    """P48: tokens are taken back all the time. A term is held over that, who waits is woken, and no password is said."""
    with serving(tmp_path, 1, "--auth-token-ttl", "1", "--bcrypt-cost", "4") as service:
        enable_logins(service, "hush")
        plain = service.url(path="/t")
        url = plain.replace("etcd://", "etcd://app:hush@")
        async with (
            engine_on(plain.replace("etcd://", "etcd://root:root@")) as operator,
            incumbent.connect(url, ttl=2.0, guardian=False) as one,
            incumbent.connect(url, ttl=2.0, guardian=False) as two,
        ):
            taking = asyncio.create_task(_take_tokens_back(operator))
            heir = asyncio.create_task(_lead_for(two, 0.0, after=one))
            term = await _lead_for(one, 2.5)
            assert await heir > term
            taking.cancel()
            await asyncio.gather(taking, return_exceptions=True)
        async with engine_on(url) as engine:
            (session, _), (lasting, _) = await joined(engine, name()), await joined(engine, name())
            token = engine._gateway.login._token
            ender = close_later(registry.ender("etcd"))
            await ender.prepare(session.ref)
            await asyncio.sleep(2.5)  # nobody uses the tokens, so they run out
            assert await ender.end(session.ref)
            assert not await ender.end(session.ref)
            await ender.close()
            await engine.renew(lasting)
            assert engine._gateway.login._token != token
            with pytest.raises(NotAllowed):
                await engine._gateway.ask("/v3/kv/put", {"key": text(b"/elsewhere")}, timeout_s=5.0)
        for wrong in ("etcd://app:hush2@", "etcd://", "etcd://nobody:hush@"):
            with pytest.raises(NotAllowed) as caught:
                await registry.connect(plain.replace("etcd://", wrong))
            assert "hush" not in str(caught.value)
        examination = await registry.examine(service.url().replace("etcd://", "etcd://root:root@"))
        assert not {"etcd-open", "etcd-login-useless"} & {each.code for each in examination.findings}
    assert "hush" not in caplog.text


@pytest.mark.long
@pytest.mark.parametrize("version", VERSIONS)
@pytest.mark.parametrize("tokens", ["simple", "jwt"])
async def test_a_term_outlasts_the_rotation_of_every_credential(
    tmp_path: Path, version: str, tokens: str
) -> None:
    """P48: tokens last for 2 s, and the password, the users and the client certificate change while one leads and one waits."""
    authority, password, ttl_s = Authority(tmp_path / "ca"), tmp_path / "password", 6.0
    server, client, signed = (authority.issue(each) for each in ("127.0.0.1", "client", "tokens"))
    jwt = f"jwt,pub-key={signed.certificate},priv-key={signed.key},sign-method=ES256,ttl=2s"
    options = ("--auth-token", jwt) if tokens == "jwt" else ("--auth-token-ttl", "2")
    (tmp_path / "etcd").mkdir()
    with (
        serving(tmp_path / "etcd", 1, *CHEAP, *options, version=version, tls=server) as service,
        closing(await asyncio.to_thread(Balancer, service.server.clients["m0"])) as front,
    ):
        enable_logins(service, "first")
        password.write_text("first\n")
        expires = datetime.now(UTC) + timedelta(seconds=2 * ttl_s)
        expiring = authority._ca.issue_cert("client", not_after=expires)
        expiring.private_key_pem.write_to_path(str(client.key))
        expiring.cert_chain_pems[0].write_to_path(str(client.certificate))
        files = f"tls_ca={authority.file}&tls_certificate={client.certificate}&tls_key={client.key}"
        url = f"etcd://app@{front.host}/t?password_file={password}&{files}"
        async with (
            engine_on(f"etcd://root:root@{front.host}?{files}") as root,
            incumbent.connect(url, ttl=ttl_s, guardian=False) as one,
            incumbent.connect(url, ttl=ttl_s, guardian=False) as two,
        ):
            async with one.election("e", fenced=True).campaign() as term:
                heir = asyncio.create_task(_lead_for(two, 0.0))
                await asyncio.sleep(ttl_s)
                for path, user in (("add", "somebody"), ("changepw", "app")):
                    body = {"name": user, "password": "second"}
                    await root._gateway.ask(f"/v3/auth/user/{path}", body, timeout_s=PATIENCE_S)
                    await asyncio.sleep(1)
                password.write_text("second\n")
                authority.issue("client", into=client)
                await asyncio.sleep(max(0.0, (expires - datetime.now(UTC)).total_seconds()) + 1)
                front.disconnect()  # an open connection outlives its certificate
                await asyncio.sleep(ttl_s)
                term.check()
                assert not heir.done()
            assert await asyncio.wait_for(heir, PATIENCE_S) > term.token


async def _take_tokens_back(operator: EtcdEngine) -> None:
    """A password that is set, be it to the same one, ends the user's logins."""
    while True:
        await asyncio.sleep(0.4)
        body = {"name": "app", "password": "hush"}
        await operator._gateway.ask("/v3/auth/user/changepw", body, timeout_s=5.0)


async def _lead_for(
    cluster: incumbent.Cluster, seconds: float, after: incumbent.Cluster | None = None
) -> int:
    if after is not None:
        async with asyncio.timeout(PATIENCE_S):
            while not await after.election("e").leader():
                await asyncio.sleep(0.05)
    async with cluster.election("e", fenced=True).campaign() as term:
        await asyncio.sleep(seconds)
        term.check()
        return term.token


async def test_tls_both_ways(tmp_path: Path, close_later: CloseLater) -> None:
    authority = Authority(tmp_path / "ca")
    server, client = authority.issue("127.0.0.1"), authority.issue("client")
    (tmp_path / "etcd").mkdir()
    with serving(tmp_path / "etcd", tls=server) as service:
        files = f"?tls_ca={authority.file}&tls_certificate={client.certificate}&tls_key={client.key}"
        async with engine_on(service.url(path=f"/t{files}")) as engine:
            session, member = await joined(engine, "g")
            await first(engine, member)
            ender = close_later(registry.ender("etcd"))
            await ender.prepare(session.ref)
            assert await ender.end(session.ref)
            await ender.close()
            with pytest.raises(SessionGone):
                await engine.renew(session)
            former = engine._gateway._clients
            authority.issue("client", into=client)
            engine._gateway._files._reloader._looked_s = 0.0
            assert (await engine.roster("g")).members == ()  # over new connections
            assert engine._gateway._clients is not former
        expired = authority.issue("client", expired=True)
        files = f"?tls_ca={authority.file}&tls_certificate={expired.certificate}&tls_key={expired.key}&timeout=0.5"
        with pytest.raises(EngineUnavailable):
            await registry.connect(service.url(path=f"/t{files}"))
        stranger = Authority(tmp_path / "other")
        for wrong in (
            f"?tls_ca={stranger.file}&tls_certificate={client.certificate}&tls_key={client.key}",
            "",
            f"?tls_ca={authority.file}",
        ):
            with pytest.raises(EngineUnavailable):
                await registry.connect(service.url(path=f"/t{wrong}{'&' if wrong else '?'}timeout=0.5"))
