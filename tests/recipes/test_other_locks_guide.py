"""The code of docs/guides/other-locks.md excludes other holders before, during and after a move."""

import os
import subprocess
import sys

import pytest

from tests.examples import ROOT, blocks
from tests.servers.postgres import postgres
from tests.servers.redis import redis
from tests.surroundings.programs import installed

pytestmark = pytest.mark.slow

PAGE = ROOT / "docs/guides/other-locks.md"
CONNECT, BOTH = blocks(PAGE, "python")
OTHER_LOCKS = ("django-redis==7.0.0", "tooz==9.2.0")
SET_UP = {
    "redis-py": "import redis; server = redis.Redis.from_url(url)",
    "django": (
        "from django_redis.cache import RedisCache; from django.conf import settings\n"
        "settings.configured or settings.configure(); cache = RedisCache(url, {})"
    ),
    "filelock": "from filelock import FileLock",
    "advisory": "import psycopg; db = psycopg.connect(url, autocommit=True)",
    "tooz": "from tooz import coordination; coordinator = coordination.get_coordinator(url, b'a'); coordinator.start()",
}
DIFFS = dict(zip(SET_UP, blocks(PAGE, "diff"), strict=True))
PROGRAM = """
import sys, threading, time
url, rounds, set_up, *codes = sys.argv[1:]
inside, counts = [], []
def send_report():
    inside.append(1)
    counts.append(len(inside))
    time.sleep(0.03)
    inside.pop()
def work(code, names):
    while len(counts) < int(rounds) and 2 not in counts:
        exec(code, names)
workers = [(code, {"url": url, "send_report": send_report}) for code in codes]
for _, names in workers:
    exec(set_up, names)
    names["client"].elections()
threads = [threading.Thread(target=work, args=each) for each in workers]
[each.start() for each in threads], [each.join() for each in threads]
print(max(counts))
"""


def without(sign, diff):
    return "\n".join(line[1:] for line in diff.splitlines() if not line.startswith(sign))


def most_holders(directory, url, set_up, *codes, path="", rounds=20):
    command = [sys.executable, "-c", PROGRAM, url, str(rounds), f"{CONNECT}\n{set_up}", *codes]
    environment = os.environ | {"PYTHONPATH": str(path)}
    ended = subprocess.run(
        command, cwd=directory, env=environment, capture_output=True, text=True, check=False
    )
    assert "Traceback" not in ended.stderr, ended.stderr
    return int(ended.stdout)


@pytest.mark.parametrize("library", SET_UP)
def test_an_example_has_one_holder_before_and_after_the_change(tmp_path, library):
    path = installed(OTHER_LOCKS) if library in ("django", "tooz") else ""
    with postgres(fsync="off") if library == "advisory" else redis(tmp_path) as server:
        url = f"local://{tmp_path}/locks" if library == "filelock" else server.url()
        for sign in "+-":
            code = without(sign, DIFFS[library])
            assert most_holders(tmp_path, url, SET_UP[library], code, code, path=path) == 1


def test_code_with_both_locks_excludes_old_and_new_code_which_do_not_exclude_each_other(tmp_path):
    old, new = (without(sign, DIFFS["filelock"]) for sign in "+-")
    url, set_up = f"local://{tmp_path}/locks", SET_UP["filelock"] + "; old_lock = FileLock('report.lock')"
    # An overlap ends the run, and a busy machine may need many rounds for one.
    pairs = {(old, BOTH): 20, (BOTH, new): 20, (old, new): 1000}
    assert [most_holders(tmp_path, url, set_up, *pair, rounds=n) for pair, n in pairs.items()] == [1, 1, 2]
