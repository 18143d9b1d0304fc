"""Debian's Prometheus server and promtool."""

import json
import re
import subprocess
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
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


def fired_alerts(
    rules: Path, scrapes: Sequence[Mapping[str, float]], interval_s: int, directory: Path
) -> set[str]:
    """The alerts in `rules` that fire at any time. Each scrape has the values of its series."""

    def values(series: str) -> str:
        return " ".join(f"{scrape[series]:f}" if series in scrape else "stale" for scrape in scrapes)

    end = f"{interval_s * (len(scrapes) - 1)}s"
    ever_firing = f'count by (alertname) (count_over_time(ALERTS{{alertstate="firing"}}[{end}]))'
    test = {
        "interval": f"{interval_s}s",
        "input_series": [{"series": series, "values": values(series)} for series in set().union(*scrapes)],
        "promql_expr_test": [{"expr": ever_firing, "eval_time": end, "exp_samples": []}],
    }
    path = directory / "alerts-test.yml"
    path.write_text(
        json.dumps({"rule_files": [str(rules)], "evaluation_interval": f"{interval_s}s", "tests": [test]})
    )
    done = subprocess.run(
        [program("promtool"), "test", "rules", path], capture_output=True, text=True, check=False
    )
    # promtool has no way to print a result, except as the difference from the expected one.
    names = set(re.findall(r'\{alertname="(\w+)"\}', (done.stdout + done.stderr).partition("got:")[2]))
    assert bool(names) == bool(done.returncode), done.stdout + done.stderr
    return names


@contextmanager
def prometheus(
    directory: Path, targets: list[tuple[str, int]], rules: Sequence[Path] = ()
) -> Iterator[Callable[[str], list]]:
    """Run a server that scrapes `targets` and evaluates `rules` every second. Yields a function for queries."""
    host, port = free_addresses("prometheus")["prometheus"]
    scraped = {"job_name": "test", "static_configs": [{"targets": [f"{h}:{p}" for h, p in targets]}]}
    config = directory / "prometheus.yml"
    intervals = {"scrape_interval": "1s", "evaluation_interval": "1s"}
    rule_files = [str(path) for path in rules]
    config.write_text(
        json.dumps({"global": intervals, "scrape_configs": [scraped], "rule_files": rule_files})
    )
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
