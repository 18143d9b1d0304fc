"""Lets one lock, semaphore or data system class work with both kinds of cluster."""

from collections.abc import Awaitable, Callable
from contextlib import AbstractAsyncContextManager, nullcontext
from typing import Any, Protocol, TypeIs, cast

from incumbent.leadership.blocking import blocking
from incumbent.leadership.blocking.connection import OnRunningLoop
from incumbent.leadership.blocking.remote import BeforeBlock, Remote, TimedBlock
from incumbent.leadership.campaign.campaign import CampaignRun
from incumbent.leadership.campaign.timed_wait import TimedWait
from incumbent.leadership.connect import Cluster, context_of
from incumbent.leadership.election import Campaign
from incumbent.leadership.hosts.hold import Hold, HoldRequest, LoopHold


class Home[R](Protocol):
    """Provides access to an object that lives on a cluster's event loop. See `Remote` for the methods."""

    def hold[T](
        self, request: HoldRequest, block: Callable[[R], AbstractAsyncContextManager[T]]
    ) -> Hold[T]: ...

    def try_hold[T](
        self, request: HoldRequest, block: TimedBlock[R, T], wait: TimedWait
    ) -> Hold[T | None]: ...

    async def read_async[T, U](self, read: Callable[[R], Awaitable[T]], unknown: U) -> T | U: ...


def is_blocking(cluster: Cluster | blocking.Cluster) -> TypeIs[blocking.Cluster]:
    """Whether it is a client, or another blocking cluster. It may be behind a proxy."""
    return hasattr(cluster, "_connection") and not hasattr(cluster, "_context")


def on_running_loop(cluster: Cluster | blocking.Cluster) -> AbstractAsyncContextManager[Cluster]:
    """Provide the cluster itself, or for a client, one with its settings that lives on the running event loop."""
    if is_blocking(cluster):
        return OnRunningLoop(blocking.connection_of(cluster)())
    return nullcontext(cluster)


def home_of[R](
    cluster: Cluster | blocking.Cluster, make: Callable[[Cluster], R], before_block: BeforeBlock
) -> Home[R]:
    """Create an object with `make`, for either kind of cluster."""
    if is_blocking(cluster):
        return Remote(blocking.connection_of(cluster), make, before_block=before_block)
    return _Local(context_of(cluster), make(cluster))


class _Local[R]:
    def __init__(self, context: object, inner: R) -> None:
        self._context, self.inner = context, inner

    def hold[T](self, request: HoldRequest, block: Callable[[R], AbstractAsyncContextManager[T]]) -> Hold[T]:
        manager = block(self.inner)
        kind: Any = Campaign if issubclass(type(manager), CampaignRun) else LoopHold
        return cast("Hold[T]", kind(self._context, request, manager))

    def try_hold[T](self, request: HoldRequest, block: TimedBlock[R, T], wait: TimedWait) -> Hold[T | None]:
        return LoopHold(self._context, request._replace(waits=False), block(self.inner, wait))

    async def read_async[T, U](self, read: Callable[[R], Awaitable[T]], unknown: U) -> T | U:  # noqa: ARG002
        return await read(self.inner)
