"""Names, values and reasons from outside stay text: in the keys of every engine, and wherever they are shown.

`ODD` is the one list of names; every engine's conformance tries it too (`check_names_never_interact`).
"""

import asyncio
import http.client
import json
import logging
import re
import sqlite3
import traceback
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager, closing
from functools import partial
from pathlib import Path
from urllib.parse import quote

import psycopg
import pytest
from redis import Redis
from redis.backoff import NoBackoff
from redis.retry import Retry

import incumbent
import incumbent.fencing as fences
import incumbent.fencing.files
import incumbent.fencing.postgres
import incumbent.fencing.redis
import incumbent.fencing.sqlite
from incumbent import Leader
from incumbent.cli import main
from incumbent.engines.conformance.odd_names import ODD, REFUSED, odd_names
from incumbent.errors import EngineUnavailable, InvalidInput
from incumbent.server.board import Board
from incumbent.server.http import StatusServer
from incumbent.server.terms import pages
from incumbent.text import get_logger, one_line
from tests.servers.every import EVERY
from tests.servers.postgres import postgres
from tests.servers.redis import redis

NAMES = odd_names("n")


@asynccontextmanager
async def led(url: str, board: Board | None = None) -> AsyncIterator[incumbent.Cluster]:
    """One election for each name, led by a candidate of that name, which says that name."""
    async with incumbent.connect(url) as cluster, AsyncExitStack() as terms:
        for name in NAMES:
            election = cluster.election(name, candidate=name, listener=board)
            await terms.enter_async_context(election.campaign(value=name))
        yield cluster


@pytest.mark.slow
@pytest.mark.parametrize("engine", EVERY)
@pytest.mark.long
def test_elections_and_candidates_of_odd_names_never_meet(engine: str, tmp_path: Path) -> None:
    """Each is led by its own candidate alone, and its history has that one term."""

    async def lead(url: str) -> None:
        async with led(url) as cluster, incumbent.connect(url) as other:
            for name in NAMES:
                seen = await other.election(name).leader()
                assert isinstance(seen, Leader)
                assert (seen.candidate, seen.value) == (name, name.encode())
                (candidate,) = await cluster.election(name).candidates()
                assert candidate.candidate == name
        async with incumbent.connect(url) as cluster:
            for name in NAMES:
                assert [r.candidate for r in await cluster.election(name).operations.history()] == [name]

    with EVERY[engine](tmp_path) as url:
        asyncio.run(lead(url))


async def test_names_that_no_engine_takes_are_refused_at_the_door(tmp_path: Path) -> None:
    async with incumbent.connect(f"local://{tmp_path}/x") as cluster:
        for name in REFUSED:
            with pytest.raises(InvalidInput):
                cluster.election(name)
            with pytest.raises(InvalidInput):
                cluster.election("e", candidate=name)


