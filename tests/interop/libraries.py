"""``make test-versions``: run tests on the oldest and the newest supported Python and libraries.

Each environment starts from the locked dependencies and replaces the versions that are listed here.
"""

import argparse
import hashlib
import os
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field

from tests.interop import extras
from tests.servers import lazy_imports
from tests.servers.packages import ROOT, _once, _run, conda, fetch_all

LOCK = ROOT / "requirements-dev.lock"
INTEGRATION = (
    "tests/contrib",
    "tests/fencing/test_postgres.py",
    "tests/fencing/test_mysql.py",
    "tests/fencing/test_redis.py",
    "tests/fencing/test_sqlalchemy.py",
    "tests/engines/postgres/test_conformance.py",
    "tests/engines/postgres/test_connecting.py",
    "tests/engines/mysql/test_conformance.py",
    "tests/engines/mysql/test_connecting.py",
    "tests/engines/zookeeper/test_conformance.py",
    "tests/engines/zookeeper/test_tls.py",
)
STEPS = {
    "fast": ("-m", "not slow and not timing and not long", "-n", "2"),
    "slow": ("-m", "slow and not timing and not long", "-n", "3", "--dist", "loadfile", *INTEGRATION),
}
FIRST_TIER = ("--tier=test", "--with-repeated", "-n", "4", "--dist", "loadfile")
CORE_LIBRARIES = (
    "msgspec",
    "hypothesis",
    "pytest",
    "pytest-asyncio",
    "pytest-timeout",
    "hatchling",
    "editables",
)
CORE = (
    *("-m", "not timing and not long"),
    "tests/guardian/test_guardian_processes.py",
    "tests/guardian/test_watchdog.py",
    "tests/leadership/hosts/test_forced_end.py",
    "tests/platforms",
    "tests/run/test_tree.py",
    "tests/system/test_syscalls.py",
)
"""What depends on the build of Python: failover, `on_stuck` and `incumbent run`. It needs no optional library."""
PYTHON = ("3.15", "3.15")
LIBRARIES = {
    "apscheduler": ("3.11.0", "3.11.4"),
    "celery": ("5.5.0", "5.7.0"),
    "cronsim": ("2.6", "2.9"),
    "django": ("5.2", "6.1.4"),
    "django-celery-beat": ("2.8.0", "2.9.0"),
    "kazoo": ("2.11.0", "2.11.0"),
    "psycopg[binary]": ("3.3.6", "3.3.11"),
    "pymysql": ("1.2.0", "1.2.4"),
    "redis": ("5.0.8", "8.2.1"),
}
"""The oldest and the newest version of each."""


@dataclass(frozen=True)
class Environment:
    python: str
    pins: tuple[str, ...]
    steps: dict[str, tuple[str, ...]] = field(default_factory=STEPS.copy, repr=False)
    package: str = "python"
    core_only: bool = False

    def build(self):
        """Create the environment unless it is cached, and return its `bin` folder."""

        def create(directory):
            uv = [sys.executable, "-m", "uv", "--quiet"]
            python = conda(self.package, self.python) / "python"
            _run([*uv, "venv", "--relocatable", "--python", str(python), str(directory)], ROOT)
            install = [*uv, "pip", "install", "--python", str(directory)]
            libraries = ("--constraint", str(LOCK), *CORE_LIBRARIES) if self.core_only else ("-r", str(LOCK))
            _run([*install, *libraries], ROOT)
            pip = [sys.executable, "-m", "pip", "--quiet", "--python", str(directory), "install"]
            _run(
                [*pip, "--ignore-requires-python", "--no-deps", "--no-build-isolation", "-e", str(ROOT)], ROOT
            )
            if not self.pins:
                return
            # As overrides, because django-celery-beat's upper bound lags behind Django's releases.
            pins = directory / "pins.txt"
            pins.write_text("\n".join(self.pins))
            _run([*install, "--compile-bytecode", "-r", str(pins), "--overrides", str(pins)], ROOT)

        inputs = f"{self}{ROOT}{LOCK.read_text()}{(ROOT / 'pyproject.toml').read_text()}"
        folder = _once(f"environment-{hashlib.sha256(inputs.encode()).hexdigest()[:12]}", create)
        for site_packages in folder.glob("lib/python3.14*/site-packages"):
            lazy_imports.install(site_packages)
        return folder / "bin"


ENVIRONMENTS = {
    name: Environment(PYTHON[at], tuple(f"{library}=={both[at]}" for library, both in LIBRARIES.items()))
    for at, name in enumerate(("oldest", "newest"))
} | {
    "core": Environment(PYTHON[-1], (), {"core": CORE}, core_only=True),
    # conda-forge has no free-threaded build of 3.15.
    "free-threaded": Environment("3.14", (), {"core": CORE}, "python-freethreading", core_only=True),
}


def table():
    rows = {"Python": PYTHON} | {f"`{name.partition('[')[0]}`": both for name, both in LIBRARIES.items()}
    lines = (f"| {name} | {oldest} | {newest} |\n" for name, (oldest, newest) in rows.items())
    return "| | oldest tested | newest tested |\n|---|---|---|\n" + "".join(lines)


def exit_codes(each, steps, *, fetches=True):
    print(f"\n{each.package} {each.python} {' '.join(each.pins)}", flush=True)
    programs = each.build()
    environment = {**os.environ, "PATH": f"{programs}:{os.environ['PATH']}"}
    if fetches and not each.core_only:  # some packages are cached for each version of Python
        subprocess.run([programs / "python", "-m", "tests.servers", "ci"], cwd=ROOT, check=True)
    command = [programs / "python", "-m", "pytest", "-q"]
    return [subprocess.call([*command, *step], cwd=ROOT, env=environment) for step in steps]


def main():
    parser = argparse.ArgumentParser(
        prog="python -m tests.interop.libraries", description=__doc__, allow_abbrev=False
    )
    parser.add_argument("--only", choices=(*ENVIRONMENTS, "extras"))
    parser.add_argument("--fetch", action="store_true", help="only build the environments")
    options, words = parser.parse_known_args()
    chosen = {name: each for name, each in ENVIRONMENTS.items() if options.only in (None, name)}
    fetch_all({f"the {name} versions": each.build for name, each in chosen.items()})
    if options.fetch:
        for each in chosen.values():
            exit_codes(each, [])
        return 0
    with ThreadPoolExecutor(1) as thread:  # the resolver mostly waits for the package index
        resolved = None if options.only not in (None, "extras") or words else thread.submit(extras.check)
        failed = set()
        for name, each in chosen.items():
            if any(exit_codes(each, [words] if words else each.steps.values())):
                failed.add(name)
    if resolved is not None and not resolved.result():
        failed.add("neighbouring")
    return f"FAILED on the {' and the '.join(sorted(failed))} versions" if failed else 0


if __name__ == "__main__":
    sys.exit(main())
