"""The fence over Redis, on a real server: the check and the write are one script."""

import asyncio
import signal
import socket
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
import redis as client_library
from redis import asyncio as client_on_a_loop
from redis.backoff import NoBackoff
from redis.retry import Retry
from redis.sentinel import SentinelConnectionPool

from incumbent.errors import EngineUnavailable, InvalidInput, OutcomeUnknown, StaleToken, Unsupported
from incumbent.fencing import redisscript
from incumbent.fencing.redis import Check, Fence
from incumbent.fencing.redisscript import COMMANDS, Batch
from incumbent.fencing.refusals import OnRefused
from tests.fencing.suite import ELECTION, LastingSuite, Sink
from tests.servers.redis import PRIMARY, Redis, redis

pytestmark = pytest.mark.slow
NOTES = "{orders}:notes"
Connect = Callable[..., "client_library.Redis"]


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Redis]:
    with redis(tmp_path_factory.mktemp("redis"), persistent=False) as running:
        yield running


@pytest.fixture
def connect(server: Redis) -> Iterator[Connect]:
    server.ask("FLUSHALL")
    opened: list[client_library.Redis] = []

    def connect(timeout: float = 10.0, **options: Any) -> client_library.Redis:
        retry = Retry(NoBackoff(), 0)
        opened.append(
            client_library.Redis.from_url(server.url(), socket_timeout=timeout, retry=retry, **options)
        )
        return opened[-1]

    yield connect
    for client in opened:
        client.close()


class Server(Sink):
    def __init__(self, server: Redis, connect: Connect) -> None:
        self._url = server.url()
        self._connect = connect

    def fence(
        self, name: str = ELECTION, *, on_refused: OnRefused | None = None, wait_s: float = 10.0
    ) -> Fence:
        return Fence(self._connect(wait_s), name, tag="orders", on_refused=on_refused)

    def put(self, block: Batch, note: str) -> None:
        block.call("RPUSH", NOTES, note)

    def notes(self) -> list[str]:
        return [str(note) for note in self._connect(decode_responses=True).lrange(NOTES, 0, -1)]

    def elsewhere(self) -> str:
        return (
            "import redis\nfrom incumbent.fencing.redis import Fence\n"
            f"fence = Fence(redis.Redis.from_url({self._url!r}, socket_timeout=5), {ELECTION!r}, tag='orders')"
        )


class TestRedis(LastingSuite):
    @pytest.fixture
    def sink(self, server: Redis, connect: Connect) -> Sink:
        return Server(server, connect)


@pytest.fixture
def fence(connect: Connect) -> Fence:
    return Fence(connect(), "scheduler")


@contextmanager
def demoted(server):
    with socket.socket() as unresponsive:
        unresponsive.bind(("127.0.0.1", 0))
        server.ask("REPLICAOF", *map(str, unresponsive.getsockname()))
        try:
            yield
        finally:
            server.ask("REPLICAOF", "NO", "ONE")


def test_a_block_is_one_step_and_has_its_replies(connect: Connect, fence: Fence) -> None:
    with fence.write(2**53 + 1, "node-a") as batch:
        batch.call("set", "a", b"\x00\xff")
        batch.call("HSET", "h", "f", 1.5, "g", 2)
        batch.call("INCRBY", b"n", 5)
        assert connect().get("a") is None
    assert batch.results == [b"OK", 2, 5]
    assert connect().get("a") == b"\x00\xff"
    kept = {b"token": str(2**53 + 1).zfill(19).encode(), b"holder": b"node-a"}
    assert connect().hgetall("incumbent:fence:scheduler") == kept


def test_every_command_of_a_batch_writes_to_its_first_word(connect: Connect) -> None:
    """What is allowed is what the server itself says takes its key there."""
    client = connect()
    for name in sorted(COMMANDS):
        info: Any = client.execute_command("COMMAND", "INFO", name)  # type: ignore[no-untyped-call]
        told = info[name.lower()] if isinstance(info, dict) else info[0]
        flags, first = (
            (told["flags"], told["first_key_pos"]) if isinstance(told, dict) else (told[2], told[3])
        )
        assert "write" in {f if isinstance(f, str) else f.decode() for f in flags}, name
        assert first == 1, name


def test_a_first_command_that_fails_wrote_nothing(connect: Connect, fence: Fence) -> None:
    connect().set("text", "x")
    with pytest.raises(InvalidInput, match="nothing was written"), fence.write(5) as batch:
        batch.call("RPUSH", "text", "y")
        batch.call("SET", "a", "b")
    assert connect().get("a") is None


