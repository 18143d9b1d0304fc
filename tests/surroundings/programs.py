"""The surroundings: how each begins `leader.lead`, and what it needs."""

import hashlib
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from tests.servers.packages import _once, _run, conda
from tests.servers.uwsgi import programs as uwsgi_programs

HERE: Final = Path(__file__).parent
SRC: Final = HERE.parents[1] / "src"
PACKAGES: Final = (
    "apscheduler==3.11.4", "celery==5.7.0", "eventlet==0.41.4", "gevent==26.9.0", "gunicorn==27.0.1", "ipykernel==7.4.0", "uvloop==0.24.0",
)  # fmt: skip
OTHERS: Final = ("3.15",)
"""Builds of conda-forge, which have none of the tests' packages."""
CORE: Final = ("msgspec",)
"""What incumbent itself needs, for another Python than that of the tests."""


@dataclass(frozen=True)
class Surrounding:
    program: str
    """Run by ``python -c``, unless `command` is given."""
    command: tuple[str, ...] = ()
    packages: tuple[str, ...] = ()
    ends_by_itself: bool = True  # else it is a server, and gets a SIGTERM once the leader has left


THREAD: Final = "import threading, leader; threading.Thread(target=leader.lead).start()"
EVERY: Final = {
    "asyncio": Surrounding("import asyncio, leader; asyncio.run(leader.lead_async())"),
    "uvloop": Surrounding("import uvloop, leader; uvloop.run(leader.lead_async())", packages=PACKAGES),
    "the main thread": Surrounding("import leader; leader.lead()"),
    "python -O": Surrounding("", ("-O", "-c", "import leader; leader.lead()")),
    "a thread that outlives the main one": Surrounding(THREAD),
    "gevent": Surrounding(
        "from gevent import monkey; monkey.patch_all(); import leader; leader.lead()", packages=PACKAGES
    ),
    "APScheduler": Surrounding(
        "import threading, leader\n"
        "from apscheduler.schedulers.background import BackgroundScheduler\n"
        "done = threading.Event()\n"
        "scheduler = BackgroundScheduler()\n"
        "scheduler.add_job(lambda: (leader.lead(), done.set()))\n"
        "scheduler.start(); done.wait(); scheduler.shutdown()",
        packages=PACKAGES,
    ),
    "a notebook's kernel": Surrounding(
        "from jupyter_client.manager import start_new_kernel\n"
        "manager, client = start_new_kernel()\n"
        "said = client.execute_interactive('import leader; leader.lead()', timeout=60)\n"
        "assert said['content']['status'] == 'ok', said\n"
        "client.stop_channels(); manager.shutdown_kernel()",
        packages=PACKAGES,
    ),
    "gunicorn": Surrounding(
        "", ("-m", "gunicorn", "--bind", "127.0.0.1:0", "web:app"), packages=PACKAGES, ends_by_itself=False
    ),
    "gunicorn --preload": Surrounding(
        "",
        (
            "-m",
            "gunicorn",
            "--bind",
            "127.0.0.1:0",
            "--preload",
            "--config",
            "python:preloaded",
            "preloaded:app",
        ),
        packages=PACKAGES,
        ends_by_itself=False,
    ),
    "Celery": Surrounding(
        "",
        (
            "-m",
            "celery",
            "--app",
            "worker",
            "worker",
            "--concurrency",
            "1",
            "--pool",
            "prefork",
            "--loglevel",
            "ERROR",
        ),
        packages=PACKAGES,
        ends_by_itself=False,
    ),
}


def installed(packages: tuple[str, ...], python: str = sys.executable) -> Path:
    """A folder for PYTHONPATH with these packages and all that they need, for that interpreter."""
    ask = [python, "-c", "import sys; print(*sys.version_info[:2], sep='.')"]
    version = subprocess.run(ask, capture_output=True, text=True, check=True).stdout.strip()
    digest = hashlib.sha256(" ".join(packages).encode()).hexdigest()[:12]

    def install(directory: Path) -> None:
        command = [sys.executable, "-m", "uv", "pip", "install", "--quiet", "--python", python]
        _run([*command, "--target", str(directory), *packages], directory)

    return _once(f"python-{version}-{digest}", install)


def other_python(version: str) -> str:
    """conda-forge's interpreter of that version, with CORE fetched for it."""
    python = str(conda("python", version) / "python")
    installed(CORE, python)
    return python


def uwsgi() -> tuple[Path, Path]:
    """uWSGI, and a folder with CORE for the Python that it embeds."""
    folder = uwsgi_programs()
    return folder / "uwsgi", installed(CORE, str(folder / "python"))
