"""Sets up the ways in which this process's sessions are ended after its death: a resume file, a sidecar and a guardian.

Each is imported when it is used, because short processes pay for every import.
"""

from collections.abc import Awaitable, Callable
from contextlib import AsyncExitStack
from functools import cache
from pathlib import Path
from typing import Final

from incumbent.engines.api import Ref
from incumbent.errors import IncumbentError, InvalidInput, Unsupported
from incumbent.guardian import container
from incumbent.leadership.core.lease import NS_PER_S
from incumbent.leadership.core.pool import DeathWatch
from incumbent.leadership.support.environment import Environment, log
from incumbent.system import native
from incumbent.system.fork import OwningProcess, delaying_forks
from incumbent.system.portal import Portal
from incumbent.system.shortage import is_shortage
lazy from incumbent.guardian.saved_sessions import SOCKET, beside, temporary_path
lazy from incumbent.guardian.supervisor import Guardian
lazy from incumbent.guardian.tree_proofs import TreeProofs
lazy from incumbent.leadership.core.session_file import SessionFile

GUARDIAN_DELAY_S: Final = 0.25
"""A guardian costs more CPU time than a lock, so a process that is done with its locks this soon never starts one."""
UNGUARDED: Final = "this session has no guardian, so a dead leader is replaced after the TTL: %s"


class DeathWatches:
    """What is added is closed with `stack`."""

    def __init__(
        self, stack: AsyncExitStack, scheme: str, *, ttl: float, world: Environment, trees: TreeProofs | None
    ) -> None:
        self.all: list[DeathWatch] = []
        self._stack = stack
        self._scheme = scheme
        self._ttl = ttl
        self._world = world
        self._trees = trees
        self._deferred: _DeferredGuardian | None = None

    async def add_resume_file(self, path: Path) -> SessionFile:
        """Raises InvalidInput and Unsupported."""
        session_file = await SessionFile.open(
            path,
            clock=self._world.clock,
            scheme=self._scheme,
            supervisor=self._trees is not None,
        )
        self._stack.callback(session_file.close)
        self.all.append(session_file)
        return session_file

    async def add_sidecar(self, *, is_needed: bool) -> None:
        """Save the sessions where `incumbent guard` finds them. A failure only costs time, so it is logged.

        A shortage of descriptors is raised instead, so that a later attempt to connect gets the sidecar.
        """
        directory = container.guard_directory()
        if directory is None:
            if is_needed and container.in_container():
                _advise_sidecar(self._ttl)
            return
        path = temporary_path(directory)
        try:
            await self.add_resume_file(path)
            if self._trees is not None:
                self._stack.enter_context(container.offering_proof(beside(path, SOCKET)))
        except (IncumbentError, OSError) as error:
            if is_shortage(error):
                raise
            log.warning(
                "%s cannot be used, so if this container is killed, failover waits for the TTL: %s. "
                "Set it to a volume that this user can write to",
                container.DIRECTORY_VARIABLE,
                error.problem if isinstance(error, InvalidInput) else error,
            )

    async def add_guardian(self, *, required: bool) -> None:
        """Raises Unsupported if it is `required`. Only then, or for a supervisor, does this wait for it to start.

        In both cases it raises during a shortage of descriptors.
        """
        if not required and self._trees is None:
            self._deferred = _DeferredGuardian(self._scheme, self._world)
            self._stack.push_async_callback(self._deferred.close)
            self.all.append(self._deferred)
            return
        try:
            guardian = await Guardian.start(trees=self._trees)
        except Unsupported as error:
            if required or is_shortage(error):
                raise
            log.warning("no guardian: %s", error)
            return
        guarded = _Guarded(guardian, self._scheme)
        self._stack.push_async_callback(lambda: guardian.close(guarded.longest_s))
        self.all.append(guarded)

    async def start_guardian(self) -> None:
        """Launch a guardian that was deferred, without waiting until it is ready."""
        if self._deferred is not None:
            await self._deferred.start()


@cache  # once in each process
def _advise_sidecar(ttl: float) -> None:
    log.info(
        "if this container is killed, failover waits for the TTL of %g s; to avoid that, %s",
        ttl,
        container.ADVICE,
    )


