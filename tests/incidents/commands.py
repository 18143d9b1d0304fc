"""Runs an operator's commands in a loop, and appends each result to a file as a line of JSON.

    python -m tests.incidents.commands PARENT URL ELECTION OUTPUT COMMAND...

Each command has a thread, because a new process for every call would take most of the machine.
"""

import io
import json
import sys
import threading
import time
from concurrent.futures import FIRST_EXCEPTION, ThreadPoolExecutor, wait
from pathlib import Path

from incumbent import cli
from incumbent.system.parent_death import die_with

PAUSE_S = 0.5
TIMEOUT_S = 2


class OutputByThread(threading.local):
    def __init__(self):
        self.text = io.StringIO()

    def __getattr__(self, name):
        return getattr(self.text, name)


def repeat(command, url, election, output):
    which = ["--prefix", election] if command == "list" else [election]
    while True:
        sys.stdout.text = text = io.StringIO()
        asked_ms = time.time() * 1000
        code = cli.main([command, url, *which, "--json", "--timeout", str(TIMEOUT_S)])
        line = [command, asked_ms, time.time() * 1000, code, json.loads(text.getvalue() or "{}")]
        output.write(json.dumps(line).encode() + b"\n")
        time.sleep(PAUSE_S)


def main():
    parent, url, election, path, *commands = sys.argv[1:]
    die_with(int(parent))
    sys.stdout = OutputByThread()
    with Path(path).open("ab", buffering=0) as output:
        threads = ThreadPoolExecutor(len(commands))
        loops = [threads.submit(repeat, command, url, election, output) for command in commands]
        for failed in wait(loops, return_when=FIRST_EXCEPTION).done:
            failed.result()  # closing the file ends the other threads too


if __name__ == "__main__":
    main()
