"""One candidate's request to join a queue.

It runs in its own task, because a join that was sent must run to its end even if the campaign is cancelled. Only the
response tells which member to remove.
"""

import asyncio
from functools import partial

from incumbent.engines.api import Claimed, Member, Session, Waiting
from incumbent.leadership.core.context import CoreContext
from incumbent.leadership.state.control import CONTROL_CELL
from incumbent.leadership.support.turns import LaneTurn


class JoinRequest:
    """Joins and claims. It is sent when it is created, and `turn` ends with it."""

    def __init__(
        self, context: CoreContext, turn: LaneTurn, session: Session, election: str, value: bytes
    ) -> None:
        self._context, self._turn, self.election = context, turn, election
        self._arguments = (session, election, context.environment.rng.randbytes(16).hex(), value)
        self._ended = context.loop.create_future()
        self._task = self._send()

    async def first_response(self) -> tuple[Member, Claimed | Waiting]:
        """Wait for the response. Call it only once. Cancelling it does not cancel the request."""
        await self._ended
        return self._task.result()

    async def member(self) -> Member:
        """Wait for the member, or raise the request's error. Cancelling it does not cancel the request."""
        member, _ = self._task.result() if self._task.done() else await asyncio.shield(self._task)
        return member

    def repeat_if_failed(self) -> None:
        """A failed join may have created a member. The same request finds it."""
        if self._task.exception() is not None:
            self._task = self._send()

    async def find(self) -> Member:
        """Return the member that a rejected join may have created, without claiming."""
        return await self._context.engine.join(*self._arguments)

    def _send(self) -> asyncio.Task[tuple[Member, Claimed | Waiting]]:
        name = f"incumbent-stand-{self.election}"
        return self._context.tasks.spawn(self._stand(), name, on_done=self._wake)

    async def _stand(self) -> tuple[Member, Claimed | Waiting]:
        with self._turn:
            stand = partial(self._context.engine.stand, *self._arguments, CONTROL_CELL)
            response = await self._context.ask(stand, self._turn)
        self._wake()  # one pass of the event loop sooner than the done callback
        self._context.tasks.forget(self._task)
        return response

    def _wake(self) -> None:
        if not self._ended.done():
            self._ended.set_result(None)
