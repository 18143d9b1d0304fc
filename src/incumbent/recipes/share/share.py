"""The `Share` of an async cluster, and the parts that it has in common with a client's."""

from collections.abc import Awaitable, Callable, Coroutine
from dataclasses import dataclass
from functools import partial
from typing import Any, Final

from msgspec.structs import replace

from incumbent.durations import Duration, seconds
from incumbent.engines.api import ListingEngine
from incumbent.errors import InvalidInput, LockTaken
from incumbent.leadership.campaign.campaign import CampaignRun
from incumbent.leadership.campaign.rules import lock_rules
from incumbent.leadership.campaign.timed_wait import TimedWait
from incumbent.leadership.campaign.work import LeaderWork, check_arguments, check_async
from incumbent.leadership.campaign.work_campaign import WorkCampaign
from incumbent.leadership.connect import Cluster, checked_ttl, context_of
from incumbent.leadership.election import Contender, Election, run_campaigns, try_run
from incumbent.leadership.state.queue import queue_of
from incumbent.leadership.state.shares import WorkerReport, key_group, read_report, share_group
from incumbent.leadership.term import Term
from incumbent.recipes.leader_value import VALUE_CELLS, LeaderValue
from incumbent.recipes.share.key_list import KeyList, Keys
from incumbent.recipes.share.member import ShareMember
from incumbent.recipes.share.names import (
    KEYS_MAX,
    checked_key,
    checked_keys,
    checked_share_name,
)
from incumbent.recipes.share.worker import REPORT_EVERY_S, CallOnCluster, ShareWorker
from incumbent.system import callbacks
from incumbent.system.threads import in_thread
from incumbent.system.unmocked import sleep

type KeyWork = Callable[[str, Term], Awaitable[object]]

CHECKPOINT: Final = "checkpoint"
REFRESH_S: Final = 5.0
REFRESH_S_MIN: Final = 0.05
REFRESH_S_MAX: Final = 3600.0
FORGET_S: Final = 30.0
"""Enough for the owner to read the list again, and for its work to finish."""


def _unchanged[T](work: Coroutine[Any, Any, T]) -> Awaitable[T]:
    return work


def _made(_name: str, make: Callable[[], CampaignRun]) -> WorkCampaign:
    return make()


@dataclass(frozen=True, kw_only=True)
class ShareHost:
    """Where the application's functions run. By default, that is the cluster's own event loop."""

    call: CallOnCluster = _unchanged
    campaign: Callable[[str, Callable[[], CampaignRun]], WorkCampaign] = _made
    in_thread: Callable[[Callable[[], Any]], Awaitable[Any]] = in_thread
    """Calls the function for the keys."""
    is_blocking: bool = False
    """Whether the work awaits a thread, and nothing can be awaited on the application's event loop."""


