"""``make bench``: run every benchmark command that docs/reference/performance.md and RESULTS.md quote, in turn.

Each result is saved under ``.cache/bench/COMMIT``. A second run on the same commit only runs what is missing.
"""

import argparse
import re
import shlex
import subprocess
import sys
import time
from pathlib import Path
from typing import Final

ROOT: Final = Path(__file__).parents[1]
PAGES: Final = (ROOT / "docs/reference/performance.md", ROOT / "bench/RESULTS.md")
ALIASES: Final = {
    "bench.locks.faults": "lock_faults",
    "bench.locks.load": "lock_load",
    "bench.locks.suite": "locks",
}
"""The names in the reports of published benchmarks, where they differ from the module's."""


def published() -> str:
    """Return the text of all pages with results."""
    return "\n".join(page.read_text() for page in PAGES)


def commands(page: str) -> list[str]:
    """Return the page's benchmark commands without ``python -m``, each once, in order."""
    found = re.findall(r"`python\s+-m\s+(bench\.[^`]*)`", page)
    return list(dict.fromkeys(" ".join(command.split()) for command in found))


def matches(text: str, command: str) -> bool:
    """Whether `--only` selects the command. It also takes the spelling ``bench/NAME.py OPTIONS``."""
    module, space, options = command.partition(" ")
    name = ALIASES.get(module, module.rpartition(".")[2])
    return text in command or text in f"bench/{name}.py{space}{options}"


def run(command: str, results: Path) -> bool:
    """Print the command's result, and return whether it succeeded. A failure is not saved."""
    print(f"\n$ python -m {command}", flush=True)
    saved = results / (re.sub(r"\W+", "-", command.removeprefix("bench.")) + ".txt")
    if saved.exists():
        print(f"{saved.read_text()}(from {saved})", flush=True)
        return True
    began_s = time.monotonic()
    words = [sys.executable, "-m", *shlex.split(command)]
    done = subprocess.run(words, cwd=ROOT, stdout=subprocess.PIPE, text=True, check=False)
    print(f"{done.stdout}({time.monotonic() - began_s:.0f} s)", flush=True)
    if done.returncode == 0:
        saved.write_text(done.stdout)
    return done.returncode == 0


def main() -> str | None:
    parser = argparse.ArgumentParser(prog="python -m bench", description=__doc__)
    parser.add_argument("--only", default="", metavar="TEXT", help="run the commands that contain this text")
    parser.add_argument("--again", action="store_true", help="discard the saved results of this commit")
    options = parser.parse_args()
    chosen = [command for command in commands(published()) if matches(options.only, command)]
    if not chosen:
        parser.error(f"--only: no published command contains {options.only!r}")
    describe = ["git", "describe", "--always", "--dirty"]
    commit = subprocess.run(describe, cwd=ROOT, capture_output=True, text=True, check=False).stdout.strip()
    results = ROOT / ".cache" / "bench" / (commit or "unknown")
    results.mkdir(parents=True, exist_ok=True)
    if options.again or not commit or commit.endswith("-dirty"):
        for saved in results.iterdir():
            saved.unlink()
    failed = [command for command in chosen if not run(command, results)]
    return "FAILED: " + "; ".join(failed) if failed else None


if __name__ == "__main__":
    sys.exit(main())
