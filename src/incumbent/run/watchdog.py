"""The tree watchdog, a process of its own: ``python -m incumbent.run.watchdog CHANNEL PLAN PROOF`` (three descriptors).

It is the parent of COMMAND and the subreaper of everything below. It ends the tree when the time to live is over, when it is told
to, and when the supervisor is dead; and it alone says that the tree is dead. It has one thread and no event loop, and it waits for
no server, so little can go wrong in it.

It runs for one tree, or for one after the other. While the supervisor waits to be elected the watchdog waits too, so that COMMAND starts without delay.
"""

import socket
import sys
from contextlib import suppress
from pathlib import Path
from typing import Final

from incumbent.guardian.tree_proofs import TreeState, say
from incumbent.run.isolation import isolate_children
from incumbent.run.orders import MESSAGE, TreeOrder, TreePlan, TreeReport, exit_code, receive
from incumbent.run.token_file import remove
from incumbent.run.tree import (
    become_subreaper,
    children,
    descendants,
    has_children,
    kill,
    reap,
    send,
    signal_own_group,
    terminate,
)
from incumbent.run.waiting_command import WaitingCommand
from incumbent.system.cgroup import Cgroup
from incumbent.system.clock import BoottimeClock
from incumbent.system.deadline_loop import DeadlineLoop
from incumbent.system.linux import os, select, signal, signals_named
from incumbent.system.process import open_pidfd

NOT_FOR_US: Final = signals_named("INT", "TERM", "HUP", "QUIT", "TSTP", "TTIN", "TTOU")
"""Signals to a whole process group or terminal. The watchdog ends after the tree, never before."""
KILL_AGAIN_NS: Final = 10_000_000
"""A process may fork while the tree is being killed, so SIGKILL is repeated until no process is left."""
LOOK_AGAIN_NS: Final = 1_000_000
UNDEAD_NS: Final = 1_000_000_000
"""A process that lives on for so long after SIGKILL is reported. It sleeps in the kernel, or belongs to another user."""
REST_MS: Final = 20
"""After the report that the tree is dead. The kernel may wake the supervisor on this process's processor, where the end of this
process would keep it waiting for some 2 ms."""

_now_ns = BoottimeClock().now_ns