def test_a_later_command_that_fails_leaves_what_was_done(connect: Connect, fence: Fence) -> None:
    """Redis has no rollback, so the error must not say that nothing was written."""
    connect().set("text", "x")
    with pytest.raises(OutcomeUnknown, match="were applied"), fence.write(5) as batch:
        batch.call("SET", "a", "b")
        batch.call("RPUSH", "text", "y")
    assert connect().get("a") == b"b"
    with pytest.raises(StaleToken):
        fence.prime(4)


def test_a_script_reads_and_writes_in_one_step(connect: Connect, fence: Fence) -> None:
    """P33: the check runs before the body, in the same script."""
    body = "local n = redis.call('GET', KEYS[1]) or 0\nredis.call('SET', KEYS[1], n * 2 + ARGV[1])\nreturn n"
    assert fence.run(5, body, ["n"], [7]) == 0
    assert int(fence.run(5, body, ["n"], [1])) == 7
    fence.prime(8)
    with pytest.raises(StaleToken):
        fence.run(5, body, ["n"], [1])
    assert connect().get("n") == b"15"
    assert fence.run(8, "return nil") is None
    with pytest.raises(OutcomeUnknown, match="not an integer"):
        fence.run(8, "redis.call('SET', KEYS[1], 'x') redis.call('INCR', KEYS[1])", ["n"])
    with pytest.raises(InvalidInput, match="^body: is not valid Lua"):
        fence.run(9, "this is not valid Lua")
    with pytest.raises(InvalidInput, match="^body: is too long"):
        fence.run(9, " " * (redisscript.BODY_BYTES_MAX + 1))
    assert fence.highest() == 8


@pytest.mark.parametrize("value", [{"paid": 1}, None, True, "\ud800"])
def test_a_value_that_cannot_be_sent_is_invalid_input(connect, fence, value):
    with pytest.raises(InvalidInput, match="pass text, bytes or a number"), fence.write(5) as batch:
        batch.call("SET", "first", "x")
        batch.call("SET", "order", value)
    with pytest.raises(InvalidInput, match="pass text, bytes or a number"):
        fence.run(5, "return 1", args=[value])
    assert connect().keys() == []


@pytest.mark.parametrize("options", [{"protocol": 2}, {"protocol": 3}, {"decode_responses": True}])
def test_the_results_of_a_batch_are_exact(connect, options):
    with Fence(connect(**options), "scheduler").write(5) as batch:
        batch.call("INCRBY", "n", 2**53)
        batch.call("INCR", "n")
        batch.call("LPOP", "missing")
        batch.call("HINCRBY", "h", "f", 2**63 - 1)
        batch.call("DECRBY", "m", 2**53 + 1)
        batch.call("INCR", "small")
    assert batch.results == [2**53, 2**53 + 1, None, 2**63 - 1, -(2**53) - 1, 1]


def test_a_result_that_cannot_be_decoded_is_not_reported_as_a_failure(connect):
    connect().set("a", b"\xff")
    with (
        pytest.raises(OutcomeUnknown, match="decode_responses"),
        Fence(connect(decode_responses=True), "scheduler").write(5) as batch,
    ):
        batch.call("GETSET", "a", "written")
    assert connect().get("a") == b"written"


@pytest.mark.parametrize(
    "error", ["{err = 'READONLY order is archived'}", "{err = 'OOM: quota'}", "{err = {}}"]
)
def test_a_scripts_own_error_after_a_write_is_an_unknown_outcome(fence, error):
    with pytest.raises(OutcomeUnknown):
        fence.run(5, f"redis.call('SET', KEYS[1], 1) error({error})", ["a"])


def test_a_primary_that_sentinel_has_demoted_is_unavailable(server, connect):
    address = server.addresses[PRIMARY]
    pool = SentinelConnectionPool("any", SimpleNamespace(discover_master=lambda _: address), socket_timeout=5)
    fence = Fence(client_library.Redis(connection_pool=pool), "scheduler")
    fence.prime(5)
    with demoted(server), pytest.raises(EngineUnavailable, match="rejected"):
        fence.prime(6)
    pool.disconnect()


