"""``make test-all`` and ``make test-engine``: run a long list of steps, and resume it after an interruption.

A step that has failed is not run again when the run resumes. It still fails the run.
"""

import argparse
import hashlib
import json
import os
import shlex
import subprocess
import sys
import time

from incumbent.system.atomic_file import write_atomically
from tests.interop.libraries import ENVIRONMENTS
from tests.loops.plugin import LOOPS
from tests.releases.behaviour.__main__ import RELEASES
from tests.servers.packages import CACHE, ROOT
from tests.tiers.engines import WORDS

INPUTS = (".ci", "bench", "docs", "examples", "src", "stubs", "tests", "*.md", "*.toml", "*.lock", "Makefile")
EVERYTHING = (
    ".ci/run",
    "make test-long",
    *(f"make test-releases ARGS=--release={version}" for version in RELEASES),
    *(f"make test-loops ARGS=--only={loop}" for loop in LOOPS),
    *(f"make test-versions ARGS=--only={name}" for name in ENVIRONMENTS),
    "make test-versions ARGS=--only=extras",
    "make test-platforms",
    *(f"make interop ARGS=--only={engine}" for engine in WORDS),
    "make mutants",
)


def engine_steps(engine):
    pytest = f"{shlex.quote(sys.executable)} -m pytest -q --engine={engine}"
    return (
        "make servers",
        f"{pytest} -m 'not timing and not peak' -n 4 --dist loadfile",
        f"{pytest} -m 'timing or peak'",
        f"make interop ARGS=--only={engine}",
        f"make mutants ARGS='{' '.join(f'--only={word}' for word in WORDS[engine])}'",
    )


def fingerprint(root):
    """Changes with any file that a result can depend on."""
    digest = hashlib.sha256()
    for top in sorted(path for pattern in INPUTS for path in root.glob(pattern)):
        for path in (top, *sorted(top.rglob("*"))):
            if path.is_file() and "__pycache__" not in path.parts:
                digest.update(f"{path.relative_to(root)}\0".encode() + path.read_bytes())
    return digest.hexdigest()


def run(steps, record, root=ROOT):
    """Run the steps that `record` has no exit code for, and return those that have failed."""
    tree = fingerprint(root)
    codes = json.loads(record.read_text()).get(tree, {}) if record.exists() else {}
    record.parent.mkdir(parents=True, exist_ok=True)
    if codes:
        print(f"Resuming after {len(codes)} of {len(steps)} steps. To start again, delete {record}.")
    for step in steps:
        if step in codes:
            continue
        print(f"\n$ {step}", flush=True)
        began = time.monotonic()
        codes[step] = subprocess.call(shlex.split(step), cwd=root)
        print(f"{step} took {time.monotonic() - began:.0f} s", flush=True)
        write_atomically(record, json.dumps({tree: codes}).encode())
    record.unlink()
    return [step for step in steps if codes[step]]


def main():
    parser = argparse.ArgumentParser(prog="python -m tests.tiers", description=__doc__)
    parser.add_argument("--engine", choices=WORDS, help="only what concerns this engine")
    engine = parser.parse_args().engine
    os.environ["INCUMBENT_TEST_STRICT"] = "1"
    steps = engine_steps(engine) if engine else EVERYTHING
    failed = run(steps, CACHE.parent / f"test-{engine or 'all'}.json")
    return "\n".join(f"FAILED: {step}" for step in failed) or 0


if __name__ == "__main__":
    sys.exit(main())
