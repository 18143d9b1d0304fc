"""What the commands report about locks, semaphores and schedules, also by their names in the program."""

import asyncio
import json
import re
import shlex
from contextlib import AsyncExitStack

import pytest

import incumbent
from incumbent.cli.elections import ELECTION_VERBS
from incumbent.cli.options import URL_VARIABLE
from incumbent.dashboard.documents import read_page
from incumbent.engines.api import StoredGroup
from incumbent.engines.local.engine import LocalEngine
from incumbent.leadership.connect import context_of
from incumbent.leadership.state.control import NOTHING_SAID
from incumbent.recipes import Lock, Schedule, Semaphore
from tests.cli.operating import command
from tests.cli.situations import forever, hanging, until_queued
from tests.cli.test_every_command import NEEDS_CANDIDATE
from tests.examples import ROOT
from tests.releases.processes import background, until

pytestmark = pytest.mark.slow


@pytest.fixture
def url(tmp_path, monkeypatch):
    monkeypatch.setenv(URL_VARIABLE, f"local://{tmp_path}")
    return f"local://{tmp_path}"


@pytest.fixture
async def connect(url):
    async with AsyncExitStack() as stack:
        yield lambda: stack.enter_async_context(incumbent.connect(url, ttl=60, guardian=False))


async def hold(lockable):
    async with lockable.hold():
        await forever()


async def shown(text, *words):
    async def output():
        found = await command(*words)
        return found if text in found else None

    await until(output)
    return await output()


@pytest.mark.parametrize("verb", [verb.name for verb in ELECTION_VERBS])
async def test_every_verb_begins_with_the_full_name_of_a_lock(connect, url, verb):
    cluster = await connect()
    candidate = ["web"] if verb in NEEDS_CANDIDATE else []
    async with Lock(cluster, "inventory", holder="web").hold():
        output = await command(verb, url, "inventory", *candidate, code=1)
    assert output.startswith("incumbent: no election is called inventory; did you mean lock/inventory?\n")
    assert not re.search("^done", output, re.MULTILINE)
    assert await cluster.election("inventory").operations.control() == NOTHING_SAID


async def test_pause_of_a_schedule_needs_its_full_name(connect):
    cluster = await connect()
    await command("pause", "report")  # nothing is deployed yet, so this may be right
    async with background(Schedule(cluster, "report", every="1d").run(forever)):
        await until_queued(cluster, "schedule/report", 1)
        assert "run this command for schedule/report" in await command("pause", "report", code=1)
        assert "changed only report" in await command("resume", "report", code=1)
        assert await cluster.election("report").operations.control() == NOTHING_SAID
        await command("pause", "schedule/report")


async def test_wait_for_an_unknown_host_fails(connect):
    async with (await connect()).election("orders", candidate="node-a").campaign():
        assert "Known names: node-a." in await command("drain", "orders", "nodea", "--wait", "5", code=1)


async def test_settings_can_be_changed_repeatedly_before_the_first_deployment(connect):
    await connect()
    for words in (("pause",), ("resume",), ("drain", "web"), ("undrain", "web")):
        for _ in range(2):
            await command(words[0], "orders", *words[1:])


async def test_a_short_name_gets_a_hint_instead_of_a_false_explanation(connect):
    cluster = await connect()
    async with (
        Semaphore(cluster, "render", 1).hold(),
        background(Schedule(cluster, "nightly", every="1d").run(forever)),
    ):
        await until_queued(cluster, "schedule/nightly", 1)
        for name, full in (("render", "semaphore/render"), ("nightly", "schedule/nightly")):
            for verb in ("status", "why"):
                output = await command(verb, name, code=1)
                assert f"did you mean {full}?" in output
                assert "candidates" not in output
            status = json.loads((await command("status", name, "--json", code=1)).splitlines()[-1])
            assert (status["leader"], status["candidates"], status["did_you_mean"]) == (None, [], [full])


