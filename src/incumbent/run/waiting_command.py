"""COMMAND's process before it executes COMMAND: forked in advance, it waits for the token.

What takes time is done by then. For example, the first process that joins a cgroup after a quiet time waits some 20 ms.
"""

import errno
import os
import shutil
from collections.abc import Collection
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Final, NoReturn

from incumbent.guardian.tree_proofs import TreeState, say
from incumbent.run.isolation import become_command
from incumbent.run.orders import TreePlan
from incumbent.run.tree import die_with_parent
from incumbent.system import linux
from incumbent.system.cgroup import Cgroup
from incumbent.system.linux import signal

OOM_SCORE_ADDED: Final = 100
"""When memory runs out, the kernel prefers COMMAND by so much to its watchdog."""


class WaitingCommand:
    """Made in the watchdog, which must have one thread. `pid` is a child of it, or the first process of COMMAND's pid namespace."""

    def __init__(
        self,
        plan: TreePlan,
        cgroup: Cgroup | None,
        *,
        proof_fd: int,
        channel_fd: int,
        restored: Collection[int],
        ignored: Collection[int],
    ) -> None:
        """COMMAND gets the default action of the signals in `restored`, and ignores those in `ignored`, as its caller wanted."""
        self._plan = plan
        self._started = False
        watchdog = os.getpid()
        reading, self._token = os.pipe()
        self._result, writing = os.pipe()
        self._status, status_fd = linux.os.pipe2(linux.os.O_NONBLOCK | linux.os.O_CLOEXEC)
        self.pid = linux.os.fork()
        if self.pid == 0:
            try:
                self._prepare(watchdog, cgroup, proof_fd)
                for fd in (self._token, self._result, proof_fd, channel_fd):
                    os.close(fd)
                wake_fd = signal.set_wakeup_fd(-1)
                if plan.isolated:
                    become_command((reading, writing), partial(_announce_end, status_fd, wake_fd))
                token = os.read(reading, 32).decode()
                if not token:  # the watchdog is dead
                    os._exit(1)
                for number in restored:
                    signal.signal(number, signal.SIG_IGN if number in ignored else signal.SIG_DFL)
                # Signals sent to the process group during the wait were not meant for this start.
                while signal.sigtimedwait(signal.sigpending(), 0):
                    pass
                signal.pthread_sigmask(signal.SIG_SETMASK, [])
                self._execute(token)
            except OSError as error:
                os.write(writing, str(error.errno).encode())
            finally:
                os._exit(1)
        for fd in (reading, writing, status_fd):
            os.close(fd)

    def start(self, token: int) -> int:
        """Returns 0, or the errno of a COMMAND that could not be executed."""
        self._started = True
        with suppress(
            BrokenPipeError
        ):  # it was killed while it waited, which the watchdog notices as its end
            os.write(self._token, str(token).encode())
        os.close(self._token)
        error = os.read(self._result, 16)  # nothing: COMMAND was executed, which closed the pipe
        os.close(self._result)
        return int(error or 0)

    def has_died(self) -> bool:
        """Whether it was killed while it waited."""
        return (
            linux.os.waitid(linux.os.P_PID, self.pid, linux.os.WEXITED | linux.os.WNOHANG | linux.os.WNOWAIT)
            is not None
        )

    def isolated_status(self) -> int | None:
        """Return the wait status of a COMMAND in a pid namespace, once, after it has ended."""
        with suppress(BlockingIOError):
            if text := os.read(self._status, 16):
                return int(text)
        return None

    def close(self) -> None:
        """End it if it still waits."""
        os.close(self._status)
        if not self._started:
            os.kill(self.pid, signal.SIGKILL)
            os.waitpid(self.pid, 0)

    # --- in the forked process ------------------------------------------------------------------------------------

    def _prepare(self, watchdog: int, cgroup: Cgroup | None, proof_fd: int) -> None:
        die_with_parent(0 if self._plan.isolated else watchdog)  # 0: the parent is outside the pid namespace
        if cgroup is not None and self._plan.joins_cgroup:
            with suppress(OSError):  # then the subreaper alone proves the tree's death
                cgroup.join()
                say(proof_fd, TreeState.IN_CGROUP, self._plan.id)
        score = Path("/proc/self/oom_score_adj")
        with suppress(OSError):
            score.write_text(str(min(1000, int(score.read_text()) + OOM_SCORE_ADDED)))

    def _execute(self, token: str) -> NoReturn:
        command, environment = self._plan.command, self._plan.environment
        if int(token):  # a command beside COMMAND has none
            environment = {**environment, "INCUMBENT_TOKEN": token}
            if environment.get("LISTEN_PID") == str(self._plan.supervisor):
                # Socket activation: a program uses the sockets only if these variables identify it.
                environment["LISTEN_PID"] = str(os.getpid())
                environment.pop("LISTEN_PIDFDID", None)
        try:
            os.execvpe(command[0], command, environment)  # noqa: S606  - the point of this program
        except OSError as error:
            if error.errno != errno.ENOEXEC:
                raise
            # A script whose first line names no interpreter: as C's execvp, and so every shell and wrapper, does it.
            script = shutil.which(command[0]) or command[0]
            os.execve("/bin/sh", ["sh", script, *command[1:]], environment)  # noqa: S606


def _announce_end(status_fd: int, wake_fd: int, status: int) -> None:
    """In a pid namespace, COMMAND isn't the watchdog's child, so no SIGCHLD wakes the watchdog."""
    os.write(status_fd, str(status).encode())
    with suppress(BlockingIOError):  # a full pipe wakes it too
        os.write(wake_fd, b"\0")
