"""Which Django processes run the jobs of a scheduler that is started while the project loads."""

import subprocess
import sys

import pytest

MANAGE = """
import os, sys
from django.apps import AppConfig
from django.conf import settings
from django.core.management import execute_from_command_line
from incumbent.contrib.django.process import why_no_jobs

def start():
    print(why_no_jobs(), flush=True)
    os._exit(0)

class Shop(AppConfig):
    name, path = "__main__", "."
    def ready(self):
        if sys.argv[1] == "ready":
            start()

def __getattr__(name):
    if name == "urlpatterns":
        start()
    raise AttributeError(name)

settings.configure(INSTALLED_APPS=["__main__.Shop"], ROOT_URLCONF="__main__")
os.environ["RUN_MAIN"] = sys.argv[2]
execute_from_command_line(["manage.py", *sys.argv[3:]])
"""
SCHEDULER = """
import sys, threading
from django.apps import AppConfig
from django.conf import settings
from django.core.management import execute_from_command_line
from incumbent.contrib.apscheduler import BackgroundScheduler

ran = {"ready": threading.Event(), "typed": threading.Event()}

def job(place):
    ran[place].set()

def start(place):
    scheduler = BackgroundScheduler(sys.argv[1], "jobs")
    scheduler.add_job(job, "interval", [place], seconds=0.1)
    scheduler.start()

class Shop(AppConfig):
    name, path = "__main__", "."
    def ready(self):
        start("ready")

settings.configure(INSTALLED_APPS=["__main__.Shop"])
execute_from_command_line(["manage.py", "shell", "-c", "import __main__; __main__.start('typed')"])
assert ran["typed"].wait(30) and not ran["ready"].is_set()
"""


@pytest.mark.slow
def test_shell_runs_only_a_scheduler_that_was_started_explicitly(tmp_path) -> None:
    subprocess.run([sys.executable, "-c", SCHEDULER, f"local://{tmp_path}/engine"], cwd=tmp_path, check=True)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("place", "run_main", "command", "expected"),
    [
        ("ready", "", ["runserver"], "autoreloader"),
        ("ready", "true", ["runserver"], "None"),
        ("ready", "", ["runserver", "--noreload"], "None"),
        ("ready", "", ["migrate"], "manage.py migrate"),
        ("ready", "", ["shell"], "manage.py shell"),
        ("ready", "", ["run_my_worker"], "None"),
        ("urls", "", ["check"], "manage.py check"),
        ("typed", "", ["shell", "-c", "import __main__; __main__.start()"], "None"),
    ],
)
def test_only_serving_processes_run_jobs(place, run_main, command, expected, tmp_path) -> None:
    words = [sys.executable, "-c", MANAGE, place, run_main, *command]
    done = subprocess.run(words, cwd=tmp_path, capture_output=True, text=True, check=False)
    assert expected in done.stdout, done.stderr
