"""Checks with a resolver that all extras can be installed next to libraries that need an older redis-py."""

import re
import subprocess
import sys
import tempfile
import tomllib
from pathlib import Path

from tests.servers.packages import ATTEMPTS_MAX, DOWNLOAD_TIMEOUT_S, ROOT

NEIGHBOURS = {
    "Celery 5.5": ("celery[redis]==5.5.3", "kombu==5.5.4", "redis==5.2.1"),
    "arq": ("arq==0.26.3", "hiredis==3.2.1", "pyjwt==2.10.1", "redis==5.3.1"),
    "redis-py 5.0": ("redis==5.0.0",),
}
"""These and the lock file fix every version, so a new release of a library cannot change the result."""
TOO_OLD = ("redis==4.6.0",)


def versions(text):
    return dict(re.findall(r"^([\w.-]+)(?:\[\w+\])?==(\S+)", text, re.MULTILINE))


def conflict(pins):
    """Why the extras cannot be installed with these pins, or ""."""
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    extras = [each for extra in project["optional-dependencies"].values() for each in extra]
    fixed = versions((ROOT / "requirements-dev.lock").read_text()) | versions("\n".join(pins))
    with tempfile.TemporaryDirectory() as directory:
        constraints = Path(directory, "constraints.txt")
        constraints.write_text("".join(f"{name}=={version}\n" for name, version in fixed.items()))
        command = [sys.executable, "-m", "uv", "pip", "compile", "-", "--constraint", constraints]
        for _ in range(ATTEMPTS_MAX):
            done = subprocess.run(
                command,
                input="\n".join([*project["dependencies"], *extras, *pins]),
                capture_output=True,
                text=True,
                timeout=DOWNLOAD_TIMEOUT_S,
                check=False,
            )
            if done.returncode == 0 or "No solution found" in done.stderr:
                break  # anything else is a failed download
    if done.returncode:
        return done.stderr
    unpinned = versions(done.stdout).keys() - fixed.keys()
    return f"add versions for {', '.join(sorted(unpinned))}" if unpinned else ""


def check():
    """Print the results, and return whether all are as expected."""
    problems = {name: conflict(pins) for name, pins in NEIGHBOURS.items()}
    for name, problem in problems.items():
        print(f"The extras next to {name}: {problem or 'no conflict'}", flush=True)
    if "No solution found" not in conflict(TOO_OLD):
        print(f"The resolver did not reject {TOO_OLD[0]}", flush=True)
        return False
    return not any(problems.values())


if __name__ == "__main__":
    sys.exit(not check())
