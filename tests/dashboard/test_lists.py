"""The rows of locks, semaphores, jobs and hosts, from a real engine."""

import json
from dataclasses import replace
from secrets import token_hex

import pytest

import incumbent
from incumbent.cli.dashboard.buttons import operate
from incumbent.dashboard.documents import Observations, read_page
from incumbent.dashboard.index import ElectionIndex
from incumbent.dashboard.lists import COLUMNS_BY_VIEW, ViewQuery
from incumbent.dashboard.requests import OperationRequest
from incumbent.engines.api import CellWrite
from incumbent.errors import EngineUnavailable
from incumbent.leadership import operations
from incumbent.leadership.connect import context_of
from incumbent.leadership.pruning import SLOTS_CELL
from incumbent.leadership.reports.explanation import describe_end, evict_command
from incumbent.leadership.reports.scheduled import SCHEDULER_CELL
from incumbent.leadership.results import Outcome, ResultCode
from incumbent.leadership.state import history
from incumbent.leadership.state.member_value import CandidateInfo, member_value
from incumbent.recipes import Lock
from incumbent.system.clock import wall_ms
from tests.cli.situations import hanging, stuck
from tests.releases.processes import until

WEB_1 = "web-1-11-0123abcd"
WEB_2 = "web-2-22-0123abcd"


@pytest.fixture
async def cluster(tmp_path):
    async with incumbent.connect(f"local://{tmp_path}", guardian=False) as connected:
        yield connected


async def stand(cluster, name, *candidates, held_s=0, **info):
    """The first candidate gets `info`. Returns its claim."""
    said = CandidateInfo(since_ms=wall_ms() - held_s * 1000, **info)
    results = []
    for candidate in candidates:
        session = await cluster.engine.open_session(600, token_hex(16))
        value = member_value(candidate, b"", CandidateInfo() if results else said)
        results.append((await cluster.engine.stand(session, name, token_hex(16), value))[1])
    return results[0]


async def store(cluster, name, cell, value):
    await cluster.engine.write_cells(name, [CellWrite(cell, value, None)], None)


async def indexed(cluster):
    index = ElectionIndex()
    first_listing = Observations(arrival_ms=wall_ms())
    async for groups in cluster.engine.list_groups():
        for group in groups:
            if page := await read_page(context_of(cluster), group.name, group.cells, (), first_listing):
                index.put(page)
    return index


def rows(index, view, **query):
    return index.list_view(ViewQuery(view, **query))["rows"]


async def test_locks_with_waiters_come_first_and_every_column_sorts(cluster):
    await stand(cluster, "lock/a", WEB_1, held_s=900)
    await stand(cluster, "lock/b", WEB_1, WEB_2, held_s=5)
    await stand(cluster, "lock/c", WEB_2, WEB_1, WEB_1, held_s=20)
    await stand(cluster, "lock/d", WEB_2, WEB_1, held_s=90)
    await cluster.election("lock/e").operations.drain("absent")
    await stand(cluster, "other", WEB_1)
    index = await indexed(cluster)

    def order(sort):
        return "".join(row.name[-1] for row in rows(index, "locks", sort=sort))

    assert [row.label for row in rows(index, "locks")] == ["Held long", "Held", "Held", "Held", "Free"]
    assert order("") == order("took") == "dcbae"
    assert (order("-held"), order("held"), order("-waiters")) == ("adcbe", "bcdae", "cdbae")
    for view, columns in COLUMNS_BY_VIEW.items():
        for column in columns:
            assert len(rows(index, view, sort=f"-{column}")) == len(rows(index, view))


async def test_the_longest_wait_is_that_of_a_waiter_that_is_still_there(cluster):
    async def read(before):
        return await read_page(context_of(cluster), "lock/a", (), (), before)

    holder = await stand(cluster, "lock/a", WEB_1, WEB_2)
    page = await read(Observations(arrival_ms=1000))
    await stand(cluster, "lock/a", "late")
    page = await read(page.observations)
    assert (page.row.waiters, page.row.waited_since) == (2, 1000)
    await cluster.engine.leave(holder.member)
    page = await read(page.observations)
    assert page.row.waiters == 1
    assert page.row.waited_since > 1000


