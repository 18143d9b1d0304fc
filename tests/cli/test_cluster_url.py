"""`incumbent cluster` falls back to INCUMBENT_URL when it has no endpoints."""

import os
from pathlib import Path
from typing import Any

import pytest

from incumbent import cli
from incumbent.cli.cluster import command as cluster
from incumbent.net.tls import TlsFiles
from incumbent.voter.client.operator import Operator

SECRET = "0123456789abcdef"
URL = "cluster://127.0.0.1:1,127.0.0.1:2?cluster=app&secret_file=secret&tls_certificate=c&tls_key=k&tls_ca=ca"


@pytest.fixture
def used(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> list[tuple[Any, ...]]:
    """The settings with which each `cluster status` would connect. No connection is made."""
    calls: list[tuple[Any, ...]] = []

    async def status(operator: Operator, _: object) -> dict[str, Any]:
        calls.append((list(operator.endpoints), operator.cluster, operator.tls, tuple(operator.secrets)))
        return {"nodes": {}}

    for name in [name for name in os.environ if name.startswith("INCUMBENT_")]:
        monkeypatch.delenv(name)
    monkeypatch.setenv("INCUMBENT_URL", URL)
    monkeypatch.setitem(cluster.VERBS, "status", status)
    monkeypatch.setattr(cluster, "Tls", lambda files: files)
    monkeypatch.chdir(tmp_path)
    Path("secret").touch(mode=0o600)
    Path("secret").write_text(SECRET)
    return calls


def test_hosts_and_options_come_from_the_url(used: list[tuple[Any, ...]]) -> None:
    assert cli.main(["cluster", "status"]) == 0
    files = TlsFiles(*(Path.cwd() / name for name in ("c", "k", "ca")))
    assert used == [([("127.0.0.1", 1), ("127.0.0.1", 2)], "app", files, (SECRET,))]


def test_flags_and_variables_override_the_url(
    used: list[tuple[Any, ...]], monkeypatch: pytest.MonkeyPatch
) -> None:
    assert cli.main(["cluster", "status", "--cluster=incumbent", "--tls-certificate=o", "--tls-key=p"]) == 0
    monkeypatch.setenv("INCUMBENT_CLUSTER", "other")
    assert cli.main(["cluster", "status"]) == 0
    assert [call[1] for call in used] == ["incumbent", "other"]
    assert used[0][2] == TlsFiles.of("o", "p", str(Path.cwd() / "ca"))


def test_url_and_its_credentials_are_ignored_with_endpoints(used: list[tuple[Any, ...]]) -> None:
    assert cli.main(["cluster", "status", "--endpoints", "127.0.0.1:3"]) == 0
    assert used == [([("127.0.0.1", 3)], "incumbent", None, ())]


@pytest.mark.parametrize("url", ["", "etcd://127.0.0.1:1", "cluster:///data?cluster=app&node=a"])
def test_url_without_voters_is_not_used(
    url: str, used: list[tuple[Any, ...]], monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setenv("INCUMBENT_URL", url)
    assert cli.main(["cluster", "status"]) == 2
    assert "pass --endpoints HOST:PORT,… or set INCUMBENT_URL" in capsys.readouterr().err
    assert not used
