"""COMMAND's process tree, as the supervisor sees it: start it, send it signals, and learn when all of it is dead."""

import asyncio
import logging
import os
import subprocess
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from incumbent.errors import Unsupported
from incumbent.guardian.tree_proofs import TreeProofs, TreeState, say
from incumbent.run.orders import MESSAGE, TreeOrder, TreePlan, TreeReport, receive
from incumbent.run.tree import children, end_orphans, is_suspended
from incumbent.system.cgroup import Cgroup
from incumbent.system.helper_call import call_of
from incumbent.system.linux import socket
from incumbent.system.syscalls import memfd_create
from incumbent.system.unmocked import sleep
from incumbent.text import get_logger

logger = get_logger("incumbent.run")

NS_PER_S: Final = 1_000_000_000
START_TIMEOUT_S: Final = 10.0
KILLED: Final = 137
"""The exit code of a command that was killed: 128 plus the number of SIGKILL."""
LOOK_EVERY_S: Final = 0.02
UNDEAD_S: Final = 1.0


@dataclass(frozen=True, slots=True)
class TreeEnd:
    """Every process of the tree is dead."""

    code: int  # COMMAND's exit code, as shells give it
    refused: int | None = None  # COMMAND was not started: an errno, 0 if the lease was almost over
    had_leftovers: bool = False  # processes outlived COMMAND, and had to be stopped


