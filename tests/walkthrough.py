"""Follows a tutorial as a reader does: saves its programs, types its commands, and compares what they print.

A Python block that begins with a file's name is saved. In a console block the lines with "$ " are typed, all into one shell; the others are what
comes of them, in which … stands for anything. Ports become free ones, and `sleep` takes longer: the machine of a test is busy.
"""

import os
import re
import signal
import subprocess
import sys
from contextlib import suppress
from fnmatch import fnmatchcase
from pathlib import Path
from threading import Timer

from tests.net.ports import free_addresses

BLOCK = re.compile(r"^```(python|console)\n(.*?)^```$", re.DOTALL | re.MULTILINE)
NAMED = re.compile(r"# (\w+\.py)\n")
PORT = re.compile(r"\b70\d\d\b")
END = "--- end of the output ---"
LONGER = 2
COMMAND_TIMEOUT_S = 60.0


class WalkthroughShell:
    def __init__(self, directory: Path) -> None:
        self._errors = (directory / "errors").open("w+")
        home = Path(sys.executable).parent
        self._process = subprocess.Popen(
            ["bash"], stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=self._errors, text=True, cwd=directory,
            start_new_session=True, env=os.environ | {"PATH": f"{home}:{os.environ['PATH']}", "PYTHONUNBUFFERED": "1"},
        )  # fmt: skip

    def type(self, command: str) -> list[str]:
        """The lines that it prints."""
        assert self._process.stdin is not None
        assert self._process.stdout is not None
        command = re.sub(r"\bsleep (\d+)", lambda found: f"sleep {LONGER * int(found[1])}", command)
        self._process.stdin.write(f"{command}\necho '{END}'\n")
        self._process.stdin.flush()
        watchdog = Timer(COMMAND_TIMEOUT_S, os.killpg, (self._process.pid, signal.SIGKILL))
        watchdog.start()
        lines = []
        while (line := self._process.stdout.readline()) not in (f"{END}\n", ""):  # "": it was killed
            lines.append(line.rstrip("\n"))
        watchdog.cancel()
        return lines

    def errors(self) -> str:
        """The shell's stderr, and the logs of background processes."""
        logs = [Path(self._errors.name), *sorted(Path(self._errors.name).parent.glob("*.log"))]
        return "\n".join(f"--- {path.name}\n{path.read_text()}" for path in logs)

    def close(self) -> None:
        with suppress(ProcessLookupError):
            os.killpg(self._process.pid, signal.SIGKILL)
        with self._process:  # closes the pipes
            pass
        self._errors.close()


def follow(page: Path, directory: Path) -> int:
    """How many commands were typed. Raises AssertionError when one of them prints something else."""
    text = page.read_text()
    ports = sorted(set(PORT.findall(text)))
    free = free_addresses(*ports)
    text = PORT.sub(lambda found: str(free[found[0]][1]), text)  # in one pass: 17002 contains 7002
    shell, typed = WalkthroughShell(directory), 0
    try:
        for language, block in BLOCK.findall(text):
            if language == "python":
                if named := NAMED.match(block):
                    (directory / named[1]).write_text(block)
                continue
            for part in re.split(r"^\$ ", block, flags=re.MULTILINE)[1:]:
                command, _, output = part.partition("\n")
                typed += 1
                printed, wanted = shell.type(command), output.splitlines()
                matches = len(printed) == len(wanted) and all(
                    fnmatchcase(line, re.sub(r"([\[?*])", r"[\1]", form).replace("…", "*"))
                    for line, form in zip(printed, wanted, strict=True)
                )
                assert matches, f"$ {command}\n{printed}\ninstead of\n{wanted}\n{shell.errors()}"
    finally:
        shell.close()
    return typed
