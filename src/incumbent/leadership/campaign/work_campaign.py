"""What `Election.run` needs of each campaign, on the event loop where its work runs."""

import asyncio
from types import TracebackType
from typing import Protocol

from incumbent.leadership.reasons import Reason
from incumbent.leadership.term import Term


class WorkCampaign(Protocol):
    """A `CampaignRun`, which documents these attributes, or a `SharedCampaign` for one on another event loop.

    Only `kept_task` and `ended_for` may be used before it has been entered.
    """

    kept_task: asyncio.Task[object] | None

    @property
    def election(self) -> str: ...

    @property
    def ttl(self) -> float: ...

    @property
    def ended_for(self) -> Reason | None: ...

    @property
    def unnoticed_loss(self) -> Reason | None: ...

    @property
    def body_was_told(self) -> bool: ...

    async def __aenter__(self) -> Term: ...

    async def __aexit__(
        self,
        exc_type: type[BaseException] | None,
        exc: BaseException | None,
        traceback: TracebackType | None,
        /,
    ) -> None: ...

    def end(self, reason: Reason) -> bool: ...

    async def record_before_exit(self) -> None: ...

    async def wait_lease_gone(self, interval_s: float) -> None: ...

    async def wait_others_may_lead(self, interval_s: float) -> None: ...
