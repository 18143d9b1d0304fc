"""Redis over a Unix socket, in the spellings of other libraries."""

import json
import pickle
import subprocess
import sys
import tempfile
from contextlib import contextmanager
from pathlib import Path

import pytest

import incumbent
from incumbent.engines import registry
from incumbent.errors import EngineUnavailable, InvalidInput
from tests.servers.redis import redis

pytestmark = pytest.mark.skipif(sys.platform == "win32", reason="Windows has no Unix sockets for Redis")

HOLDER = """
import signal, sys, incumbent
with incumbent.Client(sys.argv[1], ttl=600, guardian=True).lock("a"):
    print("holding", flush=True)
    signal.pause()
"""


@contextmanager
def listening():
    """The server and its socket, whose path has to be short."""
    with tempfile.TemporaryDirectory() as directory:
        path = f"{directory}/a b.sock"
        with redis(Path(directory), "--unixsocket", path) as server:
            yield server, path


@pytest.mark.parametrize(
    "url",
    [
        "unix://me:p%2Fw@/run/a b.sock?db=2",
        "UNIX:///run/a%20b.sock?db=2&username=me&password=p/w\r\n",
        "redis+socket://me:p%2Fw@/run/a b.sock?virtual_host=2",
        "redis+socket://me:p%2Fw@/run/a b.sock?virtual_host=/2",
        "socket://me:p%2Fw@/run/a b.sock?socket_timeout=1&virtual_host=2",
        "redis://me:p%2Fw@%2frun%2Fa%20b.sock/2",
    ],
)
def test_each_spelling_has_the_same_settings_and_hides_its_password(url):
    resolved = pickle.loads(pickle.dumps(registry.resolve(url)))
    found = resolved.settings
    assert (found.socket_path, found.database, found.user, found.password) == (
        "/run/a b.sock",
        2,
        "me",
        "p/w",
    )
    assert "p/w" not in str(resolved)
    assert "p%2Fw" not in str(resolved)


@pytest.mark.parametrize(
    ("url", "says"),
    [
        ("unix://", "absolute path"),
        ("unix:///", "absolute path"),
        ("unix://localhost/run/redis.sock", "absolute path"),
        ("unix://:sec/ret@/run/redis.sock", "write / as %2F"),
        ("unix:///:secret@/run/redis.sock", "login in its path"),
        ("unix:///run/redis.sock&password=secret", "option or a login"),
        ("unix:///run/re%00dis.sock", "absolute path"),
        ("unix:///run/redis.sock?db=1&virtual_host=2", "same option twice"),
        ("unix:///run/redis.sock?ssl=true", "no TLS"),
        ("unix:///run/redis.sock?master_name=jobs", "several servers"),
        ("redis://h,%2Frun%2Fredis.sock", "several servers"),
    ],
)
def test_a_wrong_url_is_rejected_without_its_password(url, says):
    with pytest.raises(InvalidInput, match=says) as raised:
        registry.resolve(url)
    assert "secret" not in str(raised.value)


async def test_a_missing_socket_is_named_in_the_error():
    with pytest.raises(EngineUnavailable, match=r"missing\.sock.*No such file"):
        await registry.connect("unix:///nowhere/missing.sock")


@pytest.mark.slow
def test_the_socket_and_the_port_share_a_lock_that_survives_a_restart():
    with (
        listening() as (server, path),
        incumbent.Client(f"redis+socket://{path}?virtual_host=1") as by_socket,
        incumbent.Client(server.url().removesuffix("0") + "1") as by_port,
        by_socket.lock("a") as term,
    ):
        assert not by_port.lock("a").acquire(blocking=False)
        server.kill()
        server.start("primary", "--unixsocket", path)
        with by_socket.lock("b"):
            assert term.is_valid
        assert not by_port.lock("a").acquire(timeout=0.2)


@pytest.mark.slow
def test_the_guardian_ends_a_killed_holders_session():
    with listening() as (_, path), incumbent.Client(f"unix://{path}") as client:
        with subprocess.Popen(
            [sys.executable, "-c", HOLDER, f"unix://{path}"], stdout=subprocess.PIPE
        ) as holder:
            said = holder.stdout.readline()
            holder.kill()
        assert said == b"holding\n"
        with client.lock("a").hold(timeout=30) as term:
            assert term.is_valid


@pytest.mark.slow
def test_doctor_measures_the_server_and_does_not_ask_for_tls():
    with listening() as (_, path):
        command = [sys.executable, "-m", "incumbent", "doctor", f"unix://{path}", "--write", "--json"]
        report = json.loads(subprocess.run(command, capture_output=True, check=True, timeout=60).stdout)
    assert report["measured"]["commit"]
    assert "redis-plain-text" not in {finding["code"] for finding in report["findings"]}
