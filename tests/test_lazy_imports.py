"""An import needs a descriptor, so code that handles a failure must be loaded before the failure."""

import ast
import json
import subprocess
import sys
from pathlib import Path

import pytest

import incumbent

SRC = Path(incumbent.__file__).parent
RUNS_DURING_A_TERM = (
    "engines",
    "guardian",
    "leadership",
    "net",
    "recipes",
    "run",
    "server",
    "system",
    "voter",
)
CONNECTING = "connecting, before any term"
ANNOTATIONS = "annotations"
REVIEWED = {
    "engines/cluster/engine.py": ANNOTATIONS,
    "engines/local/directory.py": "doctor",
    "engines/mysql/doctor.py": "doctor",
    "engines/mysql/operator.py": "a command",
    "engines/registry.py": CONNECTING,
    "engines/required.py": ANNOTATIONS,
    "guardian/__main__.py": "its start",
    "leadership/connect.py": CONNECTING,
    "leadership/context.py": "the watchdog's start, whose caller gets the error",
    "leadership/hosts/death_watches.py": "the guardian's start, which is repeated after a shortage",
    "run/token_file.py": "creating the file, before the campaign",
    "system/backoff.py": ANNOTATIONS,
    "system/mounts.py": CONNECTING,
    "system/native.py": ANNOTATIONS,
    "system/unmocked.py": "the modules that import it",
    "voter/client/client.py": ANNOTATIONS,
    "voter/serving/remote_watches.py": ANNOTATIONS,
}
"""What uses each module's lazy imports. A package's `__init__.py` only has those of its exports, and of connecting."""

HOLDER = """
import json, os, resource, sys, time
directory, form, imports = sys.argv[1:]
if imports == "all lazy":
    sys.set_lazy_imports_filter(lambda importer, name, names: (importer or "").startswith("incumbent"))
    sys.set_lazy_imports("all")
import incumbent

class Recorder:
    names = []
    def find_spec(self, name, *_):
        self.names.append(name)

def work(*arguments):
    term = arguments[-1]
    sys.meta_path.insert(0, Recorder())
    resource.setrlimit(resource.RLIMIT_NOFILE, (3, 3))
    deadline = time.monotonic() + term.remaining() + 0.1
    while term.is_valid and time.monotonic() < deadline:
        time.sleep(0.01)
    print(json.dumps({"is_valid": term.is_valid, "imported": Recorder.names}), flush=True)
    os._exit(0)

client = incumbent.Client(f"local://{directory}/elections", ttl=10)
if form == "lock":
    with client.lock("a") as term:
        work(term)
elif form == "semaphore":
    with client.semaphore("a", 2) as slot:
        work(slot.term)
elif form == "election":
    client.election("a").run(work)
elif form == "schedule":
    client.schedule("a", every=1).run(work)
else:
    client.share("a", ["key"]).run(work)
"""


def hold_without_descriptors(directory, form, imports):
    command = [sys.executable, "-c", HOLDER, directory, form, imports]
    return json.loads(subprocess.check_output(command, timeout=40))


@pytest.mark.slow
@pytest.mark.linux
@pytest.mark.parametrize(
    "form",
    [
        "lock",
        *(
            pytest.param(each, marks=pytest.mark.long)
            for each in ("semaphore", "election", "schedule", "share")
        ),
    ],
)
def test_a_holder_keeps_its_term_while_it_has_no_free_descriptors(tmp_path, form):
    assert hold_without_descriptors(tmp_path, form, "as written") == {"is_valid": True, "imported": []}


@pytest.mark.slow
@pytest.mark.linux
def test_it_would_lose_the_term_if_every_import_were_lazy(tmp_path):
    result = hold_without_descriptors(tmp_path, "lock", "all lazy")
    assert not result["is_valid"]
    assert result["imported"]


@pytest.mark.slow
@pytest.mark.linux
def test_a_lock_is_released_and_taken_again_without_free_descriptors(tmp_path):
    """`local://` then can't list the processes to wake, but its writes are committed."""
    code = f"""
import resource, incumbent
client = incumbent.Client("local://{tmp_path}/elections")
with client.lock("a") as first:
    resource.setrlimit(resource.RLIMIT_NOFILE, (3, 3))
with client.lock("a") as second:
    print(second.token > first.token)
"""
    assert subprocess.check_output([sys.executable, "-c", code], text=True, timeout=20) == "True\n"


@pytest.mark.slow
def test_only_reviewed_modules_have_lazy_imports():
    """Before you add one, check that no timer, background task, `except` or `finally` uses it.

    After connecting, its first use also needs `delaying_forks`.
    """
    found = {
        path.relative_to(SRC).as_posix()
        for package in RUNS_DURING_A_TERM
        for path in (SRC / package).rglob("*.py")
        if path.name != "__init__.py"
        and any(getattr(each, "is_lazy", False) for each in ast.parse(path.read_text()).body)
    }
    assert found == set(REVIEWED)


FORK_DURING_AN_IMPORT = """
import faulthandler, os, sys, threading, time, incumbent
client = incumbent.Client(f"local://{sys.argv[1]}/elections")
client.election("connected").leader()
importing = threading.Event()

class SlowFinder:
    def find_spec(self, name, *_):
        if name.startswith(sys.argv[3]) and not importing.is_set():
            importing.set()
            time.sleep(0.3)

sys.meta_path.insert(0, SlowFinder())

def first_use():
    eval(sys.argv[2])
    importing.set()  # in case it imports nothing

threading.Thread(target=first_use).start()
importing.wait()
if not os.fork():
    faulthandler.dump_traceback_later(10, exit=True)
    eval(sys.argv[2])
    os._exit(0)
sys.exit(os.wait()[1] != 0)
"""


@pytest.mark.slow
@pytest.mark.linux
@pytest.mark.parametrize(
    ("call", "slow_module"),
    [
        ("semaphore('a', 2)", "recipes"),
        ("schedule('a', every=1)", "recipes"),
        ("share('a', ['key'])", "recipes"),
        ("elections()", "leadership"),
        ("election('a').operations.why()", "leadership"),
        ("election(f'a{os.getpid()}', on_stuck='kill').run(lambda term: None)", "guardian.wire"),
    ],
)
def test_a_child_can_use_a_feature_that_a_thread_was_importing_at_the_fork(tmp_path, call, slow_module):
    arguments = [tmp_path, f"client.{call}", f"incumbent.{slow_module}"]
    subprocess.run([sys.executable, "-c", FORK_DURING_AN_IMPORT, *arguments], check=True, timeout=30)


@pytest.mark.slow
def test_a_first_lock_loads_no_other_recipe(tmp_path):
    code = f"""
import sys, incumbent
with incumbent.Client("local://{tmp_path}/elections").lock("a"):
    print(*sys.modules)
"""
    loaded = set(subprocess.check_output([sys.executable, "-c", code], text=True).split())
    assert "incumbent.recipes.lock" in loaded
    unused = (
        "recipes.blocking",
        "recipes.schedule",
        "recipes.share",
        "engines.examination",
        "engines.password",
    )
    assert not loaded & {f"incumbent.{name}" for name in unused}
