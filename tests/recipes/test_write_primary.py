"""Runs the guide to a write primary."""

import asyncio
import gc
import signal
import socket
import sqlite3
import subprocess
import sys
from contextlib import ExitStack, aclosing, closing

import pytest

import incumbent
import incumbent.blocking
from incumbent.leadership.blocking.blocking import portal_of
from incumbent.recipes import CacheRing, LeaderValue, Ring, blocking
from tests.examples import ROOT, programs
from tests.net.ports import free_port
from tests.recipes.test_docs import Enough

PAGE = ROOT / "docs/guides/write-primary.md"


@pytest.mark.slow
def test_the_client_follows_failovers_and_a_stale_write_is_rejected(tmp_path):
    primary, client = (program.save(tmp_path) for program in programs(PAGE))
    url, ports = f"local://{tmp_path}/engine", (free_port(), free_port())

    def write(note):
        said = subprocess.check_output([sys.executable, client, url, note], text=True, timeout=40)
        return int(said.removeprefix("stored by 127.0.0.1:"))

    def start(port):
        process = stack.enter_context(
            subprocess.Popen([sys.executable, primary, url, str(port)], cwd=tmp_path)
        )
        stack.callback(process.kill)
        return process

    with ExitStack() as stack:
        first = start(ports[0])
        assert write("a") == ports[0]
        stale = stack.enter_context(socket.create_connection(("127.0.0.1", ports[0]), timeout=30))
        assert write("a") == ports[0]  # so the earlier connection has been accepted
        second = start(ports[1])
        first.send_signal(signal.SIGSTOP)
        assert write("b") == ports[1]
        stale.sendall(b"stale\n")
        first.send_signal(signal.SIGCONT)
        assert stale.recv(100) == b"not the primary\n"
        second.kill()
        assert write("c") == ports[0]
    with closing(sqlite3.connect(tmp_path / "notes.db")) as database:
        assert sorted(database.execute("select * from notes")) == [("a",), ("b",), ("c",)]


@pytest.mark.slow
def test_a_standby_outlasts_a_primary_that_is_paused_inside_a_write(tmp_path):
    primary, client = (program.save(tmp_path) for program in programs(PAGE))
    url, port = f"local://{tmp_path}/engine", free_port()
    with closing(sqlite3.connect(tmp_path / "notes.db", isolation_level=None)) as paused:
        paused.execute("begin exclusive")  # the lock of a commit
        command = [sys.executable, primary, url, str(port)]
        with subprocess.Popen(command, cwd=tmp_path, stderr=subprocess.PIPE, text=True) as standby:
            try:
                for _ in range(2):
                    assert "database is locked" in standby.stderr.readline()
                paused.rollback()
                said = subprocess.check_output([sys.executable, client, url, "a"], text=True, timeout=40)
            finally:
                standby.kill()
    assert said == f"stored by 127.0.0.1:{port}\n"


async def publish_with_a_ring(cluster):
    config = LeaderValue(cluster, "cache", "config")
    await Ring(cluster, "cache", node="a").serve(lambda term: config.set(term, "published"))


async def publish_beside_a_cache_ring(cluster):
    async def publish(term):
        await LeaderValue(cluster, "cache", "config").set(term, "published")
        await asyncio.Event().wait()

    async with CacheRing(cluster, "sessions", node="a", address="10.0.0.7:9000").join():
        await cluster.election("cache").run(publish)


@pytest.mark.parametrize("publish", [publish_with_a_ring, publish_beside_a_cache_ring])
async def test_a_node_receives_the_configuration(tmp_path, publish):
    async with incumbent.connect(f"local://{tmp_path}/e") as cluster, asyncio.TaskGroup() as tasks:
        publishing = tasks.create_task(publish(cluster))
        async with aclosing(LeaderValue(cluster, "cache", "config").watch()) as values:
            assert await anext(values) == b"published"
        publishing.cancel()


def test_a_blocking_coordinator_publishes_and_its_error_propagates(tmp_path):
    def publish(term):
        config.set(term, "x")
        raise Enough

    with incumbent.blocking.connect(f"local://{tmp_path}/e") as cluster:
        config = blocking.LeaderValue(cluster, "cache", "config")
        with pytest.raises(Enough):
            blocking.Ring(cluster, "cache", node="a").serve(publish)
        with closing(config.watch()) as values:
            assert next(values) == config.get() == b"x"


@pytest.mark.slow
def test_a_blocking_coordinator_that_loses_its_term_works_again(tmp_path, caplog):
    tokens = []

    def publish(term):
        tokens.append(term.token)
        if len(tokens) == 2:
            raise Enough
        portal, inner = portal_of(cluster)
        member = term.claimed.member
        portal.call(inner.engine.remove(member.group, member.id, member.revision))
        config.set(term, "stale")

    with incumbent.blocking.connect(f"local://{tmp_path}/e") as cluster:
        config = blocking.LeaderValue(cluster, "cache", "config")
        with pytest.raises(Enough):
            blocking.Ring(cluster, "cache", node="a").serve(publish)
        assert config.get() is None
    gc.collect()
    assert "never retrieved" not in caplog.text
