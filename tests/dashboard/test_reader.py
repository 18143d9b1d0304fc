"""The shared reader, on a real engine whose calls are recorded, and the index that it fills."""

import asyncio
import json
from contextlib import aclosing, asynccontextmanager
from functools import cache
from secrets import token_hex

import pytest

import incumbent
from incumbent.dashboard import reader as readers
from incumbent.dashboard.documents import ElectionPage
from incumbent.dashboard.feed import EventFeed, FeedSources
from incumbent.dashboard.index import ElectionIndex
from incumbent.dashboard.lists import PAGE_ROWS, ViewQuery
from incumbent.dashboard.reader import SharedReader
from incumbent.dashboard.rows import OverviewRow
from incumbent.engines import registry
from incumbent.engines.api import CellWrite
from incumbent.errors import InvalidInput, NotAllowed, Unsupported
from incumbent.leadership.reports import explanation
from incumbent.leadership.state import history
from incumbent.leadership.state.control import CONTROL_CELL
from incumbent.leadership.state.member_value import CandidateInfo, member_value
from incumbent.recipes import Schedule
from incumbent.system.clock import wall_ms


class Plain:
    """An engine with none of the optional methods, and none that write."""

    def __init__(self, engine):
        self.engine, self.guarantees = engine, engine.guarantees
        self.calls, self.error = 0, None

    async def call(self, method, *arguments):
        self.calls += 1
        if self.error:
            raise self.error
        return await method(*arguments)

    async def roster(self, group):
        return await self.call(self.engine.roster, group)

    async def read_cell(self, group, name):
        return await self.call(self.engine.read_cell, group, name)

    async def close(self):
        pass


class Listing(Plain):
    prune_group = NotImplemented

    def list_groups(self, prefix=""):
        if self.error:
            raise self.error
        return self.engine.list_groups(prefix)


class Announcing(Listing):
    def __init__(self, engine):
        super().__init__(engine)
        self.news = asyncio.Queue()

    async def watch_groups(self, prefix=""):
        yield None
        while True:
            yield await self.news.get()


@pytest.fixture
async def engine(tmp_path, monkeypatch):
    monkeypatch.setattr(readers, "POLL_S", 0.01)
    monkeypatch.setattr(readers, "TICK_S", 0.01)
    monkeypatch.setattr(readers, "QUIET_S_MAX", 600)  # a stall of this process is not an outage
    opened = await registry.connect(f"local://{tmp_path}")
    yield opened
    await opened.close()


async def stand(engine, name, candidate):
    session = await engine.open_session(600, token_hex(16))
    return (await engine.stand(session, name, token_hex(16), member_value(candidate, b"")))[1]


def reader_of(engine):
    return SharedReader(lambda: asyncio.sleep(0, engine), "", 1000)


@asynccontextmanager
async def reading(engine):
    reader = reader_of(engine)
    async with asyncio.TaskGroup() as tasks:
        running = tasks.create_task(reader.run())
        await until(lambda: reader.health.state == "live")
        yield reader
        running.cancel()


async def until(condition):
    async with asyncio.timeout(40):
        while not condition():
            await asyncio.sleep(0.002)


def leaders(reader):
    return {row.name: row.leader for row in reader.index.list_view(ViewQuery("overview"))["rows"]}


async def test_polling_finds_new_changed_and_vanished_elections(engine):
    async with reading(Listing(engine)) as reader:
        first = await stand(engine, "lock/a", "one")
        await until(lambda: leaders(reader) == {"lock/a": "one"})
        second = await stand(engine, "lock/a", "two")
        assert second.behind == first.member.id
        await engine.leave(first.member)
        await until(lambda: leaders(reader) == {"lock/a": "two"})
        (entry,) = (await engine.roster("lock/a")).members
        await engine.remove("lock/a", entry.id, entry.order)
        await until(lambda: leaders(reader) == {})


async def test_an_announced_change_needs_no_poll_and_viewers_cause_no_reads(engine, monkeypatch):
    monkeypatch.setattr(readers, "POLL_S", 600)
    watched = Announcing(engine)
    async with reading(watched) as reader:
        await stand(engine, "jobs", "one")
        watched.news.put_nowait("jobs")
        await until(lambda: leaders(reader) == {"jobs": "one"})
        calls, feed = watched.calls, EventFeed(reader, FeedSources(engine="", examine=list), operations=False)
        for query in [ViewQuery("overview", search="one"), ViewQuery("election", "jobs")] * 25:
            async with aclosing(feed.events(query)) as events:
                view = json.loads((await anext(events))[6:])["view"]
                assert (view.get("row") or view["rows"][0])["leader"] == "one"
        assert (watched.calls, feed.viewers, reader.viewed) == (calls, 0, {})


