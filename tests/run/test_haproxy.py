"""A real HAProxy, configured as in the docs, follows the leader across a failover."""

import re
import sys
from contextlib import closing
from http.client import HTTPConnection, HTTPException

import pytest

from tests.examples import ROOT
from tests.net.ports import free_port
from tests.run.hosts import hosts_in, until
from tests.run.test_service import status_of
from tests.servers.haproxy import haproxy


def fetch(port):
    """The body of a successful response, or None."""
    with closing(HTTPConnection("127.0.0.1", port, timeout=10)) as connection:
        try:
            connection.request("GET", "/")
            with connection.getresponse() as response:
                return response.read().decode() if response.status == 200 else None
        except OSError, HTTPException:
            return None


SERVER = """
import sys
from http.server import BaseHTTPRequestHandler, HTTPServer

class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.send_header("Content-Length", "1")
        self.end_headers()
        self.wfile.write(sys.argv[1].encode())

HTTPServer(("127.0.0.1", int(sys.argv[2])), Handler).serve_forever()
"""


@pytest.mark.slow
@pytest.mark.long
def test_traffic_follows_the_leader(tmp_path):
    page = (ROOT / "docs/guides/services.md").read_text()
    (configuration,) = re.findall(r"^```text\n(.*?)^```", page, re.DOTALL | re.MULTILINE)
    front, web_a, web_b, check_a, check_b = (free_port() for _ in range(5))
    for shown, real in {
        "bind :80": f"bind 127.0.0.1:{front}",
        "10.0.0.1:8080 check port 8081": f"127.0.0.1:{web_a} check port {check_a}",
        "10.0.0.2:8080 check port 8081": f"127.0.0.1:{web_b} check port {check_b}",
    }.items():
        assert shown in configuration
        configuration = configuration.replace(shown, real)

    with hosts_in(tmp_path) as hosts:
        # Both web servers always run, each in its own election, so only the health check can steer the traffic.
        for name, port in (("a", web_a), ("b", web_b)):
            hosts.start(sys.executable, "-c", SERVER, name, str(port), election=name, options=("--ttl", "60"))
        leader = hosts.start("sleep", "600", options=("--ttl", "60", "--http", str(check_a)))
        until(lambda: status_of(check_a, "/leader") == 200, "a leads", 90)
        hosts.start("sleep", "600", options=("--ttl", "60", "--http", str(check_b)))
        until(lambda: status_of(check_b, "/ready") == 200, "b waits", 90)
        until(lambda: (fetch(web_a), fetch(web_b)) == ("a", "b"), "both serve", 90)

        with haproxy(tmp_path, configuration):
            # HAProxy assumes that every server is up until its first check. It would alternate between two.
            until(lambda: all(fetch(front) == "a" for _ in range(10)), "only a gets traffic", 90)
            leader.terminate()
            until(lambda: all(fetch(front) == "b" for _ in range(10)), "only b gets traffic", 90)
