"""After a promotion, each engine that follows one can keep a session, and remove its other members."""

import asyncio
import secrets
import subprocess
import sys
from contextlib import contextmanager, suppress
from functools import partial

import pytest

from incumbent.engines import registry
from incumbent.engines.api import CellWrite
from incumbent.engines.postgres.standbys import Standbys
from incumbent.engines.records import restores
from incumbent.errors import EngineUnavailable, IncarnationChanged, MemberGone, OutcomeUnknown, SessionGone
from incumbent.run.supervisor import EXIT_NOT_LEADING
from tests.engines.leading import lead, opened, until_reached
from tests.engines.topologies.balancer import balancer
from tests.releases.trees import PREVIOUS, released_env
from tests.servers import mysql, postgres, redis

pytestmark = [pytest.mark.slow, pytest.mark.linux, pytest.mark.timeout(120)]
TTL_S = 4.0


@contextmanager
def replicated(engine, directory):
    """Yields the URL, a function that stops the replication, and one that fails over."""
    start = {
        "postgresql": lambda: postgres.postgres(standby="asynchronous", fsync="off"),
        "mysql": lambda: mysql.mysql(replica=True),
        "redis": lambda: redis.redis(
            directory, "--repl-diskless-sync-delay", "0", persistent=False, replica=True
        ),
    }[engine]
    with start() as server, balancer(server.addresses["primary"]) as front:

        def fail_over():
            server.kill()
            server.promote()
            front.server = server.addresses["standby" if engine == "postgresql" else "replica"]

        stop = {"postgresql": "part", "mysql": "stop_replicating", "redis": "stop_replication"}[engine]
        yield (
            server.url().replace("{}:{}".format(*front.server), front.host),
            getattr(server, stop),
            fail_over,
        )


async def ids(engine, group):
    return [each.id for each in (await engine.roster(group)).members]


@pytest.mark.parametrize("name", ["postgresql", "mysql", "redis"])
async def test_a_session_is_kept_on_a_replica_that_lost_writes_until_a_bump(name, tmp_path, monkeypatch):
    monkeypatch.setattr(restores, "QUIET_NS_MIN", 10**8)

    async def join(engine, session, group):
        return await engine.join(session, group, secrets.token_hex(16), b"")

    async def keep_for(seconds):
        for _ in range(round(seconds / 0.25)):
            await holder.retain(session)
            await observer.roster("kept")
            await asyncio.sleep(0.25)

    with replicated(name, tmp_path) as (url, stop_replicating, fail_over):
        async with opened(url) as holder, opened(url) as observer:
            session = await holder.open_session(TTL_S * (1 if name == "mysql" else 2), secrets.token_hex(16))
            kept, left = [await join(holder, session, group) for group in ("kept", "left")]
            await holder.renew(session)
            stop_replicating()
            await holder.leave(left)
            await holder.renew(session)
            fail_over()
            with pytest.raises(IncarnationChanged):
                async with asyncio.timeout(60):
                    while True:
                        with suppress(EngineUnavailable, OutcomeUnknown):
                            await holder.renew(session)
                        await asyncio.sleep(0.1)
            await until_reached(lambda: holder.retain(session))
            assert await until_reached(lambda: ids(observer, "left")) == [left.id]

            await keep_for(session.ttl + 1)
            stranger = await until_reached(lambda: observer.open_session(TTL_S, secrets.token_hex(16)))
            other = await join(observer, stranger, "left")
            await holder.leave_others(session, {"kept"})
            assert (await ids(observer, "kept"), await ids(observer, "left")) == ([kept.id], [other.id])

            await registry.bump(url)
            with pytest.raises(SessionGone):
                await holder.retain(session)
            async with asyncio.timeout(60):
                while await ids(observer, "kept"):
                    with suppress(SessionGone):
                        await holder.retain(session)
                    await asyncio.sleep(0.25)
            await lead(observer, "kept")


async def test_a_member_whose_join_was_lost_is_not_mistaken_for_one_with_its_revision(tmp_path, monkeypatch):
    monkeypatch.setattr(Standbys, "check", lambda _: None)  # the holder returns after the wait
    with replicated("postgresql", tmp_path) as (url, stop_replicating, fail_over):
        async with opened(url) as former, opened(url) as successor:
            session, first = await lead(former)
            await former.write_cells("g", [CellWrite("keeps the counter", b"", None)], None)
            await former.leave(first.member)
            stop_replicating()
            lost = await former.join(session, "g", secrets.token_hex(16), b"")
            fail_over()
            _, claimed = await until_reached(lambda: lead(successor))
            assert claimed.member == lost
            for call in (partial(former.claim, lost), partial(former.update, lost, b"ended")):
                with pytest.raises(MemberGone):
                    await until_reached(call)
            assert await former.leave(lost) is False
            assert await successor.claim(claimed.member) == claimed


@pytest.mark.parametrize("contender", ["current", PREVIOUS])
async def test_a_session_is_kept_through_two_moves_of_postgresql_until_a_bump(contender):
    env = None if contender == "current" else released_env(contender)
    with postgres.postgres(fsync="off") as server, balancer(server.addresses["primary"]) as front:
        url = f"postgresql://postgres@{front.host}/postgres"
        async with opened(url) as holder:
            session, claimed = await lead(holder)
            for _ in range(2):
                dump = str(server.home.path / "dump")
                server.run("pg_dump", "--format=custom", "--file", dump, server.url())
                server.run("pg_restore", "--clean", "--dbname", server.url(), dump)
                with pytest.raises(IncarnationChanged):
                    await holder.renew(session)
                before = server.ask("SELECT beats FROM incumbent.session")
                await holder.retain(session)
                assert server.ask("SELECT beats - 1 FROM incumbent.session") == before
                with pytest.raises(IncarnationChanged):
                    await holder.claim(claimed.member)
            job = [sys.executable, "-m", "incumbent", "run", "--wait", "0", url, "g", "--", "echo", "ran"]
            other = subprocess.run(job, env=env, capture_output=True, text=True, check=False)
            assert (other.returncode, other.stdout) == (EXIT_NOT_LEADING, ""), other.stderr
            await registry.bump(url)
            with pytest.raises(SessionGone):
                await holder.retain(session)
            server.ask("TRUNCATE incumbent.meta")
            for call in (holder.retain(session), holder.leave_others(session, ()), holder.roster("g")):
                with pytest.raises(IncarnationChanged, match="missing or empty"):
                    await call
