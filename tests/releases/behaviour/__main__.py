"""``make test-releases``: run each release's own tests of public behaviour against today's source.

Other options, such as ``-k drain``, are passed to pytest.
"""

import argparse
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path
from tempfile import TemporaryDirectory

from tests.releases.behaviour import corrections, repeats, selection
from tests.releases.trees import RECORDED, ROOT, env_of, extract, releases
from tests.servers import unprivileged
from tests.servers.packages import CACHE
from tests.tiers import failures, pacing, parts

RELEASES = releases(since="0.3.0")
PARALLEL = ("-n", "4", "--dist", "loadfile")
API_SERVER = "tests/servers/apiserver"
TODAYS_SERVERS = ("browser.py", "compiler.py", "no_netlink.c", "uwsgi.py")
"""Today's browser isn't disturbed by the tests that run beside it, and today's uWSGI embeds a newer Python."""
PIN = re.compile(r'"([\w-]+(?:\[\w+\])?)==[\d.]+"')
PLUGINS = ("-p", "corrections", "-p", "failures", "-p", "pacing", "-p", "parts")
IGNORED_WARNINGS = (
    "-Wignore:This process (pid=:DeprecationWarning",
    "-Wignore:Implicitly cleaning up <HTTPError:ResourceWarning",
)
"""As in today's `pyproject.toml`."""
NO_TESTS = 5  # pytest's exit code


def reduce(version, checkout):
    command = [sys.executable, "-m", selection.__name__, version, checkout]
    subprocess.run(command, cwd=ROOT, env=env_of(checkout), check=True)


def use_todays_packages(checkout):
    """`make servers` only fetches the versions that today's tests pin."""
    files = [path for path in ROOT.glob("tests/**/*.py") if path.parent.name != "interop"]
    pins = {pin[1]: pin[0] for path in files for pin in PIN.finditer(path.read_text())}
    for path in checkout.glob("tests/**/*.py"):
        path.write_text(PIN.sub(lambda pin: pins.get(pin[1], pin[0]), path.read_text()))


def use_todays_plugins(checkout):
    """Since 0.8.0 a release loads its own copies of some, which would add the same options."""
    conftest = checkout / "tests/conftest.py"
    for plugin in (corrections, failures, pacing, parts):
        shutil.copy(plugin.__file__, checkout)
        conftest.write_text(conftest.read_text().replace(f'"{plugin.__name__}",', ""))


def prepare(version, checkout, source):
    """Check out the release's tests, manual and examples next to `source`."""
    commit = (RECORDED / version / "commit").read_text().strip()
    subprocess.run(["git", "clone", "--quiet", "--shared", "--no-checkout", ROOT, checkout], check=True)
    subprocess.run(["git", "checkout", "--quiet", commit], cwd=checkout, check=True)
    for name, replacements in (
        *corrections.REWORDED.get(version, {}).items(),
        *corrections.RACES.get(version, {}).items(),
        *corrections.SET_UPS.get(version, {}).items(),
    ):
        path = checkout / "tests" / name
        for old, new in replacements.items():
            assert old in path.read_text(), f"{name} of {version} does not contain {old!r}"
            path.write_text(path.read_text().replace(old, new))
    use_todays_packages(checkout)
    use_todays_plugins(checkout)
    reduce(version, checkout)
    shutil.rmtree(checkout / "src")
    shutil.copytree(source, checkout / "src")
    # Its build is cached by the contents of this folder, and `make servers` builds only today's.
    shutil.copytree(ROOT / API_SERVER, checkout / API_SERVER, dirs_exist_ok=True)
    for name in TODAYS_SERVERS:
        shutil.copy(ROOT / "tests/servers" / name, checkout / "tests/servers")


def list_repeated(version, checkout, source):
    """Tell `corrections` which tests the next release has too. Today's tests follow those of the latest."""
    with TemporaryDirectory(prefix="incumbent-release-") as directory:
        following = Path(directory)
        if version == RELEASES[-1]:
            for name in ("src", *repeats.READ_FOLDERS):
                shutil.copytree(ROOT / name, following / name)
            for page in ROOT.glob("*.md"):
                shutil.copy(page, following)
            reduce(version, following)
        else:
            prepare(RELEASES[RELEASES.index(version) + 1], following, source)
        (checkout / corrections.REPEATED).write_text("\n".join(repeats.repeated(checkout, following)))


def exit_codes(version, source, runs, options, *, without_repeated):
    with TemporaryDirectory(prefix="incumbent-release-") as directory:
        checkout = Path(directory)
        checkout.chmod(0o755)  # some tests start processes as another user
        prepare(version, checkout, source)
        if without_repeated:
            list_repeated(version, checkout, source)
        env = os.environ | {
            "PYTHONPATH": str(checkout / "src"),
            "INCUMBENT_TEST_CACHE": str(CACHE.parent),
            "PYTHON_FOR_ALL": unprivileged.python(),
        }
        folders = [f"tests/{each}" for each in selection.FOLDERS if (checkout / "tests" / each).exists()]
        codes = set()
        for name, words in runs.items():
            print(f"The {name} tests of {version}", flush=True)
            report = f"--junitxml={ROOT}/.cache/reports/release-{version}-{name}.xml"
            command = [sys.executable, "-m", "pytest", "-q", *PLUGINS, f"--release={version}", report]
            command += IGNORED_WARNINGS
            codes.add(subprocess.call([*command, *words, *options, *folders], cwd=checkout, env=env))
        return codes - {NO_TESTS}


def main():
    parser = argparse.ArgumentParser(prog="python -m tests.releases.behaviour", description=__doc__)
    parser.add_argument("--release", choices=RELEASES, help="only the tests of this release")
    parser.add_argument("--quick", action="store_true", help="only the quick tests of the latest release")
    parser.add_argument("--source", metavar="COMMIT", help="test this commit instead of the working tree")
    parser.add_argument(
        "--without-repeated", action="store_true", help="leave out the tests that the next release has too"
    )
    parser.add_argument("--once", action="store_true", help="call pytest once, with only the given options")
    arguments, options = parser.parse_known_args()
    source = (extract(arguments.source) if arguments.source else ROOT) / "src"
    versions = RELEASES
    runs = {"parallel": ("-m", "not timing", *PARALLEL), "timing": ("-m", "timing")}
    if arguments.once:
        runs = {"selected": ()}
    if arguments.quick:
        versions = RELEASES[-1:]
        runs = {"quick": ("-m", "not slow and not timing and not long", "--without-corrected", *PARALLEL)}
    if arguments.release:
        versions = [arguments.release]
    failed = []
    for version in versions:
        codes = exit_codes(version, source, runs, options, without_repeated=arguments.without_repeated)
        if not codes and arguments.once and arguments.release:
            return NO_TESTS
        if codes != {0}:
            failed.append(version)
    if not (arguments.quick or options):  # `.ci/run` runs the cases with the other tests
        command = [sys.executable, "-m", "pytest", "-q", Path(__file__).with_name("test_cases.py")]
        if subprocess.call(command, cwd=ROOT, env=env_of(source.parent)):
            failed.append("test_cases.py")
    return f"FAILED: the tests of {', '.join(failed)}" if failed else 0


if __name__ == "__main__":
    sys.exit(main())
