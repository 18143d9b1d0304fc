"""Starts web servers and Celery workers with an application from `apps`, and sends them requests."""

import os
import signal
import socket
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from http.client import HTTPConnection, HTTPException
from pathlib import Path

from celery import Celery

import incumbent
from tests.lines import complete_lines
from tests.net.ports import free_port
from tests.platforms.programs import until
from tests.servers.family import family
from tests.servers.process import ServerProcess
from tests.surroundings import programs

APPS = Path(__file__).parent / "apps"
SOURCE = Path(incumbent.__file__).parents[1]
"""The hosts run the code that pytest imports, so PYTHONPATH can select an earlier release."""
PATIENCE_S = 45.0
CLIENTS = 8
DONE = "done"
"""The outcome of a request that has made its deposit."""
ABANDONED = "abandoned"
"""The outcome of a request that was meant to be cut short, and deposits nothing."""


class Host:
    """The processes that serve one application. They share a working directory and a log."""

    def __init__(self, directory, url, **variables):
        self.directory, self.url = directory, url
        self.processes = []
        self._variables = variables
        (directory / "balance").write_text("0")
        for name in ("depositors", "finished", "log"):
            (directory / name).touch()

    @property
    def log(self):
        return (self.directory / "log").read_text(errors="replace")

    def depositors(self):
        """The process that made each deposit, in order."""
        return [int(line) for line in complete_lines(self.directory / "depositors")]

    def pids(self):
        return {pid for process in self.processes for pid in family(process.pid)}

    def stop(self, within_s):
        """Ask the host to stop, and return whether it did."""
        for process in self.processes:
            process.terminate()
        with suppress(subprocess.TimeoutExpired):
            for process in self.processes:
                process.wait(within_s)
        return all(process.poll() is not None for process in self.processes)

    def close(self):
        for process in self.processes:
            process.kill_family()
            with suppress(ProcessLookupError, PermissionError):  # the workers of a master that has died
                os.killpg(process.pid, signal.SIGKILL)

    def _start(self, command, *libraries):
        path = os.pathsep.join(map(str, (APPS, SOURCE, *libraries)))
        with (self.directory / "log").open("ab") as log:
            process = ServerProcess(
                command,
                cwd=self.directory,
                env=os.environ | {"PYTHONPATH": path, "URL": self.url, **self._variables},
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                start_new_session=True,
            )
        self.processes.append(process)

    def _wait_until_ready(self, is_ready):
        def has_failed():  # uvicorn keeps replacing workers that can't load the application
            return "Traceback" in self.log or any(process.poll() is not None for process in self.processes)

        assert eventually(lambda: has_failed() or is_ready()), f"the host did not start:\n{self.log}"
        assert not has_failed(), f"the host failed to start:\n{self.log}"
        for process in self.processes:
            process.check_listeners()


class WebHost(Host):
    """A request is a path. The client hangs up in the middle of a response if the path ends in `endless=1`."""

    def __init__(self, directory, url, **variables):
        super().__init__(directory, url, **variables)
        self._port = free_port()

    def gunicorn(self, app, worker, *options):
        command = [sys.executable, "-m", "gunicorn", "--bind", f"127.0.0.1:{self._port}", "--workers", "2"]
        command += ["--worker-class", worker, "--timeout", "0", "--no-control-socket", *options]
        command += ["--threads", "4"] if worker == "gthread" else []
        self._serve([*command, app], *gevent_if(worker))

    def uvicorn(self, app):
        command = [sys.executable, "-m", "uvicorn", "--host", "127.0.0.1", "--port", str(self._port)]
        # By default, it replaces a worker that takes 5 seconds to start.
        command += ["--workers", "2", "--timeout-worker-healthcheck", "60", "--no-access-log"]
        self._serve([*command, app])

    def uwsgi(self, module, *options):
        program, libraries = programs.uwsgi()
        command = [program, "--http-socket", f"127.0.0.1:{self._port}", "--home", program.parents[1]]
        command += ["--master", "--processes", "2", "--need-app", "--die-on-term", "--disable-logging"]
        self._serve([*command, "--module", module, *options], libraries)

    def send(self, paths):
        """Return the outcome of each request, up to the first one that went wrong."""
        outcomes = []
        with ThreadPoolExecutor(CLIENTS) as clients, closing(clients.map(self._get, paths)) as results:
            for outcome in results:
                outcomes.append(outcome)
                if outcome not in (DONE, ABANDONED):
                    break
        return outcomes

    def _serve(self, command, *libraries):
        self._start(command, *libraries)
        self._wait_until_ready(self._listens)

    def _listens(self):
        with suppress(ConnectionError), socket.create_connection(("127.0.0.1", self._port)):
            return True
        return False

    def _get(self, path):
        try:
            with closing(HTTPConnection("127.0.0.1", self._port, timeout=PATIENCE_S)) as connection:
                connection.request("GET", path)
                with connection.getresponse() as response:
                    if response.status != 200:
                        return f"status {response.status} from {path}"
                    if path.endswith("endless=1"):
                        return ABANDONED if response.read(3) == b"do." else f"no stream from {path}"
                    return response.read().decode()
        except (OSError, HTTPException) as error:
            return f"{error!r} from {path}"


class CeleryHost(Host):
    """A request is the name of a task."""

    def __init__(self, directory, url, broker, **variables):
        super().__init__(directory, url, BROKER=broker, **variables)
        self._broker, self._queue = broker, directory.name

    def workers(self, pool):
        """One worker with four processes, or two workers with four threads or greenlets each."""
        count = 1 if pool == "prefork" else 2
        for number in range(count):
            command = [sys.executable, "-m", "celery", "--app", "celery_app", "worker", "--pool", pool]
            command += ["--concurrency", "4", "--queues", self._queue, "--hostname", f"worker-{number}"]
            command += ["--without-mingle", "--without-gossip", "--without-heartbeat", "--loglevel", "INFO"]
            self._start(command, *gevent_if(pool))
        self._wait_until_ready(lambda: self.log.count(" ready.") == count)

    def send(self, tasks):
        """Return the outcomes of the tasks, in the order in which they finished."""
        before = len(self._finished())
        with Celery(broker=self._broker, set_as_current=False) as app, app.connection() as connection:
            for task in tasks:
                app.send_task(task, queue=self._queue, connection=connection)
        eventually(lambda: len(self._finished()) >= before + len(tasks))
        outcomes = [line.strip("'") for line in self._finished()[before:]]
        return outcomes + ["no result"] * (len(tasks) - len(outcomes))

    def _finished(self):
        return complete_lines(self.directory / "finished")


def eventually(condition, within_s=PATIENCE_S):
    with suppress(AssertionError):
        return until(condition, "", within_s)
    return False


def gevent_if(kind):
    return [programs.installed(programs.PACKAGES)] if kind == "gevent" else []
