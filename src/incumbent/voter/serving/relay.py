"""Passes requests to the leader for clients that cannot reach it.

A request is sent on once, unchanged, and marked so that its receiver never relays it. The client gets the leader's
response, or an unknown outcome if that was lost. A lease is unaffected: its holder counts from before it sent the renewal.

`calls` has checked the client's permissions by then. The leader checks them again, with the client's credentials.
"""

import asyncio
from collections.abc import Callable
from contextlib import nullcontext
from functools import partial
from typing import Final, assert_never

from incumbent.ids import NodeId, name_of
from incumbent.kv.api import NO_LEASE, ReportDigest
from incumbent.node.api import RefusedReason, RequestDone, RequestRefused, RequestResult, RequestUnknown
from incumbent.system.tasks import start_task
from incumbent.voter.client.client import ClusterClient
from incumbent.voter.client.voter_connection import AnswerOutcome
from incumbent.voter.loop.driver import Driver
from incumbent.voter.loop.notes import logger
from incumbent.voter.transport.access import SECRETS_MAX
from incumbent.voter.transport.connection import FrameConnection
from incumbent.voter.transport.frames import (
    AnswerDone,
    AnswerRefused,
    AnswerUnknown,
    Call,
    OriginalClient,
    Read,
    Renew,
    Request,
    Submit,
)

RELAYED_MAX: Final = 1024
RELAYED_RENEWALS_MAX: Final = 2048
"""Open requests at which a further one is rejected. These are the leader's limits for one connection. Renewals have more
room, so that a burst of other requests ends no session."""
READS_AT_ONCE_MAX: Final = 32
"""Further reads wait, because a leader of release 0.8.0 closes a connection with over 16 MiB of responses."""
RELAY_TIMEOUT_S: Final = 30.0
"""For a leader that responds to pings, but not to a command. Far longer than a client waits for a slow commit."""


class Relay:
    """One for each voter. It closes the clients that it gets from `new_client`.

    Reads can have large responses, which would delay those of commands and renewals. So they have their own connection.
    """

    def __init__(self, driver: Driver, new_client: Callable[[], ClusterClient]) -> None:
        self._driver = driver
        self._metrics = driver.status().metrics
        self._client = new_client()
        self._reader = new_client()
        self._read_turns = asyncio.Semaphore(READS_AT_ONCE_MAX)
        self._problem = ""  # why the leader was last unreachable; empty after a success
        self._tasks: set[asyncio.Task[AnswerOutcome]] = set()

    def leader_for(self, call: Call) -> NodeId | None:
        """The leader to relay this call to. None: the local voter handles it, or redirects the client."""
        leader = self._driver.summary().leader  # unlike `leadership`, current during a slow write
        if leader in (None, self._driver.me) or call.origin is not None:
            return None
        if isinstance(call.request, Submit) and isinstance(call.request.command, ReportDigest):
            return None  # the leader accepts a digest on the strength of the sender's own certificate
        return leader if call.relay else None

    def send(
        self,
        connection: FrameConnection,
        leader: NodeId,
        request: Request,
        tell: Callable[[RequestResult], None],
    ) -> None:
        """Call `tell` once, with the result."""
        if len(self._tasks) >= (RELAYED_RENEWALS_MAX if isinstance(request, Renew) else RELAYED_MAX):
            tell(
                RequestRefused(
                    RefusedReason.OVERLOADED, detail="too many requests are being relayed; retry later"
                )
            )
            return
        secrets = () if connection.hello is None else connection.hello.secrets[:SECRETS_MAX]
        origin = OriginalClient(tuple(sorted(connection.who.names)), secrets)
        self._metrics.relayed += 1
        task = start_task(self._forward(leader, request, origin), name="incumbent relays")
        self._tasks.add(task)
        task.add_done_callback(partial(self._on_done, tell))

    async def close(self) -> None:
        """Open requests end with an unknown outcome."""
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, self._client.close(), self._reader.close(), return_exceptions=True)

    async def _forward(self, leader: NodeId, request: Request, origin: OriginalClient) -> AnswerOutcome:
        client = self._reader if isinstance(request, Read) else self._client
        # A claim can wait for slow disks, so it takes no turn.
        takes_turn = isinstance(request, Read) and request.lease == NO_LEASE
        async with self._read_turns if takes_turn else nullcontext():
            outcome = await client.forward(leader, request, origin, timeout=RELAY_TIMEOUT_S)
        self._log_new_problem(outcome)
        return outcome

    def _log_new_problem(self, outcome: AnswerOutcome) -> None:
        match outcome:
            case AnswerDone():
                self._problem = ""
            case AnswerRefused(reason=RefusedReason.NOT_LEADER, detail=why) if why not in ("", self._problem):
                self._problem = why
                logger.warning(
                    "node=%s cannot relay requests to the leader: %s", name_of(self._driver.me), why
                )

    def _on_done(self, tell: Callable[[RequestResult], None], task: asyncio.Task[AnswerOutcome]) -> None:
        self._tasks.discard(task)
        outcome: AnswerOutcome = AnswerUnknown()
        try:
            if not task.cancelled():
                outcome = task.result()
        finally:
            tell(_result_of(outcome))


def _result_of(outcome: AnswerOutcome) -> RequestResult:
    match outcome:
        case AnswerDone(result):
            return RequestDone(result)
        case AnswerRefused():
            return RequestRefused(outcome.reason, outcome.leader, outcome.detail)
        case AnswerUnknown():
            return RequestUnknown()
        case _:
            assert_never(outcome)