@pytest.mark.parametrize("body", ["return redis.error_reply('no funds')", "return {err = 'no funds'}"])
@pytest.mark.parametrize("protocol", [2, 3])
def test_an_error_that_a_script_returns_raises(connect, body, protocol):
    client, check = connect(protocol=protocol), Check("scheduler")
    with pytest.raises(OutcomeUnknown, match="returned an error.*no funds"):
        Fence(client, "scheduler").run(5, body)
    with pytest.raises(OutcomeUnknown, match="returned an error.*no funds"):
        check.read(client.execute_command(*check.script(5, body)), 5)


@contextmanager
def evicting(server, policy, limit="100mb"):
    server.ask("CONFIG", "SET", "maxmemory", limit)
    server.ask("CONFIG", "SET", "maxmemory-policy", policy)
    try:
        yield
    finally:
        server.ask("CONFIG", "SET", "maxmemory", "0")
        server.ask("CONFIG", "SET", "maxmemory-policy", "noeviction")


@pytest.mark.parametrize("policy", ["allkeys-lru", "allkeys-lfu", "allkeys-random"])
def test_a_server_that_can_evict_the_fence_is_rejected(server, connect, policy):
    server.ask("ACL", "SETUSER", "managed", "on", "nopass", "~*", "+@all", "-config")
    fence = Fence(connect(username="managed", password="any"), "scheduler")
    fence.prime(8)
    with evicting(server, policy):
        with pytest.raises(Unsupported, match=f"{policy}.*maxmemory-policy"):
            fence.run(9, "return redis.call('SET', KEYS[1], 'new')", [NOTES])
        server.ask("DEL", Check("scheduler").key)
        with pytest.raises(Unsupported, match=policy), fence.write(7) as batch:
            batch.call("SET", NOTES, "old")
    assert server.ask("KEYS", "*") == []


@pytest.mark.parametrize(("policy", "limit"), [("allkeys-lru", "0"), ("volatile-lru", "100mb")])
def test_a_server_that_cannot_evict_the_fence_is_accepted(server, connect, policy, limit):
    fence = Fence(connect(), "scheduler")
    with evicting(server, policy, limit):
        fence.prime(8)
    assert fence.highest() == 8


@pytest.mark.parametrize("token", [5, 6])
def test_a_demoted_server_is_unavailable_and_the_next_write_connects_again(server, connect, token):
    fence = Fence(connect(client_name="fenced"), "scheduler")
    fence.prime(5)
    (before,) = (each["id"] for each in connect().client_list() if each["name"] == "fenced")
    with demoted(server), pytest.raises(EngineUnavailable, match="read only replica"):
        fence.run(token, "return redis.call('SET', KEYS[1], 1)", ["a"])
    fence.prime(token)
    assert max(int(each["id"]) for each in connect().client_list() if each["name"] == "fenced") > int(before)


def test_on_refused_can_use_the_clients_only_connection(connect):
    client = connect(max_connections=1)
    fence = Fence(client, "scheduler", on_refused=lambda _: client.incr("rejected"))
    fence.prime(5)
    with pytest.raises(StaleToken):
        fence.prime(4)
    assert client.get("rejected") == b"1"


def test_a_server_that_forgot_its_scripts_is_told_them_again(connect: Connect, fence: Fence) -> None:
    fence.prime(5)
    connect().script_flush()
    fence.prime(6)
    assert fence.highest() == 6


def test_a_client_that_decodes(connect: Connect) -> None:
    fence = Fence(connect(decode_responses=True), "scheduler")
    fence.prime(8, "ä")
    with pytest.raises(StaleToken) as refusal:
        fence.prime(8, "b")
    assert refusal.value.highest_holder == "ä"
    assert (fence.highest(), fence.refused()) == (8, 1)


def test_what_is_not_for_a_batch_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    batch = Batch("orders")
    for command, key, *words in (("GET", NOTES), ("DEL", NOTES, NOTES), ("FLUSHALL", NOTES), ("EVAL", NOTES)):
        with pytest.raises(InvalidInput, match="^command: .*not allowed"):
            batch.call(command, key, *words)
    keys: tuple[str | bytes, ...] = (
        "notes",
        "{order}:x",
        "{{orders}}",
        "}{orders",
        b"{a}{orders}",
        "{orders",
    )
    for bad in keys:
        with pytest.raises(InvalidInput, match="^key: "):
            batch.call("SET", bad, "x")
    with pytest.raises(InvalidInput, match="^key: "):
        Check("scheduler", tag="orders").script(1, "", ["notes"])
    monkeypatch.setattr(redisscript, "CALLS_MAX", 1)
    batch.call("SET", "x{orders}{a}", "x")
    with pytest.raises(InvalidInput, match="^command: .*limits"):
        batch.call("SET", NOTES, "x")


