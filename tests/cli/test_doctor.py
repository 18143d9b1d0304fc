"""`incumbent doctor` and `incumbent engine bump`: what they find, what they return, and what they never show."""

import asyncio
import json
import sys
from dataclasses import replace
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock

import pytest

from incumbent.cli import main
from incumbent.engines import cluster, registry
from incumbent.engines.api import Session
from incumbent.engines.cluster import doctor as cluster_doctor
from incumbent.engines.examination import TRIAL_ATTEMPTS, Examination, Finding, Severity
from incumbent.engines.usage import has_elections
from incumbent.errors import EngineUnavailable, InvalidInput, OutcomeUnknown, SessionGone
from incumbent.leadership.reports.doctor import (
    GROUP,
    Measured,
    ProbedTtl,
    Spread,
    diagnose,
    findings_of,
    measure,
    propose,
)
from incumbent.system.clock import BoottimeClock
from incumbent.testing.kubernetes import KubernetesFake
from tests.cli.operating import command
from tests.engines.leading import lead, opened
from tests.engines.stranger import GUARANTEES, StrangerEngine, StrangerStore
from tests.net.ports import free_addresses

ROOT = Path(__file__).parent.parent.parent
FAST = Spread(0.001, 0.002, 20)


def measured(slowest_s: float = 0.002, *, lag_s: float = 0.0) -> Measured:
    slow = Spread(slowest_s / 2, slowest_s, 20)
    ttls = (ProbedTtl(5.0, 5.0, lag_s), ProbedTtl(0.25, None))
    return Measured(round_trip=FAST, renewal=slow, commit=slow, claim=FAST, ttls=ttls)


def examination(**changes: object) -> Examination:
    return replace(Examination(server="s", ttl_min_s=0.05, ttl_max_s=60.0, clock="c"), **changes)  # type: ignore[arg-type]


def engine() -> StrangerEngine:
    return StrangerEngine(StrangerStore(BoottimeClock().now_ns))


# --- what follows from what was measured --------------------------------------------------------------------------------


def test_a_fast_engine_gets_the_default_ttl() -> None:
    proposal = propose(measured(), None)
    assert proposal.ttl_s == 5.0
    assert proposal.hold_s < proposal.ttl_s
    assert proposal.failover_proven_s < proposal.failover_silent_min_s < proposal.failover_silent_max_s
    assert proposal.failover_silent_max_s > proposal.ttl_s + proposal.release_delay_s


def test_a_slow_engine_gets_a_ttl_that_covers_its_answers() -> None:
    """P16: a renewal's answer is waited for TTL/12 at least; that is twice the slowest."""
    proposal = propose(measured(0.4), None)
    assert proposal.ttl_s / 12 >= 2 * 0.4
    assert propose(measured(0.4, lag_s=3.0), None).ttl_s >= 12.0


def test_a_proposal_is_what_the_server_grants() -> None:
    """P16: The requested TTL is granted exactly, or refused."""
    assert propose(measured(), examination(ttl_min_s=8.0)).ttl_s == 8.0
    assert propose(measured(0.26), examination(ttl_step_s=1.0)).ttl_s == 7.0


def test_a_ttl_that_is_changed_is_a_fault() -> None:
    """P16: The requested TTL is granted exactly, or refused."""
    ttls = (ProbedTtl(1.0, 2.0),)
    found = findings_of(GUARANTEES, replace(measured(), ttls=ttls))
    assert (found[0].severity, found[0].code) == (Severity.FAULT, "ttl-changed")


def test_weak_guarantees_and_slow_answers_are_told() -> None:
    weak = replace(
        GUARANTEES, linearizable=False, fenced=False, survives_partition=False, survives_clock_step=False
    )
    codes = [finding.code for finding in findings_of(weak, measured(3.0))]
    assert {"slow-answers", "not-linearizable", "not-fenced", "splits", "wall-clock", "no-failover"} <= set(
        codes
    )


@pytest.mark.parametrize("error", [EngineUnavailable, OutcomeUnknown, SessionGone])
async def test_a_trial_session_that_expires_while_it_opens_is_tried_again(monkeypatch, error):
    stranger = engine()
    expected = await measure(stranger)
    open_session = stranger.open_session
    errors = [error("the session ended") for _ in range(TRIAL_ATTEMPTS - 1)]

    async def short_ones_fail(ttl, request_id):
        if ttl < 1 and errors:
            raise errors.pop()
        return await open_session(ttl, request_id)

    monkeypatch.setattr(stranger, "open_session", short_ones_fail)
    assert (await measure(stranger)).ttls == expected.ttls
    assert not errors


async def test_a_trial_session_that_always_fails_raises_the_engines_error(monkeypatch):
    stranger = engine()
    monkeypatch.setattr(stranger, "open_session", AsyncMock(side_effect=EngineUnavailable("read-only")))
    with pytest.raises(EngineUnavailable, match="read-only"):
        await measure(stranger)
    assert stranger.open_session.await_count == TRIAL_ATTEMPTS


