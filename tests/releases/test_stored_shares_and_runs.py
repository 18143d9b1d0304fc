"""What each release since 0.9.0 stored about shares, runs and incidents is still read."""

import json

import pytest

from incumbent.contrib.apscheduler.dispatch import TURNED_OFF
from incumbent.contrib.tick_record import TickRecord, digest
from incumbent.leadership.reports.scheduled import QueueHead, read_jobs
from incumbent.leadership.state import history
from incumbent.leadership.state.shares import encode_report, read_report
from tests.releases import failures, formats, incidents, scheduler_records, shares, systems, workloads
from tests.releases.processes import background, until
from tests.releases.record import PARTS
from tests.releases.stores import STORES
from tests.releases.test_stored_failures import restricted
from tests.releases.trees import ROOT, releases, unpack, untar

pytestmark = [pytest.mark.slow, pytest.mark.timeout(180)]


@pytest.fixture(params=[*releases("0.9.0"), pytest.param("current", marks=pytest.mark.long)])
def unpack_part(request, tmp_path, tmp_path_factory):
    """Like `unpack`. For "current", this checkout's code records the part first."""

    async def unpack_part(name):
        if request.param != "current":
            return unpack(request.param, name, tmp_path)
        directory = tmp_path_factory.mktemp("recording")
        archive = directory / f"{name}.tar.xz"
        (recorder,) = (recorder for file, _, recorder in PARTS if file == archive.name)
        await recorder(archive, directory, ROOT)
        untar(archive.read_bytes(), tmp_path)
        return json.loads((tmp_path / "expected.json").read_text())

    return unpack_part


def assert_keeps_every_key(cell):
    stored = json.loads(cell)
    del stored["writer"]
    record = TickRecord("election", lambda: stored["last"])
    record.load(cell.encode())
    assert restricted(json.loads(record.dump(1 << 20)), stored) == stored
    return record


async def test_share_keeps_its_checkpoints_drains_reports_and_assignment(unpack_part, tmp_path):
    stored, directory = await unpack_part("share"), tmp_path / "data"
    tokens = {key: int(value) for key, value in stored["checkpoints"].items() if value is not None}
    assert list(tokens) == ["news", "Zürich/100%"]
    async with workloads.connect(systems.engine(directory)) as cluster:
        assert await shares.read_checkpoints(shares.feeds(cluster, "reader")) == stored["checkpoints"]
    later = await shares.tokens_of_next_owner(directory)
    assert [key for key, token in tokens.items() if later[key] <= token] == []

    report = json.loads(stored["report"])
    assert report["failing_keys"] == {"failing": "KeyError"}
    assert restricted(json.loads(encode_report(read_report(stored["report"].encode()))), report) == report
    assert shares.assignment() == stored["assignment"]


@pytest.mark.parametrize("scheduler", scheduler_records.SCHEDULERS)
async def test_run_that_was_recorded_but_never_began_is_due_again(scheduler, unpack_part, tmp_path):
    cells = await unpack_part(f"unstarted-{scheduler}")
    if scheduler == "schedule":
        assert json.loads(cells["last-outcome"])["not_begun"] == [json.loads(cells["last-tick"])["token"]]
    else:
        assert json.loads(cells["unstarted-ticks"]).keys() == json.loads(cells["last-ticks"])["terms"].keys()
    now = scheduler_records.UNSTARTED_AT
    async with scheduler_records.host(tmp_path / "data", scheduler, now, "runs") as until_printed:
        await until_printed("ran")


async def test_task_that_was_taken_back_stays_owed_and_is_sent(unpack_part, tmp_path):
    cells = await unpack_part("owed-task")
    assert assert_keeps_every_key(cells["last-ticks"]).last["job"].is_owed
    now = scheduler_records.UNSTARTED_AT
    async with scheduler_records.host(tmp_path / "data", "celery", now, "runs") as until_printed:
        await until_printed("ran")


async def test_once_per_runs_after_its_only_run_was_withdrawn(unpack_part, tmp_path):
    cells, directory = await unpack_part("withdrawn-run"), tmp_path / "data"
    assert json.loads(cells["last-runs"])["runs"] == []
    assert await formats.read_runs(directory) == {"once": []}
    assert await formats.run_once_per(directory, 1_800_000_000) == 7


async def test_running_jobs_are_listed_with_their_start_next_run_and_previous_duration(unpack_part):
    stored = await unpack_part("running-jobs")
    assert "next" in json.loads(stored["schedule"]["cells"]["last-outcome"])
    assert json.loads(stored["apscheduler"]["cells"]["last-ticks"]).keys() >= {"delays", "took"}
    for scheduler, running in stored.items():
        cells = {name: value.encode() for name, value in running["cells"].items()}
        (job,) = read_jobs(cells, (), 0, QueueHead(*running["leader"]))
        assert scheduler_records.describe_run(job) == running["job"], scheduler


async def test_finished_jobs_are_not_repeated_although_some_are_forgotten(unpack_part, tmp_path):
    record = assert_keeps_every_key((await unpack_part("finished-jobs"))["last-ticks"])
    assert set(scheduler_records.ONE_OFF_JOBS) - record.last.keys()
    assert record.last["kept"].keep_until
    assert record.last["off"].schedule == digest(TURNED_OFF)
    assert await scheduler_records.run_one_off_jobs(tmp_path / "data", "new") == ["new"]


async def test_history_keeps_that_work_outlasted_its_term_and_was_forced_out(unpack_part, tmp_path):
    recorded, url = await unpack_part("forced-out"), systems.engine(tmp_path / "data")
    assert restricted((await failures.printed("history", url, "forced"))["history"], recorded) == recorded
    async with workloads.connect(url) as cluster:
        cell = await cluster.engine.read_cell("forced", history.HISTORY_CELL)
    (stored,) = json.loads(cell.value)
    assert stored.keys() >= {"outlasted", "released_ms", "forced"}
    assert restricted(json.loads(history.encode(history.read(cell))), [stored]) == [stored]


async def test_new_mysql_client_takes_over_the_wait_after_a_loss_of_data(unpack_part, tmp_path):
    loss = await unpack_part("emptied-mysql")
    async with STORES["mysql"](tmp_path) as url:
        assert incidents.mysql_records(url, "meta") == []
        async with background(workloads.lead_once(url, "new")):
            (meta,) = await until(lambda: incidents.mysql_records(url, "meta"))
    assert (meta["wait_ns"], meta["promoted_ms"]) == (loss["wait_ns"], loss["noticed_ms"])


async def test_kubernetes_tokens_keep_rising_with_versions_of_19_digits(unpack_part, tmp_path):
    token = await unpack_part("kubernetes-times")
    assert await incidents.lead_with_time_versions(tmp_path / "data") > token