@pytest.mark.parametrize("tag", ["", "{orders}", "a}"])
def test_a_bad_tag_is_refused(tag: str) -> None:
    with pytest.raises(InvalidInput, match="^tag: "):
        Check("scheduler", tag=tag)


def test_a_client_that_would_wait_for_ever_is_refused(server: Redis) -> None:
    with (
        client_library.Redis.from_url(server.url(), socket_timeout=None) as client,
        pytest.raises(InvalidInput, match="^client: "),
    ):
        Fence(client, "scheduler")
    with pytest.raises(Unsupported, match="has no connection pool"):
        Fence(object(), "scheduler")


def test_the_check_works_on_an_event_loop(server: Redis, fence: Fence) -> None:
    check = Check("scheduler")

    async def write(token: int) -> Any:
        batch = Batch(None)
        batch.call("SET", "a", token)
        async with redis_client(server) as client:
            words = check.command(token, "", batch)
            return check.read(await client.execute_command(*words), token)  # type: ignore[no-untyped-call]

    assert asyncio.run(write(5)) == [b"OK"]
    fence.prime(8)
    with pytest.raises(StaleToken):
        asyncio.run(write(7))
    assert asyncio.run(write(8)) == [b"OK"]


def redis_client(server: Redis) -> client_on_a_loop.Redis:
    return client_on_a_loop.Redis.from_url(server.url(), socket_timeout=5)


def test_what_was_sent_and_not_answered_is_unknown_and_not_sent_again(
    server: Redis, connect: Connect
) -> None:
    """A stopped server does the write once when it continues. A dead server never gets it."""
    client = connect(0.2, socket_connect_timeout=0.2)
    fence = Fence(client, "scheduler")
    fence.prime(5)
    server.signal(signal.SIGSTOP)
    try:
        with pytest.raises(OutcomeUnknown, match="no response"), fence.write(5) as batch:
            batch.call("INCR", "n")
    finally:
        server.signal(signal.SIGCONT)
    server.wait()
    assert connect().get("n") == b"1"
    with fence.write(5) as batch:
        batch.call("INCR", "n")
    assert batch.results == [2]


def test_a_server_that_is_not_there_is_unavailable(tmp_path: Path) -> None:
    with (
        redis(tmp_path, persistent=False) as gone,
        client_library.Redis.from_url(gone.url(), socket_timeout=1, retry=Retry(NoBackoff(), 0)) as client,
    ):
        fence = Fence(client, "scheduler")
        gone.kill(PRIMARY)
        for act in (lambda: fence.prime(5), fence.highest):
            with pytest.raises(EngineUnavailable):
                act()


def test_a_server_that_declines_wrote_nothing(connect: Connect, fence: Fence) -> None:
    connect().set("incumbent:fence:scheduler", "not a hash")
    with pytest.raises(EngineUnavailable, match="rejected"), fence.write(5) as batch:
        batch.call("SET", "a", "b")
    assert connect().get("a") is None


@pytest.mark.parametrize("token", [5, 6])
def test_a_server_that_takes_no_writes_now_is_unavailable(server: Redis, fence: Fence, token: int) -> None:
    """Whether the term's first write meets it or a later one: nobody wrote a wrong command."""
    fence.prime(5)
    for setting, trouble in (("maxmemory", "OOM"), ("min-replicas-to-write", "NOREPLICAS")):
        server.ask("CONFIG", "SET", setting, "1")
        try:
            with (
                pytest.raises(EngineUnavailable, match=trouble if token == 5 else "rejected"),
                fence.write(token) as batch,
            ):
                batch.call("SET", "a", "b")
        finally:
            server.ask("CONFIG", "SET", setting, "0")


def test_the_fence_is_as_durable_as_the_data(tmp_path: Path) -> None:
    """P33: with appendfsync always both survive a kill."""
    with redis(tmp_path) as server:
        for before, after in ((5, 8), (8, 9)):
            with (
                client_library.Redis.from_url(server.url(), socket_timeout=5) as client,
                Fence(client, "scheduler").write(after) as batch,
            ):
                batch.call("SET", "data", after)
            server.kill(PRIMARY)
            server.start(PRIMARY)
            with client_library.Redis.from_url(server.url(), socket_timeout=5) as client:
                assert client.get("data") == str(after).encode()
                with pytest.raises(StaleToken):
                    Fence(client, "scheduler").prime(before)