class _Guarded:
    """A guardian for the sessions of one engine. If it fails, that is logged, and the TTL applies."""

    def __init__(self, guardian: Guardian, scheme: str) -> None:
        self._guardian = guardian
        self._scheme = scheme
        self.longest_s = 0.0  # a session that closing could not end is guarded until it has expired

    async def watch(self, ref: Ref, release_delay: float, ttl: float) -> None:
        self.longest_s = max(self.longest_s, ttl + release_delay)
        try:
            await self._guardian.watch(self._scheme, ref, release_delay)
        except IncumbentError as error:
            log.warning(UNGUARDED, error)

    async def forget(self, ref: Ref) -> None:
        await self._guardian.forget(ref)


class _DeferredGuardian:
    """A guardian that starts on request, or `GUARDIAN_DELAY_S` after the first session was opened.

    The application may block its event loop, so the timer and the guardian are on threads of ours. A launch that fails for a
    shortage of descriptors sets the same timer again, for as long as there is a session to guard.
    """

    def __init__(self, scheme: str, world: Environment) -> None:
        self._scheme, self._world = scheme, world
        self._owner = OwningProcess()
        self._untold = dict[Ref, float]()  # sessions and their release delays
        self._lock = native.new_lock()
        self._is_closed = False
        self._is_settled = False  # the guardian exists, or never will
        self._shared_portal = Portal.current()  # a blocking cluster already has one
        self._portal: Portal | None = None  # set by the launch
        self._guardian: Guardian | None = None
        self._longest_s = 0.0  # as in `_Guarded`

    async def start(self) -> None:
        self._launch()
        if self._guardian is None or not self._guardian.launched.is_set():
            await self._call(lambda guardian: guardian.launched.wait())

    async def watch(self, ref: Ref, release_delay: float, ttl: float) -> None:
        self._longest_s = max(self._longest_s, ttl + release_delay)
        if not (self._is_settled or self._untold):
            self._launch_later()
        self._untold[ref] = release_delay
        await self._call()

    async def forget(self, ref: Ref) -> None:
        self._untold.pop(ref, None)
        await self._call(lambda guardian: guardian.forget(ref))

    async def close(self) -> None:
        self._world.deadlines.clear(self)
        with self._lock:
            self._is_closed = True
        try:
            await self._call(lambda guardian: guardian.close(self._longest_s))
        finally:
            self._is_settled = True
            if self._portal is not None and self._portal is not self._shared_portal:
                self._portal.close()

    def _launch_later(self) -> None:
        if not self._is_closed:
            due_ns = self._world.clock.now_ns() + round(GUARDIAN_DELAY_S * NS_PER_S)
            self._world.deadlines.set(self, due_ns, self._launch)

    def _launch(self) -> None:
        """Thread-safe, and short enough for the timer's thread."""
        if not self._owner.is_current:
            return  # the exit of a forked child would end the parent's sessions
        with self._lock:
            if not (self._is_closed or self._is_settled):
                try:
                    self._portal = self._portal or self._shared_portal or Portal()
                    self._portal.soon(self._catch_up)
                except (Unsupported, OSError) as error:
                    self._on_failed_launch(error)

    def _on_failed_launch(self, error: Exception) -> None:
        if not is_shortage(error):
            self._is_settled = True
            log.warning("no guardian: %s", error)
        elif self._untold:  # otherwise the next session sets the timer
            log.debug("no guardian yet: %s", error)
            self._launch_later()

    async def _call(self, action: Callable[[Guardian], Awaitable[object]] | None = None) -> None:
        """After the launch, update the guardian on its event loop, and run `action` there."""

        async def run() -> None:
            self._catch_up()
            if self._guardian is not None and action is not None:
                await action(self._guardian)

        if self._portal is not None and self._owner.is_current:
            await self._portal.call_async(run())

    def _catch_up(self) -> None:
        if not self._is_settled:
            try:
                with delaying_forks():  # the first use of this name imports its module
                    self._guardian = Guardian()
                self._is_settled = True
            except (
                Unsupported,
                OSError,
                ImportError,
            ) as error:  # the package can be replaced while a process runs
                self._on_failed_launch(error)
        if self._guardian is None:
            return
        for ref, release_delay in self._untold.copy().items():
            self._untold.pop(ref, None)
            try:
                self._guardian.tell(self._scheme, ref, release_delay)
            except IncumbentError as error:
                log.warning(UNGUARDED, error)
