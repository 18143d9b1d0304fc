"""What the Redis engine takes, and what it declares of itself. No server."""

import asyncio
import socket
import ssl
import subprocess
import sys

import pytest

from incumbent.engines.history import History, Position
from incumbent.engines.redis import connect
from incumbent.engines.redis.doctor import _judge_server
from incumbent.engines.redis.guarantees import guarantees
from incumbent.engines.redis.settings import RedisSettings
from incumbent.engines.redis.wire import ErrorReply, Wire
from incumbent.errors import EngineUnavailable, IncarnationChanged, InvalidInput


def test_nothing_is_promised_that_only_a_sink_can_keep() -> None:
    """P46: tokens are worth what the servers' clocks are worth, so the caller has to say that it is enough."""
    declared = guarantees(advisory=False)
    assert not any(
        (declared.linearizable, declared.fenced, declared.survives_failover, declared.survives_pause)
    )
    accepted = guarantees(advisory=True)
    assert accepted.fenced
    assert not any((accepted.linearizable, accepted.survives_failover, accepted.survives_clock_step))


def test_a_replica_that_lacks_changes_is_refused_until_the_incarnation_is_raised() -> None:
    """P46: Redis: a failover that lost the key never gives a fence a lower token."""
    history = History()
    history.learn("uuid", Position(0, (7,)))
    floor = history.position
    for revision in (6, 9):  # it soon looks as if it had gone far enough
        with pytest.raises(IncarnationChanged):
            history.check(floor, "uuid", Position(0, (revision,)))
    history.check(floor, "uuid", Position(1, (6,)))
    history.learn("uuid", Position(1, (6,)))
    history.check(history.position, "uuid", Position(1, (6,)))


@pytest.mark.parametrize(
    ("version", "says"),
    [("6.2.6", ["replicas"]), ("6.2.7", []), ("7.0.4", ["slot moves"]), ("7.0.5", []), ("8.2.3", [])],
)
def test_the_doctor_knows_the_faults_of_versions(version: str, says: list[str]) -> None:
    """By what such a server says of itself; no package brings one to run."""
    info = {"redis_version": version, "role": "master", "cluster_enabled": "1"}
    config = {"appendonly": "yes", "appendfsync": "always", "min-replicas-to-write": "1"}
    found = list(_judge_server(info, config, 0))
    assert len(found) == len(says)
    assert all(words in finding.words for finding, words in zip(found, says, strict=True))


@pytest.mark.parametrize(
    ("url", "says"),
    [
        ("redis://h?acept=advisory", "acept"),
        ("redis://h?accept=anything", "accept"),
        ("redis://h?namespace={x}", "namespace"),
        ("redis://h/words", "database"),
        ("redis://", "hosts"),
        ("redis://h?timeout=0", "timeout"),
        ("redis://h?tls=maybe", "tls"),
        ("redis://h?tls_ca=/nowhere&tls=0", "tls"),
    ],
)
def test_a_bad_url_is_refused(url: str, says: str) -> None:
    with pytest.raises(InvalidInput, match=says):
        RedisSettings.parse(url)


def test_a_url_says_where_and_its_password_is_not_shown() -> None:
    settings = RedisSettings.parse("redis://app:s3cret@[::1]:7000/3?tls=1")
    assert (settings.host, settings.port, settings.database, settings.user) == ("::1", 7000, 3, "app")
    assert "s3cret" not in settings.shown + repr(settings)
    context = settings.context()
    assert context is not None
    assert context.verify_mode is ssl.CERT_REQUIRED
    assert context.check_hostname
    assert RedisSettings.parse("redis://h").context() is None
    with pytest.raises(InvalidInput, match="^tls_ca: /nowhere"):
        RedisSettings.parse("redis://h?tls_ca=/nowhere").context()


def test_a_missing_client_library_is_named() -> None:
    """In a process of its own, where nothing was imported before."""
    script = (
        "import asyncio, sys; sys.modules['psycopg'] = None\n"
        "from incumbent.engines.registry import connect\n"
        "from incumbent.errors import Unsupported\n"
        "try: asyncio.run(connect('postgresql://h/0'))\n"
        "except Unsupported as error: sys.exit('psycopg[binary]>=3.2' not in str(error))\n"
        "sys.exit(2)"
    )
    assert subprocess.run([sys.executable, "-c", script], check=False).returncode == 0


@pytest.mark.parametrize("size", [1, 3, 7, 100])
async def test_answers_may_come_in_any_pieces(size: int) -> None:
    wire = Wire()
    said = b"*3\r\n$5\r\na\r\nbc\r\n:-5\r\n*2\r\n$-1\r\n$0\r\n\r\n+OK\r\n-OOM no more\r\n"
    for at in range(0, len(said), size):
        wire.data_received(said[at : at + size])
    assert await wire.hear() == [b"a\r\nbc", -5, [None, b""]]
    assert await wire.hear() == b"OK"
    with pytest.raises(ErrorReply) as refused:
        await wire.hear()
    assert (refused.value.code, refused.value.text) == ("OOM", "no more")


async def test_a_burst_on_a_broken_connection_does_not_flood_the_log(caplog) -> None:
    ours, theirs = socket.socketpair()
    _, wire = await asyncio.get_running_loop().create_connection(Wire, sock=ours)
    theirs.close()
    failures = await asyncio.gather(*(wire.ask("PING") for _ in range(20)), return_exceptions=True)
    assert all(isinstance(failure, OSError) for failure in failures)
    assert not [record for record in caplog.records if record.name == "asyncio"]


async def test_a_server_that_is_no_redis_is_refused() -> None:
    """And what it says is not taken for an answer."""

    async def answer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.readline()
        writer.write(b"HTTP/1.1 400 Bad Request\r\n\r\n")
        writer.close()

    async with await asyncio.start_server(answer, "127.0.0.1", 0) as server:
        _, port = server.sockets[0].getsockname()
        with pytest.raises(EngineUnavailable, match="RESP"):
            await connect(f"redis://127.0.0.1:{port}")
