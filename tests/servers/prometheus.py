"""Debian's Prometheus server and promtool."""

from __future__ import annotations

import json
import time
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager, suppress
from http.client import HTTPConnection
from pathlib import Path
from urllib.parse import urlencode

from tests.net.ports import free_addresses
from tests.servers.packages import debian
from tests.servers.process import ServerProcess

START_S_MAX = 60.0


def program(name: str = "prometheus") -> Path:
    return debian("prometheus") / "usr" / "bin" / name


@contextmanager
def prometheus(directory: Path, targets: list[tuple[str, int]]) -> Iterator[Callable[[str], list]]:
    """Run a server that scrapes `targets` every second, and yield a function that evaluates a query."""
    host, port = free_addresses("prometheus")["prometheus"]
    scraped = {"job_name": "test", "static_configs": [{"targets": [f"{h}:{p}" for h, p in targets]}]}
    config = directory / "prometheus.yml"
    config.write_text(json.dumps({"global": {"scrape_interval": "1s"}, "scrape_configs": [scraped]}))
    flags = {
        "config.file": config,
        "storage.tsdb.path": directory / "tsdb",
        "web.listen-address": f"{host}:{port}",
    }

    def get(path: str) -> tuple[int, bytes]:
        with closing(HTTPConnection(host, port, timeout=START_S_MAX)) as connection:
            connection.request("GET", path)
            with connection.getresponse() as response:
                return response.status, response.read()

    def query(expression: str) -> list:
        status, body = get("/api/v1/query?" + urlencode({"query": expression}))
        assert status == 200, (expression, body)
        return json.loads(body)["data"]["result"]

    def is_ready() -> bool:
        with suppress(OSError):
            return get("/-/ready")[0] == 200
        return False

    log = directory / "prometheus.log"
    command = [program(), *(f"--{flag}={value}" for flag, value in flags.items())]
    with log.open("w") as output, ServerProcess(command, stdout=output, stderr=output) as server:
        try:
            deadline = time.monotonic() + START_S_MAX
            while not is_ready():
                assert server.poll() is None, log.read_text()
                assert time.monotonic() < deadline, log.read_text()
                time.sleep(0.1)
            server.check_listeners()
            yield query
        finally:
            server.kill()
