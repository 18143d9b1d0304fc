"""`incumbent status --values`."""

import asyncio
import json

import pytest

import incumbent
from incumbent.recipes import LeaderValue, Sequence
from tests.cli.operating import command
from tests.servers.every import EVERY


@pytest.mark.timeout(180)
@pytest.mark.parametrize(
    "engine",
    [
        one if one == "local" else pytest.param(one, marks=[pytest.mark.slow, pytest.mark.long])
        for one in EVERY
    ],
)
def test_status_shows_the_values_of_one_election_on_request(engine, tmp_path):
    async def scenario(url):
        async with incumbent.connect(url, guardian=False) as cluster:
            for election, name, value in (
                ("e", "b", "two\nlines"),
                ("e", "a", b"\xff"),
                ("e2", "c", "other"),
            ):
                async with cluster.election(election).campaign() as term:
                    await LeaderValue(cluster, election, name).set(term, value)
                    await Sequence(cluster, election, "ids").next(term)
        assert (await command("status", url, "e", "--values")).endswith(
            "value a: \ufffd\nvalue b: two\\nlines\n"
        )
        shown = json.loads(await command("status", url, "e", "--values", "--json"))
        assert shown["values"] == {"a": "\ufffd", "b": "two\nlines"}
        assert "values" not in json.loads(await command("status", url, "e", "--json"))
        assert json.loads(await command("status", url, "unused", "--values", "--json"))["values"] == {}

    with EVERY[engine](tmp_path) as url:
        asyncio.run(scenario(url))