class TreeWatchdog:
    def __init__(self, plan: TreePlan, channel: socket.socket, proof_fd: int, supervisor: int | None) -> None:
        """`supervisor` is its pidfd, None if it is dead already."""
        self._plan = plan
        self._channel = channel
        self._proof_fd = proof_fd
        self._supervisor = supervisor
        self._pid = os.getpid()
        self._ignored = {number for number in NOT_FOR_US if signal.getsignal(number) is signal.SIG_IGN}
        self._cgroup = _created(plan.cgroup)
        self._waiting: WaitingCommand
        self._command: int | None = None  # its pid, from its start until it is reaped
        self._status = 0  # its wait status
        self._declared = False  # whether the guardian was told that a tree may live
        self._lives = False  # whether a tree was started and is not proven dead
        self._orphaned = supervisor is None
        self._dismissed = False  # by a supervisor that lives
        self._until_ns = 0  # the time to live, from HOLD
        self._stop_ns: int | None = None  # when a requested stop becomes SIGKILL
        self._terminated = False
        self._killed_ns: int | None = None
        self._told_undead = False

    def run(self) -> None:
        """Return when the tree is dead, or when none was started and the supervisor needs none."""
        for number in NOT_FOR_US:
            signal.signal(number, signal.SIG_IGN)
        woken, wake = os.pipe()
        for fd in (woken, wake):
            os.set_blocking(fd, False)
        signal.set_wakeup_fd(wake, warn_on_full_buffer=False)
        signal.signal(signal.SIGCHLD, lambda *_: None)
        signal.pthread_sigmask(signal.SIG_UNBLOCK, {signal.SIGCHLD})
        loop = DeadlineLoop(_now_ns, self._channel.fileno(), self._obey)
        loop.wake_on(woken)
        if self._supervisor is not None:
            loop.watch_process(self._supervisor, self._on_supervisor_dead)
        if not self._isolate():
            self._report(TreeReport.READY, -1)
            if self._cgroup is not None:
                self._cgroup.remove()
            return
        self._waiting = self._forked()
        self._report(TreeReport.READY, int(self._cgroup is not None))
        now_ns = _now_ns()
        while not self._is_over(now_ns):
            now_ns = loop.wait(self._next_ns())
            self._orphaned |= not loop.is_listening
        self._waiting.close()
        if self._declared:
            self._say_dead()
        if self._supervisor is not None:
            # `select` takes no descriptor above 1023, and COMMAND's caller may leave many open.
            rest = select.poll()
            rest.register(self._supervisor, select.POLLIN)
            self._orphaned |= bool(rest.poll(REST_MS))
        if self._cgroup is not None:
            self._cgroup.remove()
        if self._plan.leftover and self._orphaned and not self._dismissed:
            remove(Path(self._plan.leftover))

    def _on_supervisor_dead(self) -> None:
        self._orphaned, self._supervisor = True, None

    def _is_over(self, now_ns: int) -> bool:
        """Do what was due at `now_ns`. Returns whether there is nothing left to do."""
        if not self._lives:
            return self._orphaned or self._waiting.has_died()  # the supervisor then starts a new watchdog
        has_ended = self._reap()
        if self._is_dead():
            self._lives = False
            self._report(TreeReport.DEAD, exit_code(self._status))  # first, because another host waits for it
            if not self._plan.repeated:
                self._say_dead()
            self._terminated, self._killed_ns, self._stop_ns, self._told_undead = False, None, None, False
            if self._orphaned or not self._plan.repeated:
                return True
            self._waiting.close()
            self._waiting = self._forked()
            return False
        if has_ended and self._may_linger():
            self._report(TreeReport.LINGERS, 0)
        elif has_ended:
            self._end_others()
        if (
            self._orphaned
            or now_ns >= self._until_ns
            or (self._stop_ns is not None and now_ns >= self._stop_ns)
        ):
            self._kill(now_ns)
        elif not self._terminated and now_ns >= self._until_ns - self._plan.grace_ns:
            self._terminate()
        return False

    def _next_ns(self) -> int | None:
        """When something is due without a message."""
        if not self._lives:
            return None
        if self._killed_ns is not None:
            return _now_ns() + (KILL_AGAIN_NS * 10 if self._told_undead else KILL_AGAIN_NS)
        if self._command is None and not children(self._pid):
            return _now_ns() + LOOK_AGAIN_NS  # the cgroup is about to be empty
        due = [self._until_ns - (0 if self._terminated else self._plan.grace_ns)]
        return min(due if self._stop_ns is None else [*due, self._stop_ns])

    # --- orders ---------------------------------------------------------------------------------------------------

    def _obey(self) -> bool:
        """Carry out the orders that have arrived. Returns False when no more can come."""
        while True:
            try:
                message = receive(self._channel)
            except BlockingIOError:
                return True
            except OSError:
                return False
            if not message:
                return False
            order, value = MESSAGE.unpack(message)
            match order:
                case TreeOrder.HOLD:
                    self._until_ns = value
                case TreeOrder.START:
                    self._start(value)
                case TreeOrder.SIGNAL if self._command is not None:
                    send(self._command, value)
                case TreeOrder.SIGNAL_GROUP if self._command is not None:
                    self._signal_own_group(self._command, value)
                case TreeOrder.STOP if self._lives:
                    self._stop(value)
                case TreeOrder.CLOSE:
                    self._dismissed = True

    def _signal_own_group(self, command: int, number: int) -> None:
        if not self._plan.isolated:
            signal_own_group(command, number)
        elif inside := children(
            command
        ):  # `command` is the namespace's first process, and COMMAND its oldest child
            signal_own_group(inside[0], number)

    def _stop(self, grace_ns: int) -> None:
        if self._stop_ns is None:  # a second order gives no more time
            self._stop_ns = _now_ns() + grace_ns
        if not self._terminated:
            self._terminate()

    # --- starting -------------------------------------------------------------------------------------------------

    def _start(self, token: int) -> None:
        """A late order starts nothing: the supervisor may have been stopped after it was elected."""
        if self._orphaned or _now_ns() >= self._until_ns - self._plan.grace_ns:
            self._report(TreeReport.REFUSED, 0)
            return
        if not self._declared:
            self._declared = True
            say(self._proof_fd, TreeState.MAY_LIVE, self._plan.id)
        self._lives = True
        self._command = self._waiting.pid
        error = self._waiting.start(token)
        if error:
            self._report(TreeReport.REFUSED, error)
        else:
            self._report(TreeReport.STARTED, self._command)

    def _forked(self) -> WaitingCommand:
        waiting = WaitingCommand(
            self._plan,
            self._cgroup,
            proof_fd=self._proof_fd,
            channel_fd=self._channel.fileno(),
            restored=(*NOT_FOR_US, signal.SIGCHLD, signal.SIGPIPE, signal.SIGXFSZ),
            ignored=self._ignored,
        )
        # COMMAND has the terminal's session and process group. The watchdog leaves them, so that a signal to the whole group, or the
        # terminal's end, does not reach it.
        with suppress(PermissionError):
            os.setsid()
        return waiting

    def _isolate(self) -> bool:
        try:
            if self._plan.isolated:
                isolate_children()
        except OSError:
            return False
        return True

    # --- ending ---------------------------------------------------------------------------------------------------

    def _terminate(self) -> None:
        """Send SIGTERM. A service's main process gets it first and alone, so that it can stop its children in order."""
        if self._command is None:
            self._end_others()
        elif self._plan.is_job:
            for pid in self._processes():
                terminate(pid)
        else:
            terminate(self._command)
        self._terminated = True

    def _processes(self) -> list[int]:
        """COMMAND's processes, parents first. The first process of a pid namespace is ours, and is left out."""
        return list(descendants(self._waiting.pid if self._plan.isolated else self._pid))

    def _kill(self, now_ns: int) -> None:
        if self._killed_ns is None:
            self._killed_ns = now_ns
        kill(descendants(self._pid), self._cgroup)
        if now_ns - self._killed_ns >= UNDEAD_NS and not self._told_undead:
            self._told_undead = True
            self._report(TreeReport.UNDEAD, next(iter(children(self._pid)), 0))

    def _reap(self) -> bool:
        """Returns whether COMMAND itself has ended since the last call."""
        statuses = reap()
        if self._command is None:
            return False
        status = self._waiting.isolated_status()
        if status is None:
            status = statuses.get(self._command)
        if status is None:
            return False
        self._command = None
        self._status = status
        return True

    def _may_linger(self) -> bool:
        """Whether the processes that COMMAND has left may finish their work, as the `xz` of ``tee >(xz)`` must."""
        return self._plan.lingers and os.WIFEXITED(self._status) and not self._terminated

    def _end_others(self) -> None:
        """COMMAND has ended. What it left behind is asked to end, and killed after the grace of a stop."""
        # A stopped job's processes have had their SIGTERM, or belong to its clean-up.
        left = [] if self._terminated and self._plan.is_job else self._processes()
        if left and not self._terminated:
            self._report(TreeReport.LEFT, left[0])
        self._terminated = True
        for pid in left:
            terminate(pid)
        if self._stop_ns is None:
            self._stop_ns = _now_ns() + self._plan.stop_grace_ns

    def _is_dead(self) -> bool:
        """The proof: the kernel knows no child of this subreaper, and no process in the cgroup."""
        return not has_children() and (self._cgroup is None or self._cgroup.is_empty())

    def _say_dead(self) -> None:
        self._declared = False
        say(self._proof_fd, TreeState.DEAD, self._plan.id)

    # --- telling --------------------------------------------------------------------------------------------------

    def _report(self, report: TreeReport, value: int) -> None:
        with suppress(OSError):  # the supervisor is dead, or does not read
            self._channel.send(MESSAGE.pack(report, value))


def _created(path: str) -> Cgroup | None:
    cgroup = Cgroup(Path(path))
    try:
        if path:
            cgroup.create()
            return cgroup
    except OSError:
        return None
    return None


def main(arguments: list[str]) -> int:
    channel_fd, plan_fd, proof_fd = map(int, arguments)
    with open(plan_fd, "rb") as file:  # noqa: PTH123  - a descriptor
        plan = TreePlan.from_bytes(file.read())
    for fd in (channel_fd, proof_fd):
        os.set_inheritable(fd, False)  # COMMAND gets neither
    channel = socket.socket(fileno=channel_fd)
    channel.setblocking(False)
    become_subreaper()
    supervisor = open_pidfd(plan.supervisor, plan.supervisor_ticks)
    TreeWatchdog(plan, channel, proof_fd, supervisor).run()
    return 0


if __name__ == "__main__":
    # Without the interpreter's clean-up, which takes some milliseconds: the guardian waits for the end of this process.
    os._exit(main(sys.argv[1:]))
