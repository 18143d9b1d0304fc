"""``incumbent VERB [URL] ELECTION`` on `local://`, with candidates in this process."""

import asyncio
import json
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

import incumbent
from incumbent.cli import main
from incumbent.cli.elections.command import WORDS, _record
from incumbent.cli.options import URL_VARIABLE
from incumbent.leadership.results import ResultCode
from incumbent.leadership.state.history import NOT_KNOWN, Record
from incumbent.leadership.term import Term
from tests.engines.kubernetes.lab import kubernetes_lab
from tests.leadership.lab import until
from tests.servers.redis import redis


class Shell:
    """Runs commands on threads, so that the candidates on this event loop continue."""

    def __init__(self, url: str, capsys: pytest.CaptureFixture[str]) -> None:
        self._url = url
        self._capsys = capsys

    async def __call__(self, verb: str, *more: str) -> tuple[int, str]:
        code = await asyncio.to_thread(main, [verb, self._url, "e", *more])
        return code, self._capsys.readouterr().out

    async def json(self, verb: str, *more: str) -> dict[str, Any]:
        _, out = await self(verb, *more, "--json")
        assert out.count("\n") == 1
        found: dict[str, Any] = json.loads(out)
        assert found["election"] == "e"
        return found


@pytest.fixture
def url(tmp_path: Path) -> str:
    return f"local://{tmp_path}/app"


async def test_an_empty_election_is_explained(url: str, capsys: pytest.CaptureFixture[str]) -> None:
    shell = Shell(url, capsys)
    assert await shell("leader") == (2, "")
    assert not Path(url.removeprefix("local://")).exists(), "a look makes nothing"
    async with incumbent.connect(url):
        pass
    assert await shell("leader") == (1, "nobody leads\n")
    assert await shell("candidates") == (0, "none\n")
    assert await shell("history") == (0, "none\n")
    assert (await shell("why"))[0] == 0
    assert [one["code"] for one in (await shell.json("why"))["why"]] == ["no_candidates"]
    assert await shell("status") == (0, "nobody leads\nThere are no candidates.\n")
    assert await shell("resign") == (1, "no_leader: there is no leader\n")
    assert await shell("evict", "a") == (1, "no_candidate a: no candidate has that name, or none can lead\n")
    assert (await shell.json("why"))["why"][0]["code"] == "no_candidates"


@pytest.mark.slow
async def test_an_election_is_operated(url: str, capsys: pytest.CaptureFixture[str]) -> None:
    """P42, P40: every verb of the command line, with its text and its JSON."""
    shell = Shell(url, capsys)
    terms: list[Term] = []
    async with (
        incumbent.connect(url) as one,
        incumbent.connect(url) as two,
        asyncio.TaskGroup() as tasks,
    ):
        preference = incumbent.Preference(priority=1, tags={"zone": "x"})
        work: Callable[[Term], Any] = lambda term: stay(term, terms)  # noqa: E731
        running = [tasks.create_task(one.election("e", candidate="a", preference=preference).run(work))]
        await until(lambda: terms)
        running.append(tasks.create_task(two.election("e", candidate="b").run(work)))
        while len((await shell.json("candidates"))["candidates"]) < 2:
            await asyncio.sleep(0.05)

        status = await shell.json("status")
        assert (status["leader"], status["token"]) == ("a", terms[0].token)
        assert status["token_text"] == str(terms[0].token)
        assert [c["candidate"] for c in status["candidates"]] == ["a", "b"]
        assert status["candidates"][0]["tags"] == {"zone": "x"}
        code, out = await shell("status")
        assert (code, out.splitlines()[1]) == (0, "  1  a  leads, priority 1, zone=x")

        assert await shell("pause", "--why", "disks") == (0, "done\n")
        assert (await shell.json("pause"))["code"] == "already"
        assert (await shell.json("status"))["control"]["paused"]["why"] == "disks"
        assert "disks" in (await shell("why"))[1]
        assert await shell("handover") == (
            1,
            "paused a: the election is paused, so no successor could begin\n",
        )
        assert await shell("resume") == (0, "done\n")
        assert (await shell.json("handover", "--to", "z"))["candidate"] == "z", (
            "who is missing, not who leads"
        )

        done = await shell.json("handover", "--to", "b", "--warm", "5", "--drain", "1")
        assert (done["ok"], done["candidate"]) == (True, "b")
        await until(lambda: len(terms) == 2)
        assert await shell("drain", "b") == (0, "done b\n")
        await until(lambda: len(terms) == 3)
        assert await shell("undrain", "b") == (0, "done b\n")
        while len((await shell.json("candidates"))["candidates"]) < 2:
            await asyncio.sleep(0.05)
        assert (await shell("anoint", "b"))[0] == 0
        await until(lambda: len(terms) == 4)
        while len((await shell.json("candidates"))["candidates"]) < 2:
            await asyncio.sleep(0.05)
        assert (await shell("evict", "a", "--reason", "maintenance"))[0] == 0
        assert (await shell("resign"))[0] == 0
        await until(lambda: len(terms) == 5)
        await asyncio.sleep(0.2)
        history = (await shell.json("history"))["history"]
        assert [record["token"] for record in history] == [term.token for term in terms]
        assert [record["reason"] for record in history[:4]] == [
            "handed_over",
            "drained",
            "handed_over",
            "resigned",
        ]
        lines = (await shell("history"))[1].splitlines()
        assert len(lines) == 5
        assert lines[4].endswith("Z to now") or " to now  after" in lines[4]
        for task in running:
            task.cancel()