async def test_the_end_of_a_first_run_is_shown_before_the_next_listing(engine, monkeypatch):
    monkeypatch.setattr(readers, "ANNOUNCED_LIST_S", 600)
    started = asyncio.Event()
    fail = asyncio.Event()

    @cache
    def first_tick():  # chosen once the schedule leads, so that a slow start can't miss it
        return wall_ms() // 1000 + 1

    def next_tick(after):
        return first_tick() if after < first_tick() else first_tick() + 3600

    async def job(*_):
        started.set()
        await fail.wait()
        raise KeyError("no space")

    def outcome():
        return reader.index.election("schedule/backup")["jobs"][0].outcome

    async with incumbent.connect(engine=engine, guardian=False) as cluster, asyncio.TaskGroup() as tasks:
        schedule = Schedule(cluster, "backup", at=next_tick, on_error="log")
        running = tasks.create_task(schedule.run(job))
        await started.wait()
        async with reading(Announcing(engine)) as reader:
            await asyncio.sleep(0.1)  # the listing that follows the start of the watch
            assert outcome() == "running"
            fail.set()
            await until(lambda: outcome() == "failed")
        running.cancel()


async def test_a_new_cell_is_shown_although_the_sweep_overtakes_the_read_that_finds_it(engine, monkeypatch):
    class SlowControl(Announcing):
        async def read_cell(self, group, name):
            cell = await super().read_cell(group, name)
            if name == CONTROL_CELL and cell.value and not overtaken:
                overtaken.append(self.calls)
                await until(lambda: self.calls > overtaken[0] + 10)
            return cell

    monkeypatch.setattr(readers, "ANNOUNCED_LIST_S", 600)
    await stand(engine, "jobs", "one")
    watched = SlowControl(engine)
    overtaken = []
    async with reading(watched) as reader, incumbent.connect(engine=engine, guardian=False) as cluster:
        await asyncio.sleep(0.1)  # the listing that follows the start of the watch
        await cluster.election("jobs").operations.pause()
        watched.news.put_nowait("jobs")
        await until(lambda: reader.index.election("jobs")["paused"])


async def test_a_leader_that_recorded_no_end_is_not_shown_as_leading(engine):
    claimed = await stand(engine, "jobs", "one")
    record = history.encode((history.Record(claimed.token, "one", 1000),))
    await engine.write_cells("jobs", [CellWrite(history.HISTORY_CELL, record, None)], None)
    async with reading(Listing(engine)) as reader:
        assert reader.index.election("jobs")["terms"][0]["leads"]
        await engine.leave(claimed.member)
        await until(lambda: leaders(reader) == {"jobs": None})
        page = reader.index.election("jobs")
    assert (page["row"].state, page["terms"][0]["leads"]) == ("problem", False)
    assert page["terms"][0]["ended_after"] == 1000 < page["terms"][0]["ended"]


async def test_an_end_that_was_recorded_late_does_not_look_like_two_leaders(engine):
    records = (
        history.Record(1, "paused", 1000, 9000, "expired"),
        history.Record(2, "next", 5000, 6000, "closed", 0),
    )
    await engine.write_cells("jobs", [CellWrite(history.HISTORY_CELL, history.encode(records), None)], None)
    async with reading(Listing(engine)) as reader:
        terms = reader.index.election("jobs")["terms"]
    assert [(t["ended_after"], t["ended"], t["estimated"], t["gap"], t["gap_max"]) for t in terms] == [
        (1000, 5000, True, None, None),
        (None, 6000, False, None, 4000),
    ]


async def test_work_that_does_not_stop_becomes_stuck_without_an_announcement(engine, monkeypatch):
    info = CandidateInfo(ended="expired", ended_ms=wall_ms())
    session = await engine.open_session(600, token_hex(16))
    await engine.stand(session, "jobs", token_hex(16), member_value("one", b"", info))
    monkeypatch.setattr(explanation, "STUCK_AFTER_MS", 600_000)
    async with reading(Announcing(engine)) as reader:
        row = reader.index.election("jobs")["row"]
        assert (row.state, row.code, row.leader) == ("warning", "stopping", None)
        monkeypatch.setattr(explanation, "STUCK_AFTER_MS", 0)
        await until(lambda: reader.index.election("jobs")["row"].code == "stuck")
        row = reader.index.election("jobs")["row"]
    assert row.state == "problem"
    assert "--force" in row.remedy


