"""Nothing takes the port of a demo's node before it listens, or while it is down."""

import socket
from pathlib import Path

import pytest

from incumbent.demo import ports
from incumbent.demo.election.nodes import DemoNodes
from incumbent.demo.processes import ExampleProcesses
from incumbent.errors import IncumbentError
from tests.net import ports as test_ports

EPHEMERAL_FROM = 32_768  # on Linux; macOS and Windows start at 49152


async def test_demos_use_no_port_that_a_connection_could_get(tmp_path: Path):
    nodes = DemoNodes(tmp_path, ttl=1.0, on_line=lambda _name, _message: None)
    await nodes.end()
    addresses = ExampleProcesses("unused", "abc").addresses.values()
    used = {*nodes.ports.values(), *(int(address.partition(":")[2]) for address in addresses)}
    assert len(used) == 6
    assert max(used) < EPHEMERAL_FROM
    assert used.isdisjoint(test_ports.PORTS)


def test_a_reserved_port_is_free_for_its_node_but_not_for_another_demo(monkeypatch):
    port = ports.reserve_port()
    socket.create_server(("127.0.0.1", port)).close()
    monkeypatch.setattr(ports, "PORTS", [port])
    with pytest.raises(IncumbentError, match=f"no free port from {port} to {port} .* in use"):
        ports.reserve_port()


def test_a_port_in_use_is_skipped(monkeypatch):
    taken = [socket.create_server(("127.0.0.1", test_ports.free_port())) for _ in range(20)]
    free = test_ports.free_port()
    monkeypatch.setattr(ports, "PORTS", [free, *(each.getsockname()[1] for each in taken)])
    try:
        assert ports.reserve_port() == free
        with pytest.raises(IncumbentError, match="no free port"):
            ports.reserve_port()
    finally:
        for each in taken:
            each.close()
