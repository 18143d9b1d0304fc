"""The workers of a real server show one leader on `/metrics`, also after the leader was killed."""

import os
import re
import signal
from contextlib import closing
from http.client import HTTPConnection, HTTPException

import pytest
from prometheus_client.parser import text_string_to_metric_families

from tests.contrib.differential import until
from tests.contrib.server import Server

WAIT_S = 90
SERVERS = {
    "uvicorn": "uvicorn --port 0 --workers 2 --timeout-worker-healthcheck 30 metered_asgi:app",
    "gunicorn": "gunicorn --workers 2 --timeout 0 --bind 127.0.0.1:0 metered_django:app",
}


def scrape(address):
    """Returns the leaders, the campaigns and the terms so far, or None while no worker responds."""
    with closing(HTTPConnection(address, timeout=WAIT_S)) as link:
        try:
            link.request("GET", "/metrics")
            response = link.getresponse()
            text = response.read().decode()
        except ConnectionError, HTTPException:
            return None
    if response.status != 200:  # prometheus_client cannot read a file that a new worker is still creating
        return None
    found = {one.name: one.value for family in text_string_to_metric_families(text) for one in family.samples}
    return [found.get(f"incumbent_{name}") for name in ("leads", "campaigns", "terms_total")]


@pytest.mark.slow
@pytest.mark.long
@pytest.mark.timeout(300)
@pytest.mark.parametrize("command", SERVERS.values(), ids=SERVERS)
def test_workers_add_up_to_one_leader(command, tmp_path):
    (tmp_path / "metrics").mkdir()
    server = Server(tmp_path, PROMETHEUS_MULTIPROC_DIR=str(tmp_path / "metrics"))
    with server.running(*command.split()):
        leader = server.wait(bool, WAIT_S)[0]
        address = re.search(r"http://(127\.0\.0\.1:\d+)", server.log)[1]
        until(lambda: scrape(address) == [1, 2, 1], WAIT_S)
        os.kill(leader.pid, signal.SIGKILL)
        until(lambda: scrape(address) == [1, 2, 2], WAIT_S)