async def stay(term: Term, terms: list[Term]) -> None:
    terms.append(term)
    await asyncio.Event().wait()


async def test_the_url_may_come_from_the_environment(
    url: str, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    async with incumbent.connect(url):
        pass
    monkeypatch.setenv(URL_VARIABLE, url)
    assert await asyncio.to_thread(main, ["leader", "e"]) == 1
    monkeypatch.delenv(URL_VARIABLE)
    assert await asyncio.to_thread(main, ["leader", "e"]) == 2
    assert "URL: is missing" in capsys.readouterr().err
    assert await asyncio.to_thread(main, ["leader", url]) == 2
    assert "ELECTION: is missing" in capsys.readouterr().err


def test_whether_somebody_still_leads_is_not_the_historys_to_say() -> None:
    """A killed leader has written no end."""
    record = Record(7, "a", 0)
    assert _record(record, leads=True) == "7  a  1970-01-01T00:00:00Z to now"
    assert _record(record, leads=False).endswith("to an unrecorded end")
    gone = Record(7, "a", 0, ended_ms=9000, ended_after_ms=2000, reason=NOT_KNOWN)
    assert "between 1970-01-01T00:00:02Z and 1970-01-01T00:00:09Z  FAILED unknown" in _record(
        gone, leads=False
    )
    assert "FAILED" not in _record(replace(gone, reason=None), leads=False)


def test_every_code_but_the_good_one_has_words() -> None:
    assert set(WORDS) == set(ResultCode) - {ResultCode.DONE}


def test_seconds_that_make_no_sense_are_refused(capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit):
        main(["handover", "local:///x", "e", "--warm", "long"])
    assert "not a number of seconds" in capsys.readouterr().err


async def test_what_others_wrote_steers_no_terminal_and_forges_no_line(
    url: str, capsys: pytest.CaptureFixture[str], caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level("INFO", "incumbent.leadership")
    name = "a\x1b[2J\nERROR forged"
    async with incumbent.connect(url) as cluster, cluster.election("e", candidate=name).campaign():
        for verb, *more in (["pause", "--why", "x\x1b[31m\n1 b leads"], ["status"], ["why"], ["leader"]):
            _, out = await Shell(url, capsys)(verb, *more)
            assert "\x1b" not in out
            assert not [line for line in out.splitlines() if line.startswith(("ERROR", "1 b"))]
    async with incumbent.connect(url) as cluster, cluster.election(name).campaign():
        pass
    assert [r.getMessage() for r in caplog.records if "forged" in r.getMessage()]
    assert not [r for r in caplog.records if "\n" in r.getMessage()]


async def test_a_leader_of_another_library_is_named(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """On Kubernetes one of client-go has no token of ours; nothing was restored."""
    async with kubernetes_lab(tmp_path) as lab:
        shell = Shell(lab.url, capsys)
        await lab.go(identity="g0").step()
        assert await shell("leader") == (0, "g0 leads and is another library's candidate\n")
        assert (await shell.json("status"))["candidates"][0]["leads"] is True
        code, out = await shell("why")
        assert (code, out.split(".")[0]) == (0, "g0 leads")
        assert "restored" not in out
        for command in (["resign"], ["handover"], ["drain", "g0", "--wait", "5"]):
            assert (await shell(*command))[1].startswith("foreign g0")
        code, out = await shell("drain", "g0")
        assert (code, "it ignores commands" in out) == (0, True)


@pytest.mark.slow
async def test_drain_reports_a_leader_that_has_not_stopped_and_fails_only_with_wait(url, capsys):
    shell, terms = Shell(url, capsys), []
    async with incumbent.connect(url, ttl=60) as cluster, asyncio.TaskGroup() as tasks:
        leading = tasks.create_task(cluster.election("e", candidate="a").run(lambda term: stay(term, terms)))
        await until(lambda: terms)
        await shell("pause")
        code, out = await shell("drain", "a", "--timeout", "3")
        assert (code, "because the election is paused" in out, "--wait" in out) == (0, True, False)
        code, out = await shell("drain", "a", "--wait", "0.2", "--json")
        assert (code, json.loads(out)["ok"], json.loads(out)["stopped"]) == (2, False, False)
        await shell("resume")
        code, out = await shell("drain", "a", "--wait", "30s", "--json")
        assert (code, json.loads(out)["stopped"], terms[0].is_valid) == (0, True, False)
        leading.cancel()


@pytest.mark.slow
async def test_why_tells_what_keeps_everybody_from_leading(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """The reasons that candidates log: the server refuses writes, the user lacks a right, the server does not answer."""
    with redis(tmp_path) as server:
        url = server.url() + "?accept=advisory"
        shell = Shell(url, capsys)
        assert await shell("leader") == (1, "nobody leads\n")
        server.ask("config", "set", "min-replicas-to-write", "1")
        code, out = await shell("why")
        assert code == 0
        assert "no candidates" in out
        assert "redis-refuses" in out
        assert "replica" in out.lower()
        server.ask("acl", "setuser", "nobody", "on", ">secret", "+ping")
        as_nobody = url.replace("redis://", "redis://nobody:secret@")
        for verb in ("leader", "status"):
            assert await asyncio.to_thread(main, [verb, as_nobody, "e"]) == 2
            printed = capsys.readouterr()
            assert "does not respond" not in printed.out
            assert "permission" in printed.err
        server.kill()
        code, out = await shell("why")
        assert code == 2
        assert "leader is unknown" in out
        assert out.count("\n") == 1, "once"