async def test_a_stuck_lock_keeps_its_holder_and_its_command(cluster):
    name = "lock/a`b. c"
    await stand(cluster, name, "x. y", WEB_1, WEB_2, held_s=100, ended="evicted", ended_ms=1)
    (row,) = rows(await indexed(cluster), "locks")
    assert (row.label, row.leader, row.waiters) == ("Stuck", "x. y", 2)
    assert wall_ms() - row.since >= 100_000
    assert row.command == evict_command(name, "x. y")
    assert row.remedy.startswith(f"End that process, or run `{row.command}`")


async def test_a_semaphore_is_one_row_until_its_last_group_has_gone(cluster):
    await store(cluster, "semaphore/a/b/queue", SLOTS_CELL, b"2")
    await stand(cluster, "semaphore/a/b/0", WEB_1, "next", held_s=90)
    await stand(cluster, "semaphore/a/b/1", WEB_2, "next", held_s=5)
    await stand(cluster, "semaphore/a/b/queue", "next")
    await stand(cluster, "semaphore/scheduler/running-jobs", WEB_1)
    index = await indexed(cluster)
    (row,) = rows(index, "semaphores", search="web-2")
    assert (row.name, row.label, row.held, row.slots, row.waiters) == ("semaphore/a/b", "Full", 2, 2, 1)
    assert [slot["holder"]["name"] for slot in index.election(row.name)["slots"]] == [WEB_1, WEB_2]
    for part in tuple(index.groups_of(row.name)):
        assert len(rows(index, "semaphores")) == 1
        index.discard(part)
    assert rows(index, "semaphores") == []


async def test_each_job_of_a_scheduler_has_its_own_row(cluster):
    now = wall_ms() / 1000
    ticks = {
        "last": {"fine": now - 10, "broken": now - 10, "busy": now - 10, "hung": now - 900},
        "open": ["busy", "hung"],
        "next": [now + 3600] * 4,
        "hosts": [WEB_1],
        "by": [0] * 4,
        "took": [1, 1, 1, 1],
        "errors": {"broken": "KeyError"},
    }
    await store(cluster, "scheduler", SCHEDULER_CELL, json.dumps(ticks).encode())
    await stand(cluster, "scheduler", WEB_1)
    index = await indexed(cluster)
    assert [(row.job, row.state) for row in rows(index, "jobs")] == [
        ("broken", "problem"),
        ("hung", "warning"),
        ("busy", "running"),
        ("fine", "ok"),
    ]
    assert [row.job for row in rows(index, "jobs", search="HUNG")] == ["hung"]
    assert [row.name for row in rows(index, "overview", search="hung")] == ["scheduler"]


@pytest.mark.parametrize(("error", "label"), [("unknown", "End unknown"), ("cancelled", "Interrupted")])
async def test_the_overview_does_not_call_every_problem_of_a_job_a_failure(cluster, error, label):
    now = wall_ms() / 1000
    ticks = {"last": {"a": now}, "next": [now + 3600], "errors": {"a": error}}
    await store(cluster, "scheduler", SCHEDULER_CELL, json.dumps(ticks).encode())
    await stand(cluster, "scheduler", WEB_1)
    index = await indexed(cluster)
    assert [row.label for view in ("overview", "jobs") for row in rows(index, view)] == [label, label]


async def test_asking_during_an_outage_does_not_claim_that_the_lock_is_still_held(cluster, monkeypatch):
    async def evict_and_fail(*_, **__):
        monkeypatch.setattr(cluster.engine, "roster", unavailable)
        return Outcome(code=ResultCode.NOT_YET)

    async def unavailable(_):
        raise EngineUnavailable("the server is down")

    holder = await stand(cluster, "lock/a", "web")
    monkeypatch.setattr(operations.Operations, "evict", evict_and_fail)
    monkeypatch.setattr(context_of(cluster), "outage_s", 0.05)
    with pytest.raises(EngineUnavailable):
        await operate(
            cluster, OperationRequest("lock/a", "release", "testing", "web", str(holder.token)), "ada"
        )


