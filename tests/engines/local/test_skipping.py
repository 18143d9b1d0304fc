"""The mark of a skippable waiter: when it is written, and that no successful claim leaves it in place."""

import shutil
import sqlite3
from contextlib import closing

import pytest

from incumbent.engines.api import Claimed
from incumbent.engines.local.boot import UNKNOWN_BOOT, Boot
from incumbent.engines.local.directory import DATABASE
from incumbent.engines.local.engine import LocalEngine
from incumbent.engines.local.store import LocalStore
from incumbent.errors import MemberGone
from tests.engines.local.queues import stand


@pytest.fixture
async def engine(tmp_path, close_later):
    return close_later(await LocalEngine.open(tmp_path / "engine"))


def marks(tmp_path):
    with closing(sqlite3.connect(tmp_path / "engine" / DATABASE)) as connection:
        return [revision for (revision,) in connection.execute("SELECT revision FROM skippable")]


async def unclaimed_first(engine):
    (holder, _), (waiter, _) = await stand(engine), await stand(engine)
    await engine.leave(holder)
    return waiter


async def skip(engine, member):
    return await engine.skip(member.group, member.id, member.revision)


async def commits(engine):
    """Return a list that gets the `synchronous` setting of each later commit."""
    found, setting = [], []

    def trace(statement):
        if statement.startswith("PRAGMA synchronous"):
            setting.append(statement.split()[-1])
        elif statement == "COMMIT":
            found.append(setting[-1])

    await engine._call(lambda store: store._connection.set_trace_callback(trace))
    return found


async def test_a_claim_fails_if_its_member_is_skipped_after_the_read(engine, monkeypatch):
    waiter, unmark = await unclaimed_first(engine), LocalStore._unmark

    def skip_first(store, member):
        assert store.remove(member, only_skippable=True)
        unmark(store, member)

    monkeypatch.setattr(LocalStore, "_unmark", skip_first)
    with pytest.raises(MemberGone):
        await engine.claim(waiter)


async def test_a_repeated_stand_that_succeeds_removes_the_mark_permanently(engine):
    holder, _ = await stand(engine)
    session = await engine.open_session(600, "s")
    waiter, _ = await engine.stand(session, "g", "r", b"")
    await engine.leave(holder)
    await stand(engine)
    for _ in range(2):
        assert await engine.stand(session, "g", "r", b"") == (waiter, Claimed(waiter, waiter.revision))
        assert not await skip(engine, waiter)


async def test_a_member_from_join_is_never_skipped(engine):
    await stand(engine)
    session = await engine.open_session(600, "s")
    member = await engine.join(session, "g", "r", b"")
    await engine.stand(session, "g", "r", b"")
    assert not await skip(engine, member)


async def test_a_mark_is_removed_with_its_member(engine, tmp_path):
    await stand(engine)
    session = await engine.open_session(600, "s")
    waiters = [(await stand(engine))[0], (await engine.stand(session, "g", "r", b""))[0]]
    assert marks(tmp_path) == [each.revision for each in waiters]
    await engine.leave(waiters[0])
    await engine.end_session(session.ref)
    assert marks(tmp_path) == []


async def test_an_uncontended_cycle_has_two_commits_and_one_flush(engine):
    session = await engine.open_session(600, "s")
    found = await commits(engine)
    member, _ = await engine.stand(session, "g", "r", b"")
    await engine.claim(member)
    await engine.leave(member)
    assert found == ["FULL", "NORMAL"]


@pytest.mark.parametrize(("boot", "setting"), [("boot-1", "NORMAL"), (UNKNOWN_BOOT, "FULL")])
async def test_a_claim_is_flushed_only_where_sessions_survive_a_reboot(tmp_path, close_later, boot, setting):
    engine = close_later(await LocalEngine.open(tmp_path / "engine", boot=Boot(boot, "")))
    waiter = await unclaimed_first(engine)
    found = await commits(engine)
    await engine.claim(waiter)
    await engine.claim(waiter)
    assert found == [setting]


@pytest.mark.linux
async def test_a_holder_notices_a_restored_copy_that_lacks_its_claim(engine, tmp_path):
    waiter, directory = await unclaimed_first(engine), tmp_path / "engine"
    (tmp_path / "copy").mkdir(mode=0o700)
    await engine._call(
        lambda store: store._connection.execute("VACUUM INTO ?", [str(tmp_path / "copy" / DATABASE)]).close()
    )
    with closing(sqlite3.connect(tmp_path / "copy" / DATABASE)) as copy:
        copy.execute("PRAGMA journal_mode = WAL")
    assert isinstance(await engine.claim(waiter), Claimed)
    shutil.rmtree(directory)
    (tmp_path / "copy").rename(directory)
    with pytest.raises(MemberGone):
        await engine.claim(waiter)
