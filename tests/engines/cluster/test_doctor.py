"""`incumbent doctor` names partitioned voters, and slow disks even if they keep the cluster from working."""

import asyncio
import json
import time
from unittest.mock import AsyncMock, Mock

import pytest

from incumbent.cli import main
from incumbent.cli.doctor import command
from incumbent.engines import registry
from incumbent.engines.cluster import doctor
from incumbent.engines.examination import Examination, Finding, Severity
from incumbent.errors import EngineUnavailable, OutcomeUnknown
from incumbent.kv.api import PutKey
from incumbent.net.address import show_address
from tests.voter.cluster import STEADY, campaign_now, cluster, until
from tests.voter.test_slow_disks import hanging_disks

IDS = ["a.1", "b.1", "c.1"]


def reports(leader="a.1", **slowest_s):
    common = {"role": "voter", "leader": leader, "version": "1", "applied": 0, "members": {"voters": IDS}}
    found = {node[0]: common | {"id": node} for node in IDS}
    for name, seconds in slowest_s.items():
        found[name]["fsync_seconds_max"] = seconds
    return found


def partition(monkeypatch, voter):
    """Drop the messages between this voter and the others, also those under way. Operators still reach it."""
    monkeypatch.setattr(voter._network, "send", Mock())
    monkeypatch.setattr(voter._network, "_on_message", Mock())


def url_of(nodes):
    return "cluster://" + ",".join(map(show_address, nodes.addresses.values()))


async def slow_disks(nodes):
    findings = (await registry.examine(url_of(nodes))).findings
    return "\n".join(each.words for each in findings if each.code == "slow-disk")


def test_only_a_disk_that_is_known_to_be_slow_is_named():
    (finding,) = doctor.findings(reports(a=0.01, b=0.35))
    assert (finding.severity, finding.code) == (Severity.WARNING, "slow-disk")
    assert finding.words.startswith("the disk of b took 0.35 s")


def test_slow_disks_are_named_without_a_leader_and_the_majority_is_not_blamed():
    fault, *slow = doctor.findings(reports(leader=None, a=2, b=2, c=2))
    assert "a majority of the voters runs" in fault.words
    assert [each.code for each in slow] == ["slow-disk"] * 3
    *_, fault = doctor.findings(reports(leader=None) | {"b": "timed out", "c": "timed out"})
    assert "there is no majority" in fault.words


@pytest.mark.parametrize("error", [TimeoutError(), EngineUnavailable("no leader"), OutcomeUnknown("lost")])
def test_warnings_are_printed_although_the_measurement_fails(monkeypatch, capsys, error):
    findings = (Finding(Severity.WARNING, "slow-disk", "the disk of b"),)
    examination = Examination(server="s", ttl_min_s=1, ttl_max_s=60, clock="c", findings=findings)
    monkeypatch.setattr(command, "_examine", AsyncMock(return_value=examination))
    monkeypatch.setattr(registry, "look", AsyncMock(side_effect=error))
    assert main(["doctor", "cluster://127.0.0.1:1", "--json"]) == 2
    output = capsys.readouterr()
    assert output.out == ""
    assert "warning: slow-disk: the disk of b\n" in output.err


@pytest.mark.slow
async def test_a_voter_reports_its_slow_write(tmp_path, monkeypatch):
    async with cluster(tmp_path, *"abc", timing=STEADY) as nodes, nodes.client("a") as client:
        driver = nodes.voters["b"].driver
        persist = driver._storage.persist

        def persist_slowly(records):
            time.sleep(2 * doctor.SLOW_WRITE_S)
            persist(records)

        monkeypatch.setattr(driver._storage, "persist", persist_slowly)
        await client.submit(PutKey(b"k", b"v"), timeout=10)
        await until(lambda: driver.summary().applied == nodes.voters["a"].driver.summary().applied)
        assert "the disk of b took" in await slow_disks(nodes)


@pytest.mark.slow
async def test_without_a_majority_status_and_doctor_fail(tmp_path, monkeypatch, capsys):
    monkeypatch.setattr(doctor, "ELECTION_PATIENCE_S", 0)
    async with cluster(tmp_path, *"abc") as nodes:
        await nodes.stop("b", "c")
        await until(lambda: nodes.voters["a"].driver.leadership.leader is None)
        endpoints = show_address(nodes.addresses["a"])
        status = ["cluster", "status", "--cluster", "app", "--endpoints", endpoints]
        assert await asyncio.to_thread(main, status) == 1
        capsys.readouterr()
        assert await asyncio.to_thread(main, ["doctor", url_of(nodes), "--json"]) == 1
        assert json.loads(capsys.readouterr().out)["findings"][0]["code"] == "no-raft-leader"


@pytest.mark.slow
async def test_a_voter_that_knows_no_leader_is_reported_without_failing(tmp_path, monkeypatch, capsys):
    monkeypatch.setattr(doctor, "ELECTION_PATIENCE_S", 0)
    async with cluster(tmp_path, *"abc", timing=STEADY) as nodes:
        await nodes.leader()
        partitioned = nodes.voters["c"]
        partition(monkeypatch, partitioned)
        async with asyncio.timeout(10):
            while partitioned.driver.leadership.leader is not None:
                campaign_now(partitioned.driver)
                await asyncio.sleep(0.01)
        assert await asyncio.to_thread(main, ["doctor", url_of(nodes), "--json"]) == 0
    report = json.loads(capsys.readouterr().out)
    assert report["server"].endswith("3 of 3 nodes up, 1 of them without a Raft leader")
    (words,) = [each["words"] for each in report["findings"] if each["code"] == "node-unreachable"]
    assert words.startswith("c runs, but knows no Raft leader")


async def test_a_voter_that_learns_of_the_leader_late_is_not_reported():
    late = reports()
    late["c"]["leader"] = None
    operator = AsyncMock()
    operator.everyone.side_effect = [late, reports()]
    assert doctor.findings(await doctor._settled(operator)) == []


@pytest.mark.slow
async def test_a_disk_that_hangs_is_named(tmp_path):
    async with cluster(tmp_path, *"abc", timing=STEADY) as nodes, nodes.client("a") as client:
        with hanging_disks(nodes.voters["b"]):
            await client.submit(PutKey(b"k", b"v"), timeout=10)
            async with asyncio.timeout(20):
                while "the disk of b took" not in await slow_disks(nodes):
                    await asyncio.sleep(doctor.SLOW_WRITE_S)