async def test_an_election_with_the_name_of_a_lock_gets_no_hint(connect):
    cluster = await connect()
    async with Lock(cluster, "orders").hold():
        async with cluster.election("orders").campaign():
            assert "did you mean" not in await command("status", "orders")
        assert "did you mean" not in await command("status", "orders")


async def test_a_full_semaphore_is_explained_as_a_whole(connect):
    holding, waiting = await connect(), await connect()
    async with (
        Semaphore(holding, "render", 2, holder="web-1").hold(),
        Semaphore(holding, "render", 2, holder="web-2").hold(),
        background(hold(Semaphore(waiting, "render", 2, holder="web-3"))),
    ):
        await until_queued(holding, "semaphore/render/queue", 1)
        await shown("web-2 has held", "why", "semaphore/render")
        for verb in ("status", "why"):
            for name in ("semaphore/render", "semaphore/render/queue"):
                output = await shown("web-1 has held", verb, name)
                first, *held, last = output.splitlines()
                assert first == "semaphore/render has 2 of 2 slots in use."
                pattern = r"(web-\d) has held semaphore/render/[01] for [\d.]+ s\."
                assert sorted(re.fullmatch(pattern, line)[1] for line in held) == ["web-1", "web-2"]
                assert last == "Waiting for a slot: web-3."
        found = json.loads(await command("status", "semaphore/render", "--json"))["semaphore"]
        assert (found["slots"], len(found["holders"]), found["waiters"]) == (2, 2, ["web-3"])
        assert "web-3" not in await command("list")
        assert "first waiter, which holds no slot" in await command("leader", "semaphore/render/queue")
        page = await read_page(context_of(holding), "semaphore/render/queue", (), (), None)
        assert (page.row.label, page.row.leader) == ("Waiting", None)
        paused = await command("pause", "semaphore/render", code=1)
        assert "did you mean semaphore/render/queue or semaphore/render/0" in paused
    await command("pause", "semaphore/render/queue")
    assert await command("why", "semaphore/render") == (
        "semaphore/render has 0 of 2 slots in use.\nsemaphore/render/queue is paused.\n"
    )


@pytest.mark.parametrize("history", [False, True])
async def test_status_and_why_report_how_long_a_lock_has_been_held(connect, history):
    began_s = asyncio.get_running_loop().time()
    async with Lock(await connect(), "inventory", holder="web", history=history).hold():
        await asyncio.sleep(0.5)
        for verb in ("status", "why"):
            held = re.search(
                r"web has held it for ([\d.]+) s", await shown("has held", verb, "lock/inventory")
            )
            assert 0.4 < float(held[1]) < asyncio.get_running_loop().time() - began_s + 0.1


async def test_the_two_commands_of_troubleshooting_free_a_hung_lock(connect, url):
    section = (
        (ROOT / "docs/operations/troubleshooting.md").read_text().split("## A lock is never released")[1]
    )
    find, free = (
        [url if word == "URL" else word for word in shlex.split(line, comments=True)]
        for line in re.findall(r"^\$ incumbent (.*)", section.split("\n## ")[0], re.MULTILINE)
    )
    waiting = Lock(await connect(), "order-17")
    async with hanging(Lock(await connect(), "order-17").hold()):
        row = (await command(*find)).splitlines()[1]
        name, _, holder, *_ = row.split()
        assert name in free
        await command(*(holder if word == "HOLDER" else word for word in free))
        async with asyncio.timeout(20), waiting.hold():
            pass


async def test_list_omits_a_released_lock_whose_group_is_still_stored(connect, monkeypatch):
    list_groups = LocalEngine.list_groups

    async def with_released_lock(self, prefix):
        async for page in list_groups(self, prefix):
            yield [*page, StoredGroup("lock/released", ())]

    monkeypatch.setattr(LocalEngine, "list_groups", with_released_lock)
    cluster = await connect()
    await cluster.election("paused").operations.pause()
    async with Lock(cluster, "held").hold():
        listed = json.loads(await command("list", "--json"))["elections"]
    assert [one["name"] for one in listed] == ["lock/held", "paused"]
