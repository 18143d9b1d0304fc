"""The cluster object of a data system's node, which may only exist while the node runs."""

from collections.abc import AsyncIterator, Callable
from contextlib import AbstractAsyncContextManager, asynccontextmanager

from incumbent.leadership.blocking import blocking
from incumbent.leadership.connect import Cluster, context_of
from incumbent.leadership.homes import is_blocking, on_running_loop

type AnyCluster = Cluster | blocking.Cluster


class NodeCluster:
    """Calls `attach` once with each cluster object that the node runs on: immediately, or for a client, after connecting."""

    def __init__(self, cluster: AnyCluster, attach: Callable[[Cluster], None]) -> None:
        self._given = cluster
        self._attach = attach
        self._attached: Cluster | None = None
        if not is_blocking(cluster):
            self.use(cluster)

    @asynccontextmanager
    async def connected(self) -> AsyncIterator[Cluster]:
        """A client waits here during an outage."""
        async with on_running_loop(self._given) as cluster:
            self.use(cluster)
            yield cluster

    def for_reading(self) -> AbstractAsyncContextManager[Cluster]:
        """Like `connected`, but the node stays where it is, because a reader may be on another event loop."""
        return on_running_loop(self._given)

    def use(self, cluster: Cluster) -> None:
        if cluster is not self._attached:
            context_of(cluster)  # raises for anything else, such as a URL
            self._attach(cluster)
            self._attached = cluster
