"""Candidates often outlive their balancer, and a socket that it leaks fails whichever test is running."""

import asyncio
import gc
import socket
import time
import warnings
from contextlib import suppress

import pytest

from tests.engines.topologies.balancer import HOST, Balancer, balancer


@pytest.mark.parametrize("turns", range(10))
def test_a_balancer_that_closes_while_a_client_connects_leaks_no_socket(turns):
    class Interrupted(Balancer):
        async def _close(self):
            client.connect(self.address)
            for _ in range(turns):
                await asyncio.sleep(0)
            await super()._close()

    with socket.create_server((HOST, 0)) as server, socket.socket() as client:
        client.settimeout(5)
        with warnings.catch_warnings(record=True, action="always", category=ResourceWarning) as leaks:
            Interrupted(server.getsockname()).close()
            gc.collect(1)
        assert [str(leak.message) for leak in leaks] == []
        with suppress(ConnectionError):
            assert client.recv(1) == b""


def test_delayed_responses_arrive_late_in_order_and_before_the_end():
    with socket.create_server((HOST, 0)) as server, balancer(server.getsockname()) as front:
        front.delay_s = 0.05
        with socket.create_connection(front.address, 30) as client, client.makefile("rb") as responses:
            began = time.monotonic()
            with server.accept()[0] as connection:
                for number in range(10):
                    connection.sendall(b"%d" % number)
                    time.sleep(0.001)
            assert responses.read(1) == b"0"
            assert time.monotonic() - began >= front.delay_s
            assert responses.read() == b"123456789"