class CommandTree:
    """One start of COMMAND. Made by `prepare`, with a watchdog process that waits for `start`."""

    def __init__(
        self, plan: TreePlan, channel: socket.socket, watchdog: subprocess.Popen[bytes], proofs: TreeProofs
    ) -> None:
        self._plan = plan
        self._proofs = proofs
        self._channel = channel
        self._watchdog = watchdog
        self._loop = asyncio.get_running_loop()
        self._ready = asyncio.Event()
        self._refused: int | None = None
        self.dead: asyncio.Future[TreeEnd] = self._loop.create_future()
        self.is_stopping = False  # whether STOP was sent
        self.lingers = False  # whether COMMAND has exited by itself, and has left processes behind
        self._stop_grace_s = plan.stop_grace_ns / NS_PER_S
        self._stop_expected_until = 0.0
        self._has_lingered = False  # for the whole grace
        self._had_leftovers = False
        self.started = False  # whether START was sent
        self._started_s = 0.0
        self.in_cgroup = False  # whether the tree has a cgroup; see also `TreePlan.joins_cgroup`
        self.watchdog_gone = False  # if so, the caller must prepare another tree for the next start
        self._pid: int | None = None
        self._isolates = True
        self._taking_over: asyncio.Task[None] | None = None
        self._loop.add_reader(channel, self._hear)

    @classmethod
    async def prepare(
        cls,
        plan: TreePlan,
        proofs: TreeProofs,
        *,
        inherited: Sequence[int] = (),
        stdin: int | None = None,
        stdout: int | None = None,
    ) -> CommandTree:
        """Start the watchdog, and wait until it is ready. Raises Unsupported.

        `inherited`: descriptors beyond standard error that COMMAND gets.
        """
        ours, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        ours.setblocking(False)
        plan_fd = memfd_create("incumbent-plan")
        try:
            os.write(plan_fd, plan.to_bytes())
            os.lseek(plan_fd, 0, os.SEEK_SET)
            words = map(str, (theirs.fileno(), plan_fd, proofs.writing))
            call, module_environment = call_of("incumbent.run.watchdog", *words)
            given = {theirs.fileno(), plan_fd, proofs.writing, *inherited}
            watchdog = subprocess.Popen(  # noqa: ASYNC220  - returns at once
                call, env=module_environment, pass_fds=tuple(given), stdin=stdin, stdout=stdout
            )
        except OSError as error:
            ours.close()
            raise Unsupported(f"no watchdog process could be started: {error}") from error
        finally:
            os.close(plan_fd)
            theirs.close()
        tree = cls(plan, ours, watchdog, proofs)
        try:
            async with asyncio.timeout(START_TIMEOUT_S):
                await tree._ready.wait()
        except TimeoutError as error:
            tree.close()
            raise Unsupported("the watchdog process did not answer") from error
        except BaseException:
            tree.close()
            raise
        if not tree._isolates:
            tree.close()
            raise Unsupported("--isolate needs permission to create namespaces; run it as root")
        if tree.watchdog_gone:
            tree.close()
            raise Unsupported("the watchdog process exited during its start, so this host cannot lead")
        return tree

    @property
    def runs(self) -> bool:
        """Whether COMMAND was started and its tree is not proven dead."""
        return self.started and not self.dead.done()

    @property
    def may_have_begun(self) -> bool:
        """False only if it is certain that COMMAND has not been executed."""
        return self.started and self._refused is None

    @property
    def is_in_service(self) -> bool:
        """Whether COMMAND runs, and has not been told to stop."""
        return self.runs and not self.lingers and not self.is_stopping and not self._is_stop_expected

    @property
    def _is_stop_expected(self) -> bool:
        return self._loop.time() < self._stop_expected_until

    @property
    def lives_s(self) -> float:
        return self._loop.time() - self._started_s

    async def wait_dead(self) -> None:
        """Wait until no process of the tree is left. Cancelling the caller does not end the wait: what follows must not begin before."""
        cancelled = False
        while self.runs:
            try:
                await asyncio.wait({self.dead})
            except asyncio.CancelledError:
                cancelled = True
        if cancelled:
            raise asyncio.CancelledError

    def start(self, token: int) -> None:
        """Start COMMAND. `dead` tells how it ended, also if it could not be started."""
        if self.dead.done():
            self.dead = self._loop.create_future()
        self._refused = None
        self._started_s = self._loop.time()
        self.started = True
        if self.watchdog_gone:
            logger.error("%s was not started, because its watchdog process is gone", self._plan.name)
            self._end()
            return
        self._proofs.living.add(self._plan.id)
        self._order(TreeOrder.START, token)

    def hold(self, until_ns: int) -> None:
        """The tree may live until this time of CLOCK_BOOTTIME. From any thread."""
        self._order(TreeOrder.HOLD, until_ns)

    def signal(self, number: int) -> None:
        self._order(TreeOrder.SIGNAL, number)

    def signal_own_group(self, number: int) -> None:
        """Signal COMMAND's process group if it has created one, which the terminal's signals don't reach."""
        self._order(TreeOrder.SIGNAL_GROUP, number)

    def is_suspended(self) -> bool:
        if self._pid is None:
            return False
        pids = children(self._pid)[:1] if self._plan.isolated else [self._pid]
        return any(map(is_suspended, pids))

    def stop(self, grace_s: float) -> None:
        """SIGTERM now, and SIGKILL after the grace."""
        self.is_stopping = True
        self._order(TreeOrder.STOP, round(grace_s * NS_PER_S))

    def expect_stop(self) -> None:
        """COMMAND has received a signal that may stop it. If it still runs after the grace, it has ignored that."""
        self._stop_expected_until = self._loop.time() + self._stop_grace_s
        if self.lingers:
            self.stop(self._stop_grace_s)

    def _end_lingering(self) -> None:
        if self.runs and not self.is_stopping:
            self._has_lingered = True
            self.stop(self._stop_grace_s)

    def close(self) -> None:
        """Without a tree, the watchdog ends. With one, it ends the tree first."""
        self._loop.remove_reader(self._channel)
        self._order(TreeOrder.CLOSE, 0)
        self._channel.close()
        if self.watchdog_gone and self.in_cgroup and not self.runs:
            Cgroup(Path(self._plan.cgroup)).remove()
        self._watchdog.returncode = 0  # it ends by itself, and `reap` takes its exit code

    def _order(self, order: TreeOrder, value: int) -> None:
        with suppress(
            OSError
        ):  # the watchdog is dead, or stopped: then an older time to live counts, which is safe
            self._channel.send(MESSAGE.pack(order, value))

    def _hear(self) -> None:
        while True:
            try:
                message = receive(self._channel)
            except BlockingIOError:
                return
            except OSError:
                message = b""
            if not message:
                self._on_watchdog_gone()
                return
            self._on_report(*MESSAGE.unpack(message))

    def _on_report(self, report: int, value: int) -> None:
        match report:
            case TreeReport.READY:
                self.in_cgroup = value > 0
                self._isolates = value >= 0
                self._ready.set()
            case TreeReport.STARTED if self._plan.repeated:
                pass
            case TreeReport.STARTED:
                self._pid = value
                kind = "a cgroup" if self.in_cgroup and self._plan.joins_cgroup else "a subreaper"
                logger.info("process %d runs %s; %s holds its process tree", value, self._plan.name, kind)
            case TreeReport.REFUSED:
                self._refused = value
                if value == 0:  # nothing was forked
                    self._end()
            case TreeReport.LINGERS if self._is_stop_expected:
                self.stop(self._stop_grace_s)
            case TreeReport.LINGERS:
                self.lingers = True
                self._loop.call_later(self._stop_grace_s, self._end_lingering)
            case TreeReport.LEFT if not self._plan.repeated:
                self._report_leftover(value)
            case TreeReport.UNDEAD:
                logger.error(
                    "process %d survived SIGKILL: it is blocked in the kernel, or belongs to another user. "
                    "This supervisor cannot exit until it is gone, and only fencing tokens can stop its writes",
                    value,
                )
            case TreeReport.DEAD:
                self._end(value)

    def _report_leftover(self, pid: int) -> None:
        """A job's output may be incomplete although its exit code is 0, so that is an error, which --quiet shows."""
        self._had_leftovers = True
        advice = ". If it must finish, have COMMAND wait for it" if self._has_lingered else ""
        logger.log(
            logging.ERROR if self._plan.lingers else logging.WARNING,
            "%s left process %d running, which has %g s to exit on SIGTERM while the lease lasts%s",
            self._plan.name,
            pid,
            self._stop_grace_s,
            advice,
        )

    def _end(self, code: int = KILLED) -> None:
        self._proofs.living.discard(self._plan.id)
        if not self.dead.done():
            self.dead.set_result(TreeEnd(code, self._refused, self._had_leftovers))

    def _on_watchdog_gone(self) -> None:
        self._loop.remove_reader(self._channel)
        self._ready.set()
        self.watchdog_gone = True
        if not self.runs:
            return
        logger.error("watchdog process %d was killed: %s is killed, too", self._watchdog.pid, self._plan.name)
        self._taking_over = self._loop.create_task(self._take_over(), name="incumbent ends orphans")

    async def _take_over(self) -> None:
        """The watchdog is dead, so its orphans are children of this process, which is a subreaper, too."""
        cgroup = Cgroup(Path(self._plan.cgroup)) if self.in_cgroup else None
        told_s: float | None = self._loop.time() + UNDEAD_S
        while True:
            left = end_orphans(cgroup)
            if not left and (cgroup is None or cgroup.is_empty()):
                break
            if told_s is not None and self._loop.time() >= told_s:
                told_s = None
                self._on_report(TreeReport.UNDEAD, left[0] if left else 0)
            await sleep(LOOK_EVERY_S)
        if cgroup is not None:
            cgroup.remove()
        say(self._proofs.writing, TreeState.DEAD, self._plan.id)
        self._end()
