"""Measures failover after a container is killed, with `incumbent guard` as a sidecar and without it.

A PID namespace stands for the container, so this needs root. A sample runs from just before SIGKILL of the namespace's first process
until the waiting candidate leads. The baseline is a PostgreSQL advisory lock, whose holder is killed in the same way. The cases
alternate, so that other load on the machine slows all of them alike.
"""

import os
import signal
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from typing import Any, Final

from tests.guardian.sidecar.pod import UNSHARE, first_process, need_namespaces
from tests.servers.every import EVERY, on_each

from bench.elections.engines import GUARDED, GUARDED_S, Contender
from bench.support.report import case, parser, show
from incumbent.leadership.core.lease import RELEASE_DELAY_S

TTL_S: Final = 5.0
BASELINE: Final = "advisory lock"
ENGINES: Final = ("postgresql", "redis", "etcd", "cluster", "local")


def killed_ms(recipe: str, url: str, directory: str, election: str) -> float:
    with ExitStack() as stack:
        inside = ("env", f"INCUMBENT_GUARD_DIR={directory}", *UNSHARE)
        holder, heir = (Contender(recipe, url, election, TTL_S, prefix) for prefix in (inside, ()))
        stack.callback(holder.kill)
        stack.callback(heir.kill)
        holder.ask("acquire")
        heir.tell("acquire")
        time.sleep(GUARDED_S)
        first = first_process(holder.pid)
        killed_s = time.clock_gettime(time.CLOCK_MONOTONIC)
        os.kill(first, signal.SIGKILL)
        return 1e3 * (heir.said() - killed_s)


def measure(engine: str, url: str, *, postgres: str, directory: str, trials: int) -> list[dict[str, Any]]:
    cases = {
        BASELINE: (BASELINE, postgres, ""),
        "sidecar, fenced": (GUARDED, url, directory),
        "sidecar, defaults": ("defaults", url, directory),
    }
    samples: dict[str, list[float]] = {name: [] for name in cases}
    for trial in range(trials):
        for number, (name, arguments) in enumerate(cases.items()):
            samples[name].append(killed_ms(*arguments, f"{engine}-{trial}-{number}"))
    samples["no sidecar, defaults"] = [killed_ms("defaults", url, "", f"{engine}-alone")]
    rows = {name: case(f"{engine}: {name}", took) for name, took in samples.items()}
    fenced, defaults = rows["sidecar, fenced"], rows["sidecar, defaults"]
    fenced["to_advisory_lock"] = round(fenced["p50_ms"] / rows[BASELINE]["p50_ms"], 2)
    defaults["over_release_delay_ms"] = round(defaults["p50_ms"] - 1e3 * RELEASE_DELAY_S, 1)
    return list(rows.values())


def main() -> None:
    arguments = parser(__doc__)
    arguments.add_argument(
        "--engine", action="append", choices=list(EVERY), help="only this one; may be repeated"
    )
    arguments.add_argument("--trials", type=int, default=9, help="kills for each case (9)")
    options = arguments.parse_args()
    if options.trials < 1:
        arguments.error("--trials: give 1 or more")
    need_namespaces()
    with ExitStack() as stack:
        directory = stack.enter_context(tempfile.TemporaryDirectory(prefix="incumbent-bench-"))
        postgres = stack.enter_context(EVERY["postgresql"](Path(directory)))
        command = [sys.executable, "-m", "incumbent", "guard", directory]
        guard = stack.enter_context(subprocess.Popen(command, stderr=subprocess.DEVNULL))
        stack.callback(guard.terminate)
        each = partial(measure, postgres=postgres, directory=directory, trials=options.trials)
        rows = on_each(options.engine or ENGINES, each)
    show("containers", rows, as_json=options.json)


if __name__ == "__main__":
    main()
