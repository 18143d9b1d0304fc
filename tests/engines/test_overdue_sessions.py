"""On each server whose clients expire sessions, an observation outlives its client. `records/test_overdue.py` has the rules."""

import asyncio
import secrets
import subprocess
import sys
import time
from email.utils import formatdate

import psycopg
import pytest
import time_machine

from incumbent.engines import overdue
from tests.engines.leading import lead, opened
from tests.engines.test_short_lived_clients import OBSERVERS, holder
from tests.releases.trees import released_env
from tests.servers.every import EVERY
from tests.servers.mysql import mysql
from tests.servers.postgres import postgres

pytestmark = pytest.mark.slow

TTL_S = 2.0
LATER_S = TTL_S + 1.1
"""Kubernetes reports its time in whole seconds."""
STRICT = {"require": ["survives_clock_step"]}


@pytest.fixture(scope="module", params=OBSERVERS)
def url(request, tmp_path_factory):
    with EVERY[request.param](tmp_path_factory.mktemp("server")) as url:
        yield url


async def silent_holder(url, **options):
    group = secrets.token_hex(4)
    async with opened(url, **options) as engine:
        session, _ = await lead(engine, group, TTL_S)
    return group, session


async def is_held(url, group, **options):
    """For a new client that lives for much less than the TTL."""
    async with opened(url, **options) as engine:
        await engine.roster(group)
        await asyncio.sleep(0.1)
        return bool((await engine.roster(group)).members)


async def renew(url, session):
    async with opened(url) as engine:
        await engine.renew(session)


async def test_a_second_client_ends_the_session_unless_it_was_renewed_or_wall_clocks_are_ruled_out(url):
    (dead, _), (renewed, session) = await silent_holder(url), await silent_holder(url)
    strict, _ = await silent_holder(url, **STRICT)
    await asyncio.sleep(LATER_S)
    assert [await is_held(url, group) for group in (dead, renewed, strict)] == [True] * 3
    await renew(url, session)
    await asyncio.sleep(LATER_S)
    assert await is_held(url, dead, **STRICT)
    assert [await is_held(url, group) for group in (dead, renewed, strict)] == [False, True, True]


async def test_a_client_of_other_names_marks_sessions_and_does_not_end_them(url, monkeypatch):
    monkeypatch.setattr(overdue, "LOOK_EVERY_S", 0.3)
    async with opened(url) as active:
        await active.open_session(60, secrets.token_hex(16))
        (dead, _), (_, returning) = await silent_holder(url), await silent_holder(url)
        await asyncio.sleep(2 * LATER_S)
        await renew(url, returning)
    assert not await is_held(url, dead)


async def test_nothing_is_marked_while_a_table_lock_blocks_renewals():
    with postgres() as server:
        group, _ = await silent_holder(url := server.url())
        with psycopg.connect(url) as blocking:
            blocking.execute("LOCK TABLE incumbent.session IN SHARE MODE")
            await asyncio.sleep(LATER_S)
            assert await is_held(url, group)
            await asyncio.sleep(LATER_S)
        assert await is_held(url, group)


@pytest.mark.parametrize("url", ["kubernetes"], indirect=True)
async def test_a_holder_whose_clock_is_behind_allows_no_marks(url):
    with time_machine.travel(time.time() - 120):
        async with opened(url) as engine:
            engine._server.date = (formatdate(time.time() + 120, usegmt=True), engine._observed.now_ns())
            await lead(engine, "behind", TTL_S)
    for _ in range(2):
        assert await is_held(url, "behind")
        await asyncio.sleep(LATER_S)


@pytest.mark.parametrize("url", ["kubernetes"], indirect=True)
async def test_a_mark_is_void_after_a_renewal_that_keeps_the_annotation(url):
    group, session = await silent_holder(url)
    await asyncio.sleep(LATER_S)
    assert await is_held(url, group)
    async with opened(url) as engine:
        engine._overdue.with_consent = lambda lease: lease  # as in a release without marks
        await engine.renew(session)
    await asyncio.sleep(LATER_S)
    assert await is_held(url, group)


def restart(server):
    server.kill()
    server.start()


def recover(server):
    server.crash_backend()
    server.go_on()
    server.wait()


@pytest.mark.parametrize(("start", "event"), [(postgres, restart), (postgres, recover), (mysql, restart)])
async def test_a_mark_from_before_a_restart_is_void(start, event):
    with start() as server:
        group, _ = await silent_holder(url := server.url())
        await asyncio.sleep(LATER_S)
        assert await is_held(url, group)
        marked_s = time.monotonic()
        event(server)
        await asyncio.sleep(marked_s + LATER_S - time.monotonic())
        assert await is_held(url, group)
        await asyncio.sleep(LATER_S)
        assert not await is_held(url, group)


@pytest.mark.long
async def test_a_holder_of_the_previous_release_is_not_marked(url):
    with holder(url, "old", TTL_S, release="0.5.0"):
        pass
    for _ in range(3):
        await asyncio.sleep(LATER_S)
        assert await is_held(url, "lock/old")


@pytest.mark.long
async def test_the_previous_release_replaces_a_marked_holder(url):
    group, _ = await silent_holder(url)
    await asyncio.sleep(LATER_S)
    assert await is_held(url, group)
    command = [sys.executable, "-m", "incumbent", "run", "--wait", "0", url, group, "--", "true"]
    assert subprocess.run(command, env=released_env("0.5.0"), check=False, timeout=60).returncode == 0
