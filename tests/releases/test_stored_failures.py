"""What each release since 0.4.0 stored about failed work, drained hosts and dead processes is still read."""

import json
import os
import re

import pytest

from incumbent.guardian.saved_sessions import read_page
from incumbent.leadership.state import history
from tests.releases import failures, systems, workloads
from tests.releases.archives import HOST
from tests.releases.outputs import command
from tests.releases.processes import background, python, until
from tests.releases.trees import RECORDED, releases, unpack, untar

pytestmark = [pytest.mark.slow, pytest.mark.parametrize("version", releases("0.4.0"))]

HISTORY_FIELDS = {
    "ttl_ms", "ended_after_ms", "error", "finished", "restarts", "restarted_ms", "restart_error",
    "pending_reason",
}  # fmt: skip


def restricted(current, recorded):
    """`current` without the keys that were added after `recorded`."""
    if isinstance(recorded, dict):
        return {key: restricted(current[key], value) for key, value in recorded.items() if key in current}
    if isinstance(recorded, list):
        return [restricted(*pair) for pair in zip(current, recorded, strict=True)]
    return current


async def test_history_of_failed_terms_prints_what_its_release_printed(version, tmp_path):
    recorded, url = unpack(version, "failures", tmp_path), systems.engine(tmp_path / "data")
    current = {name: (await failures.printed("history", url, name))["history"] for name in failures.ELECTIONS}
    assert restricted(current, recorded) == recorded


async def test_history_records_keep_every_field_when_they_are_written_again(version, tmp_path):
    fields = set()
    unpack(version, "failures", tmp_path)
    async with workloads.connect(systems.engine(tmp_path / "data")) as cluster:
        for name in failures.ELECTIONS:
            cell = await cluster.engine.read_cell(name, history.HISTORY_CELL)
            stored = json.loads(cell.value)
            assert restricted(json.loads(history.encode(history.read(cell))), stored) == stored
            fields.update(*stored)
    assert fields >= HISTORY_FIELDS


async def test_error_of_a_job_is_listed_and_stays_stored_when_another_scheduler_leads(version, tmp_path):
    unpack(version, "failures", tmp_path)
    url = systems.engine(tmp_path / "data")
    assert await failures.job_errors(url) == {"job": "JSONDecodeError"}
    assert await systems.run_apscheduler(tmp_path / "data", ["other"]) == ["other"]
    async with workloads.connect(url) as cluster:
        cell = await cluster.engine.read_cell("apscheduler", "last-ticks")
    assert json.loads(cell.value)["errors"] == {"job": "JSONDecodeError"}


async def test_candidate_on_a_drained_host_leads_only_after_undrain(version, tmp_path, monkeypatch):
    unpack(version, "failures", tmp_path)
    url = systems.engine(tmp_path / "data")
    monkeypatch.setattr("socket.gethostname", lambda: HOST)
    async with workloads.connect(url) as cluster, background(workloads.lead_once(url, None)) as leading:
        (candidate,) = await until(cluster.election(workloads.ELECTION).candidates)
        assert (candidate.drained, candidate.leads) == (True, False)
        assert re.fullmatch(
            rf"{HOST}-{os.getpid()}-[0-9a-f]{{8}}", candidate.candidate
        )  # earlier releases parse it
        token = await workloads.lead_once(url, "elsewhere")
        assert (await failures.printed("undrain", url, workloads.ELECTION, HOST))["code"] == "done"
        assert await leading > token


async def test_standby_replica_that_left_is_missing_until_it_is_removed(version, tmp_path):
    """No replica runs. The in-sync set has a and b, and only the cell `replicas` has c."""
    unpack(version, "standby-rejections", tmp_path)
    standby = systems.engine(tmp_path / "data"), "standby/text"
    assert (await failures.printed("status", *standby))["standby"]["missing"] == ["a", "b", "c"]
    code, output = await command("remove", *standby, "c", "--json")
    assert (code, json.loads(output)["code"]) == (0, "done")
    assert (await failures.printed("status", *standby))["standby"]["missing"] == ["a", "b"]


async def test_check_of_a_recorder_history_prints_what_its_release_printed(version, tmp_path):
    recorded = unpack(version, "recorder", tmp_path)
    code, output = await command("check", tmp_path / "data/history.jsonl", "--json")
    assert (code, recorded["verdict"]) == (0, "ok")
    assert restricted(json.loads(output), recorded) == recorded


@pytest.mark.linux
def test_session_files_are_read_with_their_scheme_and_supervisor(version, tmp_path):
    paths = {kind: tmp_path / "data" / name for kind, name in unpack(version, "guard", tmp_path).items()}
    untar((RECORDED / version / "files.tar.gz").read_bytes(), tmp_path)
    pages = {kind: read_page(path) for kind, path in (paths | {"resume": tmp_path / "resume"}).items()}
    assert {kind: (page.scheme, page.supervisor, len(page.sessions)) for kind, page in pages.items()} == {
        "process": ("local", False, 1),
        "run": ("local", True, 1),
        "resume": ("local", False, 1),
    }


@pytest.mark.linux
async def test_guard_removes_the_files_that_dead_processes_left(version, tmp_path):
    names, directory = unpack(version, "guard", tmp_path), tmp_path / "data"
    assert {path.stem for path in directory.iterdir()} == {*names.values()}
    async with python("-m", "incumbent", "guard", directory) as guard:
        await until(lambda: not any(directory.iterdir()))
    assert guard.returncode == 0
