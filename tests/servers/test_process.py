"""Test servers listen only where they should, and leave nothing behind."""

import json
import os
import shutil
import struct
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from ipaddress import IPv4Network, ip_address
from pathlib import Path

import pytest

from tests.servers import haproxy, janitor, patroni, postgres, process, redis, zookeeper
from tests.servers.cable import cable
from tests.servers.compiler import compiler
from tests.servers.packages import ROOT, NotAvailable, debian
from tests.servers.process import Exposed, ServerProcess, is_private, listening
from tests.servers.sentinels import until
from tests.servers.spaces import can_make
from tests.servers.unprivileged import Home, reachable
from tests.servers.wallclock import WallClock

LISTENER = """
import socket, sys
with socket.create_server((sys.argv[1], 0)):
    print(flush=True)
    sys.stdin.read()
"""
ABANDONS_SERVERS = """
import json, sys
from concurrent.futures import ThreadPoolExecutor
from tests.servers import family
from tests.servers.postgres import PRIMARY, Postgres
from tests.servers.spaces import hosts_for

hosts = hosts_for("a")
hosts.make()
server = Postgres(fsync="off")
server.make()
with ThreadPoolExecutor(1) as thread:
    thread.submit(server.start).result()
server.ask("SELECT 1")  # it outlives the thread that started it
server.stop()
pids = family.family(server.processes[PRIMARY].pid)
print(json.dumps([pids, str(server.home.path), hosts.inside("a")]), flush=True)
sys.stdin.read()
"""
ABANDONS_PATRONI = """
import json, pathlib, sys
from tests.servers import family
from tests.servers.patroni import NODES, patroni

with patroni(pathlib.Path(sys.argv[1])) as servers:
    servers.switch_over()
    servers.until_replicated()
    postmasters = [int((servers.home.path / name / "postmaster.pid").read_text().split()[0]) for name in NODES]
    pids = [pid for each in servers.processes.values() for pid in family.family(each.pid)]
    print(json.dumps([postmasters, pids, str(servers.home.path)]), flush=True)
    sys.stdin.read()
"""


@contextmanager
def listener(host: str, *within: str) -> Iterator[ServerProcess]:
    """A process that opens a port and never accepts a connection."""
    command = [*within, sys.executable, "-S", "-c", LISTENER, host]
    with ServerProcess(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as server:
        assert server.stdout.readline()
        yield server


def segments_of(pid: int) -> list[str]:
    return [row for row in janitor.SEGMENTS.read_text().splitlines() if row.split()[4] == str(pid)]


def is_running(pid: int) -> bool:
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] not in "ZX"
    except OSError:
        return False


@pytest.mark.parametrize(
    ("host", "allowed"),
    [
        ("127.0.0.1", True),
        ("::1", True),
        ("::ffff:127.0.0.1", True),
        ("10.200.1.1", True),
        ("::ffff:10.200.1.1", True),
        ("10.200.2.1", False),
        ("192.0.2.7", False),
        ("0.0.0.0", False),
        ("::", False),
        ("::ffff:0.0.0.0", False),
    ],
)
def test_only_loopback_and_own_links_are_allowed(host, allowed, monkeypatch):
    monkeypatch.setattr(process, "LINKS", {IPv4Network("10.200.1.0/24")})
    digits = "".join(f"{word:08X}" for (word,) in struct.iter_unpack("=I", ip_address(host).packed))
    table = [
        "sl local_address rem_address st tx_queue rx_queue tr tm->when retrnsmt uid timeout inode",
        f"0: {digits}:18EB 00000000:0000 0A 0:0 0:0 0 0 0 41",
        f"1: {digits}:18EB 00000000:9C40 01 0:0 0:0 0 0 0 42",
    ]
    ((inode, (found, port)),) = listening(table)
    assert (inode, port, is_private(found)) == (41, 6379, allowed)


@pytest.mark.linux
@pytest.mark.slow
def test_a_server_on_every_interface_is_killed():
    """The listener is in a network namespace of its own, so it is not really exposed."""
    with cable() as wire:
        with listener(wire.outside) as server:
            server.check_listeners()
            assert [str(host) for host, _ in server.listeners()] == [wire.outside]
        with listener("0.0.0.0", *wire.command) as server:
            with pytest.raises(Exposed, match=r"0\.0\.0\.0"):
                server.check_listeners()
            assert server.returncode is not None


