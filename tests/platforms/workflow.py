"""Checks the GitHub Actions workflows with actionlint."""

import subprocess

from tests.servers.packages import ROOT, conda

UNKNOWN_RUNNER = "on: push\njobs:\n  test:\n    runs-on: nowhere\n    steps:\n      - run: make test\n"


def actionlint():
    return conda("actionlint", "1.7.12") / "actionlint"


def check():
    """What has failed."""
    # Without the two linters that it would look for on PATH, so that the result is the same everywhere.
    command = [actionlint(), "-shellcheck=", "-pyflakes="]
    wrong = subprocess.run([*command, "-"], input=UNKNOWN_RUNNER, capture_output=True, text=True, check=False)
    if "nowhere" not in wrong.stdout:
        return ["actionlint accepts a wrong workflow"]
    files = sorted((ROOT / ".github/workflows").glob("*.yml"))
    if not files or subprocess.call([*command, *files], cwd=ROOT):
        return ["the workflow"]
    print(f"actionlint accepts {', '.join(file.name for file in files)}", flush=True)
    return []
