"""Credentials from a kubeconfig's exec plugin."""

import base64
import json
import ssl
from collections.abc import AsyncIterator
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import pytest

from incumbent.engines import registry
from incumbent.engines.kubernetes import connect, exec_plugin
from incumbent.errors import EngineUnavailable, InvalidInput
from incumbent.testing.kubernetes import KubernetesFake
from tests.engines.kubernetes.api import api_server
from tests.engines.leading import lead, opened
from tests.net.certificates import Authority
from tests.releases.processes import until

pytestmark = pytest.mark.slow
V1, V1BETA1 = exec_plugin.API_VERSIONS
SCRIPT = """#!/bin/sh
cd "$(dirname "$0")"
printf %s "$KUBERNETES_EXEC_INFO" > info
echo "$1 $PROFILE" >> runs
if [ -e hang ]; then echo $$ > pid.new; mv pid.new pid; exec sleep 600; fi
if [ -e fail ]; then echo "please log in" >&2; exit 3; fi
cat output
"""


class ScriptPlugin:
    """A plugin, and a kubeconfig that names it by a relative path."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        (folder / "plugin").write_text(SCRIPT)
        (folder / "plugin").chmod(0o700)

    def prints(self, version: str = V1, **status: str) -> None:
        text = json.dumps({"apiVersion": version, "kind": "ExecCredential", "status": status})
        (self.folder / "output.new").write_text(text)
        (self.folder / "output.new").replace(self.folder / "output")

    def url(self, api: Any, cluster: Any = None, user: Any = None, **changes: object) -> str:
        path = api.kubeconfig(self.folder / "kubeconfig")
        config = json.loads(path.read_text())
        env = [{"name": "PROFILE", "value": "prod"}]
        plugin = {"apiVersion": V1, "command": "./plugin", "args": ["get-token"], "env": env} | changes
        config["users"][0]["user"] = {"exec": plugin} | (user or {})
        config["clusters"][0]["cluster"] |= cluster or {}
        path.write_text(json.dumps(config))
        return f"kubernetes://default?kubeconfig={path}&timeout=30"

    @property
    def runs(self) -> list[str]:
        return (self.folder / "runs").read_text().splitlines()

    @property
    def info(self) -> Any:
        return json.loads((self.folder / "info").read_text())


@pytest.fixture
def plugin(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> ScriptPlugin:
    monkeypatch.setattr(exec_plugin, "PAUSE_S_MIN", 0.01)
    monkeypatch.setattr(exec_plugin, "PAUSE_S_MAX", 0.05)
    monkeypatch.setattr(exec_plugin, "STOP_WITHIN_S", 0.01)
    return ScriptPlugin(tmp_path)


@pytest.fixture
async def api() -> AsyncIterator[Any]:
    async with api_server() as api:
        yield api


def in_seconds(seconds: float) -> str:
    return (datetime.now(UTC) + timedelta(seconds=seconds)).strftime("%Y-%m-%dT%H:%M:%SZ")


@pytest.mark.parametrize("version", [V1, V1BETA1])
async def test_one_run_serves_all_calls_until_a_401(api: Any, plugin: ScriptPlugin, version: str) -> None:
    plugin.prints(version, token=api.token, expirationTimestamp=in_seconds(3600))
    url = plugin.url(api, apiVersion=version, interactiveMode="IfAvailable")
    async with opened(url) as engine:
        session, _ = await lead(engine)
        assert plugin.runs == ["get-token prod"]
        assert plugin.info == {
            "apiVersion": version,
            "kind": "ExecCredential",
            "spec": {"interactive": False},
        }
        guardian = registry.ender(url)
        try:
            await guardian.prepare(session.ref)
            plugin.prints(version, token="rotated")
            api.token = "rotated"
            await engine.renew(session)
            assert await guardian.end(session.ref)
        finally:
            await guardian.close()


async def test_a_token_is_replaced_before_it_expires(api: Any, plugin: ScriptPlugin) -> None:
    plugin.prints(token=api.token, expirationTimestamp=in_seconds(1))
    async with opened(plugin.url(api)) as engine:
        plugin.prints(token="next")
        await until(lambda: engine._server._runner._current.token == "next")


@pytest.fixture
def long_pauses(plugin: ScriptPlugin, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(exec_plugin, "PAUSE_S_MIN", 3600.0)
    monkeypatch.setattr(exec_plugin, "PAUSE_S_MAX", 3600.0)


@pytest.mark.usefixtures("long_pauses")
async def test_no_pause_outlasts_the_token(api: Any, plugin: ScriptPlugin) -> None:
    expires = datetime.now(UTC) + timedelta(seconds=1)
    plugin.prints(token=api.token, expirationTimestamp=expires.isoformat())
    async with opened(plugin.url(api)) as engine:
        if engine._server._runner._current.left_s <= 0:
            return  # the machine stalled, so no pause began before the expiry
        plugin.prints(token="next")
        await until(lambda: engine._server._runner._current.token == "next")


@pytest.mark.usefixtures("long_pauses")
@pytest.mark.parametrize("second", ["accepted", "rejected", "unchanged"])
async def test_only_the_first_401_ends_a_pause(api: Any, plugin: ScriptPlugin, second: str) -> None:
    plugin.prints(token=api.token, expirationTimestamp=in_seconds(7200))
    async with opened(plugin.url(api)) as engine:
        session, _ = await lead(engine)
        if second != "unchanged":
            plugin.prints(token=second)
        api.token = "accepted"
        if second == "accepted":
            await engine.renew(session)
        else:
            with pytest.raises(EngineUnavailable):
                await engine.renew(session)
            engine._calls._timeout_s = 0.2
            with pytest.raises(EngineUnavailable):
                await engine.renew(session)
        assert len(plugin.runs) == 2


@pytest.mark.parametrize("trouble", ["hang", "fail"])
async def test_renewals_continue_while_the_plugin_is_in_trouble(
    api: Any, plugin: ScriptPlugin, trouble: str, caplog: pytest.LogCaptureFixture
) -> None:
    plugin.prints(token=api.token, expirationTimestamp=in_seconds(-1))
    pid = plugin.folder / "pid"
    async with opened(plugin.url(api)) as engine:
        session, _ = await lead(engine)
        (plugin.folder / trouble).touch()
        await until(
            pid.exists if trouble == "hang" else lambda: "exited with 3: please log in" in caplog.text
        )
        await engine.renew(session)
        if trouble == "hang":
            assert Path("/proc", pid.read_text().strip()).exists()
    if trouble == "hang":
        assert not Path("/proc", pid.read_text().strip()).exists()


async def test_a_plugin_that_hangs_at_the_start_is_stopped(
    api: Any, plugin: ScriptPlugin, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(exec_plugin, "PLUGIN_TIMEOUT_S", 0.05)
    (plugin.folder / "hang").touch()
    with pytest.raises(EngineUnavailable, match="did not finish"):
        await connect(plugin.url(api))


async def test_a_client_certificate_and_cluster_info(plugin: ScriptPlugin, tmp_path: Path) -> None:
    def serving(clients: Authority) -> ssl.SSLContext:
        served, ours = authority.issue("127.0.0.1"), clients.issue("client")
        tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH, cafile=str(clients.file))
        tls.load_cert_chain(served.certificate, served.key)
        tls.verify_mode = ssl.CERT_REQUIRED
        pair = {"clientCertificateData": ours.certificate.read_text(), "clientKeyData": ours.key.read_text()}
        plugin.prints(**pair, **({"expirationTimestamp": in_seconds(-1)} if clients is authority else {}))
        return tls

    authority = Authority(tmp_path / "ca")
    extensions = [{"name": "client.authentication.k8s.io/exec", "extension": {"audience": "a"}}]
    async with KubernetesFake(token="", tls=serving(authority)) as fake:
        cluster = {"certificate-authority": str(authority.file), "extensions": extensions}
        async with opened(plugin.url(fake, cluster, provideClusterInfo=True)) as engine:
            session, _ = await lead(engine)
            rotated = serving(Authority(tmp_path / "rotated"))
            await until(lambda: engine._server._runner._current.expires_s is None)
            await fake.stop()
            fake._tls = rotated
            await fake.start()
            await engine.renew(session)
        assert plugin.info["spec"]["cluster"] == {
            "server": fake.url,
            "certificate-authority-data": base64.b64encode(authority.file.read_bytes()).decode(),
            "config": {"audience": "a"},
        }


@pytest.mark.parametrize(
    ("changes", "status", "says"),
    [
        ({"command": "./missing", "installHint": "run\napt install it"}, {}, "run apt install it"),
        ({"apiVersion": "client.authentication.k8s.io/v1alpha1"}, {}, "exec.apiVersion"),
        ({"interactiveMode": "Always"}, {}, "interactiveMode"),
        ({"args": "get-token"}, {}, "exec.args"),
        ({"env": {"A": "b"}}, {}, "exec.env"),
        ({"apiVersion": V1BETA1}, {"token": "s3cret"}, "correct exec.apiVersion"),
        ({}, {"clientKeyData": "s3cret"}, "certificate with its key"),
        ({}, {"token": "s3cret\n"}, "header"),
        ({}, {"token": "s3cret", "expirationTimestamp": "soon"}, "ExecCredential"),
    ],
)
async def test_mistakes_are_named_without_the_secret(
    api: Any, plugin: ScriptPlugin, changes: Any, status: Any, says: str
) -> None:
    plugin.prints(**status)
    with pytest.raises(InvalidInput, match=says) as raised:
        await connect(plugin.url(api, **changes))
    assert "s3cret" not in str(raised.value)


async def test_a_token_in_the_kubeconfig_takes_precedence(api: Any, plugin: ScriptPlugin) -> None:
    async with opened(plugin.url(api, user={"token": api.token})):
        assert not (plugin.folder / "runs").exists()


async def test_a_plugin_may_print_yaml(api: Any, plugin: ScriptPlugin) -> None:
    status = f"status:\n  token: {api.token}\n  expirationTimestamp: {in_seconds(3600)}\n"
    (plugin.folder / "output").write_text(f"apiVersion: {V1}\nkind: ExecCredential\n{status}")
    async with opened(plugin.url(api)) as engine:
        assert (await engine.roster("e")).members == ()
