"""The `Share` that `Client.share` returns."""

import inspect
from collections.abc import Callable
from functools import partial

from incumbent.durations import Duration
from incumbent.errors import InvalidInput
from incumbent.leadership.blocking.blocking import Cluster, reject_async
from incumbent.leadership.blocking.remote import called
from incumbent.leadership.blocking.shared_campaign import SharedCampaign
from incumbent.leadership.campaign.shutdown import DefaultSigterm
from incumbent.leadership.campaign.work import check_arguments
from incumbent.leadership.hosts.calling_thread import CallingThread, in_new_thread
from incumbent.leadership.hosts.thread_connections import closing_connections
from incumbent.leadership.term import Term
from incumbent.recipes.blocking import BlockingRecipe, LeaderValue
from incumbent.recipes.share import share
from incumbent.recipes.share.key_list import Keys
from incumbent.recipes.share.share import CHECKPOINT, FORGET_S, REFRESH_S, KeyWork, ShareHost
from incumbent.system import callbacks

__all__ = ["Share"]

# ruff: noqa: SLF001  - one subject in two layers


class Share(BlockingRecipe[share.Share]):
    """Divides keys among all workers that run it. Takes the arguments of `incumbent.recipes.Share`."""

    def __init__(
        self,
        cluster: Cluster,
        name: str,
        keys: Keys,
        *,
        refresh: Duration = REFRESH_S,
        candidate: str | None = None,
        fenced: bool = False,
        ttl: Duration | None = None,
    ) -> None:
        keys = share.fixed_keys(keys)  # now, because each process creates its own async object later
        make = partial(
            share.Share, name=name, keys=keys, refresh=refresh, candidate=candidate, fenced=fenced, ttl=ttl
        )
        super().__init__(cluster, make)
        self.name = name
        self._cluster = cluster

    def run(self, work: Callable[[str, Term], object]) -> None:
        """Be a worker, and call ``work(key, term)`` in a thread for each key that this worker owns, up to 500.

        `work` must return once ``term.handover_requested`` is True, because its key can't move while it runs.
        See `incumbent.recipes.Share.run` for the rest.

        This blocks until SIGTERM or Ctrl-C. It raises `EngineUnavailable` if another thread closes the client.
        """
        reject_async(work)
        check_arguments(work, "key", "term")
        if inspect.iscoroutinefunction(self.inner._keys):
            raise InvalidInput(
                "keys", "is an `async def` function", "use `await ….run_async(work)`, or a regular function"
            )

        def marked(key: str, term: Term) -> None:
            with closing_connections(), term.in_this_thread():
                callbacks.call("work", work, key, term)

        async def run(inner: share.Share, here: CallingThread) -> None:
            portal = self._remote.connection().portal

            async def work_there(key: str, term: Term) -> None:
                await in_new_thread(portal, here, term.election, partial(marked, key, term))

            for_keys = partial(in_new_thread, portal, here, "keys", is_cancellable=True)
            await inner._run(work_there, ShareHost(in_thread=for_keys, is_blocking=True))

        self._remote.run(run)

    async def run_async(self, work: KeyWork) -> None:
        """`incumbent.recipes.Share.run` on the caller's event loop."""
        share.check_key_work(work)
        with DefaultSigterm():
            inner = await self._remote.connected()
            call = self._remote.connection().portal.call_async
            await inner._run(work, ShareHost(call=call, campaign=partial(SharedCampaign, self._remote)))

    def checkpoint(self, key: str) -> LeaderValue:
        """Return the key's small stored value. Any process can read it, but only the key's owner can change it."""
        return LeaderValue(self._cluster, self.inner._group_of(key), CHECKPOINT)

    forget = called(share.Share.forget)

    async def forget_async(self, key: str, *, timeout: Duration = FORGET_S) -> None:
        """`forget` for async code."""
        await self._remote.call_async(lambda inner: inner.forget(key, timeout=timeout))
