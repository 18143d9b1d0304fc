"""Benchmarks as a user runs them."""

import json
import subprocess
import sys
from pathlib import Path
from typing import Any

ROOT = Path(__file__).parents[2]
MODULES = {
    ".".join(path.relative_to(ROOT).with_suffix("").parts).removesuffix(".__init__"): path
    for path in sorted((ROOT / "bench").rglob("*.py"))
}


def is_command(module: str) -> bool:
    """Every module is a command, unless it is in a `support` folder."""
    return MODULES[module].name != "__init__.py" and "support" not in module.split(".")


def printed(module: str, *options: str) -> Any:
    """What it says with ``--json``."""
    command = [sys.executable, "-m", module, "--json", *options]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    report = json.loads(done.stdout)
    assert {"cores", "python"} <= set(report["machine"])
    return report
