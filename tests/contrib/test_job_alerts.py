"""The shipped alerts for jobs, with worker processes in `prometheus_client`'s multiprocess mode."""

import os
import subprocess
import sys
import time
from contextlib import ExitStack
from http import HTTPStatus
from pathlib import Path

import pytest
from prometheus_client import CollectorRegistry, generate_latest
from prometheus_client.multiprocess import MultiProcessCollector

import incumbent.blocking
from incumbent.contrib.job_leader import STEP_S_MAX
from incumbent.server.http import TEXT, StatusServer
from tests.contrib.differential import until
from tests.incidents.alerts import RULES
from tests.servers.prometheus import prometheus

pytestmark = pytest.mark.slow

PROGRAM = Path(__file__).parent / "programs" / "metered_jobs.py"
HEALTHY = "schedule/healthy"
START_S = 15
"""A new schedule begins after its first leader is elected, and a worker on a busy machine has needed 9 s for that."""


class Host:
    """Workers that share a directory of metrics."""

    def __init__(self, stack, directory):
        directory.mkdir()
        self.url = f"local://{directory.parent}/engine"
        self.registry = CollectorRegistry()
        MultiProcessCollector(self.registry, str(directory))
        self._stack = stack
        self._env = os.environ | {"PROMETHEUS_MULTIPROC_DIR": str(directory)}

    def start(self, *jobs):
        return self.run([sys.executable, PROGRAM, self.url, *jobs])

    def run(self, command):
        worker = self._stack.enter_context(subprocess.Popen(command, env=self._env))
        self._stack.callback(worker.kill)
        return worker

    def value(self, name, election=HEALTHY, **labels):
        return self.registry.get_sample_value(f"incumbent_{name}", {"election": election, **labels})

    def next_run(self, role):
        return self.value("job_next_run_time_seconds", job_id="", role=role)

    def serve(self):
        pages = {"/metrics": lambda _: (HTTPStatus.OK, TEXT, generate_latest(self.registry).decode())}
        return self._stack.enter_context(StatusServer(pages, ("127.0.0.1", 0))).address


def hand_over(url):
    with incumbent.blocking.connect(url) as cluster:
        cluster.election(HEALTHY).operations.resign()


def test_the_next_run_moves_with_the_term_and_ends_with_a_killed_worker(tmp_path):
    with ExitStack() as stack:
        first = Host(stack, tmp_path / "first")
        second = Host(stack, tmp_path / "second")
        first.start("healthy")
        until(lambda: first.value("job_runs_total", job_id="", outcome="succeeded"))
        worker = second.start("healthy")
        with incumbent.blocking.connect(first.url) as cluster:
            until(lambda: len(cluster.election(HEALTHY).candidates()) == 2)
        assert second.next_run("leader") is None

        hand_over(first.url)
        until(lambda: second.next_run("leader"))
        until(lambda: first.next_run("leader") == 0 and first.next_run("former_leader"))
        assert second.next_run("former_leader") == 0
        assert first.next_run("former_leader") <= second.next_run("leader")

        worker.kill()
        worker.wait()
        second.start("healthy")
        until(lambda: second.next_run("leader") is None)


def test_only_the_leading_worker_of_a_shared_directory_exports_a_failing_job(tmp_path):
    def start(host):
        command = [sys.executable, PROGRAM.with_name("nightly_worker.py"), host.url, "raises", due, "0"]
        program = "from incumbent.contrib.prometheus import instrument; instrument(); import runpy, sys; "
        command[1:1] = ["-c", f"{program}sys.argv.pop(0); runpy.run_path(sys.argv[0])"]
        return host.run(command)

    def failing(host):
        return host.value("job_failing", "schedule/raises", job_id="")

    due = str(round(time.time()) + START_S)
    with ExitStack() as stack:
        first = Host(stack, tmp_path / "first")
        second = Host(stack, tmp_path / "second")
        start(first)
        until(lambda: failing(first))
        killed = start(second)
        operations = stack.enter_context(incumbent.Client(first.url)).election("schedule/raises").operations
        until(lambda: len(operations.candidates()) == 2)
        survivor = start(second)
        until(lambda: len(operations.candidates()) == 3)
        operations.resign()
        until(lambda: (failing(first), failing(second)) == (0, 1))
        killed.kill()
        killed.wait()
        until(lambda: f"-{survivor.pid}-" in operations.history()[-1].candidate)
        until(lambda: (failing(first), failing(second)) == (0, 1))
        operations.resign()
        until(lambda: (failing(first), failing(second)) == (1, 0))


@pytest.mark.long
@pytest.mark.timeout(900)
def test_prometheus_fires_the_alert_for_each_kind_of_stuck_job_and_for_no_other(tmp_path):
    jobs = ("healthy", "hung", "ended", "blocked", "apscheduler", "apscheduler_loop", "beat")
    stuck = {
        ("schedule/hung", ""),
        ("schedule/ended", ""),
        ("schedule/blocked", ""),
        ("apscheduler", "hung"),
        ("apscheduler-loop", "blocked"),
        ("celery-beat", "unsent"),
    }
    running = {("schedule/hung", ""), ("apscheduler", "hung")}
    with ExitStack() as stack:
        hosts = [Host(stack, tmp_path / name) for name in ("first", "second")]
        query = stack.enter_context(prometheus(tmp_path, [host.serve() for host in hosts], [RULES]))

        def alerted(names="IncumbentJobOverdue|IncumbentJobSlow"):
            found = query(f'last_over_time(ALERTS{{alertname=~"{names}",alertstate="firing"}}[1h])')
            return {(one["metric"]["election"], one["metric"].get("job_id", "")) for one in found}

        hosts[0].start(*jobs)
        until(lambda: hosts[0].next_run("leader"), 120)
        hosts[0].start(*jobs)
        hosts[1].start(*jobs)
        until(lambda: query(f'sum(incumbent_campaigns{{election="{HEALTHY}"}}) == 3'), 120)
        hand_over(hosts[0].url)
        until(lambda: hosts[0].next_run("former_leader"))

        # The three beats hang in turn. The last one's run counts as running for the rule's range, and then `for` begins.
        last_alert_s = 3 * STEP_S_MAX + 120 + 120
        until(lambda: alerted() >= stuck, last_alert_s + 120)
        assert alerted() == stuck
        assert running <= alerted("IncumbentJobSlow") - alerted("IncumbentJobOverdue")
        assert ("schedule/ended", "") in alerted("IncumbentJobOverdue")
        assert not query(f'last_over_time(ALERTS{{election="{HEALTHY}",alertstate="firing"}}[1h])')
        assert query('incumbent_job_runs_total{job_id="removed",outcome="succeeded"} > 0')
