"""Runs the dashboard as users do, and reads its event stream."""

import json
import re
import signal
import subprocess
import sys
import time
from contextlib import closing, contextmanager
from http.client import HTTPConnection
from typing import NamedTuple
from urllib.parse import urlencode, urlsplit

WAIT_S = 40.0


class Served(NamedTuple):
    url: str
    process: subprocess.Popen


@contextmanager
def served(*arguments, stderr=None):
    """``incumbent ARGUMENTS`` on a free port. It must exit with 0 after SIGTERM."""
    command = [sys.executable, "-m", "incumbent", *map(str, arguments), "--listen", "0"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=stderr, text=True) as process:
        try:
            found = re.search(r"https?://\S+", process.stdout.readline())
            assert found, "the dashboard did not start"
            yield Served(found[0], process)
            process.send_signal(signal.SIGTERM)
            assert process.wait(WAIT_S) == 0
        finally:
            process.kill()


def connection(url):
    return closing(HTTPConnection(urlsplit(url).netloc, timeout=WAIT_S))


class Viewer:
    """One open page. `status` and `view` are the latest that the server sent."""

    def __init__(self, response):
        self._response = response
        self.status, self.view, self.received = None, None, b""

    def until(self, condition, timeout_s=WAIT_S):
        deadline = time.monotonic() + timeout_s
        while self.status is None or not condition(self):
            assert time.monotonic() < deadline, (self.status, self.view)
            line = self._response.readline()
            assert line, "the stream ended"
            self.received += line
            if line.startswith(b"data: "):
                message = json.loads(line[6:])
                self.status, self.view = message["status"], message["view"] or self.view
        return self

    def until_live(self):
        return self.until(lambda viewer: viewer.status["state"] == "live")


@contextmanager
def viewing(url, headers=None, **query):
    with connection(url) as link:
        link.request("GET", f"/api/events?{urlencode(query)}", headers=headers or {})
        with link.getresponse() as response:
            assert response.status == 200
            yield Viewer(response)