class Share:
    """Divides keys among all workers that run it, so that each key has one owner. For example::

        async def follow(tenant, term):
            while not term.handover_requested:
                await process_batch(tenant, fencing_token=term.token)

        await Share(cluster, "tenants", list_tenants).run(follow)

    Creating the object doesn't contact the engine. With an `incumbent.Client`, call ``client.share()`` instead.

    Args:
        cluster: The cluster object from `incumbent.connect`.
        name: The share's name, which is the same in all its workers. It can't contain a slash.
        keys: A collection of strings, which is copied, or a function that returns the current ones. The function can
            be async, and otherwise runs in a separate thread. If it raises or takes over a minute, the last list stays.
        refresh: The time between two calls of that function.
        candidate: The name under which other processes see this worker. The default is unique for each start of a process.
        fenced: Pass True if every resource checks fencing tokens. This removes the one-second release delay after a
            worker dies.
        ttl: This worker's TTL, instead of the cluster's.

    Raises:
        InvalidInput: An argument is invalid.
    """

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
        self.name = checked_share_name(name)
        self._cluster = cluster
        self._context = context_of(cluster)
        self._keys = fixed_keys(keys)
        self._refresh_s = seconds("refresh", refresh, REFRESH_S_MIN, REFRESH_S_MAX)
        self._ttl = checked_ttl(ttl) or self._context.lease_ttl
        self._group = cluster.election(share_group(self.name), candidate=candidate, fenced=fenced, ttl=ttl)

    async def run(self, work: KeyWork) -> None:
        """Be a worker until cancelled, and await ``work(key, term)`` in a task for each key that this worker owns.

        When a key moves or is removed, ``term.handover_requested`` becomes True, and its work has 8 seconds to
        return before it is cancelled. That also applies when this call is cancelled, and after SIGTERM. If the
        term is lost, the work is cancelled immediately, and that flag raises `LeadershipLost`.

        Work that returns or raises is called again, after a pause that grows to 30 seconds. An exception is
        logged, and the next call gets a new term.

        Raises:
            InvalidInput: `work` can't be awaited with a key and a term, or the first list has invalid or too many keys.
            EngineUnavailable: The cluster object was closed.
        """
        check_key_work(work)
        await self._run(work, ShareHost())

    def checkpoint(self, key: str) -> LeaderValue:
        """Return the key's small stored value. Any process can read it, but only the key's owner can change it."""
        return LeaderValue(self._cluster, self._group_of(key), CHECKPOINT)

    async def forget(self, key: str, *, timeout: Duration = FORGET_S) -> None:
        """Delete the checkpoint of a key that you have removed from the list. Any process can call this.

        It waits until the key's work has ended, and then for about `refresh`, so that no worker starts the key again.

        Raises:
            LockTaken: The key still has an owner after `timeout`, or a worker may still list it. Nothing was deleted.
            EngineUnavailable: The engine is unreachable.
        """
        context = self._context
        election = self._election_of(key)
        cell = VALUE_CELLS + CHECKPOINT
        wait = TimedWait(timeout, taken_error=partial(LockTaken, election.name))
        async with try_run(Contender(election, lock_rules(history=False)), wait) as term:
            assert term is not None
            await self._until_lists_are_new(election.name)
            await self.checkpoint(key).delete(term)
            deleted = await context.ask(lambda: context.engine.read_cell(election.name, cell))
        if isinstance(engine := context.engine, ListingEngine):
            # The cell's version would stay permanently. This does nothing if the key is in use again.
            await context.ask(lambda: engine.prune_group(election.name, {cell: deleted.version}))

    async def _until_lists_are_new(self, group: str) -> None:
        """A worker with an older list could take the key again, and start from the beginning. Raises LockTaken."""
        context = self._context

        async def read_reports() -> list[WorkerReport]:
            roster = await context.ask(lambda: context.engine.roster(self._group.name))
            return [read_report(entry.value) or WorkerReport() for entry in queue_of(roster)]

        if reports := await read_reports():
            await sleep(max(report.lag_s for report in reports) + REPORT_EVERY_S)
        waiters = (await context.ask(lambda: context.engine.roster(group))).members[1:]
        if waiters or any(report.list_error for report in await read_reports()):
            raise LockTaken(group)

    async def _run(self, work: KeyWork, host: ShareHost) -> None:
        member = ShareMember(self._context, self._group, self._ttl)
        worker = ShareWorker(
            self._context,
            member,
            _KeyCampaigns(self._election_of, member, work, host),
            self._new_list(host),
            group=self._group.name,
            candidate=self._group.candidate,
            call=host.call,
            is_blocking=host.is_blocking,
        )
        await worker.run()

    def _new_list(self, host: ShareHost) -> KeyList:
        return KeyList(
            self._context,
            self._group.name,
            self._keys,
            refresh_s=self._refresh_s,
            in_thread=host.in_thread,
            may_await=not host.is_blocking,
        )

    def _election_of(self, key: str) -> Election:
        group = self._group
        return self._cluster.election(
            self._group_of(key), candidate=group.candidate, fenced=group.fenced, ttl=self._ttl
        )

    def _group_of(self, key: str) -> str:
        return key_group(self._group.name, checked_key("key", key))


def fixed_keys(keys: Keys) -> Keys:
    """Return a checked copy of a collection, and a function unchanged."""
    if callable(keys):
        return keys
    if callbacks.is_pending(keys):
        callbacks.discard(keys)
        raise InvalidInput("keys", "is a coroutine", "pass the function itself, without calling it")
    return checked_keys(keys, KEYS_MAX)


def check_key_work(work: KeyWork) -> None:
    check_async(work)
    check_arguments(work, "key", "term")


class _KeyCampaigns:
    """The `KeyRunner` of one worker."""

    def __init__(
        self, election_of: Callable[[str], Election], member: ShareMember, work: KeyWork, host: ShareHost
    ) -> None:
        self._election_of = election_of
        self._member = member
        self._work = work
        self._host = host
        self._rules = replace(
            lock_rules(history=False),
            publishes_start=False,  # it would double the writes when keys move
            next_confirmation=member.next_confirmation,
        )

    async def lead(
        self, key: str, work: Callable[[Term], Awaitable[None]], standby: Callable[[], Awaitable[None]]
    ) -> None:
        election = self._election_of(key)
        leader_work = LeaderWork(work, name="the key's work", awaits_thread=self._host.is_blocking)
        campaign = partial(self._host.campaign, election.name)
        await run_campaigns(election, campaign, leader_work, standby=standby, rules=self._rules)

    async def work(self, key: str, term: Term) -> None:
        await callbacks.call_async("work", self._work, key, term)

    async def wait_for_successor(self, term: Term) -> bool:
        return await self._host.call(self._member.wait_for_successor(term.claimed.member))
