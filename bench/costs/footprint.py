"""Measures what a client adds to its process once it has held a lock: threads, descriptors, memory and the guardian.

The baseline is the same process before it imports the library. Memory is what no other process shares. It needs Linux.
"""

import json
import subprocess
import sys
from pathlib import Path
from typing import Any, Final

from tests.servers.every import EVERY, on_each

from bench.support.report import machine, markdown, parser

PROGRAM: Final = """
import sys, time
input("ready\\n")
import incumbent
with incumbent.Client(sys.argv[1], ttl=8) as client:
    with client.lock("footprint"):
        time.sleep(3)  # the guardian starts meanwhile
    input("ready\\n")
"""


def private_mb(pid: int) -> float:
    lines = Path(f"/proc/{pid}/smaps_rollup").read_text().splitlines()
    return sum(int(line.split()[1]) for line in lines if line.startswith("Private_Dirty")) / 1000


def usage(pid: int) -> dict[str, float]:
    threads = list(Path(f"/proc/{pid}/task").iterdir())
    children = [int(child) for thread in threads for child in (thread / "children").read_text().split()]
    return {
        "threads": len(threads),
        "descriptors": len(list(Path(f"/proc/{pid}/fd").iterdir())),
        "memory_mb": private_mb(pid),
        "guardian_mb": sum(map(private_mb, children)),
    }


def measure(engine: str, url: str) -> list[dict[str, Any]]:
    samples = []
    command = [sys.executable, "-c", PROGRAM, url]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0) as process:
        assert process.stdin is not None
        assert process.stdout is not None
        for _ in range(2):
            if process.stdout.readline() != b"ready\n":
                raise SystemExit(f"the program has failed on {engine}")
            samples.append(usage(process.pid))
            process.stdin.write(b"\n")
    before, after = samples
    return [{"engine": engine} | {name: round(after[name] - before[name]) for name in after}]


def main() -> None:
    arguments = parser(__doc__)
    arguments.add_argument(
        "--engine", action="append", choices=list(EVERY), help="only this one; may be repeated"
    )
    options = arguments.parse_args()
    rows = on_each(options.engine, measure)
    if options.json:
        print(json.dumps({"bench": "footprint", "machine": machine(), "cases": rows}))
        return
    columns = ["Engine", "Threads", "Descriptors", "Memory (MB)", "Guardian (MB)"]
    print(markdown(columns, [list(map(str, row.values())) for row in rows]))


if __name__ == "__main__":
    main()
