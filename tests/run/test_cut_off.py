"""`incumbent run` whose engine does not answer any more, as on a host that is cut off."""

import signal
import time
from pathlib import Path

import pytest

from tests.net.ports import free_addresses
from tests.run.hosts import beat, hosts_in, tokens, until, until_written
from tests.run.test_service import status_of
from tests.servers.etcd import etcd

TTL_S = 6


@pytest.mark.slow
def test_the_tree_is_dead_when_the_lease_ends_and_not_later(tmp_path: Path) -> None:
    """P72: it ignores SIGTERM. Another host begins afterwards."""
    (tmp_path / "etcd").mkdir()
    with etcd(tmp_path / "etcd", 1) as server, hosts_in(tmp_path) as hosts:
        (name, (host, port)), *_ = server.clients.items()
        hosts.url = f"etcd://{host}:{port}"
        beats = hosts.path("beats")
        command = ("sh", "-c", "trap '' TERM; \"$@\"; true", "sh", *beat(beats))
        ((_, port),) = free_addresses("leader").values()
        leader = hosts.start(*command, options=("--ttl", str(TTL_S), "--http", str(port)))
        until_written(beats)
        assert status_of(port, "/leader") == 200
        server.signal(name, signal.SIGSTOP)
        cut_ns = time.monotonic_ns()
        until(lambda: status_of(port, "/leader") != 200, "load balancers leave it")
        assert time.monotonic_ns() - cut_ns < TTL_S * 1e9
        assert leader.wait(30) == 123
        last_ns = int(beats.read_text().splitlines()[-1].split()[2])
        server.signal(name, signal.SIGCONT)
        assert last_ns - cut_ns < TTL_S * 1e9
        hosts.start(*command)
        until(lambda: len(tokens(beats)) == 2, "the next one leads")


@pytest.mark.slow
def test_a_service_may_start_before_its_engine(tmp_path: Path) -> None:
    (tmp_path / "etcd").mkdir()
    with etcd(tmp_path / "etcd", 1) as server, hosts_in(tmp_path) as hosts:
        (name, (host, port)), *_ = server.clients.items()
        hosts.url = f"etcd://{host}:{port}"
        server.signal(name, signal.SIGSTOP)
        code, _, err = hosts.run("true", options=("--wait", "0.5", "--quiet"))
        assert (code, err) == (125, "incumbent: not elected within 0.5 s: the engine has not responded yet\n")
        log = hosts.path("log")
        with log.open("w") as file:
            hosts.start(*beat(hosts.path("beats")), options=("--restart",), stderr=file)
        until(lambda: "trying again" in log.read_text(), "it has failed once")
        server.signal(name, signal.SIGCONT)
        until_written(hosts.path("beats"))
