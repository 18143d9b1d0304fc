"""Import paths and pickles of earlier releases keep working after their modules have moved."""

from __future__ import annotations

import os
import pickle
import pkgutil
import subprocess
import sys
import zipfile
from importlib import import_module
from importlib.util import find_spec

import pytest

import incumbent
from incumbent import _moved, recipes
from tests.releases.trees import ROOT, released_env, releases

OLD_IMPORTS = """
from incumbent.leadership.roll import UNKNOWN
from incumbent.leadership.world import World
from incumbent.recipes.key_router import KeyRouter
from incumbent.runtime.tls import TlsFiles

print(UNKNOWN.name, World.__name__, KeyRouter.__name__, TlsFiles.__name__)
"""
PICKLE_VALUES = """
import asyncio, pickle, sys
import incumbent

async def values():
    async with incumbent.connect(sys.argv[1], ttl=30, guardian=False) as cluster:
        election = cluster.election("e", candidate="a")
        async with election.campaign() as term:
            operations = election.operations
            while not await operations.history():  # a paused election shows only a recorded leader
                await asyncio.sleep(0.01)
            return [
                await election.leader(), term.state, await operations.pause(by="me"), await operations.present(),
                await operations.why(), await operations.history(), incumbent.UNKNOWN,
                incumbent.LeadershipLost(incumbent.Reason.EVICTED),
            ]

sys.stdout.buffer.write(pickle.dumps(asyncio.run(values())))
"""
PICKLE_LOCKS = """
import pickle, sys
from incumbent import blocking, errors, recipes

cluster = blocking.connect(sys.argv[1], ttl=30, guardian=False)
values = cluster, recipes.Lock(cluster, "order", fenced=True), errors.LockTaken("order")
sys.stdout.buffer.write(pickle.dumps(values))
"""


@pytest.mark.parametrize(
    ("old", "new"),
    [
        ("incumbent.leadership.roll:UNKNOWN", incumbent.UNKNOWN),
        ("incumbent.leadership.term:Term", incumbent.Term),
        ("incumbent.leadership.world:World", incumbent.Environment),
        ("incumbent.recipes.key_router:KeyRouter", recipes.KeyRouter),
        ("incumbent.recipes.partition_table:PartitionChange", recipes.PartitionChange),
        ("incumbent.recipes.slots:SlotView", recipes.SlotView),
        ("incumbent.runtime.tls:TlsFiles", incumbent.TlsFiles),
    ],
)
def test_old_path_gives_the_same_object(old, new):
    assert pkgutil.resolve_name(old) is new


def test_every_moved_module_imports_and_none_is_hidden_by_a_file():
    for old in _moved.MOVED:
        assert isinstance(import_module(f"incumbent.{old}").__loader__, _moved.MovedModules)


def test_other_missing_modules_are_not_found():
    for name in ("incumbent.nonesuch", "incumbent.runtime.nonesuch", "incumbent.leadership.nonesuch"):
        assert find_spec(name) is None
    assert _moved.MovedModules().find_spec("runtime") is None


def test_every_released_path_has_a_stub():
    folder = ROOT / "stubs" / "incumbent"
    stubs = {".".join(path.relative_to(folder).with_suffix("").parts) for path in folder.rglob("[a-z]*.pyi")}
    assert stubs == set(_moved.RELEASED)


@pytest.mark.slow
@pytest.mark.parametrize("version", releases())
def test_pickles_of_earlier_releases_load(version, tmp_path):
    command = [sys.executable, "-c", PICKLE_VALUES, f"local://{tmp_path}"]
    pickled = subprocess.check_output(command, env=released_env(version))
    leader, state, outcome, status, why, history, unknown, lost = pickle.loads(pickled)
    assert leader == status.leader == incumbent.Leader("a", status.leader.token)
    assert state is incumbent.State.HELD
    assert outcome.code is incumbent.ResultCode.DONE
    assert status.control.paused.by == "me"
    assert {type(each.code) for each in why} == {incumbent.StatementCode}
    assert all(isinstance(each, incumbent.Record) for each in history)
    assert unknown is incumbent.UNKNOWN
    assert lost.reason is incumbent.Reason.EVICTED


@pytest.mark.slow
@pytest.mark.parametrize("version", releases("0.5.0"))
def test_pickled_cluster_lock_and_error_of_earlier_releases_work(version, tmp_path):
    command = [sys.executable, "-c", PICKLE_LOCKS, f"local://{tmp_path}"]
    cluster, lock, error = pickle.loads(subprocess.check_output(command, env=released_env(version)))
    with cluster, lock.hold() as term:
        assert cluster.election("lock/order").leader().token == term.token
    assert (type(error), error.name) == (incumbent.LockTaken, "order")


@pytest.fixture
def wheel(tmp_path):
    """A folder with the unpacked wheel."""
    build = [sys.executable, "-m", "hatchling", "build", "-t", "wheel", "-d", tmp_path]
    subprocess.run(build, cwd=ROOT, check=True, capture_output=True)
    with zipfile.ZipFile(next(tmp_path.glob("*.whl"))) as archive:
        archive.extractall(tmp_path / "site")
    return tmp_path / "site"


@pytest.mark.slow
def test_old_paths_work_from_the_wheel(wheel):
    """Its stubs add a folder `runtime`, which Python imports as a namespace package."""
    assert (wheel / "incumbent" / "runtime" / "tls.pyi").exists()
    program = f"{OLD_IMPORTS}import incumbent; print(incumbent.__path__[0])"
    output = subprocess.check_output([sys.executable, "-c", program], cwd=wheel, text=True)
    assert output.splitlines() == ["UNKNOWN Environment KeyRouter TlsFiles", str(wheel / "incumbent")]


@pytest.mark.slow
@pytest.mark.long
@pytest.mark.timeout(300)
def test_type_checker_resolves_old_paths_in_the_wheel(wheel, tmp_path):
    command = [sys.executable, "-m", "mypy", "--strict", "--no-error-summary", "-c", OLD_IMPORTS]
    env = os.environ | {"PYTHONPATH": str(wheel)}
    done = subprocess.run(command, cwd=tmp_path, env=env, capture_output=True, text=True, check=False)
    assert (done.returncode, done.stdout) == (0, "")
