"""The engine stays within what an etcd with default settings can take."""

import asyncio
import os
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

import incumbent
from incumbent.engines.api import NAME_BYTES_MAX
from incumbent.engines.etcd import budget
from incumbent.engines.etcd.budget import SessionBudgets
from incumbent.engines.etcd.layout import lease_of
from incumbent.errors import EngineUnavailable, OutcomeUnknown, Overloaded
from incumbent.ids import LeaseId
from incumbent.recipes import Lock
from tests.engines.etcd.engines import PATIENCE_S, engine_on, first, joined, name, text
from tests.engines.etcd.process import ROOT
from tests.engines.etcd.service import EtcdService, serving
from tests.engines.etcd.test_moves import elect_another, lease_under
from tests.servers.etcd import VERSIONS

LOCKS = 10_000
PEAK_S_MAX = 600.0
SESSION = LeaseId(1)


@pytest.fixture(scope="module")
def service(tmp_path_factory: pytest.TempPathFactory) -> Iterator[EtcdService]:
    with serving(tmp_path_factory.mktemp("etcd")) as running:
        yield running


def test_a_join_counts_unless_it_certainly_failed() -> None:
    budgets = SessionBudgets()

    def join(group: str, error: Exception | None = None) -> None:
        with budgets.joining(SESSION, group, budget.SESSION_BYTES_MAX):
            if error is not None:
                raise error

    for group, error in (
        ("a", EngineUnavailable("")),
        ("b", OutcomeUnknown("")),
        ("b", EngineUnavailable("")),
    ):
        with pytest.raises(type(error)):
            join(group, error)
    with pytest.raises(Overloaded):
        join("a")
    budgets.release(SESSION, "b")
    join("a")


@pytest.mark.slow
async def test_a_full_session_rejects_joins_before_they_are_sent(
    service: EtcdService, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(budget, "SESSION_MEMBERS_MAX", 1)
    async with engine_on(service.url(path="/t")) as engine:
        (session, member), group = await joined(engine, name()), name()
        with pytest.raises(Overloaded, match="release some"):
            await engine.stand(session, group, "r", b"")
        assert not (await engine.roster(group)).members
        assert await engine.join(session, member.group, "r", b"") == member
        await engine.leave(member)
        await engine.join(session, group, "r", b"")
        await engine.end_session(session.ref)
        assert not engine._budgets._usage


@pytest.mark.slow
async def test_a_lock_beyond_the_limit_is_rejected(
    service: EtcdService, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr(budget, "SESSION_MEMBERS_MAX", 1)
    async with (
        asyncio.timeout(PATIENCE_S),
        incumbent.connect(service.url(path="/t"), guardian=False) as cluster,
    ):
        other = Lock(cluster, name())
        async with Lock(cluster, name()).hold() as term:
            for block in (other.hold(), other.try_hold(0)):
                with pytest.raises(Overloaded, match="release some"):
                    async with block:
                        pass
            term.check()
        async with other.hold():
            pass
    assert "may still be in the queue" not in caplog.text


@pytest.mark.long
@pytest.mark.timeout(600)
@pytest.mark.parametrize("version", VERSIONS)
@pytest.mark.parametrize("padding", [0, NAME_BYTES_MAX - 8])
async def test_a_full_session_moves_and_ends(tmp_path: Path, version: str, padding: int) -> None:
    """Short names reach the limit of members. Slashes, which take three bytes each, reach that of bytes."""
    with serving(tmp_path, 3, "--election-timeout", "2000", version=version) as service:
        async with engine_on(service.url(path="/t?timeout=120")) as engine:
            session = await engine.open_session(600, name())
            groups = (f"{'/' * padding}{number}" for number in range(budget.SESSION_MEMBERS_MAX + 1))
            joins = (engine.join(session, group, "r", b"") for group in groups)
            outcomes = await asyncio.gather(*joins, return_exceptions=True)
            assert {type(each).__name__ for each in outcomes} == {"Member", "LimitExceeded"}
            member = outcomes[0]
            elect_another(service)
            await engine.renew(session)
            assert await lease_under(engine, member) != lease_of(member.id)
            await first(engine, member)
            assert await engine.end_session(session.ref)
        assert stored(service) == 0


HOLD = """
import asyncio, sys
from pathlib import Path
import incumbent
from incumbent.recipes import Lock
from incumbent.system.parent_death import die_with

async def main(url, count, done):
    held = 0

    async def hold(number):
        nonlocal held
        async with Lock(cluster, f"{number:x>1000}").hold():
            held += 1
            if held == count:
                done.touch()
            await asyncio.Future()

    async with incumbent.connect(url, ttl=60) as cluster:
        await asyncio.gather(*map(hold, range(count)))

die_with(int(sys.argv[1]))
asyncio.run(main(sys.argv[2], int(sys.argv[3]), Path(sys.argv[4])))
"""


def stored(service: EtcdService, member: str = "m0") -> int:
    """The number of keys below the prefix."""
    wanted = {"key": text(b"/t/"), "range_end": text(b"/t0"), "count_only": True}
    return int(service.server.ask(member, "/v3/kv/range", **wanted).get("count", 0))


def until(condition: Callable[[], bool]) -> None:
    end = time.monotonic() + PEAK_S_MAX
    while time.monotonic() < end:
        try:
            if condition():
                return
        except OSError:  # a busy machine
            pass
        time.sleep(0.5)
    raise AssertionError(f"not within {PEAK_S_MAX} s")


@pytest.mark.long
@pytest.mark.peak
@pytest.mark.linux
@pytest.mark.timeout(1800)
@pytest.mark.parametrize("version", VERSIONS)
def test_etcd_outlives_processes_that_are_killed_at_their_peak(tmp_path: Path, version: str) -> None:
    """One process holds 10,000 locks with long names, and another one waits for them all."""
    with serving(tmp_path, 3, "--election-timeout", "2000", version=version) as service, ExitStack() as stack:

        def start(done: Path) -> subprocess.Popen[bytes]:
            words = [str(os.getpid()), service.url(path="/t"), str(LOCKS), str(done)]
            process = stack.enter_context(subprocess.Popen([sys.executable, "-c", HOLD, *words], cwd=ROOT))
            stack.callback(process.kill)
            return process

        holder = start(tmp_path / "holder")
        until((tmp_path / "holder").exists)
        waiter = start(tmp_path / "waiter")
        until(lambda: stored(service) >= 2 * (LOCKS + 1))
        assert holder.poll() is None
        holder.kill()
        until((tmp_path / "waiter").exists)
        assert waiter.poll() is None
        waiter.kill()
        for member in service.server.clients:
            until(lambda: stored(service, member) == 0)  # noqa: B023  - called immediately
        assert not service.server.ask("m0", "/v3/maintenance/alarm").get("alarms")
        service.server.restart()
        for member in service.server.clients:
            until(lambda: stored(service, member) == 0)  # noqa: B023
