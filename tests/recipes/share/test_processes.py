"""Real workers on real servers."""

import signal
import subprocess
import sys
import time
from collections import Counter

import psycopg
import pytest
import redis

from incumbent.recipes.share.names import keys_max
from tests.recipes.share.fleet import WorkerFleet
from tests.servers.every import EVERY

pytestmark = [pytest.mark.long, pytest.mark.timeout(400)]


def numbered(first, end):
    return [f"feed-{number}" for number in range(first, end)]


@pytest.mark.parametrize("engine", EVERY)
def test_items_stay_in_order_while_workers_and_keys_change(engine, tmp_path):
    (tmp_path / "server").mkdir()
    with EVERY[engine](tmp_path / "server") as url, WorkerFleet(url, tmp_path, ttl_s=6, step_s=0.3) as fleet:
        fleet.set_keys(numbered(0, 12))
        fleet.start("a")
        fleet.start("b", "follow_async")
        fleet.until_divided("ab")

        fleet.start("c")
        fleet.set_keys(numbered(2, 15))
        fleet.until_divided("abc")

        fleet.kill("a")
        fleet.set_keys(numbered(3, 16))
        fleet.until_divided("bc")

        fleet.freeze("c")
        fleet.set_keys(numbered(0, 14))
        fleet.until_divided("b")
        fleet.thaw("c")
        fleet.until_divided("bc")

        for old, new, work in ("b", "d", "follow"), ("c", "e", "follow_async"):
            fleet.start(new, work)
            assert fleet.terminate(old) == -signal.SIGTERM
        fleet.until_divided("de")
    fleet.check_no_overlap()
    fleet.check_items()


@pytest.mark.parametrize("engine", EVERY)
def test_a_kill_a_stop_and_a_drain_do_not_wait_for_the_ttl(engine, tmp_path):
    """The TTL is near ZooKeeper's limit. No session expires within two thirds of it."""
    (tmp_path / "server").mkdir()
    with EVERY[engine](tmp_path / "server") as url, WorkerFleet(url, tmp_path, ttl_s=38) as fleet:
        fleet.set_keys(numbered(0, 12))
        for name, work in zip("abcd", ["follow", "follow_async"] * 2, strict=True):
            fleet.start(name, work)
        fleet.until_divided("abcd")
        fleet.kill("a")
        fleet.until_divided("bcd", within_s=20)
        fleet.terminate("b")
        fleet.until_divided("cd", within_s=20)

        drain = [sys.executable, "-m", "incumbent", "drain", url, "share/feeds", "c", "--wait", "20"]
        subprocess.run(drain, check=True, timeout=90)
        drained_s = time.monotonic()
        fleet.until_divided("d", within_s=20)
    assert not [step for step in fleet.steps() if step.worker == "c" and step.at_s > drained_s]
    fleet.check_no_overlap()
    fleet.check_items()


@pytest.mark.peak
@pytest.mark.timeout(600)
@pytest.mark.parametrize("engine", EVERY)
def test_the_most_keys_run_on_one_worker_and_on_ten(engine, tmp_path):
    (tmp_path / "server").mkdir()
    names = [f"w{number}" for number in range(10)]
    with (
        EVERY[engine](tmp_path / "server") as url,
        WorkerFleet(url, tmp_path, ttl_s=30, step_s=1, refresh_s=5) as fleet,
    ):
        fleet.set_keys(numbered(0, keys_max(url)))
        fleet.start(names[0], "idle")
        fleet.until_divided(names[:1], is_idle=True)
        for name in names[1:]:
            fleet.start(name, "idle_blocking")
        # With ZooKeeper's three servers on the same two cores, moving 1,800 keys can take over two minutes.
        owners = fleet.until_divided(names, is_idle=True, within_s=300)
        assert max(Counter(owners.values()).values()) * len(names) * 100 <= 115 * len(fleet.keys)
        fleet.kill(names[1])
        fleet.until_divided([names[0], *names[2:]], is_idle=True)
    fleet.check_no_overlap()


def count_requests(engine, url):
    if engine == "postgresql":
        with psycopg.connect(url) as connection:
            return connection.execute("select sum(xact_commit)::bigint from pg_stat_database").fetchone()[0]
    with redis.Redis.from_url(url.partition("?")[0]) as connection:
        return connection.info("stats")["total_reads_processed"]


@pytest.mark.parametrize("engine", ["postgresql", "redis"])
def test_the_server_gets_no_more_requests_from_more_idle_keys(engine, tmp_path):
    """The time spans several renewals, and the interval at which a lock's holder confirms its place."""
    (tmp_path / "server").mkdir()
    counts = []
    with (
        EVERY[engine](tmp_path / "server") as url,
        WorkerFleet(url, tmp_path, ttl_s=30, refresh_s=5) as fleet,
    ):
        for key_count in 20, 2000:
            fleet.set_keys(numbered(0, key_count))
            for name in {"a", "b"} - fleet.processes.keys():
                fleet.start(name, "idle")
            fleet.until_divided("ab", is_idle=True)
            time.sleep(12)  # PostgreSQL publishes an idle connection's statistics after 10 s
            before = count_requests(engine, url)
            time.sleep(32)
            counts.append(count_requests(engine, url) - before)
    assert 0 < counts[1] < 1.25 * counts[0], counts
