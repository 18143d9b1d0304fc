"""How `incumbent doctor` groups the servers of a URL. Each engine's folder has the tests with real servers."""

import asyncio

from incumbent.engines import comparison
from incumbent.engines.comparison import ServerComparison
from incumbent.engines.examination import Severity
from incumbent.errors import NotAllowed


def test_servers_that_are_linked_through_a_third_belong_together():
    assert ServerComparison().findings({"a": {1}, "b": {2}, "c": {1, 2}}, "fix") == []


def test_servers_without_a_common_sign_are_a_fault_unless_they_have_none():
    (finding,) = ServerComparison().findings({"a": {1}, "b": {2}, "c": {1}, "d": set()}, "fix")
    assert finding.severity is Severity.FAULT
    assert "2 separate systems (a, c | b)" in finding.words


async def test_a_server_that_hangs_or_rejects_the_request_is_listed_but_not_blamed(monkeypatch):
    monkeypatch.setattr(comparison, "RESPONSE_TIMEOUT_S", 0.01)

    async def identify(name):
        if name == "hangs":
            await asyncio.Event().wait()
        if name == "rejects":
            raise NotAllowed("wrong password")
        return {name}

    servers = ServerComparison()
    hangs, rejects = servers.findings(await servers.ask(["hangs", "rejects", "works"], identify), "fix")
    assert {hangs.severity, rejects.severity} == {Severity.INFO}
    assert "no response" in hangs.words
    assert "wrong password" in rejects.words
