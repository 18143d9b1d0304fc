"""One measurement, in its own process: ``python -m … WORKLOAD URL DIRECTORY SIZE SAMPLES``. Prints the result as JSON.

A workload is a function, async or not, that takes a `Trial`. It sets up its size, works in a loop over `samples`, and
reports its operations with `count`. The parent process has started the engine, so all its descendants are measured.
"""

import asyncio
import inspect
import json
import os
import sys
import time
from collections.abc import Iterator
from contextlib import redirect_stdout
from pathlib import Path
from pkgutil import resolve_name
from typing import Any, Final

from bench.growth.support import processes

WAIT_S_MAX: Final = 120.0
"""For one step of a workload."""


class Trial:
    def __init__(self, url: str, directory: Path, size: int, samples: int) -> None:
        self.url = url
        self.directory = directory
        self.size = size
        self._samples = samples
        self._samples_ms = list[float]()
        self._operations = 0
        self._peak_mib = 0.0
        self._overhead_s = 0.0  # the CPU time of reading /proc

    def samples(self) -> Iterator[None]:
        """Yield once for the warm-up, and then once for each sample."""
        yield
        for pid in processes.descendants(os.getppid()):
            processes.reset_peak(pid)
        self._peak_mib = 0.0
        for _ in range(self._samples):
            began_s = self.observe()
            self._operations = 0
            yield
            operations = self._operations
            self._samples_ms.append((self.observe() - began_s) * 1000 / operations)

    def count(self, operations: int = 1) -> None:
        self._operations += operations

    def observe(self) -> float:
        """Return the CPU time so far, and note the memory. Call it before a short-lived process exits."""
        began_s = time.thread_time()
        own_s = processes.cpu_s(os.getpid()) - self._overhead_s
        pids = processes.descendants(os.getppid())
        others_s = sum(processes.cpu_s(pid) for pid in pids if pid != os.getpid())
        self._peak_mib = max(self._peak_mib, sum(map(processes.peak_mib, pids)))
        self._overhead_s += time.thread_time() - began_s
        return own_s + others_s

    def result(self) -> dict[str, Any]:
        return {"size": self.size, "samples_ms": self._samples_ms, "peak_mib": self._peak_mib}


def main() -> None:
    name, url, directory, size, samples = sys.argv[1:]
    processes.adopt_orphans()
    workload = resolve_name(f"{__package__}.{name}")
    trial = Trial(url, Path(directory), int(size), int(samples))
    with redirect_stdout(sys.stderr):
        if inspect.iscoroutinefunction(workload):
            asyncio.run(workload(trial))
        else:
            workload(trial)
    print(json.dumps(trial.result()))


if __name__ == "__main__":
    main()
