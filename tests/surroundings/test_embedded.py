"""Programs in which `sys.executable` is not Python: uWSGI, and frozen programs.

PyInstaller takes too long for every run. Set INCUMBENT_TEST_PYINSTALLER=1 to build a real frozen program.
"""

import os
import signal
import subprocess
import sys
from contextlib import contextmanager

import pytest

from tests.platforms.programs import until
from tests.servers.every import EVERY as ENGINES
from tests.surroundings.programs import HERE, SRC, installed, uwsgi

pytestmark = [pytest.mark.slow, pytest.mark.timeout(300)]
PROGRAM = HERE / "embedded.py"
IMITATION = f"import runpy, sys; sys.frozen = True; runpy.run_path({str(PROGRAM)!r}, run_name='__main__')"


@contextmanager
def running(command, url, directory, **variables):
    """Yields a function that waits for `count` log lines with a text, and returns them."""
    out = directory / "out"
    out.touch()

    def lines(text, count=None):
        def found():
            return [line for line in out.read_text().split("\n")[:-1] if text in line]

        if count:
            until(lambda: len(found()) >= count or process.poll() is not None, text)
        assert process.poll() is None, out.read_text()
        return found()

    environment = os.environ | {"URL": url, "OUT": str(out), **variables}
    with subprocess.Popen(
        command, cwd=directory, env=environment, stdin=subprocess.DEVNULL, start_new_session=True
    ) as process:
        try:
            yield lines
        finally:
            if process.poll() is None:
                os.killpg(process.pid, signal.SIGKILL)


@pytest.mark.long
def test_a_killed_uwsgi_worker_is_replaced_before_its_ttl(tmp_path):
    program, libraries = uwsgi()
    command = [program, "--master", "--lazy-apps", "--processes", "2", "--socket", "socket"]
    command += ["--home", program.parents[1], "--wsgi-file", PROGRAM]
    with (
        ENGINES["redis"](tmp_path) as url,
        running(command, url, tmp_path, PYTHONPATH=f"{SRC}:{libraries}") as lines,
    ):
        lines("has a watchdog", 2)
        (first,) = lines("leads", 1)
        os.kill(int(first.split()[0]), signal.SIGKILL)
        assert lines("leads", 2)[1] != first
        assert lines("failover after a crash waits for the TTL") == []


def imitation(directory):
    return [sys.executable, "-c", IMITATION]


def pyinstaller(directory):
    environment = os.environ | {"PYTHONPATH": f"{SRC}:{installed(('pyinstaller==6.22.3',))}"}
    command = [sys.executable, "-m", "PyInstaller", "--collect-submodules", "incumbent", PROGRAM]
    # The integrations would add every framework that is installed.
    command += [
        f"--exclude-module=incumbent.{name}" for name in ("contrib", "testing", "dashboard", "fencing")
    ]
    subprocess.run(command, cwd=directory, env=environment, check=True)
    return [directory / "dist/embedded/embedded"]


@pytest.mark.parametrize(
    "freeze", [imitation, pyinstaller] if os.environ.get("INCUMBENT_TEST_PYINSTALLER") else [imitation]
)
def test_a_frozen_program_leads_with_one_warning_and_no_watchdog(tmp_path, freeze):
    command = freeze(tmp_path)
    with ENGINES["redis"](tmp_path) as url, running(command, url, tmp_path) as lines:
        lines("leads", 1)
        (warning,), (rejection,) = lines("failover after a crash waits for the TTL"), lines("rejected")
        assert "WARNING" in warning
        assert "no Python interpreter" in warning
        assert "no Python interpreter" in rejection