@pytest.mark.parametrize(
    ("outcome", "state", "end", "idle_after"),
    [
        ({"finished": True, "idle_after": True}, "idle", "planned", True),
        ({"error": "ValueError"}, "problem", "failed", False),
    ],
)
async def test_a_one_off_job_is_a_problem_only_if_it_failed(engine, outcome, state, end, idle_after):
    record = history.Record(1, "web-1-4711-0123abcd", 1000, 2000, "body_ended", **outcome)
    await engine.write_cells("jobs", [CellWrite(history.HISTORY_CELL, history.encode((record,)), None)], None)
    async with reading(Listing(engine)) as reader:
        page = reader.index.election("jobs")
    (term,) = page["terms"]
    assert (page["row"].state, term["end"], term["idle_after"], term["lane"]) == (
        state,
        end,
        idle_after,
        "web-1-4711",
    )


async def test_a_damaged_election_does_not_hide_the_others(engine):
    await stand(engine, "jobs", "one")
    await engine.write_cells("damaged", [CellWrite(CONTROL_CELL, b"?", None)], None)
    async with reading(Listing(engine)) as reader:
        rows = reader.index.list_view(ViewQuery("overview"))["rows"]
    assert [(row.name, row.label) for row in rows] == [("damaged", "Unreadable"), ("jobs", "Leading")]


async def test_a_revoked_login_is_reported_and_keeps_the_last_state(engine):
    await stand(engine, "jobs", "one")
    watched = Announcing(engine)
    async with reading(watched) as reader:
        watched.error = NotAllowed("the password is wrong")
        await until(lambda: reader.health.state == "refused")
        assert "the password is wrong" in reader.health.error
        assert leaders(reader) == {"jobs": "one"}


async def test_an_engine_that_cannot_list_is_an_error(engine):
    with pytest.raises(Unsupported, match="cannot list"):
        await reader_of(Plain(engine)).run()


def test_an_invalid_prefix_is_rejected_at_the_start():
    with pytest.raises(InvalidInput, match="^--prefix: "):
        SharedReader(pytest.fail, "x" * 5000, 1)


def test_the_index_pages_filters_and_reorders():
    index = ElectionIndex()

    def put(name, state):
        index.put(ElectionPage(OverviewRow(name, "election", state, ""), {}, name, ()))

    def names(search="", state="", offset=0):
        return [row.name for row in index.list_view(ViewQuery("overview", "", search, state, offset))["rows"]]

    for number in range(PAGE_ROWS + 1):
        put(f"job-{number:03}", "ok")
    put("job-007", "problem")
    assert names()[:2] == ["job-007", "job-000"]
    assert names(offset=PAGE_ROWS) == names(offset=10**6) == [f"job-{PAGE_ROWS:03}"]
    assert names(state="problem") == names("JOB 007") == ["job-007"]
    assert names("007", "ok") == []
    assert index.list_view(ViewQuery("overview"))["counts"] == {
        "problem": 1,
        "warning": 0,
        "running": 0,
        "ok": PAGE_ROWS,
        "idle": 0,
    }


def test_overview_lists_a_problem_that_shards_share_once():
    index = ElectionIndex()
    rows = [OverviewRow("standby/books", "standby", "idle", "")]
    for number, reason in enumerate(["c is down", "c is down", "blocked"]):
        rows.append(OverviewRow(f"standby/books/{number}-of-3", "standby", "problem", "", reason=reason))
    rows.append(OverviewRow("standby/other/0-of-1", "standby", "problem", "", reason="c is down"))
    for row in rows:
        index.put(ElectionPage(row, {}, row.name, ()))
    overview = index.list_view(ViewQuery("overview"))
    assert overview["rows"] == [rows[1], rows[3], rows[4]]
    assert overview["counts"] == {"problem": 3, "warning": 0, "running": 0, "ok": 0, "idle": 0}
    assert index.list_view(ViewQuery("overview", search="books"))["matches"] == 4
