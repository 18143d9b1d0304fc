"""The history says why a leader is gone when that leader could not write it."""

import asyncio
import subprocess
import sys
from contextlib import contextmanager
from secrets import token_hex

import pytest

import incumbent
from incumbent.engines.api import CellWrite
from incumbent.leadership.state.history import (
    HISTORY_CELL,
    PROCESS_DIED,
    Record,
    encode,
    with_end,
    with_start,
)
from incumbent.leadership.state.member_value import member_value
from incumbent.system.process_state import ProcessState, process_identity, state_of
from tests.engines.kubernetes.lab import TTL_S, joined, kubernetes_lab
from tests.engines.leading import opened
from tests.engines.programs import stop_outside_a_write
from tests.releases.processes import background, until
from tests.servers.postgres import postgres

LEADER = """
import sys, time, incumbent.blocking
with incumbent.blocking.connect(sys.argv[1], ttl=600) as cluster:
    with cluster.election("e", candidate="old", fenced=True).campaign():
        time.sleep(600)
"""


@contextmanager
def leader_process(directory):
    with subprocess.Popen([sys.executable, "-c", LEADER, f"local://{directory}"]) as process:
        try:
            yield process
        finally:
            process.kill()


@pytest.mark.slow
@pytest.mark.parametrize("reason", ["process_died", "lease_expired", "evicted"])
async def test_the_end_of_a_silent_leader(tmp_path, reason):
    async with incumbent.connect(tmp_path, ttl=600) as cluster:
        election = cluster.election("e", candidate="new", fenced=True)
        with leader_process(tmp_path) as process:
            (record,) = await until(election.operations.history)
            assert record.process is None
            if reason == "process_died":
                process.kill()
                process.wait()
            else:
                stop_outside_a_write(process, tmp_path)
            if reason == "evicted":
                await election.operations.evict("old", force=True)
            elif reason == "lease_expired":  # what the engine does after the TTL
                (member,) = (await cluster.engine.roster("e")).members
                await cluster.engine.remove("e", member.id, member.order)

            async def recorded():
                records = await election.operations.history()
                return len(records) == 2 and records[0].reason == reason and records

            async with election.campaign():
                _, new = await until(recorded)
    assert (new.gap_ms is not None) == (reason == "evicted"), "only then is the time of the end known"


@pytest.fixture(scope="module")
def server():
    with postgres(fsync="off") as server:
        yield server


@pytest.mark.slow
@pytest.mark.long
@pytest.mark.parametrize(("ttl", "reason"), [(1, "lease_expired"), (600, "unknown")])
async def test_postgres_tells_an_expiry_on_another_host_from_an_early_end(server, ttl, reason):
    url = server.new_url()
    async with opened(url) as engine:
        engine._observed.due = lambda _: {}  # or a slow start would expire its own session
        session = await engine.open_session(ttl, token_hex(16))
        _, claimed = await engine.stand(session, "e", token_hex(16), member_value("old", b""))
        records = encode((Record(claimed.token, "old", 0, process="elsewhere:1:1"),))
        await engine.write_cells("e", [CellWrite(HISTORY_CELL, records, None)], None)
    async with incumbent.connect(url, ttl=600, guardian=False) as cluster:
        election = cluster.election("e", candidate="new", fenced=True)
        elected = asyncio.Event()

        async def lead(_):
            elected.set()
            await asyncio.Future()

        async def is_waiting():
            return len(await election.candidates()) == 2

        async def replaced():
            records = await election.operations.history()
            return len(records) == 2 and records[0].reason

        async with background(election.run(lead)):
            if reason == "unknown":
                await until(is_waiting)
                await cluster.engine.end_session(session.ref)  # as a guardian does
            await until(elected.is_set)  # reading earlier would start to time the lease before the candidate
            assert await until(replaced) == reason


@pytest.mark.slow
async def test_kubernetes_tells_only_the_next_candidate_when_the_leader_expires(tmp_path):
    async with kubernetes_lab(tmp_path) as lab:
        engine = await lab.engine(timeout_s=45)
        first, second, third = [(await joined(engine))[1] for _ in range(3)]
        await engine.claim(first)
        assert (await engine.claim(second)).expired_after == TTL_S
        assert (await engine.claim(third)).expired_after is None


@pytest.mark.linux
def test_only_a_process_of_this_host_can_be_judged():
    scope, pid, ticks = process_identity().split(":")
    assert state_of(f"{scope}:{pid}:{ticks}") is ProcessState.UNKNOWN
    assert state_of(f"{scope}:{pid}:{int(ticks) - 1}") is ProcessState.DEAD, "the pid has a new owner"
    for foreign in (f"elsewhere:{pid}:{int(ticks) - 1}", f"{scope}:x:1", f"{scope}:{'9' * 30}:1", ""):
        assert state_of(foreign) is ProcessState.UNKNOWN


def test_the_leaders_own_report_replaces_its_successors():
    records = with_start((), 1, "a", 1000, process="p")
    records = with_start(records, 2, "b", 5000, why_gone={"p": PROCESS_DIED}.get)
    assert records == (Record(1, "a", 1000, 5000, PROCESS_DIED), Record(2, "b", 5000))
    assert with_end(records, 1, "closed", 4000) == (
        Record(1, "a", 1000, 4000, "closed"),
        Record(2, "b", 5000, gap_ms=1000),
    )
