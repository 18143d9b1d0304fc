"""A stand-in for cron that forks the real command line from a preloaded process, with a shifted wall clock.

Each input line is a JSON list: the clock's offset, a path, and the arguments. The response is the pid.
Output goes to PATH.log and the exit code to PATH.code.
"""

import json
import os
import signal
import sys
import time
import traceback
from importlib import import_module
from pathlib import Path

from incumbent.cli import main
from incumbent.engines.registry import check_url


def fire(offset_s, path, words):
    signal.signal(signal.SIGCHLD, signal.SIG_DFL)
    os.setsid()
    os.dup2(os.open(os.devnull, os.O_RDONLY), 0)
    os.dup2(os.open(f"{path}.log", os.O_WRONLY | os.O_CREAT), 1)
    os.dup2(1, 2)
    real_ns = time.time_ns
    time.time_ns = lambda: real_ns() + round(offset_s * 1e9)
    time.time = lambda: time.time_ns() / 1e9
    code = 1
    try:
        code = main(words)
    except Exception:
        traceback.print_exc()
    finally:
        Path(f"{path}.code").write_text(f"{code}\n")
        os._exit(code)


if __name__ == "__main__":
    for module in ("cli.run", "run.supervisor", "guardian.supervisor"):
        import_module(f"incumbent.{module}")
    check_url(sys.argv[1])  # imports the engine
    signal.signal(signal.SIGCHLD, signal.SIG_IGN)
    for line in sys.stdin:
        if (pid := os.fork()) == 0:
            fire(*json.loads(line))
        os.write(1, f"{pid}\n".encode())
