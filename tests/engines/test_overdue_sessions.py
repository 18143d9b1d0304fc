"""On each server whose clients expire sessions, an observation outlives its client. `records/test_overdue.py` has the rules."""

import asyncio
import secrets
import time
from email.utils import formatdate

import psycopg
import pytest
import time_machine

from incumbent.engines import expiry, overdue, registry
from tests.engines.leading import lead, opened
from tests.engines.test_short_lived_clients import OBSERVERS, holder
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


@pytest.mark.parametrize("url", ["kubernetes"], indirect=True)
@pytest.mark.parametrize(("ahead_s", "is_allowed"), [(-12, False), (-5, True), (5, True), (12, False)])
async def test_a_holder_with_the_default_ttl_allows_marks_if_its_clock_is_a_few_seconds_wrong(
    url, ahead_s, is_allowed
):
    async with opened(url) as engine:
        engine.overdue_marks.wall_ms = lambda: (time.time() + ahead_s) * 1000
        await engine.open_session(30, secrets.token_hex(16))
        (lease,) = engine._sessions.values()
    assert ("incumbent/overdue" in lease["metadata"]["annotations"]) == is_allowed


@pytest.mark.parametrize("url", ["postgresql", "mysql"], indirect=True)
async def test_a_retained_session_allows_marks_if_it_did_before(url):
    groups = []
    for options in ({}, STRICT):
        group, session = await silent_holder(url, **options)
        groups.append(group)
        async with opened(url, **options) as engine:
            await engine.retain(session)
    for expected in ([True, True], [False, True]):
        await asyncio.sleep(LATER_S)
        assert [await is_held(url, group) for group in groups] == expected


async def test_doctor_reports_that_wall_clocks_matter(url):
    assert "keep them synchronized" in (await registry.examine(url)).clock


def restart(server):
    server.kill()
    server.start()


def recover(server):
    server.crash_backend()
    server.go_on()
    server.wait()


@pytest.mark.parametrize(("start", "event"), [(postgres, restart), (postgres, recover), (mysql, restart)])
async def test_a_mark_from_before_a_restart_is_void(start, event, monkeypatch):
    monkeypatch.setattr(
        expiry, "FIRST_MARK_LEASES", 1000
    )  # on a busy machine, a restart can take eight leases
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


@pytest.mark.parametrize("start", [postgres, mysql])
@pytest.mark.timeout(120)
async def test_an_old_first_mark_outlasts_restarts_and_later_marks_but_no_renewal(start, monkeypatch):
    with start() as server:
        dead, _ = await silent_holder(url := server.url())
        renewed, session = await silent_holder(url)
        await asyncio.sleep(LATER_S)
        assert [await is_held(url, group) for group in (dead, renewed)] == [True, True]
        old_s = time.monotonic() + 8 * TTL_S
        await renew(url, session)
        restart(server)
        with monkeypatch.context() as patch:
            patch.setattr(expiry, "FIRST_MARK_LEASES", 1000)  # however long the restart has taken
            await asyncio.sleep(LATER_S)
            assert await is_held(url, dead)
        restart(server)
        await asyncio.sleep(old_s - time.monotonic())
        assert [await is_held(url, group) for group in (dead, renewed)] == [False, True]


@pytest.mark.long
async def test_a_session_that_an_old_release_stored_is_not_marked(url):
    with holder(url, "old", TTL_S, release="0.5.0"):
        pass
    for _ in range(3):
        await asyncio.sleep(LATER_S)
        assert await is_held(url, "lock/old")
