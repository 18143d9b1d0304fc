"""The history says why a leader is gone when that leader could not write it."""

import os
import signal
import sqlite3
import subprocess
import sys
from contextlib import closing, contextmanager

import pytest

import incumbent
from incumbent.engines.local.directory import DATABASE
from incumbent.leadership.rules.history import PROCESS_DIED, Record, with_end, with_start
from incumbent.system.process_state import ProcessState, process_identity, state_of
from tests.releases.processes import until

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


def stop_outside_a_write(process, directory):
    """A process that is stopped inside a transaction would block the database."""
    with closing(sqlite3.connect(directory / DATABASE, timeout=45, isolation_level=None)) as database:
        database.execute("BEGIN IMMEDIATE")
        process.send_signal(signal.SIGSTOP)
        os.waitid(os.P_PID, process.pid, os.WSTOPPED)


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
