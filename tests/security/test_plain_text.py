"""`incumbent doctor` says of every engine in the same words that a connection beyond this host has no TLS."""

import asyncio
from pathlib import Path

import pytest

from incumbent.engines import examination, registry
from incumbent.engines.examination import Severity, plain_text
from tests.servers.every import EVERY


def test_this_host_needs_no_tls() -> None:
    assert plain_text("etcd", ["127.0.0.1", "::1", "localhost"], "fix") == ()
    (finding,) = plain_text("etcd", ["127.0.0.1", "fe80::1%eth0", "10.0.0.1"], "give tls=1")
    assert (finding.severity, finding.code) == (Severity.WARNING, "etcd-plain-text")
    assert "to 10.0.0.1 and fe80::1%eth0 " in finding.words
    assert finding.words.endswith("; give tls=1")


@pytest.mark.slow
@pytest.mark.parametrize("engine", sorted(EVERY.keys() - {"local"}))
def test_every_doctor_warns_of_plain_text(
    engine: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The servers are on loopback, which is taken for another host."""
    with EVERY[engine](tmp_path) as url:
        monkeypatch.setattr(examination, "is_loopback", lambda _: False)
        plain = url + ("?ssl-mode=DISABLED" if engine == "mysql" else "")
        found = {finding.code: finding for finding in asyncio.run(registry.examine(plain)).findings}
    words = found[f"{engine}-plain-text"].words
    assert "127.0.0.1 does not use TLS" in words