@pytest.mark.timeout(300)
@pytest.mark.slow
@pytest.mark.long
async def test_commands_show_each_name_in_one_line_of_printable_text(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    url = f"local://{tmp_path}/x"

    async def run(*said: str) -> str:
        await asyncio.to_thread(main, list(said))
        printed = capsys.readouterr()
        assert not printed.err
        return printed.out

    async with led(url) as cluster:
        for name in NAMES:
            await cluster.election(name).operations.pause(by="me", reason=name[:200])
            looks = (
                {"status": 3}
                if name.isprintable()
                else {"status": 3, "leader": 1, "candidates": 1, "history": 1}
            )
            for verb, lines in looks.items():
                said = (await run(verb, "--", url, name)).removesuffix("\n").split("\n")
                assert len(said) == lines
                assert all(line.isprintable() for line in said)
                assert one_line(name) in said[-1]
            told = json.loads(await run("status", "--json", "--", url, name))
            assert (told["election"], told["leader"], told["value"]) == (name, name, name)
            assert told["control"]["paused"]["why"] == name[:200]


@pytest.mark.slow
async def test_pages_and_labels_tell_names_apart(tmp_path: Path) -> None:
    """`/leader/NAME` is of that election alone, and a scraper reads the very name from the label."""
    board = Board()
    with StatusServer(pages(board), ("127.0.0.1", 0)) as server:

        def get(path: str) -> tuple[int, str]:
            connection = http.client.HTTPConnection(*server.address, timeout=5)
            try:
                connection.request("GET", path)
                answer = connection.getresponse()
                return answer.status, answer.read().decode()
            finally:
                connection.close()

        async with led(f"local://{tmp_path}/x", board):
            for name in NAMES:
                status, body = await asyncio.to_thread(get, f"/leader/{quote(name, safe='')}")
                (leads,) = json.loads(body)["leads"]
                assert (status, leads["election"], leads["candidate"]) == (200, name, name)
            _, metrics = await asyncio.to_thread(get, "/metrics")
    label = r'"((?:[^"\\\n]|\\["\\n])*)"'
    lines = [line for line in metrics.split("\n") if line.startswith("incumbent_leads{")]
    found = [
        re.fullmatch(rf"incumbent_leads{{election={label},candidate={label}}} 1", line) for line in lines
    ]
    unescaped = {
        re.sub(r"\\(.)", lambda m: "\n" if m[1] == "n" else m[1], match[1]) for match in found if match
    }
    assert unescaped == set(NAMES)


@pytest.mark.slow
def test_fences_of_odd_names_never_meet(tmp_path: Path) -> None:
    """In SQL, in Redis and beside files: each has its own highest token."""
    with (
        postgres() as sql,
        redis(tmp_path) as keys,
        closing(sqlite3.connect(tmp_path / "db", isolation_level=None)) as database,
        psycopg.connect(sql.url()) as connection,
        Redis.from_url(keys.url(), socket_timeout=5, retry=Retry(NoBackoff(), 0)) as client,
    ):
        fences.postgres.Fence(connection, "n").create_table()
        for kind in (
            partial(fences.sqlite.Fence, database),
            partial(fences.postgres.Fence, connection),
            partial(fences.redis.Fence, client),
            partial(fences.files.Fence, tmp_path / "file"),
        ):
            for token, name in enumerate(NAMES, 1):
                with kind(name).write(token, holder=name):
                    pass
            assert [kind(name).highest() for name in NAMES] == list(range(1, len(NAMES) + 1))


def test_a_recorded_history_shows_its_names_in_one_line(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    file = tmp_path / "history"
    facts = {"candidate": "c", "process": "1@1", "token": 5}
    events = [
        {"event": kind, "time_ns": at, "election": name, **facts, **more}
        for name in ODD
        for at, kind, more in ((1, "refused", {"highest": 9}), (2, "accepted", {}))
    ]
    file.write_text("".join(json.dumps(event) + "\n" for event in events))
    main(["check", str(file)])
    printed = capsys.readouterr()
    assert all(line.isprintable() for line in (printed.out + printed.err).removesuffix("\n").split("\n"))


@pytest.mark.parametrize("odd", ODD)
def test_a_log_line_stays_one_line(odd: str, caplog: pytest.LogCaptureFixture) -> None:
    """Whether the text is filled in or stands in the message, and whatever percent signs it has."""
    logger = get_logger("incumbent.tests")
    with caplog.at_level(logging.INFO, "incumbent.tests"):
        logger.info("%s: %r", odd, odd)
        logger.info(f"{odd}: 100 %")  # noqa: G004
    assert [record.getMessage() for record in caplog.records] == [
        one_line(f"{odd}: {odd!r}"),
        one_line(f"{odd}: 100 %"),
    ]
    assert all(record.getMessage().isprintable() for record in caplog.records)


@pytest.mark.parametrize("odd", ODD)
def test_an_error_is_one_line_in_logs_of_the_application_too(odd: str) -> None:
    """It may quote what a server said. A traceback shows the same text."""
    error = EngineUnavailable(f"the server says {odd}")
    assert str(error) == one_line(f"the server says {odd}")
    assert str(error).isprintable()
    assert traceback.format_exception_only(error) == [f"incumbent.errors.EngineUnavailable: {error}\n"]