@pytest.mark.linux
@pytest.mark.slow
@pytest.mark.parametrize("name", ["redis", "postgres", "zookeeper"])
def test_the_fixtures_check_what_their_servers_listen_on(name, tmp_path, monkeypatch):
    starts = {
        "redis": lambda: redis.redis(tmp_path),
        "postgres": lambda: postgres.postgres(fsync="off"),
        "zookeeper": lambda: zookeeper.zookeeper(tmp_path, 1),
    }
    monkeypatch.setattr(process, "is_private", lambda host: False)
    with pytest.raises(Exposed, match=r"127\.0\.0\.1"), starts[name]():
        pass


@pytest.mark.linux
@pytest.mark.slow
def test_a_killed_postgresql_leaves_no_shared_memory():
    with postgres.postgres(fsync="off") as server:
        pid = server.processes[postgres.PRIMARY].pid
        assert segments_of(pid)
        assert "/dev/shm" not in "".join(maps(server))
        rules = server.ask("SELECT DISTINCT address FROM pg_hba_file_rules WHERE type <> 'local'")
        assert sorted(rules) == [("127.0.0.1",), ("::1",)]
    until(lambda: not segments_of(pid))
    assert not server.home.path.exists()


def maps(server: postgres.Postgres) -> list[str]:
    """The memory mappings of a backend, which are read through the server because it has another user."""
    return [text for (text,) in server.ask("SELECT pg_read_file('/proc/self/maps', 0, 1000000)")]


@pytest.mark.slow
def test_a_killed_jvm_leaves_no_performance_data(tmp_path):
    with zookeeper.zookeeper(tmp_path, 1) as server:
        pid = server.processes["m0"].pid
    assert not list(Path("/tmp").glob(f"hsperfdata_*/{pid}"))


@pytest.mark.linux
@pytest.mark.slow
def test_servers_do_not_outlive_a_killed_test_process():
    postgres.Postgres().close()  # skips this test if the server is not available
    command = [sys.executable, "-c", ABANDONS_SERVERS]
    with subprocess.Popen(command, cwd=ROOT, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as tests:
        pids, home, inside = json.loads(tests.stdout.readline())
        assert is_running(pids[0])
        assert segments_of(pids[0])
        tests.kill()
    until(lambda: not any(map(is_running, pids)))
    until(lambda: not segments_of(pids[0]))
    until(lambda: not Path(home).exists())
    if can_make() is None:
        until(lambda: not Path("/run/netns", inside[-1]).exists())


@pytest.mark.linux
@pytest.mark.long
@pytest.mark.timeout(240)
@pytest.mark.parametrize("is_killed", [False, True])
def test_the_servers_that_patroni_detaches_end_with_the_test(is_killed, tmp_path):
    patroni.packages()  # these skip the test if a server is not available
    debian(*haproxy.PACKAGES)
    command = [sys.executable, "-c", ABANDONS_PATRONI, tmp_path]
    with subprocess.Popen(command, cwd=ROOT, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as tests:
        postmasters, pids, home = json.loads(tests.stdout.readline())
        assert all(map(segments_of, postmasters))
        if is_killed:
            tests.kill()
    until(lambda: not any(map(is_running, postmasters + pids)))
    until(lambda: not any(map(segments_of, postmasters)))
    until(lambda: not Path(home).exists())


@pytest.mark.skipif(os.geteuid() != 0, reason="only root starts servers as another user")
def test_programs_in_a_private_directory_can_be_run(tmp_path):
    tree = tmp_path / "tree"
    tree.mkdir(mode=0o700)
    (tree / "program").write_text("#!/bin/sh\n")
    (tree / "program").chmod(0o755)
    home = Home("test")
    try:
        home.run([str(reachable(tree) / "program")], {}, 30)
    finally:
        home.remove()


def test_without_a_c_compiler_tests_are_skipped(tmp_path, monkeypatch):
    monkeypatch.setattr(shutil, "which", lambda name: None)
    for needs_one in (compiler, lambda: WallClock(tmp_path)):
        with pytest.raises(NotAvailable, match="C compiler"):
            needs_one()
