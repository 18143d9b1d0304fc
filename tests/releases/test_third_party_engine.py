"""An engine, ender and conformance harness written for 0.1.0 work unchanged.

They are two files of that release's `tests/engines`, kept in an archive so that no refactoring updates them.
"""

from __future__ import annotations

import sys
from importlib import import_module

import pytest

from incumbent.engines import registry
from incumbent.testing import check_engine
from tests.releases import workloads
from tests.releases.outputs import command
from tests.releases.trees import RECORDED, untar

pytestmark = pytest.mark.slow

URL = "thirdparty://memory"
PACKAGE = {
    "thirdparty/__init__.py": """
import time
from thirdparty.stranger import StrangerEngine, StrangerStore
STORE = StrangerStore(time.monotonic_ns, announces_expiry=False)
async def connect(url):
    return StrangerEngine(STORE)
""",
    "thirdparty/ender.py": """
from thirdparty import STORE, stranger
def make_ender():
    return stranger.StrangerEnder(STORE)
""",
    "thirdparty-1.dist-info/METADATA": "Metadata-Version: 2.1\nName: thirdparty\nVersion: 1\n",
    "thirdparty-1.dist-info/entry_points.txt": "[incumbent.engines]\nthirdparty = thirdparty:connect\n",
}


@pytest.fixture(autouse=True)
def installed(tmp_path, monkeypatch):
    untar((RECORDED / "0.1.0" / "third-party-engine.tar.xz").read_bytes(), tmp_path / "thirdparty")
    for name, text in PACKAGE.items():
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).write_text(text)
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.setitem(sys.modules, "tests.engines.stranger", import_module("thirdparty.stranger"))
    yield
    for name in [name for name in sys.modules if name.startswith("thirdparty")]:
        del sys.modules[name]


@pytest.mark.parametrize("announces_expiry", [True, False])
async def test_engine_passes_the_conformance_suite(announces_expiry):
    harness = import_module("thirdparty.test_conformance_stranger").StrangerHarness
    results = await check_engine(harness(announces_expiry=announces_expiry, patience_s=30))
    assert set(results.values()) == {None}


async def test_elections_recipes_and_commands_run_on_the_engine():
    registry.check_url(URL)
    state = await workloads.write_state(URL)
    assert [candidate for _, candidate, _ in state["history"]] == ["a", "b"]
    code, output = await command("history", URL, workloads.ELECTION, "--json")
    assert (code, output.count("body_ended")) == (0, 2)


async def test_ender_ends_a_session():
    session = await (await registry.connect(URL)).open_session(600, "0123456789abcdef" * 2)
    ender = registry.ender(URL)
    assert [await ender.end(session.ref), await ender.end(session.ref)] == [True, False]
