"""A campaign without a block, for programs that check a flag."""

import asyncio
import os
from asyncio import events
from functools import partial
from typing import Final, Self

from incumbent.engines.inputs import check_value
from incumbent.errors import EngineUnavailable, InvalidInput, LeadershipLost, Unsupported
from incumbent.leadership.blocking.blocking import Election as BlockingElection
from incumbent.leadership.election import Contender, Election, new_run
from incumbent.leadership.hosts.application_loop import application_loop
from incumbent.leadership.support.environment import log
from incumbent.leadership.term import Term
from incumbent.system.backoff import Backoff
from incumbent.system.portal import Job
from incumbent.system.unmocked import sleep

# ruff: noqa: SLF001  - runs on the election's own event loop

REJECTED_S: Final = 10.0
"""The pause after an error that needs an operator, such as a wrong password."""


class BackgroundCampaign:
    """Campaigns in the background from `start` until `stop`, and again after each loss.

    For example::

        campaign = BackgroundCampaign(cluster.election("reports")).start()
        ...
        if campaign.is_leader:
            send_reports()

    Leadership can end just after the check, and nothing then stops or waits for your code. If that matters, use
    `incumbent.Election.run`.

    Args:
        election: An election of either kind of cluster.
        value: A value that observers see.
    """

    def __init__(self, election: Election | BlockingElection, value: bytes | str = b"") -> None:
        if not isinstance(election, (Election, BlockingElection)):
            raise InvalidInput("election", f"is a {type(election).__name__}", "pass cluster.election(name)")
        self._election, self._value = election, check_value(value)
        self._term: Term | None = None
        self._running: dict[int, Job[None] | asyncio.Task[None]] = {}  # by process
        self._known_in = 0  # the last process that started it, or was warned

    @property
    def is_leader(self) -> bool:
        """Whether this process leads. It compares the lease with the clock, so it is False after a long pause."""
        return self.term is not None

    @property
    def term(self) -> Term | None:
        """The current term, with its fencing token, or None if this process doesn't lead."""
        if self._known_in != os.getpid():
            self._known_in = os.getpid()
            log.warning("%s: this process is not campaigning; call start() in it", self._election.name)
        term = self._term
        return term if term is not None and term.is_valid else None

    def start(self) -> Self:
        """Start campaigning, unless this process already does, and return this object immediately.

        Errors are logged and retried. A forked child must call this itself.
        """
        election, self._known_in = self._election, (pid := os.getpid())
        if isinstance(election, BlockingElection):
            (connection := election._remote.connection()).check_open()
            job = Job(connection.portal, partial(self._campaign, events._get_running_loop()))
            if self._running.setdefault(pid, job) is job:
                job.start()
        elif pid not in self._running:
            election._context.check_open()
            spawn = election._context.tasks.spawn
            self._running[pid] = spawn(self._campaign(None), "incumbent-campaign", calls_back=True)
        return self

    def stop(self) -> None:
        """End the term, if there is one, and leave the election. Closing the cluster does that too.

        Raises:
            Unsupported: The cluster is from `incumbent.connect`, which needs `stop_async`.
        """
        if not isinstance(self._election, BlockingElection):
            raise Unsupported("on a cluster from incumbent.connect(), use `await campaign.stop_async()`")
        if isinstance(job := self._running.pop(os.getpid(), None), Job):
            job.cancel_and_wait()

    async def stop_async(self) -> None:
        """`stop` for async code, on either kind of cluster."""
        if (running := self._running.pop(os.getpid(), None)) is not None:
            running.cancel()
            await (running.wait_async() if isinstance(running, Job) else asyncio.wait([running]))

    async def _campaign(self, callers_loop: asyncio.AbstractEventLoop | None) -> None:
        application_loop.set(callers_loop)
        election, backoff = self._election, Backoff()
        while True:
            try:
                if isinstance(election, BlockingElection):
                    election = election._remote.on(await election._remote.connection().wait())
                async with new_run(Contender(election, value=self._value)) as self._term:
                    await asyncio.Event().wait()
            except LeadershipLost:
                await backoff.pause()
            except EngineUnavailable:  # the cluster is closed; a campaign waits out every outage
                return
            except Exception as error:
                log.error("%s: cannot campaign, retrying in %g s: %r", election.name, REJECTED_S, error)
                await sleep(REJECTED_S)
