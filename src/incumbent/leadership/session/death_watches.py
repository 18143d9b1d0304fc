"""Sets up the ways in which this process's sessions are ended after its death: a resume file, a sidecar and a guardian.

Each is imported when it is used, because short processes pay for every import.
"""

from __future__ import annotations

from contextlib import AsyncExitStack
from functools import cache
from pathlib import Path
from typing import TYPE_CHECKING

from incumbent.engines.api import Ref
from incumbent.errors import IncumbentError, InvalidInput, Unsupported
from incumbent.guardian import container
from incumbent.leadership.session.pool import DeathWatch
from incumbent.leadership.support.environment import log
from incumbent.ports import Clock

if TYPE_CHECKING:
    from incumbent.guardian.supervisor import Guardian
    from incumbent.guardian.tree_proofs import TreeProofs
    from incumbent.leadership.session.session_file import SessionFile


class DeathWatches:
    """What is added is closed with `stack`."""

    def __init__(
        self, stack: AsyncExitStack, scheme: str, *, ttl: float, clock: Clock, trees: TreeProofs | None
    ) -> None:
        self.all: list[DeathWatch] = []
        self._stack = stack
        self._scheme = scheme
        self._ttl = ttl
        self._clock = clock
        self._trees = trees

    async def add_resume_file(self, path: Path) -> SessionFile:
        """Raises InvalidInput and Unsupported."""
        from incumbent.leadership.session.session_file import SessionFile

        session_file = await SessionFile.open(
            path, ttl=self._ttl, clock=self._clock, scheme=self._scheme, supervisor=self._trees is not None
        )
        self._stack.callback(session_file.close)
        self.all.append(session_file)
        return session_file

    async def add_sidecar(self, *, has_resume_file: bool) -> None:
        """Save the sessions where `incumbent guard` finds them. A failure only costs time, so it is logged."""
        directory = container.guard_directory()
        if directory is None:
            if not has_resume_file and container.in_container():
                _advise_sidecar(self._ttl)
            return
        from incumbent.guardian.saved_sessions import SOCKET, beside, temporary_path

        path = temporary_path(directory)
        try:
            await self.add_resume_file(path)
            if self._trees is not None:
                self._stack.enter_context(container.offering_proof(beside(path, SOCKET)))
        except (IncumbentError, OSError) as error:
            log.warning(
                "%s cannot be used, so if this container is killed, failover waits for the TTL: %s. "
                "Set it to a volume that this user can write to",
                container.DIRECTORY_VARIABLE,
                error.problem if isinstance(error, InvalidInput) else error,
            )

    async def add_guardian(self, *, required: bool) -> None:
        """Raises Unsupported if it is `required`."""
        from incumbent.guardian.supervisor import Guardian

        try:
            guardian = await Guardian.start(trees=self._trees)
        except Unsupported as error:
            if required:
                raise
            log.warning("no guardian: %s", error)
            return
        self._stack.push_async_callback(guardian.close)
        self.all.append(_Guarded(guardian, self._scheme))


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

    async def watch(self, ref: Ref, release_delay: float) -> None:
        try:
            await self._guardian.watch(self._scheme, ref, release_delay)
        except IncumbentError as error:
            log.warning("this session has no guardian, so a dead leader is replaced after the TTL: %s", error)

    async def forget(self, ref: Ref) -> None:
        await self._guardian.forget(ref)