async def test_a_host_is_only_drained_once_nothing_can_run_there(cluster):
    async def label():
        return (await indexed(cluster)).host("web-1")["row"].label

    leader = await stand(cluster, "a", WEB_1, WEB_2)
    await stand(cluster, "b", WEB_2)
    holder = await stand(cluster, "lock/c", WEB_2)
    assert await label() == "Working"
    await cluster.election("a").operations.drain("web-1")
    assert await label() == "Partly drained"
    await cluster.election("b").operations.drain("web-1")
    assert await label() == "Draining"
    await cluster.engine.leave(leader.member)
    assert await label() == "Drained"
    await stand(cluster, "lock/c", WEB_1)  # a waiter can still get the lock
    assert await label() == "Still in use"
    await cluster.engine.leave(holder.member)
    await stand(cluster, "d", "web-1-mailer")
    assert (await indexed(cluster)).host("web-1")["similar"] == ["web-1-mailer"]


async def test_a_button_ends_only_the_term_that_the_page_showed(cluster, monkeypatch):
    async def press(verb, token):
        return (
            await operate(cluster, OperationRequest("lock/a", verb, "testing", "web", str(token)), "ada")
        )[0]

    async def queue():
        return [one.order for one in (await cluster.engine.roster("lock/a")).members]

    monkeypatch.setattr(operations, "OBEY_S", 0.05)
    holder = await stand(cluster, "lock/a", "web", "web", "web")
    before = await queue()
    assert not await press("evict", holder.token)  # it has to be asked first
    assert not await press("release", holder.token)
    assert await queue() == before
    assert await press("evict", holder.token)
    assert await queue() == before[1:]
    assert not await press("release", holder.token)
    assert not await press("evict", holder.token)
    assert not (await cluster.election("lock/a").operations.evict("web", force=True, token=holder.token)).ok
    assert await queue() == before[1:]


async def test_the_engines_wait_is_the_only_cause_that_is_shown(cluster, monkeypatch):
    async def waiting(name, read=cluster.engine.roster):
        return replace(await read(name), wait_s=20.0)

    await cluster.election("jobs").operations.undrain("nobody")
    await store(cluster, "jobs", "own", b"")
    monkeypatch.setattr(cluster.engine, "roster", waiting)
    (row,) = rows(await indexed(cluster), "overview")
    assert (row.state, row.label) == ("problem", "Engine waits")
    assert [one.code for one in await cluster.election("jobs").operations.why()] == ["waiting"]


@pytest.mark.parametrize("is_successor_first", [False, True])
def test_the_history_has_the_time_for_which_work_blocked_the_others(is_successor_first):
    records = history.with_start((), 1, "a", 1000)
    records = history.with_end(records, 1, "evicted", 2000, is_running=True, now_ms=2250)
    if is_successor_first:
        records = history.with_start(records, 2, "b", 9010)
    records = history.with_end(records, 1, "evicted", 9000, now_ms=9000, forced=True)
    records = history.with_start(records, 2, "b", 9010)
    records = history.with_end(records, 1, "evicted", 2000, now_ms=50_000)  # the work stops at last
    first, _ = history.as_told(history.with_end(records, 2, "closed", 60_000, now_ms=60_000), 70_000)
    assert (first.ended_ms, first.outlasted, first.released_ms) == (2000, True, 9000)
    assert describe_end(first) == "it was forced out"


async def test_work_that_stops_late_by_itself_records_how_long_it_blocked(cluster):
    election = cluster.election("orders")
    async with stuck(cluster):
        stuck_ms = wall_ms()

    async def has_stopped():
        return (await election.operations.history())[0].released_ms

    await until(has_stopped)
    record = (await election.operations.history())[0]
    assert (record.outlasted, record.forced) == (True, False)
    assert record.ended_ms < stuck_ms <= record.released_ms


async def test_a_lock_without_a_history_shows_its_time_held_after_max_hold(cluster):
    async def is_stuck():
        return any(row.label == "Stuck" for row in rows(await indexed(cluster), "locks"))

    began_ms = wall_ms()
    async with hanging(Lock(cluster, "a", holder="web", max_hold=0.1).hold()):
        await until(is_stuck)
        (row,) = rows(await indexed(cluster), "locks")
    assert row.leader == "web"
    assert began_ms - 1 <= row.since <= wall_ms() - 100
