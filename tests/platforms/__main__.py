"""``make test-platforms``: check the workflow and the types for macOS and Windows, and run the platform tests.

Windows is CPython for Windows under Wine. macOS is its code path on Linux. The servers run on Linux.
"""

import argparse
import json
import os
import subprocess
import sys
import tempfile
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

from tests.interop.libraries import FIRST_TIER
from tests.platforms import wine, workflow
from tests.servers.etcd import etcd
from tests.servers.every import EVERY
from tests.servers.packages import ROOT, fetch_all
from tests.servers.zookeeper import zookeeper

PYTEST = ("-m", "pytest", "-q", "-p", "no:cacheprovider", "--confcutdir=tests/platforms")
FILES = ("tests/platforms/test_interface.py", "tests/platforms/outside_linux.py")
TTL_S = 60
PARTS = ("workflow", "types", "macos", "macos-fast", "windows")
IMPORTS_ASYNCIO = (
    "tests/cli/test_cli.py::test_a_command_imports_nothing_that_it_does_not_use",
    "tests/engines/test_registry.py::test_importing_the_registry_imports_no_engine",
    "tests/test_api.py::test_importing_brings_neither_a_codec_nor_an_engine_nor_asyncio",
)
"""These check that asyncio is not imported, but the imitation of macOS has to import it."""


def start_servers(stack):
    """The URL and a long TTL for each engine that has a server."""
    root = Path(stack.enter_context(tempfile.TemporaryDirectory()))
    for name in EVERY:
        (root / name).mkdir()
    urls = {
        name: stack.enter_context(EVERY[name](root / name))
        for name in ("postgresql", "mysql", "redis", "kubernetes")
    }
    ((host, port),) = stack.enter_context(etcd(root / "etcd", 1)).clients.values()
    urls["etcd"] = f"etcd://{host}:{port}"
    ensemble = stack.enter_context(zookeeper(root / "zookeeper", 1, f"maxSessionTimeout={TTL_S * 1000}"))
    urls["zookeeper"] = f"zookeeper://{ensemble.hosts}"
    return {name: (url, TTL_S) for name, url in urls.items()}


def check_types():
    """The platforms that fail."""
    return [
        f"types for {platform}"
        for platform in ("darwin", "win32")
        if subprocess.call(
            [sys.executable, "-m", "mypy", f"--platform={platform}", f"--cache-dir=.mypy_cache/{platform}"],
            cwd=ROOT,
        )
    ]


def run_like_macos(arguments, variables):
    environment = {**os.environ, **variables, "PYTHONPATH": str(ROOT / "tests/platforms/like_macos")}
    # These plugins import trio, which would look for a real kqueue.
    environment |= {"HYPOTHESIS_NO_PLUGINS": "1", "PYTEST_ADDOPTS": "-p no:anyio"}
    environment.pop("INCUMBENT_TEST_PACING", None)  # it reads /proc, which the imitation hides
    return subprocess.call([sys.executable, *arguments], cwd=ROOT, env=environment)


def main():
    parser = argparse.ArgumentParser(prog="python -m tests.platforms", description=__doc__)
    parser.add_argument("--only", choices=PARTS)
    parser.add_argument("--fetch", action="store_true", help="only fetch Wine and Python for Windows")
    options, words = parser.parse_known_args()
    if options.fetch:
        fetch_all(wine.NEEDED)
        return 0
    parts = [options.only] if options.only else PARTS
    if words and not options.only:  # they select among FILES
        parts = [part for part in parts if part != "macos-fast"]
    failed = workflow.check() if "workflow" in parts else []
    with ThreadPoolExecutor(1) as thread, ExitStack() as stack:
        types = thread.submit(check_types if "types" in parts else list)
        has_wine = "windows" in parts and not fetch_all(wine.NEEDED)
        if "windows" in parts and not has_wine and os.environ.get("INCUMBENT_TEST_STRICT"):
            failed.append("Wine is not available")
        servers = start_servers(stack) if has_wine or "macos" in parts else {}
        variables = {"INCUMBENT_TEST_URLS": json.dumps(servers)}
        if "macos" in parts:
            print("The code path for macOS, on Linux", flush=True)
            if run_like_macos([*PYTEST, *FILES, *words], variables):
                failed.append("macOS")
        if "macos-fast" in parts:
            deselected = [f"--deselect={each}" for each in IMPORTS_ASYNCIO]
            if run_like_macos(["-m", "pytest", "-q", *FIRST_TIER, *deselected, *words], {}):
                failed.append("the tests of `make test` on macOS")
        if has_wine:
            print("Python for Windows, under Wine", flush=True)
            if wine.run_python(*PYTEST, *FILES, *words, variables=variables):
                failed.append("Windows")
        failed += types.result()
    return f"FAILED: {', '.join(failed)}" if failed else 0


if __name__ == "__main__":
    sys.exit(main())
