"""Operators see a standby's in-sync set, and why it accepts no commands."""

import asyncio

import pytest

from incumbent.cli import main
from incumbent.server.recipes import pages
from tests.recipes.standby.replicas import steady


@pytest.mark.slow
async def test_status_why_and_endpoints_report_blocked_writes(tmp_path, capsys):
    async def command(verb):
        code = await asyncio.to_thread(main, [verb, f"local://{tmp_path}/engine", "standby/total"])
        return code, capsys.readouterr().out

    async with steady(tmp_path, "ab", minimum=2) as replicas:
        assert await replicas.send(b"1") == 1
        await replicas.in_sync("a", "b")
        code, text = await command("status")
        assert (code, text.splitlines()[-1]) == (0, "in sync: a, b; a commit needs 2")
        endpoints = pages(replicas.standbys[replicas.active])
        assert (await asyncio.to_thread(endpoints["/readyz"], ""))[0] == 200
        assert "incumbent_standby_in_sync 2\n" in (await asyncio.to_thread(endpoints["/metrics"], ""))[2]
        await replicas.stop_all()
    assert (await asyncio.to_thread(endpoints["/readyz"], ""))[0] == 503
    assert (await command("status"))[0] == 1
    assert "start a or b with its data" in (await command("why"))[1]