@pytest.mark.parametrize("write", [False, True])
async def test_an_engine_that_is_measured_is_left_clean_and_closed(write) -> None:
    stranger = engine()

    async def opened() -> StrangerEngine:
        return stranger

    diagnosis = await diagnose(opened, None, write=write)
    assert diagnosis.measured is not None
    assert diagnosis.proposal is not None
    assert (diagnosis.measured.commit is not None) == write
    assert not diagnosis.is_faulty
    assert not stranger.store.sessions
    assert (stranger.store.revision > 0) == write
    assert stranger._closed


@pytest.mark.linux
async def test_a_fault_that_is_known_is_not_measured() -> None:
    async def opened() -> StrangerEngine:
        raise AssertionError("opened")

    fault = Finding(Severity.FAULT, "f", "w")
    info = Finding(Severity.INFO, "i", "w")
    diagnosis = await diagnose(opened, examination(findings=(info, fault)))
    assert diagnosis.is_faulty
    assert diagnosis.findings == (fault, info)


async def test_an_engine_that_grants_nothing_useful_is_refused() -> None:
    class Stubborn(StrangerEngine):
        async def open_session(self, ttl: float, request_id: str, *, release_delay: float = 0.0) -> Session:
            raise InvalidInput("ttl", "no", "no")

    async def opened() -> StrangerEngine:
        return Stubborn(StrangerStore(BoottimeClock().now_ns))

    with pytest.raises(InvalidInput):
        await diagnose(opened, None, write=True)


# --- the command --------------------------------------------------------------------------------------------------------


@pytest.mark.linux
def test_a_local_directory_is_fit(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["doctor", f"local://{tmp_path}/e", "--json"]) == 0
    report = json.loads(capsys.readouterr().out)
    assert (report["fit"], report["measured"]) == (True, None)
    assert [finding["code"] for finding in report["findings"]] == ["never-used"]
    assert main(["doctor", f"local://{tmp_path}/e", "--json", "--write"]) == 0
    assert list(tmp_path.iterdir()) == []  # it was measured beside it
    report = json.loads(capsys.readouterr().out)
    assert report["fit"] is True
    assert report["server"].startswith("SQLite ")
    assert report["measured"]["commit"]["median_s"] > 0
    assert report["proposal"]["ttl_s"] >= 1.0
    assert main(["doctor", f"local://{tmp_path}/e"]) == 0
    assert capsys.readouterr().out.endswith(
        "\nno fault found; add --write to check that this user can lead\n"
    )
    assert main(["doctor", f"local://{tmp_path}/e", "--write"]) == 0
    assert capsys.readouterr().out.endswith("\nsuitable for elections\n")


@pytest.mark.linux
async def test_an_engine_is_not_called_suitable_if_the_trial_candidate_has_to_wait(tmp_path):
    url = f"local://{tmp_path}/e"
    async with opened(url) as other:
        await lead(other, GROUP, ttl=60)
        verdict = (await command("doctor", url, "--write")).splitlines()[-1]
    assert "the trial candidate was not elected" in verdict


@pytest.mark.linux
def test_the_report_says_what_a_short_and_a_long_ttl_survive(tmp_path, capsys, monkeypatch):
    monkeypatch.setattr("incumbent.leadership.reports.doctor.measure", AsyncMock(return_value=measured()))
    assert main(["doctor", f"local://{tmp_path}/e", "--write"]) == 0
    out = capsys.readouterr().out
    assert "ttl=5       survives an outage of 3.8 s or a stall of 3.0 s; a lost host costs about 6 s" in out
    assert (
        "ttl=30      survives an outage of 23.1 s or a stall of 18.1 s; a lost host costs about 31 s" in out
    )


def test_the_url_comes_from_the_environment_or_a_file(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """A URL in a file or in the environment is not visible in the list of processes."""
    monkeypatch.setenv("INCUMBENT_URL", f"local://{tmp_path}/e")
    assert main(["doctor"]) == 0
    (tmp_path / "url").write_text(f"local://{tmp_path}/f\n")
    assert main(["doctor", f"@{tmp_path}/url"]) == 0
    assert f"{tmp_path}/f" in capsys.readouterr().out
    monkeypatch.delenv("INCUMBENT_URL")
    for wrong in ([], ["@/nowhere"]):
        assert main(["doctor", *wrong]) == 2
        assert "URL: " in capsys.readouterr().err


@pytest.mark.parametrize("verb", [["doctor"], ["engine", "bump"]])
@pytest.mark.parametrize(
    "url", ["local://me:hush@host/x", "kubernetes://me:hush@ns", "nothing://h?password=hush", "hush"]
)
def test_no_secret_is_ever_shown(verb: list[str], url: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert main([*verb, url]) == 2
    out, err = capsys.readouterr()
    assert "hush" not in out + err
    assert err.count("\n") == 1


def test_an_engine_that_needs_no_bump_says_so(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["engine", "bump", f"local://{tmp_path}/e"]) == 2
    assert "operator" in capsys.readouterr().err


@pytest.mark.linux
async def test_a_bump_reports_ended_terms_only_where_there_were_elections(tmp_path):
    url = f"local://{tmp_path}/e"
    for _ in ("missing", "empty"):
        output = await command("engine", "bump", url, "--above", 45)
        assert "it was unused" in output
        assert "higher than 45" in output
        assert "terms have ended" not in output
    async with opened(url) as used:
        await lead(used, "jobs", ttl=60)
        assert "all former terms have ended" in await command("engine", "bump", url, "--above", 45)


@pytest.mark.linux
async def test_a_bump_succeeds_if_the_elections_cannot_be_read(tmp_path, monkeypatch):
    monkeypatch.setattr(registry, "look", AsyncMock(side_effect=EngineUnavailable("it was restored")))
    report = json.loads(await command("engine", "bump", f"local://{tmp_path}/e", "--above", 45, "--json"))
    assert (report["incarnation"], report["was_used"]) == (1, None)


async def test_an_embedded_voter_is_not_started_to_look_for_elections(tmp_path):
    ((host, port),) = free_addresses("a").values()
    assert await has_elections(f"cluster://{tmp_path}/a?cluster=app&node=a&peers=a@{host}:{port}") is None
    assert list(tmp_path.iterdir()) == []


async def incumbent(*arguments: str) -> tuple[int, dict[str, object]]:
    process = await asyncio.create_subprocess_exec(
        sys.executable, "-m", "incumbent", *arguments, "--json", stdout=asyncio.subprocess.PIPE, cwd=ROOT
    )
    out, _ = await process.communicate()
    assert process.returncode is not None
    return process.returncode, json.loads(out)


@pytest.mark.slow
async def test_kubernetes_is_examined_and_bumped(tmp_path: Path) -> None:
    """The number rises with each bump."""
    async with KubernetesFake() as fake:
        url = f"kubernetes://default?kubeconfig={fake.kubeconfig(tmp_path / 'kubeconfig')}"
        code, report = await incumbent("doctor", url)
        assert (code, report["fit"]) == (0, True)
        assert "v1.31.0" in str(report["server"])
        for expected in (1, 2):
            assert (await incumbent("engine", "bump", url))[1]["incarnation"] == expected
        left = {
            name
            for _, name in fake.store.leases
            if name.startswith(("incumbent-s-", "incumbent-m-", "incumbent-d"))
        }
        assert not left
        fake.forbidden = {"watch"}
        code, report = await incumbent("doctor", url)
        assert (code, report["fit"], report["measured"]) == (1, False, None)
        assert "right-missing" in json.dumps(report["findings"])


@pytest.mark.slow
async def test_a_cluster_is_examined_from_outside(tmp_path: Path) -> None:
    ((host, port),) = free_addresses("a").values()
    voter = await cluster.connect(f"cluster://{tmp_path}/a?cluster=app&node=a&peers=a@{host}:{port}")
    try:
        code, report = await incumbent("doctor", f"cluster://{host}:{port}")
        assert (code, report["fit"]) == (0, True)
        assert "1 of 1 nodes up" in str(report["server"])
        assert "too-few-voters" in json.dumps(report["findings"])
    finally:
        await voter.close()
    with pytest.raises(InvalidInput):
        await registry.examine(f"cluster://{tmp_path}/a?cluster=app&node=a&peers=a@{host}:{port}")


def test_what_the_nodes_tell_together() -> None:
    """Each finding of a cluster is brought about once."""
    node = {"role": "voter", "leader": "a.1", "version": "1", "commit": 20_000, "applied": 20_000}
    assert not cluster_doctor.findings({"a": node, "b": node, "c": node})
    sick: dict[str, dict[str, Any] | str] = {
        "a": node | {"leader": None},
        "b": node | {"leader": None, "version": "2", "applied": 1},
        "c": "no answer",
    }
    codes = {finding.code: finding.severity for finding in cluster_doctor.findings(sick)}
    assert codes == {
        "no-raft-leader": Severity.FAULT,
        "node-unreachable": Severity.WARNING,
        "versions-differ": Severity.WARNING,
        "node-behind": Severity.WARNING,
    }
    assert {finding.code for finding in cluster_doctor.findings({"a": node})} == {"too-few-voters"}


def test_cluster_without_a_majority_is_reported_as_stopped() -> None:
    def texts(**nodes: dict[str, Any] | str) -> list[str]:
        return [finding.words for finding in cluster_doctor.findings(nodes)]

    node = {"role": "voter", "leader": "a.1", "version": "1", "commit": 1, "applied": 1}
    assert texts(a=node, b=node, c="timed out") == ["c does not respond: one more failure may stop elections"]
    *unreachable, fault = texts(a=node | {"leader": None}, b="timed out", c={"formed": False})
    assert unreachable == ["b does not respond", "c has not joined the cluster"]
    assert fault.startswith("elections have stopped")
